//! Reads a log from a given position on, and skips damage.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use disk::{Disk, File};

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
    Damage {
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

/// Reads records in order. Holds one segment in memory. Payloads are copies, so that a kept one does not keep its segment.
pub struct Reader {
    disk: Arc<dyn Disk>,
    segments: VecDeque<PathBuf>,
    segment: Vec<u8>,
    /// Offset in `segment`.
    at: usize,
    /// The next position to return.
    next: Position,
    /// Invalid bytes at the ends of older segments that no damage event has reported yet.
    unclaimed: u64,
    pending: Option<Event>,
    /// The end of the valid bytes in the last segment.
    tail: Option<(PathBuf, u64)>,
    /// Whether there are invalid bytes before that end.
    tail_is_damaged: bool,
    /// Whether a record after that end was lost.
    end_is_lost: bool,
}

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// The segments that hold `first` and what is behind it.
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
    /// Reads the log in `folder` from `first` on. Positions before the oldest segment are skipped, because they were
    /// truncated.
    pub fn open(disk: Arc<dyn Disk>, folder: &Path, first: Position) -> Result<Reader, Error> {
        let segments = segments_from(&*disk, folder, first)?;
        let mut reader = Reader {
            disk,
            segments,
            segment: Vec::new(),
            at: 0,
            next: first.max(1),
            unclaimed: 0,
            pending: None,
            tail: None,
            tail_is_damaged: false,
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
    pub(crate) fn tail_is_damaged(&self) -> bool {
        self.tail_is_damaged
    }

    /// Whether the last record of the log is damaged.
    pub(crate) fn end_is_lost(&self) -> bool {
        self.end_is_lost
    }

    /// Returns the next event, or `None` at the end.
    pub fn next_event(&mut self) -> Result<Option<Event>, Error> {
        if let Some(event) = self.pending.take() {
            return Ok(Some(event));
        }
        loop {
            if self.at < self.segment.len() {
                match self.step() {
                    Some(event) => return Ok(Some(event)),
                    None => continue,
                }
            }
            let Some(path) = self.segments.pop_front() else { return Ok(None) };
            self.load(&path)?;
            // A segment is created when all records before its first position are durable. If it comes too early,
            // records were lost, even if the segment is empty. Their positions are not used again.
            let first = segment_first(&path).unwrap_or(0);
            if first > self.next {
                return Ok(Some(self.lost_before(first, 0)));
            }
        }
    }

    fn lost_before(&mut self, position: Position, skipped: u64) -> Event {
        let first = std::mem::replace(&mut self.next, position);
        Event::Damage { first, last: position - 1, bytes: skipped + std::mem::take(&mut self.unclaimed) }
    }

    fn load(&mut self, path: &Path) -> Result<(), Error> {
        let file: Arc<dyn File> = self.disk.open(path).map_err(Error::io("open", path))?;
        let len = file.len().map_err(Error::io("measure", path))?;
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let mut segment = std::mem::take(&mut self.segment);
        if segment.capacity() < len {
            // Growing would hold the old buffer and the new one. Segments differ by about a record.
            drop(segment);
            segment = Vec::with_capacity(len.saturating_add(len / 8));
        }
        segment.resize(len, 0);
        file.read_at(&mut segment, 0).map_err(Error::io("read", path))?;
        self.segment = segment;
        if is_of_another_version(&self.segment) {
            return Err(Error::Version { path: path.to_owned() });
        }
        let good_magic = self.segment.starts_with(MAGIC);
        self.at = if good_magic { MAGIC.len() } else { 0 };
        self.tail = Some((path.to_owned(), self.at as u64));
        self.tail_is_damaged = false;
        Ok(())
    }

    /// The record at offset `at`, if there is a valid one.
    fn record_at(&self, at: usize) -> Option<(Position, Range<usize>)> {
        let header = self.segment.get(at..at + RECORD_HEADER_BYTES)?;
        let u32_at = |i: usize| u32::from_le_bytes(header[i..i + 4].try_into().expect("4 bytes"));
        let u64_at = |i: usize| u64::from_le_bytes(header[i..i + 8].try_into().expect("8 bytes"));
        let len = usize::try_from(u32_at(0)).ok().filter(|n| *n <= PAYLOAD_BYTES_MAX)?;
        let position = u64_at(8);
        let start = at + RECORD_HEADER_BYTES;
        let payload = self.segment.get(start..start + len)?;
        // A run of zeros is no record, because its checksum would have to match position 0.
        let good = (1..=POSITION_MAX).contains(&position) && checksum(position, payload) == u32_at(4);
        good.then_some((position, start..start + len))
    }

    /// Whether the next record is complete at `at`, but with changed bytes. An interrupted write looks different: the
    /// file ends within the record, or has zeros where a sector was never written.
    fn is_damaged_record(&self, at: usize) -> bool {
        let Some(header) = self.segment.get(at..at + RECORD_HEADER_BYTES) else { return false };
        let len = u32::from_le_bytes(header[..4].try_into().expect("4 bytes")) as usize;
        let end = at + RECORD_HEADER_BYTES + len.min(PAYLOAD_BYTES_MAX + 1);
        let is_next = header[8..] == self.next.to_le_bytes();
        if !is_next || len > PAYLOAD_BYTES_MAX || end > self.segment.len() {
            return false;
        }
        let sectors = (at / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES)).map(|n| n * SECTOR_BYTES);
        let mut written = sectors.map(|start| &self.segment[start.max(at)..(start + SECTOR_BYTES).min(end)]);
        written.all(|bytes| bytes.iter().any(|b| *b != 0))
    }

    /// Advances by one record or damaged range. Returns `None` for a record before the first requested position.
    fn step(&mut self) -> Option<Event> {
        if let Some((position, payload)) = self.record_at(self.at) {
            self.at += RECORD_HEADER_BYTES + payload.len();
            return self.take(position, payload, 0);
        }
        let from = self.at;
        let later = (from + 1..self.segment.len()).find_map(|at| self.record_at(at).map(|r| (at, r)));
        match later {
            Some((at, (position, payload))) => {
                self.at = at + RECORD_HEADER_BYTES + payload.len();
                self.tail_is_damaged = true;
                self.take(position, payload, (at - from) as u64)
            }
            None => {
                let bytes = (self.segment.len() - from) as u64;
                self.at = self.segment.len();
                if self.segments.is_empty() {
                    self.end_is_lost = self.is_damaged_record(from);
                    let lost = self.end_is_lost.then(|| self.lost_before(self.next + 1, bytes));
                    return Some(lost.unwrap_or(Event::TornTail { bytes }));
                }
                // The rest of an older segment. The next segment shows how many records were lost.
                self.unclaimed += bytes;
                None
            }
        }
    }

    fn take(&mut self, position: Position, payload: Range<usize>, skipped: u64) -> Option<Event> {
        if let Some((_, end)) = &mut self.tail {
            *end = self.at as u64;
        }
        if position < self.next {
            return None;
        }
        let lost = (self.next < position).then(|| self.lost_before(position, skipped));
        self.next = position + 1;
        let record = Event::Record { position, payload: Bytes::copy_from_slice(&self.segment[payload]) };
        if lost.is_some() {
            self.pending = Some(record);
            return lost;
        }
        Some(record)
    }
}
