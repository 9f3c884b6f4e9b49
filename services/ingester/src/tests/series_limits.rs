//! Limits for series in a group of three. `tests/e2e` shows them in the whole program.

use std::time::Duration;

use deletions::Deleted;
use model::{Matcher, TenantId, TimeRange, TimestampMs};
use replication::replica::{NotNow, PushReply};

use super::test_group::*;
use crate::{Config, SeriesLimits};

/// A metric may have 80 series: four fifths of a quarter more.
fn limited(config: Config) -> Config {
    Config { series_limits: SeriesLimits { series_max: Some(80), memory_bytes: None }, ..config }
}

fn samples_of(numbers: std::ops::Range<u32>, at: i64) -> Vec<(u32, i64, f64)> {
    numbers.map(|n| (n, at, 1.0)).collect()
}

/// A group with all the series that it may have.
async fn full_group() -> TestGroup {
    let mut group = TestGroup::configured(limited);
    (0..3).for_each(|n| group.pull(n));
    while (0..3).any(|n| group.node(n).peers().values().all(|peer| peer.pulled.is_none())) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(group.write(&[0, 1], &samples_of(0..80, NOW)).await);
    group.settled().await;
    group
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_refuse_the_same_new_series_and_take_samples_of_the_others() {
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
    let names: Vec<String> = group.node(0).limit_problems().into_iter().map(|problem| problem.name).collect();
    assert_eq!(names, ["NarthexSeriesRefused", "NarthexSeriesNearLimit"]);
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
    let deleted = Deleted { id: 1, tenant: TenantId::anonymous(), matchers, range, requested: None };
    for n in 0..3 {
        group.node(n).free(vec![deleted.clone()]).await.unwrap();
    }
    assert!(group.write(&[0, 1], &samples_of(80..90, NOW + 1)).await);
    group.settled().await;
    assert_eq!(group.node(0).limit_problems(), []);
    group.crash(0);
    group.start(0);
    assert_eq!([0, 1, 2].map(|n| group.node(n).limit_status().series), [10; 3]);
}
