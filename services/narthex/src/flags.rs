//! Flags that several roles have. Each is declared once; a role changes its help or default with `mut_arg`.

mod backup_flags;
mod config_flags;
mod endpoint_flags;
mod foreign_flags;
mod format_flags;
mod kubernetes_flags;
mod listen_address;
mod log_flags;
mod memory_flags;
mod node_flags;
mod own_address;
mod query_flags;
mod remote_write_flags;
mod rule_flags;
mod storage_flags;
mod tenant_flags;
mod upload_flags;
mod voter_flags;
mod web_flags;
mod write_flags;

use std::collections::BTreeMap;
use std::time::Duration;

use config::ByteSize;
use model::DurationMs;

pub(crate) use backup_flags::BackupApiFlags;
pub(crate) use config_flags::ConfigFlags;
pub(crate) use endpoint_flags::{EndpointFlags, RawReadFlags};
pub(crate) use foreign_flags::ForeignFlags;
pub(crate) use format_flags::FormatFlags;
pub(crate) use kubernetes_flags::KubernetesFlags;
pub(crate) use log_flags::{LogFlags, LogFormat, LogLevel};
pub(crate) use memory_flags::{MemoryFlags, SeriesFlags};
pub(crate) use node_flags::{ClusterFlags, NodeFlags, node_id};
pub(crate) use query_flags::{ApiFlags, CONCURRENT_RULES, QueryFlags, RECEIVER, features_without_effect};
pub(crate) use remote_write_flags::RemoteWriteFlags;
pub(crate) use rule_flags::{RULES_API_FLAG, RuleFlags};
#[cfg(test)]
pub(crate) use storage_flags::WalSync;
pub(crate) use storage_flags::{
    BucketFlags, PageCacheFlags, RetentionFlags, StorageFlags, WalFlags, minutes_warning, required_bucket,
};
pub(crate) use tenant_flags::{TenantFlags, reload_together};
pub(crate) use upload_flags::{UploadFlags, UploadInputs};
pub(crate) use voter_flags::VoterFlags;
pub(crate) use web_flags::{GivenFlags, WebFlags};
pub(crate) use write_flags::{FeatureFlags, ReceiverFlags, scrape_features, shown_features};

/// The flags of a role by name, with their values as text.
pub(crate) type FlagValues = BTreeMap<String, String>;

/// The text for a duration on the command line.
pub(crate) fn duration_text(duration: Duration) -> String {
    DurationMs(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)).to_string()
}

pub(crate) fn model_duration(text: &str) -> Result<DurationMs, String> {
    DurationMs::parse(text).map_err(|e| e.to_string())
}

pub(crate) fn byte_size(text: &str) -> Result<ByteSize, String> {
    ByteSize::parse(text).map_err(|e| e.to_string())
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    model_duration(text).map(DurationMs::to_std)
}
