use cluster::{
    Address, ClusterCommand, ClusterId, Incarnation, NodeState, ReplicatedState, Role, Roles, Zone, next_growth,
};
use health::{ListedProblem, Problem, ProblemName, sort_and_fold};
use model::TimestampMs;

use super::*;

const SIX: &str = "a b c d e f";
const ROLES: &str = "ingester1 ingester2 ingester3 ruler1 ruler2 ruler3 querier1 querier2 store1 compactor1";

/// Each field lists words. A node that is not named after a role has all roles.
#[derive(Clone, Copy)]
struct Drill {
    nodes: &'static str,
    down: &'static str,
    unreachable: &'static str,
    /// Critical problems as `Name@node`, besides those of the map.
    reported: &'static str,
    voters: Option<&'static str>,
    age_seconds: u64,
    is_alerting_unconfigured: bool,
}

const HEALTHY: Drill = Drill {
    nodes: "a b c",
    down: "",
    unreachable: "",
    reported: "",
    voters: None,
    age_seconds: 1,
    is_alerting_unconfigured: false,
};

fn flags() -> AdminFlags {
    AdminFlags { control_plane: vec!["c:1".to_owned()], cluster_name: "narthex".to_owned(), grpc_config_file: None }
}

fn observe<T>(drill: Drill, evaluate: impl FnOnce(&Observation<'_>) -> T) -> T {
    let id = |name: &str| NodeId::new(name).unwrap();
    let mut state = ReplicatedState::default();
    let apply = |state: &mut ReplicatedState, command: ClusterCommand| {
        state.apply(state.applied() + 1, &command);
    };
    let incarnation = Incarnation(1);
    let bootstrap_ingesters = if drill.nodes == SIX { 6 } else { 3 };
    apply(
        &mut state,
        ClusterCommand::CreateCluster {
            cluster: ClusterId(1),
            partition_count: 4,
            replication_factor: 3,
            bootstrap_ingesters,
        },
    );
    for name in drill.nodes.split(' ') {
        let roles = Role::from_name(name.trim_end_matches(char::is_numeric)).map_or(Roles::ALL, Roles::one);
        let address = Address::new(&format!("{name}:1")).unwrap();
        apply(
            &mut state,
            ClusterCommand::Join { node: id(name), roles, zone: Zone::new(name).unwrap(), address, incarnation },
        );
        while let Some(command) = next_growth(state.map()) {
            apply(&mut state, command);
        }
    }
    for name in drill.down.split_whitespace() {
        apply(&mut state, ClusterCommand::SetNodeState { node: id(name), incarnation, state: NodeState::Down });
    }
    let listed = |problem, node| ListedProblem { problem, node, reporters: Vec::new(), since: TimestampMs(0) };
    let mut problems = Vec::from_iter(
        membership::problems_of(state.map(), &Default::default()).into_iter().map(|problem| listed(problem, None)),
    );
    for word in drill.reported.split_whitespace() {
        let (name, node) = word.split_once('@').map_or((word, None), |(name, node)| (name, Some(node.to_owned())));
        problems.push(listed(
            Problem::critical(ProblemName::from_name(&format!("Narthex{name}")), "", "os error 111", ""),
            node,
        ));
    }
    let problems = sort_and_fold(problems);
    let ruler =
        proto::v1::NodeSummary { is_alerting_unconfigured: drill.is_alerting_unconfigured, ..Default::default() };
    let observation = Observation {
        map: state.map(),
        age: Some(Duration::from_secs(drill.age_seconds)),
        has_leader: true,
        problems: &problems,
        probes: drill.nodes.split(' ').map(|name| (id(name), !drill.unreachable.contains(name))).collect(),
        voters: drill.voters.map(|names| names.split(' ').map(str::to_owned).collect()),
        rulers: &[ruler],
    };
    evaluate(&observation)
}

fn overview(drill: Drill) -> Overview {
    observe(drill, |observation| {
        let overview = Overview::new(observation, &flags());
        assert_eq!(overview.causes.iter().map(|cause| cause.problems.len()).sum::<usize>(), observation.problems.len());
        overview
    })
}

/// `states` are those of writes, queries, alerting and fault tolerance.
#[track_caller]
fn check(drill: Drill, states: &str, titles: &[&str]) {
    let overview = overview(drill);
    let data = overview.as_json();
    let found = ["writes", "queries", "alerting", "canLoseNode"].map(|name| data[name]["state"].as_str().unwrap());
    assert_eq!(found.join(" "), states);
    assert_eq!(Vec::from_iter(overview.causes.iter().map(|cause| cause.title.as_str())), titles);
}

#[test]
fn dead_nodes_and_their_consequences_are_one_cause() {
    check(HEALTHY, "ok ok ok yes", &[]);
    check(Drill { down: "a", ..HEALTHY }, "ok ok ok no", &["a is down"]);
    check(Drill { nodes: SIX, down: "a d", ..HEALTHY }, "ok ok ok no", &["a and d are down"]);
    let drill = Drill { nodes: SIX, down: "d e", reported: "RulesLackData@a RulesMissed@b", ..HEALTHY };
    check(drill, "failing degraded failing no", &["d and e are down"]);
    let drill = Drill { nodes: ROLES, down: "ingester1 ruler1 store1", ..HEALTHY };
    check(drill, "ok degraded degraded no", &["3 nodes are down"]);
}

#[test]
fn a_dead_node_hides_no_unrelated_problem() {
    let drill = Drill { nodes: "a b c d", down: "d", reported: "NodesUnreachable OfALaterVersion", ..HEALTHY };
    check(drill, "degraded degraded degraded no", &["Nodes unreachable", "Of a later version", "d is down"]);
    let drill = Drill { nodes: ROLES, down: "compactor1", reported: "RulesLackData", ..HEALTHY };
    check(drill, "ok ok degraded no", &["Rules lack data", "compactor1 is down"]);
}

#[test]
fn each_role_that_was_never_started_is_its_own_cause() {
    let drill = Drill { nodes: "ingester1 ingester2 ingester3 ruler1", ..HEALTHY };
    check(drill, "ok ok ok no", &["No compactor is up", "No store is up"]);
}

#[test]
fn nothing_is_ok_without_a_leader() {
    let unknown = "unknown unknown unknown unknown";
    check(Drill { age_seconds: 16, ..HEALTHY }, unknown, &[]);
    check(Drill { reported: "NoLeader", down: "a b", ..HEALTHY }, unknown, &["No Raft leader"]);
    check(Drill { reported: "NoLeader RaftLogSlow@c", ..HEALTHY }, unknown, &["Raft log slow (reported by c)"]);
    let reported = "NoLeader NodesUnreachable@c GroupNotRepaired@c RulesLackData@c";
    let drill = Drill { unreachable: "a b", reported, age_seconds: 40, ..HEALTHY };
    check(drill, "failing failing failing no", &["a and b are unreachable"]);
    let text = overview(drill).to_string();
    assert!(
        text.contains("1 up, 2 unknown, 0 down") && text.contains("40s ago") && !text.contains("os error"),
        "{text}"
    );
}

#[test]
fn writes_fail_when_most_replicas_reject_them() {
    let one = Drill { reported: "LogFailing@a RaftLogFailing@a", ..HEALTHY };
    check(one, "degraded ok ok no", &["WAL writes fail (reported by a)"]);
    check(Drill { down: "b", ..one }, "failing ok ok no", &["WAL writes fail (reported by a)", "b is down"]);
}

#[test]
fn a_single_point_of_failure_is_named() {
    for (drill, reason) in [
        (Drill { nodes: ROLES, ..HEALTHY }, "Only one store is up"),
        (Drill { voters: Some("a b"), ..HEALTHY }, "The Raft quorum needs every running voter"),
        (Drill { nodes: ROLES, down: "ruler1", ..HEALTHY }, "The Raft quorum needs every running voter"),
    ] {
        assert_eq!(overview(drill).as_json()["canLoseNode"]["reason"], reason);
    }
}

#[test]
fn commands_name_their_node_and_have_the_flags_of_the_cluster() {
    for (nodes, down, commands) in [
        (SIX, "d", &["replace d NEW"][..]),
        // The last resort is not the first command.
        (SIX, "d e", &["status", "recover-group f"]),
        (SIX, "d e f", &["status", "recover-group e --force"]),
        (ROLES, "ingester1 ingester2", &["status", "recover-group ingester3"]),
        (ROLES, "ruler2", &["remove-voter ruler2"]),
    ] {
        let expected = commands.iter().map(|command| format!("narthex admin {command} --cluster.control-plane=c:1"));
        assert_eq!(overview(Drill { nodes, down, ..HEALTHY }).causes[0].commands, Vec::from_iter(expected));
    }
    let flags = AdminFlags { cluster_name: "eu".to_owned(), grpc_config_file: Some("/a b".into()), ..flags() };
    let expected = "narthex admin status --cluster.control-plane=c:1 --cluster.name=eu '--grpc.config.file=/a b'";
    assert_eq!(flags.complete("narthex admin status"), expected);
}

#[test]
fn the_table_of_causes_has_no_cycle() {
    for (index, (name, causes)) in table::CAUSES.iter().enumerate() {
        assert!(
            table::CAUSES[index..].iter().all(|(later, _)| !causes.contains(later)),
            "move {name} below its causes"
        );
    }
}

#[test]
fn consecutive_headings_share_a_runbook() {
    let text = advice::runbook_text(ProblemName::NodeDown.as_str()).unwrap();
    assert!(!text.is_empty() && !text.contains("###"), "{text}");
    assert_eq!(advice::runbook_text(ProblemName::RoleDown.as_str()), Some(text));
    assert_eq!(advice::runbook_text("NarthexNode"), None);
}

#[test]
fn alerting_fails_only_if_no_alertmanager_works() {
    use summary::ServiceHealth::{Degraded, Failing};
    for (has_fallback, health) in [(false, Failing), (true, Degraded)] {
        let mut problem = Problem::critical(ProblemName::NotificationsFailing, "http://a", "", "");
        problem.facts.has_fallback = has_fallback;
        assert_eq!(table::effects(&problem), [(ClusterService::Alerting, health)]);
    }
}

#[test]
fn an_unknown_problem_is_not_ok() {
    check(Drill { reported: "OfALaterVersion", ..HEALTHY }, "unknown unknown unknown yes", &["Of a later version"]);
}

#[test]
fn alerting_without_an_alertmanager_is_not_ok() {
    let drill = Drill { is_alerting_unconfigured: true, ..HEALTHY };
    check(drill, "ok ok unknown yes", &[]);
    assert_eq!(overview(drill).as_json()["alerting"]["configured"], false);
    assert!(overview(drill).to_string().contains("Alerting         NOT CONFIGURED"));
}

#[test]
fn names_are_quoted_in_every_command() {
    let command = flags().complete("narthex tool import --tenant=it's(*)");
    assert_eq!(command, r"narthex tool import '--tenant=it'\''s(*)'");
}

#[test]
fn only_members_and_voters_prevent_a_restart() {
    let roles = Drill { nodes: ROLES, voters: Some("ruler1 ruler2 ruler3"), ..HEALTHY };
    for (drill, expected) in [
        (roles, ""),
        (Drill { down: "querier1 store1 compactor1", reported: "OutOfMemory@querier2", ..roles }, ""),
        (Drill { down: "ingester2", ..roles }, "Group 0 is degraded: ingester2 is down"),
        (Drill { unreachable: "ingester2", ..roles }, "Group 0 is degraded: ingester2 is down"),
        (Drill { reported: "LogFailing@ingester1", ..roles }, "WAL writes fail"),
        (Drill { down: "ruler3", ..roles }, "The Raft quorum needs every running voter"),
        (Drill { unreachable: "ruler3", ..roles }, "The Raft quorum needs every running voter"),
        (Drill { age_seconds: 60, ..roles }, "No Raft leader"),
    ] {
        assert_eq!(observe(drill, restart_obstacles).join("; "), expected);
    }
}
