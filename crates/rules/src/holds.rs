//! Holds: an alert does not change, although the result of its query says so. The caller decides which alerts are held.

use std::fmt::Debug;
use std::sync::Arc;

use rule_status::{Alert, AlertState, TimeNs};

/// The holds of one rule in one evaluation.
pub trait Holds: Debug + Send + Sync {
    /// Why the alert must not change, in whole sentences.
    fn cause(&self, alert: &Alert, transition: Transition) -> Option<Arc<str>>;
}

/// A change of an alert that can be held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    Fire,
    /// A firing alert resolves, or a pending one is deleted. `missed_at` is the first evaluation without its element.
    End {
        missed_at: TimeNs,
    },
}

/// The alert after the evaluation at `at`, which would change it from `old` to `new`. `None` if it does not exist.
pub(crate) fn unless_held(
    holds: Option<&dyn Holds>,
    old: Option<&Alert>,
    new: Option<Alert>,
    at: TimeNs,
) -> Option<Alert> {
    let new = new.map(|new| Alert { held_because: None, ..new });
    let Some(holds) = holds else { return new };
    match (old.filter(|old| old.is_active()), new) {
        (Some(old), new) if new.as_ref().is_none_or(|new| !new.is_active()) => {
            // This field is stored, so a restart or another ruler does not extend the hold.
            let missed_at = old.keep_firing_since.unwrap_or(at);
            let Some(cause) = holds.cause(old, Transition::End { missed_at }) else { return new };
            Some(Alert { keep_firing_since: Some(missed_at), held_because: Some(cause), ..old.clone() })
        }
        (old, Some(new)) if new.state == AlertState::Firing && old.is_none_or(|old| old.state != new.state) => {
            let Some(cause) = holds.cause(&new, Transition::Fire) else { return Some(new) };
            Some(Alert { state: AlertState::Pending, fired_at: None, held_because: Some(cause), ..new })
        }
        (_, new) => new,
    }
}
