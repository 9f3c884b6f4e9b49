//! Keeps the [outages](Gap) of the rules of a group up to date during its evaluations.

use model::DurationMs;
use rules::{Outage, TimeNs};

use super::{FAILOVER_MAX, GroupLoop};
use crate::StorageError;
use crate::commits::EvaluationCommit;
use crate::retries::Overcome;

/// A process that wakes up later than this was suspended.
const OVERSLEEP_MAX: DurationMs = DurationMs::secs(10);

impl GroupLoop {
    /// Records an outage if the evaluation after `last` was long overdue when this process started. Then all rulers
    /// were down, and in a power failure the other nodes, too.
    pub(super) fn suspect_outage_since(&self, last: TimeNs) {
        let due = last + self.group.definition().interval + self.evaluation_lag();
        if self.was_unscraped() || self.shared.started_at.is_past(due, FAILOVER_MAX) {
            self.record_stop(last + self.evaluation_lag(), self.shared.now());
        }
    }

    /// Records an outage if a single process wakes up long after `due`: it has scraped nothing meanwhile.
    pub(super) fn woke_up(&self, due: TimeNs) {
        let now = self.shared.now();
        if self.term.is_none() && now.is_past(due, OVERSLEEP_MAX) {
            self.record_stop(due - self.group.definition().interval, now);
        }
    }

    /// Lets alerts and outages continue at `now`, if the clock was ahead.
    pub(super) fn set_back(&mut self, now: TimeNs) {
        let query_offset = self.query_offset(now);
        self.group.set_back(now, query_offset);
        self.keep_firing.set_back(now);
        (0..self.reads.len())
            .filter(|rule| self.group.outage(*rule).is_some())
            .for_each(|rule| self.publish_outage(rule));
    }

    /// Opens an outage if the query or write of a rule has failed for missing data.
    pub(super) fn failed(&mut self, rule: usize, at: TimeNs, error: &StorageError) {
        if error.is_missing_data() {
            self.blind.mark(rule, at, error.to_string());
            let outage =
                Outage::open(at + self.evaluation_lag()).in_query_time(DurationMs::ZERO, self.query_offset(at));
            self.lacks_data(rule, at, outage);
        }
    }

    /// Records the outages that affect the alerts of a rule whose query has succeeded.
    pub(super) async fn find_outages(&mut self, rule: usize, at: TimeNs) {
        if !self.group.has_active_alerts(rule) {
            return;
        }
        let definition = self.group.definition();
        let of_input =
            self.shared.outages.input_outages(definition, &definition.rules[rule], self.shared.query_offset());
        let of_hosts = self.host_outages(rule, at).await;
        for outage in of_input.into_iter().chain(of_hosts).chain(self.overcome_outage(at)) {
            if !outage.is_settled(at) {
                self.lacks_data(rule, at, outage);
            }
        }
    }

    /// Closes the outages that the evaluation at `at` has not met, and stores all changes of outages.
    pub(super) async fn close_outages(&mut self, at: TimeNs) {
        // Earlier rules were decided before the failure.
        if let Some(outage) = self.overcome_outage(at) {
            (0..self.group.definition().rules.len()).for_each(|rule| self.lacks_data(rule, at, outage));
        }
        self.blind.remove_recovered(at);
        let until = self.shared.now() + self.query_offset(at);
        self.group.close_outages(at, until).into_iter().for_each(|rule| self.publish_outage(rule));
        let changes = self.group.take_outage_changes();
        self.store(changes).await;
    }

    /// Commits outages in the middle of a slow evaluation. Otherwise rules of other rulers would miss the series first.
    pub(super) async fn commit_outages(&mut self) {
        let Some(term) = &self.term else { return };
        let at = term.evaluated_at;
        let changes = self.group.take_outage_changes();
        if !changes.is_empty() {
            // The end of the evaluation shows whether another ruler has the group.
            term.commits
                .commit(EvaluationCommit {
                    tenant: self.tenant.clone(),
                    group: term.group,
                    term: term.number,
                    at,
                    before: at,
                    changes,
                })
                .await;
        }
    }

    /// Publishes the outage of a recording rule to the other rules of this process.
    pub(super) fn publish_outage(&self, rule: usize) {
        let definition = self.group.definition();
        if definition.rules[rule].alerting().is_none() {
            self.outages.set(definition.rule_key(rule), self.group.outage(rule));
        }
    }

    /// Records that nothing was scraped or received in this time.
    fn record_stop(&self, since: TimeNs, now: TimeNs) {
        self.shared.outages.add_outage(Outage::closed(since, now).with_lost_scrapes());
        self.shared.record_stop(self.group.definition(), now);
    }

    fn lacks_data(&mut self, rule: usize, at: TimeNs, outage: Outage) {
        self.group.lacks_data(rule, at, outage);
        self.publish_outage(rule);
    }

    /// The outage from a failure that retries of the evaluation at `at` have overcome. If the storage itself has
    /// failed, the outage is also recorded for other groups.
    fn overcome_outage(&self, at: TimeNs) -> Option<Outage> {
        let outage = Outage::closed(at + self.evaluation_lag(), self.shared.now());
        match self.retries.overcome()? {
            Overcome::Outage => self.shared.outages.add_tenant_outage(&self.tenant, outage),
            Overcome::Unexplained => {}
        }
        Some(outage.in_query_time(DurationMs::ZERO, self.query_offset(at)))
    }

    pub(super) fn query_offset(&self, at: TimeNs) -> DurationMs {
        (at.to_ms() - self.group.query_time(at, self.shared.query_offset())).max(DurationMs::ZERO)
    }
}
