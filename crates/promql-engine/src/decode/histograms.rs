//! Decodes the histograms of a series from its chunks.

mod edges;

pub(crate) use edges::WindowEdges;

use std::sync::Arc;

use model::{CounterResetHint, FloatHistogram, TimeRange, join_histograms};

use crate::error::QueryError;
use crate::hists::weight;
use crate::limits::Ticker;
use crate::window::{HistSamples, OmittedHists};

/// The histograms of the current series. Most series have none.
#[derive(Debug, Default)]
pub(super) struct DecodedHists {
    pub(super) ts: Vec<i64>,
    pub(super) hists: Vec<Arc<FloatHistogram>>,
    /// One start timestamp per histogram if any is known, else empty.
    starts: Vec<i64>,
    /// Histograms with count and sum only, if the query needs no buckets.
    stats: Vec<Arc<FloatHistogram>>,
    /// The histograms in the range without staleness markers, only set if there are any markers.
    clean: Option<Clean>,
    /// See [`HistSamples::omitted`]. If it is set, all histograms are in the range and none is a staleness marker.
    omitted: Vec<OmittedHists>,
    /// Like `omitted`, with the weights of `stats`.
    omitted_stats: Vec<OmittedHists>,
    /// The time of the last sample that was skimmed, and whether any was not after the one before it.
    last_skimmed: Option<i64>,
    is_unordered: bool,
}

#[derive(Debug, Default)]
struct Clean {
    ts: Vec<i64>,
    hists: Vec<Arc<FloatHistogram>>,
    starts: Vec<i64>,
    stats: Vec<Arc<FloatHistogram>>,
}

impl DecodedHists {
    pub(super) fn clear(&mut self) {
        self.ts.clear();
        self.hists.clear();
        self.starts.clear();
        self.stats.clear();
        self.clean = None;
        self.omitted.clear();
        self.omitted_stats.clear();
        self.last_skimmed = None;
        self.is_unordered = false;
    }

    /// Adds a histogram. `start` is 0 if unknown.
    pub(super) fn push(&mut self, start: i64, at: i64, h: FloatHistogram) {
        if start != 0 || !self.starts.is_empty() {
            self.starts.resize(self.ts.len(), 0);
            self.starts.push(start);
        }
        self.ts.push(at);
        self.hists.push(Arc::new(h));
    }

    /// Sorts the histograms of overlapping chunks, and removes those outside of `range`.
    pub(super) fn finish(
        &mut self,
        range: TimeRange,
        wants_stats: bool,
        ticker: &mut Ticker,
    ) -> Result<(), QueryError> {
        if self.ts.is_empty() {
            return Ok(());
        }
        if !self.ts.is_sorted_by(|a, b| a < b) {
            self.join(ticker)?;
        }
        let from = self.ts.partition_point(|t| *t < range.mint.0);
        let to = self.ts.partition_point(|t| *t < range.maxt.0).max(from);
        self.ts.truncate(to);
        self.ts.drain(..from);
        self.hists.truncate(to);
        self.hists.drain(..from);
        if !self.starts.is_empty() {
            self.starts.truncate(to);
            self.starts.drain(..from);
        }
        if wants_stats {
            self.find_stats(ticker)?;
        }
        if self.hists.iter().any(|h| h.is_stale()) {
            let mut clean = Clean::default();
            for (at, h) in self.hists.iter().enumerate().filter(|(_, h)| !h.is_stale()) {
                clean.ts.push(self.ts[at]);
                clean.hists.push(Arc::clone(h));
                clean.starts.extend(self.starts.get(at));
                clean.stats.extend(self.stats.get(at).cloned());
            }
            self.clean = Some(clean);
        }
        Ok(())
    }

    /// Extends the range by the earlier histograms of a summary. Afterwards there are no staleness markers and no start
    /// timestamps: no function that reads summaries reads these.
    pub(super) fn prepend(
        &mut self,
        earlier: HistSamples<'_>,
        wants_stats: bool,
        ticker: &mut Ticker,
    ) -> Result<(), QueryError> {
        let Some(total) = earlier.omitted.last() else { return Ok(()) };
        if let Some(clean) = self.clean.take() {
            self.ts = clean.ts;
            self.hists = clean.hists;
        }
        self.starts.clear();
        self.omitted.resize(self.ts.len(), OmittedHists::default());
        for omitted in &mut self.omitted {
            *omitted = omitted.and(*total);
        }
        self.omitted.splice(..0, earlier.omitted.iter().copied());
        self.ts.splice(..0, earlier.ts.iter().copied());
        self.hists.splice(..0, earlier.hists.iter().cloned());
        self.stats.clear();
        self.omitted_stats.clear();
        if wants_stats { self.find_stats(ticker) } else { Ok(()) }
    }

    /// Fills `stats`. Counter reset hints are computed here, because they depend on the buckets. Source: Prometheus
    /// `promql/histogram_stats_iterator.go`.
    fn find_stats(&mut self, ticker: &mut Ticker) -> Result<(), QueryError> {
        let mut before: Option<&FloatHistogram> = None;
        for h in &self.hists {
            ticker.tick(1)?;
            let mut hint = h.counter_reset_hint;
            if !h.is_stale() {
                if let (CounterResetHint::Unknown, Some(before)) = (hint, before) {
                    let is_reset = h.is_reset_after(before);
                    hint = if is_reset { CounterResetHint::Reset } else { CounterResetHint::NotReset };
                }
                before = Some(h.as_ref());
            }
            self.stats.push(Arc::new(FloatHistogram {
                counter_reset_hint: hint,
                schema: h.schema,
                count: h.count,
                sum: h.sum,
                ..FloatHistogram::default()
            }));
        }
        let each = weight(&FloatHistogram::default()) as u64;
        self.omitted_stats.extend(self.omitted.iter().map(|o| OmittedHists { count: o.count, weight: o.count * each }));
        Ok(())
    }

    /// Sorts by time. Reset hints in chunks compare a histogram with the one before it in the same chunk, so they are
    /// invalid if another comes in between.
    fn join(&mut self, ticker: &mut Ticker) -> Result<(), QueryError> {
        let has_starts = !self.starts.is_empty();
        let starts = std::mem::take(&mut self.starts).into_iter().chain(std::iter::repeat(0));
        let mut all: Vec<_> = self.ts.drain(..).zip(self.hists.drain(..)).zip(starts).collect();
        all.sort_by_key(|((t, _), _)| *t);
        for ((t, mut h), start) in all {
            ticker.tick(1)?;
            if h.counter_reset_hint != CounterResetHint::Gauge {
                Arc::make_mut(&mut h).counter_reset_hint = CounterResetHint::Unknown;
            }
            match self.hists.last_mut() {
                Some(last) if self.ts.last() == Some(&t) => {
                    let joined = join_histograms(FloatHistogram::clone(last), FloatHistogram::clone(&h));
                    // The start timestamp belongs to the selected histogram. Of equal histograms, the later start is
                    // used.
                    let is_old = joined.equals(last);
                    let is_new = joined.equals(&h);
                    if let Some(known) = self.starts.last_mut().filter(|_| is_new) {
                        *known = if is_old { start.max(*known) } else { start };
                    }
                    *last = Arc::new(joined);
                }
                _ => {
                    self.ts.push(t);
                    self.hists.push(h);
                    if has_starts {
                        self.starts.push(start);
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn with_markers(&self, stats_only: bool) -> HistSamples<'_> {
        let hists = if stats_only { &self.stats } else { &self.hists };
        let omitted = if stats_only { &self.omitted_stats } else { &self.omitted };
        HistSamples { ts: &self.ts, hists, starts: &self.starts, omitted }
    }

    pub(super) fn without_markers(&self, stats_only: bool) -> HistSamples<'_> {
        match &self.clean {
            Some(Clean { ts, hists, starts, stats }) => {
                HistSamples { ts, hists: if stats_only { stats } else { hists }, starts, omitted: &[] }
            }
            None => self.with_markers(stats_only),
        }
    }
}
