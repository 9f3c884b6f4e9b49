//! One checker for each promise of `docs/concepts/guarantees.md`. Each is a pure function of the history.
//!
//! No checker measures how quick the cluster is. What must happen sooner or later is reported as
//! [pending](Violation::is_pending), and the run waits for it.

pub mod alerts;
mod bucket;
pub mod control_plane;
mod deletions;
mod links;
pub mod overload;
mod pair;
pub mod results;
mod samples;
pub mod sending;
pub mod status;
pub mod tenants;

use super::history::History;

pub type Checker = fn(&History) -> Vec<Violation>;

pub const CHECKERS: [(&str, Checker); 12] = [
    ("durable", samples::check_durable),
    ("complete", samples::check_complete),
    ("same answers", results::check),
    ("one alert", alerts::check),
    ("control plane", control_plane::check),
    ("your data", bucket::check),
    ("deleted", deletions::check),
    ("sent on", sending::check),
    ("overload", overload::check),
    ("status", status::check),
    ("tenants", tenants::check),
    ("pair", pair::check),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub text: String,
    /// Whether it may go away if the cluster gets more time.
    pub is_pending: bool,
}

impl Violation {
    fn broken(text: String) -> Violation {
        Violation { text, is_pending: false }
    }

    fn pending(text: String) -> Violation {
        Violation { text, is_pending: true }
    }
}

/// The violations of all promises, each with the name of its promise.
pub fn all(history: &History) -> Vec<(&'static str, Violation)> {
    CHECKERS.iter().flat_map(|(name, check)| check(history).into_iter().map(|violation| (*name, violation))).collect()
}

/// `3 samples WHAT, first …`, or `None` without samples.
fn count<T: std::fmt::Display>(what: &str, mut samples: impl Iterator<Item = T>) -> Option<String> {
    let first = samples.next()?;
    Some(format!("{} samples {what}, first {first}", samples.count() + 1))
}

#[cfg(test)]
mod tests;
