//! A bucket in a folder. Outside the data directory the folder may be a share, whose server can hang or fail.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::executor::block_on;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{
    CopyOptions, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Maximum number of concurrent calls on one share. A call that hangs blocks up to two threads, which ingestion and
/// rules also need.
const CALLS_MAX: usize = 24;
/// Bytes that one call reads.
const READ_BYTES_MAX: u64 = 8 << 20;

/// Timeout of a call that reads a little.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of a call that syncs, copies or lists many files.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_mins(30);

/// A bucket that is a folder.
#[derive(Clone, Debug)]
pub(crate) struct FolderBucket {
    pub(crate) path: PathBuf,
    pub(crate) calls: FolderCalls,
    is_network: fn(&Path) -> bool,
    was_network: Arc<AtomicBool>,
}

impl FolderBucket {
    pub(crate) fn new(path: PathBuf, calls: FolderCalls, is_network: fn(&Path) -> bool) -> FolderBucket {
        let was_network = Arc::new(AtomicBool::new(is_network(&path)));
        FolderBucket { path, calls, is_network, was_network }
    }

    /// Whether the folder is on a network share. Called before each listing, because a share may be mounted after
    /// startup. The call may hang.
    pub(crate) fn is_network(&self) -> bool {
        let is_network = (self.is_network)(&self.path);
        self.was_network.fetch_or(is_network, Ordering::Relaxed);
        is_network
    }

    pub(crate) fn was_network(&self) -> bool {
        self.was_network.load(Ordering::Relaxed)
    }

    /// Fails if the share was unmounted. Files in a bare mount point would be lost to the cluster, and can prevent the
    /// next mount.
    pub(crate) fn check_mounted(&self) -> io::Result<()> {
        if self.was_network() && !self.is_network() {
            Err(io::Error::other("the share is not mounted"))
        } else {
            Ok(())
        }
    }
}

/// Runs the calls on a folder. The default has no limit and no timeout, for the data directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct FolderCalls(Option<Arc<Semaphore>>);

impl FolderCalls {
    pub(crate) fn bounded() -> FolderCalls {
        FolderCalls(Some(Arc::new(Semaphore::new(CALLS_MAX))))
    }

    /// Runs `call` on a thread that may block. After the timeout it may still take effect, as a request to a store may.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        timeout: Duration,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let Some(permits) = &self.0 else { return Ok(tokio::task::spawn_blocking(call).await?) };
        let run = async {
            let permit = permits.clone().acquire_owned().await.expect("it is never closed");
            let holding = move || {
                let _permit = permit;
                call()
            };
            Ok(tokio::task::spawn_blocking(holding).await?)
        };
        let no_response = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "the folder does not respond"));
        tokio::time::timeout(timeout, run).await.unwrap_or_else(no_response)
    }

    /// Runs a future on a thread that may block. The library blocks in some of its futures, and when it closes a file.
    async fn drive<T: Send + 'static>(
        self,
        timeout: Duration,
        call: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        self.run(timeout, move || block_on(call)).await.map_err(failed)?
    }
}

/// Whether another host or process serves the folder. If a read of a mapped file there fails, SIGBUS ends the process.
#[cfg(target_os = "linux")]
pub(crate) fn is_network(folder: &Path) -> bool {
    // NFS, SMB in three versions, FUSE, Ceph, 9p, Lustre, GPFS, BeeGFS, AFS in two versions, VirtualBox.
    const TYPES: [u32; 13] = [
        0x6969,
        0x517b,
        0xff53_4d42,
        0xfe53_4d42,
        0x6573_5546,
        0x00c3_6400,
        0x0102_1997,
        0x0bd0_0bd0,
        0x4750_4653,
        0x1983_0326,
        0x5346_414f,
        0x6b41_4653,
        0x786f_4256,
    ];
    rustix::fs::statfs(folder).is_ok_and(|found| u32::try_from(found.f_type).is_ok_and(|kind| TYPES.contains(&kind)))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_network(_folder: &Path) -> bool {
    false
}

/// The files of a folder, behind [`FolderCalls`].
#[derive(Clone, Debug)]
pub(crate) struct BoundedFolder {
    pub(crate) files: Arc<LocalFileSystem>,
    pub(crate) folder: FolderBucket,
}

impl BoundedFolder {
    fn call<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        timeout: Duration,
        key: &Key,
        call: impl FnOnce(Arc<LocalFileSystem>, Key) -> F,
    ) -> BoxFuture<'static, Result<T>> {
        self.folder.calls.clone().drive(timeout, call(self.files.clone(), key.clone())).boxed()
    }

    /// As [`BoundedFolder::call`], for a call that creates a file.
    fn write<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        timeout: Duration,
        key: &Key,
        call: impl FnOnce(Arc<LocalFileSystem>, Key) -> F + Send + 'static,
    ) -> BoxFuture<'static, Result<T>> {
        let folder = self.folder.clone();
        self.call(timeout, key, |files, key| async move {
            folder.check_mounted().map_err(failed)?;
            call(files, key).await
        })
    }
}

impl fmt::Display for BoundedFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

#[async_trait::async_trait]
impl ObjectStore for BoundedFolder {
    async fn put_opts(&self, key: &Key, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.write(LONG_TIMEOUT, key, |files, key| async move { files.put_opts(&key, payload, options).await }).await
    }

    async fn put_multipart_opts(&self, key: &Key, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        let upload =
            self.write(SHORT_TIMEOUT, key, |files, key| async move { files.put_multipart_opts(&key, options).await });
        Ok(Box::new(BoundedUpload { upload: Arc::new(Mutex::new(upload.await?)), calls: self.folder.calls.clone() }))
    }

    async fn get_opts(&self, key: &Key, options: GetOptions) -> Result<GetResult> {
        let this = self.clone();
        let get = |files: Arc<LocalFileSystem>, key: Key| async move {
            let is_head = options.head;
            let got = files.get_opts(&key, options).await?;
            let meta = got.meta.clone();
            let range = got.range.clone();
            let bytes = if is_head || range.end - range.start > READ_BYTES_MAX {
                let end = range.end;
                let starts = range.clone().step_by(READ_BYTES_MAX as usize);
                let read = move |start: u64| {
                    let part = start..end.min(start + READ_BYTES_MAX);
                    this.call(SHORT_TIMEOUT, &key, |files, key| async move { files.get_range(&key, part).await })
                };
                stream::iter(starts).then(read).boxed()
            } else {
                stream::iter([got.bytes().await]).boxed()
            };
            let payload = GetResultPayload::Stream(bytes);
            Ok(GetResult { payload, meta, range, attributes: Default::default(), extensions: Default::default() })
        };
        self.call(SHORT_TIMEOUT, key, get).await
    }

    fn delete_stream(&self, keys: BoxStream<'static, Result<Key>>) -> BoxStream<'static, Result<Key>> {
        let this = self.clone();
        let delete = |files: Arc<LocalFileSystem>, key: Key| async move { files.delete(&key).await.map(|()| key) };
        keys.and_then(move |key| this.call(LONG_TIMEOUT, &key, delete)).boxed()
    }

    fn list(&self, prefix: Option<&Key>) -> BoxStream<'static, Result<ObjectMeta>> {
        let list = |files: Arc<LocalFileSystem>, prefix: Key| async move {
            Ok(files.list(Some(&prefix)).collect::<Vec<_>>().await)
        };
        self.call(LONG_TIMEOUT, &prefix.cloned().unwrap_or_default(), list)
            .map_ok(stream::iter)
            .try_flatten_stream()
            .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Key>) -> Result<ListResult> {
        let prefix = prefix.cloned().unwrap_or_default();
        self.call(LONG_TIMEOUT, &prefix, |files, prefix| async move { files.list_with_delimiter(Some(&prefix)).await })
            .await
    }

    async fn copy_opts(&self, from: &Key, to: &Key, options: CopyOptions) -> Result<()> {
        let to = to.clone();
        self.write(LONG_TIMEOUT, from, |files, from| async move { files.copy_opts(&from, &to, options).await }).await
    }
}

/// A multipart upload behind [`FolderCalls`]. Its parts must be awaited one after the other.
#[derive(Debug)]
struct BoundedUpload {
    upload: Arc<Mutex<Box<dyn MultipartUpload>>>,
    calls: FolderCalls,
}

impl BoundedUpload {
    fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut dyn MultipartUpload) -> Result<T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T>> {
        let upload = self.upload.clone();
        let calls = self.calls.clone();
        async move { calls.run(LONG_TIMEOUT, move || call(&mut **upload.lock())).await.map_err(failed)? }.boxed()
    }
}

#[async_trait::async_trait]
impl MultipartUpload for BoundedUpload {
    fn put_part(&mut self, part: PutPayload) -> UploadPart {
        self.call(|upload| block_on(upload.put_part(part)))
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.call(|upload| block_on(upload.complete())).await
    }

    async fn abort(&mut self) -> Result<()> {
        self.call(|upload| block_on(upload.abort())).await
    }
}

fn failed(e: io::Error) -> object_store::Error {
    object_store::Error::Generic { store: "folder", source: Box::new(e) }
}
