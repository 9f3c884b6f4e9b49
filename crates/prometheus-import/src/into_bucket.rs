//! Imports the data of a Prometheus: `narthex all` when it starts on its directory, and `narthex tool import` into the
//! bucket of a cluster. Prometheus' own files are not changed.
//!
//! A file in the directory of `narthex all` names what is imported. An import counts as finished at its end: after one
//! that was broken off, the next one finds in the bucket what it need not repeat.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirEntry, File, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use block::{BlockMeta, Format, Origin};
use bucket::{Blocks, Bucket, ImportOwner, tenant_of};
use cluster::{ClusterId, ClusterMap};
use data_dir::Error as DirError;
use model::{Exemplar, Labels, Metadata, TenantId, TimestampMs};
use process::stopped;
use remote_write::v2::family_of;
use storage::{Appender, SampleSource, chain};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{info, warn};
use ulid::Ulid;
use writer::Writer;
use xxhash_rust::xxh3::xxh3_64;

use crate::adopt::owner;
use crate::blocks::salted;
use crate::put_back::Arrivals;
use crate::seen::ImportRecord;
use crate::{DirectoryContents, ImportProgress, ImportSummary, Links, PrometheusImport, Salts, sources};

/// Holds imported blocks until they are in the object store.
pub(crate) const UPLOADS: &str = "uploads";
/// How often the progress is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Exemplars that are written at once.
const EXEMPLARS_PER_WRITE: usize = 5000;

/// Why the data of a Prometheus is not in the bucket.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error(transparent)]
    Directory(#[from] DirError),
    #[error("{} has neither blocks nor a write-ahead log of a Prometheus", .0.display())]
    NoData(PathBuf),
    #[error("the bucket has data of several clusters; name one with --cluster: {}", .0.join(", "))]
    SeveralClusters(Vec<String>),
    #[error(transparent)]
    Bucket(#[from] bucket::Error),
    #[error("import the data of a Prometheus")]
    Import(#[from] crate::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

#[derive(Debug, thiserror::Error)]
#[error("the bucket has a block with this name for the tenant {0}; `narthex tool import --again` gives it another")]
struct OtherTenant(String);

/// Imports what was not imported before. If blocks have to be uploaded to an object store, returns them: until
/// [`upload`] has moved them, queries must read them as well. `on_wal_read` gets the bytes of the
/// write-ahead log that are read, and their total.
pub async fn at_start(
    storage: &Path,
    blocks: &Arc<Blocks>,
    writer: &Writer,
    cluster: ClusterId,
    map: &ClusterMap,
    on_wal_read: impl Fn(u64, u64) + Send + 'static,
) -> Result<Option<Arc<Blocks>>, ImportError> {
    let started = Instant::now();
    let deleted_since = map.deletions().filter_map(|deletion| deletion.requested).min();
    let format_max = bucket::format_max(map.features());
    let (waiting, imported) =
        import_new(storage, blocks, cluster, deleted_since, format_max, log_progress(on_wal_read)).await?;
    if let Some(mut imported) = imported {
        imported.problems.iter().for_each(|problem| warn!("import: {problem}"));
        write_annotations(imported.exemplars.make_contiguous(), &imported.metadata, writer).await;
        let elapsed_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        info!(blocks = imported.blocks, samples_from_log = imported.samples, elapsed_ms, "import finished");
    }
    Ok(waiting)
}

/// Returns the blocks that wait for the object store, and the result if there was something to import. `deleted_since`
/// is the time of the earliest deletion in force.
pub(crate) async fn import_new(
    storage: &Path,
    blocks: &Arc<Blocks>,
    cluster: ClusterId,
    deleted_since: Option<TimestampMs>,
    format_max: Format,
    report: impl FnMut(ImportProgress) + Send + 'static,
) -> Result<(Option<Arc<Blocks>>, Option<ImportSummary>), ImportError> {
    let contents = DirectoryContents::find(storage)?;
    let mut record = ImportRecord::read(storage)?;
    if is_written(&storage.join("wal")) {
        return Err(DirError::InUse(storage.into()).into());
    }
    let last_segment = crate::prometheus_wal::last_segment(storage)?;
    let is_empty_wal_new = contents.wal.is_none() && last_segment.is_some() && last_segment != record.last_segment;
    let is_listed = !blocks.bucket().is_remote() && !blocks.bucket().is_rejected();
    let arrivals = Arrivals {
        storage,
        blocks,
        cluster: &cluster.to_string(),
        is_listed,
        has_prometheus_run: contents.has_new_wal(&record.finished) || is_empty_wal_new,
        now: process::clock::now(),
    };
    record.forget_removed(storage);
    let moved = arrivals.note(&contents.blocks, &mut record).await?;
    let is_finished = contents.names().is_subset(&record.finished);
    let uploads = storage.join(UPLOADS);
    let waiting = if uploads.exists() || !is_finished && !is_listed {
        let target = blocks.bucket().clone();
        Some(Blocks::load(Bucket::local(&uploads)?.with_tenancy(move || target.tenancy())).await?)
    } else {
        None
    };
    let mut summary = None;
    if !is_finished {
        info!(folder = %storage.display(), "importing the data of a Prometheus");
        record.write(storage)?;
        let target = waiting.as_ref().unwrap_or(blocks);
        let import = arrivals.import(target, &record, &moved, deleted_since, format_max);
        let imported = import_into(target, import, report).await?;
        target.refresh().await?;
        // A finished block stays finished, even if it cannot be read at the moment.
        record.finished.retain(|name| name.parse::<Ulid>().is_ok());
        record.finished.extend(imported.names.iter().cloned());
        if let Some((wal, blocks)) = contents.wal.as_ref().zip(imported.wal_blocks.clone()) {
            record.wal = Some((wal.name(), blocks));
        }
        summary = Some(imported);
    }
    record.last_segment = last_segment;
    record.write(storage)?;
    Ok((waiting, summary))
}

/// Whether the data directory has files from which a Prometheus can bring deleted samples back. Deletions stay in force
/// for as long.
pub fn may_return(storage: &Path) -> bool {
    !DirectoryContents::find(storage).is_ok_and(|contents| contents.names().is_empty())
}

impl Arrivals<'_> {
    /// The import of what `record` has not finished. `moved` are from [`Arrivals::note`].
    pub(crate) fn import(
        &self,
        into: &Blocks,
        record: &ImportRecord,
        moved: &BTreeSet<Ulid>,
        deleted_since: Option<TimestampMs>,
        format_max: Format,
    ) -> PrometheusImport {
        let owner = ImportOwner::Cluster(self.cluster.to_owned());
        // A Prometheus that has run here knows of no deletion. Its WALs and its new blocks may have deleted samples,
        // and so may blocks that were moved out of the bucket. They do not count as imported after the deletions.
        let before_deletions = deleted_since.map_or(self.now, |since| since.min(self.now));
        let imported_at = if self.has_prometheus_run { before_deletions } else { self.now };
        let renamed = record.blocks.iter().filter(|(_, seen)| seen.salt != 0);
        let renamed = renamed.filter(|(name, _)| !record.finished.contains(&name.to_string()));
        PrometheusImport {
            from: self.storage.to_owned(),
            scratch: self.storage.join("cut").join("import"),
            finished: record.finished.clone(),
            held: held(into),
            origin: origin(&TenantId::anonymous(), &owner, imported_at),
            links: Links::Hard,
            format_max,
            salts: Salts { of_blocks: renamed.map(|(name, seen)| (*name, seen.salt)).collect(), ..Salts::default() },
            extensions: moved.iter().map(|name| (*name, bucket::imported_for(&owner, before_deletions))).collect(),
        }
    }
}

/// Exemplars and metadata, which blocks cannot store. They are written to the head.
struct Annotations<'a> {
    exemplars: &'a [(Labels, Exemplar)],
    metadata: &'a BTreeMap<String, Metadata>,
}

impl SampleSource for Annotations<'_> {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for (labels, exemplar) in self.exemplars {
            if let (Some(id), Some(at)) = (appender.series(labels, 0), exemplar.timestamp) {
                appender.exemplar(id, at.0, exemplar.value, &exemplar.labels);
            }
        }
        for (name, metadata) in self.metadata {
            appender.metadata(family_of(name, metadata.metric_type), metadata);
        }
        Ok(())
    }
}

/// Writes exemplars and metadata. An error loses only these: it is logged, and the import continues.
async fn write_annotations(exemplars: &[(Labels, Exemplar)], metadata: &BTreeMap<String, Metadata>, writer: &Writer) {
    let none = BTreeMap::new();
    let now = process::clock::now();
    let exemplars = exemplars.chunks(EXEMPLARS_PER_WRITE).map(|exemplars| Annotations { exemplars, metadata: &none });
    let metadata = (!metadata.is_empty()).then_some(Annotations { exemplars: &[], metadata });
    for annotations in exemplars.chain(metadata) {
        if let Err(error) = writer.write(&TenantId::anonymous(), &annotations, now).await {
            return warn!(%error, "exemplars and metadata of the Prometheus are not imported");
        }
    }
}

/// Moves imported blocks to the object store. Runs until all are there, or until stopped.
pub async fn upload(storage: PathBuf, waiting: Arc<Blocks>, blocks: Arc<Blocks>, mut stop: watch::Receiver<bool>) {
    let uploading = async {
        for meta in waiting.metas() {
            let folder = storage.join(UPLOADS);
            let upload = || upload_one(&folder, &meta, &waiting, &blocks);
            while let Err(error) = process::rounds::recorded("upload of imported blocks", upload().await) {
                warn!(block_ulid = %meta.ulid, error = chain(&error), "upload imported block failed");
                tokio::time::sleep(bucket::RETRY_INTERVAL).await;
            }
            info!(block_ulid = %meta.ulid, "imported block uploaded");
        }
        std::fs::remove_dir(storage.join(UPLOADS))
    };
    tokio::select! {
        // Cancel-safe because an unfinished upload is repeated at the next start.
        removed = uploading => if let Err(error) = removed {
            warn!(%error, "remove the folder of imported blocks failed");
        },
        () = stopped(&mut stop) => {}
    }
}

async fn upload_one(folder: &Path, meta: &BlockMeta, waiting: &Blocks, blocks: &Blocks) -> Result<(), bucket::Error> {
    // The same block may have been imported for another cluster, which must stay its owner.
    if !blocks.bucket().has(meta.ulid).await? {
        blocks.upload(&folder.join(meta.ulid.to_string()), meta.clone()).await?;
    }
    // Queries find the block in the bucket from now on.
    blocks.refresh().await?;
    waiting.delete(bucket::DeletionReason::Uploaded.permit(meta.ulid)).await
}

/// Where [`into_bucket`] puts blocks.
pub struct BucketTarget {
    pub bucket: Bucket,
    pub tenant: TenantId,
    /// Owner of the blocks. `None` is the cluster that uses the bucket.
    pub cluster: Option<ClusterId>,
    pub held: HeldBlocks,
}

/// What an import does with blocks that the tenant has already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldBlocks {
    Skip,
    /// Stores the blocks under new names, which restores samples that were deleted or corrupted since.
    ImportAgain,
}

/// Imports the data directory `from` into a bucket. Reports what it does to `report`.
pub async fn into_bucket(
    from: &Path,
    BucketTarget { bucket, tenant, cluster, held }: BucketTarget,
    report: impl FnMut(ImportProgress) + Send + 'static,
) -> Result<ImportSummary, ImportError> {
    let _lock = lock_source(from)?;
    let blocks = Arc::new(Blocks::new(bucket));
    blocks.refresh().await?;
    let owner = owner(&blocks, cluster).await;
    let now = process::clock::now();
    let (of_tenant, of_others): (Vec<_>, Vec<_>) =
        blocks.all_metas().into_iter().partition(|meta| bucket::belongs(meta, &tenant));
    let of_tenant: BTreeSet<Ulid> = of_tenant.iter().flat_map(|meta| sources(meta)).collect();
    let salts = match held {
        HeldBlocks::ImportAgain => Salts { rest: xxh3_64(&now.0.to_le_bytes()), ..Salts::default() },
        HeldBlocks::Skip => {
            // Salt the names that another tenant has, or had when an earlier import chose salted names.
            let salt = xxh3_64(tenant.as_str().as_bytes());
            let taken = of_others.iter().flat_map(|meta| sources(meta));
            let taken = taken.chain(of_tenant.iter().map(|name| salted(*name, salt)));
            Salts { of_sources: taken.map(|name| (name, salt)).collect(), ..Salts::default() }
        }
    };
    let scratch = std::env::temp_dir().join(format!("narthex-import-{}", std::process::id()));
    let import = PrometheusImport {
        from: from.to_owned(),
        scratch: scratch.clone(),
        finished: BTreeSet::new(),
        held: of_tenant,
        origin: origin(&tenant, owner.as_ref().unwrap_or(&ImportOwner::Nobody), now),
        links: Links::Symbolic,
        format_max: format_max_of(&blocks, owner.as_ref().ok()),
        salts,
        extensions: BTreeMap::new(),
    };
    let imported = import_into(&blocks, import, report).await;
    if imported.is_err() {
        // Nothing else needs the scratch folder, and it may be large.
        std::fs::remove_dir_all(scratch).ok();
    }
    let mut imported = imported?;
    if held == HeldBlocks::Skip && imported.renamed > 0 {
        let what = "blocks were imported for another tenant before, which keeps them until you delete its series";
        imported.problems.push(format!("{} {what}", imported.renamed));
    }
    match owner {
        Ok(ImportOwner::Cluster(cluster)) => imported.cluster = Some(cluster),
        Ok(ImportOwner::AnyCluster | ImportOwner::Nobody) => {}
        Err(e) => {
            let what = "the blocks neither expire nor merge until `narthex tool adopt` gives them to a cluster";
            imported.problems.push(format!("{what}: {}", chain(&e)));
        }
    }
    Ok(imported)
}

/// The newest format that the owner has written. A cluster is known to read only those formats.
fn format_max_of(blocks: &Blocks, owner: Option<&ImportOwner>) -> Format {
    let Some(ImportOwner::Cluster(cluster)) = owner else { return Format::Prometheus };
    let written = blocks.metas().into_iter().filter(|meta| bucket::written_by(meta) == Some(cluster));
    written.map(|meta| meta.format()).max().unwrap_or_default()
}

/// Locks a directory that has data to import, and that no Prometheus uses.
pub(crate) fn lock_source(from: &Path) -> Result<Option<File>, ImportError> {
    let lock = lock_existing(from)?;
    if is_written(&from.join("wal")) {
        return Err(DirError::InUse(from.into()).into());
    }
    if DirectoryContents::find(from)?.names().is_empty() {
        return Err(ImportError::NoData(from.into()));
    }
    Ok(lock)
}

/// Whether another process has a file in `folder` open for writing. Debian's Prometheus locks no file. Processes of
/// other users and of other containers are not visible. Without `/proc`, only the lock file protects the directory.
fn is_written(folder: &Path) -> bool {
    if !cfg!(all(target_os = "linux", not(feature = "portable"))) {
        return false;
    }
    let Ok(folder) = folder.canonicalize() else { return false };
    let is_written_by = |process: &DirEntry| {
        let id = process.file_name().to_str().and_then(|name| name.parse().ok());
        let files = std::fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten();
        let is_open = |file: DirEntry| {
            let can_write = file.metadata().is_ok_and(|link| link.permissions().mode() & 0o200 != 0);
            can_write && std::fs::read_link(file.path()).is_ok_and(|path| path.starts_with(&folder))
        };
        id.is_some_and(|id: u32| id != std::process::id()) && files.into_iter().any(is_open)
    };
    std::fs::read_dir("/proc").into_iter().flatten().flatten().any(|process| is_written_by(&process))
}

/// Locks the directory of a Prometheus if it has a lock file. Creates none.
fn lock_existing(folder: &Path) -> Result<Option<File>, ImportError> {
    let path = folder.join("lock");
    let file = match File::open(&path) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.map_err(DirError::io("open", &path))?,
    };
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(DirError::InUse(folder.into()).into()),
        Err(TryLockError::Error(e)) => Err(DirError::io("lock", &path)(e).into()),
    }
}

pub(crate) async fn import_into(
    blocks: &Blocks,
    import: PrometheusImport,
    mut report: impl FnMut(ImportProgress) + Send + 'static,
) -> Result<ImportSummary, ImportError> {
    let bucket = blocks.bucket().clone();
    let links = import.links;
    let metas = blocks.metas();
    let importing = tokio::task::spawn_blocking(move || {
        let runtime = Handle::current();
        let tenants: BTreeMap<Ulid, &str> =
            metas.iter().flat_map(|meta| sources(meta).into_iter().map(|name| (name, tenant_of(meta)))).collect();
        import.run(
            &mut |folder, meta| {
                // A block keeps its name, so a second import would overwrite the first.
                let holders: Vec<Option<&&str>> = sources(&meta).iter().map(|source| tenants.get(source)).collect();
                if let Some(other) = holders.iter().flatten().find(|holder| ***holder != tenant_of(&meta)) {
                    return Err(OtherTenant((**other).to_owned()).into());
                }
                if holders.iter().all(Option::is_some) {
                    return Ok(());
                }
                runtime.block_on(async {
                    match links {
                        Links::Hard => bucket.adopt(folder, meta.ulid).await,
                        Links::Symbolic => bucket.upload(folder, meta.ulid).await.map(drop),
                    }
                })?;
                Ok(())
            },
            &mut report,
        )
    });
    Ok(importing.await??)
}

/// The blocks that a bucket has, and those they were compacted from.
fn held(blocks: &Blocks) -> BTreeSet<Ulid> {
    blocks.metas().iter().flat_map(|meta| sources(meta)).collect()
}

/// The origin of imported blocks for `meta.json`: `owner` may merge and delete them like its own.
fn origin(tenant: &TenantId, owner: &ImportOwner, imported_at: TimestampMs) -> Origin {
    Origin {
        labels: [("tenant_id".to_owned(), tenant.to_string())].into(),
        source: "narthex".to_owned(),
        extensions: Some(bucket::imported_for(owner, imported_at)),
        ..Origin::default()
    }
}

/// Passes on the progress, and logs it from time to time.
fn log_progress(on_wal_read: impl Fn(u64, u64)) -> impl FnMut(ImportProgress) {
    const MIB: u64 = 1 << 20;
    let mut logged = Instant::now();
    move |progress| {
        if let ImportProgress::Wal { done, total } = progress {
            on_wal_read(done, total);
        }
        if logged.elapsed() < LOG_INTERVAL {
            return;
        }
        logged = Instant::now();
        match progress {
            ImportProgress::Blocks { done, total } => info!(done, total, "importing blocks"),
            ImportProgress::Wal { done, total } => {
                info!(done_mib = done / MIB, total_mib = total / MIB, "importing the write-ahead log");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    #[test]
    fn a_process_that_writes_to_a_folder_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("00000000");
        let other = folder.path().join("other");
        std::fs::create_dir(&other).unwrap();
        let own = File::create(&file).unwrap();
        assert!(!is_written(folder.path()), "this process does not count");
        let mut writer = std::process::Command::new("sleep").arg("60").stdout(own).spawn().unwrap();
        let found = (is_written(folder.path()), is_written(&other));
        writer.kill().unwrap();
        writer.wait().unwrap();
        assert_eq!(found, (true, false));
        let mut reader =
            std::process::Command::new("sleep").arg("60").stdin(File::open(&file).unwrap()).spawn().unwrap();
        let found = is_written(folder.path());
        reader.kill().unwrap();
        reader.wait().unwrap();
        assert!(!found, "reading is allowed");
    }
}
