//! Runs the rules of a group once: queries, changes of alerts, the commit, and notifications.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use evaluator::Trace;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use limits::shortened;
use model::{DurationMs, Matcher};
use promql_engine::Value;
use role_api::{ReadScope, ReadScopeKind};
use rules::{EVALUATION_STEPS_MAX, EvaluationTiming, GroupDefinition, RuleDefinition, RuleResult, RuleWrite, TimeNs};
use tokio::time::Instant;
use tracing::{info, warn};

use super::{CONFIRM_AFTER, Evaluation, GroupLoop, Scope};
use crate::StorageError;
use crate::problems::named;
use crate::term::Superseded;

/// The result of a rule's query.
pub(super) struct RuleQueryResult {
    pub(super) rule: usize,
    pub(super) result: Result<Value, StorageError>,
    pub(super) trace: Trace,
    pub(super) started_at: TimeNs,
    /// Duration of the query.
    pub(super) seconds: f64,
}

impl GroupLoop {
    pub(super) async fn evaluate(&mut self, evaluation: &Evaluation) -> Result<(), Superseded> {
        if evaluation.scope >= Scope::AllRules {
            let began = self.shared.now();
            self.holds.read_senders(&self.group, evaluation.at).await;
            self.add_delay(began);
        }
        ReadScope::run(ReadScopeKind::OfRuleGroup, self.evaluate_rules(evaluation)).await?;
        if evaluation.scope == Scope::Everything {
            self.grant_alert.update(&self.shared, self.group.definition(), evaluation.at);
            let status = Arc::clone(&self.status.lock());
            self.holds.announce(&self.group, &status, evaluation.at).await;
        }
        Ok(())
    }

    /// Records that the query or write of a rule has failed.
    pub(super) fn record_failure(&mut self, rule: usize, evaluation: &Evaluation, error: &StorageError) {
        if error.is_missing_data() {
            self.blind.mark(rule, evaluation.at, error.to_string());
            self.group.record_missing_data(rule, evaluation.at);
            let key = self.group.definition().rule_key(rule);
            let now = self.shared.now();
            self.holds.gaps.record_failure(key, now - evaluation.wait.failing_for(), now);
        }
    }

    async fn evaluate_rules(&mut self, evaluation: &Evaluation) -> Result<(), Superseded> {
        let Evaluation { at, scope, wait } = evaluation;
        let started_at = self.shared.now();
        let started = Instant::now();
        let definition = Arc::clone(self.group.definition());
        let has_alerts = *scope >= Scope::AllRules;
        self.template_steps_left = EVALUATION_STEPS_MAX;
        let mut of_rules = 0.0;
        for mut batch in self.joined_batches() {
            batch.retain(|rule| has_alerts || definition.rules[*rule].alerting().is_none());
            of_rules += self.evaluate_batch(&batch, evaluation).await;
        }
        self.shared_reads.clear();
        let queries_took = started.elapsed();
        // Queries that hang while this ruler is cut off end when another one evaluates the group.
        if queries_took > CONFIRM_AFTER.to_std() {
            self.confirm(*at).await?;
        }
        let confirmed = Instant::now();
        self.write(evaluation).await;
        self.end_removed(*at).await;
        self.blind.remove_recovered(*at);
        let gap_changes = self.holds.take_changes(&self.group, *at);
        self.store(gap_changes).await;
        self.has_given_up = wait.has_given_up();
        if self.has_given_up {
            self.delay = DurationMs::ZERO;
        } else if wait.delay().is_some() {
            self.add_delay(started_at);
        } else if let Some(term) = self.term.as_mut().filter(|_| has_alerts) {
            // Leave out the wait for the leader, which only a ruler that is cut off has.
            term.uncommitted.extend(term.grid.record(queries_took + confirmed.elapsed(), definition.interval));
        }
        let committed = self.commit_to_cluster(evaluation).await;
        if *scope == Scope::Everything {
            self.keep_firing.sent(*at);
        }
        let timing = EvaluationTiming { started: started_at.to_ms(), seconds: started.elapsed().as_secs_f64() };
        self.group.took(timing);
        self.metrics.group_duration.observe(timing.seconds);
        self.metrics.last_duration.set(timing.seconds);
        self.metrics.last_rule_duration_sum.set(of_rules);
        self.metrics.last_evaluation.set(DurationMs(timing.started.0).as_secs_f64());
        self.metrics.last_samples.set(i64::try_from(self.group.series_count()).unwrap_or(i64::MAX));
        self.publish();
        self.shared.diagnosis_budget.earn(of_rules);
        if *scope == Scope::Everything {
            self.diagnoses.end_evaluation();
        }
        committed
    }

    /// Commits an evaluation in a cluster, and sends its alerts afterwards. If this ruler fails before the commit, the
    /// next owner repeats the whole evaluation.
    async fn commit_to_cluster(&mut self, evaluation: &Evaluation) -> Result<(), Superseded> {
        let Some(term) = &mut self.term else { return Ok(()) };
        // If this ruler stops before the storage responds, the next owner repeats the evaluation.
        let is_broken_off = self.has_given_up && *self.stop.borrow();
        let began = self.shared.now();
        let outcome = term.commit((!is_broken_off).then_some(evaluation.at)).await;
        self.record_commit(outcome, began).inspect_err(|Superseded| {
            let GroupDefinition { file, name, .. } = &**self.group.definition();
            info!(tenant = named(&self.tenant), file, group = name, "another ruler evaluates this rule group");
        })?;
        if evaluation.scope == Scope::Everything {
            (0..self.group.definition().rules.len()).for_each(|rule| self.notify(rule, evaluation.at));
        }
        Ok(())
    }

    fn notify(&mut self, rule: usize, at: TimeNs) {
        let late = self.shared.now().to_ms() - at.to_ms();
        self.shared.notify(&self.tenant, |sending| {
            let mut notifications = self.group.notify(rule, at, sending);
            let definition = self.group.definition();
            let is_blind = || {
                self.group.lacks_data(rule, at)
                    || self.holds.gaps.has_gap(definition.rule_key(rule))
                    || definition.lacks_grant()
            };
            if self.shared.is_alone.load(Ordering::Relaxed) && is_blind() {
                notifications.retain(|n| n.starts_at >= at || n.ends_at <= at);
            }
            // After a late evaluation, firing alerts must not arrive expired.
            if late > sending.period(self.group.definition().interval) {
                notifications.iter_mut().filter(|n| n.ends_at > at).for_each(|n| n.ends_at = n.ends_at + late);
            }
            notifications
        });
    }

    /// Evaluates the rules of a batch. Returns the sum of their durations in seconds.
    async fn evaluate_batch(&mut self, batch: &[usize], evaluation: &Evaluation) -> f64 {
        let is_read = |write: &RuleWrite| batch.iter().any(|rule| self.reads[*rule].contains(&write.rule()));
        if batch.iter().any(|rule| self.has_queries(*rule)) || self.unwritten.iter().any(is_read) {
            self.write(evaluation).await;
        }
        if self.are_small(batch) {
            return self.evaluate_small(batch, evaluation).await;
        }
        let mut of_rules = 0.0;
        let mut waiting = batch.iter().copied().peekable();
        let mut running = FuturesOrdered::new();
        loop {
            while waiting.peek().is_some() {
                // One query of each group always runs.
                let permit = match running.is_empty() {
                    true => None,
                    false => match Arc::clone(&self.shared.concurrent_rules).try_acquire_owned() {
                        Ok(permit) => Some(permit),
                        Err(_) => break,
                    },
                };
                let Some(rule) = waiting.next() else { break };
                let query = self.query(rule, evaluation);
                running.push_back(async move {
                    let responded = query.await;
                    drop(permit);
                    responded
                });
            }
            let Some(responded) = running.next().await else { return of_rules };
            self.record_size(&responded);
            of_rules += self.process_result(responded, evaluation).await;
        }
    }

    /// Whether templates of a rule contain queries. They may read the series of all earlier rules.
    fn has_queries(&self, rule: usize) -> bool {
        let definition = &self.group.definition().rules[rule];
        definition.alerting().is_some_and(|alerting| alerting.has_queries(&definition.labels))
    }

    /// Runs the query of a rule.
    pub(super) fn query(&self, rule: usize, evaluation: &Evaluation) -> impl Future<Output = RuleQueryResult> + use<> {
        let shared = Arc::clone(&self.shared);
        let definition = Arc::clone(self.group.definition());
        let reads = Arc::clone(&self.shared_reads);
        let requested_at = self.group.query_time(evaluation.at, shared.query_offset());
        let wait = Arc::clone(&evaluation.wait);
        let storage = Arc::clone(&self.input);
        async move {
            let started_at = shared.now();
            let started = Instant::now();
            let trace = Trace::default();
            if let Some(failure) = &definition.failure {
                return RuleQueryResult {
                    rule,
                    result: Err(StorageError::Failed(failure.clone())),
                    trace,
                    started_at,
                    seconds: 0.0,
                };
            }
            let RuleDefinition { name, expr, query, .. } = &definition.rules[rule];
            let forget_reads = || {
                reads.clear();
                ReadScope::renew();
            };
            let attempt = || storage.query_shared(expr, query, requested_at, &reads, &trace);
            let result = wait.query(&definition.rules[rule], forget_reads, attempt).await;
            if let Err(error) = &result {
                warn!(
                    tenant = named(&definition.tenant),
                    file = definition.file,
                    group = definition.name,
                    rule = name,
                    error = &*shortened(&error.to_string()),
                    "evaluating a rule failed"
                );
            }
            RuleQueryResult { rule, result, trace, started_at, seconds: started.elapsed().as_secs_f64() }
        }
    }

    /// Processes the result of a rule's query. Returns the duration of the rule's evaluation in seconds.
    pub(super) async fn process_result(&mut self, responded: RuleQueryResult, evaluation: &Evaluation) -> f64 {
        let RuleQueryResult { rule, result, trace, started_at, seconds } = responded;
        let started = Instant::now();
        self.metrics.evaluations.inc();
        let has_queries = self.has_queries(rule);
        if has_queries {
            self.write(evaluation).await;
        }
        match &result {
            Ok(value) => self.record_selectors(rule, evaluation.at, value, &trace),
            Err(error) => {
                self.diagnoses.record(rule, None, Vec::new());
                self.record_failure(rule, evaluation, error);
            }
        }
        self.act_on(rule, evaluation, result, has_queries).await;
        let timing =
            EvaluationTiming { started: started_at.to_ms(), seconds: seconds + started.elapsed().as_secs_f64() };
        self.group.rule_took(rule, timing);
        self.metrics.rule_duration.observe(timing.seconds);
        timing.seconds
    }

    fn record_selectors(&mut self, rule: usize, at: TimeNs, value: &Value, trace: &Trace) {
        let slices = trace.slices();
        let has_series = |matchers: &[Matcher]| {
            let reads = slices.iter().flat_map(|slice| &slice.tasks).filter(|read| read.matchers == matchers);
            reads.map(|read| read.has_matched).max()
        };
        self.group.rule_read(rule, at, has_series);
        if !matches!(value, Value::Vector { samples, .. } if samples.is_empty()) {
            return self.diagnoses.record(rule, None, Vec::new());
        }
        let selectors = self.group.definition().rules[rule].expr.selectors();
        let matched = selectors.iter().map(|selector| has_series(&selector.matchers) != Some(false)).collect();
        self.diagnoses.record(rule, Some(self.group.query_time(at, self.shared.query_offset())), matched);
    }

    /// Processes the result of a query: stores changes of alerts, adds samples to the pending writes, and sends alerts.
    /// In a cluster, alerts are sent at the end of the evaluation.
    async fn act_on(
        &mut self,
        rule: usize,
        evaluation: &Evaluation,
        result: Result<Value, StorageError>,
        has_queries: bool,
    ) {
        let at = evaluation.at;
        let holds = self.holds.for_rule(&self.group, rule, at);
        let result = RuleResult::new(Arc::clone(self.group.definition()), rule, at, result).with_holds(holds);
        let result = result.within(&self.shared.alerts_budget.for_tenant(&self.tenant), &self.group);
        let decision = self.decide(result, at, has_queries).await;
        let has_changes = !decision.changes.is_empty();
        self.store(decision.changes.clone()).await;
        let written = self.group.apply(decision, self.shared.query_offset());
        if written.is_none() {
            self.metrics.failures.inc();
        }
        if self.term.is_none() {
            self.notify(rule, at);
            // If a later rule hangs, the alerts of the status are sent again.
            if has_changes {
                Arc::make_mut(&mut *self.status.lock()).rules[rule] = self.group.rule_status(rule);
            }
        }
        if let Some(written) = written {
            self.queue_write(written, evaluation).await;
        }
    }
}
