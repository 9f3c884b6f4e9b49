//! Metrics of a ruler, computed for each request to `/metrics`.

use std::fmt;
use std::time::Duration;

use cluster::{NodeState, members_to_replace};
use process::Metrics;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use raft::RaftNode;

use crate::VoterStatus;

struct VoterMetrics(VoterStatus);

impl fmt::Debug for VoterMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ruler")
    }
}

/// Whether a majority of the rulers has a leader that this ruler reaches, or is. A voter that is left alone still knows
/// the last leader.
pub(crate) fn has_leader(node: &RaftNode, lease: Duration) -> bool {
    node.metrics().leader.is_some() && node.map_age().is_some_and(|age| age < lease)
}

pub(crate) fn register(metrics: &Metrics, voter: VoterStatus) {
    metrics.register(|r| r.register_collector(Box::new(VoterMetrics(voter))));
}

impl Collector for VoterMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        // A node without a vote has no leader, which is not an error.
        if self.0.works_without_vote() {
            return Ok(());
        }
        let VoterStatus { node, lease, .. } = &self.0;
        let raft = node.metrics();
        let map = node.map().borrow().clone();
        let in_state = |state: NodeState| map.nodes().filter(|(_, node)| node.state == state).count() as u64;
        let mut gauge = |name: &str, help: &str, value: u64| {
            let metric = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        gauge("narthex_ruler_raft_term", "Term of the Raft group", raft.term)?;
        gauge("narthex_ruler_raft_is_leader", "1 where this ruler leads the control plane", u64::from(raft.is_leader))?;
        let has_leader = u64::from(has_leader(node, *lease));
        gauge("narthex_ruler_raft_has_leader", "1 while this ruler reaches a leader with a majority", has_leader)?;
        let wait = node.disk_wait().as_secs();
        gauge("narthex_ruler_raft_log_wait_seconds", "Age of the write to the Raft log that is under way", wait)?;
        gauge("narthex_ruler_raft_voters", "Voters of the Raft group", raft.voters.len() as u64)?;
        gauge("narthex_ruler_raft_log_index", "Index of the last Raft log entry", raft.last_log.unwrap_or(0))?;
        gauge("narthex_ruler_raft_applied_index", "Index of the last entry applied", raft.last_applied.unwrap_or(0))?;
        gauge("narthex_ruler_raft_snapshot_index", "Last entry in the snapshot", raft.snapshot.unwrap_or(0))?;
        gauge("narthex_cluster_nodes_up", "Nodes that heartbeat", in_state(NodeState::Up))?;
        gauge("narthex_cluster_nodes_down", "Nodes without a heartbeat for the lease", in_state(NodeState::Down))?;
        gauge("narthex_cluster_nodes_lost", "Nodes given up", in_state(NodeState::Lost))?;
        gauge("narthex_cluster_groups", "Groups of ingesters", map.groups_in_use().count() as u64)?;
        let draining = map.drains().filter(|(group, _)| !map.is_drained(*group)).count() as u64;
        gauge("narthex_cluster_groups_draining", "Groups that are being emptied", draining)?;
        let moving = cluster::moves(&map).map(|moved| moved.partitions as u64).sum();
        gauge("narthex_cluster_partitions_moving", "Moves of partitions whose old samples are not in blocks", moving)?;
        let lost = members_to_replace(&map) as u64;
        gauge("narthex_cluster_members_lost", "Members of groups that have to be replaced", lost)?;
        let is_filling = |group: &&cluster::Group| group.joining().is_some();
        let filling = map.groups_in_use().filter(is_filling).count() as u64;
        gauge("narthex_cluster_members_filling", "New members of groups that copy samples", filling)
    }
}
