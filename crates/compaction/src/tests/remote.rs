//! The reads of a merge whose blocks are in an object store.

use std::io;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use block::{BlockFile, BlockSource, RangeRead, ReadMemory};
use limits::{Budget, MemoryPurpose};

use super::*;

/// A block or a file, and a clock that each request advances by one.
struct Remote<T>(T, Arc<AtomicUsize>);

impl BlockSource for Remote<LocalBlock> {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        Ok(Arc::new(Remote(self.0.open(file)?, self.1.clone())))
    }
}

impl RangeRead for Remote<Arc<dyn RangeRead>> {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<bytes::Bytes> {
        self.1.fetch_add(1, Relaxed);
        self.0.read(offset, len)
    }
}

#[test]
fn a_merge_of_16_blocks_reads_them_side_by_side_within_its_memory() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let names = Vec::from_iter((0..1000).map(|n| format!("{n:04}")));
    // The blocks differ in size, so their batches end at different series.
    let written = Vec::from_iter((0..16).map(|n| {
        let start = n as i64 * HOURS_2;
        let series = names.iter().step_by(1 + n % 3).map(|name| (name.as_str(), vec![(start, float(1.0))]));
        write(folder, start, &Vec::from_iter(series))
    }));
    let clock = Arc::new(AtomicUsize::new(0));
    let side_by_side = |count: usize, read: &(dyn Fn(usize) + Sync)| {
        let began = clock.load(Relaxed);
        let ends = (0..count).map(|at| {
            read(at);
            clock.swap(began, Relaxed)
        });
        clock.store(ends.max().unwrap_or(began), Relaxed);
    };
    // The series take more than this.
    let budget = Budget::new(MemoryPurpose::Merges, 4 << 20);
    let open_remote = |local: &Arc<Block>| {
        let source = Remote(LocalBlock::new(folder.join(local.meta().ulid.to_string())), clock.clone());
        let block = Block::open_known(Arc::new(source), Arc::new(local.meta().clone())).unwrap();
        Ok(Arc::new(block.with_memory(ReadMemory::new(budget.clone()))))
    };
    let merge = BlockMerge {
        blocks: &crate::read_each(&side_by_side, &written, open_remote).unwrap(),
        ulid: Ulid::generate(),
        folder,
        format: Format::Prometheus,
        extensions: serde_json::Value::Null,
        deleted: &|_, _| Vec::new(),
        progress: &|_| ControlFlow::Continue(()),
    };
    let merged = merge.run_with(&side_by_side).unwrap().unwrap();
    assert_eq!((merged.stats.num_series, merged.stats.num_samples), (1000, 6 * 1000 + 5 * 500 + 5 * 334));
    assert!(clock.load(Relaxed) <= 30, "{clock:?} requests in a row");
    assert!((1 << 20..=4 << 20).contains(&budget.memory().take_peak_bytes()));
}

#[test]
fn the_check_of_a_whole_block_reserves_what_it_reads() {
    let folder = tempfile::tempdir().unwrap();
    let names = Vec::from_iter((0..1000).map(|n| format!("{n:04}")));
    let series = Vec::from_iter(names.iter().map(|name| (name.as_str(), vec![(0, float(1.0))])));
    let ulid = write(folder.path(), 0, &series).meta().ulid;
    let budget = Budget::new(MemoryPurpose::Merges, 256 << 10);
    let block = Block::open(Arc::new(LocalBlock::new(folder.path().join(ulid.to_string())))).unwrap();
    let checked = AtomicUsize::new(0);
    let progress = |series: u64| {
        checked.fetch_add(series as usize, Relaxed);
        ControlFlow::Continue(())
    };
    crate::check_whole(&block.with_memory(ReadMemory::new(budget.clone())), &progress).unwrap();
    assert_eq!(checked.load(Relaxed), 1000);
    assert!((1..=256 << 10).contains(&budget.memory().take_peak_bytes()));
}
