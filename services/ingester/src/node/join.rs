//! How a node becomes a member, and when it gives up its data directory.

use std::sync::Arc;
use std::time::Duration;

use data_dir::unsynced;
use process::{clock, stopped};
use tracing::{info, warn};

use super::tasks::MemberTasks;
use super::{Context, NodeError, REPORT_INTERVAL};
use crate::member_slot::entry_of;
use crate::{OpenError, StartOptions, Sync as WalSync, open_sender};

/// A cluster map proves that this node was replaced only if it was confirmed at least this long after the start. The
/// membership is older than the start.
const MAP_MARGIN: Duration = Duration::from_secs(5);

/// Maximum size of the WAL that waits for a `remote_write` destination, or half of `--wal.retention-bytes` if that is
/// less. The rest is for members that are down.
const BACKLOG_BYTES_MAX: u64 = 4 << 30;

/// How long a stop may take to send pending samples. The next ingester sends the rest.
const FLUSH_DEADLINE: Duration = Duration::from_secs(5);

impl Context {
    /// Waits until the cluster map names this ingester as a member, and runs it as one.
    pub(super) async fn wait_and_run(self: Arc<Context>) -> Result<(), NodeError> {
        let mut map = self.config.map.clone();
        let mut stop = self.stopped();
        let replica = self.config.replica.clone();
        tokio::select! {
            // Cancel-safe because all of them only wait.
            named = map.wait_for(|map| entry_of(map, &replica).is_some()) => { named.map_err(|_| NodeError::NoMember)?; }
            () = self.until_replaced() => {
                self.on_replaced();
                return Ok(());
            }
            () = stopped(&mut stop) => return Ok(()),
        }
        self.join_group().await?.run().await
    }

    /// Resolves if the directory belongs to a former member: it has a WAL, and the current map does not name it. Never
    /// resolves without an earlier map, because the WAL may then belong to another cluster.
    async fn until_replaced(&self) {
        let wal = self.config.storage.join("log");
        let has_wal = std::fs::read_dir(wal).is_ok_and(|mut files| files.next().is_some());
        let started = tokio::time::Instant::now();
        if !has_wal || !self.config.had_map {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let is_current = (self.config.map_age)().is_some_and(|age| age + MAP_MARGIN < started.elapsed());
            if is_current && entry_of(&self.config.map.borrow(), &self.config.replica).is_none() {
                return;
            }
        }
    }

    /// Opens the data directory as the member that the cluster map names, and fills the slot.
    pub(super) async fn join_group(self: Arc<Context>) -> Result<MemberTasks, NodeError> {
        let map = self.config.map.borrow().clone();
        let entry = entry_of(&map, &self.config.replica).ok_or(NodeError::NoMember)?;
        let storage = &self.config.storage;
        let group = entry.id();
        let cluster = map.cluster().ok_or(NodeError::NoMember)?;
        data_dir::claim_for_cluster(storage, cluster)?;
        // Without peers, nothing can replace lost samples: the member continues with what it has.
        let has_peers = entry.newest().members.len() > 1;
        let boot_id = unsynced::boot_id()?;
        if has_peers && unsynced::may_be_lost(storage, &boot_id)? {
            data_dir::quarantine(storage)?;
            return Err(NodeError::PowerLost);
        }
        if has_peers && self.config.wal_sync != WalSync::EveryCommit {
            warn!(
                "with --wal.sync=interval a member gives its directory up after a power loss, and a group that loses power at once all of them"
            );
            unsynced::mark(storage, &boot_id)?;
        }
        let options = StartOptions {
            storage,
            replica: self.config.replica.clone(),
            entry,
            map: self.config.map.clone(),
            wal_sync: self.config.wal_sync,
            cluster_series_max: self.config.cluster_series_max,
            tenants: self.config.tenants.clone(),
            wal_bytes_max: Some(self.config.wal_bytes_max),
            progress: self.config.replay.clone(),
            time: self.time.clone(),
            config: self.config.config.clone(),
            process: &self.config.process,
        };
        let ingester = match crate::start(options).await {
            Err(e @ OpenError::Corrupt(_)) => {
                data_dir::quarantine(storage)?;
                return Err(NodeError::GivenUp(e));
            }
            // A node is in one group at a time. So this directory is that of a former member of the other group.
            Err(e @ OpenError::OtherGroup { .. }) => {
                data_dir::retire(storage)?;
                return Err(NodeError::GivenUp(e));
            }
            opened => opened?,
        };
        if self.config.wal_sync == WalSync::EveryCommit {
            // Opening has synced the WAL, even if an earlier process with `interval` was killed. That process's marker
            // file would be wrong after the next reboot.
            unsynced::unmark(storage)?;
        }
        ingester.follow_owners(map);
        let backlog_bytes_max = BACKLOG_BYTES_MAX.min(self.config.wal_bytes_max / 2);
        let options =
            remote_write_sender::Options { flush_deadline: FLUSH_DEADLINE, backlog_bytes_max, ..Default::default() };
        let sender =
            open_sender(&ingester, storage, options, self.config.transport.clone(), &self.config.process).await?;
        // Only a group with one member opens a WAL with lost records; other members go to quarantine above.
        let lost = (!ingester.recovery().lost.is_empty()).then(|| ingester.unclosed_range(clock::now()));
        self.slot.fill(ingester.clone(), lost);
        info!(%group, "this ingester is a member");
        Ok(MemberTasks { ingester, sender, cluster, lost, context: self })
    }
}
