//! The file `synced` of a Raft directory.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

const NAME: &str = "synced";

/// Has a sequence number of RocksDB up to which writes are durable, and the file's own time of creation in nanoseconds.
/// Each takes 8 bytes, little-endian.
pub(crate) struct SyncMark(File);

#[derive(Clone, Copy)]
pub(crate) struct Synced {
    pub(crate) sequence: u64,
    /// A copy of a running directory may have read the log before the mark, so only an original proves a loss.
    pub(crate) is_original: bool,
}

impl SyncMark {
    /// `None` if the file is missing, as in earlier versions, or a crash has left it incomplete.
    pub(crate) fn read(dir: &Path) -> io::Result<Option<Synced>> {
        let mut file = match File::open(dir.join(NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let &[sequence, created] = bytes.as_chunks().0 else { return Ok(None) };
        let is_original = created_ns(&file) == Some(u64::from_le_bytes(created));
        Ok(Some(Synced { sequence: u64::from_le_bytes(sequence), is_original }))
    }

    pub(crate) fn create(dir: &Path, sequence: u64) -> io::Result<SyncMark> {
        let file = File::options().write(true).create(true).truncate(false).open(dir.join(NAME))?;
        file.write_all_at([sequence, created_ns(&file).unwrap_or(0)].map(u64::to_le_bytes).as_flattened(), 0)?;
        file.sync_all()?;
        File::open(dir)?.sync_all()?;
        Ok(SyncMark(file))
    }

    /// Does not sync: an older number is still true.
    pub(crate) fn advance(&self, sequence: u64) -> io::Result<()> {
        self.0.write_all_at(&sequence.to_le_bytes(), 0)
    }

    pub(crate) fn remove(dir: &Path) -> io::Result<()> {
        match fs::remove_file(dir.join(NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

/// `None` if the file system does not record it.
fn created_ns(file: &File) -> Option<u64> {
    let created = file.metadata().and_then(|metadata| metadata.created()).ok()?;
    created.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok()
}
