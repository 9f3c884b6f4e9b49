//! Queries with shared reads have the same results, and the store is read less often.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chunkenc::XorEncoder;
use model::{Labels, SeriesId, TenantId, TimestampMs};
use process::ComputePool;
use promql::{ParseOptions, parse_expr};
use promql_engine::{QueryParams, Value};
use storage::{Chunk, ChunkEncoding, Series};

use super::*;
use crate::{Evaluator, Limits};

/// A store with the series `x{n="0"}` to `x{n="<count-1>"}`, all with the value 1, which counts selections.
struct CountingStore {
    count: usize,
    selections: AtomicUsize,
    /// Whether the next selection fails at its end.
    fails: AtomicBool,
    missing: Missing,
}

impl CountingStore {
    fn with_series(count: usize) -> Arc<CountingStore> {
        let selections = AtomicUsize::new(0);
        let fails = AtomicBool::new(false);
        let missing = Missing::new();
        missing.add_permanent("node a".to_owned());
        Arc::new(CountingStore { count, selections, fails, missing })
    }

    fn selections(&self) -> usize {
        self.selections.swap(0, Ordering::Relaxed)
    }
}

impl Queryable for CountingStore {
    fn select(&self, _: SelectRequest) -> Selection {
        self.selections.fetch_add(1, Ordering::Relaxed);
        let mut encoder = XorEncoder::new();
        encoder.append(1000, 1.0);
        let at = TimestampMs(1000);
        let data = Bytes::copy_from_slice(encoder.bytes());
        let chunk = Chunk { encoding: ChunkEncoding::Xor, mint: at, maxt: at, data };
        let series = |n: usize| {
            let labels = Labels::from_pairs([("__name__", "x"), ("n", &*n.to_string())]).unwrap();
            let id = SeriesId::compute(&TenantId::anonymous(), &labels, &mut Vec::new());
            Series { id, labels, chunks: vec![chunk.clone()] }
        };
        let mut all: Vec<Series> = (0..self.count).map(series).collect();
        all.sort_by_key(|series| series.id);
        let mut batches: Vec<_> = all.chunks(1000).map(|batch| Ok(batch.to_vec())).collect();
        if self.fails.swap(false, Ordering::Relaxed) {
            batches.push(Err(SelectError::TooManySeries { limit: 1 }));
        }
        Selection::new(stream::iter(batches).boxed(), self.missing.clone())
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        unreachable!("queries do not read names")
    }

    fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        unreachable!("queries do not read values")
    }
}

fn x() -> Vec<Matcher> {
    vec![Matcher::equal("__name__", "x")]
}

/// Evaluates a query. Returns the sum of its values and what is missing.
async fn evaluate(evaluator: &Evaluator, text: &str) -> Result<(f64, Vec<String>), String> {
    let expr = parse_expr(text, &ParseOptions::STABLE).unwrap();
    let params = QueryParams::instant(TimestampMs(2000));
    let evaluated = evaluator.evaluate(&TenantId::anonymous(), &expr, params, Duration::from_secs(60)).await;
    let evaluated = evaluated.map_err(|e| e.to_string())?;
    let Value::Vector { samples, .. } = evaluated.result.value else { panic!("{text} is no vector") };
    Ok((samples.iter().map(|sample| sample.value).sum(), evaluated.missing.to_vec()))
}

fn evaluator(store: &Arc<CountingStore>, reads: &Arc<SharedReads>) -> Evaluator {
    Evaluator::new(store.clone(), ComputePool::start(2, 64).unwrap(), Limits::default()).sharing(reads)
}

#[tokio::test]
async fn tenants_share_no_reads() {
    let store = CountingStore::with_series(1);
    let reads = Arc::new(SharedReads::new([x()]));
    let evaluator = evaluator(&store, &reads);
    let expr = parse_expr("x", &ParseOptions::STABLE).unwrap();
    for name in ["a", "b", "a"] {
        let tenant = TenantId::new(name).unwrap();
        let params = QueryParams::instant(TimestampMs(2000));
        evaluator.evaluate(&tenant, &expr, params, Duration::from_secs(60)).await.unwrap();
    }
    assert_eq!(store.selections(), 2);
}

#[tokio::test]
async fn a_selector_is_read_once_for_each_range_until_it_is_forgotten() {
    let store = CountingStore::with_series(2500);
    let reads = Arc::new(SharedReads::new([x()]));
    let evaluator = evaluator(&store, &reads);
    let complete = Ok((2500.0, vec!["node a".to_owned()]));
    for text in ["sum(x)", "x > 0", "sum by (n) (x)"] {
        assert_eq!(evaluate(&evaluator, text).await, complete, "{text}");
    }
    assert_eq!(store.selections(), 1);
    for _ in 0..2 {
        assert_eq!(evaluate(&evaluator, "count_over_time(x[2s])").await, complete);
    }
    assert_eq!(store.selections(), 1, "another range");
    reads.forget(&x());
    assert_eq!(evaluate(&evaluator, "x").await, complete);
    assert_eq!(store.selections(), 1);
    reads.clear();
    evaluate(&evaluator, "x").await.unwrap();
    evaluate(&evaluator, "x{n=\"1\"}").await.unwrap();
    evaluate(&evaluator, "x{n=\"1\"}").await.unwrap();
    assert_eq!(store.selections(), 3, "only selectors that are shared are kept");
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "five queries at once are the test")]
async fn queries_at_the_same_time_wait_for_the_first() {
    let store = CountingStore::with_series(100);
    let reads = Arc::new(SharedReads::new([x()]));
    let evaluator = evaluator(&store, &reads);
    let results = futures::future::join_all((0..5).map(|_| evaluate(&evaluator, "x"))).await;
    assert!(results.iter().all(|result| result.as_ref().is_ok_and(|(sum, _)| *sum == 100.0)), "{results:?}");
    assert_eq!(store.selections(), 1);
}

#[tokio::test]
async fn a_failed_read_is_repeated_and_a_large_one_is_not_kept() {
    let store = CountingStore::with_series(10);
    let reads = Arc::new(SharedReads::new([x()]));
    store.fails.store(true, Ordering::Relaxed);
    let of_few = evaluator(&store, &reads);
    assert!(evaluate(&of_few, "x").await.is_err());
    assert!(evaluate(&of_few, "x").await.is_ok());
    assert_eq!(store.selections(), 2);

    let store = CountingStore::with_series(SERIES_MAX + 1);
    let reads = Arc::new(SharedReads::new([x()]));
    let of_many = evaluator(&store, &reads);
    for _ in 0..2 {
        assert_eq!(evaluate(&of_many, "count(x)").await, Ok(((SERIES_MAX + 1) as f64, vec!["node a".to_owned()])));
    }
    assert_eq!(store.selections(), 2);
}

#[tokio::test]
async fn data_that_may_come_back_is_told_apart_and_read_again() {
    let store = CountingStore::with_series(1);
    let reads = Arc::new(SharedReads::new([x()]));
    let evaluator = evaluator(&store, &reads);
    let expr = parse_expr("x", &ParseOptions::STABLE).unwrap();
    store.missing.add("node b".to_owned());
    for _ in 0..2 {
        let params = QueryParams::instant(TimestampMs(2000));
        let evaluated =
            evaluator.evaluate(&TenantId::anonymous(), &expr, params, Duration::from_secs(60)).await.unwrap();
        assert_eq!(evaluated.missing.to_vec(), ["node a", "node b"]);
        assert_eq!(evaluated.missing.awaited(), ["node b"]);
    }
    assert_eq!(store.selections(), 2);
}
