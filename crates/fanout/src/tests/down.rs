//! Nodes that count as down are queried last.

use cluster::{Address, ClusterCommand, Incarnation, NodeId, NodeState, Role, Roles, Zone};
use tokio::time::Instant;

use super::*;

fn set_store_down(fake_cluster: &mut FakeCluster, name: &str) {
    let node = NodeId::new(name).unwrap();
    let roles = Roles::one(Role::Store);
    let zone = Zone::new("z0").unwrap();
    let address = Address::new("host:1").unwrap();
    let incarnation = Incarnation(1);
    fake_cluster.decide(&ClusterCommand::Join { node: node.clone(), roles, zone, address, incarnation });
    fake_cluster.decide(&ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Down });
}

#[tokio::test(start_paused = true)]
async fn recent_queries_wait_for_no_member_or_store_that_is_down() {
    let mut fake_cluster = FakeCluster::new(1, 1, 1);
    fault(&mut fake_cluster, 0, Fault::NeverResponds);
    let cluster::Replica { node, incarnation } = replica(0, 0);
    fake_cluster.decide(&ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Down });
    fake_cluster.stores.values_mut().for_each(|store| store.fault = Fault::NeverResponds);
    set_store_down(&mut fake_cluster, "s0");
    let map = fake_cluster.map();
    let (cluster, _, _sender) = cluster(&fake(fake_cluster), map);
    for _ in 0..3 {
        let began = Instant::now();
        let (_, warnings) = read(&cluster, request(RECENT)).await.unwrap();
        assert!(warnings.is_empty() && began.elapsed() < ReadTimeouts::default().hedge_after, "{warnings:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_down_is_asked_only_if_no_other_answers() {
    let mut fake_cluster = FakeCluster::new(1, 1, 2);
    let range = span(BASE - HOUR, BASE);
    for n in 1..=20 {
        let held = Held::from([(n, BTreeSet::from([range.mint.0]))]);
        fake_cluster.add_block(BlockState { held, origin: None, range, sources: vec![], corrupt: false });
    }
    set_store_down(&mut fake_cluster, "s0");
    let map = fake_cluster.map();
    let fake = fake(fake_cluster);
    let (cluster, _, _sender) = cluster(&fake, map);
    for (fault, from_down) in [(Fault::None, 0), (Fault::Fails, 20)] {
        fake.fake_cluster.lock().stores.last_entry().unwrap().get_mut().fault = fault;
        let (found, warnings) = read(&cluster, request(range)).await.unwrap();
        assert_eq!((found.len(), warnings, calls(&fake, "blocks s0")), (20, vec![], from_down));
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_that_waits_for_a_group_is_busy_until_the_group_loses_its_quorum() {
    let fake = plain(|fake_cluster| (0..3).for_each(|number| fault(fake_cluster, number, Fault::NeverResponds)));
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, maps) = cluster(&fake, map);
    let activity = limits::Activity::default();
    let mut query = Box::pin(activity.track(read(&cluster, request(RECENT))));
    for (number, is_busy) in [(0, true), (1, false)] {
        let cluster::Replica { node, incarnation } = replica(0, number);
        fake.fake_cluster.lock().decide(&ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Down });
        maps.send_replace(fake.fake_cluster.lock().map());
        assert!(tokio::time::timeout(Duration::from_secs(2), &mut query).await.is_err());
        assert_eq!(activity.is_busy(), is_busy);
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_that_waits_for_a_hung_store_is_not_busy() {
    let fake =
        plain(|fake_cluster| fake_cluster.stores.values_mut().for_each(|store| store.fault = Fault::NeverResponds));
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    let activity = limits::Activity::default();
    let mut query = Box::pin(activity.track(read(&cluster, request(span(BASE, NOW)))));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut query).await.is_err());
    assert!(!activity.is_busy());
}

#[tokio::test(start_paused = true)]
async fn a_hung_group_keeps_no_query_busy_although_the_map_shows_it_as_up() {
    let fake = plain(|_| {});
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    let hung = Fault::NeverResponds;
    for (trouble, seconds, is_busy) in [(hung, 7, false), (hung, 1, false), (Fault::None, 5, false), (hung, 1, true)] {
        (0..3).for_each(|number| fault(&mut fake.fake_cluster.lock(), number, trouble));
        let activity = limits::Activity::default();
        let mut query = Box::pin(activity.track(read(&cluster, request(RECENT))));
        drop(tokio::time::timeout(Duration::from_secs(seconds), &mut query).await);
        assert_eq!(activity.is_busy(), is_busy, "{trouble:?} for {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_query_does_not_mark_its_group_as_hung() {
    let fake = plain(|fake_cluster| (0..3).for_each(|number| fault(fake_cluster, number, Fault::Slow(2_000))));
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_secs(60)).await;
        let activity = limits::Activity::default();
        let mut query = Box::pin(activity.track(read(&cluster, request(RECENT))));
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut query).await.is_err());
        assert!(activity.is_busy());
    }
}
