//! A cache of the series that satisfy matchers, shared by all blocks. Dashboards send the same matchers repeatedly, and
//! blocks never change.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use storage::SelectRequest;
use ulid::Ulid;

use super::select::MatchingSeries;

/// Default size of the cache in bytes: room for 2.8 million series.
const BYTES_MAX: usize = 64 << 20;
/// Fixed size of an entry, without its series and strings.
const KEY_BYTES: usize = 256;

/// Maps matchers to series. The least useful entries are evicted.
pub struct MatchCache(Mutex<Cache<Key, Arc<[MatchingSeries]>, Bytes>>);

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    block: Ulid,
    /// [`SelectRequest::series_key`]
    series: Vec<u8>,
}

#[derive(Clone)]
struct Bytes;

impl Weighter<Key, Arc<[MatchingSeries]>> for Bytes {
    fn weight(&self, key: &Key, found: &Arc<[MatchingSeries]>) -> u64 {
        (KEY_BYTES + key.series.capacity() + size_of_val(&**found)) as u64
    }
}

impl Key {
    fn new(block: Ulid, request: &SelectRequest) -> Key {
        Key { block, series: request.series_key() }
    }
}

impl Default for MatchCache {
    fn default() -> MatchCache {
        MatchCache::new(BYTES_MAX)
    }
}

impl MatchCache {
    /// A cache of `bytes_max` bytes.
    pub(crate) fn new(bytes_max: usize) -> MatchCache {
        MatchCache(Mutex::new(Cache::with_weighter(bytes_max as u64, Bytes)))
    }

    fn cache(&self) -> MutexGuard<'_, Cache<Key, Arc<[MatchingSeries]>, Bytes>> {
        // Only the cache's own code runs under this lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, block: Ulid, request: &SelectRequest) -> Option<Arc<[MatchingSeries]>> {
        let key = Key::new(block, request);
        self.cache().get(&key).cloned()
    }

    pub(super) fn insert(&self, block: Ulid, request: &SelectRequest, found: &Arc<[MatchingSeries]>) {
        let key = Key::new(block, request);
        self.cache().insert(key, found.clone());
    }
}
