//! The time ranges in which a partition has samples. The closer requests them every few seconds, and the result rarely
//! changes.

use std::collections::{BTreeSet, btree_set};

use model::{DurationMs, TimestampMs};

use crate::chunk_counts::ChunkCounts;
use crate::series::MemSeries;
use crate::work;

/// Maximum number of time ranges checked per chunk. A chunk does not cover many, and the oldest are the important
/// ones.
const RANGES_MAX: i64 = 1024;

/// The last result, and the time span of the samples that were appended since. The default has no cached result.
#[derive(Default)]
pub(crate) struct HeldRanges {
    /// The `from` and `length` of the last result.
    last_query: Option<(TimestampMs, DurationMs)>,
    starts: BTreeSet<TimestampMs>,
    appended_mint: i64,
    appended_maxt: i64,
    /// `None` until the counts are first requested.
    pub(crate) chunk_counts: Option<ChunkCounts>,
}

impl HeldRanges {
    #[inline]
    pub(crate) fn note_sample(&mut self, t: i64) {
        self.appended_mint = self.appended_mint.min(t);
        self.appended_maxt = self.appended_maxt.max(t);
    }

    /// See [`crate::Head::range_starts`]. Visits the series only if a sample may have begun another range.
    pub(crate) fn starts(
        &mut self,
        series: &[MemSeries],
        from: TimestampMs,
        length: DurationMs,
    ) -> btree_set::Range<'_, TimestampMs> {
        let first_wanted = TimestampMs(from.0.div_euclid(length.0).saturating_mul(length.0));
        // A result for an earlier `from` includes the result for this one.
        let earlier =
            self.last_query.filter(|requested| requested.0 <= from && requested.1 == length && first_wanted == from);
        let from = earlier.map_or(from, |requested| requested.0);
        let ranges = |mint: i64, maxt: i64| {
            let first = mint.max(from.0).div_euclid(length.0).saturating_mul(length.0);
            (0..).map(move |n| first.saturating_add(n * length.0)).take_while(move |t| *t <= maxt).map(TimestampMs)
        };
        let (mint, maxt) = (self.appended_mint, self.appended_maxt);
        let is_short = maxt.saturating_sub(mint) / length.0 < RANGES_MAX;
        let are_known = || ranges(mint, maxt).take(RANGES_MAX as usize + 1).all(|start| self.starts.contains(&start));
        if self.last_query != Some((from, length)) || mint <= maxt && !(is_short && are_known()) {
            work::note(|work| work.visits += series.len());
            self.starts.clear();
            let mut last = 0..0;
            for (mint, maxt) in series.iter().flat_map(spans).filter(|(_, maxt)| *maxt >= from.0) {
                if last.contains(&mint) && last.contains(&maxt) {
                    continue;
                }
                for start in ranges(mint, maxt).take(RANGES_MAX as usize) {
                    self.starts.insert(start);
                    last = start.0..start.0.saturating_add(length.0);
                }
            }
        }
        self.last_query = Some((from, length));
        self.appended_mint = i64::MAX;
        self.appended_maxt = i64::MIN;
        self.starts.range(first_wanted..)
    }

    /// Forgets the samples before `t`. No chunk crosses the start of a range, so the other ranges stay known.
    pub(crate) fn drop_before(&mut self, t: TimestampMs) {
        self.last_query = self.last_query.filter(|(_, length)| t.0 % length.0 == 0);
        self.starts.retain(|start| *start >= t);
        self.chunk_counts = self.chunk_counts.take().and_then(|counts| counts.without_before(t));
    }
}

/// The first and last timestamp of each chunk and late sample. The open chunk of floats counts by its last timestamp,
/// because reading its first one would cost a cache miss.
fn spans(s: &MemSeries) -> impl Iterator<Item = (i64, i64)> {
    let open = s.open.last().map(|(t, _)| (t, t));
    let histograms = s.open_histograms().map(|open| open.bounds());
    let late = s
        .rare
        .as_deref()
        .into_iter()
        .flat_map(|l| l.chunks.iter().map(|c| (c.mint(), c.maxt())).chain(l.samples.iter().map(|x| (x.0, x.0))));
    s.sealed.iter().map(|c| (c.mint(), c.maxt())).chain(open).chain(histograms).chain(late)
}
