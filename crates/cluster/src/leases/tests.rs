//! How long nodes are silent, and what follows.

use proptest::prelude::*;

use super::*;
use crate::test_cluster::{TestCluster, join, node};
use crate::{ReplicatedState, Role};

const TIMES: LeaseTimes = LeaseTimes {
    lease: Duration::from_secs(10),
    lost_after: Duration::from_secs(300),
    forget_after: Duration::from_secs(3600),
    failover_after: None,
};

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn scraper(name: &str) -> ClusterCommand {
    join(name, "z1", Roles::one(Role::Scraper), 1)
}

fn beat(leases: &mut Leases, cluster: &TestCluster, name: &str, incarnation: u64, now: u64) -> HeartbeatOutcome {
    let address = Address::new(&format!("{name}:9095")).unwrap();
    leases.on_heartbeat(cluster.map(), &node(name), Incarnation(incarnation), &address, at(now))
}

/// Applies the due changes until there are none. Returns them as text.
fn due(leases: &mut Leases, cluster: &mut TestCluster, now: u64) -> Vec<String> {
    let mut changes = Vec::new();
    loop {
        let commands = leases.due(cluster.map(), at(now));
        if commands.is_empty() {
            return changes;
        }
        for command in commands {
            cluster.apply(&command);
            changes.push(command.to_string().replace("/0000000000000001", ""));
        }
    }
}

#[test]
fn silence_makes_a_node_down_then_lost_then_gone() {
    let mut cluster = TestCluster::new(16, 1, 1);
    cluster.apply(&scraper("a"));
    cluster.apply(&scraper("b"));
    let mut leases = Leases::new(cluster.map(), TIMES, at(100));
    for now in (105..=4000).step_by(5) {
        assert_eq!(beat(&mut leases, &cluster, "b", 1, now), HeartbeatOutcome::Counted);
        let expected: &[&str] = match now {
            110 => &["a is down"],
            400 => &["a is lost"],
            3700 => &["a is left"],
            _ => &[],
        };
        assert_eq!(due(&mut leases, &mut cluster, now), expected, "at {now}");
    }
}

#[test]
fn a_heartbeat_brings_a_node_back() {
    let mut cluster = TestCluster::new(16, 1, 1);
    cluster.apply(&scraper("a"));
    let mut leases = Leases::new(cluster.map(), TIMES, at(0));
    assert_eq!(due(&mut leases, &mut cluster, 10), ["a is down"]);
    beat(&mut leases, &cluster, "a", 1, 12);
    assert_eq!(due(&mut leases, &mut cluster, 12), ["a is up"]);
    assert_eq!(due(&mut leases, &mut cluster, 500), ["a is down", "a is lost"]);
    beat(&mut leases, &cluster, "a", 1, 501);
    assert_eq!(due(&mut leases, &mut cluster, 501), ["a is up"]);
}

#[test]
fn a_new_leader_grants_full_leases() {
    let mut cluster = TestCluster::new(16, 1, 1);
    cluster.apply(&scraper("a"));
    cluster.apply(&scraper("b"));
    cluster.set("b", NodeState::Down);
    let mut leases = Leases::new(cluster.map(), TIMES, at(7000));
    assert_eq!(due(&mut leases, &mut cluster, 7009), [""; 0], "b, which is down, has sent no heartbeat");
    assert_eq!(due(&mut leases, &mut cluster, 7010), ["a is down"]);
    assert_eq!(due(&mut leases, &mut cluster, 7299), [""; 0]);
    assert_eq!(due(&mut leases, &mut cluster, 7300), ["a is lost", "b is lost"]);
}

#[test]
fn a_new_leader_waits_less_for_rulers() {
    let mut cluster = TestCluster::new(16, 1, 1);
    cluster.apply(&join("r", "z1", Roles::one(Role::Ruler), 1));
    let mut leases = Leases::new(cluster.map(), TIMES, at(7000));
    assert_eq!(due(&mut leases, &mut cluster, 7004), [""; 0]);
    assert_eq!(due(&mut leases, &mut cluster, 7005), ["r is down"]);
    beat(&mut leases, &cluster, "r", 1, 7007);
    assert_eq!(due(&mut leases, &mut cluster, 7016), ["r is up"], "a heartbeat counts for a full lease");
}

#[test]
fn a_member_of_a_group_is_never_forgotten() {
    let mut cluster = TestCluster::new(16, 1, 1).grow("a@z1");
    let mut leases = Leases::new(cluster.map(), TIMES, at(0));
    assert_eq!(due(&mut leases, &mut cluster, 100_000), ["a is down", "a is lost"]);
}

#[test]
fn a_heartbeat_of_another_process_does_not_count() {
    let mut cluster = TestCluster::new(16, 1, 1);
    cluster.apply(&scraper("a"));
    let mut leases = Leases::new(cluster.map(), TIMES, at(0));
    assert_eq!(beat(&mut leases, &cluster, "x", 1, 5), HeartbeatOutcome::MustJoin);
    assert_eq!(beat(&mut leases, &cluster, "a", 2, 5), HeartbeatOutcome::MustJoin);
    let elsewhere = Address::new("elsewhere:1").unwrap();
    assert_eq!(
        leases.on_heartbeat(cluster.map(), &node("a"), Incarnation(1), &elsewhere, at(5)),
        HeartbeatOutcome::MustJoin
    );
    assert_eq!(due(&mut leases, &mut cluster, 10), ["a is down"]);
    cluster.set("a", NodeState::Left);
    assert_eq!(beat(&mut leases, &cluster, "a", 1, 11), HeartbeatOutcome::MustJoin);
}

fn joining(name: &str, zone: &str, address: &str, incarnation: u64) -> JoiningNode {
    JoiningNode {
        node: node(name),
        roles: Roles::one(Role::Ingester),
        zone: Zone::new(zone).unwrap(),
        address: Address::new(address).unwrap(),
        incarnation: Incarnation(incarnation),
        binary: NodeBinary::this(),
    }
}

fn check_join(leases: &Leases, cluster: &TestCluster, joining: &JoiningNode, now: u64) -> String {
    leases.check_join(cluster.map(), joining, at(now)).map_or_else(|e| e.to_string(), |()| "ok".into())
}

#[test]
fn a_node_id_in_use_is_rejected_until_its_lease_has_run_out() {
    let cluster = TestCluster::new(16, 1, 1).grow("a@z1");
    let mut leases = Leases::new(cluster.map(), TIMES, at(0));
    beat(&mut leases, &cluster, "a", 1, 3);
    let in_use = "node id a is in use by the node at a:9095 with directory 0000000000000001";
    // Another data directory at another address, and a copy of the same directory at another address.
    for incarnation in [1, 2] {
        assert_eq!(check_join(&leases, &cluster, &joining("a", "z1", "b:1", incarnation), 12), in_use);
        assert_eq!(check_join(&leases, &cluster, &joining("a", "z1", "b:1", incarnation), 13), "ok");
    }
    // The same address: a restart, with the same directory or a new one.
    for incarnation in [1, 2] {
        assert_eq!(check_join(&leases, &cluster, &joining("a", "z1", "a:9095", incarnation), 4), "ok");
    }
    assert_eq!(check_join(&leases, &cluster, &joining("b", "z1", "a:9095", 1), 4), "ok");
}

#[test]
fn a_new_leader_rejects_a_used_node_id_for_a_lease() {
    let cluster = TestCluster::new(16, 1, 1).grow("a@z1");
    let leases = Leases::new(cluster.map(), TIMES, at(50));
    let newcomer = joining("a", "z1", "b:1", 2);
    assert!(check_join(&leases, &cluster, &newcomer, 59).contains("in use"));
    assert_eq!(check_join(&leases, &cluster, &newcomer, 60), "ok");
}

#[test]
fn a_directory_changes_its_zone_only_while_it_is_in_no_group() {
    let cluster = TestCluster::new(16, 3, 3).grow("a@z1 b@z1 c@z1");
    let leases = Leases::new(cluster.map(), TIMES, at(0));
    assert_eq!(check_join(&leases, &cluster, &joining("a", "z2", "a:9095", 1), 100), "ok");

    let mut cluster = TestCluster::new(16, 1, 1).grow("a@z1");
    cluster.apply(&join("spare", "z1", Roles::one(Role::Ingester), 1));
    let leases = Leases::new(cluster.map(), TIMES, at(0));
    let rejected = "node a with directory 0000000000000001 is in zone z1, not z2; start it with --cluster.zone=z1";
    assert_eq!(check_join(&leases, &cluster, &joining("a", "z2", "a:9095", 1), 0), rejected);
    assert_eq!(check_join(&leases, &cluster, &joining("a", "z2", "a:9095", 2), 0), "ok");
    assert_eq!(check_join(&leases, &cluster, &joining("spare", "z2", "spare:9095", 1), 0), "ok");
    cluster.set("spare", NodeState::Left);
    assert_eq!(check_join(&leases, &cluster, &joining("spare", "z2", "b:1", 1), 0), "ok");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    /// Random heartbeats, joins and changes of leader, compared with a list of the last heartbeat of each node.
    #[test]
    fn states_follow_silence_exactly(steps in proptest::collection::vec((0..4_usize, 0..5_u8, 1..40_u64), 1..80)) {
        let names = ["a", "b", "c", "d"];
        let mut cluster = TestCluster(ReplicatedState::default());
        cluster.apply(&ClusterCommand::CreateCluster { cluster: crate::ClusterId(1), partition_count: 16, replication_factor: 1, bootstrap_ingesters: 1 });
        names.iter().for_each(|name| cluster.apply(&scraper(name)));
        let mut leases = Leases::new(cluster.map(), TIMES, at(0));
        let mut now = 0;
        // When each node last sent a heartbeat or was granted a lease, and whether this leader has received a
        // heartbeat.
        let mut last_heartbeats = [(0_u64, false); 4];
        for (index, what, pause) in steps {
            now += pause;
            match what {
                0 => {
                    leases = Leases::new(cluster.map(), TIMES, at(now));
                    last_heartbeats = [(now, false); 4];
                }
                1 | 2 if beat(&mut leases, &cluster, names[index], 1, now) == HeartbeatOutcome::Counted => {
                    last_heartbeats[index] = (now, true);
                }
                _ => {}
            }
            let before: Vec<_> = names.map(|name| cluster.map().node(&node(name)).unwrap().state).to_vec();
            due(&mut leases, &mut cluster, now);
            for (i, name) in names.iter().enumerate() {
                let silence = now - last_heartbeats[i].0;
                let state = cluster.map().node(&node(name)).unwrap().state;
                let expected = match (before[i], silence) {
                    (NodeState::Left, _) => NodeState::Left,
                    (_, 3600..) => NodeState::Left,
                    (_, 300..) => NodeState::Lost,
                    (NodeState::Lost, 10..) => NodeState::Lost,
                    (_, 10..) => NodeState::Down,
                    (before, _) if !last_heartbeats[i].1 => before,
                    _ => NodeState::Up,
                };
                prop_assert_eq!(state, expected, "{} at {}, silent for {}", name, now, silence);
            }
        }
    }
}
