//! What nodes list while their cluster fails.

use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, Incarnation, NodeState, Promise, Role, Roles, Zone,
    next_growth,
};

use super::*;

const NOW: TimestampMs = TimestampMs(1_000_000_000);

fn id(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

struct Cluster(cluster::ReplicatedState);

impl Cluster {
    /// A cluster with these nodes, each in its own zone. One that is not named after a role has all.
    fn with_nodes(names: &str) -> Cluster {
        let mut this = Cluster(cluster::ReplicatedState::default());
        let cluster = ClusterId(1);
        this.apply(&ClusterCommand::CreateCluster {
            cluster,
            partition_count: 4,
            replication_factor: 3,
            bootstrap_ingesters: 3,
        });
        for name in names.split(' ') {
            let roles = Role::from_name(name.trim_end_matches(char::is_numeric)).map_or(Roles::ALL, Roles::one);
            let zone = Zone::new(name).unwrap();
            let address = Address::new(&format!("{name}:1")).unwrap();
            this.apply(&ClusterCommand::Join { node: id(name), roles, zone, address, incarnation: Incarnation(1) });
            while let Some(command) = next_growth(this.0.map()) {
                this.apply(&command);
            }
        }
        this
    }

    fn whole() -> Cluster {
        Cluster::with_nodes("ingester1 ingester2 ingester3 ruler1 ruler2 querier1 querier2 scraper1 store1 compactor1")
    }

    fn apply(&mut self, command: &ClusterCommand) {
        let outcome = self.0.apply(self.0.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    fn with(mut self, name: &str, state: NodeState) -> Cluster {
        self.apply(&ClusterCommand::SetNodeState { node: id(name), incarnation: Incarnation(1), state });
        self
    }

    fn problems(&self) -> Vec<String> {
        map_checks::problems_of(self.0.map(), &BTreeSet::new()).iter().map(brief).collect()
    }

    fn node(&self, name: &str, clock: fn() -> TimestampMs) -> ClusterProblems {
        let (_, map) = watch::channel(Arc::new(self.0.map().clone()));
        ClusterProblems::new(&ProblemRegistry::default(), &id(name), map, ClusterClock::new(clock))
    }
}

fn brief(problem: &Problem) -> String {
    format!("{} {} {}", problem.severity.as_str(), problem.name, problem.subject).trim_end().to_owned()
}

fn listed(node: &ClusterProblems) -> Vec<String> {
    let on = |listed: &ListedProblem| listed.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
    node.registry.all(node.clock.wall()).iter().map(|listed| brief(&listed.problem) + &on(listed)).collect()
}

/// Enough rounds of heartbeats for each node to get the reports of all. The first node leads.
async fn exchange(leader: &ProblemReports, nodes: &[&ClusterProblems]) {
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_secs(3)).await;
        for node in nodes {
            let now = nodes[0].clock.wall();
            leader.record(&node.view.own, node.report(), now);
            node.on_reply(leader.reply(&nodes[0].view.map.borrow(), now), BTreeSet::new());
        }
    }
}

#[test]
fn a_group_loses_its_redundancy_and_then_its_quorum() {
    let cluster = Cluster::whole();
    assert_eq!((cluster.problems(), promise_in_force(cluster.0.map())), (vec![], Some(Promise::AnyOneLoss)));
    let cluster = cluster.with("ingester1", NodeState::Down);
    assert_eq!(cluster.problems(), ["warning NarthexGroupNotRepaired group 0"]);
    assert_eq!(promise_in_force(cluster.0.map()), None);
    assert_eq!(cluster.with("ingester2", NodeState::Lost).problems(), ["critical NarthexGroupWithoutQuorum group 0"]);
    assert_eq!(Cluster::with_nodes("ingester1").problems(), ["critical NarthexClusterIncomplete"]);
}

#[test]
fn a_group_keeps_its_quorum_while_some_node_reaches_its_members() {
    let cluster = Cluster::whole().with("ingester1", NodeState::Down).with("ingester2", NodeState::Down);
    let querier = cluster.node("querier1", || NOW);
    querier.on_reply(Vec::new(), [id("ingester1")].into());
    assert_eq!(listed(&querier), ["warning NarthexGroupNotRepaired group 0"]);
    querier.on_reply(Vec::new(), BTreeSet::new());
    assert_eq!(listed(&querier), ["critical NarthexGroupWithoutQuorum group 0"]);
}

#[test]
fn a_role_without_a_living_node_is_worse_than_a_node_that_is_down() {
    for (node, state, expected) in [
        ("scraper1", NodeState::Down, "critical NarthexRoleDown scraper"),
        ("scraper1", NodeState::Lost, "critical NarthexRoleDown scraper"),
        ("scraper1", NodeState::Left, "info NarthexRoleDown scraper"),
        ("store1", NodeState::Left, "warning NarthexRoleDown store"),
        ("compactor1", NodeState::Down, "warning NarthexRoleDown compactor"),
        ("querier1", NodeState::Down, "info NarthexNodeDown querier1"),
        ("ruler1", NodeState::Down, "warning NarthexNodeDown ruler1"),
    ] {
        let cluster = Cluster::whole().with(node, state);
        assert_eq!(cluster.problems(), [expected]);
        assert_eq!(
            map_checks::problems_of(cluster.0.map(), &BTreeSet::new())[0].advice.contains("remove-voter"),
            node == "ruler1"
        );
        let has_left = (node, state) == ("scraper1", NodeState::Left);
        assert_eq!(scraper_missing(cluster.0.map()).is_some(), has_left, "{expected}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_node_lists_the_problems_of_all_and_without_a_leader_what_it_sees_itself() {
    let cluster = Cluster::whole().with("scraper1", NodeState::Down);
    let leader = ProblemReports::default();
    let ruler = cluster.node("ruler1", || NOW);
    let store = cluster.node("store1", || NOW + DurationMs::secs(10));
    store.registry.add_source(|| Some(Problem::warning(ProblemName::from_name("Bucket"), "", "", "")));
    drop(store.registry.own(NOW - DurationMs::secs(50)));
    exchange(&leader, &[&ruler, &store]).await;
    let role = "critical NarthexRoleDown scraper";
    let bucket = "warning Bucket on store1";
    assert_eq!([listed(&ruler), listed(&store)], [[role, bucket], [role, bucket]]);
    assert_eq!(ruler.registry.all(NOW)[1].since, NOW - DurationMs::mins(1), "the age counts, not the other clock");

    tokio::time::sleep(Duration::from_secs(16)).await;
    assert_eq!(listed(&ruler), ["critical NarthexNoLeader", role]);
    assert_eq!(listed(&store), ["critical NarthexNoLeader", role, bucket]);
    exchange(&leader, &[&ruler]).await;
    assert_eq!(listed(&ruler), [role], "the report of a silent node expires");
    store.on_reply(Vec::new(), BTreeSet::new());
    assert_eq!(listed(&store), [role, bucket], "an older ruler is a leader, too");
}

#[tokio::test(start_paused = true)]
async fn a_problem_of_twelve_nodes_is_one_problem_at_each_of_them() {
    let cluster = Cluster::whole();
    let names: Vec<String> = (10..22).map(|number| format!("node{number}")).collect();
    let nodes: Vec<ClusterProblems> = names.iter().map(|name| cluster.node(name, || NOW)).collect();
    for node in &nodes {
        node.registry.report(Problem::warning(ProblemName::ConfigRejected, "", "", ""), NOW, DurationMs::mins(5));
    }
    exchange(&ProblemReports::default(), &nodes.iter().collect::<Vec<_>>()).await;
    for node in &nodes {
        assert_eq!(listed(node), ["warning NarthexConfigRejected on cluster"]);
        assert_eq!(problems_as_json(&node.registry.all(NOW))[0]["nodes"], json!(names));
    }
    nodes[0].registry.resolve(ProblemName::ConfigRejected, "");
    assert_eq!(nodes[0].registry.all(NOW)[0].nodes(), &names[1..]);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_is_named_at_the_other_nodes() {
    let cluster = Cluster::whole();
    let leader = ProblemReports::default();
    let ruler = cluster.node("ruler1", || NOW);
    let store = cluster.node("store1", || NOW + DurationMs::mins(10));
    store.clock.on_reply(Some(v1::Clocks { time_ms: NOW.0, ..v1::Clocks::default() }), Instant::now());
    assert_eq!(store.report()[0].description, "The clock is 10m ahead of those of the other nodes.");
    exchange(&leader, &[&ruler, &store]).await;
    assert_eq!(listed(&ruler), ["critical NarthexClockWrong on store1"]);
}

#[test]
fn flags_that_no_node_uses_are_one_problem() {
    let names = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
    let given = |used: &str, unused: &str| {
        let reason = |name: &String| name.starts_with("go").then(|| "it is for Go".to_owned());
        let unused = names(unused).into_iter().map(|name| v1::UnusedFlag { reason: reason(&name), name });
        v1::GivenFlags { used: names(used), unused: unused.collect() }
    };
    let cluster = Cluster::with_nodes("querier1 store1 compactor1");
    let text =
        |reports: &_| flags::cluster_problem(cluster.0.map(), reports).map(|it| it.description + " " + &it.advice);
    let mut reports = [(id("querier1"), given("", "retention")), (id("store1"), given("", "retention"))].into();
    assert_eq!(text(&reports), None, "the compactor has not reported");
    reports.insert(id("compactor1"), given("retention", ""));
    assert_eq!(text(&reports), None);
    reports.insert(id("store1"), given("", "retention go1 go2 agent"));
    let expected = "--go1, --go2 have no effect: it is for Go. --agent has no effect: no node that is up uses it. \
                    Remove such flags from store1, or give them to the role that needs them.";
    assert_eq!(text(&reports).unwrap(), expected);
}

#[test]
fn messages_are_bounded_and_may_hold_anything() {
    let long =
        |n: usize| Problem::critical(ProblemName::from_name(&n.to_string()), "", "d".repeat(5000), "a".repeat(5000));
    assert_eq!(encode_problems(&Onsets::default().update((0..100).map(long), NOW), NOW).len(), 15);
    let odd = v1::Problem { severity: "fatal".into(), node: "a\nb".into(), age_ms: i64::MAX, ..Default::default() };
    let list = decode_problems(vec![odd; 1000], NOW);
    assert_eq!((list.len(), list[0].to_string().as_str()), (256, "warning:  since 1970-01-01T00:00:00Z:  "));
}

#[test]
fn problems_of_all_in_one_nodes_name_no_role() {
    let cluster = Cluster::with_nodes("a b c d").with("a", NodeState::Down).with("d", NodeState::Down);
    assert_eq!(cluster.problems(), ["warning NarthexGroupNotRepaired group 0", "info NarthexNodeDown d"]);
    let cluster = cluster.with("b", NodeState::Down).with("c", NodeState::Down);
    assert_eq!(cluster.problems(), ["critical NarthexGroupWithoutQuorum group 0", "info NarthexNodeDown d"]);
    let texts = format!("{:?}", map_checks::problems_of(cluster.0.map(), &BTreeSet::new()));
    assert!(Role::ALL.iter().all(|role| !texts.contains(role.as_str())), "{texts}");
}

/// The problems after `a`, `b` and `c` have reported `work(node, second)` every three seconds for this long.
async fn after_reports(seconds: u32, work: impl Fn(u32, u32) -> v1::Work) -> Vec<String> {
    let cluster = Cluster::with_nodes("a b c");
    let leader = ProblemReports::default();
    let mut list = Vec::new();
    for second in (0..=seconds).step_by(3) {
        tokio::time::sleep(Duration::from_secs(3)).await;
        let now = NOW + DurationMs::secs(second.into());
        for (node, name) in (0..).zip(["a", "b", "c"]) {
            leader.record(&id(name), Vec::new(), now);
            leader.record_work(&id(name), Some(work(node, second)));
        }
        list = leader.reply(cluster.0.map(), now);
    }
    list.iter().map(|problem| format!("{}: {}", problem.severity, problem.description)).collect()
}

fn job(known: u32, scraped: u32, refresh_ms: i64) -> v1::Work {
    v1::Work { jobs: vec![v1::JobTargets { job: "j".into(), known, scraped, refresh_ms }], ..v1::Work::default() }
}

#[tokio::test(start_paused = true)]
async fn files_that_differ_are_shown_at_once_and_become_a_warning_after_a_minute() {
    let files = |node, _| {
        let digest = if node == 1 { 2 } else { 1 };
        let files = [("prometheus.yml", 1), ("rules.yml", digest)]
            .map(|(name, digest)| v1::FileDigest { name: name.into(), digest });
        let summary = Some(v1::NodeSummary { files_digest: digest, ..v1::NodeSummary::default() });
        v1::Work { summary, files: files.into(), ..v1::Work::default() }
    };
    let text = "Nodes have loaded different versions of rules.yml: one on a, c, and another on b.";
    assert_eq!(after_reports(0, files).await, [format!("info: {text}")]);
    assert_eq!(after_reports(57, files).await, [format!("info: {text}")]);
    assert_eq!(after_reports(60, files).await, [format!("warning: {text}")]);
}

#[tokio::test(start_paused = true)]
async fn equal_rule_files_with_other_paths_are_a_warning_unless_a_version_does_not_say() {
    let paths = |digests: [u64; 3]| {
        move |node: u32, _| v1::Work {
            summary: Some(v1::NodeSummary { files_digest: 1, ..v1::NodeSummary::default() }),
            rule_paths_digest: digests[node as usize],
            ..v1::Work::default()
        }
    };
    let text = "warning: The rule files have different paths on b than on a, c, so their groups are evaluated more \
             than once.";
    assert_eq!(after_reports(60, paths([5, 6, 5])).await, [text]);
    assert!(after_reports(60, paths([0, 6, 6])).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn targets_that_stay_unscraped_are_a_warning_and_churn_is_none() {
    let lagging = |refresh_ms| move |node, _| if node == 2 { v1::Work::default() } else { job(30, 10, refresh_ms) };
    let warning = ["warning: No node scrapes 10 of the 30 targets of job j: c knows 0, a knows 30, b knows 30."];
    assert!(after_reports(57, lagging(0)).await.is_empty());
    assert_eq!(after_reports(60, lagging(0)).await, warning);
    assert!(after_reports(117, lagging(60_000)).await.is_empty());
    assert_eq!(after_reports(120, lagging(60_000)).await, warning);
    // Three targets come, or go, each second. Each node is ten seconds behind the one before.
    for seconds in [60, 90, 300] {
        let growing = |node: u32, second: u32| job(3 * (second + 20 - 10 * node), second + 20 - 10 * node, 0);
        let shrinking = |node: u32, second: u32| job(3 * (400 - second + 10 * node), 400 - second + 10 * node, 0);
        assert!(after_reports(seconds, growing).await.is_empty() && after_reports(seconds, shrinking).await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_beyond_the_limit_of_a_heartbeat_are_not_judged() {
    let many = |node: u32, _| {
        // The first node has one more job, so its list ends earlier.
        let jobs = (u32::from(node > 0)..500).map(|n| v1::JobTargets {
            job: format!("{n:03}"),
            known: if n == 0 { 1 } else { 3 },
            scraped: 1,
            refresh_ms: 0,
        });
        v1::Work { jobs: jobs.collect(), ..v1::Work::default() }
    };
    assert_eq!(work::clipped(many(0, 0)).jobs.len(), 400);
    assert!(after_reports(90, many).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_rejected_as_a_duplicate_does_not_miss_a_leader() {
    let node = Cluster::whole().node("ruler1", || NOW);
    tokio::time::sleep(Duration::from_secs(16)).await;
    node.on_rejection(&tonic::Status::permission_denied("another cluster"));
    assert_eq!(listed(&node), ["critical NarthexNoLeader"]);
    node.on_rejection(&tonic::Status::already_exists("the name is in use"));
    assert!(listed(&node).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_voter_with_a_slow_disk_and_no_leader_names_the_disk() {
    let node = Cluster::with_nodes("a b c").node("a", || NOW);
    node.registry.add_source(|| Some(Problem::warning(ProblemName::RaftLogSlow, "", "", "")));
    tokio::time::sleep(Duration::from_secs(16)).await;
    node.report();
    assert!(node.registry.all(NOW)[0].problem.description.contains("its disk is too slow"));
}
