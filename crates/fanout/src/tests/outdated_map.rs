//! Tests queries of a node whose cluster map is older than that of the ingesters.

use cluster::{Command, Feature, NodeState};
use model::PartitionId;
use tokio::time::Instant;

use super::*;

/// Five groups and four partitions. Returns the map from before the last group got one.
fn grown() -> (Fake, Arc<ClusterMap>) {
    let mut fake_cluster = FakeCluster::new(1, 5, 0);
    fake_cluster.write(40, 100);
    fake_cluster
        .decide(&Command::EnableFeature { feature: Feature::PartitionMoves, seen: fake_cluster.map().version() });
    let before = fake_cluster.map();
    fake_cluster.decide(&Command::MovePartitions { since: TimestampMs(0), owners: vec![(PartitionId(0), GroupId(4))] });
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
    let (answer, ()) = tokio::join!(read(&cluster, request(RECENT)), arrives);
    let (found, warnings) = answer.unwrap();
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
    fake.fake_cluster.lock().decide(&Command::SetNodeState { node, incarnation, state: NodeState::Down });
    for waits in [true, false] {
        let began = Instant::now();
        assert_eq!(read(&cluster, request(RECENT)).await.unwrap().1, Vec::<String>::new());
        assert_eq!(began.elapsed() >= Timing::default().map_wait, waits);
    }
}
