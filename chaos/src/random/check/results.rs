//! Checks the promise that queries return the same results as in Prometheus.

use super::Violation;
use crate::random::history::{Comparison, Deletion, Difference, History, Refresh, Write, time_of_day};

pub const CACHE_HITS: &str = "narthex_querier_cache_hits_total";
pub const SUMMARY_HITS: &str = "narthex_querier_summary_hits_total";
pub const REMOTE_TASKS: &str = "narthex_querier_fanout_remote_tasks_total";

/// Sums are rounded differently, depending on their order.
const RELATIVE_ERROR_MAX: f64 = 1e-9;

/// Expressions over the samples that went through the faults have the results that Prometheus computes. Tasks, the
/// result cache, summaries, skeletons and Parquet blocks take part, and change no result.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let comparisons = history.end.iter().flat_map(|end| &end.comparisons);
    let check = |one: &Comparison| Some(Violation::broken(format!("{}: {}", one.expression, difference(one)?)));
    let mut violations: Vec<Violation> = comparisons.filter_map(check).collect();
    violations.extend(history.refreshes.iter().filter_map(|refresh| stale(history, refresh)).map(Violation::broken));
    if history.end.is_some() {
        if history.refreshes.iter().all(|refresh| refresh.compared == 0) {
            violations.push(Violation::pending("no answer was compared with a plain one".to_owned()));
        }
        if history.is_recent && !history.refreshes.iter().any(|refresh| refresh.has_skeletons) {
            violations.push(Violation::pending("no answer from skeletons was compared with a plain one".to_owned()));
        }
        if history.is_recent && history.parquet_reads == 0 {
            violations.push(Violation::pending("no store has read a Parquet block".to_owned()));
        }
        let unused = [CACHE_HITS, SUMMARY_HITS, REMOTE_TASKS].into_iter().filter(|name| history.counter(name) == 0.0);
        violations.extend(unused.map(|name| Violation::pending(format!("{name} is 0 on every node"))));
    }
    violations
}

/// Until a write is acknowledged, any result may have its samples or lack them. No other difference is allowed.
pub(super) fn stale(history: &History, refresh: &Refresh) -> Option<String> {
    let is_under_way = |write: &&Write| {
        write.stream == refresh.stream
            && write.sent_ms <= refresh.answered_ms
            && write.acknowledged_ms.is_none_or(|at_ms| at_ms >= refresh.sent_ms)
    };
    let is_settled = |difference: &&Difference| {
        let window = difference.at_ms - refresh.window_ms + 1..=difference.at_ms;
        !history.writes.iter().filter(is_under_way).flat_map(|write| &write.times_ms).any(|t| window.contains(t))
    };
    let Difference { labels, at_ms, plain, found } = refresh.differences.iter().find(is_settled)?;
    let Refresh { querier, expression, sent_ms, .. } = refresh;
    let overlaps = |deletion: &&Deletion| {
        deletion.stream == refresh.stream && deletion.mint <= *at_ms && at_ms - refresh.window_ms < deletion.maxt
    };
    let describe =
        |deletion: &Deletion| format!("; series {} deleted at {}", deletion.series, time_of_day(deletion.sent_ms));
    let deletions: String = history.deletions.iter().filter(overlaps).map(describe).collect();
    Some(format!(
        "{querier}, asked for {expression} at {}: {labels} @{at_ms} is {found:?}, without tasks and cache {plain:?}{deletions}",
        time_of_day(*sent_ms)
    ))
}

fn difference(Comparison { narthex, prometheus, .. }: &Comparison) -> Option<String> {
    if prometheus.is_empty() || !narthex.keys().eq(prometheus.keys()) {
        return Some(format!("series {:?}, in Prometheus {:?}", narthex.keys(), prometheus.keys()));
    }
    narthex.iter().zip(prometheus.values()).find_map(|((labels, ours), theirs)| {
        if ours.len() != theirs.len() {
            return Some(format!("{labels} has {} points, in Prometheus {}", ours.len(), theirs.len()));
        }
        let is_same =
            |a: &(i64, f64), b: &(i64, f64)| a.0 == b.0 && (a.1 - b.1).abs() <= b.1.abs() * RELATIVE_ERROR_MAX;
        let (ours, theirs) = ours.iter().zip(theirs).find(|(ours, theirs)| !is_same(ours, theirs))?;
        Some(format!("{labels} has {ours:?}, in Prometheus {theirs:?}"))
    })
}
