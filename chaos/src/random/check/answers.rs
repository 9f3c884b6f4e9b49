//! "The same answers".

use super::Violation;
use crate::random::history::{Comparison, History};

/// Sums are rounded differently, depending on their order.
const RELATIVE_ERROR_MAX: f64 = 1e-9;

/// Expressions over the samples that went through the faults have the results that Prometheus computes.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let comparisons = history.end.iter().flat_map(|end| &end.comparisons);
    let check = |one: &Comparison| Some(Violation::broken(format!("{}: {}", one.expression, difference(one)?)));
    comparisons.filter_map(check).collect()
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
