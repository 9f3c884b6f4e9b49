//! Converts the float chunks of a series to the rows of a Parquet block, and back.

use chunkenc::{DecodeError, PACKED_SAMPLES_MAX, Packer, XorEncoder, decode_packed, decode_xor, decode_xor2};
use model::{DurationMs, TimestampMs};
use storage::values::CHUNK_SAMPLES_MAX;
use storage::{Chunk, ChunkEncoding};

/// Time span of a row. Longer rows compress better, but make a query of one hour decode more.
const ROW: DurationMs = DurationMs::hours(8);
/// Periods of 8 hours with fewer samples than this share a row, which ends at the next multiple of `SPARSE_ROW`.
const DENSE_SAMPLES_MIN: usize = 960;
const SPARSE_ROW: DurationMs = DurationMs::hours(48);
/// Bounds the memory for a series, however many samples it has.
const PENDING_SAMPLES_MAX: usize = 4 * PACKED_SAMPLES_MAX;

/// Builds rows, and reuses its memory.
#[derive(Default)]
pub struct RowBuilder {
    packer: Packer,
    pending: Floats,
}

#[derive(Default)]
pub(crate) struct Floats {
    pub(crate) times: Vec<i64>,
    pub(crate) values: Vec<f64>,
    starts: Vec<i64>,
}

impl RowBuilder {
    /// Replaces chunks of floats with packed ones. The samples of `chunks` must be ascending. Histograms and samples
    /// with start timestamps stay as they are.
    pub fn pack(&mut self, chunks: &[Chunk]) -> Result<Vec<Chunk>, DecodeError> {
        self.pending.clear();
        let mut rows = Vec::new();
        for chunk in chunks {
            if !self.pending.append(chunk)? {
                self.cut(0, chunks, &mut rows);
                rows.push(chunk.clone());
            } else if self.pending.times.len() > PENDING_SAMPLES_MAX {
                // Where a row ends depends on the samples after it.
                self.cut(2 * PACKED_SAMPLES_MAX, chunks, &mut rows);
            }
        }
        self.cut(0, chunks, &mut rows);
        Ok(rows)
    }

    /// Makes rows of the pending samples, until at most `left_max` are left.
    fn cut(&mut self, left_max: usize, chunks: &[Chunk], rows: &mut Vec<Chunk>) {
        let Floats { times, values, .. } = &mut self.pending;
        let mut start = 0;
        while times.len() - start > left_max {
            let end = start + row_length(&times[start..]);
            let mint = TimestampMs(times[start]);
            let maxt = TimestampMs(times[end - 1]);
            let same_start = chunks.binary_search_by_key(&mint, |chunk| chunk.mint).ok().map(|at| &chunks[at]);
            let data = match same_start.filter(|row| row.encoding == ChunkEncoding::Packed && row.maxt == maxt) {
                Some(unchanged) => unchanged.data.clone(),
                None => self.packer.pack(&times[start..end], &values[start..end]).into(),
            };
            rows.push(Chunk { encoding: ChunkEncoding::Packed, mint, maxt, data });
            start = end;
        }
        times.drain(..start);
        values.drain(..start);
    }
}

/// The samples of a packed chunk in chunks of Prometheus.
pub(crate) fn unpack_row(row: &Chunk) -> Result<Vec<Chunk>, DecodeError> {
    let mut times = Vec::new();
    let mut values = Vec::new();
    decode_packed(&row.data, &mut times, &mut values)?;
    let encode = |(times, values): (&[i64], &[f64])| {
        let mut encoder = XorEncoder::new();
        for (t, value) in times.iter().zip(values) {
            encoder.append(*t, *value);
        }
        let mint = TimestampMs(times[0]);
        let maxt = TimestampMs(times[times.len() - 1]);
        Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() }
    };
    let length = usize::from(CHUNK_SAMPLES_MAX);
    Ok(times.chunks(length).zip(values.chunks(length)).map(encode).collect())
}

/// The number of samples in the row that begins with the first of `times`.
fn row_length(times: &[i64]) -> usize {
    let times = &times[..times.len().min(PACKED_SAMPLES_MAX)];
    let mut length = 0;
    for stretch in times.chunk_by(|a, b| a.div_euclid(ROW.0) == b.div_euclid(ROW.0)) {
        if stretch.len() >= DENSE_SAMPLES_MIN {
            return if length == 0 { stretch.len() } else { length };
        }
        if stretch[0].div_euclid(SPARSE_ROW.0) != times[0].div_euclid(SPARSE_ROW.0) {
            break;
        }
        length += stretch.len();
    }
    length
}

impl Floats {
    pub(crate) fn clear(&mut self) {
        self.times.clear();
        self.values.clear();
    }

    /// Appends the samples of a chunk if a row can hold them. Returns whether it did.
    pub(crate) fn append(&mut self, chunk: &Chunk) -> Result<bool, DecodeError> {
        let Floats { times, values, starts } = self;
        let before = times.len();
        match chunk.encoding {
            ChunkEncoding::Xor => decode_xor(&chunk.data, times, values).map(|_| true),
            ChunkEncoding::Packed => decode_packed(&chunk.data, times, values).map(|_| true),
            ChunkEncoding::Xor2 => {
                starts.clear();
                decode_xor2(&chunk.data, starts, times, values)?;
                let has_starts = starts.iter().any(|start| *start != 0);
                if has_starts {
                    times.truncate(before);
                    values.truncate(before);
                }
                Ok(!has_starts)
            }
            ChunkEncoding::Histogram
            | ChunkEncoding::FloatHistogram
            | ChunkEncoding::HistogramSt
            | ChunkEncoding::FloatHistogramSt
            | ChunkEncoding::Skeleton => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use chunkenc::Xor2Encoder;

    use super::*;
    use crate::testing::xor_chunk;

    const HOUR: i64 = 3_600_000;

    fn chunks(times: impl Iterator<Item = i64>) -> Vec<Chunk> {
        times.map(|t| (t, 0)).collect::<Vec<_>>().chunks(100).map(xor_chunk).collect()
    }

    fn lengths(times: impl Iterator<Item = i64>) -> Vec<u16> {
        RowBuilder::default().pack(&chunks(times)).unwrap().iter().map(Chunk::sample_count).collect()
    }

    #[test]
    fn rows_end_at_8_hours_at_2_days_or_when_they_are_full() {
        assert_eq!(lengths((-HOUR..17 * HOUR).step_by(15_000)), [240, 1920, 1920, 240]);
        assert_eq!(lengths((0..16 * HOUR).step_by(30_000)), [960, 960]);
        assert_eq!(lengths((40 * HOUR..100 * HOUR).step_by(60_000)), [480, 2880, 240]);
        assert_eq!(lengths((0..16 * HOUR).step_by(60_000).chain((16 * HOUR..24 * HOUR).step_by(15_000))), [960, 1920]);
        assert_eq!(lengths((0..16 * HOUR).step_by(400)), [32_768, 32_768, 6464, 32_768, 32_768, 6464]);
    }

    #[test]
    fn a_row_that_does_not_change_is_not_compressed_again() {
        let mut builder = RowBuilder::default();
        let mut first = builder.pack(&chunks((0..9 * HOUR).step_by(15_000))).unwrap();
        first.extend(chunks((9 * HOUR..10 * HOUR).step_by(15_000)));
        let second = builder.pack(&first).unwrap();
        assert_eq!(second[0].data.as_ptr(), first[0].data.as_ptr());
        assert_eq!(second, builder.pack(&chunks((0..10 * HOUR).step_by(15_000))).unwrap());
    }

    #[test]
    fn only_start_timestamps_keep_floats_out_of_rows() {
        let xor2 = |start: i64, t: i64| {
            let mut encoder = Xor2Encoder::new();
            encoder.append(start, t, 1.0);
            Chunk { encoding: ChunkEncoding::Xor2, data: encoder.into_bytes().into(), ..xor_chunk(&[(t, 0)]) }
        };
        let rows = RowBuilder::default().pack(&[xor_chunk(&[(1, 0)]), xor2(0, 2), xor2(1, 3), xor2(0, 4)]).unwrap();
        let found: Vec<_> = rows.iter().map(|row| (row.encoding, row.sample_count())).collect();
        assert_eq!(found, [(ChunkEncoding::Packed, 2), (ChunkEncoding::Xor2, 1), (ChunkEncoding::Packed, 1)]);
        assert_eq!(rows[1], xor2(1, 3));
    }
}
