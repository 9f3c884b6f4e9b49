//! Notifies a tenant that alerts of one of its rule groups are held.
//!
//! The warning belongs to the group, so it keeps its labels when the group moves, and no ruler resolves that of
//! another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use health::{Problem, ProblemName};
use model::{DurationMs, Labels, TenantId};
use rules::{GroupDefinition, TimeNs};
use tracing::warn;

use crate::problems::group_name;
use crate::runner::RunnerShared;

pub(crate) const ANNOUNCE_AFTER: DurationMs = DurationMs::mins(4);
/// The description names at most so many rules, and gives as many reasons.
const EXAMPLES_MAX: usize = 3;

/// An alert that waits for senders.
pub(super) struct HeldAlert {
    /// The tenant whose senders the alert waits for.
    pub(super) tenant: TenantId,
    pub(super) labels: Labels,
    pub(super) reason: String,
    /// When the alert would have changed without the hold.
    pub(super) since: TimeNs,
    /// The time of the survey, if all of the alert's sites have `NarthexSiteOverdue` in it.
    pub(super) overdue_at: Option<TimeNs>,
}

#[derive(Default)]
pub(super) struct HoldAnnouncement(Option<Warning>);

struct Warning {
    /// The problem is listed until this is dropped.
    problem: Arc<Problem>,
    count: usize,
    starts_at: TimeNs,
    sent_at: TimeNs,
}

impl HoldAnnouncement {
    pub(super) fn is_active(&self) -> bool {
        self.0.is_some()
    }

    /// Raises, repeats or resolves the warning after the evaluation at `at`.
    pub(super) fn update(
        &mut self,
        shared: &RunnerShared,
        group: &GroupDefinition,
        mut held: Vec<HeldAlert>,
        at: TimeNs,
    ) {
        self.retain_due(shared, &mut held, at);
        let before = self.0.take();
        if held.is_empty() {
            if let Some(warning) = before {
                warning.send(shared, group, at);
            }
            return;
        }
        let problem = shared.group_problems.list(problem(group, &held));
        let starts_at = before.as_ref().map_or(at, |before| before.starts_at);
        if before.is_none() {
            warn!(description = problem.description, "alerts are held");
        }
        let is_fresh = |sent_at: &TimeNs| *sent_at <= at && !at.is_past(*sent_at, shared.settings.resend_delay);
        let sent_at = before.filter(|before| before.count == held.len()).map(|before| before.sent_at).filter(is_fresh);
        let warning = self.0.insert(Warning { problem, count: held.len(), starts_at, sent_at: sent_at.unwrap_or(at) });
        if sent_at.is_none() {
            warning.send(shared, group, shared.problem_expiry(group));
        }
    }

    fn retain_due(&self, shared: &RunnerShared, held: &mut Vec<HeldAlert>, at: TimeNs) {
        held.retain(|alert| {
            let (is_recovering, recovering_at) = {
                let backlogs = shared.backlogs.lock();
                (backlogs.is_recovering(&alert.tenant, shared.now()), backlogs.recovering_at(&alert.tenant))
            };
            let since = recovering_at.map_or(alert.since, |recovering_at| recovering_at.max(alert.since));
            let is_overdue = alert.overdue_at.is_some_and(|overdue_at| overdue_at.to_ms() >= since.to_ms());
            match &self.0 {
                Some(warning) => {
                    alert.since <= warning.starts_at
                        || alert.overdue_at.is_some()
                        || at.is_past(alert.since, ANNOUNCE_AFTER)
                }
                None => !is_recovering && (is_overdue || at.is_past(since, ANNOUNCE_AFTER)),
            }
        });
    }
}

impl Warning {
    fn send(&self, shared: &RunnerShared, group: &GroupDefinition, ends_at: TimeNs) {
        let count = BTreeMap::from([("count".to_owned(), self.count.to_string())]);
        shared.send_problem(&group.tenant, &self.problem, count, self.starts_at..ends_at);
    }
}

fn problem(group: &GroupDefinition, held: &[HeldAlert]) -> Problem {
    let name = group_name(&group.tenant, &group.name);
    let count = if held.len() == 1 { "1 alert".to_owned() } else { format!("{} alerts", held.len()) };
    let rules = examples(held.iter().filter_map(|alert| alert.labels.get("alertname")), ", ");
    let reasons = examples(held.iter().map(|alert| alert.reason.as_str()), " ");
    let description = format!("Rule group {name} holds {count} ({rules}), because samples are missing. {reasons}");
    let advice = "Check the senders and their network connections. The state of a held alert may be stale.";
    Problem::warning(ProblemName::AlertsHeld, format!("{};{name}", group.file), description, advice)
}

fn examples<'a>(texts: impl Iterator<Item = &'a str>, separator: &str) -> String {
    let distinct = BTreeSet::from_iter(texts);
    let more = (distinct.len() > EXAMPLES_MAX).then_some("…");
    Vec::from_iter(distinct.into_iter().take(EXAMPLES_MAX).chain(more)).join(separator)
}
