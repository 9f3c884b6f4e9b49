//! The leader's record of the problems that nodes report, and of their clocks. It is not replicated: a new leader has
//! it again after one heartbeat of each node.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::NodeId;
use health::{Listed, Onsets, Problem, Severity, sort_and_fold};
use model::{DurationMs, TimestampMs};
use parking_lot::Mutex;
use proto::v1;
use tokio::time::Instant;

use super::{REPORT_AGE_MAX, decode_problems, encode_problems};

/// Its subject is the name of the node.
pub const CLOCK_WRONG: &str = "NarthexClockWrong";

/// Ingesters tolerate a minute.
const OFFSET_WARNING: DurationMs = DurationMs::secs(30);
/// The default lookback of queries. Beyond it, they miss the newest samples.
const OFFSET_CRITICAL: DurationMs = DurationMs::mins(5);
/// How long one list answers all heartbeats. Protects the leader of a large cluster.
const LIST_AGE_MAX: Duration = Duration::from_millis(500);

/// What the nodes have reported with their last heartbeats.
#[derive(Default)]
pub struct ProblemReports(Mutex<Reports>);

#[derive(Default)]
struct Reports {
    /// Only nodes of the cluster map.
    nodes: BTreeMap<NodeId, Report>,
    clocks: Onsets,
    list: Vec<Listed>,
    listed_at: Option<Instant>,
}

struct Report {
    at: Instant,
    problems: Vec<Listed>,
    /// How far the node's clock is ahead of the leader's.
    clock_offset: Option<DurationMs>,
}

impl ProblemReports {
    /// Records the report of a node whose heartbeat counts. Older programs send none.
    pub fn record(&self, node: &NodeId, report: Option<v1::NodeHealth>, now: TimestampMs) {
        let v1::NodeHealth { problems, clock_offset_ms } = report.unwrap_or_default();
        let mut problems = decode_problems(problems, now);
        for listed in &mut problems {
            listed.node = Some(node.as_str().to_owned());
        }
        let report = Report { at: Instant::now(), problems, clock_offset: clock_offset_ms.map(DurationMs) };
        self.0.lock().nodes.insert(node.clone(), report);
    }

    /// The reply to a heartbeat.
    pub fn reply(&self, now: TimestampMs) -> v1::ClusterHealth {
        let mut reports = self.0.lock();
        if reports.listed_at.is_none_or(|at| at.elapsed() >= LIST_AGE_MAX) {
            reports.nodes.retain(|_, report| report.at.elapsed() <= REPORT_AGE_MAX);
            let clocks = wrong_clocks(&reports.nodes);
            let mut list = reports.clocks.update(clocks, now);
            list.extend(reports.nodes.values().flat_map(|report| report.problems.iter().cloned()));
            (reports.list, reports.listed_at) = (sort_and_fold(list), Some(Instant::now()));
        }
        v1::ClusterHealth { problems: encode_problems(&reports.list, now), clock_ms: now.0 }
    }
}

/// Compares each clock with the median, because the leader's may be the wrong one. If half of the clocks differ from
/// the other half, the leader's side wins.
fn wrong_clocks(nodes: &BTreeMap<NodeId, Report>) -> Vec<Problem> {
    let offsets = || nodes.iter().filter_map(|(node, report)| Some((node, report.clock_offset?.0)));
    let mut sorted: Vec<i64> = offsets().map(|(_, offset)| offset).collect();
    sorted.sort_unstable();
    let middle = [sorted.len().saturating_sub(1) / 2, sorted.len() / 2].into_iter().filter_map(|at| sorted.get(at));
    let median = middle.copied().min_by_key(|offset| offset.unsigned_abs()).unwrap_or(0);
    let wrong = |(node, offset): (&NodeId, i64)| {
        let off = DurationMs(offset.saturating_sub(median).saturating_abs().saturating_add(500) / 1000 * 1000);
        let severity = if off >= OFFSET_CRITICAL { Severity::Critical } else { Severity::Warning };
        let direction = if offset > median { "ahead of" } else { "behind" };
        let description = format!("The clock of {node} is {off} {direction} those of the other nodes.");
        let problem = Problem::warning(CLOCK_WRONG, node.as_str(), description, "Start or repair NTP on its machine.");
        (off >= OFFSET_WARNING).then_some(Problem { severity, ..problem })
    };
    offsets().filter_map(wrong).collect()
}
