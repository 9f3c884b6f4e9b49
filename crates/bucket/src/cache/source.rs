//! Reads the files of a block through the page cache. Each missing page is fetched once for all readers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use block::{BlockFile, BlockSource, RangeRead};
use bytes::Bytes;
use ulid::Ulid;

use super::{Fetch, PAGE_BYTES, PageCache, PageKey, SECTOR_BYTES, Space, State};
use crate::BytesRead;

/// Maximum number of adjacent pages in one request: 1 MiB, whose transfer takes about as long as the wait for its first
/// byte.
const REQUEST_PAGES_MAX: usize = 16;

const PAGE: u64 = PAGE_BYTES as u64;
const GAP_PAGES_MAX: u64 = block::GAP_BYTES_MAX / PAGE;
const SECTOR: u64 = SECTOR_BYTES as u64;

/// The pages of one bucket in a cache.
#[derive(Clone)]
pub(crate) struct BucketCache {
    pub(super) cache: PageCache,
    pub(super) bucket: u32,
}

struct CachedBlock {
    of: BucketCache,
    ulid: Ulid,
    remote: Arc<dyn BlockSource>,
}

struct CachedFile {
    cache: PageCache,
    first_page: PageKey,
    len: u64,
    remote: Arc<dyn RangeRead>,
}

/// The part of a read that lies in one page.
struct Part {
    page: u64,
    /// Its offset in the page.
    offset: usize,
    /// Its place in the buffer of the read.
    place: Range<usize>,
}

/// The pages that a reader has to fetch. Dropping this value wakes the readers that wait for them, also after a panic.
struct ClaimedPages<'a> {
    file: &'a CachedFile,
    /// Sorted by page.
    fetches: Vec<(u64, Fetch)>,
}

impl BucketCache {
    pub(crate) fn block(&self, ulid: Ulid, remote: Arc<dyn BlockSource>) -> Arc<dyn BlockSource> {
        Arc::new(CachedBlock { of: self.clone(), ulid, remote })
    }

    /// Shrinks the cache if its disk is filling up.
    pub(crate) async fn release_space(&self) {
        let cache = self.cache.clone();
        // The panic hook has already logged any panic.
        drop(tokio::task::spawn_blocking(move || cache.release_space(Space::measure)).await);
    }
}

impl CachedBlock {
    fn cached(&self, file: BlockFile, remote: Arc<dyn RangeRead>) -> io::Result<Arc<dyn RangeRead>> {
        if remote.is_mapped() {
            return Ok(remote);
        }
        let first_page = PageKey { bucket: self.of.bucket, block: self.ulid, file, number: 0 };
        Ok(Arc::new(CachedFile { cache: self.of.cache.clone(), first_page, len: remote.len()?, remote }))
    }
}

impl BlockSource for CachedBlock {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        match file {
            // These files are not cached: other tools may rewrite them, and they are read only once.
            BlockFile::Meta | BlockFile::Tombstones => self.remote.open(file),
            BlockFile::Index | BlockFile::Skeletons | BlockFile::Segment(_) | BlockFile::Pages(..) => {
                self.cached(file, self.remote.open(file)?)
            }
        }
    }

    fn open_sized(&self, file: BlockFile, len: u64) -> io::Result<Arc<dyn RangeRead>> {
        self.cached(file, self.remote.open_sized(file, len)?)
    }

    fn has_cache(&self) -> bool {
        true
    }

    fn discard_cached(&self) {
        let is_own = |key: &PageKey| (key.bucket, key.block) == (self.of.bucket, self.ulid);
        self.of.cache.0.state.lock().slots.remove_all(is_own);
    }
}

impl RangeRead for CachedFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.len)
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let range = offset..offset.saturating_add(len as u64);
        Ok(self.read_many(&[range])?.remove(0))
    }

    fn read_many(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        if ranges.iter().any(|range| range.end > self.len) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut buffers = Vec::with_capacity(ranges.len());
        let mut missing = Vec::new();
        let mut hit_bytes = 0;
        for range in ranges {
            let sectors = range.start - range.start % SECTOR..range.end.next_multiple_of(SECTOR).min(self.len);
            let mut buffer = vec![0; (sectors.end - sectors.start) as usize];
            for part in parts(sectors) {
                if self.cache.read(self.key(part.page), part.offset, &mut buffer[part.place.clone()]) {
                    hit_bytes += part.place.len();
                } else {
                    missing.push((buffers.len(), part));
                }
            }
            buffers.push(buffer);
        }
        self.count_hit(hit_bytes);
        let pages = self.load(missing.iter().map(|(_, part)| part.page).collect())?;
        for (buffer, Part { page, offset, place }) in missing {
            let loaded = &pages[&page][offset..offset + place.len()];
            buffers[buffer][place].copy_from_slice(loaded);
        }
        let cut = |(buffer, range): (Vec<u8>, &Range<u64>)| {
            let start = (range.start % SECTOR) as usize;
            Bytes::from(buffer).slice(start..start + (range.end - range.start) as usize)
        };
        Ok(buffers.into_iter().zip(ranges).map(cut).collect())
    }
}

impl CachedFile {
    fn key(&self, number: u64) -> PageKey {
        PageKey { number, ..self.first_page }
    }

    /// The bytes of the pages from `first` to `last` in the file.
    fn extent(&self, first: u64, last: u64) -> Range<u64> {
        first * PAGE..((last + 1) * PAGE).min(self.len)
    }

    fn count_hit(&self, bytes: usize) {
        self.cache.0.metrics.hit_bytes.inc_by(bytes as u64);
        BytesRead::add_from_cache(bytes as u64);
    }

    /// Gets pages that were not in the cache a moment ago.
    fn load(&self, mut wanted: BTreeSet<u64>) -> io::Result<BTreeMap<u64, Bytes>> {
        let mut pages = BTreeMap::new();
        // Another reader may have stored a page since. If that copy cannot be read either, the second round fetches it.
        for reads_stored in [true, false] {
            if wanted.is_empty() {
                break;
            }
            let mut claimed = ClaimedPages { file: self, fetches: Vec::new() };
            let mut awaited = Vec::new();
            let mut state = self.cache.0.state.lock();
            wanted.retain(|page| {
                let key = self.key(*page);
                if let Some(fetch) = state.fetches.get(&key) {
                    awaited.push((*page, fetch.clone()));
                } else if reads_stored && state.slots.contains(key) {
                    return true;
                } else {
                    claimed.claim(*page, &mut state);
                }
                false
            });
            drop(state);
            // A reader fetches its own pages first, so that two readers never wait for each other.
            claimed.fetch(&mut pages)?;
            for (page, fetch) in awaited {
                let fetched = fetch.wait().clone().map_err(|(kind, text)| io::Error::new(kind, text))?;
                self.count_hit(fetched.len());
                pages.insert(page, fetched);
            }
            wanted.retain(|page| {
                let extent = self.extent(*page, *page);
                let mut buffer = vec![0; (extent.end - extent.start) as usize];
                let is_read = self.cache.read(self.key(*page), 0, &mut buffer);
                if is_read {
                    self.count_hit(buffer.len());
                    pages.insert(*page, buffer.into());
                }
                !is_read
            });
        }
        Ok(pages)
    }
}

impl ClaimedPages<'_> {
    /// Adds a page after all others. A short gap before it is added too, so that one request covers both sides, unless a
    /// page of the gap would be fetched a second time.
    fn claim(&mut self, page: u64, state: &mut State) {
        let file = self.file;
        let is_absent = |page| !state.slots.contains(file.key(page)) && !state.fetches.contains_key(&file.key(page));
        let gap_start = self.fetches.last().map(|(last, _)| last + 1);
        let first = gap_start.filter(|start| page - start <= GAP_PAGES_MAX && (*start..page).all(is_absent));
        for page in first.unwrap_or(page)..=page {
            self.fetches.push((page, state.fetches.entry(file.key(page)).or_default().clone()));
        }
    }

    /// Fetches the pages, adds them to `pages`, and stores them.
    fn fetch(self, pages: &mut BTreeMap<u64, Bytes>) -> io::Result<()> {
        let CachedFile { cache, remote, .. } = self.file;
        let Some(disk) = cache.0.file.as_ref().filter(|_| !self.fetches.is_empty()) else { return Ok(()) };
        let adjacent = self.fetches.chunk_by(|a, b| a.0 + 1 == b.0);
        let runs: Vec<&[(u64, Fetch)]> = adjacent.flat_map(|run| run.chunks(REQUEST_PAGES_MAX)).collect();
        let ranges: Vec<Range<u64>> = runs.iter().map(|run| self.file.extent(run[0].0, run[run.len() - 1].0)).collect();
        let read = remote.read_many(&ranges).inspect_err(|e| self.fail(e))?;
        for ((run, range), mut bytes) in runs.into_iter().zip(ranges).zip(read) {
            if bytes.len() as u64 != range.end - range.start {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof)).inspect_err(|e| self.fail(e));
            }
            cache.0.metrics.fetched_bytes.inc_by(bytes.len() as u64);
            let space = Space::measure(disk);
            for (number, fetch) in run {
                let page = bytes.split_to(bytes.len().min(PAGE_BYTES));
                fetch.get_or_init(|| Ok(page.clone()));
                cache.write(self.file.key(*number), &page, space);
                pages.insert(*number, page);
            }
        }
        Ok(())
    }

    /// Passes an error to the readers that wait for a page that has not arrived.
    fn fail(&self, e: &io::Error) {
        for (_, fetch) in &self.fetches {
            fetch.get_or_init(|| Err((e.kind(), e.to_string())));
        }
    }
}

impl Drop for ClaimedPages<'_> {
    fn drop(&mut self) {
        self.fail(&io::ErrorKind::Interrupted.into());
        let mut state = self.file.cache.0.state.lock();
        for (page, _) in &self.fetches {
            state.fetches.remove(&self.file.key(*page));
        }
    }
}

/// Divides a range of a file at the borders of pages.
fn parts(range: Range<u64>) -> impl Iterator<Item = Part> {
    (range.start / PAGE..range.end.div_ceil(PAGE)).filter_map(move |page| {
        let start = range.start.max(page * PAGE);
        let end = range.end.min((page + 1) * PAGE);
        let place = (start - range.start) as usize..(end - range.start) as usize;
        (start < end).then_some(Part { page, offset: (start % PAGE) as usize, place })
    })
}
