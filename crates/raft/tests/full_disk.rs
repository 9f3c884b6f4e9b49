//! A voter whose disk is full. A limit on the size of files stands for that. It applies to a whole process, so the
//! voter runs in a child.

#![expect(clippy::unwrap_used, reason = "all of it is a test")]

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command as Process;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{Address, ClusterCommand, ClusterId, Incarnation, NodeId, Roles, Zone};
use raft::{NoPeers, OpenError, Options, ProposeError, RaftNode};

const PATIENCE: Duration = Duration::from_secs(120);

#[test]
fn a_voter_pauses_on_a_full_disk_and_continues_with_all_that_it_has_acknowledged() {
    // Writes beyond the limit must fail instead of raising a signal.
    let output = Process::new("sh")
        .args(["-c", r#"trap '' XFSZ; exec "$0" --exact child --ignored"#])
        .arg(std::env::current_exe().unwrap())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && stdout.contains("1 passed"), "{}\n{stdout}\n{stderr}", output.status);
}

#[tokio::test]
#[ignore = "the child of the test above"]
async fn child() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await.unwrap();
    node.initialize_single().await.unwrap();
    let cluster = ClusterId(1);
    commit(
        &node,
        ClusterCommand::CreateCluster { cluster, partition_count: 16, replication_factor: 1, bootstrap_ingesters: 1 },
    )
    .await;
    let mut numbers = 1..;
    let mut acknowledged = BTreeSet::new();
    // The second limit tears a record in the middle.
    for limit in ["1", "2000"] {
        let number = numbers.next().unwrap();
        commit(&node, join(number)).await;
        acknowledged.insert(number);
        limit_file_size(limit);
        acknowledged.extend(commit_until_full(&node, &mut numbers).await);
        assert!(node.disk_error().unwrap().to_string().contains("File too large"));
        assert!(!node.metrics().is_leader);
        // Attempts to open the database again fail meanwhile.
        tokio::time::sleep(Duration::from_millis(1200)).await;
        assert!(matches!(node.propose(join(0)).await, Err(ProposeError::Disk(_))));
        limit_file_size("unlimited");
        commit(&node, join(number)).await;
        assert!(node.disk_error().is_none() && node.metrics().is_leader);
        assert!(joined(&node).is_superset(&acknowledged));
    }

    // A node stops on a full disk, and does not start on one.
    limit_file_size("1");
    acknowledged.extend(commit_until_full(&node, &mut numbers).await);
    node.shutdown().await;
    assert!(matches!(open(dir.path()).await, Err(OpenError::Io { .. } | OpenError::NoFreeSpace { .. })));
    limit_file_size("unlimited");
    let node = open(dir.path()).await.unwrap();
    node.wait_for_recovery(PATIENCE).await.unwrap();
    assert!(joined(&node).is_superset(&acknowledged));
    assert!(!joined(&node).contains(&0), "a paused node writes no command");
    node.shutdown().await;
}

async fn open(dir: &Path) -> Result<RaftNode, OpenError> {
    let name = NodeId::new("one").unwrap();
    let address = Address::new("one:1").unwrap();
    RaftNode::open(Options { dir: dir.into(), name, address }, Arc::new(NoPeers)).await
}

fn limit_file_size(bytes: &str) {
    let limit = [format!("--pid={}", std::process::id()), format!("--fsize={bytes}:")];
    assert!(Process::new("prlimit").args(limit).status().unwrap().success());
}

fn join(number: u64) -> ClusterCommand {
    ClusterCommand::Join {
        node: NodeId::new(&format!("n{number}")).unwrap(),
        roles: Roles::ALL,
        zone: Zone::new("z").unwrap(),
        address: Address::new("x:1").unwrap(),
        incarnation: Incarnation(number),
    }
}

fn joined(node: &RaftNode) -> BTreeSet<u64> {
    node.map().borrow().nodes().map(|(_, node)| node.incarnation.0).collect()
}

async fn commit(node: &RaftNode, command: ClusterCommand) {
    let deadline = Instant::now() + PATIENCE;
    while let Err(error) = node.propose(command.clone()).await {
        assert!(Instant::now() < deadline, "{error}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the numbers of the commands that were acknowledged.
async fn commit_until_full(node: &RaftNode, numbers: &mut impl Iterator<Item = u64>) -> Vec<u64> {
    let mut acknowledged = Vec::new();
    for number in numbers {
        match node.propose(join(number)).await {
            Ok(_) => acknowledged.push(number),
            Err(ProposeError::Disk(_)) => break,
            Err(error) => assert!(matches!(error, ProposeError::NoMajority), "{error}"),
        }
    }
    acknowledged
}
