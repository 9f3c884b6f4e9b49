//! Decodes the samples of one series from its chunks.

mod histograms;
mod skeletons;

pub(crate) use histograms::WindowEdges;

use chunkenc::{HistogramSamples, HistogramSkimmer, Omitted, OmittedSums};
use model::{TimeRange, TimestampMs, join_values};
use storage::{Chunk, ChunkEncoding, Series, StepWindows};

use super::column::{NORMAL_NAN, is_absent};
use super::error::QueryError;
use super::even::is_ascending;
use super::hists::weight;
use super::limits::Ticker;
use super::merge_sort::sort_by;
use super::starts::Starts;
use super::window::{FLOATS_PER_HISTOGRAM, HistSamples, Samples};
use histograms::DecodedHists;
use skeletons::DecodedSkeletons;

/// Chunks are decoded together up to this size. A sample takes at least two bits, so cancellation is still noticed in
/// time.
const TOGETHER_BYTES_MAX: usize = 4096;

/// Maximum number of samples for which the buffers are sized in advance.
const RESERVED_MAX: usize = 16_384;

/// Number of samples that are searched for NaN at once, without branches.
const NAN_SEARCH_SAMPLES: usize = 128;

/// What the pipelines of a leaf need of each series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    pub(crate) range: TimeRange,
    pub(crate) windows: Option<StepWindows>,
    /// A pipeline needs only counts and sums of histograms.
    pub(crate) stats: bool,
    pub(crate) sums: OmittedSums,
    /// Set if the pipelines read only the histograms at these edges.
    pub(crate) edges: Option<WindowEdges>,
}

impl Wanted {
    /// All histograms in the range count, because earlier ones determine counter resets.
    fn has(&self, chunk: &Chunk) -> bool {
        let is_between = |windows: &StepWindows| windows.gap_ms() > 0 && !windows.overlap(chunk.mint, chunk.maxt);
        let is_skipped = chunk.encoding.has_floats() && self.windows.as_ref().is_some_and(is_between);
        chunk.maxt >= self.range.mint && chunk.mint < self.range.maxt && !is_skipped
    }
}

/// The decoded samples of the current series. Its buffers are reused for the next series.
#[derive(Debug, Default)]
pub(crate) struct DecodedSeries {
    ts: Vec<i64>,
    values: Vec<f64>,
    /// One start timestamp per sample if any chunk has some, else empty.
    starts: Vec<i64>,
    /// Samples `from .. to` are in the requested range.
    from: usize,
    to: usize,
    /// The staleness markers among these, by their number when they were decoded.
    markers: Vec<usize>,
    /// The samples in the range without staleness markers. Only filled if any but the last sample is a marker.
    clean_ts: Vec<i64>,
    clean_values: Vec<f64>,
    clean_starts: Vec<i64>,
    has_clean_copy: bool,
    hists: DecodedHists,
    skeletons: DecodedSkeletons,
}

impl DecodedSeries {
    /// Decodes the chunks of `series` that are wanted. Returns the number of decoded samples.
    pub(crate) fn fill(&mut self, series: &Series, wanted: &Wanted, ticker: &mut Ticker) -> Result<usize, QueryError> {
        // The histograms of overlapping chunks are joined one by one.
        if wanted.edges.is_some() && !series.chunks.is_sorted_by(|a, b| a.maxt < b.mint) {
            return self.fill(series, &Wanted { edges: None, ..*wanted }, ticker);
        }
        let range = wanted.range;
        self.skeletons.clear();
        self.ts.clear();
        self.values.clear();
        self.hists.clear();
        self.starts.clear();
        // Growing step by step would copy the buffers several times for a query of one series.
        let xor_chunks = series.chunks.iter().filter(|chunk| chunk.encoding == ChunkEncoding::Xor);
        if self.ts.capacity() == 0 {
            let expected = xor_chunks.map(|chunk| usize::from(chunk.sample_count())).sum::<usize>().min(RESERVED_MAX);
            self.ts.reserve(expected);
            self.values.reserve(expected);
        }
        let mut in_order = true;
        let mut decoded = 0;
        let mut chunks = series.chunks.iter().filter(|chunk| wanted.has(chunk));
        loop {
            let before = self.ts.last().copied();
            let start = self.ts.len();
            let n = match self.append_floats(&mut chunks) {
                Some(n) => n,
                None => match chunks.next() {
                    Some(chunk) => self.append(series, chunk, wanted, ticker)?,
                    None => break,
                },
            };
            let part = &self.ts[start..];
            in_order &= before.is_none_or(|last| part.first().is_none_or(|first| last < *first));
            in_order &= is_ascending(part);
            ticker.tick(n)?;
            decoded += n;
        }
        if self.hists.needs_all(&self.ts) {
            return self.fill(series, &Wanted { edges: None, ..*wanted }, ticker);
        }
        if self.starts.iter().all(|start| *start == 0) {
            self.starts.clear();
        } else {
            self.starts.resize(self.ts.len(), 0);
        }
        if !self.skeletons.is_empty() && (!self.hists.ts.is_empty() || skeletons::overlap(series, wanted)) {
            return Err(QueryError::Skeleton);
        }
        if !in_order {
            self.join(ticker)?;
        }
        self.hists.finish(range, wanted.stats, ticker)?;
        self.drop_replaced_floats();
        let before = |t: TimestampMs| self.ts.partition_point(|at| *at < t.0);
        // Usually all samples are in the range, or all but those of the first chunk.
        self.from = if self.ts.first().is_none_or(|t| *t >= range.mint.0) { 0 } else { before(range.mint) };
        let are_all_before = self.ts.last().is_none_or(|t| *t < range.maxt.0);
        self.to = if are_all_before { self.ts.len() } else { before(range.maxt).max(self.from) };
        self.find_nans(ticker)?;
        Ok(decoded)
    }

    /// Extends the range by the earlier histograms of a summary.
    pub(crate) fn prepend_hists(
        &mut self,
        hists: HistSamples<'_>,
        wanted: &Wanted,
        ticker: &mut Ticker,
    ) -> Result<(), QueryError> {
        if wanted.edges.is_none() && !self.hists.ts.is_empty() {
            return Err(QueryError::Skeleton);
        }
        self.skeletons.add_histograms(hists);
        self.hists.prepend(hists, wanted.stats, ticker)
    }

    /// Extends the range by the earlier floats of a summary.
    pub(crate) fn prepend(&mut self, samples: Samples<'_>, omitted: Option<Omitted>) {
        self.ts.splice(..self.from, samples.ts.iter().copied());
        self.values.splice(..self.from, samples.values.iter().copied());
        if self.has_clean_copy {
            self.clean_ts.splice(..0, samples.ts.iter().copied());
            self.clean_values.splice(..0, samples.values.iter().copied());
        }
        // No function that reads summaries reads start timestamps.
        self.starts.clear();
        self.to = self.to - self.from + samples.ts.len();
        self.from = 0;
        self.skeletons.add_summary(samples.ts.len(), omitted);
    }

    /// Removes samples outside of the range, to keep the rest in memory.
    pub(crate) fn trimmed(mut self) -> DecodedSeries {
        let from = self.from;
        let to = self.to;
        for list in [&mut self.ts, &mut self.starts] {
            list.truncate(to);
            list.drain(..from.min(list.len()));
            list.shrink_to_fit();
        }
        self.values.truncate(to);
        self.values.drain(..from);
        self.values.shrink_to_fit();
        DecodedSeries { from: 0, to: to - from, ..self }
    }

    pub(crate) fn skeletons(&self) -> &DecodedSkeletons {
        &self.skeletons
    }

    /// Cost of the samples in the range.
    pub(crate) fn weight(&self) -> usize {
        self.to - self.from + self.hists.hists.iter().map(|h| weight(h)).sum::<usize>()
    }

    pub(crate) fn len(&self) -> usize {
        self.to - self.from + self.hists.ts.len()
    }

    /// Decodes the next chunks together if they contain floats only and are valid. This is faster than one by one.
    /// Returns the number of samples, or `None` if the chunks must be decoded singly.
    fn append_floats<'a>(&mut self, chunks: &mut (impl Iterator<Item = &'a Chunk> + Clone)) -> Option<usize> {
        let mut count = 0;
        let mut bytes = 0;
        for chunk in chunks.clone() {
            bytes += chunk.data.len();
            if chunk.encoding != ChunkEncoding::Xor || bytes > TOGETHER_BYTES_MAX {
                break;
            }
            count += 1;
        }
        if count < 2 {
            return None;
        }
        let together = chunks.clone().take(count).map(|chunk| &chunk.data[..]);
        let n = chunkenc::decode_many_xor(together, &mut self.ts, &mut self.values)?;
        chunks.nth(count - 1);
        Some(n)
    }

    fn append(
        &mut self,
        series: &Series,
        chunk: &Chunk,
        wanted: &Wanted,
        ticker: &mut Ticker,
    ) -> Result<usize, QueryError> {
        let corrupt = |source| QueryError::Corrupt { labels: series.labels.clone(), mint: chunk.mint, source };
        let mut samples = match chunk.encoding {
            ChunkEncoding::Xor => {
                return chunkenc::decode_xor(&chunk.data, &mut self.ts, &mut self.values).map_err(corrupt);
            }
            ChunkEncoding::Xor2 => {
                self.starts.resize(self.ts.len(), 0);
                let DecodedSeries { starts, ts, values, .. } = self;
                return chunkenc::decode_xor2(&chunk.data, starts, ts, values).map_err(corrupt);
            }
            ChunkEncoding::Packed => {
                let range = wanted.range.mint.0..=wanted.range.maxt.0 - 1;
                return chunkenc::decode_packed_in(&chunk.data, range, &mut self.ts, &mut self.values).map_err(corrupt);
            }
            ChunkEncoding::Skeleton => return self.skeletons.append(chunk, wanted, &mut self.ts, &mut self.values),
            ChunkEncoding::Histogram => HistogramSamples::new(false, &chunk.data),
            ChunkEncoding::FloatHistogram => HistogramSamples::new(true, &chunk.data),
            ChunkEncoding::HistogramSt => HistogramSamples::with_starts(false, &chunk.data),
            ChunkEncoding::FloatHistogramSt => HistogramSamples::with_starts(true, &chunk.data),
        };
        if let Some(edges) = &wanted.edges {
            return self.hists.skim(HistogramSkimmer::new(samples), edges, wanted.range, corrupt, ticker);
        }
        let mut n = 0;
        while let Some(sample) = samples.next() {
            let (at, h) = sample.map_err(corrupt)?;
            self.hists.push(samples.start_ms(), at, h);
            n += 1;
            ticker.tick(FLOATS_PER_HISTOGRAM)?;
        }
        Ok(n)
    }

    /// If a float and a histogram have the same timestamp, keeps the histogram, unless it is a staleness marker.
    fn drop_replaced_floats(&mut self) {
        if self.hists.ts.is_empty() || self.ts.is_empty() {
            return;
        }
        let hists = self.hists.with_markers(false);
        let is_replaced = |t: i64, v: f64| {
            let h = hists.ts.binary_search(&t).ok().map(|at| &hists.hists[at]);
            h.is_some_and(|h| !h.is_stale() || model::is_stale(v))
        };
        let keep: Vec<bool> = self.ts.iter().zip(&self.values).map(|(t, v)| !is_replaced(*t, *v)).collect();
        let mut kept = keep.iter();
        self.ts.retain(|_| kept.next() == Some(&true));
        let mut kept = keep.iter();
        self.values.retain(|_| kept.next() == Some(&true));
        let mut kept = keep.iter();
        self.starts.retain(|_| kept.next() == Some(&true));
    }

    /// Sorts the samples of overlapping chunks. `join_values` selects one of two samples with the same timestamp.
    fn join(&mut self, ticker: &mut Ticker) -> Result<(), QueryError> {
        let has_starts = !self.starts.is_empty();
        let start = |at: usize| self.starts.get(at).copied().unwrap_or(0);
        let times = self.ts.iter().copied().zip(self.values.iter().copied());
        let mut samples: Vec<(i64, f64, i64)> = times.enumerate().map(|(at, (t, v))| (t, v, start(at))).collect();
        sort_by(&mut samples, ticker, |(a, ..), (b, ..)| a.cmp(b))?;
        self.ts.clear();
        self.values.clear();
        self.starts.clear();
        for (t, v, start) in samples {
            match self.values.last_mut() {
                Some(last) if self.ts.last() == Some(&t) => {
                    let joined = join_values(*last, v);
                    if let Some(known) = self.starts.last_mut() {
                        // The start timestamp belongs to the selected value. Of equal values, the later start is
                        // used.
                        let is_old = joined.to_bits() == last.to_bits();
                        let is_new = joined.to_bits() == v.to_bits();
                        *known = if is_old && is_new {
                            start.max(*known)
                        } else if is_new {
                            start
                        } else {
                            *known
                        };
                    }
                    *last = joined;
                }
                _ => {
                    self.ts.push(t);
                    self.values.push(v);
                    if has_starts {
                        self.starts.push(start);
                    }
                }
            }
        }
        Ok(())
    }

    /// Detects staleness markers, and replaces samples that have the bits of [`ABSENT`].
    fn find_nans(&mut self, ticker: &mut Ticker) -> Result<(), QueryError> {
        self.markers.clear();
        for (number, part) in self.values[self.from..self.to].chunks_mut(NAN_SEARCH_SAMPLES).enumerate() {
            ticker.tick(part.len())?;
            if !part.iter().fold(false, |any, v| any | v.is_nan()) {
                continue;
            }
            for (at, v) in (number * NAN_SEARCH_SAMPLES..).zip(part).filter(|(_, v)| v.is_nan()) {
                if model::is_stale(*v) {
                    self.markers.push(at);
                } else if is_absent(*v) {
                    *v = NORMAL_NAN;
                }
            }
        }
        self.has_clean_copy = self.markers.first().is_some_and(|at| self.from + at + 1 < self.to);
        if self.has_clean_copy {
            self.clean_ts.clear();
            self.clean_values.clear();
            self.clean_starts.clear();
            let mut from = self.from;
            for end in self.markers.iter().map(|at| self.from + at).chain([self.to]) {
                self.clean_ts.extend_from_slice(&self.ts[from..end]);
                self.clean_values.extend_from_slice(&self.values[from..end]);
                self.clean_starts.extend_from_slice(self.starts.get(from..end).unwrap_or_default());
                from = end + 1;
            }
        }
        Ok(())
    }

    /// Returns all samples including staleness markers, and whether there are any.
    pub(crate) fn with_markers(&self) -> (Samples<'_>, bool) {
        let samples = Samples { ts: &self.ts[self.from..self.to], values: &self.values[self.from..self.to] };
        (samples, !self.markers.is_empty())
    }

    /// Returns the histograms including staleness markers.
    pub(crate) fn hists_with_markers(&self, stats_only: bool) -> HistSamples<'_> {
        self.hists.with_markers(stats_only)
    }

    /// Returns the histograms without staleness markers.
    pub(crate) fn hists(&self, stats_only: bool) -> HistSamples<'_> {
        self.hists.without_markers(stats_only)
    }

    /// The start timestamps for [`DecodedSeries::with_markers`], if there are any.
    pub(crate) fn starts_with_markers(&self) -> Option<Starts<'_>> {
        (!self.starts.is_empty()).then(|| &self.starts[self.from..self.to])
    }

    /// The start timestamps for [`DecodedSeries::without_markers`], if there are any.
    pub(crate) fn starts(&self) -> Option<Starts<'_>> {
        match (self.starts.is_empty(), self.has_clean_copy) {
            (true, _) => None,
            (false, true) => Some(&self.clean_starts),
            (false, false) => Some(&self.starts[self.from..self.to - self.markers.len()]),
        }
    }

    /// Returns the samples without staleness markers.
    pub(crate) fn without_markers(&self) -> Samples<'_> {
        if self.has_clean_copy {
            return Samples { ts: &self.clean_ts, values: &self.clean_values };
        }
        let places = self.from..self.to - self.markers.len();
        Samples { ts: &self.ts[places.clone()], values: &self.values[places] }
    }
}
