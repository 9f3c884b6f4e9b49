//! Tests that several threads share the work of one selector, and that they start before the store has returned
//! everything.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex};

use bytes::Bytes;
use chunkenc::XorEncoder;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use model::{Labels, SeriesId, TimestampMs};
use promql::{ParseOptions, parse_expr};
use storage::{Chunk, ChunkEncoding, LabelQuery, LabelQueryResult, SelectRequest, Selection, Series, SeriesBatch};
use tokio::sync::mpsc;

use super::*;

const THREADS: usize = 4;
/// Enough samples that a thread of the pool takes them.
const SAMPLES: i64 = 30_000;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Encoded samples that call `done` when they are dropped, that is, when a thread has decoded them.
struct NotifyOnDrop<F: Fn()> {
    data: Vec<u8>,
    done: F,
}

impl<F: Fn()> AsRef<[u8]> for NotifyOnDrop<F> {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl<F: Fn()> Drop for NotifyOnDrop<F> {
    fn drop(&mut self) {
        (self.done)();
    }
}

/// A batch with one series of `samples` samples.
fn batch(number: usize, samples: i64, done: impl Fn() + Send + 'static) -> SeriesBatch {
    let labels = Labels::from_pairs([("__name__", "x"), ("n", &*number.to_string())]).unwrap();
    let mut encoder = XorEncoder::new();
    (0..samples).for_each(|s| encoder.append(s * 1000, (s % 97) as f64));
    let data = Bytes::from_owner(NotifyOnDrop { data: encoder.bytes().to_vec(), done });
    let mint = TimestampMs(0);
    let maxt = TimestampMs((samples - 1) * 1000);
    let id = SeriesId::compute(&TenantId::anonymous(), &labels, &mut Vec::new());
    vec![Series { id, labels, chunks: vec![Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data }] }]
}

/// Blocks threads until all of them have arrived.
#[derive(Default)]
struct ThreadBarrier {
    arrived: Mutex<usize>,
    changed: Condvar,
}

impl ThreadBarrier {
    /// Waits for the other threads, with a timeout, so that the test fails instead of hanging.
    fn join(&self) {
        let mut arrived = self.arrived.lock().unwrap();
        *arrived += 1;
        self.changed.notify_all();
        drop(self.changed.wait_timeout_while(arrived, TIMEOUT, |arrived| *arrived < THREADS).unwrap());
    }
}

/// A store whose responses come from a closure.
struct FakeStore<F>(F);

impl<F: Fn() -> Selection + Send + Sync + 'static> Queryable for FakeStore<F> {
    fn select(&self, _: SelectRequest) -> Selection {
        self.0()
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Box::pin(async { Ok(LabelQueryResult::default()) })
    }

    fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Box::pin(async { Ok(LabelQueryResult::default()) })
    }
}

/// As if another thread did larger work itself. Until it ends, all such work goes to the pool.
fn take_turn(evaluator: &Evaluator) -> crate::inline::InlineTurn<'_> {
    evaluator.inline.admit(1_000_000).unwrap()
}

/// Number of series that the engine counts for a query over this store.
async fn series_of(store: impl Queryable) -> u64 {
    let evaluator = Evaluator::new(Arc::new(store), ComputePool::start(THREADS, 64).unwrap(), Limits::default());
    let _turn = take_turn(&evaluator);
    let expr = parse_expr("sum(sum_over_time(x[1d]))", &ParseOptions::ALL).unwrap();
    let params = QueryParams::instant(TimestampMs(SAMPLES * 1000));
    let evaluated = evaluator.evaluate(&TenantId::anonymous(), &expr, params, TIMEOUT).await;
    evaluated.expect("the threads do not wait for each other").result.stats.series
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_threads_share_the_series_of_one_selector() {
    let barrier = Arc::new(ThreadBarrier::default());
    let store = FakeStore(move || {
        let barrier = barrier.clone();
        // No thread finishes a batch before each thread has one.
        let batches = stream::iter(0..3 * THREADS).map(move |number| {
            let barrier = barrier.clone();
            Ok(batch(number, SAMPLES, move || barrier.join()))
        });
        batches.boxed().into()
    });
    assert_eq!(series_of(store).await, 3 * THREADS as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evaluation_starts_before_the_store_has_returned_everything() {
    let store = FakeStore(|| {
        let (done, waiting) = mpsc::channel(1);
        // The next batch follows when the one before is finished.
        let batches = stream::unfold((0, done, waiting), |(number, done, mut waiting)| async move {
            if number > 0 {
                waiting.recv().await;
            }
            let finished = done.clone();
            let next = batch(number, SAMPLES, move || finished.try_send(()).expect("the store waits"));
            Some((Ok(next), (number + 1, done, waiting)))
        });
        batches.take(3).boxed().into()
    });
    assert_eq!(series_of(store).await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_threads_share_the_join_of_two_selectors() {
    const STEPS: i64 = 100;
    let barrier = Arc::new(ThreadBarrier::default());
    let of_selector = THREADS * PARTITION_SERIES / 2;
    let store = FakeStore(move || {
        let barrier = barrier.clone();
        // No thread finishes a partition before each thread has one.
        let batches = stream::iter(0..of_selector).map(move |number| {
            let barrier = barrier.clone();
            Ok(batch(number, STEPS, move || barrier.join()))
        });
        batches.boxed().into()
    });
    let evaluator = Evaluator::new(Arc::new(store), ComputePool::start(THREADS, 64).unwrap(), Limits::default());
    let _turn = take_turn(&evaluator);
    let expr = parse_expr("count(x == on (n) y)", &ParseOptions::ALL).unwrap();
    let params = QueryParams::range(TimestampMs(0), TimestampMs((STEPS - 1) * 1000), DurationMs::secs(1));
    let began = Instant::now();
    let evaluated = evaluator.evaluate(&TenantId::anonymous(), &expr, params, 2 * TIMEOUT).await.unwrap();
    assert!(began.elapsed() < TIMEOUT, "the threads waited for each other");
    let engine::Value::Matrix(series) = evaluated.result.value else { panic!() };
    let counts: Vec<f64> = series[0].points.iter().map(|(_, count)| count).collect();
    assert_eq!(counts, vec![of_selector as f64; STEPS as usize]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_selectors_are_read_once_and_again_after_a_failed_join() {
    let reads = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&reads);
    let store = FakeStore(move || {
        *counted.lock().unwrap() += 1;
        stream::iter((0..10).map(|number| Ok(batch(number, 100, || ())))).boxed().into()
    });
    let evaluator = Evaluator::new(Arc::new(store), ComputePool::start(THREADS, 64).unwrap(), Limits::default());
    for (text, expected) in [
        ("sum(x) / count(x) + max(x)", Ok(1)),
        ("x - on (n) rate(x[1m]) * on (n) x", Ok(1)),
        ("x + on (n) y", Ok(2)),
        // The engine joins again without partitions to find out which of several errors to report.
        ("x + on (job) y", Err(4)),
    ] {
        let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
        let params = QueryParams::range(TimestampMs(0), TimestampMs(99_000), DurationMs::secs(1));
        let evaluated = evaluator.evaluate(&TenantId::anonymous(), &expr, params, TIMEOUT).await;
        let read = std::mem::take(&mut *reads.lock().unwrap());
        assert_eq!(evaluated.map(|_| read).map_err(|_| read), expected, "{text}");
    }
}

#[tokio::test]
async fn a_query_holds_its_slot_while_it_computes_and_not_while_a_store_is_silent() {
    let response = Arc::new(tokio::sync::Notify::new());
    let responded = Arc::clone(&response);
    let store = FakeStore(move || {
        let responded = Arc::clone(&responded);
        let late = async move {
            responded.notified().await;
            Ok(batch(0, SAMPLES, || ()))
        };
        stream::once(late).boxed().into()
    });
    let pool = ComputePool::start(1, 64).unwrap();
    let evaluator = Evaluator::new(Arc::new(store), pool.clone(), Limits { concurrency_max: 1, ..Limits::default() });
    let _turn = take_turn(&evaluator);
    let evaluate = |text: &str, timeout| {
        let evaluator = evaluator.clone();
        let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
        let params = QueryParams::instant(TimestampMs(SAMPLES * 1000));
        tokio::spawn(async move { evaluator.evaluate(&TenantId::anonymous(), &expr, params, timeout).await.is_ok() })
    };
    let waiting = evaluate("sum_over_time(x[1d])", 2 * TIMEOUT);
    assert!(evaluate("1", TIMEOUT).await.unwrap());

    let (release, released) = tokio::sync::oneshot::channel::<()>();
    let mut busy = Box::pin(pool.run(move || released.blocking_recv()));
    assert!(futures::FutureExt::now_or_never(&mut busy).is_none());
    response.notify_one();
    assert!(!evaluate("1", Duration::from_millis(500)).await.unwrap(), "the first one has its slot again");
    drop(release);
    assert!(waiting.await.unwrap());
}

#[tokio::test]
async fn matchers_cross_joins_unless_the_request_wants_statistics_or_the_plain_path() {
    // The left side is selected first.
    let is_left = AtomicBool::new(true);
    let store = FakeStore(move || {
        let count = if is_left.fetch_not(Ordering::Relaxed) { 1 } else { 10 };
        stream::iter((0..count).map(|number| Ok(batch(number, 1, || ())))).boxed().into()
    });
    let evaluator = Evaluator::new(Arc::new(store), ComputePool::start(1, 64).unwrap(), Limits::default());
    let expr = parse_expr("x{n='0'} and y", &ParseOptions::ALL).unwrap();
    for (pushdown, expected) in [(Pushdown::Sliced, 2), (Pushdown::Unsliced, 11), (Pushdown::Off, 11)] {
        let evaluator = evaluator.with_pushdown(pushdown);
        let evaluated =
            evaluator.evaluate(&TenantId::anonymous(), &expr, QueryParams::instant(TimestampMs(0)), TIMEOUT).await;
        assert_eq!(evaluated.unwrap().result.stats.samples_decoded, expected, "{pushdown:?}");
    }
}

#[tokio::test]
async fn a_usual_panel_needs_no_thread_of_the_pool() {
    let store = FakeStore(|| {
        stream::iter([Ok((0..100).flat_map(|number| batch(number, 240, || ())).collect())]).boxed().into()
    });
    let pool = ComputePool::start(1, 64).unwrap();
    let evaluator = Evaluator::new(Arc::new(store), pool.clone(), Limits::default());
    let (release, released) = tokio::sync::oneshot::channel::<()>();
    let mut busy = Box::pin(pool.run(move || released.blocking_recv()));
    assert!(futures::FutureExt::now_or_never(&mut busy).is_none());
    for (text, timeout, succeeds) in
        [("sum(rate(x[1m]))", TIMEOUT, true), ("sum(mad_over_time(x[1m]))", Duration::from_millis(100), false)]
    {
        let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
        let params = QueryParams::range(TimestampMs(0), TimestampMs(240_000), DurationMs::secs(1));
        assert_eq!(
            evaluator.evaluate(&TenantId::anonymous(), &expr, params, timeout).await.is_ok(),
            succeeds,
            "{text}"
        );
    }
    drop(release);
}

/// Records the number of matchers that narrow each selection.
struct NarrowingStore {
    can_narrow: bool,
    selected: Mutex<Vec<usize>>,
}

impl Queryable for NarrowingStore {
    fn select(&self, request: SelectRequest) -> Selection {
        self.selected.lock().unwrap().push(request.narrowed_by.len());
        stream::empty().boxed().into()
    }

    fn can_narrow(&self, _: &SelectRequest) -> bool {
        self.can_narrow
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        unreachable!()
    }

    fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        unreachable!()
    }
}

#[tokio::test]
async fn a_store_that_can_narrow_gets_the_matchers_that_cross_a_join() {
    let expr = parse_expr("x{n='0'} and y", &ParseOptions::ALL).unwrap();
    for (can_narrow, is_traced, matcher_counts) in [(true, false, [0, 1]), (false, false, [0, 0]), (true, true, [0, 0])]
    {
        let store = Arc::new(NarrowingStore { can_narrow, selected: Mutex::default() });
        let evaluator = Evaluator::new(store.clone(), ComputePool::start(1, 64).unwrap(), Limits::default());
        let evaluator = if is_traced { evaluator.tracing(Trace::default()) } else { evaluator };
        let params = QueryParams::instant(TimestampMs(0));
        evaluator.evaluate(&TenantId::anonymous(), &expr, params, TIMEOUT).await.unwrap();
        assert_eq!(*store.selected.lock().unwrap(), matcher_counts);
    }
}

#[test]
fn a_federated_rule_gets_the_sample_limit_of_its_owner_if_that_is_higher() {
    let id = |name| TenantId::new(name).unwrap();
    let limits = [("tiny", Some(5)), ("small", Some(10)), ("large", Some(1000)), ("unlimited", None)];
    let listed = limits.map(|(name, max_samples_per_query)| {
        let limits = tenants::TenantLimits { max_samples_per_query, ..Default::default() };
        (id(name), tenants::TenantConfig { limits, ..Default::default() })
    });
    let file = tenants::TenantsFile { enabled: true, tenants: listed.into(), ..Default::default() };
    let store = FakeStore(|| -> Selection { unreachable!("no query runs") });
    let evaluator = Evaluator::new(Arc::new(store), ComputePool::start(1, 64).unwrap(), Limits::default());
    let queries = evaluator.with_tenants(tenants::Tenants::new(file)).across(&[id("small"), id("unlimited")]);
    let rules = queries.clone().with_owner_limit();
    let limit = |evaluator: &Evaluator, owner| evaluator.samples_limit(&id(owner)).map(|(limit, _)| limit);
    assert_eq!(["tiny", "large", "unlimited"].map(|owner| limit(&rules, owner)), [Some(10), Some(1000), None]);
    assert_eq!(limit(&queries, "large"), Some(10));
}
