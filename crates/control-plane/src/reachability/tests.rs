//! Who stands by, and who leads, while nodes are cut off.

use cluster::{Address, ClusterId, Incarnation, LeaseTimes, Leases, ReplicatedState, Zone};

use super::*;

/// A leader, and nodes that are named after their roles.
struct Cluster {
    state: ReplicatedState,
    leases: Leases,
    reachability: Reachability,
    now: Duration,
    replies: BTreeMap<String, v1::Standby>,
    /// The changes of state so far.
    changes: Vec<String>,
}

fn replica(name: &str) -> Replica {
    Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(1) }
}

fn address() -> Address {
    Address::new("h:1").unwrap()
}

impl Cluster {
    fn with_nodes(names: &str) -> Cluster {
        let mut state = ReplicatedState::default();
        let cluster = ClusterId(1);
        state.apply(
            1,
            &ClusterCommand::CreateCluster {
                cluster,
                partition_count: 4,
                replication_factor: 1,
                bootstrap_ingesters: 1,
            },
        );
        for name in names.split(' ') {
            let Replica { node, incarnation } = replica(name);
            let roles = Roles::one(Role::from_name(name.trim_end_matches(char::is_numeric)).unwrap());
            let zone = Zone::new("z").unwrap();
            state.apply(
                state.applied() + 1,
                &ClusterCommand::Join { node, roles, zone, address: address(), incarnation },
            );
        }
        let now = Duration::ZERO;
        let leases = Leases::new(state.map(), LeaseTimes::default(), now);
        let reachability = Reachability::new(now);
        Cluster { state, leases, reachability, now, replies: BTreeMap::new(), changes: Vec::new() }
    }

    fn elect(&mut self) {
        self.leases = Leases::new(self.state.map(), LeaseTimes::default(), self.now);
        self.reachability = Reachability::new(self.now);
    }

    /// Lets nodes send heartbeats for `seconds`, each with the groups that it lacks. `None` is an older binary.
    fn run(&mut self, seconds: u64, nodes: &[(&str, Option<u32>)]) {
        for _ in 0..seconds / 3 {
            self.now += Duration::from_secs(3);
            for (name, lacking) in nodes {
                let from = replica(name);
                let stands_by = self.stands_by(name);
                let reach = lacking.map(|lacking_groups| v1::Reach { lacking_groups, stands_by, ..Default::default() });
                self.leases.on_heartbeat(self.state.map(), &from.node, from.incarnation, &address(), self.now);
                let reply = self.reachability.on_heartbeat(self.state.map(), &from, reach, 0, self.now);
                self.replies.insert((*name).to_owned(), reply);
            }
            let mut due = self.leases.due(self.state.map(), self.now);
            self.reachability.adjust_states(self.state.map(), &mut due);
            for command in due {
                self.state.apply(self.state.applied() + 1, &command);
                if let ClusterCommand::SetNodeState { node, state, .. } = command {
                    self.changes.push(format!("{node} {state:?}"));
                }
            }
        }
    }

    fn stands_by(&self, name: &str) -> bool {
        self.replies.get(name).is_some_and(|reply| reply.nodes.iter().any(|node| node == name))
    }

    /// The first voter leads.
    fn better_leaders(&mut self, voters: &str) -> Vec<String> {
        let voters = BTreeSet::from_iter(voters.split(' ').map(|name| replica(name).node));
        let better =
            self.reachability.better_leaders(voters.first().unwrap(), &voters, LeaseTimes::default().lease, self.now);
        better.iter().map(NodeId::to_string).collect()
    }

    fn run_scrapers(&mut self, seconds: u64, first: u32, second: u32) {
        self.run(seconds, &[("scraper1", Some(first)), ("scraper2", Some(second))]);
    }
}

#[test]
fn a_scraper_that_is_cut_off_is_down_until_it_recovers_whoever_leads() {
    let mut cluster = Cluster::with_nodes("scraper1 scraper2");
    cluster.run_scrapers(9, 0, 0);
    cluster.run_scrapers(3, 1, 0);
    cluster.run_scrapers(15, 1, 0);
    assert_eq!(cluster.changes, ["scraper1 Down"]);
    cluster.elect();
    cluster.run_scrapers(600, 1, 0);
    // The network works for a moment.
    cluster.run_scrapers(6, 0, 0);
    cluster.run_scrapers(60, 1, 0);
    assert_eq!(cluster.changes, ["scraper1 Down"]);
    cluster.run_scrapers(15, 0, 0);
    assert_eq!(cluster.changes, ["scraper1 Down", "scraper1 Up"]);
}

#[test]
fn nothing_moves_if_all_are_cut_off_and_notice_it_at_different_times() {
    let mut cluster = Cluster::with_nodes("scraper1 scraper2");
    for (seconds, first, second) in [(9, 0, 0), (9, 1, 0), (120, 1, 1), (9, 0, 1), (60, 0, 0)] {
        cluster.run_scrapers(seconds, first, second);
    }
    assert_eq!(cluster.changes, [""; 0]);
}

#[test]
fn a_node_stands_by_only_for_one_of_its_role_that_is_known_to_lack_less() {
    for (other, lacking, expected) in [
        ("querier2", Some(0), true),
        ("querier2", Some(1), true),
        ("querier2", Some(2), false),
        ("querier2", None, false),
        ("ruler1", Some(0), false),
    ] {
        let mut cluster = Cluster::with_nodes(&format!("querier1 {other}"));
        cluster.run(60, &[("querier1", Some(2)), (other, lacking)]);
        assert_eq!((cluster.stands_by("querier1"), cluster.stands_by(other)), (expected, false), "{other} {lacking:?}");
        assert_eq!(cluster.changes, [""; 0]);
        cluster.run(24, &[("querier1", Some(2))]);
        assert!(!cluster.stands_by("querier1"), "the other has died");
    }
}

#[test]
fn the_leader_hands_over_only_to_a_ruler_that_hears_more() {
    let better = |cluster: &mut Cluster, redirected| {
        cluster.reachability.on_heartbeat(cluster.state.map(), &replica("ruler2"), None, redirected, cluster.now);
        cluster.better_leaders("ruler1 ruler2").pop()
    };
    let mut cluster = Cluster::with_nodes("ruler1 ruler2 store1 store2 store3");
    assert_eq!(better(&mut cluster, 3), None, "the nodes have just looked for the new leader");
    cluster.run(30, &[("ruler1", None), ("store1", None)]);
    assert_eq!(better(&mut cluster, 0), None, "the others are dead");
    assert_eq!(better(&mut cluster, 1), None);
    assert_eq!(better(&mut cluster, 2).as_deref(), Some("ruler2"));
}

#[test]
fn a_leader_without_heartbeats_of_most_voters_hands_over_after_a_lease() {
    let voters = "ruler1 ruler2 ruler3";
    for (seconds, sending, expected) in [
        (9, "ruler1", &[][..]),
        (12, "ruler1", &["ruler2", "ruler3"]),
        (12, "ruler1 ruler2", &[]),
        // All voters are still starting.
        (12, "", &[]),
    ] {
        let mut cluster = Cluster::with_nodes(voters);
        cluster.run(seconds, &Vec::from_iter(sending.split_whitespace().map(|name| (name, None))));
        assert_eq!(cluster.better_leaders(voters), expected, "{seconds} s, {sending}");
    }
}
