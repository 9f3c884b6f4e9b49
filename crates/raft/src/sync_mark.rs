//! The file `synced` of a Raft directory.
//!
//! It has two numbers of 8 bytes, little-endian: a sequence number of RocksDB up to which writes are durable, and the
//! `mtime` of `db/CURRENT` in nanoseconds. RocksDB replaces that file whenever it opens the database for writing, and
//! never changes it. So another `mtime` shows that the mark is outdated, as after a rollback.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

const NAME: &str = "synced";

pub(crate) struct SyncMark(File);

#[derive(Clone, Copy)]
pub(crate) struct Synced {
    pub(crate) sequence: u64,
    /// A copy of a running directory may have read the log before the mark, so only an original proves a loss.
    pub(crate) is_original: bool,
}

impl SyncMark {
    /// `None` if the mark is missing, incomplete or outdated.
    pub(crate) fn read(dir: &Path) -> io::Result<Option<Synced>> {
        let (bytes, opened) = match fs::read(dir.join(NAME)).and_then(|bytes| Ok((bytes, opened_at(dir)?))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let &[sequence, marked] = bytes.as_chunks().0 else { return Ok(None) };
        let synced = Synced { sequence: u64::from_le_bytes(sequence), is_original: is_original(dir)? };
        Ok((marked == opened).then_some(synced))
    }

    /// The database must be open.
    pub(crate) fn create(dir: &Path, sequence: u64) -> io::Result<SyncMark> {
        let file = File::options().write(true).create(true).truncate(false).open(dir.join(NAME))?;
        file.write_all_at([sequence.to_le_bytes(), opened_at(dir)?].as_flattened(), 0)?;
        file.sync_all()?;
        File::open(dir)?.sync_all()?;
        Ok(SyncMark(file))
    }

    /// Does not sync: an older number is still true.
    pub(crate) fn advance(&self, sequence: u64) -> io::Result<()> {
        self.0.write_all_at(&sequence.to_le_bytes(), 0)
    }
}

fn opened_at(dir: &Path) -> io::Result<[u8; 8]> {
    let current = fs::metadata(dir.join("db/CURRENT"))?;
    Ok(current.mtime().wrapping_mul(1_000_000_000).wrapping_add(current.mtime_nsec()).to_le_bytes())
}

/// Whether neither the mark nor a write-ahead log is a copy. A write gives a file the same `mtime` and `ctime`, but a copy
/// can keep only the `mtime`. If it keeps neither, the mark is outdated.
fn is_original(dir: &Path) -> io::Result<bool> {
    let mut files = vec![fs::metadata(dir.join(NAME))?];
    for entry in fs::read_dir(dir.join("db"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            files.push(fs::metadata(path)?);
        }
    }
    Ok(files.iter().all(|file| (file.mtime(), file.mtime_nsec()) == (file.ctime(), file.ctime_nsec())))
}
