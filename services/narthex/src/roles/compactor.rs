//! `narthex compactor`: merges the blocks of a cluster, and deletes old ones.

use std::sync::Arc;

use active_config::ActiveConfig;
use bucket::Blocks;
use clap::{Arg, Args};
use cluster::{ClusterCommand, ClusterId, ClusterMap, Role};
use compactor::{
    BackupSource, BlockLocation, Compactor, CompactorControlPlane, CompactorPolicy, CompactorProgress, Config,
    ForgetDeletions, Metrics, OwnRetention, RetentionAgreement, StateKeeper, task_owner, wait_for_cluster,
    wake_on_changes,
};
use config::ByteSize;
use deletions::Deletions;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use model::{DurationMs, TimestampMs};
use process::task;
use prometheus_import::{CompactorRetention, MovedIn, RetentionOfTenant};
use proto::v1::CompactorStatus;
use tenants::Tenants;
use tokio::sync::{Notify, watch};
use tracing::info;

use super::wiring::{tenancy, watch_bucket};
use crate::flags::{
    BackupApiFlags, BucketFlags, FlagValues, FormatFlags, MemoryFlags, NodeFlags, RetentionFlags, UploadFlags,
    UploadInputs, byte_size, model_duration, required_bucket,
};
use crate::node::{self, ClusterLink, LocalStorage, NodeMode, RunningNode, Setup};

/// How long all queriers take to learn of a block that a store has listed, even if that store then fails.
const BLOCKS_SPREAD_WITHIN: std::time::Duration = membership::NEWS_SPREAD_WITHIN;
const _: () = assert!(storage::BLOCK_LIST_SHARED_FOR.as_millis() <= BLOCKS_SPREAD_WITHIN.as_millis());

#[derive(Args, Debug, Clone)]
#[command(mut_arg("objstore_config_file", required_bucket))]
#[command(mut_arg("time", kept_for_ever))]
#[command(mut_arg("size", |flag| flag.help("Maximum size of the cluster's blocks; 0 is no limit")))]
pub(crate) struct CompactorFlags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    #[command(flatten)]
    pub(crate) bucket: BucketFlags,
    #[command(flatten)]
    pub(crate) memory: MemoryFlags,
    #[command(flatten)]
    pub(crate) retention: RetentionFlags,
    #[command(flatten)]
    pub(crate) upload: UploadFlags,
    #[command(flatten)]
    pub(crate) backup: BackupApiFlags,
    #[command(flatten)]
    pub(crate) formats: FormatFlags,
    #[command(flatten)]
    pub(crate) merges: MergeFlags,
    /// Let `narthex tool removals --now` skip the delay of announced removals.
    #[arg(long = "web.enable-admin-api")]
    pub(crate) enable_admin_api: bool,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct MergeFlags {
    /// Time from marking a block for deletion to deleting it.
    #[arg(long = "compactor.delete-delay", value_name = "DURATION", default_value = "2h", value_parser = model_duration)]
    pub(crate) delete_delay: DurationMs,
    /// Blocks of different groups are compacted into one if their time window has at most this size.
    #[arg(long = "compactor.small-window-size", value_name = "SIZE", default_value = "1GiB", value_parser = byte_size)]
    pub(crate) small_window: ByteSize,
    /// Keep deletions active after their samples are removed from the blocks. That happens anyway while queries read
    /// endpoints or foreign buckets.
    #[arg(long = "compactor.keep-deletions")]
    pub(crate) keep_deletions: bool,
}

/// Makes the retention flag default to forever. Removes Prometheus' old name of the flag, which has no effect in a
/// cluster.
fn kept_for_ever(flag: Arg) -> Arg {
    flag.default_value("0s").alias(None).help("Block retention of the cluster: 0s for forever, or at least 2d")
}

impl CompactorFlags {
    fn cluster_policy(&self, time: DurationMs) -> anyhow::Result<CompactorPolicy> {
        Ok(CompactorPolicy::for_cluster(time, self.retention.size, self.merges.delete_delay, self.merges.small_window)?)
    }

    fn apply_to(&self, policy: CompactorPolicy) -> CompactorPolicy {
        let removal_delay = self.retention.removal_delay;
        CompactorPolicy {
            removal_delay,
            keeps_deletions: self.merges.keep_deletions,
            format: self.formats.format,
            ..policy
        }
    }
}

type PolicySource = Arc<dyn Fn() -> CompactorPolicy + Send + Sync>;

/// What the compactor of a single process and that of a cluster get in different ways.
struct Inputs {
    blocks: Arc<Blocks>,
    /// The base policy, without what flags and features add.
    policy: PolicySource,
    /// Resolves when the compactor may begin. `None` if the node stops.
    cluster: BoxFuture<'static, Option<ClusterId>>,
    is_own_task: Arc<dyn Fn(u64) -> bool + Send + Sync>,
    /// The time before which the bucket has all samples.
    complete_before: Box<dyn Fn() -> Option<TimestampMs> + Send + Sync>,
    /// Starts a round.
    wake: Arc<Notify>,
    progress: CompactorProgress,
}

pub(crate) fn run(flags: &CompactorFlags, values: FlagValues) -> anyhow::Result<()> {
    let setup = Setup::for_role(Role::Compactor, &flags.node, values, flags.memory.open(limits::MemoryRole::Compactor));
    node::run(setup, async |node| add(node, flags))
}

/// A node with all roles also reads the retention of its configuration, which wins.
fn own_retention(node: &mut RunningNode, flags: &CompactorFlags) -> Box<dyn Fn() -> OwnRetention + Send + Sync> {
    if !node.has_all_roles() {
        let own = OwnRetention { time: flags.retention.time(&flags.bucket), size: flags.retention.size };
        return Box::new(move || own);
    }
    node.reload(|reloaders| {
        reloaders
            .with_check("retention", |config| Ok(CompactorPolicy::check_cluster_retention(config.storage.retention())?))
    });
    let active_config = node.config();
    Box::new(move || {
        let storage = &active_config.config().storage;
        let time = storage.retention().unwrap_or(DurationMs::ZERO);
        OwnRetention { time, size: storage.retention_size.unwrap_or_default() }
    })
}

pub(super) fn add(node: &mut RunningNode, flags: &CompactorFlags) -> anyhow::Result<()> {
    let inputs = match node.mode.clone() {
        NodeMode::Single(local) => local_inputs(node, local),
        NodeMode::Cluster(member) => cluster_inputs(node, flags, &member)?,
    };
    let Inputs { blocks, policy, cluster, is_own_task, complete_before, wake, progress } = inputs;
    let policy = whole_policy(flags, policy, node.map.clone(), node.has(Role::Querier).then(|| node.config()));
    let tenants = node.access.tenants().clone();
    let retention = retention(policy.clone(), tenants.clone());
    let in_cluster = |wait| node.mode.member().map_or(std::time::Duration::ZERO, |_| wait);
    let uploads = flags.upload.routes(UploadInputs {
        storage: &node.flags.storage,
        blocks: blocks.clone(),
        map: node.map.clone(),
        tenants: tenants.clone(),
        retention: retention.clone(),
        spreads_within: in_cluster(BLOCKS_SPREAD_WITHIN),
        stopped: node.stopped.clone(),
        process: &node.process,
    })?;
    let backup_source = BackupSource {
        blocks: blocks.clone(),
        map: node.map.clone(),
        control_plane: Box::new(node.mode.clone()),
        complete_before,
        wall_clock: node.process.clock.clone(),
        spreads_within: in_cluster(2 * node.process.timers.upkeep + BLOCKS_SPREAD_WITHIN),
    };
    let backups = flags.backup.routes(backup_source, tenants.clone(), retention.clone(), &node.process);
    let mut routes = uploads.merge(backups).merge(progress.routes());
    match node.mode.clone() {
        NodeMode::Single(local) => {
            let moved_in = MovedIn::new(local.folder.clone(), blocks.clone(), local.cluster, node.map.clone());
            let importing = moved_in.run(retention, node.stopped.clone());
            let stopped = node.stopped.clone();
            node.parts.start_when_configured(move || vec![task::spawn_loop("imports", &stopped, importing)]);
        }
        NodeMode::Cluster(_) => {
            let removals = progress.removal_routes(flags.enable_admin_api);
            routes = routes.merge(removals);
            let progress = progress.clone();
            let policy = policy.clone();
            node.parts.status.push(Box::new(move |status| {
                let retention = Some(policy().reported_retention());
                status.compactor = Some(CompactorStatus { retention, ..progress.status() });
                status.wanted = progress.wanted_features();
            }));
        }
    }
    super::one_address::serve(node, routes);

    let metrics = Metrics::default();
    node.process.metrics.register(|registry| metrics.register(registry));
    progress.report_to(&node.process.health);
    let config = Config {
        blocks,
        scratch: node.flags.storage.path.join("merging"),
        noted_deletions: node.mode.local().map(|local| local.folder.join("cut/expired")),
        // The cluster id is set when the compactor begins.
        cluster: String::new(),
        holder: node.incarnation.to_string(),
        clock: node.settled_time()?.clock(),
        wall_clock: node.process.clock.clone(),
        tenants,
        policy,
        deletions: Deletions::new(node.map.clone()),
        forget_deletions: forget_deletions(node.mode.clone()),
        is_own_task,
        interval: node.process.timers.compaction,
        wake,
        metrics,
        progress,
    };
    let mode = node.mode.clone();
    let health = node.process.health.clone();
    let stopped = node.stopped.clone();
    let compact = async move {
        let Some(cluster) = cluster.await else { return };
        let config = Config { cluster: cluster.to_string(), ..config };
        let keeper = state_keeper(&config, mode).inspect(|keeper| keeper.report_to(&health));
        let keeping = keeper.map(|keeper| keeper.run(config.wake.clone(), stopped.clone()));
        let keeping = keeping.map(|keeping| task::spawn_loop("state in the bucket", &stopped, keeping));
        let compacting = task::spawn_loop("compactor", &stopped, Compactor::new(config).run(stopped.clone()));
        drop(tokio::join!(compacting, OptionFuture::from(keeping)));
    };
    let stopped = node.stopped.clone();
    node.parts.start_when_configured(move || vec![task::spawn_loop("start of the compactor", &stopped, compact)]);
    Ok(())
}

fn local_inputs(node: &RunningNode, local: Arc<LocalStorage>) -> Inputs {
    let config = node.config();
    let location = local.location;
    let folder = local.folder.clone();
    let blocks = local.blocks.clone();
    let ingester = Arc::downgrade(&local.ingester);
    Inputs {
        blocks: local.blocks.clone(),
        policy: Arc::new(move || {
            let policy = CompactorPolicy::for_single_process(&config.config().storage, location, &folder);
            if ingester.upgrade().is_some_and(|ingester| ingester.is_wal_out_of_space()) {
                // A network share is another file system, and may hang.
                let bucket = blocks.bucket();
                return policy.with_wal_out_of_space(&folder, bucket.folder().filter(|_| bucket.maps_blocks()));
            }
            policy
        }),
        cluster: futures::future::ready(Some(local.cluster)).boxed(),
        is_own_task: Arc::new(|_| true),
        wake: local.compact.clone(),
        progress: local.compaction.clone(),
        complete_before: Box::new(move || local.complete_before()),
    }
}

fn cluster_inputs(node: &mut RunningNode, flags: &CompactorFlags, member: &ClusterLink) -> anyhow::Result<Inputs> {
    let wanted = own_retention(node, flags);
    let of_flags = flags.cluster_policy(wanted().time)?;
    let bucket = flags.bucket.open_to_write(&node.flags.storage, &node.process)?;
    let bucket = bucket.with_binding(&node.binding()?);
    let bucket = bucket.with_tenancy(tenancy(node.access.tenants().clone(), node.map.clone()));
    watch_bucket(&bucket, "blocks are neither merged nor deleted", &node.process);
    let name = member.own.replica.node.clone();
    let agreement =
        RetentionAgreement::new(name.clone(), wanted, node.map.clone(), bucket.clone(), &node.process.health);
    let wake = Arc::new(Notify::new());
    let begin = {
        let agreement = agreement.clone();
        let map = node.map.clone();
        let name = name.clone();
        let wake = wake.clone();
        let interval = node.process.timers.compaction;
        async move {
            let cluster = wait_for_cluster(map.clone(), &name).await?;
            agreement.start().await;
            info!(%cluster, "looking after the blocks of this cluster");
            task::spawn("duties of the compactor", wake_on_changes(map, wake.clone()));
            task::spawn("agreement on the retention", agreement.run(interval, wake));
            Some(cluster)
        }
    };
    let mut stopped = node.stopped.clone();
    let cluster = async move {
        tokio::select! {
            // Cancel-safe because a record is written as a whole.
            cluster = begin => cluster,
            () = process::stopped(&mut stopped) => None,
        }
    };
    let map = node.map.clone();
    let replication = member.replication.clone();
    Ok(Inputs {
        blocks: Arc::new(Blocks::new(bucket)),
        policy: Arc::new(move || agreement.apply_to(of_flags)),
        cluster: cluster.boxed(),
        is_own_task: Arc::new(move |hash| task_owner(&map.borrow(), hash).as_ref() == Some(&name)),
        complete_before: Box::new(move || {
            let before = replication.get()?.borrow().as_ref()?.in_blocks_before_ms;
            (before > 0).then_some(TimestampMs(before))
        }),
        wake,
        progress: CompactorProgress::default(),
    })
}

/// `config` is set on a node that also serves queries.
fn whole_policy(
    flags: &CompactorFlags,
    of_mode: PolicySource,
    map: watch::Receiver<Arc<ClusterMap>>,
    config: Option<Arc<ActiveConfig>>,
) -> PolicySource {
    let flags = flags.clone();
    Arc::new(move || {
        let mut policy = flags.apply_to(of_mode());
        // Other systems keep their samples, so only the deletion hides them.
        policy.keeps_deletions |= config.as_ref().is_some_and(|config| !config.config().remote_read.is_empty());
        policy.with_features(&map.borrow())
    })
}

/// What the compactor keeps of imported blocks.
fn retention(policy: PolicySource, tenants: Tenants) -> RetentionOfTenant {
    Arc::new(move |tenant| {
        let policy = policy();
        let file = tenants.current();
        CompactorRetention {
            time: policy.longest_retention(&file, tenant),
            time_min: policy.shortest_retention(&file, tenant),
            time_unmatched: policy.retention_of_tenant(&file, tenant),
            bytes: policy.retention_bytes.map(|bytes| bytes.saturating_sub(policy.other_bytes)),
        }
    })
}

/// The leader of a cluster knows which ingesters still hold deleted samples. A single process has to check that itself.
fn forget_deletions(mode: NodeMode) -> ForgetDeletions {
    Arc::new(move |mut ids| {
        if let NodeMode::Single(local) = &mode {
            ids = local.other_copies().forgettable(&mode.map().borrow(), &ids);
        }
        let mode = mode.clone();
        async move {
            if ids.is_empty() {
                return Ok(());
            }
            mode.propose(ClusterCommand::ForgetDeletions { ids }).await.map_err(|e| storage::chain(&*e))
        }
        .boxed()
    })
}

/// Creates the task that writes the cluster's state to the bucket. `None` for an agent.
fn state_keeper(config: &Config, mode: NodeMode) -> Option<StateKeeper> {
    let Config { blocks, cluster, wall_clock, .. } = config;
    let keeper =
        StateKeeper::new(blocks.clone(), cluster.clone(), mode.map(), Box::new(mode.clone()), wall_clock.clone());
    let NodeMode::Single(local) = mode else { return Some(keeper) };
    let keeper = keeper.notifying(local.state_written.clone());
    let keeper = if local.location == BlockLocation::Disk { keeper.in_default_bucket() } else { keeper };
    (!local.is_agent).then_some(keeper)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::command_line::{Command, CommandLine, accepted};

    fn policy(flag: &str) -> anyhow::Result<CompactorPolicy> {
        let base = ["narthex", "compactor", "--cluster.control-plane=a:1", "--cluster.node-id=c", "--cluster.zone=z"];
        let line = base.into_iter().chain(["--objstore.config-file=b.yml", flag]);
        let Command::Compactor(flags) = CommandLine::try_parse_from(line)?.command else { panic!("a compactor") };
        Ok(flags.apply_to(flags.cluster_policy(flags.retention.time(&flags.bucket))?))
    }

    #[test]
    fn deletions_are_kept_only_with_the_flag() {
        assert!(policy("--compactor.keep-deletions").unwrap().keeps_deletions);
        assert!(!policy("--log.level=info").unwrap().keeps_deletions);
    }

    #[tokio::test]
    async fn an_equal_node_keeps_deletions_while_it_reads_another_system() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("prometheus.yml");
        for (config, flag, keeps) in [
            ("global: {}", "--log.level=info", false),
            ("remote_read: [{url: 'http://127.0.0.1:1/'}]", "--log.level=info", true),
            ("global: {}", "--endpoint=127.0.0.1:1", true),
            ("global: {}", "--objstore.foreign-config-file=foreign.yml", true),
        ] {
            std::fs::write(&file, config).unwrap();
            let config = format!("--config.file={}", file.display());
            let line = ["narthex", "all", "--cluster.control-plane=a:1", "--objstore.config-file=b.yml", &config, flag];
            let Command::All(all) = accepted::parse(line.map(Into::into).into()).unwrap().0.command else {
                panic!("`all`")
            };
            let flags = crate::roles::all::compactor_flags(&all).unwrap();
            let of_cluster = flags.cluster_policy(DurationMs::ZERO).unwrap();
            let config = ActiveConfig::load(all.config_source(), Default::default(), &Default::default()).unwrap();
            let map = watch::channel(Arc::default()).1;
            let policy = whole_policy(&flags, Arc::new(move || of_cluster), map, Some(config));
            assert_eq!(policy().keeps_deletions, keeps, "{flag}");
        }
    }

    #[test]
    fn blocks_keep_their_format_unless_the_flag_names_one() {
        assert_eq!(policy("--log.level=info").unwrap().format, None);
        assert_eq!(policy("--compactor.format=parquet").unwrap().format, Some(compactor::Format::Parquet));
        assert!(policy("--compactor.format=csv").is_err());
    }

    #[test]
    fn a_cluster_keeps_its_history_unless_a_flag_says_otherwise() {
        let kept = policy("--log.level=info").unwrap();
        assert_eq!((kept.retention, kept.retention_bytes), (None, None));
        assert_eq!(policy("--storage.tsdb.retention.time=30d").unwrap().retention, Some(DurationMs::hours(720)));
        assert_eq!(policy("--storage.tsdb.retention.size=2GB").unwrap().retention_bytes, Some(2 << 30));
        let rejected = policy("--storage.tsdb.retention.time=1d").unwrap_err().to_string();
        assert!(rejected.contains("retention.time=1d is less than 2d"), "{rejected}");
        assert!(policy("--storage.tsdb.retention.size=much").is_err());
    }
}
