//! Holds: reasons why single alerts do not change, although the result of their query says so.

use std::fmt::Debug;
use std::sync::Arc;

use model::Labels;
use promql::ast::Expr;
use rule_status::{Alert, AlertState, TimeNs};

/// What the caller knows about samples that may still be on their way. Reasons are whole sentences.
pub trait Holds: Debug + Send + Sync {
    /// Why a firing alert does not resolve. `missed_at` is the first evaluation without its element.
    fn keeps_firing(&self, alert: &Labels, missed_at: TimeNs) -> Option<Arc<str>>;

    /// Why no alert of this expression begins to fire.
    fn keeps_pending(&self, expr: &Expr) -> Option<Arc<str>>;
}

/// Reverts the change of an alert from `old` to `new` at the time `at`, if the alert is held.
pub(crate) fn apply(holds: &dyn Holds, expr: &Expr, old: Option<&Alert>, new: &mut Alert, at: TimeNs) {
    match (old.filter(|old| old.state == AlertState::Firing), new.state) {
        (Some(old), AlertState::Inactive) => {
            // This field is stored, so another ruler waits for the same samples.
            let missed_at = old.keep_firing_since.unwrap_or(at);
            if let Some(reason) = holds.keeps_firing(&old.labels, missed_at) {
                *new = Alert { keep_firing_since: Some(missed_at), held_because: Some(reason), ..old.clone() };
            }
        }
        (None, AlertState::Firing) => {
            if let Some(reason) = holds.keeps_pending(expr) {
                new.state = AlertState::Pending;
                new.fired_at = None;
                new.held_because = Some(reason);
            }
        }
        (Some(_), AlertState::Pending | AlertState::Firing) | (None, AlertState::Inactive | AlertState::Pending) => {}
    }
}
