//! Tests how requests are spread: each block is read from one store, and the series of a group from one replica.

use super::*;

/// Number of blocks requested from each store since the last call.
fn blocks_requested(fake: &Fake) -> Vec<(String, usize)> {
    let mut fake_cluster = fake.fake_cluster.lock();
    let requested = std::mem::take(&mut fake_cluster.calls);
    requested.into_iter().filter_map(|(call, count)| Some((call.strip_prefix("blocks ")?.to_owned(), count))).collect()
}

#[tokio::test(start_paused = true)]
async fn blocks_are_spread_over_the_live_stores() {
    const BLOCKS: usize = 300;
    let mut fake_cluster = FakeCluster::new(1, 1, 3);
    let range = span(BASE - HOUR, BASE);
    for n in 0..BLOCKS {
        let held = Held::from([(n as u128 + 1, BTreeSet::from([range.mint.0 + n as i64]))]);
        fake_cluster.add_block(BlockState { held, origin: None, range, sources: vec![], corrupt: false });
    }
    let fake = fake(fake_cluster);
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    for up in [3, 2] {
        let (found, warnings) = read(&cluster, request(range)).await.unwrap();
        assert_eq!((found.len(), warnings), (BLOCKS, vec![]), "{up} stores");
        let requested = blocks_requested(&fake);
        assert_eq!(requested.iter().map(|(_, count)| count).sum::<usize>(), BLOCKS, "each block once: {requested:?}");
        // The ring has few points, so the shares differ by about ten percent.
        let least = requested.iter().map(|(_, count)| *count).min().unwrap();
        let share = BLOCKS / up;
        assert!(requested.len() == up && least * 2 > share, "{requested:?}");
        fake.fake_cluster.lock().stores.pop_last();
    }
}

#[tokio::test(start_paused = true)]
async fn one_replica_of_each_group_counts_its_series_and_silent_groups_are_reported() {
    let mut fake_cluster = FakeCluster::new(1, 2, 0);
    fault(&mut fake_cluster, 1, Fault::NeverResponds);
    let fake = fake(fake_cluster);
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    for _ in 0..3 {
        let (found, warnings) = cluster.cardinality(TenantId::anonymous()).await;
        let groups: Vec<&str> = found.iter().map(|one| one.labels[0].1[0].0.as_str()).collect();
        assert_eq!((groups, warnings), (vec!["g0", "g1"], vec![]), "whichever replica is asked first");
    }
    for group in fake.fake_cluster.lock().groups.values_mut().take(1) {
        group.members.values_mut().for_each(|member| member.fault = Fault::Fails);
    }
    let (found, warnings) = cluster.cardinality(TenantId::anonymous()).await;
    assert_eq!(found.len(), 1);
    assert_eq!(warnings, ["group 0: its series are not counted: no replica responded"]);
    assert_eq!(fake.live.load(Ordering::SeqCst), 0);
}
