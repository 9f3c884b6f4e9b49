//! Keeps the samples of series with their own timestamps in order. Storage accepts any order, so two lines that
//! relabelling makes one series would otherwise interleave their values.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

use foldhash::fast::RandomState;
use model::{SampleValue, SeriesId};
use target_status::SampleRejectionReason;

use crate::body::{Rows, SampleRejection, ScrapedRow};

/// What happens to a sample that is older than the newest of its series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OlderSamples {
    #[default]
    Drop,
    /// The user has set `out_of_order_time_window`.
    Keep,
}

/// The newest sample of each series that had its own timestamp in the last good body.
#[derive(Default)]
pub(crate) struct NewestSamples {
    by_series: HashMap<SeriesId, Newest, RandomState>,
    /// Whether all samples of one of these series were dropped, so that the writer has not seen it.
    pub(crate) has_skipped_series: bool,
}

struct Newest {
    at: i64,
    value: SampleValue,
    /// Whether the current body has the series, and whether one of its samples is written.
    is_seen: bool,
    has_row: bool,
}

impl NewestSamples {
    /// Removes older and revised samples from the rows of a good body. Their series stay live.
    pub(crate) fn filter(&mut self, rows: &mut Rows, older: OlderSamples) {
        let rejections = &mut rows.rejections;
        rows.samples
            .retain(|row| !row.has_timestamp || self.admit(row, &SampleValue::Float(row.value), older, rejections));
        rows.histograms.retain(|h| !h.row.has_timestamp || self.admit(&h.row, &h.value, older, rejections));
        // The writer defines a series only for a sample.
        rows.exemplars.retain(|(id, ..)| self.by_series.get(id).is_none_or(|newest| newest.has_row || !newest.is_seen));
        self.has_skipped_series = false;
        self.by_series.retain(|_, newest| {
            self.has_skipped_series |= newest.is_seen && !newest.has_row;
            newest.has_row = false;
            std::mem::take(&mut newest.is_seen)
        });
        self.by_series.shrink_to(self.by_series.len() * 2);
    }

    /// Whether a sample at `at` would be newer than all that the series has had.
    pub(crate) fn end_before(&self, id: SeriesId, at: i64) -> bool {
        self.by_series.get(&id).is_none_or(|newest| newest.at < at)
    }

    fn admit(
        &mut self,
        row: &ScrapedRow,
        value: &SampleValue,
        older: OlderSamples,
        rejections: &mut Vec<SampleRejection>,
    ) -> bool {
        let newest = match self.by_series.entry(row.id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(Newest { at: row.at, value: value.clone(), is_seen: true, has_row: true });
                return true;
            }
        };
        let is_written = match row.at.cmp(&newest.at) {
            Ordering::Greater => {
                newest.at = row.at;
                newest.value = value.clone();
                true
            }
            // A repeat may bring a new exemplar, and the last write may have failed.
            Ordering::Equal if value.means(&newest.value) => true,
            Ordering::Equal => {
                rejections.push(SampleRejection { line: row.line, reason: SampleRejectionReason::Duplicate });
                false
            }
            Ordering::Less if older == OlderSamples::Keep => true,
            Ordering::Less => {
                rejections.push(SampleRejection { line: row.line, reason: SampleRejectionReason::OutOfOrder });
                false
            }
        };
        newest.is_seen = true;
        newest.has_row |= is_written;
        is_written
    }
}

#[cfg(test)]
mod tests {
    use model::Histogram;

    use super::*;

    #[test]
    fn the_repeat_of_a_histogram_whose_sum_is_nan_is_no_revision() {
        let row = ScrapedRow { id: SeriesId(1), at: 1, value: 0.0, fresh: 0, has_timestamp: true, line: 1 };
        let mut newest = NewestSamples::default();
        let mut rejections = Vec::new();
        for (count, is_written) in [(1, true), (1, true), (2, false)] {
            let value = SampleValue::Histogram(Box::new(Histogram { count, sum: f64::NAN, ..Histogram::default() }));
            assert_eq!(newest.admit(&row, &value, OlderSamples::Drop, &mut rejections), is_written);
        }
        assert!(matches!(rejections[..], [SampleRejection { line: 1, reason: SampleRejectionReason::Duplicate }]));
    }
}
