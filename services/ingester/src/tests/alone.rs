//! Reads from one replica for which others vouch.

use std::collections::BTreeMap;

use harness::Random;
use replication::replica::ReadReply;
use role_api::Member;

use super::test_group::*;

/// Returns the replicas that vouched, and the samples.
async fn read_alone(group: &TestGroup, n: usize) -> (Vec<cluster::Replica>, BTreeMap<(String, i64), u64>) {
    let selected = group.node(n).select_alone(group.entry.clone(), everything()).await.unwrap();
    assert!(matches!(selected.reply, ReadReply::Held { .. }));
    (selected.vouched.iter().map(|(by, _)| by.clone()).collect(), samples(selected).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_that_is_vouched_for_has_all_that_was_acknowledged() {
    let mut group = TestGroup::new();
    let mut random = Random::new(7);
    (0..3).for_each(|n| group.pull(n));
    let mut acknowledged = BTreeMap::new();
    let mut vouched = 0;
    for i in 0..300 {
        // The third learns of it by pulling.
        let sample = (random.below(20) as u32, NOW + i, i as f64);
        assert!(group.write(&two_of_three(&mut random), &[sample]).await);
        acknowledged.insert((sample.0.to_string(), sample.1), sample.2.to_bits());
        let (by, found) = read_alone(&group, random.index(3)).await;
        if !by.is_empty() {
            assert_eq!(found, acknowledged, "after {i}, vouched by {by:?}");
            vouched += 1;
        }
    }
    assert!(vouched > 150, "{vouched} of 300");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_does_not_answer_is_asked_last_next_time() {
    let mut group = TestGroup::new();
    (0..3).for_each(|n| group.pull(n));
    assert!(group.write(&[0, 1, 2], &[(1, NOW, 1.0)]).await);
    group.settled().await;
    group.fault(0, 1, Fault::Cut);
    for _ in 0..3 {
        assert_eq!(read_alone(&group, 0).await.0, [id(2)]);
    }
    assert!(group.node(0).pulls.peers_to_vouch(&group.node(0).shared.lock().core).ends_with(&[id(1)]));
    group.fault(0, 2, Fault::Cut);
    let (by, found) = read_alone(&group, 0).await;
    assert_eq!((by.len(), found.len()), (0, 1), "without vouchers, it returns its own samples");
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_are_vouched_for_include_a_late_sample_that_only_others_acknowledged() {
    let mut group = TestGroup::new();
    (0..3).for_each(|n| group.pull(n));
    let changes = async |group: &TestGroup, since: Vec<storage::WalMark>| loop {
        let storage::SelectRequest { tenant, range, .. } = everything();
        let request = role_api::ChangesRequest { tenant, range, since: since.clone(), cut: None };
        let reply = group.node(0).changes(group.entry.clone(), request).await.unwrap().unwrap();
        if !reply.vouched.is_empty() {
            break reply.head;
        }
    };
    let second = NOW / 1000 * 1000;
    assert!(group.write(&[0, 1], &[(1, second - 9000, 1.0)]).await);
    let first = changes(&group, Vec::new()).await;
    assert!(group.write(&[1, 2], &[(1, second - 5000, 1.0)]).await);
    assert!(group.write(&[0, 1], &[(1, second, 1.0)]).await);
    let later = changes(&group, vec![first.mark]).await;
    assert_eq!(later.appended_from, Some(model::TimestampMs(second - 5000)));
    // A batch that only one member took may still be on its way.
    group.settled().await;
    let last = changes(&group, vec![later.mark]).await;
    assert_eq!(changes(&group, vec![last.mark]).await.appended_from, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_peer_has_time_to_vouch() {
    let mut group = TestGroup::new();
    for peer in [1, 2] {
        group.fault(0, peer, Fault::Delayed(std::time::Duration::from_millis(150)));
    }
    group.pull(0);
    let is_measured = |peer| group.node(0).pulls.latencies.lock().estimate(&id(peer).node).is_some();
    until("pulls have measured the peers", || is_measured(1) && is_measured(2)).await;
    assert_eq!(read_alone(&group, 0).await.0.len(), 1);
}
