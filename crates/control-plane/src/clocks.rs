//! Compares the wall clocks that nodes report with their heartbeats. The leader's own clock is one among them.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, NodeState, Role};
use membership::CLOCK_OFFSET_MAX;
use parking_lot::Mutex;
use proto::v1::Clocks;
use tokio::time::Instant;

/// How long a reported clock counts. Nodes report every three seconds.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);
/// The comparison reads the reports of all nodes, so it is not repeated for each heartbeat.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(500);

/// The clocks of the nodes. They are kept as offsets from the leader's monotonic clock, which does not jump.
pub(crate) struct NodeClocks {
    origin: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The last report of each node, with its offset in milliseconds.
    reports: BTreeMap<NodeId, (Instant, i64)>,
    compared: Option<(Instant, Comparison)>,
}

#[derive(Clone, Default)]
struct Comparison {
    is_pending: bool,
    agreed_offset_ms: Option<i64>,
    wrong_rulers: Vec<String>,
}

impl NodeClocks {
    pub(crate) fn new() -> NodeClocks {
        NodeClocks { origin: Instant::now(), state: Mutex::default() }
    }

    /// Records the clock of a node, and returns the reply for it.
    pub(crate) fn on_heartbeat(&self, node: &NodeId, clock_ms: i64, map: &ClusterMap) -> Clocks {
        let now = Instant::now();
        let elapsed_ms = i64::try_from(now.duration_since(self.origin).as_millis()).unwrap_or(i64::MAX);
        let State { reports, compared } = &mut *self.state.lock();
        reports.insert(node.clone(), (now, clock_ms.saturating_sub(elapsed_ms)));
        compared.take_if(|(at, _)| now.duration_since(*at) >= COMPARISON_INTERVAL);
        let (_, comparison) = compared.get_or_insert_with(|| {
            reports.retain(|_, (at, _)| now.duration_since(*at) < REPORT_AGE_MAX);
            (now, compare(reports, map))
        });
        let Comparison { is_pending, agreed_offset_ms, wrong_rulers } = comparison.clone();
        Clocks { is_pending, time_ms: agreed_offset_ms.map_or(0, |ms| ms.saturating_add(elapsed_ms)), wrong_rulers }
    }
}

fn compare(reports: &BTreeMap<NodeId, (Instant, i64)>, map: &ClusterMap) -> Comparison {
    if 2 * reports.len() <= map.nodes().filter(|(_, node)| node.state == NodeState::Up).count() {
        return Comparison { is_pending: true, ..Comparison::default() };
    }
    let Some(agreed) = agreed(reports.values().map(|(_, offset)| *offset).collect()) else {
        return Comparison::default();
    };
    let is_ruler = |id: &NodeId| map.node(id).is_some_and(|node| node.roles.contains(Role::Ruler));
    let wrong = reports.iter().filter(|(id, (_, offset))| differs(*offset, agreed) && is_ruler(id));
    let wrong_rulers = wrong.map(|(id, _)| id.as_str().to_owned()).collect();
    Comparison { is_pending: false, agreed_offset_ms: Some(agreed), wrong_rulers }
}

/// The median offset, if most clocks are close to it. `None` for a single clock.
fn agreed(mut offsets_ms: Vec<i64>) -> Option<i64> {
    offsets_ms.sort_unstable();
    let median = *offsets_ms.get(offsets_ms.len() / 2).filter(|_| offsets_ms.len() >= 2)?;
    let close = offsets_ms.iter().filter(|offset| !differs(**offset, median)).count();
    (2 * close > offsets_ms.len()).then_some(median)
}

fn differs(a_ms: i64, b_ms: i64) -> bool {
    a_ms.abs_diff(b_ms) > CLOCK_OFFSET_MAX.0.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_of_clocks_decides_the_time() {
        for (offsets_ms, expected) in [
            (vec![], None),
            (vec![0], None),
            (vec![0, 5], Some(5)),
            (vec![0, 600_000], None),
            (vec![600_000, 5, 0], Some(5)),
            (vec![-600_000, 5, 0, 9], Some(5)),
            (vec![0, 0, 600_000, 600_000], None),
            (vec![i64::MIN, 0, i64::MAX], None),
        ] {
            assert_eq!(agreed(offsets_ms.clone()), expected, "{offsets_ms:?}");
        }
    }
}
