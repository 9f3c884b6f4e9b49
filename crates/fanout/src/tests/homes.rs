//! Tests queries of a tenant whose home is group 0. Group 1 has its earlier samples in blocks.

use cluster::{ClusterCommand, Feature, Hole, HomeStep};

use super::*;

fn tenant() -> TenantId {
    TenantId::new("t").unwrap()
}

fn take(fake_cluster: &mut FakeCluster, step: HomeStep) {
    let seen = fake_cluster.map().homes().version();
    fake_cluster.decide(&ClusterCommand::ChangeHomes { seen, step });
}

fn with_home() -> Fake {
    let mut fake_cluster = FakeCluster::new(1, 2, 1);
    fake_cluster.write(40, 100);
    let seen = fake_cluster.map().version();
    fake_cluster.decide(&ClusterCommand::EnableFeature { feature: Feature::Homes, seen });
    let group = GroupId(1);
    let state = fake_cluster.groups.get_mut(&group).unwrap();
    state.members.values_mut().for_each(|member| member.fault = Fault::Fails);
    let held = state.acked.clone();
    let origin = Some((group, start_of(0)));
    fake_cluster.add_block(BlockState { held, origin, range: span(BASE, NOW), sources: vec![], corrupt: false });
    for step in [
        HomeStep::Announce(vec![(tenant(), vec![GroupId(0)])]),
        HomeStep::Begin(TimestampMs(0)),
        HomeStep::Settle,
        HomeStep::Forget { group, tenants: vec![tenant()], closed_before: TimestampMs(NOW) },
    ] {
        take(&mut fake_cluster, step);
    }
    fake(fake_cluster)
}

async fn check(fake: &Fake, map: Arc<ClusterMap>, reason: Option<&str>) {
    let (cluster, _, _sender) = cluster(fake, map);
    let (found, warnings) = read(&cluster, SelectRequest { tenant: tenant(), ..request(RECENT) }).await.unwrap();
    let expected = reason.map(|reason| format!("group 1: samples {RECENT} may be missing: {reason}"));
    assert_eq!((found.len(), warnings), (40, Vec::from_iter(expected)));
}

#[tokio::test(start_paused = true)]
async fn blocks_and_holes_of_a_group_that_is_not_asked_count() {
    let fake = with_home();
    let map = || fake.fake_cluster.lock().map();
    check(&fake, map(), None).await;
    fake.fake_cluster.lock().decide(&ClusterCommand::RecordHole(Hole { group: GroupId(1), range: RECENT }));
    check(&fake, map(), Some("acknowledged samples were lost")).await;
}

#[tokio::test(start_paused = true)]
async fn an_old_map_is_a_warning_only_if_a_home_has_got_other_groups() {
    let fake = with_home();
    let old = fake.fake_cluster.lock().map();
    take(&mut fake.fake_cluster.lock(), HomeStep::Announce(vec![(TenantId::new("new").unwrap(), vec![GroupId(1)])]));
    check(&fake, old.clone(), None).await;
    take(&mut fake.fake_cluster.lock(), HomeStep::Announce(vec![(tenant(), vec![GroupId(1)])]));
    check(&fake, old, Some("the cluster map of this node is outdated")).await;
}
