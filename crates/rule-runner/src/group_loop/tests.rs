//! Which rules run at the same time, and what they may take. `tests/conformance.rs` compares with Prometheus.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use model::{DurationMs, Labels, TenantId, TimestampMs};
use parking_lot::Mutex;
use process::Process;
use promql::ast::Expr;
use promql_engine::Value;
use role_api::ReadScope;
use rules::{GroupDefinition, LoadOptions, RejectedSample, RuleHealth, RuleWrite, TimeNs, load};
use tenants::{TenantConfig, TenantLimits, Tenants, TenantsFile};

use crate::{Dependencies, Runner, RunnerSettings, SavedStates, Storage, StorageError};

/// Responds after a second, and records how many queries were running when each began.
#[derive(Clone, Default)]
struct SlowStorage {
    running: Arc<Mutex<usize>>,
    seen: Arc<Mutex<Vec<(String, usize)>>>,
    /// For each query, whether it would share the barriers of an earlier one.
    shares: Arc<Mutex<Vec<bool>>>,
    panics_once: Arc<AtomicBool>,
}

impl Storage for SlowStorage {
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
        let text = text.to_string();
        async move {
            assert!(!self.panics_once.swap(false, Ordering::Relaxed), "injected");
            let mark = |scope: Arc<ReadScope>| std::mem::replace(&mut scope.barriers.lock().has_revision, true);
            self.shares.lock().push(ReadScope::current().is_some_and(mark));
            *self.running.lock() += 1;
            self.seen.lock().push((text, *self.running.lock()));
            tokio::time::sleep(Duration::from_secs(1)).await;
            *self.running.lock() -= 1;
            Ok(Value::Scalar { at, value: 1.0 })
        }
        .boxed()
    }

    fn write<'a>(&'a self, writes: &'a [RuleWrite]) -> BoxFuture<'a, Result<Vec<Vec<RejectedSample>>, StorageError>> {
        futures::future::ready(Ok(vec![Vec::new(); writes.len()])).boxed()
    }

    fn end<'a>(&'a self, _: &'a [Labels], _: TimestampMs) -> BoxFuture<'a, Result<(), StorageError>> {
        futures::future::ready(Ok(())).boxed()
    }
}

fn runner(storage: &SlowStorage, settings: RunnerSettings, tenants: &Tenants) -> Runner {
    let began = tokio::time::Instant::now();
    let of_rules = Arc::new(storage.clone());
    let dependencies = Dependencies {
        storage: Box::new(move |_| of_rules.clone()),
        send: Box::new(|_, _| {}),
        log: None,
        now: Box::new(move || TimeNs::from(TimestampMs(i64::try_from(began.elapsed().as_millis()).unwrap()))),
        window: Box::new(|| DurationMs::ZERO),
        tenants: tenants.clone(),
    };
    Runner::new(settings, dependencies, SavedStates::default(), &Process::default())
}

/// Evaluates a group once. Returns its queries in order, each with the number of queries that ran when it began.
async fn evaluate(concurrent_rules_max: usize) -> Vec<(String, usize)> {
    let rules = "groups: [{name: g, interval: 1m, rules: [{record: a, expr: x}, {record: b, expr: y}, \
                 {record: c, expr: z}, {record: d, expr: a + b}]}]";
    let groups = load("r.yml", rules, &LoadOptions::default()).unwrap().groups;
    let storage = SlowStorage::default();
    let runner =
        runner(&storage, RunnerSettings { concurrent_rules_max, ..RunnerSettings::default() }, &Tenants::default());
    runner.apply(groups, DurationMs::ZERO).await;
    while storage.seen.lock().len() < 4 {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    runner.stop().await;
    assert_eq!(*storage.shares.lock(), [false, true, true, false], "the last rule reads what the group has written");
    storage.seen.lock().clone()
}

#[tokio::test(start_paused = true)]
async fn independent_rules_run_at_the_same_time_if_that_is_allowed() {
    let queries = |running: [usize; 4]| ["x", "y", "z", "a + b"].map(str::to_owned).into_iter().zip(running);
    assert_eq!(evaluate(0).await, queries([1, 1, 1, 1]).collect::<Vec<_>>());
    assert_eq!(evaluate(1).await, queries([1, 2, 1, 1]).collect::<Vec<_>>());
    assert_eq!(evaluate(9).await, queries([1, 2, 3, 1]).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_group_evaluates_all_its_rules_again_after_a_panic_within_an_evaluation() {
    let storage = SlowStorage { panics_once: Arc::new(true.into()), ..SlowStorage::default() };
    let runner = runner(&storage, RunnerSettings::default(), &Tenants::default());
    let rules = "groups: [{name: g, interval: 1m, rules: [{record: a, expr: x}, {record: b, expr: y}]}]";
    runner.apply(load("r.yml", rules, &LoadOptions::default()).unwrap().groups, DurationMs::ZERO).await;
    tokio::time::sleep(Duration::from_secs(125)).await;
    runner.stop().await;
    assert!(!storage.panics_once.load(Ordering::Relaxed));
    assert!(storage.seen.lock().starts_with(&[("x".to_owned(), 1), ("y".to_owned(), 1)]), "{:?}", storage.seen);
}

fn group_of(tenant: &TenantId, text: &str) -> GroupDefinition {
    rules::load_group("n", text, &LoadOptions { tenant: tenant.clone(), ..LoadOptions::default() }).unwrap().0
}

/// The test has one thread, which a template would block.
#[tokio::test]
async fn slow_templates_block_no_thread_of_tokio_and_no_other_tenant() {
    let [slow, other] = ["slow", "other"].map(|name| TenantId::new(name).unwrap());
    let group = |tenant, name: usize, annotations: usize| {
        let annotations = (0..annotations).map(|n| format!("a{n}: '{{{{ range 500000 }}}}{{{{ end }}}}'"));
        let rule = format!("{{alert: A, expr: x, annotations: {{{}}}}}", Vec::from_iter(annotations).join(","));
        group_of(tenant, &format!("{{name: g{name}, interval: 1s, rules: [{rule}]}}"))
    };
    let mut groups = Vec::from_iter((0..300).map(|name| group(&slow, name, 100)));
    groups.push(group(&other, 0, 2));
    let tenants = Tenants::new(TenantsFile { enabled: true, ..TenantsFile::default() });
    let runner = runner(&SlowStorage::default(), RunnerSettings::default(), &tenants);
    runner.apply(groups, DurationMs::ZERO).await;
    while runner.groups(&other)[0].rules[0].health != RuleHealth::Good {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(runner.groups(&slow).iter().all(|group| group.timing.is_none()), "none of them has finished");
}

#[tokio::test(start_paused = true)]
async fn rules_use_up_the_rate_of_senders_and_fail_only_if_they_exceed_it_alone() {
    let tenant = TenantId::anonymous();
    let limits = TenantLimits { max_samples_per_second: Some(1), ..TenantLimits::default() };
    let listed = [(tenant.clone(), TenantConfig { limits, ..TenantConfig::default() })].into();
    let tenants = Tenants::new(TenantsFile { enabled: true, tenants: listed, ..TenantsFile::default() });
    let runner = runner(&SlowStorage::default(), RunnerSettings::default(), &tenants);
    let group = |name| group_of(&tenant, &format!("{{name: g{name}, interval: 2s, rules: [{{record: r, expr: x}}]}}"));
    let errors = || Vec::from_iter(runner.groups(&tenant).iter().filter_map(|group| group.rules[0].last_error.clone()));
    runner.apply((0..20).map(group).collect(), DurationMs::ZERO).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(errors()[0].contains("max_samples_per_second of 1"));
    assert!(tenants.rates().check(&tenant, 0.5).is_err());

    tenants.rates().take(&tenant, 1_000_000, 1.0);
    runner.apply(vec![group(0)], DurationMs::ZERO).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(errors(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_rules_of_a_failing_group_have_its_reason_and_run_no_query() {
    let storage = SlowStorage::default();
    let runner = runner(&storage, RunnerSettings::default(), &Tenants::default());
    let text = "{name: g, rules: [{alert: A, expr: 'f(', labels: {a: b}}]}";
    let group = rules::load_failing_group("n", text, &LoadOptions::default(), "why".to_owned()).unwrap();
    runner.apply(vec![group], DurationMs::ZERO).await;
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(runner.groups(&TenantId::anonymous())[0].rules[0].last_error.as_deref(), Some("why"));
    assert!(storage.seen.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn rules_and_their_alerts_return_to_the_present_when_a_clock_that_was_ahead_is_corrected() {
    let began = tokio::time::Instant::now();
    let ahead = DurationMs::hours(240);
    let now = move || {
        let right = TimeNs::from(TimestampMs(i64::try_from(began.elapsed().as_millis()).unwrap()));
        if began.elapsed() < Duration::from_secs(600) { right + ahead } else { right }
    };
    let sent = Arc::new(Mutex::new(Vec::<TimeNs>::new()));
    let ends = Arc::clone(&sent);
    let storage = Arc::new(SlowStorage::default());
    let dependencies = Dependencies {
        storage: Box::new(move |_| storage.clone()),
        send: Box::new(move |_, alerts| ends.lock().extend(alerts.iter().map(|alert| alert.ends_at))),
        log: None,
        now: Box::new(now),
        window: Box::new(|| DurationMs::ZERO),
        tenants: Tenants::default(),
    };
    let runner = Runner::new(RunnerSettings::default(), dependencies, SavedStates::default(), &Process::default());
    let group = group_of(&TenantId::anonymous(), "{name: g, interval: 10s, rules: [{alert: A, expr: x, for: 5m}]}");
    runner.apply(vec![group], DurationMs::ZERO).await;
    tokio::time::sleep(Duration::from_secs(640)).await;
    let ends_at = *sent.lock().last().unwrap();
    assert!(now() < ends_at && ends_at < now() + DurationMs::mins(5), "{ends_at:?}");
}
