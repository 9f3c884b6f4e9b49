//! Reading whole blocks in the order of labels, to merge them.

use limits::Reservation;
use model::{Labels, LabelsWriter};
use storage::Chunk;

use super::chunks::{CHUNK_OVERHEAD_BYTES, SERIES_OVERHEAD_BYTES, WantedChunk};
use super::select::BATCH_BYTES_MIN;
use super::{Block, SeriesRef};
use crate::ReadError;
use crate::source::with_refetch;

/// Series in the order of their labels. They count against the read budget until the batch is dropped.
pub struct OrderedBatch {
    pub series: std::vec::IntoIter<(Labels, Vec<Chunk>)>,
    _memory: Reservation,
}

impl Block {
    /// All names and values of labels, sorted.
    pub fn symbols(&self) -> impl Iterator<Item = &str> {
        self.symbols.iter()
    }

    /// Reads the labels and chunks of `series`, which must be sorted. Chunks are sorted by time and contain no deleted
    /// samples. Neighbours are read together, so this is the fastest way to read a whole block.
    pub fn read_many(&self, series: &[SeriesRef]) -> Result<Vec<(Labels, Vec<Chunk>)>, ReadError> {
        with_refetch(&*self.source, || self.read_while(series, &mut |_| true))
    }

    /// Like [`Block::read_many`], for the first series and as many more as fit into `bytes_max` and the budget.
    pub fn read_first(&self, series: &[SeriesRef], bytes_max: usize) -> Result<OrderedBatch, ReadError> {
        with_refetch(&*self.source, || {
            let mut allowance = self.memory.allowance(BATCH_BYTES_MIN, bytes_max);
            let mut planned_bytes = 0;
            let read = self.read_while(series, &mut |bytes| {
                let fits = allowance.allows(planned_bytes + bytes) || planned_bytes == 0;
                planned_bytes += if fits { bytes } else { 0 };
                fits
            })?;
            Ok(OrderedBatch { series: read.into_iter(), _memory: allowance.settle(planned_bytes) })
        })
    }

    /// Calls `admit` with the memory that each series needs, and stops at the first series that it rejects.
    fn read_while(
        &self,
        series: &[SeriesRef],
        admit: &mut dyn FnMut(usize) -> bool,
    ) -> Result<Vec<(Labels, Vec<Chunk>)>, ReadError> {
        let refs: Vec<u32> = series.iter().map(|series| series.0).collect();
        let mut read: Vec<(Labels, Vec<Chunk>)> = Vec::with_capacity(series.len());
        let mut labels = LabelsWriter::default();
        let mut metas = Vec::new();
        let mut wanted = Vec::new();
        let mut is_full = false;
        self.visit_series(&refs, &mut |entry| {
            if is_full {
                return Ok(());
            }
            entry.labels(None, &mut labels)?;
            entry.chunks(&mut metas)?;
            let before = wanted.len();
            wanted.extend(self.plan_chunks(&metas, read.len(), |_| true));
            let own_bytes = SERIES_OVERHEAD_BYTES + labels.as_packed().len() + metas.len() * CHUNK_OVERHEAD_BYTES;
            is_full = !admit(own_bytes + self.data_bytes(&wanted[before..]));
            if is_full {
                wanted.truncate(before);
            } else {
                read.push((labels.to_labels(), Vec::with_capacity(metas.len())));
            }
            Ok(())
        })?;
        self.visit_chunks(&mut wanted, None, &mut |WantedChunk { meta, tag, .. }, encoding, data| {
            let chunk = Chunk { encoding, mint: meta.mint, maxt: meta.maxt, data };
            let deleted = self.tombstones.get(series[tag]);
            self.without_deleted(chunk, meta.reference, deleted, &mut |left| read[tag].1.push(left))
        })?;
        for (_, chunks) in &mut read {
            if !chunks.is_sorted_by_key(|chunk| chunk.mint) {
                chunks.sort_by_key(|chunk| chunk.mint);
            }
        }
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use harness::Random;

    use super::*;
    use crate::testing::*;
    use crate::{BlockFile, WriterLimits};

    #[test]
    fn a_block_is_read_in_parts_as_series_by_series() {
        let series = random_series(&mut Random::new(5), 300);
        let block = open(&in_memory(&series, WriterLimits::default())).unwrap();
        let refs = block.postings(&[]).unwrap();
        for part in [1, 7, 300] {
            let many: Vec<_> = refs.chunks(part).flat_map(|refs| block.read_many(refs).unwrap()).collect();
            let one_by_one: Vec<_> = refs.iter().map(|series| block.read_series(*series).unwrap()).collect();
            assert!(many == one_by_one, "{part} at once");
        }
        let symbols: Vec<&str> = block.symbols().collect();
        assert!(symbols.is_sorted() && symbols.contains(&"instance") && symbols.contains(&"up"));
    }

    #[test]
    fn a_corrupt_chunk_is_an_error() {
        let series = random_series(&mut Random::new(6), 20);
        let mut memory = in_memory(&series, WriterLimits::default());
        let chunks = memory.0.get_mut(&BlockFile::Segment(1)).unwrap();
        let mut bytes = chunks.to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        *chunks = bytes.into();
        let block = open(&memory).unwrap();
        assert!(matches!(block.read_many(&block.postings(&[]).unwrap()), Err(ReadError::Corrupt { .. })));
    }
}
