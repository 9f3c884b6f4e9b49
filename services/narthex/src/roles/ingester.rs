//! `narthex ingester`: holds the recent samples of its partitions.

mod member_slot;
mod unsynced;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use bucket::{Blocks, Bucket};
use clap::Args;
use cluster::{ClusterId, ClusterMap, Command, Hole, Member, Replica, Role};
use futures::FutureExt;
use futures::future::BoxFuture;
use grpc::{Connections, IngesterService, RefusedBatches};
use ingester::{Closer, CopyStatus, Ingester, OpenError, PullLimits, RecordLoss, ReplayProgress, ReportFilled};
use membership::{HeldMap, MapSource as _, Reporter, RoleStatus};
use model::{DurationMs, TimeRange, TimestampMs};
use proto::v1::{IngesterStatus, MemberStatus};
use remote_write_sender::Forwarder;
use replication::is_live;
use role_api::Unanswered;
use server::{Metrics, clock};
use tokio::sync::watch;
use tonic::service::Routes;
use tracing::{error, info, warn};

use crate::active_config::{ActiveConfig, Components, Source};
use crate::flags::{NodeFlags, ReloadFlags, WalSync, to_map, value_text};
use crate::node::{self, Kind, Node, RunningRole};
use crate::remote_write::{self, group_sender};
use crate::settled_time::SettledTime;
use crate::startup::{self, stopped};
use crate::storage_parts::{self, IngesterOptions, SNAPSHOT_INTERVAL};
use crate::upkeep::{BucketStatus, Upkeep, UpkeepMetrics};
use crate::{lifecycle, process_metrics};
use member_slot::{MemberSlot, entry_of};

/// If the last pull from a peer is older, `/-/ready` reports it.
const PULL_AGE_MAX: DurationMs = DurationMs::secs(10);

/// How often an unreachable bucket is tried again.
const BUCKET_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// How often a loss is reported until the control plane accepts it.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What happens after a damaged directory was moved to quarantine.
const RESTART_HINT: &str = "the node comes back as a new incarnation when it is started again";

/// The line of `/-/ready` for a member that holds everything.
const REPAIRED: &str = "repaired";

/// A cluster map must have been confirmed this long after the start, before it shows that this node was replaced. The
/// membership is older than the start.
const MAP_MARGIN: Duration = Duration::from_secs(5);

const ALL_TIME: TimeRange = TimeRange { mint: TimestampMs::MIN, maxt: TimestampMs::MAX };

/// The minimum of `--wal.retention-bytes`: a few batches of the largest size must fit.
const LOG_BYTES_MIN: u64 = 8 << 20;

/// Maximum size of the log that waits for a store of `remote_write`, or half of `--wal.retention-bytes`. The rest is
/// for members that are away.
const BACKLOG_BYTES_MAX: u64 = 4 << 30;

/// How long a stop may take to send what waits. The next ingester sends the rest.
const FLUSH_DEADLINE: Duration = Duration::from_secs(5);

#[derive(Args, Debug, Clone)]
pub(crate) struct IngesterFlags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    /// Configuration in the format of prometheus.yml: `global.external_labels`, `remote_write`,
    /// `storage.tsdb.out_of_order_time_window` and `storage.exemplars` are read.
    #[arg(long = "config.file", value_name = "FILE", default_value = "prometheus.yml")]
    pub(crate) config_file: PathBuf,
    #[command(flatten)]
    pub(crate) reload: ReloadFlags,
    /// Allow POST /-/reload and /-/quit.
    #[arg(long = "web.enable-lifecycle")]
    pub(crate) enable_lifecycle: bool,
    /// Object store of the blocks, in Thanos' form.
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    pub(crate) objstore_config_file: PathBuf,
    /// When what was written is made to survive power loss: before each acknowledgement, or every 100 ms (a killed
    /// process loses nothing either way).
    #[arg(long = "wal.sync", value_name = "WHEN", default_value = "commit")]
    pub(crate) wal_sync: WalSync,
    /// Bytes of log that are kept for members that do not answer; past it the group takes no writes.
    #[arg(long = "wal.retention-bytes", value_name = "BYTES", default_value_t = 8 << 30, value_parser = clap::value_parser!(u64).range(LOG_BYTES_MIN..))]
    pub(crate) wal_retention_bytes: u64,
    /// Stay a spare: take the place of a lost ingester of the zone, but form no new group.
    #[arg(long = "cluster.spare")]
    pub(crate) spare: bool,
}

impl IngesterFlags {
    /// Names and values for `/api/v1/status/flags`.
    pub(crate) fn as_map(&self) -> BTreeMap<String, String> {
        let mut flags = self.node.as_pairs();
        flags.push(("config.file", self.config_file.to_string_lossy().into_owned()));
        flags.push(("web.enable-lifecycle", self.enable_lifecycle.to_string()));
        flags.extend(self.reload.as_pairs());
        flags.extend([
            ("objstore.config-file", self.objstore_config_file.to_string_lossy().into_owned()),
            ("wal.sync", value_text(self.wal_sync)),
            ("wal.retention-bytes", self.wal_retention_bytes.to_string()),
            ("cluster.spare", self.spare.to_string()),
        ]);
        to_map(flags)
    }
}

pub(crate) fn run(flags: IngesterFlags) -> anyhow::Result<()> {
    let kind = Kind { role: Role::Ingester, has_disk: true, stays_member: true };
    node::run(kind, flags.node.clone(), async |node| start_role(node, &flags).await)
}

async fn start_role(node: &Node, flags: &IngesterFlags) -> anyhow::Result<RunningRole> {
    let active_config = ActiveConfig::load(Source::for_node(&flags.config_file), &node.metrics)?;
    let bucket_status = BucketStatus::default();
    let bucket = match storage_parts::open_bucket(Some(&flags.objstore_config_file), &flags.node.storage_path) {
        // An ingester accepts samples without a bucket.
        Err(e) if storage_parts::is_unreachable(&e) => bucket_status.record(Err(e)),
        opened => Some(opened?),
    };
    let time = SettledTime::open(&flags.node.storage_path)?;
    drop(tokio::spawn(time.clone().keep(node.stopped.clone())));
    let (slot, replaced) = (MemberSlot::default(), Replaced::default());
    let context = MemberContext {
        flags: flags.clone(),
        active_config: active_config.clone(),
        bucket,
        bucket_status: bucket_status.clone(),
        time: time.clone(),
        reporter: node.reporter.clone(),
        replica: node.own.replica.clone(),
        map: node.map.clone(),
        held: node.held.clone(),
        had_map: node.had_map,
        replaced: replaced.clone(),
        connections: node.connections.clone(),
        metrics: node.metrics.clone(),
        slot: slot.clone(),
        stop: node.stop.clone(),
        stopped: node.stopped.clone(),
        replay: node.replay.clone(),
    };
    // A member that restarts replays its log before the node joins the cluster.
    let is_member = entry_of(&node.map.borrow(), &node.own.replica).is_some();
    let member: BoxFuture<'static, anyhow::Result<()>> = if is_member {
        context.join_group().await?.run().boxed()
    } else {
        info!("this ingester is a member of no group yet");
        context.wait_and_run().boxed()
    };
    let stop = node.stop.clone();
    let task = tokio::spawn(async move {
        if let Err(e) = member.await {
            error!(error = format!("{e:#}"), "the ingester cannot be a member");
            stop.send_replace(true);
        }
    });
    active_config.start(Components::default()).await?;
    drop(tokio::spawn(active_config.clone().reload_on_sighup(node.stopped.clone())));
    drop(tokio::spawn(active_config.clone().reload_on_change(flags.reload.interval(), node.stopped.clone())));
    let (mut services, refused) = (Routes::builder(), RefusedBatches::default());
    process_metrics::register_refused(&node.metrics, refused.clone());
    let (own, map) = (node.own.clone(), Some(node.map.clone()));
    services.add_service(IngesterService::server(own, Arc::new(slot.clone()), map, refused));
    let (map, replica, log_bytes_max) = (node.map.clone(), node.own.replica.clone(), flags.wal_retention_bytes);
    let (slot_for_notes, slot_to_stop, storage) = (slot.clone(), slot.clone(), flags.node.storage_path.clone());
    let (slot_to_report, stays_spare, replaced_to_leave) = (slot.clone(), flags.spare, replaced.clone());
    Ok(RunningRole {
        router: lifecycle::routes(flags.as_map(), active_config, node.stop.clone(), flags.enable_lifecycle),
        services,
        not_ready_reasons: Arc::new(move || match slot.ingester() {
            Some(ingester) => not_ready_reasons(ingester, log_bytes_max),
            None => lost_directory(&map.borrow(), &replica).into_iter().collect(),
        }),
        notes: Arc::new(move || {
            notes(&slot_for_notes).into_iter().chain(bucket_status.message()).chain(time.message()).collect()
        }),
        status: Arc::new(move || {
            let member = slot_to_report.ingester().map(|ingester| member_status(ingester, &notes(&slot_to_report)));
            RoleStatus { ingester: Some(IngesterStatus { stays_spare, member }), ..RoleStatus::default() }
        }),
        leaves: Arc::new(move || replaced_to_leave.get()),
        stop: Box::pin(async move {
            task.await?;
            if let Some(ingester) = slot_to_stop.ingester().cloned() {
                let stopped = ingester.clone();
                tokio::task::spawn_blocking(move || stopped.stop()).await?;
                if ingester.lost_end().borrow().is_some() {
                    return storage_parts::quarantine(&storage);
                }
                if ingester.status().log_failure.is_none() {
                    unsynced::unmark(&storage)?;
                }
            }
            if replaced.get() { storage_parts::retire(&storage) } else { Ok(()) }
        }),
        ..RunningRole::idle()
    })
}

/// A line for `/-/ready` if this node is a member of a group, but with an earlier data directory.
fn lost_directory(map: &ClusterMap, replica: &Replica) -> Option<String> {
    let is_earlier = |member: &Member| member.replica.node == replica.node && member.replica != *replica;
    let group = map.groups_in_use().find(|group| group.newest().members.iter().any(is_earlier))?;
    Some(format!(
        "group {} counts on the directory that this ingester had before; this one holds nothing of it",
        group.id()
    ))
}

/// After a restart, a member is not ready until it has pulled from each peer that answers.
fn not_ready_reasons(ingester: &Ingester, log_bytes_max: u64) -> Vec<String> {
    let (mut reasons, status) = (Vec::new(), ingester.status());
    if let Some(error) = status.log_failure {
        reasons.push(format!("the log takes no samples: {error}"));
    }
    if status.log_bytes > log_bytes_max {
        let log_bytes = status.log_bytes;
        reasons.push(format!(
            "the log takes no samples: it holds {log_bytes} bytes for members that are away, more than \
             --wal.retention-bytes={log_bytes_max}"
        ));
    }
    for (peer, status) in status.peers {
        if status.pulled.is_none() && status.failure.is_none() {
            reasons.push(format!("nothing was pulled from {} yet", peer.node));
        }
    }
    reasons
}

/// The line `repaired` if all members are filled and this one has the whole log of each peer; otherwise what is
/// missing.
fn notes(slot: &MemberSlot) -> Vec<String> {
    let Some(ingester) = slot.ingester() else { return vec!["this ingester is a member of no group".to_owned()] };
    let now = ingester.now();
    let mut notes = Vec::from_iter(slot.unrecorded_loss(ALL_TIME));
    let (entry, status) = (ingester.entry(), ingester.status());
    if !entry.newest().all_filled() {
        notes.push(format!("group {}: a member is not filled yet", entry.id()));
    }
    if let Some(copying) = &status.copying {
        let (node, percent) = (&copying.from.node, percent(copying));
        notes.push(format!("group {}: copying the samples of {node}: {percent} %", entry.id()));
    }
    notes.extend(status.fill_error.map(|error| format!("group {}: {error}", entry.id())));
    for (peer, status) in status.peers {
        let node = &peer.node;
        if let Some(failure) = &status.failure {
            notes.push(format!("group {}: pulling from {node}: {failure}", entry.id()));
        } else if status.pulled.is_none_or(|at| now - at > PULL_AGE_MAX) {
            notes.push(format!("group {}: nothing was pulled from {node} lately", entry.id()));
        } else if let Some(behind) = status.behind.filter(|behind| *behind > 0) {
            notes.push(format!("group {}: {behind} positions of {node} are not held here yet", entry.id()));
        }
    }
    if notes.is_empty() {
        notes.push(REPAIRED.to_owned());
    }
    notes
}

fn percent(copying: &CopyStatus) -> u32 {
    100 * copying.done / copying.all.max(1)
}

/// What a member reports with its heartbeats. `notes` are its lines for `/-/ready`.
fn member_status(ingester: &Ingester, notes: &[String]) -> MemberStatus {
    let status = ingester.status();
    let repaired = notes == [REPAIRED];
    let open = ingester.open_time(ingester.now());
    let problem = status.log_failure.or(status.fill_error).or_else(|| notes.first().filter(|_| !repaired).cloned());
    let closed = ingester.closed_ranges();
    MemberStatus {
        group: ingester.entry().id().0,
        repaired,
        behind: status.peers.values().filter_map(|peer| peer.behind).max().unwrap_or(0),
        copies_from: status.copying.as_ref().map(|copying| copying.from.node.to_string()).unwrap_or_default(),
        copied_percent: status.copying.as_ref().map_or(0, percent),
        problem: problem.unwrap_or_default(),
        closed_before_ms: closed.map_or(0, |closed| closed.before.0),
        empty: closed.is_some_and(|closed| closed.is_empty),
        open_mint: open.mint.0,
        open_maxt: open.maxt.0,
    }
}

/// Whether another ingester has replaced this one. Then its files are put aside when it has stopped.
#[derive(Clone, Default)]
struct Replaced(Arc<AtomicBool>);

impl Replaced {
    fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Ends the node. Started again, it is a spare.
    fn set(&self, stop: &watch::Sender<bool>) {
        info!("another ingester has replaced this one, which ends; started again, it is a spare");
        self.0.store(true, Ordering::Release);
        stop.send_replace(true);
    }
}

/// What an ingester needs to join its group and to work as a member.
struct MemberContext {
    flags: IngesterFlags,
    active_config: Arc<ActiveConfig>,
    /// `None` while it is unreachable.
    bucket: Option<Bucket>,
    bucket_status: BucketStatus,
    time: SettledTime,
    reporter: Reporter,
    replica: Replica,
    map: watch::Receiver<Arc<ClusterMap>>,
    held: Arc<HeldMap>,
    had_map: bool,
    replaced: Replaced,
    connections: Arc<Connections>,
    metrics: Metrics,
    slot: MemberSlot,
    stop: watch::Sender<bool>,
    stopped: watch::Receiver<bool>,
    replay: ReplayProgress,
}

/// The background tasks of a member.
struct MemberTasks {
    ingester: Arc<Ingester>,
    forwarder: Arc<Forwarder>,
    cluster: ClusterId,
    /// The time of acknowledged samples that were lost.
    lost: Option<TimeRange>,
    context: MemberContext,
}

impl MemberContext {
    /// Waits until the cluster map names this ingester as a member, and runs it as one.
    async fn wait_and_run(mut self) -> anyhow::Result<()> {
        let (mut map, mut stop) = (self.map.clone(), self.stopped.clone());
        let replica = self.replica.clone();
        tokio::select! {
            // Cancel-safe because all of them only wait.
            named = map.wait_for(|map| entry_of(map, &replica).is_some()) => { named.context("the map is followed no more")?; }
            () = self.until_replaced() => {
                self.replaced.set(&self.stop);
                return Ok(());
            }
            () = stopped(&mut stop) => return Ok(()),
        }
        self.map = map;
        self.join_group().await?.run().await
    }

    /// Resolves if the directory belongs to a former member: it has a log, and the current map does not name it.
    /// Without an earlier map, this may be another cluster than the one that the log belongs to.
    async fn until_replaced(&self) {
        let log = self.flags.node.storage_path.join("log");
        let has_log = std::fs::read_dir(log).is_ok_and(|mut files| files.next().is_some());
        let started = tokio::time::Instant::now();
        if !has_log || !self.had_map {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let is_current = self.held.age().is_some_and(|age| age + MAP_MARGIN < started.elapsed());
            if is_current && entry_of(&self.held.map().borrow(), &self.replica).is_none() {
                return;
            }
        }
    }

    /// Opens the data directory as the member that the cluster map names, and fills the slot.
    async fn join_group(self) -> anyhow::Result<MemberTasks> {
        let map = self.map.borrow().clone();
        let entry = entry_of(&map, &self.replica).context("the map does not name this ingester")?;
        let storage = &self.flags.node.storage_path;
        let (group, cluster) = (entry.id(), map.cluster().context("the cluster map has no cluster id")?);
        // Without peers, nothing can replace lost samples: the member continues with what it has.
        let has_peers = entry.newest().members.len() > 1;
        let boot_id = unsynced::boot_id()?;
        if has_peers && unsynced::may_be_lost(storage, &boot_id)? {
            storage_parts::quarantine(storage)?;
            bail!("the machine went down before the log was synced; {RESTART_HINT}");
        }
        if has_peers && self.flags.wal_sync == WalSync::Interval {
            warn!(
                "with --wal.sync=interval a member gives its directory up after a power loss, and a group that loses power at once all of them"
            );
            unsynced::mark(storage, &boot_id)?;
        }
        let options = IngesterOptions {
            storage,
            replica: self.replica.clone(),
            entry,
            partition_count: map.partition_count(),
            wal_sync: self.flags.wal_sync,
            log_bytes_max: Some(self.flags.wal_retention_bytes),
            progress: self.replay.clone(),
            time: self.time.clone(),
        };
        let ingester = match storage_parts::open_ingester(options, &self.active_config).await {
            Err(e) if matches!(e.downcast_ref::<OpenError>(), Some(OpenError::Damaged(_))) => {
                storage_parts::quarantine(storage)?;
                bail!("{e:#}; {RESTART_HINT}");
            }
            // A node is in one group at a time. So this directory is that of a former member of the other group.
            Err(e) if matches!(e.downcast_ref::<OpenError>(), Some(OpenError::OtherGroup { .. })) => {
                storage_parts::retire(storage)?;
                bail!("{e:#}; {RESTART_HINT}");
            }
            opened => opened?,
        };
        if self.flags.wal_sync == WalSync::Commit {
            // Opening has synced the log, even if an earlier process with `interval` was killed. Its mark would be
            // wrong after the next reboot.
            unsynced::unmark(storage)?;
        }
        ingester.follow_owners(map);
        let backlog_bytes_max = BACKLOG_BYTES_MAX.min(self.flags.wal_retention_bytes / 2);
        let options = remote_write_sender::Options { flush_deadline: FLUSH_DEADLINE, backlog_bytes_max };
        let forwarder = remote_write::open(&ingester, storage, options, &self.metrics).await?;
        process_metrics::register_ingester(&self.metrics, &ingester);
        self.connections.set_own_member(self.replica.clone(), ingester.clone());
        // Only a group with one member opens a log with lost records; other members go to quarantine above.
        let lost = (!ingester.recovery().lost.is_empty()).then(|| ingester.unclosed_range(clock::now()));
        self.slot.fill(ingester.clone(), lost);
        info!(%group, "this ingester is a member");
        Ok(MemberTasks { ingester, forwarder, cluster, lost, context: self })
    }
}

impl MemberTasks {
    async fn run(self) -> anyhow::Result<()> {
        let (ingester, map) = (self.ingester.clone(), self.context.map.clone());
        let (connections, stopped) = (self.context.connections.clone(), self.context.stopped.clone());
        let connections_to_copy = connections.clone();
        let mut tasks = vec![
            tokio::spawn(ingester.clone().snapshot_loop(SNAPSHOT_INTERVAL, stopped.clone())),
            tokio::spawn(ingester.clone().pull_loop(connections, PullLimits::default(), stopped.clone())),
            tokio::spawn(ingester.clone().fill_loop(connections_to_copy, self.report_filled(), stopped.clone())),
            tokio::spawn(follow_map(
                ingester.clone(),
                map,
                self.context.replaced.clone(),
                self.context.stop.clone(),
                stopped.clone(),
            )),
            tokio::spawn(watch_for_damage(ingester, self.context.stop.clone(), stopped)),
        ];
        if let Some(lost) = self.lost {
            tasks.push(tokio::spawn(self.report_loss(lost)));
        }
        tasks.push(tokio::spawn(group_sender::run(
            self.forwarder.clone(),
            self.ingester.clone(),
            self.context.active_config.clone(),
            self.context.map.clone(),
            self.context.stopped.clone(),
        )));
        tasks.push(tokio::spawn(self.close_ranges()));
        for task in tasks {
            task.await?;
        }
        Ok(())
    }

    /// Reports that this new member holds everything that was acknowledged before a generation.
    fn report_filled(&self) -> ReportFilled {
        let (reporter, group) = (self.context.reporter.clone(), self.ingester.entry().id());
        let replica = self.context.replica.clone();
        Arc::new(move |seen| {
            let reporter = reporter.clone();
            let filled = Command::ReportFilled { group, seen, replica: replica.clone() };
            async move { reporter.report(&filled).await.map_err(|e| Unanswered(storage::chain(&e))) }.boxed()
        })
    }

    /// Records a loss in the cluster map.
    fn record_loss(&self) -> RecordLoss {
        let (reporter, group) = (self.context.reporter.clone(), self.ingester.entry().id());
        Arc::new(move |range| {
            let reporter = reporter.clone();
            let hole = Command::RecordHole(Hole { group, range });
            async move { reporter.report(&hole).await.map_err(|e| Unanswered(storage::chain(&e))) }.boxed()
        })
    }

    /// Reports a loss until the cluster map has it. Then the ingester answers queries for that time again.
    fn report_loss(&self, lost: TimeRange) -> impl Future<Output = ()> + use<> {
        let (record, slot, ingester) = (self.record_loss(), self.context.slot.clone(), self.ingester.clone());
        let group = ingester.entry().id();
        let (mut map, mut stop) = (self.context.map.clone(), self.context.stopped.clone());
        let recorded = async move {
            let mut is_logged = false;
            while let Err(error) = record(lost).await {
                if !std::mem::replace(&mut is_logged, true) {
                    warn!(%error, "the control plane does not know yet that samples were lost");
                }
                tokio::time::sleep(REPORT_INTERVAL).await;
            }
            let covers = |hole: &TimeRange| hole.mint <= lost.mint && lost.maxt <= hole.maxt;
            if map.wait_for(|map| map.holes().of(group).iter().any(covers)).await.is_ok() {
                slot.on_loss_recorded();
                storage_parts::snapshot_after_loss(&ingester).await;
            }
        };
        async move {
            tokio::select! {
                // Cancel-safe because a loss can be reported again.
                () = recorded => {}
                () = stopped(&mut stop) => {}
            }
        }
    }

    /// Closes ranges into the bucket, once it is reachable.
    async fn close_ranges(self) {
        let record_loss = self.record_loss();
        let MemberTasks { ingester, cluster, context, .. } = self;
        let MemberContext {
            flags, active_config, mut bucket, bucket_status, connections, metrics, mut stopped, ..
        } = context;
        let storage = &flags.node.storage_path;
        let bucket = loop {
            if let Some(bucket) = bucket {
                break bucket;
            }
            tokio::select! {
                // Cancel-safe because both only wait.
                () = tokio::time::sleep(BUCKET_RETRY_INTERVAL) => {}
                () = startup::stopped(&mut stopped) => return,
            }
            bucket = bucket_status.record(storage_parts::open_bucket(Some(&flags.objstore_config_file), storage));
        };
        let blocks = Arc::new(Blocks::new(bucket));
        let closer = Closer::new(ingester, connections, blocks.clone(), storage.join("cut"), cluster, record_loss);
        let metrics = UpkeepMetrics::new(&metrics, &blocks, &active_config);
        Upkeep { closer, active_config, blocks, compact: None, bucket_status, metrics }.run(stopped).await;
    }
}

/// Stops the node if a peer shows that this log has lost its end. The directory goes to quarantine when the node has
/// stopped.
async fn watch_for_damage(ingester: Arc<Ingester>, stop: watch::Sender<bool>, mut is_stopped: watch::Receiver<bool>) {
    let mut lost_end = ingester.lost_end();
    tokio::select! {
        // Cancel-safe because both only wait.
        damage = lost_end.wait_for(Option::is_some) => if let Ok(Some(damage)) = damage.as_deref() {
            error!(%damage, "the directory is damaged; {RESTART_HINT}");
            stop.send_replace(true);
        },
        () = stopped(&mut is_stopped) => {}
    }
}

/// Passes newer entries of the ingester's group to it. Ends the node when the group does not need it any more.
async fn follow_map(
    ingester: Arc<Ingester>,
    mut map: watch::Receiver<Arc<ClusterMap>>,
    replaced: Replaced,
    end_node: watch::Sender<bool>,
    mut stop: watch::Receiver<bool>,
) {
    let group = ingester.entry().id();
    loop {
        let held = map.borrow_and_update().clone();
        ingester.follow_owners(held.clone());
        if let Some(entry) = held.group(group) {
            ingester.adopt(&Arc::new(entry.clone()));
            if !is_live(&ingester.entry(), ingester.replica()) {
                replaced.set(&end_node);
                return;
            }
        }
        tokio::select! {
            // Cancel-safe because both only wait.
            changed = map.changed() => if changed.is_err() { return },
            () = stopped(&mut stop) => return,
        }
    }
}
