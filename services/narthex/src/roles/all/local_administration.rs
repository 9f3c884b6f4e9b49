//! The admin API of `narthex all`.

use std::path::PathBuf;
use std::sync::Arc;

use bucket::Blocks;
use cluster::{Command, Feature};
use control_plane::single;
use deletions::new_deletion;
use futures::FutureExt;
use futures::future::BoxFuture;
use ingester::Ingester;
use model::{Matcher, TenantId, TimeRange, TimestampMs, date};
use querier::{Administration, SnapshotHead};
use raft::Node;
use server::clock;
use tokio::sync::Notify;

/// Deletes series of this process, and copies its blocks.
pub(super) struct LocalAdministration {
    pub(super) control_plane: Arc<Node>,
    pub(super) ingester: Arc<Ingester>,
    pub(super) blocks: Arc<Blocks>,
    /// The folder `snapshots` of the data directory.
    pub(super) snapshots: PathBuf,
    /// Starts a round of the compactor.
    pub(super) compact: Arc<Notify>,
}

/// As Prometheus names them: `20171210T211224Z-2be650b6d019eb54`.
fn snapshot_name(now: TimestampMs) -> String {
    let seconds: String = date::format(now).chars().take(19).filter(|c| !matches!(c, '-' | ':')).collect();
    format!("{seconds}Z-{:016x}", rand::random::<u64>() >> 1)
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
            let Some(deletion) = deletion else { return Ok(()) };
            let proposed =
                single::propose_with(&self.control_plane, Feature::Compaction, Command::DeleteSeries(deletion));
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
            let failed =
                |e: &dyn std::error::Error| format!("create snapshot {}: {}", folder.display(), storage::chain(e));
            std::fs::create_dir_all(&folder).map_err(|e| failed(&e))?;
            let superseded = self.blocks.superseded();
            for meta in self.blocks.metas().into_iter().filter(|meta| !superseded.contains_key(&meta.ulid)) {
                self.blocks.bucket().link_out(meta.ulid, &folder).await.map_err(|e| failed(&e))?;
            }
            if head == SnapshotHead::Include {
                let (ingester, folder) = (self.ingester.clone(), folder.clone());
                let written = tokio::task::spawn_blocking(move || ingester.write_open_ranges(&folder)).await;
                written.map_err(|e| failed(&e))?.map_err(|e| failed(&e))?;
            }
            Ok(name)
        }
        .boxed()
    }
}
