//! Nodes that respond, but late.

use tokio::time::Instant;

use super::*;

/// How many of these queries take 100 ms or more.
async fn slow_queries(cluster: &Cluster, range: TimeRange, count: usize) -> usize {
    let mut slow = 0;
    for _ in 0..count {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let began = Instant::now();
        assert!(read(cluster, request(range)).await.unwrap().1.is_empty());
        slow += usize::from(began.elapsed() >= Duration::from_millis(100));
    }
    slow
}

#[tokio::test(start_paused = true)]
async fn a_slow_replica_delays_few_queries_and_gets_its_share_when_it_has_recovered() {
    let fake = plain(|fake_cluster| fault(fake_cluster, 2, Fault::Slow(250)));
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    let slow = slow_queries(&cluster, RECENT, 300).await;
    assert!(slow <= 6, "{slow} of 300");
    fault(&mut fake.fake_cluster.lock(), 2, Fault::None);
    assert_eq!(slow_queries(&cluster, RECENT, 300).await, 0);
    let requested = calls(&fake, &format!("select {}", replica(0, 2).node));
    assert!(requested > 50, "{requested}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_delays_few_queries() {
    for slow_store in 0..2 {
        let fake =
            plain(|fake_cluster| fake_cluster.stores.values_mut().nth(slow_store).unwrap().fault = Fault::Slow(250));
        let map = fake.fake_cluster.lock().map();
        let (cluster, _, _sender) = cluster(&fake, map);
        let slow = slow_queries(&cluster, span(BASE - HOUR, BASE), 30).await;
        assert!(slow <= 2, "{slow} of 30");
    }
}

#[tokio::test(start_paused = true)]
async fn distant_replicas_are_not_hedged_once_their_latency_is_known() {
    let fake = plain(|fake_cluster| (0..3).for_each(|number| fault(fake_cluster, number, Fault::Slow(400))));
    let map = fake.fake_cluster.lock().map();
    let (cluster, metrics, _sender) = cluster(&fake, map);
    slow_queries(&cluster, RECENT, 20).await;
    let hedged = metrics.hedged.get();
    slow_queries(&cluster, RECENT, 20).await;
    assert_eq!(metrics.hedged.get(), hedged);
}
