//! The tenants of a process: the settings in force, and permits that tenants get in turn.
//!
//! It reads no file and knows no request: `tenant-access` does both.

mod pair_labels;
mod rate;

use std::sync::Arc;

pub use config::tenants::{
    GrantError, IncomingQuery, PairLabels, Permission, Routing, TENANT_LABEL, TenancyPause, TenantConfig, TenantLimits,
    TenantToken, TenantsFile,
};
pub use limits::{FairSemaphore, Permit};
use model::TenantId;
pub use pair_labels::unlikely_pair_labels;
pub use rate::{BacklogPermit, Rates};
use tokio::sync::watch;

/// A handle to the settings in force. The default has tenants off.
///
/// In a cluster, the settings are `enabled` only after the cluster map has recorded that tenants are on.
#[derive(Clone, Debug)]
pub struct Tenants(watch::Sender<Arc<TenantsFile>>, Arc<Rates>);

impl Default for Tenants {
    fn default() -> Tenants {
        Tenants::new(TenantsFile::default())
    }
}

impl From<Tenants> for limits::Sharing {
    fn from(tenants: Tenants) -> limits::Sharing {
        limits::Sharing::new(move || tenants.are_enabled())
    }
}

impl Tenants {
    pub fn new(file: TenantsFile) -> Tenants {
        Tenants(watch::Sender::new(Arc::new(file)), Arc::default())
    }

    pub fn current(&self) -> Arc<TenantsFile> {
        self.0.borrow().clone()
    }

    pub fn are_enabled(&self) -> bool {
        self.0.borrow().enabled
    }

    pub fn limits(&self, tenant: &TenantId) -> TenantLimits {
        self.0.borrow().limits(tenant)
    }

    /// What the senders and the rules of each tenant have written through this process.
    pub fn rates(&self) -> &Rates {
        &self.1
    }

    /// Notifies of each later [`Tenants::set`].
    pub fn changes(&self) -> watch::Receiver<Arc<TenantsFile>> {
        self.0.subscribe()
    }

    /// Replaces the settings for all clones of this handle.
    pub fn set(&self, file: Arc<TenantsFile>) {
        self.0.send_replace(file);
    }
}
