//! A member with an empty disk takes over the closed ranges from the bucket.

use replication::range::end_of;
use replication::replica::PushReply;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_member_names_the_closed_ranges_and_rejects_their_samples_also_after_a_restart() {
    let mut closers = Closers::with_closed_ranges().await;
    let (&first, _) = closers.written.first_key_value().unwrap();
    let (&last, _) = closers.written.last_key_value().unwrap();
    let earlier = |ranges: i64| first - DurationMs(ranges * RANGE.0);
    for ranges in 1..20 {
        closers.put_manifest(earlier(ranges), 7, Vec::new(), Vec::new()).await;
    }
    (0..3).for_each(|n| closers.group.crash(n));
    closers.group.disks[1] = disk::SimDisk::new();
    closers.restart(1);
    closers.stores[1].down.store(true, Ordering::SeqCst);
    assert!(closers.closers[1].inherit_closed_ranges().await.is_err());
    closers.stores[1].down.store(false, Ordering::SeqCst);
    assert_eq!(closers.closers[1].inherit_closed_ranges().await.unwrap(), end_of(last));

    closers.restart(1);
    let state = closers.group.node(1).state();
    assert_eq!((state.dropped.len(), state.watermark), (12, last - DurationMs(11 * RANGE.0)));
    assert_eq!(*state.dropped[&last].manifest, Bucket::manifest_name(&format!("{:032x}", 7), 0, last.0));
    assert!(state.is_dropped(earlier(19)) && !state.is_dropped(end_of(last)));
    let late = closers.group.batch(true, &[(1, last.0, 1.0)]);
    assert!(matches!(closers.group.push(&[1], &late).await[..], [PushReply::Sealed(_)]));
    assert!(closers.group.write(&[1], &[(1, end_of(last).0, 1.0)]).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_range_is_taken_over_without_a_manifest_and_its_blocks() {
    let closers = Closers::new().await;
    assert_eq!(closers.closers[1].inherit_closed_ranges().await.unwrap(), TimestampMs::MIN);
    let start = range_of(TimestampMs(NOW));
    let block = ManifestBlock { ulid: ulid::Ulid(5).to_string(), tenant: TenantId::anonymous().to_string(), bytes: 1 };
    closers.put_manifest(start, 7, vec![block], Vec::new()).await;
    let rejected = closers.closers[1].inherit_closed_ranges().await;
    assert!(matches!(rejected, Err(CloseError::MissingBlock { .. })), "{rejected:?}");
    assert!(!closers.group.node(1).state().is_dropped(start));
}
