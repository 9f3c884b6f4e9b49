//! The problems of a cluster. Each node derives problems from the cluster map itself (`map_checks.rs`), so that it
//! needs no leader for that. It sends its own problems with each heartbeat, and the leader (`reports.rs`) replies with
//! those of all nodes.

mod flags;
mod map_checks;
mod reports;
pub(crate) mod work;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeId};
use health::{Advice, Facts, ListedProblem, Onsets, Problem, ProblemName, ProblemRegistry, Severity};
use model::{DurationMs, TimestampMs};
use parking_lot::Mutex;
use proto::v1;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::ClusterClock;

pub use flags::{flags_notice, flags_problem};
pub use map_checks::{groups_without_quorum, problems_of, promise_in_force, scraper_missing};
pub use reports::ProblemReports;

/// A report of the leader counts for this long. An election and the next heartbeat take less.
pub(crate) const REPORT_AGE_MAX: Duration = Duration::from_secs(15);
/// A clock offset of at least this is critical. It is the default lookback of queries, which miss the newest samples
/// beyond it.
const OFFSET_CRITICAL: DurationMs = DurationMs::mins(5);
/// Maximum total size of the texts in a message. Protects the leader, which replies to each node every three seconds.
const TEXT_BYTES_MAX: usize = 32 << 10;
/// Maximum number of problems in a message, which bounds problems without texts.
const PROBLEMS_MAX: usize = 256;

/// What a node knows about the problems of its cluster.
pub(crate) struct ClusterProblems {
    registry: ProblemRegistry,
    view: Arc<View>,
    clock: ClusterClock,
}

struct View {
    own: NodeId,
    map: watch::Receiver<Arc<ClusterMap>>,
    /// No other lock is taken while it is held.
    state: Mutex<State>,
}

struct State {
    /// When a leader last responded, or the node started.
    last_response_at: Instant,
    of_others: Vec<ListedProblem>,
    /// The ingesters that are down, but respond to some node.
    reached_ingesters: BTreeSet<NodeId>,
    onsets: Onsets,
    /// Whether the last report of this node had `NarthexRaftLogSlow`.
    has_slow_disk: bool,
}

impl ClusterProblems {
    /// Adds the problems of the cluster to `registry`.
    pub(crate) fn new(
        registry: &ProblemRegistry,
        own: &NodeId,
        map: watch::Receiver<Arc<ClusterMap>>,
        clock: ClusterClock,
    ) -> ClusterProblems {
        let state = State {
            last_response_at: Instant::now(),
            of_others: Vec::new(),
            reached_ingesters: BTreeSet::new(),
            onsets: Onsets::default(),
            has_slow_disk: false,
        };
        let view = Arc::new(View { own: own.clone(), map, state: Mutex::new(state) });
        let listed = view.clone();
        registry.join(own.as_str(), move |now| listed.problems(now));
        let compared = clock.clone();
        registry.add_source(move || compared.offset().map(clock_wrong));
        ClusterProblems { registry: registry.clone(), view, clock }
    }

    /// What this node sends with a heartbeat.
    pub(crate) fn report(&self) -> Vec<v1::Problem> {
        let now = self.clock.wall();
        // Records the start time of new cluster problems, also when no request lists them.
        drop(self.view.problems(now));
        let own = self.registry.own(now);
        self.view.state.lock().has_slow_disk = own.iter().any(|listed| listed.problem.name == ProblemName::RaftLogSlow);
        encode_problems(&own, now)
    }

    /// Only a leader rejects a duplicate node, so that rejection shows that there is one.
    pub(crate) fn on_rejection(&self, status: &tonic::Status) {
        if status.code() == tonic::Code::AlreadyExists {
            self.on_reply(Vec::new(), BTreeSet::new());
        }
    }

    /// Takes the leader's reply to a heartbeat.
    pub(crate) fn on_reply(&self, problems: Vec<v1::Problem>, reached_ingesters: BTreeSet<NodeId>) {
        let mut state = self.view.state.lock();
        state.reached_ingesters = reached_ingesters;
        state.last_response_at = Instant::now();
        let all = decode_problems(problems, self.clock.wall()).into_iter();
        state.of_others = all.filter_map(|listed| listed.without_reporter(self.view.own.as_str())).collect();
    }
}

impl View {
    fn problems(&self, now: TimestampMs) -> Vec<ListedProblem> {
        let map = self.map.borrow().clone();
        let mut state = self.state.lock();
        let is_alone = state.last_response_at.elapsed() > REPORT_AGE_MAX;
        if is_alone {
            state.of_others.clear();
            state.reached_ingesters.clear();
        }
        let checked = map_checks::problems_of(&map, &state.reached_ingesters);
        let leaderless =
            is_alone.then(|| if state.has_slow_disk { no_leader_with_slow_disk() } else { no_leader(&map) });
        let mut list = state.onsets.update(checked.into_iter().chain(leaderless), now);
        list.extend(state.of_others.iter().cloned());
        list
    }
}

fn no_leader(map: &ClusterMap) -> Problem {
    if map.has_only_all_in_one_nodes() {
        let description = "No Raft leader responds to this node. It keeps firing alerts alive, but may store no samples \
                           and raise no new alerts. The problems of other nodes are unknown.";
        let advice = Advice::from(
            "Start the missing nodes, or check their gRPC ports and disks. As a last resort, if only one voter has kept \
             its disk, start the others empty and run ",
        )
        .command("narthex admin recover NODE")
        .then(" with its name. The old disks cannot rejoin afterwards.");
        return Problem::critical(ProblemName::NoLeader, "", description, advice);
    }
    Problem::critical(
        ProblemName::NoLeader,
        "",
        "No Raft leader among the rulers responds to this node. Only scrapes fail over, and this list omits failures of \
         other nodes.",
        "Start a quorum of rulers, and check that nodes can reach their gRPC port.",
    )
}

fn no_leader_with_slow_disk() -> Problem {
    let description = "No Raft leader responds to this node, and its disk is too slow for the Raft log. The problems of \
                       other nodes are unknown.";
    Problem::critical(ProblemName::NoLeader, "", description, "Check the disks of all voters, and what else uses them.")
}

fn clock_wrong(offset: DurationMs) -> Problem {
    let direction = if offset.0 > 0 { "ahead of" } else { "behind" };
    let off = DurationMs(offset.0.saturating_abs().saturating_add(500) / 1000 * 1000);
    let severity = if off >= OFFSET_CRITICAL { Severity::Critical } else { Severity::Warning };
    let description = format!("The clock is {off} {direction} those of the other nodes.");
    Problem {
        severity,
        ..Problem::warning(ProblemName::ClockWrong, "", description, "Start or repair NTP on the node.")
    }
}

/// Encodes the worst problems that fit into a message. The message has ages, not times, because clocks may differ.
pub fn encode_problems(list: &[ListedProblem], now: TimestampMs) -> Vec<v1::Problem> {
    let mut bytes = 0;
    let messages = list.iter().take(PROBLEMS_MAX).map_while(|listed| {
        let Problem { name, severity, subject, description, advice, facts } = listed.problem.clone();
        let name = name.to_string();
        let Facts { group, node, has_fallback, commands } = facts;
        bytes += commands.iter().chain(&node).map(String::len).sum::<usize>();
        let facts = Some(v1::ProblemFacts { group, node, has_fallback, commands });
        let node = listed.node.clone().unwrap_or_default();
        let age_ms = (now - listed.since).0;
        bytes += name.len() + subject.len() + description.len() + advice.len() + node.len();
        let reporters = listed.reporters.clone();
        bytes += reporters.iter().map(String::len).sum::<usize>();
        let severity = severity.as_str().to_owned();
        let message = v1::Problem { name, severity, subject, description, advice, node, age_ms, reporters, facts };
        (bytes <= TEXT_BYTES_MAX).then_some(message)
    });
    messages.collect()
}

/// Decodes problems. Severities that only later binaries know count as warnings.
pub fn decode_problems(messages: Vec<v1::Problem>, now: TimestampMs) -> Vec<ListedProblem> {
    let decode = |v1::Problem { name, severity, subject, description, advice, node, age_ms, reporters, facts }| {
        let severity = Severity::from_name(&severity).unwrap_or(Severity::Warning);
        let name = ProblemName::from_name(&name);
        let v1::ProblemFacts { group, node: facts_node, has_fallback, commands } = facts.unwrap_or_default();
        let facts = Facts { group, node: facts_node, has_fallback, commands };
        ListedProblem {
            problem: Problem { name, severity, subject, description, advice, facts }.clipped(),
            node: NodeId::new(&node).map(|_| node),
            reporters: reporters.into_iter().filter(|node| NodeId::new(node).is_some()).collect(),
            since: (now - DurationMs(age_ms.max(0))).max(TimestampMs(0)),
        }
    };
    messages.into_iter().take(PROBLEMS_MAX).map(decode).collect()
}

/// The data of `/api/v1/status/problems`.
pub fn problems_as_json(list: &[ListedProblem]) -> Value {
    let one = |listed: &ListedProblem| {
        let ListedProblem { problem, node, since, .. } = listed;
        json!({
            "name": problem.name.as_str(),
            "severity": problem.severity.as_str(),
            "subject": problem.subject,
            "node": node,
            "nodes": listed.nodes(),
            "since": model::date::format(*since),
            "description": problem.description,
            "advice": problem.advice,
        })
    };
    list.iter().map(one).collect()
}

#[cfg(test)]
mod tests;
