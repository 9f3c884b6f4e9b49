//! Counts the calls of small selections.

use storage::{DividedSelection, SelectionSize};
use tokio::time::Instant;

use super::*;

/// The response time of a fake member.
const ROUND_TRIP: Duration = Duration::from_millis(5);

/// The calls since the last look: selections, calls for a voucher that have to follow these, and all others.
fn take_calls(fake: &Fake) -> (usize, usize, usize) {
    let selections = calls(fake, "select");
    let vouchers = calls(fake, "vouch");
    let all = calls(fake, "");
    fake.fake_cluster.lock().calls.clear();
    (selections, vouchers, all - selections - vouchers)
}

#[tokio::test(start_paused = true)]
async fn a_selection_that_was_small_takes_one_round_trip_until_it_grows() {
    let fake = plain(|_| {});
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    read(&cluster, request(RECENT)).await.unwrap();
    assert_eq!(take_calls(&fake), (1, 1, 1), "the other call looks for imported blocks");

    let began = Instant::now();
    let later = request(span(RECENT.mint.0 + 1000, RECENT.maxt.0 + 1000));
    read(&cluster, later.clone()).await.unwrap();
    assert_eq!(take_calls(&fake), (2, 0, 0));
    assert!(began.elapsed() < 2 * ROUND_TRIP, "both at once");
    assert!(matches!(cluster.divide(later, SelectionSize::Unknown).await, DividedSelection::Whole { .. }));
    assert_eq!(take_calls(&fake), (2, 0, 0), "the same for an aggregation");

    read(&cluster, SelectRequest { matchers: vec![Matcher::equal("a", "b")], ..request(RECENT) }).await.unwrap();
    assert_eq!(take_calls(&fake), (1, 1, 0), "another selector");

    fake.fake_cluster.lock().write(200, 10);
    for expected in [(2, 0, 0), (1, 1, 0), (1, 1, 0)] {
        read(&cluster, request(RECENT)).await.unwrap();
        assert_eq!(take_calls(&fake), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn only_one_small_selection_waits_for_a_silent_replica() {
    let fake = plain(|_| {});
    let map = fake.fake_cluster.lock().map();
    let (cluster, metrics, _sender) = cluster(&fake, map);
    read(&cluster, request(RECENT)).await.unwrap();
    fault(&mut fake.fake_cluster.lock(), 0, Fault::NeverResponds);
    for _ in 0..9 {
        assert_eq!(read(&cluster, request(RECENT)).await.unwrap().1, Vec::<String>::new());
    }
    assert_eq!(metrics.hedged.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn one_call_brings_all_manifests() {
    let fake = plain(|fake_cluster| {
        (0..5).for_each(|_| fake_cluster.close(GroupId(0)));
        for member in fake_cluster.groups.get_mut(&GroupId(0)).unwrap().members.values_mut() {
            member.dropped = 5;
        }
    });
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    read(&cluster, request(span(BASE, NOW))).await.unwrap();
    assert_eq!(calls(&fake, "manifest"), 1);
}

#[tokio::test(start_paused = true)]
async fn with_several_groups_the_reads_of_one_second_ask_the_same_replicas() {
    let fake = fake(FakeCluster::new(1, 2, 1));
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map.clone());
    let first = |group: usize| cluster.shared().preferred(&map.groups()[group], &[]).remove(0);
    let mut requested = BTreeSet::new();
    for _ in 0..3 {
        let of_second = BTreeSet::from([0, 0, 0, 1, 1, 1].map(first));
        assert_eq!(of_second.len(), 2);
        requested.extend(of_second);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(requested.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_narrowed_selection_is_small_by_itself() {
    let fake = plain(|_| {});
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    let narrowed = SelectRequest { narrowed_by: vec![Matcher::equal("a", "b")], ..request(RECENT) };
    assert!(cluster.can_narrow(&narrowed));
    read(&cluster, narrowed.clone()).await.unwrap();
    let small = &cluster.shared().small;
    assert_eq!((small.contains(&narrowed), small.contains(&request(RECENT))), (true, false));
}
