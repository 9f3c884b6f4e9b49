#![expect(clippy::disallowed_methods, reason = "the clients of a test are its own tasks")]

use std::sync::Arc;

use futures::FutureExt;
use futures::future::join_all;
use limits::Busy;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn gate(concurrency_max: usize) -> QueryGate {
    QueryGate::new(GateLimits { concurrency_max, cores: None }, &Process::default())
}

fn tenant(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

fn problems(gate: &QueryGate) -> Vec<String> {
    gate.health.own(process::clock::now()).into_iter().map(|listed| listed.problem.name.to_string()).collect()
}

/// Sends queries to ingesters that can serve ten a second, and share their time among all started queries. Clients give
/// up after 30 s. Returns when each successful query has ended.
async fn offer(gate: &Arc<QueryGate>, count: u32, interval: Duration) -> Vec<Duration> {
    let began = Instant::now();
    let ingesters = Arc::new(Semaphore::new(1));
    let mut clients = Vec::new();
    for _ in 0..count {
        let gate = gate.clone();
        let ingesters = ingesters.clone();
        let query = async move {
            let _busy = Busy::begin();
            for _ in 0..10 {
                let _cpu = ingesters.acquire().await.unwrap();
                sleep(Duration::from_millis(10)).await;
            }
            Ok::<_, ()>(began.elapsed())
        };
        let request = async move { gate.enter(&tenant("a"), 1000).await.ok()?.run(query).await.ok() };
        clients.push(tokio::spawn(timeout(30 * SECOND, request)));
        sleep(interval).await;
    }
    join_all(clients).await.into_iter().filter_map(|client| client.unwrap().ok()?).collect()
}

#[tokio::test(start_paused = true)]
async fn a_storm_is_served_at_capacity_and_reported() {
    let in_second_minute = |ends: Vec<Duration>| ends.iter().filter(|end| end.as_secs() / 60 == 1).count();
    assert_eq!(in_second_minute(offer(&Arc::new(gate(100_000)), 6000, SECOND / 50).await), 0, "without a limit");
    // The queue never fills at the first rate, so only the order helps.
    for per_second in [25, 100] {
        let gate = Arc::new(gate(20));
        let served = in_second_minute(offer(&gate, 120 * per_second, SECOND / per_second).await);
        assert!(served >= 570, "{served} of 600 at {per_second} a second");
        assert_eq!(gate.metrics.shed.get() > 0, per_second == 100);
        assert_eq!(problems(&gate), ["NarthexQueriesOverloaded"]);
        assert!(gate.state.lock().queues.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn large_dashboards_load_completely_and_raise_no_problem() {
    let gate = Arc::new(gate(20));
    for _ in 0..3 {
        assert_eq!(offer(&gate, 280, Duration::ZERO).await.len(), 280);
    }
    assert_eq!(problems(&gate), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_query_that_waits_for_a_hung_store_does_not_count_until_it_continues() {
    let gate = gate(1);
    let a = tenant("a");
    let mut query = pin!(gate.enter(&a, 10).await.unwrap().run(async {
        sleep(30 * SECOND).await;
        let _busy = Busy::begin();
        sleep(30 * SECOND).await;
        Ok::<_, ()>(())
    }));
    for is_open in [true, false, true] {
        timeout(25 * SECOND, &mut query).await.ok();
        assert_eq!(gate.enter(&a, 10).now_or_never().is_some(), is_open);
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_gate_sheds_the_oldest_query_of_the_longest_queue() {
    let gate = gate(1);
    let [a, b] = ["a", "b"].map(tenant);
    let running = [gate.enter(&a, 2).await.unwrap(), gate.enter(&b, 2).await.unwrap()];
    let mut waiting = [&b, &a, &a].map(|tenant| Box::pin(gate.enter(tenant, 2)));
    assert!(waiting.iter_mut().all(|query| query.now_or_never().is_none()));
    drop(running);
    assert_eq!(waiting.map(|query| query.now_or_never().unwrap().is_ok()), [true, false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_leaves_as_its_query_starts_frees_its_place() {
    let gate = gate(1);
    let a = tenant("a");
    let running = gate.enter(&a, 10).await.unwrap();
    let mut cancelled = Box::pin(gate.enter(&a, 10));
    assert!((&mut cancelled).now_or_never().is_none());
    drop(running);
    drop(cancelled);
    assert!(gate.state.lock().queues.is_empty());
}

#[test]
fn the_limit_follows_the_cores_from_4_to_60() {
    let cores: [fn() -> f64; 6] = [|| 0.05, || 0.5, || 1.0, || 1.5, || 2.0, || 16.0];
    let limits = cores.map(|read| GateLimits { concurrency_max: 20, cores: Some(Cores::new(read)) }.busy_max());
    assert_eq!(limits, [4, 10, 20, 40, 60, 60]);
}

/// Sends 300 queries at once, and returns how many seconds they take in all.
async fn load_dashboard(gate: &QueryGate, duration: impl Fn(usize) -> Duration) -> f64 {
    let began = Instant::now();
    let tenant = tenant("a");
    let panel = async |number| {
        let query = async {
            let _busy = Busy::begin();
            sleep(duration(number)).await;
            Ok::<_, ()>(())
        };
        gate.enter(&tenant, 1000).await.unwrap().run(query).await.unwrap();
    };
    join_all((0..300).map(panel)).await;
    began.elapsed().as_secs_f64()
}

fn gate_with_two_cores() -> QueryGate {
    QueryGate::new(GateLimits { concurrency_max: 20, cores: Some(Cores::new(|| 2.0)) }, &Process::default())
}

#[tokio::test(start_paused = true)]
async fn quick_queries_raise_the_limit_from_20_to_60_and_a_slow_one_resets_it() {
    let gate = gate_with_two_cores();
    let quick = SECOND * 7 / 8;
    let limit_meanwhile = sleep(2 * SECOND).map(|()| gate.limit()());
    let loaded = tokio::join!(load_dashboard(&gate, |_| quick), limit_meanwhile);
    assert_eq!(loaded, (5.25, 60), "waves of 20 and 40, and four of 60");
    assert_eq!(gate.limit()(), 20);
    assert_eq!(load_dashboard(&gate, |_| SECOND).await, 15.0, "fifteen waves of 20");
    let slow_later = load_dashboard(&gate, |number| if number < 60 { quick } else { SECOND }).await;
    assert_eq!(slow_later, 11.75, "waves of 20, 40 and 60, and nine of 20");
}

#[tokio::test(start_paused = true)]
async fn a_burst_begins_with_20_queries_after_earlier_bursts_and_cancelled_or_failed_queries() {
    let gate = gate_with_two_cores();
    let tenant = tenant("a");
    let running = gate.enter(&tenant, 1000).await.unwrap();
    load_dashboard(&gate, |_| SECOND / 100).await;
    let mut started = Vec::from_iter(std::iter::from_fn(|| gate.enter(&tenant, 1000).now_or_never()));
    drop(running);
    started.extend(gate.enter(&tenant, 1000).now_or_never());
    assert_eq!(started.len(), 20);

    let mut waiting = Vec::from_iter((0..60).map(|_| Box::pin(gate.enter(&tenant, 1000))));
    assert!(waiting.iter_mut().all(|query| query.now_or_never().is_none()));
    for ticket in started.drain(..10) {
        ticket.unwrap().run(async { Err::<(), _>("timeout") }).await.unwrap_err();
    }
    drop(started);
    let started = Vec::from_iter(waiting.iter_mut().filter_map(FutureExt::now_or_never));
    assert_eq!(started.len(), 20);
}

#[tokio::test(start_paused = true)]
async fn a_small_node_starts_only_its_scaled_number_of_queries() {
    let gate = QueryGate::new(GateLimits { concurrency_max: 20, cores: Some(Cores::new(|| 0.5)) }, &Process::default());
    let tenant = tenant("a");
    let started = Vec::from_iter(std::iter::from_fn(|| gate.enter(&tenant, 1000).now_or_never()));
    assert_eq!((started.len(), gate.limit()()), (10, 10));
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_a_tenant_counts_idle_queries_and_is_no_overload() {
    let gate = gate(20);
    let [a, b] = ["a", "b"].map(tenant);
    let first = gate.enter_within(&a, 1000, Some(1)).await.unwrap();
    let mut idle = Box::pin(first.run(std::future::pending::<Result<(), ()>>()));
    assert!(idle.as_mut().now_or_never().is_none());
    for _ in 0..10 {
        assert!(timeout(10 * SECOND, gate.enter_within(&a, 1000, Some(1))).await.is_err());
    }
    let mut second = Box::pin(gate.enter_within(&a, 1000, Some(1)));
    assert!(second.as_mut().now_or_never().is_none());
    for _ in 0..10 {
        assert!(timeout(10 * SECOND, gate.enter_within(&a, 1000, Some(1))).await.is_err());
    }
    assert!(gate.enter(&b, 1000).now_or_never().is_some() && problems(&gate).is_empty());
    drop(idle);
    drop(second.await.unwrap());
    assert!(gate.state.lock().queues.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_full_node_is_overloaded_although_each_tenant_has_a_limit() {
    let gate = gate(4);
    let tenants = ["a", "a", "b", "b"].map(tenant);
    let _busy = join_all(tenants.iter().map(|tenant| gate.enter_within(tenant, 1000, Some(2)))).await;
    let mut waiting = Box::pin(gate.enter_within(&tenants[0], 1000, Some(2)));
    assert!(waiting.as_mut().now_or_never().is_none());
    for _ in 0..5 {
        assert!(timeout(10 * SECOND, gate.enter_within(&tenants[0], 1000, Some(2))).await.is_err());
    }
    assert_eq!(problems(&gate), ["NarthexQueriesOverloaded"]);
}
