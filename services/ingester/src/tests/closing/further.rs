//! Ranges that are closed a second time.

use health::Severity;

use super::*;

/// A new closer, and the severities of its problems.
fn closer_with_health(closers: &Closers, n: usize) -> (Arc<RangeCloser>, impl Fn() -> Vec<Severity> + use<>) {
    let health = health::ProblemRegistry::default();
    let closer = Arc::into_inner(closers.closer(n).1).unwrap().with_health(&health);
    (Arc::new(closer), move || health.own(process::clock::now()).iter().map(|listed| listed.problem.severity).collect())
}

/// The number of samples in each block that no manifest lists.
async fn further_samples(closers: &Closers) -> Vec<u64> {
    let blocks = Blocks::new(Bucket::from_store(closers.objects.clone()));
    blocks.refresh().await.unwrap();
    let mut metas = blocks.metas();
    metas.retain(|meta| meta.thanos.as_ref().unwrap().extensions.as_ref().unwrap()["narthex"]["range"].is_null());
    metas.iter().map(|meta| meta.stats.num_samples).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_of_a_range_that_a_clone_has_closed_become_further_blocks_without_deleted_ones() {
    let clone = Closers::with_closed_ranges().await;
    let mut original = Closers::new().await;
    assert!(original.group.write(&[1, 2], &[(3, NOW, 1.0), (3, NOW + 1, 1.0)]).await);
    original.group.settled().await;
    original.objects = clone.objects.clone();
    original.restart(1);
    let tenant = TenantId::anonymous();
    let range = TimeRange::new(TimestampMs(NOW + 1), TimestampMs::MAX);
    let selector = r#"{__name__=~".+"}"#.to_owned();
    let deletion = cluster::Deletion { id: 1, tenant: tenant.clone(), selector, range, requested: None };
    let past = vec![bucket::StoredDeletion::new(&deletion)];
    Bucket::from_store(clone.objects.clone()).add_past_deletions(&format!("{:032x}", 7), &tenant, past).await.unwrap();

    // The first attempt fails after its seal.
    original.group.set_clock(original.due(0));
    original.stores[1].rejects_index.store(true, Ordering::SeqCst);
    original.closers[1].run().await.unwrap_err();
    original.restart(1);
    let (closer, severities) = closer_with_health(&original, 1);
    original.closers[1] = closer;
    original.close_all(&[1]).await;
    assert_eq!((further_samples(&original).await, severities()), (vec![3], vec![Severity::Warning]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_was_freed_by_a_clock_ahead_takes_samples_again_and_keeps_them() {
    for restarts in [false, true] {
        let mut closers = Closers::with_closed_ranges().await;
        closers.group.set_clock(closers.due(0) + DurationMs::hours(1));
        closers.closers[0].run().await.unwrap();
        closers.group.set_clock(TimestampMs(NOW));
        let closer = Arc::into_inner(closers.closer(0).1).unwrap().reopening(Arc::new(|| TimestampMs(NOW)));
        closer.run().await.unwrap();
        drop(closer);
        let batch = closers.group.batch(true, &[(1, NOW + 1, 1.0)]);
        closers.group.push(&[0], &batch).await;
        if restarts {
            closers.restart(0);
        }
        assert_eq!(closers.group.read(0).await.len(), 1);
        closers.group.set_clock(closers.due(0));
        let (closer, severities) = closer_with_health(&closers, 0);
        closer.run().await.unwrap();
        assert_eq!((further_samples(&closers).await, severities()), (vec![1], vec![Severity::Info]));

        let noted = || std::fs::read_to_string(closers.scratch.path().join("0/reopened.json")).unwrap_or_default();
        let start = range_of(TimestampMs(NOW)).0.to_string();
        assert!(noted().contains(&start));
        closers.group.set_clock(closers.due(0) + DurationMs::hours(1));
        for _ in 0..2 {
            closer.run().await.unwrap();
        }
        assert!(!noted().contains(&start), "the range is freed again");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_was_closed_in_an_earlier_cluster_binds_no_bucket() {
    let closers = Closers::with_closed_ranges().await;
    let newest = |id| closers.group.node(0).newest_manifest(cluster::ClusterId(id)).map(|manifest| manifest.start);
    assert_eq!(newest(7), closers.written.keys().next_back().map(|start| start.0));
    assert_eq!(newest(8), None);
}
