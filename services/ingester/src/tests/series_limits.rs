//! Series limits in a group of three. `tests/e2e` tests them with the whole binary.

use std::sync::Arc;
use std::time::Duration;

use deletions::{DeletedRange, Deletions};
use limits::{Memory, MemoryPlan, MemoryPurpose, MemoryRole};
use model::{Matcher, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use replication::replica::{NotNow, PushReply};
use tokio::sync::watch;

use super::test_group::*;
use crate::Config;
use crate::member_slot::MemberSlot;
use crate::node::readiness::notes;

/// A metric may have 80 series: four fifths of a quarter more.
fn limited(config: Config) -> Config {
    Config { cluster_series_max: Some(80), ..config }
}

fn samples_of(numbers: std::ops::Range<u32>, at: i64) -> Vec<(u32, i64, f64)> {
    numbers.map(|n| (n, at, 1.0)).collect()
}

/// The third member has this much memory: less than this process takes, and for series 60 % of it.
fn third_has(memory_bytes: u64, config: Config) -> Config {
    let memory_bytes = (config.replica == id(2)).then_some(memory_bytes);
    Config { memory: Memory::new(MemoryPlan::new(memory_bytes, MemoryRole::Ingester)), ..config }
}

fn problems(group: &TestGroup, n: usize) -> Vec<String> {
    group.node(n).limit_problems().into_iter().map(|problem| problem.name.to_string()).collect()
}

/// Runs the background work of the limits until the result is dropped.
pub(super) fn watch_limits(group: &TestGroup, n: usize, deletions: Deletions) -> watch::Sender<bool> {
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(group.node(n).limits_loop(deletions, stopped));
    stop
}

/// A group with all the series that it may have.
async fn full_group() -> TestGroup {
    with_80_series(limited).await
}

async fn with_80_series(configure: fn(Config) -> Config) -> TestGroup {
    let mut group = TestGroup::configured(configure);
    (0..3).for_each(|n| group.pull(n));
    while (0..3).any(|n| group.node(n).peers().values().all(|peer| peer.pulled.is_none())) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // To one member only: another that pulls the batch while it checks it counts its series twice.
    assert!(group.write(&[0], &samples_of(0..80, NOW)).await);
    group.settled().await;
    until("all have applied it", || (0..3).all(|n| group.node(n).limit_status().series == 80)).await;
    group
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_reject_the_same_new_series_and_take_samples_of_the_others() {
    let mut group = full_group().await;
    let batch = group.batch(true, &samples_of(79..82, NOW + 1));
    for reply in group.push(&[0, 1, 2], &batch).await {
        let PushReply::Limited { mut ids, why } = reply else { panic!("{reply:?}") };
        ids.retain(|id| ![series(80), series(81)].contains(id));
        assert!(ids.is_empty() && why.contains("--storage.max-series=80") && why.contains("label \"n\""), "{why}");
    }
    assert!(group.write(&[1, 2], &samples_of(0..80, NOW + 2)).await);
    group.settled().await;
    assert_eq!(group.read(0).await.len(), 160);
    assert_eq!(problems(&group, 0), ["NarthexSeriesRefused", "NarthexSeriesNearLimit"]);
}

/// A group whose members have pulled once, and pull again only when the test says so.
async fn group_without_pulls() -> TestGroup {
    let group = TestGroup::configured(limited);
    for n in 0..3 {
        group.pull_once(n).await;
    }
    group
}

/// Series count twice until the apply thread has dropped the reservation of their batch.
async fn until_none_is_pending(group: &TestGroup, n: usize) {
    group.node(n).change(|_| Default::default()).await.unwrap();
}

fn is_deferred(reply: &PushReply) -> bool {
    matches!(reply, PushReply::Limited { ids, .. } if ids.is_empty())
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_get_batches_in_different_orders_store_the_same_series() {
    let mut group = group_without_pulls().await;
    let batches = [0, 100, 200].map(|first| group.batch(true, &samples_of(first..first + 80, NOW)));
    for (n, batch) in batches.iter().enumerate() {
        let reply = group.push(&[n], batch).await.remove(0);
        assert_eq!(is_deferred(&reply), n > 0, "{reply:?}");
    }
    (0..3).for_each(|n| group.pull(n));
    group.settled().await;
    until("all have applied it", || (0..3).all(|n| group.node(n).limit_status().series == 80)).await;
    until_none_is_pending(&group, 0).await;
    assert!(group.push(&[1, 2], &batches[0]).await.iter().all(|reply| matches!(reply, PushReply::Ok(_))));
    for reply in group.push(&[0, 1, 2], &batches[1]).await {
        assert!(matches!(&reply, PushReply::Limited { ids, .. } if ids.len() == 80), "{reply:?}");
    }
    let batch = group.batch_of("other", true, &samples_of(0..1, NOW));
    assert!(matches!(group.push(&[0], &batch).await[..], [PushReply::Ok(_)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn later_members_admit_in_turn_what_the_first_does_not_get() {
    let mut group = group_without_pulls().await;
    let few = group.batch(true, &samples_of(0..5, NOW));
    assert!(!group.push(&[1, 2], &few).await.iter().any(is_deferred));
    let many = group.batch(true, &samples_of(5..50, NOW));
    assert!(group.push(&[1, 2], &many).await.iter().all(is_deferred));
    group.set_clock(TimestampMs(NOW + 2000));
    assert!(group.push(&[1, 2], &many).await.iter().all(is_deferred), "they have not pulled since");
    group.pull_once(1).await;
    group.pull_once(2).await;
    assert!(matches!(&group.push(&[1, 2], &many).await[..], [PushReply::Ok(_), third] if is_deferred(third)));

    group.crash(0);
    group.pull_once(1).await;
    until_none_is_pending(&group, 1).await;
    let more = group.batch(true, &samples_of(50..60, NOW));
    assert!(matches!(group.push(&[1], &more).await[..], [PushReply::Ok(_)]), "it waits for a member that is down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_not_pulled_since_its_start_admits_no_series() {
    let mut group = full_group().await;
    group.crash(2);
    group.start(2);
    let batch = group.batch(true, &samples_of(100..101, NOW + 1));
    assert_eq!(group.push(&[2], &batch).await, [PushReply::NotNow(NotNow::Unavailable)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_gives_the_room_back_also_after_a_restart() {
    let mut group = full_group().await;
    assert!(!group.write(&[0], &samples_of(80..90, NOW + 1)).await);
    let range = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
    let matchers = [Matcher::equal("__name__", "m")].into();
    let deleted = DeletedRange { id: 1, tenant: TenantId::anonymous(), matchers, range, requested: None };
    for n in 0..3 {
        group.node(n).free(vec![deleted.clone()]).await.unwrap();
    }
    // The later members take so many new series only from the first.
    assert!(group.write(&[0], &samples_of(80..90, NOW + 1)).await);
    group.settled().await;
    until("all have applied it", || (0..3).all(|n| group.node(n).limit_status().series == 10)).await;
    assert_eq!(group.node(0).limit_problems(), []);
    group.crash(0);
    group.start(0);
    assert_eq!([0, 1, 2].map(|n| group.node(n).limit_status().series), [10; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_metric_with_few_series_is_not_blamed_for_a_full_budget() {
    let mut group = full_group().await;
    // Each metric takes four fifths of what is left.
    for name in ["b", "c", "d", "e"] {
        let batch = group.batch_of(name, true, &samples_of(0..80, NOW));
        let PushReply::Limited { ids, .. } = group.push(&[0], &batch).await.remove(0) else { panic!("admitted") };
        let admitted = samples_of(0..80, NOW).into_iter().filter(|(n, ..)| !ids.contains(&series_of(name, *n)));
        let batch = group.batch_of(name, true, &admitted.collect::<Vec<_>>());
        group.push(&[0], &batch).await;
    }
    let batch = group.batch_of("innocent", true, &samples_of(0..9, NOW));
    let PushReply::Limited { why, .. } = group.push(&[0], &batch).await.remove(0) else { panic!("admitted") };
    assert!(why.contains("\"innocent\"") && why.ends_with("Other metrics have used up the limit"), "{why}");
    assert!(!group.write(&[0], &samples_of(80..81, NOW)).await);
    let problem = group.node(0).limit_problems().remove(0);
    assert!(problem.description.contains("metric \"m\"") && problem.advice.contains("label \"n\""), "{problem:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_that_waits_for_a_member_is_a_problem_until_it_is_back() {
    let mut group = full_group().await;
    group.crash(2);
    assert!(group.write(&[0, 1], &samples_of(0..80, NOW - 1)).await);
    group.set_clock(TimestampMs(NOW + 60_000));
    let _running = watch_limits(&group, 0, ControlPlaneModel::new().delete());
    let names_the_member = |problem: &health::Problem| problem.description.contains("in memory until n2 has");
    until("the problem", || group.node(0).limit_problems().iter().any(names_the_member)).await;
    assert_eq!(group.node(0).limit_status().series, 80);
    group.start(2);
    group.pull(2);
    until("the room is back", || problems(&group, 0).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_frees_deleted_series_that_it_has_copied() {
    let mut group = full_group().await;
    let control = Arc::new(Mutex::new(ControlPlaneModel::new()));
    let deletions = control.lock().delete();
    group.crash(2);
    control.lock().replace(2, 3);
    group.entry = control.lock().entry();
    group.start(3);
    (0..2).for_each(|n| group.node(n).adopt(&group.entry));
    let _running = watch_limits(&group, 3, deletions);
    // Usually it has applied the deletion to its empty head by then.
    tokio::time::sleep(Duration::from_millis(600)).await;
    group.fill(3, &control);
    group.pull(3);
    until("it is filled", || control.lock().entry().newest().all_filled()).await;
    let entry = control.lock().entry();
    [0, 1, 3].into_iter().for_each(|n| group.node(n).adopt(&entry));
    assert!(group.node(3).head().stats().appended_samples >= 80);
    until("the series are freed", || group.node(3).limit_status().series == 0).await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_out_of_memory_takes_no_writes_and_is_not_repaired() {
    let mut group = with_80_series(|config| third_has(1 << 20, config)).await;
    let slot = MemberSlot::default();
    let map = cluster::ClusterMap::default();
    slot.fill(group.node(2), None);
    until("it is repaired", || notes(&slot, &map, group.node(2).replica()) == ["repaired"]).await;
    let _running = watch_limits(&group, 2, Deletions::new(watch::channel(Arc::default()).1));
    until("it is out of memory", || group.node(2).is_out_of_memory()).await;
    assert!(
        notes(&slot, &map, group.node(2).replica()).contains(&"group 0: this ingester stores no samples".to_owned())
    );
    assert_eq!(problems(&group, 2), ["NarthexOutOfMemory"]);
    let batch = group.batch(false, &samples_of(0..1, NOW + 1));
    assert_eq!(group.push(&[2], &batch).await, [PushReply::Full { limit_bytes: 0 }]);
    // Its series are within its limit, so it still follows its peers.
    assert!(group.write(&[0, 1], &samples_of(0..90, NOW + 2)).await);
    group.settled().await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_less_memory_than_its_peers_stays_behind_until_series_are_deleted() {
    // Its limit is 76 series, and it takes a tenth more from its peers.
    let mut group = with_80_series(|config| third_has(88_000, config)).await;
    assert!(group.write(&[0, 1], &samples_of(80..90, NOW + 1)).await);
    let lacks_memory = |peer: &crate::PeerStatus| {
        peer.failure
            .as_ref()
            .is_some_and(|f| f.reason.contains("--memory.limit") && f.advice.text.contains("as much memory"))
    };
    until("pulls stop", || group.node(2).peers().values().all(lacks_memory)).await;
    assert_eq!(group.node(2).limit_status().series, 80);
    assert!(group.node(2).limit_problems()[0].advice.contains("the same limit"));
    let _running = watch_limits(&group, 2, ControlPlaneModel::new().delete());
    group.settled().await;
    group.node(2).change(|_| Default::default()).await.unwrap();
    assert_eq!(group.read(2).await.len(), 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_beyond_the_bytes_in_flight_is_rejected() {
    let mut group = TestGroup::configured(|config| with_part(MemoryPurpose::Batches, 2000, config));
    let batch = group.batch(true, &samples_of(0..100, NOW));
    assert_eq!(group.push(&[0], &batch).await, [PushReply::Full { limit_bytes: 2000 }]);
    assert!(group.write(&[0], &samples_of(0..1, NOW)).await);
}
