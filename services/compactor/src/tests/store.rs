//! A store in memory that stops its process before or after any write.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path as Key;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult,
};
use tokio::sync::Notify;

const NEVER: u64 = u64::MAX;

/// Clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct Store(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    inner: Arc<InMemory>,
    writes: AtomicU64,
    /// Twice the number of the write at which the process is killed. If it is odd, the write is done.
    stop_at: AtomicU64,
    stopped: Notify,
    locks_blocks: AtomicBool,
}

impl Store {
    pub(crate) fn new(inner: Arc<InMemory>) -> Store {
        let writes = AtomicU64::new(0);
        let stop_at = AtomicU64::new(NEVER);
        let stopped = Notify::new();
        Store(Arc::new(Shared { inner, writes, stop_at, stopped, locks_blocks: AtomicBool::new(false) }))
    }

    pub(crate) fn stop_at(&self, step: u64) {
        self.0.stop_at.store(step, Ordering::SeqCst);
    }

    /// A locked block cannot be deleted.
    pub(crate) fn lock_blocks(&self, are_locked: bool) {
        self.0.locks_blocks.store(are_locked, Ordering::SeqCst);
    }

    pub(crate) async fn stopped(&self) {
        self.0.stopped.notified().await;
    }
}

impl Shared {
    async fn write<T>(&self, write: impl Future<Output = T>) -> T {
        let number = self.writes.fetch_add(1, Ordering::SeqCst) + 1;
        let stop_at = self.stop_at.load(Ordering::SeqCst);
        if stop_at == 2 * number {
            return self.hang().await;
        }
        let done = write.await;
        if stop_at == 2 * number + 1 { self.hang().await } else { done }
    }

    async fn hang<T>(&self) -> T {
        self.stopped.notify_one();
        std::future::pending().await
    }
}

impl std::fmt::Display for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("store that stops")
    }
}

#[async_trait]
impl ObjectStore for Store {
    async fn put_opts(&self, key: &Key, payload: PutPayload, o: PutOptions) -> object_store::Result<PutResult> {
        self.0.write(self.0.inner.put_opts(key, payload, o)).await
    }
    async fn put_multipart_opts(
        &self,
        key: &Key,
        o: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        self.0.write(self.0.inner.put_multipart_opts(key, o)).await
    }
    async fn get_opts(&self, key: &Key, o: GetOptions) -> object_store::Result<GetResult> {
        self.0.inner.get_opts(key, o).await
    }
    async fn get_ranges(&self, key: &Key, ranges: &[Range<u64>]) -> object_store::Result<Vec<Bytes>> {
        self.0.inner.get_ranges(key, ranges).await
    }
    fn delete_stream(
        &self,
        keys: BoxStream<'static, object_store::Result<Key>>,
    ) -> BoxStream<'static, object_store::Result<Key>> {
        let shared = self.0.clone();
        let delete = move |key: object_store::Result<Key>| {
            let shared = shared.clone();
            async move {
                let key = key?;
                if shared.locks_blocks.load(Ordering::SeqCst) && !key.as_ref().starts_with("closed/") {
                    return Err(object_store::Error::Generic { store: "test", source: "locked".into() });
                }
                shared.write(ObjectStoreExt::delete(&*shared.inner, &key)).await?;
                Ok(key)
            }
        };
        keys.then(delete).boxed()
    }
    fn list(&self, prefix: Option<&Key>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        self.0.inner.list(prefix)
    }
    async fn list_with_delimiter(&self, prefix: Option<&Key>) -> object_store::Result<ListResult> {
        self.0.inner.list_with_delimiter(prefix).await
    }
    async fn copy_opts(&self, from: &Key, to: &Key, o: CopyOptions) -> object_store::Result<()> {
        self.0.write(self.0.inner.copy_opts(from, to, o)).await
    }
}
