//! `narthex compactor`: merges the blocks of a cluster, and deletes old ones.

use std::sync::Arc;

use bucket::{Blocks, StateVersions, Writers};
use clap::{Arg, Args};
use cluster::{Command, NewRuleGroup, Role};
use compactor::{
    BackupSource, Compactor, Config, ControlPlane, ControlPlaneError, Metrics, OwnRetention, Policy, Progress,
    RetentionAgreement, StateKeeper, task_owner, wait_for_cluster, wake_on_changes,
};
use config::ByteSize;
use deletions::Deletions;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use membership::Reporter;
use model::{DurationMs, TimestampMs};
use prometheus_import::Retention;
use proto::v1::CompactorStatus;
use tokio::sync::Notify;
use tracing::info;

use super::wiring::tenancy;
use crate::flags::{
    BackupApiFlags, BucketFlags, FlagValues, FormatFlags, MemoryFlags, NodeFlags, RetentionFlags, UploadFlags,
    UploadInputs, byte_size, model_duration, required_bucket,
};
use crate::node::{self, Node, Setup};

#[derive(Args, Debug, Clone)]
#[command(mut_arg("objstore_config_file", required_bucket))]
#[command(mut_arg("time", kept_for_ever))]
#[command(mut_arg("size", |flag| flag.help("Most bytes of the cluster's blocks; 0 is no limit")))]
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
    merges: MergeFlags,
    /// Let `narthex tool removals --now` end the wait of announced removals.
    #[arg(long = "web.enable-admin-api")]
    pub(crate) enable_admin_api: bool,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct MergeFlags {
    /// Time from marking a block for deletion to deleting it.
    #[arg(long = "compactor.delete-delay", value_name = "DURATION", default_value = "2h", value_parser = model_duration)]
    pub(crate) delete_delay: DurationMs,
    /// Size of a window of time up to which the blocks of different groups are merged into one.
    #[arg(long = "compactor.small-window-size", value_name = "SIZE", default_value = "1GiB", value_parser = byte_size)]
    pub(crate) small_window: ByteSize,
    /// Keep deletions in force after their samples have left the blocks. Needed if queries read endpoints or
    /// foreign buckets.
    #[arg(long = "compactor.keep-deletions")]
    pub(crate) keep_deletions: bool,
}

/// Without Prometheus' old name of the flag, which has no effect in a cluster.
fn kept_for_ever(flag: Arg) -> Arg {
    flag.default_value("0s").alias(None).help("How long the cluster's blocks are kept: for ever, or at least 2d")
}

impl CompactorFlags {
    fn policy(&self, time: DurationMs) -> anyhow::Result<Policy> {
        let MergeFlags { delete_delay, small_window, keep_deletions } = self.merges;
        let policy = Policy::of_cluster(time, self.retention.size, delete_delay, small_window)?;
        let removal_delay = self.retention.removal_delay;
        Ok(Policy { removal_delay, keeps_deletions: keep_deletions, format: self.formats.format, ..policy })
    }
}

pub(crate) fn run(flags: &CompactorFlags, values: FlagValues) -> anyhow::Result<()> {
    let setup = Setup::of(Role::Compactor, &flags.node, values, flags.memory.open(limits::Role::Compactor));
    node::run(setup, async |node| add(node, flags))
}

/// A node with all roles also reads the retention of its configuration, which wins.
fn own_retention(node: &mut Node, flags: &RetentionFlags) -> Box<dyn Fn() -> OwnRetention + Send + Sync> {
    let flags = flags.clone();
    if !node.has_all_roles() {
        return Box::new(move || OwnRetention { time: flags.time(), size: flags.size, is_default: false });
    }
    node.reload(|reloaders| {
        reloaders.with_check("retention", |config| Ok(Policy::check_cluster_retention(config.storage.retention())?))
    });
    let active_config = node.config();
    Box::new(move || {
        let storage = &active_config.config().storage;
        let time = storage.retention().unwrap_or(DurationMs::ZERO);
        OwnRetention {
            time,
            size: storage.retention_size.unwrap_or_default(),
            is_default: flags.is_default_in(storage),
        }
    })
}

pub(super) fn add(node: &mut Node, flags: &CompactorFlags) -> anyhow::Result<()> {
    let wanted = own_retention(node, &flags.retention);
    let of_flags = flags.policy(wanted().time)?;
    let tenants = node.access.tenants().clone();
    let bucket = flags.bucket.open_to_write(&node.flags.storage, Writers::Several, &node.process)?;
    let bucket = bucket.with_binding(&node.binding()?);
    let bucket = bucket.with_tenancy(tenancy(tenants.clone(), node.map.clone()));
    tokio::spawn(bucket.clone().watch("blocks are neither merged nor deleted", node.process.health.clone()));
    let own = node.own.replica.clone();
    let agreement =
        RetentionAgreement::new(own.node.clone(), wanted, node.map.clone(), bucket.clone(), &node.process.health);
    let policy: Arc<dyn Fn() -> Policy + Send + Sync> = {
        let agreement = agreement.clone();
        let map = node.map.clone();
        Arc::new(move || agreement.apply_to(of_flags).with_features(&map.borrow()))
    };
    let blocks = Arc::new(Blocks::new(bucket));
    let file = tenants.clone();
    let current = policy.clone();
    let retention = Arc::new(move |tenant: &str| {
        let policy = current();
        Retention {
            time: policy.longest_retention(&file.current(), tenant),
            time_min: policy.shortest_retention(&file.current(), tenant),
            time_unmatched: policy.retention_of_tenant(&file.current(), tenant),
            bytes: policy.retention_bytes,
        }
    });
    let uploads = flags.upload.routes(UploadInputs {
        storage: &node.flags.storage,
        blocks: blocks.clone(),
        map: node.map.clone(),
        tenants: tenants.clone(),
        retention: retention.clone(),
        stopped: node.stopped.clone(),
        process: &node.process,
    })?;
    let backups = flags.backup.routes(backup_source(node, blocks.clone()), tenants.clone(), retention, &node.process);
    let clock = node.settled_time()?;
    let metrics = Metrics::default();
    node.process.metrics.register(|registry| metrics.register(registry));
    let map = node.map.clone();
    let scratch = node.flags.storage.path.join("merging");
    let mut stopped = node.stopped.clone();
    let reporter = node.reporter.clone();
    let progress = Progress::default();
    progress.report_to(&node.process.health);
    let shown = progress.clone();
    let shown_policy = policy.clone();
    let health = node.process.health.clone();
    let interval = node.process.timers.compaction;
    let compact = async move {
        let cluster = tokio::select! {
            // Cancel-safe because a record is written as a whole.
            cluster = wait_for_cluster(map.clone(), &own.node).then(async |cluster| {
                agreement.start().await;
                cluster
            }) => cluster,
            () = process::stopped(&mut stopped) => None,
        };
        let Some(cluster) = cluster else { return };
        info!(%cluster, "looking after the blocks of this cluster");
        let wake = Arc::new(Notify::new());
        let rulers = Box::new(Rulers(reporter.clone()));
        let wall_clock = Arc::new(process::clock::now);
        let keeper = StateKeeper::new(blocks.clone(), cluster.to_string(), map.clone(), rulers, wall_clock);
        keeper.report_to(&health);
        tokio::spawn(wake_on_changes(map.clone(), wake.clone()));
        let config = Config {
            blocks: blocks.clone(),
            scratch,
            noted_deletions: None,
            cluster: cluster.to_string(),
            holder: own.incarnation.to_string(),
            clock: Arc::new(move || clock.now()),
            wall_clock: Arc::new(process::clock::now),
            tenants,
            policy,
            deletions: Deletions::new(map.clone()),
            forget_deletions: Arc::new(move |ids| {
                let reporter = reporter.clone();
                let forget = async move { reporter.report(&Command::ForgetDeletions { ids }).await };
                forget.map_err(|e| storage::chain(&e)).boxed()
            }),
            is_own_task: Arc::new(move |hash| task_owner(&map.borrow(), hash).as_ref() == Some(&own.node)),
            interval,
            wake: wake.clone(),
            metrics,
            progress,
        };
        let agreeing = tokio::spawn(agreement.run(interval, wake.clone()));
        tokio::join!(keeper.run(wake, stopped.clone()), Compactor::new(config).run(stopped));
        agreeing.abort();
    };
    let compacting = tokio::spawn(compact);
    let removals = server::refuse_foreign_pages(shown.removal_routes(flags.enable_admin_api), |_| false);
    super::one_address::serve(node, uploads.merge(backups).merge(shown.routes()).merge(removals));
    node.parts.status.push(Box::new(move |status| {
        status.compactor =
            Some(CompactorStatus { retention: Some(shown_policy().reported_retention()), ..shown.status() });
        status.wanted = shown.wanted_features();
    }));
    node.parts.stop.push(Box::pin(async move { Ok(compacting.await?) }));
    Ok(())
}

fn backup_source(node: &Node, blocks: Arc<Blocks>) -> BackupSource {
    let replication = node.replication.clone();
    BackupSource {
        blocks,
        map: node.map.clone(),
        control_plane: Box::new(Rulers(node.reporter.clone())),
        complete_before: Box::new(move || {
            let before = replication.get()?.borrow().as_ref()?.in_blocks_before_ms;
            (before > 0).then_some(TimestampMs(before))
        }),
        wall_clock: node.process.clock.clone(),
    }
}

struct Rulers(Reporter);

impl ControlPlane for Rulers {
    fn rule_groups(&self) -> BoxFuture<'_, Result<Option<Vec<NewRuleGroup>>, ControlPlaneError>> {
        self.0.stored_rule_groups().err_into().boxed()
    }

    fn versions(&self) -> BoxFuture<'_, Result<StateVersions, ControlPlaneError>> {
        self.0
            .committed_versions()
            .map_ok(|of| StateVersions { map: of.map_version, rules: of.version })
            .err_into()
            .boxed()
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), ControlPlaneError>> {
        async move { Ok(self.0.report(&command).await?) }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::command_line::{Command, CommandLine};

    fn policy(flag: &str) -> anyhow::Result<Policy> {
        let base = ["narthex", "compactor", "--cluster.control-plane=a:1", "--cluster.node-id=c", "--cluster.zone=z"];
        let line = base.into_iter().chain(["--objstore.config-file=b.yml", flag]);
        let Command::Compactor(flags) = CommandLine::try_parse_from(line)?.command else { panic!("a compactor") };
        flags.policy(flags.retention.time())
    }

    #[test]
    fn deletions_are_kept_only_with_the_flag() {
        assert!(policy("--compactor.keep-deletions").unwrap().keeps_deletions);
        assert!(!policy("--log.level=info").unwrap().keeps_deletions);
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
        let refused = policy("--storage.tsdb.retention.time=1d").unwrap_err().to_string();
        assert!(refused.contains("retention.time=1d is less than 2d"), "{refused}");
        assert!(policy("--storage.tsdb.retention.size=much").is_err());
    }
}
