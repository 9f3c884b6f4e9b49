//! The file `imported` in a data directory: what is imported, and what it looked like.
//!
//! A line with one word names a finished import, see [`crate::DirectoryContents::names`]. Earlier versions pass over
//! the others.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

use data_dir::Error as DirError;
use disk::{Disk, RealDisk};
use ulid::Ulid;
use xxhash_rust::xxh3::xxh3_64;

const FILE: &str = "imported";
const ADVICE: &str = "It may be deleted. Data of Prometheus that is still in the directory is then imported again, also \
    samples that were deleted since";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImportRecord {
    pub(crate) finished: BTreeSet<String>,
    /// The blocks seen so far. An entry is written before its block is imported, so that an interrupted import
    /// continues with the same names.
    pub(crate) blocks: BTreeMap<Ulid, SeenBlock>,
    /// The name of the imported WALs, and the blocks that have their samples.
    pub(crate) wal: Option<(String, BTreeSet<Ulid>)>,
    /// See [`crate::wal::last_segment`].
    pub(crate) last_segment: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SeenBlock {
    pub(crate) fingerprint: u64,
    /// See [`crate::Salts`].
    pub(crate) salt: u64,
}

impl ImportRecord {
    pub(crate) fn read(storage: &Path) -> Result<ImportRecord, DirError> {
        let file = storage.join(FILE);
        let text = match std::fs::read_to_string(&file) {
            Err(e) if e.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(DirError::read(&file, ADVICE))?,
        };
        let mut record = ImportRecord::default();
        for line in text.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                [name] => drop(record.finished.insert(name.to_owned())),
                ["block", name, fingerprint, salt] => {
                    if let (Ok(name), Ok(fingerprint), Ok(salt)) = (name.parse(), fingerprint.parse(), salt.parse()) {
                        record.blocks.insert(name, SeenBlock { fingerprint, salt });
                    }
                }
                ["log", name, ref blocks @ ..] => {
                    let blocks: Result<_, _> = blocks.iter().map(|block| block.parse::<Ulid>()).collect();
                    record.wal = blocks.ok().map(|blocks| (name.to_owned(), blocks));
                }
                ["segment", number] => record.last_segment = number.parse().ok(),
                _ => {}
            }
        }
        Ok(record)
    }

    /// Writes the file, unless it has this content.
    pub(crate) fn write(&self, storage: &Path) -> Result<(), DirError> {
        if ImportRecord::read(storage)? == *self {
            return Ok(());
        }
        let mut lines: Vec<String> = self.finished.iter().cloned().collect();
        lines.extend(self.blocks.iter().map(|(name, seen)| format!("block {name} {} {}", seen.fingerprint, seen.salt)));
        if let Some((name, blocks)) = &self.wal {
            lines.push(blocks.iter().fold(format!("log {name}"), |line, block| format!("{line} {block}")));
        }
        if let Some(number) = self.last_segment {
            lines.push(format!("segment {number}"));
        }
        let file = storage.join(FILE);
        let text: String = lines.into_iter().map(|line| line + "\n").collect();
        RealDisk.replace(&file, text.as_bytes()).map_err(DirError::io("write", &file))
    }

    /// Forgets the blocks whose folders are gone, so that they are imported if they return. One that only cannot be
    /// read, as during a `chown`, is not gone.
    pub(crate) fn forget_removed(&mut self, storage: &Path) {
        let is_gone =
            |name: &str| storage.join(name).symlink_metadata().is_err_and(|e| e.kind() == ErrorKind::NotFound);
        self.finished.retain(|name| name.parse::<Ulid>().is_err() || !is_gone(name));
        self.blocks.retain(|name, _| !is_gone(&name.to_string()));
    }

    /// Whether the block is imported as it is now.
    pub(crate) fn is_imported(&self, storage: &Path, name: Ulid) -> bool {
        let compared = self.blocks.get(&name).zip(fingerprint(storage, name));
        self.finished.contains(&name.to_string()) && compared.is_none_or(|(seen, now)| seen.fingerprint == now)
    }
}

/// A hash of the content of `meta.json`. Times and owners of files can change although the user has put nothing back,
/// and the other files are hard links of those in the bucket.
pub(crate) fn fingerprint(storage: &Path, name: Ulid) -> Option<u64> {
    std::fs::read(storage.join(name.to_string()).join("meta.json")).ok().map(|bytes| xxh3_64(&bytes))
}
