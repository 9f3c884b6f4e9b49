//! The state machine for openraft: the control plane's state in memory, and snapshots on disk.
//!
//! The state is not written with each command. After a restart, the node reads the newest snapshot and replays the Raft
//! log, up to the last committed entry.

use std::io;
use std::sync::{Arc, MutexGuard, PoisonError};

use bytes::Bytes;
use cluster::codec::DecodeError;
use cluster::{ClusterMap, ReplicatedState, RuleGroups, StoredRules};
use futures::{Stream, StreamExt as _};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use tokio::sync::{Mutex, watch};

use crate::codec;
use crate::disk::{Db, DiskBatch, KEY_SNAPSHOT, invalid};
use crate::flusher::Flusher;
use crate::store::RaftStore;
use crate::types::{LogId, Payload, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

pub(crate) struct ClusterStateMachine {
    last_applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: Snapshots,
    published: StateWatches,
}

/// What the node shows of the state, with a notification of each change.
pub(crate) struct StateWatches {
    /// The state itself, without notifications. The lock is never held over an await.
    pub(crate) state: Arc<std::sync::Mutex<ReplicatedState>>,
    pub(crate) map: watch::Sender<Arc<ClusterMap>>,
    pub(crate) stored_rules: watch::Sender<Arc<StoredRules>>,
    /// Published when reports or owners change, not with each commit.
    pub(crate) rule_groups: watch::Sender<Arc<RuleGroups>>,
}

impl ClusterStateMachine {
    /// A state machine that has applied nothing. openraft passes it the newest snapshot and the Raft log.
    pub(crate) fn new(store: Arc<RaftStore>, flusher: Flusher, published: StateWatches) -> ClusterStateMachine {
        ClusterStateMachine {
            last_applied: None,
            membership: StoredMembership::default(),
            snapshots: Snapshots { store, flusher, writing: Arc::default() },
            published,
        }
    }

    fn state(&self) -> MutexGuard<'_, ReplicatedState> {
        self.published.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self) {
        let state = self.state();
        let map = state.map();
        let rule_groups = state.rule_groups();
        let stored_rules = state.stored_rules();
        self.published.stored_rules.send_if_modified(|published| {
            let has_changed = published.version() != stored_rules.version();
            if has_changed {
                *published = Arc::new(stored_rules.clone());
            }
            has_changed
        });
        self.published.rule_groups.send_if_modified(|published| {
            let has_changed = published.version() != rule_groups.version();
            if has_changed {
                *published = Arc::new(rule_groups.clone());
            }
            has_changed
        });
        // The map comes last: a ruler that has seen it relies on rule groups that are at least as new.
        self.published.map.send_if_modified(|published| {
            let newer = published.version() != map.version();
            if newer {
                *published = Arc::new(map.clone());
            }
            newer
        });
    }
}

/// Decodes the state of a snapshot, and checks that the snapshot covers it.
pub(crate) fn decode_state(meta: &SnapshotMeta, data: &[u8]) -> Result<ReplicatedState, DecodeError> {
    let state = ReplicatedState::decode(data)?;
    if state.applied() > meta.last_log_id.map_or(0, |last| last.index) {
        return Err(DecodeError::Rule { rule: "a snapshot's state is no newer than the snapshot" });
    }
    Ok(state)
}

/// Finds out whether a directory cannot be read because a newer binary wrote it. `None` if there is another reason.
pub(crate) fn newer_record(db: &Db) -> Option<DecodeError> {
    let in_snapshot = || {
        let bytes = db.get(KEY_SNAPSHOT).ok()??;
        let stored = codec::decode_snapshot(&bytes);
        stored.and_then(|stored| decode_state(&stored.meta, &stored.data)).err()
    };
    let mut entries = db.entries(0).filter_map(|entry| codec::decode_entry(&entry.ok()?.1).err());
    in_snapshot().filter(DecodeError::is_newer).or_else(|| entries.find(DecodeError::is_newer))
}

impl RaftStateMachine<TypeConfig> for ClusterStateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let outcome = match &entry.payload {
                Payload::Blank => None,
                Payload::Normal(command) => Some(self.state().apply(entry.log_id.index, command)),
                Payload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                    None
                }
            };
            self.last_applied = Some(entry.log_id);
            // Publish first. A caller that receives the outcome of a command must find its effect in the map.
            self.publish();
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateSnapshotBuilder {
        let meta = SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() };
        StateSnapshotBuilder { meta, data: self.state().encode().into(), snapshots: self.snapshots.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> io::Result<()> {
        let state = decode_state(meta, &snapshot).map_err(invalid)?;
        self.snapshots.save(meta, &snapshot).await?;
        *self.state() = state;
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let Some(bytes) = self.snapshots.store.db().await?.get(KEY_SNAPSHOT)? else { return Ok(None) };
        let stored = codec::decode_snapshot(&bytes).map_err(invalid)?;
        Ok(Some(Snapshot { meta: stored.meta, snapshot: stored.data }))
    }
}

/// A copy of the state, which is written while the state machine continues.
pub(crate) struct StateSnapshotBuilder {
    meta: SnapshotMeta,
    data: Bytes,
    snapshots: Snapshots,
}

impl RaftSnapshotBuilder<TypeConfig> for StateSnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.snapshots.save(&self.meta, &self.data).await?;
        Ok(Snapshot { meta: self.meta.clone(), snapshot: self.data.clone() })
    }
}

/// The newest snapshot on disk.
#[derive(Clone)]
struct Snapshots {
    store: Arc<RaftStore>,
    flusher: Flusher,
    /// Held while a snapshot is compared with the stored one and replaces it. Otherwise a snapshot that is built in the
    /// background could replace a newer one from the leader. No other lock is taken while it is held.
    writing: Arc<Mutex<()>>,
}

impl Snapshots {
    /// Returns when this snapshot, or one that covers more, is durable.
    async fn save(&self, meta: &SnapshotMeta, data: &[u8]) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let stored = self.store.db().await?.get(KEY_SNAPSHOT)?;
        let stored = stored.map(|bytes| codec::decode_snapshot_meta(&bytes).map_err(invalid)).transpose()?;
        if stored.is_none_or(|stored| stored.last_log_id <= meta.last_log_id) {
            self.flusher
                .write(DiskBatch::build(|batch| batch.put(KEY_SNAPSHOT, &codec::encode_snapshot(meta, data))))
                .await?;
        }
        self.flusher.flush().await
    }
}
