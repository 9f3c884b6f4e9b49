//! Tests queries of a node whose cluster map is older than that of the ingesters.

use cluster::{ClusterCommand, Feature, NodeState};
use model::PartitionId;
use tokio::time::Instant;

use super::*;

/// Five groups and four partitions. Returns the map from before the last group could get one.
fn grown() -> (Fake, Arc<ClusterMap>) {
    let mut fake_cluster = FakeCluster::new(1, 5, 0);
    fake_cluster.write(40, 100);
    // A group with a member that is down gets no partitions.
    let cluster::Replica { node, incarnation } = replica(4, 1);
    fake_cluster.decide(&ClusterCommand::SetNodeState { node: node.clone(), incarnation, state: NodeState::Down });
    let before = fake_cluster.map();
    fake_cluster.decide(&ClusterCommand::EnableFeature { feature: Feature::PartitionMoves, seen: before.version() });
    fake_cluster.decide(&ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Up });
    fake_cluster
        .decide(&ClusterCommand::MovePartitions { since: TimestampMs(0), owners: vec![(PartitionId(0), GroupId(4))] });
    (fake(fake_cluster), before)
}

#[tokio::test(start_paused = true)]
async fn a_query_waits_for_the_map_and_asks_the_new_group() {
    let (fake, before) = grown();
    let (cluster, _, sender) = cluster(&fake, before);
    let arrives = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        sender.send_replace(fake.fake_cluster.lock().map());
    };
    let (response, ()) = tokio::join!(read(&cluster, request(RECENT)), arrives);
    let (found, warnings) = response.unwrap();
    assert_eq!((found.len(), warnings), (40, vec![]));
}

#[tokio::test(start_paused = true)]
async fn without_the_newer_map_the_answer_names_the_new_group() {
    let (fake, before) = grown();
    let (cluster, _, _sender) = cluster(&fake, before);
    let (found, warnings) = read(&cluster, request(RECENT)).await.unwrap();
    let expected = format!("group 4: samples {RECENT} may be missing: the cluster map of this node is outdated");
    assert_eq!((found.len(), warnings), (32, vec![expected]));
}

#[tokio::test(start_paused = true)]
async fn a_newer_map_with_the_same_groups_is_waited_for_once_and_causes_no_warning() {
    let fake = plain(|_| {});
    let (cluster, _, _sender) = cluster(&fake, fake.fake_cluster.lock().map());
    let cluster::Replica { node, incarnation } = replica(0, 3);
    fake.fake_cluster.lock().decide(&ClusterCommand::SetNodeState { node, incarnation, state: NodeState::Down });
    for waits in [true, false] {
        let began = Instant::now();
        assert_eq!(read(&cluster, request(RECENT)).await.unwrap().1, Vec::<String>::new());
        assert_eq!(began.elapsed() >= ReadTimeouts::default().map_wait, waits);
    }
}

/// The last group has samples, but the move of its partition has reached neither the querier nor any member.
fn moved_unnoticed() -> Fake {
    let mut fake_cluster = FakeCluster::new(1, 5, 0);
    fake_cluster.write(40, 100);
    let seen = fake_cluster.map().version();
    fake_cluster.decide(&ClusterCommand::EnableFeature { feature: Feature::PartitionMoves, seen });
    fake(fake_cluster)
}

fn set_fault_of_new_group(fake: &Fake, fault: Fault) {
    let mut fake_cluster = fake.fake_cluster.lock();
    fake_cluster.groups.get_mut(&GroupId(4)).unwrap().members.values_mut().for_each(|member| member.fault = fault);
}

#[tokio::test(start_paused = true)]
async fn a_group_that_can_get_partitions_is_asked_also_if_the_members_have_no_newer_map() {
    let fake = moved_unnoticed();
    let (cluster, _, _sender) = cluster(&fake, fake.fake_cluster.lock().map());
    let (found, warnings) = read(&cluster, request(RECENT)).await.unwrap();
    assert_eq!((found.len(), warnings), (40, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_new_group_has_time_to_start_and_is_named_if_it_does_not() {
    let fake = moved_unnoticed();
    let (cluster, _, _sender) = cluster(&fake, fake.fake_cluster.lock().map());
    set_fault_of_new_group(&fake, Fault::Fails);
    let expected = format!("group 4: samples {RECENT} may be missing: no quorum of its replicas responded");
    assert_eq!(read(&cluster, request(RECENT)).await.unwrap().1, [expected]);
    let starts = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        set_fault_of_new_group(&fake, Fault::None);
    };
    let (response, ()) = tokio::join!(read(&cluster, request(RECENT)), starts);
    let (found, warnings) = response.unwrap();
    assert_eq!((found.len(), warnings), (40, vec![]));
}
