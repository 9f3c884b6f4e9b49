//! Which slot of the cache's file has which page. Eviction follows the clock algorithm: a page that was read since the
//! hand last passed it stays.

use std::collections::HashMap;

use super::{Checksums, PageKey};

pub(super) struct CacheSlots {
    slots: Vec<Slot>,
    slots_max: usize,
    /// The slots that are `Slot::Stored`.
    stored: HashMap<PageKey, usize>,
    hand: usize,
}

enum Slot {
    Empty,
    Writing(PageKey),
    Stored { key: PageKey, checksums: Checksums, was_read: bool },
}

impl CacheSlots {
    pub(super) fn new(slots_max: usize) -> CacheSlots {
        CacheSlots { slots: Vec::new(), slots_max, stored: HashMap::new(), hand: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn contains(&self, key: PageKey) -> bool {
        self.stored.contains_key(&key)
    }

    /// The slot of a page that is about to be read.
    pub(super) fn find(&mut self, key: PageKey) -> Option<(usize, Checksums)> {
        let slot = *self.stored.get(&key)?;
        let Slot::Stored { checksums, was_read, .. } = &mut self.slots[slot] else { unreachable!("see `stored`") };
        *was_read = true;
        Some((slot, *checksums))
    }

    /// A slot into which the page is written before [`CacheSlots::finish`]. `None` if all are being written.
    pub(super) fn reserve(&mut self, key: PageKey, may_grow: bool) -> Option<usize> {
        if may_grow && self.slots.len() < self.slots_max {
            self.slots.push(Slot::Writing(key));
            return Some(self.slots.len() - 1);
        }
        for _ in 0..2 * self.slots.len() {
            let slot = self.hand % self.slots.len();
            self.hand = slot + 1;
            match &mut self.slots[slot] {
                Slot::Writing(_) => continue,
                Slot::Stored { was_read, .. } if *was_read => {
                    *was_read = false;
                    continue;
                }
                Slot::Stored { key: evicted, .. } => drop(self.stored.remove(evicted)),
                Slot::Empty => {}
            }
            self.slots[slot] = Slot::Writing(key);
            return Some(slot);
        }
        None
    }

    /// Ends the write of a page. `checksums` is `None` if it failed.
    pub(super) fn finish(&mut self, key: PageKey, slot: usize, checksums: Option<Checksums>) {
        // The file may have been truncated meanwhile.
        if !matches!(self.slots.get(slot), Some(Slot::Writing(written)) if *written == key) {
            return;
        }
        let Some(checksums) = checksums else {
            self.slots[slot] = Slot::Empty;
            return;
        };
        self.slots[slot] = Slot::Stored { key, checksums, was_read: false };
        if let Some(before) = self.stored.insert(key, slot) {
            self.slots[before] = Slot::Empty;
        }
    }

    /// Removes a page if it is still in this slot, and returns whether it was.
    pub(super) fn remove(&mut self, key: PageKey, slot: usize) -> bool {
        let is_there = self.stored.get(&key) == Some(&slot);
        if is_there {
            self.stored.remove(&key);
            self.slots[slot] = Slot::Empty;
        }
        is_there
    }

    pub(super) fn remove_all(&mut self, is_removed: impl Fn(&PageKey) -> bool) {
        for (_, slot) in self.stored.extract_if(|key, _| is_removed(key)) {
            self.slots[slot] = Slot::Empty;
        }
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.slots.truncate(len);
        self.stored.retain(|_, slot| *slot < len);
    }
}
