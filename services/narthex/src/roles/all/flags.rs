//! Flags of `narthex all`, besides those that it shares with other roles.

use std::path::{Path, PathBuf};

use active_config::ConfigSource;
use anyhow::ensure;
use clap::{Arg, ArgMatches, Args};
use compactor::BlockLocation;

use crate::flags::{
    ApiFlags, BackupApiFlags, BucketFlags, ClusterFlags, ConfigFlags, ForeignFlags, FormatFlags, KubernetesFlags,
    LogFlags, PageCacheFlags, QueryFlags, ReceiverFlags, RemoteWriteFlags, RetentionFlags, RuleFlags, SeriesFlags,
    StorageFlags, TenantFlags, UploadFlags, VoterFlags, WalFlags, WebFlags, scrape_features,
};
use crate::roles::compactor::MergeFlags;
use crate::roles::ingester::MemberFlags;

/// An agent deletes old samples. In a folder of its own it never finds those of a server or of Prometheus.
const AGENT_FOLDER: &str = "narthex-agent";

/// A single process and an agent have this flag of a cluster too.
const DOWNGRADE_WINDOW: &str = "cluster.downgrade-window";

/// The prefixes of the flags for queries, rules or long-term storage.
const SERVER_ONLY: [&str; 14] = [
    "alertmanager.",
    "cluster.",
    "compactor.",
    "endpoint",
    "objstore.",
    "query.",
    "rules.",
    "storage.remote.read-",
    "storage.tsdb.",
    "thanos.",
    "web.enable-backup-api",
    "web.enable-block-upload",
    "web.enable-rules-api",
    "web.search.",
];

const CONTROL_PLANE_HELP: &str = "Makes this process an all-in-one node of a cluster: the gRPC addresses of the \
    first three nodes, the same for all nodes";

#[derive(Args, Debug, Clone)]
#[command(mut_args(only_in_cluster))]
#[command(mut_arg("control_plane", |flag| flag.help(CONTROL_PLANE_HELP)))]
#[command(mut_arg("node_id", |flag| flag.help("The node's name, unique in the cluster [default: the hostname]")))]
#[command(mut_arg("zone", |flag| flag.help("Failure domain of this node [default: host.HOSTNAME]")))]
pub(crate) struct AllFlags {
    #[command(flatten)]
    pub(crate) config: ConfigFlags,
    /// Agent mode: only scrape, receive and forward with remote_write. No queries, rules or long-term storage.
    #[arg(long = "agent")]
    agent: bool,
    /// Data directory in agent mode [default: data-agent/].
    #[arg(long = "storage.agent.path", value_name = "DIR")]
    pub(crate) agent_path: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) web: WebFlags,
    #[command(flatten)]
    pub(crate) storage: StorageFlags,
    #[command(flatten)]
    pub(crate) tenants: TenantFlags,
    #[command(flatten)]
    pub(crate) retention: RetentionFlags,
    #[command(flatten)]
    pub(crate) bucket: BucketFlags,
    #[command(flatten)]
    pub(crate) page_cache: PageCacheFlags,
    /// Compact the blocks in object storage. Do not use alongside another compactor, such as Thanos'.
    #[arg(long = "objstore.compact", requires = "objstore_config_file")]
    pub(crate) objstore_compact: bool,
    #[command(flatten)]
    pub(crate) formats: FormatFlags,
    #[command(flatten)]
    pub(crate) foreign: ForeignFlags,
    #[command(flatten)]
    pub(crate) wal: WalFlags,
    #[command(flatten)]
    pub(crate) series: SeriesFlags,
    #[command(flatten)]
    pub(crate) remote_write: RemoteWriteFlags,
    #[command(flatten)]
    pub(crate) query: QueryFlags,
    #[command(flatten)]
    pub(crate) api: ApiFlags,
    #[command(flatten)]
    pub(crate) receiver: ReceiverFlags,
    #[command(flatten)]
    pub(crate) upload: UploadFlags,
    #[command(flatten)]
    pub(crate) backup: BackupApiFlags,
    #[command(flatten)]
    pub(crate) rules: RuleFlags,
    #[command(flatten)]
    pub(crate) kubernetes: KubernetesFlags,
    #[command(flatten)]
    pub(crate) log: LogFlags,
    #[command(flatten)]
    pub(crate) cluster: ClusterFlags,
    #[command(flatten)]
    pub(crate) voter: VoterFlags,
    #[command(flatten)]
    _member: MemberFlags,
    #[command(flatten)]
    _merges: MergeFlags,
    /// The command line, from which each role of a node reads its own flags.
    #[arg(skip)]
    pub(crate) matches: ArgMatches,
}

/// Makes a cluster flag require `--cluster.control-plane`, because a single process would ignore it.
fn only_in_cluster(flag: Arg) -> Arg {
    let name = flag.get_long().unwrap_or_default();
    let is_of_cluster =
        ["cluster.", "grpc.", "compactor.", "wal.retention"].iter().any(|start| name.starts_with(start));
    if is_of_cluster && !["cluster.control-plane", DOWNGRADE_WINDOW, "compactor.format"].contains(&name) {
        flag.requires("control_plane")
    } else {
        flag
    }
}

impl AllFlags {
    /// Whether the process is a node of a cluster.
    pub(crate) fn is_node(&self) -> bool {
        !self.cluster.control_plane.is_empty()
    }

    /// Prometheus 2 has the feature `agent` instead of the flag.
    pub(crate) fn is_agent(&self) -> bool {
        self.agent || self.query.enables("agent")
    }

    /// Returns these flags with the data directory of their mode. Rejects flags that an agent cannot have.
    pub(crate) fn for_mode(&self) -> anyhow::Result<AllFlags> {
        let mut flags = self.clone();
        if !self.is_agent() {
            let has_effect = self.formats.format.is_none() || self.block_location().merges() || self.is_node();
            ensure!(has_effect, "with an object store, --compactor.format needs --objstore.compact");
            return Ok(flags);
        }
        let given = &self.web.given;
        let without_effect = given.without_effect.iter().map(|flag| flag.name.as_str());
        let names = given.names.iter().map(String::as_str).chain(without_effect);
        let names = names.filter(|name| *name != DOWNGRADE_WINDOW);
        let rejected = names.filter(|name| SERVER_ONLY.iter().any(|start| name.starts_with(start)));
        let mut rejected: Vec<String> = rejected.map(|name| format!("\"--{name}\"")).collect();
        rejected.sort();
        // The text is Prometheus'.
        ensure!(rejected.is_empty(), "The following flag(s) can not be used in agent mode: [{}]", rejected.join(" "));
        flags.storage.path = self.agent_path.as_deref().unwrap_or(Path::new("data-agent/")).join(AGENT_FOLDER);
        Ok(flags)
    }

    pub(crate) fn receiver_options(&self) -> anyhow::Result<distributor::Options> {
        self.receiver.options(&self.query.enable_feature, self.query.lookback_delta)
    }

    /// Prometheus' feature `auto-reload-config` means the same as `--config.auto-reload`.
    pub(crate) fn config_source(&self) -> ConfigSource {
        let source = self.config.source();
        let by_feature = self.query.enables("auto-reload-config").then_some(self.config.auto_reload_interval);
        let retention = self.retention.time(&self.bucket);
        let retention_size = self.retention.size;
        let scrape_features = scrape_features(&self.query.enable_feature);
        ConfigSource {
            retention,
            retention_size,
            scrape_features,
            auto_reload: source.auto_reload.or(by_feature),
            ..source
        }
    }

    pub(crate) fn block_location(&self) -> BlockLocation {
        if self.bucket.is_given() {
            BlockLocation::ObjectStore { merges: self.objstore_compact }
        } else {
            BlockLocation::Disk
        }
    }
}
