//! An ingester as a node of a cluster: a spare until the cluster map names it, then a member until it is replaced.

mod join;
pub(crate) mod readiness;
mod tasks;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bucket::Bucket;
use cluster::{ClusterCommand, ClusterMap, MapVersion, Replica};
use data_dir::{SettledTime, unsynced};
use futures::FutureExt;
use futures::future::BoxFuture;
use process::{Process, task};
use proto::v1::{HomesReport, MemberStatus, Replication, SeriesMemory};
use remote_write_sender::DestinationTransport;
use role_api::{Member, Members, RpcFuture};
use storage::chain;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle};
use tracing::{error, info};

use crate::member_slot::{MemberSlot, entry_of};
use crate::{BucketStatus, OpenError, ReplayProgress, Sync as WalSync};

/// How often a loss is reported until the control plane accepts it.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What happens after a corrupt directory was moved to quarantine.
const RESTART_HINT: &str = "the node comes back as a new incarnation when it is started again";

/// The settings of the node, and what it needs from its process.
pub struct NodeConfig {
    pub storage: PathBuf,
    pub replica: Replica,
    pub wal_sync: WalSync,
    pub cluster_series_max: Option<u64>,
    pub tenants: tenants::Tenants,
    /// Bytes of WAL that are kept for members that do not respond.
    pub wal_bytes_max: u64,
    pub config: watch::Receiver<Arc<config::Config>>,
    /// Opens the bucket. Called again while the bucket is unreachable.
    pub open_bucket: Box<dyn Fn() -> Result<Bucket, bucket::OpenError> + Send + Sync>,
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// The time since the control plane is known to have held `map`.
    pub map_age: Box<dyn Fn() -> Option<Duration> + Send + Sync>,
    /// Whether the data directory had a cluster map when the node started.
    pub had_map: bool,
    /// Sends a command to the control plane.
    pub report: Arc<dyn Fn(ClusterCommand) -> RpcFuture<()> + Send + Sync>,
    pub members: Arc<dyn Members>,
    /// Called with [`IngesterNode::member`] before the node makes its first call.
    pub on_start: Box<dyn Fn(Arc<dyn Member>) + Send + Sync>,
    /// The transport for `remote_write`.
    pub transport: Arc<dyn DestinationTransport>,
    pub process: Process,
    /// Updated while the WAL is replayed.
    pub replay: ReplayProgress,
    /// True once the process stops. The node sets it if it cannot go on.
    pub stop: watch::Sender<bool>,
}

/// Why an ingester cannot be a member.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Bucket(#[from] bucket::OpenError),
    #[error(transparent)]
    Directory(#[from] data_dir::Error),
    #[error("open ingester")]
    Open(#[from] OpenError),
    #[error("open ingester: {}; {RESTART_HINT}", chain(.0))]
    GivenUp(OpenError),
    #[error("the host went down before the WAL was synced; {RESTART_HINT}")]
    PowerLost,
    #[error("the map does not name this ingester")]
    NoMember,
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// A running ingester of a cluster.
///
/// After [`IngesterNode::start`] the node is a *spare* until the cluster map names it as a member or learner of a
/// group. It then opens its [`crate::Ingester`] and runs the background tasks of a member; a restarted member does so
/// at once. The node stops its process when its group no longer needs it, or when a peer shows that its WAL has lost
/// its end. In both cases [`IngesterNode::stop`] moves the files away, so that the next start is a new incarnation.
/// After any other stop, the node returns as the same member. The exception is a member with peers whose directory is
/// corrupt, or may have lost unsynced records in a power loss: its start moves the files away and fails.
pub struct IngesterNode {
    context: Arc<Context>,
    /// Taken by [`IngesterNode::stop`].
    task: parking_lot::Mutex<Option<JoinHandle<()>>>,
}

/// What the tasks of a node share.
struct Context {
    config: NodeConfig,
    /// `None` if the bucket was unreachable at the start.
    bucket: Option<Bucket>,
    bucket_status: BucketStatus,
    time: SettledTime,
    slot: MemberSlot,
    /// Whether another ingester has replaced this one. Then its files are moved away when it has stopped.
    is_replaced: AtomicBool,
}

impl IngesterNode {
    /// Starts the node. A member that restarts has replayed its WAL when this returns. A spare waits for a group in the
    /// background.
    pub async fn start(config: NodeConfig) -> Result<IngesterNode, NodeError> {
        let bucket_status = BucketStatus::default();
        let bucket = match (config.open_bucket)() {
            // An ingester accepts samples without a bucket.
            Err(e @ bucket::OpenError::Unreachable(_)) => bucket_status.record(Err(e)),
            opened => Some(opened?),
        };
        let time = SettledTime::open(&config.storage)?;
        bucket_status.report_to(&config.process.health);
        time.report_to(&config.process.health);
        let stopped = config.stop.subscribe();
        task::spawn_loop("settled clock", &stopped, time.clone().keep(stopped.clone()));
        let is_member = entry_of(&config.map.borrow(), &config.replica).is_some();
        let slot = MemberSlot::default();
        (config.on_start)(Arc::new(slot.clone()));
        let is_replaced = AtomicBool::new(false);
        let context = Arc::new(Context { config, bucket, bucket_status, time, slot, is_replaced });
        let weak = Arc::downgrade(&context);
        context.config.process.health.add_source(move || {
            let peers = |context: Arc<Context>| {
                let map = context.config.map.borrow().clone();
                Some(context.slot.ingester()?.unreachable_peers(&map))
            };
            weak.upgrade().and_then(peers).unwrap_or_default()
        });
        let member: BoxFuture<'static, Result<(), NodeError>> = if is_member {
            context.clone().join_group().await?.run().boxed()
        } else {
            info!("this ingester is a member of no group yet");
            context.clone().wait_and_run().boxed()
        };
        let stop = context.config.stop.clone();
        let task = task::spawn_loop("ingester", &stopped, async move {
            if let Err(e) = member.await {
                error!(error = chain(&e), "the ingester cannot be a member");
                stop.send_replace(true);
            }
        });
        Ok(IngesterNode { context, task: Some(task).into() })
    }

    /// The handler for calls from other nodes.
    pub fn member(&self) -> Arc<dyn Member> {
        Arc::new(self.context.slot.clone())
    }

    /// The settled clock of the data directory, which this node keeps.
    pub fn time(&self) -> SettledTime {
        self.context.time.clone()
    }

    /// One line for each reason why the node cannot do its job.
    pub fn not_ready_reasons(&self) -> Vec<String> {
        let config = &self.context.config;
        match self.context.slot.ingester() {
            Some(ingester) => readiness::not_ready_reasons(ingester, config.wal_bytes_max),
            None => readiness::lost_directory(&config.map.borrow(), &config.replica).into_iter().collect(),
        }
    }

    /// Other lines for `/-/ready`.
    pub fn notes(&self) -> Vec<String> {
        let Context { config, slot, .. } = &*self.context;
        let map = config.map.borrow().clone();
        readiness::notes(slot, &map, &config.replica)
            .into_iter()
            .chain(readiness::drained(&map, &config.replica))
            .collect()
    }

    /// The member's status for heartbeats; `None` for a spare.
    pub fn status(&self) -> Option<MemberStatus> {
        let slot = &self.context.slot;
        let map = self.context.config.map.borrow().clone();
        slot.ingester().map(|ingester| readiness::member_status(ingester, slot, &map))
    }

    /// The memory of series, for heartbeats; `None` for a spare.
    pub fn series_memory(&self) -> Option<SeriesMemory> {
        let map = self.context.config.map.borrow().clone();
        Some(self.context.slot.ingester()?.series_memory(&map))
    }

    /// The report about homes for heartbeats, once its cluster map is on disk. `saved` is the version of the map on
    /// disk.
    pub fn homes_report(&self, saved: MapVersion) -> Option<HomesReport> {
        self.context.slot.homes.lock().clone().filter(|report| report.version <= saved.0)
    }

    /// Ends a member of a drained group that an operator has admitted again. A spare needs a new data directory.
    pub fn end_if_readmitted(&self, news: &Replication) {
        let NodeConfig { replica, map, .. } = &self.context.config;
        if news.readmitted.contains(&replica.incarnation.0) && map.borrow().is_left_over(replica) {
            self.context.on_replaced();
        }
    }

    /// Whether another ingester has replaced this one, so that it leaves the cluster.
    pub fn is_replaced(&self) -> bool {
        self.context.is_replaced.load(Ordering::Acquire)
    }

    /// Waits for the tasks, stops the ingester, and moves its files away if they are corrupt or not needed any more.
    pub async fn stop(&self) -> Result<(), NodeError> {
        let task = self.task.lock().take();
        let storage = &self.context.config.storage;
        if let Some(task) = task {
            task.await?;
        }
        if let Some(ingester) = self.context.slot.ingester().cloned() {
            let stopped = ingester.clone();
            tokio::task::spawn_blocking(move || stopped.stop()).await?;
            if ingester.lost_end().borrow().is_some() {
                return Ok(data_dir::quarantine(storage)?);
            }
            if ingester.status().wal_failure.is_none() {
                unsynced::unmark(storage)?;
            }
        }
        if self.is_replaced() {
            data_dir::retire(storage)?;
        }
        Ok(())
    }
}

impl Context {
    fn stopped(&self) -> watch::Receiver<bool> {
        self.config.stop.subscribe()
    }

    /// Ends the node. Started again, it is a spare, unless it was drained.
    fn on_replaced(&self) {
        info!("its group does not need this ingester any more, which ends; started again, it is empty");
        self.is_replaced.store(true, Ordering::Release);
        self.config.stop.send_replace(true);
    }
}
