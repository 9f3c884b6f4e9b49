//! Probes other nodes. A probe asks for the age of their cluster map, which every role of every version serves.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use cluster::{Address, ClusterMap};
use futures::StreamExt;
use proto::v1::WatchRequest;
use proto::v1::cluster_map_client::ClusterMapClient;
use proto::{Channel, Dialer, SMALL_BYTES_MAX};
use tokio::time::MissedTickBehavior;
use tonic::Code;

use super::{Reach, Shared};

/// Time from one round of probes to the next, and the timeout of each probe.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);

/// Probes until the last [`Reach`] is dropped.
pub(super) async fn run(shared: Weak<Shared>, cluster: String, dialer: Dialer) {
    let mut rounds = tokio::time::interval(INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Only connections that have answered the last round. Others may hang for longer than the network is away.
    let mut channels: BTreeMap<Address, Channel> = BTreeMap::new();
    loop {
        rounds.tick().await;
        let Some(reach) = shared.upgrade().map(Reach) else { return };
        let map = reach.map();
        let mut probes = Vec::new();
        for (id, node) in reach.probed(&map) {
            let id = id.clone();
            let address = node.address.clone();
            let channel = channels.remove(&address).or_else(|| dialer.dial(address.as_str(), INTERVAL).ok());
            let cluster = cluster.clone();
            probes.push(async move { (id, address, probe(channel, cluster).await) });
        }
        let results: Vec<_> = futures::stream::iter(probes).buffer_unordered(ClusterMap::NODES_MAX).collect().await;
        channels.clear();
        let mut failed = Vec::new();
        for (id, address, answered) in results {
            match answered {
                Some(channel) => drop(channels.insert(address, channel)),
                None => failed.push(id),
            }
        }
        reach.record(&map, failed);
    }
}

/// Returns the connection if the node answers in time.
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
