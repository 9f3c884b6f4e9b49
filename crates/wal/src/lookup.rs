//! Reads single records by position while the WAL is being written.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use disk::{Disk, File};

use crate::{
    Error, MAGIC, PAYLOAD_BYTES_MAX, Position, RECORD_HEADER_BYTES, bytes_from, checksum, segment_first, segment_path,
};

/// Number of bytes read at once when headers are scanned.
const WINDOW_BYTES: usize = 64 << 10;
/// Distance between remembered positions in a segment.
const MARK_BYTES: u64 = 64 << 10;

/// Finds records of the write-ahead log (WAL) by position. It remembers up to a thousand positions per segment, and
/// reads headers from the nearest one.
pub struct Lookup {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    /// For each segment, by its first position: record positions with their offset.
    marks: BTreeMap<Position, Vec<(Position, u64)>>,
}

/// Records from [`Lookup::read_from`], in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    pub records: Vec<(Position, Bytes)>,
    /// Where the next read continues. All readable records before it were returned.
    pub next: Position,
    /// The first position of the oldest segment. Records before it were truncated.
    pub oldest: Position,
}

/// A segment that is being read.
struct Segment {
    first: Position,
    file: Arc<dyn File>,
    path: PathBuf,
    len: u64,
    window: Bytes,
    window_at: u64,
}

impl Lookup {
    /// Creates a lookup for the WAL in `folder`.
    pub fn new(disk: Arc<dyn Disk>, folder: &Path) -> Lookup {
        Lookup { disk, folder: folder.to_owned(), marks: BTreeMap::new() }
    }

    /// Returns the payloads of the records at `positions`, which must ascend. Stops at the first missing record, or
    /// when `bytes_max` would be exceeded. The first payload is returned whatever its length. Positions that are not
    /// written yet count as missing.
    pub fn read(&mut self, positions: &[Position], bytes_max: usize) -> Result<Vec<Bytes>, Error> {
        let segments = self.segments()?;
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut open: Option<Segment> = None;
        for position in positions {
            let at = segments.partition_point(|first| first <= position);
            let Some(first) = at.checked_sub(1).map(|at| segments[at]) else { break };
            if open.as_ref().is_none_or(|segment| segment.first != first) {
                open = self.open(first)?;
            }
            let Some(segment) = &mut open else { break };
            let marks = self.marks.entry(first).or_default();
            let Some(payload) = segment.find(*position, marks)? else { break };
            if !found.is_empty() && bytes + payload.len() > bytes_max {
                break;
            }
            bytes += payload.len();
            found.push(payload);
        }
        Ok(found)
    }

    /// Returns the records at positions `first` to `last`, all of which must be written. Skips lost records. Stops when
    /// `bytes_max` would be exceeded, but returns the first record whatever its length.
    pub fn read_from(&mut self, first: Position, last: Position, bytes_max: usize) -> Result<Records, Error> {
        let segments = self.segments()?;
        let start = segments.partition_point(|begin| *begin <= first).saturating_sub(1);
        let oldest = segments.first().copied().unwrap_or(1);
        let mut found = Vec::new();
        let mut bytes = 0;
        for begin in segments[start..].iter().take_while(|begin| **begin <= last) {
            let Some(mut segment) = self.open(*begin)? else { continue };
            let marks = self.marks.entry(*begin).or_default();
            let (mut at_least, mut offset) = segment.nearest(first, marks);
            while let Some((position, crc, len)) = segment.header(offset)? {
                let start = offset + RECORD_HEADER_BYTES as u64;
                offset = start + len as u64;
                // Corruption has broken the order of positions. Continue with the next segment.
                if !(at_least..=last).contains(&position) || offset > segment.len {
                    break;
                }
                at_least = position + 1;
                mark(marks, position, start - RECORD_HEADER_BYTES as u64);
                if position < first {
                    continue;
                }
                if !found.is_empty() && bytes + len > bytes_max {
                    return Ok(Records { records: found, next: position, oldest });
                }
                let payload = segment.payload(start, len)?;
                if checksum(position, &payload) == crc {
                    bytes += len;
                    found.push((position, payload));
                }
            }
        }
        Ok(Records { records: found, next: first.max(last + 1), oldest })
    }

    /// Size of the WAL from `position` on. Near positions that were read before, it is exact to 64 KiB. Elsewhere it
    /// includes the whole segment.
    pub fn bytes_from(&mut self, position: Position) -> Result<u64, Error> {
        let segments = self.segments()?;
        let holding = segments.partition_point(|begin| *begin <= position).checked_sub(1);
        let marks = holding.and_then(|at| self.marks.get(&segments[at]));
        let before = marks.and_then(|marks| marks.iter().rev().find(|(at, _)| *at <= position));
        let bytes = bytes_from(&*self.disk, &self.folder, position)?;
        Ok(bytes.saturating_sub(before.map_or(0, |(_, offset)| *offset)))
    }

    /// The first positions of all segments, in order. Forgets marks in segments that were deleted.
    fn segments(&mut self) -> Result<Vec<Position>, Error> {
        let listed = self.disk.list(&self.folder).map_err(Error::io("list", &self.folder))?;
        let segments: Vec<Position> = listed.iter().filter_map(|path| segment_first(path)).collect();
        self.marks.retain(|first, _| segments.contains(first));
        Ok(segments)
    }

    /// Returns `None` if the segment was deleted meanwhile.
    fn open(&self, first: Position) -> Result<Option<Segment>, Error> {
        let path = segment_path(&self.folder, first);
        let file = match self.disk.open(&path) {
            Ok(file) => file,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(Error::io("open", &path)(e)),
        };
        let len = file.len().map_err(Error::io("measure", &path))?;
        Ok(Some(Segment { first, file, path, len, window: Bytes::new(), window_at: 0 }))
    }
}

/// Remembers the offset of a record if the last remembered one is far from it.
fn mark(marks: &mut Vec<(Position, u64)>, position: Position, offset: u64) {
    if marks.last().is_none_or(|(last, mark)| *last < position && mark + MARK_BYTES <= offset) {
        marks.push((position, offset));
    }
}

impl Segment {
    /// The last remembered position up to `wanted`, and its offset.
    fn nearest(&self, wanted: Position, marks: &[(Position, u64)]) -> (Position, u64) {
        let at = marks.partition_point(|(position, _)| *position <= wanted);
        at.checked_sub(1).map_or((self.first, MAGIC.len() as u64), |at| marks[at])
    }

    /// Returns the payload of a record, scanning from the nearest remembered position.
    fn find(&mut self, wanted: Position, marks: &mut Vec<(Position, u64)>) -> Result<Option<Bytes>, Error> {
        let (_, mut offset) = self.nearest(wanted, marks);
        while let Some((position, crc, len)) = self.header(offset)? {
            if position > wanted {
                return Ok(None);
            }
            mark(marks, position, offset);
            let start = offset + RECORD_HEADER_BYTES as u64;
            offset = start + len as u64;
            if position == wanted && offset <= self.len {
                let payload = self.file.bytes(start, len).map_err(Error::io("read", &self.path))?;
                return Ok((checksum(position, &payload) == crc).then_some(payload));
            }
        }
        Ok(None)
    }

    /// Reads a payload, from the window if it holds all of it.
    fn payload(&self, start: u64, len: usize) -> Result<Bytes, Error> {
        let in_window = start.checked_sub(self.window_at).and_then(|at| usize::try_from(at).ok());
        match in_window.filter(|at| at + len <= self.window.len()) {
            Some(at) => Ok(self.window.slice(at..at + len)),
            None => self.file.bytes(start, len).map_err(Error::io("read", &self.path)),
        }
    }

    /// Reads the header at `offset`: position, checksum and length of the payload. Returns `None` at the end, or if
    /// there is no header.
    fn header(&mut self, offset: u64) -> Result<Option<(Position, u32, usize)>, Error> {
        let end = offset + RECORD_HEADER_BYTES as u64;
        if end > self.len {
            return Ok(None);
        }
        if offset < self.window_at || end > self.window_at + self.window.len() as u64 {
            let len = usize::try_from(self.len - offset).unwrap_or(usize::MAX).min(WINDOW_BYTES);
            self.window = self.file.bytes(offset, len).map_err(Error::io("read", &self.path))?;
            self.window_at = offset;
        }
        let at = usize::try_from(offset - self.window_at).expect("a window is small");
        let header = &self.window[at..at + RECORD_HEADER_BYTES];
        let u32_at = |i: usize| u32::from_le_bytes(header[i..i + 4].try_into().expect("4 bytes"));
        let position = u64::from_le_bytes(header[8..16].try_into().expect("8 bytes"));
        let len = usize::try_from(u32_at(0)).ok().filter(|len| *len <= PAYLOAD_BYTES_MAX);
        Ok(len.map(|len| (position, u32_at(4), len)))
    }
}

#[cfg(test)]
mod tests {
    use disk::SimDisk;

    use super::*;
    use crate::{Limits, Writer};

    fn log(disk: &SimDisk, segment_bytes: u64) -> Writer {
        Writer::open(Arc::new(disk.clone()), Path::new("/log"), Limits { segment_bytes }, 1, drop).unwrap()
    }

    fn text(position: Position) -> String {
        format!("record {position} {}", "x".repeat(usize::try_from(position * 37 % 3000).unwrap()))
    }

    #[test]
    fn records_are_found_in_all_segments() {
        let disk = SimDisk::new();
        let mut writer = log(&disk, 200_000);
        let mut lookup = Lookup::new(Arc::new(disk.clone()), Path::new("/log"));
        for position in 1..=1000 {
            assert_eq!(writer.append(b"", text(position).as_bytes()), position);
            writer.write().unwrap();
        }
        for step in [1, 2, 7, 300, 999] {
            let positions: Vec<Position> = (1..=1000).step_by(step).collect();
            let found = lookup.read(&positions, usize::MAX).unwrap();
            assert_eq!(found.len(), positions.len());
            for (position, payload) in positions.iter().zip(found) {
                assert_eq!(payload, text(*position));
            }
        }
        assert!(lookup.marks.len() > 3 && lookup.marks.values().all(|marks| marks.len() <= 5), "{:?}", lookup.marks);
        assert_eq!(
            lookup.read(&[1000, 1001, 5], usize::MAX).unwrap(),
            [text(1000)],
            "stops at the first missing record"
        );
        assert_eq!(lookup.read(&[300, 301, 302], 1).unwrap(), [text(300)], "the first record, whatever its length");
        writer.truncate_before(500).unwrap();
        assert!(lookup.read(&[1, 600], usize::MAX).unwrap().is_empty(), "truncated");
        assert_eq!(lookup.read(&[600], usize::MAX).unwrap(), [text(600)]);
    }

    #[test]
    fn a_range_is_read_in_pieces_across_segments_and_gaps() {
        let disk = SimDisk::new();
        let mut writer = log(&disk, 100_000);
        let mut lookup = Lookup::new(Arc::new(disk.clone()), Path::new("/log"));
        for position in 1..=500 {
            writer.append(b"", text(position).as_bytes());
            writer.write().unwrap();
        }
        let mut next = 1;
        let mut found = Vec::new();
        while next <= 450 {
            let read = lookup.read_from(next, 450, 20_000).unwrap();
            assert!(read.next > next, "every read makes progress");
            next = read.next;
            found.extend(read.records);
        }
        let expected: Vec<(Position, Bytes)> = (1..=450).map(|position| (position, text(position).into())).collect();
        assert_eq!(found, expected);
        assert_eq!(lookup.read_from(450, 450, 1).unwrap().records, [(450, text(450).into())], "whatever its length");
        let all = lookup.bytes_from(1).unwrap();
        writer.truncate_before(300).unwrap();
        let first = writer.first();
        assert!(first > 1 && lookup.bytes_from(1).unwrap() < all);
        assert_eq!(lookup.read_from(1, first, usize::MAX).unwrap().records, [(first, text(first).into())], "truncated");
        assert_eq!(lookup.read_from(1, first - 1, 1).unwrap(), Records { records: vec![], next: first, oldest: first });
    }

    #[test]
    fn a_range_goes_on_behind_damage() {
        let disk = SimDisk::new();
        let mut writer = log(&disk, 1 << 12);
        for position in 1..=9 {
            writer.append(b"", format!("{position}").repeat(1000).as_bytes());
            writer.write().unwrap();
        }
        // The segments start at 1 and 6. A changed payload loses a record, a changed header the rest of its segment.
        let file = disk.open(Path::new("/log/00000000000000000001")).unwrap();
        let record = |position: u64| 8 + (position - 1) * 1016;
        file.write_at(b"X", record(2) + 20).unwrap();
        file.write_at(&[0xff; 16], record(4)).unwrap();
        let mut lookup = Lookup::new(Arc::new(disk), Path::new("/log"));
        let read = lookup.read_from(1, 9, usize::MAX).unwrap();
        let positions: Vec<Position> = read.records.iter().map(|(position, _)| *position).collect();
        assert_eq!((positions, read.next), (vec![1, 3, 6, 7, 8, 9], 10));
    }

    #[test]
    fn corrupt_records_count_as_missing() {
        let disk = SimDisk::new();
        let mut writer = log(&disk, 1 << 20);
        for position in 1..=3 {
            assert_eq!(writer.append(b"", text(position).as_bytes()), position);
        }
        writer.write().unwrap();
        let file = disk.open(&segment_path(Path::new("/log"), 1)).unwrap();
        let second = (MAGIC.len() + RECORD_HEADER_BYTES + text(1).len() + RECORD_HEADER_BYTES) as u64;
        file.write_at(b"R", second).unwrap();
        let mut lookup = Lookup::new(Arc::new(disk), Path::new("/log"));
        assert_eq!(lookup.read(&[1, 2, 3], usize::MAX).unwrap(), [text(1)]);
        assert_eq!(lookup.read(&[3], usize::MAX).unwrap(), [text(3)]);
    }
}
