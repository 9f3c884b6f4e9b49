//! Readers of the WAL.

use replication::replica::ReplicaEffects;

use super::*;

/// Opens an ingester whose WAL has many small segments.
fn open_small(disk: &SimDisk) -> (Arc<Ingester>, Writer) {
    let config = Config { wal: wal::Limits { segment_bytes: 1000 }, ..config(disk) };
    let ingester = Ingester::open(config).unwrap();
    let writer = writer::testing::alone(ingester.clone(), Limits::default());
    (ingester, writer)
}

/// Reads from `first` on in small pieces. Returns the position of the first batch, and the number of samples.
fn read_all(ingester: &Ingester, first: u64) -> (u64, usize) {
    let mut next = first;
    let mut batches = Vec::new();
    while next <= *ingester.applied_position().borrow() {
        let read = ingester.read_wal(next, 500).unwrap();
        assert!(read.next > next);
        next = read.next;
        batches.extend(read.batches);
    }
    (batches[0].0, batches.iter().map(|(_, batch)| batch.sample_count()).sum())
}

/// Writes snapshots until the WAL can be truncated, and waits until it is.
async fn truncate(ingester: &Ingester) {
    for _ in 0..3 {
        ingester.write_snapshot().unwrap();
    }
    // The WAL thread truncates after a commit, and before the next one.
    for _ in 0..2 {
        ingester.change(|_| ReplicaEffects::default()).await.unwrap();
    }
}

#[tokio::test]
async fn a_reader_gets_all_batches_and_can_keep_its_part_of_the_log() {
    let disk = SimDisk::new();
    let (ingester, writer) = open_small(&disk);
    for i in 0..100 {
        write(&writer, vec![(1, NOW.0 + i, 1.0), (2, NOW.0 + i, 2.0)]).await.unwrap();
    }
    let (start, samples) = read_all(&ingester, 1);
    assert_eq!(samples, 200);
    let held = start + 50;
    ingester.hold_wal("test", Some(held));
    truncate(&ingester).await;
    assert_eq!(read_all(&ingester, held), (held, 100), "the rest is there");
    assert!(read_all(&ingester, 1).0 > start, "and the part before it was truncated");
    let lost = [held, 1].map(|first| ingester.read_wal(first, 500).unwrap().lost_records);
    assert!(lost[0] == 0 && lost[1] >= start, "{lost:?}");
    drop(writer);
    ingester.stop();
    drop(ingester);

    let (ingester, _writer) = open_small(&disk);
    assert_eq!(read_all(&ingester, held), (held, 100), "a restart keeps it, too");
    let before = ingester.wal_bytes_from(1).unwrap();
    ingester.hold_wal("test", Some(held));
    ingester.hold_wal("test", None);
    truncate(&ingester).await;
    assert!(ingester.wal_bytes_from(1).unwrap() < before, "a released log is truncated");
}
