//! Opens the data directory of an ingester: loads the newest snapshot of the head, and replays the WAL on several
//! threads.
//!
//! A group of one replays only the WAL after the snapshot, and continues with the readable part if something is
//! corrupt. A member of a larger group also reads the batches that a peer lacked when the snapshot was written, because
//! peers request them by name. If something is corrupt, opening fails.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};

use batch::Batch;
use head::{ApplyOutcome, Head};
use limits::MemoryPurpose;
use model::TimestampMs;
use replication::replica::{Base, Limits, Replica, ReplicaEffects, ReplicaRecovery as CoreRecovery};
use replication::{ProtocolRules, Record, ReplicaWalState};
use wal::{Event, Writer};

use crate::config::Config;
use crate::group::Core;
use crate::id_tables::{TableFiles, TableReader};
use crate::ingester::OpenError;
use crate::records::{self, RecordError};
use crate::series_limits::SeriesShares;
use crate::wal_marker;

/// Maximum number of threads that apply batches, one per core. Each partition belongs to one of them.
const WORKERS_MAX: usize = 8;
/// Maximum number of queued batches per thread, if the memory allows it. The threads share the batches.
const QUEUE_MAX: usize = 32;
/// Maximum memory of a queued batch.
const QUEUED_BYTES_MAX: usize = 2 * batch::BATCH_BYTES_MAX;

/// What was found when the data directory was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Number of records read from the WAL.
    pub records: u64,
    /// Decoded size of the batches after the snapshot.
    pub replayed_bytes: usize,
    /// Largest number of ranges that the head held during the replay.
    pub ranges_max: usize,
    /// Position of the loaded snapshot.
    pub snapshot: u64,
    /// Position of the last record in the WAL.
    pub last: u64,
    pub corrupt_snapshots: Vec<String>,
    /// Lost positions of the WAL, as (first, last).
    pub lost: Vec<(u64, u64)>,
    /// Bytes at the end of the WAL that form no record.
    pub torn_bytes: u64,
    /// Whether the beginning of the WAL is lost, and with it the state of closed ranges.
    pub lost_beginning: bool,
    /// Whether the files of the WAL were deleted.
    pub wal_was_emptied: bool,
    /// Number of records with a correct checksum that were corrupted before they were written, or whose table of ids is
    /// corrupt in both copies. They also count as lost.
    pub rejected_records: u64,
    /// The first position of each table of ids that is corrupt in both copies.
    pub corrupt_tables: BTreeSet<u64>,
    /// Problems found while batches were applied.
    pub applied: ApplyOutcome,
}

/// Corruption in the data directory of a member of a larger group. The member may have lost data that it acknowledged,
/// so it must not continue as the same incarnation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirectoryCorruption {
    /// Corrupt records, given by position.
    #[error("WAL records {first} to {last} are corrupt")]
    Lost { first: u64, last: u64 },
    #[error("WAL record {position} cannot be read")]
    Record {
        position: u64,
        #[source]
        source: RecordError,
    },
    #[error("WAL record {position} needs the files log/ids-{table:020}-*, which are missing or corrupt")]
    Table { position: u64, table: u64 },
    /// The WAL ends before the position of a snapshot.
    #[error("the WAL ends at record {last}, but a snapshot contains record {seen}")]
    Short { last: u64, seen: u64 },
    /// The WAL starts after the position of the newest readable snapshot.
    #[error("the WAL starts at record {first}, and no readable snapshot contains the records before it")]
    MissingStart { first: u64 },
    /// Found while the ingester runs: a peer has copied batches from the WAL that are no longer there.
    #[error("the WAL ends at batch {last}, but a peer holds it up to {held}")]
    LostEnd { last: u64, held: u64 },
}

pub(crate) struct OpenedStorage {
    pub(crate) head: Head,
    pub(crate) core: Core,
    /// The first records to append to the WAL.
    pub(crate) effects: ReplicaEffects<Arc<Batch>>,
    pub(crate) wal: Writer,
    /// All freed ranges end before this time.
    pub(crate) freed_before: TimestampMs,
    pub(crate) recovery: RecoveryReport,
}

pub(crate) fn open(config: &Config, limits: Limits, shares: &SeriesShares) -> Result<OpenedStorage, OpenError> {
    let head_limits = head::Limits {
        partition_count: config.partition_count,
        exemplars_max: config.exemplars_max,
        ..head::Limits::default()
    };
    let folder: &Path = &config.folder;
    let (head, from) = Head::open(config.disk.clone(), folder, head_limits)?;
    shares.limit(&head);
    head.limit_memory(config.memory.budget(MemoryPurpose::Metadata));
    let mut recovery = RecoveryReport {
        snapshot: from.position,
        corrupt_snapshots: from.corrupt_snapshots,
        ..RecoveryReport::default()
    };
    let base = match &from.extra[..] {
        [] => None,
        extra => Some(Base { position: from.position, state: records::decode_state(extra)? }),
    };
    let is_alone = |entry: &replication::GroupEntry| entry.generations().iter().all(|g| g.members.len() == 1);
    let alone = is_alone(&config.entry) && base.as_ref().is_none_or(|base| is_alone(&base.state.entry));
    let mut core = CoreRecovery::begin(config.replica.clone(), base.as_ref(), limits, ProtocolRules::ALL);
    // Includes the record at the snapshot's position, which shows whether the WAL still reaches that far.
    let read_from = if alone { from.position } else { from.position.min(from.covered) }.max(1);
    let worker_count = std::thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX);
    let queue_max = queue_max(config.memory.plan().bytes_max(MemoryPurpose::Replay));
    let mut reservation = config.memory.budget(MemoryPurpose::Replay).reservation();
    reservation.force(wal::READER_BYTES + queue_max * QUEUED_BYTES_MAX);
    let mut failure = None;
    // A member of a larger group learns from its peers that its WAL is gone.
    recovery.wal_was_emptied =
        alone && wal_marker::exists(config) && wal::bytes_from(&*config.disk, &folder.join("log"), 1)? == 0;
    config.progress.begin(wal::bytes_from(&*config.disk, &folder.join("log"), read_from)?);
    let tables = TableFiles::new(config.disk.clone(), &folder.join("log"));
    let snapshot_end = head.newest_held().max(from.position);
    let mut freed_before = TimestampMs::MIN;
    let mut wal = std::thread::scope(|scope| -> Result<Writer, OpenError> {
        let mut workers = Vec::new();
        let mut senders: Vec<SyncSender<ReplayTask>> = Vec::new();
        for worker in 0..worker_count {
            let (sender, tasks) = sync_channel(queue_max);
            senders.push(sender);
            let head = &head;
            workers.push(scope.spawn(move || replay(head, |partition| partition % worker_count == worker, tasks)));
        }
        let mut replayer = Replayer {
            head: &head,
            senders,
            tables: TableReader::new(&tables),
            config,
            limits,
            alone,
            snapshot: base.as_ref().map_or(0, |base| base.position),
            snapshot_end,
            has_ranges_to_free: false,
            freed_before: &mut freed_before,
            core: &mut core,
            recovery: &mut recovery,
            failure: &mut failure,
        };
        let wal = Writer::open(config.disk.clone(), &folder.join("log"), config.wal, read_from, |e| replayer.take(e));
        drop(replayer);
        for worker in workers {
            recovery.applied.add(worker.join().expect("replaying does not panic")?);
        }
        Ok(wal?)
    })?;
    if let Some(failure) = failure {
        return Err(failure);
    }
    config.progress.finish();
    let seen = base.as_ref().map_or(0, |base| base.position.max(base.state.data_position)).max(head.newest_held());
    // An emptied WAL had at least the entry of its group.
    let seen = seen.max(recovery.wal_was_emptied.into());
    recovery.lost_beginning = recovery.wal_was_emptied && head.time_bounds().is_none();
    if !alone && wal.last() < seen {
        return Err(DirectoryCorruption::Short { last: wal.last(), seen }.into());
    }
    if wal.last() < seen {
        // The host failed before the WAL was synced, or the WAL was deleted. New records must not reuse these
        // positions, because partitions skip positions that they already contain.
        recovery.lost.push((wal.last() + 1, seen));
        core.lost(seen);
        drop(wal);
        wal = Writer::open(config.disk.clone(), &folder.join("log"), config.wal, seen + 1, drop)?;
    }
    recovery.last = wal.last();
    if !alone && wal.first() > recovery.snapshot + 1 {
        return Err(DirectoryCorruption::MissingStart { first: wal.first() }.into());
    }
    if wal.first() > recovery.snapshot + 1 {
        // No readable snapshot contains the records before the start of the WAL.
        recovery.lost.push((recovery.snapshot + 1, wal.first() - 1));
        recovery.lost_beginning = true;
    }
    head.replayed(wal.last());
    let (core, effects) = match core.finish(wal.first() - 1) {
        None if wal.last() == 0 => Replica::new(config.replica.clone(), &config.entry, limits, ProtocolRules::ALL),
        None if !alone => return Err(DirectoryCorruption::MissingStart { first: wal.first() }.into()),
        // No record of the WAL is readable. New ones are numbered after its end.
        None => {
            let state = ReplicaWalState::new(&config.replica, &config.entry);
            let base = Base { position: wal.last(), state };
            let core = CoreRecovery::begin(config.replica.clone(), Some(&base), limits, ProtocolRules::ALL);
            (core.finish(wal.last()).expect("it starts with a state"), ReplicaEffects::default())
        }
        Some(mut core) => {
            if core.durable().entry.id() != config.entry.id() {
                return Err(OpenError::OtherGroup { found: core.durable().entry.id(), wanted: config.entry.id() });
            }
            let effects = core.adopt(&config.entry);
            (core, effects)
        }
    };
    assert_eq!(core.synced_position(), wal.last(), "the replica and the log count the same records");
    wal_marker::write(config);
    drop_freed(core.durable(), &head, &mut freed_before, &mut recovery);
    Ok(OpenedStorage { head, core, effects, wal, freed_before, recovery })
}

/// Drops the samples of freed ranges that the replay has restored. Raises `freed_before` to the end of those ranges.
fn drop_freed(state: &ReplicaWalState, head: &Head, freed_before: &mut TimestampMs, recovery: &mut RecoveryReport) {
    let held = head.range_starts(TimestampMs::MIN, replication::range::RANGE).len();
    recovery.ranges_max = recovery.ranges_max.max(held);
    if let Some(before) = collectable(state, head) {
        head.drop_before(before);
        *freed_before = before.max(*freed_before);
    }
}

/// How many batches may wait for the threads, if the replay has this much memory.
fn queue_max(bytes_max: usize) -> usize {
    (bytes_max.saturating_sub(wal::READER_BYTES) / QUEUED_BYTES_MAX).clamp(1, QUEUE_MAX)
}

/// Returns the time before which the head may delete everything, because all its ranges before that are freed.
pub(crate) fn collectable(state: &ReplicaWalState, head: &Head) -> Option<TimestampMs> {
    let oldest_named = state.dropped.keys().next().copied().unwrap_or(state.watermark);
    if oldest_named == TimestampMs::MIN {
        return None;
    }
    let is_freed = |start: TimestampMs| match state.dropped.get(&start) {
        Some(drop) => drop.freed,
        None => start < state.watermark,
    };
    let held = head.range_starts(TimestampMs::MIN, replication::range::RANGE);
    held.into_iter().take_while(|start| is_freed(*start)).last().map(replication::range::end_of)
}

enum ReplayTask {
    /// `state` decides which samples are discarded; `None` keeps all.
    Apply { position: u64, batch: Arc<Batch>, state: Option<Arc<ReplicaWalState>> },
    /// The worker drops the sender when it has applied all earlier batches, or has failed.
    Flush(Sender<()>),
}

struct Replayer<'a> {
    head: &'a Head,
    senders: Vec<SyncSender<ReplayTask>>,
    tables: TableReader<'a>,
    config: &'a Config,
    limits: Limits,
    alone: bool,
    snapshot: u64,
    /// The last position that any partition of the snapshot contains.
    snapshot_end: u64,
    /// Consecutive [`Record::Freed`] share one walk over the head.
    has_ranges_to_free: bool,
    freed_before: &'a mut TimestampMs,
    core: &'a mut CoreRecovery<Arc<Batch>>,
    recovery: &'a mut RecoveryReport,
    /// The first reason why the directory cannot be opened.
    failure: &'a mut Option<OpenError>,
}

impl Replayer<'_> {
    /// Counts a record as lost. Fails if the ingester must not continue without it.
    fn skip_unreadable(&mut self, position: u64, payload: &[u8], source: RecordError) -> Result<(), OpenError> {
        let table = records::table_of(payload).filter(|_| source.has_unknown_ids());
        if !self.alone {
            let corruption = table.map_or(DirectoryCorruption::Record { position, source }, |table| {
                DirectoryCorruption::Table { position, table }
            });
            return Err(corruption.into());
        }
        // A crash never removes both files. An operator has moved the WAL without them, and can put them back.
        if let Some(path) = table.and_then(|table| self.tables.files().path_if_missing(table)) {
            return Err(OpenError::MissingTable { path });
        }
        self.recovery.corrupt_tables.extend(table);
        self.recovery.rejected_records += 1;
        match self.recovery.lost.last_mut().filter(|(_, last)| last + 1 == position) {
            Some((_, last)) => *last = position,
            None => self.recovery.lost.push((position, position)),
        }
        self.core.lost(position);
        Ok(())
    }

    fn take(&mut self, event: Event) {
        if self.failure.is_some() {
            return;
        }
        if let Event::Record { payload, .. } = &event {
            self.config.progress.add(wal::RECORD_HEADER_BYTES + payload.len());
        }
        match event {
            Event::Record { position, .. } if self.alone && position <= self.snapshot => {}
            Event::Record { position, payload } => {
                self.recovery.records += 1;
                let record = match records::read(&payload, &mut self.tables) {
                    Ok(record) => record,
                    Err(e) => return *self.failure = Some(e.into()),
                };
                match record {
                    Ok(record) => self.record(position, record),
                    Err(e) if e.is_of_another_version() => *self.failure = Some(e.into()),
                    Err(source) => *self.failure = self.skip_unreadable(position, &payload, source).err(),
                }
            }
            Event::Corruption { first, last, .. } if !self.alone => {
                *self.failure = Some(DirectoryCorruption::Lost { first, last }.into());
            }
            Event::Corruption { last, .. } if last <= self.snapshot => {}
            Event::Corruption { first, last, .. } => {
                self.recovery.lost.push((first.max(self.snapshot + 1), last));
                // Reported here, because no record may follow.
                self.core.lost(last);
            }
            Event::TornTail { bytes } => self.recovery.torn_bytes += bytes,
        }
    }

    fn record(&mut self, position: u64, record: records::Record) {
        if self.core.state().is_none() && !matches!(record, Record::Adopted(_)) {
            if !self.alone {
                *self.failure = Some(DirectoryCorruption::MissingStart { first: position }.into());
                return;
            }
            // The beginning is lost, and with it the group's entry. The configured entry replaces it, because a group
            // of one has no other member that could know a newer one.
            let state = ReplicaWalState::new(&self.config.replica, &self.config.entry);
            let base = Base { position: position - 1, state };
            *self.core = CoreRecovery::begin(self.config.replica.clone(), Some(&base), self.limits, ProtocolRules::ALL);
        }
        if matches!(record, Record::Freed { .. }) {
            // The snapshot can contain later samples, of a range that was reopened after this record.
            self.has_ranges_to_free = position > self.snapshot_end;
        } else if std::mem::take(&mut self.has_ranges_to_free) {
            self.free();
        }
        if let Record::Reopened { from } = record {
            *self.freed_before = from.min(*self.freed_before);
        }
        self.core.record(position, &record);
        let (Record::Batch(batch) | Record::Part(batch)) = record else { return };
        if position <= self.snapshot {
            return;
        }
        self.recovery.replayed_bytes += batch.bytes().len();
        self.head.note_bounds(&batch);
        let state = self.core.state().filter(|s| batch.time_bounds().is_some_and(|(mint, _)| mint < s.sealed_before.0));
        let state = state.map(|state| Arc::new(state.clone()));
        for sender in &self.senders {
            // If a worker has failed, joining it returns the error.
            drop(sender.send(ReplayTask::Apply { position, batch: batch.clone(), state: state.clone() }));
        }
    }

    /// Frees ranges at the same positions as the process that wrote the WAL. The WAL of a backlog can have more ranges
    /// than fit into memory together.
    fn free(&mut self) {
        let (pending, flushed) = channel();
        for sender in &self.senders {
            drop(sender.send(ReplayTask::Flush(pending.clone())));
        }
        drop(pending);
        flushed.recv().expect_err("workers only drop their sender");
        if let Some(state) = self.core.state() {
            drop_freed(state, self.head, self.freed_before, self.recovery);
        }
    }
}

fn replay(
    head: &Head,
    is_own: impl Fn(usize) -> bool,
    tasks: Receiver<ReplayTask>,
) -> Result<ApplyOutcome, head::Error> {
    let mut applied = ApplyOutcome::default();
    for task in tasks {
        let (position, batch, state) = match task {
            ReplayTask::Apply { position, batch, state } => (position, batch, state),
            ReplayTask::Flush(pending) => {
                drop(pending);
                continue;
            }
        };
        let keep = |at: TimestampMs| state.as_ref().is_none_or(|state| !state.discards(at));
        let keep: Option<head::Keep<'_>> = if state.is_some() { Some(&keep) } else { None };
        for section in batch.sections() {
            if is_own(section.partition.0 as usize) {
                applied.add(head.replay_section(position, section, keep)?);
            }
        }
    }
    Ok(applied)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_replay_with_little_memory_queues_few_batches() {
        assert_eq!([0, 8 << 20, 32 << 20, usize::MAX].map(super::queue_max), [1, 2, 14, 32]);
    }
}
