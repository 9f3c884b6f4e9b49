//! Members with random faults. Acknowledged samples must be on two members of one generation, all members must have the
//! same bytes for a batch, and writes must succeed again when the faults end.

use std::time::Duration;

use cluster::GroupId;
use harness::Random;
use model::TimestampMs;
use replication::replica::{NotNow, PushReply};
use storage::{AppendError, RejectReason};

use super::support::{Fixture, Mode, NOW, Samples, id};
use crate::Limits;

fn random_mode(random: &mut Random) -> Mode {
    match random.below(10) {
        0 => Mode::Stopped,
        1 => Mode::Dead,
        2 => Mode::Slow(Duration::from_millis(random.below(4000))),
        3 => Mode::ResponseLost,
        4 => Mode::Says(PushReply::Full { limit_bytes: 1 }),
        5 => Mode::Says(PushReply::NotNow(NotNow::Unavailable)),
        _ => Mode::Well,
    }
}

/// Writes samples while members fail. Returns the number of acknowledged and of failed writes.
async fn run(seed: u64) -> (u32, u32) {
    let mut random = Random::new(seed);
    let groups = 1 + u32::try_from(random.below(2)).unwrap();
    let mut fixture = Fixture::new(groups, 3, Limits::default());
    let mut next_node = groups * 3;
    let mut acked = 0;
    let mut rejected = 0;
    for round in 0..40_i64 {
        let node = usize::try_from(random.below(u64::from(next_node))).unwrap();
        match random.below(8) {
            0..=3 => fixture.nodes.set(node, random_mode(&mut random)),
            4 => fixture.nodes.node(node).lock().unwrap().labels.clear(),
            5 => {
                fixture.nodes.node(node).lock().unwrap().sealed_before = Some(TimestampMs(NOW.0 + round * 1000 - 3000))
            }
            6 => {
                let group = GroupId(u32::try_from(random.below(u64::from(groups))).unwrap());
                if fixture.plane.entry(group).newest().all_filled() {
                    fixture.plane.replace_last(group, next_node);
                    next_node += 1;
                } else {
                    fixture.plane.fill_last(group);
                }
                // The writer learns the new generation from the map, or later from replies of members.
                if random.below(2) == 0 {
                    fixture.publish();
                } else {
                    let entry = fixture.plane.entry(group);
                    let members: Vec<_> = entry.newest().members.iter().map(|m| m.replica.node.clone()).collect();
                    let nodes = fixture.nodes.0.lock().unwrap();
                    members.iter().filter_map(|m| nodes.get(m)).for_each(|n| n.lock().unwrap().learn(entry.clone()));
                }
            }
            _ => {}
        }
        let count = 1 + random.below(30);
        let at = NOW.0 + round * 1000 - i64::try_from(random.below(4000)).unwrap();
        let samples = Samples((0..count).map(|i| (u32::try_from(i * 7 % 40).unwrap(), at + i as i64)).collect());
        match fixture.write(&samples).await {
            Ok(outcome) => {
                acked += 1;
                let too_old: u64 = outcome.rejections.iter().map(|r| r.sample_count).sum();
                assert!(outcome.rejections.iter().all(|r| r.reason == RejectReason::Closed), "seed {seed}");
                assert_eq!(outcome.stored_samples + too_old, count, "seed {seed}, round {round}");
                let held =
                    samples.0.iter().filter(|(n, at)| fixture.nodes.is_held_by_two(id(*n), *at, 3)).count() as u64;
                assert!(held >= outcome.stored_samples, "seed {seed}, round {round}: {held} of {outcome:?}");
            }
            Err(AppendError::Unavailable(_) | AppendError::Overload { .. } | AppendError::Backpressure { .. }) => {
                rejected += 1
            }
            Err(e @ AppendError::Malformed(_)) => panic!("seed {seed}: {e}"),
        }
        fixture.nodes.check_equal_bytes();
    }
    (0..next_node).for_each(|node| fixture.nodes.set(node as usize, Mode::Well));
    fixture.publish();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let samples = Samples((0..40).map(|n| (n, NOW.0 + 60_000)).collect());
    assert_eq!(fixture.write(&samples).await.unwrap().stored_samples, 40, "seed {seed}");
    tokio::time::sleep(Duration::from_secs(60)).await;
    let stats = fixture.writer.stats();
    assert_eq!((stats.in_flight_bytes, stats.open_calls, stats.open_requests), (0, 0, 0), "seed {seed}");
    assert!(stats.outstanding_bytes.is_empty());
    (acked, rejected)
}

#[tokio::test(start_paused = true)]
async fn acknowledged_samples_are_on_two_members_whatever_fails() {
    let mut acked = 0;
    let mut rejected = 0;
    for seed in harness::seeds(60) {
        let (a, r) = run(seed).await;
        acked += a;
        rejected += r;
    }
    // Otherwise there are too many or too few faults.
    assert!(acked > 800 && rejected > 100, "{acked} acknowledged, {rejected} refused");
}

#[tokio::test(start_paused = true)]
async fn a_deferred_batch_is_sent_again_at_the_next_tick() {
    let fixture = Fixture::new(1, 3, Limits::default());
    let deferral = PushReply::Limited { ids: Vec::new(), why: String::new() };
    (1..3).for_each(|node| fixture.nodes.set(node, Mode::Says(deferral.clone())));
    let began = tokio::time::Instant::now();
    let pulled = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        (1..3).for_each(|node| fixture.nodes.set(node, Mode::Well));
    };
    let samples = Samples(vec![(1, NOW.0)]);
    let (written, ()) = tokio::join!(fixture.write(&samples), pulled);
    assert_eq!(written.unwrap().stored_samples, 1);
    assert!((100..500).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
}
