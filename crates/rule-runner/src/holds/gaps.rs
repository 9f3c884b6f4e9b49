//! Gaps: times in which samples are known to be missing. A gap holds the alerts that were active before its end.
//!
//! Only the end of a gap matters. While a gap lasts, its cause records it again and again.

use std::collections::{BTreeMap, HashMap};

use model::{DurationMs, Labels, TenantId};
use parking_lot::Mutex;
use rules::{Alert, AlertChange, AlertState, AlertStates, Alerts, GroupDefinition, RuleGroupState, RuleKey, TimeNs};

use crate::runner::RunnerShared;

/// A gap holds alerts this long after its end: two scrapes at the default interval, which `rate` needs.
pub(super) const SETTLING_TIME: DurationMs = DurationMs::mins(2);
/// Evaluations that fail for missing data for this long are a gap of their rule.
const FAILING_MAX: DurationMs = DurationMs::mins(1);

/// The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GapCause {
    NothingRan = 0,
    NoScraper = 1,
    UncoveredScrapers = 2,
    ScrapesDropped = 3,
    ScrapesUnwritten = 4,
    EvaluationsFailed = 5,
}

impl GapCause {
    const ALL: [GapCause; 6] = {
        use GapCause::*;
        [NothingRan, NoScraper, UncoveredScrapers, ScrapesDropped, ScrapesUnwritten, EvaluationsFailed]
    };

    pub(super) fn describe(self) -> &'static str {
        match self {
            GapCause::NothingRan => "Samples are missing, because Narthex was not running.",
            GapCause::NoScraper => "Samples are missing, because no scraper was running.",
            GapCause::UncoveredScrapers => "Samples are missing, because scrapers failed without a Raft quorum.",
            GapCause::ScrapesDropped => "Samples are missing, because a scraper has dropped scrapes.",
            GapCause::ScrapesUnwritten => {
                "Samples are missing, because scrapes could not be written for over a minute."
            }
            GapCause::EvaluationsFailed => "The rule has failed for missing data for over a minute.",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum GapScope {
    AllGroups,
    /// What a ruler learns without a leader concerns only the groups that it has kept since. If it has lost them, it was
    /// the one that was cut off.
    KeptGroups,
}

/// The end of the last gap of each cause.
#[derive(Clone, Debug, Default)]
pub(super) struct Gaps(BTreeMap<GapCause, TimeNs>);

impl Gaps {
    /// The cause of a gap that holds the alert in the evaluation at `at`.
    pub(super) fn holding(&self, alert: &Alert, at: TimeNs, query_offset: DurationMs) -> Option<GapCause> {
        let holds = |(cause, end): &(&GapCause, &TimeNs)| {
            // These scrapes arrive later, and may show that the condition of a pending alert has ended.
            let holds_state = alert.state == AlertState::Firing || **cause != GapCause::ScrapesUnwritten;
            holds_state && alert.active_at - query_offset <= **end && !(at - query_offset).is_past(**end, SETTLING_TIME)
        };
        self.0.iter().find(holds).map(|(cause, _)| *cause)
    }

    fn record(&mut self, cause: GapCause, end: TimeNs) {
        let last = self.0.entry(cause).or_insert(end);
        *last = end.max(*last);
    }

    /// A clock that has jumped ahead looks like a gap, which must not last until that time comes.
    fn set_back(&mut self, now: TimeNs) {
        self.0.values_mut().for_each(|end| *end = now.min(*end));
    }
}

/// The gaps that this process knows of, by tenant. `None` stands for all tenants. No other lock is taken with its lock.
#[derive(Default)]
pub(crate) struct GapLog(Mutex<HashMap<(GapScope, Option<TenantId>), Gaps>>);

impl GapLog {
    /// Records that samples of a tenant, or of all, are missing until `now`.
    pub(crate) fn record(&self, scope: GapScope, tenant: Option<&TenantId>, cause: GapCause, now: TimeNs) {
        self.0.lock().entry((scope, tenant.cloned())).or_default().record(cause, now);
    }

    pub(crate) fn set_back(&self, now: TimeNs) {
        self.0.lock().values_mut().for_each(|gaps| gaps.set_back(now));
    }
}

/// The gaps of the rules with active alerts in a group. They are stored, so that a restart or another ruler keeps them.
#[derive(Default)]
pub(crate) struct GroupGaps {
    by_rule: HashMap<RuleKey, Gaps>,
    stored: Alerts,
    /// The rules that fail for missing data, with the start of their first failed evaluation.
    failing_since: HashMap<RuleKey, TimeNs>,
    /// When this process took the group.
    owned_since: TimeNs,
}

impl GroupGaps {
    /// A gap is stored as an alert whose labels name its rule and cause, and which became active at the gap's end.
    pub(crate) fn restore(group: &GroupDefinition, states: &AlertStates, now: TimeNs) -> GroupGaps {
        let stored = states.for_rule(group.gaps_key()).cloned().unwrap_or_default();
        let mut by_rule = HashMap::<RuleKey, Gaps>::new();
        for alert in stored.values() {
            let number = |name| alert.labels.get(name)?.parse::<u128>().ok();
            let cause = GapCause::ALL.into_iter().find(|cause| number("cause") == Some(*cause as u128));
            if let Some((rule, cause)) = number("rule").zip(cause) {
                by_rule.entry(RuleKey(rule)).or_default().record(cause, alert.active_at);
            }
        }
        GroupGaps { by_rule, stored, failing_since: HashMap::new(), owned_since: now }
    }

    /// Records that a rule has failed for missing data, in an evaluation that has run from `began` until `now`.
    pub(crate) fn record_failure(&mut self, rule: RuleKey, began: TimeNs, now: TimeNs) {
        if now.is_past(*self.failing_since.entry(rule).or_insert(began), FAILING_MAX) {
            self.by_rule.entry(rule).or_default().record(GapCause::EvaluationsFailed, now);
        }
    }

    pub(crate) fn has_gap(&self, rule: RuleKey) -> bool {
        self.by_rule.contains_key(&rule)
    }

    pub(crate) fn set_back(&mut self, now: TimeNs) {
        self.by_rule.values_mut().for_each(|gaps| gaps.set_back(now));
    }

    /// Adds the gaps of the tenants that a rule reads, and returns all that still matter in the evaluation at `at`.
    pub(super) fn update(&mut self, shared: &RunnerShared, group: &RuleGroupState, rule: usize, at: TimeNs) -> Gaps {
        if !group.has_active_alerts(rule) {
            return Gaps::default();
        }
        let definition = group.definition();
        let key = definition.rule_key(rule);
        let mut gaps = self.by_rule.remove(&key).unwrap_or_default();
        // The gap of a rule that has failed lasts until it is evaluated again.
        if let Some((since, end)) = self.failing_since.get(&key).zip(gaps.0.get_mut(&GapCause::EvaluationsFailed))
            && end.is_past(*since, FAILING_MAX)
        {
            *end = shared.now();
        }
        let tenants = shared.recorders().input_tenants(definition, &definition.rules[rule]);
        let query_time = at - shared.query_offset_of(definition);
        let log = shared.gaps.0.lock();
        for tenant in tenants.into_iter().map(Some).chain([None]) {
            let in_scope = |scope| log.get(&(scope, tenant.clone())).into_iter().flat_map(|gaps| &gaps.0);
            let of_kept = in_scope(GapScope::KeptGroups).filter(|(_, end)| **end > self.owned_since);
            in_scope(GapScope::AllGroups).chain(of_kept).for_each(|(cause, end)| gaps.record(*cause, *end));
        }
        gaps.0.retain(|_, end| !query_time.is_past(*end, SETTLING_TIME));
        if !gaps.0.is_empty() {
            self.by_rule.insert(key, gaps.clone());
        }
        gaps
    }

    pub(super) fn take_changes(
        &mut self,
        shared: &RunnerShared,
        group: &RuleGroupState,
        at: TimeNs,
    ) -> Vec<AlertChange> {
        let definition = group.definition();
        let mut current = Alerts::new();
        let mut by_rule = HashMap::new();
        let mut failing_since = HashMap::new();
        for rule in (0..definition.rules.len()).filter(|rule| group.has_active_alerts(*rule)) {
            let key = definition.rule_key(rule);
            let gaps = self.update(shared, group, rule, at);
            for (cause, end) in gaps.0 {
                let cause = (cause as u8).to_string();
                let rule = key.0.to_string();
                let labels = Labels::from_pairs([("cause", &*cause), ("rule", &*rule)]).expect("the names differ");
                current.insert(
                    labels.clone(),
                    Alert { state: AlertState::Inactive, ..Alert::new(labels, BTreeMap::new(), 0.0, end) },
                );
            }
            by_rule.extend(self.by_rule.remove_entry(&key));
            failing_since.extend(self.failing_since.remove_entry(&key).filter(|_| group.lacks_data(rule, at)));
        }
        self.by_rule = by_rule;
        self.failing_since = failing_since;
        let stored = std::mem::replace(&mut self.stored, current);
        if stored.is_empty() && self.stored.is_empty() {
            Vec::new()
        } else {
            AlertChange::between(definition.gaps_key(), &stored, &self.stored)
        }
    }
}
