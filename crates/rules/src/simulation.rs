//! Evaluates groups with series in memory at any times, for `narthex tool test rules` and for tests. The storage
//! rejects the same samples as Prometheus' storage.

use std::collections::VecDeque;
use std::sync::Arc;

use model::{DurationMs, Labels, SampleValue, TimestampMs, stale_nan};
use promql::ast::Expr;
use promql::{ParseOptions, parse_expr};
use promql_engine::promqltest::{self, ScriptError, Store};
use promql_engine::{QueryError, QueryParams, QueryResult};
use rule_status::{Notification, TimeNs};
use template::{ExternalUrl, Sample};

use crate::alerting::{TemplateContext, template_samples};
use crate::collisions::duplicate_error;
use crate::expansion::{EVALUATION_STEPS_MAX, RuleResult};
use crate::group::{RejectedSample, RuleGroupState};
use crate::sending::SendSettings;
use crate::state::AlertChange;

/// Settings that a server takes from flags and its configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The URL of the server for users, without a slash at the end.
    pub external_url: String,
    /// Minimum time between two notifications of the same firing alert.
    pub resend_delay: DurationMs,
    /// The query offset of groups that do not specify one.
    pub query_offset: DurationMs,
    /// The step of subqueries that do not specify one: the evaluation interval.
    pub subquery_step: DurationMs,
    /// How long the simulation runs. Later samples of the script are not kept.
    pub duration: DurationMs,
    /// The enabled features of PromQL in templates.
    pub promql: ParseOptions,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            external_url: String::new(),
            resend_delay: DurationMs::mins(1),
            query_offset: DurationMs::ZERO,
            duration: DurationMs(i64::MAX),
            subquery_step: DurationMs::mins(1),
            promql: ParseOptions::STABLE,
        }
    }
}

/// Series in memory up to the current simulated time.
#[derive(Clone, Debug, Default)]
pub struct Simulation {
    pub settings: Settings,
    store: Store,
    /// Later samples, sorted by time.
    coming: VecDeque<StoredSample>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct StoredSample {
    /// Labels of the series.
    pub labels: Labels,
    pub at: TimestampMs,
    pub value: SampleValue,
}

/// The results of an evaluation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EvaluationOutput {
    /// New samples in the storage.
    pub written: Vec<StoredSample>,
    /// Alerts to send.
    pub notifications: Vec<Notification>,
    /// Changes of alerts that a server would store.
    pub changes: Vec<AlertChange>,
}

impl Simulation {
    /// Loads the series of `script`, which must contain only `load` commands. Its times are relative to `start`.
    pub fn new(settings: Settings, script: &str, start: TimestampMs) -> Result<Simulation, ScriptError> {
        let loaded = promqltest::load(script)?;
        let mut coming: Vec<StoredSample> = loaded
            .samples()
            .filter(|(_, at, _)| at.0 <= settings.duration.0)
            .map(|(labels, at, value)| StoredSample { labels: labels.clone(), at: TimestampMs(start.0 + at.0), value })
            .collect();
        coming.sort_by_key(|sample| sample.at);
        Ok(Simulation { settings, store: Store::default(), coming: coming.into() })
    }

    /// Advances the time: adds the samples up to `to`.
    pub fn advance(&mut self, to: TimestampMs) {
        while self.coming.front().is_some_and(|sample| sample.at <= to) {
            let Some(sample) = self.coming.pop_front() else { return };
            // As in a scrape, the sample is rejected if a rule already wrote one.
            drop(self.append(&sample.labels, sample.at, sample.value));
        }
    }

    /// Evaluates an instant query.
    pub fn query(&self, expr: &Expr, at: TimestampMs) -> Result<QueryResult, QueryError> {
        self.query_back(expr, at, DurationMs::mins(5))
    }

    /// Evaluates an instant query with this lookback.
    pub fn query_back(&self, expr: &Expr, at: TimestampMs, lookback: DurationMs) -> Result<QueryResult, QueryError> {
        let params = QueryParams { subquery_step: self.settings.subquery_step, lookback, ..QueryParams::instant(at) };
        self.store.evaluate(expr, params)
    }

    /// Adds a sample. Returns whether it is new, or Prometheus' error.
    pub fn append(&mut self, labels: &Labels, at: TimestampMs, value: SampleValue) -> Result<bool, String> {
        match self.store.newest(labels) {
            Some((newest, _)) if at < newest => return Err("out of order sample".to_owned()),
            Some((newest, existing)) if at == newest => {
                return if existing.means(&value) { Ok(false) } else { Err(duplicate_error(at, &existing, &value)) };
            }
            _ => {}
        }
        self.store.insert(labels.clone(), at, value);
        Ok(true)
    }

    /// Advances the time to `at` and evaluates all rules of the group.
    pub fn evaluate(&mut self, group: &mut RuleGroupState, at: TimeNs) -> EvaluationOutput {
        self.advance(at.to_ms());
        let mut done = EvaluationOutput::default();
        let external_url = self.settings.external_url.clone();
        let mut steps_left = EVALUATION_STEPS_MAX;
        for rule in 0..group.definition().rules.len() {
            self.evaluate_rule(group, rule, at, &mut steps_left, &mut done);
            let sending = SendSettings { resend_delay: self.settings.resend_delay, external_url: &external_url };
            done.notifications.extend(group.notify(rule, at, &sending));
        }
        let ended = group.removed_series().to_vec();
        self.end(&ended, group.query_time(at, self.settings.query_offset), &mut done);
        group.ended();
        done
    }

    fn evaluate_rule(
        &mut self,
        group: &mut RuleGroupState,
        rule: usize,
        at: TimeNs,
        steps_left: &mut usize,
        done: &mut EvaluationOutput,
    ) {
        let requested_at = group.query_time(at, self.settings.query_offset);
        let result = self.query(&group.definition().rules[rule].expr, requested_at);
        let result = result.map(|result| result.value);
        let query = |text: &str| self.query_for_template(text, at.to_ms());
        let external_url = ExternalUrl::new(&self.settings.external_url);
        let outside = TemplateContext { external_url: &external_url, query: &query, on_expanded: &drop };
        let mut result = RuleResult::new(Arc::clone(group.definition()), rule, at, result);
        while !result.is_expanded() {
            result.expand_slice(outside, steps_left);
        }
        let decision = group.decide(result);
        done.changes.extend(decision.changes.iter().cloned());
        let Some(write) = group.apply(decision, self.settings.query_offset) else { return };
        let mut rejected = Vec::new();
        for (index, sample) in write.samples.iter().enumerate() {
            match self.append(&sample.labels, write.at, sample.value.clone()) {
                Ok(false) => {}
                Ok(true) => done.written.push(StoredSample {
                    labels: sample.labels.clone(),
                    at: write.at,
                    value: sample.value.clone(),
                }),
                Err(error) => rejected.push(RejectedSample { sample: Some(index), error }),
            }
        }
        self.end(&write.ended, write.at, done);
        group.written(write, rejected);
    }

    /// Writes staleness markers, except for series that another rule has continued.
    pub fn end(&mut self, series: &[Labels], at: TimestampMs, done: &mut EvaluationOutput) {
        for labels in series {
            let marker = SampleValue::Float(stale_nan());
            if self.append(labels, at, marker.clone()) == Ok(true) {
                done.written.push(StoredSample { labels: labels.clone(), at, value: marker });
            }
        }
    }

    fn query_for_template(&self, text: &str, at: TimestampMs) -> Result<Vec<Sample>, String> {
        let expr = parse_expr(text, &self.settings.promql).map_err(|e| e.to_string())?;
        let result = self.query(&expr, at).map_err(|e| e.to_string())?;
        template_samples(result.value).map_err(|e| e.to_string())
    }
}
