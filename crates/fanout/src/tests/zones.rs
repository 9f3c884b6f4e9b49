//! Reads of a node that prefers its own zone.

use role_api::{ReadScope, ReadScopeKind};
use storage::{RevisionRequest, WalMark};

use super::barrier::{read_all, start, take_calls};
use super::*;

/// A querier in the zone of the member `zone`. Its selections are not small, so one replica serves each.
fn start_in_zone(zone: usize) -> (Fake, Cluster, watch::Sender<Arc<ClusterMap>>) {
    let (fake, cluster, map) = start(None);
    fake.fake_cluster.lock().write(400, 2);
    cluster.prefer_zone_of(replica(0, zone).node);
    (fake, cluster, map)
}

/// The selections that each member has got since the last look.
fn take_selections(fake: &Fake) -> [usize; 3] {
    let selections = [0, 1, 2].map(|number| calls(fake, &format!("select g0m{number}")));
    take_calls(fake);
    selections
}

#[tokio::test(start_paused = true)]
async fn selections_rules_label_lookups_and_tasks_go_to_the_own_zone() {
    let (fake, cluster, _map) = start_in_zone(1);
    for turn in 0..3 {
        for reads in [ReadScopeKind::OfRequest, ReadScopeKind::OfRuleGroup] {
            ReadScope::run(reads, read_all(&fake, &cluster, RECENT)).await;
            assert_eq!(take_selections(&fake), [0, 1, 0]);
        }
        let group = fake.fake_cluster.lock().entry_of(GroupId(0));
        assert_eq!(cluster.shared().preferred_in_turn(&group, &[], turn)[0], replica(0, 1));
    }
    for _ in 0..3 {
        let query = LabelQuery { tenant: TenantId::anonymous(), range: RECENT, matcher_sets: vec![], limit: None };
        cluster.label_values("n", query).await.unwrap();
    }
    assert_eq!(calls(&fake, "labels g0m1"), 3);
}

#[tokio::test(start_paused = true)]
async fn a_cached_query_reads_from_the_own_zone_whichever_replicas_have_its_marks() {
    let (fake, cluster, _map) = start_in_zone(0);
    for marked in [&[][..], &[0, 1], &[0, 2], &[1, 2]] {
        let since = marked.iter().map(|run: &u64| WalMark { replica: run + 1, run: run + 1, position: 0 }).collect();
        let request = RevisionRequest { tenant: TenantId::anonymous(), range: RECENT, selectors: Vec::new(), since };
        let refresh = async {
            cluster.revision(&request).await.unwrap();
            read_all(&fake, &cluster, RECENT).await;
        };
        ReadScope::run(ReadScopeKind::OfRequest, refresh).await;
        assert_eq!(take_selections(&fake), [1, 0, 0], "{marked:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn health_and_speed_rank_before_the_zone() {
    for failure in [Fault::Slow(250), Fault::Fails, Fault::NeverResponds] {
        let (fake, cluster, _map) = start_in_zone(2);
        fault(&mut fake.fake_cluster.lock(), 2, failure);
        for _ in 0..20 {
            read_all(&fake, &cluster, RECENT).await;
        }
        let selections = take_selections(&fake);
        assert!((1..=2).contains(&selections[2]), "{selections:?}");
    }
}
