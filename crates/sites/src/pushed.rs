//! Remembers which tenants have pushed. Only these have sites: the `up` series of federation, or of targets that were
//! removed during a stop, would look like a site too.

use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use model::{TenantId, TimestampMs};
use parking_lot::Mutex;

/// The tenants that have pushed. An empty file for each tenant keeps them through a restart while all sites are silent.
pub(crate) struct PushedTenants {
    folder: Option<PathBuf>,
    tenants: Mutex<HashSet<TenantId>>,
    /// When the data directory was created. Any tenant may have pushed before that. `None` without a readable list.
    pub(crate) complete_since: Option<TimestampMs>,
}

impl PushedTenants {
    pub(crate) fn open(data_directory: Option<&Path>) -> PushedTenants {
        let folder = data_directory.map(|directory| directory.join("pushed"));
        let restored = folder.as_deref().and_then(|folder| match read(folder) {
            Ok(tenants) => Some(tenants),
            Err(error) => {
                tracing::warn!(folder = %folder.display(), %error, "reading the tenants that have pushed failed");
                None
            }
        });
        let complete_since = data_directory.filter(|_| restored.is_some()).and_then(created_at);
        PushedTenants { folder, complete_since, tenants: Mutex::new(restored.unwrap_or_default()) }
    }

    pub(crate) fn contains(&self, tenant: &TenantId) -> bool {
        self.tenants.lock().contains(tenant)
    }

    pub(crate) async fn insert(&self, tenant: TenantId) {
        let is_new = self.tenants.lock().insert(tenant.clone());
        let Some(folder) = self.folder.as_ref().filter(|_| is_new) else { return };
        // Ignore errors: the folder may exist, and a querier may have no data directory.
        tokio::fs::create_dir(folder).await.ok();
        if let Err(error) = tokio::fs::write(folder.join(tenant.as_str()), "").await {
            tracing::debug!(%tenant, %error, "remembering a tenant with pushes failed");
        }
    }
}

fn read(folder: &Path) -> io::Result<HashSet<TenantId>> {
    let files = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(HashSet::new()),
        files => files?,
    };
    let mut tenants = HashSet::new();
    for file in files {
        tenants.extend(file?.file_name().to_str().and_then(TenantId::new));
    }
    Ok(tenants)
}

/// The file `incarnation` is written once, when a process first uses the directory.
fn created_at(data_directory: &Path) -> Option<TimestampMs> {
    let written = data_directory.join("incarnation").metadata().ok()?.modified().ok()?;
    i64::try_from(written.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok().map(TimestampMs)
}
