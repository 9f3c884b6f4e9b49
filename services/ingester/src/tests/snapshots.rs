//! When snapshots are due, and in which format they are written.

use std::time::Duration;

use super::*;

/// The first bytes of the kept snapshots.
fn magics(disk: &SimDisk) -> Vec<bytes::Bytes> {
    let paths = disk.list(Path::new("/data/chunks/snapshots")).unwrap();
    let finished = paths.iter().filter(|path| path.extension().is_none());
    finished.map(|path| disk.open(path).unwrap().bytes(0, 8).unwrap()).collect()
}

/// Writes until a snapshot is due. Returns the size of the WAL since the last one.
async fn write_until_due(ingester: &Ingester, writer: &Writer) -> usize {
    while !ingester.snapshot_is_due() {
        let t = NOW.0 + i64::try_from(ingester.status().applied).unwrap();
        write(writer, (0..10).map(|n| (n, t, 1.0)).collect()).await.unwrap();
    }
    ingester.status().logged_bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_compact_and_due_after_four_times_its_threshold() {
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    assert_eq!(write_until_due(&ingester, &writer).await / 4096, 4);
    ingester.write_snapshot().unwrap();
    assert_eq!(magics(&disk), ["NTXSNAP2"]);
    let (after, _) = open(&disk.after_power_loss());
    assert_eq!((read(&after).await, after.recovery().records), (read(&ingester).await, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replayed_log_counts_for_the_next_snapshot() {
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    write_until_due(&ingester, &writer).await;
    write(&writer, (0..200).map(|n| (n, NOW.0, 1.0)).collect()).await.unwrap();
    let disk = disk.after_power_loss();
    let (after, _) = open(&disk);
    assert!(after.snapshot_is_due());
    after.write_snapshot().unwrap();
    assert_eq!(open(&disk.after_power_loss()).0.recovery().replayed_bytes, 0);
}

#[tokio::test]
async fn a_short_log_gets_a_compact_snapshot_after_four_intervals() {
    const INTERVAL: Duration = Duration::from_secs(100);
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    write(&writer, vec![(1, NOW.0, 1.0)]).await.unwrap();
    tokio::time::pause();
    let began = tokio::time::Instant::now();
    let (_stop, stopped) = tokio::sync::watch::channel(false);
    tokio::spawn(ingester.clone().snapshot_loop(INTERVAL, stopped));
    while magics(&disk).is_empty() && began.elapsed() < INTERVAL * 9 {
        tokio::time::sleep(INTERVAL / 10).await;
    }
    assert_eq!(began.elapsed().as_secs() / INTERVAL.as_secs(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_retention_keeps_no_log_and_no_chunks_of_ranges_that_are_long_closed() {
    let disk = SimDisk::new();
    let mut config = config(&disk);
    config.fit_into(1 << 20);
    let ingester = Ingester::open(config).unwrap();
    let writer = writer::testing::alone(ingester.clone(), Limits::default());
    let mut random = harness::Random::new(1);
    let mut start = replication::range::range_of(NOW);
    for _ in 0..6 {
        let end = start + RANGE;
        let times = (0..400).map(|i| start.0 + i * 18_000);
        let samples = times.flat_map(|t| (0..40).map(move |n| (n, t))).map(|(n, t)| (n, t, random.bits() as f64));
        writer.write(&TenantId::anonymous(), &Samples(samples.collect()), end).await.unwrap();
        let closed = start - RANGE;
        ingester.seal_at(None, closed, DurationMs::ZERO, end).await.unwrap();
        ingester.change(|core| core.drop_range(closed, "closed/x".into(), end)).await.unwrap();
        ingester.change(|core| core.free(closed)).await.unwrap();
        ingester.collect().await.unwrap();
        ingester.write_snapshot().unwrap();
        start = end;
    }
    // The WAL thread truncates after its next commit at the latest.
    for _ in 0..2 {
        ingester.change(|_| replication::replica::ReplicaEffects::default()).await.unwrap();
    }
    for first in ["/data/log/00000000000000000001", "/data/chunks/00000001"] {
        assert!(disk.open(Path::new(first)).is_err(), "{first}");
    }
    let samples = read(&ingester).await;
    assert_eq!(samples.len(), 400 * 40);
    assert!(read(&open(&disk.after_power_loss()).0).await == samples);
}
