//! Runs nodes and a control plane in this process.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::routing::get;
use clap::Parser as _;
use cluster::{Address, Incarnation, LeaseTimes, NodeId, NodeState, Role, Zone};
use futures::StreamExt as _;
use harness::free_address;
use limits::Memory;
use parking_lot::Mutex;
use process::Process;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use super::*;
use crate::command_line::{Command, CommandLine};
use crate::flags::{FlagValues, NodeFlags};

const TIMEOUT: Duration = Duration::from_secs(90);

/// A control plane of one voter.
struct Cluster {
    voter: control_plane::ControlPlaneNode,
    address: String,
    stop: watch::Sender<bool>,
    dirs: TempDir,
}

impl Cluster {
    async fn start() -> Cluster {
        let dirs = TempDir::new().unwrap();
        let address = free_address().unwrap();
        let config = control_plane::Config {
            cluster: "c".into(),
            node: NodeId::new("ruler").unwrap(),
            storage: dirs.path().join("ruler"),
            address: Address::new(&address).unwrap(),
            control_plane: vec![address.clone()],
            replication_factor: 1,
            bootstrap_ingesters: 1,
            partition_count: 4,
            lease_times: LeaseTimes::default(),
            downgrade_window: Duration::ZERO,
            move_lead: DurationMs::mins(2),
            tenants: Default::default(),
            evaluates_rules: false,
            has_all_roles: false,
            dialer: Default::default(),
        };
        let mut services = Routes::builder();
        let voter = control_plane::ControlPlaneNode::start(config, &mut services, &Process::default()).await.unwrap();
        let (stop, stopped) = watch::channel(false);
        services.add_service(MapService::server("c", voter.map_source(), stopped.clone()));
        let listener = grpc_port::listen(address.clone(), None).await.unwrap();
        drop(tokio::spawn(listener.serve(services.routes().into_axum_router(), stopped)));
        Cluster { voter, address, stop, dirs }
    }

    async fn stop(self) {
        self.stop.send_replace(true);
        self.stop.closed().await;
        self.voter.stop().await;
    }

    /// Flags of a node in zone z1 with a data directory of its own.
    fn flags(&self, name: &str) -> NodeFlags {
        let line = CommandLine::try_parse_from([
            "narthex".to_owned(),
            "distributor".to_owned(),
            format!("--cluster.control-plane={}", self.address),
            "--cluster.name=c".to_owned(),
            format!("--cluster.node-id={name}"),
            "--cluster.zone=z1".to_owned(),
            format!("--grpc.listen-address={}", free_address().unwrap()),
            format!("--web.listen-address={}", free_address().unwrap()),
            format!("--storage.path={}", self.dirs.path().join(name).display()),
        ]);
        let Command::Distributor(distributor) = line.unwrap().command else { panic!("not a distributor") };
        distributor.node
    }

    /// Waits until the control plane has the node in this state.
    async fn wait_for_state(&self, name: &str, state: NodeState) -> Incarnation {
        let mut map = self.voter.node().map();
        let name = NodeId::new(name).unwrap();
        let reached = map.wait_for(|map| map.node(&name).is_some_and(|node| node.state == state));
        let map = tokio::time::timeout(TIMEOUT, reached).await.expect("in time").unwrap();
        map.node(&name).unwrap().incarnation
    }
}

/// Status and body of a response; `None` if the node does not respond.
async fn get_page(address: &str, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.ok()?;
    let status = response.split(' ').nth(1)?.parse().ok()?;
    Some((status, response.split_once("\r\n\r\n")?.1.to_owned()))
}

/// Waits until a page has this status, and returns its text.
async fn wait_for_status(address: &str, path: &str, expected: u16) -> String {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let response = get_page(address, path).await;
        if let Some((status, text)) = &response
            && *status == expected
        {
            return text.clone();
        }
        assert!(tokio::time::Instant::now() < deadline, "{path}: {response:?}, not {expected}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until a page contains this text, and returns the page.
async fn wait_for_text(address: &str, path: &str, expected: &str) -> String {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let text = wait_for_status(address, path, 200).await;
        if text.contains(expected) {
            return text;
        }
        assert!(tokio::time::Instant::now() < deadline, "{path} does not contain {expected:?}: {text}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

const DISTRIBUTOR: Role = Role::Distributor;
const INGESTER: Role = Role::Ingester;

fn setup(role: Role, flags: &NodeFlags) -> Setup {
    Setup::for_role(role, flags, FlagValues::new(), Memory::default())
}

/// Runs a node with an idle role until `stop` arrives.
async fn run_idle(kind: Role, flags: NodeFlags, stop: oneshot::Receiver<()>) -> anyhow::Result<()> {
    let stop_signal = async { Ok(stop.await?) };
    run_until(setup(kind, &flags), async |_: &mut RunningNode| Ok(()), stop_signal).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_joins_serves_its_pages_passes_the_map_on_and_leaves() {
    let cluster = Cluster::start().await;
    let flags = cluster.flags("n");
    let http = flags.web.listen_addresses[0].clone();
    let grpc = flags.cluster.grpc_listen_address.clone().unwrap();
    let (stop, stop_signal) = oneshot::channel::<()>();
    let steps = Arc::new(Mutex::new(Vec::new()));
    let is_blocked = Arc::new(AtomicBool::new(false));
    let start_role = async |node: &mut RunningNode| {
        assert_eq!(node.member().own.replica.node.as_str(), "n");
        assert!(
            node.map.borrow().node(&node.member().own.replica.node).is_none(),
            "the role starts before the node joins"
        );
        let first = steps.clone();
        let second = steps.clone();
        let is_blocked = is_blocked.clone();
        let reasons =
            move || if is_blocked.load(Ordering::SeqCst) { vec!["the role is blocked".into()] } else { vec![] };
        node.route(Router::new().route("/role", get(|| async { "page of the role" })));
        node.parts.not_ready_reasons.push(Box::new(reasons));
        node.parts.wind_down.push(Box::pin(async move {
            first.lock().push("wind down");
            Ok(())
        }));
        node.parts.stop.push(Box::pin(async move {
            second.lock().push("stop");
            Ok(())
        }));
        Ok(())
    };
    let ran = run_until(setup(DISTRIBUTOR, &flags), start_role, async { Ok(stop_signal.await?) });
    let checks = async {
        let ready = wait_for_status(&http, "/-/ready", 200).await;
        assert!(ready.starts_with("critical: NarthexClusterIncomplete since "), "{ready}");
        assert!(ready.contains("\nNarthex distributor is ready.\nreplication factor 1"), "{ready}");
        assert!(ready.contains("the first groups wait for 1 ingesters, and 0 are up"), "{ready}");
        assert_eq!(wait_for_status(&http, "/-/healthy", 200).await, "Narthex distributor is healthy.\n");
        assert_eq!(wait_for_status(&http, "/role", 200).await, "page of the role");
        wait_for_status(&http, "/nothing", 404).await;
        // A distributor is ready before it has joined.
        cluster.wait_for_state("n", NodeState::Up).await;
        let metrics = wait_for_text(&http, "/metrics", "narthex_cluster_joined 1\n").await;
        assert!(metrics.contains("\nprometheus_ready 1\n"), "{metrics}");
        assert!(metrics.contains("narthex_cluster_shortcomings 2\n"), "{metrics}");
        // Other nodes can follow the cluster map through this one.
        let own = NodeId::new("f").unwrap();
        let peers = [grpc];
        let follower = MapFollower::start("c", own, &peers, proto::Dialer::default(), None, clock::now).await;
        let mut map = follower.held().map();
        let name = NodeId::new("n").unwrap();
        let has_node = map.wait_for(|map| map.node(&name).is_some());
        tokio::time::timeout(TIMEOUT, has_node).await.expect("the node passes the map on").unwrap();
        let map: Value = serde_json::from_str(&wait_for_status(&http, "/cluster", 200).await).unwrap();
        assert_eq!(map["data"]["nodes"][0]["name"], "n");
        is_blocked.store(true, Ordering::SeqCst);
        let ready = wait_for_status(&http, "/-/ready", 503).await;
        assert!(ready.starts_with("Narthex distributor is not ready.\nthe role is blocked\n"), "{ready}");
        cluster.wait_for_state("n", NodeState::Up).await;
        stop.send(()).unwrap();
    };
    let (ran, ()) = tokio::join!(ran, checks);
    ran.unwrap();
    assert_eq!(*steps.lock(), ["wind down", "stop"]);
    cluster.wait_for_state("n", NodeState::Left).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_finds_no_control_plane_says_nothing_about_the_cluster() {
    let cluster = Cluster::start().await;
    let flags = cluster.flags("n");
    cluster.stop().await;
    let http = flags.web.listen_addresses[0].clone();
    let (stop, stop_signal) = oneshot::channel();
    let checks = async {
        // `/metrics` responds once the routes are set. Until then, `/-/ready` gives no reason.
        wait_for_status(&http, "/metrics", 200).await;
        let ready = wait_for_status(&http, "/-/ready", 503).await;
        assert!(ready.contains("\nno address of --cluster.control-plane has sent the cluster map yet\n"), "{ready}");
        assert!(!ready.contains("the cluster does not exist yet"), "{ready}");
        stop.send(()).unwrap();
    };
    tokio::join!(run_idle(DISTRIBUTOR, flags, stop_signal), checks).0.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ingester_keeps_its_incarnation_and_other_roles_leave_when_they_stop() {
    let cluster = Cluster::start().await;
    for (kind, name, state) in [(INGESTER, "i", NodeState::Up), (DISTRIBUTOR, "d", NodeState::Left)] {
        let mut incarnations = Vec::new();
        let flags = cluster.flags(name);
        for _ in 0..2 {
            let flags = flags.clone();
            let http = flags.web.listen_addresses[0].clone();
            let (stop, stop_signal) = oneshot::channel();
            let checks = async {
                wait_for_status(&http, "/-/ready", 200).await;
                incarnations.push(cluster.wait_for_state(name, NodeState::Up).await);
                stop.send(()).unwrap();
            };
            let (ran, ()) = tokio::join!(run_idle(kind, flags, stop_signal), checks);
            ran.unwrap();
            cluster.wait_for_state(name, state).await;
            if kind == INGESTER {
                let kept = MapFile::in_directory(&cluster.dirs.path().join(name)).load().unwrap();
                assert!(kept.is_some_and(|(map, _)| map.cluster().is_some()), "the map is on disk");
            }
        }
        assert_eq!(incarnations[0] == incarnations[1], kind == INGESTER, "{name}");
        assert_eq!(cluster.dirs.path().join(name).exists(), kind == INGESTER, "{name}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_the_cluster_rejects_permanently_ends_with_the_reason() {
    let cluster = Cluster::start().await;
    let flags = cluster.flags("i");
    let http = flags.web.listen_addresses[0].clone();
    let (stop, stop_signal) = oneshot::channel();
    // An ingester that joins a group in one zone and restarts in another.
    let joined = async {
        wait_for_status(&http, "/-/ready", 200).await;
        let mut map = cluster.voter.map_source().map();
        tokio::time::timeout(TIMEOUT, map.wait_for(|map| !map.groups().is_empty())).await.unwrap().unwrap();
        stop.send(()).unwrap();
    };
    tokio::join!(run_idle(INGESTER, flags.clone(), stop_signal), joined).0.unwrap();
    let mut moved = flags;
    moved.cluster.zone = Zone::new("z9");
    // A running node, and a second one with the same name.
    let running = cluster.flags("n");
    let running_http = running.web.listen_addresses[0].clone();
    let (stop, running_stop_signal) = oneshot::channel();
    let mut other_cluster = cluster.flags("s");
    other_cluster.cluster.cluster_name = "another".into();
    let rejections = async {
        wait_for_status(&running_http, "/-/ready", 200).await;
        cluster.wait_for_state("n", NodeState::Up).await;
        let mut stops = Vec::new();
        let mut runs = Vec::new();
        for (kind, flags) in [(INGESTER, moved), (DISTRIBUTOR, cluster.flags("n")), (DISTRIBUTOR, other_cluster)] {
            let (stop, stop_signal) = oneshot::channel();
            stops.push(stop);
            runs.push(async move {
                let http = flags.web.listen_addresses[0].clone();
                match tokio::time::timeout(TIMEOUT, run_idle(kind, flags, stop_signal)).await {
                    Ok(ran) => ran.expect_err("refused").to_string(),
                    Err(_) => panic!("{http} does not end"),
                }
            });
        }
        let reasons: Vec<String> = futures::stream::iter(runs).buffered(3).collect().await;
        stop.send(()).unwrap();
        reasons
    };
    let (ran, reasons) = tokio::join!(run_idle(DISTRIBUTOR, running, running_stop_signal), rejections);
    ran.unwrap();
    let expected =
        ["is in zone z1, not z9", "node id n is in use by the node at ", "this is cluster \"c\", not \"another\""];
    for (reason, expected) in reasons.iter().zip(expected) {
        assert!(reason.starts_with("the cluster rejects this node: ") && reason.contains(expected), "{reason}");
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_ends_only_if_the_rulers_repeat_their_rejection() {
    let (publish, join_state) = watch::channel(JoinState::Joining);
    let reject = async {
        publish.send_replace(JoinState::Rejected("before an outage".into()));
        tokio::time::sleep(2 * REJECTION_TIMEOUT).await;
        for second in 0..40 {
            publish.send_replace(JoinState::Rejected(format!("second {second}")));
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let (reason, ()) = tokio::join!(permanent_rejection(join_state), reject);
    assert_eq!(reason, "second 35");
}

#[tokio::test(start_paused = true)]
async fn a_rejected_node_outlasts_a_lease_that_a_new_leader_renews() {
    let (publish, join_state) = watch::channel(JoinState::Joining);
    let reject = async {
        for _leader in 0..2 {
            for _ in 0..=cluster::LeaseTimes::default().lease.as_secs() {
                publish.send_replace(JoinState::Rejected("the name is in use".into()));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            tokio::time::sleep(Duration::from_secs(8)).await;
        }
        publish.send_replace(JoinState::Joined);
    };
    let (ended, ()) = tokio::join!(tokio::time::timeout(TIMEOUT, permanent_rejection(join_state)), reject);
    assert_eq!(ended.ok(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 6)]
async fn readiness_is_answered_while_the_map_changes_and_a_source_of_problems_reads_it() {
    let cluster = Cluster::start().await;
    let flags = cluster.flags("n");
    let http = flags.web.listen_addresses[0].clone();
    let (stop, stop_signal) = oneshot::channel::<()>();
    let start_role = async |node: &mut RunningNode| {
        let map = node.map.clone();
        node.process.health.add_source(move || {
            std::thread::sleep(Duration::from_millis(200));
            drop(map.borrow());
            None
        });
        Ok(())
    };
    let request = async {
        wait_for_status(&http, "/-/ready", 200).await;
        for name in ["a", "b", "c"] {
            let (stop_other, other_signal) = oneshot::channel();
            let until_joined = async {
                let map = cluster.voter.node().map();
                while map.borrow().node(&NodeId::new(name).unwrap()).is_none() {
                    tokio::time::timeout(TIMEOUT, get_page(&http, "/-/ready")).await.expect("an answer");
                }
                stop_other.send(()).unwrap();
            };
            tokio::join!(run_idle(DISTRIBUTOR, cluster.flags(name), other_signal), until_joined).0.unwrap();
        }
        stop.send(()).unwrap();
    };
    tokio::join!(run_until(setup(DISTRIBUTOR, &flags), start_role, async { Ok(stop_signal.await?) }), request)
        .0
        .unwrap();
    cluster.stop().await;
}
