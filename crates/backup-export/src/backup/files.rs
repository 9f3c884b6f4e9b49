//! The files of a block on the local disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use block::{Block, BlockMeta, Directory, LocalDirectory, ThanosFile, ThanosMeta, UnmappedBlock};
use sample_transfer::ScratchFolder;

use crate::backup::Error;
use crate::backup::error::BackupCorruption;

/// Sizes in bytes, by the path within the block.
pub(crate) type BlockFileSizes = BTreeMap<String, u64>;

/// Writes one file of a block.
pub(crate) struct BackupFileWriter {
    path: PathBuf,
    file: File,
}

impl BackupFileWriter {
    /// `name` must be a [`bucket::is_block_file`].
    pub(crate) fn create(block: &Path, name: &str) -> Result<BackupFileWriter, Error> {
        assert!(bucket::is_block_file(name), "{name} is no file of a block");
        let path = block.join(name);
        let created = fs::create_dir_all(block.join("chunks")).and_then(|()| File::create(&path));
        Ok(BackupFileWriter { file: created.map_err(sample_transfer::Error::file("create", &path))?, path })
    }

    pub(crate) fn write(&mut self, piece: &[u8]) -> Result<(), Error> {
        Ok(self.file.write_all(piece).map_err(sample_transfer::Error::file("write", &self.path))?)
    }

    /// Makes the file and its name durable.
    pub(crate) fn finish(self) -> Result<(), Error> {
        let folder = self.path.parent().expect("it lies in a block");
        let synced = self.file.sync_all().and_then(|()| LocalDirectory.sync_dir(folder));
        Ok(synced.map_err(sample_transfer::Error::file("write", &self.path))?)
    }
}

pub(crate) fn scratch_in(parent: &Path) -> Result<ScratchFolder, Error> {
    let created = fs::create_dir_all(parent).and_then(|()| ScratchFolder::new(parent));
    Ok(created.map_err(sample_transfer::Error::file("create a folder in", parent))?)
}

/// The name of a file that is missing from `listed`, or has another size.
pub(crate) fn first_missing<'a>(expected: &'a BlockFileSizes, listed: Option<&BlockFileSizes>) -> Option<&'a str> {
    let size = |name: &str| listed.and_then(|listed| listed.get(name));
    let differing = expected.iter().find(|(name, bytes)| size(name) != Some(*bytes)).map(|(name, _)| name.as_str());
    differing.or_else(|| ["meta.json", "index"].into_iter().find(|name| size(name).is_none()))
}

/// The files whose sizes a `meta.json` has. Prometheus writes none.
pub(crate) fn listed_in_meta(meta: &BlockMeta) -> BlockFileSizes {
    let named = meta.thanos.iter().flat_map(|thanos| &thanos.files);
    let sized = named
        .filter(|file| file.size_bytes > 0 && file.rel_path != "meta.json" && bucket::is_block_file(&file.rel_path));
    sized.map(|file| (file.rel_path.clone(), file.size_bytes)).collect()
}

/// Rejects a block of a later version, which [`check`] would report as corrupt.
pub(crate) fn check_version(meta: &BlockMeta) -> Result<(), Error> {
    match block::Format::from_version(meta.version) {
        Some(_) => Ok(()),
        None => Err(Error::NewerBlock { block: meta.ulid, version: meta.version }),
    }
}

pub(crate) fn source(folder: &Path) -> Arc<dyn block::BlockSource> {
    Arc::new(UnmappedBlock(folder.to_owned()))
}

/// Reads every series and sample of the block in `folder`, and compares their checksums.
pub(crate) fn check(folder: &Path, meta: &BlockMeta, files: &BlockFileSizes) -> Result<(), BackupCorruption> {
    for (name, bytes) in files {
        if fs::metadata(folder.join(name)).ok().map(|file| file.len()) != Some(*bytes) {
            return Err(BackupCorruption::File(name.clone()));
        }
    }
    if meta.stats.num_tombstones > 0 && !files.contains_key("tombstones") {
        return Err(BackupCorruption::File("tombstones".to_owned()));
    }
    let source = source(folder);
    let found = Block::read_meta(&*source)?;
    if (found.ulid, found.range(), &found.stats, found.version) != (meta.ulid, meta.range(), &meta.stats, meta.version)
    {
        return Err(BackupCorruption::Meta);
    }
    let files = files.iter().map(|(name, bytes)| ThanosFile { rel_path: name.clone(), size_bytes: *bytes }).collect();
    let sized = BlockMeta { thanos: Some(ThanosMeta { files, ..ThanosMeta::default() }), ..meta.clone() };
    Block::verify(source, Arc::new(sized), u64::MAX, &|| ControlFlow::Continue(()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A mapped file that is cut ends the process, as one on a share that fails does.
    #[test]
    fn a_file_that_fails_while_it_is_open_gives_an_error() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("index"), [1; 100_000]).unwrap();
        let index = source(folder.path()).open(block::BlockFile::Index).unwrap();
        fs::write(folder.path().join("index"), []).unwrap();
        assert!(index.read(90_000, 1).is_err());
    }
}
