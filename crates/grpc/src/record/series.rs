//! Encodes series with their chunks.

use bytes::Bytes;
use cluster::DecodeError;
use cluster::codec::Encoder;
use model::{Labels, PackedLabels, TimestampMs};
use storage::{Chunk, ChunkEncoding, Series};

use super::{RecordSource, WireRecord, impossible};

impl WireRecord for Labels {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut Encoder) {
        out.bytes(self.as_packed());
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Labels, DecodeError> {
        let packed = PackedLabels::check(from.decoder.bytes()?).ok_or(DecodeError::Text { field: "labels" })?;
        Ok(packed.to_labels())
    }
}

impl WireRecord for ChunkEncoding {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut Encoder) {
        out.u8(self.number());
    }

    fn get(from: &mut RecordSource<'_>) -> Result<ChunkEncoding, DecodeError> {
        let number = from.decoder.u8()?;
        let own = || ChunkEncoding::OWN.iter().copied().find(|own| own.number() == number);
        ChunkEncoding::from_number(number).or_else(own).ok_or_else(|| impossible("a chunk's encoding", number))
    }
}

impl WireRecord for Chunk {
    const BYTES_MIN: usize = 1 + 8 + 8 + 4;

    fn put(&self, out: &mut Encoder) {
        self.encoding.put(out);
        self.mint.put(out);
        self.maxt.put(out);
        out.bytes(&self.data);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Chunk, DecodeError> {
        let encoding = ChunkEncoding::get(from)?;
        let mint = TimestampMs::get(from)?;
        let maxt = TimestampMs::get(from)?;
        if mint > maxt {
            return Err(DecodeError::Rule { rule: "a chunk ends after it begins" });
        }
        Ok(Chunk { encoding, mint, maxt, data: Bytes::get(from)? })
    }
}

/// Encodes a series with some of its chunks. `labels` are packed.
pub(crate) fn put_part(series: &Series, labels: &[u8], chunks: &[Chunk], out: &mut Encoder) {
    series.id.put(out);
    out.bytes(labels);
    out.count(chunks.len());
    chunks.iter().for_each(|chunk| chunk.put(out));
}

impl WireRecord for Series {
    const BYTES_MIN: usize = 16 + 4 + 4;

    fn put(&self, out: &mut Encoder) {
        put_part(self, self.labels.as_packed(), &self.chunks, out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Series, DecodeError> {
        Ok(Series { id: WireRecord::get(from)?, labels: WireRecord::get(from)?, chunks: WireRecord::get(from)? })
    }
}
