//! Everything of `narthex all` that holds samples: the control plane, the ingester, the blocks, and their upkeep.

use std::sync::Arc;

use anyhow::Context;
use bucket::{Binding, Blocks, Bucket, Move};
use cluster::{ClusterId, Command, Feature, Features, Incarnation};
use compactor::{BackupSource, BlockLocation, Compactor, Format, Policy, Progress, StateKeeper};
use config::Config;
use control_plane::single;
use data_dir::SettledTime;
use deletions::{Deletions, OtherCopies};
use futures::FutureExt;
use ingester::{
    BucketStatus, Closer, Ingester, Recent, RecordLoss, ReplayProgress, SNAPSHOT_INTERVAL, SingleMember, StartOptions,
    Upkeep, UpkeepMetrics,
};
use model::{DurationMs, TimestampMs};
use process::Process;
use prometheus_import::{MovedIn, Retention, RetentionOfTenant};
use remote_write_sender::Sender;
use role_api::Unanswered;
use storage::{ImportedBlocks, Queryable, Union};
use tenant_access::Access;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use writer::Writer;

use super::AllFlags;
use super::local_control_plane::LocalControlPlane;
use crate::roles::read_path::OwnStorage;
use crate::roles::wiring::{remote_write_transport, tenancy};

/// Maximum size of the log without what waits for `remote_write`.
const LOG_BYTES_MAX: u64 = 4 << 30;

/// What the storage needs from the process.
pub(super) struct StorageInputs<'a> {
    pub(super) flags: &'a AllFlags,
    pub(super) incarnation: Incarnation,
    pub(super) bucket: Bucket,
    pub(super) config: watch::Receiver<Arc<Config>>,
    /// Updated while logs are replayed.
    pub(super) replay: ReplayProgress,
    pub(super) process: &'a Process,
    pub(super) access: &'a Access,
    /// The end of a loss that the start finds.
    pub(super) now: TimestampMs,
}

pub(super) struct LocalStorage {
    pub(super) control_plane: Arc<raft::Node>,
    pub(super) ingester: Arc<Ingester>,
    pub(super) writer: Arc<Writer>,
    pub(super) sender: Arc<Sender>,
    pub(super) blocks: Arc<Blocks>,
    pub(super) own: OwnStorage,
    pub(super) time: SettledTime,
    pub(super) bucket_status: BucketStatus,
    /// Starts a round of the compactor.
    pub(super) compact: Arc<Notify>,
    pub(super) compaction: Progress,
    pub(super) retention: RetentionOfTenant,
    record_loss: RecordLoss,
    /// Imported blocks that wait for the object store.
    uploads: Option<Arc<Blocks>>,
    /// Taken by [`LocalStorage::start`].
    loops: Option<(Upkeep, Compactor, MovedIn)>,
    /// Likewise. An agent has none.
    state_keeper: Option<StateKeeper>,
    /// Likewise.
    moving: Option<Move>,
    state_written: Option<Arc<Notify>>,
    tasks: Vec<JoinHandle<()>>,
}

impl LocalStorage {
    /// Replays the log, and imports the data of a Prometheus if the directory has some.
    pub(super) async fn open(inputs: StorageInputs<'_>) -> anyhow::Result<LocalStorage> {
        let StorageInputs { flags, process, .. } = inputs;
        let storage = &flags.storage.path;
        let time = SettledTime::open(&flags.storage.path)?;
        let features = Features::default();
        let features = if flags.rules.enable_rules_api { features.with(Feature::Rules) } else { features };
        let has_parquet = flags.formats.format == Some(Format::Parquet);
        let features = if has_parquet { features.with(Feature::ParquetBlocks) } else { features };
        let control_plane = single::open(storage, inputs.incarnation, features).await?;
        inputs.access.follow_own_map(control_plane.map(), enable_features(&control_plane)).await?;
        let cluster = control_plane.map().borrow().cluster().context("the cluster map has no cluster id")?;
        data_dir::claim_for_cluster(storage, cluster)?;
        let ingester = start_ingester(&inputs, &control_plane, &time).await?;
        let options = flags.remote_write.options();
        let transport = remote_write_transport();
        let sender = ingester::open_sender(&ingester, storage, options, transport, process).await?;
        let member = Arc::new(SingleMember(ingester.clone()));
        let voter = control_plane.clone();
        let propose = move |command| {
            let voter = voter.clone();
            async move { single::propose(&voter, command).await.map_err(|e| Unanswered(storage::chain(&e))) }.boxed()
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

        let state_keeper = (!flags.is_agent()).then(|| {
            let local = Box::new(LocalControlPlane { voter: control_plane.clone(), record_loss: record_loss.clone() });
            let clock = inputs.process.clock.clone();
            let keeper = StateKeeper::new(blocks.clone(), cluster.to_string(), control_plane.map(), local, clock);
            keeper.report_to(&process.health);
            if flags.block_location() == BlockLocation::Disk { keeper.in_default_bucket() } else { keeper }
        });
        let cut = storage.join("cut");
        let closer = Closer::new(ingester.clone(), member, blocks.clone(), cut, cluster, record_loss.clone());
        let closer = if flags.is_agent() { closer.discarding() } else { closer };
        let closer = closer.with_health(&process.health).reopening(process.clock.clone());
        // After an error, the upkeep tries again and logs it.
        drop(closer.reopen().await);
        let recent = Recent { ingester: ingester.clone(), blocks: blocks.clone(), closed: closer.closed() };
        let mut stores: Vec<Arc<dyn Queryable>> = vec![Arc::new(recent)];
        let all_blocks = moving.iter().map(|moving| &moving.blocks).chain([&blocks]).chain(&uploads);
        let listed: Vec<Arc<Blocks>> = all_blocks.cloned().collect();
        listed.iter().for_each(|blocks| blocks.serve_beside_head(process.clock.clone()));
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
        let mut local = LocalStorage {
            control_plane,
            ingester,
            writer,
            sender,
            blocks,
            own,
            time,
            bucket_status: BucketStatus::default(),
            compact: Arc::default(),
            compaction: Progress::default(),
            retention: retention(&inputs),
            record_loss,
            uploads,
            loops: None,
            state_written: state_keeper.as_ref().map(StateKeeper::first_write),
            state_keeper,
            moving,
            tasks: Vec::new(),
        };
        local.bucket_status.report_to(&process.health);
        report_damage(local.blocks.clone(), &process.health);
        local.compaction.report_to(&process.health);
        local.time.report_to(&process.health);
        control_plane::report_problems(&local.control_plane, &process.health);
        let moved_in = MovedIn::new(storage.clone(), local.blocks.clone(), cluster, local.control_plane.map());
        local.loops = Some((local.upkeep(&inputs, closer), local.compactor(&inputs, cluster), moved_in));
        Ok(local)
    }

    /// Waits until the blocks are listed, and the deletions of the bucket's state are in force.
    pub(super) async fn until_bucket_read(&self) {
        self.blocks.until_refreshed().await;
        if let Some(written) = &self.state_written {
            written.notified().await;
        }
    }

    pub(super) fn backup_source(&self) -> BackupSource {
        let voter = self.control_plane.clone();
        let ingester = self.ingester.clone();
        let uploads = self.uploads.clone();
        BackupSource {
            blocks: self.blocks.clone(),
            map: self.control_plane.map(),
            control_plane: Box::new(LocalControlPlane { voter, record_loss: self.record_loss.clone() }),
            complete_before: Box::new(move || {
                let is_uploading = uploads.as_ref().is_some_and(|uploads| !uploads.metas().is_empty());
                ingester.closed_ranges().filter(|_| !is_uploading).map(|closed| closed.before)
            }),
            wall_clock: Arc::new(process::clock::now),
        }
    }

    fn upkeep(&self, inputs: &StorageInputs<'_>, closer: Closer) -> Upkeep {
        Upkeep {
            closer,
            config: inputs.config.clone(),
            blocks: self.blocks.clone(),
            compact: Some(self.compact.clone()),
            bucket_status: self.bucket_status.clone(),
            metrics: UpkeepMetrics::new(&inputs.process.metrics, &self.ingester, &self.blocks, &inputs.config),
            interval: inputs.process.timers.upkeep,
        }
    }

    fn compactor(&self, inputs: &StorageInputs<'_>, cluster: ClusterId) -> Compactor {
        let storage = inputs.flags.storage.path.clone();
        let location = inputs.flags.block_location();
        let config = inputs.config.clone();
        let voter = self.control_plane.clone();
        let metrics = compactor::Metrics::default();
        inputs.process.metrics.register(|registry| metrics.register(registry));
        let ingester = self.ingester.clone();
        let uploads = self.uploads.clone();
        let folder = storage.clone();
        let bucket = self.blocks.bucket().clone();
        let reads_other_systems = inputs.flags.query.endpoints.name_endpoints() || inputs.flags.foreign.is_given();
        let reloaded = config.clone();
        let format = inputs.flags.formats.format;
        let removal_delay = inputs.flags.retention.removal_delay;
        let map = self.control_plane.map();
        Compactor::new(compactor::Config {
            blocks: self.blocks.clone(),
            scratch: storage.join("merging"),
            noted_deletions: Some(storage.join("cut/expired")),
            cluster: cluster.to_string(),
            holder: inputs.incarnation.to_string(),
            clock: self.time.clock(),
            wall_clock: inputs.process.clock.clone(),
            tenants: inputs.access.tenants().clone(),
            policy: Arc::new(move || {
                let config = config.borrow().clone();
                Policy { format, removal_delay, ..Policy::of_single_process(&config.storage, location, &storage) }
                    .with_features(&map.borrow())
            }),
            deletions: Deletions::new(self.control_plane.map()),
            forget_deletions: Arc::new(move |ids| {
                let copies = OtherCopies {
                    closed: ingester.closed_ranges(),
                    is_uploading: uploads.as_ref().is_some_and(|uploads| !uploads.metas().is_empty()),
                    may_import: prometheus_import::may_return(&folder) || bucket.is_mirrored(),
                    has_endpoints: reads_other_systems || !reloaded.borrow().remote_read.is_empty(),
                };
                let ids = copies.forgettable(&voter.map().borrow(), &ids);
                if ids.is_empty() {
                    return futures::future::ready(Ok(())).boxed();
                }
                let voter = voter.clone();
                let forget = Command::ForgetDeletions { ids };
                async move { single::propose(&voter, forget).await.map_err(|e| storage::chain(&e)) }.boxed()
            }),
            is_own_task: Arc::new(|_| true),
            interval: inputs.process.timers.compaction,
            wake: self.compact.clone(),
            metrics,
            progress: self.compaction.clone(),
        })
    }

    /// Writes snapshots, closes ranges, merges, expires and uploads blocks until `stopped` is true.
    pub(super) fn start(&mut self, flags: &AllFlags, stopped: &watch::Receiver<bool>) {
        let (upkeep, compactor, moved_in) = self.loops.take().expect("the storage starts once");
        self.tasks = vec![
            tokio::spawn(self.ingester.clone().snapshot_loop(SNAPSHOT_INTERVAL, stopped.clone())),
            tokio::spawn(self.ingester.clone().limits_loop(Deletions::new(self.control_plane.map()), stopped.clone())),
            tokio::spawn(upkeep.run(stopped.clone())),
            tokio::spawn(compactor.run(stopped.clone())),
            tokio::spawn(moved_in.run(self.retention.clone(), stopped.clone())),
            tokio::spawn(self.time.clone().keep(stopped.clone())),
            tokio::spawn(single::compact_after(
                self.control_plane.clone(),
                flags.voter.downgrade_window,
                stopped.clone(),
            )),
        ];
        if let Some(keeper) = self.state_keeper.take() {
            self.tasks.push(tokio::spawn(keeper.run(self.compact.clone(), stopped.clone())));
        }
        if let Some(moving) = self.moving.take() {
            let delay = flags.retention.removal_delay;
            self.tasks.push(tokio::spawn(moving.run(self.blocks.clone(), delay, stopped.clone())));
        }
        if let Some(uploads) = self.uploads.clone() {
            let storage = flags.storage.path.clone();
            let blocks = self.blocks.clone();
            self.tasks.push(tokio::spawn(prometheus_import::upload(storage, uploads, blocks, stopped.clone())));
        }
    }

    pub(super) async fn stop(self) -> anyhow::Result<()> {
        for task in self.tasks {
            task.await?;
        }
        tokio::task::spawn_blocking(move || self.ingester.stop()).await?;
        self.control_plane.shutdown().await;
        Ok(())
    }
}

/// An agent keeps no history, so any bucket will do.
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
        Binding::of_single_process(storage, &cluster.to_string(), ingester.newest_manifest(cluster), &bucket).await?;
    binding.report_to(&inputs.process.health);
    Ok((bucket.with_binding(&binding), moving))
}

/// What the compactor keeps of imported blocks.
fn retention(inputs: &StorageInputs<'_>) -> RetentionOfTenant {
    let storage = inputs.flags.storage.path.clone();
    let location = inputs.flags.block_location();
    let config = inputs.config.clone();
    let tenants = inputs.access.tenants().clone();
    Arc::new(move |tenant| {
        let config = config.borrow().clone();
        let policy = Policy::of_single_process(&config.storage, location, &storage);
        let bytes = policy.retention_bytes.map(|bytes| bytes.saturating_sub(policy.other_bytes));
        let file = tenants.current();
        Retention {
            time: policy.longest_retention(&file, tenant),
            time_min: policy.shortest_retention(&file, tenant),
            time_unmatched: policy.retention_of_tenant(&file, tenant),
            bytes,
        }
    })
}

/// Lets the tenants file enable features in the data directory. Holds no reference that would delay the stop.
fn enable_features(voter: &Arc<raft::Node>) -> tenant_access::EnableFeatures {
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
    control_plane: &raft::Node,
    time: &SettledTime,
) -> anyhow::Result<Arc<Ingester>> {
    let group = control_plane.map().borrow().groups().first().cloned().context("the cluster map has no group")?;
    let options = StartOptions {
        storage: &inputs.flags.storage.path,
        replica: single::replica(inputs.incarnation),
        entry: Arc::new(group),
        map: control_plane.map(),
        wal_sync: inputs.flags.wal.sync(),
        series_max: inputs.flags.series.series_max(),
        tenants: inputs.access.tenants().clone(),
        log_bytes_max: Some(LOG_BYTES_MAX.saturating_add(inputs.flags.remote_write.backlog_bytes())),
        progress: inputs.replay.clone(),
        time: time.clone(),
        config: inputs.config.clone(),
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

/// Lists the damaged blocks that queries have met. They fail no rule, so nothing else would show them.
fn report_damage(blocks: Arc<Blocks>, health: &health::Registry) {
    health.add_source(move || {
        blocks.damaged().into_iter().map(|(ulid, reason)| {
            let description = format!("Block {ulid} is damaged, and answers and rules lack its samples: {reason}.");
            let advice = "Restore it from a backup or delete its folder, then restart the process.";
            health::Problem::warning("NarthexBlocksDamaged", ulid.to_string(), description, advice)
        })
    });
}
