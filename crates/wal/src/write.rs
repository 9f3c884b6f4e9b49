//! Appends to the WAL, syncs and truncates it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::{Disk, File};

use crate::{
    Error, Event, Limits, MAGIC, PAYLOAD_BYTES_MAX, Position, RECORD_HEADER_BYTES, Reader, checksum, segment_first,
    segment_path,
};

/// Appends records to the write-ahead log (WAL). A WAL can have only one writer.
///
/// [`Writer::open`] replays the existing records and removes a torn tail. A new record is first buffered by
/// [`Writer::append`], then written to the open segment by [`Writer::write`], and survives a power loss after
/// [`Writer::sync`]. A full segment is synced and closed at the next write, and stays until [`Writer::truncate_before`]
/// deletes it. A failed write discards only the buffered records. A failed sync poisons the writer, which then accepts
/// nothing until the WAL is opened again.
pub struct Writer {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    limits: Limits,
    /// First positions of all segments, oldest first. The last one is open.
    segments: Vec<Position>,
    /// Length of each closed segment.
    closed_bytes: BTreeMap<Position, u64>,
    file: Arc<dyn File>,
    /// Number of bytes written to the open segment. Set to a higher value to close it.
    written: u64,
    /// Records that are not written yet.
    buffer: Vec<u8>,
    /// Number of records in `buffer`.
    buffered: u64,
    /// Position of the last appended record, written or not.
    last: Position,
    durable: Position,
    poisoned: bool,
}

impl Writer {
    /// Opens the WAL in `folder` to append after its last valid record. Calls `replay` with everything from position
    /// `from` on, in order. Removes a torn tail.
    pub fn open(
        disk: Arc<dyn Disk>,
        folder: &Path,
        limits: Limits,
        from: Position,
        mut replay: impl FnMut(Event),
    ) -> Result<Writer, Error> {
        disk.create_dir_durably(folder).map_err(Error::io("create", folder))?;
        let mut reader = Reader::open(disk.clone(), folder, from)?;
        while let Some(event) = reader.next_event()? {
            replay(event);
        }
        let last = reader.next_position() - 1;
        let segments: Vec<Position> =
            disk.list(folder).map_err(Error::io("list", folder))?.iter().filter_map(|p| segment_first(p)).collect();
        // If all records of a corrupt segment have positions before its name, they do not belong to this WAL, and the
        // segment is recreated.
        let is_foreign = reader.tail_is_corrupt() && segments.last().is_some_and(|first| *first > last);
        let mut writer = match reader.tail() {
            // If the last record was lost, a new segment starts. Its name shows the loss at the next start, too.
            Some((path, end)) if *end >= MAGIC.len() as u64 && !is_foreign && !reader.end_is_lost() => {
                let file = disk.open(path).map_err(Error::io("open", path))?;
                file.set_len(*end).map_err(Error::io("cut", path))?;
                // After a kill, the records may only be in the page cache. They are used from now on, so they must be
                // durable.
                file.sync().map_err(Error::io("sync", path))?;
                disk.sync_dir(folder).map_err(Error::io("sync", folder))?;
                // Invalid bytes may look like the start of a record that extends into later ones, so the next record
                // starts a new segment.
                let written = if reader.tail_is_corrupt() { limits.segment_bytes.max(*end) } else { *end };
                Writer::new(disk, folder, limits, segments, file, written, last)
            }
            _ => {
                let (file, written) = create_segment(&*disk, folder, last + 1)?;
                let mut segments = segments;
                segments.retain(|s| *s != last + 1);
                segments.push(last + 1);
                Writer::new(disk, folder, limits, segments, file, written, last)
            }
        };
        writer.durable = last;
        writer.closed_bytes = writer.measure_closed()?;
        Ok(writer)
    }

    fn new(
        disk: Arc<dyn Disk>,
        folder: &Path,
        limits: Limits,
        segments: Vec<Position>,
        file: Arc<dyn File>,
        written: u64,
        last: Position,
    ) -> Writer {
        Writer {
            disk,
            folder: folder.to_owned(),
            limits,
            segments,
            closed_bytes: BTreeMap::new(),
            file,
            written,
            buffer: Vec::new(),
            buffered: 0,
            last,
            durable: 0,
            poisoned: false,
        }
    }

    /// Position of the last appended record.
    pub fn last(&self) -> Position {
        self.last
    }

    /// Position up to which records survive power loss.
    pub fn durable(&self) -> Position {
        self.durable
    }

    /// Oldest readable position.
    pub fn first(&self) -> Position {
        self.segments.first().copied().unwrap_or(1)
    }

    /// Length of all segments.
    pub fn bytes(&self) -> u64 {
        self.closed_bytes.values().sum::<u64>() + self.written
    }

    /// Whether a sync has failed. Then the WAL accepts nothing until it is opened again.
    pub fn is_poisoned(&self) -> bool {
        self.poisoned
    }

    /// Number of bytes not yet written.
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Appends a record to the buffer. Its payload has two parts. The record is neither written nor durable yet.
    pub fn append(&mut self, front: &[u8], rest: &[u8]) -> Position {
        let payload_bytes = front.len() + rest.len();
        assert!(payload_bytes <= PAYLOAD_BYTES_MAX, "a payload of {payload_bytes} bytes");
        self.last += 1;
        self.buffered += 1;
        let len = u32::try_from(payload_bytes).expect("PAYLOAD_BYTES_MAX fits");
        let crc = crc32c::crc32c_append(checksum(self.last, front), rest);
        self.buffer.reserve(RECORD_HEADER_BYTES + payload_bytes);
        self.buffer.extend_from_slice(&len.to_le_bytes());
        self.buffer.extend_from_slice(&crc.to_le_bytes());
        self.buffer.extend_from_slice(&self.last.to_le_bytes());
        self.buffer.extend_from_slice(front);
        self.buffer.extend_from_slice(rest);
        self.last
    }

    /// Writes the buffer to the file. On an error, such as a full disk, removes all records appended since the last
    /// `write`.
    pub fn write(&mut self) -> Result<(), Error> {
        if self.poisoned {
            self.take_back();
            return Err(Error::Poisoned);
        }
        if self.buffer.is_empty() {
            return Ok(());
        }
        if self.written >= self.limits.segment_bytes {
            // The closed segment is synced before the next one is created, so only the last segment can have a torn
            // tail.
            let first = self.last - self.buffered + 1;
            if let Err(e) = self.sync().and_then(|_| self.begin_segment(first)) {
                self.take_back();
                return Err(e);
            }
        }
        if let Err(source) = self.file.write_at(&self.buffer, self.written) {
            self.take_back();
            // A part of a record may remain in the file. The next write starts at the same offset, and readers stop
            // before it.
            return Err(Error::Io { action: "write", path: self.segment(), source });
        }
        self.written += self.buffer.len() as u64;
        self.clear_buffer();
        Ok(())
    }

    /// Makes all written records durable.
    pub fn sync(&mut self) -> Result<Position, Error> {
        if self.poisoned {
            return Err(Error::Poisoned);
        }
        let written = self.last - self.buffered;
        if written > self.durable {
            if let Err(source) = self.file.sync() {
                self.poisoned = true;
                return Err(Error::Io { action: "sync", path: self.segment(), source });
            }
            self.durable = written;
        }
        Ok(self.durable)
    }

    /// The first position of the newest segments that fit into `bytes_max` together, or of the last segment.
    pub fn first_within(&self, bytes_max: u64) -> Position {
        let mut bytes = self.bytes();
        for (first, closed) in &self.closed_bytes {
            if bytes <= bytes_max {
                return *first;
            }
            bytes -= closed;
        }
        self.segments.last().copied().unwrap_or(1)
    }

    /// The oldest readable position after [`Writer::truncate_before`] with this `position`.
    pub fn first_after_truncation(&self, position: Position) -> Position {
        let at = self.segments.partition_point(|first| *first <= position).saturating_sub(1);
        self.segments.get(at).copied().unwrap_or(1)
    }

    /// Deletes segments whose records are all before `position`.
    pub fn truncate_before(&mut self, position: Position) -> Result<(), Error> {
        let mut removed = false;
        while self.segments.len() > 1 && self.segments[1] <= position {
            let path = segment_path(&self.folder, self.segments[0]);
            self.disk.remove(&path).map_err(Error::io("remove", &path))?;
            let first = self.segments.remove(0);
            self.closed_bytes.remove(&first);
            removed = true;
        }
        if removed {
            self.disk.sync_dir(&self.folder).map_err(Error::io("sync", &self.folder))?;
        }
        Ok(())
    }

    fn measure_closed(&self) -> Result<BTreeMap<Position, u64>, Error> {
        let (_, closed) = self.segments.split_last().unwrap_or((&0, &[]));
        let measure = |first: &Position| {
            let path = segment_path(&self.folder, *first);
            let len = self.disk.open(&path).and_then(|file| file.len()).map_err(Error::io("measure", &path))?;
            Ok((*first, len))
        };
        closed.iter().map(measure).collect()
    }

    fn begin_segment(&mut self, first: Position) -> Result<(), Error> {
        let (file, written) = create_segment(&*self.disk, &self.folder, first)?;
        self.closed_bytes.extend(self.segments.last().map(|closed| (*closed, self.written)));
        self.file = file;
        self.written = written;
        self.segments.push(first);
        Ok(())
    }

    fn segment(&self) -> PathBuf {
        segment_path(&self.folder, self.segments.last().copied().unwrap_or(1))
    }

    fn take_back(&mut self) {
        self.last -= self.buffered;
        self.clear_buffer();
    }

    fn clear_buffer(&mut self) {
        self.buffered = 0;
        self.buffer.clear();
        // Release memory after a burst.
        self.buffer.shrink_to(4 << 20);
    }
}

fn create_segment(disk: &dyn Disk, folder: &Path, first: Position) -> Result<(Arc<dyn File>, u64), Error> {
    let path = segment_path(folder, first);
    let file = disk.create(&path).map_err(Error::io("create", &path))?;
    file.write_at(MAGIC, 0).map_err(Error::io("write", &path))?;
    file.sync().map_err(Error::io("sync", &path))?;
    disk.sync_dir(folder).map_err(Error::io("sync", folder))?;
    Ok((file, MAGIC.len() as u64))
}
