//! Measures how long replicas and stores take to start their responses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::NodeId;
use parking_lot::Mutex;
use replication::latency::{PeerLatencies, patience};
use role_api::RpcFuture;
use tokio::time::Instant;

use crate::cluster::FanoutState;

/// Records the latency of a call when it is dropped, because the slowest calls are cancelled once another node has
/// responded.
struct Measurement {
    latencies: Arc<Mutex<PeerLatencies>>,
    node: NodeId,
    began: Instant,
    has_response: bool,
}

impl FanoutState {
    pub(crate) fn measured<T: Send + 'static>(&self, node: &NodeId, call: RpcFuture<T>) -> RpcFuture<T> {
        let latencies = self.latencies.clone();
        let mut measurement = Measurement { latencies, node: node.clone(), began: Instant::now(), has_response: false };
        Box::pin(async move {
            let response = call.await;
            measurement.has_response = response.is_ok();
            drop(measurement);
            response
        })
    }

    /// Ranks the candidates by [`PeerLatencies::slow`]; a node that is not listed comes first. Calls to this node need
    /// no network. So if it is a candidate, it may take twice as long and still come first: the others are then listed
    /// with at least 0.
    pub(crate) fn slow<'a>(&self, candidates: impl Iterator<Item = &'a NodeId> + Clone) -> BTreeMap<NodeId, u32> {
        let mut slow = self.latencies.lock().slow(candidates.clone(), Instant::now().into_std());
        if let Some(own) = self.members.own().filter(|own| candidates.clone().any(|node| *node == own.node))
            && slow.get(&own.node).is_none_or(|doublings| *doublings <= 1)
        {
            for node in candidates {
                slow.entry(node.clone()).or_default();
            }
            slow.remove(&own.node);
        }
        slow
    }

    /// How long to wait for `node` before hedging. A node without a latency estimate gets that of the quickest node in
    /// its zone.
    pub(crate) fn hedge_after(&self, node: &NodeId) -> Duration {
        let map = self.map();
        let latencies = self.latencies.lock();
        let of_zone = || {
            let zone = &map.node(node)?.zone;
            map.nodes().filter(|(_, other)| other.zone == *zone).filter_map(|(id, _)| latencies.estimate(id)).min()
        };
        patience(latencies.estimate(node).or_else(of_zone), self.timing.hedge_after)
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        let record = if self.has_response { PeerLatencies::record } else { PeerLatencies::record_no_response };
        record(&mut self.latencies.lock(), &self.node, self.began.into_std(), Instant::now().into_std());
    }
}
