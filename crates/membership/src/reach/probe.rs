//! Probes other nodes. A probe requests the age of their cluster map, which every role of every version serves.
//!
//! Any call that gets a response counts as a probe. Of the nodes that are merely quiet, a round probes a fixed number,
//! so the probes of a healthy cluster grow with its nodes and not with their square.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use cluster::{Address, ClusterMap, Node, NodeId, NodeState};
use futures::StreamExt;
use proto::v1::WatchRequest;
use proto::v1::cluster_map_client::ClusterMapClient;
use proto::{Channel, Contact, Dialer, SMALL_BYTES_MAX};
use tokio::time::Instant;
use tonic::Code;

use super::{NodeReachability, Shared, UNREACHABLE_AFTER};

/// The least time from one round of probes to the next, and the timeout of each probe.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);
/// A node is probed when it has sent no response for this long.
pub(super) const QUIET_MAX: Duration = Duration::from_secs(5);
/// Quiet nodes that a round probes. Each node that has just begun to fail adds as many to the next round.
pub(super) const QUIET_PROBES_MAX: usize = 16;

/// What to do next.
pub(super) enum Next<'a> {
    Probe(Vec<(&'a NodeId, &'a Node)>),
    WaitUntil(Instant),
}

/// Probes each node once, and returns whether it responds.
pub async fn probe_nodes(map: &ClusterMap, cluster: &str, dialer: &Dialer) -> BTreeMap<NodeId, bool> {
    let mut probes = Vec::new();
    for (id, node) in map.nodes().filter(|(_, node)| node.state != NodeState::Left) {
        let id = id.clone();
        let response = probe(dialer.dial(node.address.as_str(), INTERVAL).ok(), cluster.to_owned());
        probes.push(async move { (id, response.await.is_some()) });
    }
    futures::stream::iter(probes).buffer_unordered(ClusterMap::NODES_MAX).collect().await
}

/// Probes until the last [`NodeReachability`] is dropped.
pub(super) async fn run(shared: Weak<Shared>, cluster: String, dialer: Dialer) {
    // Keeps only connections whose last probe succeeded. Others may hang for longer than the network outage lasts.
    let mut channels: BTreeMap<Address, Channel> = BTreeMap::new();
    let mut next = Instant::now();
    loop {
        tokio::time::sleep_until(next).await;
        let Some(reach) = shared.upgrade().map(NodeReachability) else { return };
        let map = reach.map();
        let began = Instant::now();
        let due = match reach.next(&map, |node| dialer.contact(node.address.as_str()), began) {
            Next::Probe(due) => due,
            Next::WaitUntil(at) => {
                next = at;
                continue;
            }
        };
        let mut before = std::mem::take(&mut channels);
        channels.extend(reach.probed(&map).filter_map(|(_, node)| before.remove_entry(&node.address)));
        let mut probes = Vec::new();
        for (id, node) in due {
            let id = id.clone();
            let address = node.address.clone();
            let channel = channels.remove(&address).or_else(|| dialer.dial(address.as_str(), INTERVAL).ok());
            let cluster = cluster.clone();
            probes.push(async move { (id, address, probe(channel, cluster).await) });
        }
        let results: Vec<_> = futures::stream::iter(probes).buffer_unordered(ClusterMap::NODES_MAX).collect().await;
        let mut failed = Vec::new();
        for (id, address, responded) in results {
            match responded {
                Some(channel) => drop(channels.insert(address, channel)),
                None => failed.push(id),
            }
        }
        reach.record(&map, failed, began);
        next = began + INTERVAL;
    }
}

impl NodeReachability {
    /// Chooses the nodes of the next round: all suspects, and those that have been quiet for longest.
    pub(super) fn next<'a>(
        &'a self,
        map: &'a ClusterMap,
        contact_of: impl Fn(&Node) -> Contact,
        now: Instant,
    ) -> Next<'a> {
        let contacts: Vec<_> = self.probed(map).map(|(id, node)| (id, node, contact_of(node))).collect();
        let state = self.0.state.lock();
        let mut due = Vec::new();
        let mut quiet = Vec::new();
        let mut first_deadline = now + QUIET_MAX;
        for (id, node, contact) in contacts {
            let deadline = contact.answered.map_or(now, |at| at + QUIET_MAX);
            let is_late = contact.waits_since.is_some_and(|since| since + INTERVAL <= now);
            if is_late || state.failures.contains_key(id) || node.state != NodeState::Up && deadline <= now {
                due.push((id, node));
            } else if deadline < now + INTERVAL {
                quiet.push((contact.answered, id, node));
            }
            first_deadline = first_deadline.min(deadline);
        }
        if due.is_empty() && first_deadline > now && state.rounds >= UNREACHABLE_AFTER {
            return Next::WaitUntil(first_deadline);
        }
        let new_failures = state.failures.values().filter(|failures| failures.count == 1).count();
        quiet.sort_by_key(|(responded, ..)| *responded);
        due.extend(quiet.into_iter().take(QUIET_PROBES_MAX * (1 + new_failures)).map(|(_, id, node)| (id, node)));
        Next::Probe(due)
    }
}

/// Returns the connection if the node responds in time.
async fn probe(channel: Option<Channel>, cluster: String) -> Option<Channel> {
    let channel = channel?;
    let mut client = ClusterMapClient::new(channel.clone()).max_decoding_message_size(SMALL_BYTES_MAX);
    // No map is newer, so the node sends none.
    let request = WatchRequest { cluster, known_version: u64::MAX };
    let first = async { client.watch(request).await?.into_inner().message().await };
    // Cancel-safe because it only reads.
    match tokio::time::timeout(INTERVAL, first).await.ok()? {
        Err(status) if status.code() != Code::ResourceExhausted => None,
        Ok(_) | Err(_) => Some(channel),
    }
}
