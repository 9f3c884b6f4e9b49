//! Closes time ranges: turns their samples into blocks (`docs/internals/closing.md`). `replication::closer` decides the
//! steps; this module performs them on the bucket and the other members. A group of one follows the same steps, but is
//! its own quorum and pulls from no peer.
//!
//! A process may crash after any step. The next attempt then starts from the beginning, and a manifest that already
//! exists decides. Complete blocks that the manifest does not list stay, because a manifest that lists them may still
//! replace it. The compactor merges them with the others.

mod copied;
mod early;
mod further;
mod inherit;
mod reopen;
mod uploads;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bucket::{Blocks, CreateOutcome, Manifest as Stored, ManifestBlock, ManifestId};
use cluster::{ClusterId, GenerationNumber, GroupId, Incarnation, Member, NodeId, Replica as ReplicaId};
use futures::{StreamExt, TryStreamExt};
use model::{Clock, DurationMs, TenantId, TimeRange, TimestampMs};
use replication::closer::{self, CloserRequest};
use replication::manifest::{BlockName, Manifest};
use replication::range::end_of;
use replication::replica::{ReplicaEffects, SealReply};
use replication::{GroupEntry, ProtocolRules};
use role_api::{Members, RpcError, RpcFuture};
use tokio::sync::Mutex;
use tracing::{debug, info, warn};
use ulid::Ulid;

use self::early::RangesToFree;
use self::uploads::{CutPurpose, UploadedRange};
use crate::cut::CutError;
use crate::group::Core;
use crate::ingester::{WalFailed, wal_failed};
use crate::recent::ClosedBlocks;
use crate::{ClosedInHead, Ingester};

/// Timeout for a seal on another member.
const SEAL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a member waits for each running member that precedes it in the group, while those close no range. After a
/// pause or with a smaller window it is the turn of all members at once, and each would otherwise cut and upload every
/// range.
const OVERDUE_DELAY: DurationMs = DurationMs::mins(2);

/// Maximum number of blocks that are uploaded, looked for or deleted at the same time. An upload holds up to one part
/// of a file in memory.
const BLOCKS_AT_ONCE: usize = 8;

type Step = closer::CloserStep<Arc<batch::Batch>>;

/// Why a range was not closed.
#[derive(Debug, thiserror::Error)]
pub enum CloseError {
    #[error("write a change to the WAL")]
    Wal(#[from] WalFailed),
    #[error("use bucket")]
    Bucket(#[from] bucket::Error),
    #[error("use scratch folder {path}")]
    Scratch {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// Another cluster uses the same name in the bucket, or the data directory was restored from an old copy.
    #[error("the manifest of the range at {start} belongs to another cluster, group or range")]
    ForeignManifest { start: TimestampMs },
    /// No version of Narthex writes such a manifest.
    #[error("the manifest of the range at {start} is malformed: {what}")]
    MalformedManifest { start: TimestampMs, what: &'static str },
    /// Samples of the range were lost, and the control plane has not recorded it yet.
    #[error("record that samples of the range at {start} were lost")]
    LossUnrecorded {
        start: TimestampMs,
        #[source]
        source: RpcError,
    },
    #[error("cut block of tenant {tenant}")]
    Cut {
        tenant: TenantId,
        #[source]
        source: CutError,
    },
    /// The block was deleted, or the bucket does not list it yet.
    #[error(
        "the manifest of the range at {start} lists block {block}, which is not in the bucket; the range stays in \
         memory. If the block was deleted, delete the manifest in `closed/` too, and the range is cut again"
    )]
    MissingBlock { start: TimestampMs, block: Ulid },
    /// Chunk files are corrupt, and a restart can restore the samples from the WAL.
    #[error("samples of the range at {start} cannot be read, but the WAL has them; restart to restore them")]
    NeedsRestart { start: TimestampMs },
    #[error("a task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

/// Records in the cluster map that acknowledged samples of a time range were lost. Later responses for the range carry
/// a warning.
pub type RecordLoss = Arc<dyn Fn(TimeRange) -> RpcFuture<()> + Send + Sync>;

/// Closes the ranges of an ingester.
pub struct RangeCloser {
    ingester: Arc<Ingester>,
    members: Arc<dyn Members>,
    blocks: Arc<Blocks>,
    scratch: PathBuf,
    cluster: ClusterId,
    record_loss: RecordLoss,
    closed: Arc<ClosedInHead>,
    /// Whether the samples of a range are deleted instead of cut into blocks.
    discards: bool,
    /// Set if ranges are reopened after the clock was set back.
    wall_clock: Option<Clock>,
    health: health::ProblemRegistry,
    /// Held during a run, so that there is one at a time. The lock is asynchronous, because a run waits for the bucket.
    state: Mutex<CloseState>,
}

struct CloseState {
    core: closer::Closer,
    /// The blocks of the last cut, with the details that a manifest needs and the core does not keep.
    cut: BTreeMap<BlockName, ManifestBlock>,
    /// Number of ranges closed in this run.
    closed: usize,
    /// Since when a range has been due without another member closing one.
    unclosed_since: Option<TimestampMs>,
    /// The last manifest that this closer has created.
    created: Option<Manifest>,
    /// Since when the current time has been in a closed range that waits to be reopened.
    closed_ahead_since: Option<tokio::time::Instant>,
    /// Whether the bucket was searched for closed ranges that it lacks.
    is_copy_checked: bool,
    to_free: Option<RangesToFree>,
}

impl CloseState {
    fn new(cluster: ClusterId, ingester: &Ingester) -> CloseState {
        let core = closer::Closer::new(
            closer::CloserIdentity { cluster, window: ingester.closing_window() },
            ProtocolRules::ALL,
        );
        CloseState {
            core,
            cut: BTreeMap::new(),
            closed: 0,
            unclosed_since: None,
            created: None,
            closed_ahead_since: None,
            is_copy_checked: false,
            to_free: None,
        }
    }
}

impl RangeCloser {
    /// `scratch` is a folder for unfinished blocks that nothing else uses.
    pub fn new(
        ingester: Arc<Ingester>,
        members: Arc<dyn Members>,
        blocks: Arc<Blocks>,
        scratch: PathBuf,
        cluster: ClusterId,
        record_loss: RecordLoss,
    ) -> RangeCloser {
        let state = Mutex::new(CloseState::new(cluster, &ingester));
        RangeCloser {
            ingester,
            members,
            blocks,
            scratch,
            cluster,
            record_loss,
            closed: Arc::default(),
            discards: false,
            wall_clock: None,
            health: health::ProblemRegistry::default(),
            state,
        }
    }

    /// Closes ranges without blocks, which deletes their samples. For an agent.
    #[must_use]
    pub fn discarding(self) -> RangeCloser {
        RangeCloser { discards: true, ..self }
    }

    #[must_use]
    pub fn with_health(self, health: &health::ProblemRegistry) -> RangeCloser {
        RangeCloser { health: health.clone(), ..self }
    }

    /// The closed ranges that are still in the head.
    pub fn closed(&self) -> Arc<ClosedInHead> {
        self.closed.clone()
    }

    fn now(&self) -> TimestampMs {
        (self.ingester.clock)()
    }

    /// Closes the ranges that are due, oldest first, as far as the other members respond. Frees ranges that were closed
    /// long enough ago. Returns the number of closed ranges. Must be called repeatedly, also after an error.
    pub async fn run(&self) -> Result<usize, CloseError> {
        let mut closing = self.state.lock().await;
        self.check_copy(&mut closing).await;
        self.reopen_present(&mut closing).await?;
        closing.closed = 0;
        let began = self.now();
        let held = self.held().await?;
        self.ingester.set_held_ranges(&held, began);
        let outcome = match self.blocks.bucket().ensure_binding().await {
            Ok(()) => self.close_all(&mut closing).await,
            Err(e) if self.blocks.bucket().is_rejected() => return Err(e.into()),
            Err(e) => Err(e.into()),
        };
        if let Some(foreign) = closing.core.foreign() {
            return Err(CloseError::ForeignManifest { start: foreign.manifest.start });
        }
        // Ranges that were closed earlier are freed even if closing another one failed.
        self.free(&closing.core, held).await?;
        self.update_closed().await?;
        outcome.map(|()| closing.closed)
    }

    /// Updates which blocks hold the closed ranges that are still in the head.
    async fn update_closed(&self) -> Result<(), CloseError> {
        let dropped = self.ingester.state().dropped;
        let mut ranges = BTreeMap::new();
        for start in dropped.into_iter().filter(|(_, drop)| !drop.freed).map(|(start, _)| start) {
            let mut blocks = self.closed.get(start);
            if blocks.is_none() {
                let stored = self.read_stored(start).await?;
                blocks = stored.as_ref().map(closed_blocks).transpose()?.map(Arc::new);
            }
            ranges.insert(start, blocks);
        }
        self.closed.set(ranges);
        Ok(())
    }

    async fn close_all(&self, closing: &mut CloseState) -> Result<(), CloseError> {
        loop {
            self.free_early(closing).await?;
            closing.core.set_window(self.ingester.closing_window());
            let oldest = self.oldest(&self.held().await?);
            let now = self.now();
            let closed = closing.closed;
            let (requests, before) = self.step(|replica| closing.core.tick(replica, oldest, now)).await?;
            let mut attempt = before;
            let mut todo: VecDeque<(u64, CloserRequest)> =
                requests.into_iter().map(|request| (before, request)).collect();
            while let Some((of, request)) = todo.pop_front() {
                match self.perform(closing, of, request).await {
                    Ok((more, next)) => {
                        attempt = next;
                        todo.extend(more.into_iter().map(|request| (next, request)));
                    }
                    Err(e) => {
                        closing.core.failed();
                        return Err(e);
                    }
                }
            }
            // Without progress, the core waits for pulls, for members that did not respond, or for its turn.
            if attempt == before && closing.closed == closed && !self.pull_sealed(&closing.core).await {
                return Ok(());
            }
        }
    }

    /// Pulls what the members that have sealed the range hold. Returns whether the core waited for that, and can go on.
    async fn pull_sealed(&self, core: &closer::Closer) -> bool {
        for (peer, position) in core.awaited().iter().filter(|(peer, _)| peer != self.ingester.replica()) {
            if !self.ingester.pull_until(peer, *position).await {
                return false;
            }
        }
        !core.awaited().is_empty()
    }

    /// Whether this member leaves a range that is due to the members before it. See [`OVERDUE_DELAY`].
    fn leaves_to_others(&self, closing: &mut CloseState) -> bool {
        let entry = self.ingester.entry();
        let peers = self.ingester.peers();
        let now = self.now();
        let before = entry.newest().members.iter().take_while(|member| member.replica != *self.ingester.replica());
        let runs =
            |member: &&Member| member.filled && peers.get(&member.replica).is_some_and(|p| p.was_pulled_lately(now));
        let since = *closing.unclosed_since.get_or_insert(now);
        (since..before.filter(runs).fold(since, |until, _| until + OVERDUE_DELAY)).contains(&now)
    }

    /// Performs a step and passes the result to the core. Returns the next steps and the number of their attempt.
    async fn perform(
        &self,
        closing: &mut CloseState,
        attempt: u64,
        request: CloserRequest,
    ) -> Result<(Vec<CloserRequest>, u64), CloseError> {
        debug!(ask = ?request, attempt, "closing");
        match request {
            CloserRequest::ReadManifest { start } => {
                let existing = self.read_manifest(start).await?;
                if let Some(manifest) = &existing {
                    self.record_holes(manifest).await?;
                    closing.unclosed_since = None;
                } else if self.leaves_to_others(closing) {
                    closing.core.failed();
                    return Ok((Vec::new(), attempt));
                }
                let now = self.now();
                self.step(|replica| closing.core.manifest_read(replica, attempt, existing, now)).await
            }
            CloserRequest::Seal { to, entry, start } => {
                let Some(reply) = self.seal(&to, entry, start).await? else { return Ok((Vec::new(), attempt)) };
                let now = self.now();
                self.step(|replica| closing.core.sealed(replica, attempt, &to, reply, now)).await
            }
            CloserRequest::Pull { .. } => {
                self.ingester.pull_soon();
                Ok((Vec::new(), attempt))
            }
            CloserRequest::Cut { start } => {
                if self.has_open_range_before(start).await? {
                    closing.core.failed();
                    return Ok((Vec::new(), attempt));
                }
                let UploadedRange { blocks, holes } = self.cut(closing, start, CutPurpose::Manifest).await?;
                let names = blocks.keys().copied().collect();
                closing.cut = blocks;
                let now = self.now();
                self.step(|replica| closing.core.cut(replica, attempt, names, holes, now)).await
            }
            CloserRequest::Create(manifest) => {
                let stored = to_stored(&manifest, &closing.cut);
                let created = match self.blocks.bucket().create_manifest(&stored).await? {
                    CreateOutcome::Ours => closing.created.insert(manifest).clone(),
                    CreateOutcome::Theirs(theirs) => {
                        closing.unclosed_since = None;
                        from_stored(&theirs)?
                    }
                };
                self.record_holes(&created).await?;
                let now = self.now();
                self.step(|replica| closing.core.created(replica, attempt, created, now)).await
            }
            CloserRequest::FindMetas(blocks) => {
                let Some(manifest) = closing.core.checked_manifest().cloned() else { return Ok((Vec::new(), attempt)) };
                let start = manifest.start;
                self.find_blocks(start, &blocks).await?;
                self.upload_uncovered(closing, &manifest).await?;
                self.remove_left_overs(start, &blocks).await?;
                self.blocks.bucket().remember_manifest(ManifestId { start: start.0, group: manifest.group.0 }).await?;
                let now = self.now();
                let next = self.step(|replica| closing.core.metas_found(replica, attempt, true, now)).await?;
                // Until the range is dropped, the markers and the note show whether the manifest covers it. Afterwards
                // they do no harm if they remain.
                drop(std::fs::remove_dir_all(self.scratch_of(start)));
                drop(std::fs::remove_file(self.uncovered_note(start)));
                closing.closed += 1;
                info!(start = start.0, end = end_of(start).0, blocks = blocks.len(), "range closed");
                Ok(next)
            }
            CloserRequest::Delete(_) => unreachable!("the closer follows all rules"),
        }
    }

    async fn cut(
        &self,
        closing: &mut CloseState,
        start: TimestampMs,
        purpose: CutPurpose,
    ) -> Result<UploadedRange, CloseError> {
        // A cover is durable before the batches that it covers are applied, and the cut reads the head. So wait until
        // everything is applied.
        self.ingester.change(|_| ReplicaEffects::default()).await?;
        // If no other member could cut the range either, corrupt chunks are skipped, unless a restart can restore them
        // from the WAL.
        let skip_corrupt = closing.core.is_corrupt(start);
        if skip_corrupt && self.ingester.head().needs_wal() {
            return Err(CloseError::NeedsRestart { start });
        }
        let cut = self.cut_all(TimeRange::new(start, end_of(start)), skip_corrupt, purpose).await;
        if matches!(&cut, Err(CloseError::Cut { source, .. }) if source.is_corruption()) {
            closing.core.on_corruption(start, self.now());
        }
        cut
    }

    /// Runs a step of the core, and waits until its records are durable and applied. Returns the next steps and the
    /// number of their attempt.
    async fn step(&self, step: impl FnOnce(&mut Core) -> Step) -> Result<(Vec<CloserRequest>, u64), CloseError> {
        let shared = &self.ingester.shared;
        let (requests, attempt, settled) = {
            let mut group = shared.lock();
            let step = step(&mut group.core);
            let is_logged = !step.effects.append.is_empty();
            group.queue_for_wal(step.effects);
            (step.requests, step.attempt, is_logged.then(|| group.settled()))
        };
        if let Some(settled) = settled {
            shared.wake.notify_one();
            settled.await.map_err(|_| wal_failed(shared))?;
        }
        Ok((requests, attempt))
    }

    /// The oldest of the `held` ranges that is not dropped.
    fn oldest(&self, held: &BTreeSet<TimestampMs>) -> Option<TimestampMs> {
        let state = self.ingester.state();
        held.iter().copied().find(|start| !state.is_dropped(*start))
    }

    async fn held(&self) -> Result<BTreeSet<TimestampMs>, CloseError> {
        let ingester = self.ingester.clone();
        Ok(tokio::task::spawn_blocking(move || ingester.held_ranges()).await?)
    }

    async fn read_manifest(&self, start: TimestampMs) -> Result<Option<Manifest>, CloseError> {
        self.read_stored(start).await?.as_ref().map(from_stored).transpose()
    }

    async fn read_stored(&self, start: TimestampMs) -> Result<Option<Stored>, CloseError> {
        Ok(self.blocks.bucket().manifest(&cluster_text(self.cluster), self.ingester.group.0, start.0).await?)
    }

    /// Checks that the bucket has these blocks of a manifest. After a long absence they may have been merged with
    /// others, or be gone because of their age or because all of their samples were deleted.
    async fn find_blocks(&self, start: TimestampMs, blocks: &[BlockName]) -> Result<(), CloseError> {
        let bucket = self.blocks.bucket();
        let cluster = cluster_text(self.cluster);
        let look = |block| async move { bucket.has(Ulid(block)).await.map(|has| (!has).then_some(Ulid(block))) };
        let looking = futures::stream::iter(blocks.to_vec()).map(look).buffered(BLOCKS_AT_ONCE);
        let absent: Vec<Option<Ulid>> = looking.try_collect().await?;
        // Refresh after the check, so that the block list has the merged blocks that replaced the absent ones.
        self.blocks.refresh().await?;
        if absent.iter().all(Option::is_none) {
            return Ok(());
        }
        let listed = self.read_stored(start).await?.into_iter().flat_map(|stored| stored.blocks);
        let tenants: BTreeMap<Ulid, String> = listed.filter_map(|b| Some((b.ulid.parse().ok()?, b.tenant))).collect();
        let expired = bucket.expired(&cluster).await?;
        for block in absent.into_iter().flatten() {
            let is_replaced =
                |tenant: &String| self.blocks.is_merged(tenant, block) || expired.covers(tenant, end_of(start).0);
            if !tenants.get(&block).is_some_and(is_replaced) && !bucket.is_emptied(&cluster, block).await? {
                return Err(CloseError::MissingBlock { start, block });
            }
        }
        Ok(())
    }

    /// Records the holes that a manifest lists in the cluster map. This must succeed before the range is dropped,
    /// because replicas refer to the manifest for only a day.
    async fn record_holes(&self, manifest: &Manifest) -> Result<(), CloseError> {
        let is_ours = manifest.cluster == self.cluster && manifest.group == self.ingester.group;
        if !is_ours || manifest.holes.is_empty() {
            return Ok(());
        }
        let start = manifest.start;
        let recorded = (self.record_loss)(TimeRange::new(start, end_of(start))).await;
        recorded.map_err(|source| CloseError::LossUnrecorded { start, source })
    }

    /// Sends a seal request to a member. Returns `None` if the member does not respond; a later run retries.
    async fn seal(
        &self,
        to: &ReplicaId,
        entry: GroupEntry,
        start: TimestampMs,
    ) -> Result<Option<SealReply>, CloseError> {
        if to == self.ingester.replica() {
            let window = self.ingester.closing_window();
            let now = self.now();
            return Ok(Some(self.ingester.seal_at(Some(entry), start, window, now).await?));
        }
        let Some(member) = self.members.member(to) else { return Ok(None) };
        match tokio::time::timeout(SEAL_TIMEOUT, member.seal(entry, start)).await {
            Ok(Ok(reply)) => Ok(Some(reply)),
            Ok(Err(e)) => {
                debug!(replica = %to, error = %e, "seal failed");
                Ok(None)
            }
            Err(_) => Ok(None),
        }
    }

    /// Deletes the blocks of this range that this replica has uploaded only in part, unless the manifest has `listed` them.
    async fn remove_left_overs(&self, start: TimestampMs, listed: &[BlockName]) -> Result<(), CloseError> {
        let scratch = self.scratch_of(start);
        let marked = marked_blocks(&scratch).map_err(|source| CloseError::Scratch { path: scratch, source })?;
        let listed: BTreeSet<&BlockName> = listed.iter().collect();
        for ulid in marked.into_iter().filter(|ulid| !listed.contains(&ulid.0)) {
            if !self.blocks.bucket().is_complete(ulid).await? {
                warn!(block_ulid = %ulid, "block of an unfinished attempt removed");
                self.blocks.delete(bucket::DeletionReason::Incomplete.permit(ulid)).await?;
            }
        }
        Ok(())
    }

    /// The complete blocks whose metadata shows that this replica has cut them from the range.
    fn blocks_under_own_name(&self, start: TimestampMs) -> BTreeSet<Ulid> {
        let ours = self.extensions(start);
        let is_ours = |meta: &Arc<block::BlockMeta>| {
            let extensions = meta.thanos.as_ref().and_then(|thanos| thanos.extensions.clone());
            let is_cut_here = extensions.is_some_and(|extensions| bucket::without_partitions(extensions) == ours);
            // Thanos' compactor keeps the extensions of a block that it merges.
            is_cut_here && bucket::written_by(meta).is_some()
        };
        self.blocks.metas().into_iter().filter(is_ours).map(|meta| meta.ulid).collect()
    }

    /// The folder for blocks of a range. It keeps a *marker* for each block whose upload was started: an empty folder
    /// with the block's name, which means that the bucket may have left-overs of the block. Markers are deleted when
    /// the range is dropped.
    fn scratch_of(&self, start: TimestampMs) -> PathBuf {
        self.scratch.join(start.0.to_string())
    }

    fn extensions(&self, start: TimestampMs) -> serde_json::Value {
        let replica = self.ingester.replica();
        serde_json::json!({ "narthex": {
            "cluster": cluster_text(self.cluster),
            "group": self.ingester.group.0,
            "node": replica.node.as_str(),
            "incarnation": replica.incarnation.to_string(),
            "range": start.0,
        }})
    }

    /// Frees closed ranges that the head has kept long enough for running queries.
    async fn free(&self, core: &closer::Closer, held: BTreeSet<TimestampMs>) -> Result<(), CloseError> {
        let now = self.now();
        let mut is_freed = false;
        let changed = self.ingester.change(|replica| {
            let mut all = ReplicaEffects::default();
            core.free(replica, held, now).into_iter().for_each(|effects| all.append.extend(effects.append));
            is_freed = !all.append.is_empty();
            all
        });
        changed.await?;
        if is_freed {
            let removed = self.ingester.collect().await?;
            info!(series_gone = removed, "closed ranges freed");
        }
        Ok(())
    }

    /// Returns the memory of mapped chunks to the kernel.
    pub fn drop_resident(&self) {
        if let Err(e) = self.ingester.head().drop_resident() {
            warn!(error = %e, "give back mapped pages failed");
        }
    }
}

/// The blocks that have a marker, or files, in `folder`.
fn marked_blocks(folder: &Path) -> std::io::Result<BTreeSet<Ulid>> {
    let entries = match std::fs::read_dir(folder) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?,
    };
    let mut found = BTreeSet::new();
    for entry in entries {
        found.extend(ulid_of(&entry?));
    }
    Ok(found)
}

/// Returns `None` for unfinished blocks, which have other names.
fn ulid_of(entry: &std::fs::DirEntry) -> Option<Ulid> {
    entry.file_name().to_str()?.parse().ok()
}

/// Deletes everything in a scratch folder except markers. Block folders become empty, which makes them markers.
fn clean_folder(folder: &Path) -> std::io::Result<()> {
    for ulid in marked_blocks(folder)? {
        empty_folder(&folder.join(ulid.to_string()))?;
    }
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if ulid_of(&entry).is_none() {
            remove(&entry)?;
        }
    }
    Ok(())
}

fn empty_folder(folder: &Path) -> std::io::Result<()> {
    std::fs::read_dir(folder)?.try_for_each(|entry| remove(&entry?))
}

fn remove(entry: &std::fs::DirEntry) -> std::io::Result<()> {
    if entry.file_type()?.is_dir() { std::fs::remove_dir_all(entry.path()) } else { std::fs::remove_file(entry.path()) }
}

/// For a group of one, which has no other members.
pub struct NoMembers;

impl Members for NoMembers {
    fn member(&self, _replica: &ReplicaId) -> Option<Arc<dyn role_api::Member>> {
        None
    }
}

fn cluster_text(cluster: ClusterId) -> String {
    format!("{:032x}", cluster.0)
}

fn to_stored(manifest: &Manifest, cut: &BTreeMap<BlockName, ManifestBlock>) -> Stored {
    let block = |name: &BlockName| cut.get(name).cloned().expect("a new manifest lists blocks of the last cut");
    Stored {
        cluster: cluster_text(manifest.cluster),
        group: manifest.group.0,
        generation: manifest.generation.0,
        start: manifest.start.0,
        end: end_of(manifest.start).0,
        sealed: manifest.sealed.iter().map(|(of, position)| (of.to_string(), *position)).collect(),
        blocks: manifest.blocks.iter().map(block).collect(),
        holes: manifest.holes.iter().map(TenantId::to_string).collect(),
    }
}

fn closed_blocks(stored: &Stored) -> Result<ClosedBlocks, CloseError> {
    let malformed = |_| CloseError::MalformedManifest { start: TimestampMs(stored.start), what: "a block's name" };
    // If no block could be cut, only the head has the samples. Otherwise the blocks hold everything that is readable.
    let mut by_tenant: ClosedBlocks = stored.holes.iter().map(|tenant| (tenant.clone(), None)).collect();
    for block in &stored.blocks {
        let blocks = by_tenant.entry(block.tenant.clone()).or_default().get_or_insert_default();
        blocks.push(block.ulid.parse().map_err(malformed)?);
    }
    Ok(by_tenant)
}

fn from_stored(stored: &Stored) -> Result<Manifest, CloseError> {
    let start = TimestampMs(stored.start);
    let malformed = |what| CloseError::MalformedManifest { start, what };
    let replica = |text: &str| {
        let (node, incarnation) = text.rsplit_once('/')?;
        let incarnation = Incarnation(u64::from_str_radix(incarnation, 16).ok()?);
        Some(ReplicaId { node: NodeId::new(node)?, incarnation })
    };
    let sealed = stored.sealed.iter().map(|(of, position)| Some((replica(of)?, *position)));
    let block = |b: &ManifestBlock| b.ulid.parse::<Ulid>().map(|ulid| ulid.0).map_err(|_| malformed("a block's name"));
    Ok(Manifest {
        cluster: ClusterId(u128::from_str_radix(&stored.cluster, 16).map_err(|_| malformed("the cluster"))?),
        group: GroupId(stored.group),
        generation: GenerationNumber(stored.generation),
        start,
        sealed: sealed.collect::<Option<_>>().ok_or_else(|| malformed("a replica's name"))?,
        blocks: stored.blocks.iter().map(block).collect::<Result<_, _>>()?,
        holes: stored
            .holes
            .iter()
            .map(|t| TenantId::new(t))
            .collect::<Option<_>>()
            .ok_or_else(|| malformed("a tenant"))?,
    })
}
