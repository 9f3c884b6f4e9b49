//! Compares with the rule manager of Prometheus 3.14. Its recorded behaviour is in `rules/manager.jsonl` of the folder
//! that `NARTHEX_CONFORMANCE` names. Time is simulated, and series are in memory.
#![expect(clippy::unwrap_used, reason = "cases that cannot be read are to fail the test")]

#[path = "../../../crates/rules/tests/conformance/cases.rs"]
mod cases;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use cases::{START, duration, expected_rules, labels, notification_json, rule_json, sample_json, time};
use config::AlertmanagerConfig;
use futures::FutureExt;
use futures::future::BoxFuture;
use harness::conformance::{self, compare, sorted};
use httpclient::UnsupportedOption;
use model::{DurationMs, Labels, SampleValue, TimestampMs};
use notifier::{AlertmanagerClient, AlertmanagerTransport, Notifier, NotifierMetrics, Options};
use process::Process;
use promql::ast::Expr;
use promql_engine::Value as Answer;
use rule_runner::{Dependencies, Runner, RunnerSettings, SavedStates, Storage, StorageError};
use rules::simulation::{EvaluationOutput, Settings as SimulationSettings, Simulation, StoredSample};
use rules::{GroupDefinition, GroupStatus, LoadOptions, Notification, RejectedSample, RuleWrite, TimeNs, load};
use serde_json::{Value, json};
use tokio::time::Instant;

/// Storage, time and Alertmanagers of a case.
struct Fixture {
    began: Instant,
    simulation: Mutex<Simulation>,
    written: Mutex<Vec<StoredSample>>,
    sent: Mutex<Vec<Notification>>,
    posts: Mutex<Vec<String>>,
    /// Durations of slow evaluations, by the offset of the group in its interval and the number of the evaluation,
    /// counted from 1.
    slow: Mutex<HashMap<(i64, usize), Duration>>,
    evaluations: Mutex<HashMap<i64, usize>>,
    /// The state of the groups before their alerts were restored, for cases that compare it.
    before_restoring: Mutex<Vec<Arc<GroupStatus>>>,
    runner: Mutex<Weak<Runner>>,
}

impl Fixture {
    fn now(&self) -> TimeNs {
        TimeNs(START.0 * 1_000_000 + i64::try_from(self.began.elapsed().as_nanos()).unwrap())
    }

    /// The duration of the evaluation that writes at `at`, if it is slow.
    fn slowness(&self, at: TimestampMs) -> Option<Duration> {
        let place = at.0 % 60_000;
        let number = *self.evaluations.lock().unwrap().get(&place)?;
        self.slow.lock().unwrap().get(&(place, number)).copied()
    }

    fn store(&self, labels: &Labels, at: TimestampMs, value: SampleValue) -> Result<(), String> {
        if self.simulation.lock().unwrap().append(labels, at, value.clone())? {
            self.written.lock().unwrap().push(StoredSample { labels: labels.clone(), at, value });
        }
        Ok(())
    }
}

struct InMemory(Arc<Fixture>);

impl Storage for InMemory {
    fn across(self: Arc<Self>, _: &[model::TenantId]) -> Arc<dyn Storage> {
        self
    }

    fn query<'a>(
        &'a self,
        expr: &'a Expr,
        text: &Arc<str>,
        at: TimestampMs,
        lookback: Option<DurationMs>,
    ) -> BoxFuture<'a, Result<Answer, StorageError>> {
        if text.starts_with("ALERTS_FOR_STATE") {
            let groups = self.0.runner.lock().unwrap().upgrade().unwrap().groups(&model::TenantId::anonymous());
            *self.0.before_restoring.lock().unwrap() = groups;
        }
        *self.0.evaluations.lock().unwrap().entry(at.0 % 60_000).or_default() += 1;
        async move {
            let result = {
                let mut simulation = self.0.simulation.lock().unwrap();
                simulation.advance(self.0.now().to_ms());
                simulation.query_back(expr, at, lookback.unwrap_or(DurationMs::mins(5)))
            };
            result.map(|result| result.value).map_err(|e| StorageError::Failed(e.to_string()))
        }
        .boxed()
    }

    fn write<'a>(&'a self, writes: &'a [RuleWrite]) -> BoxFuture<'a, Result<Vec<Vec<RejectedSample>>, StorageError>> {
        async move {
            let mut all = Vec::new();
            for write in writes {
                let mut rejected = Vec::new();
                for (index, sample) in write.samples.iter().enumerate() {
                    if let Err(error) = self.0.store(&sample.labels, write.at, sample.value.clone()) {
                        rejected.push(RejectedSample { sample: Some(index), error });
                    }
                }
                all.push(rejected);
                self.end(&write.ended, write.at).await?;
            }
            if let Some(slow) = self.0.slowness(writes[0].at) {
                tokio::time::sleep(slow).await;
            }
            Ok(all)
        }
        .boxed()
    }

    fn end<'a>(&'a self, series: &'a [Labels], at: TimestampMs) -> BoxFuture<'a, Result<(), StorageError>> {
        let mut done = EvaluationOutput::default();
        self.0.simulation.lock().unwrap().end(series, at, &mut done);
        self.0.written.lock().unwrap().extend(done.written);
        async { Ok(()) }.boxed()
    }
}

struct FakeTransport(Arc<Fixture>);

impl AlertmanagerTransport for FakeTransport {
    fn open(&self, _: &AlertmanagerConfig) -> Result<Arc<dyn AlertmanagerClient>, UnsupportedOption> {
        Ok(Arc::new(FakePost(Arc::clone(&self.0))))
    }
}

struct FakePost(Arc<Fixture>);

impl AlertmanagerClient for FakePost {
    fn post(&self, url: String, _: Option<model::TenantId>, body: Bytes) -> BoxFuture<'_, Result<(), String>> {
        let body: Value = serde_json::from_slice(&body).unwrap();
        // Tokio's clock has a resolution of milliseconds.
        let at = self.0.now().to_secs();
        self.0.posts.lock().unwrap().push(json!([at, url, sorted(body.as_array().unwrap().clone())]).to_string());
        async { Ok(()) }.boxed()
    }
}

/// All groups of the files of a step.
fn definitions(config: &Value, files: &Value) -> Vec<GroupDefinition> {
    let mut options = LoadOptions {
        interval: duration(&config["evaluation_interval"], DurationMs::mins(1)),
        ..LoadOptions::default()
    };
    if config["external_labels"].is_object() {
        options.external_labels = labels(&config["external_labels"]);
    }
    let files = files.as_object().unwrap().iter();
    files.flat_map(|(file, text)| load(file, text.as_str().unwrap(), &options).unwrap().groups).collect()
}

/// A server between two restarts.
struct Running {
    runner: Arc<Runner>,
    process: Process,
}

fn start(
    fixture: &Arc<Fixture>,
    config: &Value,
    notifier: Option<Arc<Notifier>>,
    concurrent_rules_max: usize,
) -> Running {
    let settings = RunnerSettings {
        external_url: "http://prom.example:9090".to_owned(),
        resend_delay: duration(&config["resend_delay"], DurationMs::mins(1)),
        for_outage_tolerance: duration(&config["for_outage_tolerance"], DurationMs::hours(1)),
        for_grace_period: duration(&config["for_grace_period"], DurationMs::mins(10)),
        concurrent_rules_max,
        ..RunnerSettings::default()
    };
    let sending = Arc::clone(fixture);
    let clock = Arc::clone(fixture);
    let storage = Arc::new(InMemory(Arc::clone(fixture)));
    let dependencies = Dependencies {
        storage: Box::new(move |_| storage.clone()),
        send: Box::new(move |_, alerts: Vec<Notification>| {
            sending.sent.lock().unwrap().extend(alerts.iter().cloned());
            if let Some(notifier) = &notifier {
                notifier.send(alerts);
            }
        }),
        log: None,
        now: Box::new(move || clock.now()),
        window: Box::new(|| DurationMs::hours(3)),
        tenants: tenants::Tenants::default(),
    };
    let process = Process::default();
    let runner = Arc::new(Runner::new(settings, dependencies, SavedStates::default(), &process));
    *fixture.runner.lock().unwrap() = Arc::downgrade(&runner);
    Running { runner, process }
}

/// An event in a case.
enum Event<'a> {
    Step(&'a Value),
    /// Compares the rules of a group after an evaluation.
    Look(&'a Value),
}

async fn run(case: &Value, concurrent_rules_max: usize) -> Result<(), String> {
    let config = &case["config"];
    let interval = duration(&config["evaluation_interval"], DurationMs::mins(1));
    let settings = SimulationSettings { subquery_step: interval, ..SimulationSettings::default() };
    let fixture = Arc::new(Fixture {
        began: Instant::now(),
        simulation: Mutex::new(Simulation::new(settings, case["load"].as_str().unwrap(), START).unwrap()),
        written: Mutex::default(),
        sent: Mutex::default(),
        posts: Mutex::default(),
        slow: Mutex::default(),
        evaluations: Mutex::default(),
        before_restoring: Mutex::default(),
        runner: Mutex::default(),
    });
    let notifier = case["alerting"].as_str().map(|text| {
        let transport = Arc::new(FakeTransport(Arc::clone(&fixture)));
        let notifier = Notifier::new(
            Options::default(),
            transport,
            discovery::Dependencies::default(),
            NotifierMetrics::default(),
        );
        let config = config::parse(text, "", &config::Defaults::default(), &|_| None).unwrap();
        notifier.apply(&config.alerting, config.global.external_labels).unwrap();
        Arc::new(notifier)
    });
    let steps = case["timeline"].as_array().unwrap();
    for group in definitions(config, &steps[0]["files"]) {
        for (key, takes) in config["slow"].as_object().into_iter().flatten() {
            let (name, number) = key.rsplit_once(' ').unwrap();
            if name == group.name {
                let first = group.schedule().first(TimeNs::from(START)).at;
                let key = (first.to_ms().0 % 60_000, number.parse().unwrap());
                fixture.slow.lock().unwrap().insert(key, duration(takes, DurationMs::ZERO).to_std());
            }
        }
    }
    let mut events: Vec<(TimeNs, Event<'_>)> =
        steps.iter().map(|step| (time(&step["at"]), Event::Step(step))).collect();
    if config["slow"].is_null() {
        let evals = case["evals"].as_array().unwrap().iter().filter(|eval| eval["group"].is_string());
        events.extend(evals.map(|eval| (time(&eval["at"]) + DurationMs(1), Event::Look(eval))));
    }
    events.sort_by_key(|(at, _)| *at);
    let mut running: Option<Running> = None;
    let mut counters = String::new();
    for (at, event) in events {
        tokio::time::sleep(Duration::from_nanos(u64::try_from(at.since(fixture.now())).unwrap_or(0))).await;
        match event {
            Event::Look(eval) => {
                let mut groups = std::mem::take(&mut *fixture.before_restoring.lock().unwrap());
                groups.extend(running.as_ref().unwrap().runner.groups(&model::TenantId::anonymous()));
                look(&groups, eval)?;
            }
            Event::Step(step) => {
                let what = step["do"].as_str().unwrap();
                if matches!(what, "stop" | "end") {
                    if let Some(running) = running.take() {
                        running.runner.stop().await;
                        counters = running.process.metrics.encode();
                    }
                    continue;
                }
                let server =
                    running.get_or_insert_with(|| start(&fixture, config, notifier.clone(), concurrent_rules_max));
                server.runner.apply(definitions(config, &step["files"]), DurationMs::ZERO).await;
            }
        }
    }
    compare_results(case, &fixture, &counters)
}

/// Compares the rules of a group after an evaluation.
fn look(groups: &[Arc<GroupStatus>], eval: &Value) -> Result<(), String> {
    let is_wanted = |file: &str, name: &str| eval["group"] == name && (eval["file"].is_null() || eval["file"] == file);
    let Some(group) = groups.iter().find(|group| is_wanted(&group.file, &group.name)) else {
        return Err(format!("no group {}", eval["group"]));
    };
    let found = group.rules.iter().map(rule_json).collect();
    compare_sorted(&format!("rules at {}", eval["at"]), found, expected_rules(&eval["rules"]))
}

/// Compares all that was written, sent and counted.
fn compare_results(case: &Value, fixture: &Fixture, page: &str) -> Result<(), String> {
    let evals = case["evals"].as_array().unwrap();
    let all = |key: &str| evals.iter().flat_map(|eval| eval[key].as_array().cloned().unwrap_or_default()).collect();
    let written = fixture.written.lock().unwrap().iter().map(sample_json).collect();
    compare_sorted("samples", written, all("wrote"))?;
    let sent = fixture.sent.lock().unwrap().iter().map(notification_json).collect();
    let mut expected: Vec<Value> = all("sent");
    for alert in &mut expected {
        alert.as_object_mut().unwrap().remove("resolved");
    }
    compare_sorted("notifications", sent, expected)?;
    let posts = fixture.posts.lock().unwrap().iter().map(|post| post.as_str().into()).collect();
    let expected = case["posts"].as_array().into_iter().flatten();
    let expected = expected.map(|post| {
        json!([time(&post["at"]).to_secs(), post["url"], sorted(post["body"].as_array().unwrap().clone())])
            .to_string()
            .into()
    });
    compare_sorted("posts", posts, expected.collect())?;
    let names = BTreeMap::from([
        ("iterations", "prometheus_rule_group_iterations"),
        ("missed", "prometheus_rule_group_iterations_missed"),
        ("evaluations", "prometheus_rule_evaluations"),
        ("failures", "prometheus_rule_evaluation_failures"),
    ]);
    for (group, counters) in case["counters"].as_object().into_iter().flatten() {
        for (counter, count) in counters.as_object().unwrap() {
            let line = format!("{}_total{{rule_group=\"{group}\"}} {count}", names[counter.as_str()]);
            if !page.lines().any(|l| l == line) {
                let prefix = line.split(' ').next().unwrap();
                let found: Vec<&str> = page.lines().filter(|l| l.starts_with(prefix)).collect();
                return Err(format!("expected {line}, found {found:?}"));
            }
        }
    }
    Ok(())
}

/// Compares lists whose order does not matter.
fn compare_sorted(what: &str, found: Vec<Value>, expected: Vec<Value>) -> Result<(), String> {
    compare(what, &sorted(found), &sorted(expected))
}

#[tokio::test(start_paused = true)]
async fn groups_run_reload_and_restart_as_in_prometheus() {
    let Some(cases) = conformance::cases("rules/manager.jsonl") else { return };
    let mut failed = Vec::new();
    for case in &cases {
        for concurrent_rules_max in [0, 4] {
            if let Err(error) = run(case, concurrent_rules_max).await {
                failed.push(format!("{} ({}), {concurrent_rules_max}: {error}", case["id"], case["about"]));
            }
        }
    }
    assert!(failed.is_empty(), "{} of {} cases differ:\n{}", failed.len(), cases.len(), failed.join("\n"));
}
