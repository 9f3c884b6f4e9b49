//! The texts of `/-/ready`.

use super::*;
use crate::Roles;
use crate::test_cluster::{TestCluster, join};

fn check(cluster: &TestCluster, expected: &[&str]) {
    let texts: Vec<String> =
        shortcomings(cluster.map()).iter().map(|s| s.to_string().replace("000000000000000", "")).collect();
    assert_eq!(texts, expected);
}

#[test]
fn a_cluster_says_what_it_waits_for() {
    check(&TestCluster::default(), &["the cluster does not exist yet"]);
    let cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2");
    let unplaced = "16 partitions have no owner, so writes to them are rejected";
    check(&cluster, &["the first groups wait for 3 ingesters, and 2 are up", unplaced]);
    let cluster = cluster.grow("c@z2");
    check(&cluster, &["ingesters are up in 2 zones, but replication factor 3 needs as many zones", unplaced]);
    check(&cluster.grow("d@z3"), &[]);
}

#[test]
fn a_group_with_a_missing_member_says_why() {
    let mut cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2 c@z3 d@z1");
    cluster.set("a", NodeState::Down);
    check(&cluster, &["group 0 is degraded: a/1 is down"]);
    cluster.set("a", NodeState::Up);
    cluster.apply(&join("b", "z2", Roles::one(Role::Ingester), 2));
    check(&cluster, &["group 0 is degraded: b/1 came back with another directory, and b/2 is not a member"]);
    cluster.apply(&crate::next_replacement(cluster.map(), &|_| true).next.unwrap());
    check(&cluster, &["group 0: b/2 is not filled yet"]);
}

#[test]
fn a_later_group_owns_nothing_which_endangers_no_promise() {
    let cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z2 c@z3 d@z1 e@z2 f@z3");
    check(&cluster, &["group 1 owns no partitions yet"]);
    assert!(shortcomings(cluster.map()).iter().all(|s| !s.endangers()));
}

#[test]
fn the_factor_says_what_is_promised() {
    assert_eq!(Promise::from_map(TestCluster::default().map()), None);
    let promises: Vec<_> = [1, 2, 3].map(|f| Promise::from_map(TestCluster::new(16, f, 3).map()).unwrap()).to_vec();
    assert_eq!(promises, [Promise::OneDisk, Promise::BothOrNothing, Promise::AnyOneLoss]);
    assert!(promises[0].to_string().contains("not the loss of a disk"));
}
