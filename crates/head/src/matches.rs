//! Keeps the series that selectors have matched. Dashboards and rules send the same selectors again and again, and
//! labels never change. So a later search checks only the series that were added since.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quick_cache::unsync::Cache;

use crate::partition::Bounds;
use crate::postings::SeriesRef;
use crate::tenant::Tenant;

/// Size of the cache.
const BYTES_MAX: usize = 8 << 20;
/// A selector with more series is not kept. Reading them costs much more than finding them.
pub(crate) const SERIES_MAX: usize = 65_536;
/// Memory of an entry without its key and its lists.
const ENTRY_BYTES: usize = 256;

/// The matches of selectors, by [`storage::SelectRequest::series_key`]. The lock is held for one lookup or insertion.
pub(crate) struct MatchCache(Mutex<Cache<Vec<u8>, Arc<Matches>, ByBytes>>);

/// The series of a selector in each index.
pub(crate) struct Matches {
    /// A tenant that is removed and created again has other series with the same numbers.
    tenant: Weak<Tenant>,
    /// The state of each index at the search, and the end of its series in `refs`.
    indexes: Vec<(Bounds, usize)>,
    refs: Vec<SeriesRef>,
}

#[derive(Clone)]
struct ByBytes;

impl quick_cache::Weighter<Vec<u8>, Arc<Matches>> for ByBytes {
    fn weight(&self, key: &Vec<u8>, matches: &Arc<Matches>) -> u64 {
        let lists = size_of_val(&matches.indexes[..]) + matches.refs.capacity() * size_of::<SeriesRef>();
        (ENTRY_BYTES + key.capacity() + lists) as u64
    }
}

impl Default for MatchCache {
    fn default() -> MatchCache {
        MatchCache(Mutex::new(Cache::with_weighter(BYTES_MAX as u64, ByBytes)))
    }
}

impl MatchCache {
    pub(crate) fn get(&self, tenant: &Arc<Tenant>, key: &[u8]) -> Option<Arc<Matches>> {
        self.0.lock().get(key).filter(|matches| matches.tenant.as_ptr() == Arc::as_ptr(tenant)).cloned()
    }

    pub(crate) fn insert(&self, key: Vec<u8>, matches: Arc<Matches>) {
        self.0.lock().insert(key, matches);
    }
}

impl Matches {
    pub(crate) fn new(tenant: &Arc<Tenant>, index_count: usize) -> Matches {
        Matches { tenant: Arc::downgrade(tenant), indexes: Vec::with_capacity(index_count), refs: Vec::new() }
    }

    /// Adds the series of the next index.
    pub(crate) fn push(&mut self, bounds: Bounds, refs: &[SeriesRef]) {
        self.refs.extend_from_slice(refs);
        self.indexes.push((bounds, self.refs.len()));
    }

    pub(crate) fn series_count(&self) -> usize {
        self.refs.len()
    }

    pub(crate) fn indexes(&self) -> impl ExactSizeIterator<Item = (Bounds, &[SeriesRef])> {
        let mut start = 0;
        self.indexes.iter().map(move |(bounds, end)| (*bounds, &self.refs[std::mem::replace(&mut start, *end)..*end]))
    }

    /// The number of series added between the search and `bounds`. `None` if the indexes must be searched again.
    pub(crate) fn added_until(&self, bounds: &[Bounds]) -> Option<usize> {
        let added =
            self.indexes.iter().zip(bounds).map(|((then, _), now)| now.added_since(*then).map(|refs| refs.len()));
        added.sum::<Option<usize>>().filter(|_| self.indexes.len() == bounds.len())
    }
}
