//! The admin API of `narthex all`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use bucket::Blocks;
use cluster::{Command, Feature, Features};
use control_plane::single;
use deletions::{DeletionRequest, Deletions};
use futures::FutureExt;
use futures::future::BoxFuture;
use ingester::Ingester;
use model::{TimestampMs, date};
use process::clock;
use querier::{AdminError, Administration, SnapshotHead};
use raft::Node;
use tenants::Tenants;
use tokio::sync::Notify;

const SNAPSHOT_ATTEMPTS_MAX: usize = 10;

/// Deletes series of this process, and copies its blocks.
pub(super) struct LocalAdministration {
    pub(super) control_plane: Arc<Node>,
    pub(super) ingester: Arc<Ingester>,
    pub(super) blocks: Arc<Blocks>,
    /// The folder `snapshots` of the data directory.
    pub(super) snapshots: PathBuf,
    /// Starts a round of the compactor.
    pub(super) compact: Arc<Notify>,
    pub(super) tenants: Tenants,
}

/// As Prometheus names them: `20171210T211224Z-2be650b6d019eb54`.
fn snapshot_name(now: TimestampMs) -> String {
    let seconds: String = date::format(now).chars().take(19).filter(|c| !matches!(c, '-' | ':')).collect();
    format!("{seconds}Z-{:016x}", rand::random::<u64>() >> 1)
}

impl LocalAdministration {
    /// Begins anew if the compactor deletes a block meanwhile: its samples are in another one then.
    async fn write_snapshot(&self, folder: &Path, head: SnapshotHead) -> anyhow::Result<()> {
        for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
            if self.try_snapshot(folder, head).await? {
                return Ok(());
            }
            std::fs::remove_dir_all(folder)?;
        }
        anyhow::bail!("the compactor keeps replacing blocks; try again when it has finished")
    }

    /// Returns false if a block was deleted before it was linked.
    async fn try_snapshot(&self, folder: &Path, head: SnapshotHead) -> anyhow::Result<bool> {
        // In the order in which samples move on: a deletion is forgotten after its samples, a range after its blocks.
        let deletions = Deletions::new(self.control_plane.map()).current();
        std::fs::create_dir_all(folder)?;
        if head == SnapshotHead::Include {
            let ingester = self.ingester.clone();
            let folder = folder.to_owned();
            tokio::task::spawn_blocking(move || ingester.write_open_ranges(&folder)).await??;
        }
        self.blocks.refresh().await?;
        let superseded = self.blocks.superseded();
        for meta in self.blocks.metas().into_iter().filter(|meta| !superseded.contains_key(&meta.ulid)) {
            if !self.blocks.bucket().link_out(meta.ulid, folder).await? {
                return Ok(false);
            }
        }
        let cluster = self.control_plane.map().borrow().cluster().context("the cluster map has no cluster id")?;
        let folder = folder.to_owned();
        let cluster = cluster.to_string();
        tokio::task::spawn_blocking(move || compactor::remove_deleted(&folder, &cluster, &deletions)).await??;
        Ok(true)
    }
}

impl Administration for LocalAdministration {
    fn delete_series(&self, request: DeletionRequest) -> BoxFuture<'_, Result<(), AdminError>> {
        async move {
            let map = self.control_plane.map().borrow().clone();
            // One process enables the features that a deletion needs together with it.
            let features = [Feature::Compaction, Feature::DatedDeletions];
            let enabled = features.into_iter().fold(map.features(), Features::with);
            let deletion = request.prepare(&map, enabled, &self.tenants, &*self.blocks, clock::now()).await?;
            let Some(deletion) = deletion else { return Ok(()) };
            let proposed = single::propose_with(&self.control_plane, &features, Command::DeleteSeries(deletion));
            proposed.await.map_err(|e| AdminError::ControlPlane(e.into()))?;
            self.compact.notify_one();
            Ok(())
        }
        .boxed()
    }

    fn clean_tombstones(&self) {
        self.compact.notify_one();
    }

    fn snapshot(&self, head: SnapshotHead) -> BoxFuture<'_, Result<String, AdminError>> {
        async move {
            let name = snapshot_name(clock::now());
            let folder = self.snapshots.join(&name);
            if let Err(e) = self.write_snapshot(&folder, head).await {
                // A part of a snapshot must not be taken for a backup.
                drop(std::fs::remove_dir_all(&folder));
                return Err(AdminError::Snapshot { folder, cause: e.into() });
            }
            Ok(name)
        }
        .boxed()
    }
}
