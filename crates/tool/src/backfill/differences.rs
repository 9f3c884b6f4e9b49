//! Finds recorded samples that differ from what their rule gives now, as after a site whose samples came late.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::io;

use model::{Labels, SampleValue, TimeRange, TimestampMs, date};
use rules::RuleDefinition;
use sample_transfer::{Connection, Endpoint};

use super::evaluation::{Samples, selector};
use crate::console::Console;
use crate::query::{seconds, shown};

/// Each offset costs a query. A rule gets another one when its group or file is renamed.
const OFFSETS_MAX: usize = 4;
/// The order of a sum changes its last digits.
const RELATIVE_ERROR_MAX: f64 = 1e-9;

#[derive(Default)]
pub(super) struct Differences {
    count: u64,
    /// The times of the first and the last difference.
    span_ms: Option<(i64, i64)>,
}

impl Differences {
    /// Compares samples of the same time. A stored sample without a result is no difference: its sources may have expired.
    pub(super) fn compare(&mut self, stored: &HashMap<Labels, Samples>, results: &BTreeMap<Labels, Samples>) {
        for (labels, computed) in results {
            let Some(stored) = stored.get(labels) else { continue };
            for (at, value) in computed {
                let found = stored.binary_search_by_key(at, |(time, _)| *time);
                if found.is_ok_and(|index| !is_same(&stored[index].1, value)) {
                    self.count += 1;
                    let (first, last) = self.span_ms.unwrap_or((*at, *at));
                    self.span_ms = Some((first.min(*at), last.max(*at)));
                }
            }
        }
    }

    pub(super) fn report(
        &self,
        rule: &RuleDefinition,
        server: &Connection,
        console: &mut Console<'_>,
    ) -> io::Result<()> {
        let Some((first, last)) = self.span_ms else { return Ok(()) };
        let [from, to] = [first, last].map(|at| date::format(TimestampMs(at)));
        let [start, end] = [first, last].map(|at| shown(seconds(at)));
        let query = format!("{}&start={start}&end={end}", sample_transfer::match_query(&selector(rule)));
        let url = Endpoint::new(&server.name(), "/api/v1/admin/tsdb/delete_series").with_query(&query);
        writeln!(
            console.out,
            "{}: {} recorded samples differ from what the rule gives now, from {from} to {to}.\n  \
             To replace them, delete that time with the same credentials, and run backfill again. \
             With tenants, add the tenant's token or X-Scope-OrgID, also for the default tenant. \
             Only results of the given rules come back, and only where their sources are still stored.\n    \
             curl -g -X POST '{}'",
            rule.name,
            self.count,
            url.replace('\'', "%27"),
        )
    }
}

/// The most frequent offsets of the samples in `range` from the multiples of the interval, other than 0.
pub(super) fn common_offsets(stored: &HashMap<Labels, Samples>, range: TimeRange, interval_ms: i64) -> Vec<i64> {
    let mut counts = BTreeMap::<i64, usize>::new();
    for (at, _) in stored.values().flatten().filter(|(at, _)| range.contains(TimestampMs(*at))) {
        *counts.entry(at.rem_euclid(interval_ms)).or_default() += 1;
    }
    let mut offsets = Vec::from_iter(counts.keys().copied().filter(|offset| *offset != 0));
    offsets.sort_by_key(|offset| Reverse(counts[offset]));
    offsets.truncate(OFFSETS_MAX);
    offsets
}

/// Histograms are compared by count and sum.
fn is_same(stored: &SampleValue, computed: &SampleValue) -> bool {
    let numbers = |value: &SampleValue| match value {
        SampleValue::Float(value) => [0.0, *value],
        SampleValue::Histogram(histogram) => [histogram.count as f64, histogram.sum],
        SampleValue::FloatHistogram(histogram) => [histogram.count, histogram.sum],
    };
    let is_close = |(a, b): (f64, f64)| {
        a == b || a.is_nan() && b.is_nan() || (a - b).abs() < RELATIVE_ERROR_MAX * a.abs().min(b.abs())
    };
    !stored.is_stale() && numbers(stored).into_iter().zip(numbers(computed)).all(is_close)
}
