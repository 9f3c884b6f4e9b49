//! A window of a week, whose old ranges may hold 984 references to chunks.

use limits::{Memory, MemoryPlan, MemoryPurpose, MemoryRole};
use replication::replica::{PushReply, SealReply};
use role_api::Member;

use super::*;
use crate::Config;

const SERIES: u32 = 100;
/// With 400 chunks in each, the newest two fit.
const RANGES: i64 = 5;

fn week(config: Config) -> Config {
    let plan = MemoryPlan::new(Some(105_000), MemoryRole::Ingester).with_part(MemoryPurpose::Series, 1 << 30);
    // The process is out of memory, as in a storm of queries.
    let memory = Memory::measured_by(plan, || 1 << 30);
    Config { window: Arc::new(|| DurationMs::hours(7 * 24)), memory, ..config }
}

/// The start of a range that [`with_backlog`] writes.
fn start_of(number: i64) -> TimestampMs {
    range_of(TimestampMs(NOW)) - DurationMs(RANGE.0 * (20 - number))
}

async fn with_backlog(ranges: std::ops::Range<i64>) -> Closers {
    let mut closers = Closers::from_group(TestGroup::configured(week)).await;
    closers.written.clear();
    // A current sample seals the last chunk of each series.
    let times = (4 * ranges.start..4 * ranges.end).map(|n| start_of(0).0 + n * RANGE.0 / 4).chain([NOW]);
    for at in times {
        let samples = Vec::from_iter((10..10 + SERIES).map(|n| (n, at, 1.0)));
        assert!(closers.group.write(&[0, 1, 2], &samples).await);
    }
    closers.group.settled().await;
    (0..3).for_each(|n| closers.group.node(n).measure_old_ranges());
    closers
}

fn oldest_held(closers: &Closers, n: usize) -> TimestampMs {
    *closers.group.node(n).head().range_starts(TimestampMs::MIN, RANGE).first().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn old_ranges_within_their_share_stay_open_although_the_process_is_out_of_memory() {
    let closers = with_backlog(3..RANGES).await;
    assert_eq!(closers.closers[0].run().await.unwrap(), 0);
    assert_eq!(closers.group.node(0).shortened_window_problem(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_that_outruns_closing_waits_and_current_samples_do_not() {
    let mut closers = with_backlog(0..RANGES).await;
    let old = closers.group.batch(true, &[(10, start_of(RANGES).0, 1.0)]);
    assert_eq!(closers.group.push(&[0], &old).await, [PushReply::Full { limit_bytes: 0 }]);
    assert!(closers.group.write(&[0, 1, 2], &[(11, start_of(RANGES).0, 1.0), (10, NOW + 1, 1.0)]).await);
    closers.close_all(&[0, 1, 2]).await;
    assert!(matches!(closers.group.push(&[0], &old).await[0], PushReply::Ok(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_beyond_the_share_are_closed_freed_and_reported() {
    let mut closers = with_backlog(0..RANGES).await;
    closers.written.extend((0..3).map(|number| (start_of(number), 4 * u64::from(SERIES))));
    closers.close_all(&[0, 1, 2]).await;
    closers.check("the oldest three").await;
    assert_eq!([0, 1, 2].map(|n| oldest_held(&closers, n)), [start_of(3); 3]);
    let late = closers.group.batch(true, &[(10, start_of(3).0 - 1, 1.0)]);
    assert_eq!(closers.group.push(&[0], &late).await, [PushReply::Sealed(start_of(3))]);
    assert!(closers.group.write(&[0, 1, 2], &[(10, start_of(3).0 + 1, 1.0)]).await);

    // The problem outlasts the time until the next range would overflow.
    let node = closers.group.node(0);
    for (hours, is_listed) in [(2, true), (3, false)] {
        closers.group.set_clock(TimestampMs(NOW) + DurationMs::hours(hours));
        node.measure_old_ranges();
        closers.closers[0].run().await.unwrap();
        assert_eq!(node.shortened_window_problem().is_some(), is_listed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_is_closed_early_stays_for_earlier_reads_and_counts_as_held_for_stores() {
    let mut closers = with_backlog(2..RANGES).await;
    let node = closers.group.node(0);
    let expected = closers.group.read(0).await;
    let running = Member::select(&*node, closers.group.entry.clone(), everything()).await.unwrap();
    closers.written.insert(start_of(2), 4 * u64::from(SERIES));
    closers.close_all(&[0]).await;
    let _later = Member::select(&*node, closers.group.entry.clone(), everything()).await.unwrap();
    closers.closers[0].run().await.unwrap();
    assert_eq!(oldest_held(&closers, 0), start_of(2));
    assert_eq!(samples(running).await, expected);
    closers.closers[0].run().await.unwrap();
    assert_eq!(oldest_held(&closers, 0), start_of(3));

    // The window has passed the range, but stores may not have listed its block yet.
    let node = closers.group.node(1);
    closers.group.set_clock(due_at(start_of(2), DurationMs::hours(7 * 24), 0) - DurationMs::mins(10));
    node.measure_old_ranges();
    closers.close_all(&[1]).await;
    closers.group.set_clock(node.now() + DurationMs::mins(11));
    closers.closers[1].run().await.unwrap();
    assert_eq!((oldest_held(&closers, 1), node.closed_ranges().unwrap().before), (start_of(3), start_of(2)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_follows_a_range_that_its_group_has_closed_early() {
    let closers = with_backlog(3..RANGES).await;
    let node = closers.group.node(0);
    node.outages.lock().record_closed_by_others(start_of(3));
    for (number, is_sealed) in [(3, true), (4, false)] {
        let reply = node.seal(closers.group.entry.clone(), start_of(number)).await.unwrap();
        assert_eq!(matches!(reply, SealReply::Sealed { .. }), is_sealed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_pulls_an_older_range_after_an_early_free_frees_that_too() {
    let mut closers = with_backlog(2..RANGES).await;
    (0..2).for_each(|peer| closers.group.fault(2, peer, Fault::Cut));
    assert!(closers.group.write(&[0, 1], &[(10, start_of(0).0, 1.0)]).await);
    closers.written.insert(start_of(2), 4 * u64::from(SERIES));
    closers.close_all(&[0, 1]).await;
    closers.close_all(&[2]).await;
    closers.closers[2].run().await.unwrap();
    assert_eq!(oldest_held(&closers, 2), start_of(3));

    closers.group.network.faults.lock().clear();
    closers.group.settled().await;
    assert_eq!(oldest_held(&closers, 2), start_of(0));
    closers.written.insert(start_of(0), 1);
    closers.close_all(&[2]).await;
    closers.closers[2].run().await.unwrap();
    assert_eq!(oldest_held(&closers, 2), start_of(3));
    closers.check("the pulled range").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_holds_no_more_ranges_than_the_process_did() {
    let mut closers = with_backlog(0..RANGES).await;
    closers.close_all(&[0, 1, 2]).await;
    let held = closers.group.node(0).head().range_starts(TimestampMs::MIN, RANGE).len();
    let later = Vec::from_iter((RANGES..RANGES + 3).map(|number| (10, start_of(number).0, 1.0)));
    assert!(closers.group.write(&[0, 1, 2], &later).await);
    closers.group.settled().await;
    let expected = closers.group.read(0).await;
    closers.restart(0);
    assert_eq!(
        closers.group.node(0).recovery().ranges_max,
        held + 3,
        "the first three are freed before the last begin"
    );
    assert_eq!(*closers.group.node(0).freed_before.lock(), start_of(3), "so their chunk files are deleted");
    closers.group.settled().await;
    assert_eq!(closers.group.read(0).await, expected);
}
