//! Partitions that move to another group while samples are written.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use batch::Batch;
use cluster::GroupId;
use model::{DurationMs, SeriesId, TimestampMs};
use replication::replica::{NotNow, PushReply};
use storage::AppendError;

use super::support::{Fixture, Mode, NOW, Samples, id, samples_of};
use crate::Limits;

const SINCE: TimestampMs = TimestampMs(NOW.0 + 1000);

/// The samples of each group, and the series that it knows.
fn held(fixture: &Fixture, group: u32) -> (BTreeSet<(SeriesId, i64)>, BTreeSet<SeriesId>) {
    let node = fixture.nodes.node(group as usize * 3);
    let node = node.lock().unwrap();
    let batches: Vec<&Batch> = node.log.iter().filter(|((of, _), _)| *of == GroupId(group)).map(|(_, b)| b).collect();
    (batches.into_iter().flat_map(samples_of).collect(), node.labels.clone())
}

async fn follows_map() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_sample_goes_to_the_owner_at_its_time() {
    let mut fixture = Fixture::new(2, 3, Limits::default());
    let times = [-DurationMs::hours(1).0, 0, 999, 1000, 1001, 60_000];
    let all = |series: std::ops::Range<u32>| Samples(series.flat_map(|n| times.map(|at| (n, NOW.0 + at))).collect());
    // Half of the series are known when their partitions move.
    fixture.write(&all(0..40)).await.unwrap();
    let (before, _) = held(&fixture, 1);
    fixture.plane.move_all(GroupId(1), SINCE);
    fixture.publish();
    follows_map().await;
    assert_eq!(fixture.write(&all(0..80)).await.unwrap().stored_samples, 80 * 6);
    let mut owners: BTreeMap<bool, BTreeSet<bool>> = BTreeMap::new();
    let (first, _) = held(&fixture, 0);
    let (second, known) = held(&fixture, 1);
    for n in 40..80 {
        let is_moved = id(n).partition(64).0.is_multiple_of(2);
        for at in times.map(|at| NOW.0 + at) {
            let in_first = first.contains(&(id(n), at));
            let in_second = second.contains(&(id(n), at));
            assert_eq!((in_first, in_second), (is_moved && at < SINCE.0, !is_moved || at >= SINCE.0), "{n} {at}");
            owners.entry(is_moved).or_default().insert(in_first);
        }
    }
    assert_eq!(owners[&true].len(), 2, "some series have samples in both groups");
    assert!((0..80).all(|n| known.contains(&id(n))), "the new owner learns all labels");
    assert!(before.is_subset(&second));
    fixture.nodes.check_equal_bytes();
}

#[tokio::test(start_paused = true)]
async fn a_writer_with_an_old_map_sends_again_by_the_new_one() {
    let mut fixture = Fixture::new(2, 3, Limits::default());
    let series = (0..40).find(|n| id(*n).partition(64).0.is_multiple_of(2)).unwrap();
    let samples = Samples(vec![(series, SINCE.0), (series, NOW.0)]);
    // Two of three replicas know the move.
    (0..2).for_each(|n| fixture.nodes.set(n, Mode::Says(PushReply::NotNow(NotNow::Moved))));
    fixture.plane.move_all(GroupId(1), SINCE);
    let (written, ()) = tokio::join!(fixture.write(&samples), async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert!(held(&fixture, 1).0.is_empty(), "it waits for the new map");
        (0..2).for_each(|n| fixture.nodes.set(n, Mode::Well));
        fixture.publish();
    });
    assert_eq!(written.unwrap().stored_samples, 2);
    assert_eq!(held(&fixture, 1).0, BTreeSet::from([(id(series), SINCE.0)]));
    assert_eq!(held(&fixture, 0).0, BTreeSet::from([(id(series), NOW.0)]));
    // If the map never comes, the sender has to try again.
    (0..6).for_each(|n| fixture.nodes.set(n, Mode::Says(PushReply::NotNow(NotNow::Moved))));
    let begun = tokio::time::Instant::now();
    let rejected = fixture.write(&samples).await.unwrap_err();
    assert!(matches!(&rejected, AppendError::Unavailable(why) if why.contains("partitions move")), "{rejected}");
    assert_eq!(begun.elapsed(), Duration::from_secs(10));
}

#[tokio::test(start_paused = true)]
async fn definitions_that_a_group_asks_for_go_to_that_group() {
    let mut fixture = Fixture::new(2, 3, Limits::default());
    let samples = |at: i64| Samples((0..40).map(|n| (n, at)).collect());
    fixture.write(&samples(NOW.0)).await.unwrap();
    fixture.plane.move_all(GroupId(1), SINCE);
    fixture.publish();
    follows_map().await;
    // The writer assumes that the series are known, and the new owner requests their definitions.
    fixture.write(&samples(SINCE.0)).await.unwrap();
    // The old owner has forgotten the series, for instance after a restart, and requests their definitions for late
    // samples.
    (0..3).for_each(|n| fixture.nodes.node(n).lock().unwrap().labels.clear());
    fixture.write(&samples(NOW.0 + 1)).await.unwrap();
    let moved: Vec<SeriesId> = (0..40).map(id).filter(|id| id.partition(64).0 % 2 == 0).collect();
    let (late, again) = held(&fixture, 0);
    let (new, known) = held(&fixture, 1);
    for id in moved {
        assert!(again.contains(&id) && late.contains(&(id, NOW.0 + 1)));
        assert!(known.contains(&id) && new.contains(&(id, SINCE.0)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_waits_for_a_hung_group_succeeds_when_that_fails_over() {
    let mut fixture = Fixture::new(2, 3, Limits::default());
    let samples_at = |at: i64| Samples((0..40).map(|n| (n, at)).collect());
    fixture.write(&samples_at(NOW.0)).await.unwrap();
    (1..3).for_each(|n| fixture.nodes.set(n, Mode::Stopped));
    fixture.plane.fail_over(GroupId(0));
    let began = tokio::time::Instant::now();
    let old = samples_at(NOW.0 - 60_000);
    let (written, ()) = tokio::join!(fixture.write(&old), async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        fixture.publish();
    });
    assert!(written.unwrap().stored_samples == 40 && began.elapsed() < Duration::from_secs(2));
    let count_in_substitute =
        |fixture: &Fixture, at: i64| held(fixture, 1).0.iter().filter(|held| held.1 == at).count();
    assert_eq!(count_in_substitute(&fixture, NOW.0 - 60_000), 40);

    (1..3).for_each(|n| fixture.nodes.set(n, Mode::Well));
    fixture.plane.end_failover(GroupId(0));
    fixture.publish();
    follows_map().await;
    fixture.write(&samples_at(NOW.0 + 1)).await.unwrap();
    assert_eq!(count_in_substitute(&fixture, NOW.0 + 1), count_in_substitute(&fixture, NOW.0));
}
