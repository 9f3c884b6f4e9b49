//! Checks the promise that overload is shed.

use super::Violation;
use crate::random::history::{History, time_of_day};

/// Counts the samples that a distributor has rejected.
pub const REJECTED_SAMPLES: &str = "narthex_distributor_rejected_samples_total";

/// No process panics or exits by itself, except a replaced ingester. A request beyond a limit is rejected with its
/// cause, and counted. In the end, rules are still evaluated, which the alert checker verifies.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut texts = history.panics.clone();
    for exit in history.exits.iter().filter(|exit| !exit.was_replaced) {
        texts.push(format!("{} ended at {}: {}", exit.node, time_of_day(exit.at_ms), exit.status));
    }
    // During a fault, any request may get 5xx.
    let responded = || history.excesses.iter().filter(|excess| excess.status < 500);
    for excess in responded().filter(|excess| excess.status < 400 || !excess.message.contains(&excess.cause)) {
        texts.push(format!("{} got {} without {:?}: {}", excess.name, excess.status, excess.cause, excess.message));
    }
    let is_unseen = history.end.is_some() && (responded().next().is_none() || history.counter(REJECTED_SAMPLES) == 0.0);
    let unseen = is_unseen.then(|| format!("no request was refused and counted in {REJECTED_SAMPLES}"));
    texts.into_iter().map(Violation::broken).chain(unseen.map(Violation::pending)).collect()
}
