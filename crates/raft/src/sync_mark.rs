//! The file `synced` of a Raft directory.
//!
//! It has three numbers of 8 bytes, little-endian: a sequence number of RocksDB up to which writes are durable, and the
//! `mtime` and `ctime` of `db/CURRENT` in nanoseconds. RocksDB replaces that file whenever it opens the database for
//! writing, and never changes it. So another `mtime` shows that the mark is outdated, as after a rollback, and another
//! `ctime` that the directory may be a copy.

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
        let (bytes, [mtime, ctime]) = match fs::read(dir.join(NAME)).and_then(|bytes| Ok((bytes, times(dir)?))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let &[sequence, marked_mtime, marked_ctime] = bytes.as_chunks().0 else { return Ok(None) };
        let synced = Synced { sequence: u64::from_le_bytes(sequence), is_original: marked_ctime == ctime };
        Ok((marked_mtime == mtime).then_some(synced))
    }

    /// The database must be open.
    pub(crate) fn create(dir: &Path, sequence: u64) -> io::Result<SyncMark> {
        let [mtime, ctime] = times(dir)?;
        let file = File::options().write(true).create(true).truncate(false).open(dir.join(NAME))?;
        file.write_all_at([sequence.to_le_bytes(), mtime, ctime].as_flattened(), 0)?;
        file.sync_all()?;
        File::open(dir)?.sync_all()?;
        Ok(SyncMark(file))
    }

    /// Does not sync: an older number is still true.
    pub(crate) fn advance(&self, sequence: u64) -> io::Result<()> {
        self.0.write_all_at(&sequence.to_le_bytes(), 0)
    }
}

fn times(dir: &Path) -> io::Result<[[u8; 8]; 2]> {
    let current = fs::metadata(dir.join("db/CURRENT"))?;
    let times = [(current.mtime(), current.mtime_nsec()), (current.ctime(), current.ctime_nsec())];
    Ok(times.map(|(seconds, nanos)| seconds.wrapping_mul(1_000_000_000).wrapping_add(nanos).to_le_bytes()))
}
