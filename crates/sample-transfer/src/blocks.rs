//! One block from series that come in any order and in parts. What exceeds the memory is sorted on the disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use block::{
    Block, BlockMeta, CREATION_SUFFIX, Compaction, Directory, LocalBlock, LocalDirectory, Origin, SymbolsBuilder,
    WriteError, Writer, WriterLimits,
};
use compaction::BlockMerge;
use model::{DurationMs, Labels, TimeRange, TimestampMs};
use read_protocol::RawSeries;
use storage::Chunk;
use ulid::Ulid;

use crate::Error;

/// Pending series are written as a temporary block when they reach this total size.
const PENDING_BYTES_MAX: usize = 96 << 20;
/// Number of temporary blocks that are merged into one. Each keeps files open and its symbols in memory.
const FAN_IN: usize = 16;

/// Builds a block in `<folder>/<name>.tmp-for-creation`, which it removes when it is dropped. It needs disk space for
/// twice the block.
pub struct BlockBuilder {
    folder: PathBuf,
    name: Ulid,
    scratch: PathBuf,
    pending: BTreeMap<Labels, Vec<Chunk>>,
    pending_bytes: usize,
    pending_bytes_max: usize,
    /// Temporary blocks. Their levels do not ascend.
    parts: Vec<BlockMeta>,
    written: u128,
}

impl BlockBuilder {
    /// Removes what an earlier attempt with this name has left. `folder` must not have the block yet.
    pub fn new(folder: &Path, name: Ulid) -> Result<BlockBuilder, Error> {
        let scratch = folder.join(format!("{name}{CREATION_SUFFIX}"));
        match fs::remove_dir_all(&scratch) {
            Err(e) if e.kind() != ErrorKind::NotFound => return Err(Error::file("remove", &scratch)(e)),
            _ => {}
        }
        fs::create_dir_all(&scratch).map_err(Error::file("create", &scratch))?;
        Ok(BlockBuilder {
            folder: folder.to_owned(),
            name,
            scratch,
            pending: BTreeMap::new(),
            pending_bytes: 0,
            pending_bytes_max: PENDING_BYTES_MAX,
            parts: Vec::new(),
            written: 0,
        })
    }

    /// The chunks may overlap each other and earlier ones. A timestamp of a series is stored once.
    pub fn add(&mut self, series: RawSeries) -> Result<(), Error> {
        if series.chunks.is_empty() {
            return Ok(());
        }
        // Chunks of remote read keep their frame in memory, which has the labels again.
        self.pending_bytes += series.memory_bytes() + series.labels.as_packed().len();
        self.pending.entry(series.labels).or_default().extend(series.chunks);
        if self.pending_bytes >= self.pending_bytes_max { self.flush() } else { Ok(()) }
    }

    /// Makes the block durable as `<folder>/<name>`: of level 1, without external labels, from its first to its last
    /// sample. Without samples there is no block.
    pub fn finish(mut self) -> Result<Option<BlockMeta>, Error> {
        self.flush()?;
        if self.parts.len() > 1 {
            self.merge(0)?;
        }
        let Some(mut meta) = self.parts.pop() else { return Ok(None) };
        let built = self.path_of(&meta);
        meta.ulid = self.name;
        meta.compaction = Compaction { level: 1, sources: vec![self.name], ..Compaction::default() };
        if let Some(thanos) = &mut meta.thanos {
            thanos.source = "narthex".to_owned();
            thanos.extensions = None;
        }
        let json = serde_json::to_vec_pretty(&meta).map_err(WriteError::Meta)?;
        let path = built.join("meta.json");
        let written = File::create(&path).and_then(|mut file| file.write_all(&json).and_then(|()| file.sync_all()));
        written.map_err(Error::file("write", &path))?;
        let target = self.folder.join(self.name.to_string());
        let moved = fs::rename(&built, &target).and_then(|()| LocalDirectory.sync_dir(&self.folder));
        moved.map_err(Error::file("write", &target))?;
        Ok(Some(meta))
    }

    fn flush(&mut self) -> Result<(), Error> {
        if self.pending.is_empty() {
            return Ok(());
        }
        self.pending_bytes = 0;
        let pending = std::mem::take(&mut self.pending);
        let mut symbols = SymbolsBuilder::new();
        let mut range = TimeRange::new(TimestampMs::MAX, TimestampMs::MIN);
        for (labels, chunks) in &pending {
            symbols.add_labels(labels)?;
            for chunk in chunks {
                range = TimeRange::new(range.mint.min(chunk.mint), range.maxt.max(chunk.maxt + DurationMs(1)));
            }
        }
        let name = self.next_name();
        let limits = WriterLimits::default();
        let mut writer =
            Writer::create(Arc::new(LocalDirectory), &self.scratch, name, range, symbols.finish(), limits)?;
        for (labels, chunks) in pending {
            writer.add_series(&labels, &storage::chunks::disjoint(chunks, &|_| Ok(()))?)?;
        }
        self.parts.push(writer.finish(Origin::default())?);
        while let Some(first) = self.parts.len().checked_sub(FAN_IN)
            && self.parts[first].compaction.level == self.parts[self.parts.len() - 1].compaction.level
        {
            self.merge(first)?;
        }
        Ok(())
    }

    /// Replaces the parts from `first` on with one.
    fn merge(&mut self, first: usize) -> Result<(), Error> {
        let paths: Vec<PathBuf> = self.parts.split_off(first).iter().map(|meta| self.path_of(meta)).collect();
        let open = |path: &PathBuf| Block::open(Arc::new(LocalBlock::new(path))).map(Arc::new);
        let blocks = paths.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        let ulid = self.next_name();
        let merge = BlockMerge {
            blocks: &blocks,
            ulid,
            folder: &self.scratch,
            format: block::Format::Prometheus,
            extensions: serde_json::Value::Null,
            deleted: &|_, _| Vec::new(),
            progress: &|_| ControlFlow::Continue(()),
        };
        self.parts.extend(merge.run()?);
        paths.iter().try_for_each(|path| fs::remove_dir_all(path).map_err(Error::file("remove", path)))
    }

    fn next_name(&mut self) -> Ulid {
        self.written += 1;
        Ulid(self.written)
    }

    fn path_of(&self, part: &BlockMeta) -> PathBuf {
        self.scratch.join(part.ulid.to_string())
    }
}

impl Drop for BlockBuilder {
    fn drop(&mut self) {
        // Ignore errors: no reader mistakes a folder with this suffix for a block.
        fs::remove_dir_all(&self.scratch).ok();
    }
}

#[cfg(test)]
mod tests {
    use model::SampleValue;

    use super::*;

    fn series(name: &str, times: std::ops::Range<i32>) -> RawSeries {
        let samples = times.map(|at| (at.into(), SampleValue::Float(at.into()))).collect();
        RawSeries {
            labels: Labels::from_pairs([("__name__", name)]).unwrap(),
            chunks: storage::chunks::encode(samples),
        }
    }

    #[test]
    fn parts_in_any_order_become_one_block_whatever_the_memory() {
        for pending_bytes_max in [1, PENDING_BYTES_MAX] {
            let folder = tempfile::tempdir().unwrap();
            let mut builder = BlockBuilder::new(folder.path(), Ulid(1)).unwrap();
            builder.pending_bytes_max = pending_bytes_max;
            for start in (0..10).rev() {
                builder.add(series("b", start * 10..start * 10 + 15)).unwrap();
                builder.add(series("a", start..start + 1)).unwrap();
                assert!(builder.parts.len() < FAN_IN);
            }
            let meta = builder.finish().unwrap().unwrap();
            assert_eq!((meta.min_time, meta.max_time, meta.stats.num_samples), (0, 105, 115));
            assert_eq!((meta.compaction.level, meta.compaction.parents.len()), (1, 0));
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
            let block = Block::open(Arc::new(LocalBlock::new(folder.path().join(Ulid(1).to_string())))).unwrap();
            assert_eq!(block.meta(), &meta);
            assert_eq!(block.read_many(&block.postings(&[]).unwrap()).unwrap().len(), 2);
        }
    }

    #[test]
    fn a_builder_that_is_dropped_or_empty_leaves_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let mut builder = BlockBuilder::new(folder.path(), Ulid(1)).unwrap();
        builder.pending_bytes_max = 1;
        builder.add(series("a", 0..5)).unwrap();
        drop(builder);
        assert_eq!(BlockBuilder::new(folder.path(), Ulid(2)).unwrap().finish().unwrap(), None);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
