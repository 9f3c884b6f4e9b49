//! Files that were changed or deleted while the ingester was stopped.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_chunk_is_a_hole_with_a_warning_and_a_problem() {
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    // The 121st sample seals a chunk.
    write(&writer, (0..130).map(|i| (1, NOW.0 + i, 1.0)).collect()).await.unwrap();
    write(&writer, (0..130).map(|i| (2, NOW.0 + i, 1.0)).collect()).await.unwrap();
    ingester.write_snapshot().unwrap();
    let disk = disk.after_power_loss();
    let file = disk.open(Path::new("/data/chunks/00000001")).unwrap();
    file.write_at(&[file.bytes(20, 1).unwrap()[0] ^ 1], 20).unwrap();

    let (after, _) = open(&disk);
    let health = health::ProblemRegistry::default();
    after.report_to(&health, None);
    assert_eq!(read(&after).await.len(), 10 + 130);
    let mut selection = after.select(request());
    while selection.next().await.is_some() {}
    let hole = TimeRange::new(NOW, NOW + DurationMs(120));
    assert_eq!(selection.missing(), [format!("some samples {hole} are lost, because a file in chunks/ is corrupt")]);
    assert_eq!(health.own(NOW)[0].problem.name, "NarthexSamplesLost");
    let mut for_peers = crate::queryable::select(after.head().clone(), request());
    assert!(for_peers.next().await.unwrap().is_err(), "another member may have the chunk");

    after.head().collect_garbage(NOW + DurationMs(120));
    assert_eq!(health.own(NOW), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_log_is_a_loss_even_without_a_snapshot() {
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    write(&writer, vec![(1, NOW.0, 1.0)]).await.unwrap();
    assert_eq!(ingester.recovery().lost, []);
    let disk = disk.after_power_loss();
    for path in disk.list(Path::new("/data/log")).unwrap() {
        disk.remove(&path).unwrap();
    }

    let (after, writer) = open(&disk);
    assert_eq!(after.recovery().lost, [(1, 1)]);
    let health = health::ProblemRegistry::default();
    after.report_to(&health, None);
    let listed = health.own(process::clock::now());
    assert!(format!("{listed:?}").contains("log/ was emptied"), "{listed:?}");
    assert!(after.unclosed_range(NOW + DurationMs::hours(1)).contains(NOW));
    after.write_snapshot().unwrap();
    write(&writer, vec![(1, NOW.0 + 1, 1.0)]).await.unwrap();
    let (again, _) = open(&disk.after_power_loss());
    assert_eq!((read(&again).await.len(), again.recovery().lost.len()), (1, 0));
}
