//! Imports blocks that are moved or copied into the data directory while the process runs, as Prometheus' guide to
//! backfilling says.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bucket::Blocks;
use cluster::ClusterId;
use server::stopped;
use storage::chain;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::into_bucket::{import_into, log_removable, of_data_directory, read_finished, write_finished};
use crate::{Contents, ImportError, blocks};

/// Time between looks. A block is imported when two have found it the same, because a copy may be under way.
const INTERVAL: Duration = Duration::from_secs(10);

/// Size and time of the last change of each file of a block.
type Files = BTreeMap<PathBuf, (u64, Option<SystemTime>)>;

/// Looks for new blocks in a data directory.
pub struct MovedIn {
    storage: PathBuf,
    blocks: Arc<Blocks>,
    cluster: ClusterId,
    /// The blocks of the last look that are not imported.
    seen: BTreeMap<String, Files>,
    /// Those that could not be read. They are tried again when their files change.
    unreadable: BTreeMap<String, Files>,
}

impl MovedIn {
    pub fn new(storage: PathBuf, blocks: Arc<Blocks>, cluster: ClusterId) -> MovedIn {
        MovedIn { storage, blocks, cluster, seen: BTreeMap::new(), unreadable: BTreeMap::new() }
    }

    /// Runs until stopped.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let looking = async {
            let mut was_failing = false;
            loop {
                tokio::time::sleep(INTERVAL).await;
                let looked = self.look().await;
                if let (Err(e), false) = (&looked, was_failing) {
                    warn!(error = chain(e), "import blocks of the data directory failed, and is tried again");
                }
                was_failing = looked.is_err();
            }
        };
        tokio::select! {
            // Cancel-safe because the next start continues an unfinished import.
            () = looking => {}
            () = stopped(&mut stop) => {}
        }
    }

    /// Imports the new blocks that have not changed since the last look.
    pub(crate) async fn look(&mut self) -> Result<(), ImportError> {
        let mut finished = read_finished(&self.storage)?;
        let names = blocks::names(&self.storage)?.into_iter().map(|ulid| ulid.to_string());
        let new = names.filter(|name| !finished.contains(name)).map(|name| {
            let files = files(&self.storage.join(&name));
            (name, files)
        });
        let before = std::mem::replace(&mut self.seen, new.collect());
        self.unreadable.retain(|name, files| self.seen.get(name) == Some(files));
        let is_ready =
            |name: &&String| before.get(*name) == self.seen.get(*name) && !self.unreadable.contains_key(*name);
        let ready: BTreeSet<String> = self.seen.keys().filter(is_ready).cloned().collect();
        if ready.is_empty() {
            return Ok(());
        }
        self.blocks.refresh().await?;
        let others = Contents::find(&self.storage)?.names().difference(&ready).cloned().collect();
        let import = of_data_directory(&self.storage, &self.blocks, self.cluster, others, server::clock::now());
        let imported = import_into(&self.blocks, import, drop).await?;
        self.blocks.refresh().await?;
        let (done, failed): (Vec<String>, Vec<_>) = ready.into_iter().partition(|name| imported.names.contains(name));
        for name in failed {
            imported
                .problems
                .iter()
                .filter(|problem| problem.contains(&name))
                .for_each(|problem| warn!("import: {problem}"));
            self.unreadable.extend(self.seen.get(&name).cloned().map(|files| (name, files)));
        }
        if !done.is_empty() {
            finished.extend(done.iter().cloned());
            write_finished(&self.storage, &finished)?;
            info!(blocks = imported.blocks, "blocks that were moved into the data directory are imported");
            log_removable(&self.storage, &done);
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
