//! Queries while group 0 has no quorum.

use cluster::{ClusterCommand, FailoverRecord, Feature, NodeState};
use storage::Missing;
use tokio::time::Instant;

use super::*;

const CLOSED_RANGES: i64 = 3;

/// Two groups with closed ranges. The first `dead` members of group 0 are down, and hang.
fn with_dead(dead: usize) -> FakeCluster {
    let mut fake_cluster = FakeCluster::new(1, 2, 1);
    fake_cluster.write(40, 40);
    for group in [GroupId(0), GroupId(1)] {
        (0..CLOSED_RANGES).for_each(|_| fake_cluster.close(group));
    }
    for number in 0..dead {
        fault(&mut fake_cluster, number, Fault::NeverResponds);
        let cluster::Replica { node, incarnation } = replica(0, number);
        fake_cluster.decide(&ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Down });
    }
    fake_cluster
}

#[tokio::test(start_paused = true)]
async fn the_blocks_of_a_dead_group_are_read_at_once_and_only_later_time_gets_a_warning() {
    let fake_cluster = with_dead(3);
    let closed = TimeRange::new(start_of(0), start_of(CLOSED_RANGES));
    let mut expected = fake_cluster.groups[&GroupId(0)].acked.clone();
    expected.values_mut().for_each(|samples| samples.retain(|at| closed.contains(TimestampMs(*at))));
    let map = fake_cluster.map();
    let (cluster, _, _sender) = cluster(&fake(fake_cluster), map);
    let began = Instant::now();
    for (until, unknown) in [(closed.maxt, None), (TimestampMs(NOW), Some(span(closed.maxt.0, NOW)))] {
        let (found, warnings) = read(&cluster, request(TimeRange::new(closed.mint, until))).await.unwrap();
        assert!(expected.iter().all(|(id, samples)| samples.is_subset(&found[id])));
        let named = Vec::from_iter(warnings.iter().map(|warning| parse(warning)));
        assert_eq!(named, Vec::from_iter(unknown.map(|range| (Some(GroupId(0)), range))));
    }
    assert!(began.elapsed() < ReadTimeouts::default().hedge_after);
}

#[tokio::test(start_paused = true)]
async fn an_old_listing_proves_no_closed_time() {
    let mut fake_cluster = with_dead(3);
    fake_cluster.stores.values_mut().for_each(|store| store.index_age = Duration::from_secs(7200));
    let map = fake_cluster.map();
    let (cluster, _, _sender) = cluster(&fake(fake_cluster), map);
    let (_, warnings) = read(&cluster, request(TimeRange::new(start_of(0), start_of(1)))).await.unwrap();
    assert!(warnings.iter().any(|warning| warning.contains("no quorum")), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn rules_accept_a_missing_quorum_only_after_a_failover_and_from_the_survivor() {
    for (dead, survivor, is_awaited) in [(2, None, true), (2, Some(2), false), (2, Some(1), true), (3, Some(2), true)] {
        let mut fake_cluster = with_dead(dead);
        if let Some(survivor) = survivor.map(|number| replica(0, number)) {
            let seen = fake_cluster.map().version();
            fake_cluster.decide(&ClusterCommand::EnableFeature { feature: Feature::GroupFailover, seen });
            let substitutes = vec![GroupId(1)];
            let failover =
                FailoverRecord { group: GroupId(0), survivor, substitutes, since: TimestampMs(NOW), until: None };
            fake_cluster.decide(&ClusterCommand::FailOver(failover));
        }
        let map = fake_cluster.map();
        let (cluster, _, _sender) = cluster(&fake(fake_cluster), map);
        let mut selection = cluster.select(request(RECENT));
        while selection.next().await.is_some() {}
        let missing = Missing::new();
        selection.copy_missing(&missing);
        assert_eq!((missing.to_vec().len(), missing.awaited().len()), (1, usize::from(is_awaited)), "{dead} dead");
    }
}

#[tokio::test(start_paused = true)]
async fn the_blocks_of_a_dead_group_are_read_within_a_long_window_too() {
    let fake_cluster = with_dead(3);
    let series_count = fake_cluster.groups.values().map(|group| group.acked.len()).sum();
    let (_sender, map) = watch::channel(fake_cluster.map());
    let fake = Arc::new(fake(fake_cluster));
    let timing = ReadTimeouts { recent: model::DurationMs::hours(30 * 24), ..ReadTimeouts::default() };
    let cluster = Cluster::new(map, fake.clone(), fake, timing, Arc::new(|| TimestampMs(NOW)), Metrics::default());
    let (found, warnings) =
        read(&cluster, request(TimeRange::new(start_of(0), start_of(CLOSED_RANGES)))).await.unwrap();
    assert_eq!((found.len(), warnings), (series_count, vec![]));
}
