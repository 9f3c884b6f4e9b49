//! A new member copies the samples of its peers, although their WALs no longer have all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use harness::Random;
use parking_lot::Mutex;
use replication::replica::{ListReply, NotNow, PushReply, ReplicaEffects};
use role_api::Member as _;

use super::test_group::*;
use crate::Config;

type Samples = BTreeMap<(String, i64), u64>;

/// Writes samples to two random nodes of `to`, and records those that both have acknowledged.
async fn write_some(group: &mut TestGroup, random: &mut Random, to: &[usize], from: i64, acknowledged: &mut Samples) {
    for i in from..from + 40 {
        let without = random.index(to.len().max(3));
        let two: Vec<usize> = to.iter().copied().filter(|n| to.len() == 2 || *n != to[without]).collect();
        let sample = (random.below(30) as u32, NOW + i * 1000, random.below(100) as f64);
        if group.write(&two, &[sample]).await {
            let held = acknowledged.entry((sample.0.to_string(), sample.1)).or_insert(sample.2.to_bits());
            *held = sample.2.to_bits().max(*held);
        }
    }
}

fn check_holds(held: &Samples, acknowledged: &Samples, who: &str) {
    for (key, value) in acknowledged {
        assert_eq!(held.get(key), Some(value), "{who} lacks {key:?}");
    }
}

async fn until_filled(group: &TestGroup, n: usize) {
    let filled = async {
        while group.node(n).is_filling() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    if tokio::time::timeout(Duration::from_secs(60), filled).await.is_err() {
        panic!("not filled: {:#?}", group.node(n).status());
    }
}

/// A group whose WALs are truncated and whose third member is lost for good. The fourth node replaces it.
async fn with_a_new_member(
    random: &mut Random,
    acknowledged: &mut Samples,
) -> (TestGroup, Arc<Mutex<ControlPlaneModel>>) {
    let mut group = TestGroup::configured(|config| Config { wal: wal::Limits { segment_bytes: 2048 }, ..config });
    (0..3).for_each(|n| group.pull(n));
    for round in 0..4 {
        write_some(&mut group, random, &[0, 1, 2], round * 40, acknowledged).await;
        group.settled().await;
        (0..3).for_each(|n| group.node(n).write_snapshot().unwrap());
    }
    // The members learn about the covers of their peers with the next pulls.
    let truncated = async {
        while !(0..2).all(|n| group.node(n).shared.lock().core.floor() > 50) {
            group.node(0).shared.request_truncation();
            group.node(1).shared.request_truncation();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), truncated).await.expect("the logs are truncated");
    group.crash(2);
    let mut control = ControlPlaneModel::new();
    control.replace(2, 3);
    group.entry = control.entry();
    group.start(3);
    (group, Arc::new(Mutex::new(control)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_is_filled_although_the_logs_are_truncated() {
    let mut random = Random::new(1);
    let mut acknowledged = Samples::new();
    let (mut group, control) = with_a_new_member(&mut random, &mut acknowledged).await;
    let batch = group.batch(true, &[(1, NOW, 1.0)]);
    assert_eq!(group.push(&[3], &batch).await, [PushReply::NotNow(NotNow::Unfilled)]);
    group.fill(3, &control);
    group.pull(3);
    until_filled(&group, 3).await;
    check_holds(&group.read(3).await, &acknowledged, "the new member");
    // It acknowledges writes from now on, and survives a restart.
    assert!(group.write(&[0, 3], &[(1, NOW + 1, 1.0)]).await);
    acknowledged.insert(("1".to_owned(), NOW + 1), 1.0_f64.to_bits());
    group.crash(3);
    group.start(3);
    assert!(!group.node(3).is_filling());
    check_holds(&group.read(3).await, &acknowledged, "the new member after a restart");
    let reported = async {
        while !control.lock().entry().newest().all_filled() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    group.fill(3, &control);
    tokio::time::timeout(Duration::from_secs(60), reported).await.expect("the control plane knows it");
    // The second copy finds all samples here. So the WAL has each of them about once, and not for each peer.
    let parts = group.node(3).head().stats().appended_samples;
    assert!(parts < 2 * acknowledged.len() as u64, "{parts} of {}", acknowledged.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn crashes_and_a_bad_network_do_not_make_a_new_member_lose_samples() {
    for seed in harness::seeds(4) {
        let mut random = Random::new(seed);
        let mut acknowledged = Samples::new();
        let (mut group, control) = with_a_new_member(&mut random, &mut acknowledged).await;
        for round in 0..12 {
            for peer in 0..2 {
                let fault = [Fault::None, Fault::None, Fault::Cut, Fault::ResponseLost][random.index(4)];
                group.fault(3, peer, fault);
            }
            group.fill(3, &control);
            group.pull(3);
            write_some(&mut group, &mut random, &[0, 1], 1000 + round * 40, &mut acknowledged).await;
            if random.one_in(2) {
                group.crash(3);
                group.start(3);
            }
        }
        group.network.faults.lock().clear();
        group.fill(3, &control);
        group.pull(3);
        until_filled(&group, 3).await;
        // What was acknowledged after the copy is pulled. Then the new member and one other hold everything.
        let last = group.node(0).state().data_position.max(1);
        let pulled = async {
            while group.node(3).state().covers.get(&id(0)).copied().unwrap_or(0) < last {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), pulled).await.expect("the new member pulls");
        // A cover is durable before the batches behind it are applied.
        group.node(3).change(|_| ReplicaEffects::default()).await.unwrap();
        check_holds(&group.read(3).await, &acknowledged, "the new member");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_acknowledges_until_its_learner_takes_over_which_then_copies_nothing() {
    let mut random = Random::new(1);
    let mut acknowledged = Samples::new();
    let mut group = TestGroup::new();
    (0..3).for_each(|n| group.pull(n));
    write_some(&mut group, &mut random, &[0, 1, 2], 0, &mut acknowledged).await;
    group.settled().await;
    let control = Arc::new(Mutex::new(ControlPlaneModel::new()));
    control.lock().set_learner(2, 3);
    group.entry = control.lock().entry();
    group.start(3);
    // Another member restarts, and the learner has nothing yet.
    group.crash(0);
    let before = acknowledged.len();
    write_some(&mut group, &mut random, &[1, 2], 40, &mut acknowledged).await;
    assert_eq!(acknowledged.len(), before + 40);
    let batch = group.batch(true, &[(1, NOW, 1.0)]);
    assert_eq!(group.push(&[3], &batch).await, [PushReply::NotNow(NotNow::NoMember)]);
    group.start(0);
    group.pull(0);
    group.fill(3, &control);
    group.pull(3);
    let learner = group.node(3);
    until("the learner catches up", || learner.peers().values().all(|peer| peer.is_held(learner.now()))).await;
    let copied = group.network.selects.load(Ordering::SeqCst);
    // It lacks these when it becomes a member.
    (0..3).for_each(|peer| group.fault(3, peer, Fault::Cut));
    write_some(&mut group, &mut random, &[0, 1, 2], 80, &mut acknowledged).await;
    control.lock().replace(2, 3);
    group.entry = control.lock().entry();
    learner.adopt(&group.entry);
    group.network.faults.lock().clear();
    until("the new member is filled", || control.lock().entry().newest().all_filled()).await;
    check_holds(&group.read(3).await, &acknowledged, "the new member");
    assert_eq!(group.network.selects.load(Ordering::SeqCst), copied);
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_of_the_log_of_a_new_member_get_the_copied_samples() {
    let mut random = Random::new(1);
    let mut acknowledged = Samples::new();
    let (mut group, control) = with_a_new_member(&mut random, &mut acknowledged).await;
    group.fill(3, &control);
    until_filled(&group, 3).await;
    let read = group.node(3).read_wal(1, usize::MAX).unwrap();
    let samples: usize = read.batches.iter().map(|(_, batch)| batch.sample_count()).sum();
    assert_eq!((samples, read.lost_records), (acknowledged.len(), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_away_for_longer_than_the_log_lasts_stops_no_writes_and_copies_a_snapshot() {
    const LOG_BYTES_MAX: u64 = 32_000;
    let mut random = Random::new(1);
    let mut acknowledged = Samples::new();
    let mut group = TestGroup::configured(|config| Config {
        wal: wal::Limits { segment_bytes: LOG_BYTES_MAX / 16 },
        wal_bytes_max: LOG_BYTES_MAX,
        ..config
    });
    (0..3).for_each(|n| group.pull(n));
    write_some(&mut group, &mut random, &[0, 1, 2], 0, &mut acknowledged).await;
    group.settled().await;
    group.crash(2);
    let first = group.node(0);
    let second = group.node(1);
    for round in 0..100 {
        let samples: Vec<_> = (0..30).map(|n| (n, NOW + 100_000 + round, 1.0)).collect();
        assert!(group.write(&[0, 1], &samples).await, "round {round}");
        acknowledged.extend(samples.iter().map(|(n, at, value)| ((n.to_string(), *at), value.to_bits())));
        [&first, &second].iter().for_each(|node| node.write_snapshot().unwrap());
    }
    assert_eq!(first.list(id(2), group.entry.clone(), 1).await, Ok(ListReply::Truncated));
    group.start(2);
    group.pull(2);
    group.settled().await;
    group.node(2).change(|_| ReplicaEffects::default()).await.unwrap();
    check_holds(&group.read(2).await, &acknowledged, "the member that was away");
}
