//! The uploads in progress, and their files on the local disk.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use block::{BlockMeta, Format};
use bucket::Blocks;
use model::{Clock, DurationMs, TenantId, TimestampMs};
use parking_lot::Mutex;
use process::task;
use prometheus_import::RetentionOfTenant;
use server::BodyReader;
use storage::chain;
use tempfile::TempDir;
use tenants::{FairSemaphore, Tenants};
use tokio::io::{AsyncWriteExt, BufWriter};
use tokio::sync::watch;
use tracing::{info, warn};
use ulid::Ulid;

use crate::admission::admit;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::names::Held;
use crate::retention::AcceptedLoss;

/// Maximum number of concurrent uploads per tenant. Each keeps its `meta.json` in memory.
const UPLOADS_MAX: usize = 16;
/// Maximum number of requests, across all tenants, whose `meta.json` is read concurrently.
const STARTS_MAX: usize = 16;
/// An upload without a request for this long is removed.
const IDLE_MAX: DurationMs = DurationMs::hours(24);
/// After this long without a request, an upload can be evicted for another upload of its tenant.
const REPLACED_AFTER: DurationMs = DurationMs::mins(2);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Free disk space that uploads leave for the WAL and for merges. On a small disk, they leave a tenth of the disk.
const RESERVE_BYTES: u64 = 10 << 30;
/// Bytes of a file that are received between two checks of the free space.
const SPACE_CHECK_BYTES: u64 = 4 << 20;
const BUFFER_BYTES: usize = 64 << 10;
/// How long a request waits for the first listing of the bucket.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Options {
    /// A folder used only for uploads. It is emptied at startup.
    pub folder: PathBuf,
    /// The caller must refresh these blocks regularly.
    pub blocks: Arc<Blocks>,
    /// The id of the cluster that owns the blocks, once it is known.
    pub cluster: Box<dyn Fn() -> Option<String> + Send + Sync>,
    /// The newest format that all nodes of the cluster read.
    pub format_max: Box<dyn Fn() -> Format + Send + Sync>,
    pub tenants: Tenants,
    pub retention: RetentionOfTenant,
    /// Size limit for one block, and for all unfinished uploads of a tenant together.
    pub bytes_max: u64,
    /// Memory limit for verifying a block.
    pub memory_bytes_max: u64,
    /// How long all queriers take to learn of a block that one of them has read.
    pub spreads_within: Duration,
    pub clock: Clock,
    pub stopped: watch::Receiver<bool>,
}

pub struct Uploads {
    pub(crate) options: Options,
    /// The uploads by tenant and by the client's block name. The lock is never held across I/O.
    entries: Mutex<HashMap<TenantId, HashMap<Ulid, Entry>>>,
    /// Lets one block be verified and stored at a time. Tenants take turns.
    pub(crate) storing: FairSemaphore,
    /// A permit for each `meta.json` that is being read into memory.
    pub(crate) starting: FairSemaphore,
    pub(crate) bodies: limits::Budget,
    metrics: Metrics,
}

struct Entry {
    phase: UploadPhase,
    last_request: TimestampMs,
}

#[derive(Clone)]
pub(crate) enum UploadPhase {
    Uploading(Arc<BlockUpload>),
    Validating(Arc<BlockUpload>),
    Failed(Arc<Error>),
}

pub(crate) struct BlockUpload {
    /// `meta.json` as the client sent it.
    pub(crate) meta: BlockMeta,
    /// Sizes by path.
    pub(crate) files: BTreeMap<String, u64>,
    /// Deletions after this time apply to the block.
    pub(crate) as_of: Option<TimestampMs>,
    pub(crate) accepted: AcceptedLoss,
    /// Temporary folder, removed with the upload.
    scratch: TempDir,
    /// The completely received files. Locked while a file is written, and while the block is verified and stored.
    received: Arc<tokio::sync::Mutex<BTreeSet<String>>>,
}

impl BlockUpload {
    pub(crate) fn folder(&self) -> PathBuf {
        self.scratch.path().join("block")
    }

    /// The folder with one subfolder for each part of a split block.
    pub(crate) fn parts_folder(&self) -> PathBuf {
        self.scratch.path().join("parts")
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.files.values().sum()
    }
}

impl Entry {
    fn upload(&self) -> Option<&BlockUpload> {
        match &self.phase {
            UploadPhase::Uploading(upload) | UploadPhase::Validating(upload) => Some(upload),
            UploadPhase::Failed(_) => None,
        }
    }

    fn is_idle_since(&self, time: TimestampMs) -> bool {
        self.last_request <= time && self.upload().is_none_or(|upload| upload.received.try_lock().is_ok())
    }
}

impl Uploads {
    /// Removes the files that an earlier process left. Must be called within a runtime, on which a task removes
    /// abandoned uploads.
    pub fn open(options: Options, process: &process::Process) -> io::Result<Arc<Uploads>> {
        if options.folder.exists() {
            std::fs::remove_dir_all(&options.folder)?;
        }
        std::fs::create_dir_all(&options.folder)?;
        let storing = FairSemaphore::new(1, options.tenants.clone());
        let starting = FairSemaphore::new(STARTS_MAX, options.tenants.clone());
        let bodies = process.memory.budget(limits::MemoryPurpose::ReadBodies);
        let uploads = Arc::new(Uploads {
            options,
            entries: Mutex::default(),
            storing,
            starting,
            bodies,
            metrics: Metrics::default(),
        });
        process.metrics.register(|registry| uploads.metrics.register(registry));
        let swept = Arc::downgrade(&uploads);
        task::spawn("abandoned uploads", async move {
            loop {
                tokio::time::sleep(SWEEP_INTERVAL).await;
                let Some(uploads) = swept.upgrade() else { return };
                uploads.remove_abandoned();
            }
        });
        Ok(uploads)
    }

    pub(crate) fn remove_abandoned(&self) {
        let since = (self.options.clock)() - IDLE_MAX;
        let mut removed = Vec::new();
        for of_tenant in self.entries.lock().values_mut() {
            removed.extend(of_tenant.extract_if(|_, entry| entry.is_idle_since(since)));
        }
        for (ulid, _) in removed {
            info!(block_ulid = %ulid, "unfinished upload removed");
        }
    }

    pub(crate) async fn held(&self, tenant: &TenantId) -> Result<Held, Error> {
        let blocks = &self.options.blocks;
        if blocks.bucket().is_rejected() {
            blocks.bucket().check_binding().await?;
        }
        tokio::time::timeout(LISTING_TIMEOUT, blocks.until_refreshed()).await.map_err(|_| Error::NotReady)?;
        Ok(Held::collect(blocks, tenant))
    }

    /// Starts or restarts an upload.
    pub(crate) async fn start(
        &self,
        tenant: &TenantId,
        meta: BlockMeta,
        as_of: Option<TimestampMs>,
        accepted: AcceptedLoss,
    ) -> Result<(), Error> {
        let now = (self.options.clock)();
        let bytes_max = self.options.bytes_max;
        let files = admit(&meta, &[tenant.as_str(), self.options.tenants.current().name(tenant)], now, bytes_max)?;
        if meta.format() > (self.options.format_max)() {
            return Err(Error::Parquet(meta.version));
        }
        let held = self.held(tenant).await?;
        if held.has(&meta) {
            return Err(Error::Exists);
        }
        if held.is_full {
            return Err(Error::TooManyBlocks);
        }
        let name = meta.ulid;
        let scratch = tempfile::tempdir_in(&self.options.folder)?;
        let upload = BlockUpload { meta, files, as_of, accepted, scratch, received: Arc::default() };
        self.check_retention(tenant, &upload).await?;
        std::fs::create_dir_all(upload.folder().join("chunks"))?;
        // Release the disk space of an earlier attempt first.
        drop(self.take_idle(tenant, name)?);
        self.check_space(upload.bytes())?;

        // Declared before the lock, so that the files of removed uploads are deleted after the lock is released.
        let mut removed = Vec::new();
        let mut entries = self.entries.lock();
        let of_tenant = entries.entry(tenant.clone()).or_default();
        let has_capacity = |others: &HashMap<Ulid, Entry>| {
            let bytes = others.values().filter_map(Entry::upload).map(BlockUpload::bytes).fold(0, u64::saturating_add);
            others.len() < UPLOADS_MAX && bytes <= bytes_max - upload.bytes()
        };
        if !has_capacity(of_tenant) {
            let is_over = |entry: &Entry| entry.upload().is_none() || entry.is_idle_since(now - REPLACED_AFTER);
            removed.extend(of_tenant.extract_if(|_, entry| is_over(entry)));
        }
        if of_tenant.contains_key(&name) {
            return Err(Error::Busy);
        }
        if !has_capacity(of_tenant) {
            return Err(Error::TooManyUploads);
        }
        of_tenant.insert(name, Entry { phase: UploadPhase::Uploading(Arc::new(upload)), last_request: now });
        Ok(())
    }

    fn take_idle(&self, tenant: &TenantId, name: Ulid) -> Result<Option<Entry>, Error> {
        let mut entries = self.entries.lock();
        let Some(of_tenant) = entries.get_mut(tenant) else { return Ok(None) };
        if of_tenant.get(&name).is_some_and(|entry| !entry.is_idle_since(TimestampMs::MAX)) {
            return Err(Error::Busy);
        }
        Ok(of_tenant.remove(&name))
    }

    pub(crate) fn check_space(&self, bytes: u64) -> Result<(), Error> {
        let disk = rustix::fs::statvfs(&self.options.folder).map_err(io::Error::from)?;
        let reserve = RESERVE_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 10);
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(reserve);
        if bytes <= free_bytes { Ok(()) } else { Err(Error::NoSpace(bytes)) }
    }

    /// Returns the phase of an upload. The call also resets the upload's idle time.
    pub(crate) fn phase(&self, tenant: &TenantId, name: Ulid) -> Option<UploadPhase> {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(tenant)?.get_mut(&name)?;
        entry.last_request = (self.options.clock)();
        Some(entry.phase.clone())
    }

    fn uploading(&self, tenant: &TenantId, name: Ulid) -> Result<Arc<BlockUpload>, Error> {
        match self.phase(tenant, name) {
            Some(UploadPhase::Uploading(upload)) => Ok(upload),
            Some(UploadPhase::Validating(_)) => Err(Error::Busy),
            Some(UploadPhase::Failed(_)) | None => Err(Error::NotStarted),
        }
    }

    /// Writes a file to the disk as it arrives. `body` gets the size of the file.
    pub(crate) async fn receive(
        &self,
        tenant: &TenantId,
        name: Ulid,
        path: &str,
        body: impl FnOnce(usize) -> BodyReader,
    ) -> Result<(), Error> {
        let upload = self.uploading(tenant, name)?;
        let bytes = *upload.files.get(path).ok_or_else(|| Error::File(path.to_owned()))?;
        let mut received = upload.received.lock().await;
        // The upload may have been finished or replaced meanwhile.
        if !Arc::ptr_eq(&upload, &self.uploading(tenant, name)?) {
            return Err(Error::NotStarted);
        }
        received.remove(path);
        // A write of a cancelled request may still be running. It must not reach the new file.
        let target = upload.folder().join(path);
        std::fs::remove_file(&target).ok();
        let mut file =
            BufWriter::with_capacity(BUFFER_BYTES, std::fs::File::create_new(target).map(tokio::fs::File::from)?);
        let mut body = body(usize::try_from(bytes).unwrap_or(usize::MAX));
        let mut written = 0;
        let mut next_check = 0;
        while let Some(part) = body.next_part().await? {
            if written >= next_check {
                self.check_space(bytes - written)?;
                next_check = written + SPACE_CHECK_BYTES;
            }
            file.write_all(&part).await?;
            written += part.len() as u64;
        }
        if written != bytes {
            return Err(Error::Incomplete(path.to_owned()));
        }
        file.flush().await?;
        file.get_ref().sync_all().await?;
        received.insert(path.to_owned());
        self.uploading(tenant, name).map(drop)
    }

    /// Checks and stores the block in the background.
    pub(crate) fn finish(self: &Arc<Self>, tenant: &TenantId, name: Ulid) -> Result<(), Error> {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(tenant).and_then(|of_tenant| of_tenant.get_mut(&name)).ok_or(Error::NotStarted)?;
        let UploadPhase::Uploading(upload) = entry.phase.clone() else { return Ok(()) };
        let received = upload.received.clone().try_lock_owned().map_err(|_| Error::Busy)?;
        if let Some(path) = upload.files.keys().find(|path| !received.contains(*path)) {
            return Err(Error::Incomplete(path.clone()));
        }
        entry.phase = UploadPhase::Validating(upload.clone());
        let this = self.clone();
        let tenant = tenant.clone();
        task::spawn_short(async move {
            let stored = this.store(&tenant, &upload).await;
            match &stored {
                Ok(()) => drop(this.metrics.stored.inc()),
                Err(e) => this.note_failure(&tenant, e),
            }
            // Remove the files before the client sees the result. None are left if the block was moved into the bucket.
            tokio::fs::remove_dir_all(upload.scratch.path()).await.ok();
            let last_request = (this.options.clock)();
            let mut entries = this.entries.lock();
            let of_tenant = entries.entry(tenant).or_default();
            match stored {
                Ok(()) => of_tenant.remove(&name),
                Err(e) => of_tenant.insert(name, Entry { phase: UploadPhase::Failed(Arc::new(e)), last_request }),
            };
            drop(received);
        });
        Ok(())
    }

    pub(crate) fn note_failure(&self, tenant: &TenantId, error: &Error) {
        if !matches!(error, Error::Exists) {
            self.metrics.failures.inc();
        }
        if error.status().is_server_error() {
            warn!(%tenant, error = chain(error), "upload of a block failed");
        }
    }
}
