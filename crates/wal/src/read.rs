//! Reads the WAL from a given position on, and skips corrupt parts.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use disk::Disk;

use crate::window::SegmentWindow;
use crate::{
    Error, MAGIC, PAYLOAD_BYTES_MAX, POSITION_MAX, Position, RECORD_HEADER_BYTES, checksum, is_of_another_version,
    segment_first,
};

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Record {
        position: Position,
        payload: Bytes,
    },
    /// The records at positions `first` to `last` were lost. They may have been acknowledged.
    Corruption {
        first: Position,
        last: Position,
        /// Number of skipped bytes.
        bytes: u64,
    },
    /// Bytes at the end that form no record, left by an interrupted write. They were never acknowledged.
    TornTail {
        /// Number of dropped bytes.
        bytes: u64,
    },
}

/// Reads the records of the write-ahead log (WAL) in order. Holds a few MiB of one segment in memory. Payloads are
/// copies.
pub struct Reader {
    disk: Arc<dyn Disk>,
    segments: VecDeque<PathBuf>,
    segment: Option<SegmentWindow>,
    /// Offset in `segment`.
    at: usize,
    /// The next position to return.
    next: Position,
    /// Invalid bytes at the ends of older segments that no [`Event::Corruption`] has reported yet.
    unclaimed: u64,
    pending: Option<Event>,
    /// The end of the valid bytes in the last segment.
    tail: Option<(PathBuf, u64)>,
    /// Whether there are invalid bytes before the end in `tail`.
    tail_is_corrupt: bool,
    /// Whether a record after the end in `tail` was lost.
    end_is_lost: bool,
}

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// The segments that hold `first` and all later positions.
fn segments_from(disk: &dyn Disk, folder: &Path, first: Position) -> Result<VecDeque<PathBuf>, Error> {
    let mut segments: VecDeque<PathBuf> = disk
        .list(folder)
        .map_err(Error::io("list", folder))?
        .into_iter()
        .filter(|p| segment_first(p).is_some())
        .collect();
    let holds_first = |next: &PathBuf| segment_first(next).is_some_and(|f| f <= first);
    while segments.get(1).is_some_and(holds_first) {
        segments.pop_front();
    }
    Ok(segments)
}

/// Bytes of the segments that a [`Reader`] from `first` on reads.
pub fn bytes_from(disk: &dyn Disk, folder: &Path, first: Position) -> Result<u64, Error> {
    let mut bytes = 0;
    for path in segments_from(disk, folder, first)? {
        let file = disk.open(&path).map_err(Error::io("open", &path))?;
        bytes += file.len().map_err(Error::io("measure", &path))?;
    }
    Ok(bytes)
}

impl Reader {
    /// Reads the WAL in `folder` from `first` on. Positions before the oldest segment are skipped, because they were
    /// truncated.
    pub fn open(disk: Arc<dyn Disk>, folder: &Path, first: Position) -> Result<Reader, Error> {
        let segments = segments_from(&*disk, folder, first)?;
        let mut reader = Reader {
            disk,
            segments,
            segment: None,
            at: 0,
            next: first.max(1),
            unclaimed: 0,
            pending: None,
            tail: None,
            tail_is_corrupt: false,
            end_is_lost: false,
        };
        if let Some(oldest) = reader.segments.front().and_then(|p| segment_first(p)) {
            reader.next = reader.next.max(oldest);
        }
        Ok(reader)
    }

    /// The position after the last returned record.
    pub fn next_position(&self) -> Position {
        self.next
    }

    /// The last segment, and the end of its valid bytes. Known after [`Reader::next_event`] has returned `None`.
    pub(crate) fn tail(&self) -> Option<&(PathBuf, u64)> {
        self.tail.as_ref()
    }

    /// Whether the last segment has invalid bytes between valid ones.
    pub(crate) fn tail_is_corrupt(&self) -> bool {
        self.tail_is_corrupt
    }

    /// Whether the last record of the WAL is corrupt.
    pub(crate) fn end_is_lost(&self) -> bool {
        self.end_is_lost
    }

    /// Returns the next event, or `None` at the end.
    pub fn next_event(&mut self) -> Result<Option<Event>, Error> {
        if let Some(event) = self.pending.take() {
            return Ok(Some(event));
        }
        loop {
            if self.at < self.segment_len() {
                match self.step()? {
                    Some(event) => return Ok(Some(event)),
                    None => continue,
                }
            }
            let Some(path) = self.segments.pop_front() else { return Ok(None) };
            self.load(&path)?;
            // A segment is created when all records before its first position are durable. If that position is above
            // the expected one, records were lost, even if the segment is empty. Their positions are not used again.
            let first = segment_first(&path).unwrap_or(0);
            if first > self.next {
                return Ok(Some(self.lost_before(first, 0)));
            }
        }
    }

    fn lost_before(&mut self, position: Position, skipped: u64) -> Event {
        let first = std::mem::replace(&mut self.next, position);
        Event::Corruption { first, last: position - 1, bytes: skipped + std::mem::take(&mut self.unclaimed) }
    }

    fn load(&mut self, path: &Path) -> Result<(), Error> {
        let segment = self.segment.insert(SegmentWindow::open(&*self.disk, path)?);
        let start = segment.get(0, MAGIC.len())?.unwrap_or_default();
        if is_of_another_version(start) {
            return Err(Error::Version { path: path.to_owned() });
        }
        self.at = if start == MAGIC { MAGIC.len() } else { 0 };
        self.tail = Some((path.to_owned(), self.at as u64));
        self.tail_is_corrupt = false;
        Ok(())
    }

    fn segment_len(&self) -> usize {
        self.segment.as_ref().map_or(0, SegmentWindow::file_len)
    }

    /// The header and payload at offset `at`, if the header has a possible length and the segment holds that much.
    fn complete_at(&mut self, at: usize) -> Result<Option<(&[u8], &[u8])>, Error> {
        let Some(segment) = &mut self.segment else { return Ok(None) };
        let Some(header) = segment.get(at, RECORD_HEADER_BYTES)? else { return Ok(None) };
        let len = u32::from_le_bytes(header[..4].try_into().expect("4 bytes")) as usize;
        if len > PAYLOAD_BYTES_MAX {
            return Ok(None);
        }
        Ok(segment.get(at, RECORD_HEADER_BYTES + len)?.map(|record| record.split_at(RECORD_HEADER_BYTES)))
    }

    /// The record at offset `at`, if there is a valid one.
    fn record_at(&mut self, at: usize) -> Result<Option<(Position, Bytes)>, Error> {
        let Some((header, payload)) = self.complete_at(at)? else { return Ok(None) };
        let sum = u32::from_le_bytes(header[4..8].try_into().expect("4 bytes"));
        let position = u64::from_le_bytes(header[8..].try_into().expect("8 bytes"));
        // A run of zeros is no record, because its checksum would have to match position 0.
        let good = (1..=POSITION_MAX).contains(&position) && checksum(position, payload) == sum;
        Ok(good.then(|| (position, Bytes::copy_from_slice(payload))))
    }

    /// Whether the next record is complete at `at`, but with changed bytes. An interrupted write looks different: the
    /// file ends within the record, or has zeros where a sector was never written.
    fn is_corrupt_record(&mut self, at: usize) -> Result<bool, Error> {
        let next = self.next;
        let Some((header, payload)) = self.complete_at(at)? else { return Ok(false) };
        let record = [header, payload].concat();
        let (first, rest) = record.split_at(record.len().min(SECTOR_BYTES - at % SECTOR_BYTES));
        let mut sectors = std::iter::once(first).chain(rest.chunks(SECTOR_BYTES));
        Ok(header[8..] == next.to_le_bytes() && sectors.all(|bytes| bytes.iter().any(|b| *b != 0)))
    }

    /// Advances by one record or corrupt range. Returns `None` for a record before the first requested position.
    fn step(&mut self) -> Result<Option<Event>, Error> {
        let from = self.at;
        for at in from..self.segment_len() {
            if let Some((position, payload)) = self.record_at(at)? {
                self.at = at + RECORD_HEADER_BYTES + payload.len();
                self.tail_is_corrupt |= at > from;
                return Ok(self.take(position, payload, (at - from) as u64));
            }
        }
        self.at = self.segment_len();
        let bytes = (self.at - from) as u64;
        if self.segments.is_empty() {
            self.end_is_lost = self.is_corrupt_record(from)?;
            let lost = self.end_is_lost.then(|| self.lost_before(self.next + 1, bytes));
            return Ok(Some(lost.unwrap_or(Event::TornTail { bytes })));
        }
        // The rest of an older segment. The next segment shows how many records were lost.
        self.unclaimed += bytes;
        Ok(None)
    }

    fn take(&mut self, position: Position, payload: Bytes, skipped: u64) -> Option<Event> {
        if let Some((_, end)) = &mut self.tail {
            *end = self.at as u64;
        }
        if position < self.next {
            return None;
        }
        let lost = (self.next < position).then(|| self.lost_before(position, skipped));
        self.next = position + 1;
        let record = Event::Record { position, payload };
        if lost.is_some() {
            self.pending = Some(record);
            return lost;
        }
        Some(record)
    }
}
