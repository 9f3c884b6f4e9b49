//! Logs a slow query when it ends, also if it fails or its client leaves.

use std::sync::Arc;
use std::time::Duration;

use proto::{CallTimes, NodeTime};
use sender_stats::ReceiverPeers;
use tenants::Tenants;

use super::RunningQuery;

/// Limit of the nodes in a line.
const NODES_MAX: usize = 8;

#[derive(Default)]
pub(crate) struct SlowLog {
    /// With zero, nothing is logged.
    pub(crate) threshold: Duration,
    pub(crate) peers: Option<Arc<ReceiverPeers>>,
}

impl SlowLog {
    /// The span of the request adds its id.
    pub(super) fn record(&self, ended: &RunningQuery, tenants: &Tenants) {
        let RunningQuery { query, execution, started, progress, calls, .. } = ended;
        let [cache_ms, queue_ms, plan_ms, evaluation_ms] = progress.steps.end().map(millis);
        if self.threshold.is_zero() || started.elapsed() < self.threshold {
            return;
        }
        tracing::info!(
            query = &*query.text,
            tenant = query.tenant_names(&tenants.current()),
            range = %execution.range,
            step = %execution.step,
            elapsed_ms = millis(started.elapsed()),
            cache_ms,
            queue_ms,
            plan_ms,
            evaluation_ms,
            series = progress.series_read(),
            nodes = self.nodes(calls),
            client = %execution.origin.client,
            user = execution.origin.user,
            dashboard = execution.origin.dashboard,
            panel = execution.origin.panel,
            "slow query"
        );
    }

    fn nodes(&self, calls: &CallTimes) -> Option<String> {
        let map = self.peers.as_ref()?.map.borrow().clone();
        let describe = |(address, NodeTime { calls, waited }): (Arc<str>, NodeTime)| {
            let nodes = map.nodes().filter(|(_, node)| node.address.as_str() == &*address);
            let name = nodes.max_by_key(|(id, _)| map.is_node_up(id)).map_or(&*address, |(id, _)| id.as_str());
            format!("{name}:{}ms/{calls}", millis(waited))
        };
        Some(Vec::from_iter(calls.slowest_first().into_iter().take(NODES_MAX).map(describe)).join(","))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
