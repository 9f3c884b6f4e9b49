//! The flag for the routes of backups.

use axum::Router;
use bucket::ServerRetention;
use clap::Args;
use compactor::{BackupMetrics, BackupSource};
use process::Process;
use prometheus_import::RetentionOfTenant;
use tenants::Tenants;

#[derive(Args, Debug, Clone)]
pub(crate) struct BackupApiFlags {
    /// List and serve blocks at /api/v1/backup, for `narthex tool backup` and `restore`.
    #[arg(long = "web.enable-backup-api")]
    pub(crate) enable_backup_api: bool,
}

impl BackupApiFlags {
    pub(crate) fn routes(
        &self,
        source: BackupSource,
        tenants: Tenants,
        retention: RetentionOfTenant,
        process: &Process,
    ) -> Router {
        if !self.enable_backup_api {
            return Router::new();
        }
        let metrics = BackupMetrics::default();
        process.metrics.register(|registry| metrics.register(registry));
        source.routes(tenants, metrics, move |tenant| {
            let retention = retention(tenant.as_str());
            ServerRetention {
                retention_ms: retention.time.map(|time| time.0),
                retention_min_ms: retention.time_min.map(|time| time.0),
                retention_bytes: retention.bytes,
            }
        })
    }
}
