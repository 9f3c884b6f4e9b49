//! What a node concludes from its probes.

use cluster::{Address, ClusterCommand, ClusterId, Incarnation, Roles, Zone, next_growth};
use proto::Contact;
use server::{Limits, Server};

use super::probe::Next;
use super::*;
use crate::{HeldMap, MapService};

const NODES: &str = "ingester1 ingester2 ingester3 ingester4 ruler1 querier1 querier2 scraper1 store1 distributor1";

/// Rounds of probes after which a node is listed.
const LONG: u32 = 7;

fn id(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn role(name: &str) -> Role {
    Role::from_name(name.trim_end_matches(char::is_numeric)).unwrap()
}

/// A map of these nodes, in which a fourth ingester is a spare.
fn map(nodes: &str, down: &str) -> watch::Receiver<Arc<ClusterMap>> {
    let mut state = cluster::ReplicatedState::default();
    let apply = |state: &mut cluster::ReplicatedState, command| drop(state.apply(state.applied() + 1, &command));
    let cluster = ClusterId(1);
    let create =
        ClusterCommand::CreateCluster { cluster, partition_count: 4, replication_factor: 3, bootstrap_ingesters: 3 };
    apply(&mut state, create);
    let incarnation = Incarnation(1);
    for name in nodes.split(' ') {
        let zone = Zone::new(name).unwrap();
        let address = Address::new("h:1").unwrap();
        apply(
            &mut state,
            ClusterCommand::Join { node: id(name), roles: Roles::one(role(name)), zone, address, incarnation },
        );
        while let Some(command) = next_growth(state.map()) {
            apply(&mut state, command);
        }
    }
    for name in down.split_whitespace() {
        apply(&mut state, ClusterCommand::SetNodeState { node: id(name), incarnation, state: NodeState::Down });
    }
    watch::channel(Arc::new(state.map().clone())).1
}

fn probe_rounds(reach: &NodeReachability, cut: &str, rounds: u32) {
    let map = reach.map();
    for round in 0..rounds {
        let probed = reach.probed(&map).map(|(id, _)| id.clone());
        reach.record(
            &map,
            probed.filter(|id| cut.contains(id.as_str())).collect(),
            Instant::now() - probe::INTERVAL * (rounds - 1 - round),
        );
    }
}

/// The node `own` after it has long been cut off from the nodes in `cut`.
fn cut_off(own: &str, cut: &str, down: &str) -> NodeReachability {
    let reach = NodeReachability::new(id(own), NodeFunction::Of(role(own)), map(NODES, down));
    probe_rounds(&reach, cut, LONG);
    reach
}

fn stand_by(reach: &NodeReachability) {
    reach.on_reply(Some(v1::Standby { nodes: vec![reach.0.own.to_string()], reached_ingesters: Vec::new() }));
}

fn listed(reach: &NodeReachability) -> String {
    let text = |problem: Problem| format!("{}: {}", problem.severity.as_str(), problem.description);
    reach.problem().map(text).unwrap_or_default().replace(" at h:1", "")
}

#[test]
fn every_role_names_the_nodes_that_it_needs_and_cannot_reach() {
    for (own, cut, down, expected) in [
        ("scraper1", "ingester1 ingester4 store1", "", "warning: The scraper scraper1 cannot reach ingester1."),
        ("ingester1", NODES, "", "warning: The ingester ingester1 cannot reach ruler1."),
        ("store1", "ingester1 ingester2", "", "warning: The store store1 cannot reach ingester1, ingester2."),
        ("querier1", "querier2 scraper1", "", "warning: The querier querier1 cannot reach scraper1."),
        ("querier1", "ingester1 ingester2", "ingester1 ingester2", ""),
        ("querier1", "store1 ruler1", "store1", "warning: The querier querier1 cannot reach ruler1."),
        (
            "ruler1",
            "store1",
            "",
            "critical: The ruler ruler1 cannot reach store1. It reaches no store, and no other ruler has its work.",
        ),
        (
            "distributor1",
            "ingester1 ingester2",
            "ingester2",
            "critical: The distributor distributor1 cannot reach ingester1. It reaches no quorum of 1 group of \
             ingesters, and no other distributor has its work.",
        ),
    ] {
        assert_eq!(listed(&cut_off(own, cut, down)), expected);
    }
}

#[test]
fn a_problem_names_eight_nodes_and_counts_the_others() {
    let stores = stores(10);
    let reach = NodeReachability::new(id("store"), NodeFunction::Of(Role::Store), map(&stores, ""));
    probe_rounds(&reach, &stores, LONG);
    assert!(listed(&reach).ends_with("store6, store7, and 2 more."), "{}", listed(&reach));
}

#[test]
fn the_leader_learns_early_what_is_lacking_and_one_answer_ends_it() {
    let reach = NodeReachability::new(id("scraper1"), NodeFunction::Of(Role::Scraper), map(NODES, ""));
    let lacking_after = |cut, rounds| {
        probe_rounds(&reach, cut, rounds);
        reach.report().map(|report| report.lacking_groups)
    };
    assert_eq!(lacking_after(NODES, 2), None);
    assert_eq!(lacking_after(NODES, 1), Some(1));
    assert_eq!(listed(&reach), "", "the nodes may be dead, and about to count as down");
    assert_eq!(lacking_after("ingester1", 1), Some(0));
    assert_eq!(lacking_after(NODES, 2), Some(0));
}

#[tokio::test(start_paused = true)]
async fn a_querier_is_not_ready_only_if_another_does_better() {
    let reach = cut_off("querier1", "ingester1 ingester2", "");
    assert_eq!(reach.not_ready_reason(), None);
    stand_by(&reach);
    let reason = "this node is cut off: it reaches no quorum of 1 group of ingesters; use another querier";
    assert_eq!(reach.not_ready_reason().unwrap(), reason);
    assert!(listed(&reach).starts_with("warning") && listed(&reach).ends_with("leaves its work to another querier."));
    tokio::time::advance(REPORT_AGE_MAX + Duration::from_secs(1)).await;
    assert_eq!(reach.not_ready_reason(), None, "the other may have failed since");
    stand_by(&reach);
    probe_rounds(&reach, "", 1);
    assert_eq!(reach.not_ready_reason(), None);

    assert!(cut_off("querier1", NODES, "").not_ready_reason().is_some(), "it reaches nobody");
    assert_eq!(cut_off("querier1", &NODES.replace("querier2", ""), "").not_ready_reason(), None);
    assert_eq!(cut_off("distributor1", NODES, "").not_ready_reason(), None, "it is the only one");
}

/// Runs the probes of `reach` for some seconds. Nodes in `cut` never respond, and those in `busy` get other calls.
/// Returns the number of probes.
async fn run_probes(
    reach: &NodeReachability,
    contacts: &mut BTreeMap<Zone, Contact>,
    cut: &str,
    busy: &str,
    seconds: u64,
) -> usize {
    let map = reach.map();
    let is_in = |names: &str, id: &NodeId| names.split(' ').any(|name| name == id.as_str());
    let call = |contacts: &mut BTreeMap<Zone, Contact>, id: &NodeId, node: &Node| {
        let contact = contacts.entry(node.zone.clone()).or_default();
        contact.waits_since.get_or_insert_with(Instant::now);
        if !is_in(cut, id) {
            *contact = Contact { answered: Some(Instant::now()), waits_since: None };
        }
    };
    let mut probes = 0;
    let mut next = Instant::now();
    for _ in 0..seconds {
        let now = Instant::now();
        map.nodes().filter(|(id, _)| is_in(busy, id)).for_each(|(id, node)| call(contacts, id, node));
        match reach.next(&map, |node| contacts.get(&node.zone).copied().unwrap_or_default(), now) {
            _ if now < next => {}
            Next::WaitUntil(at) => next = at,
            Next::Probe(due) => {
                probes += due.len();
                due.iter().for_each(|(id, node)| call(contacts, id, node));
                reach.record(&map, due.iter().map(|(id, _)| (*id).clone()).filter(|id| is_in(cut, id)).collect(), now);
                next = now + probe::INTERVAL;
            }
        }
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    probes
}

fn stores(count: usize) -> String {
    (0..count).map(|n| format!("store{n}")).collect::<Vec<_>>().join(" ")
}

#[tokio::test(start_paused = true)]
async fn a_node_sends_a_bounded_number_of_probes_and_none_where_calls_are_answered() {
    for (nodes, busy, expected) in [(9, 0, 117), (9, 6, 39), (9, 9, 0), (100, 0, 480), (200, 0, 480)] {
        let reach = NodeReachability::new(id("store"), NodeFunction::Of(Role::Store), map(&stores(nodes), ""));
        let probes = run_probes(&reach, &mut BTreeMap::new(), "", &stores(busy), 60).await;
        assert_eq!(probes, expected, "in a minute, with {nodes} other nodes of which {busy} are busy");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_link_is_listed_later_than_a_lease_ends_and_within_sixteen_seconds() {
    // Any link of a small cluster; in a large one a link with work, and a node that is cut off from all.
    for (nodes, cut, busy) in [(16, "store7", ""), (200, "store77", "store77"), (200, &*stores(200), "")] {
        for phase in 0..5 {
            let reach = NodeReachability::new(id("store"), NodeFunction::Of(Role::Store), map(&stores(nodes), ""));
            let contacts = &mut BTreeMap::new();
            run_probes(&reach, contacts, "", busy, 30 + phase).await;
            let mut later = run_probes(&reach, contacts, cut, busy, 10).await;
            assert_eq!(listed(&reach), "");
            later += run_probes(&reach, contacts, cut, busy, 6).await;
            assert!(listed(&reach).contains("cannot reach store"), "{nodes} nodes, phase {phase}, {later} probes");
            assert!(cut.split(' ').all(|name| !reach.0.state.lock().reaches(&id(name))));
        }
    }
}

#[tokio::test]
async fn probes_find_a_node_that_serves_the_map() {
    let address = harness::free_address().unwrap();
    let (_publish, map) = watch::channel(Arc::new(crate::held::tests::map_at(2, &address)));
    let dialer = Dialer::default();
    let reach =
        NodeReachability::start("c", id("own"), NodeFunction::Voter, map, dialer.clone(), &ProblemRegistry::default());
    let wait_for_failures = async |count| {
        while reach.0.state.lock().failures.len() != count {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let patience = Duration::from_secs(90);
    tokio::time::timeout(patience, wait_for_failures(1)).await.unwrap();
    let (_running, stop) = watch::channel(false);
    let routes = tonic::service::Routes::new(MapService::server("c", Arc::new(HeldMap::default()), stop.clone()));
    let server = Server::bind(&address, None, Limits::default()).await.unwrap();
    drop(tokio::spawn(server.serve(routes.into_axum_router(), stop)));
    assert!(dialer.contact(&address).answered.is_none());
    tokio::time::timeout(patience, wait_for_failures(0)).await.unwrap();
    assert!(dialer.contact(&address).answered.is_some());
}
