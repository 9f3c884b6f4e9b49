//! Merges the connections of several nodes. Behind a load balancer, each sender reaches all of them.

use std::collections::BTreeMap;

use cluster::NodeId;
use model::DurationMs;
use proto::v1::{LastRefusal, SenderConnection};

use crate::table::ROWS_MAX;
use crate::{ReceiverFetchError, THROTTLED};

/// Older requests do not decide the state of a connection. Senders often pause for a minute.
const RECENT: DurationMs = DurationMs::mins(2);
/// The reasons for which a request is rejected with 503.
const RETRIED: [&str; 6] = [THROTTLED, "memory", "requests", "incomplete", "ha_pair_waiting", "unavailable"];

/// The reason recorded for a request whose sender disconnected before the response.
pub const TIMED_OUT: &str = "timeout";

/// The connections of one tenant.
#[derive(Default)]
pub struct TenantConnections {
    /// The connections by token, address and user agent.
    merged: BTreeMap<[String; 3], WriteConnection>,
    /// One warning for each node that has not responded.
    pub warnings: Vec<String>,
}

/// All requests with one token, address and user agent. These three are empty for the sum of the connections that did
/// not fit into the table.
#[derive(Debug, Default)]
pub struct WriteConnection {
    pub token: String,
    pub address: String,
    pub user_agent: String,
    pub idle: DurationMs,
    pub samples_per_second: f64,
    /// Requests by reason.
    pub rejections: BTreeMap<String, u64>,
    pub last_rejection: Option<LastRefusal>,
    pub nodes: Vec<NodeId>,
}

/// The state of a connection. The worst state sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteConnectionState {
    /// Samples are lost.
    Rejected,
    /// The sender gave up before the response. Its samples may or may not be stored.
    Unknown,
    /// The sender has to retry.
    Delayed,
    Writing,
    Idle,
}

impl TenantConnections {
    /// The connections, sorted by state and then by descending rate.
    pub fn worst_first(&self) -> Vec<&WriteConnection> {
        let mut all = Vec::from_iter(self.merged.values());
        all.sort_by(|a, b| a.state().cmp(&b.state()).then(b.samples_per_second.total_cmp(&a.samples_per_second)));
        all
    }

    pub(crate) fn add(&mut self, node: &NodeId, list: Result<Vec<SenderConnection>, ReceiverFetchError>) {
        let rows = match list {
            Ok(rows) => rows,
            Err(why) => return self.warnings.push(format!("the connections of {node} are missing: {why}")),
        };
        for row in rows {
            let mut key = [row.token, row.address, row.user_agent];
            if self.merged.len() > ROWS_MAX && !self.merged.contains_key(&key) {
                key = Default::default();
            }
            let idle = DurationMs(row.idle_ms);
            let sum = self.merged.entry(key).or_insert_with_key(|key| {
                let [token, address, user_agent] = key.clone();
                WriteConnection { token, address, user_agent, idle, ..WriteConnection::default() }
            });
            sum.idle = sum.idle.min(idle);
            sum.samples_per_second += row.samples_per_second;
            for (reason, count) in row.refusals {
                *sum.rejections.entry(reason).or_default() += count;
            }
            let rejections = [sum.last_rejection.take(), row.last_refusal];
            sum.last_rejection = rejections.into_iter().flatten().min_by_key(|rejection| rejection.age_ms);
            if sum.nodes.last() != Some(node) {
                sum.nodes.push(node.clone());
            }
        }
    }
}

impl WriteConnection {
    pub fn state(&self) -> WriteConnectionState {
        match self.last_rejection.as_ref().filter(|rejection| rejection.age_ms < RECENT.0) {
            Some(rejection) if RETRIED.contains(&rejection.reason.as_str()) => WriteConnectionState::Delayed,
            Some(rejection) if rejection.reason == TIMED_OUT => WriteConnectionState::Unknown,
            Some(_) => WriteConnectionState::Rejected,
            None if self.idle < RECENT => WriteConnectionState::Writing,
            None => WriteConnectionState::Idle,
        }
    }
}

impl WriteConnectionState {
    pub fn as_str(self) -> &'static str {
        match self {
            WriteConnectionState::Rejected => "refused",
            WriteConnectionState::Unknown => "unknown",
            WriteConnectionState::Delayed => "delayed",
            WriteConnectionState::Writing => "writing",
            WriteConnectionState::Idle => "idle",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(address: &str, samples_per_second: f64, age_ms: i64) -> SenderConnection {
        SenderConnection {
            address: address.to_owned(),
            idle_ms: age_ms,
            samples_per_second,
            refusals: [("memory".to_owned(), 2)].into(),
            last_refusal: Some(LastRefusal { age_ms, ..LastRefusal::default() }),
            ..SenderConnection::default()
        }
    }

    #[test]
    fn the_rows_of_a_sender_are_summed_and_missing_nodes_are_named() {
        let [a, b, c] = ["a", "b", "c"].map(|name| NodeId::new(name).unwrap());
        let mut all = TenantConnections::default();
        all.add(&a, Ok(vec![row("x", 10.0, 500_000), row("z", 1.0, 7)]));
        all.add(&b, Err(ReceiverFetchError::Down));
        all.add(&c, Ok(vec![row("y", 20.0, 500_000), row("z", 2.0, 500_000)]));
        let sorted = all.worst_first();
        let found = sorted.iter().map(|c| (&*c.address, c.samples_per_second, c.rejections["memory"], c.nodes.len()));
        assert_eq!(Vec::from_iter(found), [("z", 3.0, 4, 2), ("y", 20.0, 2, 1), ("x", 10.0, 2, 1)]);
        assert_eq!(sorted[0].idle, DurationMs(7));
        assert_eq!(all.warnings, ["the connections of b are missing: it is down"]);
    }

    #[test]
    fn a_sender_that_timed_out_lately_is_unknown() {
        for (age_ms, expected) in [(119_000, "unknown"), (120_000, "writing")] {
            let last_rejection = Some(LastRefusal { reason: TIMED_OUT.to_owned(), age_ms, ..LastRefusal::default() });
            assert_eq!(WriteConnection { last_rejection, ..WriteConnection::default() }.state().as_str(), expected);
        }
    }
}
