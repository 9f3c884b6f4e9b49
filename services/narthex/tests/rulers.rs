//! Three `narthex ruler` processes, killed and stopped.

#![expect(clippy::unwrap_used, reason = "all of it is a test")]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{Address, Incarnation, JoiningNode, NodeBinary, NodeId, Role, Roles, Zone};
use harness::free_address;
use membership::{LeaderCaller, MapFile, MapFollower, MapSource as _, NodeIdentity, Presence};
use proto::{ClientTls, Dialer};
use serde_json::Value;
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(90);

struct Rulers {
    dirs: TempDir,
    grpc: Vec<String>,
    http: Vec<String>,
    tls: Option<PathBuf>,
    processes: Vec<Option<Child>>,
}

impl Drop for Rulers {
    fn drop(&mut self) {
        (0..self.processes.len()).for_each(|i| self.kill(i));
    }
}

/// Status and body of a response; `None` if the connection fails.
fn get(address: &str, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let status = response.split(' ').nth(1)?.parse().ok()?;
    Some((status, response.split_once("\r\n\r\n")?.1.to_owned()))
}

/// Calls `attempt` until it returns a value.
fn wait_for<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

impl Rulers {
    fn start(count: usize, tls: Option<PathBuf>) -> Rulers {
        let addresses = || (0..count).map(|_| free_address().unwrap()).collect();
        let grpc = addresses();
        let http = addresses();
        let mut rulers = Rulers { dirs: TempDir::new().unwrap(), grpc, http, tls, processes: Vec::new() };
        for i in 0..count {
            rulers.processes.push(None);
            rulers.spawn(i);
        }
        rulers
    }

    fn spawn(&mut self, i: usize) {
        let dir = self.dirs.path().join(format!("{i}"));
        let mut command = Command::new(e2e::process::binary().unwrap());
        command
            .arg("ruler")
            .arg(format!("--cluster.control-plane={}", self.grpc.join(",")))
            .arg(format!("--cluster.node-id=ruler-{i}"))
            .arg(format!("--cluster.zone=z{i}"))
            .arg("--cluster.name=c")
            .arg(format!("--grpc.listen-address={}", self.grpc[i]))
            .arg(format!("--web.listen-address={}", self.http[i]))
            .arg(format!("--storage.path={}", dir.display()))
            .stderr(Stdio::null());
        if let Some(file) = &self.tls {
            command.arg(format!("--grpc.config.file={}", file.display()));
        }
        self.processes[i] = Some(command.spawn().unwrap());
    }

    fn kill(&mut self, i: usize) {
        if let Some(mut process) = self.processes[i].take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    /// The cluster status of a ruler; `None` if it does not run.
    fn cluster_status(&self, i: usize) -> Option<Value> {
        self.processes[i].as_ref()?;
        let (status, body) = get(&self.http[i], "/api/v1/status/cluster")?;
        let page: Value = serde_json::from_str(&body).unwrap();
        assert_eq!((status, &page["status"]), (200, &Value::from("success")));
        Some(page["data"].clone())
    }

    fn leader(&self) -> usize {
        wait_for("a ruler leads", || {
            let page = (0..self.processes.len()).find_map(|i| {
                let page = self.cluster_status(i)?;
                // A ruler without a majority may still name the previous leader.
                page["ageSeconds"].as_f64().is_some_and(|age| age < 1.0).then_some(page)
            })?;
            let name = page["raft"]["leader"]["name"].as_str()?.to_owned();
            let leader: usize = name.strip_prefix("ruler-")?.parse().ok()?;
            self.processes[leader].is_some().then_some(leader)
        })
    }

    fn ready(&self, i: usize) {
        wait_for("a ruler is ready", || get(&self.http[i], "/-/ready").filter(|(status, _)| *status == 200));
    }
}

fn joining(name: &str) -> JoiningNode {
    JoiningNode {
        node: NodeId::new(name).unwrap(),
        roles: Roles::one(Role::Querier),
        zone: Zone::new("z").unwrap(),
        address: Address::new(&format!("{name}:1")).unwrap(),
        incarnation: Incarnation(1),
        binary: NodeBinary::this(),
    }
}

async fn follow(rulers: &Rulers, dialer: &Dialer, file: &Path) -> MapFollower {
    let own = NodeId::new("q").unwrap();
    let file = MapFile::in_directory(file);
    MapFollower::start("c", own, &rulers.grpc, dialer.clone(), Some(file), process::clock::now).await
}

fn join(rulers: &Rulers, dialer: &Dialer, follower: &MapFollower, name: &str) -> Presence {
    let caller = LeaderCaller::new(dialer.clone(), &rulers.grpc, follower.held().map());
    Presence::start(NodeIdentity { cluster: "c".into(), joining: joining(name), fallback_zone: None }, caller)
}

async fn wait_for_node(follower: &MapFollower, name: &str) {
    let id = NodeId::new(name).unwrap();
    let mut map = follower.held().map();
    let joined = tokio::time::timeout(TIMEOUT, map.wait_for(|map| map.node(&id).is_some())).await;
    joined.unwrap_or_else(|_| panic!("{name} is not in the map")).unwrap();
}

async fn check_map_outlives_rulers(tls: Option<(PathBuf, ClientTls)>) {
    let dialer = Dialer::new(tls.as_ref().map(|(_, client)| client.clone()));
    let mut rulers = Rulers::start(3, tls.map(|(file, _)| file));
    (0..3).for_each(|i| rulers.ready(i));
    let storage = TempDir::new().unwrap();
    let follower = follow(&rulers, &dialer, storage.path()).await;
    let first = join(&rulers, &dialer, &follower, "before");
    wait_for_node(&follower, "before").await;
    let cluster = follower.held().map().borrow().cluster();

    // After kill -9 of the leader, the map is still there and a node can join.
    let leader = rulers.leader();
    rulers.kill(leader);
    let second = join(&rulers, &dialer, &follower, "after");
    wait_for_node(&follower, "after").await;
    assert_eq!(follower.held().map().borrow().cluster(), cluster);
    wait_for_node(&follower, "before").await;
    // The killed ruler restarts and catches up.
    rulers.spawn(leader);
    rulers.ready(leader);
    wait_for("the ruler that was killed has caught up", || {
        let page = rulers.cluster_status(leader)?;
        let names: Vec<&str> = page["nodes"].as_array()?.iter().filter_map(|n| n["name"].as_str()).collect();
        (names == ["after", "before", "ruler-0", "ruler-1", "ruler-2"]).then_some(())
    });
    let (_, metrics) = get(&rulers.http[leader], "/metrics").unwrap();
    assert!(metrics.contains("narthex_ruler_raft_voters 3"), "{metrics}");

    // With all rulers down, the follower still has the map, also on disk.
    wait_for("the copy on disk is as new", || {
        let (kept, _) = MapFile::in_directory(storage.path()).load().unwrap()?;
        (kept == **follower.held().map().borrow()).then_some(())
    });
    (0..3).for_each(|i| rulers.kill(i));
    let kept: Arc<_> = follower.held().map().borrow().clone();
    drop((first, second, follower));
    let again = follow(&rulers, &dialer, storage.path()).await;
    assert_eq!(again.held().map().borrow().version(), kept.version());

    // All rulers restart with their data.
    (0..3).for_each(|i| rulers.spawn(i));
    (0..3).for_each(|i| rulers.ready(i));
    let page = wait_for("the page", || rulers.cluster_status(0));
    assert_eq!(page["cluster"].as_str(), cluster.map(|id| id.to_string()).as_deref());
    assert!(page["nodes"].as_array().unwrap().iter().any(|node| node["name"] == "after"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_map_outlives_every_ruler() {
    check_map_outlives_rulers(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn rulers_use_tls_with_client_certificates() {
    let dir = TempDir::new().unwrap();
    let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority = rcgen::CertifiedIssuer::self_signed(params, rcgen::KeyPair::generate().unwrap()).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let names = vec!["127.0.0.1".to_owned(), "localhost".to_owned()];
    let certificate = rcgen::CertificateParams::new(names).unwrap().signed_by(&key, &authority).unwrap();
    for (file, text) in [("ca.pem", authority.pem()), ("cert.pem", certificate.pem()), ("key.pem", key.serialize_pem())]
    {
        std::fs::write(dir.path().join(file), text).unwrap();
    }
    let file = dir.path().join("grpc.yml");
    let text = "tls_server_config:\n  cert_file: cert.pem\n  key_file: key.pem\n  client_ca_file: ca.pem\n  \
                client_auth_type: RequireAndVerifyClientCert\n";
    std::fs::write(&file, text).unwrap();
    let identity = Some((certificate.pem(), key.serialize_pem()));
    check_map_outlives_rulers(Some((file, ClientTls { authorities: authority.pem(), identity, server_name: None })))
        .await;
}

#[test]
fn a_ruler_hands_leadership_over_when_it_stops() {
    let mut rulers = Rulers::start(3, None);
    (0..3).for_each(|i| rulers.ready(i));
    let leader = rulers.leader();
    let mut process = rulers.processes[leader].take().unwrap();
    assert!(Command::new("kill").arg(process.id().to_string()).status().unwrap().success());
    let status = wait_for("it ends", || process.try_wait().unwrap());
    assert!(status.success(), "{status}");
    let next = rulers.leader();
    assert_ne!(next, leader);
    // Its data directory is unlocked.
    rulers.spawn(leader);
    rulers.ready(leader);
}

#[test]
fn without_tls_a_ruler_listens_on_loopback_only() {
    let dir = TempDir::new().unwrap();
    let output = Command::new(e2e::process::binary().unwrap())
        .args(["ruler", "--cluster.control-plane=10.0.0.1:9095", "--cluster.node-id=r", "--cluster.zone=z"])
        .args(["--grpc.listen-address=0.0.0.0:0", "--web.listen-address=127.0.0.1:0"])
        .arg(format!("--storage.path={}", dir.path().display()))
        .output()
        .unwrap();
    assert!(!output.status.success());
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(stderr.contains("is not a loopback address"), "{stderr}");
}

#[test]
fn every_role_is_in_the_help_and_names_a_missing_file() {
    let help = Command::new(e2e::process::binary().unwrap()).arg("--help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    assert!(help.contains("ruler"), "{help}");
    for role in ["ingester", "distributor", "querier", "store", "scraper"] {
        assert!(help.contains(&format!("\n  {role} ")), "{help}");
        let dir = TempDir::new().unwrap();
        let mut command = Command::new(e2e::process::binary().unwrap());
        command
            .args([role, "--cluster.control-plane=127.0.0.1:1", "--cluster.node-id=r", "--cluster.zone=z"])
            .args(["--grpc.listen-address=127.0.0.1:0", "--web.listen-address=127.0.0.1:0"])
            .arg(format!("--storage.path={}", dir.path().display()));
        if ["ingester", "store"].contains(&role) {
            command.arg("--objstore.config-file=absent/bucket.yml");
        }
        if role != "store" {
            command.arg("--config.file=absent/prometheus.yml");
        }
        let output = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{role}: {stderr}");
        assert!(stderr.contains("absent/"), "{role}: {stderr}");
    }
}
