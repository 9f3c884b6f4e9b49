//! The tenant `platform` loses its grant for `retired`, while alerts of both its sources fire. Time is simulated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use model::{DurationMs, Labels, TenantId, TimestampMs};
use parking_lot::Mutex;
use process::Process;
use promql::ast::Expr;
use promql_engine::{Value, VectorSample};
use rules::{LoadOptions, Notification, RejectedSample, RuleWrite, TimeNs, load};
use tenants::TENANT_LABEL;
use tokio::time::{Instant, sleep};

use crate::{Dependencies, Runner, RunnerSettings, SavedStates, Storage, StorageError};

const RULES: &str = "groups:
- name: global
  source_tenants: [prod, retired]
  rules:
  - {alert: Broken, expr: broken}
  - {alert: Heartbeat, expr: up, annotations: {narthex_hold: no}}
  - {record: recorded, expr: broken}
- name: own
  rules:
  - {alert: Derived, expr: recorded_again}
  - {record: recorded_again, expr: recorded}
  - {alert: Unrelated, expr: recorded_elsewhere}
";
const SOURCE_NOT_GRANTED: &str = "NarthexSourceNotGranted";
const HELD: [&str; 3] = ["Broken prod", "Derived prod", SOURCE_NOT_GRANTED];

/// A storage and an Alertmanager.
struct World {
    began: Instant,
    has_recorded_series: AtomicBool,
    /// When the Alertmanager ends each alert, by its name and source.
    ends: Mutex<BTreeMap<String, TimeNs>>,
}

impl World {
    async fn start(settings: RunnerSettings) -> (Arc<World>, Runner) {
        let world = Arc::new(World { began: Instant::now(), has_recorded_series: true.into(), ends: Mutex::default() });
        let [storage, clock, alertmanager] = [(); 3].map(|()| Arc::clone(&world));
        let receive = move |tenant: &TenantId, alerts: Vec<Notification>| {
            assert_eq!(tenant.as_str(), "platform");
            for Notification { labels, ends_at, .. } in alerts {
                let name = Vec::from_iter(["alertname", TENANT_LABEL].iter().filter_map(|name| labels.get(name)));
                alertmanager.ends.lock().insert(name.join(" "), ends_at);
            }
        };
        let dependencies = Dependencies {
            storage: Box::new(move |_| storage.clone()),
            send: Box::new(receive),
            log: None,
            now: Box::new(move || clock.now()),
            window: Box::new(|| DurationMs::ZERO),
            tenants: tenants::Tenants::default(),
        };
        let settings = RunnerSettings { expands_inline: true, ..settings };
        let runner = Runner::new(settings, dependencies, SavedStates::default(), &Process::default());
        grant(&runner, "prod, retired").await;
        assert_eq!(world.firing_after(60).await.len(), 8);
        grant(&runner, "prod").await;
        // Recorded series outlast the reload by the lookback.
        sleep(Duration::from_secs(1)).await;
        world.has_recorded_series.store(false, Ordering::Relaxed);
        (world, runner)
    }

    fn now(&self) -> TimeNs {
        TimeNs(i64::try_from(self.began.elapsed().as_nanos()).unwrap())
    }

    async fn firing_after(&self, seconds: u64) -> Vec<String> {
        sleep(Duration::from_secs(seconds)).await;
        self.ends.lock().iter().filter(|(_, end)| **end > self.now()).map(|(name, _)| name.clone()).collect()
    }
}

async fn grant(runner: &Runner, sources: &str) {
    let tenants = format!("{{prod: {{}}, retired: {{}}, platform: {{allowed_source_tenants: [{sources}]}}}}");
    let file = config::tenants::parse_tenants(&format!("{{enabled: true, tenants: {tenants}}}"), "").unwrap();
    let tenant = TenantId::new("platform").unwrap();
    let options = LoadOptions { tenant, interval: DurationMs::secs(15), ..LoadOptions::default() };
    let mut groups = load("r.yml", RULES, &options).unwrap().groups;
    groups.iter_mut().for_each(|group| group.apply_tenants(&file));
    rules::propagate_missing_grants(&mut groups);
    runner.apply(groups, DurationMs::ZERO).await;
}

impl Storage for World {
    fn across(self: Arc<Self>, _: &[TenantId]) -> Arc<dyn Storage> {
        self
    }

    fn query<'a>(
        &'a self,
        _: &'a Expr,
        text: &Arc<str>,
        at: TimestampMs,
        _: Option<DurationMs>,
    ) -> BoxFuture<'a, Result<Value, StorageError>> {
        let labels = |source| Labels::from_pairs([(TENANT_LABEL, source)]).unwrap();
        let sample = |source| VectorSample { labels: labels(source), value: 1.0, histogram: None };
        let exists = !text.starts_with("recorded") || self.has_recorded_series.load(Ordering::Relaxed);
        let samples = if exists { vec![sample("prod"), sample("retired")] } else { Vec::new() };
        ready(Ok(Value::Vector { at, samples })).boxed()
    }

    fn write<'a>(&'a self, writes: &'a [RuleWrite]) -> BoxFuture<'a, Result<Vec<Vec<RejectedSample>>, StorageError>> {
        ready(Ok(vec![Vec::new(); writes.len()])).boxed()
    }

    fn end<'a>(&'a self, _: &'a [Labels], _: TimestampMs) -> BoxFuture<'a, Result<(), StorageError>> {
        ready(Ok(())).boxed()
    }
}

#[tokio::test(start_paused = true)]
async fn the_owner_is_notified_at_once_and_the_alerts_of_other_sources_fire_for_an_hour() {
    let (world, _runner) = World::start(RunnerSettings::default()).await;
    assert!(world.firing_after(16).await.contains(&SOURCE_NOT_GRANTED.to_owned()));
    assert_eq!(world.firing_after(284).await, HELD);
    for _ in 0..329 {
        assert_eq!(world.firing_after(10).await, HELD);
    }
    assert_eq!(world.firing_after(300).await, [SOURCE_NOT_GRANTED]);
}

#[tokio::test(start_paused = true)]
async fn no_held_alert_resolves_when_the_grant_returns() {
    let (world, runner) = World::start(RunnerSettings::default()).await;
    assert_eq!(world.firing_after(600).await, HELD);
    grant(&runner, "prod, retired").await;
    // Each recording rule needs an evaluation.
    let firing = world.firing_after(29).await;
    assert!(HELD.iter().all(|name| firing.iter().any(|one| one == name)), "{firing:?}");
    world.has_recorded_series.store(true, Ordering::Relaxed);
    let firing = world.firing_after(300).await;
    assert!(firing.len() == 8 && !firing.contains(&SOURCE_NOT_GRANTED.to_owned()), "{firing:?}");
}

#[tokio::test(start_paused = true)]
async fn without_holds_the_owner_is_still_notified() {
    let (world, _runner) = World::start(RunnerSettings { holds_alerts: false, ..RunnerSettings::default() }).await;
    assert_eq!(world.firing_after(300).await, [SOURCE_NOT_GRANTED]);
}
