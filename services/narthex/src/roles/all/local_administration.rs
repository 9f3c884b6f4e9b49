//! The admin API of `narthex all`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use bucket::Blocks;
use cluster::{Command, Feature};
use control_plane::single;
use deletions::{Deletions, check_share, cover_imports, new_deletion};
use futures::FutureExt;
use futures::future::BoxFuture;
use ingester::Ingester;
use model::{Matcher, TenantId, TimeRange, TimestampMs, date};
use querier::{Administration, SnapshotHead};
use raft::Node;
use server::clock;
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
    fn delete_series(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let deletion = new_deletion(tenant, &matchers, range, clock::now()).map_err(|e| e.to_string())?;
            let Some(mut deletion) = deletion else { return Ok(()) };
            if self.tenants.are_enabled() {
                check_share(self.control_plane.map().borrow().deletions(), &deletion).map_err(|e| e.to_string())?;
            }
            cover_imports(&mut deletion, &*self.blocks).await;
            let features = [Feature::Compaction, Feature::DatedDeletions];
            let proposed = single::propose_with(&self.control_plane, &features, Command::DeleteSeries(deletion));
            proposed.await.map_err(|e| storage::chain(&e))?;
            self.compact.notify_one();
            Ok(())
        }
        .boxed()
    }

    fn clean_tombstones(&self) -> BoxFuture<'_, Result<(), String>> {
        self.compact.notify_one();
        futures::future::ready(Ok(())).boxed()
    }

    fn snapshot(&self, head: SnapshotHead) -> BoxFuture<'_, Result<String, String>> {
        async move {
            let name = snapshot_name(clock::now());
            let folder = self.snapshots.join(&name);
            if let Err(e) = self.write_snapshot(&folder, head).await {
                // A part of a snapshot must not be taken for a backup.
                drop(std::fs::remove_dir_all(&folder));
                return Err(format!("create snapshot {}: {e:#}", folder.display()));
            }
            Ok(name)
        }
        .boxed()
    }
}
