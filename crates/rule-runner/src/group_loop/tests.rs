//! Which rules of a group run at the same time. `tests/conformance.rs` compares their results with Prometheus.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use model::{DurationMs, Labels, TimestampMs};
use parking_lot::Mutex;
use promql::ast::Expr;
use promql_engine::Value;
use rules::{LoadOptions, RejectedSample, TimeNs, Write, load};
use server::Metrics;

use crate::{Dependencies, Runner, SavedStates, Settings, Storage, StorageError};

/// Answers after a second, and records how many queries were running when each began.
#[derive(Clone, Default)]
struct SlowStorage {
    running: Arc<Mutex<usize>>,
    seen: Arc<Mutex<Vec<(String, usize)>>>,
}

impl Storage for SlowStorage {
    fn query<'a>(
        &'a self,
        _: &'a Expr,
        text: &Arc<str>,
        at: TimestampMs,
        _: Option<DurationMs>,
    ) -> BoxFuture<'a, Result<Value, StorageError>> {
        let text = text.to_string();
        async move {
            *self.running.lock() += 1;
            self.seen.lock().push((text, *self.running.lock()));
            tokio::time::sleep(Duration::from_secs(1)).await;
            *self.running.lock() -= 1;
            Ok(Value::Scalar { at, value: 1.0 })
        }
        .boxed()
    }

    fn write<'a>(&'a self, writes: &'a [Write]) -> BoxFuture<'a, Result<Vec<Vec<RejectedSample>>, StorageError>> {
        futures::future::ready(Ok(vec![Vec::new(); writes.len()])).boxed()
    }

    fn end<'a>(&'a self, _: &'a [Labels], _: TimestampMs) -> BoxFuture<'a, Result<(), StorageError>> {
        futures::future::ready(Ok(())).boxed()
    }
}

/// Evaluates a group once. Returns its queries in order, each with the number of queries that ran when it began.
async fn evaluate(concurrent_rules_max: usize) -> Vec<(String, usize)> {
    let rules = "groups: [{name: g, interval: 1m, rules: [{record: a, expr: x}, {record: b, expr: y}, \
                 {record: c, expr: z}, {record: d, expr: a + b}]}]";
    let groups = load("r.yml", rules, &LoadOptions::default()).unwrap().groups;
    let storage = SlowStorage::default();
    let began = tokio::time::Instant::now();
    let of_rules = Arc::new(storage.clone());
    let dependencies = Dependencies {
        storage: Box::new(move |_| of_rules.clone()),
        send: Box::new(|_, _| {}),
        log: None,
        now: Box::new(move || TimeNs::from(TimestampMs(i64::try_from(began.elapsed().as_millis()).unwrap()))),
        window: Box::new(|| DurationMs::ZERO),
    };
    let settings = Settings { concurrent_rules_max, ..Settings::default() };
    let runner = Runner::new(settings, dependencies, SavedStates::default(), &Metrics::default());
    runner.apply(groups, DurationMs::ZERO).await;
    while storage.seen.lock().len() < 4 {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    runner.stop().await;
    storage.seen.lock().clone()
}

#[tokio::test(start_paused = true)]
async fn independent_rules_run_at_the_same_time_if_that_is_allowed() {
    let queries = |running: [usize; 4]| ["x", "y", "z", "a + b"].map(str::to_owned).into_iter().zip(running);
    assert_eq!(evaluate(0).await, queries([1, 1, 1, 1]).collect::<Vec<_>>());
    assert_eq!(evaluate(1).await, queries([1, 2, 1, 1]).collect::<Vec<_>>());
    assert_eq!(evaluate(9).await, queries([1, 2, 3, 1]).collect::<Vec<_>>());
}
