//! Uploads blocks to an object store, lists them and deletes them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use block::{Block, BlockFile, BlockMeta, BlockSource, LocalBlock, ReadError};
use config::object_store::S3Config;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload};
use tokio::runtime::Handle;
use tracing::warn;
use ulid::Ulid;

use crate::client::{BucketClients, ClientError};
use crate::create;
use crate::folder::{BoundedFolder, FolderBucket, FolderCalls, LONG_TIMEOUT, SHORT_TIMEOUT};
use crate::http::is_condition_rejected;
use crate::marks::DELETION_MARK;
use crate::permit::{DeletionPermit, DeletionReason};
use crate::remote::{RemoteReads, is_absent};
use crate::{CreateOutcome, Manifest, PageCache, s3};

/// Size of a read and of an uploaded part. Longer files are uploaded in parts.
const PART_BYTES: usize = 8 << 20;

/// Attempts to create an object while another operation on its key is in progress, and the first wait between them.
const CREATE_ATTEMPTS_MAX: u32 = 4;
const CREATE_BACKOFF: Duration = Duration::from_millis(100);

/// Folders that file systems and NAS devices keep at the top of a volume. Some are unreadable, and others have old
/// copies of blocks.
const VOLUME_FOLDERS: [&str; 9] = [
    "lost+found",
    ".snapshot",
    ".snapshots",
    "~snapshot",
    "#snapshot",
    ".zfs",
    "#recycle",
    "@Recycle",
    "@Recently-Snapshot",
];

/// Pause before background work retries a failed operation on a bucket. The client has already retried each request.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{action} {key} in the bucket")]
    Store {
        action: &'static str,
        key: String,
        #[source]
        source: object_store::Error,
    },
    #[error("read {path}")]
    Local {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("manifest {key} is malformed")]
    Manifest {
        key: String,
        #[source]
        source: serde_json::Error,
    },
    /// The blocks of an object store cannot be linked into a folder.
    #[error("the blocks are in an object store: copy them from there")]
    NotLocal,
    #[error("this is not the bucket with the cluster's blocks: it lacks {lacks}")]
    WrongBucket { lacks: &'static str },
    #[error("the local blocks are still being copied to the object store")]
    Moving,
    #[error("the object store returns other bytes for {key} than it was sent")]
    CopyDiffers { key: String },
    #[error("write {path}")]
    SaveBinding { path: PathBuf, source: std::io::Error },
    #[error(
        "{key} of the bucket is malformed. It may be deleted: an ingester writes it again if the bucket has its newest blocks"
    )]
    Mark { key: String, source: serde_json::Error },
    /// An object has other contents than it should have.
    #[error("{key} is malformed")]
    Json {
        /// The object.
        key: String,
        #[source]
        source: serde_json::Error,
    },
}

/// A bucket: a local directory or an object store.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    folder: Option<FolderBucket>,
    /// How blocks are read, unless they are mapped from `folder`. A user waits for these reads, so their timeouts are short.
    reads: Option<RemoteReads>,
    memory: limits::Memory,
    part_bytes: usize,
    tenancy: Arc<dyn Fn() -> BucketTenancy + Send + Sync>,
    /// The cluster that serves queries from this bucket.
    pub(crate) reader: Option<Arc<str>>,
    pub(crate) binding: Option<crate::Binding>,
    pub(crate) read_retentions: Arc<parking_lot::Mutex<crate::node_retention::ReadRetentions>>,
}

/// Whether tenants share a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketTenancy {
    /// Only the default tenant is read. Its query results report the blocks of all other tenants as foreign.
    Off,
    /// No query result names a block that may belong to another tenant.
    On,
}

pub(crate) fn fail(action: &'static str, key: &Key) -> impl FnOnce(object_store::Error) -> Error {
    let key = key.to_string();
    move |source| Error::Store { action, key, source }
}

fn fail_to(action: &'static str, what: &'static str) -> impl Fn(object_store::Error) -> Error {
    move |source| Error::Store { action, key: what.to_owned(), source }
}

impl Bucket {
    /// The bucket in `folder` on a local disk, which is created if it does not exist.
    pub fn local(folder: &Path) -> Result<Bucket, Error> {
        let (path, files) = open_folder(folder)?;
        let folder = FolderBucket::new(path, FolderCalls::default(), |_| false);
        Ok(Bucket::new(files, Some(folder), None, PART_BYTES))
    }

    /// Like [`Bucket::local`], for a folder that may hang or fail. If `is_network` returns true, blocks are not mapped.
    /// Must be called within a runtime.
    pub(crate) fn shared(folder: &Path, is_network: fn(&Path) -> bool) -> Result<Bucket, Error> {
        let (path, files) = open_folder(folder)?;
        let folder = FolderBucket::new(path, FolderCalls::bounded(), is_network);
        let store = Arc::new(BoundedFolder { files, folder: folder.clone() });
        let reads = RemoteReads::new(store.clone(), Handle::current());
        Ok(Bucket::new(store, Some(folder), Some(reads), PART_BYTES))
    }

    /// The bucket of an S3 store, below `prefix`. Sends no request yet. `variable` reads environment variables, which
    /// are used if the configuration has no credentials. Must be called within a runtime, which then runs the
    /// requests.
    pub fn s3(s3: &S3Config, prefix: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<Bucket, Error> {
        Ok(Bucket::from_clients(s3::stores(s3, prefix, variable)?))
    }

    pub(crate) fn from_clients(stores: BucketClients) -> Bucket {
        let BucketClients { store, reads, part_bytes } = stores;
        Bucket::new(store, None, Some(RemoteReads::new(reads, Handle::current())), part_bytes)
    }

    /// A bucket in any store, treated as remote. Must be called within a runtime, which then runs the requests.
    pub fn from_store(store: Arc<dyn ObjectStore>) -> Bucket {
        let reads = RemoteReads::new(store.clone(), Handle::current());
        Bucket::new(store, None, Some(reads), PART_BYTES)
    }

    fn new(
        store: Arc<dyn ObjectStore>,
        folder: Option<FolderBucket>,
        reads: Option<RemoteReads>,
        part_bytes: usize,
    ) -> Bucket {
        Bucket {
            store,
            folder,
            reads,
            memory: limits::Memory::default(),
            part_bytes,
            tenancy: Arc::new(|| BucketTenancy::Off),
            reader: None,
            binding: None,
            read_retentions: Arc::default(),
        }
    }

    /// Sets the source of the tenancy. `tenancy` is called for each query, because multi-tenancy can be enabled while a
    /// process runs.
    pub fn with_tenancy(self, tenancy: impl Fn() -> BucketTenancy + Send + Sync + 'static) -> Bucket {
        Bucket { tenancy: Arc::new(tenancy), ..self }
    }

    /// Makes [`crate::Blocks`] hide what other clusters than this one have deleted from their blocks.
    pub fn read_by(self, cluster: &str) -> Bucket {
        Bucket { reader: Some(cluster.into()), ..self }
    }

    pub fn tenancy(&self) -> BucketTenancy {
        (self.tenancy)()
    }

    /// Whether the bucket is in an object store, and no folder.
    pub fn is_remote(&self) -> bool {
        self.folder.is_none()
    }

    /// Whether blocks are mapped into memory. Otherwise a read blocks its thread for a request, and gains from a page cache.
    pub fn maps_blocks(&self) -> bool {
        self.folder.as_ref().is_some_and(|folder| !folder.was_network())
    }

    /// `None` while blocks are mapped.
    fn remote_reads(&self) -> Option<&RemoteReads> {
        self.reads.as_ref().filter(|_| !self.maps_blocks())
    }

    /// How many `meta.json` files to read at once. Each read of a local file takes a thread.
    pub fn meta_reads_max(&self) -> usize {
        if self.is_remote() { 100 } else { 8 }
    }

    /// The path of a bucket that is a folder. A server calls on it only through [`Bucket::in_folder`].
    pub fn folder(&self) -> Option<&Path> {
        self.folder.as_ref().map(|folder| folder.path.as_path())
    }

    /// Runs a short `call` with the path of a bucket that is a folder, on a thread that may hang.
    pub async fn in_folder<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        self.in_folder_within(SHORT_TIMEOUT, call).await
    }

    pub(crate) async fn in_folder_within<T: Send + 'static>(
        &self,
        timeout: Duration,
        call: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let folder = self.folder.as_ref().ok_or(Error::NotLocal)?;
        let own = folder.clone();
        let call_and_check = move || {
            let result = call(&own.path);
            own.is_network();
            result
        };
        let called = folder.calls.run(timeout, call_and_check).await.flatten();
        called.map_err(|source| Error::Local { path: folder.path.clone(), source })
    }

    /// Fails if the bucket's folder has vanished, such as an unmounted share. The library would list it as empty.
    pub(crate) async fn check_folder(&self) -> Result<(), Error> {
        if self.is_remote() { Ok(()) } else { self.in_folder(|folder| std::fs::metadata(folder).map(drop)).await }
    }

    pub(crate) fn objects(&self) -> &Arc<dyn ObjectStore> {
        &self.store
    }

    /// Lets queries read the blocks of an object store through `cache`.
    pub fn with_cache(mut self, cache: &PageCache) -> Bucket {
        if let Some(reads) = &mut self.reads {
            reads.cache = cache.add_bucket();
        }
        self
    }

    /// Lets reads of blocks reserve their bytes in the budgets of a process.
    pub fn with_memory(self, memory: &limits::Memory) -> Bucket {
        Bucket { memory: memory.clone(), ..self }
    }

    /// The memory for the blocks that queries read.
    pub fn query_memory(&self) -> block::ReadMemory {
        block::ReadMemory::new(self.memory.budget(limits::MemoryPurpose::BlockReads))
    }

    /// The memory for all other reads of blocks.
    pub fn merge_memory(&self) -> block::ReadMemory {
        block::ReadMemory::new(self.memory.budget(limits::MemoryPurpose::Merges))
    }

    /// The `source` of a block behind the page cache, if this bucket has one.
    pub fn cached(&self, ulid: Ulid, source: Arc<dyn BlockSource>) -> Arc<dyn BlockSource> {
        match self.remote_reads() {
            Some(RemoteReads { cache: Some(cache), .. }) => cache.block(ulid, source),
            _ => source,
        }
    }

    /// Shrinks the page cache if its disk is filling up. To be called regularly.
    pub(crate) async fn release_cache_space(&self) {
        if let Some(RemoteReads { cache: Some(cache), .. }) = &self.reads {
            cache.release_space().await;
        }
    }

    /// The files of a block, without the page cache.
    pub fn source(&self, ulid: Ulid) -> Arc<dyn BlockSource> {
        match self.remote_reads() {
            Some(reads) => Arc::new(reads.block(ulid, self.merge_memory())),
            None => Arc::new(LocalBlock::new(self.folder().expect("only a folder is mapped").join(ulid.to_string()))),
        }
    }

    /// Uploads a finished block from a local folder, `meta.json` last, so that readers never find an incomplete
    /// block. Returns the size in bytes.
    #[inline(never)]
    pub fn upload<'a>(&'a self, folder: &'a Path, ulid: Ulid) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            self.ensure_binding().await?;
            let mut files = list_files(folder).map_err(|source| Error::Local { path: folder.to_owned(), source })?;
            files.sort_by_key(|f| (f.ends_with("meta.json"), f.clone()));
            let mut bytes = 0;
            for file in files {
                let relative =
                    file.strip_prefix(folder).expect("listed below the folder").to_string_lossy().into_owned();
                bytes += self.upload_file(&file, &Key::from(format!("{ulid}/{relative}"))).await?;
            }
            self.announce_if_old(ulid).await;
            self.mirror_block(folder, ulid).await?;
            Ok(bytes)
        })
    }

    /// Moves a finished block from a local folder into the bucket, or uploads it if that is impossible.
    #[inline(never)]
    pub fn adopt<'a>(&'a self, folder: &'a Path, ulid: Ulid) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.ensure_binding().await?;
            let from = folder.to_owned();
            let own = self.folder.clone();
            let rename = move |bucket: &Path| {
                own.map_or(Ok(()), |own| own.check_mounted())?;
                let block = bucket.join(ulid.to_string());
                if block.join("meta.json").exists() {
                    return Ok(false);
                }
                // A folder without `meta.json` is a leftover of a block.
                remove_folder(&block)?;
                if std::fs::rename(from, &block).is_err() {
                    return Ok(false);
                }
                std::fs::File::open(bucket)?.sync_all().map(|()| true)
            };
            if !self.is_remote() && !self.is_mirrored() && self.in_folder_within(LONG_TIMEOUT, rename).await? {
                return Ok(());
            }
            self.upload(folder, ulid).await.map(drop)
        })
    }

    /// Uploads the local `file` as the skeletons of a block that is in the bucket.
    pub async fn add_skeletons(&self, file: &Path, ulid: Ulid) -> Result<(), Error> {
        self.upload_file(file, &Key::from(format!("{ulid}/{}", BlockFile::Skeletons))).await?;
        // Another compactor may have deleted the block meanwhile, and would not come back for this file.
        if self.has(ulid).await? { Ok(()) } else { self.delete(DeletionReason::Incomplete.permit(ulid)).await }
    }

    pub(crate) async fn upload_file(&self, file: &Path, key: &Key) -> Result<u64, Error> {
        use std::io::Read;
        let local = |source| Error::Local { path: file.to_owned(), source };
        let mut source = std::fs::File::open(file).map_err(local)?;
        let len = source.metadata().map_err(local)?.len();
        let mut part = Vec::new();
        if len <= self.part_bytes as u64 {
            source.read_to_end(&mut part).map_err(local)?;
            self.store.put(key, PutPayload::from(part)).await.map_err(fail("put", key))?;
            return Ok(len);
        }
        let mut upload = self.store.put_multipart(key).await.map_err(fail("put", key))?;
        let put = async {
            loop {
                let mut part = Vec::with_capacity(self.part_bytes);
                source.by_ref().take(self.part_bytes as u64).read_to_end(&mut part).map_err(local)?;
                if part.is_empty() {
                    break;
                }
                upload.put_part(PutPayload::from(part)).await.map_err(fail("put", key))?;
            }
            upload.complete().await.map_err(fail("put", key))
        };
        let done = put.await;
        if let Err(e) = done {
            // Parts of an upload that is never completed cost money. If the abort fails as well, a lifecycle rule of
            // the bucket must delete them.
            if let Err(e) = upload.abort().await {
                warn!(%key, error = storage::chain(&e), "abort upload failed");
            }
            return Err(e);
        }
        Ok(len)
    }

    /// Names of all blocks, including those that are being uploaded or deleted.
    pub async fn block_ids(&self) -> Result<BTreeSet<Ulid>, Error> {
        Ok(self.top_folders().await?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Lists only the top level, so the cost does not depend on the number of files or on other objects in the bucket.
    pub(crate) async fn top_folders(&self) -> Result<BTreeSet<String>, Error> {
        if self.is_remote() {
            let listed = self.store.list_with_delimiter(None).await.map_err(fail_to("list", "blocks"))?;
            // Some small servers ignore the delimiter and list every object.
            let objects = listed.objects.iter().filter_map(|object| object.location.as_ref().split_once('/'));
            let names = listed.common_prefixes.iter().map(Key::as_ref).chain(objects.map(|(name, _)| name));
            return Ok(names.map(str::to_owned).collect());
        }
        let read = |path: &Path| {
            let mut names = BTreeSet::new();
            for entry in std::fs::read_dir(path)? {
                names.extend(entry?.file_name().into_string().ok().filter(|name| !VOLUME_FOLDERS.contains(&&**name)));
            }
            Ok(names)
        };
        self.in_folder(read).await
    }

    /// All objects. In a local bucket, a folder that is no block need not be readable.
    pub(crate) async fn all_objects(&self) -> Result<BoxStream<'static, object_store::Result<ObjectMeta>>, Error> {
        if self.is_remote() {
            return Ok(self.store.list(None));
        }
        let store = self.store.clone();
        let folders = self.top_folders().await?.into_iter().filter_map(|name| Key::parse(name).ok());
        let list = move |folder: Key| {
            let is_block = folder.as_ref().parse::<Ulid>().is_ok();
            store.list(Some(&folder)).take_while(move |object| std::future::ready(is_block || object.is_ok()))
        };
        Ok(futures::stream::iter(folders).flat_map(list).boxed())
    }

    /// The `meta.json` of a block, if it exists.
    #[inline(never)]
    pub fn meta(&self, ulid: Ulid) -> BoxFuture<'_, Result<Option<BlockMeta>, ReadError>> {
        Box::pin(async move {
            if let Some(reads) = self.remote_reads() {
                return reads.meta(ulid).await;
            }
            let source = self.source(ulid);
            match self.in_folder(move |_| Ok(Block::read_meta(&*source))).await {
                Ok(Err(e)) if is_absent(&e) => Ok(None),
                Ok(read) => read.map(Some),
                Err(e) => Err(ReadError::Io { file: BlockFile::Meta, offset: 0, source: std::io::Error::other(e) }),
            }
        })
    }

    /// `None` if `meta.json` is absent or malformed.
    pub(crate) async fn readable_meta(&self, ulid: Ulid) -> Result<Option<BlockMeta>, Error> {
        match self.read_json(&Key::from(format!("{ulid}/meta.json"))).await {
            Err(Error::Json { .. }) => Ok(None),
            read => read,
        }
    }

    /// Whether a block has its `meta.json`, and each file that this names.
    pub async fn is_complete(&self, ulid: Ulid) -> Result<bool, Error> {
        let Some(meta) = self.readable_meta(ulid).await? else { return Ok(false) };
        for file in meta.thanos.iter().flat_map(|thanos| &thanos.files) {
            if !self.has_object(&Key::from(format!("{ulid}/{}", file.rel_path))).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a block exists, that is, has a `meta.json`.
    pub async fn has(&self, ulid: Ulid) -> Result<bool, Error> {
        self.has_object(&Key::from(format!("{ulid}/meta.json"))).await
    }

    pub(crate) async fn has_object(&self, key: &Key) -> Result<bool, Error> {
        match self.store.head(key).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(e) => Err(fail("look for", key)(e)),
        }
    }

    /// Deletes a block, `meta.json` first, so that no reader opens an incomplete block, and the deletion mark last, so
    /// that an interrupted deletion can be finished.
    #[inline(never)]
    pub fn delete(&self, permit: DeletionPermit) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.ensure_binding().await?;
            let DeletionPermit { block: ulid, reason } = permit;
            tracing::debug!(block_ulid = %ulid, ?reason, "deleting block");
            let prefix = Key::from(ulid.to_string());
            let listed = self.store.list(Some(&prefix)).try_collect::<Vec<_>>().await.map_err(fail("list", &prefix))?;
            let mut keys: Vec<Key> = listed.into_iter().map(|o| o.location).collect();
            keys.sort_by_key(|k| (k.as_ref().ends_with(DELETION_MARK), !k.as_ref().ends_with("/meta.json")));
            for key in keys {
                match self.store.delete(&key).await {
                    Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(e) => return Err(fail("delete", &key)(e)),
                }
            }
            if self.is_remote() {
                return Ok(());
            }
            // A local directory also keeps empty folders, and files of uploads that were killed, which listings do not
            // show.
            self.in_folder_within(LONG_TIMEOUT, move |folder| remove_folder(&folder.join(ulid.to_string()))).await
        })
    }

    fn manifest_key(cluster: &str, group: u32, start: i64) -> Key {
        Key::from(format!("closed/{cluster}/{group}/{start}.json"))
    }

    /// The object key of a range's manifest.
    pub fn manifest_name(cluster: &str, group: u32, start: i64) -> String {
        Bucket::manifest_key(cluster, group, start).to_string()
    }

    /// The manifest of a range, if it is closed.
    #[inline(never)]
    pub fn manifest<'a>(
        &'a self,
        cluster: &'a str,
        group: u32,
        start: i64,
    ) -> BoxFuture<'a, Result<Option<Manifest>, Error>> {
        Box::pin(async move {
            let key = Bucket::manifest_key(cluster, group, start);
            let got = match self.store.get(&key).await {
                Ok(got) => got,
                Err(object_store::Error::NotFound { .. }) => return Ok(None),
                Err(e) => return Err(fail("get", &key)(e)),
            };
            let bytes = got.bytes().await.map_err(fail("get", &key))?;
            let malformed = |source| Error::Manifest { key: key.to_string(), source };
            Manifest::read(&bytes).map(Some).map_err(malformed)
        })
    }

    /// The starts of the closed ranges of a group, in ms.
    pub async fn closed_ranges(&self, cluster: &str, group: u32) -> Result<BTreeSet<i64>, Error> {
        let folder = Key::from(format!("closed/{cluster}/{group}"));
        let starts = self.store.list(Some(&folder)).try_filter_map(|object| {
            let start = object.location.filename().and_then(|name| name.strip_suffix(".json")?.parse::<i64>().ok());
            std::future::ready(Ok(start))
        });
        starts.try_collect().await.map_err(fail("list", &folder))
    }

    /// Creates an object; fails if it exists. In a store without conditional writes, two calls at once may both succeed.
    pub(crate) async fn create(&self, key: &Key, content: Vec<u8>) -> object_store::Result<()> {
        // Some servers ignore the condition, and some reject it.
        if self.is_remote() {
            match self.store.head(key).await {
                Ok(_) => {
                    return Err(object_store::Error::AlreadyExists { path: key.to_string(), source: "found".into() });
                }
                Err(object_store::Error::NotFound { .. }) => {}
                Err(e) => return Err(e),
            }
        }
        let options = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
        let created = self.store.put_opts(key, PutPayload::from(content.clone()), options).await;
        if created.as_ref().is_err_and(is_condition_rejected) {
            return self.store.put(key, PutPayload::from(content)).await.map(drop);
        }
        let Some(FolderBucket { path, calls, .. }) = &self.folder else { return created.map(drop) };
        if !created.as_ref().is_err_and(create::needs_link) {
            return created.map(drop);
        }
        let path = path.join(key.as_ref());
        calls.run(LONG_TIMEOUT, move || create::create(&path, &content)).await.flatten().map_err(|e| {
            let path = key.to_string();
            let is_there = e.kind() == std::io::ErrorKind::AlreadyExists;
            let source = Box::new(e);
            if is_there {
                object_store::Error::AlreadyExists { path, source }
            } else {
                object_store::Error::Generic { store: "folder", source }
            }
        })
    }

    /// Creates the manifest of a range, unless it exists. If this returns no error, a manifest exists. A store without
    /// conditional writes may later replace it by that of another replica.
    #[inline(never)]
    pub fn create_manifest<'a>(&'a self, manifest: &'a Manifest) -> BoxFuture<'a, Result<CreateOutcome, Error>> {
        Box::pin(async move {
            let key = Bucket::manifest_key(&manifest.cluster, manifest.group, manifest.start);
            let mut attempt = 1;
            loop {
                let rejected = match self.create(&key, manifest.write()).await {
                    Ok(_) => return Ok(CreateOutcome::Ours),
                    Err(e @ object_store::Error::AlreadyExists { .. }) => e,
                    Err(e) => return Err(fail("create", &key)(e)),
                };
                match self.manifest(&manifest.cluster, manifest.group, manifest.start).await? {
                    // An earlier attempt of this call succeeded, but its response was lost. Equal manifests are the same
                    // one, because block names are unique.
                    Some(there) if there == *manifest => return Ok(CreateOutcome::Ours),
                    Some(there) => return Ok(CreateOutcome::Theirs(there)),
                    // S3 responds with 409 while another operation on the key is in progress, and stores nothing. The
                    // client reports that as "already exists", too.
                    None if attempt < CREATE_ATTEMPTS_MAX => {
                        tokio::time::sleep(CREATE_BACKOFF * 2u32.pow(attempt - 1)).await;
                        attempt += 1;
                    }
                    None => return Err(fail("create", &key)(rejected)),
                }
            }
        })
    }
}

fn open_folder(folder: &Path) -> Result<(PathBuf, Arc<LocalFileSystem>), Error> {
    let local = |source| Error::Local { path: folder.to_owned(), source };
    std::fs::create_dir_all(folder).map_err(local)?;
    let folder = folder.canonicalize().map_err(local)?;
    let files = LocalFileSystem::new_with_prefix(&folder).map_err(fail("open", &Key::default()))?.with_fsync(true);
    Ok((folder, Arc::new(files)))
}

fn remove_folder(folder: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn list_files(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files.extend(list_files(&entry.path())?);
        } else {
            files.push(entry.path());
        }
    }
    Ok(files)
}
