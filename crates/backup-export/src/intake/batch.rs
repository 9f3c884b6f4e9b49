//! Blocks on the local disk, whose series can be found by their labels. Memory grows with the number of series only.

use std::any::Any;
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use block::{Block, BlockMeta, LocalBlock, ReadError, SeriesRef};
use model::{Labels, TimeRange};
use sample_transfer::{BlockBuilder, RawSeries, sample_count};
use storage::Chunk;
use tempfile::TempDir;
use ulid::Ulid;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::Error;

/// A block on the local disk.
#[derive(Clone)]
pub(crate) struct IntakeBlock {
    pub(crate) folder: PathBuf,
    /// The `meta.json` to upload. A nil ULID is replaced with [`Indexed::fingerprint`].
    pub(crate) meta: BlockMeta,
    /// Removes a temporary folder when it is dropped.
    pub(crate) _guard: Rc<dyn Any>,
}

/// Writes a temporary [`IntakeBlock`].
pub(crate) struct IntakeBlockBuilder {
    builder: BlockBuilder,
    folder: TempDir,
    /// The number of samples so far, with those that share their series and time.
    pub(crate) added: u64,
}

/// An open block. Samples under its tombstones do not count.
pub(crate) struct Indexed {
    pub(crate) block: Block,
    pub(crate) part: IntakeBlock,
    /// The series by the [`hash`] of their labels.
    series: HashMap<u128, SeriesRef>,
    pub(crate) names: BTreeSet<String>,
    pub(crate) samples: u64,
    /// A hash of the labels, and of the number and the range of the samples. It does not depend on where chunks end.
    pub(crate) fingerprint: u128,
}

/// All blocks that one origin has in a time range. They are compared together, because a stored series or sample is
/// foreign only if none of them has it.
pub(crate) struct IntakeBatch {
    pub(crate) range: TimeRange,
    pub(crate) blocks: Vec<Indexed>,
}

impl IntakeBlockBuilder {
    pub(crate) fn new(scratch: &Path) -> Result<IntakeBlockBuilder, sample_transfer::Error> {
        let folder = tempfile::tempdir_in(scratch).map_err(sample_transfer::Error::file("write to", scratch))?;
        Ok(IntakeBlockBuilder { builder: BlockBuilder::new(folder.path(), Ulid::nil())?, folder, added: 0 })
    }

    pub(crate) fn add(&mut self, series: RawSeries) -> Result<(), sample_transfer::Error> {
        self.added += sample_count(&series.chunks);
        self.builder.add(series)
    }

    /// `None` without samples.
    pub(crate) fn finish(self) -> Result<Option<IntakeBlock>, sample_transfer::Error> {
        let folder = self.folder.path().join(Ulid::nil().to_string());
        Ok(self.builder.finish()?.map(|meta| IntakeBlock { folder, meta, _guard: Rc::new(self.folder) }))
    }
}

impl IntakeBlock {
    pub(crate) fn open(&self) -> Result<Block, ReadError> {
        Block::open(Arc::new(LocalBlock::new(&self.folder)))
    }
}

impl Indexed {
    /// Opens a block. Reads all of it, and so detects corruption.
    pub(crate) fn open(part: IntakeBlock) -> Result<Indexed, ReadError> {
        let block = part.open()?;
        let mut series = HashMap::new();
        let mut names = BTreeSet::new();
        let mut samples = 0;
        let mut fingerprint = Xxh3::new();
        for reference in block.postings(&[])? {
            let (labels, chunks) = block.read_series(reference)?;
            let Some((first, last)) = chunks.first().zip(chunks.last()) else { continue };
            let count = sample_count(&chunks);
            samples += count;
            fingerprint.update(labels.as_packed());
            fingerprint
                .update([count.to_le_bytes(), first.mint.0.to_le_bytes(), last.maxt.0.to_le_bytes()].as_flattened());
            series.insert(hash(&labels), reference);
            names.insert(labels.metric_name().unwrap_or_default().to_owned());
        }
        Ok(Indexed { block, part, series, names, samples, fingerprint: fingerprint.digest128() })
    }
}

impl IntakeBatch {
    pub(crate) fn from_block(range: TimeRange, part: Option<IntakeBlock>) -> Result<IntakeBatch, ReadError> {
        Ok(IntakeBatch { range, blocks: Vec::from_iter(part.map(Indexed::open).transpose()?) })
    }

    pub(crate) fn has(&self, labels: &Labels) -> bool {
        let hash = hash(labels);
        self.blocks.iter().any(|block| block.series.contains_key(&hash))
    }

    /// The chunks of a series in all blocks. Chunks of different blocks may overlap.
    pub(crate) fn chunks(&self, labels: &Labels) -> Result<Vec<Chunk>, ReadError> {
        let hash = hash(labels);
        let mut chunks = Vec::new();
        for Indexed { block, series, .. } in &self.blocks {
            if let Some(reference) = series.get(&hash) {
                chunks.extend(block.read_series(*reference)?.1);
            }
        }
        Ok(chunks)
    }

    /// Calls `each` for every series, once for each block that has it.
    pub(crate) fn each_series(&self, each: &mut dyn FnMut(Labels) -> Result<(), Error>) -> Result<(), Error> {
        for Indexed { block, .. } in &self.blocks {
            for reference in block.postings(&[])? {
                each(block.series(reference)?.0)?;
            }
        }
        Ok(())
    }
}

pub(crate) fn hash(labels: &Labels) -> u128 {
    xxh3_128(labels.as_packed())
}

/// Groups the blocks that belong into one batch, oldest first.
pub(crate) fn overlapping<T>(mut blocks: Vec<T>, range: impl Fn(&T) -> TimeRange) -> Vec<(TimeRange, Vec<T>)> {
    blocks.sort_by_key(|block| range(block).mint);
    let mut groups: Vec<(TimeRange, Vec<T>)> = Vec::new();
    for block in blocks {
        let own = range(&block);
        match groups.last_mut() {
            Some((whole, group)) if own.mint < whole.maxt => {
                whole.maxt = whole.maxt.max(own.maxt);
                group.push(block);
            }
            _ => groups.push((own, vec![block])),
        }
    }
    groups
}

/// The size of the index and the chunks, as far as they can be read.
pub(crate) fn block_bytes(folder: &Path) -> u64 {
    let chunks = folder.join("chunks").read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    chunks.chain([folder.join("index")]).filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum()
}
