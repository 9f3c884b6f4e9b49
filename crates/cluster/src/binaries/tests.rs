//! An upgrade, as the leader sees it.

use super::*;
use crate::test_cluster::{TestCluster, join, node};
use crate::{BinaryVersion, ClusterCommandOutcome, CommandRejection, ReplicatedState, Role, Roles};

const WINDOW: Duration = Duration::from_secs(3600);

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn names(text: &str) -> BTreeSet<NodeId> {
    text.split_whitespace().map(node).collect()
}

fn report(binaries: &mut BinaryTracker, cluster: &TestCluster, name: &str, binary: &NodeBinary) {
    let incarnation = cluster.map().node(&node(name)).map_or(Incarnation(1), |node| node.incarnation);
    binaries.on_report(&Replica { node: node(name), incarnation }, binary);
}

/// The missing nodes, and for how many seconds nodes can still be downgraded.
fn pending(binaries: &mut BinaryTracker, cluster: &TestCluster, voters: &str, now: u64) -> (String, u64) {
    let pending = binaries.pending(cluster.map(), &names(voters), WINDOW, at(now));
    assert_eq!(pending.len(), Features::AUTOMATIC.iter().count(), "{pending:?}");
    assert!(pending.iter().all(|one| one.missing == pending[0].missing), "{pending:?}");
    let missing: Vec<&str> = pending[0].missing.iter().map(NodeId::as_str).collect();
    (missing.join(" "), pending[0].downgrade_left.as_secs())
}

fn cluster() -> TestCluster {
    let mut cluster = TestCluster::new(16, 1, 1);
    for (name, role) in [("i", Role::Ingester), ("q", Role::Querier), ("r", Role::Ruler)] {
        cluster.apply(&join(name, "z1", Roles::one(role), 1));
    }
    cluster
}

#[test]
fn a_feature_waits_for_all_nodes_and_then_for_the_downgrade_window() {
    let cluster = cluster();
    let mut binaries = BinaryTracker::default();
    assert_eq!(pending(&mut binaries, &cluster, "r", 0), ("i q r".to_owned(), 3600), "no node has reported");
    for name in ["i", "q"] {
        report(&mut binaries, &cluster, name, &NodeBinary::this());
    }
    // A released binary reports nothing.
    report(&mut binaries, &cluster, "r", &NodeBinary::default());
    assert_eq!(pending(&mut binaries, &cluster, "r", 10), ("r".to_owned(), 3600));
    report(&mut binaries, &cluster, "r", &NodeBinary::this());
    assert_eq!(pending(&mut binaries, &cluster, "r out-of-reach", 20).0, "out-of-reach", "a voter that is no node");
    assert_eq!(pending(&mut binaries, &cluster, "r", 30), (String::new(), 3600));
    assert_eq!(pending(&mut binaries, &cluster, "r", 1830), (String::new(), 1800));
    // A node is downgraded and upgraded again.
    report(&mut binaries, &cluster, "q", &NodeBinary::default());
    assert_eq!(pending(&mut binaries, &cluster, "r", 3000), ("q".to_owned(), 3600));
    report(&mut binaries, &cluster, "q", &NodeBinary::this());
    assert_eq!(pending(&mut binaries, &cluster, "r", 3100), (String::new(), 3600));
    assert_eq!(binaries.pending(cluster.map(), &names("r"), WINDOW, at(6699))[0].command(cluster.map()), None);
    let due = binaries.pending(cluster.map(), &names("r"), WINDOW, at(6700))[0].command(cluster.map());
    assert_eq!(
        due,
        Some(ClusterCommand::EnableFeature { feature: Feature::NodeVersions, seen: cluster.map().version() })
    );
}

#[test]
fn a_feature_on_demand_waits_for_a_running_node_that_asks_and_for_no_window() {
    let cluster = cluster();
    let mut binaries = BinaryTracker::default();
    let due = |binaries: &mut BinaryTracker, cluster: &TestCluster| -> Vec<Feature> {
        let pending = binaries.pending(cluster.map(), &names("r"), WINDOW, at(0));
        pending.iter().filter(|one| one.command(cluster.map()).is_some()).map(|one| one.feature).collect()
    };
    ["i", "q"].into_iter().for_each(|name| report(&mut binaries, &cluster, name, &NodeBinary::this()));
    binaries.on_demand(&node("q"), Features::default().with(Feature::HaPairs));
    assert_eq!(due(&mut binaries, &cluster), [], "r may run an older program");
    report(&mut binaries, &cluster, "r", &NodeBinary::this());
    assert_eq!(due(&mut binaries, &cluster), [Feature::HaPairs]);
    binaries.on_demand(&node("q"), Features::default());
    assert_eq!(due(&mut binaries, &cluster), []);
    binaries.on_demand(&node("q"), Features::ALL);
    assert_eq!(due(&mut binaries, &cluster), Features::ON_DEMAND.iter().collect::<Vec<_>>());
}

#[test]
fn a_lost_node_delays_a_feature_only_if_it_is_a_voter() {
    let mut cluster = cluster();
    let mut binaries = BinaryTracker::default();
    report(&mut binaries, &cluster, "q", &NodeBinary::this());
    for (state, expected) in [(NodeState::Down, "i r"), (NodeState::Lost, "r"), (NodeState::Left, "r")] {
        ["i", "r"].into_iter().for_each(|name| cluster.set(name, state));
        assert_eq!(pending(&mut binaries, &cluster, "r", 0).0, expected, "{state:?}");
    }
}

#[test]
fn versions_are_recorded_when_they_change() {
    let mut cluster = cluster();
    let mut binaries = BinaryTracker::default();
    let version = |text: &str| NodeBinary { version: BinaryVersion::new(text), reads: Features::ALL };
    for name in ["i", "q", "r"] {
        report(&mut binaries, &cluster, name, &version("2.0.0"));
    }
    let command =
        binaries.pending(cluster.map(), &names("r"), Duration::ZERO, at(0))[0].command(cluster.map()).unwrap();
    cluster.apply(&command);
    let rest = binaries.pending(cluster.map(), &names("r"), Duration::ZERO, at(0));
    assert!(rest.iter().all(|pending| pending.feature != Feature::NodeVersions), "{rest:?}");
    let due = binaries.versions_due(cluster.map());
    assert_eq!(due.len(), 3);
    due.iter().for_each(|command| cluster.apply(command));
    assert_eq!(binaries.versions_due(cluster.map()), []);
    report(&mut binaries, &cluster, "q", &version("2.0.1"));
    let due = binaries.versions_due(cluster.map());
    assert_eq!(due.iter().map(ToString::to_string).collect::<Vec<_>>(), ["q/0000000000000001 runs version 2.0.1"]);
    // A new data directory under the same name: the earlier report does not count for it.
    cluster.apply(&join("q", "z1", Roles::one(Role::Querier), 2));
    assert_eq!(binaries.versions_due(cluster.map()), []);
}

#[test]
fn a_node_that_joins_while_a_feature_is_being_enabled_delays_it() {
    let mut cluster = cluster();
    let command = ClusterCommand::EnableFeature { feature: Feature::NodeVersions, seen: cluster.map().version() };
    cluster.apply(&join("late", "z1", Roles::one(Role::Store), 1));
    let current = cluster.map().version();
    let ClusterCommand::EnableFeature { seen, .. } = command else { unreachable!() };
    let outcome = cluster.0.apply(current.0 + 1, &command);
    assert_eq!(outcome, ClusterCommandOutcome::Rejected(CommandRejection::MapChanged { seen, current }));
    assert!(cluster.map().features().is_empty());
}

#[test]
fn without_the_feature_its_commands_are_rejected_and_the_old_format_is_written() {
    let mut cluster = cluster();
    let record = ClusterCommand::RecordVersion {
        node: node("i"),
        incarnation: Incarnation(1),
        version: BinaryVersion::new("2.0.0").unwrap(),
    };
    let version = |cluster: &TestCluster| (cluster.map().encode()[0], cluster.0.encode()[0]);
    assert_eq!(version(&cluster), (1, 1));
    let rejected = cluster.0.apply(cluster.0.applied() + 1, &record);
    assert_eq!(rejected, ClusterCommandOutcome::Rejected(CommandRejection::NotEnabled(Feature::NodeVersions)));
    cluster.apply(&ClusterCommand::EnableFeature { feature: Feature::NodeVersions, seen: cluster.map().version() });
    cluster.apply(&record);
    assert_eq!(version(&cluster), (2, 1));
    assert_eq!(ReplicatedState::decode(&cluster.0.encode()).as_ref(), Ok(&cluster.0));
    assert_eq!(cluster.map().version_of(&node("i")).map(BinaryVersion::as_str), Some("2.0.0"));
    // A part of the map that is newer than this binary.
    let mut map = cluster.map().encode();
    let at = map.len() - (8 + 4 + 2 + 1 + 2 + 5);
    assert_eq!(map[at], 1, "the enabled features");
    map[at + 7] = 1 << 7;
    let error = ClusterMap::decode(&map).unwrap_err().to_string();
    let expected = "which this binary does not read: run a newer version of Narthex";
    assert_eq!(error, format!("the cluster uses feature 63, {expected}"));
}

#[test]
fn federated_rules_wait_for_a_grant_and_for_the_last_released_node() {
    let cluster = cluster();
    let mut binaries = BinaryTracker::default();
    let feature = Feature::FederatedRules;
    let is_due = |binaries: &mut BinaryTracker| {
        let pending = binaries.pending(cluster.map(), &names("r"), Duration::ZERO, at(0));
        pending.iter().any(|one| one.feature == feature && one.command(cluster.map()).is_some())
    };
    for name in ["i", "q", "r"] {
        report(&mut binaries, &cluster, name, &NodeBinary::this());
    }
    assert!(!is_due(&mut binaries), "without a grant, a rollback stays possible");
    binaries.on_demand(&node("q"), Features::default().with(feature));
    assert!(is_due(&mut binaries));
    // Version 0.7 reads the features up to number 18.
    let released = NodeBinary { reads: Features::from_bits((1 << 19) - 1), ..NodeBinary::this() };
    report(&mut binaries, &cluster, "r", &released);
    assert!(!is_due(&mut binaries));
}
