//! Merges the replicas of a series: the servers of an HA pair, or several sources that have the same series.
//!
//! All samples of the first replica are kept, and the next one fills its gaps. The cost is linear in the number of
//! replicas, apart from searches. This module does no I/O and knows nothing about where chunks come from.

mod counter;
mod intervals;
mod runs;
#[cfg(test)]
mod tests;

use std::ops::Range;

use model::{DurationMs, TimeRange, TimestampMs};
use storage::chunks::{Charge, ChunkListWriter, Sample, sample_bytes};
use storage::values::SampleDecoder;
use storage::{Chunk, SampleUse, SelectError};

use runs::SampleRun;

/// How far from a sample the merge looks to decide about it.
const MARGIN: DurationMs = DurationMs::mins(5);

/// The range to select, so that the choice of samples does not depend on the range of the query.
pub(crate) fn widened(range: TimeRange) -> TimeRange {
    let mint = range.mint.0.saturating_sub(MARGIN.0);
    let maxt = range.maxt.0.saturating_add(MARGIN.0);
    TimeRange::new(TimestampMs(mint), TimestampMs(maxt))
}

/// One replica's data of a series.
pub(crate) struct ReplicaChunks {
    /// Sorted and non-overlapping.
    pub(crate) chunks: Vec<Chunk>,
    /// The time of its downsampled samples for each resolution, the finest first.
    pub(crate) coarse: Vec<(DurationMs, TimeRange)>,
}

/// Merges replicas, the preferred one first. Those with downsampled history only fill the gaps of the others. The chunks
/// of the result are sorted and do not overlap.
pub(crate) fn merge(
    mut replicas: Vec<ReplicaChunks>,
    used: Option<SampleUse>,
    charge: Charge<'_>,
) -> Result<Vec<Chunk>, SelectError> {
    replicas.retain(|replica| !replica.chunks.is_empty());
    if replicas.len() < 2 {
        return Ok(replicas.pop().map(|only| only.chunks).unwrap_or_default());
    }
    replicas.sort_by_key(|replica| replica.coarse.last().map(|(resolution, _)| *resolution));
    let decode = |replica| DecodedReplica::new(replica, charge);
    let mut replicas = replicas.into_iter().map(decode).collect::<Result<Vec<_>, _>>()?;
    let runs = runs::choose(&replicas, charge)?;
    if used.is_some_and(SampleUse::is_counter) {
        counter::correct(&mut replicas, &runs, charge)?;
    }
    let mut writer = ChunkListWriter::new(charge);
    for SampleRun { replica, samples } in runs {
        replicas[replica].write(samples, &mut writer)?;
    }
    writer.finish()
}

struct DecodedReplica {
    /// Includes staleness markers.
    samples: Vec<Sample>,
    chunks: Vec<DecodedChunk>,
    coarse: Vec<(DurationMs, TimeRange)>,
}

struct DecodedChunk {
    /// The chunk's part of the replica's samples. Never empty.
    samples: Range<usize>,
    /// `None` for a single sample.
    median_interval: Option<i64>,
    /// The original chunk. `None` if a value was changed.
    encoded: Option<Chunk>,
}

impl DecodedReplica {
    fn new(ReplicaChunks { chunks, coarse }: ReplicaChunks, charge: Charge<'_>) -> Result<DecodedReplica, SelectError> {
        let count: usize = chunks.iter().map(|chunk| usize::from(chunk.sample_count())).sum();
        charge(count * size_of::<Sample>())?;
        let mut samples: Vec<Sample> = Vec::with_capacity(count);
        let mut decoded = Vec::with_capacity(chunks.len());
        let mut intervals = Vec::new();
        for chunk in chunks {
            let start = samples.len();
            for sample in SampleDecoder::new(chunk.encoding, &chunk.data)? {
                let sample = sample?;
                let bytes = sample_bytes(&sample.1);
                if bytes > size_of::<Sample>() {
                    charge(bytes)?;
                }
                // The index of a foreign block may be wrong about the time of a chunk.
                if samples.last().is_none_or(|(before, _)| *before < sample.0) {
                    samples.push(sample);
                }
            }
            if start == samples.len() {
                continue;
            }
            intervals.clear();
            intervals.extend(samples[start..].windows(2).map(|pair| pair[1].0.saturating_sub(pair[0].0)));
            let median_interval = intervals.len().checked_sub(1).map(|last| *intervals.select_nth_unstable(last / 2).1);
            decoded.push(DecodedChunk { samples: start..samples.len(), median_interval, encoded: Some(chunk) });
        }
        Ok(DecodedReplica { samples, chunks: decoded, coarse })
    }

    fn time(&self, index: usize) -> i64 {
        self.samples[index].0
    }

    /// The number of the chunk that has a sample.
    fn chunk_of(&self, index: usize) -> usize {
        self.chunks.partition_point(|chunk| chunk.samples.end <= index)
    }

    /// The resolution of a sample in milliseconds; 0 for a raw sample.
    fn resolution(&self, index: usize) -> i64 {
        let at = TimestampMs(self.time(index));
        self.coarse.iter().find(|(_, span)| span.contains(at)).map_or(0, |(resolution, _)| resolution.0)
    }

    /// Chunks that are written whole and unchanged are not encoded again.
    fn write(&mut self, samples: Range<usize>, writer: &mut ChunkListWriter<'_>) -> Result<(), SelectError> {
        let first = self.chunk_of(samples.start);
        for chunk in self.chunks[first..].iter_mut().take_while(|chunk| chunk.samples.start < samples.end) {
            let part = chunk.samples.start.max(samples.start)..chunk.samples.end.min(samples.end);
            match chunk.encoded.take_if(|_| part == chunk.samples) {
                Some(whole) => writer.push_chunk(whole)?,
                None => self.samples[part].iter().try_for_each(|sample| writer.push(sample.clone()))?,
            }
        }
        Ok(())
    }
}
