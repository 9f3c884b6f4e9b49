//! Entry points for fuzzing: WAL segments corrupted by a crash, a failing disk or another process.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::{Disk, SimDisk};

use crate::{
    Event, Limits, MAGIC, POSITION_MAX, RECORD_HEADER_BYTES, Writer, checksum, is_of_another_version, segment_path,
};

/// Fuzzes segments. Each starts with the magic, and bytes before the first one are a segment as well. They are read
/// unchanged and with valid checksums, because the code after the checksum must not panic either.
pub fn fuzz_segments(bytes: &[u8]) {
    let mut starts: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(MAGIC)).take(8).collect();
    if starts.first() != Some(&0) {
        starts.insert(0, 0);
    }
    let ends = starts.iter().copied().skip(1).chain([bytes.len()]);
    let segments: Vec<Vec<u8>> = starts.iter().zip(ends).map(|(start, end)| bytes[*start..end].to_vec()).collect();
    recover(&segments);
    recover(&segments.into_iter().map(sealed).collect::<Vec<_>>());
}

/// Corrects the checksums of all records.
fn sealed(mut segment: Vec<u8>) -> Vec<u8> {
    let mut at = MAGIC.len();
    while let Some(header) = segment.get(at..at + RECORD_HEADER_BYTES) {
        let len = u32::from_le_bytes(header[..4].try_into().expect("4 bytes")) as usize;
        let position = u64::from_le_bytes(header[8..].try_into().expect("8 bytes"));
        let start = at + RECORD_HEADER_BYTES;
        let Some(payload) = segment.get(start..start + len) else { break };
        let crc = checksum(position, payload);
        segment[at + 4..at + 8].copy_from_slice(&crc.to_le_bytes());
        at = start + len;
    }
    segment
}

fn recover(segments: &[Vec<u8>]) {
    if segments.iter().any(|segment| is_of_another_version(segment)) {
        return;
    }
    let disk = SimDisk::new();
    let folder = Path::new("/log");
    for (i, segment) in segments.iter().enumerate() {
        let file = disk.create(&path(folder, i, segment)).expect("a new disk has room");
        file.write_at(segment, 0).expect("a new disk has room");
    }
    let (mut writer, records) = open(&disk, folder, "before a recovery");
    if writer.last() == POSITION_MAX {
        return;
    }
    let position = writer.append(b"one", b" more");
    writer.write().expect("the disk works");
    writer.sync().expect("the disk works");
    drop(writer);
    let (writer, again) = open(&disk, folder, "after a recovery");
    assert_eq!(writer.last(), position, "a synced record was lost");
    assert_eq!(again.len(), records.len() + 1, "a recovery must keep all records");
    assert!(again.starts_with(&records), "a recovery must keep all records");
}

/// The file name is the position of the first record, as in a real WAL.
fn path(folder: &Path, i: usize, segment: &[u8]) -> PathBuf {
    let first = segment.get(MAGIC.len() + 8..MAGIC.len() + 16).filter(|_| segment.starts_with(MAGIC));
    let first = first.map_or(i as u64, |b| u64::from_le_bytes(b.try_into().expect("8 bytes")));
    segment_path(folder, first)
}

fn open(disk: &SimDisk, folder: &Path, when: &str) -> (Writer, Vec<(u64, Vec<u8>)>) {
    let mut records = Vec::new();
    let mut next = 0;
    let writer = Writer::open(Arc::new(disk.clone()), folder, Limits::default(), 1, |event| match event {
        Event::Record { position, payload } => {
            assert!(position >= next, "{when}: positions must increase");
            next = position + 1;
            records.push((position, payload.to_vec()));
        }
        Event::Corruption { first, last, .. } => {
            assert!(next <= first && first <= last, "{when}: positions must increase");
            next = last + 1;
        }
        Event::TornTail { bytes } => assert!(bytes > 0, "{when}: a torn tail has bytes"),
    });
    (writer.expect("the disk works"), records)
}
