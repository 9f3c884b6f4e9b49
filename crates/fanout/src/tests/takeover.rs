//! Tests recent queries in a cluster that has taken over a single process.

use cluster::{ClusterCommand, Feature};

use super::*;

/// Whether a recent query warns, a minute after a takeover.
async fn warns(spoil: impl Fn(&mut fake_cluster::StoreState)) -> bool {
    let fake = plain(|fake_cluster| {
        fake_cluster
            .decide(&ClusterCommand::EnableFeature { feature: Feature::Takeover, seen: fake_cluster.map().version() });
        fake_cluster.decide(&ClusterCommand::RecordTakeover(TimestampMs(NOW - 60_000)));
        fake_cluster.stores.values_mut().for_each(spoil);
    });
    let (cluster, _, _sender) = cluster(&fake, fake.fake_cluster.lock().map());
    assert_eq!(read(&cluster, request(span(NOW - 30_000, NOW))).await.unwrap().1, Vec::<String>::new());
    !read(&cluster, request(RECENT)).await.unwrap().1.is_empty()
}

#[tokio::test(start_paused = true)]
async fn a_query_about_the_time_before_a_takeover_needs_a_later_listing() {
    assert!(!warns(|store| store.index_age = Duration::from_secs(59)).await);
    assert!(warns(|store| store.index_age = Duration::from_secs(61)).await);
    assert!(warns(|store| store.fault = Fault::Fails).await);
}
