//! The rounds of a compactor.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use block::BlockMeta;
use bucket::{BlockObjects, Bucket, Clusters, DeletionMark, ExpiryTimes, ImportOwner};
use compaction::MergeError;
use model::{DurationMs, TimestampMs};
use tenants::TenantsFile;
use tokio::sync::watch;
use tracing::{info, warn};
use ulid::Ulid;

use crate::converting::Conversions;
use crate::gate::RemovalGate;
use crate::series_expiry::{SeriesAges, SeriesState};
use crate::tenancy::TenancyState;
use crate::{CompactorPolicy, Config};

/// A round begins no further merge after this time, because its list of blocks gets old.
const MERGING_TIME: DurationMs = DurationMs::mins(5);

/// The task hash of the *chores*: marking and deleting blocks. One compactor does both for the whole bucket, because
/// they are little work.
pub(crate) const CHORES: u64 = 0;

/// Why a round, or a part of it, failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bucket cannot be used.
    #[error("use the bucket")]
    Bucket(#[from] bucket::Error),
    /// Blocks cannot be merged.
    #[error("merge blocks")]
    Merge(#[from] MergeError),
    /// The folder for the merged block cannot be used.
    #[error("prepare {path}")]
    Scratch {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A merge would fill the disk.
    #[error("{path} has {free_bytes} bytes left, and the merge may need {needed_bytes}")]
    NoSpace {
        path: PathBuf,
        /// Free space.
        free_bytes: u64,
        /// Size of the blocks and a reserve.
        needed_bytes: u64,
    },
    /// Converting a block from Parquet would make the retention's size limit delete other blocks.
    #[error("in Prometheus' format the block has {growth_bytes} more bytes, too many for the retention's size")]
    NoCapacity { growth_bytes: u64 },
    /// A task panicked.
    #[error("a task failed")]
    Task(#[from] tokio::task::JoinError),
}

/// Merges, marks and deletes the blocks of a bucket.
///
/// The compactor role creates it once the cluster ID is known, and [`Compactor::run`] then runs rounds until the
/// process stops. Each round lists the bucket. The compactor that owns the chores then updates the retention, announces
/// removals, and marks and deletes blocks. Next, each compactor does its share of merges and skeletons. Only the owner
/// of the chores rewrites blocks, to remove deleted or expired series or to convert their format. A round that wrote a
/// block, or has more skeletons to add, is followed by the next at once. Otherwise the compactor waits for the
/// interval, a wake-up or a change of the tenants file. Shutdown cancels the round at any step, like a crash. Marks,
/// announced removals and expiry times are in the bucket and survive a restart; skipped blocks and retry times do not.
pub struct Compactor {
    pub(crate) config: Config,
    /// Marks in the bucket that were read or written.
    pub(crate) marks: BTreeMap<Ulid, DeletionMark>,
    /// Owners of imported blocks by their marks.
    pub(crate) adopted: BTreeMap<Ulid, ImportOwner>,
    /// The clusters of the bucket. Empty if no block needs them, or they are not known.
    pub(crate) clusters: Clusters,
    /// Whether this is the only cluster of the bucket, so that it owns the blocks imported for any cluster.
    pub(crate) is_only_cluster: bool,
    /// Blocks that cannot be merged, with the reason.
    pub(crate) skipped: BTreeMap<Ulid, String>,
    /// Merged blocks that were opened and found complete.
    pub(crate) checked: BTreeSet<Ulid>,
    /// Whether a block has series of a deletion, by block and deletion ID.
    pub(crate) is_affected: BTreeMap<(Ulid, u64), bool>,
    /// Merges that failed, by the first of their blocks, and when to try them again.
    pub(crate) postponed: BTreeMap<Ulid, TimestampMs>,
    /// Blocks to which skeletons could not be added, and when to try them again.
    pub(crate) postponed_skeletons: BTreeMap<Ulid, TimestampMs>,
    /// Old blocks of other owners that were already logged.
    pub(crate) kept: BTreeSet<Ulid>,
    /// How far blocks have expired, including before this process started.
    pub(crate) expired: ExpiryTimes,
    /// The expiry times in the bucket; `None` before they were read.
    pub(crate) expired_written: Option<ExpiryTimes>,
    pub(crate) conversions: Conversions,
    pub(crate) tenancy: TenancyState,
    pub(crate) series: SeriesState,
    pub(crate) gate: RemovalGate,
}

/// The bucket at the beginning of a round.
pub(crate) struct BucketView {
    pub(crate) now: TimestampMs,
    pub(crate) policy: CompactorPolicy,
    pub(crate) tenants: Arc<TenantsFile>,
    pub(crate) listed: BTreeMap<Ulid, BlockObjects>,
    pub(crate) metas: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// Blocks that are not read any more, each with the merged block that has their samples.
    pub(crate) superseded: BTreeMap<Ulid, Ulid>,
    /// The blocks of `metas` that this round has deleted.
    pub(crate) deleted: BTreeSet<Ulid>,
    pub(crate) series: SeriesAges,
    /// Whether the operator has ended the wait of the removals that earlier rounds announced.
    pub(crate) ends_wait: bool,
}

impl BucketView {
    /// The size of the blocks that each tenant's queries read, by its name. Empty while multi-tenancy is off.
    fn bytes_by_tenant(&self) -> BTreeMap<String, u64> {
        let file = &self.tenants;
        if !file.enabled {
            return BTreeMap::new();
        }
        let mut by_tenant = BTreeMap::from_iter(file.tenants.keys().map(|tenant| (file.name(tenant).to_owned(), 0)));
        for (ulid, meta) in self.metas.iter().filter(|(ulid, _)| !self.superseded.contains_key(ulid)) {
            if let Some(tenant) = model::TenantId::new(bucket::tenant_of(meta))
                && let Some(objects) = self.listed.get(ulid).filter(|objects| !objects.has_deletion_mark)
            {
                *by_tenant.entry(file.name(&tenant).to_owned()).or_default() += objects.bytes;
            }
        }
        by_tenant
    }
}

impl Compactor {
    pub fn new(config: Config) -> Compactor {
        Compactor {
            config,
            marks: BTreeMap::new(),
            adopted: BTreeMap::new(),
            clusters: Clusters::default(),
            is_only_cluster: false,
            skipped: BTreeMap::new(),
            checked: BTreeSet::new(),
            is_affected: BTreeMap::new(),
            postponed: BTreeMap::new(),
            postponed_skeletons: BTreeMap::new(),
            kept: BTreeSet::new(),
            expired: ExpiryTimes::default(),
            expired_written: None,
            conversions: Conversions::default(),
            tenancy: TenancyState::default(),
            series: SeriesState::default(),
            gate: RemovalGate::default(),
        }
    }

    /// Runs until `stopped` is true. It does not finish the current round.
    pub async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        tokio::select! {
            // Cancel-safe because a round may end at any step, as in a crash.
            () = self.run_rounds() => {}
            _ = stopped.wait_for(|stopped| *stopped) => {}
        }
    }

    async fn run_rounds(&mut self) {
        let mut was_failing = false;
        let mut reloaded = self.config.tenants.changes();
        self.finish_noted_deletions().await;
        loop {
            let round = match self.run_round().await {
                Err(Error::Bucket(bucket::Error::Moving)) => Ok(false),
                round => round,
            };
            match &round {
                Err(e) if !was_failing => warn!(error = storage::chain(e), "compaction failed, and is tried again"),
                Ok(_) if was_failing => info!("the compactor can use the bucket again"),
                Ok(_) | Err(_) => {}
            }
            was_failing = round.is_err();
            process::rounds::record("compactor", &round);
            if matches!(round, Ok(true)) {
                // There may be more to merge.
                continue;
            }
            tokio::select! {
                // Cancel-safe because only time and signals are awaited.
                () = tokio::time::sleep(self.config.interval) => {}
                () = self.config.wake.notified() => {}
                () = self.config.progress.removals.wake.notified() => {}
                _ = reloaded.changed() => {}
            }
        }
    }

    /// Does what is due: removes what is left of earlier work, marks and deletes blocks, and merges once for each
    /// tenant. Returns whether it merged, or has more skeletons to add.
    pub async fn run_round(&mut self) -> Result<bool, Error> {
        let does_chores = (self.config.is_own_task)(CHORES);
        if does_chores {
            self.remove_unfinished_uploads().await?;
        }
        let mut view = self.look().await?;
        self.config.metrics.stored_bytes.set(view.bytes_by_tenant());
        if does_chores {
            let ages = self.follow_tenants(&view).await?;
            let ages = self.follow_series(&mut view, ages).await?;
            self.pass_gate(&view, &ages).await?;
            let left = self.metas();
            view.deleted = view.metas.keys().filter(|ulid| !left.contains_key(ulid)).copied().collect();
            let erasures = self.follow_deletions(&view).await;
            self.report_removals(&view, &ages, &erasures);
            let holdings = self.publish_holdings(&view);
            self.announce_series(&view, &ages, &holdings).await;
        } else {
            self.leave_tenants();
            self.leave_series();
            self.leave_gate();
            self.publish_holdings(&view);
        }
        self.follow_formats(&view, does_chores);
        let until = (self.config.clock)() + MERGING_TIME;
        let has_merged = view.policy.merges
            && (self.merge_next(&view, until).await?
                || does_chores && self.apply_next_deletions(&view, until).await?
                || self.remove_expired_series(&view, until).await?);
        let has_merged = has_merged || does_chores && self.convert_next(&view, until).await?;
        let has_merged = has_merged || view.policy.merges && self.add_skeletons(&view, until).await?;
        let ended = (self.config.clock)();
        self.config.metrics.last_round_seconds.set(ended.0 / 1000);
        self.config.progress.end_round(ended);
        Ok(has_merged)
    }

    async fn look(&mut self) -> Result<BucketView, Error> {
        // Refresh first and list second, so that each known block is also listed.
        self.config.blocks.refresh().await?;
        let listed = self.bucket().inventory().await?;
        let metas = self.metas();
        // An operator or another compactor may have removed a mark.
        self.marks.retain(|ulid, _| listed.get(ulid).is_some_and(|listed| listed.has_deletion_mark));
        self.adopted.retain(|ulid, _| listed.get(ulid).is_some_and(|listed| listed.has_adoption_mark));
        for (ulid, _) in listed.iter().filter(|(_, listed)| listed.has_adoption_mark) {
            // A mark that names no cluster may be replaced.
            if !matches!(self.adopted.get(ulid), Some(ImportOwner::Cluster(_))) {
                let owner = self.bucket().adopted_by(*ulid).await?;
                self.adopted.insert(*ulid, owner);
            }
        }
        self.skipped.retain(|ulid, _| listed.contains_key(ulid));
        self.checked.retain(|ulid| listed.contains_key(ulid));
        self.kept.retain(|ulid| listed.contains_key(ulid));
        self.is_affected.retain(|(ulid, _), _| listed.contains_key(ulid));
        self.show_skipped();
        let now = (self.config.clock)();
        let policy = (self.config.policy)();
        let superseded = self.config.blocks.superseded();
        let deleted = BTreeSet::new();
        let tenants = self.config.tenants.current();
        let ends_wait = self.config.progress.removals.is_end_requested();
        let mut view = BucketView {
            now,
            policy,
            tenants,
            listed,
            metas,
            superseded,
            deleted,
            series: SeriesAges::default(),
            ends_wait,
        };
        self.find_owners(&mut view).await;
        Ok(view)
    }

    fn metas(&self) -> BTreeMap<Ulid, Arc<BlockMeta>> {
        self.config.blocks.all_metas().into_iter().map(|meta| (meta.ulid, meta)).collect()
    }

    pub(crate) fn show_skipped(&self) {
        self.config.metrics.skipped_blocks.set(i64::try_from(self.skipped.len()).unwrap_or(i64::MAX));
        self.config.progress.set_corrupt(self.skipped.iter());
    }

    pub(crate) fn bucket(&self) -> &Bucket {
        self.config.blocks.bucket()
    }
}
