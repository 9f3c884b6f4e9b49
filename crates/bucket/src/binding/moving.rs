//! Moves the blocks of a single process from `bucket/` in its data directory to an object store.
//!
//! The object store gets its mark last, so an interrupted move starts again. After the move, the local bucket still
//! gets all new blocks for a while, so that removing `--objstore.config-file` undoes the move.

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use health::{Problem, ProblemName};
use model::DurationMs;
use object_store::path::Path as Key;
use object_store::{ObjectMeta, ObjectStoreExt};
use storage::chain;
use tokio::sync::watch;
use tracing::{info, warn};
use ulid::Ulid;

use super::{Binding, BindingAnnouncement, BucketMark, ManifestId, Record, State, Verdict, accepted, mark_key};
use crate::permit::DeletionReason;
use crate::store::fail;
use crate::{Blocks, Bucket, Error, sources, tenant_of, written_by};

const FOLDER: &str = "bucket";
/// How often the time since the move is recorded.
const COUNT_INTERVAL: DurationMs = DurationMs::mins(1);
/// Number of blocks or manifests that are copied concurrently. Each holds up to two parts of a file in memory.
const COPIES_AT_ONCE: usize = 4;
/// Maximum number of earlier moves that are remembered. The blocks can move to their object stores again.
const EARLIER_MOVES_MAX: usize = 16;
/// Size of a part that is read back.
const COMPARED_BYTES: usize = 4 << 20;

/// What `bucket/` of the data directory is used for.
#[derive(Clone, Default)]
pub(super) enum LocalBucket {
    #[default]
    Absent,
    /// The folder is the bucket of the process.
    InUse,
    /// The folder has all blocks, and serves queries until the object store is listed.
    Source { bucket: Bucket, error: Option<String> },
    /// The folder gets a copy of each new block.
    Mirror(Bucket),
    /// The folder has blocks that nothing reads.
    LeftBehind,
}

impl LocalBucket {
    pub(super) fn serves_queries(&self) -> bool {
        matches!(self, LocalBucket::Source { .. })
    }

    /// Whether the local blocks must still be copied to a bucket with the mark `found`.
    pub(super) fn moves_to(&self, record: &Record, found: Option<&BucketMark>, has_newest: bool) -> bool {
        // Without marks, only a closed range can prove that the bucket has the blocks.
        let is_proven = if found.is_none() { record.newest.is_some() } else { record.mark != record.local };
        let is_moved = has_newest && found == record.mark.as_ref() && is_proven;
        // Any other mark indicates newer data, for example after this directory was restored. Old blocks must not
        // return to such a bucket.
        let mut own = record.local.iter().chain(&record.moved_to).chain(&record.moved_earlier);
        let is_known = found.is_none_or(|found| own.any(|mark| mark == found));
        self.serves_queries() && is_known && !is_moved
    }

    pub(super) fn on_bound(&self, record: &mut Record) {
        match self {
            LocalBucket::InUse => record.local = record.mark.clone(),
            LocalBucket::Source { .. } | LocalBucket::Mirror(_) if record.mark == record.moved_to => {}
            _ => record.local = None,
        }
    }

    pub(super) fn problem(&self, record: &Record, storage: &Path) -> Option<Problem> {
        const NAME: ProblemName = ProblemName::LocalBucket;
        let folder = storage.join(FOLDER);
        let folder = folder.display();
        let (state, advice) = match self {
            LocalBucket::Absent | LocalBucket::InUse => return None,
            LocalBucket::Source { error: Some(error), .. } => {
                let description = format!("The move of {folder} to the object store fails: {error}.");
                return Some(Problem::warning(
                    NAME,
                    "",
                    description,
                    "Fix the error, or remove --objstore.config-file.",
                ));
            }
            LocalBucket::Source { .. } => ("are being copied to the object store", "Keep the folder."),
            LocalBucket::Mirror(_) => (
                "are in the object store, and the folder still gets new ones",
                "Keep the directory. Within --storage.removal-delay, a start without --objstore.config-file undoes \
                 the move.",
            ),
            LocalBucket::LeftBehind if record.is_moved() => ("were moved to the object store", "Delete the folder."),
            LocalBucket::LeftBehind => (
                "are not read, because the process has an object store",
                "If queries miss these blocks, copy them to the object store, which can bring deleted samples back. \
                 Then delete the directory.",
            ),
        };
        folder_exists(storage).then(|| Problem::info(NAME, "", format!("The blocks of {folder} {state}."), advice))
    }
}

fn folder_exists(storage: &Path) -> bool {
    storage.join(FOLDER).is_dir()
}

/// An unfinished move to an object store.
pub struct Move {
    binding: Binding,
    /// The blocks of the local bucket. Queries must also read them, before those of the object store.
    pub blocks: Arc<Blocks>,
}

impl Binding {
    /// Opens the binding of a single process that is configured with `bucket`. `newest` is the last closed range in its
    /// WAL.
    #[inline(never)]
    pub fn for_single_process<'a>(
        storage: &'a Path,
        cluster: &'a str,
        newest: Option<ManifestId>,
        bucket: &'a Bucket,
    ) -> BoxFuture<'a, Result<(Binding, Option<Move>), Error>> {
        Box::pin(async move {
            let announcement = BindingAnnouncement { cluster: cluster.to_owned(), ..BindingAnnouncement::default() };
            let binding = Binding::open(storage, move || Some(announcement.clone()))?;
            binding.set_ingester(cluster, newest);
            if !folder_exists(storage) {
                return Ok((binding, None));
            }
            let given = bucket.clone();
            let local = Bucket::local(&storage.join(FOLDER))?.with_tenancy(move || given.tenancy()).read_by(cluster);
            let record = binding.0.state.lock().record.clone();
            if local.folder() == bucket.folder() {
                binding.0.state.lock().record.mark = record.local.or(record.mark);
                binding.set_local(LocalBucket::InUse);
                return Ok((binding, None));
            }
            let is_bound = match record.mark {
                Some(_) => record.local.is_some() && local.mark(cluster).await? == record.local,
                // Version 0.4 has no marks. If it has closed no range, its blocks were imported.
                None => record.newest.is_some() || !local.block_ids().await?.is_empty(),
            };
            if is_bound && local.has_manifest(cluster, record.newest).await? {
                binding.set_local(LocalBucket::Source { bucket: local.clone(), error: None });
                return Ok((binding.clone(), Some(Move { binding, blocks: Blocks::load(local).await? })));
            }
            if !local.block_ids().await?.is_empty() {
                binding.set_local(LocalBucket::LeftBehind);
            }
            Ok((binding, None))
        })
    }

    fn set_local(&self, local: LocalBucket) {
        self.0.state.lock().local = local;
    }

    /// Stops using the local bucket. From now on, it counts as a wrong bucket.
    async fn leave_local(&self) -> Result<(), Error> {
        {
            let mut state = self.0.state.lock();
            state.record.local = None;
            state.local = LocalBucket::LeftBehind;
        }
        self.save().await
    }
}

impl Record {
    /// Whether the directory is bound to the target of the last move. A bucket that was accepted after the move has
    /// another mark, and may lack the blocks.
    fn is_moved(&self) -> bool {
        self.moved_to.is_some() && self.moved_to == self.mark
    }
}

impl Move {
    /// Copies all blocks and manifests to the bound bucket of `target`. Then keeps the local bucket complete until the
    /// process has run for `delay`.
    #[inline(never)]
    pub fn run(
        self,
        target: Arc<Blocks>,
        delay: DurationMs,
        mut stopped: watch::Receiver<bool>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let steps = async {
                self.copy(&target).await;
                self.mirror(delay).await;
            };
            tokio::select! {
                // Cancel-safe because the next start continues the move.
                () = steps => {}
                _ = stopped.wait_for(|stopped| *stopped) => {}
            }
        })
    }

    pub(super) async fn copy(&self, target: &Blocks) {
        let bucket = self.blocks.bucket();
        while let Err(e) = self.try_copy(target).await {
            self.binding.set_local(LocalBucket::Source { bucket: bucket.clone(), error: Some(chain(&e)) });
            tokio::time::sleep(crate::RETRY_INTERVAL).await;
        }
        self.binding.set_local(LocalBucket::Mirror(bucket.clone()));
        self.blocks.forget_all();
    }

    pub(super) async fn mirror(&self, delay: DurationMs) {
        let state = &self.binding.0.state;
        loop {
            let record = state.lock().record.clone();
            let step = COUNT_INTERVAL.min(DurationMs(delay.0 - record.mirrored_ms));
            if record.local.is_none() || step <= DurationMs::ZERO {
                break;
            }
            tokio::time::sleep(step.to_std()).await;
            // The next check of the bucket saves the record.
            state.lock().record.mirrored_ms += step.0;
        }
        if let Err(e) = self.binding.leave_local().await {
            warn!(error = chain(&e), "record the end of the move failed, and is tried again");
        }
    }

    async fn try_copy(&self, target: &Blocks) -> Result<(), Error> {
        match target.refresh().await {
            Err(Error::Moving) => {}
            listed => return listed,
        }
        let local = self.blocks.bucket();
        let to = &target.bucket().unbound();
        let record = self.binding.0.state.lock().record.clone();
        let cluster = &record.cluster;
        copy_history(local, to, cluster).await?;

        let accepted = accepted(record.mark.as_ref());
        let own = record.local.unwrap_or_else(|| BucketMark::new(accepted));
        // An object store keeps the mark of an earlier attempt, so that it is known after a crash at any step.
        let earlier = to.mark(cluster).await?.filter(|found| Some(found) == record.moved_to.as_ref());
        let new = earlier.unwrap_or_else(|| BucketMark::new(accepted));
        local.write_json(&mark_key(cluster), &own).await?;
        {
            let record = &mut self.binding.0.state.lock().record;
            record.local = Some(own);
            record.mark = Some(new.clone());
            if let Some(before) = record.moved_to.replace(new.clone()).filter(|before| *before != new) {
                record.moved_earlier.insert(0, before);
                record.moved_earlier.truncate(EARLIER_MOVES_MAX);
            }
            record.mirrored_ms = 0;
        }
        self.binding.save().await?;
        to.write_json(&mark_key(cluster), &new).await?;
        info!("the object store has the blocks of the local bucket");
        target.refresh().await
    }
}

async fn copy_history(local: &Bucket, to: &Bucket, cluster: &str) -> Result<(), Error> {
    let names = local.block_ids().await?;
    info!(blocks = names.len(), "copying the local bucket to the object store");
    let names = futures::stream::iter(names).map(Ok);
    names.try_for_each_concurrent(COPIES_AT_ONCE, |ulid| copy_block(local, to, ulid)).await?;
    let notes = futures::stream::iter(list(local, "closed").await?).map(Ok);
    notes.try_for_each_concurrent(COPIES_AT_ONCE, |note| copy_note(local, to, cluster, note.location)).await?;
    delete_outdated_copies(local, to, cluster).await
}

async fn list(bucket: &Bucket, folder: &str) -> Result<Vec<ObjectMeta>, Error> {
    let folder = Key::from(folder);
    bucket.objects().list(Some(&folder)).try_collect().await.map_err(fail("list", &folder))
}

/// Copies a block, with `meta.json` last. So a copy that has a `meta.json` was verified.
async fn copy_block(local: &Bucket, to: &Bucket, ulid: Ulid) -> Result<(), Error> {
    if !local.has(ulid).await? || to.has(ulid).await? && to.block_files(ulid).await? == local.block_files(ulid).await? {
        return Ok(());
    }
    let mut files = list(local, &ulid.to_string()).await?;
    files.sort_by_key(|file| file.location.filename() == Some("meta.json"));
    for file in files {
        copy_file(local, to, &file.location).await?;
    }
    to.announce_if_old(ulid).await;
    Ok(())
}

/// Copies an object of `closed/`. It replaces none of another cluster, which may share the object store.
async fn copy_note(local: &Bucket, to: &Bucket, cluster: &str, key: Key) -> Result<(), Error> {
    let is_own = key.as_ref().starts_with(&format!("closed/{cluster}/"));
    let is_mark = key.filename().is_some_and(|name| name.starts_with("mark"));
    if is_mark || !is_own && to.has_object(&key).await? {
        return Ok(());
    }
    copy_file(local, to, &key).await
}

/// Deletes copies from an earlier move whose blocks the local bucket has rewritten or emptied since. These copies may
/// have samples of a forgotten deletion, and a merged copy would hide the local blocks.
async fn delete_outdated_copies(local: &Bucket, to: &Bucket, cluster: &str) -> Result<(), Error> {
    let notes = list(local, &format!("closed/{cluster}/emptied")).await?;
    let emptied: BTreeSet<Ulid> =
        notes.iter().filter_map(|note| note.location.filename()?.strip_suffix(".json")?.parse().ok()).collect();
    let kept = local.block_ids().await?;
    // The sources of the local blocks, each with its tenant.
    let mut held = BTreeSet::new();
    for ulid in &kept {
        let Some(meta) = local.readable_meta(*ulid).await? else { continue };
        held.extend(sources(&meta).iter().map(|source| (tenant_of(&meta).to_owned(), *source)));
    }
    for ulid in &to.block_ids().await? - &kept {
        let Some(meta) = to.readable_meta(ulid).await? else { continue };
        let is_own = written_by(&meta) == Some(cluster);
        let is_held = |source: Ulid| is_own && held.contains(&(tenant_of(&meta).to_owned(), source));
        if sources(&meta).iter().all(|source| emptied.contains(source) || is_held(*source)) {
            to.delete(DeletionReason::OutdatedCopy.permit(ulid)).await?;
        }
    }
    Ok(())
}

/// Uploads a file, reads it back and compares.
async fn copy_file(local: &Bucket, to: &Bucket, key: &Key) -> Result<(), Error> {
    let path = local.folder().ok_or(Error::NotLocal)?.join(key.as_ref());
    let unreadable = |source| Error::Local { path: path.clone(), source };
    let bytes = to.upload_file(&path, key).await?;
    let file = std::fs::File::open(&path).map_err(unreadable)?;
    for start in (0..bytes).step_by(COMPARED_BYTES) {
        let end = bytes.min(start + COMPARED_BYTES as u64);
        let mut original = vec![0; (end - start) as usize];
        file.read_exact_at(&mut original, start).map_err(unreadable)?;
        if to.objects().get_range(key, start..end).await.map_err(fail("get", key))? != original {
            to.objects().delete(key).await.map_err(fail("delete", key))?;
            return Err(Error::CopyDiffers { key: key.to_string() });
        }
    }
    Ok(())
}

impl Bucket {
    /// Copies the blocks and manifests of a stopped single process to this bucket, without changing its directory.
    /// Fails if they are in another object store. Returns whether all blocks of the local bucket have a copy here.
    #[inline(never)]
    pub fn inherit_history<'a>(
        &'a self,
        storage: &'a Path,
        cluster: &'a str,
        newest: Option<ManifestId>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let (binding, moving) = Binding::for_single_process(storage, cluster, newest, self).await?;
            let State { record, local, .. } = binding.0.state.lock().clone();
            // Without a mark, a copy that was interrupted looks complete.
            let lacks_copy = match local {
                LocalBucket::Absent | LocalBucket::InUse | LocalBucket::LeftBehind => false,
                LocalBucket::Source { .. } | LocalBucket::Mirror(_) => record.mark.is_none(),
            };
            let verdict = binding.check(self).await?;
            if verdict == Verdict::Moving || verdict == Verdict::Usable && lacks_copy {
                return copy_history(&Bucket::local(&storage.join(FOLDER))?, self, cluster).await.map(|()| true);
            }
            verdict.result()?;
            Ok(moving.is_some() || matches!(local, LocalBucket::LeftBehind) && record.is_moved())
        })
    }

    /// Whether the process can still return to its local bucket, whose blocks may have deleted samples.
    pub fn is_mirrored(&self) -> bool {
        self.mirror().is_some()
    }

    fn mirror(&self) -> Option<(&Binding, Bucket)> {
        let binding = self.binding.as_ref()?;
        match &binding.0.state.lock().local {
            LocalBucket::Source { bucket, .. } | LocalBucket::Mirror(bucket) => Some((binding, bucket.clone())),
            LocalBucket::Absent | LocalBucket::InUse | LocalBucket::LeftBehind => None,
        }
    }

    pub(crate) async fn mirror_block(&self, folder: &Path, ulid: Ulid) -> Result<(), Error> {
        let Some((binding, local)) = self.mirror() else { return Ok(()) };
        end_mirror_on_error(binding, local.upload(folder, ulid).await.map(drop)).await
    }

    pub(super) async fn mirror_manifest(&self, id: ManifestId) -> Result<(), Error> {
        let Some((binding, local)) = self.mirror() else { return Ok(()) };
        let cluster = binding.0.state.lock().record.cluster.clone();
        let Some(manifest) = self.manifest(&cluster, id.group, id.start).await? else { return Ok(()) };
        end_mirror_on_error(binding, local.create_manifest(&manifest).await.map(drop)).await
    }
}

/// Ends the mirroring if the local copy failed. A full local disk must not keep blocks from the object store.
async fn end_mirror_on_error(binding: &Binding, copied: Result<(), Error>) -> Result<(), Error> {
    let Err(e) = copied else { return Ok(()) };
    warn!(error = chain(&e), "the local bucket gets no more blocks, so the move can no longer be undone");
    binding.leave_local().await
}
