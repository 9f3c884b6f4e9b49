//! Files of the operating system.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use memmap2::{Mmap, MmapOptions, UncheckedAdvice};

use crate::hangs::PENDING_WRITES;
use crate::{Disk, File};

#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

struct RealFile {
    file: fs::File,
    map: Option<Mmap>,
}

fn map(file: &fs::File) -> io::Result<Mmap> {
    // SAFETY: the file is in our locked data directory. Only this process changes it, by appending with `write_at`. It
    // is never truncated while mapped, because `set_len` fails then. Readers only access ranges that were written
    // before they got a reference to them. A failing disk can still raise SIGBUS, which is accepted because copying
    // 200,000 chunks per query would be slow.
    unsafe { MmapOptions::new().map(file) }
}

/// Maps a finished file. Nothing may write to it or truncate it any more, but it may be deleted.
pub fn map_finished(path: &Path) -> io::Result<Bytes> {
    let file = fs::File::open(path)?;
    // SAFETY: the caller guarantees that the file does not change. A failing disk can still raise SIGBUS, as in
    // Prometheus; see `map`.
    let map = unsafe { MmapOptions::new().map(&file)? };
    Ok(Bytes::from_owner(map))
}

fn options() -> fs::OpenOptions {
    let mut o = fs::OpenOptions::new();
    o.read(true).write(true);
    o
}

impl Disk for RealDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(RealFile { file: options().create(true).truncate(true).open(path)?, map: None }))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(RealFile { file: options().open(path)?, map: None }))
    }

    fn create_mapped(&self, path: &Path, len: u64) -> io::Result<Arc<dyn File>> {
        let file = options().create(true).truncate(true).open(path)?;
        file.set_len(len)?;
        let map = map(&file)?;
        Ok(Arc::new(RealFile { file, map: Some(map) }))
    }

    fn open_mapped(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = options().open(path)?;
        let map = map(&file)?;
        Ok(Arc::new(RealFile { file, map: Some(map) }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        match fs::hard_link(from, to) {
            // Some file systems have no hard links.
            Err(e) if e.kind() != io::ErrorKind::AlreadyExists => crate::copy(&*self.open(from)?, &*self.create(to)?),
            linked => linked,
        }
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = match fs::read_dir(folder) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other?,
        };
        let mut files = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                files.push(entry.path());
            }
        }
        files.sort();
        Ok(files)
    }

    fn sync_dir(&self, folder: &Path) -> io::Result<()> {
        PENDING_WRITES.sync(|| fs::File::open(folder)?.sync_all())
    }
}

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buf, offset)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        PENDING_WRITES.write(|| self.file.write_all_at(data, offset))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        if self.map.is_some() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the length of a mapped file cannot change"));
        }
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        PENDING_WRITES.sync(|| self.file.sync_data())
    }

    fn mapped(&self) -> Option<&[u8]> {
        self.map.as_deref()
    }

    fn drop_resident(&self) -> io::Result<()> {
        match &self.map {
            // SAFETY: the mapping is shared and backed by a file, so dropped pages come back unchanged.
            Some(map) => unsafe { map.unchecked_advise(UncheckedAdvice::DontNeed) },
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapped_file_shows_what_was_written_after_mapping() {
        let dir = tempfile::tempdir().unwrap();
        let f = RealDisk.create_mapped(&dir.path().join("m"), 1 << 20).unwrap();
        f.write_at(b"hello", 4096).unwrap();
        let all = f.mapped().unwrap();
        assert_eq!(&all[4096..4101], b"hello");
        f.drop_resident().unwrap();
        assert_eq!(&all[4094..4103], b"\0\0hello\0\0");
        assert_eq!(all.len(), 1 << 20);
        assert!(f.bytes(1 << 20, 1).is_err());
        assert!(f.set_len(0).is_err());
    }

    #[test]
    fn a_mapped_file_stays_readable_after_its_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        for content in ["", "hello"] {
            fs::write(&path, content).unwrap();
            let bytes = map_finished(&path).unwrap();
            fs::remove_file(&path).unwrap();
            assert_eq!(bytes, content);
        }
        assert_eq!(map_finished(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
