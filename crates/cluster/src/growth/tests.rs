//! Which groups are created, and which partitions they own.

use proptest::prelude::*;

use super::*;
use crate::Roles;
use crate::test_cluster::{TestCluster, join};

fn check(cluster: TestCluster, groups: &[&str], loads: &[usize]) -> TestCluster {
    assert_eq!((cluster.groups(), cluster.loads()), (groups.iter().map(|g| (*g).to_owned()).collect(), loads.to_vec()));
    cluster
}

#[test]
fn three_ingesters_in_three_zones_are_a_group_that_owns_everything() {
    let cluster = TestCluster::new(64, 3, 3);
    assert_eq!(next_growth(TestCluster::default().map()), None);
    let cluster = check(cluster.grow("b@z2 a@z1"), &[], &[]);
    let cluster = check(cluster.grow("c@z3"), &["a b c"], &[64]);
    assert_eq!(cluster.map().unplaced().count(), 0);
}

#[test]
fn a_fourth_ingester_is_a_spare() {
    let cluster = check(TestCluster::new(64, 3, 3).grow("a@z1 b@z2 c@z3 d@z1"), &["a b c"], &[64]);
    assert_eq!(spares(cluster.map()).into_values().flatten().count(), 1);
    // Three spares in two zones form no group. With one in the third zone they do, but the new group owns nothing.
    let cluster = check(cluster.grow("e@z1 f@z2"), &["a b c"], &[64]);
    check(cluster.grow("g@z3"), &["a b c", "f g d"], &[64, 0]);
}

#[test]
fn twelve_ingesters_form_four_groups_before_partitions_are_placed() {
    let eleven = "a@z1 b@z2 c@z3 d@z1 e@z2 f@z3 g@z1 h@z2 i@z3 j@z1 k@z2";
    let cluster = check(TestCluster::new(64, 3, 12).grow(eleven), &[], &[]);
    check(cluster.grow("l@z3"), &["a b c", "e f d", "i g h", "j k l"], &[16; 4]);
}

#[test]
fn partitions_are_spread_within_one_of_even() {
    let fifteen = "a@z1 b@z2 c@z3 d@z1 e@z2 f@z3 g@z1 h@z2 i@z3 j@z1 k@z2 l@z3 m@z1 n@z2 o@z3";
    let cluster = TestCluster::new(64, 3, 15).grow(fifteen);
    let mut loads = cluster.loads();
    loads.sort_unstable();
    assert_eq!(loads, [12, 13, 13, 13, 13]);
    let scattered = cluster.map().owners().take(13).collect::<std::collections::BTreeSet<_>>().len();
    assert!(scattered > 2, "hashing scatters them");
    // More groups than partitions.
    assert_eq!(TestCluster::new(2, 1, 3).grow("a@z b@z c@z").loads().iter().sum::<usize>(), 2);
}

#[test]
fn factors_one_and_two_have_smaller_groups() {
    check(TestCluster::new(16, 1, 1).grow("a@z1"), &["a"], &[16]);
    check(TestCluster::new(16, 1, 2).grow("a@z1 b@z1"), &["a", "b"], &[8, 8]);
    check(TestCluster::new(16, 2, 2).grow("a@z1 b@z1"), &[], &[]);
    check(TestCluster::new(16, 2, 2).grow("a@z1 b@z1 c@z2"), &["a c"], &[16]);
}

#[test]
fn no_group_is_created_in_too_few_zones() {
    let cluster = check(TestCluster::new(64, 3, 3).grow("a@z1 b@z2 c@z2 d@z1"), &[], &[]);
    check(cluster.grow("e@z9"), &["a b e"], &[64]);
}

#[test]
fn placement_waits_for_an_ingester_that_went_down() {
    let mut cluster = TestCluster::new(64, 3, 3);
    for (name, zone) in [("a", "z1"), ("b", "z2"), ("c", "z3")] {
        cluster.apply(&join(name, zone, Roles::one(Role::Ingester), 1));
    }
    cluster.set("b", NodeState::Down);
    assert_eq!(next_growth(cluster.map()), None);
    cluster.set("b", NodeState::Up);
    cluster.apply(&next_growth(cluster.map()).unwrap());
    cluster.set("b", NodeState::Down);
    assert_eq!(next_growth(cluster.map()), None, "placement waits as well");
    cluster.set("b", NodeState::Up);
    cluster.settle();
    check(cluster, &["a b c"], &[64]);
}

#[test]
fn only_ingesters_count() {
    let mut cluster = TestCluster::new(64, 3, 3);
    for (name, zone) in [("a", "z1"), ("b", "z2"), ("c", "z3")] {
        cluster.apply(&join(name, zone, Roles::one(Role::Querier).with(Role::Ruler), 1));
    }
    assert_eq!(next_growth(cluster.map()), None);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn as_many_groups_as_possible_are_created_with_even_loads(
        factor in 1..4_u8,
        zones in proptest::collection::vec(0..5_u8, 0..24),
        bootstrap in 1..12_u32,
    ) {
        let bootstrap = bootstrap.max(u32::from(factor));
        let mut cluster = TestCluster::new(64, factor, bootstrap);
        for (i, zone) in zones.iter().enumerate() {
            cluster.apply(&join(&format!("n{i}"), &format!("z{zone}"), Roles::one(Role::Ingester), 1));
        }
        cluster.settle();
        let mut in_zone = [0_usize; 5];
        zones.iter().for_each(|zone| in_zone[usize::from(*zone)] += 1);
        // The number of groups is the greatest `k` for which this works: take at most `k` ingesters from each zone, and
        // get `k` times the factor.
        let can = |k: usize| in_zone.iter().map(|n| (*n).min(k)).sum::<usize>() >= k * usize::from(factor);
        let most = if zones.len() < usize::try_from(bootstrap).unwrap() { 0 } else { (0..25).take_while(|k| can(*k)).last().unwrap() };
        prop_assert_eq!(cluster.map().groups().len(), most);
        let loads = cluster.loads();
        prop_assert_eq!(loads.iter().sum::<usize>(), if most == 0 { 0 } else { 64 });
        if let (Some(least), Some(greatest)) = (loads.iter().min(), loads.iter().max()) {
            prop_assert!(greatest - least <= 1, "{:?}", loads);
        }
    }
}

#[test]
fn ingesters_that_stay_spares_form_no_group() {
    let ingester = |name, zone| join(name, zone, Roles::one(Role::Ingester), 1);
    let mut cluster = TestCluster::new(16, 3, 3);
    for (name, zone) in [("a", "z1"), ("b", "z2"), ("s", "z3")] {
        cluster.apply(&ingester(name, zone));
    }
    let may_form_groups = |id: &crate::NodeId| id.as_str() != "s";
    assert_eq!(next_growth_among(cluster.map(), &may_form_groups), None);
    cluster.apply(&ingester("c", "z3"));
    while let Some(command) = next_growth_among(cluster.map(), &may_form_groups) {
        cluster.apply(&command);
    }
    assert_eq!(cluster.groups(), ["a b c"]);
}

#[test]
fn two_hundred_groups_share_1024_partitions_evenly() {
    let ingesters: Vec<String> = (0..200).map(|n| format!("n{n}@z")).collect();
    let loads = TestCluster::new(1024, 1, 200).grow(&ingesters.join(" ")).loads();
    assert_eq!((loads.len(), loads.iter().min(), loads.iter().max()), (200, Some(&5), Some(&6)));
}

#[test]
fn ingesters_beyond_256_groups_stay_spares() {
    let ingesters: Vec<String> = (0..=ClusterMap::GROUPS_MAX).map(|n| format!("n{n}@z")).collect();
    assert_eq!(TestCluster::new(64, 1, 1).grow(&ingesters.join(" ")).loads().len(), 256);
}

#[test]
fn numbered_ingesters_form_groups_in_numeric_order() {
    let in_three_zones = "n7@a n8@b n9@c n10@a n11@b n12@c";
    check(TestCluster::new(2, 3, 6).grow(in_three_zones), &["n7 n8 n9", "n11 n12 n10"], &[1, 1]);
    let in_five_zones = "n7@c n8@d n9@e n10@a n11@b n12@c";
    check(TestCluster::new(2, 3, 6).grow(in_five_zones), &["n7 n8 n9", "n11 n12 n10"], &[1, 1]);
}

#[test]
fn only_a_further_group_with_a_gap_in_its_numbers_misses_an_ingester() {
    for (first, spares, expected) in [
        ("n0@a n1@b n2@c", "n3 n4 n5", None),
        ("n0@a n1@b n2@c", "n3 n7 n5", Some(4)),
        ("n0@a n1@b n2@c", "n6 n7 n8", Some(3)),
        ("n0@a n1@b n2@c", "n3 m7 n5", None),
        ("m0@a m1@b m2@c", "n3 n7 n5", None),
        ("", "n3 n7 n5", None),
    ] {
        let mut cluster = TestCluster::new(2, 3, 3).grow(first);
        for name in spares.split(' ') {
            cluster.apply(&join(name, name, Roles::one(Role::Ingester), 1));
        }
        let Some(ClusterCommand::CreateGroup { members, .. }) = next_growth(cluster.map()) else { panic!("{spares}") };
        assert_eq!(missing_number(cluster.map(), &members), expected, "{spares} after {first}");
    }
}
