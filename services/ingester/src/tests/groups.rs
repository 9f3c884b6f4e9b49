//! A group of three ingesters: pulls, restarts, rejections and limits.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use harness::Random;
use model::TenantId;
use replication::range::{RANGE, range_of};
use replication::replica::{ListReply, NotNow, PushReply, ReadReply, SealReply};
use role_api::{FetchRequest, LabelRequest, Member};

use super::test_group::*;
use crate::{Config, DirectoryCorruption, Ingester, OpenError, PullLimits, Sync};
use cluster::{GenerationNumber, GroupId};
use model::TimestampMs;

const OK: PushReply = PushReply::Ok(GenerationNumber(1));

#[tokio::test(flavor = "multi_thread")]
async fn the_third_member_pulls_what_the_other_two_accepted() {
    for seed in harness::seeds(4) {
        let mut group = TestGroup::new();
        let mut random = Random::new(seed);
        (0..3).for_each(|n| group.pull(n));
        let mut expected = BTreeMap::new();
        for i in 0..120 {
            for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
                let fault = match random.below(30) {
                    0 => Fault::Cut,
                    1 => Fault::ResponseLost,
                    2 => Fault::Delayed(Duration::from_millis(3)),
                    3..10 => Fault::None,
                    _ => continue,
                };
                group.fault(from, to, fault);
            }
            let written: Vec<_> =
                (0..=random.below(5)).map(|_| (random.below(40) as u32, NOW + i, random.below(100) as f64)).collect();
            let two = two_of_three(&mut random);
            assert!(group.write(&two, &written).await);
            for (n, at, value) in written {
                let held = expected.entry((n.to_string(), at)).or_insert(value.to_bits());
                *held = value.to_bits().max(*held);
            }
        }
        group.network.faults.lock().clear();
        group.settled().await;
        for n in 0..3 {
            assert_eq!(group.read(n).await, expected, "seed {seed}, n{n}");
            let status = group.node(n).peers();
            assert!(status.values().all(|peer| peer.behind == Some(0)), "{status:?}");
        }
        // Idle replicas append nothing to their WALs.
        let positions = |group: &TestGroup| -> Vec<u64> {
            (0..3).map(|n| group.node(n).shared.lock().core.appended_position()).collect()
        };
        let before = positions(&group);
        for n in 0..3 {
            let last = group.node(n).state().data_position;
            let listed = group.node(n).list(id((n + 1) % 3), group.entry.clone(), last).await.unwrap();
            assert!(matches!(listed, ListReply::Listed { items, .. } if items.is_empty()));
        }
        group.settled().await;
        assert_eq!(positions(&group), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn crashes_lose_no_sample_that_two_members_acknowledged() {
    for seed in harness::seeds(12) {
        let mut group = TestGroup::new();
        let mut random = Random::new(seed);
        (0..3).for_each(|n| group.pull(n));
        let mut acknowledged = BTreeMap::new();
        let mut crashes = [0; 3];
        for i in 0..150 {
            let victim = random.index(3);
            match random.below(12) {
                // From now on it acknowledges for a few syncs more.
                0 => group.disks[victim].fail_after_syncs(random.below(4)),
                1 => {
                    group.crash(victim);
                    group.start(victim);
                    group.pull(victim);
                    crashes[victim] += 1;
                }
                2 => drop(group.node(victim).write_snapshot()),
                _ => {}
            }
            let first = random.below(10) as u32;
            let samples: Vec<_> = (first..first + 6).map(|n| (n, NOW + i, f64::from(n) + i as f64)).collect();
            if group.write(&two_of_three(&mut random), &samples).await {
                acknowledged.extend(samples.iter().map(|(n, at, value)| ((n.to_string(), *at), value.to_bits())));
            }
        }
        assert!(crashes.iter().sum::<u32>() > 3 && acknowledged.len() > 30, "{crashes:?} {}", acknowledged.len());
        for n in 0..3 {
            group.crash(n);
            group.start(n);
            group.pull(n);
        }
        group.settled().await;
        let first = group.read(0).await;
        for (key, value) in &acknowledged {
            assert_eq!(first.get(key), Some(value), "seed {seed}: {key:?} was acknowledged");
        }
        for n in 1..3 {
            assert_eq!(group.read(n).await, first, "seed {seed}, n{n}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_log_lost_its_end_stops_serving() {
    // Only opening syncs the WAL, so a power loss removes everything written later.
    let mut group =
        TestGroup::configured(|config| Config { sync: Sync::Interval(Duration::from_secs(3600)), ..config });
    (0..3).for_each(|n| group.pull(n));
    for i in 0..20 {
        assert!(group.write(&[0, 1], &[(1, NOW + i, i as f64)]).await);
    }
    group.settled().await;
    assert!((0..3).all(|n| group.node(n).lost_end().borrow().is_none()));
    let held = group.node(0).state().data_position;
    group.crash(0);
    group.start(0);
    let node = group.node(0);
    let mut lost_end = node.lost_end();
    let corruption = tokio::time::timeout(Duration::from_secs(60), lost_end.wait_for(Option::is_some));
    assert_eq!(*corruption.await.unwrap().unwrap(), Some(DirectoryCorruption::LostEnd { last: 0, held }));
    let batch = group.batch(true, &[(1, NOW, 1.0)]);
    assert_eq!(group.push(&[0], &batch).await, [PushReply::NotNow(NotNow::Unavailable)]);
    assert!(node.select(group.entry.clone(), everything()).await.is_err());
    assert!(node.select_alone(group.entry.clone(), everything()).await.is_err());
    assert!(node.status().wal_failure.is_some_and(|why| why.contains("a peer holds it up to")));
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_with_unknown_series_need_definitions_and_are_stored_once() {
    let mut group = TestGroup::new();
    let undefined = group.batch(false, &[(1, NOW, 1.0)]);
    let defined = group.batch(true, &[(1, NOW, 1.0)]);
    let replies = group.push(&[0], &undefined).await;
    assert_eq!(needed(&replies[0]), [series(1)].into());
    assert_eq!(group.push(&[0], &defined).await, [OK]);
    assert_eq!(group.push(&[0, 0], &undefined).await, [OK, OK], "and repeats");
    assert_eq!(group.node(0).state().data_position, 3, "a repeat is not logged");
    // Ids are hashes of tenant and labels, and parsing checks them. So only a hash collision could cause a conflict.
    let mut bytes = defined.bytes().to_vec();
    let packed = labels(1).as_packed().to_vec();
    let at = bytes.windows(packed.len()).position(|window| window == packed).unwrap();
    bytes[at + packed.len() - 1] = b'2';
    assert!(batch::Batch::parse(bytes.into()).is_err());
    assert_eq!(group.node(0).status().conflicts, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_at_an_older_generation_is_stale() {
    let mut group = TestGroup::new();
    let mut control = ControlPlaneModel::new();
    let batch = group.batch(true, &[(1, NOW, 1.0)]);
    control.replace(2, 3);
    let newer = control.entry();
    assert_eq!(group.node(0).push(newer.clone(), batch.clone()).await, Ok(PushReply::Ok(GenerationNumber(2))));
    assert_eq!(group.push(&[0], &batch).await, [PushReply::Stale(newer.clone())]);
    let read = group.node(0).select(group.entry.clone(), everything()).await.unwrap();
    assert_eq!(read.reply, ReadReply::Stale(newer.clone()));
    assert!(samples(read).await.is_empty());
    // The replaced member accepts nothing at the new generation.
    let rejected = group.node(2).push(newer.clone(), batch).await;
    assert_eq!(rejected, Ok(PushReply::NotNow(NotNow::NoMember)));
    group.crash(0);
    group.start(0);
    assert_eq!(group.node(0).entry(), newer, "also after a crash");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_kept_until_all_peers_have_it() {
    let mut group = TestGroup::configured(|config| Config { wal: wal::Limits { segment_bytes: 4096 }, ..config });
    for round in 0..200 {
        let batch = group.batch(round == 0, &(0..20).map(|n| (n, NOW + round, 1.0)).collect::<Vec<_>>());
        assert_eq!(group.push(&[0], &batch).await, [OK]);
        // Both kept snapshots contain nearly the whole WAL.
        group.node(0).write_snapshot().unwrap();
    }
    let list = async |group: &TestGroup| group.node(0).list(id(1), group.entry.clone(), 0).await.unwrap();
    assert!(matches!(list(&group).await, ListReply::Listed { to: 201, items } if items.len() == 200));
    group.pull(1);
    let batch = group.batch(false, &[(1, NOW + 1_000, 1.0)]);
    assert_eq!(group.push(&[0], &batch).await, [OK]);
    assert_ne!(list(&group).await, ListReply::Truncated, "the third member has not covered the WAL yet");
    group.pull(2);
    group.pull(0);
    group.settled().await;
    let truncated = async {
        while list(&group).await != ListReply::Truncated {
            group.node(0).write_snapshot().unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), truncated).await.expect("the log is truncated");
    // The first record, which defined the series, is gone. The series are still known, also after a crash.
    group.crash(0);
    group.start(0);
    let batch = group.batch(false, &(0..20).map(|n| (n, NOW + 2_000, 1.0)).collect::<Vec<_>>());
    assert_eq!(group.push(&[0], &batch).await, [OK]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_fills_up_between_two_snapshots_is_truncated() {
    for restarts in [false, true] {
        let mut group = TestGroup::configured(|config| Config {
            wal: wal::Limits { segment_bytes: 4096 },
            wal_bytes_max: 40_000,
            ..config
        });
        let samples = |round: i64| (0..20).map(|n| (n, NOW + round, 1.0)).collect::<Vec<(u32, i64, f64)>>();
        let batch = group.batch(true, &samples(0));
        assert_eq!(group.push(&[0], &batch).await, [OK]);
        group.node(0).write_snapshot().unwrap();
        for round in 1.. {
            let batch = group.batch(false, &samples(round));
            if group.push(&[0], &batch).await == [PushReply::Full { limit_bytes: 40_000 }] {
                break;
            }
            assert!(round < 1000, "the log never gets full");
        }
        if restarts {
            group.crash(0);
            group.start(0);
        }
        let node = group.node(0);
        let truncated = async {
            while node.status().wal_bytes > 40_000 {
                let batch = group.batch(false, &samples(1000));
                group.push(&[0], &batch).await;
                if node.snapshot_is_due() {
                    node.write_snapshot().unwrap();
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), truncated).await.expect("the log is truncated");
        let batch = group.batch(false, &samples(1001));
        assert_eq!(group.push(&[0], &batch).await, [OK]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_restarts_from_its_snapshot_and_keeps_what_a_peer_lacks() {
    let mut group = TestGroup::new();
    for i in 0..100 {
        assert!(group.write(&[0, 1, 2], &[(1, NOW + i, 1.0)]).await);
    }
    (0..3).for_each(|n| group.pull(n));
    group.settled().await;
    let cover = group.node(0).state().data_position;
    let covered = async {
        while group.node(0).shared.lock().core.covered() < cover {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), covered).await.expect("the peers report their covers");
    group.crash(1);
    group.crash(2);
    for i in 100..110 {
        let batch = group.batch(false, &[(1, NOW + i, 1.0)]);
        assert_eq!(group.push(&[0], &batch).await, [OK]);
    }
    group.node(0).write_snapshot().unwrap();
    group.crash(0);
    group.start(0);
    let read = group.node(0).recovery().records;
    assert!((11..100).contains(&read), "{read} records were read");
    let listed = group.node(0).list(id(2), group.entry.clone(), cover).await.unwrap();
    assert!(matches!(&listed, ListReply::Listed { items, .. } if items.len() == 10), "{listed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_directories_of_larger_groups_are_rejected() {
    // Corruption in the middle of the WAL, and in its last record.
    for place in [|len: u64| len / 2, |len: u64| len - 10] {
        let mut group = TestGroup::new();
        for i in 0..10 {
            assert!(group.write(&[0, 1], &[(1, NOW + i, 1.0)]).await);
        }
        let wal = std::path::Path::new("/data/log");
        group.crash(0);
        let disk: &dyn disk::Disk = &group.disks[0];
        let segment = disk.list(wal).unwrap().remove(0);
        let file = disk.open(&segment).unwrap();
        file.write_at(&[0xff; 3], place(file.len().unwrap())).unwrap();
        file.sync().unwrap();
        // The error is the same if the node is killed before it has moved the directory away.
        for _ in 0..2 {
            let error = Ingester::open(group.config(0)).err().unwrap();
            assert!(matches!(error, OpenError::Corrupt(DirectoryCorruption::Lost { .. })), "{error:?}");
        }
        // A group of one continues with the rest.
        let single = Config { entry: crate::config::alone(&id(0)), ..group.config(0) };
        let error = Ingester::open(single).err();
        assert!(error.is_none(), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_fetched_from_memory_and_from_the_log() {
    for newest_bytes_max in [0, 2_000, 32 << 20] {
        let configure: fn(Config) -> Config = match newest_bytes_max {
            0 => |config| with_part(limits::MemoryPurpose::NewestBatches, 0, config),
            2_000 => |config| with_part(limits::MemoryPurpose::NewestBatches, 2_000, config),
            _ => |config| config,
        };
        let mut group = TestGroup::configured(configure);
        let mut bodies = BTreeMap::new();
        for i in 0..50 {
            let batch = group.batch(i == 0, &[(1, NOW + i, 1.0)]);
            assert_eq!(group.push(&[0], &batch).await, [OK]);
            bodies.insert(2 + i as u64, batch.bytes().clone());
        }
        let fetch = |positions: Vec<u64>, define| {
            let fetch = FetchRequest { group: GroupId(0), positions, define };
            let node = group.node(0);
            async move { node.fetch(fetch).await.unwrap() }
        };
        for positions in [vec![2], vec![2, 3, 51], vec![51], (2..52).collect()] {
            let fetched = fetch(positions.clone(), Vec::new()).await.unwrap();
            assert!(!fetched.batches.is_empty());
            for (position, batch) in positions.iter().zip(&fetched.batches) {
                assert_eq!(batch.bytes(), &bodies[position]);
            }
        }
        assert!(fetch(vec![1, 2], Vec::new()).await.is_none(), "the record is no batch");
        assert!(fetch(vec![52], Vec::new()).await.is_none(), "not written yet");
        let defined = fetch(vec![7], vec![series(1), series(2)]).await.unwrap();
        assert_eq!(defined.definitions.len(), 1, "only the known series");
        assert_eq!(defined.definitions[0].sample_count(), 0);
        let again = fetch(vec![7], vec![series(1)]).await.unwrap();
        assert_ne!(again.definitions[0].header(), defined.definitions[0].header(), "each batch has its own name");
        let other = group.node(0).fetch(FetchRequest { group: GroupId(1), positions: vec![2], define: vec![] }).await;
        assert!(other.is_err());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_of_dropped_ranges_are_removed_from_pulled_batches() {
    let mut group = TestGroup::new();
    let now = NOW + RANGE.0 * 2;
    let start = range_of(TimestampMs(NOW));
    assert!(group.write(&[0, 1], &[(1, NOW, 1.0), (2, NOW + RANGE.0, 2.0)]).await);
    let late = TimestampMs(now);
    group.node(2).change(|core| core.drop_range(start, "closed/x".into(), late)).await.unwrap();
    (0..3).for_each(|n| group.pull(n));
    group.settled().await;
    let kept: Vec<_> = group.read(2).await.into_keys().collect();
    assert_eq!(kept, [("2".to_owned(), NOW + RANGE.0)]);
    assert_eq!(group.read(0).await.len(), 2);
    group.crash(2);
    group.start(2);
    let kept: Vec<_> = group.read(2).await.into_keys().collect();
    assert_eq!(kept, [("2".to_owned(), NOW + RANGE.0)], "also after a restart");
    let selected = group.node(2).select(group.entry.clone(), everything()).await.unwrap();
    assert!(matches!(&selected.reply, ReadReply::Held { dropped, .. } if dropped == &[(start, "closed/x".into())]));
}

#[tokio::test(flavor = "multi_thread")]
async fn seals_wait_for_the_window_and_labels_are_returned() {
    let mut group = TestGroup::configured(|config| Config {
        clock: std::sync::Arc::new(|| TimestampMs(NOW + 4 * RANGE.0)),
        ..config
    });
    assert!(group.write(&[0, 1], &[(1, NOW, 1.0), (2, NOW, 1.0)]).await);
    let start = range_of(TimestampMs(NOW));
    let entry = group.entry.clone();
    let early = group.node(0).seal(entry.clone(), start + RANGE + RANGE + RANGE).await;
    assert_eq!(early, Ok(SealReply::Early));
    let sealed = group.node(0).seal(entry.clone(), start).await;
    assert!(matches!(sealed, Ok(SealReply::Sealed { position: 2.., .. })), "{sealed:?}");
    let batch = group.batch(false, &[(1, NOW + 1, 1.0)]);
    assert_eq!(group.push(&[0], &batch).await, [PushReply::Sealed(start + RANGE)]);
    let query = |name: Option<&str>| LabelRequest {
        name: name.map(str::to_owned),
        query: storage::LabelQuery {
            tenant: TenantId::anonymous(),
            range: everything().range,
            matcher_sets: Vec::new(),
            limit: None,
        },
    };
    let names = group.node(0).labels(entry.clone(), query(None)).await.unwrap();
    assert_eq!(names.values, ["__name__", "n"]);
    let values = group.node(0).labels(entry, query(Some("n"))).await.unwrap();
    assert_eq!(values.values, ["1", "2"]);
}

/// The clock moves only when the WALs of all members have caught up, so that a busy host does not count.
#[tokio::test(start_paused = true)]
async fn a_replica_gets_each_missed_write_about_a_second_later() {
    const STEP: Duration = Duration::from_millis(100);
    let mut group = TestGroup::new();
    // Tokio does not advance its clock while a blocking task runs.
    let (_hold_clock, held) = std::sync::mpsc::channel::<()>();
    drop(tokio::task::spawn_blocking(move || held.recv()));
    for round in 0..5 {
        assert!(group.write(&[0, 1], &[(1, NOW + round, 1.0)]).await);
        if round == 0 {
            group.pull_within(2, PullLimits::default());
        }
        let began = tokio::time::Instant::now();
        while group.read(2).await.len() as i64 <= round {
            assert!(began.elapsed() < Duration::from_millis(1500), "round {round}");
            tokio::time::advance(STEP).await;
            for _ in 0..10 {
                for n in 0..3 {
                    group.node(n).settled().await.unwrap();
                }
                tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(1))).await.unwrap();
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_member_pulls_every_three_seconds_and_every_second_from_a_peer_that_fails() {
    let mut group = TestGroup::new();
    group.node(0).settled().await.unwrap();
    group.pull_within(0, PullLimits::default());
    let lists_in = async |seconds| {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        group.network.lists.swap(0, Ordering::SeqCst)
    };
    tokio::time::sleep(Duration::from_millis(500)).await;
    lists_in(3).await;
    assert_eq!(lists_in(30).await, 2 * 10);
    group.network.faults.lock().insert((0, 1), Fault::Cut);
    lists_in(6).await;
    assert_eq!(lists_in(30).await, 2 * 30);
}

#[tokio::test]
async fn a_few_writes_cause_no_more_pulls_unless_one_was_missed_or_is_to_be_sent() {
    let mut group = TestGroup::new();
    let node = group.node(0);
    let mut pause_after = async |writes, to: &[usize]| {
        let position = node.shared.lock().core.appended_position();
        for n in 0..writes {
            assert!(group.write(to, &[(n, NOW, 1.0)]).await);
        }
        group.pull_once(0).await;
        tokio::time::pause();
        let began = tokio::time::Instant::now();
        node.pause_pulls(Duration::from_secs(1), position).await;
        let seconds = began.elapsed().as_secs();
        tokio::time::resume();
        seconds
    };
    assert_eq!(pause_after(20, &[0, 1, 2]).await, 1);
    assert_eq!(pause_after(1, &[1, 2]).await, 1);
    assert_eq!(pause_after(3, &[0, 1, 2]).await, 3);
    node.hold_wal("remote write", Some(1));
    assert_eq!(pause_after(1, &[0, 1, 2]).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_notice_a_peer_whose_disk_is_full() {
    let mut group = TestGroup::new();
    (0..3).for_each(|n| group.pull(n));
    let first = group.node(0);
    let keeps_up = |peer| first.peers()[&id(peer)].keeps_up(first.now());
    until("both peers keep up", || keeps_up(1) && keeps_up(2)).await;
    group.disks[2].set_capacity(Some(0));
    assert!(group.write(&[0, 1], &[(1, NOW, 1.0)]).await);
    until("the log fails", || group.node(2).status().wal_failure.is_some()).await;
    let health = health::ProblemRegistry::default();
    group.node(2).report_to(&health, None);
    assert_eq!(health.own(first.now())[0].problem.name, "NarthexLogFailing");
    group.set_clock(TimestampMs(NOW + 60_000));
    until("the full one still answers", || keeps_up(1) && first.peers()[&id(2)].is_held(first.now())).await;
    assert!(!keeps_up(2));
    group.disks[2].set_capacity(None);
    until("it keeps up again", || keeps_up(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_of_one_call_share_a_sync_and_each_has_its_own_reply() {
    let mut group = TestGroup::new();
    let node = group.node(0);
    assert!(group.write(&[0], &[(99, NOW, 1.0)]).await);
    let syncs = || node.shared.syncs.load(std::sync::atomic::Ordering::Relaxed);
    let before = syncs();
    let batches = (0..50).map(|n| group.batch(n != 7, &[(n, NOW, 1.0)])).collect();
    let replies = role_api::Member::push_many(&*node, group.entry.clone(), batches).await.unwrap();
    assert_eq!(replies[7], Some(PushReply::Need(vec![series(7)])));
    assert_eq!(replies.iter().filter(|reply| matches!(reply, Some(PushReply::Ok(_)))).count(), 49);
    assert_eq!(group.read(0).await.len(), 50);
    // A WAL thread that is still awake takes the first batches early.
    assert!((1..10).contains(&(syncs() - before)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_over_a_slow_link_may_take_longer_than_other_calls() {
    let mut group = TestGroup::new();
    *group.network.fetch_duration.lock() = PULLING.timeout * 2;
    assert!(group.write(&[0, 1], &[(1, NOW, 1.0)]).await);
    let fetch_timeout = PullLimits::default().fetch_timeout;
    (0..3).for_each(|n| group.pull_within(n, PullLimits { fetch_timeout, ..PULLING }));
    group.settled().await;
    assert_eq!(group.read(2).await.len(), 1);
}
