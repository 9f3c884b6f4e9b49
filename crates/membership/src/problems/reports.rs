//! The leader's record of the problems that nodes report. It is not replicated: a new leader has it again after one
//! heartbeat of each node.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{ClusterMap, NodeId};
use health::{ListedProblem, Onsets, sort_and_fold};
use model::TimestampMs;
use parking_lot::Mutex;
use proto::v1;
use tokio::time::Instant;

use super::work::{self, WorkReports};
use super::{REPORT_AGE_MAX, decode_problems, encode_problems, flags};

/// How long one cached list serves all heartbeats. Protects the leader of a large cluster.
const LIST_AGE_MAX: Duration = Duration::from_millis(500);

/// What the nodes have reported with their last heartbeats.
#[derive(Default)]
pub struct ProblemReports(Mutex<Reports>);

#[derive(Default)]
struct Reports {
    /// Only nodes of the cluster map, each with the time of its report.
    nodes: BTreeMap<NodeId, (Instant, Vec<ListedProblem>)>,
    /// The flags of the nodes in `nodes`.
    flags: BTreeMap<NodeId, v1::GivenFlags>,
    work: WorkReports,
    onsets: Onsets,
    list: Vec<ListedProblem>,
    listed_at: Option<Instant>,
}

impl ProblemReports {
    /// Records the problems of a node whose heartbeat counts.
    pub fn record(&self, node: &NodeId, problems: Vec<v1::Problem>, now: TimestampMs) {
        let mut problems = decode_problems(problems, now);
        for listed in &mut problems {
            listed.node = Some(node.as_str().to_owned());
            listed.reporters.clear();
        }
        self.0.lock().nodes.insert(node.clone(), (Instant::now(), problems));
    }

    /// Records the flags of a node whose heartbeat counts.
    pub fn record_flags(&self, node: &NodeId, flags: Option<v1::GivenFlags>) {
        let mut reports = self.0.lock();
        match flags {
            Some(flags) => reports.flags.insert(node.clone(), flags),
            None => reports.flags.remove(node),
        };
    }

    /// Records the loaded files and scraped targets of a node whose heartbeat counts.
    pub fn record_work(&self, node: &NodeId, work: Option<v1::Work>) {
        let nodes = &mut self.0.lock().work.nodes;
        match work {
            Some(work) => nodes.insert(node.clone(), work::clipped(work)),
            None => nodes.remove(node),
        };
    }

    /// What rulers and all-in-one nodes have reported about their work.
    pub fn summaries(&self, map: &ClusterMap) -> Vec<v1::NodeSummary> {
        self.0.lock().work.summaries(map)
    }

    /// The problems for the reply to a heartbeat.
    pub fn reply(&self, map: &ClusterMap, now: TimestampMs) -> Vec<v1::Problem> {
        let reports = &mut *self.0.lock();
        // This ruler has not led for a while, and does not know whether its problems have lasted.
        if reports.listed_at.is_some_and(|at| at.elapsed() > REPORT_AGE_MAX) {
            reports.onsets = Onsets::default();
            reports.work.shortfalls.clear();
        }
        if reports.listed_at.is_none_or(|at| at.elapsed() >= LIST_AGE_MAX) {
            reports.nodes.retain(|_, (at, _)| at.elapsed() <= REPORT_AGE_MAX);
            reports.flags.retain(|node, _| reports.nodes.contains_key(node));
            reports.work.nodes.retain(|node, _| reports.nodes.contains_key(node));
            let mut found = reports.work.problems(map, now);
            found.extend(flags::cluster_problem(map, &reports.flags));
            let mut list = reports.onsets.update(found, now);
            work::raise_lasting(&mut list, now);
            list.extend(reports.nodes.values().flat_map(|(_, problems)| problems.iter().cloned()));
            (reports.list, reports.listed_at) = (sort_and_fold(list), Some(Instant::now()));
        }
        encode_problems(&reports.list, now)
    }
}
