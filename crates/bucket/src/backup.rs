//! What backups need from buckets: the files of a block as they are, past deletions, and the layout of a backup.
//!
//! ```text
//! <tenant>/backup.json                   the blocks, deletions and rule groups of the last complete run
//! <tenant>/run.json                      the run that has begun last
//! <tenant>/<ULID>/…                      a block
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use block::{BlockFile, BlockMeta};
use bytes::Bytes;
use config::object_store::BucketBackend as Kind;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use model::{TenantId, TimestampMs};
use object_store::ObjectStoreExt;
use object_store::path::Path as Key;
use object_store::prefix::PrefixStore;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use crate::open::read_config;
use crate::store::fail;
use crate::{Bucket, Error, OpenError, StoredDeletion, StoredRuleGroup};

/// Size of one read of a file. A slow consumer holds this much memory, and no request to the object store.
const PIECE_BYTES: u64 = 4 << 20;
/// Maximum number of past deletions that are kept per tenant. They are stored in one object.
const PAST_DELETIONS_MAX: usize = 10_000;

/// A tenant's data on a server: the response of `/api/v1/backup`. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TenantContents {
    pub cluster: String,
    /// The clusters that this cluster has replaced.
    #[serde(default)]
    pub predecessors: Vec<String>,
    /// The tenant's name as it is stored.
    pub tenant: String,
    pub time: i64,
    /// All samples before this time are in `blocks`.
    pub complete_before: i64,
    /// The blocks that queries read.
    pub blocks: Vec<TenantBlock>,
    /// Active and past deletions, by the cluster that accepted the request.
    pub deletions: BTreeMap<String, Vec<StoredDeletion>>,
    pub rule_groups: Vec<StoredRuleGroup>,
    /// Start and end of the times in which the cluster has lost samples.
    pub holes: Vec<(i64, i64)>,
    /// `None` from a server that does not report it.
    pub retention: Option<ServerRetention>,
    /// The retention has removed blocks that end by this time.
    pub expired_before: Option<i64>,
    /// Warnings about blocks of other systems, which are not in `blocks`.
    #[serde(default)]
    pub foreign: Vec<String>,
    /// How long it takes until all nodes read an uploaded block.
    #[serde(default)]
    pub spreads_within_ms: u64,
}

impl TenantContents {
    /// Whether the server is this cluster, or has taken its place.
    pub fn continues(&self, cluster: &str) -> bool {
        self.cluster == cluster || self.predecessors.iter().any(|earlier| earlier == cluster)
    }
}

/// A server's retention for a tenant's blocks, as in `/api/v1/upload/limits`. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerRetention {
    pub retention_ms: Option<i64>,
    /// Shortest retention of any series. Without `retention_by_series`, it equals `retention_ms`.
    pub retention_min_ms: Option<i64>,
    /// Size limit for the blocks of all tenants together.
    pub retention_bytes: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TenantBlock {
    pub meta: BlockMeta,
    /// The ids of the deletions whose samples may be in the block.
    pub deletions: BTreeSet<String>,
}

/// A file of a backup, beside its blocks.
#[derive(Clone, Copy, Debug)]
pub enum BackupFile {
    Manifest,
    Run,
}

impl BackupFile {
    fn key(self) -> Key {
        match self {
            BackupFile::Manifest => Key::from("backup.json"),
            BackupFile::Run => Key::from("run.json"),
        }
    }
}

/// Whether a path within a block names one of Prometheus' files, or a Parquet file. Marks do not count.
pub fn is_block_file(path: &str) -> bool {
    let is_number = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit());
    matches!(path, "meta.json" | "index" | "tombstones")
        || path.strip_prefix("chunks/").is_some_and(is_number)
        || BlockFile::pages(path).is_some()
}

fn past_deletions_key(cluster: &str, tenant: &TenantId) -> Key {
    Key::from(format!("closed/{cluster}/deleted/{tenant}.json"))
}

type FileContent = BoxStream<'static, Result<Bytes, Error>>;

impl Bucket {
    /// The files of a block, with their sizes in bytes.
    pub async fn block_files(&self, ulid: Ulid) -> Result<BTreeMap<String, u64>, Error> {
        let folder = Key::from(ulid.to_string());
        let listed: Vec<_> = self.objects().list(Some(&folder)).try_collect().await.map_err(fail("list", &folder))?;
        let files = listed.iter().filter_map(|object| Some((object.location.as_ref().split_once('/')?.1, object.size)));
        Ok(files.filter(|(path, _)| is_block_file(path)).map(|(path, bytes)| (path.to_owned(), bytes)).collect())
    }

    /// [`Bucket::block_files`] of all blocks, from one listing.
    pub async fn files_by_block(&self) -> Result<BTreeMap<Ulid, BTreeMap<String, u64>>, Error> {
        let mut blocks: BTreeMap<Ulid, BTreeMap<String, u64>> = BTreeMap::new();
        let mut objects = self.all_objects().await?;
        while let Some(object) = objects.try_next().await.map_err(fail("list", &Key::from("blocks")))? {
            if let Some((folder, path)) = object.location.as_ref().split_once('/')
                && let Ok(block) = folder.parse()
                && is_block_file(path)
            {
                blocks.entry(block).or_default().insert(path.to_owned(), object.size);
            }
        }
        Ok(blocks)
    }

    /// The size and content of a file of a block, if it exists.
    #[inline(never)]
    pub fn block_file<'a>(
        &'a self,
        ulid: Ulid,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Option<(u64, FileContent)>, Error>> {
        Box::pin(async move {
            if !is_block_file(path) {
                return Ok(None);
            }
            let key = Key::from(format!("{ulid}/{path}"));
            let bytes = match self.objects().head(&key).await {
                Ok(object) => object.size,
                Err(object_store::Error::NotFound { .. }) => return Ok(None),
                Err(e) => return Err(fail("look for", &key)(e)),
            };
            let store = self.objects().clone();
            let pieces =
                futures::stream::iter((0..bytes).step_by(PIECE_BYTES as usize)).then(move |start| {
                    let store = store.clone();
                    let key = key.clone();
                    async move {
                        store.get_range(&key, start..bytes.min(start + PIECE_BYTES)).await.map_err(fail("get", &key))
                    }
                });
            Ok(Some((bytes, pieces.boxed())))
        })
    }

    /// The deletions that are no longer in force, oldest first. Backups may still have their samples.
    pub async fn past_deletions(&self, cluster: &str, tenant: &TenantId) -> Result<Vec<StoredDeletion>, Error> {
        Ok(self.read_json(&past_deletions_key(cluster, tenant)).await?.unwrap_or_default())
    }

    /// Records deletions as past deletions. Call it before they are removed from the cluster map.
    #[inline(never)]
    pub fn add_past_deletions<'a>(
        &'a self,
        cluster: &'a str,
        tenant: &'a TenantId,
        mut deletions: Vec<StoredDeletion>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut past = self.past_deletions(cluster, tenant).await?;
            deletions.retain(|new| past.iter().all(|known| known.id != new.id));
            if deletions.is_empty() {
                return Ok(());
            }
            past.extend(deletions);
            let kept = &past[past.len().saturating_sub(PAST_DELETIONS_MAX)..];
            self.write_json(&past_deletions_key(cluster, tenant), &kept).await
        })
    }

    /// Records in a server's bucket that a backup of the tenant is complete. The object's modification time is the time
    /// of the backup.
    pub async fn note_backup(&self, cluster: &str, tenant: &TenantId) -> Result<(), Error> {
        let key = Key::parse(format!("closed/{cluster}/backups/{tenant}.json")).expect("both names are valid in keys");
        self.write_json(&key, &serde_json::json!({})).await
    }

    /// The time of each tenant's last [`Bucket::note_backup`].
    pub async fn backup_times(&self, cluster: &str) -> Result<Vec<(TenantId, TimestampMs)>, Error> {
        let folder = Key::from(format!("closed/{cluster}/backups"));
        let listed: Vec<_> = self.objects().list(Some(&folder)).try_collect().await.map_err(fail("list", &folder))?;
        let times = listed.iter().filter_map(|object| {
            let tenant = TenantId::new(object.location.filename()?.strip_suffix(".json")?)?;
            Some((tenant, TimestampMs(object.last_modified.timestamp_millis())))
        });
        Ok(times.collect())
    }

    /// The buckets with a shorter prefix than the one that `file` describes. None for a local bucket.
    pub fn enclosing(file: &Path, variable: &dyn Fn(&str) -> Option<String>) -> Result<Vec<Bucket>, OpenError> {
        let mut config = read_config(file)?;
        let mut buckets = Vec::new();
        while !config.prefix.is_empty() && !matches!(config.bucket, Kind::Filesystem { .. }) {
            config.prefix.truncate(config.prefix.rfind('/').unwrap_or(0));
            buckets.push(Bucket::from_config(file, &config, variable)?);
        }
        Ok(buckets)
    }

    /// Whether the cluster writes to this bucket, or to a local folder around it.
    pub async fn is_used_by(&self, cluster: &str) -> Result<bool, Error> {
        match self.folder() {
            Some(folder) => Ok(folder.ancestors().any(|outer| outer.join("closed").join(cluster).is_dir())),
            None => Ok(self.folders_in("closed").await?.contains(cluster)),
        }
    }

    /// The folder of a tenant in a backup, as a bucket of its own. Must be called within a runtime.
    pub fn backup_of(&self, tenant: &TenantId) -> Result<Bucket, Error> {
        if let Some(folder) = self.folder() {
            return Bucket::local(&folder.join(tenant.as_str()));
        }
        let prefix = Key::parse(tenant.as_str()).expect("the name of a tenant is a valid key");
        Ok(Bucket::from_store(Arc::new(PrefixStore::new(self.objects().clone(), prefix))))
    }

    /// The tenants that may have a folder in a backup.
    pub async fn backup_tenants(&self) -> Result<Vec<TenantId>, Error> {
        let names = self.top_folders().await?;
        let is_folder = |name: &&String| self.folder().is_none_or(|folder| folder.join(name).is_dir());
        Ok(names.iter().filter(is_folder).filter_map(|name| TenantId::new(name)).collect())
    }

    pub async fn backup_file<T: DeserializeOwned>(&self, file: BackupFile) -> Result<Option<T>, Error> {
        self.read_json(&file.key()).await
    }

    /// Replaces the file as a whole.
    pub async fn set_backup_file(&self, file: BackupFile, content: &impl Serialize) -> Result<(), Error> {
        self.write_json(&file.key(), content).await
    }
}
