//! The only way by which a compactor removes samples. It announces what [`crate::removals`] proposes, and carries that
//! out after the removal delay.
//!
//! Marking or deleting a block needs a [`Permit`], and leaving samples out of a merge a [`RewritePermit`]. Only this
//! module can make them.

mod deleting;
mod disk_space;
mod downtimes;
mod note;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use block::BlockMeta;
use bucket::{DeletionsByCluster, tenant_of};
use deletions::DeletedRange;
use model::{DurationMs, Labels, TenantId, TimestampMs};
use storage::chain;
use tokio::time::Instant;
use tracing::{info, warn};
use ulid::Ulid;

use self::note::{Announced, GateNote, GateRound, GateStep};
use self::report::RemovalLine;
pub(crate) use self::report::Removals;
use crate::census::RetentionChange;
use crate::compactor::BucketView;
use crate::removals::{self, RemovalReason, StoredBlock};
use crate::retention::Ages;
use crate::schedule::age;
use crate::{Compactor, Error, ExpiryScope};

/// Maximum time for which the note stays unwritten if only its waiting times have changed. A restart adds the unsaved
/// time to the wait.
const UNSAVED_MAX: DurationMs = DurationMs::mins(10);

/// Allows marking and deleting one block.
struct Permit {
    block: Ulid,
    /// The reason, for the deletion mark.
    reason: String,
}

/// The samples that a merge may leave out.
#[derive(Clone)]
pub(crate) struct RewritePermit {
    deletions: Vec<DeletedRange>,
    other_deletions: Arc<DeletionsByCluster>,
    expired: Option<ExpiredSeries>,
}

#[derive(Clone)]
pub(crate) struct ExpiredSeries {
    change: Arc<RetentionChange>,
    /// The longest retention whose series may be removed from all of the blocks.
    age: DurationMs,
    /// See [`crate::schedule::RetentionSchedule::expired_id`].
    pub(crate) id: u64,
}

/// The state that the compactor with the chores keeps between rounds.
pub(crate) struct RemovalGate {
    /// The monotonic clock.
    pub(crate) uptime: Box<dyn Fn() -> Duration + Send + Sync>,
    pub(crate) disk_space: disk_space::DiskSpace,
    /// `None` unless this process did the chores in the last round.
    last_round: Option<Clocks>,
    note: GateNote,
    /// The note as it is in the bucket. It differs from `note` while writing fails, and by `unsaved_ms`.
    stored: GateNote,
    /// The waiting time that only `note` has.
    unsaved_ms: i64,
    /// The waiting time that this process has written.
    saved_ms: i64,
    is_write_failing: bool,
    /// The removals of this round that have not happened.
    announced: Vec<Announced>,
    /// For each block, the longest retention whose series may be removed.
    series_ages: BTreeMap<Ulid, DurationMs>,
    /// Replaced blocks whose deletion failed, and when to try it again.
    postponed: BTreeMap<Ulid, TimestampMs>,
}

/// The clocks at a round.
#[derive(Clone, Copy)]
struct Clocks {
    uptime: Duration,
    settled: TimestampMs,
    wall: TimestampMs,
}

impl Default for RemovalGate {
    fn default() -> RemovalGate {
        let started = Instant::now();
        RemovalGate {
            uptime: Box::new(move || started.elapsed()),
            disk_space: std::sync::Arc::new(crate::merging::space),
            last_round: None,
            note: GateNote::default(),
            stored: GateNote::default(),
            unsaved_ms: 0,
            saved_ms: 0,
            is_write_failing: false,
            announced: Vec::new(),
            series_ages: BTreeMap::new(),
            postponed: BTreeMap::new(),
        }
    }
}

impl RewritePermit {
    pub(crate) fn deletions(&self) -> &[DeletedRange] {
        &self.deletions
    }

    pub(crate) fn other_deletions(&self) -> Arc<DeletionsByCluster> {
        self.other_deletions.clone()
    }

    pub(crate) fn expired(&self) -> Option<&ExpiredSeries> {
        self.expired.as_ref()
    }
}

impl ExpiredSeries {
    pub(crate) fn contains(&self, labels: &Labels) -> bool {
        self.change.in_force.retention(labels) <= self.age
    }
}

impl Compactor {
    /// Announces removals, and marks and deletes the blocks whose wait is over.
    pub(crate) async fn pass_gate(&mut self, view: &BucketView, ages: &Ages) -> Result<(), Error> {
        let blocks = self.stored_blocks(view).await;
        let mut removals = removals::propose(&blocks, view, ages);
        let due = removals.iter().filter(|removal| removal.reason != RemovalReason::Series && removal.is_due());
        let due: BTreeSet<Ulid> = due.map(|removal| removal.meta.ulid).collect();
        removals.retain(|removal| !self.is_marked(view, removal.meta.ulid));

        let step = self.read_note(view).await?;
        if view.ends_wait {
            info!("the wait of the announced removals ends on request");
            self.gate.note.end_wait(step, view.policy.listing_age_max.0);
            self.config.progress.removals.clear_request();
        }
        let round = GateRound {
            step,
            removals,
            newest: removals::newest_end(blocks.iter().map(|block| &block.meta), view.now),
            retentions: (!self.tenancy.is_starting(view.now)).then(|| age_limits(&blocks, view, ages)),
            size: removals::size_limit(view),
            cut: view
                .metas
                .values()
                .filter(|meta| self.has_written(meta) && is_unmerged(meta))
                .map(|meta| meta.ulid)
                .collect(),
            is_new: !self.config.blocks.has_unknown() && !view.metas.values().any(|meta| self.has_written(meta)),
            uncounted: blocks.iter().filter(|block| block.series.is_none()).map(|block| block.meta.ulid).collect(),
        };
        self.gate.announced = self.gate.note.follow(round);
        self.gate.series_ages = series_ages(&blocks, &self.gate.announced, view);
        // Write the note before the steps that may take long, so that a restart finds no announcement that was dropped.
        self.write_note(view).await;

        self.name_kept(view);
        self.mark_merged(view).await;
        self.expire(view, ages).await;
        self.delete_marked(view, ages, &due).await;
        self.free_disk_space(view, ages, step).await;
        self.write_note(view).await;
        Ok(())
    }

    /// Clears the gate's state, because another compactor does the chores and counts the time.
    pub(crate) fn leave_gate(&mut self) {
        self.gate.last_round = None;
        self.gate.announced.clear();
        self.gate.series_ages.clear();
        self.config.progress.removals.withdraw();
    }

    /// What a merge of these blocks of one tenant may leave out. Deleted samples do not wait.
    pub(crate) fn rewrite_permit(&self, view: &BucketView, metas: &[Arc<BlockMeta>]) -> RewritePermit {
        let other_deletions = match view.policy.expiring {
            // The blocks of an earlier cluster are rewritten without an adoption, and its deletions miss the new block.
            ExpiryScope::All => self.config.blocks.other_deletions(),
            ExpiryScope::OwnCluster => Arc::default(),
        };
        RewritePermit {
            deletions: self.config.deletions.current().to_vec(),
            other_deletions,
            expired: self.expired_series(view, metas),
        }
    }

    /// Whether a rewrite of this block would leave out expired series.
    pub(crate) async fn has_expired_series(&mut self, view: &BucketView, meta: &Arc<BlockMeta>) -> bool {
        let Some(expired) = self.expired_series(view, std::slice::from_ref(meta)) else { return false };
        if bucket::expired_series(meta) == Some(expired.id) {
            return false;
        }
        let census = self.series.censuses.get(self.config.blocks.bucket(), meta, &expired.change).await;
        census.is_some_and(|census| census.has_expired(expired.age))
    }

    /// Records the expired series that a merge of `blocks` has left out.
    pub(crate) fn note_rewrite(&mut self, view: &BucketView, blocks: &[Ulid], permit: &RewritePermit) {
        let Some(expired) = &permit.expired else { return };
        let is_done = |Announced { removal, .. }: &mut Announced| {
            removal.reason == RemovalReason::Series
                && removal.in_force <= expired.age.0
                && blocks.contains(&removal.meta.ulid)
        };
        for done in self.gate.announced.extract_if(.., is_done) {
            self.gate.note.add_removed(RemovalLine::new(&done.removal, view, view.now));
        }
    }

    /// Announces the end of the `unneeded` deletions, of which no block has samples. The wait of all other deletions
    /// starts again.
    pub(crate) async fn announce_forgetting(&mut self, view: &BucketView, unneeded: &[u64]) {
        let before = std::mem::take(&mut self.gate.note.deletions);
        if view.policy.forgetting_delay() > DurationMs::ZERO {
            self.gate.note.deletions = unneeded.iter().map(|id| (*id, before.get(id).copied().unwrap_or(0))).collect();
        }
        self.write_note(view).await;
    }

    pub(crate) fn may_forget(&self, view: &BucketView, deletion: u64) -> bool {
        self.gate.note.deletions.get(&deletion).copied().unwrap_or(0) >= view.policy.forgetting_delay().0
    }

    /// Whether this cluster has cut or merged a block.
    fn has_written(&self, meta: &BlockMeta) -> bool {
        bucket::written_by(meta) == Some(&*self.config.cluster) && bucket::import_owner(meta).is_none()
    }

    /// The expired series that a merge of these blocks may leave out. `None` if there can be none.
    fn expired_series(&self, view: &BucketView, metas: &[Arc<BlockMeta>]) -> Option<ExpiredSeries> {
        let change = view.series.changes.get(tenant_of(metas.first()?))?.clone();
        // `None` sorts first.
        let age = *metas.iter().map(|meta| self.gate.series_ages.get(&meta.ulid)).min()??;
        let id = change.in_force.expired_id(age)?;
        metas.iter().all(|meta| self.loses_series(view, meta)).then_some(ExpiredSeries { change, age, id })
    }

    /// Reads the note from the bucket. The time since the last round counts only if no other compactor has written the
    /// note meanwhile, so no time counts twice.
    async fn read_note(&mut self, view: &BucketView) -> Result<GateStep, Error> {
        let stored: GateNote = match self.bucket().removals(&self.config.cluster).await {
            Err(e @ bucket::Error::Json { .. }) => {
                warn!(error = chain(&e), "the delay of all removals starts again");
                GateNote::default()
            }
            read => read?.unwrap_or_default(),
        };
        let gate = &mut self.gate;
        let settled = (self.config.clock)();
        let now = Clocks { uptime: (gate.uptime)(), settled, wall: settled.max((self.config.wall_clock)()) };
        let last_round = gate.last_round.replace(now).filter(|_| stored == gate.stored);
        if last_round.is_none() {
            gate.note = stored.clone();
            gate.stored = stored;
            gate.unsaved_ms = 0;
        }
        let elapsed = last_round.map_or(Duration::ZERO, |last| now.uptime.saturating_sub(last.uptime));
        let elapsed_ms = i64::try_from(elapsed.as_millis()).unwrap_or(0);
        gate.unsaved_ms = gate.unsaved_ms.saturating_add(elapsed_ms);
        // A suspend moves both clocks at once. A jump of the wall clock reaches the settled one only later.
        let passed = last_round.map(|last| (now.settled - last.settled).min(now.wall - last.wall));
        Ok(GateStep {
            now: now.wall,
            slept: passed.map(|passed| DurationMs(passed.0.saturating_sub(elapsed_ms))),
            elapsed_ms,
            delay_ms: view.policy.removal_delay.0,
            forgetting_delay_ms: view.policy.forgetting_delay().0,
        })
    }

    /// Writes the note to the bucket. After a failure the note stays in memory: a full disk must not stop the removals
    /// that free space.
    async fn write_note(&mut self, view: &BucketView) {
        // A bucket with only other owners' blocks, or a wrong bucket, gets no note.
        let is_unused = !view.metas.values().any(|meta| self.expires(view, meta));
        if self.gate.note == self.gate.stored || is_unused && self.gate.stored == GateNote::default() {
            return;
        }
        // The interval doubles, so that the wait also adds up in a process that restarts often.
        let is_due = self.gate.unsaved_ms >= self.gate.saved_ms.min(UNSAVED_MAX.0);
        let may_wait = !is_due && !view.ends_wait && !self.gate.is_write_failing;
        if may_wait && self.gate.note.without_times() == self.gate.stored.without_times() {
            return;
        }
        let written = self.bucket().set_removals(&self.config.cluster, &self.gate.note).await;
        match &written {
            Ok(()) => {
                self.gate.stored = self.gate.note.clone();
                self.gate.saved_ms = self.gate.saved_ms.saturating_add(std::mem::take(&mut self.gate.unsaved_ms));
            }
            Err(_) if self.gate.is_write_failing => {}
            Err(e) => warn!(error = chain(e), "note the announced removals failed, and is tried again"),
        }
        self.gate.is_write_failing = written.is_err();
    }
}

fn is_unmerged(meta: &BlockMeta) -> bool {
    bucket::sources(meta) == [meta.ulid]
}

fn age_limits(blocks: &[StoredBlock], view: &BucketView, ages: &Ages) -> BTreeMap<String, i64> {
    let mut tenants: BTreeSet<&str> = blocks.iter().map(|block| tenant_of(&block.meta)).collect();
    tenants.extend(view.tenants.tenants.keys().map(TenantId::as_str).chain([TenantId::ANONYMOUS]));
    tenants.into_iter().map(|tenant| (tenant.to_owned(), removals::age_limit(view, ages, tenant))).collect()
}

/// The age of each block for the expiry of series. A block counts as younger than each retention whose removal still
/// waits.
fn series_ages(blocks: &[StoredBlock], announced: &[Announced], view: &BucketView) -> BTreeMap<Ulid, DurationMs> {
    let counted = blocks.iter().filter(|block| block.series.is_some());
    let mut ages: BTreeMap<_, _> =
        counted.map(|block| (block.meta.ulid, age(&block.meta, view.series.newest))).collect();
    for waiting in announced.iter().filter(|one| one.left_ms > 0 && one.removal.reason != RemovalReason::Size) {
        if let Some(age) = ages.get_mut(&waiting.removal.meta.ulid) {
            *age = DurationMs(age.0.min(waiting.removal.limit - 1));
        }
    }
    ages
}
