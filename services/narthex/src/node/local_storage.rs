//! What a single process has in the place of the ingesters, stores and voters of a cluster.

use std::path::PathBuf;
use std::sync::Arc;

use active_config::ReloadCause;
use anyhow::Context;
use bucket::{Binding, Blocks, Bucket, Move};
use cluster::{ClusterId, Feature, Features, Incarnation};
use compactor::{BlockLocation, CompactorProgress, Format};
use config::Config;
use control_plane::single;
use data_dir::SettledTime;
use deletions::{Deletions, OtherCopies};
use futures::FutureExt;
use futures::future::OptionFuture;
use ingester::{
    BucketStatus, Ingester, RangeCloser, RecentQueryable, RecordLoss, ReplayProgress, SingleMember, StartOptions,
    Upkeep, UpkeepMetrics,
};
use model::{DurationMs, TimestampMs};
use process::{Process, task};
use remote_write_sender::RemoteWriteSender;
use role_api::RpcError;
use storage::{ImportedBlocks, Queryable, Union};
use tenant_access::Access;
use tokio::sync::{Notify, watch};
use writer::Writer;

use super::RunningNode;
use crate::roles::all::AllFlags;
use crate::roles::read_path::OwnStorage;
use crate::roles::wiring::{remote_write_transport, tenancy, writer_reloader};

/// Maximum size of the WAL, excluding the backlog of `remote_write`.
const LOG_BYTES_MAX: u64 = 4 << 30;

/// What the storage needs from the process.
pub(crate) struct StorageInputs<'a> {
    pub(crate) flags: &'a AllFlags,
    pub(crate) incarnation: Incarnation,
    pub(crate) bucket: Bucket,
    pub(crate) config: watch::Sender<Arc<Config>>,
    /// Updated while logs are replayed.
    pub(crate) replay: ReplayProgress,
    pub(crate) process: &'a Process,
    pub(crate) access: &'a Access,
    /// The end time of any data loss that startup finds.
    pub(crate) now: TimestampMs,
}

pub(crate) struct LocalStorage {
    pub(crate) control_plane: Arc<raft::RaftNode>,
    pub(crate) ingester: Arc<Ingester>,
    pub(crate) blocks: Arc<Blocks>,
    pub(crate) own: OwnStorage,
    pub(crate) time: SettledTime,
    pub(crate) bucket_status: BucketStatus,
    pub(crate) cluster: ClusterId,
    pub(crate) folder: PathBuf,
    pub(crate) location: BlockLocation,
    pub(crate) is_agent: bool,
    /// Starts a round of the compactor.
    pub(crate) compact: Arc<Notify>,
    pub(crate) compaction: CompactorProgress,
    /// Notified when the deletions of the bucket's state are in force.
    pub(crate) state_written: Arc<Notify>,
    pub(super) record_loss: RecordLoss,
    /// Imported blocks that wait for the object store.
    uploads: Option<Arc<Blocks>>,
    pub(crate) sender: Arc<RemoteWriteSender>,
}

/// The parts of the storage that [`StorageParts::add`] gives to the node.
pub(crate) struct StorageParts {
    writer: Arc<Writer>,
    upkeep: Upkeep,
    moving: Option<Move>,
    reloaded: watch::Sender<Arc<Config>>,
}

impl LocalStorage {
    /// Replays the WAL, and imports the data of a Prometheus if the directory has some.
    pub(crate) async fn open(inputs: StorageInputs<'_>) -> anyhow::Result<(LocalStorage, StorageParts)> {
        let StorageInputs { flags, process, .. } = inputs;
        let storage = &flags.storage.path;
        let time = SettledTime::open(&flags.storage.path)?;
        let features = Features::default();
        let has_parquet = flags.formats.format == Some(Format::Parquet);
        let features = if has_parquet { features.with(Feature::ParquetBlocks) } else { features };
        let control_plane = single::open(storage, inputs.incarnation, features).await?;
        inputs.access.follow_own_map(control_plane.map(), enable_features(&control_plane)).await?;
        let cluster = control_plane.map().borrow().cluster().context("the cluster map has no cluster id")?;
        data_dir::claim_for_cluster(storage, cluster)?;
        let ingester = start_ingester(&inputs, &control_plane, &time).await?;
        let mut options = flags.remote_write.options();
        if let ingester::Sync::Interval(interval) = flags.wal.sync() {
            options.save_interval = options.save_interval.max(interval);
        }
        let transport = remote_write_transport();
        let sender = ingester::open_sender(&ingester, storage, options, transport, process).await?;
        let member = Arc::new(SingleMember(ingester.clone()));
        let voter = control_plane.clone();
        let propose = move |command| {
            let voter = voter.clone();
            async move { single::propose(&voter, command).await.map_err(|e| RpcError(storage::chain(&e))) }.boxed()
        };
        let record_loss = member.record_losses(control_plane.map(), propose, inputs.now).await;
        let record_loss = record_loss.context("record a loss of samples")?;

        let limits = writer_limits(inputs.config.borrow().storage.window(), &process.memory);
        let writer = Writer::new(rand::random(), control_plane.map(), member.clone(), limits);
        let writer = Arc::new(writer.with_settled_clock(time.clock()).with_health(&process.health));
        process.metrics.register(|registry| writer.register(registry));
        let bucket = inputs.bucket.clone().with_tenancy(tenancy(inputs.access.tenants().clone(), control_plane.map()));
        let (bucket, moving) = bind(&inputs, bucket, cluster, &ingester).await?;
        let blocks = Blocks::load(bucket.read_by(&cluster.to_string())).await?;
        let replay = inputs.replay.clone();
        let on_log_read = move |done, total| replay.set(done, total);
        let map = control_plane.map().borrow().clone();
        let uploads = prometheus_import::at_start(storage, &blocks, &writer, cluster, &map, on_log_read).await?;

        prometheus_import::point_out_data_below(storage, &process.health);

        let cut = storage.join("cut");
        let closer = RangeCloser::new(ingester.clone(), member, blocks.clone(), cut, cluster, record_loss.clone());
        let closer = if flags.is_agent() { closer.discarding() } else { closer };
        let closer = closer.with_health(&process.health).reopening(process.clock.clone());
        closer.complete_copy().await;
        // After an error, the upkeep tries again and logs it.
        drop(closer.reopen().await);
        let recent = RecentQueryable { ingester: ingester.clone(), blocks: blocks.clone(), closed: closer.closed() };
        let mut stores: Vec<Arc<dyn Queryable>> = vec![Arc::new(recent)];
        let all_blocks = moving.iter().map(|moving| &moving.blocks).chain([&blocks]).chain(&uploads);
        let listed: Vec<Arc<Blocks>> = all_blocks.cloned().collect();
        let head_start = ingester.head_start(process.clock.clone());
        listed.iter().for_each(|blocks| blocks.serve_beside_head(head_start.clone()));
        stores.extend(listed.iter().map(|blocks| blocks.clone() as Arc<dyn Queryable>));
        let imports = listed.iter().map(|blocks| blocks.clone() as Arc<dyn ImportedBlocks>);
        let own = OwnStorage {
            store: Arc::new(Union::new(stores)),
            imports: imports.collect(),
            oldest_block: Arc::new(move || {
                listed.iter().flat_map(|blocks| blocks.metas()).map(|meta| TimestampMs(meta.min_time)).min()
            }),
            map: control_plane.map(),
        };
        let bucket_status = BucketStatus::default();
        let compact = Arc::new(Notify::new());
        let config = inputs.config.subscribe();
        let upkeep = Upkeep {
            closer,
            metrics: UpkeepMetrics::new(&process.metrics, &ingester, &blocks, &config),
            config,
            blocks: blocks.clone(),
            compact: Some(compact.clone()),
            bucket_status: bucket_status.clone(),
            interval: process.timers.upkeep,
        };
        bucket_status.report_to(&process.health);
        report_corruption(blocks.clone(), &process.health);
        time.report_to(&process.health);
        control_plane::report_problems(&control_plane, &process.health);
        let local = LocalStorage {
            control_plane,
            ingester,
            blocks,
            own,
            time,
            bucket_status,
            cluster,
            folder: storage.clone(),
            location: flags.block_location(),
            is_agent: flags.is_agent(),
            compact,
            compaction: CompactorProgress::default(),
            state_written: Arc::default(),
            record_loss,
            uploads,
            sender,
        };
        Ok((local, StorageParts { writer, upkeep, moving, reloaded: inputs.config }))
    }

    /// Waits until the blocks are listed, and the deletions of the bucket's state are in force.
    pub(crate) async fn until_bucket_read(&self) {
        self.blocks.until_refreshed().await;
        if !self.is_agent {
            self.state_written.notified().await;
        }
    }

    /// Where samples lie besides the blocks of the bucket.
    pub(crate) fn other_copies(&self) -> OtherCopies {
        OtherCopies {
            closed: self.ingester.closed_ranges(),
            is_uploading: self.is_uploading(),
            may_import: prometheus_import::may_return(&self.folder) || self.blocks.bucket().is_mirrored(),
        }
    }

    /// The time before which the bucket has all samples.
    pub(crate) fn complete_before(&self) -> Option<TimestampMs> {
        self.ingester.closed_ranges().filter(|_| !self.is_uploading()).map(|closed| closed.before)
    }

    fn is_uploading(&self) -> bool {
        self.uploads.as_ref().is_some_and(|uploads| !uploads.metas().is_empty())
    }

    /// Stops the ingester and the control plane. The background loops must have ended.
    pub(crate) async fn stop(&self) -> anyhow::Result<()> {
        let ingester = self.ingester.clone();
        tokio::task::spawn_blocking(move || ingester.stop()).await?;
        self.control_plane.shutdown().await;
        Ok(())
    }
}

impl StorageParts {
    /// Writes snapshots, closes ranges and uploads blocks until the node stops.
    pub(crate) fn add(self, node: &mut RunningNode, local: Arc<LocalStorage>, flags: &AllFlags) {
        let StorageParts { writer, upkeep, moving, reloaded } = self;
        let sender = local.sender.clone();
        node.reload(|reloaders| {
            writer_reloader(reloaders, &writer)
                .with_channel("storage", reloaded)
                .with_entries("remote_write", move |config| {
                    sender.apply(config).into_iter().map(ReloadCause::from).collect()
                })
        });
        node.shared.writer = Some(writer);
        node.set_settled_time(local.time.clone());

        let stopped = node.stopped.clone();
        let blocks = &local.blocks;
        let moving = moving.map(|moving| moving.run(blocks.clone(), flags.retention.removal_delay, stopped.clone()));
        let upload =
            |waiting| prometheus_import::upload(local.folder.clone(), waiting, blocks.clone(), stopped.clone());
        let uploading = local.uploads.clone().map(upload);
        let copying = futures::future::join(OptionFuture::from(moving), OptionFuture::from(uploading));
        let deletions = Deletions::new(node.map.clone());
        let last = local.clone();
        node.parts.stop.push(Box::pin(async move { last.stop().await }));
        node.parts.start_when_configured(move || {
            let mut tasks = Vec::from(local.ingester.start_loops(deletions, &stopped));
            let ballast = data_dir::allocate_ballast(local.folder.clone(), stopped.clone());
            let upkeep = futures::future::join(upkeep.run(stopped.clone()), ballast);
            tasks.extend([
                task::spawn_loop("closing ranges", &stopped, upkeep.map(drop)),
                task::spawn_loop("settled clock", &stopped, local.time.clone().keep(stopped.clone())),
                task::spawn("copies to the object store", copying.map(drop)),
            ]);
            tasks
        });
    }
}

/// An agent has no long-term storage, so any bucket will do.
async fn bind(
    inputs: &StorageInputs<'_>,
    bucket: Bucket,
    cluster: ClusterId,
    ingester: &Ingester,
) -> Result<(Bucket, Option<Move>), bucket::Error> {
    if inputs.flags.is_agent() {
        return Ok((bucket, None));
    }
    let storage = &inputs.flags.storage.path;
    let (binding, moving) =
        Binding::for_single_process(storage, &cluster.to_string(), ingester.newest_manifest(cluster), &bucket).await?;
    binding.report_to(&inputs.process.health);
    Ok((bucket.with_binding(&binding), moving))
}

/// Lets the tenants file enable features in the data directory. Holds no reference that would delay the stop.
fn enable_features(voter: &Arc<raft::RaftNode>) -> tenant_access::EnableFeatures {
    let voter = Arc::downgrade(voter);
    Box::new(move |features| {
        let voter = voter.upgrade();
        Box::pin(async move {
            let voter = voter.ok_or("the process stops")?;
            Ok(control_plane::single::enable(&voter, &features).await?)
        })
    })
}

async fn start_ingester(
    inputs: &StorageInputs<'_>,
    control_plane: &raft::RaftNode,
    time: &SettledTime,
) -> anyhow::Result<Arc<Ingester>> {
    let group = control_plane.map().borrow().groups().first().cloned().context("the cluster map has no group")?;
    let options = StartOptions {
        storage: &inputs.flags.storage.path,
        replica: single::replica(inputs.incarnation),
        entry: Arc::new(group),
        map: control_plane.map(),
        wal_sync: inputs.flags.wal.sync(),
        cluster_series_max: inputs.flags.series.series_max(),
        tenants: inputs.access.tenants().clone(),
        wal_bytes_max: Some(LOG_BYTES_MAX.saturating_add(inputs.flags.remote_write.backlog_bytes())),
        progress: inputs.replay.clone(),
        time: time.clone(),
        config: inputs.config.subscribe(),
        process: inputs.process,
    };
    ingester::start(options).await.context("open ingester")
}

/// The only replica may use the whole limit for batches in flight: there are no other replicas that could need a part
/// of it.
fn writer_limits(window: DurationMs, memory: &limits::Memory) -> writer::Limits {
    let mut in_flight = replication::writer::Limits::default();
    in_flight.replica_bytes_max = in_flight.in_flight_bytes_max;
    writer::Limits { window, in_flight, ..writer::Limits::within(memory) }
}

/// Reports the corrupt blocks that queries have found. They fail no rule, so nothing else would show them.
fn report_corruption(blocks: Arc<Blocks>, health: &health::ProblemRegistry) {
    health.add_source(move || {
        blocks.corrupt_blocks().into_iter().map(|(ulid, reason)| {
            let description = format!("Block {ulid} is corrupt, and queries and rules miss its samples: {reason}.");
            let advice = "Restore it from a backup or delete its directory, then restart the process.";
            health::Problem::warning(health::ProblemName::BlocksDamaged, ulid.to_string(), description, advice)
        })
    });
}
