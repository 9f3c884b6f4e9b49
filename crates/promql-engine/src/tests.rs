//! Tests of the engine with series in memory.

mod api;

use bytes::Bytes;
use chunkenc::XorEncoder;
use model::{FloatHistogram, Labels, SeriesId, TenantId, TimestampMs};
use storage::{Chunk, ChunkEncoding, Series};

use super::*;
use crate::promqltest::series::chunks_of_histograms;

/// A storage that keeps series in memory.
struct FakeStorage {
    series: Vec<Series>,
}

impl FakeStorage {
    /// Splits series into chunks of 120 samples, like a head.
    fn from_series(series: impl IntoIterator<Item = (Labels, Vec<(i64, f64)>)>) -> FakeStorage {
        FakeStorage::in_chunks(120, series)
    }

    fn in_chunks(length: usize, series: impl IntoIterator<Item = (Labels, Vec<(i64, f64)>)>) -> FakeStorage {
        let one = |(labels, samples): (Labels, Vec<(i64, f64)>)| Series {
            id: SeriesId::compute(&TenantId::anonymous(), &labels, &mut Vec::new()),
            labels,
            chunks: samples.chunks(length).map(chunk).collect(),
        };
        let mut series: Vec<Series> = series.into_iter().map(one).collect();
        series.sort_by_key(|s| s.id);
        FakeStorage { series }
    }

    /// Adds a series of histograms.
    fn add_histograms(&mut self, labels: Labels, histograms: &[(i64, FloatHistogram)]) {
        let chunks = chunks_of_histograms(histograms.iter().map(|(t, h)| (*t, h)), None);
        let id = SeriesId::compute(&TenantId::anonymous(), &labels, &mut Vec::new());
        match self.series.binary_search_by_key(&id, |series| series.id) {
            Ok(at) => self.series[at].chunks.extend(chunks),
            Err(at) => self.series.insert(at, Series { id, labels, chunks }),
        }
    }

    fn select(&self, leaf: &Leaf) -> Vec<Series> {
        let matches = |s: &&Series| leaf.matchers.iter().all(|m| m.matches_labels(&s.labels));
        self.series.iter().filter(matches).cloned().collect()
    }
}

fn chunk(samples: &[(i64, f64)]) -> Chunk {
    let mut encoder = XorEncoder::new();
    samples.iter().for_each(|(t, v)| encoder.append(*t, *v));
    Chunk {
        encoding: ChunkEncoding::Xor,
        mint: TimestampMs(samples[0].0),
        maxt: TimestampMs(samples[samples.len() - 1].0),
        data: Bytes::copy_from_slice(encoder.bytes()),
    }
}

/// Evaluates with two workers per leaf, and plans again if the engine requires it.
fn evaluate(expr: &Expr, params: QueryParams, storage: &FakeStorage) -> Result<QueryResult, QueryError> {
    let planned = plan(expr, params)?;
    let result = push_all(&planned, storage).and_then(|workers| planned.finish(workers));
    result.or_else(|error| match planned.replan_params(&error) {
        Some(params) => evaluate(expr, params, storage),
        None => Err(error),
    })
}

/// Pushes all series of each leaf to two workers.
fn push_all(planned: &Plan, storage: &FakeStorage) -> Result<Vec<LeafWorker>, QueryError> {
    let mut workers = Vec::new();
    for (at, leaf) in planned.leaves().iter().enumerate() {
        let series = storage.select(leaf);
        let (a, b) = series.split_at(series.len() / 2);
        for part in [a, b] {
            let mut worker = planned.worker(at);
            let mut part = part.to_vec();
            worker.narrow(&mut part)?;
            worker.push(part)?;
            workers.push(worker);
        }
    }
    Ok(workers)
}

mod behaviour;
mod chunk_boundaries;
mod deferred;
mod finish;
mod histogram_edges;
mod interrupt;
mod limit;
mod many_labels;
mod monotonicity;
mod narrow;
mod order;
mod partition;
mod property;
mod rollouts;
mod step_local;
mod task_version;
mod work;
