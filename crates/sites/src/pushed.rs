//! Remembers which tenants have pushed. Only these have sites: the `up` series of federation, or of targets that were
//! removed during a stop, would look like a site too.

use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use model::TenantId;
use parking_lot::Mutex;

/// An empty file for each tenant keeps them through a restart while all sites are silent.
pub(crate) struct PushedTenants {
    folder: Option<PathBuf>,
    tenants: Mutex<HashSet<TenantId>>,
    /// Whether the list of an earlier process was read. Otherwise any tenant may have pushed before the start.
    pub(crate) is_restored: bool,
}

impl PushedTenants {
    pub(crate) fn open(data_directory: Option<&Path>) -> PushedTenants {
        let folder = data_directory.map(|directory| directory.join("pushed"));
        let restored = folder.as_deref().and_then(|folder| match read_or_create(folder) {
            Ok(tenants) => tenants,
            Err(error) => {
                tracing::warn!(folder = %folder.display(), %error, "reading the tenants that have pushed failed");
                None
            }
        });
        PushedTenants { folder, is_restored: restored.is_some(), tenants: Mutex::new(restored.unwrap_or_default()) }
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

/// `None` if the folder was missing. An empty one tells the next process that no tenant has pushed.
fn read_or_create(folder: &Path) -> io::Result<Option<HashSet<TenantId>>> {
    let files = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            // A querier may have no data directory.
            std::fs::create_dir(folder).ok();
            return Ok(None);
        }
        files => files?,
    };
    let mut tenants = HashSet::new();
    for file in files {
        tenants.extend(file?.file_name().to_str().and_then(TenantId::new));
    }
    Ok(Some(tenants))
}
