//! Reads a segment through a buffer that is much smaller than the segment.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::{Disk, File};

use crate::{Error, PAYLOAD_BYTES_MAX, RECORD_HEADER_BYTES};

/// The buffer of a [`Reader`](crate::Reader). A record at the end of the buffer is read twice, so the buffer holds several.
pub const READER_BYTES: usize = 4 << 20;
const _: () = assert!(3 * (RECORD_HEADER_BYTES + PAYLOAD_BYTES_MAX) < READER_BYTES);

pub(crate) struct SegmentWindow {
    path: PathBuf,
    file: Arc<dyn File>,
    file_len: usize,
    /// Offset of `buffer` in the file.
    start: usize,
    buffer: Vec<u8>,
}

impl SegmentWindow {
    pub(crate) fn open(disk: &dyn Disk, path: &Path) -> Result<SegmentWindow, Error> {
        let file = disk.open(path).map_err(Error::io("open", path))?;
        let file_len = usize::try_from(file.len().map_err(Error::io("measure", path))?).unwrap_or(usize::MAX);
        Ok(SegmentWindow { path: path.to_owned(), file, file_len, start: 0, buffer: Vec::new() })
    }

    pub(crate) fn file_len(&self) -> usize {
        self.file_len
    }

    /// Returns `len` bytes at offset `at`, at most those of one record. `None` if the file ends before.
    pub(crate) fn get(&mut self, at: usize, len: usize) -> Result<Option<&[u8]>, Error> {
        if at + len > self.file_len {
            return Ok(None);
        }
        if at < self.start || at + len > self.start + self.buffer.len() {
            let mut buffer = std::mem::take(&mut self.buffer);
            buffer.resize(READER_BYTES.min(self.file_len - at), 0);
            self.file.read_at(&mut buffer, at as u64).map_err(Error::io("read", &self.path))?;
            self.buffer = buffer;
            self.start = at;
        }
        Ok(Some(&self.buffer[at - self.start..][..len]))
    }
}
