//! The flag of the tenants file, of every role.

use std::path::PathBuf;

use active_config::ActiveConfig;
use clap::Args;
use process::Process;
use tenant_access::Access;

#[derive(Args, Debug, Clone)]
pub(crate) struct TenantFlags {
    /// Configures multi-tenancy (tokens, limits) and HA deduplication; the same for all nodes. Reloaded when it
    /// changes.
    #[arg(long = "tenants.file", value_name = "FILE")]
    tenants_file: Option<PathBuf>,
}

impl TenantFlags {
    pub(crate) fn open(&self, process: &Process) -> anyhow::Result<Access> {
        let access = Access::open(self.tenants_file.as_deref(), process)?;
        process.memory.share_among(access.tenants().clone());
        Ok(access)
    }
}

/// Makes each reload of the configuration, also that of `/-/reload`, include the tenants file.
pub(crate) fn reload_together(config: &ActiveConfig, access: &Access) {
    let watched = access.clone();
    let access = access.clone();
    config.reload_tenants_first(
        move || {
            let access = access.clone();
            Box::pin(async move { Ok(access.reload().await?) })
        },
        move || watched.is_file_rejected(),
    );
}
