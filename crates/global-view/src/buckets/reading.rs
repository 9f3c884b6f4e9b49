//! Opens blocks, and reads them on threads that may block.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::{Block, ReadError};
use bucket::{BlockReaders, is_transient};
use futures::StreamExt;
use limits::{Memory, MemoryPurpose, Reservation};
use model::TimeRange;
use parking_lot::Mutex;
use storage::{SelectError, chain};
use tracing::warn;
use ulid::Ulid;

use super::listing::ForeignBlock;
use super::source::{BucketSource, span};

/// Maximum number of blocks that all queries read concurrently.
const THREADS_MAX: usize = 64;
/// Maximum number of blocks that one selector reads concurrently, so that it leaves threads to others.
const THREADS_OF_SELECTOR_MAX: usize = 16;
/// Minimum weight of an open block. A local one maps some files, and the kernel allows a process 65,530 mappings.
const OPEN_BLOCK_BYTES_MIN: u64 = 1 << 17;

/// A block that a query reads.
#[derive(Clone)]
pub(crate) struct SourceBlock {
    pub(crate) source: Arc<BucketSource>,
    pub(crate) block: Arc<ForeignBlock>,
    /// The time to read.
    pub(crate) range: TimeRange,
}

/// Why reading a block has ended early.
pub(crate) enum BlockReadFailure {
    /// The query continues without the block.
    Block(ReadError),
    /// The query fails.
    Query(SelectError),
}

impl From<ReadError> for BlockReadFailure {
    fn from(error: ReadError) -> BlockReadFailure {
        BlockReadFailure::Block(error)
    }
}

pub(crate) struct ForeignBlockReader {
    threads: BlockReaders,
    /// The open blocks, by source and name; the least useful are evicted. The lock is never held across I/O.
    open: Mutex<quick_cache::unsync::Cache<(String, Ulid), Arc<Block>, HeldBytes>>,
    /// Reserves the weight of `open`. It is resized under the lock of `open`.
    memory: Mutex<Reservation>,
}

#[derive(Clone)]
struct HeldBytes;

impl quick_cache::Weighter<(String, Ulid), Arc<Block>> for HeldBytes {
    fn weight(&self, _: &(String, Ulid), block: &Arc<Block>) -> u64 {
        OPEN_BLOCK_BYTES_MIN + block.memory_bytes() as u64
    }
}

impl ForeignBlockReader {
    pub(crate) fn new(memory: &Memory) -> ForeignBlockReader {
        let open_bytes_max = memory.plan().bytes_max(MemoryPurpose::ForeignBlocks) as u64;
        let open = quick_cache::unsync::Cache::with_weighter(open_bytes_max, HeldBytes);
        let memory = Mutex::new(memory.budget(MemoryPurpose::ForeignBlocks).reservation());
        ForeignBlockReader { threads: BlockReaders::new(THREADS_MAX), open: Mutex::new(open), memory }
    }

    /// Runs `read` on each block. Returns one warning for each source with blocks that cannot be read.
    pub(crate) async fn read_all(
        self: Arc<ForeignBlockReader>,
        blocks: Vec<SourceBlock>,
        read: impl Fn(&SourceBlock, &Block) -> Result<(), BlockReadFailure> + Send + Sync + 'static,
    ) -> Result<Vec<String>, SelectError> {
        // After one block has used up its retries, the query does not wait for the others of that source.
        let read = Arc::new(read);
        let unreachable = Arc::new(Mutex::new(BTreeSet::<String>::new()));
        let begin = |located: SourceBlock| {
            let this = self.clone();
            let read = read.clone();
            let unreachable = unreachable.clone();
            self.threads.run(move || {
                if unreachable.lock().contains(&located.source.name) {
                    return (located, Ok(Some(String::new())));
                }
                let failed =
                    match this.open(&located).map_err(BlockReadFailure::Block).and_then(|block| read(&located, &block))
                    {
                        Ok(()) => Ok(None),
                        Err(BlockReadFailure::Query(e)) => Err(e),
                        Err(BlockReadFailure::Block(e)) if e.is_limit() => {
                            Err(e.into_select_error(&located.block.meta.ulid.to_string()))
                        }
                        Err(BlockReadFailure::Block(e)) => {
                            if is_transient(&e) {
                                unreachable.lock().insert(located.source.name.clone());
                            }
                            Ok(Some(this.note_failure(&located, &e)))
                        }
                    };
                if matches!(failed, Ok(None)) {
                    *located.block.corruption.lock() = None;
                }
                (located, failed)
            })
        };
        let mut reads = futures::stream::iter(blocks).map(begin).buffer_unordered(THREADS_OF_SELECTOR_MAX);
        let mut failed: BTreeMap<String, Vec<(SourceBlock, String)>> = BTreeMap::new();
        while let Some(done) = reads.next().await {
            let (located, cause) = done.map_err(|_| SelectError::Unavailable("the reader of blocks".to_owned()))?;
            if let Some(cause) = cause? {
                failed.entry(located.source.name.clone()).or_default().push((located, cause));
            }
        }
        Ok(failed.values().filter_map(|blocks| warning(blocks)).collect())
    }

    fn open(&self, SourceBlock { source, block, .. }: &SourceBlock) -> Result<Arc<Block>, ReadError> {
        let key = (source.name.clone(), block.meta.ulid);
        let _opening = block.opening.lock();
        if let Some(open) = self.open.lock().get(&key) {
            return Ok(open.clone());
        }
        let memory = block::ReadMemory::new(self.memory.lock().budget().for_purpose(MemoryPurpose::BlockReads));
        let open = Arc::new(Block::open_known(source.bucket.source(key.1), block.meta.clone())?.with_memory(memory));
        let mut all = self.open.lock();
        all.insert(key, open.clone());
        self.memory.lock().force(all.weight() as usize);
        Ok(open)
    }

    /// Returns the cause for the warning. The next query opens the block again.
    fn note_failure(&self, SourceBlock { source, block, .. }: &SourceBlock, error: &ReadError) -> String {
        let ulid = block.meta.ulid;
        let cause = chain(error);
        source.metrics.failed_reads.get_or_create(&source.label()).inc();
        source.outdated.notify_one();
        if !is_transient(error) {
            self.open.lock().remove(&(source.name.clone(), ulid));
            if block.corruption.lock().replace(cause.clone()).is_none() {
                warn!(bucket = source.name, block_ulid = %ulid, error = cause, "foreign block cannot be read");
            }
        }
        cause
    }
}

/// The warning about blocks of one source. Those that were not tried have an empty cause.
fn warning(blocks: &[(SourceBlock, String)]) -> Option<String> {
    let range = span(blocks.iter().map(|(located, _)| located.block.meta.range()))?;
    let (SourceBlock { source, block, .. }, cause) = blocks.iter().find(|(_, cause)| !cause.is_empty())?;
    let cause = format!("{} of its blocks cannot be read, such as {}: {cause}", blocks.len(), block.meta.ulid);
    Some(source.missing(range, &cause))
}
