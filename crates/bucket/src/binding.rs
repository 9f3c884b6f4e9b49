//! Binds a data directory to its bucket (`docs/internals/binding.md`).
//!
//! A bucket is the right one if it has the cluster's mark and the newest manifest that the node remembers. A bound
//! [`Bucket`] checks that before each listing, and rejects listings and changes while the check fails.

mod moving;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use disk::{Disk, RealDisk};
use futures::future::BoxFuture;
use health::{Advice, Problem, ProblemName};
use model::{DurationMs, TimeRange, TimestampMs};
use object_store::path::Path as Key;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tracing::warn;
use ulid::Ulid;

use crate::{Bucket, Error, Manifest};
pub use moving::Move;

const FILE: &str = "binding.json";
const CORRUPTION_ADVICE: &str =
    "It may be deleted. Then only the newest manifest shows whether the bucket is the right one";
/// How long after startup an unbound node waits for the leader to announce the bucket.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(10);
const ANNOUNCEMENT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The minimum out-of-order window. Younger samples are in no closed range.
const OPEN_TIME: DurationMs = DurationMs::hours(1);

/// The object `closed/<cluster>/mark.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketMark {
    /// A random ID.
    pub id: String,
    /// When an operator accepted the bucket as a replacement for another, in ms; otherwise 0. The latest acceptance
    /// wins.
    pub accepted: i64,
}

/// Identifies a manifest of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ManifestId {
    pub start: i64,
    pub group: u32,
}

/// The identity of the cluster's bucket, as the leader announces it to a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BindingAnnouncement {
    pub cluster: String,
    /// The mark that the ingesters are bound to, if they are.
    pub mark: Option<BucketMark>,
    pub newest: Option<ManifestId>,
    /// A node whose bucket has the mark. Empty if the leader names none.
    pub node: String,
}

/// The bucket that a data directory belongs to. Clones share the state.
///
/// A process opens its binding at startup from `binding.json`. A new directory is unbound until a check adopts the
/// bucket's mark. Only an ingester creates a mark if the bucket has none. Each [`Bucket::check_binding`] compares the
/// bucket with the recorded or announced mark and manifest, and finds it usable, wrong, or still the target of a move.
/// While it is not usable, listings and changes fail, until a later check succeeds. Each closed range advances the
/// recorded manifest, and a mark that an operator accepted later replaces the recorded mark. The record survives a
/// restart; the result of the last check does not.
#[derive(Clone)]
pub struct Binding(Arc<Inner>);

struct Inner {
    storage: PathBuf,
    announcement: Box<dyn Fn() -> Option<BindingAnnouncement> + Send + Sync>,
    opened: Instant,
    /// The lock is never held across I/O.
    state: Mutex<State>,
    /// The record as it is in the file. Locked while the file is written.
    saved: Mutex<Record>,
    /// Held while a mark is created, because the store may lack conditional writes.
    creating: tokio::sync::Mutex<()>,
    /// Held while a role of the process probes whether the bucket is reachable.
    probing: tokio::sync::Mutex<()>,
}

#[derive(Clone, Default)]
struct State {
    record: Record,
    /// Result of the last check that could read the bucket.
    verdict: Option<Verdict>,
    /// The announcement that the last check used.
    announced: Option<BindingAnnouncement>,
    /// Whether this node closes ranges. Only such a node creates a mark.
    is_ingester: bool,
    /// The mark whose `mark-ID` this process has written or found.
    proven: Option<BucketMark>,
    /// When a check or a probe last got a response from the bucket.
    last_response: Option<Instant>,
    local: moving::LocalBucket,
}

/// The content of `binding.json` in the data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    cluster: String,
    mark: Option<BucketMark>,
    newest: Option<ManifestId>,
    /// The mark of `bucket/` in the data directory, while that folder has all blocks.
    local: Option<BucketMark>,
    /// The mark that the last move gave its object store.
    moved_to: Option<BucketMark>,
    /// The marks of earlier moves, the latest first.
    moved_earlier: Vec<BucketMark>,
    /// How long the process has run since the last move.
    mirrored_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// The bucket is the cluster's, or there is no evidence that it is not.
    Usable,
    /// The blocks of the local bucket must be copied to this bucket first.
    Moving,
    Wrong {
        lacks: &'static str,
        since: TimestampMs,
    },
}

impl Binding {
    /// Loads the binding of the data directory `storage`. `announcement` returns `None` until the leader has responded.
    pub fn open(
        storage: &Path,
        announcement: impl Fn() -> Option<BindingAnnouncement> + Send + Sync + 'static,
    ) -> Result<Binding, Error> {
        let path = storage.join(FILE);
        let record: Record = match std::fs::read(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(Record::default()),
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        }
        .map_err(|source| Error::Local { path, source: disk::with_advice(source, CORRUPTION_ADVICE) })?;
        Ok(Binding(Arc::new(Inner {
            storage: storage.to_owned(),
            announcement: Box::new(announcement),
            opened: Instant::now(),
            saved: Mutex::new(record.clone()),
            state: Mutex::new(State { record, ..State::default() }),
            creating: tokio::sync::Mutex::default(),
            probing: tokio::sync::Mutex::default(),
        })))
    }

    /// Declares that this node closes ranges of `cluster`. `newest` is the last closed range in its WAL. It binds data
    /// from versions that created no mark.
    pub fn set_ingester(&self, cluster: &str, newest: Option<ManifestId>) {
        let mut state = self.0.state.lock();
        state.is_ingester = true;
        state.record.set_cluster(cluster);
        // A bucket that an operator accepted lacks the earlier manifests.
        if accepted(state.record.mark.as_ref()) == 0 {
            state.record.newest = state.record.newest.max(newest);
        }
    }

    /// The mark and the newest manifest that this node is bound to, for its heartbeats.
    pub fn bound_to(&self) -> Option<(BucketMark, Option<ManifestId>)> {
        let record = &self.0.state.lock().record;
        Some((record.mark.clone()?, record.newest))
    }

    /// Reports a wrong bucket, and the state of a move, as problems.
    pub fn report_to(&self, health: &health::ProblemRegistry) {
        let binding = self.clone();
        health.add_source(move || {
            let state = binding.0.state.lock().clone();
            let Some(Verdict::Wrong { lacks, .. }) = state.verdict else {
                return state.local.problem(&state.record, &binding.0.storage);
            };
            // If this directory is bound to the announced bucket, the leader may name this very node.
            let announced = state.announced.filter(|announced| announced.mark != state.record.mark);
            let other = announced.map(|announced| announced.node).filter(|node| !node.is_empty());
            let other = other.map(|node| format!(", which node {node} has")).unwrap_or_default();
            let description = format!(
                "The bucket is not the one with this cluster's blocks{other}: it lacks {lacks}. This node does not \
                 read or write this bucket, and new samples stay in memory."
            );
            let advice = Advice::from(
                "Correct --objstore.config-file, or mount the bucket. To continue without the missing blocks, run ",
            )
            .command(format!("narthex tool accept-bucket --cluster={}", state.record.cluster))
            .then(" with this node's --objstore.config-file or --storage.path.");
            Some(Problem::critical(ProblemName::WrongBucket, "", description, advice))
        });
    }

    /// Writes the file if the record has changed.
    async fn save(&self) -> Result<(), Error> {
        let inner = self.0.clone();
        let write = move || {
            let mut saved = inner.saved.lock();
            let record = inner.state.lock().record.clone();
            if *saved != record {
                RealDisk.replace(&inner.storage.join(FILE), &serde_json::to_vec(&record)?)?;
                *saved = record;
            }
            Ok(())
        };
        let written = tokio::task::spawn_blocking(write).await.unwrap_or_else(|e| Err(std::io::Error::other(e)));
        written.map_err(|source| Error::SaveBinding { path: self.0.storage.join(FILE), source })
    }

    async fn announcement(&self) -> Option<BindingAnnouncement> {
        loop {
            let announced = (self.0.announcement)();
            if announced.is_some() || self.bound_to().is_some() || self.0.opened.elapsed() >= ANNOUNCEMENT_TIMEOUT {
                return announced;
            }
            tokio::time::sleep(ANNOUNCEMENT_POLL_INTERVAL).await;
        }
    }

    /// Checks the bucket and updates the state. `bucket` must be a handle without a binding.
    async fn check(&self, bucket: &Bucket) -> Result<Verdict, Error> {
        loop {
            let announced = self.announcement().await;
            let before = {
                let mut state = self.0.state.lock();
                if let Some(announced) = &announced {
                    state.record.set_cluster(&announced.cluster);
                }
                State { announced, ..state.clone() }
            };
            let mut record = before.record.clone();
            let verdict = self.evaluate(bucket, &before, &mut record).await?;
            let mut state = self.0.state.lock();
            // Retry if another task has bound the directory or closed a range meanwhile.
            if state.record == before.record {
                state.record = record;
                state.announced = before.announced;
                state.verdict = Some(verdict);
                return Ok(verdict);
            }
        }
    }

    /// Binds `record` to the bucket if it is the cluster's.
    async fn evaluate(&self, bucket: &Bucket, state: &State, record: &mut Record) -> Result<Verdict, Error> {
        if record.cluster.is_empty() {
            return Ok(Verdict::Usable);
        }
        let (expected, mut newest) = state.expectation();
        bucket.check_folder().await?;
        let read = bucket.mark(&record.cluster).await;
        let is_proven = match (&read, &expected) {
            (_, None) => false,
            (Ok(Some(found)), Some(expected)) if found == expected || found.accepted > expected.accepted => false,
            // The nodes that found a cluster can overwrite each other's mark, and a lifecycle rule can archive or
            // delete it.
            (_, Some(expected)) => {
                match bucket.has_object(&proof_key(&record.cluster, expected)).await {
                    // Prefer the first error: the response to a HEAD request has no body with details.
                    Err(_) if read.is_err() => false,
                    found => found?,
                }
            }
        };
        let read = read.or_else(|e| if is_proven { Ok(expected.clone()) } else { Err(e) })?;
        let has_newest = bucket.has_manifest(&record.cluster, newest).await?;
        self.0.state.lock().last_response = Some(Instant::now());
        if state.local.moves_to(record, read.as_ref(), has_newest) {
            return Ok(Verdict::Moving);
        }
        let found = if is_proven && read.is_some() { expected.clone() } else { read };
        let may_found = state.is_ingester && state.announced.is_some();
        let mark = match (found, expected) {
            (Some(found), expected) if found.accepted > accepted(expected.as_ref()) => {
                newest = None;
                Some(found)
            }
            (Some(found), Some(expected)) if found != expected => return Ok(state.wrong("the cluster's mark")),
            (None, Some(_)) if !is_proven && (newest.is_none() || !has_newest) => {
                return Ok(state.wrong("the cluster's mark"));
            }
            _ if !has_newest => return Ok(state.wrong("the newest closed range")),
            (_, None) if !may_found => None,
            (Some(found), _) => Some(found),
            (None, None) => self.create_mark(bucket, &record.cluster, BucketMark::new(0)).await,
            // The manifest or `mark-ID` proves the bucket. A lifecycle rule may have removed the mark for its age.
            (None, Some(expected)) => {
                if state.is_ingester {
                    self.create_mark(bucket, &record.cluster, expected.clone()).await;
                }
                Some(expected)
            }
        };
        if let Some(mark) = mark {
            if state.is_ingester && state.proven.as_ref() != Some(&mark) {
                self.prove(bucket, &record.cluster, &mark).await;
            }
            record.mark = Some(mark);
            record.newest = newest;
            state.local.on_bound(record);
        }
        Ok(Verdict::Usable)
    }

    /// Creates the mark unless one exists. Returns the mark that the bucket has afterwards. Write errors are ignored: a
    /// bucket that rejects writes can still be read, and is reported as a separate problem.
    async fn create_mark(&self, bucket: &Bucket, cluster: &str, mark: BucketMark) -> Option<BucketMark> {
        let _creating = self.0.creating.lock().await;
        // The proof comes first: a node that has read this mark needs it if another founder overwrites the mark.
        self.prove(bucket, cluster, &mark).await;
        drop(bucket.create(&mark_key(cluster), serde_json::to_vec(&mark).ok()?).await);
        bucket.mark(cluster).await.ok()?
    }

    /// Writes `mark-ID`, the proof that the bucket has had this mark. After a failure, the next check retries.
    async fn prove(&self, bucket: &Bucket, cluster: &str, mark: &BucketMark) {
        if let Ok(()) | Err(object_store::Error::AlreadyExists { .. }) =
            bucket.create(&proof_key(cluster, mark), b"\n".to_vec()).await
        {
            self.0.state.lock().proven = Some(mark.clone());
        }
    }

    /// Runs `probe`, unless any role of this process got a response from the bucket within `interval`.
    pub(crate) async fn probe_unless_recent(
        &self,
        interval: Duration,
        probe: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let _probing = self.0.probing.lock().await;
        if self.0.state.lock().last_response.is_none_or(|at| at.elapsed() >= interval) {
            probe.await?;
            self.0.state.lock().last_response = Some(Instant::now());
        }
        Ok(())
    }
}

impl State {
    /// The mark and the manifest that the bucket must have.
    fn expectation(&self) -> (Option<BucketMark>, Option<ManifestId>) {
        let own = &self.record;
        let own_accepted = accepted(own.mark.as_ref());
        match self.announced.clone() {
            Some(BindingAnnouncement { mark: Some(mark), newest, .. }) if mark.accepted > own_accepted => {
                (Some(mark), newest)
            }
            Some(BindingAnnouncement { mark: Some(mark), newest, .. }) if mark.accepted == own_accepted => {
                // An ingester must be able to cut a range again whose manifest an operator has deleted.
                (Some(mark), if self.is_ingester { own.newest.or(newest) } else { own.newest.max(newest) })
            }
            _ => (own.mark.clone(), own.newest),
        }
    }

    fn wrong(&self, lacks: &'static str) -> Verdict {
        if let Some(Verdict::Wrong { since, .. }) = self.verdict {
            return Verdict::Wrong { lacks, since };
        }
        Verdict::Wrong { lacks, since: TimestampMs(Ulid::generate().timestamp_ms().cast_signed()) }
    }
}

impl Record {
    /// Only a directory without samples changes its cluster: see `data_dir::claim_for_cluster`.
    fn set_cluster(&mut self, cluster: &str) {
        if self.cluster != cluster {
            *self = Record { cluster: cluster.to_owned(), ..Record::default() };
        }
    }
}

impl Verdict {
    fn result(self) -> Result<(), Error> {
        match self {
            Verdict::Usable => Ok(()),
            Verdict::Moving => Err(Error::Moving),
            Verdict::Wrong { lacks, .. } => Err(Error::WrongBucket { lacks }),
        }
    }
}

impl BucketMark {
    fn new(accepted: i64) -> BucketMark {
        BucketMark { id: Ulid::generate().to_string(), accepted }
    }
}

fn accepted(mark: Option<&BucketMark>) -> i64 {
    mark.map_or(0, |mark| mark.accepted)
}

fn mark_key(cluster: &str) -> Key {
    Key::from(format!("closed/{cluster}/mark.json"))
}

fn proof_key(cluster: &str, mark: &BucketMark) -> Key {
    Key::from(format!("closed/{cluster}/mark-{}", mark.id))
}

impl Bucket {
    pub fn with_binding(mut self, binding: &Binding) -> Bucket {
        self.binding = Some(binding.clone());
        self
    }

    pub fn binding(&self) -> Option<&Binding> {
        self.binding.as_ref()
    }

    fn unbound(&self) -> Bucket {
        let mut bucket = self.clone();
        bucket.binding = None;
        bucket
    }

    /// Makes this the bucket of a cluster, even if it lacks data. The cluster's nodes bind to it at their next check.
    pub async fn accept_for(&self, cluster: &str, now: TimestampMs) -> Result<(), Error> {
        self.write_json(&mark_key(cluster), &BucketMark::new(now.0)).await
    }

    /// Fails if this is not the bucket of the data directory, or cannot be read.
    #[inline(never)]
    pub fn check_binding(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let Some(binding) = &self.binding else { return Ok(()) };
            binding.check(&self.unbound()).await?.result()?;
            // A full disk must not stop queries, or the expiry that frees it.
            if let Err(e) = binding.save().await {
                warn!(error = storage::chain(&e), "record the bucket failed, and is tried again");
            }
            Ok(())
        })
    }

    /// Like [`Bucket::check_binding`], but sends no request if the last check passed and the leader's announcement is
    /// unchanged.
    pub async fn ensure_binding(&self) -> Result<(), Error> {
        let is_current = self.binding.as_ref().is_none_or(|binding| {
            let announced = (binding.0.announcement)();
            let state = binding.0.state.lock();
            state.verdict == Some(Verdict::Usable) && state.announced == announced
        });
        if is_current { Ok(()) } else { self.check_binding().await }
    }

    /// Whether the last check found that the cluster's blocks are in another bucket.
    pub fn is_rejected(&self) -> bool {
        self.verdict().is_some_and(|verdict| verdict != Verdict::Usable)
    }

    fn verdict(&self) -> Option<Verdict> {
        self.binding.as_ref()?.0.state.lock().verdict
    }

    /// The warnings about a range, if they do not depend on this bucket's blocks. Recent samples are complete with any
    /// bucket, so rules go on.
    pub(crate) fn binding_warnings(&self, range: TimeRange) -> Option<&'static [&'static str]> {
        match self.verdict() {
            Some(Verdict::Wrong { since, .. }) if range.mint < since - OPEN_TIME => {
                Some(&["the server has another bucket than the one with its blocks, so older samples are missing"])
            }
            Some(Verdict::Wrong { .. }) => Some(&[]),
            _ => self.binding.as_ref()?.0.state.lock().local.serves_queries().then_some(&[]),
        }
    }

    /// Records the newest manifest. From now on, a bucket without it is a wrong bucket. Call this before the range is
    /// dropped.
    #[inline(never)]
    pub fn remember_manifest(&self, manifest: ManifestId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let Some(binding) = &self.binding else { return Ok(()) };
            self.mirror_manifest(manifest).await?;
            binding.0.state.lock().record.newest = Some(manifest);
            binding.save().await
        })
    }

    /// Whether this is `bucket/` of the data directory, and has had all of its manifests: it has the directory's first mark.
    pub async fn is_of_directory(&self) -> Result<bool, Error> {
        let Some(binding) = &self.binding else { return Ok(false) };
        let State { record, local, .. } = binding.0.state.lock().clone();
        let Some(mark) = record.mark.filter(|mark| mark.accepted == 0) else { return Ok(false) };
        Ok(matches!(local, moving::LocalBucket::InUse) && self.mark(&record.cluster).await? == Some(mark))
    }

    /// Accepts that the bucket lacks the manifests after `kept`. The caller must write them again.
    pub async fn forget_manifests_after(&self, kept: Option<ManifestId>) -> Result<(), Error> {
        let Some(binding) = &self.binding else { return Ok(()) };
        {
            let record = &mut binding.0.state.lock().record;
            if record.newest <= kept {
                return Ok(());
            }
            record.newest = kept;
        }
        self.check_binding().await
    }

    /// Writes the manifest of a closed range, whether it exists or not. Only for a bucket that [`Bucket::is_of_directory`].
    pub async fn replace_manifest(&self, manifest: &Manifest) -> Result<(), Error> {
        let name = Bucket::manifest_name(&manifest.cluster, manifest.group, manifest.start);
        self.write_json(&Key::from(name), manifest).await
    }

    async fn mark(&self, cluster: &str) -> Result<Option<BucketMark>, Error> {
        self.read_json(&mark_key(cluster)).await.map_err(|error| match error {
            Error::Json { key, source } => Error::Mark { key, source },
            other => other,
        })
    }

    /// Whether the bucket has the manifest. True if `wanted` is `None`.
    async fn has_manifest(&self, cluster: &str, wanted: Option<ManifestId>) -> Result<bool, Error> {
        let Some(ManifestId { start, group }) = wanted else { return Ok(true) };
        self.has_object(&Key::from(Bucket::manifest_name(cluster, group, start))).await
    }
}
