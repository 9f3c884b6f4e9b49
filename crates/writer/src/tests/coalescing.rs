//! Coalescing of small requests: when they are sent, with which others, and the result of each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::GenerationNumber;
use futures::{FutureExt, StreamExt, stream};
use harness::Random;
use model::{DurationMs, TenantId, TimestampMs};
use replication::GroupEntry;
use replication::replica::{NotNow, PushReply};
use role_api::RpcFuture;
use storage::{AppendError, AppendOutcome, RejectReason};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::Instant;

use super::support::{Fixture, Mode, NOW, Samples, id, samples_of};
use crate::testing::{ControlPlaneModel, Only, PushOnly};
use crate::{CoalesceLimits, Limits, Writer};

type Written = Result<AppendOutcome, AppendError>;

async fn settle() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
    }
}

/// One group whose members respond after `time`.
fn one_group(factor: u8, time: Duration, limits: Limits) -> Fixture {
    let fixture = Fixture::new(1, factor, limits);
    (0..usize::from(factor)).for_each(|node| fixture.nodes.set(node, Mode::Slow(time)));
    fixture
}

fn one(n: u32) -> Samples {
    Samples(vec![(n, NOW.0 + i64::from(n))])
}

fn begin(fixture: &Fixture, samples: Samples) -> JoinHandle<Written> {
    let writer = fixture.writer.clone();
    tokio::spawn(async move { writer.write(&TenantId::anonymous(), &samples, NOW).await })
}

/// Requests with a sample each, in this order; the first finds an idle group.
async fn begin_all(fixture: &Fixture, numbers: impl Iterator<Item = u32>) -> Vec<JoinHandle<Written>> {
    let mut begun = Vec::new();
    for n in numbers {
        begun.push(begin(fixture, one(n)));
        tokio::task::yield_now().await;
    }
    settle().await;
    begun
}

/// Waits for all tasks, and returns their results.
async fn ended<T>(begun: Vec<JoinHandle<T>>) -> Vec<Result<T, JoinError>> {
    let mut all = Vec::new();
    for task in begun {
        all.push(task.await);
    }
    all
}

async fn all_stored(begun: Vec<JoinHandle<Written>>) {
    for written in begun {
        let written = written.await.unwrap().unwrap();
        assert_eq!((written.stored_samples, written.rejections.len()), (1, 0));
    }
}

/// The number of samples in each batch of a member, by sequence number.
fn held(fixture: &Fixture, node: usize) -> Vec<usize> {
    fixture.nodes.node(node).lock().unwrap().log.values().map(|batch| batch.sample_count()).collect()
}

fn calls(fixture: &Fixture, node: usize) -> usize {
    fixture.nodes.node(node).lock().unwrap().calls
}

/// Checks that no ended request leaves anything behind.
fn check_nothing_left(fixture: &Fixture) {
    let stats = fixture.writer.stats();
    assert_eq!((stats.open_requests, stats.open_calls, stats.in_flight_bytes), (0, 0, 0));
    fixture.nodes.check_equal_bytes();
}

const MS: Duration = Duration::from_millis(1);

/// Each of these senders writes `times` requests, the next one as soon as the previous one is acknowledged.
async fn write_without_a_pause(fixture: &Fixture, senders: u32, times: u32) {
    let mut begun = Vec::new();
    for n in 0..senders {
        let writer = fixture.writer.clone();
        begun.push(tokio::spawn(async move {
            for _ in 0..times {
                let written = writer.write(&TenantId::anonymous(), &one(n), NOW).await.unwrap();
                assert_eq!((written.stored_samples, written.rejections.len()), (1, 0));
            }
        }));
        tokio::task::yield_now().await;
    }
    ended(begun).await.into_iter().for_each(|sender| sender.unwrap());
    settle().await;
}

#[tokio::test(start_paused = true)]
async fn requests_of_busy_senders_are_sent_as_one_batch() {
    let fixture = one_group(3, 2 * MS, Limits::default());
    let begun = Instant::now();
    write_without_a_pause(&fixture, 10, 5).await;
    // The first request is sent alone. At the end, the other senders wait for that sender until the timer fires.
    assert_eq!(begun.elapsed(), (5 * 2 + 5 + 2) * MS);
    for node in 0..3 {
        assert_eq!(held(&fixture, node), [1, 10, 10, 10, 10, 9]);
    }
    assert!((0..10).all(|n| fixture.nodes.is_held_by_two(id(n), NOW.0 + i64::from(n), 3)));
    let stats = fixture.writer.stats();
    assert_eq!((stats.joined_batches, stats.joined_requests), (5, 49));
    let definitions = fixture.nodes.node(0).lock().unwrap().labels.len();
    assert_eq!((definitions, calls(&fixture, 0)), (10, 6), "nobody asked for any");
    check_nothing_left(&fixture);
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_stopped_is_waited_for_only_once() {
    let fixture = one_group(3, 2 * MS, Limits::default());
    write_without_a_pause(&fixture, 10, 2).await;
    let begun = Instant::now();
    write_without_a_pause(&fixture, 1, 10).await;
    assert_eq!(begun.elapsed(), 5 * MS + 10 * 2 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_single_sender_never_waits() {
    let fixture = one_group(3, Duration::ZERO, Limits::default());
    let begun = Instant::now();
    for n in 0..20 {
        fixture.write(&one(n)).await.unwrap();
    }
    assert_eq!(begun.elapsed(), Duration::ZERO);
    assert_eq!(fixture.writer.stats().joined_requests, 0);
}

#[tokio::test(start_paused = true)]
async fn a_pending_batch_with_one_part_is_sent_unchanged() {
    let fixture = one_group(3, 2 * MS, Limits::default());
    all_stored(begin_all(&fixture, 0..2).await).await;
    settle().await;
    assert_eq!((held(&fixture, 0), fixture.writer.stats().joined_batches), (vec![1, 1], 0));
    check_nothing_left(&fixture);
}

#[tokio::test(start_paused = true)]
async fn requests_to_a_group_of_one_member_are_not_coalesced() {
    let fixture = one_group(1, 2 * MS, Limits::default());
    let begun = Instant::now();
    all_stored(begin_all(&fixture, 0..10).await).await;
    assert_eq!(begun.elapsed(), 2 * MS);
    assert_eq!((held(&fixture, 0), fixture.writer.stats().joined_requests), (vec![1; 10], 0));
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_5_ms_at_most() {
    let fixture = one_group(3, 100 * MS, Limits::default());
    let begun = begin_all(&fixture, 0..4).await;
    tokio::time::sleep(4 * MS).await;
    settle().await;
    assert_eq!(calls(&fixture, 0), 1);
    tokio::time::sleep(2 * MS).await;
    settle().await;
    assert_eq!((calls(&fixture, 0), fixture.writer.stats().joined_requests), (2, 3));
    all_stored(begun).await;
    check_nothing_left(&fixture);
}

#[tokio::test(start_paused = true)]
async fn pending_batches_wait_15_ms_more_for_requests_that_are_being_encoded() {
    let tenant = TenantId::anonymous();
    for (encoding, gone_at) in [(12 * MS, 12 * MS), (60 * MS, 20 * MS)] {
        let fixture = one_group(3, 100 * MS, Limits::default());
        let begun = begin_all(&fixture, 0..4).await;
        let encoding_request = fixture.writer.outgoing.encoding_started(&tenant);
        let others = fixture.writer.outgoing.encoding_started(&TenantId::new("other").unwrap());
        tokio::time::sleep(gone_at - MS).await;
        settle().await;
        assert_eq!(calls(&fixture, 0), 1, "{encoding:?}");
        if encoding == gone_at {
            tokio::time::sleep(MS).await;
            drop(encoding_request);
        } else {
            tokio::time::sleep(2 * MS).await;
        }
        settle().await;
        assert_eq!((calls(&fixture, 0), fixture.writer.stats().joined_requests), (2, 3), "{encoding:?}");
        drop(others);
        all_stored(begun).await;
        check_nothing_left(&fixture);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_or_dead_third_member_delays_no_request() {
    for third in [Mode::Stopped, Mode::Dead, Mode::Slow(Duration::from_secs(4)), Mode::ResponseLost] {
        let fixture = one_group(3, 2 * MS, Limits::default());
        fixture.nodes.set(2, third.clone());
        let begun = Instant::now();
        write_without_a_pause(&fixture, 10, 5).await;
        assert_eq!(begun.elapsed(), 17 * MS, "{third:?}");
        assert_eq!(held(&fixture, 0), [1, 10, 10, 10, 10, 9], "{third:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_combined_batch_has_32_requests_at_most() {
    let fixture = one_group(3, 100 * MS, Limits::default());
    let begun = begin_all(&fixture, 0..100).await;
    assert_eq!(calls(&fixture, 0), 4, "full batches are sent at once");
    all_stored(begun).await;
    settle().await;
    assert_eq!(held(&fixture, 0), [1, 32, 32, 32, 3]);
    check_nothing_left(&fixture);
}

#[tokio::test(start_paused = true)]
async fn a_combined_batch_stays_below_the_limit_of_bytes() {
    let coalesce = CoalesceLimits { bytes_max: 64 << 10, ..Limits::default().coalesce };
    let fixture = one_group(3, 100 * MS, Limits { coalesce, ..Limits::default() });
    let many = |n: u32, count: u32| Samples((0..count).map(|i| (n * 1000 + i, NOW.0)).collect());
    let begun: Vec<_> = (0..20).map(|n| begin(&fixture, many(n, 100))).collect();
    let large = begin(&fixture, many(20, 1000));
    settle().await;
    assert!(fixture.writer.stats().joined_batches >= 2);
    for written in ended(begun).await {
        assert_eq!(written.unwrap().unwrap().stored_samples, 100);
    }
    assert_eq!(large.await.unwrap().unwrap().stored_samples, 1000);
    settle().await;
    let batches: Vec<_> = fixture.nodes.node(0).lock().unwrap().log.values().cloned().collect();
    let joined = || batches.iter().filter(|batch| batch.sample_count() < 1000);
    assert!(joined().all(|batch| batch.bytes().len() <= 64 << 10 && batch.sample_count() % 100 == 0));
    assert!(joined().any(|batch| batch.sample_count() >= 300));
    assert_eq!(joined().count() + 1, batches.len(), "the large request is sent alone");
    check_nothing_left(&fixture);
}

#[tokio::test(start_paused = true)]
async fn tenants_do_not_share_a_batch() {
    let fixture = one_group(3, 2 * MS, Limits::default());
    let tenants: Vec<_> = ["a", "b"].map(|name| TenantId::new(name).unwrap()).into();
    let write = |n: u32| {
        let writer = &fixture.writer;
        let tenant = &tenants[n as usize % 2];
        async move { writer.write(tenant, &one(n / 2), NOW).await }
    };
    let written = stream::iter((0..9).map(write)).buffered(9).collect::<Vec<_>>().await;
    assert!(written.into_iter().all(|written| written.unwrap().stored_samples == 1));
    settle().await;
    let node = fixture.nodes.node(0);
    let held: Vec<_> = node.lock().unwrap().log.values().map(|b| (b.tenant().to_string(), b.sample_count())).collect();
    assert_eq!(held, [("a", 1), ("b", 1), ("a", 4), ("b", 3)].map(|(tenant, count)| (tenant.to_owned(), count)));
}

#[tokio::test(start_paused = true)]
async fn late_samples_are_rejected_only_in_the_request_that_has_them() {
    let fixture = one_group(3, 2 * MS, Limits::default());
    (0..3).for_each(|node| fixture.nodes.node(node).lock().unwrap().sealed_before = Some(NOW));
    let first = begin(&fixture, one(0));
    settle().await;
    let late = begin(&fixture, Samples(vec![(1, NOW.0 - 1000), (1, NOW.0 - 500), (1, NOW.0 + 1)]));
    let others: Vec<_> = (2..8).map(|n| begin(&fixture, one(n))).collect();
    settle().await;
    let late = late.await.unwrap().unwrap();
    let reasons: Vec<_> = late.rejections.iter().map(|r| (r.reason, r.sample_count)).collect();
    assert_eq!((late.stored_samples, reasons), (1, vec![(RejectReason::Closed, 2)]));
    all_stored(others.into_iter().chain([first]).collect()).await;
    settle().await;
    assert_eq!((held(&fixture, 0).len(), fixture.writer.stats().joined_batches), (8, 1), "sent again one by one");
    // Now the sealed time is known, and late samples are no longer coalesced.
    let first = begin(&fixture, one(0));
    settle().await;
    let late = begin(&fixture, Samples(vec![(1, NOW.0 - 1000)]));
    let others: Vec<_> = (2..8).map(|n| begin(&fixture, one(n))).collect();
    assert_eq!(late.await.unwrap().unwrap().rejections[0].sample_count, 1);
    all_stored(others.into_iter().chain([first]).collect()).await;
    settle().await;
    assert_eq!((held(&fixture, 0).len(), fixture.writer.stats().joined_batches), (9, 2));
    check_nothing_left(&fixture);
}

#[tokio::test(start_paused = true)]
async fn an_old_backlog_is_coalesced_but_not_with_current_samples() {
    let fixture = one_group(3, 2 * MS, Limits { window: DurationMs::hours(24), ..Limits::default() });
    let mut begun = begin_all(&fixture, 0..3).await;
    begun.extend((3..7).map(|n| begin(&fixture, Samples(vec![(n, (NOW - DurationMs::hours(6)).0)]))));
    all_stored(begun).await;
    settle().await;
    let mut sizes = held(&fixture, 0);
    sizes.sort_unstable();
    assert_eq!(sizes, [1, 1, 2, 3], "the first of each kind is sent alone");
    check_nothing_left(&fixture);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_request_fails_alone() {
    let mut plane = ControlPlaneModel::new(1, 3, 64);
    plane.place();
    let (_map, receiver) = watch::channel(plane.map());
    let push = |_: GroupEntry, batch: batch::Batch| -> RpcFuture<PushReply> {
        async move {
            tokio::time::sleep(2 * MS).await;
            let is_invalid = samples_of(&batch).iter().any(|(series, _)| *series == id(5));
            let rejected = PushReply::Rejected("other labels".to_owned());
            Ok(if is_invalid { rejected } else { PushReply::Ok(GenerationNumber::FIRST) })
        }
        .boxed()
    };
    let writer = Writer::new(7, receiver, Arc::new(Only(Arc::new(PushOnly(push)))), Limits::default());
    let tenant = &TenantId::anonymous();
    let writer = &writer;
    let write = |n: u32| async move { writer.write(tenant, &one(n), NOW).await };
    let written = stream::iter((0..10).map(write)).buffered(10).collect::<Vec<_>>().await;
    for (n, written) in written.into_iter().enumerate() {
        match written {
            Err(AppendError::Malformed(why)) => assert!(n == 5 && why.contains("other labels"), "{n}: {why}"),
            other => assert!(n != 5 && other.unwrap().stored_samples == 1, "{n}"),
        }
    }
    assert_eq!((writer.stats().joined_requests, writer.stats().open_requests), (9, 0));
}

#[tokio::test(start_paused = true)]
async fn all_requests_of_a_batch_fail_if_replicas_are_unavailable() {
    let fixture = one_group(3, 2 * MS, Limits::default());
    let begun = begin_all(&fixture, 0..5).await;
    (0..3).for_each(|node| fixture.nodes.set(node, Mode::Says(PushReply::NotNow(NotNow::Unavailable))));
    for rejected in ended(begun).await {
        let rejected = rejected.unwrap().unwrap_err();
        assert!(
            matches!(&rejected, AppendError::Unavailable(why) if why.contains("accepts no samples now")),
            "{rejected}"
        );
    }
    assert_eq!(fixture.writer.stats().joined_requests, 4);
    (0..3).for_each(|node| fixture.nodes.set(node, Mode::Stopped));
    let at = Instant::now();
    for rejected in ended(begin_all(&fixture, 0..5).await).await {
        assert!(matches!(rejected.unwrap(), Err(AppendError::Unavailable(_))));
    }
    assert!((10..11).contains(&at.elapsed().as_secs()), "{:?}", at.elapsed());
    check_nothing_left(&fixture);
}

#[tokio::test(start_paused = true)]
async fn definitions_are_sent_by_the_requests_that_have_them() {
    let fixture = one_group(3, 2 * MS, Limits::default());
    all_stored(begin_all(&fixture, 0..10).await).await;
    settle().await;
    (0..3).for_each(|node| {
        let node = fixture.nodes.node(node);
        let mut node = node.lock().unwrap();
        (5..7).for_each(|n| assert!(node.labels.remove(&id(n))));
        node.log.clear();
    });
    all_stored(begin_all(&fixture, 0..10).await).await;
    settle().await;
    let found: BTreeSet<_> = {
        let node = fixture.nodes.node(0);
        let node = node.lock().unwrap();
        node.log.values().flat_map(samples_of).map(|(id, _)| id).collect()
    };
    assert_eq!(found, (0..10).map(id).collect());
    assert!(fixture.nodes.node(0).lock().unwrap().labels.contains(&id(5)));
    check_nothing_left(&fixture);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_request_removes_only_its_own_samples() {
    for after in [0, 6] {
        let fixture = one_group(3, 2 * MS, Limits::default());
        let begun = begin_all(&fixture, 0..6).await;
        // Cancel while the requests are pending, and while they are in flight.
        tokio::time::sleep(after * MS).await;
        settle().await;
        begun[3].abort();
        settle().await;
        for (n, written) in ended(begun).await.into_iter().enumerate() {
            match written {
                Err(stopped) => assert!(n == 3 && stopped.is_cancelled(), "{n}"),
                Ok(written) => assert!(n != 3 && written.unwrap().stored_samples == 1, "{n}"),
            }
        }
        settle().await;
        assert_eq!(held(&fixture, 0), if after == 0 { [1, 4] } else { [1, 5] });
        check_nothing_left(&fixture);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_stays_in_flight_when_all_requests_are_cancelled() {
    for after in [0, 20] {
        let fixture = one_group(3, Duration::from_secs(5), Limits::default());
        let begun = begin_all(&fixture, 0..6).await;
        tokio::time::sleep(after * MS).await;
        settle().await;
        begun.iter().for_each(JoinHandle::abort);
        settle().await;
        check_nothing_left(&fixture);
        assert_eq!(fixture.nodes.node(0).lock().unwrap().open, (0, 0));
        // Dropping the writer cancels pending requests, too.
        let begun = begin_all(&fixture, 0..3).await;
        begun.iter().for_each(JoinHandle::abort);
        let nodes = fixture.nodes.clone();
        drop((fixture, begun));
        settle().await;
        assert_eq!(nodes.node(0).lock().unwrap().open, (0, 0));
        assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn pending_batches_count_as_in_flight() {
    let in_flight = replication::writer::Limits {
        in_flight_bytes_max: 2 << 20,
        replica_bytes_max: 1 << 20,
        ..replication::writer::Limits::default()
    };
    let coalesce = CoalesceLimits { wait: DurationMs::secs(60), requests_max: 10_000, ..Limits::default().coalesce };
    let fixture = one_group(3, Duration::from_secs(1), Limits { in_flight, coalesce, ..Limits::default() });
    let many = |n: u32| Samples((0..700).map(|i| (n * 1000 + i, NOW.0)).collect());
    let mut begun = Vec::new();
    let mut most = 0;
    for n in 0..100 {
        begun.push(begin(&fixture, many(n)));
        settle().await;
        most = most.max(fixture.writer.stats().in_flight_bytes);
    }
    assert!(most <= 2 << 20, "{most}");
    assert!(most > 1 << 20, "the limit was not reached: {most}");
    let mut stored = 0;
    let mut rejected = 0;
    for written in ended(begun).await {
        match written.unwrap() {
            Ok(outcome) => stored += outcome.stored_samples,
            Err(AppendError::Overload { .. } | AppendError::Backpressure { .. }) => rejected += 1,
            Err(e) => panic!("{e}"),
        }
    }
    assert!(stored > 700 && rejected > 10, "{stored} stored, {rejected} refused");
    tokio::time::sleep(Duration::from_secs(60)).await;
    check_nothing_left(&fixture);
}

#[tokio::test(start_paused = true)]
async fn a_request_for_two_groups_may_be_coalesced_for_one_of_them() {
    let fixture = Fixture::new(2, 3, Limits::default());
    (0..6).for_each(|node| fixture.nodes.set(node, Mode::Slow(2 * MS)));
    let all = |from: u32| Samples((from..from + 50).map(|n| (n, NOW.0)).collect());
    let holds = |node: usize, n: u32| {
        let node = fixture.nodes.node(node);
        let node = node.lock().unwrap();
        node.log.values().any(|batch| samples_of(batch).contains(&(id(n), NOW.0)))
    };
    fixture.write(&all(0)).await.unwrap();
    settle().await;
    let of_first = (0..50).find(|n| holds(0, *n)).unwrap();
    let begun: Vec<_> = [one(of_first), all(100), all(200), one(of_first)].map(|s| begin(&fixture, s)).into();
    settle().await;
    let stored = ended(begun).await.into_iter().map(|written| written.unwrap().unwrap().stored_samples);
    assert_eq!(stored.collect::<Vec<_>>(), [1, 50, 50, 1]);
    settle().await;
    assert!((100..150).chain(200..250).all(|n| fixture.nodes.is_held_by_two(id(n), NOW.0, 3)));
    assert_eq!(
        (held(&fixture, 0).len(), held(&fixture, 3).len()),
        (3, 3),
        "the first group: a request, and three in one"
    );
    check_nothing_left(&fixture);
}

fn random_mode(random: &mut Random) -> Mode {
    match random.below(12) {
        0 => Mode::Stopped,
        1 => Mode::Dead,
        2 => Mode::ResponseLost,
        3 => Mode::Says(PushReply::Full { limit_bytes: 1 }),
        4 => Mode::Says(PushReply::NotNow(NotNow::Unavailable)),
        _ => Mode::Slow(Duration::from_millis(random.below(8))),
    }
}

/// Many concurrent requests, some of them cancelled, while members fail.
async fn run(seed: u64) -> (u64, u64) {
    let mut random = Random::new(seed);
    let groups = 1 + u32::try_from(random.below(2)).unwrap();
    let fixture = Fixture::new(groups, 3, Limits::default());
    let mut acked = 0;
    for round in 0..6_i64 {
        let node = usize::try_from(random.below(u64::from(groups * 3))).unwrap();
        match random.below(6) {
            0..=2 => fixture.nodes.set(node, random_mode(&mut random)),
            3 => fixture.nodes.node(node).lock().unwrap().labels.clear(),
            4 => {
                fixture.nodes.node(node).lock().unwrap().sealed_before = Some(TimestampMs(NOW.0 + round * 1000 - 3000))
            }
            _ => (0..groups as usize * 3).for_each(|node| fixture.nodes.set(node, Mode::Slow(3 * MS))),
        }
        let mut begun = Vec::new();
        for _ in 0..8 {
            let at = NOW.0 + round * 1000 - i64::try_from(random.below(4000)).unwrap();
            let count = 1 + u32::try_from(random.below(20)).unwrap();
            let samples = Samples((0..count).map(|i| (i * 7 % 40, at + i64::from(i))).collect());
            let written = begin(&fixture, samples.clone());
            tokio::time::sleep(Duration::from_millis(random.below(2))).await;
            if random.below(12) == 0 {
                written.abort();
            }
            begun.push((samples, written));
        }
        for (samples, written) in begun {
            match written.await {
                Err(stopped) => assert!(stopped.is_cancelled(), "seed {seed}"),
                Ok(Ok(outcome)) => {
                    acked += 1;
                    let too_old: u64 = outcome.rejections.iter().map(|r| r.sample_count).sum();
                    assert!(outcome.rejections.iter().all(|r| r.reason == RejectReason::Closed), "seed {seed}");
                    assert_eq!(outcome.stored_samples + too_old, samples.0.len() as u64, "seed {seed}, round {round}");
                    let is_held = |(n, at): &&(u32, i64)| fixture.nodes.is_held_by_two(id(*n), *at, 3);
                    let held = samples.0.iter().filter(is_held).count() as u64;
                    assert!(held >= outcome.stored_samples, "seed {seed}, round {round}: {held} of {outcome:?}");
                }
                Ok(Err(
                    AppendError::Unavailable(_) | AppendError::Overload { .. } | AppendError::Backpressure { .. },
                )) => {}
                Ok(Err(e @ AppendError::Malformed(_))) => panic!("seed {seed}: {e}"),
            }
        }
        fixture.nodes.check_equal_bytes();
    }
    (0..groups as usize * 3).for_each(|node| fixture.nodes.set(node, Mode::Well));
    tokio::time::sleep(Duration::from_secs(60)).await;
    let samples = Samples((0..40).map(|n| (n, NOW.0 + 60_000)).collect());
    assert_eq!(fixture.write(&samples).await.unwrap().stored_samples, 40, "seed {seed}");
    tokio::time::sleep(Duration::from_secs(60)).await;
    check_nothing_left(&fixture);
    (acked, fixture.writer.stats().joined_requests)
}

#[tokio::test(start_paused = true)]
async fn acknowledged_samples_are_on_two_members_under_random_faults() {
    let mut acked = 0;
    let mut joined = 0;
    for seed in harness::seeds(60) {
        let (a, j) = run(seed).await;
        acked += a;
        joined += j;
    }
    assert!(acked > 1200 && joined > 400, "{acked} acknowledged, {joined} joined");
}
