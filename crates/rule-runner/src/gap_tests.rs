//! No lasting failure of the storage ends an alert of a single process. Time is simulated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use model::{DurationMs, Labels, TimestampMs};
use parking_lot::Mutex;
use process::Process;
use promql::ast::Expr;
use promql_engine::Value;
use rules::{AlertChange, LoadOptions, Notification, RejectedSample, RuleWrite, TimeNs, load};
use tokio::time::{Instant, sleep};

use crate::{Dependencies, Runner, RunnerSettings, SavedStates, Storage, StorageError};

/// What the storage does with a query.
#[derive(Clone)]
enum QueryBehaviour {
    Element,
    Nothing,
    /// Returns an element after this many seconds.
    Slow(u64),
    /// Fails after this many seconds.
    Error(u64, StorageError),
}

/// A storage and an Alertmanager.
struct Outside {
    began: Instant,
    /// By the text of the query. Other queries return an element.
    behaviours: Mutex<BTreeMap<&'static str, QueryBehaviour>>,
    takes_writes: Mutex<bool>,
    /// When the Alertmanager ends each alert, by its name.
    ends: Mutex<BTreeMap<String, TimeNs>>,
    queries: Mutex<BTreeSet<TimestampMs>>,
}

impl Outside {
    fn now(&self) -> TimeNs {
        TimeNs(i64::try_from(self.began.elapsed().as_nanos()).unwrap())
    }

    fn set_behaviour(&self, query: &'static str, response: QueryBehaviour) {
        self.behaviours.lock().insert(query, response);
    }

    fn fires(&self) -> bool {
        self.ends.lock().get("A").is_some_and(|end| *end > self.now())
    }

    /// Fails if the Alertmanager ends the alert within so many seconds.
    async fn keeps_firing(&self, seconds: u64) {
        for second in 0..seconds {
            assert!(self.fires(), "the alert has ended after {second} s");
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn ends_within(&self, seconds: u64) {
        sleep(Duration::from_secs(seconds)).await;
        assert!(!self.fires());
    }
}

impl Storage for Outside {
    fn across(self: Arc<Self>, _: &[model::TenantId]) -> Arc<dyn Storage> {
        self
    }

    fn query<'a>(
        &'a self,
        _: &'a Expr,
        text: &Arc<str>,
        at: TimestampMs,
        _: Option<DurationMs>,
    ) -> BoxFuture<'a, Result<Value, StorageError>> {
        self.queries.lock().insert(at);
        match self.behaviours.lock().get(&**text).cloned().unwrap_or(QueryBehaviour::Element) {
            QueryBehaviour::Element => ready(Ok(Value::Scalar { at, value: 1.0 })).boxed(),
            QueryBehaviour::Nothing => ready(Ok(Value::Vector { at, samples: Vec::new() })).boxed(),
            QueryBehaviour::Slow(seconds) => {
                sleep(Duration::from_secs(seconds)).map(move |()| Ok(Value::Scalar { at, value: 1.0 })).boxed()
            }
            QueryBehaviour::Error(seconds, error) => sleep(Duration::from_secs(seconds)).map(|()| Err(error)).boxed(),
        }
    }

    fn write<'a>(&'a self, writes: &'a [RuleWrite]) -> BoxFuture<'a, Result<Vec<Vec<RejectedSample>>, StorageError>> {
        ready(self.takes_writes.lock().then(|| vec![Vec::new(); writes.len()]).ok_or_else(no_quorum)).boxed()
    }

    fn end<'a>(&'a self, _: &'a [Labels], _: TimestampMs) -> BoxFuture<'a, Result<(), StorageError>> {
        ready(Ok(())).boxed()
    }
}

fn no_quorum() -> StorageError {
    StorageError::Unavailable("no quorum".to_owned())
}

/// Evaluates groups every 15 seconds, until the alert `A` fires.
async fn start(groups: &str) -> (Arc<Outside>, Runner, Process) {
    let outside = Arc::new(Outside {
        began: Instant::now(),
        behaviours: Mutex::default(),
        takes_writes: Mutex::new(true),
        ends: Mutex::default(),
        queries: Mutex::default(),
    });
    let (runner, process) = start_runner(&outside, groups, SavedStates::default()).await;
    sleep(Duration::from_secs(60)).await;
    (outside, runner, process)
}

fn groups_of(groups: &str) -> Vec<rules::GroupDefinition> {
    let options = LoadOptions { interval: DurationMs::secs(15), ..LoadOptions::default() };
    load("r.yml", &format!("groups: [{groups}]"), &options).unwrap().groups
}

async fn start_runner(outside: &Arc<Outside>, groups: &str, saved: SavedStates) -> (Runner, Process) {
    let alertmanager = outside.clone();
    let clock = outside.clone();
    let receive = move |_: &model::TenantId, alerts: Vec<Notification>| {
        let ends = alerts.iter().map(|alert| (alert.labels.get("alertname").unwrap().to_owned(), alert.ends_at));
        alertmanager.ends.lock().extend(ends);
    };
    let storage = outside.clone();
    let dependencies = Dependencies {
        storage: Box::new(move |_| storage.clone()),
        send: Box::new(receive),
        log: None,
        now: Box::new(move || clock.now()),
        window: Box::new(|| DurationMs::ZERO),
        tenants: tenants::Tenants::default(),
    };
    let process = Process::default();
    let runner = Runner::new(RunnerSettings::default(), dependencies, saved, &process);
    runner.apply(groups_of(groups), DurationMs::ZERO).await;
    (runner, process)
}

const ONE_ALERT: &str = "{name: g, rules: [{alert: A, expr: x}]}";

fn problems(process: &Process) -> Vec<String> {
    process.health.own(TimestampMs(0)).into_iter().map(|listed| listed.problem.name.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn an_alert_fires_on_while_data_is_missing_and_until_targets_are_scraped_again() {
    for error in [no_quorum(), StorageError::Aborted("timed out".to_owned())] {
        let (outside, _runner, metrics) = start(ONE_ALERT).await;
        outside.set_behaviour("x", QueryBehaviour::Error(0, error));
        outside.keeps_firing(1200).await;
        assert_eq!(problems(&metrics), ["NarthexRulesLackData"]);
        outside.set_behaviour("x", QueryBehaviour::Nothing);
        outside.keeps_firing(120).await;
        outside.ends_within(45).await;
        assert_eq!(problems(&metrics), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_alert_fires_on_after_the_process_has_stood_still() {
    let (outside, _runner, _) = start(ONE_ALERT).await;
    outside.set_behaviour("x", QueryBehaviour::Nothing);
    tokio::time::advance(Duration::from_secs(40)).await;
    outside.keeps_firing(110).await;
    outside.ends_within(45).await;
}

#[tokio::test(start_paused = true)]
async fn the_alert_of_a_wrong_expression_expires_as_in_prometheus() {
    let (outside, _runner, metrics) = start(ONE_ALERT).await;
    outside.set_behaviour("x", QueryBehaviour::Error(0, StorageError::Failed("duplicate series".to_owned())));
    outside.ends_within(241).await;
    assert_eq!(problems(&metrics), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_alert_fires_on_while_each_rule_of_its_group_waits_for_a_timeout() {
    let others = ["{alert: B, expr: x}"; 10].join(",");
    let (outside, _runner, _) = start(&format!("{{name: g, rules: [{{alert: A, expr: x}}, {others}]}}")).await;
    outside.set_behaviour("x", QueryBehaviour::Error(120, no_quorum()));
    outside.keeps_firing(3600).await;
}

#[tokio::test(start_paused = true)]
async fn a_group_that_fails_slowly_does_not_fall_behind() {
    let (outside, _runner, _) = start(ONE_ALERT).await;
    outside.set_behaviour("x", QueryBehaviour::Error(40, no_quorum()));
    outside.keeps_firing(1200).await;
    let behind = outside.now().to_ms() - *outside.queries.lock().last().unwrap();
    assert!(behind <= DurationMs::secs(40 + 15), "{behind:?}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_group_does_not_skip_to_an_evaluation_that_has_to_wait() {
    let mut evaluated = Vec::new();
    for write_time in [0, 8] {
        let (outside, runner, _) = start(ONE_ALERT).await;
        outside.set_behaviour("x", QueryBehaviour::Slow(16));
        let unwritten = covering::UnwrittenScrapes::default();
        drop(tokio::spawn(unwritten.clone().report_within_process(runner.on_unwritten_report())));
        let before = outside.queries.lock().len();
        for _ in 0..1600 {
            let scrape = unwritten.add(&model::TenantId::anonymous(), outside.now().to_ms());
            drop(tokio::spawn(sleep(Duration::from_secs(write_time)).map(|()| drop(scrape))));
            sleep(Duration::from_secs(1)).await;
        }
        evaluated.push(outside.queries.lock().len() - before);
    }
    assert!(evaluated[0] >= 98 && evaluated[1] >= evaluated[0] - 2, "{evaluated:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rule_that_fails_alone_holds_no_alert_of_another_rule() {
    let (outside, _runner, _) = start("{name: g, rules: [{alert: B, expr: y}, {alert: A, expr: x}]}").await;
    outside.set_behaviour("y", QueryBehaviour::Error(0, no_quorum()));
    outside.keeps_firing(300).await;
    outside.set_behaviour("x", QueryBehaviour::Nothing);
    outside.ends_within(16).await;
}

#[tokio::test(start_paused = true)]
async fn an_alert_fires_on_while_no_samples_are_written() {
    let (outside, _runner, _) = start(ONE_ALERT).await;
    *outside.takes_writes.lock() = false;
    outside.keeps_firing(75).await;
    outside.set_behaviour("x", QueryBehaviour::Nothing);
    outside.keeps_firing(1200).await;
    *outside.takes_writes.lock() = true;
    outside.ends_within(200).await;
}

#[tokio::test(start_paused = true)]
async fn an_alert_outlives_two_evaluations_after_a_long_stop() {
    let (outside, runner, _) = start(ONE_ALERT).await;
    let mut saved = SavedStates { alive_at: Some(outside.now()), ..SavedStates::default() };
    let rule = groups_of(ONE_ALERT)[0].rule_key(0);
    for alert in runner.groups(&model::TenantId::anonymous())[0].rules[0].alerting.clone().unwrap().alerts {
        saved.states.apply(AlertChange { rule, labels: alert.labels.clone(), alert: Some(alert) });
    }
    runner.stop().await;
    sleep(Duration::from_secs(45)).await;
    outside.set_behaviour("x", QueryBehaviour::Nothing);
    let _restarted = start_runner(&outside, ONE_ALERT, saved).await;
    outside.keeps_firing(30).await;
    outside.ends_within(16).await;
}
