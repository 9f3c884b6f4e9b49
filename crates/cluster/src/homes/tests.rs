use model::DurationMs;

use super::*;
use crate::test_cluster::TestCluster;
use crate::{ClusterCommand, ClusterCommandOutcome, Feature, NodeState};

fn four_groups() -> TestCluster {
    let mut cluster = TestCluster::new(8, 1, 4).grow("a@z b@z c@z d@z");
    for feature in [Feature::PartitionMoves, Feature::Homes] {
        cluster.apply(&ClusterCommand::EnableFeature { feature, seen: cluster.map().version() });
    }
    cluster
}

/// Takes all steps, a minute apart. Group 0 is the fullest.
fn change(cluster: &mut TestCluster, sizes: Option<&BTreeMap<TenantId, usize>>) -> Result<(), HomesBlocked> {
    loop {
        let map = cluster.map().clone();
        let report =
            HomesReport { version: map.homes().version(), vacated: BTreeSet::new(), closed_before: TimestampMs(0) };
        let load = |group: &Group| if group.id().0 == 0 { 0.5 } else { 0.0 };
        let planner = HomePlanner { map: &map, sizes, report: &|_| Some(report.clone()), load: &load };
        let now = TimestampMs(map.version().0 as i64 * 60_000);
        let Some(command) = planner.next_change(now, DurationMs::secs(30))? else { return Ok(()) };
        assert!(command.encode().len() <= command.bytes_max());
        assert_eq!(ClusterCommand::decode(&command.encode()).as_ref(), Ok(&command));
        cluster.apply(&command);
        assert_eq!(ClusterMap::decode(&cluster.map().encode()).as_ref(), Ok(cluster.map()));
    }
}

fn sizes(count: usize, size: usize) -> BTreeMap<TenantId, usize> {
    (0..count).map(|n| (TenantId::new(&format!("{n:0100}")).unwrap(), size)).collect()
}

/// The owner of each partition, for each home.
fn owners(cluster: &TestCluster) -> String {
    let map = cluster.map();
    let of =
        |home| String::from_iter((0..8).map(|p| map.ownership_in(Some(home), PartitionId(p))[0].group.to_string()));
    Vec::from_iter(map.homes().iter().map(|(_, home)| of(home))).join(" ")
}

#[test]
fn a_home_is_halved_among_the_emptiest_groups() {
    let mut cluster = four_groups();
    for (size, expected) in [(1, "11111111"), (2, "11112222"), (4, "11332200"), (2, "11112222"), (8, "")] {
        change(&mut cluster, Some(&sizes(1, size))).unwrap();
        assert_eq!(owners(&cluster), expected, "{size}");
    }
    change(&mut cluster, Some(&sizes(3, 1))).unwrap();
    assert_eq!(owners(&cluster), "11111111 22222222 33333333");
}

#[test]
fn new_rulers_without_a_file_keep_homes_and_drain_them() {
    let mut earlier = four_groups();
    change(&mut earlier, Some(&sizes(1, 2))).unwrap();
    let mut cluster = TestCluster::new(8, 1, 1);
    cluster
        .apply(&ClusterCommand::EnableFeature { feature: Feature::MemberReplacement, seen: cluster.map().version() });
    cluster.apply(&ClusterCommand::RestoreMap(Box::new(earlier.map().clone())));
    cluster.apply(&ClusterCommand::DrainGroup { group: GroupId(1), drains: true });
    cluster.set("a", NodeState::Down);
    assert!(
        change(&mut cluster, None).unwrap_err().to_string().starts_with("tenants' groups do not change until a is up")
    );
    cluster.set("a", NodeState::Up);
    change(&mut cluster, None).unwrap();
    assert_eq!(owners(&cluster), "33332222");
    let late = ClusterCommand::ChangeHomes { seen: earlier.map().homes().version(), step: HomeStep::Settle };
    assert!(matches!(cluster.0.apply(1000, &late), ClusterCommandOutcome::Rejected(_)));
}

#[test]
fn homes_are_bounded_and_a_drain_still_moves_them() {
    let mut cluster = four_groups();
    let before = cluster.map().encode().len();
    let sizes = sizes(2000, 1);
    assert_eq!(change(&mut cluster, Some(&sizes)), Err(HomesBlocked::Full));
    assert!((240 << 10..=256 << 10).contains(&(cluster.map().encode().len() - before)));
    cluster.apply(&ClusterCommand::DrainGroup { group: GroupId(1), drains: true });
    assert_eq!(change(&mut cluster, Some(&sizes)), Err(HomesBlocked::Full));
    assert!(!owners(&cluster).contains('1'));
}
