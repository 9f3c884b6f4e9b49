//! Reads blocks from an object store, one byte range at a time.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use block::{BlockFile, BlockMeta, BlockSource, MemoryFile, RangeRead, ReadError, ReadMemory};
use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use object_store::path::Path as Key;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use ulid::Ulid;

use crate::BytesRead;
use crate::cache::BucketCache;

/// Limit for `meta.json` and `tombstones`, which are read completely.
const SMALL_FILE_BYTES_MAX: u64 = 256 << 20;
/// Maximum number of requests in flight for one read of several ranges.
pub(crate) const REQUESTS_MAX: usize = 64;
/// Maximum number of requests in flight for all reads of a bucket. Each request takes a socket and its buffers.
const BUCKET_REQUESTS_MAX: usize = 256;

/// Reads blocks from a store. Reads block the calling thread.
#[derive(Clone)]
pub(crate) struct RemoteReads {
    store: Arc<dyn ObjectStore>,
    runtime: Handle,
    requests: Arc<Semaphore>,
    pub(crate) cache: Option<BucketCache>,
}

pub(crate) struct RemoteBlock {
    reads: RemoteReads,
    ulid: Ulid,
    memory: ReadMemory,
}

struct RemoteFile {
    reads: RemoteReads,
    key: Key,
    len: u64,
}

impl RemoteReads {
    /// Requests run on `runtime`.
    pub(crate) fn new(store: Arc<dyn ObjectStore>, runtime: Handle) -> RemoteReads {
        RemoteReads { store, runtime, requests: Arc::new(Semaphore::new(BUCKET_REQUESTS_MAX)), cache: None }
    }

    /// The `meta.json` of a block, if it exists.
    pub(crate) async fn meta(&self, ulid: Ulid) -> Result<Option<BlockMeta>, ReadError> {
        match self.whole(&Key::from(format!("{ulid}/meta.json"))).await {
            Ok(bytes) => BlockMeta::parse(&bytes).map(Some),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(ReadError::Io { file: BlockFile::Meta, offset: 0, source }),
        }
    }

    /// Reads a small object completely.
    async fn whole(&self, key: &Key) -> io::Result<Bytes> {
        let got = self.store.get(key).await.map_err(io_error)?;
        if got.meta.size > SMALL_FILE_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        got.bytes().await.map_err(io_error)
    }

    pub(crate) fn block(&self, ulid: Ulid, memory: ReadMemory) -> RemoteBlock {
        RemoteBlock { reads: self.clone(), ulid, memory }
    }
}

impl BlockSource for RemoteBlock {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        let key = Key::from(format!("{}/{file}", self.ulid));
        let reads = self.reads.clone();
        if matches!(file, BlockFile::Meta | BlockFile::Tombstones) {
            // These files are always read completely.
            return Ok(Arc::new(MemoryFile(reads.runtime.block_on(reads.whole(&key))?)));
        }
        let len = reads.runtime.block_on(reads.store.head(&key)).map_err(io_error)?.size;
        Ok(Arc::new(RemoteFile { reads, key, len }))
    }

    fn open_sized(&self, file: BlockFile, len: u64) -> io::Result<Arc<dyn RangeRead>> {
        let key = Key::from(format!("{}/{file}", self.ulid));
        Ok(Arc::new(RemoteFile { reads: self.reads.clone(), key, len }))
    }

    fn memory(&self) -> ReadMemory {
        self.memory.clone()
    }
}

impl RangeRead for RemoteFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.len)
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.reads.runtime.block_on(self.fetch(offset..offset.saturating_add(len as u64)))
    }

    fn read_many(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        let fetch = |at: usize| self.fetch(ranges[at].clone()).map_ok(move |bytes| (at, bytes));
        // Requests complete in any order, so that a slow one does not hold back those after it.
        let fetches = futures::stream::iter(0..ranges.len()).map(fetch).buffer_unordered(REQUESTS_MAX);
        let mut read: Vec<(usize, Bytes)> = self.reads.runtime.block_on(fetches.try_collect())?;
        read.sort_unstable_by_key(|(at, _)| *at);
        Ok(read.into_iter().map(|(_, bytes)| bytes).collect())
    }
}

impl RemoteFile {
    async fn fetch(&self, range: Range<u64>) -> io::Result<Bytes> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        if range.end > self.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let _permit = self.reads.requests.acquire().await.map_err(io::Error::other)?;
        let bytes = self.reads.store.get_range(&self.key, range).await.map_err(io_error)?;
        BytesRead::add_from_bucket(bytes.len() as u64);
        Ok(bytes)
    }
}

/// Only a certain "not found" gets that error kind. Other errors may be temporary, see [`is_transient`].
fn io_error(e: object_store::Error) -> io::Error {
    match e {
        object_store::Error::NotFound { .. } => io::Error::new(io::ErrorKind::NotFound, e),
        other => io::Error::new(io::ErrorKind::HostUnreachable, storage::chain(&other)),
    }
}

/// Whether a read failed for a temporary reason, such as an unreachable store or too many open files, and not because
/// of the block's content.
pub fn is_transient(e: &ReadError) -> bool {
    use io::ErrorKind::{FileTooLarge, InvalidData, NotFound, UnexpectedEof};
    let is_corruption = |kind| matches!(kind, NotFound | UnexpectedEof | InvalidData | FileTooLarge);
    matches!(e, ReadError::Io { source, .. } if !is_corruption(source.kind()))
}

pub(crate) fn is_absent(e: &ReadError) -> bool {
    matches!(e, ReadError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
}
