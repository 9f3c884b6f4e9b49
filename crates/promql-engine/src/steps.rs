//! Samples read per step, for the statistics of `stats=all`.
//!
//! Source: Prometheus `util/stats/query_stats.go`.

use std::sync::Arc;

use super::column::{Grid, is_absent};
use super::hists::{View, weight};
use super::window::{HistSamples, WindowEnd, Windows};

/// Samples per step of a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepStats {
    /// Samples read, as in Prometheus' `totalQueryableSamplesPerStep`.
    pub total: Vec<u64>,
    /// Samples read without those that the previous step had read already, as in Prometheus' `samplesReadPerStep`.
    pub read: Vec<u64>,
}

impl StepStats {
    pub(crate) fn new(steps: usize) -> StepStats {
        StepStats { total: vec![0; steps], read: vec![0; steps] }
    }

    /// Adds the statistics of another thread.
    pub(crate) fn add(&mut self, other: &StepStats) {
        self.total.iter_mut().zip(&other.total).for_each(|(a, b)| *a += b);
        self.read.iter_mut().zip(&other.read).for_each(|(a, b)| *a += b);
    }

    /// Adds the samples that a part of the query read per step. If the part was evaluated once for all steps
    /// (`repeat` > 1), each step counts all of them.
    pub(crate) fn add_seen(&mut self, seen: &[u64], repeat: u64) {
        let Some(last) = self.total.len().checked_sub(1) else { return };
        match repeat {
            0 => {}
            1 => seen.iter().enumerate().for_each(|(i, n)| self.total[i.min(last)] += n),
            _ => {
                let seen: u64 = seen.iter().sum();
                self.total.iter_mut().for_each(|n| *n += seen);
            }
        }
    }

    /// Adds the samples that a part of the query was the first to read, per step.
    pub(crate) fn add_read(&mut self, read: &[u64], readers: Option<&Readers>) {
        let Some(last) = self.read.len().checked_sub(1) else { return };
        for (i, n) in read.iter().enumerate() {
            if let Some(at) = readers.map_or(Some(i), |readers| readers.first_reader(i)) {
                self.read[at.min(last)] += n;
            }
        }
    }
}

/// Maps each point of a subquery to the step of the query that reads it first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Readers {
    /// Steps of the subquery.
    inner: Grid,
    /// Steps at which its windows are read.
    outer: Grid,
    /// Distance from a step back to the end of its window, and the width of the window, in milliseconds.
    window: (i64, i64),
    /// The same mapping for the steps `outer`, if these belong to a subquery themselves.
    around: Option<Arc<Readers>>,
}

impl Readers {
    /// `None` if every point is read and the query does not count samples per step.
    pub(crate) fn new(
        inner: Grid,
        outer: Grid,
        window: (i64, i64),
        around: Option<Arc<Readers>>,
        counts_steps: bool,
    ) -> Option<Readers> {
        // Windows narrower than a step leave gaps between them.
        let has_gaps = outer.count > 1 && outer.step > window.1;
        (counts_steps || has_gaps || around.is_some()).then_some(Readers { inner, outer, window, around })
    }

    /// The step that reads step `i` of the subquery first; `None` if it lies in a gap between windows.
    fn first_reader(&self, i: usize) -> Option<usize> {
        let outer = self.outer;
        let (offset, range) = self.window;
        let t = self.inner.at(i).saturating_add(offset);
        let mut at = 0;
        if outer.count > 1 {
            let behind = t.saturating_sub(outer.start).max(0);
            let up = behind.saturating_add(outer.step - 1) / outer.step;
            at = usize::try_from(up).unwrap_or(usize::MAX).min(outer.count - 1);
            if t <= outer.at(at).saturating_sub(range) {
                return None;
            }
        }
        self.around.as_ref().map_or(Some(at), |around| around.first_reader(at))
    }

    /// Sum of `read` over the points that are in any window.
    pub(crate) fn read_of(&self, read: &[u64]) -> u64 {
        read.iter().enumerate().filter(|(i, n)| **n > 0 && self.first_reader(*i).is_some()).map(|(_, n)| n).sum()
    }
}

/// Samples that a source or subquery read at each of its steps.
#[derive(Debug, Default)]
pub(crate) struct StepSamples {
    pub(crate) seen: Vec<u64>,
    pub(crate) read: Vec<u64>,
}

impl StepSamples {
    /// Resets to zero at `n` steps.
    pub(crate) fn clear(&mut self, n: usize) {
        for list in [&mut self.seen, &mut self.read] {
            list.clear();
            list.resize(n, 0);
        }
    }

    /// Counts one sample at each step with a value, or its weight if `is_weighed`.
    pub(crate) fn values(&mut self, view: View<'_>, is_weighed: bool) {
        self.clear(view.values.len());
        self.seen.iter_mut().zip(view.values).for_each(|(n, v)| *n = u64::from(!is_absent(*v)));
        for (i, h) in view.hists.iter() {
            self.seen[i] = if is_weighed { weight(h) as u64 } else { 1 };
        }
        self.read.copy_from_slice(&self.seen);
    }

    /// Adds the samples of windows, counted by `weigh`.
    pub(crate) fn windows(&mut self, windows: &Windows, end: WindowEnd, weigh: impl Fn(usize, usize) -> u64) {
        let mut before = 0;
        for i in 0..windows.lo.len().min(self.seen.len()) {
            let (lo, hi) = windows.at(i);
            let seen = weigh(lo, hi);
            self.seen[i] += seen;
            let is_read = i == 0 || matches!(end, WindowEnd::Before(_));
            if is_read {
                // Histograms may be omitted between the end of the previous window and the next sample.
                self.read[i] += seen - weigh(lo, lo.max(before).min(hi));
            }
            before = hi;
        }
    }
}

/// The weight of the histograms `lo..hi`, with those that are omitted between them.
pub(crate) fn weight_of(samples: HistSamples<'_>) -> impl Fn(usize, usize) -> u64 {
    move |lo, hi| {
        samples.hists[lo..hi].iter().map(|h| weight(h) as u64).sum::<u64>() + samples.omitted_within(lo, hi).weight
    }
}
