//! Keeps ranges open for the backlog of an outage: watches whether writes work, and keeps the outages in a file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeState, Role};
use disk::{Disk, RealDisk};
use health::{Problem, ProblemName};
use limits::Mark;
use model::{DurationMs, TimestampMs};
use process::{Process, task};
use tokio::task::JoinHandle;
use tracing::warn;

use crate::Ingester;
use crate::outages::WriteOutages;

const FILE: &str = "outages";
const INTERVAL: Duration = Duration::from_secs(5);

impl Ingester {
    /// Watches for outages until the ingester stops. The process has last run at `stopped_at`.
    pub(crate) fn watch_outages(self: &Arc<Ingester>, storage: &Path, stopped_at: TimestampMs, process: &Process) {
        let file = storage.join(FILE);
        let mut saved = std::fs::read_to_string(&file).unwrap_or_default();
        *self.outages.lock() = WriteOutages::at_start(&saved, stopped_at, (process.clock)());
        let weak = Arc::downgrade(self);
        process.health.add_source(move || weak.upgrade()?.backlog_problem());
        let weak = Arc::downgrade(self);
        let Process { clock, memory, .. } = process.clone();
        drop(task::spawn("outages", async move {
            // The loop does not await the save: a hanging disk is an outage, which this loop has to detect.
            let mut saving: Option<JoinHandle<()>> = None;
            while let Some(ingester) = weak.upgrade().filter(|ingester| !ingester.shared.lock().stopping) {
                ingester.observe_outage(clock(), &memory).await;
                let text = ingester.outages.lock().to_text();
                drop(ingester);
                if text != saved && saving.as_ref().is_none_or(JoinHandle::is_finished) {
                    saved.clone_from(&text);
                    saving = Some(save(file.clone(), text));
                }
                tokio::time::sleep(INTERVAL).await;
            }
        }));
    }

    pub(crate) fn outage_start(&self) -> Option<TimestampMs> {
        self.outages.lock().start(self.now())
    }

    pub(crate) async fn observe_outage(&self, now: TimestampMs, memory: &limits::Memory) {
        let has_quorum = self.has_write_quorum() && !self.is_full_substitute();
        let is_up = has_quorum && self.owners.read().as_ref().is_none_or(|owners| takes_writes(&owners.map));
        if is_up {
            self.outages.lock().record_up(now);
        } else {
            self.outages.lock().record_down(now);
        }
        if self.outage_start().is_none() {
            return;
        }
        // Ended series are only freed with their ranges, and must not use up the capacity for new series.
        let used = self.limit_status();
        let is_near = |used: u64, max: u64| max > 0 && used >= max - max / 10;
        self.outages.lock().lacks_memory = !memory.has_capacity(Mark::High, 0)
            || is_near(used.bytes, used.bytes_max)
            || is_near(used.series, used.series_max);
        // If only this member was down, the group has had no outage, and senders have no backlog.
        if let Some(members) = self.pulls.members()
            && self.outages.lock().is_noticed_by_all(now)
            && writer::outage_of(&self.entry(), &**members).await == Ok(None)
        {
            self.outages.lock().clear();
        }
    }

    /// Whether this member and enough of its peers store samples.
    fn has_write_quorum(&self) -> bool {
        let status = self.status();
        let entry = self.entry();
        let members = &entry.newest().members;
        let peers = members.iter().filter_map(|member| status.peers.get(&member.replica));
        status.wal_failure.is_none() && peers.filter(|peer| peer.keeps_up(self.now())).count() >= members.len() / 2
    }

    fn backlog_problem(&self) -> Option<Problem> {
        const NAME: ProblemName = ProblemName::BacklogAccepted;
        let outages = self.outages.lock();
        let start = model::date::format(outages.start(self.now())?);
        if outages.lacks_memory {
            let text = format!(
                "Ranges do not stay open for the backlog of the outage at {start}: memory or series are near their limit."
            );
            return Some(Problem::warning(NAME, "", text, "Raise --memory.limit or --storage.max-series."));
        }
        let left = DurationMs::mins((outages.time_left()?.0 / 60_000).max(1));
        let text = format!(
            "Ranges stay open for the backlog of the outage at {start}, until writes have worked for {left} more."
        );
        Some(Problem::info(NAME, "", text, "If senders need longer, raise storage.tsdb.out_of_order_time_window."))
    }
}

/// Whether some node receives samples, and all groups store them. One group that does not store them blocks all senders
/// until it has failed over. A cluster that never had a node to receive samples has no senders.
fn takes_writes(map: &ClusterMap) -> bool {
    let nodes = map.nodes().map(|(_, node)| node);
    let receivers = nodes.filter(|node| node.roles.contains(Role::Distributor) || node.roles.contains(Role::Querier));
    let states: Vec<NodeState> = receivers.map(|node| node.state).collect();
    (states.is_empty() || states.contains(&NodeState::Up))
        && membership::groups_without_quorum(map).into_iter().all(|group| map.has_failed_over(group))
}

fn save(file: PathBuf, text: String) -> JoinHandle<()> {
    tokio::task::spawn_blocking(move || {
        if let Err(error) = RealDisk.replace(&file, text.as_bytes()) {
            warn!(%error, file = %file.display(), "write outages failed: after a restart, their backlog may be rejected");
        }
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_cluster_that_only_scrapes_has_no_outage() {
        assert!(super::takes_writes(&writer::testing::ControlPlaneModel::new(1, 3, 16).map()));
    }
}
