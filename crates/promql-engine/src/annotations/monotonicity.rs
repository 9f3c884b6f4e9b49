//! The annotation for classic histograms whose buckets had to be made monotonic. One text summarises all histograms
//! and steps.

use hashbrown::HashMap;
use promql::ast::Pos;

use model::{TimestampMs, date};

use super::{Annotation, Annotations, Severity, for_metric};
use crate::column::Grid;
use crate::format::{go_g, go_g2};

/// The corrections to the buckets of a histogram.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct BucketCorrections {
    pub(crate) bucket_min: f64,
    pub(crate) bucket_max: f64,
    pub(crate) diff_max: f64,
}

impl BucketCorrections {
    fn merge(&mut self, other: BucketCorrections) {
        self.bucket_min = self.bucket_min.min(other.bucket_min);
        self.bucket_max = self.bucket_max.max(other.bucket_max);
        self.diff_max = self.diff_max.max(other.diff_max);
    }
}

/// The corrections of one function call, by metric name.
#[derive(Debug)]
pub(crate) struct Corrections {
    pos: Pos,
    grid: Grid,
    by_name: HashMap<String, (BucketCorrections, Box<[i64]>)>,
}

impl Corrections {
    /// An empty set for the call at `pos`.
    pub(crate) fn new(pos: Pos, grid: Grid) -> Corrections {
        Corrections { pos, grid, by_name: HashMap::new() }
    }

    /// Records the correction of a histogram at step `i`.
    pub(crate) fn note(&mut self, name: &str, i: usize, forced: BucketCorrections) {
        let none = || (forced, vec![0; self.grid.count].into());
        let (all, at_steps) = self.by_name.entry_ref(name).or_insert_with(none);
        all.merge(forced);
        at_steps[i] += 1;
    }

    /// Merges the corrections of the same call over other histograms.
    pub(crate) fn merge(&mut self, other: Corrections) {
        for (name, (forced, at_steps)) in other.by_name {
            let none = || (forced, vec![0; self.grid.count].into());
            let (all, known) = self.by_name.entry(name).or_insert_with(none);
            all.merge(forced);
            known.iter_mut().zip(&at_steps).for_each(|(a, b)| *a += b);
        }
    }
}

/// The details of an annotation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Monotonicity {
    mint: i64,
    maxt: i64,
    forced: BucketCorrections,
    /// As Prometheus: see [`count`].
    count: i64,
}

impl Monotonicity {
    pub(super) fn merge(&mut self, other: Monotonicity) {
        self.mint = self.mint.min(other.mint);
        self.maxt = self.maxt.max(other.maxt);
        self.forced.merge(other.forced);
        self.count = self.count.wrapping_add(other.count);
    }

    /// The text after the message.
    pub(super) fn details(&self) -> String {
        format!(
            ", from buckets {} to {}, with a max diff of {}, over {} samples from {} to {}",
            go_g(self.forced.bucket_min),
            go_g(self.forced.bucket_max),
            go_g2(self.forced.diff_max),
            self.count,
            date::format_seconds(TimestampMs(self.mint)),
            date::format_seconds(TimestampMs(self.maxt)),
        )
    }
}

impl Annotations {
    /// Adds the annotation for a call. The set must contain the annotations of its operands, and no others.
    pub(crate) fn forced_monotonicity(&mut self, corrections: Corrections) {
        let Corrections { pos, grid, by_name } = corrections;
        for (name, (forced, at_steps)) in by_name {
            let text = "PromQL info: input to histogram_quantile needed to be fixed for monotonicity (see \
                        https://prometheus.io/docs/prometheus/latest/querying/functions/#histogram_quantile)";
            let text = for_metric(text.to_owned(), &name);
            let is_any = |count: &i64| *count > 0;
            let first = at_steps.iter().position(is_any);
            let last = at_steps.iter().rposition(is_any);
            let monotonicity = Monotonicity {
                mint: grid.at(first.unwrap_or(0)),
                maxt: grid.at(last.unwrap_or(0)),
                forced,
                count: count(&at_steps, self.by_text.contains_key(&text)),
            };
            let severity = Severity::Info;
            self.add(Annotation { severity, text, pos, after: pos, monotonicity: Some(monotonicity), occurrences: 0 });
        }
    }
}

/// As Prometheus: the number in "over … samples", which is wrong over several steps. At each step, Prometheus merges
/// all annotations of the call so far into the known ones, instead of only the new ones. Both share the same number
/// in memory, so it doubles at each step until it wraps. If operands had added the same annotation before, the
/// numbers are separate.
fn count(at_steps: &[i64], operands_annotated: bool) -> i64 {
    let mut steps = at_steps.iter().skip_while(|count| **count == 0);
    let first = steps.next().copied().unwrap_or(0);
    if operands_annotated {
        let mut total = first;
        let mut known = first;
        for count in steps {
            total += count;
            known = known.wrapping_add(total);
        }
        return known;
    }
    steps.fold(first, |known, count| known.wrapping_add(*count).wrapping_mul(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Results of Prometheus 3.14.0: for a histogram that exists at all steps, and for one that starts at the fifth.
    #[test]
    fn samples_are_counted_as_prometheus_counts_them() {
        let steps = |one: i64, other: i64, n: usize| -> Vec<i64> {
            (0..n).map(|i| if i < 4 { one } else { one + other }).collect()
        };
        for (n, both, late, nested) in
            [(1, 1, 0, 0), (2, 4, 0, 0), (4, 22, 0, 0), (5, 48, 1, 2), (6, 100, 4, 7), (11, 3324, 190, 218)]
        {
            assert_eq!(count(&steps(1, 1, n), false), both, "{n} steps");
            assert_eq!(count(&steps(0, 1, n), false), late, "{n} steps, the one that comes late");
            let operand = count(&steps(0, 1, n), false);
            assert_eq!(operand + count(&steps(0, 1, n), true), nested, "{n} steps, of one that is a parameter, too");
        }
        // The histograms end after 34 steps.
        let ends = [vec![1; 34], vec![0; 37]].concat();
        assert_eq!(count(&ends, false), -274_877_906_944);
    }
}
