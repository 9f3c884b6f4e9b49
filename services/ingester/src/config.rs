//! Settings of an ingester.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Address, ClusterId, GroupId, Incarnation, NodeId, Replica as ReplicaId, SingleNode, Zone, next_step};
use disk::Disk;
use limits::Memory;
use model::{Clock, DurationMs, TimestampMs};
use replication::GroupEntry;
use tenants::Tenants;

use crate::ReplayProgress;

/// A file is at most this fraction of a retention by size. The oldest WAL segment and the oldest chunk file may hold
/// only closed ranges, and together take a 16th of the retention.
const FILES_PER_RETENTION: u64 = 32;
/// Lower bound for the size of a file, because each new file costs several syncs.
const FILE_BYTES_MIN: u64 = 64 << 10;

/// When the WAL is synced, so that it survives power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sync {
    /// Before a batch is acknowledged.
    EveryCommit,
    /// At this interval. Acknowledged samples may be lost if the host fails, but not if only the process does.
    Interval(Duration),
}

/// Returns how old samples may be. A reload of the configuration can change it.
pub type OutOfOrderWindow = Arc<dyn Fn() -> DurationMs + Send + std::marker::Sync>;

#[derive(Clone)]
pub struct Config {
    /// The data directory.
    pub folder: PathBuf,
    pub disk: Arc<dyn Disk>,
    /// The node, and the incarnation of its data directory.
    pub replica: ReplicaId,
    /// The newest known entry of its group. If the group has several members, a corrupt data directory is an error
    /// ([`crate::OpenError::Corrupt`]). A group of one has no other copy and continues with the readable part.
    pub entry: GroupEntry,
    /// The clock by which this replica decides whether a range may be sealed.
    pub clock: Clock,
    pub window: OutOfOrderWindow,
    pub sync: Sync,
    /// Number of partitions of the cluster.
    pub partition_count: u32,
    /// Maximum number of exemplars per tenant.
    pub exemplars_max: usize,
    /// A snapshot is due after this many bytes of decoded WAL records, which a restart has to replay. A plain snapshot
    /// of 200,000 series is half as large as the default. Compact snapshots wait for four times as many bytes.
    pub snapshot_after_bytes: usize,
    /// Maximum size of the WAL, which is kept for snapshots and for peers that have not pulled all of it. Further
    /// batches are rejected, and writers retry them.
    pub wal_bytes_max: u64,
    pub wal: wal::Limits,
    /// A snapshot closes a chunk file of this size, although it is not full.
    pub chunk_file_bytes: u64,
    /// The budgets of the process: for series, metadata, batches and the replay.
    pub memory: Memory,
    /// Series limit of the whole cluster. Each ingester group enforces its share. No series is rejected below the
    /// limit, and all new series are rejected at 25 % above it.
    pub cluster_series_max: Option<u64>,
    pub tenants: Tenants,
    /// Updated while the WAL is replayed.
    pub progress: ReplayProgress,
}

impl Config {
    /// Defaults for the data directory `folder`: a group of one with the node `all`. Its clock always returns the
    /// minimum, so it never seals a range.
    pub fn new(folder: PathBuf) -> Config {
        let replica = ReplicaId { node: NodeId::new("all").expect("a short name"), incarnation: Incarnation(1) };
        Config {
            folder,
            disk: Arc::new(disk::RealDisk),
            entry: alone(&replica),
            replica,
            clock: Arc::new(|| TimestampMs::MIN),
            window: Arc::new(|| DurationMs::hours(1)),
            sync: Sync::EveryCommit,
            partition_count: 16,
            exemplars_max: 100_000,
            snapshot_after_bytes: 128 << 20,
            wal_bytes_max: 8 << 30,
            wal: wal::Limits::default(),
            chunk_file_bytes: u64::MAX,
            memory: Memory::default(),
            cluster_series_max: None,
            tenants: Tenants::default(),
            progress: ReplayProgress::default(),
        }
    }

    /// Keeps segments and chunk files far smaller than a retention or a disk of this size. They count against it, and are
    /// deleted only as a whole.
    pub(crate) fn fit_into(&mut self, bytes: u64) {
        let file_bytes = (bytes / FILES_PER_RETENTION).max(FILE_BYTES_MIN);
        self.wal.segment_bytes = self.wal.segment_bytes.min(file_bytes);
        self.chunk_file_bytes = file_bytes;
    }
}

/// The group of a cluster with one node, as the control plane creates it.
pub(crate) fn alone(replica: &ReplicaId) -> GroupEntry {
    let single = SingleNode {
        cluster: ClusterId(1),
        partition_count: 16,
        node: replica.node.clone(),
        zone: Zone::new("local").expect("a short name"),
        address: Address::new("in-process").expect("printable"),
        incarnation: replica.incarnation,
        features: cluster::Features::default(),
    };
    let mut state = cluster::ReplicatedState::default();
    while let Some(command) = next_step(state.map(), &single) {
        state.apply(state.applied() + 1, &command);
    }
    Arc::new(state.map().group(GroupId(0)).expect("the steps end with a group").clone())
}
