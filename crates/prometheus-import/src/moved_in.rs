//! Imports blocks that are moved or copied into the data directory while the process runs, as Prometheus' guide to
//! backfilling describes. Logs which imported folders can be removed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bucket::Blocks;
use cluster::{ClusterId, ClusterMap};
use process::stopped;
use storage::chain;
use tokio::sync::watch;
use tracing::{info, warn};
use ulid::Ulid;

use crate::into_bucket::{UPLOADS, import_into};
use crate::put_back::Arrivals;
use crate::seen::ImportRecord;
use crate::{DirectoryContents, ImportError, RetentionOfTenant, blocks, removable};

/// Time between scans. A block is imported when two scans have found it unchanged, because a copy may be in progress.
const INTERVAL: Duration = Duration::from_secs(10);

/// Size and time of the last change of each file of a block.
type Files = BTreeMap<PathBuf, (u64, Option<SystemTime>)>;

/// Looks for new blocks in a data directory.
pub struct MovedIn {
    storage: PathBuf,
    blocks: Arc<Blocks>,
    cluster: ClusterId,
    /// The cluster map, which has the deletions.
    map: watch::Receiver<Arc<ClusterMap>>,
    /// The blocks of the last scan that are not imported.
    seen: BTreeMap<Ulid, Files>,
    /// The blocks that could not be read. They are retried when their files change.
    unreadable: BTreeMap<Ulid, Files>,
    /// Whether the removable folders were logged since the last import.
    has_advised: bool,
}

impl MovedIn {
    pub fn new(
        storage: PathBuf,
        blocks: Arc<Blocks>,
        cluster: ClusterId,
        map: watch::Receiver<Arc<ClusterMap>>,
    ) -> MovedIn {
        MovedIn {
            storage,
            blocks,
            cluster,
            map,
            seen: BTreeMap::new(),
            unreadable: BTreeMap::new(),
            has_advised: false,
        }
    }

    /// Runs until stopped.
    pub async fn run(mut self, retention: RetentionOfTenant, mut stop: watch::Receiver<bool>) {
        let looking = async {
            let mut was_failing = false;
            self.blocks.until_refreshed().await;
            loop {
                if !self.has_advised && !self.storage.join(UPLOADS).exists() {
                    self.has_advised = true;
                    if let Err(e) = self.advise(retention.clone()).await {
                        warn!(error = chain(&e), "check which imported folders are still needed failed");
                    }
                }
                tokio::time::sleep(INTERVAL).await;
                let looked = self.look().await;
                if let (Err(e), false) = (&looked, was_failing) {
                    warn!(error = chain(e), "import blocks of the data directory failed, and is tried again");
                }
                was_failing = looked.is_err();
                process::rounds::record("imports", &looked);
            }
        };
        tokio::select! {
            // Cancel-safe because the next start continues an unfinished import.
            () = looking => {}
            () = stopped(&mut stop) => {}
        }
    }

    async fn advise(&self, retention: RetentionOfTenant) -> Result<(), ImportError> {
        let storage = self.storage.clone();
        let blocks = self.blocks.clone();
        let cluster = self.cluster.to_string();
        let check = move || removable::fates(&storage, &blocks, &cluster, &retention, process::clock::now());
        removable::log_fates(&self.storage, &tokio::task::spawn_blocking(check).await??);
        Ok(())
    }

    /// Imports the new blocks that have not changed since the last scan.
    pub(crate) async fn look(&mut self) -> Result<(), ImportError> {
        let storage = &self.storage;
        let mut record = ImportRecord::read(storage)?;
        // List the blocks first, so that nothing is forgotten if the whole directory is unavailable.
        let names = blocks::block_ids(storage)?;
        record.forget_removed(storage);
        record.write(storage)?;
        let new = names.into_iter().filter(|name| !record.is_imported(storage, *name));
        let new = new.map(|name| (name, files(&storage.join(name.to_string()))));
        let before = std::mem::replace(&mut self.seen, new.collect());
        self.unreadable.retain(|name, files| self.seen.get(name) == Some(files));
        let is_ready = |name: &Ulid| before.get(name) == self.seen.get(name) && !self.unreadable.contains_key(name);
        let ready: BTreeSet<Ulid> = self.seen.keys().copied().filter(is_ready).collect();
        if ready.is_empty() {
            return Ok(());
        }
        self.blocks.refresh().await?;
        let arrivals = Arrivals {
            storage,
            blocks: &self.blocks,
            cluster: &self.cluster.to_string(),
            is_listed: true,
            has_prometheus_run: false,
            now: process::clock::now(),
        };
        let moved = arrivals.note(&ready, &mut record).await?;
        record.write(storage)?;
        let deleted_since = self.map.borrow().deletions().filter_map(|deletion| deletion.requested).min();
        let format_max = bucket::format_max(self.map.borrow().features());
        let mut import = arrivals.import(&self.blocks, &record, &moved, deleted_since, format_max);
        import.finished = DirectoryContents::find(storage)?.names();
        import.finished.retain(|name| !name.parse().is_ok_and(|name| ready.contains(&name)));
        let imported = import_into(&self.blocks, import, drop).await?;
        self.blocks.refresh().await?;
        let (done, failed): (Vec<Ulid>, Vec<_>) =
            ready.into_iter().partition(|name| imported.names.contains(&name.to_string()));
        for name in failed {
            for problem in imported.problems.iter().filter(|problem| problem.contains(&name.to_string())) {
                warn!("import: {problem}");
            }
            self.unreadable.extend(self.seen.get(&name).cloned().map(|files| (name, files)));
        }
        if !done.is_empty() {
            record.finished.extend(done.iter().map(Ulid::to_string));
            record.write(storage)?;
            info!(blocks = imported.blocks, "blocks that were moved into the data directory are imported");
            self.has_advised = false;
        }
        Ok(())
    }
}

fn files(block: &Path) -> Files {
    let entries = [block.to_owned(), block.join("chunks")].into_iter().flat_map(std::fs::read_dir).flatten().flatten();
    let state =
        |entry: std::fs::DirEntry| entry.metadata().ok().map(|file| (entry.path(), (file.len(), file.modified().ok())));
    entries.filter_map(state).collect()
}
