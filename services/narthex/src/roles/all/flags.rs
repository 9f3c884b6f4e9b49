//! Flags of `narthex all`, besides those that it shares with other roles.

use active_config::Source;
use anyhow::bail;
use clap::Args;
use compactor::BlockLocation;

use crate::flags::{
    ApiFlags, BucketFlags, ConfigFlags, ForeignFlags, KubernetesFlags, LogFlags, PageCacheFlags, QueryFlags,
    RemoteWriteFlags, RetentionFlags, RuleFlags, SeriesFlags, StorageFlags, WalFlags, WebFlags,
};

#[derive(Args, Debug, Clone)]
pub(crate) struct AllFlags {
    #[command(flatten)]
    pub(crate) config: ConfigFlags,
    /// Refused: there is no agent mode.
    #[arg(long = "agent", hide = true)]
    pub(crate) agent: bool,
    #[command(flatten)]
    pub(crate) web: WebFlags,
    #[command(flatten)]
    pub(crate) storage: StorageFlags,
    #[command(flatten)]
    pub(crate) retention: RetentionFlags,
    #[command(flatten)]
    pub(crate) bucket: BucketFlags,
    #[command(flatten)]
    pub(crate) page_cache: PageCacheFlags,
    /// Merge the blocks of the object store. Not beside another compactor, such as Thanos'.
    #[arg(long = "objstore.compact", requires = "objstore_config_file")]
    pub(crate) objstore_compact: bool,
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
    pub(crate) rules: RuleFlags,
    #[command(flatten)]
    pub(crate) kubernetes: KubernetesFlags,
    #[command(flatten)]
    pub(crate) log: LogFlags,
}

impl AllFlags {
    /// Refuses what would do something else than in Prometheus.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        if self.agent || self.query.enable_feature.iter().any(|feature| feature == "agent") {
            bail!(
                "there is no agent mode, which only scrapes and forwards: leave out --agent, and Narthex also stores what it scrapes"
            );
        }
        Ok(())
    }

    /// Prometheus' feature `auto-reload-config` means the same as `--config.auto-reload`.
    pub(crate) fn config_source(&self) -> Source {
        let source = self.config.source();
        let by_feature = self.query.enables("auto-reload-config").then_some(self.config.auto_reload_interval);
        let (retention, retention_size) = (self.retention.time(), self.retention.size);
        Source { retention, retention_size, auto_reload: source.auto_reload.or(by_feature), ..source }
    }

    pub(crate) fn block_location(&self) -> BlockLocation {
        match self.bucket.objstore_config_file {
            None => BlockLocation::Disk,
            Some(_) => BlockLocation::ObjectStore { merges: self.objstore_compact },
        }
    }
}
