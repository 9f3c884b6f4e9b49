//! Remembers what the rules of a tenant make of each series, and notices series that become the same.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use hashbrown::HashTable;
use limits::Reservation;
use model::SeriesId;

/// The memory of a series, and the further memory of one whose labels change, if the tables have just grown.
const SERIES_BYTES: usize = size_of::<KnownResult>() + 12;
const CHANGED_BYTES: usize = 39;
/// A walk takes this many ranks at once, so that its series stay together.
const RANKS_AT_ONCE: u32 = 256;
const UNUSED: u32 = 0;

/// Results by the id of the series as it is sent. A table whose budget is used up takes no more.
pub(super) struct KnownResults {
    /// In the order in which series were sent in the last period. Senders mostly repeat that order, so the next series
    /// of a request is usually the next result, and is found without a cache miss.
    results: Vec<KnownResult>,
    /// Indexes into `results`.
    places: HashTable<u32>,
    /// For each series that the rules make of another: the [`key`] of the series that was last sent for it.
    last_sent: HashMap<u64, AtomicU64>,
    /// The highest rank that is taken in this period. If it wraps, only the order suffers.
    last_rank: AtomicU32,
    memory: Reservation,
}

/// Where a walk over a request is.
#[derive(Default)]
pub(super) struct KnownSeriesCursor {
    next_place: usize,
    last_rank: u32,
    ranks_left: u32,
}

pub(super) struct KnownResult {
    stored: SeriesId,
    /// 80 bits of the id as sent. A collision would put samples into the wrong series, so 64 are too few.
    key: u64,
    key_high: u16,
    is_dropped: bool,
    /// Whether another series has the same result.
    is_shared: bool,
    /// Orders the series by when they were first sent since [`KnownResults::forget_unused`], or is [`UNUSED`].
    rank: AtomicU32,
}

impl KnownResult {
    /// `stored` is `None` for a series that is dropped.
    pub(super) fn new(sent: SeriesId, stored: Option<SeriesId>) -> KnownResult {
        KnownResult {
            stored: stored.unwrap_or(sent),
            key: key(sent),
            key_high: key_high(sent),
            is_dropped: stored.is_none(),
            is_shared: false,
            rank: AtomicU32::new(UNUSED),
        }
    }

    #[inline]
    pub(super) fn stored(&self) -> Option<SeriesId> {
        (!self.is_dropped).then_some(self.stored)
    }

    fn is_changed(&self) -> bool {
        key(self.stored) != self.key
    }
}

impl KnownResults {
    pub(super) fn new(memory: Reservation) -> KnownResults {
        let (results, places, last_sent, last_rank) = Default::default();
        KnownResults { results, places, last_sent, last_rank, memory }
    }

    #[inline]
    pub(super) fn get(&self, sent: SeriesId, cursor: &mut KnownSeriesCursor) -> Option<&KnownResult> {
        let place = match self.results.get(cursor.next_place) {
            Some(expected) if expected.key == key(sent) => cursor.next_place,
            _ => self.place(key(sent))?,
        };
        cursor.next_place = place + 1;
        let result = Some(&self.results[place]).filter(|result| result.key_high == key_high(sent))?;
        if result.rank.load(Relaxed) == UNUSED {
            result.rank.store(self.next_rank(cursor), Relaxed);
        }
        Some(result)
    }

    /// Notes that a series is sent again. Returns whether another with the same result was sent in between. A series
    /// that only succeeds another, such as that of a new pod, mixes nothing.
    #[inline]
    pub(super) fn takes_turns(&self, result: &KnownResult) -> bool {
        result.is_shared
            && self.last_sent.get(&key(result.stored)).is_some_and(|last| last.swap(result.key, Relaxed) != result.key)
    }

    /// Remembers all of `new`, or none if they do not fit.
    pub(super) fn extend(&mut self, new: Vec<KnownResult>) {
        let changed = new.iter().filter(|result| result.is_changed()).count();
        if self.memory.resize(self.bytes() + new.len() * SERIES_BYTES + changed * CHANGED_BYTES).is_err() {
            return;
        }
        let mut cursor = KnownSeriesCursor::default();
        for mut result in new {
            // A request may have a series several times, and another request may have been faster.
            if self.place(result.key).is_none() {
                result.is_shared = !result.is_dropped && self.share(&result);
                result.rank = AtomicU32::new(self.next_rank(&mut cursor));
                self.results.push(result);
                self.index(self.results.len() - 1);
            }
        }
        self.memory.force(self.bytes());
    }

    /// Forgets the series that were not sent since the last call, and puts the others in the order in which they were.
    /// That order changes when a sender changes its number of shards.
    pub(super) fn forget_unused(&mut self) {
        self.results.retain(|result| result.rank.load(Relaxed) != UNUSED);
        self.results.sort_unstable_by_key(|result| result.rank.load(Relaxed));
        self.results.iter().for_each(|result| result.rank.store(UNUSED, Relaxed));
        self.last_rank.store(UNUSED, Relaxed);
        self.results.shrink_to_fit();
        self.places = HashTable::with_capacity(self.results.len());
        (0..self.results.len()).for_each(|place| self.index(place));
        let mut last_sent = std::mem::take(&mut self.last_sent);
        last_sent.retain(|_, last| self.place(*last.get_mut()).is_some());
        last_sent.shrink_to_fit();
        self.last_sent = last_sent;
        self.memory.force(self.bytes());
    }

    fn next_rank(&self, cursor: &mut KnownSeriesCursor) -> u32 {
        if cursor.ranks_left == 0 {
            cursor.last_rank = self.last_rank.fetch_add(RANKS_AT_ONCE, Relaxed);
            cursor.ranks_left = RANKS_AT_ONCE;
        }
        cursor.ranks_left -= 1;
        cursor.last_rank = cursor.last_rank.wrapping_add(1);
        cursor.last_rank
    }

    #[inline]
    fn place(&self, key: u64) -> Option<usize> {
        self.places.find(key, |place| self.results[*place as usize].key == key).map(|place| *place as usize)
    }

    fn index(&mut self, place: usize) {
        let key_at = |place: &u32| self.results[*place as usize].key;
        let place = u32::try_from(place).expect("the budget holds fewer series");
        self.places.insert_unique(key_at(&place), place, key_at);
    }

    /// Notes `new` as the last series that was sent for its result. Returns whether another has that result, and marks
    /// that one.
    fn share(&mut self, new: &KnownResult) -> bool {
        let stored = key(new.stored);
        // A series that the rules leave as it is has no entry in `last_sent` until another becomes it.
        let other = self.last_sent.get(&stored).map_or(stored, |last| last.load(Relaxed));
        let other = self.place(other).filter(|place| self.results[*place].stored() == Some(new.stored));
        if let Some(place) = other {
            self.results[place].is_shared = true;
        }
        if other.is_some() || new.is_changed() {
            self.last_sent.insert(stored, AtomicU64::new(new.key));
        }
        other.is_some()
    }

    fn bytes(&self) -> usize {
        self.results.len() * SERIES_BYTES + self.last_sent.len() * CHANGED_BYTES
    }
}

fn key(id: SeriesId) -> u64 {
    id.0 as u64
}

fn key_high(id: SeriesId) -> u16 {
    (id.0 >> 64) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_take_the_order_in_which_series_were_last_sent() {
        let mut known = KnownResults::new(Reservation::default());
        known.extend(Vec::from_iter((1..=4).map(|n| KnownResult::new(SeriesId(n), None))));
        let places = |known: &KnownResults| {
            let mut cursor = KnownSeriesCursor::default();
            [4, 1, 3].map(|n| known.get(SeriesId(n), &mut cursor).map(|_| cursor.next_place - 1))
        };
        known.forget_unused();
        assert_eq!(places(&known), [3, 0, 2].map(Some));
        known.forget_unused();
        assert_eq!(places(&known), [0, 1, 2].map(Some));
        assert!(known.get(SeriesId(2), &mut KnownSeriesCursor::default()).is_none());
        assert!(known.get(SeriesId(1 << 64 | 1), &mut KnownSeriesCursor::default()).is_none());
    }
}
