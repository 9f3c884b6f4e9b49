//! A cache that all blocks share: the series that satisfy matchers, and the pieces of compressed files. Dashboards send
//! the same matchers repeatedly, and blocks never change.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use storage::SelectRequest;
use ulid::Ulid;

use super::select::MatchingSeries;
use crate::BlockFile;

/// Default size of the cache in bytes: enough for 2.8 million series, or a thousand pieces.
const BYTES_MAX: usize = 64 << 20;
/// Fixed size of an entry, without its series and strings.
const KEY_BYTES: usize = 256;

/// The cache of matches and pieces. It evicts the least useful entries.
pub struct ReadCache(Mutex<Cache<Key, Value, ByBytes>>);

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct PieceKey {
    pub(crate) block: Ulid,
    pub(crate) file: BlockFile,
    /// Distinguishes a rewritten file of skeletons from its predecessor in the same block.
    pub(crate) table_crc: u32,
    pub(crate) piece: u64,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Key {
    /// The block, and [`SelectRequest::series_key`].
    Matches(Ulid, Vec<u8>),
    Piece(PieceKey),
}

#[derive(Clone)]
enum Value {
    Matches(Arc<[MatchingSeries]>),
    Piece(Bytes),
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<Key, Value> for ByBytes {
    fn weight(&self, key: &Key, value: &Value) -> u64 {
        let key_bytes = match key {
            Key::Matches(_, series) => series.capacity(),
            Key::Piece(_) => 0,
        };
        let value_bytes = match value {
            Value::Matches(found) => size_of_val(&**found),
            Value::Piece(content) => content.len(),
        };
        (KEY_BYTES + key_bytes + value_bytes) as u64
    }
}

impl Default for ReadCache {
    fn default() -> ReadCache {
        ReadCache::new(BYTES_MAX)
    }
}

impl ReadCache {
    /// A cache of `bytes_max` bytes.
    pub(crate) fn new(bytes_max: usize) -> ReadCache {
        ReadCache(Mutex::new(Cache::with_weighter(bytes_max as u64, ByBytes)))
    }

    fn cache(&self) -> MutexGuard<'_, Cache<Key, Value, ByBytes>> {
        // Only the cache's own code runs under this lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn matches(&self, block: Ulid, request: &SelectRequest) -> Option<Arc<[MatchingSeries]>> {
        let key = Key::Matches(block, request.series_key());
        match self.cache().get(&key)? {
            Value::Matches(found) => Some(found.clone()),
            Value::Piece(_) => None,
        }
    }

    pub(super) fn insert_matches(&self, block: Ulid, request: &SelectRequest, found: &Arc<[MatchingSeries]>) {
        let key = Key::Matches(block, request.series_key());
        self.cache().insert(key, Value::Matches(found.clone()));
    }

    pub(crate) fn piece(&self, key: PieceKey) -> Option<Bytes> {
        match self.cache().get(&Key::Piece(key))? {
            Value::Piece(content) => Some(content.clone()),
            Value::Matches(_) => None,
        }
    }

    pub(crate) fn insert_piece(&self, key: PieceKey, content: Bytes) {
        self.cache().insert(Key::Piece(key), Value::Piece(content));
    }
}
