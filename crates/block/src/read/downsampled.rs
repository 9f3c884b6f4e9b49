//! Reads blocks that Thanos has downsampled. Source of the format: `pkg/compact/downsample/aggr.go`.

use bytes::Bytes;
use model::{Labels, LabelsWriter, TimeRange};
use storage::{Aggregates, ChunkEncoding};

use super::chunks::WantedChunk;
use super::{Block, SeriesRef};
use crate::cursor::Cursor;
use crate::source::with_refetch;
use crate::{BlockCorruption, BlockFile, ReadError};

/// The encoding of a chunk that holds one chunk for each aggregate.
const AGGREGATES_ENCODING: u8 = 0xff;

/// A series of a downsampled block. Its chunks share memory with everything that was read together.
pub struct DownsampledSeries {
    pub labels: Labels,
    pub chunks: Vec<Aggregates>,
}

impl Block {
    /// Reads the chunks that overlap `range` of `series`, which must be sorted. Thanos ignores tombstones here.
    pub fn read_downsampled(
        &self,
        series: &[SeriesRef],
        range: TimeRange,
    ) -> Result<Vec<DownsampledSeries>, ReadError> {
        with_refetch(&*self.source, || self.read_downsampled_once(series, range))
    }

    fn read_downsampled_once(
        &self,
        series: &[SeriesRef],
        range: TimeRange,
    ) -> Result<Vec<DownsampledSeries>, ReadError> {
        let refs: Vec<u32> = series.iter().map(|series| series.0).collect();
        let mut read = Vec::with_capacity(series.len());
        let mut labels = LabelsWriter::default();
        let mut metas = Vec::new();
        let mut wanted = Vec::new();
        self.visit_series(&refs, &mut |entry| {
            entry.chunks(&mut metas)?;
            if metas.iter().any(|meta| meta.overlaps(&range)) {
                entry.labels(None, &mut labels)?;
                wanted.extend(self.plan_chunks(&metas, read.len(), |meta| meta.overlaps(&range)));
                read.push(DownsampledSeries { labels: labels.to_labels(), chunks: Vec::new() });
            }
            Ok(())
        })?;
        self.visit_encoded(&mut wanted, |WantedChunk { meta, tag, .. }, encoding, data| {
            let file = BlockFile::Segment(((meta.reference >> 32) as u32).saturating_add(1));
            let offset = meta.reference & 0xffff_ffff;
            match encoding {
                AGGREGATES_ENCODING => {
                    let parsed = parse(&data).ok_or(ReadError::Corrupt {
                        file,
                        offset,
                        corruption: BlockCorruption::Truncated,
                    })?;
                    read[tag].chunks.push(parsed);
                }
                // Some versions of Thanos have left chunks without samples as they were.
                _ if data.starts_with(&[0, 0]) => {}
                _ => return Err(ReadError::UnknownEncoding { file, offset, encoding }),
            }
            Ok(())
        })?;
        Ok(read)
    }
}

/// Each aggregate has its length, and unless that is zero, its encoding and its bytes.
fn parse(data: &Bytes) -> Option<Aggregates> {
    let mut cursor = Cursor::new(data);
    let mut next = || {
        let len = usize::try_from(cursor.uvarint()?).ok()?;
        if len == 0 {
            return Some(None);
        }
        let encoding = ChunkEncoding::from_number(cursor.take(1)?[0])?;
        Some(Some((encoding, data.slice_ref(cursor.take(len)?))))
    };
    Some(Aggregates { count: next()?, sum: next()?, min: next()?, max: next()?, counter: next()? })
}
