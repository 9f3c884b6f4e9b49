//! The file system that a block is written to.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::pieces::PieceEncoder;
use crate::source::{LocalFile, RangeRead};
use crate::{BlockFile, WriteError};

pub trait Directory: Send + Sync {
    /// Creates a directory. Its parent exists.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory with its content. Succeeds if it does not exist.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Creates a file. Fails if it exists.
    fn create(&self, path: &Path) -> io::Result<Box<dyn OutputFile>>;
    /// Opens a file that may still grow, to read what was appended so far.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn RangeRead>>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Makes the entries of a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
}

/// A file that can only grow.
pub trait OutputFile: Send {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Makes all appended data durable.
    fn sync(&mut self) -> io::Result<()>;
}

#[derive(Clone, Copy, Debug)]
pub struct LocalDirectory;

impl Directory for LocalDirectory {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        fs::create_dir(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn OutputFile>> {
        Ok(Box::new(fs::File::create_new(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn RangeRead>> {
        Ok(Arc::new(LocalFile(fs::File::open(path)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }
}

impl OutputFile for fs::File {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_all()
    }
}

/// Size of the write buffer.
const BUFFER_BYTES: usize = 1 << 20;

/// Replaces a finished file in the folder `dir` by a copy in compressed pieces. Returns the new size.
pub(super) fn compress(disk: &Arc<dyn Directory>, dir: &Path, file: BlockFile) -> Result<u64, WriteError> {
    let path = dir.join(file.to_string());
    let failed = |source| WriteError::Io { path: path.clone(), source };
    let scratch = dir.join("plain");
    let moved = scratch.join(file.to_string());
    disk.create_dir(&scratch).map_err(failed)?;
    disk.rename(&path, &moved).map_err(failed)?;
    let plain = disk.open(&moved).map_err(failed)?;
    let len = plain.len().map_err(failed)?;
    let mut out = Output::create(disk, path.clone())?.compressed();
    for offset in (0..len).step_by(BUFFER_BYTES) {
        out.append(&plain.read(offset, (len - offset).min(BUFFER_BYTES as u64) as usize).map_err(failed)?)?;
    }
    drop(plain);
    disk.remove_dir(&scratch).map_err(failed)?;
    out.finish()
}

/// A buffered file that is being written.
pub(super) struct Output {
    file: Box<dyn OutputFile>,
    path: PathBuf,
    buffer: Vec<u8>,
    /// The write offset. For a compressed file, it refers to the uncompressed content.
    position: u64,
    pieces: Option<PieceEncoder>,
    stored_bytes: u64,
}

impl Output {
    pub(super) fn create(disk: &Arc<dyn Directory>, path: PathBuf) -> Result<Output, WriteError> {
        let file = disk.create(&path).map_err(|source| WriteError::Io { path: path.clone(), source })?;
        Ok(Output { file, path, buffer: Vec::new(), position: 0, pieces: None, stored_bytes: 0 })
    }

    /// Compresses all that is appended, in pieces.
    pub(super) fn compressed(self) -> Output {
        assert_eq!(self.position, 0);
        Output { pieces: Some(PieceEncoder::new()), ..self }
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), WriteError> {
        self.position += bytes.len() as u64;
        if self.buffer.len() + bytes.len() > BUFFER_BYTES {
            self.flush()?;
        }
        if bytes.len() > BUFFER_BYTES {
            return self.write(bytes).map_err(|source| self.failed(source));
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Appends zeros up to a multiple of `align`, which is at most 16.
    pub(super) fn pad(&mut self, align: u64) -> Result<(), WriteError> {
        let short = self.position.next_multiple_of(align) - self.position;
        self.append(&[0; 16][..usize::try_from(short).expect("less than 16")])
    }

    /// Writes the buffer, so that readers of the file see it.
    pub(super) fn flush(&mut self) -> Result<(), WriteError> {
        let buffer = std::mem::take(&mut self.buffer);
        let written = self.write(&buffer);
        self.buffer = buffer;
        self.buffer.clear();
        written.map_err(|source| self.failed(source))
    }

    /// Makes everything durable and returns the size of the file.
    pub(super) fn finish(mut self) -> Result<u64, WriteError> {
        self.flush()?;
        if let Some(pieces) = self.pieces.take() {
            pieces.finish().and_then(|end| self.write(&end)).map_err(|source| self.failed(source))?;
        }
        self.file.sync().map_err(|source| self.failed(source))?;
        Ok(self.stored_bytes)
    }

    fn write(&mut self, content: &[u8]) -> io::Result<()> {
        let compressed = self.pieces.as_mut().map(|pieces| pieces.add(content)).transpose()?;
        let stored = compressed.as_deref().unwrap_or(content);
        self.stored_bytes += stored.len() as u64;
        self.file.append(stored)
    }

    fn failed(&self, source: io::Error) -> WriteError {
        WriteError::Io { path: self.path.clone(), source }
    }
}
