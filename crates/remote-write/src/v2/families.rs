//! Remembers which metadata was stored recently and need not be written again. Remote write 2.0 and OTLP send it with
//! every request, and it would take a considerable part of the WAL.

use std::collections::HashSet;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hash};
use std::sync::{Mutex, PoisonError};

use model::{DurationMs, TimestampMs};

/// Maximum number of remembered families. Protects memory. Metadata of others is written each time.
const FAMILIES_MAX: usize = 1 << 16;
/// Metadata is written again after this time, because the stored copy may have been deleted.
const REMEMBERED_FOR: DurationMs = DurationMs::mins(10);

/// Hashes of stored metadata, shared by the requests of one tenant to a distributor.
#[derive(Debug, Default)]
pub struct KnownFamilies {
    hasher: RandomState,
    // The lock guards the hashes. It is never held together with another lock, and only for a few lookups.
    known: Mutex<SeenFamilies>,
}

#[derive(Debug, Default)]
struct SeenFamilies {
    since: Option<TimestampMs>,
    hashes: HashSet<u64>,
}

impl KnownFamilies {
    /// Hashes the name and metadata of a family.
    pub fn hash(&self, family: impl Hash) -> u64 {
        self.hasher.hash_one(family)
    }

    pub fn has(&self, hash: u64) -> bool {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).hashes.contains(&hash)
    }

    /// Forgets all families after ten minutes.
    pub fn forget_old(&self, now: TimestampMs) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        // The families are also forgotten if the clock moved back.
        let is_recent = known.since.is_some_and(|since| since <= now && now - since < REMEMBERED_FOR);
        if !is_recent {
            known.hashes.clear();
            known.since = Some(now);
        }
    }

    pub fn remember(&self, hashes: impl IntoIterator<Item = u64>) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        for hash in hashes {
            if known.hashes.len() < FAMILIES_MAX {
                known.hashes.insert(hash);
            }
        }
    }
}
