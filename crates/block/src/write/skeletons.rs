//! Writes the file `skeletons`.

use std::path::PathBuf;
use std::sync::Arc;

use storage::{Chunk, SkeletonBuilder};
use ulid::Ulid;

use super::Directory;
use super::disk::Output;
use crate::cursor::{put_crc, put_uvarint, put_varint};
use crate::skeletons::{ENTRY_BYTES, MAGIC, PAGE_ENTRIES};
use crate::{Format, SeriesRef, WriteError};

/// Writes the skeletons of a block. Uses 16 bytes of memory for each series.
pub struct SkeletonWriter {
    out: Output,
    block: Ulid,
    builder: SkeletonBuilder,
    record: Vec<u8>,
    /// The entries of the table, without checksums.
    table: Vec<u8>,
}

impl SkeletonWriter {
    /// `format` is that of the block. Fails if the file exists.
    pub fn create(
        disk: &Arc<dyn Directory>,
        path: PathBuf,
        block: Ulid,
        format: Format,
    ) -> Result<SkeletonWriter, WriteError> {
        let out = Output::create(disk, path)?;
        let out = if format.compresses() { out.compressed() } else { out };
        Ok(SkeletonWriter { out, block, builder: SkeletonBuilder::default(), record: Vec::new(), table: Vec::new() })
    }

    /// Adds all chunks of a series, exactly as the block has them. Series must come in the order of the index.
    pub fn add_series(&mut self, series: SeriesRef, chunks: &[Chunk]) -> Result<(), WriteError> {
        let skeletons = self.builder.build(chunks);
        let covered = |skeleton: &Chunk| {
            chunks.partition_point(|c| c.mint <= skeleton.maxt) - chunks.partition_point(|c| c.mint < skeleton.mint)
        };
        self.record.clear();
        self.record.push(u8::from(skeletons.iter().map(covered).sum::<usize>() == chunks.len()));
        for skeleton in &skeletons {
            put_varint(&mut self.record, skeleton.mint.0);
            put_uvarint(&mut self.record, skeleton.maxt.0.abs_diff(skeleton.mint.0));
            put_uvarint(&mut self.record, skeleton.data.len() as u64);
            self.record.extend_from_slice(&skeleton.data);
        }
        put_crc(&mut self.record, 0);
        let Some(len) = u32::try_from(self.record.len()).ok().filter(|_| !skeletons.is_empty()) else { return Ok(()) };
        self.table.extend(series.0.to_be_bytes());
        self.table.extend(self.out.position().to_be_bytes());
        self.table.extend(len.to_be_bytes());
        self.out.append(&self.record)
    }

    /// Makes the file durable, and returns its size.
    pub fn finish(mut self) -> Result<u64, WriteError> {
        let table_offset = self.out.position();
        let mut directory = Vec::new();
        for page in self.table.chunks(PAGE_ENTRIES * ENTRY_BYTES) {
            directory.extend_from_slice(&page[..4]);
            self.out.append(page)?;
            self.out.append(&crc32c::crc32c(page).to_be_bytes())?;
        }
        put_crc(&mut directory, 0);
        self.out.append(&directory)?;
        let mut footer = MAGIC.to_vec();
        footer.extend(self.block.to_bytes());
        footer.extend(table_offset.to_be_bytes());
        footer.extend(u32::try_from(self.table.len() / ENTRY_BYTES).expect("one for each reference").to_be_bytes());
        put_crc(&mut footer, 0);
        self.out.append(&footer)?;
        self.out.finish()
    }
}
