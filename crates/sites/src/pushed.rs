//! Remembers which tenants have pushed. Only these have sites: the `up` series of federation, or of targets that were
//! removed during a stop, would look like a site too.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use model::TenantId;
use parking_lot::Mutex;

/// An empty file for each tenant keeps them through a restart while all sites are silent.
pub(crate) struct PushedTenants {
    folder: Option<PathBuf>,
    tenants: Mutex<HashSet<TenantId>>,
}

impl PushedTenants {
    pub(crate) fn open(data_directory: Option<&Path>) -> PushedTenants {
        let folder = data_directory.map(|directory| directory.join("pushed"));
        let files = folder.iter().flat_map(std::fs::read_dir).flatten().flatten();
        let tenants = files.filter_map(|file| TenantId::new(file.file_name().to_str()?)).collect();
        PushedTenants { folder, tenants: Mutex::new(tenants) }
    }

    pub(crate) fn contains(&self, tenant: &TenantId) -> bool {
        self.tenants.lock().contains(tenant)
    }

    pub(crate) async fn insert(&self, tenant: TenantId) {
        let is_new = self.tenants.lock().insert(tenant.clone());
        let Some(folder) = self.folder.as_ref().filter(|_| is_new) else { return };
        // It may exist. A querier may have no data directory.
        tokio::fs::create_dir(folder).await.ok();
        if let Err(error) = tokio::fs::write(folder.join(tenant.as_str()), "").await {
            tracing::debug!(%tenant, %error, "remembering a tenant with pushes failed");
        }
    }
}
