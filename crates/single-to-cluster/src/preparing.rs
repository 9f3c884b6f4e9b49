//! The steps before the node starts: the marker, and all samples into the bucket.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use bucket::{Bucket, ClusterState, StoredDeletion, StoredRuleGroup};
use cluster::{ClusterMap, Feature, Features, Incarnation, StoredRules};
use control_plane::single;
use data_dir::{DataDir, NODE_FOLDER};
use disk::RealDisk;
use parking_lot::Mutex;
use process::clock;
use rule_runner::AlertLog;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use crate::{CopiedWal, Error, Record, Remainder, Takeover, TakeoverCause, WalSummary, wal_end};

/// Folder for temporary copies, inside the folder of the node.
const SCRATCH: &str = "takeover";
/// The files and folders that are copied, because opening them changes them.
const OPENED: [&str; 6] = ["owner", "raft", "log", "chunks", "alerts", "remote_write.json"];
/// The folders of a single process, without its bucket and the snapshots of users.
const FOLDERS: [&str; 8] = ["raft", "log", "chunks", "alerts", "cut", "merging", "page-cache", "uploads"];

impl Takeover {
    /// Marks the directory, and puts all samples into the bucket. `storage` must be locked, and [`Takeover::concerns`]
    /// must be true for it. If this fails before the node has ever run, a single process can use the directory again.
    pub async fn prepare(
        storage: &Path,
        incarnation: Incarnation,
        bucket: Bucket,
        cut: impl AsyncFnOnce(CopiedWal) -> Result<WalSummary, TakeoverCause>,
    ) -> Result<Takeover, Error> {
        let node = storage.join(NODE_FOLDER);
        // The folder of the node is the marker that makes a single process reject the directory.
        drop(DataDir::open(&node)?);
        info!(directory = %storage.display(), "taking over the data of a single process");
        let stored = store(storage, incarnation, &bucket, cut).await;
        if let Err(error) = clean(&node, stored.is_err()) {
            warn!(%error, folder = %node.display(), "remove the copies of the takeover failed");
        }
        let (record, remainder) = stored?;
        info!("the bucket has all samples of the single process");
        Ok(Takeover { storage: storage.to_owned(), bucket, record, remainder: Mutex::new(Some(Arc::new(remainder))) })
    }
}

async fn store(
    storage: &Path,
    incarnation: Incarnation,
    bucket: &Bucket,
    cut: impl AsyncFnOnce(CopiedWal) -> Result<WalSummary, TakeoverCause>,
) -> Result<(Record, Remainder), Error> {
    let scratch = storage.join(NODE_FOLDER).join(SCRATCH);
    let from = storage.to_owned();
    let to = scratch.clone();
    let copied = spawn_blocking(move || copy_opened(&from, &to)).await.unwrap_or_else(|e| Err(e.into()));
    copied.map_err(data_dir::Error::io("copy the WAL and the head to", &scratch))?;
    let voter = single::open(&scratch, incarnation, Features::default()).await?;
    let map = voter.map().borrow().clone();
    let rules = voter.stored_rules().borrow().clone();
    voter.shutdown().await;
    let cluster = map.cluster().expect("a single voter creates its cluster");
    data_dir::claim_for_cluster(&scratch, cluster)?;
    let cluster = cluster.to_string();
    let (alert_log, alerts) = AlertLog::open(Arc::new(RealDisk), &scratch.join("alerts"))?;
    alert_log.close();
    let blocks = scratch.join("blocks");
    fs::create_dir(&blocks).map_err(data_dir::Error::io("create", &blocks))?;
    let copied = CopiedWal { storage: scratch, map: map.clone(), blocks: blocks.clone() };
    let WalSummary { newest_manifest, lost } = cut(copied).await.map_err(Error::Samples)?;

    let has_local_blocks = bucket.inherit_history(storage, &cluster, newest_manifest).await?;
    let mut state = last_state(&map, &rules, bucket.state(&cluster).await?);
    if state.versions.map > map.version().0 || state.versions.rules > rules.version() {
        return Err(Error::PutBack);
    }
    state.holes.extend(lost.map(|range| (range.mint.0, range.maxt.0)));
    // Writes the state before the blocks, because they still contain deleted samples.
    bucket.set_state(&state).await?;
    // An import keeps blocks in `uploads/` until the object store has them.
    for folder in [storage.join("uploads"), blocks].into_iter().filter(|folder| folder.is_dir()) {
        let local = Bucket::local(&folder)?;
        for block in local.block_ids().await? {
            if local.has(block).await? && !bucket.has(block).await? {
                bucket.upload(&folder.join(block.to_string()), block).await?;
            }
        }
    }
    let mut removable = FOLDERS.map(str::to_owned).to_vec();
    if has_local_blocks {
        removable.push("bucket".to_owned());
    }
    let features = map.features().union(Features::AUTOMATIC).with(Feature::Takeover);
    let record = Record { cluster, removable, log_end: wal_end(storage) };
    Ok((record, Remainder { state, alerts, features, stored_at: clock::now() }))
}

/// The final state of the single process. It names no group, so its successor finds no lost hours.
fn last_state(map: &ClusterMap, rules: &StoredRules, stored: Option<ClusterState>) -> ClusterState {
    let now = clock::now().0;
    let mut state = stored.unwrap_or(ClusterState { since: now, ..ClusterState::default() });
    state.cluster = map.cluster().map(|id| id.to_string()).unwrap_or_default();
    state.written = now;
    state.groups.clear();
    state.holes = map.holes().iter().map(|hole| (hole.range.mint.0, hole.range.maxt.0)).collect();
    // A directory that was restored from a copy can have passed the stored versions, and still lack later deletions.
    state.deletions.extend(map.deletions().map(StoredDeletion::new));
    state.deletions.sort_by(|a, b| a.id.cmp(&b.id));
    state.deletions.dedup();
    state.rule_groups = rules.all().map(StoredRuleGroup::new).collect();
    state
}

fn copy_opened(storage: &Path, scratch: &Path) -> io::Result<()> {
    remove_folder(scratch)?;
    fs::create_dir_all(scratch.join("snapshots"))?;
    for name in OPENED.into_iter().filter(|name| storage.join(name).exists()) {
        copy(&storage.join(name), &scratch.join(name))?;
    }
    // Earlier versions kept the snapshots of the head here, as files. The folders are users' snapshots.
    for entry in fs::read_dir(storage.join("snapshots")).into_iter().flatten() {
        let entry = entry?;
        if entry.path().is_file() {
            fs::copy(entry.path(), scratch.join("snapshots").join(entry.file_name()))?;
        }
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

/// Removes the copies. After a failure also the marker, unless the node has anything else.
fn clean(node: &Path, has_failed: bool) -> io::Result<()> {
    remove_folder(&node.join(SCRATCH))?;
    let is_marker = |entry: io::Result<fs::DirEntry>| {
        entry.is_ok_and(|entry| entry.file_name() == "lock" || entry.file_name() == "incarnation")
    };
    if has_failed && fs::read_dir(node)?.all(is_marker) { remove_folder(node) } else { Ok(()) }
}

fn remove_folder(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
