//! No failure of the storage ends an alert. Time is simulated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use model::{DurationMs, Labels, TimestampMs};
use parking_lot::Mutex;
use process::Process;
use promql::ast::Expr;
use promql_engine::Value;
use rules::{LoadOptions, Notification, Outage, RejectedSample, RuleWrite, TimeNs, load};
use tokio::time::{Instant, sleep};

use crate::{Dependencies, Runner, RunnerSettings, SavedStates, Storage, StorageError};

/// What the storage does with a query.
#[derive(Clone)]
enum QueryBehaviour {
    Element,
    Nothing,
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
    last_query_at: Mutex<TimestampMs>,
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
        *self.last_query_at.lock() = at;
        match self.behaviours.lock().get(&**text).cloned().unwrap_or(QueryBehaviour::Element) {
            QueryBehaviour::Element => ready(Ok(Value::Scalar { at, value: 1.0 })).boxed(),
            QueryBehaviour::Nothing => ready(Ok(Value::Vector { at, samples: Vec::new() })).boxed(),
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
        last_query_at: Mutex::default(),
    });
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
    let runner = Runner::new(RunnerSettings::default(), dependencies, SavedStates::default(), &process);
    let options = LoadOptions { interval: DurationMs::secs(15), ..LoadOptions::default() };
    runner.apply(load("r.yml", &format!("groups: [{groups}]"), &options).unwrap().groups, DurationMs::ZERO).await;
    sleep(Duration::from_secs(60)).await;
    (outside, runner, process)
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
    let behind = outside.now().to_ms() - *outside.last_query_at.lock();
    assert!(behind <= DurationMs::secs(40 + 15), "{behind:?}");
}

#[tokio::test(start_paused = true)]
async fn an_alert_fires_on_while_a_recording_rule_that_it_depends_on_fails() {
    let groups = "{name: f, rules: [{record: first, expr: x}]}, \
                  {name: g, rules: [{record: second, expr: first + second}, {alert: A, expr: second}]}";
    let (outside, _runner, _) = start(groups).await;
    outside.set_behaviour("x", QueryBehaviour::Error(0, no_quorum()));
    outside.keeps_firing(60).await;
    outside.set_behaviour("second", QueryBehaviour::Nothing);
    outside.keeps_firing(1200).await;
    outside.set_behaviour("x", QueryBehaviour::Element);
    outside.ends_within(200).await;
}

#[tokio::test(start_paused = true)]
async fn an_alert_fires_on_while_no_samples_are_written_or_scraped() {
    for lacks_scrapers in [false, true] {
        let (outside, runner, _) = start(ONE_ALERT).await;
        let fail = |fails: bool| match lacks_scrapers {
            true if fails => runner.outages().add_outage(Outage::open(outside.now())),
            true => {
                runner.outages().set_failed_groups(&cluster::ClusterMap::default(), &[], outside.now(), outside.now())
            }
            false => *outside.takes_writes.lock() = !fails,
        };
        fail(true);
        outside.keeps_firing(60).await;
        outside.set_behaviour("x", QueryBehaviour::Nothing);
        outside.keeps_firing(1200).await;
        fail(false);
        outside.ends_within(200).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_fails_after_its_group_was_stopped_holds_no_alerts() {
    for is_stopped in [false, true] {
        let (outside, runner, _) = start("{name: g, rules: [{alert: A, expr: x}, {alert: B, expr: slow}]}").await;
        let tenant = model::TenantId::anonymous();
        let backlogs = &runner.shared.senders.backlogs;
        // Only tenants with senders have outages.
        backlogs.lock().record_stop(&tenant, TimeNs(0));
        outside.set_behaviour("slow", QueryBehaviour::Error(2, StorageError::Failed("late".to_owned())));
        let previous = *outside.last_query_at.lock();
        while *outside.last_query_at.lock() == previous {
            sleep(Duration::from_millis(100)).await;
        }
        *outside.takes_writes.lock() = false;
        if is_stopped {
            runner.stop().await;
        }
        sleep(Duration::from_secs(5)).await;
        assert_eq!(backlogs.lock().is_recovering(&tenant, outside.now()), !is_stopped);
    }
}
