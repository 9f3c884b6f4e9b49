//! The admin API: deletions, and the snapshots of a single process.

use std::path::Path;

use cluster::ClusterCommand;
use compactor::CompactorControlPlane;
use deletions::{DeletionRequest, Deletions};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{TimestampMs, date};
use process::clock;
use querier::{AdminError, Administration, SnapshotHead};
use storage::ImportedBlocks;
use tenants::Tenants;

use crate::node::{LocalStorage, NodeMode};
use crate::status::RecentSamples;

const SNAPSHOT_ATTEMPTS_MAX: usize = 10;

pub(super) struct Admin {
    pub(super) mode: NodeMode,
    pub(super) recent: RecentSamples,
    pub(super) tenants: Tenants,
}

impl Administration for Admin {
    fn delete_series(&self, request: DeletionRequest) -> BoxFuture<'_, Result<(), AdminError>> {
        async move {
            let mut maps = self.mode.map();
            let map = maps.borrow().clone();
            let blocks: &dyn ImportedBlocks = match &self.recent {
                RecentSamples::Local(local) => &*local.blocks,
                RecentSamples::Cluster(cluster) => cluster,
            };
            let deletion = request.prepare(&map, &self.tenants, blocks, clock::now()).await?;
            let Some(deletion) = deletion else { return Ok(()) };
            let id = deletion.id;
            self.mode.propose(ClusterCommand::DeleteSeries(deletion)).await.map_err(AdminError::ControlPlane)?;
            if self.mode.member().is_some() {
                // The next query to this node does not see the samples. Other nodes get the map at the same time.
                let seen = maps.wait_for(|map| map.deletions().any(|deletion| deletion.id == id)).await;
                seen.map(drop).map_err(|_| AdminError::Stopping)?;
            }
            self.clean_tombstones();
            Ok(())
        }
        .boxed()
    }

    /// Does nothing in a cluster, whose compactors clean tombstones continuously.
    fn clean_tombstones(&self) {
        if let NodeMode::Single(local) = &self.mode {
            local.compact.notify_one();
        }
    }

    fn snapshot(&self, head: SnapshotHead) -> BoxFuture<'_, Result<String, AdminError>> {
        async move {
            let local = self.mode.local().ok_or(AdminError::SnapshotOfCluster)?;
            let name = snapshot_name(clock::now());
            let folder = local.folder.join("snapshots").join(&name);
            if let Err(e) = write_snapshot(local, &folder, head).await {
                // A part of a snapshot must not be taken for a backup.
                drop(std::fs::remove_dir_all(&folder));
                return Err(AdminError::Snapshot { folder, cause: e.into() });
            }
            Ok(name)
        }
        .boxed()
    }
}

/// As Prometheus names them: `20171210T211224Z-2be650b6d019eb54`.
fn snapshot_name(now: TimestampMs) -> String {
    let seconds: String = date::format(now).chars().take(19).filter(|c| !matches!(c, '-' | ':')).collect();
    format!("{seconds}Z-{:016x}", rand::random::<u64>() >> 1)
}

/// Begins anew if the compactor deletes a block meanwhile: its samples are in another one then.
async fn write_snapshot(local: &LocalStorage, folder: &Path, head: SnapshotHead) -> anyhow::Result<()> {
    for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
        if try_snapshot(local, folder, head).await? {
            return Ok(());
        }
        std::fs::remove_dir_all(folder)?;
    }
    anyhow::bail!("the compactor keeps replacing blocks; try again when it has finished")
}

/// Returns false if a block was deleted before it was linked.
async fn try_snapshot(local: &LocalStorage, folder: &Path, head: SnapshotHead) -> anyhow::Result<bool> {
    // In the order in which samples move on: a deletion is forgotten after its samples, a range after its blocks.
    let deletions = Deletions::new(local.control_plane.map()).current();
    std::fs::create_dir_all(folder)?;
    if head == SnapshotHead::Include {
        let ingester = local.ingester.clone();
        let folder = folder.to_owned();
        tokio::task::spawn_blocking(move || ingester.write_open_ranges(&folder)).await??;
    }
    local.blocks.refresh().await?;
    let superseded = local.blocks.superseded();
    for meta in local.blocks.metas().into_iter().filter(|meta| !superseded.contains_key(&meta.ulid)) {
        if !local.blocks.bucket().link_out(meta.ulid, folder).await? {
            return Ok(false);
        }
    }
    let folder = folder.to_owned();
    let cluster = local.cluster.to_string();
    tokio::task::spawn_blocking(move || compactor::remove_deleted(&folder, &cluster, &deletions)).await??;
    Ok(true)
}
