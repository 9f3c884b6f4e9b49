//! Keeps the series that a script has loaded.

mod custom_buckets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use chunkenc::{CounterReset, FloatHistogramBuilder, NeedsNewChunk, Xor2Encoder, XorEncoder};
use model::{FloatHistogram, Labels, SampleValue, SeriesId, TenantId, TimeRange, TimestampMs};
use promql::SequenceValue;
use promql::ast::Expr;
use storage::{Chunk, ChunkEncoding, Series, WantedLabels, WantedSamples};

use super::script::Load;
use crate::{Leaf, Plan, QueryError, QueryParams, QueryResult, plan};

/// Samples per chunk, as in Prometheus' head.
const SAMPLES_PER_CHUNK: usize = 120;

#[derive(Clone, Debug)]
enum Sample {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

impl Sample {
    fn value(&self) -> SampleValue {
        match self {
            Sample::Float(v) => SampleValue::Float(*v),
            Sample::Histogram(h) => SampleValue::FloatHistogram(Box::new((**h).clone())),
        }
    }
}

/// Samples of one series by timestamp.
type Samples = BTreeMap<i64, Sample>;

/// Start timestamps of one series by timestamp.
pub(crate) type Starts = BTreeMap<i64, i64>;

/// A storage that keeps series in memory, and runs queries over them.
#[derive(Clone, Debug, Default)]
pub struct Store {
    samples: BTreeMap<Labels, Samples>,
    starts: BTreeMap<Labels, Starts>,
    /// The series that have had a histogram.
    with_histograms: BTreeSet<Labels>,
    /// Whether floats are returned as from a Parquet block.
    #[cfg(test)]
    packs: bool,
}

impl Store {
    #[cfg(test)]
    pub(super) fn packing() -> Store {
        Store { packs: true, ..Store::default() }
    }

    /// Adds the series of a `load` command. Fails if its classic histograms are invalid.
    pub(super) fn load(&mut self, load: Load) -> Result<(), String> {
        let mut custom = custom_buckets::Collector::default();
        for series in load.series {
            let labels = series.desc.labels;
            if !series.starts.is_empty() {
                let times = (0i64..).map(|i| i * load.step_ms);
                let known = times.zip(&series.starts).filter_map(|(t, distance)| Some((t, t + (*distance)?)));
                self.starts.entry(labels.clone()).or_default().extend(known);
            }
            let samples = self.samples.entry(labels.clone()).or_default();
            let mut t = 0;
            for value in series.desc.values {
                match value {
                    SequenceValue::Omitted => {}
                    SequenceValue::Float(v) => {
                        if load.with_nhcb {
                            custom.add(&labels, t, v);
                        }
                        samples.insert(t, Sample::Float(v));
                    }
                    SequenceValue::Histogram { histogram, .. } => {
                        self.with_histograms.insert(labels.clone());
                        samples.insert(t, Sample::Histogram(histogram));
                    }
                }
                t += load.step_ms;
            }
        }
        for (labels, at, h) in custom.histograms()? {
            self.with_histograms.insert(labels.clone());
            self.samples.entry(labels).or_default().insert(at, Sample::Histogram(Arc::new(h)));
        }
        Ok(())
    }

    /// Stores a sample. Replaces a sample with the same timestamp.
    pub fn insert(&mut self, labels: Labels, at: TimestampMs, value: SampleValue) {
        let sample = match value {
            SampleValue::Float(v) => Sample::Float(v),
            SampleValue::Histogram(h) => Sample::Histogram(Arc::new(h.to_float())),
            SampleValue::FloatHistogram(h) => Sample::Histogram(Arc::from(h)),
        };
        if matches!(sample, Sample::Histogram(_)) {
            self.with_histograms.insert(labels.clone());
        }
        self.samples.entry(labels).or_default().insert(at.0, sample);
    }

    /// Returns the newest sample of a series.
    pub fn newest(&self, labels: &Labels) -> Option<(TimestampMs, SampleValue)> {
        let (at, sample) = self.samples.get(labels)?.last_key_value()?;
        Some((TimestampMs(*at), sample.value()))
    }

    /// Iterates over all samples, ordered by series and timestamp.
    pub fn samples(&self) -> impl Iterator<Item = (&Labels, TimestampMs, SampleValue)> {
        let samples =
            self.samples.iter().flat_map(|(labels, samples)| samples.iter().map(move |(t, s)| (labels, t, s)));
        samples.map(|(labels, at, sample)| (labels, TimestampMs(*at), sample.value()))
    }

    /// Evaluates with two workers per leaf, and plans again if the engine requires it.
    pub fn evaluate(&self, expr: &Expr, params: QueryParams) -> Result<QueryResult, QueryError> {
        let planned = plan(expr, params)?;
        self.run(&planned).or_else(|error| match planned.replan_params(&error) {
            Some(params) => self.evaluate(expr, params),
            None => Err(error),
        })
    }

    fn run(&self, planned: &Plan) -> Result<QueryResult, QueryError> {
        let mut workers = Vec::new();
        for (at, leaf) in planned.leaves().iter().enumerate() {
            let series = self.select(leaf);
            let (even, odd): (Vec<(usize, Series)>, Vec<(usize, Series)>) =
                series.into_iter().enumerate().partition(|(n, _)| n % 2 == 0);
            for part in [even, odd] {
                let part: Vec<Series> = part.into_iter().map(|(_, series)| series).collect();
                let mut worker = planned.worker(at);
                worker.push(&part)?;
                workers.push(worker);
            }
        }
        planned.finish(workers)
    }

    /// Selects the series of `leaf`, ordered by id.
    pub(crate) fn select(&self, leaf: &Leaf) -> Vec<Series> {
        let tenant = TenantId::anonymous();
        let selected = self.samples.iter().filter(|(labels, _)| leaf.matchers.iter().all(|m| m.matches_labels(labels)));
        let mut series: Vec<Series> = selected
            .map(|(labels, samples)| {
                let within = samples.range(leaf.range.mint.0..leaf.range.maxt.0);
                // Returns no samples beyond the request, so that tests detect requests that are too small.
                let newest = within.last().map(|(t, sample)| (*t, sample));
                let has_histograms = self.with_histograms.contains(labels);
                let chunks = match leaf.samples {
                    WantedSamples::Newest if !has_histograms => chunks(newest.as_slice(), self.starts.get(labels)),
                    WantedSamples::Newest | WantedSamples::All | WantedSamples::For(_) | WantedSamples::Windows(_) => {
                        chunks(&around(samples, leaf.range), self.starts.get(labels))
                    }
                    WantedSamples::None => Vec::new(),
                };
                #[cfg(test)]
                let chunks = if self.packs { packed(chunks) } else { chunks };
                let id = SeriesId::compute(&tenant, labels, &mut Vec::new());
                Series { id, labels: labels.clone(), chunks }
            })
            .collect();
        series.sort_by_key(|series| series.id);
        if let WantedLabels::Named { names, .. } = &leaf.labels {
            series.iter_mut().for_each(|series| series.labels = series.labels.only(names));
        }
        series
    }
}

/// Replaces each XOR chunk with a packed one.
#[cfg(test)]
pub(crate) fn packed(mut chunks: Vec<Chunk>) -> Vec<Chunk> {
    let mut packer = chunkenc::Packer::default();
    for chunk in chunks.iter_mut().filter(|chunk| chunk.encoding == ChunkEncoding::Xor) {
        let mut times = Vec::new();
        let mut values = Vec::new();
        chunkenc::decode_xor(&chunk.data, &mut times, &mut values).unwrap();
        chunk.encoding = ChunkEncoding::Packed;
        chunk.data = packer.pack(&times, &values).into();
    }
    chunks
}

/// Returns the samples within `range`, and some before and after it, because storage returns whole chunks.
fn around(samples: &Samples, range: TimeRange) -> Vec<(i64, &Sample)> {
    let first = samples.range(..range.mint.0).rev().take(SAMPLES_PER_CHUNK).last().map_or(range.mint.0, |(t, _)| *t);
    let last = samples.range(range.maxt.0..).take(SAMPLES_PER_CHUNK).last().map_or(range.maxt.0, |(t, _)| *t);
    samples.range(first..=last.max(first)).map(|(t, sample)| (*t, sample)).collect()
}

/// Series without start timestamps get chunks without them, so that all encodings are tested.
fn chunks(samples: &[(i64, &Sample)], starts: Option<&Starts>) -> Vec<Chunk> {
    let is_float = |sample: &Sample| matches!(sample, Sample::Float(_));
    let runs = samples.chunk_by(|a, b| is_float(a.1) == is_float(b.1));
    runs.flat_map(|run| if is_float(run[0].1) { float_chunks(run, starts) } else { histogram_chunks(run, starts) })
        .collect()
}

fn float_chunks(samples: &[(i64, &Sample)], starts: Option<&Starts>) -> Vec<Chunk> {
    let float = |sample: &Sample| if let Sample::Float(v) = sample { *v } else { 0.0 };
    let of_part = |part: &[(i64, &Sample)]| {
        let (encoding, data) = match starts {
            None => {
                let mut encoder = XorEncoder::new();
                part.iter().for_each(|(t, v)| encoder.append(*t, float(v)));
                (ChunkEncoding::Xor, encoder.into_bytes())
            }
            Some(starts) => {
                let mut encoder = Xor2Encoder::new();
                part.iter().for_each(|(t, v)| encoder.append(starts.get(t).copied().unwrap_or(0), *t, float(v)));
                (ChunkEncoding::Xor2, encoder.into_bytes())
            }
        };
        chunk(encoding, part, Bytes::from(data))
    };
    samples.chunks(SAMPLES_PER_CHUNK).map(of_part).collect()
}

fn histogram_chunks(samples: &[(i64, &Sample)], starts: Option<&Starts>) -> Vec<Chunk> {
    let histograms = samples.iter().filter_map(|(t, sample)| match sample {
        Sample::Histogram(h) => Some((*t, h.as_ref())),
        Sample::Float(_) => None,
    });
    chunks_of_histograms(histograms, starts)
}

/// Encodes histograms. As Prometheus: starts a new chunk under the same conditions as its head.
pub(crate) fn chunks_of_histograms<'a>(
    histograms: impl Iterator<Item = (i64, &'a FloatHistogram)>,
    starts: Option<&Starts>,
) -> Vec<Chunk> {
    let (encoding, open): (_, fn(CounterReset) -> FloatHistogramBuilder) = match starts {
        None => (ChunkEncoding::FloatHistogram, FloatHistogramBuilder::new),
        Some(_) => (ChunkEncoding::FloatHistogramSt, FloatHistogramBuilder::with_starts),
    };
    let start = |t: i64| starts.and_then(|starts| starts.get(&t)).copied().unwrap_or(0);
    let mut chunks: Vec<Chunk> = Vec::new();
    let mut builder = open(CounterReset::Unknown);
    let mut mint = 0;
    let mut end = |builder: FloatHistogramBuilder, mint: i64| {
        let Some(maxt) = builder.last_timestamp() else { return };
        let mint = TimestampMs(mint);
        let maxt = TimestampMs(maxt);
        chunks.push(Chunk { encoding, mint, maxt, data: Bytes::from(builder.finish()) });
    };
    for (t, h) in histograms {
        let pushed = if usize::from(builder.sample_count()) == SAMPLES_PER_CHUNK {
            Err(NeedsNewChunk { counter_reset: builder.counter_reset_before(h) })
        } else {
            builder.push_with_start(start(t), t, h)
        };
        if let Err(NeedsNewChunk { counter_reset }) = pushed {
            end(std::mem::replace(&mut builder, open(counter_reset)), mint);
            builder.push_with_start(start(t), t, h).expect("a chunk takes its first histogram");
        }
        if builder.sample_count() == 1 {
            mint = t;
        }
    }
    end(builder, mint);
    chunks
}

fn chunk(encoding: ChunkEncoding, part: &[(i64, &Sample)], data: Bytes) -> Chunk {
    let mint = TimestampMs(part[0].0);
    let maxt = TimestampMs(part[part.len() - 1].0);
    Chunk { encoding, mint, maxt, data }
}
