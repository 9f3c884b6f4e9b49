//! `narthex tool backup` and `restore`: clients of the routes that list, read and upload blocks, and of remote read.
//!
//! A backup is a folder or a bucket with a folder for each tenant. That has blocks and a manifest, which is replaced
//! only when all of its blocks are complete. `manifest` decides what is kept and restored; `saving` and `restoring` do
//! it. All functions block, and must not be called inside an async runtime.

mod coverage;
mod error;
mod files;
mod keeping;
mod manifest;
mod restoring;
mod saving;
mod server;
mod store;
mod stored_blocks;

use model::TenantId;

pub use error::Error;
pub use manifest::Vanished;
pub use restoring::{ExistingGroups, RestoreOptions, restore};
pub use saving::{save, verify};
pub use server::BackupServer;
pub use store::Backup;

/// The result of a command for one tenant. A failure does not stop the work for other tenants.
#[derive(Debug)]
pub struct BackupReport {
    /// The name of the tenant's folder in the backup.
    pub tenant: TenantId,
    /// A summary of the work done. It is also set after a failure.
    pub done: String,
    pub warnings: Vec<String>,
    pub errors: Vec<Error>,
}

impl BackupReport {
    fn new(tenant: TenantId) -> BackupReport {
        BackupReport { tenant, done: String::new(), warnings: Vec::new(), errors: Vec::new() }
    }
}

#[cfg(test)]
mod tests;
