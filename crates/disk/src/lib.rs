//! File I/O behind a trait, so that tests can simulate failures. Engines have no other side effects.
//!
//! [`RealDisk`] uses the operating system. [`SimDisk`] is a simulated disk in memory. It can lose unsynced contents and
//! directory entries, run full, and fail. This crate caches nothing, knows no file format and starts no thread.
#![expect(unsafe_code, reason = "memory maps of our own files (real.rs)")]

mod hangs;
mod real;
mod sim;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

pub use hangs::hung_for;
pub use real::{RealDisk, map_finished};
pub use sim::SimDisk;

/// A tree of files.
pub trait Disk: Send + Sync + 'static {
    /// Creates the file, or truncates an existing one, for reading and writing. Its folder must exist.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;

    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;

    /// Creates a sparse file of `len` zero bytes and maps it, so that [`File::mapped`] returns its contents.
    fn create_mapped(&self, path: &Path, len: u64) -> io::Result<Arc<dyn File>>;

    /// Opens and maps a file that [`Disk::create_mapped`] created.
    fn open_mapped(&self, path: &Path) -> io::Result<Arc<dyn File>>;

    /// Renames a file. Replaces an existing file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Deletes a file. Succeeds if it does not exist.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Creates a folder with its parents.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Creates a folder, and makes its entry in the parent durable. Without that, power loss can take the folder with
    /// all its synced files.
    fn create_dir_durably(&self, path: &Path) -> io::Result<()> {
        self.create_dir_all(path)?;
        self.sync_dir(folder_of(path))
    }

    /// Replaces a small file, so that a crash leaves the old or the new one. It is durable when this returns.
    fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let unfinished = path.with_added_extension("tmp");
        let file = self.create(&unfinished)?;
        file.write_at(bytes, 0)?;
        file.sync()?;
        self.rename(&unfinished, path)?;
        self.sync_dir(folder_of(path))
    }

    /// Gives the contents of a finished file a second name, which must not exist. They are durable under that name
    /// once its folder is synced.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        copy(&*self.open(from)?, &*self.create(to)?)
    }

    /// Lists the files in a folder, sorted and without subfolders. A missing folder counts as empty.
    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>>;

    /// Makes the entries of a folder durable: created, renamed and deleted files.
    fn sync_dir(&self, folder: &Path) -> io::Result<()>;
}

/// An open file. Positions are bytes from the start.
pub trait File: Send + Sync {
    fn len(&self) -> io::Result<u64>;

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Fills `buf` from `offset`. Fails if the file ends earlier.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()>;

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes the contents durable.
    fn sync(&self) -> io::Result<()>;

    /// Reads `len` bytes from `offset`.
    fn bytes(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let mut buf = vec![0; len];
        self.read_at(&mut buf, offset)?;
        Ok(buf.into())
    }

    /// Returns the contents of a mapped file without counting a reference; `None` if the file is not mapped.
    fn mapped(&self) -> Option<&[u8]> {
        None
    }

    /// Returns the pages of a mapped file to the kernel. The next read maps them from the page cache again.
    fn drop_resident(&self) -> io::Result<()> {
        Ok(())
    }
}

/// If `error` reports a corrupt file, adds `advice`: whether the file may be deleted, and what that costs.
pub fn with_advice(error: io::Error, advice: &str) -> io::Error {
    match error.kind() {
        kind @ (io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) => {
            io::Error::new(kind, format!("{error}. The file is corrupt. {advice}"))
        }
        _ => error,
    }
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Copies and syncs a file.
fn copy(from: &dyn File, to: &dyn File) -> io::Result<()> {
    const PART_BYTES: usize = 1 << 20;
    let len = from.len()?;
    for at in (0..len).step_by(PART_BYTES) {
        let part = usize::try_from(len - at).map_or(PART_BYTES, |left| left.min(PART_BYTES));
        to.write_at(&from.bytes(at, part)?, at)?;
    }
    to.sync()
}
