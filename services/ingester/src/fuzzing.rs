//! Entry points for fuzzing: records of an ingester's WAL, and its state in snapshots.

mod seeds;

use std::path::Path;
use std::sync::Arc;

use disk::{Disk, SimDisk};

use crate::config::Config;
use crate::ended_series::{EndedLabels, EndedSeries};
use crate::ingester::OpenError;
use crate::{records, recover};

pub use seeds::{changes, states};

/// Fuzzes a record. If it can be decoded, encoding it must return the same bytes.
pub fn fuzz_change(bytes: &[u8]) {
    let Ok(record) = records::decode(bytes) else { return };
    let (front, rest) = records::encode(&record);
    assert_eq!([&front[..], rest.map_or(&[], |rest| &rest[..])].concat(), bytes, "a record has one encoding");
}

/// Fuzzes the state in a snapshot.
pub fn fuzz_control(bytes: &[u8]) {
    let Ok(state) = records::decode_state(bytes) else { return };
    assert_eq!(records::encode_state(&state), bytes, "a state has one encoding");
}

/// Fuzzes a file of ended series, which gets a valid checksum. The first series is looked up.
pub fn fuzz_ended_series(bytes: &[u8]) {
    let disk = Arc::new(SimDisk::new());
    disk.create_dir_all(Path::new("/log")).expect("the disk works");
    let mut ended = EndedSeries::new(disk, "/log".into());
    ended.update(EndedLabels(bytes.to_vec()), 1, 1).expect("the disk works");
    let first = bytes.first_chunk().map(|id| model::SeriesId(u128::from_le_bytes(*id)));
    assert!(ended.find(first.iter()).iter().all(|(id, _)| Some(*id) == first));
}

/// Fuzzes recovery from a WAL. The input is a list of records, each after its length in two bytes (little-endian). A
/// snapshot of the recovered state must also be recovered.
pub fn fuzz_replay(bytes: &[u8]) {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
    let config = Config { disk: disk.clone(), partition_count: 4, ..Config::new(Path::new("/data").to_owned()) };
    let wal = wal::Writer::open(disk, &config.folder.join("log"), wal::Limits::default(), 1, drop);
    let mut wal = wal.expect("the disk works");
    let mut rest = bytes;
    let mut records = 0;
    while let Some((len, after)) = rest.split_first_chunk::<2>() {
        let (payload, after) = after.split_at(after.len().min(usize::from(u16::from_le_bytes(*len))));
        wal.append(payload, &[]);
        records += 1;
        rest = after;
    }
    wal.write().and_then(|()| wal.sync()).expect("the disk works");
    drop(wal);
    let shares = crate::series_limits::SeriesShares::new(config.tenants.clone(), config.partition_count);
    let open = || match recover::open(&config, replication::replica::Limits::default(), &shares) {
        Ok(opened) => Some(opened),
        // Records of other versions and groups, and corrupt WALs in groups of several members.
        Err(OpenError::Version(_) | OpenError::OtherGroup { .. } | OpenError::Corrupt(_)) => None,
        Err(e) => panic!("the disk works: {e}"),
    };
    let Some(opened) = open() else { return };
    assert_eq!((opened.recovery.records, opened.recovery.last), (records, records));
    let state = opened.core.durable().clone();
    let tenants = opened.head.tenants();
    opened
        .head
        .write_snapshot(head::SnapshotFormat::Compact, 0, || records::encode_state(&state))
        .expect("the disk works");
    drop(opened);
    let Some(again) = open() else { return };
    assert_eq!(again.recovery.corrupt_snapshots, [] as [String; 0]);
    assert_eq!(again.recovery.snapshot, records);
    assert_eq!((again.core.durable(), again.head.tenants()), (&state, tenants));
}
