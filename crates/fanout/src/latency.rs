//! Measures how long replicas and stores take to start their answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::NodeId;
use parking_lot::Mutex;
use replication::latency::{Latencies, patience};
use role_api::Answer;
use tokio::time::Instant;

use crate::cluster::Shared;

/// Records its call when it is dropped: the slowest calls are cancelled, because another node has answered.
struct Measurement {
    latencies: Arc<Mutex<Latencies>>,
    node: NodeId,
    began: Instant,
    is_answered: bool,
}

impl Shared {
    pub(crate) fn measured<T: Send + 'static>(&self, node: &NodeId, call: Answer<T>) -> Answer<T> {
        let latencies = self.latencies.clone();
        let mut measurement = Measurement { latencies, node: node.clone(), began: Instant::now(), is_answered: false };
        Box::pin(async move {
            let answer = call.await;
            measurement.is_answered = answer.is_ok();
            drop(measurement);
            answer
        })
    }

    /// See [`Latencies::slow`]; a node that is not listed comes first. If this node is a candidate, it may take twice as
    /// long, and the others are listed with 0 at least: calls to it need no network.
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

    /// When others are asked besides this node. A node without an estimate is as far as the quickest of its zone.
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
        let record = if self.is_answered { Latencies::record } else { Latencies::record_unanswered };
        record(&mut self.latencies.lock(), &self.node, self.began.into_std(), Instant::now().into_std());
    }
}
