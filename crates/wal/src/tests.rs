use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use disk::{Disk, SimDisk};
use proptest::prelude::*;

use crate::{Error, Event, Limits, Writer};

const FOLDER: &str = "/log";

fn open(disk: &SimDisk, from: u64) -> (Writer, Vec<String>) {
    let mut seen = Vec::new();
    let writer = Writer::open(Arc::new(disk.clone()), Path::new(FOLDER), Limits { segment_bytes: 256 }, from, |e| {
        seen.push(match e {
            Event::Record { position, payload } => format!("{position}:{}", String::from_utf8_lossy(&payload)),
            Event::Corruption { first, last, .. } => format!("lost {first}-{last}"),
            Event::TornTail { bytes } => format!("torn {bytes}"),
        });
    })
    .unwrap();
    (writer, seen)
}

fn append(writer: &mut Writer, texts: &[&str]) {
    for t in texts {
        writer.append(t.as_bytes(), b"");
    }
    writer.write().unwrap();
}

#[test]
fn only_synced_records_survive_power_loss() {
    let disk = SimDisk::new();
    let (mut writer, seen) = open(&disk, 1);
    assert!(seen.is_empty());
    append(&mut writer, &["a", "b"]);
    assert_eq!(writer.sync().unwrap(), 2);
    append(&mut writer, &["c"]);
    let (_, seen) = open(&disk.after_power_loss(), 1);
    assert_eq!(seen, ["1:a", "2:b"]);
    let (mut writer, seen) = open(&disk, 2);
    assert_eq!(seen, ["2:b", "3:c"], "a killed process loses no written record");
    append(&mut writer, &["d"]);
    assert_eq!(writer.last(), 4);
}

#[test]
fn a_record_does_not_keep_its_segment_in_memory() {
    let disk = SimDisk::new();
    let mut own = Vec::new();
    append(&mut open(&disk, 1).0, &["a", "b"]);
    let check = |event| own.push(matches!(event, Event::Record { payload, .. } if payload.is_unique()));
    Writer::open(Arc::new(disk), Path::new(FOLDER), Limits { segment_bytes: 256 }, 1, check).unwrap();
    assert_eq!(own, [true, true]);
}

/// The segment is corrupted while the WAL is read. A reader that had loaded the whole segment would miss that.
#[test]
fn a_large_segment_is_read_in_parts() {
    let disk = SimDisk::new();
    let folder = Path::new(FOLDER);
    let mut writer = Writer::open(Arc::new(disk.clone()), folder, Limits::default(), 1, drop).unwrap();
    for byte in 1..=20 {
        writer.append(&vec![byte; 1_000_000], b"");
        writer.write().unwrap();
    }
    let mut reader = crate::Reader::open(Arc::new(disk.clone()), folder, 1).unwrap();
    let mut seen = Vec::new();
    while let Some(event) = reader.next_event().unwrap() {
        if seen.is_empty() {
            let file = disk.open(&crate::segment_path(folder, 1)).unwrap();
            file.write_at(&vec![0xff; 5_000_000], 8_500_000).unwrap();
        }
        seen.push(match event {
            Event::Record { payload, .. } => payload[999_999].to_string(),
            Event::Corruption { first, last, .. } => format!("lost {first}-{last}"),
            Event::TornTail { .. } => "torn".to_owned(),
        });
    }
    assert_eq!(seen.join(" "), "1 2 3 4 5 6 7 8 lost 9-14 15 16 17 18 19 20");
}

#[test]
fn a_new_folder_of_the_log_survives_power_loss() {
    let disk = SimDisk::new();
    let folder = Path::new("/data/log");
    let open = |disk: SimDisk| Writer::open(Arc::new(disk), folder, Limits { segment_bytes: 256 }, 1, drop).unwrap();
    let mut writer = open(disk.clone());
    append(&mut writer, &["a"]);
    writer.sync().unwrap();
    assert_eq!(open(disk.after_power_loss()).last(), 1);
}

#[test]
fn the_log_continues_after_a_torn_tail() {
    let disk = SimDisk::new();
    let (mut writer, _) = open(&disk, 1);
    append(&mut writer, &["a", "b", "c"]);
    writer.sync().unwrap();
    let f = disk.open(&Path::new(FOLDER).join(format!("{:020}", 1))).unwrap();
    f.set_len(f.len().unwrap() - 1).unwrap();
    let (mut writer, seen) = open(&disk, 1);
    assert_eq!(seen, ["1:a", "2:b", "torn 16"]);
    append(&mut writer, &["d"]);
    let (_, seen) = open(&disk, 1);
    assert_eq!(seen, ["1:a", "2:b", "3:d"]);
}

#[test]
fn logs_of_another_version_fail_and_stay_unchanged() {
    let disk = SimDisk::new();
    let (mut writer, _) = open(&disk, 1);
    append(&mut writer, &["a", "b"]);
    writer.sync().unwrap();
    let f = disk.open(&Path::new(FOLDER).join(format!("{:020}", 1))).unwrap();
    let len = f.len().unwrap();
    f.write_at(b"NTXLOG02", 0).unwrap();
    let opened = Writer::open(Arc::new(disk.clone()), Path::new(FOLDER), Limits::default(), 1, drop);
    assert!(matches!(opened, Err(Error::Version { .. })));
    assert_eq!((f.len().unwrap(), disk.list(Path::new(FOLDER)).unwrap().len()), (len, 1));
    f.write_at(b"NTXLOG01", 0).unwrap();
    assert_eq!(open(&disk, 1).1, ["1:a", "2:b"]);
}

#[test]
fn damage_is_reported_and_later_records_are_read() {
    let disk = SimDisk::new();
    let (mut writer, _) = open(&disk, 1);
    append(&mut writer, &["a", "b", "c", "d"]);
    writer.sync().unwrap();
    let f = disk.open(&Path::new(FOLDER).join(format!("{:020}", 1))).unwrap();
    f.write_at(&[0xff], 8 + 17 + 16).unwrap();
    let (mut writer, seen) = open(&disk, 1);
    assert_eq!(seen, ["1:a", "lost 2-2", "3:c", "4:d"]);
    let len = f.len().unwrap();
    append(&mut writer, &["e"]);
    assert_eq!(f.len().unwrap(), len, "nothing is appended behind damage: it could look like a record's start");
    let (_, seen) = open(&disk, 1);
    assert_eq!(seen, ["1:a", "lost 2-2", "3:c", "4:d", "5:e"]);
}

#[test]
fn positions_of_corrupt_last_records_are_not_reused() {
    let long = "x".repeat(2000);
    let check = |change: &dyn Fn(&dyn disk::File, u64), expected: &str| {
        let disk = SimDisk::new();
        let (mut writer, _) = open(&disk, 1);
        append(&mut writer, &["a", &long]);
        writer.sync().unwrap();
        let f = disk.open(&Path::new(FOLDER).join(format!("{:020}", 1))).unwrap();
        change(&*f, f.len().unwrap());
        assert_eq!(open(&disk, 1).1, ["1:a", expected]);
        let is_lost = expected.starts_with("lost");
        let (mut writer, seen) = open(&disk, 1);
        assert_eq!(
            seen,
            if is_lost { vec!["1:a", expected] } else { vec!["1:a"] },
            "a loss is reported again until a record is appended"
        );
        append(&mut writer, &["b"]);
        assert_eq!(open(&disk, 1).1, if is_lost { vec!["1:a", expected, "3:b"] } else { vec!["1:a", "2:b"] });
    };
    check(&|f, len| f.write_at(b"y", len - 1).unwrap(), "lost 2-2");
    check(&|f, len| f.write_at(b"y", len - 1500).unwrap(), "lost 2-2");
    check(&|f, len| f.set_len(len - 1).unwrap(), "torn 2015");
    check(&|f, _| f.write_at(&[0; 512], 1024).unwrap(), "torn 2016");
}

/// A record as stored in a segment.
fn record(position: u64, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).unwrap().to_le_bytes();
    [&len[..], &crate::checksum(position, payload).to_le_bytes(), &position.to_le_bytes(), payload].concat()
}

/// A WAL with these segments, given by first position.
fn found(segments: &[(u64, Vec<u8>)]) -> SimDisk {
    let disk = SimDisk::new();
    for (first, bytes) in segments {
        let file = disk.create(&crate::segment_path(Path::new(FOLDER), *first)).unwrap();
        file.write_at(&[&crate::MAGIC[..], bytes].concat(), 0).unwrap();
    }
    disk
}

/// Checks what is read from the segments, and again after a record was appended.
fn check_found(segments: &[(u64, Vec<u8>)], expected: &[&str], appended: &str) {
    let disk = found(segments);
    let (mut writer, seen) = open(&disk, 1);
    assert_eq!(seen, expected);
    append(&mut writer, &["new"]);
    writer.sync().unwrap();
    let (_, again) = open(&disk, 1);
    let kept = expected.iter().filter(|event| !event.starts_with("torn")).copied();
    assert_eq!(again, kept.chain([appended]).collect::<Vec<_>>());
}

#[test]
fn corrupt_segments_with_older_records_are_replaced() {
    // The invalid bytes look like the header of a record that extends into the following ones.
    let bad = [&40u32.to_le_bytes()[..], &[0; 4], &9u64.to_le_bytes()].concat();
    let segment = [bad, record(3, b"c"), record(4, b"d")].concat();
    check_found(&[(9, segment.clone())], &[], "9:new");
    let lost = ["1:a", "lost 2-8"];
    check_found(&[(1, record(1, b"a")), (9, segment)], &lost, "9:new");
}

#[test]
fn positions_before_the_first_of_a_segment_are_not_reused() {
    let first = [record(1, b"a"), vec![7; 60]].concat();
    check_found(&[(1, first), (4, vec![])], &["1:a", "lost 2-3"], "4:new");
    check_found(&[(1, record(1, b"a")), (4, record(6, b"f"))], &["1:a", "lost 2-3", "lost 4-5", "6:f"], "7:new");
    check_found(&[(5, vec![])], &[], "5:new");
    check_found(&[(1, vec![]), (2, vec![0; 30])], &["lost 1-1", "torn 30"], "2:new");
}

#[test]
fn truncation_keeps_the_last_segment() {
    let disk = SimDisk::new();
    let (mut writer, _) = open(&disk, 1);
    for i in 0..40 {
        append(&mut writer, &[&format!("payload {i}")]);
    }
    let count = || disk.list(Path::new(FOLDER)).unwrap().len();
    assert!(count() >= 4);
    writer.truncate_before(20).unwrap();
    let (log2, seen) = open(&disk, 20);
    assert_eq!(seen.first().unwrap(), "20:payload 19");
    assert!(log2.first() <= 20);
    assert!(log2.first() > 1);
    writer.truncate_before(u64::MAX).unwrap();
    assert_eq!(count(), 1);
}

#[test]
fn records_are_removed_when_the_disk_is_full() {
    let disk = SimDisk::new();
    let (mut writer, _) = open(&disk, 1);
    append(&mut writer, &["a"]);
    disk.set_capacity(Some(disk.used_bytes() + 10));
    writer.append(b"b", b"");
    assert!(matches!(writer.write(), Err(crate::Error::Io { source, .. }) if source.kind() == ErrorKind::StorageFull));
    assert_eq!(writer.last(), 1);
    disk.set_capacity(None);
    append(&mut writer, &["c"]);
    let (_, seen) = open(&disk, 1);
    assert_eq!(seen, ["1:a", "2:c"]);
}

#[test]
fn no_record_is_accepted_after_a_failed_sync() {
    let disk = SimDisk::new();
    let (mut writer, _) = open(&disk, 1);
    append(&mut writer, &["a"]);
    disk.fail_after_syncs(0);
    assert!(writer.sync().is_err());
    writer.append(b"b", b"");
    assert!(matches!(writer.write(), Err(crate::Error::Poisoned)));
}

proptest! {
    /// Compares the WAL with a list of texts: everything synced before a power loss is read in order, and nothing else
    /// appears.
    #[test]
    fn power_loss_only_affects_unsynced_records(
        steps in proptest::collection::vec((0u8..4, 0usize..60), 1..60),
        cut in any::<u16>(),
    ) {
        let disk = SimDisk::new();
        let (mut writer, _) = open(&disk, 1);
        let mut appended = 0usize;
        let mut durable = 0usize;
        for (what, len) in &steps {
            match what {
                0 | 1 => {
                    appended += 1;
                    writer.append(appended.to_string().as_bytes(), "x".repeat(*len).as_bytes());
                }
                2 => writer.write().unwrap(),
                _ => {
                    writer.write().unwrap();
                    durable = usize::try_from(writer.sync().unwrap()).unwrap();
                }
            }
        }
        let after = disk.after_power_loss();
        if let Some(last) = after.list(Path::new(FOLDER)).unwrap().last() {
            // Some of the unsynced bytes may have reached the disk.
            let torn = disk.open(last).unwrap();
            let f = after.open(last).unwrap();
            let kept = f.len().unwrap();
            let all = torn.len().unwrap();
            let extra = usize::try_from(u64::from(cut) % (all - kept + 1)).unwrap();
            f.write_at(&torn.bytes(kept, extra).unwrap(), kept).unwrap();
        }
        let (_, seen) = open(&after, 1);
        let records: Vec<_> = seen.iter().filter(|s| !s.starts_with("torn")).collect();
        prop_assert!(records.len() >= durable, "{durable} synced, {} read", records.len());
        for (i, r) in records.iter().enumerate() {
            let begins = format!("{0}:{0}", i + 1);
            prop_assert!(r.starts_with(&begins), "{} begins with {}", r, begins);
        }
    }
}
