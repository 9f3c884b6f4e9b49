use std::ops::Range;
use std::sync::atomic::AtomicBool;

use block::{BlockSource, RangeRead};
use harness::Random;
use parking_lot::RwLock;

use super::*;
use crate::BytesRead;

const PAGE: u64 = PAGE_BYTES as u64;
/// The last page and its last sector are short.
const LEN: u64 = 40 * PAGE + 5000;

/// A block with one file, which records its requests.
#[derive(Clone)]
struct Remote(Arc<RemoteState>);

struct RemoteState {
    bytes: Bytes,
    requests: Mutex<Vec<Range<u64>>>,
    is_down: AtomicBool,
    /// Requests wait while this is locked.
    gate: RwLock<()>,
}

impl Remote {
    fn new(seed: u64) -> Remote {
        let words = (0..LEN / 8).flat_map(|n| (n + seed).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
        let (requests, is_down, gate) = Default::default();
        Remote(Arc::new(RemoteState { bytes: words.collect(), requests, is_down, gate }))
    }

    fn through(&self, cache: &PageCache) -> Arc<dyn RangeRead> {
        cache.add_bucket().unwrap().block(Ulid(1), Arc::new(self.clone())).open(BlockFile::Segment(1)).unwrap()
    }

    /// The requests since the last call, in pages.
    fn take_requests(&self) -> Vec<(u64, u64)> {
        self.0.requests.lock().drain(..).map(|range| (range.start / PAGE, range.end.div_ceil(PAGE))).collect()
    }

    fn check(&self, file: &dyn RangeRead, ranges: &[(u64, u64)]) {
        let ranges: Vec<Range<u64>> = ranges.iter().map(|(start, end)| *start..*end).collect();
        for (range, read) in ranges.iter().zip(file.read_many(&ranges).unwrap()) {
            assert!(read == self.0.bytes[range.start as usize..range.end as usize], "{range:?}");
        }
    }
}

impl BlockSource for Remote {
    fn open(&self, _: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        Ok(Arc::new(self.clone()))
    }
}

impl RangeRead for Remote {
    fn len(&self) -> io::Result<u64> {
        Ok(LEN)
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.0.requests.lock().push(offset..offset + len as u64);
        drop(self.0.gate.read());
        if self.0.is_down.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        Ok(self.0.bytes.slice(offset as usize..offset as usize + len))
    }
}

fn open(pages: u64) -> (tempfile::TempDir, PageCache) {
    let folder = tempfile::tempdir().unwrap();
    let cache = PageCache::open(folder.path(), pages * PAGE);
    (folder, cache)
}

fn file_len(cache: &PageCache) -> u64 {
    cache.0.file.as_ref().unwrap().metadata().unwrap().len()
}

#[test]
fn adjacent_missing_pages_are_fetched_in_one_request_and_only_once() {
    let (_folder, cache) = open(100);
    let remote = Remote::new(0);
    let file = remote.through(&cache);
    remote.check(&*file, &[(10, 20), (PAGE + 1, PAGE + 2), (3 * PAGE - 1, 3 * PAGE + 1), (9 * PAGE, 10 * PAGE)]);
    assert_eq!(remote.take_requests(), [(0, 4), (9, 10)]);
    remote.check(&*file, &[(0, LEN)]);
    assert_eq!(remote.take_requests(), [(4, 9), (10, 26), (26, 41)]);
    let bytes = BytesRead::default();
    bytes.count(|| remote.check(&*file, &[(0, LEN), (5, 6), (LEN, LEN)]));
    assert_eq!((remote.take_requests(), cache.0.metrics.fetched_bytes.get()), (vec![], LEN));
    assert_eq!(bytes.cache(), LEN + 4096 + 904, "whole sectors");
    assert_eq!(file.read(LEN - 1, 2).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
}

#[test]
fn a_short_gap_is_fetched_with_its_neighbours_unless_a_part_of_it_is_stored() {
    let (_folder, cache) = open(100);
    let remote = Remote::new(0);
    let file = remote.through(&cache);
    remote.check(&*file, &[0, 5, 11].map(|page| (page * PAGE, page * PAGE + 1)));
    assert_eq!(remote.take_requests(), [(0, 6), (11, 12)]);
    remote.check(&*file, &[3, 9, 13].map(|page| (page * PAGE, page * PAGE + 1)));
    assert_eq!(remote.take_requests(), [(9, 10), (13, 14)]);
}

#[test]
fn buckets_do_not_share_pages() {
    let (_folder, cache) = open(100);
    for remote in [Remote::new(0), Remote::new(1)] {
        remote.check(&*remote.through(&cache), &[(0, 100)]);
    }
}

#[test]
fn concurrent_readers_share_a_request_and_its_failure() {
    for is_down in [false, true] {
        let (_folder, cache) = open(100);
        let remote = Remote::new(0);
        let file = remote.through(&cache);
        remote.0.is_down.store(is_down, Ordering::SeqCst);
        let closed = remote.0.gate.write();
        std::thread::scope(|scope| {
            let readers = [(); 4].map(|()| scope.spawn(|| file.read(7, 8).map_err(|e| e.kind())));
            // The map and each reader hold the fetch.
            while cache.0.state.lock().fetches.values().map(Arc::strong_count).sum::<usize>() < 5 {
                std::thread::yield_now();
            }
            drop(closed);
            let expected = if is_down { Err(io::ErrorKind::HostUnreachable) } else { Ok(remote.0.bytes.slice(7..15)) };
            assert_eq!(readers.map(|reader| reader.join().unwrap()), [(); 4].map(|()| expected.clone()));
        });
        assert_eq!(remote.take_requests(), [(0, 1)]);
        remote.0.is_down.store(false, Ordering::SeqCst);
        remote.check(&*file, &[(7, 15)]);
        assert_eq!(remote.take_requests().len(), usize::from(is_down), "a failure is not cached");
    }
}

#[test]
fn the_page_cache_keeps_to_its_size_and_evicts_unread_pages_first() {
    let (_folder, cache) = open(4);
    let remote = Remote::new(0);
    let file = remote.through(&cache);
    for page in 1..40 {
        remote.check(&*file, &[(0, 1), (page * PAGE, page * PAGE + 1)]);
    }
    assert_eq!(remote.take_requests().iter().filter(|(first, _)| *first == 0).count(), 1);
    assert_eq!((file_len(&cache), cache.0.metrics.bytes.get()), (4 * PAGE, 4 << 16));
}

#[test]
fn concurrent_random_reads_are_right_whatever_the_size_of_the_cache() {
    for pages in [1, 7, 100] {
        let (_folder, cache) = open(pages);
        let remote = Remote::new(0);
        let file = remote.through(&cache);
        std::thread::scope(|scope| {
            for seed in harness::seeds(4) {
                let remote = &remote;
                let file = &file;
                let mut random = Random::new(seed);
                scope.spawn(move || {
                    for _ in 0..50 {
                        let ranges = [(); 3].map(|()| {
                            let start = random.below(LEN);
                            (start, (start + random.below(3 * PAGE)).min(LEN))
                        });
                        remote.check(&**file, &ranges);
                    }
                });
            }
        });
        assert!(file_len(&cache) <= pages * PAGE);
        assert!(pages < 100 || cache.0.metrics.fetched_bytes.get() <= LEN, "each byte is fetched once");
    }
}

#[test]
fn a_corrupt_page_is_fetched_again() {
    let (_folder, cache) = open(100);
    let remote = Remote::new(0);
    let file = remote.through(&cache);
    let disk = cache.0.file.as_ref().unwrap();
    remote.check(&*file, &[(0, 4 * PAGE)]);
    remote.take_requests();
    disk.write_all_at(b"damage", PAGE + 9000).unwrap();
    disk.set_len(3 * PAGE + 1).unwrap();
    for expected in [vec![(1, 2), (3, 4)], vec![]] {
        remote.check(&*file, &[(0, 4 * PAGE)]);
        assert_eq!((remote.take_requests(), cache.0.metrics.errors.get()), (expected, 2));
    }
}

#[test]
fn a_cache_that_cannot_be_written_costs_requests_and_no_answer() {
    let folder = open(1).0;
    let remote = Remote::new(0);
    let read_only = PageCache::new(File::open(folder.path().join("pages")).ok(), 100);
    let file = remote.through(&read_only);
    for _ in 0..2 {
        remote.check(&*file, &[(1, 2), (5000, PAGE + 1)]);
        assert_eq!(remote.take_requests(), [(0, 2)]);
    }
    assert_eq!(read_only.0.metrics.errors.get(), 4);
    let below_a_file = PageCache::open(&folder.path().join("pages"), PAGE);
    assert!(below_a_file.add_bucket().is_none() && below_a_file.0.metrics.errors.get() == 1);
    assert!(PageCache::open(folder.path(), 0).add_bucket().is_none() && !folder.path().join("pages").exists());
}

#[test]
fn the_page_cache_leaves_room_on_its_disk_and_shrinks_when_others_take_it() {
    let (_folder, cache) = open(100);
    let key = |number| PageKey { bucket: 0, block: Ulid(1), file: BlockFile::Index, number };
    let space = |others: u64| Space { free: (50 - others) * PAGE - file_len(&cache), disk: 50 * PAGE };
    (0..100).for_each(|number| cache.write(key(number), &[1; PAGE_BYTES], space(0)));
    assert_eq!(file_len(&cache), 41 * PAGE, "a fifth stays free");
    for (others, expected) in [(4, 41), (5, 20)] {
        cache.release_space(|_| space(others));
        assert_eq!(file_len(&cache), expected * PAGE);
    }
    let found = (0..100).filter(|number| cache.read(key(*number), 0, &mut [0; SECTOR_BYTES])).count();
    assert_eq!((found, cache.0.metrics.errors.get()), (20, 0));
}
