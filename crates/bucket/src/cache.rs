//! The page cache: parts of remote blocks in a local file.
//!
//! The file is an array of slots, each for one aligned page of a file of a block. The mapping of pages to slots and the
//! checksums are only in memory, so the cache starts empty. Any error with the file is a cache miss.

mod metrics;
mod slots;
mod source;

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use block::BlockFile;
use bytes::Bytes;
use parking_lot::Mutex;
use tracing::warn;
use ulid::Ulid;

use self::metrics::CacheMetrics;
use self::slots::CacheSlots;
pub(crate) use self::source::BucketCache;

/// The unit of fetching and eviction.
const PAGE_BYTES: usize = block::CACHE_PAGE_BYTES as usize;
/// The unit of reading from the file. Each sector has a checksum, so that a small read need not load its whole page.
const SECTOR_BYTES: usize = 4 << 10;
/// The cache leaves as much disk space free as it uses, but at most the disk size divided by this number.
const RESERVED_PARTS: u64 = 5;

type Checksums = [u32; PAGE_BYTES / SECTOR_BYTES];

/// The result of fetching a page, for the readers that wait for it.
type Fetch = Arc<OnceLock<Result<Bytes, (io::ErrorKind, String)>>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct PageKey {
    /// Different buckets may have different blocks of the same name.
    bucket: u32,
    block: Ulid,
    file: BlockFile,
    number: u64,
}

/// The cache of a process, for any number of buckets. Clones share it.
#[derive(Clone)]
pub struct PageCache(Arc<Inner>);

struct Inner {
    /// `None` if the cache is off.
    file: Option<File>,
    /// Never held while the file is read or written.
    state: Mutex<State>,
    buckets: AtomicU32,
    metrics: CacheMetrics,
}

struct State {
    slots: CacheSlots,
    /// Pages that are being fetched, until they are stored.
    fetches: HashMap<PageKey, Fetch>,
}

/// Free space and size of the disk, in bytes.
#[derive(Clone, Copy)]
struct Space {
    free: u64,
    disk: u64,
}

impl Space {
    /// A disk of unknown size counts as large enough.
    fn measure(file: &File) -> Space {
        let Ok(disk) = rustix::fs::fstatvfs(file) else { return Space { free: 0, disk: 0 } };
        Space { free: disk.f_bavail.saturating_mul(disk.f_frsize), disk: disk.f_blocks.saturating_mul(disk.f_frsize) }
    }

    /// The disk space that a cache with this many slots leaves free for the WAL, index headers and merges.
    fn reserved(self, slots: usize) -> u64 {
        position(slots).min(self.disk / RESERVED_PARTS)
    }
}

impl PageCache {
    /// An empty cache in `folder`. It is off if `bytes_max` is less than a page, or its file cannot be created.
    pub fn open(folder: &Path, bytes_max: u64) -> PageCache {
        let path = folder.join("pages");
        let slots_max = (bytes_max / PAGE_BYTES as u64) as usize;
        if slots_max == 0 {
            // An earlier process may have left a cache file.
            drop(std::fs::remove_file(path));
            return PageCache::new(None, 0);
        }
        let create = |()| File::options().read(true).write(true).create(true).truncate(true).open(&path);
        match std::fs::create_dir_all(folder).and_then(create) {
            Ok(file) => PageCache::new(Some(file), slots_max),
            Err(e) => {
                let cache = PageCache::new(None, 0);
                cache.on_error(&format!("create {}: {e}", path.display()));
                cache
            }
        }
    }

    fn new(file: Option<File>, slots_max: usize) -> PageCache {
        let state = Mutex::new(State { slots: CacheSlots::new(slots_max), fetches: HashMap::new() });
        PageCache(Arc::new(Inner { file, state, buckets: AtomicU32::new(0), metrics: CacheMetrics::default() }))
    }

    /// The part of the cache for one more bucket. `None` if the cache is off.
    pub(crate) fn add_bucket(&self) -> Option<BucketCache> {
        self.0.file.as_ref()?;
        Some(BucketCache { cache: self.clone(), bucket: self.0.buckets.fetch_add(1, Ordering::Relaxed) })
    }

    /// Halves the file repeatedly while less than half of the reserved disk space is free.
    fn release_space(&self, space: impl Fn(&File) -> Space) {
        let Some(file) = &self.0.file else { return };
        loop {
            let space = space(file);
            let mut state = self.0.state.lock();
            if space.free >= space.reserved(state.slots.len()) / 2 {
                return;
            }
            let left = state.slots.len() / 2;
            state.slots.truncate(left);
            self.0.metrics.set_slots(left);
            drop(state);
            if let Err(e) = file.set_len(position(left)) {
                return self.on_error(&format!("truncate: {e}"));
            }
        }
    }

    /// Fills `into` from the sector at `offset` of a page. It ends with a sector or with the page. Returns false if the
    /// page is not there.
    fn read(&self, key: PageKey, offset: usize, into: &mut [u8]) -> bool {
        let Some(file) = &self.0.file else { return false };
        let Some((slot, checksums)) = self.0.state.lock().slots.find(key) else { return false };
        let read = file.read_exact_at(into, position(slot) + offset as u64);
        let stored = &checksums[offset / SECTOR_BYTES..];
        if read.is_ok() && into.chunks(SECTOR_BYTES).zip(stored).all(|(sector, sum)| crc32c::crc32c(sector) == *sum) {
            return true;
        }
        // If the page was evicted during the read, nothing is wrong with the disk.
        let is_corrupt = self.0.state.lock().slots.remove(key, slot);
        if is_corrupt {
            self.on_error(&read.map_or_else(|e| format!("read: {e}"), |()| "a page has a wrong checksum".to_owned()));
        }
        false
    }

    /// Stores a page if there is a slot for it.
    fn write(&self, key: PageKey, page: &[u8], space: Space) {
        let Some(file) = &self.0.file else { return };
        let slot = {
            let slots = &mut self.0.state.lock().slots;
            let slot = slots.reserve(key, space.free >= space.reserved(slots.len()));
            self.0.metrics.set_slots(slots.len());
            slot
        };
        let Some(slot) = slot else { return };
        let mut checksums = Checksums::default();
        page.chunks(SECTOR_BYTES).zip(&mut checksums).for_each(|(sector, sum)| *sum = crc32c::crc32c(sector));
        let written = file.write_all_at(page, position(slot));
        self.0.state.lock().slots.finish(key, slot, written.is_ok().then_some(checksums));
        if let Err(e) = written {
            self.on_error(&format!("write: {e}"));
        }
    }

    /// Logs the first error, and ever fewer of the following ones.
    fn on_error(&self, error: &str) {
        let errors = self.0.metrics.errors.inc() + 1;
        if errors.is_power_of_two() {
            warn!(error, errors, "the page cache failed; queries read from the bucket instead");
        }
    }
}

/// The offset of a slot in the file.
fn position(slot: usize) -> u64 {
    slot as u64 * PAGE_BYTES as u64
}

#[cfg(test)]
mod tests;
