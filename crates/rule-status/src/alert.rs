//! An alert, and the transitions between its states. Source: `AlertingRule.Eval` of `rules/alerting.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{DurationMs, Labels};

use crate::delivery::DeliverySlot;
use crate::time::TimeNs;

/// How long a resolved alert is kept and sent again, because notifications may be lost.
const RESOLVED_RETENTION: DurationMs = DurationMs::mins(15);

#[derive(Clone, Debug, PartialEq)]
pub struct Alert {
    /// The labels that identify the alert within its rule: those of the element and of the rule, and `alertname`.
    pub labels: Labels,
    /// Expanded at the last evaluation that returned the element. Values can be empty.
    pub annotations: Arc<BTreeMap<String, String>>,
    /// The value at that evaluation, or 0 if it was a histogram.
    pub value: f64,
    pub state: AlertState,
    /// Time of the first evaluation that returned the element.
    pub active_at: TimeNs,
    /// When the alert started to fire.
    pub fired_at: Option<TimeNs>,
    /// When the element disappeared, while `keep_firing_for` or a hold keeps the alert active.
    pub keep_firing_since: Option<TimeNs>,
    /// When the alert resolved.
    pub resolved_at: Option<TimeNs>,
    /// When the alert was last sent. It is not stored, so a restarted process sends the alert again.
    pub last_sent_at: Option<TimeNs>,
    /// The result of the last notification. The notifier sets it. It is not stored.
    pub delivery: DeliverySlot,
    /// Why the last evaluation has left the state as it was, against the result of its query. Not stored.
    pub held_because: Option<Arc<str>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AlertState {
    /// The alert has resolved, and its resolution is still being sent.
    Inactive,
    /// The element exists, but for less time than `for`.
    Pending,
    Firing,
}

impl AlertState {
    /// The value in the API and in the label `alertstate`.
    pub fn as_str(self) -> &'static str {
        match self {
            AlertState::Inactive => "inactive",
            AlertState::Pending => "pending",
            AlertState::Firing => "firing",
        }
    }
}

/// An alert in the form in which the notifier sends it.
#[derive(Clone, Debug, PartialEq)]
pub struct Notification {
    pub labels: Labels,
    pub annotations: Arc<BTreeMap<String, String>>,
    /// When the alert started to fire.
    pub starts_at: TimeNs,
    /// When the alert resolved. For a firing alert, the time at which it expires if it is not sent again.
    pub ends_at: TimeNs,
    /// A link to the expression of the rule.
    pub generator_url: Arc<str>,
    /// The delivery slot of the alert.
    pub delivery: DeliverySlot,
}

/// `for` (`for_duration`) and `keep_firing_for` of the rule.
#[derive(Clone, Copy, Debug)]
pub struct AlertDelays {
    pub for_duration: DurationMs,
    pub keep_firing_for: DurationMs,
}

impl Alert {
    /// Creates the alert for a new element.
    pub fn new(labels: Labels, annotations: BTreeMap<String, String>, value: f64, at: TimeNs) -> Alert {
        Alert {
            labels,
            annotations: Arc::new(annotations),
            value,
            state: AlertState::Pending,
            active_at: at,
            fired_at: None,
            keep_firing_since: None,
            resolved_at: None,
            last_sent_at: None,
            delivery: DeliverySlot::default(),
            held_because: None,
        }
    }

    /// Whether the alert is pending or firing.
    pub fn is_active(&self) -> bool {
        self.state != AlertState::Inactive
    }

    /// The alert after an evaluation that returned its element. `seen` has the new value and annotations.
    pub fn seen(&self, seen: Alert, delays: AlertDelays, at: TimeNs) -> Alert {
        // A resolved alert starts again.
        let begun = if self.is_active() {
            Alert { value: seen.value, annotations: seen.annotations, keep_firing_since: None, ..self.clone() }
        } else {
            seen
        };
        begun.held(delays, at)
    }

    /// The alert after an evaluation that did not return its element. `None` if the alert can be deleted.
    pub fn unseen(&self, delays: AlertDelays, at: TimeNs) -> Option<Alert> {
        match self.state {
            AlertState::Pending => None,
            AlertState::Firing => {
                let since = self.keep_firing_since.unwrap_or(at);
                if delays.keep_firing_for > DurationMs::ZERO && !at.is_past(since, delays.keep_firing_for) {
                    return Some(Alert { keep_firing_since: Some(since), ..self.clone() }.held(delays, at));
                }
                Some(Alert { state: AlertState::Inactive, resolved_at: Some(at), ..self.clone() })
            }
            AlertState::Inactive => {
                let is_kept = self.resolved_at.is_some_and(|end| at <= end + RESOLVED_RETENTION);
                is_kept.then(|| self.clone())
            }
        }
    }

    /// Sets the state to pending or firing, depending on how long the alert has been active. After a reload with a
    /// longer `for`, a firing alert can become pending.
    pub fn held(self, delays: AlertDelays, at: TimeNs) -> Alert {
        match (self.state, at.is_past(self.active_at, delays.for_duration)) {
            (AlertState::Pending, true) => Alert { state: AlertState::Firing, fired_at: Some(at), ..self },
            (AlertState::Firing, false) => Alert { state: AlertState::Pending, ..self },
            _ => self,
        }
    }

    /// Whether to send the alert: when it starts to fire, when it resolves, and again whenever more than `resend_delay`
    /// has passed.
    pub fn needs_sending(&self, at: TimeNs, resend_delay: DurationMs) -> bool {
        if self.state == AlertState::Pending {
            return false;
        }
        self.last_sent_at.is_none_or(|sent| self.resolved_at.is_some_and(|end| end > sent) || sent + resend_delay < at)
    }

    /// Whether both alerts have the same stored state. Values and annotations do not count, because every evaluation
    /// expands them again.
    pub fn stands_like(&self, other: &Alert) -> bool {
        let standing = |a: &Alert| (a.state, a.active_at, a.fired_at, a.keep_firing_since, a.resolved_at);
        standing(self) == standing(other)
    }
}
