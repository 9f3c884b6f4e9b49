//! Checks on which threads small reads are repeated.

use std::collections::HashSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::ThreadId;

use block::{BlockFile, BlockSource, RangeRead, UnmappedBlock};
use bucket::{BlockReaders, BytesRead, OnFailure, merged, stream_blocks};
use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;

use super::*;

type Threads = Arc<Mutex<HashSet<ThreadId>>>;
type BeforeRead = Arc<dyn Fn() -> io::Result<()> + Send + Sync>;

/// A block or file that claims to have a page cache.
struct Watched<T>(T, BeforeRead);

impl BlockSource for Watched<UnmappedBlock> {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        Ok(Arc::new(Watched(self.0.open(file)?, self.1.clone())))
    }

    fn has_cache(&self) -> bool {
        true
    }
}

impl RangeRead for Watched<Arc<dyn RangeRead>> {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        (self.1)()?;
        self.0.read(offset, len)
    }
}

/// Writes six blocks, and opens each with the result of `before_read` for its number.
async fn watched_blocks(
    place: &TestBucket,
    before_read: impl Fn(i64) -> BeforeRead,
) -> (Vec<Ulid>, Vec<(Arc<Block>, OnFailure)>) {
    let cache = Arc::<block::ReadCache>::default();
    let failed: OnFailure = Arc::new(|e| e.into_select_error(""));
    let mut ulids = Vec::new();
    let mut blocks = Vec::new();
    for number in 0..6 {
        let ulid = place.cut(5, own(number * HOURS_2)).await;
        let block = Block::open(Arc::new(Watched(UnmappedBlock(place.path(ulid, "")), before_read(number)))).unwrap();
        blocks.push((Arc::new(block.with_cache(cache.clone())), failed.clone()));
        ulids.push(ulid);
    }
    (ulids, blocks)
}

#[tokio::test]
async fn a_small_read_of_mapped_blocks_is_repeated_on_the_calling_thread() {
    let place = TestBucket::new();
    let blocks = [place.cut(5, own(0)).await, place.cut(5, own(HOURS_2)).await];
    let expected = directly(&place, &blocks, &all()).await;
    let (store, _) = place.store(Limits::default());
    assert!(query(&store, &blocks, all()).await.1.unwrap() == expected);
    let bytes = BytesRead::default();
    let repeated = query(&store.counting(bytes.clone()), &blocks, all()).now_or_never();
    assert!(repeated.expect("it waits for no thread").1.unwrap() == expected);
    assert!(bytes.bucket() > 0, "its bytes count for the query");
}

#[tokio::test]
async fn small_reads_through_a_page_cache_are_repeated_on_one_other_thread() {
    let place = TestBucket::new();
    let threads = Threads::default();
    let (ulids, blocks) = watched_blocks(&place, |_| {
        let threads = threads.clone();
        Arc::new(move || {
            threads.lock().insert(std::thread::current().id());
            // Lets other threads take the jobs of the other blocks.
            std::thread::yield_now();
            Ok(())
        })
    })
    .await;
    let expected = directly(&place, &ulids, &all()).await;
    let readers = Arc::new(BlockReaders::new(8));
    for _ in 0..2 {
        threads.lock().clear();
        let series = merged(stream_blocks(blocks.clone(), &all(), &readers));
        assert!(collect(StoreSeries { served: Vec::new(), series }).await.unwrap() == expected);
    }
    let threads = threads.lock();
    assert!(threads.len() == 1 && !threads.contains(&std::thread::current().id()), "{threads:?}");
}

#[tokio::test]
async fn small_reads_whose_pages_were_evicted_do_not_wait_for_the_bucket_in_turn() {
    for first_fails in [false, true] {
        let place = TestBucket::new();
        let is_evicted = Arc::new(AtomicBool::new(false));
        let gate = Arc::new(tokio::sync::RwLock::new(()));
        let (arrived, mut arrivals) = tokio::sync::mpsc::unbounded_channel();
        let (_, blocks) = watched_blocks(&place, |number| {
            let (is_evicted, gate, arrived) = (is_evicted.clone(), gate.clone(), arrived.clone());
            Arc::new(move || {
                match (is_evicted.load(Ordering::SeqCst), number) {
                    (false, _) => {}
                    (true, 0) if first_fails => return Err(io::ErrorKind::TimedOut.into()),
                    (true, 0) => BytesRead::add_from_bucket(1),
                    (true, _) => {
                        arrived.send(number).ok();
                        drop(gate.blocking_read());
                    }
                }
                Ok(())
            })
        })
        .await;
        let readers = Arc::new(BlockReaders::new(8));
        let series = merged(stream_blocks(blocks.clone(), &all(), &readers));
        collect(StoreSeries { served: Vec::new(), series }).await.unwrap();

        is_evicted.store(true, Ordering::SeqCst);
        let _closed = gate.write().await;
        let mut streams = stream_blocks(blocks, &all(), &readers);
        let first = tokio::time::timeout(TIMEOUT, streams[0].next()).await.expect("it waits for no other block");
        assert_eq!(first.unwrap().is_err(), first_fails);
        for _ in 1..streams.len() {
            tokio::time::timeout(TIMEOUT, arrivals.recv()).await.expect("the other reads overlap");
        }
    }
}

#[tokio::test]
async fn label_lookups_do_not_queue_behind_reads_of_series() {
    let place = TestBucket::new();
    let block = place.cut(5, own(0)).await;
    let (store, _) = place.store(Limits::default());
    query(&store, &[block], all()).await.1.unwrap();
    let gate = Arc::new(tokio::sync::RwLock::new(()));
    let _closed = gate.write().await;
    let _reads = store.occupy_readers(&gate);
    let query = LabelQuery { tenant: TenantId::anonymous(), range: all().range, matcher_sets: Vec::new(), limit: None };
    let names = store.labels(vec![block.0], LabelRequest { name: None, query });
    assert_eq!(tokio::time::timeout(TIMEOUT, names).await.unwrap().unwrap().values, ["__name__", "n", "parity"]);
}
