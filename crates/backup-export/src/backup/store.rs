//! A backup in a folder or a bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use block::BlockMeta;
use bucket::{BackupFile, Bucket};
use futures::TryStreamExt;
use model::TenantId;
use sample_transfer::ScratchFolder;
use serde::Deserialize;
use tokio::runtime::Runtime;
use ulid::Ulid;

use crate::backup::Error;
use crate::backup::files::{self, BackupFileWriter, BlockFileSizes};
use crate::backup::manifest::{BackupManifest, VERSION};

/// Name of the subfolder of a tenant for blocks that are being copied.
const SCRATCH: &str = "scratch";
/// Maximum number of top-level folders of a destination that are checked for being blocks.
const PROBES_MAX: usize = 10;

pub struct Backup {
    place: PathBuf,
    bucket: Bucket,
    /// The same object store with shorter prefixes.
    enclosing: Vec<Bucket>,
    runtime: Runtime,
}

/// One tenant's part of a backup.
pub(crate) struct TenantBackup<'a> {
    bucket: Bucket,
    runtime: &'a Runtime,
}

/// A checked block of the backup on the local disk.
pub(crate) struct FetchedBlock {
    pub(crate) folder: PathBuf,
    _download: Option<ScratchFolder>,
}

impl Backup {
    /// `place` is a folder, which is created, or a file that describes a bucket. `variable` reads the environment.
    pub fn create(place: &Path, variable: &dyn Fn(&str) -> Option<String>) -> Result<Backup, Error> {
        reject_url(place)?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(Error::Runtime)?;
        let is_yaml = place.extension().is_some_and(|extension| extension == "yml" || extension == "yaml");
        let (bucket, enclosing) = {
            let _within = runtime.enter();
            if place.is_file() || is_yaml {
                (Bucket::from_file(place, variable)?, Bucket::enclosing(place, variable)?)
            } else {
                (Bucket::local(place)?, Vec::new())
            }
        };
        // The destination may be the bucket of a server. A tenant's name may look like that of a block.
        for name in runtime.block_on(bucket.block_ids())?.into_iter().take(PROBES_MAX) {
            if runtime.block_on(bucket.has(name))? {
                return Err(Error::ForeignBlocks);
            }
        }
        let backup = Backup { place: place.to_owned(), bucket, enclosing, runtime };
        // A server has the folder `closed` before its first block. The folder of a tenant with this name has a
        // manifest.
        let tenants = backup.runtime.block_on(backup.bucket.backup_tenants())?;
        if let Some(closed) = tenants.iter().find(|name| name.as_str() == "closed")
            && matches!(backup.for_tenant(closed)?.manifest(), Ok(None))
        {
            return Err(Error::ForeignBlocks);
        }
        Ok(backup)
    }

    /// Like [`Backup::create`], for a backup that exists.
    pub fn open(place: &Path, variable: &dyn Fn(&str) -> Option<String>) -> Result<Backup, Error> {
        reject_url(place)?;
        let no_backup = || Error::NoBackup(place.to_owned());
        match place.exists().then(|| Backup::create(place, variable)) {
            None | Some(Err(Error::ForeignBlocks)) => Err(no_backup()),
            Some(opened) => opened,
        }
    }

    /// Fails if the backup lies in the bucket of this cluster, whose queries would take it for foreign blocks.
    pub(crate) fn check_outside(&self, cluster: &str) -> Result<(), Error> {
        // The credentials need not allow a listing outside the backup.
        let is_used = |bucket: &Bucket| self.runtime.block_on(bucket.is_used_by(cluster)).unwrap_or(false);
        if is_used(&self.bucket) || self.enclosing.iter().any(is_used) { Err(Error::OwnBucket) } else { Ok(()) }
    }

    /// The tenants whose folders have a manifest or blocks. At least one.
    pub(crate) fn tenants(&self) -> Result<Vec<TenantId>, Error> {
        let mut tenants = Vec::new();
        for tenant in self.runtime.block_on(self.bucket.backup_tenants())? {
            let own = self.for_tenant(&tenant)?;
            if !matches!(own.manifest(), Ok(None)) || !own.block_ids()?.is_empty() {
                tenants.push(tenant);
            }
        }
        if tenants.is_empty() { Err(Error::NoBackup(self.place.clone())) } else { Ok(tenants) }
    }

    pub(crate) fn for_tenant(&self, tenant: &TenantId) -> Result<TenantBackup<'_>, Error> {
        let _within = self.runtime.enter();
        Ok(TenantBackup { bucket: self.bucket.backup_of(tenant)?, runtime: &self.runtime })
    }

    /// The part of a tenant, with the manifest of its last complete run.
    pub(crate) fn complete(&self, tenant: &TenantId) -> Result<(TenantBackup<'_>, BackupManifest), Error> {
        let own = self.for_tenant(tenant)?;
        let manifest = own.manifest()?.filter(|manifest| manifest.time.is_some());
        Ok((own, manifest.ok_or_else(|| Error::NotSaved(tenant.clone()))?))
    }
}

/// Rejects a URL. `s3://bucket` would otherwise be used as a local folder.
fn reject_url(place: &Path) -> Result<(), Error> {
    if place.to_string_lossy().contains("://") { Err(Error::Url) } else { Ok(()) }
}

impl TenantBackup<'_> {
    pub(crate) fn manifest(&self) -> Result<Option<BackupManifest>, Error> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        match self.runtime.block_on(self.bucket.backup_file(BackupFile::Manifest))? {
            None => Ok(None),
            Some(Versioned { version: VERSION }) => {
                Ok(self.runtime.block_on(self.bucket.backup_file(BackupFile::Manifest))?)
            }
            Some(Versioned { version }) => Err(Error::Version(version)),
        }
    }

    pub(crate) fn set_manifest(&self, manifest: &BackupManifest) -> Result<(), Error> {
        Ok(self.runtime.block_on(self.bucket.set_backup_file(BackupFile::Manifest, manifest))?)
    }

    /// Returns the name of the new run. An earlier one that is still running fails before it changes the manifest.
    pub(crate) fn begin_run(&self) -> Result<String, Error> {
        let run = Ulid::generate().to_string();
        self.runtime.block_on(self.bucket.set_backup_file(BackupFile::Run, &run))?;
        Ok(run)
    }

    pub(crate) fn check_run(&self, run: &str) -> Result<(), Error> {
        let last: Option<String> = self.runtime.block_on(self.bucket.backup_file(BackupFile::Run))?;
        if last.as_deref() == Some(run) { Ok(()) } else { Err(Error::OtherRun) }
    }

    /// Lists all blocks, including incomplete ones.
    pub(crate) fn block_ids(&self) -> Result<BTreeSet<Ulid>, Error> {
        Ok(self.runtime.block_on(self.bucket.block_ids())?)
    }

    /// Lists the files of all blocks.
    pub(crate) fn files(&self) -> Result<BTreeMap<Ulid, BlockFileSizes>, Error> {
        Ok(self.runtime.block_on(self.bucket.files_by_block())?)
    }

    /// The `meta.json` of a block. `None` if the block is incomplete.
    pub(crate) fn meta(&self, block: Ulid) -> Result<Option<BlockMeta>, block::ReadError> {
        self.runtime.block_on(self.bucket.meta(block))
    }

    /// A folder for blocks before they are added to the backup. It is on the backup's disk if possible, so that they
    /// are only moved.
    pub(crate) fn scratch(&self) -> Result<ScratchFolder, Error> {
        files::scratch_in(&self.bucket.folder().map_or_else(std::env::temp_dir, |folder| folder.join(SCRATCH)))
    }

    /// Adds the block in `folder`. It counts as complete only when all of its files are durable.
    pub(crate) fn add(&self, folder: &Path, block: Ulid) -> Result<(), Error> {
        Ok(self.runtime.block_on(self.bucket.adopt(folder, block))?)
    }

    pub(crate) fn remove(&self, block: Ulid) -> Result<(), Error> {
        Ok(self.runtime.block_on(self.bucket.delete(bucket::DeletionReason::PrunedBackup.permit(block)))?)
    }

    /// Downloads a block unless the backup is a folder, and reads all of it.
    pub(crate) fn fetch(&self, meta: &BlockMeta) -> Result<FetchedBlock, Error> {
        files::check_version(meta)?;
        let block = meta.ulid;
        let files = self.runtime.block_on(self.bucket.block_files(block))?;
        let fetched = match self.bucket.folder() {
            Some(folder) => FetchedBlock { folder: folder.join(block.to_string()), _download: None },
            None => {
                let scratch = files::scratch_in(&std::env::temp_dir())?;
                for name in files.keys() {
                    self.runtime.block_on(self.download(block, name, scratch.path()))?;
                }
                FetchedBlock { folder: scratch.path().to_owned(), _download: Some(scratch) }
            }
        };
        files::check(&fetched.folder, meta, &files)
            .map_err(|source| Error::Corrupt { block, source: Box::new(source) })?;
        Ok(fetched)
    }

    async fn download(&self, block: Ulid, name: &str, folder: &Path) -> Result<(), Error> {
        // The check reports a file that is missing.
        let Some((_, mut pieces)) = self.bucket.block_file(block, name).await? else { return Ok(()) };
        let mut file = BackupFileWriter::create(folder, name)?;
        while let Some(piece) = pieces.try_next().await? {
            file.write(&piece)?;
        }
        Ok(())
    }
}
