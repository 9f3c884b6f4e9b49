//! A group and a writer after an outage of five hours.

use limits::{Memory, MemoryPlan};
use replication::range::range_of;
use role_api::Member;

use super::test_group::{Fault, MembersFrom, TestGroup, until};
use super::*;
use crate::outages::WriteOutages;

const START: TimestampMs = TimestampMs(NOW.0 - DurationMs::hours(5).0);

fn after_stop_of(stopped: &[usize]) -> TestGroup {
    let group = TestGroup::new();
    for n in stopped {
        *group.node(*n).outages.lock() = WriteOutages::at_start("", START, NOW);
    }
    group
}

fn new_writer(group: &TestGroup) -> Writer {
    let mut plane = writer::testing::ControlPlaneModel::new(1, 3, 16);
    plane.place();
    let members = Arc::new(MembersFrom { network: group.network.clone(), from: 3 });
    Writer::new(7, tokio::sync::watch::channel(plane.map()).1, members, Limits::default())
}

/// How many samples are stored; `None` if the sender has to try again.
async fn attempt(writer: &Writer, now: TimestampMs) -> Option<u64> {
    let oldest = START - Limits::default().window;
    let samples = Samples(vec![(1, oldest.0 - 1, 1.0), (1, oldest.0, 1.0), (1, START.0, 1.0)]);
    match writer.write(&TenantId::anonymous(), &samples, now).await {
        Err(AppendError::Unavailable(_)) => None,
        outcome => Some(outcome.unwrap().stored_samples),
    }
}

/// Two attempts of a sender with a long backoff.
async fn send_backlog(group: &TestGroup) -> [Option<u64>; 2] {
    let writer = new_writer(group);
    [attempt(&writer, NOW).await, attempt(&writer, NOW + DurationMs::mins(5)).await]
}

async fn seals(group: &TestGroup, n: usize) -> bool {
    matches!(group.node(n).seal(group.entry.clone(), range_of(START)).await.unwrap(), SealReply::Sealed { .. })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_window_counts_from_an_outage_only_if_most_members_had_it() {
    assert_eq!(send_backlog(&after_stop_of(&[0, 1, 2])).await, [None, Some(2)]);
    assert_eq!(send_backlog(&after_stop_of(&[0, 2])).await, [None, Some(2)]);
    assert_eq!(send_backlog(&after_stop_of(&[0])).await, [Some(0), Some(0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_sample_is_rejected_as_too_old_while_the_outage_lasts() {
    let group = after_stop_of(&[]);
    group.fault(3, 0, Fault::Cut);
    group.fault(3, 1, Fault::Cut);
    assert_eq!(send_backlog(&group).await, [None, None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_quorum_keeps_ranges_open_within_its_memory() {
    let group = after_stop_of(&[]);
    for now in [START, NOW] {
        group.node(0).observe_outage(now, &Memory::default()).await;
    }
    assert!(!seals(&group, 0).await);
    let full = Memory::measured_by(MemoryPlan::new(Some(1 << 30), limits::MemoryRole::Ingester), || 1 << 30);
    group.node(0).observe_outage(NOW, &full).await;
    assert!(seals(&group, 0).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_away_alone_keeps_no_range_open() {
    let mut group = after_stop_of(&[0]);
    assert!(!seals(&group, 0).await);
    group.pull(0);
    until("it knows its peers", || group.node(0).pulls.members().is_some()).await;
    group.node(0).observe_outage(NOW, &Memory::default()).await;
    assert!(seals(&group, 0).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_learns_that_the_time_for_the_backlog_is_over() {
    let group = after_stop_of(&[0, 1, 2]);
    let writer = new_writer(&group);
    assert_eq!(attempt(&writer, NOW).await, None);
    (0..3).for_each(|n| group.node(n).outages.lock().clear());
    let rejected = async {
        while attempt(&writer, NOW + DurationMs::mins(5)).await != Some(0) {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), rejected).await.unwrap();
}
