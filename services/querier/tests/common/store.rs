//! A store in memory, loaded from the recorded data.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chunkenc::{FloatHistogramBuilder, NeedsNewChunk, XorEncoder};
use exposition::{Entry, ExpositionFormat, LabelsScratch, Parser};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use model::{Exemplar, ExemplarSeries, FloatHistogram, Labels, Matcher, SeriesId, TenantId, TimeRange, TimestampMs};
use querier::ExemplarSource;
use serde_json::Value;
use storage::{
    Chunk, ChunkEncoding, LabelQuery, LabelQueryResult, Queryable, SelectError, SelectRequest, Selection, Series,
};

/// A sample of a series.
#[derive(Clone)]
enum Sample {
    Float(f64),
    Histogram(FloatHistogram),
}

/// Samples of a series by time.
type Samples = BTreeMap<i64, Sample>;

#[derive(Clone, Default)]
pub(crate) struct MemoryStore {
    series: BTreeMap<SeriesId, (Labels, Samples)>,
    exemplars: BTreeMap<Labels, Vec<Exemplar>>,
    pub(crate) needs_read_scope: bool,
    /// A request that reaches before this time fails with the error, or hangs without one.
    pub(crate) broken_before: Option<(TimestampMs, Option<SelectError>)>,
}

/// Small enough that the data has several chunks per series, and `select` returns several batches.
const CHUNK_SAMPLES: usize = 12;
const BATCH_SERIES: usize = 7;

impl MemoryStore {
    fn add(&mut self, labels: &Labels, at: i64, value: Sample) {
        let id = SeriesId::compute(&TenantId::anonymous(), labels, &mut Vec::new());
        self.series.entry(id).or_insert_with(|| (labels.clone(), Samples::new())).1.insert(at, value);
    }

    /// Loads a series in the notation of test scripts.
    pub(crate) fn load_series(&mut self, text: &str, start_ms: i64, step_ms: i64) {
        let combine = |h: &FloatHistogram, _: &FloatHistogram, _| Ok(h.clone());
        let series = promql::parse_series_desc(text, &combine).unwrap();
        for (at, value) in (0..).map(|step| start_ms + step * step_ms).zip(series.values) {
            match value {
                promql::SequenceValue::Omitted => {}
                promql::SequenceValue::Float(value) => self.add(&series.labels, at, Sample::Float(value)),
                promql::SequenceValue::Histogram { histogram, .. } => {
                    self.add(&series.labels, at, Sample::Histogram(FloatHistogram::clone(&histogram)));
                }
            }
        }
    }

    pub(crate) fn all_series(&self) -> Vec<Series> {
        let series = |(id, (labels, samples)): (&SeriesId, &(Labels, Samples))| Series {
            id: *id,
            labels: labels.clone(),
            chunks: chunks(samples),
        };
        self.series.iter().map(series).collect()
    }

    /// Loads a page in the OpenMetrics format whose samples have timestamps.
    pub(crate) fn load_openmetrics(&mut self, page: &[u8]) {
        let mut parser = Parser::new(ExpositionFormat::OpenMetrics, page);
        let mut scratch = LabelsScratch::new();
        while let Some(entry) = parser.next().unwrap() {
            let Entry::Series(series) = entry else { continue };
            series.labels(&mut scratch).unwrap();
            let labels = scratch.to_labels().unwrap();
            let sample = series.sample;
            self.add(&labels, sample.timestamp.unwrap().0, Sample::Float(sample.value));
            if let Some(exemplar) = parser.exemplar() {
                let exemplar = exemplar.to_exemplar(&mut scratch).unwrap();
                self.exemplars.entry(labels).or_default().push(exemplar);
            }
        }
    }

    /// Loads lines of `data_extra.jsonl`: floats, staleness markers and native histograms.
    pub(crate) fn load_extra(&mut self, lines: &str) {
        for line in lines.lines() {
            let line: Value = serde_json::from_str(line).unwrap();
            let labels: Vec<(&str, &str)> =
                line["labels"].as_object().unwrap().iter().map(|(n, v)| (n.as_str(), v.as_str().unwrap())).collect();
            let labels = Labels::from_pairs(labels).unwrap();
            for sample in line["samples"].as_array().unwrap() {
                let value = match sample[1].as_str().unwrap() {
                    "stale" => Sample::Float(model::stale_nan()),
                    text if text.starts_with("{{") => Sample::Histogram(histogram(text)),
                    text => Sample::Float(text.parse().unwrap()),
                };
                self.add(&labels, sample[0].as_i64().unwrap(), value);
            }
        }
    }

    fn labels_of(&self, query: &LabelQuery) -> Vec<&Labels> {
        let range = query.range;
        let touches = |samples: &Samples| samples.range(range.mint.0..range.maxt.0).next().is_some();
        let holds = |set: &Vec<Matcher>, labels: &Labels| set.iter().all(|m| m.matches_labels(labels));
        let wanted =
            |labels: &Labels| query.matcher_sets.is_empty() || query.matcher_sets.iter().any(|set| holds(set, labels));
        let found = self.series.values().filter(|(labels, samples)| wanted(labels) && touches(samples));
        found.map(|(labels, _)| labels).collect()
    }
}

/// Parses a histogram in the notation of test scripts.
fn histogram(text: &str) -> FloatHistogram {
    let combine = |_: &FloatHistogram, _: &FloatHistogram, _| Err("one histogram at a time".to_owned());
    match promql::parse_series_desc(format!("x {text}"), &combine).unwrap().values.remove(0) {
        promql::SequenceValue::Histogram { histogram, .. } => FloatHistogram::clone(&histogram),
        other => panic!("{other:?}"),
    }
}

fn chunks(samples: &Samples) -> Vec<Chunk> {
    let all: Vec<(i64, &Sample)> = samples.iter().map(|(t, v)| (*t, v)).collect();
    let is_float = |sample: &Sample| matches!(sample, Sample::Float(_));
    let runs = all.chunk_by(|a, b| is_float(a.1) == is_float(b.1));
    runs.flat_map(|run| if is_float(run[0].1) { float_chunks(run) } else { histogram_chunks(run) }).collect()
}

fn float_chunks(run: &[(i64, &Sample)]) -> Vec<Chunk> {
    let of_part = |part: &[(i64, &Sample)]| {
        let mut encoder = XorEncoder::new();
        for (t, sample) in part {
            let Sample::Float(v) = sample else { continue };
            encoder.append(*t, *v);
        }
        let mint = TimestampMs(part[0].0);
        let maxt = TimestampMs(part[part.len() - 1].0);
        Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() }
    };
    run.chunks(CHUNK_SAMPLES).map(of_part).collect()
}

/// Starts a new chunk when a histogram does not fit into the current one.
fn histogram_chunks(run: &[(i64, &Sample)]) -> Vec<Chunk> {
    let mut chunks: Vec<Chunk> = Vec::new();
    let mut builder = FloatHistogramBuilder::default();
    for (t, sample) in run {
        let Sample::Histogram(h) = sample else { continue };
        let fits = builder.push(*t, h);
        if let Err(NeedsNewChunk { counter_reset }) = fits {
            builder = FloatHistogramBuilder::new(counter_reset);
            builder.push(*t, h).unwrap();
        }
        let encoding = ChunkEncoding::FloatHistogram;
        let at = TimestampMs(*t);
        if chunks.is_empty() || fits.is_err() {
            chunks.push(Chunk { encoding, mint: at, maxt: at, data: Bytes::new() });
        }
        let chunk = chunks.last_mut().unwrap();
        (chunk.maxt, chunk.data) = (at, Bytes::copy_from_slice(builder.bytes()));
    }
    chunks
}

impl Queryable for MemoryStore {
    fn select(&self, request: SelectRequest) -> Selection {
        assert!(!self.needs_read_scope || role_api::ReadScope::current().is_some(), "a read outside of a scope");
        let range = request.range;
        if let Some((_, error)) = self.broken_before.as_ref().filter(|(before, _)| range.mint < *before) {
            return stream::iter(error.clone().map(Err)).chain(stream::pending()).boxed().into();
        }
        let overlapping = |samples: &Samples| {
            let mut chunks = chunks(samples);
            chunks.retain(|c| c.mint < range.maxt && range.mint <= c.maxt);
            chunks
        };
        let found: Vec<Series> = self
            .series
            .iter()
            .filter(|(_, (labels, _))| request.matchers.iter().all(|m| m.matches_labels(labels)))
            .map(|(id, (labels, samples))| Series { id: *id, labels: labels.clone(), chunks: overlapping(samples) })
            .filter(|series| !series.chunks.is_empty())
            .collect();
        if found.len() > request.series_max {
            return stream::iter([Err(SelectError::TooManySeries { limit: request.series_max })]).boxed().into();
        }
        let batches: Vec<_> = found.chunks(BATCH_SERIES).map(|batch| Ok(batch.to_vec())).collect();
        stream::iter(batches).boxed().into()
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        let names: BTreeSet<String> =
            self.labels_of(&query).into_iter().flat_map(Labels::iter).map(|l| l.name.to_owned()).collect();
        label_result(names)
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        let values: BTreeSet<String> =
            self.labels_of(&query).into_iter().filter_map(|l| l.get(name)).map(str::to_owned).collect();
        label_result(values)
    }
}

fn label_result(values: BTreeSet<String>) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
    let response = LabelQueryResult { values: values.into_iter().collect(), ..LabelQueryResult::default() };
    Box::pin(async move { Ok(response) })
}

impl ExemplarSource for MemoryStore {
    fn exemplars(
        &self,
        _tenant: &TenantId,
        range: TimeRange,
        sets: Vec<Vec<Matcher>>,
        _: &storage::Missing,
    ) -> BoxFuture<'static, Result<Vec<ExemplarSeries>, SelectError>> {
        let wanted = |labels: &Labels| sets.iter().any(|set| set.iter().all(|m| m.matches_labels(labels)));
        let within = |e: &Exemplar| range.contains(e.timestamp.unwrap());
        let found: Vec<ExemplarSeries> = self
            .exemplars
            .iter()
            .filter(|(labels, _)| wanted(labels))
            .map(|(labels, all)| ExemplarSeries {
                labels: labels.clone(),
                exemplars: all.iter().filter(|e| within(e)).cloned().collect(),
            })
            .filter(|series| !series.exemplars.is_empty())
            .collect();
        Box::pin(async move { Ok(found) })
    }
}
