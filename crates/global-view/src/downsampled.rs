//! Turns the aggregates that Thanos keeps of old history into samples.

use model::{DurationMs, SampleValue, TimeRange, TimestampMs};
use storage::chunks::{Charge, ChunkListWriter, Sample, sample_bytes};
use storage::values::SampleDecoder;
use storage::{Aggregates, Chunk, ChunkEncoding, SampleUse, SelectError};

use crate::dedup::ReplicaChunks;
use crate::source::ReplicaPart;

/// The resolutions that Thanos writes, the finest first.
pub(crate) const RESOLUTIONS: [DurationMs; 2] = [DurationMs::mins(5), RESOLUTION_MAX];
pub(crate) const RESOLUTION_MAX: DurationMs = DurationMs::hours(1);
/// The default of `--query.lookback-delta`.
pub(crate) const LOOKBACK: DurationMs = DurationMs::mins(5);
/// Differences of timestamps within this limit do not overflow.
const TIMESTAMP_MAX: u64 = 1 << 61;

type Encoded = (ChunkEncoding, bytes::Bytes);

/// A downsampled chunk.
pub(crate) struct CoarseChunk {
    resolution: DurationMs,
    /// The aggregate that fits the function.
    values: Encoded,
    /// For an average, what `values` are divided by.
    counts: Option<Encoded>,
}

/// The range to select of a source with such history. A sample counts for as long as its resolution, and the raw samples
/// of that time decide whether it is used.
pub(crate) fn widened(range: TimeRange) -> TimeRange {
    TimeRange::new(TimestampMs(range.mint.0.saturating_sub(RESOLUTION_MAX.0)), range.maxt)
}

impl CoarseChunk {
    /// Copies what a function needs. `None` if the chunk lacks that, as histograms lack a minimum.
    pub(crate) fn new(all: Aggregates, resolution: DurationMs, used: Option<SampleUse>) -> Option<CoarseChunk> {
        let (values, counts) = match used {
            None | Some(SampleUse::Lookback) => (all.sum?, Some(all.count?)),
            Some(SampleUse::Count) => (all.count?, None),
            Some(SampleUse::Sum) => (all.sum?, None),
            Some(SampleUse::Min) => (all.min?, None),
            Some(SampleUse::Max) => (all.max?, None),
            Some(SampleUse::Counter | SampleUse::CounterLookback) => (all.counter?, None),
        };
        let copy = |(encoding, data): Encoded| (encoding, bytes::Bytes::copy_from_slice(&data));
        let resolution = resolution.clamp(DurationMs(1), RESOLUTION_MAX);
        Some(CoarseChunk { resolution, values: copy(values), counts: counts.map(copy) })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.values.1.len() + self.counts.as_ref().map_or(0, |(_, data)| data.len())
    }

    /// `None` if the chunk is empty or corrupt.
    fn first_timestamp(&self) -> Option<TimestampMs> {
        let (at, _) = SampleDecoder::new(self.values.0, &self.values.1).ok()?.next()?.ok()?;
        Some(TimestampMs(at))
    }

    /// The first and the last timestamp. `None` if the chunk is empty or corrupt.
    pub(crate) fn span(&self) -> Option<(i64, i64)> {
        let (last, _) = SampleDecoder::new(self.values.0, &self.values.1).ok()?.map_while(Result::ok).last()?;
        Some((self.first_timestamp()?.0, last))
    }

    fn decode(&self, charge: Charge<'_>) -> Result<Vec<Point>, SelectError> {
        let invalid =
            |reason: &str| SelectError::Unreadable { what: "a downsampled chunk".into(), reason: reason.into() };
        let mut counts =
            self.counts.as_ref().map(|(encoding, data)| SampleDecoder::new(*encoding, data)).transpose()?;
        let mut points: Vec<Point> = Vec::new();
        for sample in SampleDecoder::new(self.values.0, &self.values.1)? {
            let (at, mut value) = sample?;
            charge(2 * size_of::<Point>() + sample_bytes(&value))?;
            if let Some(counts) = &mut counts {
                value = match counts.next().transpose()? {
                    Some((of, SampleValue::Float(count))) if of == at => divided(value, count),
                    _ => return Err(invalid("its sums and counts have different timestamps")),
                };
            }
            let before = points.last_mut();
            if at.unsigned_abs() > TIMESTAMP_MAX || before.as_ref().is_some_and(|before| at < before.at) {
                return Err(invalid("its timestamps are out of range, or do not ascend"));
            }
            let (step, raw) = match before {
                Some(before) if before.at == at => {
                    before.raw = float(&value);
                    continue;
                }
                Some(before) => (float(&value).zip(float(&before.value)).map(|(to, from)| to - from), None),
                None => (None, float(&value)),
            };
            points.push(Point { at, value, resolution: self.resolution, step, raw });
        }
        Ok(points)
    }
}

struct Point {
    at: i64,
    value: SampleValue,
    resolution: DurationMs,
    /// For a counter: its increase since the point before in the same chunk, and its raw value if that is known.
    step: Option<f64>,
    raw: Option<f64>,
}

/// Where any replica begins a chunk whose samples need not be repeated, sorted. Empty if no replica has another chunk.
pub(crate) fn fine_starts(parts: &[ReplicaPart]) -> Vec<i64> {
    let coarse = || parts.iter().flat_map(|part| &part.coarse);
    if coarse().all(|chunk| chunk.resolution <= LOOKBACK) {
        return Vec::new();
    }
    let of_raw = parts.iter().flat_map(|part| &part.chunks).map(|chunk| chunk.mint);
    let of_coarse = coarse().filter(|chunk| chunk.resolution <= LOOKBACK).filter_map(CoarseChunk::first_timestamp);
    let mut starts: Vec<i64> = of_raw.chain(of_coarse).map(|at| at.0).collect();
    starts.sort_unstable();
    starts
}

/// Joins the chunks of one replica. Each time has the finest resolution that covers it. `raw` are sorted and do not
/// overlap.
pub(crate) fn join(
    raw: Vec<Chunk>,
    coarse: Vec<CoarseChunk>,
    deleted: &[TimeRange],
    fine_starts: &[i64],
    used: Option<SampleUse>,
    charge: Charge<'_>,
) -> Result<ReplicaChunks, SelectError> {
    if coarse.is_empty() {
        return Ok(ReplicaChunks { chunks: raw, coarse: Vec::new() });
    }
    let mut covered: Vec<(i64, i64)> = raw.iter().map(|chunk| (chunk.mint.0, chunk.maxt.0)).collect();
    covered.extend(deleted.iter().map(|range| (range.mint.0, range.maxt.0.saturating_sub(1))));
    let mut stops: Vec<i64> = covered.iter().map(|(first, _)| *first).collect();
    let mut points = uncovered(coarse, covered, charge)?;
    if points.is_empty() {
        return Ok(ReplicaChunks { chunks: raw, coarse: Vec::new() });
    }
    let mut spans = Vec::new();
    for same in points.chunk_by(|a, b| a.resolution == b.resolution) {
        let end = TimestampMs(same[same.len() - 1].at + 1);
        spans.push((same[0].resolution, TimeRange::new(TimestampMs(same[0].at), end)));
    }
    points.sort_by_key(|point| point.at);
    stops.extend(points.iter().map(|point| point.at));
    stops.sort_unstable();

    let mut output = Output {
        writer: ChunkListWriter::new(charge),
        is_counter: used.is_some_and(SampleUse::is_counter),
        last: None,
    };
    let mut raw = raw.into_iter().peekable();
    for Point { at, value, resolution, step, raw: raw_value } in points {
        while let Some(chunk) = raw.next_if(|chunk| chunk.mint.0 < at) {
            output.push_chunk(chunk)?;
        }
        // Thanos looks back as far as the resolution. Here the sample is repeated instead.
        let next_of = |times: &[i64]| times.get(times.partition_point(|time| *time <= at)).copied().unwrap_or(i64::MAX);
        let stop = next_of(&stops).min(next_of(fine_starts));
        let end = if used.is_some_and(SampleUse::looks_back) { stop.min(at + resolution.0) } else { at + 1 };
        let mut next = at;
        while next < end {
            output.push((next, value.clone()), if next == at { step } else { Some(0.0) }, raw_value)?;
            next += LOOKBACK.0;
        }
    }
    raw.try_for_each(|chunk| output.push_chunk(chunk))?;
    Ok(ReplicaChunks { chunks: output.writer.finish()?, coarse: spans })
}

/// The points whose window of time has no finer sample, sorted by resolution and time. Both ends of `covered` count.
fn uncovered(
    mut coarse: Vec<CoarseChunk>,
    mut covered: Vec<(i64, i64)>,
    charge: Charge<'_>,
) -> Result<Vec<Point>, SelectError> {
    coarse.sort_by_cached_key(|chunk| (chunk.resolution, chunk.first_timestamp()));
    let mut kept: Vec<Point> = Vec::new();
    for same in coarse.chunk_by(|a, b| a.resolution == b.resolution) {
        let finer = united(covered.clone());
        let mut last = i64::MIN;
        for chunk in same {
            let mut points = chunk.decode(charge)?;
            if let Some((first, last)) = points.first().zip(points.last()) {
                covered.push((first.at, last.at));
            }
            points.retain(|point| {
                let window_start = point.at - point.at.rem_euclid(point.resolution.0);
                let next = finer.get(finer.partition_point(|(_, last)| *last < window_start));
                last < point.at && next.is_none_or(|(first, _)| point.at < *first)
            });
            last = points.last().map_or(last, |point| point.at);
            kept.extend(points);
        }
    }
    Ok(kept)
}

/// Sorts spans, and joins those that overlap.
pub(crate) fn united(mut spans: Vec<(i64, i64)>) -> Vec<(i64, i64)> {
    spans.sort_unstable();
    spans.dedup_by(|next, kept| {
        let overlaps = next.0 <= kept.1;
        if overlaps {
            kept.1 = kept.1.max(next.1);
        }
        overlaps
    });
    spans
}

/// Writes the samples of a replica. A downsampled counter includes the resets since the start of its chunk, so the
/// samples after that chunk go on from there until the next reset.
struct Output<'a> {
    writer: ChunkListWriter<'a>,
    is_counter: bool,
    /// The last float that was written, and its raw value if that is known.
    last: Option<(f64, Option<f64>)>,
}

impl Output<'_> {
    fn push_chunk(&mut self, chunk: Chunk) -> Result<(), SelectError> {
        if !self.is_counter {
            return self.writer.push_chunk(chunk);
        }
        for sample in SampleDecoder::new(chunk.encoding, &chunk.data)? {
            let sample = sample?;
            let raw = float(&sample.1);
            self.push(sample, None, raw)?;
        }
        Ok(())
    }

    fn push(&mut self, (at, value): Sample, step: Option<f64>, raw: Option<f64>) -> Result<(), SelectError> {
        let Some(value) = float(&value).filter(|value| self.is_counter && value.is_finite()) else {
            return self.writer.push((at, value));
        };
        let total = match (self.last, step.filter(|step| step.is_finite())) {
            (None, _) => value,
            (Some((total, _)), Some(step)) => total + step,
            (Some((total, Some(before))), None) if value >= before => value + (total - before),
            (Some((_, Some(_))), None) => value,
            // Finer samples take over within a chunk. A fall may only be the resets that it has included.
            (Some((total, None)), None) => value.max(total),
        };
        self.last = Some((total, raw));
        self.writer.push((at, SampleValue::Float(total)))
    }
}

fn float(value: &SampleValue) -> Option<f64> {
    match value {
        SampleValue::Float(value) => Some(*value),
        SampleValue::Histogram(_) | SampleValue::FloatHistogram(_) => None,
    }
}

fn divided(sum: SampleValue, count: f64) -> SampleValue {
    let mut histogram = match sum {
        SampleValue::Float(sum) => return SampleValue::Float(sum / count),
        SampleValue::Histogram(histogram) => Box::new(histogram.to_float()),
        SampleValue::FloatHistogram(histogram) => histogram,
    };
    histogram.div(count);
    SampleValue::FloatHistogram(histogram)
}

#[cfg(test)]
pub(crate) mod tests;
