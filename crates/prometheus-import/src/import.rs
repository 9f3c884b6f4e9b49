//! The import of a data directory: its blocks, then the samples in its write-ahead logs (WALs).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::error::Error as StdError;
use std::fs::File;
use std::path::{Path, PathBuf};

use block::{BlockMeta, Format, Origin};
use bytes::Bytes;
use model::{Exemplar, Labels, Metadata, TimestampMs};
use ulid::Ulid;

use crate::blocks::{self, SourceBlocks, salted, sources};
use crate::prometheus_wal::FOLDERS;
use crate::segment::{self, Checksums};
use crate::unwritten::{LostCounts, Unwritten};
use crate::{Error, PrometheusWal, chunk_files};

/// Bytes of a WAL between two progress reports.
const PROGRESS_BYTES: usize = 4 << 20;

/// The importable contents of a data directory.
#[derive(Debug)]
pub struct DirectoryContents {
    pub(crate) blocks: BTreeSet<Ulid>,
    pub(crate) wal: Option<PrometheusWal>,
    /// Folders with samples outside of blocks.
    pub(crate) folders: Vec<&'static str>,
}

impl DirectoryContents {
    /// Lists the contents of a folder. A folder that is not a Prometheus data directory appears empty.
    pub fn find(folder: &Path) -> Result<DirectoryContents, Error> {
        let is_there = |name: &&str| folder.join(name).is_dir();
        let folders = FOLDERS.iter().copied().filter(is_there).collect();
        Ok(DirectoryContents { blocks: blocks::block_ids(folder)?, wal: PrometheusWal::find(folder)?, folders })
    }

    /// Names the blocks and the state of the WALs.
    pub fn names(&self) -> BTreeSet<String> {
        self.blocks.iter().map(Ulid::to_string).chain(self.wal.as_ref().map(PrometheusWal::name)).collect()
    }

    /// Whether a Prometheus has written to the WALs since the imports that have `finished`.
    pub(crate) fn has_new_wal(&self, finished: &BTreeSet<String>) -> bool {
        self.wal.as_ref().is_some_and(|wal| !finished.contains(&wal.name()))
    }
}

/// The files and folders in `folder` that an import of its blocks and WALs does not read. Files of Prometheus that have
/// no samples are not among them, and neither are those of Narthex' own tools.
pub fn unread_entries(folder: &Path) -> Vec<PathBuf> {
    if folder.join("meta.json").exists() {
        return Vec::new();
    }
    let is_known = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_block = name.parse::<Ulid>().is_ok() && path.join("meta.json").exists();
        is_block
            || FOLDERS.contains(&&*name)
            || ["lock", "queries.active"].contains(&&*name)
            || name.starts_with(".narthex-")
    };
    let entries = folder.read_dir().into_iter().flatten().flatten();
    let mut unread = Vec::from_iter(entries.map(|entry| entry.path()).filter(|path| !is_known(path)));
    unread.sort();
    unread
}

/// An import from a data directory of Prometheus, which the caller has locked.
pub struct PrometheusImport {
    pub from: PathBuf,
    /// A folder for blocks until they are stored. Nothing else uses it.
    pub scratch: PathBuf,
    /// The names that earlier imports have finished, from [`ImportSummary::names`]. They are skipped, even if the store
    /// no longer has their data.
    pub finished: BTreeSet<String>,
    /// The sources of the blocks in the store (see [`crate::sources`]). A block that has only these sources is skipped.
    pub held: BTreeSet<Ulid>,
    /// Labels, source and extensions for `meta.json` of the blocks.
    pub origin: Origin,
    pub links: Links,
    /// Blocks of a later format are converted to this one, because a node of the cluster may not read them.
    pub format_max: Format,
    pub salts: Salts,
    /// Extensions for some blocks, instead of those of `origin`.
    pub extensions: BTreeMap<Ulid, serde_json::Value>,
}

/// Which blocks are stored under other names, because the store has or had blocks with theirs. A *salt* is the
/// difference between the names.
#[derive(Clone, Debug, Default)]
pub struct Salts {
    /// Salts by block name.
    pub of_blocks: BTreeMap<Ulid, u64>,
    /// Salts by one of a block's sources. They do not apply to blocks that name their own tenant.
    pub of_sources: BTreeMap<Ulid, u64>,
    /// The salt of all other blocks. 0 keeps their names.
    pub rest: u64,
}

impl Salts {
    fn for_block(&self, meta: &BlockMeta) -> u64 {
        let of_source = sources(meta).iter().find_map(|source| self.of_sources.get(source));
        let of_source = of_source.filter(|_| blocks::named_tenant(meta).is_none());
        *self.of_blocks.get(&meta.ulid).or(of_source).unwrap_or(&self.rest)
    }
}

/// How the files of a block get into the scratch folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// As hard links, or copies where that is impossible. The block can be moved to the store.
    Hard,
    /// As symbolic links. The store must copy the block.
    Symbolic,
}

/// How far an import has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportProgress {
    /// Number of blocks.
    Blocks { done: usize, total: usize },
    /// Bytes of the write-ahead logs.
    Wal { done: u64, total: u64 },
}

/// The result of an import.
#[derive(Debug, Default)]
pub struct ImportSummary {
    /// Number of stored blocks.
    pub blocks: usize,
    /// Number of samples in the blocks that were written from the WALs.
    pub samples: u64,
    /// The newest exemplars in the WALs with their series. Blocks cannot store them.
    pub exemplars: VecDeque<(Labels, Exemplar)>,
    /// The metric metadata in the WALs, by metric name. Blocks cannot store it either.
    pub metadata: BTreeMap<String, Metadata>,
    /// The names that are finished; see [`DirectoryContents::names`]. Blocks that could not be read are omitted, so
    /// that they are retried.
    pub names: BTreeSet<String>,
    /// Number of blocks that were left out, because the store has their sources.
    pub held: usize,
    /// Number of stored blocks that have another name now.
    pub renamed: usize,
    /// The blocks with the samples of the WALs, if these were read.
    pub wal_blocks: Option<BTreeSet<Ulid>>,
    /// The cluster that merges and expires the blocks, if [`crate::into_bucket`] has found one.
    pub cluster: Option<String>,
    /// Messages for the operator about missing data.
    pub problems: Vec<String>,
}

/// Moves or copies the block in a folder to the store; see [`Links`].
pub type StoreBlockFn<'a> = dyn FnMut(&Path, BlockMeta) -> Result<(), Box<dyn StdError + Send + Sync>> + 'a;

impl PrometheusImport {
    /// Blocks the thread. After an error, the import can be started again.
    pub fn run(
        &self,
        store: &mut StoreBlockFn<'_>,
        progress: &mut dyn FnMut(ImportProgress),
    ) -> Result<ImportSummary, Error> {
        let contents = DirectoryContents::find(&self.from)?;
        // A block that was put back is imported, even if a block that was compacted from it is also present.
        let (put_back, others) = contents.blocks.iter().partition(|name| self.salts.of_blocks.contains_key(name));
        let mut found = SourceBlocks::open(&self.from, &others);
        let put_back = SourceBlocks::open(&self.from, &put_back);
        found.blocks.extend(put_back.blocks);
        found.unreadable.extend(put_back.unreadable);
        let mut imported = ImportSummary { names: contents.names(), ..ImportSummary::default() };
        for (name, error) in &found.unreadable {
            let name = name.to_string();
            imported.problems.push(format!("block {name} cannot be read: {}", storage::chain(error)));
            imported.names.remove(&name);
        }
        blocks::remove(&self.scratch)?;
        std::fs::create_dir_all(&self.scratch).map_err(Error::write(&self.scratch))?;
        let mut held = self.held.clone();
        let total = found.blocks.len();
        for (done, (folder, meta)) in found.blocks.iter().enumerate() {
            progress(ImportProgress::Blocks { done, total });
            if self.finished.contains(&meta.ulid.to_string()) {
                continue;
            }
            let salt = self.salts.for_block(meta);
            let meta = blocks::renamed(meta, salt);
            if sources(&meta).is_subset(&held) {
                imported.held += usize::from(sources(&meta).is_subset(&self.held));
                continue;
            }
            let Some((block, meta)) = self.prepare(folder, &meta)? else { continue };
            held.extend(sources(&meta));
            self.store(&block, meta, store)?;
            imported.blocks += 1;
            imported.renamed += usize::from(salt != 0);
        }
        progress(ImportProgress::Blocks { done: total, total });
        if let Some(wal) = contents.wal.filter(|wal| !self.finished.contains(&wal.name())) {
            self.import_wal(&wal, found.complete_until(), &held, &mut imported, store, progress)?;
        }
        blocks::remove(&self.scratch)?;
        Ok(imported)
    }

    /// As [`blocks::link`], in a format that the store takes. `None` if no samples are left.
    fn prepare(&self, folder: &Path, meta: &BlockMeta) -> Result<Option<(PathBuf, BlockMeta)>, Error> {
        if meta.format() <= self.format_max {
            return blocks::link(folder, meta, self).map(Some);
        }
        let converted = self.scratch.join("converted");
        blocks::remove(&converted)?;
        std::fs::create_dir(&converted).map_err(Error::write(&converted))?;
        let meta = compaction::write_in_format(folder, meta, &converted, self.format_max)?;
        meta.map(|meta| blocks::link(&converted.join(meta.ulid.to_string()), &meta, self)).transpose()
    }

    fn store(&self, block: &Path, meta: BlockMeta, store: &mut StoreBlockFn<'_>) -> Result<(), Error> {
        let name = meta.ulid;
        store(block, meta).map_err(|source| Error::Store { block: name, source })?;
        // The store has moved or copied the block.
        blocks::remove(block)
    }

    fn import_wal(
        &self,
        wal: &PrometheusWal,
        since: Option<TimestampMs>,
        held: &BTreeSet<Ulid>,
        imported: &mut ImportSummary,
        store: &mut StoreBlockFn<'_>,
        progress: &mut dyn FnMut(ImportProgress),
    ) -> Result<(), Error> {
        let mut unwritten = read_wal(wal, since, &mut imported.problems, progress)?;
        if PrometheusWal::find(&self.from)?.as_ref() != Some(wal) {
            return Err(Error::InUse { path: self.from.clone() });
        }
        imported.exemplars = std::mem::take(&mut unwritten.exemplars);
        imported.metadata = std::mem::take(&mut unwritten.metadata);
        // The range of the newest block has not ended. A Prometheus that gets this block back would accept no sample
        // before that end, unless it takes the block for one of late samples.
        let origin = Origin { hints: vec![blocks::LATE_HINT.to_owned()], ..self.origin.clone() };
        let wal_blocks = imported.wal_blocks.insert(BTreeSet::new());
        for range in unwritten.ranges() {
            let salt = *self.salts.of_sources.get(&wal.block(range)).unwrap_or(&self.salts.rest);
            let name = salted(wal.block(range), salt);
            if held.contains(&name) {
                imported.held += 1;
                wal_blocks.insert(name);
                continue;
            }
            if let Some(meta) = unwritten.write(range, &self.scratch, name, origin.clone())? {
                wal_blocks.insert(name);
                imported.renamed += usize::from(salt != 0);
                imported.samples += meta.stats.num_samples;
                imported.blocks += 1;
                self.store(&self.scratch.join(name.to_string()), meta, store)?;
            }
        }
        let LostCounts { unknown_series_samples, chunks } = unwritten.lost;
        if unknown_series_samples > 0 {
            let what = "samples in the write-ahead log belong to series that it does not define";
            imported.problems.push(format!("{unknown_series_samples} {what}"));
        }
        if chunks > 0 {
            imported.problems.push(format!("{chunks} chunks in chunks_head cannot be used"));
        }
        Ok(())
    }
}

/// Reads everything that is in no block. Adds corruption to `problems`.
fn read_wal(
    wal: &PrometheusWal,
    since: Option<TimestampMs>,
    problems: &mut Vec<String>,
    progress: &mut dyn FnMut(ImportProgress),
) -> Result<Unwritten, Error> {
    let mut unwritten = Unwritten::after(since);
    for path in &wal.chunk_files {
        // After a crash, the last chunks may be unfinished. The WALs have their samples as well.
        chunk_files::read(&map(path)?, Checksums::Compared, |chunk| unwritten.add_chunk(chunk));
    }
    let mut done = 0;
    let total = wal.bytes();
    for (segments, is_late) in [(&wal.segments, false), (&wal.late_segments, true)] {
        for path in segments {
            progress(ImportProgress::Wal { done, total });
            let segment = map(path)?;
            let mut reported = 0;
            let corruption = segment::read(&segment, Checksums::Compared, |record, at| {
                if at - reported >= PROGRESS_BYTES {
                    reported = at;
                    progress(ImportProgress::Wal { done: done + at as u64, total });
                }
                if is_late { unwritten.add_late_record(record) } else { unwritten.add_record(record) }
            });
            // A killed Prometheus leaves an unfinished record at the end.
            let is_torn = corruption.is_at_end && Some(path) == segments.last();
            let places = corruption.places - u64::from(is_torn);
            if places > 0 {
                problems.push(format!("{} is corrupt (places: {places}); records there are lost", path.display()));
            }
            done += segment.len() as u64;
        }
    }
    progress(ImportProgress::Wal { done, total });
    unwritten.finish();
    Ok(unwritten)
}

/// Maps a file into memory. Prometheus is stopped, so the file does not change.
fn map(path: &Path) -> Result<Bytes, Error> {
    let len = File::open(path).and_then(|file| file.metadata()).map_err(Error::read(path))?.len();
    if len == 0 { Ok(Bytes::new()) } else { disk::map_finished(path).map_err(Error::read(path)) }
}
