//! A node's [`ImportEnds`] on disk. Without them, a cluster that restarts while its stores are down would omit imports.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster::ImportEnds;
use disk::{Disk, RealDisk};

const FILE: &str = "import-ends.json";
/// How long a new end can be only in memory.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

type Ends = BTreeMap<u32, i64>;

/// Adds the ends of the data directory to `ends`, before it returns. The future saves them whenever they have changed.
pub fn keep_import_ends(storage: &Path, ends: ImportEnds) -> impl Future<Output = ()> + use<> {
    let file = storage.join(FILE);
    let saved = load(&file).unwrap_or_else(|error| {
        tracing::error!(%error, file = %file.display(), "cannot read the ends of imports; other nodes have copies");
        Ends::new()
    });
    ends.merge(saved.clone());
    save_changes(file, ends, saved)
}

fn load(file: &Path) -> io::Result<Ends> {
    match std::fs::read(file) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Ends::new()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

async fn save_changes(file: PathBuf, ends: ImportEnds, mut saved: Ends) {
    let mut has_failed = false;
    loop {
        tokio::time::sleep(SAVE_INTERVAL).await;
        let current: Ends = ends.to_message();
        if current == saved {
            continue;
        }
        let path = file.clone();
        let save = move || RealDisk.replace(&path, &serde_json::to_vec(&current)?).map(|()| current);
        let round = tokio::task::spawn_blocking(save).await.unwrap_or_else(|e| Err(e.into()));
        if let Err(error) = &round
            && !has_failed
        {
            tracing::error!(%error, file = %file.display(), "cannot write the ends of imports to disk");
        }
        has_failed = round.is_err();
        saved = process::rounds::recorded("saving import-ends.json", round).unwrap_or(saved);
    }
}

#[cfg(test)]
mod tests {
    use model::{TenantId, TimestampMs};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ends_replace_a_corrupt_file_and_outlast_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let tenant = TenantId::anonymous();
        std::fs::write(dir.path().join(FILE), "{").unwrap();
        let mut before = None;
        for end in [5, 7].map(TimestampMs) {
            let ends = ImportEnds::default();
            let keep = keep_import_ends(dir.path(), ends.clone());
            assert_eq!(ends.of(&tenant), before);
            ends.record(tenant.as_str(), end);
            tokio::time::timeout(3 * SAVE_INTERVAL, keep).await.unwrap_err();
            before = Some(end);
        }
        assert_eq!(load(&dir.path().join(FILE)).unwrap().into_values().collect::<Vec<_>>(), [7]);
    }
}
