//! "The control plane may die".

use super::Violation;
use crate::random::history::{Fault, History, Stream, time_of_day};
use crate::random::schedule::Kind;

/// Only work that begins this long after the fault counts. By then the nodes have noticed that their map is old.
const NOTICED_AFTER_MS: i64 = 16_000;

/// Without a majority of rulers, writes and scrapes continue, query results stay complete, and running rulers still
/// evaluate their rules.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let check = |fault: &Fault| {
        let what = stalled(history, fault)?;
        let at = time_of_day(fault.began_ms);
        Some(Violation::broken(format!("no {what} during {:?} at {at}", fault.kind)))
    };
    history.faults.iter().filter_map(check).collect()
}

/// The work that has not been seen during a fault of the control plane.
pub fn stalled(history: &History, fault: &Fault) -> Option<&'static str> {
    if !matches!(fault.kind, Kind::RulersApart | Kind::RulersDown) {
        return None;
    }
    let is_within = |from_ms: i64, to_ms: i64| from_ms > fault.began_ms + NOTICED_AFTER_MS && to_ms <= fault.ended_ms;
    let reads = || history.reads.iter().filter(|read| is_within(read.sent_ms, read.answered_ms));
    let advances = |stream: Stream| {
        let mut samples = reads().filter(|read| read.stream == stream).flat_map(|read| &read.samples);
        samples.any(|(id, _)| is_within(id.at_ms, id.at_ms))
    };
    if !history.writes.iter().any(|write| write.acknowledged_ms.is_some_and(|at_ms| is_within(write.sent_ms, at_ms))) {
        Some("acknowledged write")
    } else if !reads().any(|read| read.warnings.is_empty()) {
        Some("complete answer")
    } else if !advances(Stream::Scraped) {
        Some("scrape")
    } else if fault.kind == Kind::RulersApart && !advances(Stream::Recorded) {
        Some("evaluation of rules")
    } else {
        None
    }
}
