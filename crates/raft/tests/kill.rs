//! Kills a process with SIGKILL while it commits. Every acknowledged command must be there afterwards.

#![expect(clippy::unwrap_used, reason = "all of it is a test")]

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command as Process, Stdio};
use std::sync::Arc;
use std::time::Duration;

use cluster::{Address, ClusterCommand, ClusterCommandOutcome, ClusterId, Incarnation, NodeId, Roles, Zone};
use raft::{NoPeers, OpenError, Options, RaftNode};

/// The environment variable with the child's directory.
const DIR: &str = "NARTHEX_TEST_RAFT_DIR";

const PATIENCE: Duration = Duration::from_secs(30);

fn join(number: u64) -> ClusterCommand {
    ClusterCommand::Join {
        node: NodeId::new(&format!("n{}", number % 50)).unwrap(),
        roles: Roles::ALL,
        zone: Zone::new("z").unwrap(),
        address: Address::new("x:1").unwrap(),
        incarnation: Incarnation(number),
    }
}

async fn open(dir: &Path) -> Result<RaftNode, OpenError> {
    let name = NodeId::new("one").unwrap();
    let address = Address::new("one:1").unwrap();
    RaftNode::open(Options { dir: dir.into(), name, address }, Arc::new(NoPeers)).await
}

/// The child. It commits commands without end, and prints the number of each one that was acknowledged.
#[tokio::test]
#[ignore = "the child of the test below"]
async fn child() {
    #[expect(clippy::disallowed_methods, reason = "the parent has no other way to tell")]
    let dir = std::env::var(DIR).expect("set by the parent");
    let node = open(dir.as_ref()).await.unwrap();
    if !node.metrics().initialized {
        node.initialize_single().await.unwrap();
    }
    node.wait_for_recovery(PATIENCE).await.unwrap();
    let create_cluster = ClusterCommand::CreateCluster {
        cluster: ClusterId(1),
        partition_count: 16,
        replication_factor: 1,
        bootstrap_ingesters: 1,
    };
    node.propose(create_cluster).await.unwrap();
    let first = node.map().borrow().nodes().map(|(_, n)| n.incarnation.0).max().unwrap_or(0) + 1;
    for number in first.. {
        assert!(matches!(node.propose(join(number)).await.unwrap(), ClusterCommandOutcome::Changed(_)));
        writeln!(std::io::stdout(), "acked {number}").unwrap();
    }
}

fn spawn(dir: &Path) -> Child {
    Process::new(std::env::current_exe().unwrap())
        .args(["--exact", "child", "--ignored", "--nocapture"])
        .env(DIR, dir)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Runs a child until `count` more commands are acknowledged, and kills it. Returns the last acknowledged number.
fn run_and_kill(dir: &Path, count: usize) -> u64 {
    let mut child = spawn(dir);
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut acked = lines.filter_map(|line| line.split("acked ").nth(1).map(|n| n.parse::<u64>().unwrap()));
    let early = acked.by_ref().take(count).last().unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    // The child may have printed more before it died.
    acked.last().unwrap_or(early)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn what_was_acknowledged_survives_kill_9() {
    let dir = tempfile::tempdir().unwrap();
    let mut last = 0;
    let mut term = 0;
    for round in 0..4 {
        let acked = run_and_kill(dir.path(), 60 + 7 * round);
        assert!(acked > last, "round {round} goes on where the one before was killed");
        last = acked;
        let node = open(dir.path()).await.unwrap();
        // Before that, the map may lack the last committed commands.
        node.wait_for_recovery(PATIENCE).await.unwrap();
        let applied = node.map().borrow().nodes().map(|(_, n)| n.incarnation.0).max().unwrap();
        // The command after the last acknowledged one may have been committed when the process died.
        assert!(applied == last || applied == last + 1, "round {round}: acknowledged {last}, found {applied}");
        let expected: std::collections::BTreeSet<u64> = (applied.saturating_sub(49).max(1)..=applied).collect();
        let found = node.map().borrow().nodes().map(|(_, n)| n.incarnation.0).collect();
        assert_eq!(expected, found);
        assert!(node.metrics().term >= term);
        term = node.metrics().term;
        last = applied;
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_directory_held_by_another_process_is_rejected_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let mut child = spawn(dir.path());
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("acked 1")));
    let error = open(dir.path()).await.err().unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(error.to_string(), format!("raft directory {} is in use by another process", dir.path().display()));
    // A process that exits while RocksDB closes crashes.
    open(dir.path()).await.unwrap().shutdown().await;
}
