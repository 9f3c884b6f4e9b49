//! Groups of three members: acknowledgements, resends, definitions, sealed ranges and limits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, GenerationNumber, GroupId};
use futures::FutureExt;
use model::{DurationMs, TenantId, TimestampMs};
use replication::replica::{NotNow, PushReply};
use storage::{AppendError, RejectReason};
use tokio::sync::watch;
use tokio::time::Instant;

use super::support::{Fixture, Mode, NOW, Nodes, Samples, id, samples_of};
use crate::testing::ControlPlaneModel;
use crate::{Limits, PushRejection, Writer};

/// Runs all other tasks until they wait for something, without advancing the clock.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

fn count(writer: &Writer, rejection: PushRejection) -> u64 {
    writer.stats().rejections.into_iter().find(|(r, _)| *r == rejection).map_or(0, |(_, count)| count)
}

fn one(n: u32, at: i64) -> Samples {
    Samples(vec![(n, NOW.0 + at)])
}

#[tokio::test(start_paused = true)]
async fn one_faulty_member_delays_no_acknowledgement() {
    for mode in [Mode::Stopped, Mode::Dead, Mode::Slow(Duration::from_secs(4)), Mode::ResponseLost] {
        let fixture = Fixture::new(1, 3, Limits::default());
        fixture.nodes.set(1, mode.clone());
        let begun = Instant::now();
        for i in 0..100 {
            assert_eq!(fixture.write(&one(1, i)).await.unwrap().stored_samples, 1);
            assert!(fixture.nodes.is_held_by_two(id(1), NOW.0 + i, 3), "{mode:?}");
        }
        assert_eq!(begun.elapsed(), Duration::ZERO, "{mode:?}");
        fixture.nodes.check_equal_bytes();
    }
}

#[tokio::test(start_paused = true)]
async fn batches_are_sent_again_to_a_member_that_returns() {
    let fixture = Fixture::new(1, 3, Limits::default());
    fixture.nodes.set(2, Mode::Dead);
    for i in 0..50 {
        fixture.write(&one(1, i)).await.unwrap();
    }
    assert_eq!(fixture.nodes.node(2).lock().unwrap().log.len(), 0);
    fixture.nodes.set(2, Mode::Well);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(fixture.nodes.node(2).lock().unwrap().log.len(), 50);
    let stats = fixture.writer.stats();
    assert_eq!((stats.in_flight_bytes, stats.open_calls, stats.resends), (0, 0, 50));
}

#[tokio::test(start_paused = true)]
async fn two_members_are_needed_and_lost_batches_are_sent_again() {
    let fixture = Fixture::new(1, 3, Limits::default());
    fixture.nodes.set(0, Mode::Dead);
    fixture.nodes.set(1, Mode::Stopped);
    let begun = Instant::now();
    let rejected = fixture.write(&one(1, 0)).await.unwrap_err();
    assert!(matches!(&rejected, AppendError::Unavailable(why) if why.contains("connection refused")), "{rejected}");
    assert!((10..11).contains(&begun.elapsed().as_secs()));
    assert!(!fixture.nodes.is_held_by_two(id(1), NOW.0, 3));
    // The same again, but one member recovers. A call that hangs is replaced by a new one.
    for back in [0, 1] {
        fixture.nodes.set(0, Mode::Dead);
        fixture.nodes.set(1, Mode::Stopped);
        let begun = Instant::now();
        let heal = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            fixture.nodes.set(back, Mode::Well);
        };
        let samples = one(1, 0);
        let (written, ()) = tokio::join!(fixture.write(&samples), heal);
        assert_eq!(written.unwrap().stored_samples, 1, "{back}");
        assert!(begun.elapsed().as_secs() < 8, "{:?}", begun.elapsed());
        assert!(fixture.nodes.is_held_by_two(id(1), NOW.0, 3));
    }
    fixture.nodes.check_equal_bytes();
}

#[tokio::test(start_paused = true)]
async fn acknowledgements_of_two_generations_do_not_add_up() {
    let mut fixture = Fixture::new(1, 3, Limits::default());
    fixture.nodes.set(1, Mode::Stopped);
    fixture.nodes.set(2, Mode::Stopped);
    let writer = fixture.writer.clone();
    let samples = one(1, 0);
    let written = tokio::spawn(async move { writer.write(&TenantId::anonymous(), &samples, NOW).await });
    settle().await;
    assert_eq!(fixture.nodes.node(0).lock().unwrap().log.len(), 1, "the first member has acknowledged at generation 1");
    // The third member is replaced. The new one is not filled, so it does not count.
    fixture.plane.replace_last(GroupId(0), 3);
    fixture.publish();
    settle().await;
    let both = BTreeSet::from([GenerationNumber(1), GenerationNumber(2)]);
    assert_eq!(fixture.nodes.node(0).lock().unwrap().acks.values().next(), Some(&both));
    assert!(!written.is_finished());
    assert_eq!(count(&fixture.writer, PushRejection::Unfilled), 1);
    fixture.nodes.set(1, Mode::Well);
    assert_eq!(written.await.unwrap().unwrap().stored_samples, 1);
    assert_eq!(
        fixture.nodes.node(1).lock().unwrap().acks.values().next(),
        Some(&BTreeSet::from([GenerationNumber(2)]))
    );
    settle().await;
    fixture.nodes.check_equal_bytes();
}

#[tokio::test(start_paused = true)]
async fn a_writer_with_an_old_map_learns_the_generation_from_members() {
    let mut fixture = Fixture::new(1, 3, Limits::default());
    fixture.plane.replace_last(GroupId(0), 3);
    fixture.nodes.node(0).lock().unwrap().learn(fixture.plane.entry(GroupId(0)));
    let begun = Instant::now();
    fixture.write(&one(1, 0)).await.unwrap();
    settle().await;
    assert_eq!(count(&fixture.writer, PushRejection::Stale), 1);
    assert_eq!(begun.elapsed(), Duration::ZERO);
    // Once the new member is filled, it counts.
    fixture.plane.fill_last(GroupId(0));
    fixture.publish();
    settle().await;
    let calls = fixture.nodes.node(2).lock().unwrap().calls;
    fixture.nodes.set(1, Mode::Stopped);
    fixture.write(&one(1, 1)).await.unwrap();
    assert_eq!(begun.elapsed(), Duration::ZERO);
    assert!(fixture.nodes.is_held_by_two(id(1), NOW.0 + 1, 3));
    assert_eq!(fixture.nodes.node(2).lock().unwrap().calls, calls, "the replaced member gets no more calls");
}

#[tokio::test(start_paused = true)]
async fn definitions_are_sent_to_members_that_ask_and_the_batch_stays_the_same() {
    let fixture = Fixture::new(1, 3, Limits::default());
    let all = |at| Samples((0..20).map(|n| (n, NOW.0 + at)).collect());
    fixture.write(&all(0)).await.unwrap();
    settle().await;
    // If one member requests definitions, the request does not wait for it, and the next batch has the definitions.
    fixture.nodes.node(1).lock().unwrap().labels.clear();
    fixture.write(&all(1)).await.unwrap();
    settle().await;
    fixture.write(&all(2)).await.unwrap();
    settle().await;
    assert_eq!(fixture.nodes.node(1).lock().unwrap().labels.len(), 20);
    // If all three members request definitions, each gets the same batch of definitions, and then the same batch of
    // samples.
    for i in 0..3 {
        fixture.nodes.node(i).lock().unwrap().labels.clear();
    }
    let before = fixture.nodes.node(0).lock().unwrap().log.keys().next_back().copied();
    assert_eq!(fixture.write(&all(3)).await.unwrap().stored_samples, 20);
    settle().await;
    for i in 0..3 {
        let node = fixture.nodes.node(i);
        let node = node.lock().unwrap();
        assert_eq!((node.labels.len(), node.open), (20, (0, 0)));
        let last = node.log.iter().filter(|(name, _)| Some(**name) > before);
        let last: Vec<usize> = last.map(|(_, batch)| samples_of(batch).len()).collect();
        assert_eq!(last.iter().sum::<usize>(), 20, "{i}: {last:?}");
        assert!(last.contains(&0), "definitions are sent without samples");
    }
    fixture.nodes.check_equal_bytes();
    // The writer knows again that the members have the definitions.
    let needs = count(&fixture.writer, PushRejection::Need);
    fixture.write(&all(4)).await.unwrap();
    settle().await;
    assert_eq!(count(&fixture.writer, PushRejection::Need), needs);
    assert_eq!(fixture.writer.stats().in_flight_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn many_definitions_are_split_into_batches() {
    let fixture = Fixture::new(1, 3, Limits::default());
    let all = |at| Samples((1_000_001..1_000_041).map(|n| (n, NOW.0 + at)).collect());
    fixture.write(&all(0)).await.unwrap();
    settle().await;
    for i in 0..3 {
        fixture.nodes.node(i).lock().unwrap().labels.clear();
    }
    assert_eq!(fixture.write(&all(1)).await.unwrap().stored_samples, 40);
    settle().await;
    let node = fixture.nodes.node(2);
    let without_samples = node.lock().unwrap().log.values().filter(|b| samples_of(b).is_empty()).count();
    assert!(without_samples >= 3, "40 x 60 KB in batches of at most 1 MiB: {without_samples}");
    fixture.nodes.check_equal_bytes();
    // Above the limit for definitions, the write fails, and the caller retries it.
    let plan = limits::MemoryPlan::default().with_part(limits::MemoryPurpose::Definitions, 1 << 20);
    let fixture = Fixture::new(1, 3, Limits::within(&limits::Memory::new(plan)));
    fixture.write(&all(0)).await.unwrap();
    settle().await;
    for i in 0..3 {
        fixture.nodes.node(i).lock().unwrap().labels.clear();
    }
    assert!(
        matches!(fixture.write(&all(1)).await, Err(AppendError::Overload { limit_bytes }) if limit_bytes == 1 << 20)
    );
    assert_eq!(
        fixture.write(&all(1)).await.unwrap().stored_samples,
        40,
        "unknown series are now defined with their samples"
    );
}

#[tokio::test(start_paused = true)]
async fn samples_of_sealed_ranges_are_rejected_and_the_rest_is_stored() {
    for sealed in [vec![0], vec![1, 2], vec![0, 1, 2]] {
        let fixture = Fixture::new(1, 3, Limits::default());
        for i in &sealed {
            fixture.nodes.node(*i).lock().unwrap().sealed_before = Some(TimestampMs(NOW.0 - 100));
        }
        let samples = Samples(vec![(1, NOW.0 - 101), (1, NOW.0 - 100), (2, NOW.0 - 500), (3, NOW.0)]);
        let outcome = fixture.write(&samples).await.unwrap();
        if sealed.len() > 1 {
            let rejected: Vec<_> = outcome.rejections.iter().map(|r| (r.reason, r.sample_count)).collect();
            assert_eq!((outcome.stored_samples, rejected), (2, vec![(RejectReason::Closed, 2)]), "{sealed:?}");
        }
        assert!(fixture.nodes.is_held_by_two(id(1), NOW.0 - 100, 3));
        assert!(fixture.nodes.is_held_by_two(id(3), NOW.0, 3));
        settle().await;
        fixture.nodes.check_equal_bytes();
        assert_eq!(fixture.writer.stats().open_requests, 0);
        // All samples are in the sealed range.
        if sealed.len() == 3 {
            let outcome = fixture.write(&Samples(vec![(1, NOW.0 - 200), (9, NOW.0 - 200)])).await.unwrap();
            assert_eq!((outcome.stored_samples, outcome.rejections[0].sample_count), (0, 2));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rejections_by_two_members_are_returned_at_once() {
    let full = || Mode::Says(PushReply::Full { limit_bytes: 77 });
    let fixture = Fixture::new(1, 3, Limits::default());
    let begun = Instant::now();
    fixture.nodes.set(0, full());
    fixture.write(&one(1, 0)).await.unwrap();
    fixture.nodes.set(1, full());
    assert!(matches!(fixture.write(&one(1, 1)).await, Err(AppendError::Overload { limit_bytes: 77 })));
    let not_now = || Mode::Says(PushReply::NotNow(NotNow::Unavailable));
    fixture.nodes.set(0, not_now());
    fixture.nodes.set(1, not_now());
    assert!(matches!(fixture.write(&one(1, 2)).await, Err(AppendError::Unavailable(_))));
    let never = || Mode::Says(PushReply::Rejected("held with other labels".to_owned()));
    fixture.nodes.set(0, never());
    fixture.nodes.set(1, never());
    let rejected = fixture.write(&one(1, 3)).await.unwrap_err();
    assert!(matches!(&rejected, AppendError::Malformed(why) if why.ends_with("held with other labels")), "{rejected}");
    fixture.nodes.set(1, Mode::Well);
    fixture.write(&one(1, 4)).await.unwrap();
    settle().await;
    assert_eq!((begun.elapsed(), fixture.writer.stats().open_requests), (Duration::ZERO, 0));
    assert_eq!((fixture.writer.stats().in_flight_bytes, count(&fixture.writer, PushRejection::Rejected)), (0, 3));
}

#[tokio::test(start_paused = true)]
async fn each_group_gets_one_batch_with_its_series() {
    let fixture = Fixture::new(4, 3, Limits::default());
    let samples = Samples((0..500).map(|n| (n, NOW.0)).collect());
    let outcome = fixture.write(&samples).await.unwrap();
    settle().await;
    assert_eq!(outcome.stored_samples, 500);
    let map = fixture.plane.map();
    for i in 0..12 {
        let node = fixture.nodes.node(i);
        let node = node.lock().unwrap();
        assert_eq!(node.log.len(), 1, "one batch, although there are 64 partitions");
        let group = GroupId(u32::try_from(i / 3).unwrap());
        let (name, batch) = node.log.iter().next().unwrap();
        assert_eq!((name.0, batch.header().group), (group, group.0));
        let owned = |id| cluster::owner(&TenantId::anonymous(), id, NOW, &map) == Some(group);
        let of_it: BTreeSet<_> = (0..500).map(id).filter(|id| owned(*id)).map(|id| (id, NOW.0)).collect();
        assert_eq!(samples_of(batch).into_iter().collect::<BTreeSet<_>>(), of_it);
    }
    // If one group is unavailable, the caller retries, and the other groups get their samples again.
    for i in 3..6 {
        fixture.nodes.set(i, Mode::Says(PushReply::NotNow(NotNow::Unavailable)));
    }
    let samples = Samples((0..500).map(|n| (n, NOW.0 + 1)).collect());
    assert!(matches!(fixture.write(&samples).await, Err(AppendError::Unavailable(_))));
    for i in 3..6 {
        fixture.nodes.set(i, Mode::Well);
    }
    assert_eq!(fixture.write(&samples).await.unwrap().stored_samples, 500);
    assert!((0..500).all(|n| fixture.nodes.is_held_by_two(id(n), NOW.0 + 1, 3)));
    settle().await;
    fixture.nodes.check_equal_bytes();
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_before_every_partition_has_a_group() {
    let (map, receiver) = watch::channel(Arc::new(ClusterMap::default()));
    let nodes = Nodes::default();
    let writer = Writer::new(7, receiver, Arc::new(nodes.clone()), Limits::default());
    let write = async || writer.write(&TenantId::anonymous(), &one(1, 0), NOW).await;
    let why = async || match write().await {
        Err(AppendError::Unavailable(why)) => why,
        other => panic!("{other:?}"),
    };
    assert_eq!(why().await, "the cluster map is empty so far");
    let mut plane = ControlPlaneModel::new(2, 3, 64);
    map.send_replace(plane.map());
    settle().await;
    assert_eq!(why().await, "partition 0 of 64 has no group yet");
    plane.place();
    map.send_replace(plane.map());
    settle().await;
    assert_eq!(write().await.unwrap().stored_samples, 1);
    // The writer keeps the last map when its sender is dropped.
    drop(map);
    settle().await;
    assert_eq!(write().await.unwrap().stored_samples, 1);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_request_leaves_nothing_behind() {
    let fixture = Fixture::new(1, 3, Limits::default());
    (0..3).for_each(|i| fixture.nodes.set(i, Mode::Stopped));
    let samples = one(1, 0);
    let mut written = Box::pin(fixture.write(&samples));
    assert!(written.as_mut().now_or_never().is_none());
    settle().await;
    assert_eq!((fixture.writer.stats().open_requests, fixture.nodes.node(0).lock().unwrap().open.0), (1, 1));
    drop(written);
    settle().await;
    let stats = fixture.writer.stats();
    assert_eq!((stats.open_requests, stats.open_calls, stats.in_flight_bytes), (0, 0, 0));
    assert_eq!(fixture.nodes.node(0).lock().unwrap().open, (0, 0), "the calls have ended");
    // Dropping the writer ends its calls and its timer.
    fixture.nodes.set(0, Mode::Well);
    fixture.nodes.set(1, Mode::Well);
    fixture.write(&samples).await.unwrap();
    assert_eq!(fixture.nodes.node(2).lock().unwrap().open.0, 1);
    let nodes = fixture.nodes.clone();
    drop(fixture);
    settle().await;
    assert_eq!(nodes.node(2).lock().unwrap().open.0, 0);
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
}

#[tokio::test(start_paused = true)]
async fn memory_for_a_failed_member_stays_bounded_for_an_hour() {
    for mode in [Mode::Stopped, Mode::Dead] {
        let in_flight = replication::writer::Limits {
            in_flight_bytes_max: 4 << 20,
            replica_bytes_max: 1 << 20,
            ..replication::writer::Limits::default()
        };
        let fixture = Fixture::new(1, 3, Limits { in_flight, ..Limits::default() });
        fixture.nodes.set(2, mode.clone());
        let begun = Instant::now();
        let mut most = BTreeMap::<&str, usize>::new();
        let mut at_most = |what, value| {
            let most = most.entry(what).or_default();
            *most = (*most).max(value);
        };
        while begun.elapsed() < DurationMs::hours(1).to_std() {
            let at = NOW.0 + i64::try_from(begun.elapsed().as_millis()).unwrap() / 10;
            // About 20 KB.
            let samples = Samples((0..700).map(|n| (n, at)).collect());
            let before = Instant::now();
            assert_eq!(fixture.write(&samples).await.unwrap().stored_samples, 700);
            assert_eq!(before.elapsed(), Duration::ZERO);
            let stats = fixture.writer.stats();
            at_most("in flight", stats.in_flight_bytes);
            at_most("outstanding", stats.outstanding_bytes.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0));
            at_most("calls", stats.open_calls);
            (0..2).for_each(|i| fixture.nodes.node(i).lock().unwrap().log.clear());
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        let (open, most_open) = {
            let node = fixture.nodes.node(2);
            let node = node.lock().unwrap();
            (node.open.1, node.open_bytes_max)
        };
        assert!(most["in flight"] <= 4 << 20 && most["outstanding"] <= 1 << 20, "{mode:?}: {most:?}");
        assert!(open <= 1 << 20 && most_open <= 1 << 20, "{mode:?}: {open} {most_open}");
        assert!(most["outstanding"] > 900_000, "{mode:?}: the limit was not reached: {most:?}");
        // Without new writes, all memory is released.
        tokio::time::sleep(Duration::from_secs(31)).await;
        let stats = fixture.writer.stats();
        assert_eq!((stats.in_flight_bytes, stats.open_calls), (0, 0), "{mode:?}");
        assert_eq!(fixture.nodes.node(2).lock().unwrap().open, (0, 0));
    }
}
