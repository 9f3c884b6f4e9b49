//! An ingester: a disk that keeps what was synced, and a process on it.

use std::sync::Arc;

use cluster::{Incarnation, NodeId, Replica as ReplicaId};
use model::TimestampMs;
use replication::closer::{Closer, CloserIdentity};
use replication::fill::Filler;
use replication::puller::Puller;
use replication::replica::{Base, Limits, Replica};
use replication::{GroupEntry, Position, ProtocolRule, ProtocolRules, Record, takes_part};

use crate::data::{Head, SimBatch, Winner};
use crate::quorum_read::OpenQuorumRead;

/// A record in the WAL. If it is a merged snapshot, `content` has its samples, for the checks.
#[derive(Clone, Debug)]
pub(crate) struct Logged {
    pub(crate) position: Position,
    pub(crate) record: Record<SimBatch>,
    pub(crate) content: Option<Arc<Head>>,
    pub(crate) at: TimestampMs,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) log: Vec<Logged>,
    /// Everything up to this position survives a crash.
    pub(crate) synced: Position,
    pub(crate) floor: Position,
    /// At most two, the older one first.
    pub(crate) snapshots: Vec<(Base, Head)>,
}

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) replica: Replica<SimBatch>,
    pub(crate) head: Head,
    pub(crate) puller: Puller,
    pub(crate) filler: Filler,
    pub(crate) closer: Closer,
    pub(crate) quorum_reads: Vec<OpenQuorumRead>,
}

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: ReplicaId,
    pub(crate) zone: usize,
    /// How far its clock is ahead.
    pub(crate) skew_ms: i64,
    pub(crate) up: bool,
    /// Number of the process. Messages to an earlier process are lost.
    pub(crate) epoch: u64,
    pub(crate) disk: Disk,
    /// The process, or while the node is down, the process that will run when it starts.
    pub(crate) process: Option<Process>,
    /// The replica whose disk was lost, until the control plane knows the new directory.
    pub(crate) lost: Option<ReplicaId>,
}

pub(crate) struct Setup {
    pub(crate) identity: CloserIdentity,
    pub(crate) limits: Limits,
    pub(crate) rules: ProtocolRules,
}

impl Setup {
    pub(crate) fn winner(&self) -> Winner {
        if self.rules.enforces(ProtocolRule::GreaterValueStays) { Winner::Greater } else { Winner::First }
    }
}

impl Node {
    pub(crate) fn new(index: usize, zone: usize, skew_ms: i64) -> Node {
        let node = NodeId::new(&format!("n{index}")).expect("a short name");
        let id = ReplicaId { node, incarnation: Incarnation(1) };
        let disk = Disk::default();
        Node { id, zone, skew_ms, up: true, epoch: 0, disk, process: None, lost: None }
    }

    /// Opens the data directory after a crash. Only the disk is left.
    pub(crate) fn reopen(&mut self, setup: &Setup) {
        self.epoch += 1;
        let newest = self.disk.snapshots.last();
        let records = self.disk.log.iter().map(|logged| (logged.position, &logged.record));
        let base = newest.map(|(base, _)| base);
        let recovered = Replica::recover(self.id.clone(), base, self.disk.floor, records, setup.limits, setup.rules);
        self.process = recovered.map(|replica| {
            let mut head = newest.map(|(_, head)| head.clone()).unwrap_or_default();
            let from = base.map_or(0, |base| base.position);
            // The replay may bring back samples that were discarded. They are freed with their range, as at the first
            // time.
            for logged in self.disk.log.iter().filter(|logged| logged.position > from) {
                apply(&mut head, &replica, &logged.record, logged.content.as_deref(), setup);
            }
            let freed = replica.durable().dropped.iter().filter(|(_, drop)| drop.freed);
            freed.for_each(|(start, _)| head.free(start.0));
            Process::over(replica, head, setup)
        });
    }

    /// Creates a data directory, once the cluster map says that the node is a member or the learner.
    pub(crate) fn create_directory(
        &mut self,
        entry: &GroupEntry,
        setup: &Setup,
    ) -> Option<replication::replica::ReplicaEffects<SimBatch>> {
        if self.process.is_some() || !takes_part(entry, &self.id) {
            return None;
        }
        let (replica, effects) = Replica::new(self.id.clone(), entry, setup.limits, setup.rules);
        self.process = Some(Process::over(replica, Head::default(), setup));
        Some(effects)
    }

    pub(crate) fn clock(&self, now: TimestampMs) -> TimestampMs {
        TimestampMs(now.0 + self.skew_ms)
    }
}

impl Process {
    fn over(replica: Replica<SimBatch>, head: Head, setup: &Setup) -> Process {
        let puller = Puller::default();
        let filler = Filler::new(setup.rules);
        Process {
            replica,
            head,
            puller,
            filler,
            closer: Closer::new(setup.identity, setup.rules),
            quorum_reads: Vec::new(),
        }
    }

    /// Start of the oldest range that has samples and is not dropped.
    pub(crate) fn oldest(&self) -> Option<TimestampMs> {
        self.head.starts().find(|start| !self.replica.durable().is_dropped(*start))
    }
}

/// Applies a synced record to the samples.
pub(crate) fn apply(
    head: &mut Head,
    replica: &Replica<SimBatch>,
    record: &Record<SimBatch>,
    content: Option<&Head>,
    setup: &Setup,
) {
    let state = replica.durable();
    let keeps = |at: i64| setup.rules.allows(ProtocolRule::DroppedNotKept, !state.discards(TimestampMs(at)));
    match record {
        Record::Batch(batch) | Record::Part(batch) => {
            let touches_dropped = batch.samples.iter().any(|s| !keeps(s.key.1));
            if touches_dropped && !setup.rules.enforces(ProtocolRule::RestOfBatchKept) {
                return;
            }
            head.defined |= batch.defines;
            for sample in batch.samples.iter().filter(|s| keeps(s.key.1)) {
                head.insert(sample.key, sample.value, setup.winner());
            }
        }
        // The parts before this record have merged the samples.
        Record::Merged(_) if setup.rules.enforces(ProtocolRule::SnapshotsMerge) => {}
        Record::Merged(_) => {
            let Some(content) = content else { return };
            head.ranges.clear();
            head.defined |= content.defined;
            for (key, value) in content.ranges.values().flatten().filter(|(key, _)| keeps(key.1)) {
                head.insert(*key, *value, setup.winner());
            }
        }
        Record::Freed { start } => {
            head.free(start.0);
        }
        Record::Adopted(_)
        | Record::Filled(_)
        | Record::Covered { .. }
        | Record::Sealed { .. }
        | Record::Dropped { .. }
        | Record::Reopened { .. }
        | Record::Watermark { .. } => {}
    }
}
