//! Counts the calls of reads that share a scope, and checks that they lack nothing.

use role_api::{ReadScope, ReadScopeKind};
use storage::{DividedSelection, RevisionRequest, SelectionSize};

use super::*;

/// A fake cluster as the member `own` of its group reads it, or as another node.
pub(super) fn start(own: Option<usize>) -> (Fake, Cluster, watch::Sender<Arc<ClusterMap>>) {
    let fake = plain(|fake_cluster| fake_cluster.own = own.map(|number| replica(0, number)));
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, sender) = cluster(&fake, map);
    (fake, cluster, sender)
}

/// The calls to members since the last look, and the listings and selections of stores.
pub(super) fn take_calls(fake: &Fake) -> String {
    let calls = std::mem::take(&mut fake.fake_cluster.lock().calls);
    let listed = calls.iter().filter(|(call, _)| !call.starts_with("index s") && !call.starts_with("blocks"));
    listed.map(|(call, count)| format!("{count} {call}")).collect::<Vec<_>>().join(", ")
}

/// Reads a range, and checks that it has all acknowledged samples.
pub(super) async fn read_all(fake: &Fake, cluster: &Cluster, range: TimeRange) {
    let acked = fake.fake_cluster.lock().groups[&GroupId(0)].acked.clone();
    let (found, warnings) = read(cluster, request(range)).await.unwrap();
    assert_eq!(warnings, Vec::<String>::new());
    for (id, samples) in acked {
        let mut within = samples.iter().filter(|ts| range.contains(TimestampMs(**ts)));
        assert!(within.all(|ts| found[&id].contains(ts)), "series {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_all_roles_asks_one_peer_for_all_selectors_of_a_request() {
    let (fake, cluster, _map) = start(Some(1));
    for _ in 0..3 {
        fake.fake_cluster.lock().write(40, 2);
        let selectors = (1..=5).map(|hours| read_all(&fake, &cluster, span(NOW - hours * HOUR, NOW)));
        let labels = async {
            let query = LabelQuery { tenant: TenantId::anonymous(), range: RECENT, matcher_sets: vec![], limit: None };
            cluster.label_values("n", query).await.unwrap();
        };
        ReadScope::run(
            ReadScopeKind::OfRequest,
            futures::future::join(futures::stream::iter(selectors).buffered(5).count(), labels),
        )
        .await;
        assert_eq!(take_calls(&fake), "1 changes g0m1, 1 labels g0m1, 5 select g0m1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rule_group_asks_peers_again_after_a_write_and_after_a_second() {
    let (fake, cluster, _map) = start(None);
    let three_rules = async || {
        for hours in 1..=3 {
            read_all(&fake, &cluster, span(NOW - hours * HOUR, NOW)).await;
        }
        take_calls(&fake)
    };
    let group = async {
        assert_eq!(three_rules().await, "1 changes g0m0, 3 select g0m0");
        assert_eq!(three_rules().await, "3 select g0m0");
        fake.fake_cluster.lock().write(40, 10);
        ReadScope::renew();
        assert_eq!(three_rules().await, "1 changes g0m0, 3 select g0m0");
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(three_rules().await, "1 changes g0m0, 3 select g0m0");
    };
    ReadScope::run(ReadScopeKind::OfRuleGroup, group).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_alone_is_no_quorum_and_a_released_one_is_vouched_for_each_time() {
    let (fake, cluster, _map) = start(Some(0));
    let group = async {
        [1, 2].into_iter().for_each(|number| fault(&mut fake.fake_cluster.lock(), number, Fault::Fails));
        assert_eq!(read(&cluster, request(RECENT)).await.unwrap().1.len(), 1);
        fault(&mut fake.fake_cluster.lock(), 1, Fault::None);
        read_all(&fake, &cluster, RECENT).await;
    };
    ReadScope::run(ReadScopeKind::OfRuleGroup, group).await;

    let (fake, cluster, _map) = start(None);
    fake.fake_cluster
        .lock()
        .groups
        .get_mut(&GroupId(0))
        .unwrap()
        .members
        .values_mut()
        .for_each(|m| m.is_released = true);
    let group = async {
        read_all(&fake, &cluster, RECENT).await;
        read_all(&fake, &cluster, RECENT).await;
    };
    ReadScope::run(ReadScopeKind::OfRuleGroup, group).await;
    assert_eq!(take_calls(&fake), "1 changes g0m0, 2 select g0m0, 2 vouch");
}

#[tokio::test(start_paused = true)]
async fn after_a_revision_only_a_replica_with_a_mark_answers_without_a_new_barrier() {
    let (fake, cluster, _map) = start(Some(0));
    let revision = async |marked: [u64; 2]| {
        let since = marked.map(|run| storage::WalMark { replica: run + 1, run: run + 1, position: 0 }).to_vec();
        let request = RevisionRequest { tenant: TenantId::anonymous(), range: RECENT, selectors: Vec::new(), since };
        cluster.revision(&request).await.unwrap();
        take_calls(&fake);
        read_all(&fake, &cluster, RECENT).await;
        take_calls(&fake)
    };
    let revisions = async {
        assert_eq!(revision([0, 1]).await, "1 select g0m0");
        assert_eq!(revision([0, 2]).await, "1 select g0m0");
        assert_eq!(revision([1, 2]).await, "1 changes g0m0, 1 select g0m0");
    };
    ReadScope::run(ReadScopeKind::OfRequest, revisions).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_of_the_only_group_reads_a_week_from_its_own_store_without_tasks() {
    let (fake, cluster, _map) = start(Some(2));
    {
        let mut fake_cluster = fake.fake_cluster.lock();
        let (_, store) = fake_cluster.stores.pop_first().unwrap();
        fake_cluster.stores.insert(replica(0, 2).node, store);
        fake_cluster.write(2000, 2);
        (0..4).for_each(|_| fake_cluster.close(GroupId(0)));
        fake_cluster.groups.get_mut(&GroupId(0)).unwrap().members.values_mut().for_each(|m| m.dropped = 4);
    }
    ReadScope::run(ReadScopeKind::OfRequest, read_all(&fake, &cluster, span(BASE, NOW))).await;
    assert_eq!(take_calls(&fake), "1 changes g0m2, 1 index g0m2, 1 manifests g0m2, 2 select g0m2");
    for (days, is_own) in [(7, true), (8, false)] {
        let divided = cluster.divide(request(span(NOW - days * 24 * HOUR, NOW)), SelectionSize::Unknown).await;
        assert_eq!(matches!(divided, DividedSelection::Whole { reason: "this node has all series", .. }), is_own);
    }
}

#[tokio::test(start_paused = true)]
async fn reads_behind_a_barrier_are_complete_or_say_what_is_missing() {
    for seed in harness::seeds(300) {
        for faults in [Faults::Tolerable, Faults::Any] {
            let mut case = Case::new(seed, faults);
            case.fake.fake_cluster.lock().own = (seed % 4 < 3).then(|| replica(0, seed as usize % 4));
            let (cluster, _, _sender) = cluster(&case.fake, case.map.clone());
            if seed % 8 == 3 {
                cluster.prefer_zone_of(replica(0, seed as usize % 3).node);
            }
            let reads = async {
                for range in [RECENT, case.range, span(BASE, NOW)] {
                    case.range = range;
                    let expected = case.expected();
                    let (found, warnings) = read(&cluster, request(range)).await.unwrap();
                    let has = |id: &u128, ts: &i64| found.get(id).is_some_and(|samples| samples.contains(ts));
                    let lacking: Vec<_> = expected.into_iter().filter(|(_, id, ts)| !has(id, ts)).collect();
                    case.check_named(&lacking, &warnings);
                    assert!(faults == Faults::Any || warnings.is_empty(), "seed {seed}: {warnings:?}");
                }
            };
            ReadScope::run(ReadScopeKind::OfRuleGroup, reads).await;
            assert_eq!(case.fake.live.load(Ordering::SeqCst), 0, "seed {seed}: a call is still in progress");
        }
    }
}
