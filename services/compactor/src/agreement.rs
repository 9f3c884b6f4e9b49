//! The retention of a cluster that has all-in-one nodes: the longest that any compactor is configured with.
//!
//! Each compactor records its own retention in the bucket, so it counts while the node is down. Clusters of separate
//! roles record nothing, and each of their compactors uses its own flags.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bucket::{Bucket, NodeRetention};
use cluster::{ClusterMap, NodeId, NodeState, Role, Roles, names};
use config::ByteSize;
use health::{Problem, ProblemName};
use model::DurationMs;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::{info, warn};

use crate::CompactorPolicy;

/// Minimum time between two reads of the records. A node writes its record within about that time of joining.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

type Records = BTreeMap<NodeId, NodeRetention>;

/// The retention in the flags and the configuration of this node.
#[derive(Clone, Copy, Debug)]
pub struct OwnRetention {
    /// Retention by age. Zero means no limit.
    pub time: DurationMs,
    /// Retention by size. Zero means no limit.
    pub size: ByteSize,
}

impl OwnRetention {
    fn record(self) -> NodeRetention {
        NodeRetention { time_ms: Some(self.time.0).filter(|ms| *ms > 0), bytes: self.size.as_limit() }
    }
}

pub struct RetentionAgreement {
    own: NodeId,
    wanted: Box<dyn Fn() -> OwnRetention + Send + Sync>,
    map: watch::Receiver<Arc<ClusterMap>>,
    bucket: Bucket,
    /// The records from the last read. No other lock is taken while this one is held.
    records: Mutex<Records>,
}

impl RetentionAgreement {
    /// `wanted` may change with each reload of the configuration.
    pub fn new(
        own: NodeId,
        wanted: Box<dyn Fn() -> OwnRetention + Send + Sync>,
        map: watch::Receiver<Arc<ClusterMap>>,
        bucket: Bucket,
        health: &health::ProblemRegistry,
    ) -> Arc<RetentionAgreement> {
        let agreement = Arc::new(RetentionAgreement { own, wanted, map, bucket, records: Mutex::default() });
        let listed = Arc::downgrade(&agreement);
        health.add_source(move || {
            let (map, records) = listed.upgrade()?.current();
            problem(&map, &records)
        });
        agreement
    }

    /// Returns `policy` with the retention that is in force now.
    pub fn apply_to(&self, policy: CompactorPolicy) -> CompactorPolicy {
        let (map, records) = self.current();
        let NodeRetention { time_ms, bytes } = in_force(&map, &records);
        let recorded_retention = longest(&records).time_ms.map(DurationMs);
        CompactorPolicy { retention: time_ms.map(DurationMs), recorded_retention, retention_bytes: bytes, ..policy }
    }

    /// Logs the retention of this node, and reads those of the others. Call it when the node has joined, before the
    /// first round: a round without a retention drops the announced removals.
    pub async fn start(&self) {
        info!("the retention of this node is {}", describe((self.wanted)().record()));
        self.refresh().await;
    }

    /// Follows the records, and wakes the compactor when the retention changes. Never returns.
    pub async fn run(self: Arc<Self>, interval: Duration, wake: Arc<Notify>) {
        let mut maps = self.map.clone();
        loop {
            let (map, records) = self.current();
            let before = in_force(&map, &records);
            if unrecorded(&map, &records).is_empty() {
                // Nothing expires until the record of a new node is read, so that must not wait for the interval.
                let has_new_node = maps.wait_for(|map| !unrecorded(map, &records).is_empty());
                drop(tokio::time::timeout(interval, has_new_node).await);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            self.refresh().await;
            if self.in_force() != before {
                wake.notify_one();
            }
        }
    }

    fn in_force(&self) -> NodeRetention {
        let (map, records) = self.current();
        in_force(&map, &records)
    }

    fn current(&self) -> (Arc<ClusterMap>, Records) {
        let map = self.map.borrow().clone();
        let mut records = self.records.lock().clone();
        records.insert(self.own.clone(), (self.wanted)().record());
        (map, records)
    }

    async fn refresh(&self) {
        if let Err(e) = self.exchange_records().await {
            warn!(error = storage::chain(&e), "compare the retention with that of other nodes failed");
        }
    }

    async fn exchange_records(&self) -> Result<(), bucket::Error> {
        let map = self.map.borrow().clone();
        let Some(cluster) = map.cluster().filter(|_| has_equal_nodes(&map)) else { return Ok(()) };
        let own = (self.wanted)().record();
        let cluster = cluster.to_string();
        let records = self.bucket.node_retentions(&cluster).await?;
        self.records.lock().clone_from(&records);
        if records.get(&self.own) != Some(&own) {
            self.bucket.set_node_retention(&cluster, &self.own, own).await?;
        }
        for (node, record) in records.iter().filter(|(node, _)| **node != self.own) {
            if has_left(&map, node) && longer(own, *record) == own {
                self.bucket.remove_node_retention(&cluster, node).await?;
            }
        }
        Ok(())
    }
}

/// Whether the cluster has all-in-one nodes. Also true while the only such node is stopped, and has given up some of
/// its roles.
fn has_equal_nodes(map: &ClusterMap) -> bool {
    map.nodes().any(|(_, node)| node.roles.contains(Role::Ruler) && node.roles != Roles::one(Role::Ruler))
}

fn has_left(map: &ClusterMap, node: &NodeId) -> bool {
    map.node(node).is_none_or(|node| node.state == NodeState::Left)
}

/// The compactors whose retention is not known.
fn unrecorded(map: &ClusterMap, records: &Records) -> Vec<NodeId> {
    if !has_equal_nodes(map) {
        return Vec::new();
    }
    // A stopped all-in-one node keeps the ruler and ingester roles.
    let merges =
        |roles: Roles| roles.contains(Role::Compactor) || roles.contains(Role::Ruler) && roles.contains(Role::Ingester);
    let compactors = map.nodes().filter(|(_, node)| merges(node.roles) && node.state != NodeState::Left);
    compactors.map(|(id, _)| id.clone()).filter(|id| !records.contains_key(id)).collect()
}

fn in_force(map: &ClusterMap, records: &Records) -> NodeRetention {
    if unrecorded(map, records).is_empty() { longest(records) } else { NodeRetention::default() }
}

fn longest(records: &Records) -> NodeRetention {
    records.values().copied().reduce(longer).unwrap_or_default()
}

fn longer(a: NodeRetention, b: NodeRetention) -> NodeRetention {
    NodeRetention {
        time_ms: a.time_ms.zip(b.time_ms).map(|(a, b)| a.max(b)),
        bytes: a.bytes.zip(b.bytes).map(|(a, b)| a.max(b)),
    }
}

fn problem(map: &ClusterMap, records: &Records) -> Option<Problem> {
    const NAME: ProblemName = ProblemName::RetentionSuspended;
    let unknown = unrecorded(map, records);
    if !unknown.is_empty() {
        let description =
            format!("The retention of {} is not known yet, so this node expires no block.", names(&unknown));
        let advice = "A node records it in the bucket when it starts. Compactors of earlier versions do not.";
        return Some(Problem::info(NAME, "unknown", description, advice));
    }
    let mut by_retention = BTreeMap::<String, Vec<&NodeId>>::new();
    for (node, record) in records {
        by_retention.entry(describe(*record)).or_default().push(node);
    }
    if by_retention.len() < 2 {
        return None;
    }
    let kinds =
        by_retention.iter().map(|(retention, nodes)| format!("{retention} on {}", names(nodes.iter().copied())));
    let description = format!(
        "The nodes have different retentions: {}. The longest applies: {}.",
        Vec::from_iter(kinds).join("; "),
        describe(in_force(map, records))
    );
    let advice = format!(
        "Give all nodes the same retention. For a node that is permanently lost, delete closed/{}/nodes/NAME.json in \
         the bucket.",
        map.cluster()?
    );
    Some(Problem::warning(NAME, "nodes", description, advice))
}

fn describe(retention: NodeRetention) -> String {
    let time = retention.time_ms.map(|ms| DurationMs(ms).to_string());
    let size = retention.bytes.map(|bytes| ByteSize(i64::try_from(bytes).unwrap_or(i64::MAX)).to_string());
    let limits = Vec::from_iter(time.into_iter().chain(size));
    if limits.is_empty() { "for ever".to_owned() } else { limits.join(" or ") }
}

#[cfg(test)]
mod tests {
    use cluster::ClusterId;
    use cluster::{Address, ClusterCommand, Incarnation, ReplicatedState, Zone};

    use super::*;

    const INCARNATION: Incarnation = Incarnation(1);

    /// Nodes `a` and `b` with all roles.
    struct Fixture {
        state: ReplicatedState,
        map: watch::Sender<Arc<ClusterMap>>,
        folder: tempfile::TempDir,
    }

    impl Fixture {
        fn new(cluster: ClusterId) -> Fixture {
            let folder = tempfile::tempdir().unwrap();
            let mut fixture = Fixture { state: ReplicatedState::default(), map: watch::Sender::default(), folder };
            fixture.apply(ClusterCommand::CreateCluster {
                cluster,
                partition_count: 1,
                replication_factor: 3,
                bootstrap_ingesters: 3,
            });
            fixture.join("a");
            fixture.join("b");
            fixture
        }

        fn join(&mut self, name: &str) {
            let zone = Zone::for_host(name).unwrap();
            let address = Address::new(name).unwrap();
            self.apply(ClusterCommand::Join {
                node: id(name),
                roles: Roles::ALL,
                zone,
                address,
                incarnation: INCARNATION,
            });
        }

        fn apply(&mut self, command: ClusterCommand) {
            self.state.apply(self.state.applied() + 1, &command);
            self.map.send_replace(Arc::new(self.state.map().clone()));
        }

        /// Starts a node, and returns the retention that holds for it.
        async fn start(&self, name: &str, days: i64) -> String {
            describe(self.started(name, days).await.in_force())
        }

        async fn started(&self, name: &str, days: i64) -> Arc<RetentionAgreement> {
            let wanted = OwnRetention { time: DurationMs::hours(24 * days), size: ByteSize(0) };
            let bucket = Bucket::local(self.folder.path()).unwrap();
            let health = health::ProblemRegistry::default();
            let agreement =
                RetentionAgreement::new(id(name), Box::new(move || wanted), self.map.subscribe(), bucket, &health);
            agreement.start().await;
            agreement
        }
    }

    fn id(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    #[tokio::test]
    async fn the_longest_retention_holds_also_after_its_node_has_left() {
        let mut fixture = Fixture::new(ClusterId(7));
        assert_eq!(fixture.start("a", 30).await, "for ever", "that of b is not known");
        assert_eq!(fixture.start("b", 15).await, "30d");
        assert_eq!(fixture.start("a", 3).await, "15d");
        fixture.apply(ClusterCommand::SetNodeState { node: id("b"), incarnation: INCARNATION, state: NodeState::Left });
        for _ in 0..2 {
            assert_eq!(fixture.start("a", 3).await, "15d");
        }
        // The record of a node that has left ends when it makes no difference.
        assert_eq!(fixture.start("a", 15).await, "15d");
        assert_eq!(fixture.start("a", 3).await, "3d");
    }

    #[tokio::test]
    async fn the_record_of_a_new_node_is_read_before_the_next_interval() {
        let mut fixture = Fixture::new(ClusterId(7));
        fixture.start("b", 15).await;
        let a = fixture.started("a", 15).await;
        let wake = Arc::new(Notify::new());
        tokio::spawn(a.clone().run(Duration::from_hours(1), wake.clone()));
        tokio::task::yield_now().await;
        fixture.join("c");
        fixture.start("c", 30).await;
        tokio::time::timeout(Duration::from_secs(30), wake.notified()).await.unwrap();
        assert_eq!(describe(a.in_force()), "30d");
    }

    #[tokio::test]
    async fn a_node_without_a_record_suspends_the_retention_and_leaves_the_recorded_one() {
        let agreement = Fixture::new(ClusterId(7)).started("a", 30).await;
        let of_flags =
            CompactorPolicy::for_cluster(DurationMs::ZERO, ByteSize(0), DurationMs::ZERO, ByteSize(0)).unwrap();
        let policy = agreement.apply_to(of_flags);
        assert_eq!((policy.retention, policy.recorded_retention), (None, Some(DurationMs::hours(24 * 30))));
    }
}
