//! Recovers a replica from its data directory, record by record, so that a long WAL need not fit in memory.

use cluster::Replica as ReplicaId;

use super::{Base, Limits, Replica};
use crate::state::{Record, ReplicaWalState};
use crate::{Payload, Position, ProtocolRules};

/// A recovery in progress. It starts with the state of a snapshot and replays the WAL records in order.
#[derive(Debug)]
pub struct ReplicaRecovery<P> {
    me: ReplicaId,
    limits: Limits,
    rules: ProtocolRules,
    /// Last position in the snapshot. Earlier WAL records are only kept for peers.
    from: Position,
    floor: Option<Position>,
    /// Last data position in the snapshot.
    base_data: Position,
    replica: Option<Replica<P>>,
    /// Last position in the WAL, readable or not.
    last: Position,
    /// Whether there is no snapshot, and the WAL does not begin with the first record of the directory.
    lacks_start: bool,
}

impl<P: Payload> ReplicaRecovery<P> {
    /// `base` is the state of the newest snapshot, if there is one.
    pub fn begin(me: ReplicaId, base: Option<&Base>, limits: Limits, rules: ProtocolRules) -> ReplicaRecovery<P> {
        let from = base.map_or(0, |base| base.position);
        let replica = base.map(|base| Replica::over(me.clone(), base.state.clone(), 0, limits, rules));
        let base_data = base.map_or(0, |base| base.state.data_position);
        ReplicaRecovery { me, limits, rules, from, floor: None, base_data, replica, last: from, lacks_start: false }
    }

    /// Replays the next WAL record.
    pub fn record(&mut self, position: Position, record: &Record<P>) {
        self.count_position(position);
        if self.replica.is_none() && !self.lacks_start {
            match record {
                Record::Adopted(entry) => {
                    let state = ReplicaWalState::new(&self.me, entry);
                    self.replica = Some(Replica::over(self.me.clone(), state, 0, self.limits, self.rules));
                }
                Record::Batch(_)
                | Record::Part(_)
                | Record::Merged(_)
                | Record::Filled(_)
                | Record::Covered { .. }
                | Record::Sealed { .. }
                | Record::Dropped { .. }
                | Record::Freed { .. }
                | Record::Reopened { .. }
                | Record::Watermark { .. } => self.lacks_start = true,
            }
        }
        let Some(replica) = &mut self.replica else { return };
        // Records that the snapshot contains are only kept for peers.
        if position > self.from {
            replica.state.apply(&replica.me, position, record, replica.rules);
        }
        replica.remember(position, record);
    }

    /// Skips a record that cannot be read. Only for a group of one: larger groups pull what is missing.
    pub fn lost(&mut self, position: Position) {
        self.count_position(position);
    }

    /// The state after the records so far. `None` if there is no snapshot and no first record.
    pub fn state(&self) -> Option<&ReplicaWalState> {
        self.replica.as_ref().map(|replica| &replica.state)
    }

    /// Returns the recovered replica, with all records synced. `None` if there is neither a snapshot nor a WAL from its
    /// beginning. `floor` is the last truncated position; it is only used if no record was read.
    pub fn finish(self, floor: Position) -> Option<Replica<P>> {
        let mut replica = self.replica?;
        replica.floor = self.floor.unwrap_or(floor);
        // The last truncated data position is not stored, so use an upper bound.
        replica.floor_data = replica.floor.min(self.base_data);
        replica.appended = self.last;
        replica.synced = self.last;
        replica.durable = replica.state.clone();
        Some(replica)
    }

    fn count_position(&mut self, position: Position) {
        self.floor.get_or_insert(position.saturating_sub(1));
        self.last = self.last.max(position);
    }
}

impl<P: Payload> Replica<P> {
    /// Recovers a replica from a snapshot and its WAL records, all synced. `None` if there is neither a snapshot nor a
    /// WAL from its beginning.
    pub fn recover<'a>(
        me: ReplicaId,
        base: Option<&Base>,
        floor: Position,
        records: impl IntoIterator<Item = (Position, &'a Record<P>)>,
        limits: Limits,
        rules: ProtocolRules,
    ) -> Option<Replica<P>>
    where
        P: 'a,
    {
        let mut recovery = ReplicaRecovery::begin(me, base, limits, rules);
        records.into_iter().for_each(|(position, record)| recovery.record(position, record));
        recovery.finish(floor)
    }
}
