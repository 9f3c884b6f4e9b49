//! Divides the chunks of a series into runs, and builds a skeleton of each.

use chunkenc::{SkeletonEncoder, decode_packed, decode_xor};
use model::DurationMs;

use crate::{Chunk, ChunkEncoding};

/// The chunks of a skeleton begin within one period of this length, aligned to the epoch.
pub const SKELETON_PERIOD: DurationMs = DurationMs::hours(2 * 24);

/// A run ends after this many samples, because all are decoded at once.
const RUN_SAMPLES_MAX: usize = 1 << 19;

/// Builds the skeletons of series. It reuses its buffers for the next series.
#[derive(Default)]
pub struct SkeletonBuilder {
    encoder: SkeletonEncoder,
    ts: Vec<i64>,
    values: Vec<f64>,
}

impl SkeletonBuilder {
    /// Each skeleton stands for exactly those of `chunks` that lie within its time. Other chunks have none: histograms,
    /// samples with start timestamps, sparse samples, and all of a series whose chunks overlap.
    pub fn build(&mut self, chunks: &[Chunk]) -> Vec<Chunk> {
        let mut skeletons = Vec::new();
        if !chunks.is_sorted_by(|a, b| a.maxt < b.mint) {
            return skeletons;
        }
        let period = |chunk: &Chunk| chunk.mint.0.div_euclid(SKELETON_PERIOD.0);
        for mut rest in chunks.chunk_by(|a, b| period(a) == period(b)) {
            while !rest.is_empty() {
                let count = self.decode_run(rest);
                skeletons.extend(self.encode(&rest[..count]));
                rest = &rest[count.max(1)..];
            }
        }
        skeletons
    }

    /// Decodes the first chunks, as far as they have plain floats. Returns their number.
    fn decode_run(&mut self, chunks: &[Chunk]) -> usize {
        self.ts.clear();
        self.values.clear();
        chunks.iter().take_while(|chunk| self.ts.len() < RUN_SAMPLES_MAX && self.append(chunk)).count()
    }

    /// Decodes the floats of a chunk into the buffers. Appends nothing if it returns false.
    fn append(&mut self, chunk: &Chunk) -> bool {
        match chunk.encoding {
            ChunkEncoding::Xor => decode_xor(&chunk.data, &mut self.ts, &mut self.values).is_ok(),
            ChunkEncoding::Packed => decode_packed(&chunk.data, &mut self.ts, &mut self.values).is_ok(),
            _ => false,
        }
    }

    fn encode(&mut self, run: &[Chunk]) -> Option<Chunk> {
        let mint = run.first()?.mint;
        let maxt = run.last()?.maxt;
        if *self.ts.first()? < mint.0 || maxt.0 < *self.ts.last()? {
            return None;
        }
        let data = self.encoder.encode(&self.ts, &self.values)?.into();
        Some(Chunk { encoding: ChunkEncoding::Skeleton, mint, maxt, data })
    }
}

#[cfg(test)]
mod tests {
    use chunkenc::DecodeError;
    use model::{Histogram, SampleValue};

    use super::*;
    use crate::chunks;

    const HOUR: i64 = 3_600_000;

    fn floats(hours: std::ops::Range<i64>) -> Vec<Chunk> {
        let times = (hours.start * HOUR..hours.end * HOUR).step_by(15_000);
        chunks::encode(times.map(|t| (t, SampleValue::Float(1.0))).collect())
    }

    fn hours_of_skeletons(chunks: &[Chunk]) -> Vec<(i64, i64)> {
        let skeletons = SkeletonBuilder::default().build(chunks);
        skeletons.iter().map(|skeleton| (skeleton.mint.0 / HOUR, skeleton.maxt.0 / HOUR + 1)).collect()
    }

    #[test]
    fn a_skeleton_ends_with_its_period_and_before_a_histogram() {
        let histogram = chunks::encode(vec![(61 * HOUR, SampleValue::Histogram(Box::<Histogram>::default()))]);
        let chunks = [floats(40..60), histogram, floats(62..70)].concat();
        assert_eq!(hours_of_skeletons(&chunks), [(40, 48), (48, 60), (62, 70)]);
    }

    #[test]
    fn a_series_whose_chunks_overlap_has_no_skeleton() {
        assert_eq!(hours_of_skeletons(&[floats(0..50), floats(49..52)].concat()), []);
    }

    #[test]
    fn only_the_engine_reads_a_skeleton() {
        let skeleton = SkeletonBuilder::default().build(&floats(0..2)).remove(0);
        assert_eq!(chunks::decode(&skeleton).unwrap_err(), DecodeError::NotAllSamples);
        assert_eq!(ChunkEncoding::from_number(skeleton.encoding.number()), None);
    }
}
