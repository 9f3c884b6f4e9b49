//! Reads a section of a file from start to end without holding it in memory.

use bytes::Bytes;

use crate::cursor::Cursor;
use crate::source::OpenFile;
use crate::{BlockCorruption, ReadError};

/// Size of a read: large enough to need few requests, small compared to what is kept of a section.
const WINDOW_BYTES: u64 = 1 << 18;

/// A section that is read entry by entry.
pub(crate) struct Stream<'a> {
    file: &'a OpenFile,
    window: Bytes,
    /// Number of consumed bytes in the window.
    at: usize,
    /// Offset of the first byte after the window.
    next: u64,
    end: u64,
    /// Checksum of everything that was read so far.
    crc: u32,
}

impl<'a> Stream<'a> {
    pub(crate) fn new(file: &'a OpenFile, start: u64, end: u64) -> Stream<'a> {
        Stream { file, window: Bytes::new(), at: 0, next: start, end, crc: 0 }
    }

    /// Offset of the next entry in the file.
    pub(crate) fn offset(&self) -> u64 {
        self.next - (self.window.len() - self.at) as u64
    }

    /// Returns the bytes of the next entry, that is, those that `parse` consumes. May call `parse` several times.
    pub(crate) fn entry(&mut self, parse: impl Fn(&mut Cursor<'_>) -> Option<()>) -> Result<&[u8], ReadError> {
        loop {
            let mut cursor = Cursor::new(&self.window[self.at..]);
            if parse(&mut cursor).is_some() {
                let end = self.window.len() - cursor.rest.len();
                let start = std::mem::replace(&mut self.at, end);
                return Ok(&self.window[start..end]);
            }
            if self.next == self.end {
                return Err(self.file.corrupt(self.offset(), BlockCorruption::Truncated));
            }
            self.enlarge()?;
        }
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.offset() == self.end
    }

    /// Skips to `offset`, which must not be before the next entry. The checksum may then not include the skipped bytes.
    pub(crate) fn skip_to(&mut self, offset: u64) {
        let ahead = usize::try_from(offset - self.offset()).expect("within the window's distance");
        if self.at + ahead <= self.window.len() {
            self.at += ahead;
        } else {
            self.window = Bytes::new();
            self.at = 0;
            self.next = offset;
        }
    }

    /// The checksum of the section. Must be called at its end.
    pub(crate) fn into_crc(self) -> u32 {
        debug_assert!(self.is_at_end());
        self.crc
    }

    fn enlarge(&mut self) -> Result<(), ReadError> {
        let rest = self.window.slice(self.at..);
        let more = (self.end - self.next).min(WINDOW_BYTES.max(rest.len() as u64));
        let read = self.file.read(self.next, more)?;
        self.crc = crc32c::crc32c_append(self.crc, &read);
        self.next += more;
        self.at = 0;
        self.window = if rest.is_empty() { read } else { [rest, read].concat().into() };
        Ok(())
    }
}
