//! The blocks that reads have seen, as parts of a revision.
//!
//! A revision and the read after it each get a list of blocks, and the lists may differ: a block was added in between,
//! or another store has responded. So every list is recorded here, and a block gets a new version whenever a list
//! disagrees with the last one. The next revision then differs, even if the block is gone again.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use model::{TenantId, TimeRange, TimestampMs};

use crate::RevisionPart;

/// Maximum number of remembered blocks of all tenants, including those that are gone. Beyond it, all are forgotten.
const BLOCKS_MAX: usize = 1 << 18;

/// Records the lists of blocks that reads have used.
#[derive(Debug, Default)]
pub struct SeenBlocks(Mutex<BlockSummaries>);

#[derive(Debug, Default)]
struct BlockSummaries {
    /// Each tenant's blocks, ordered by their end first, so that a recent query visits few.
    by_tenant: BTreeMap<TenantId, BTreeMap<(TimestampMs, u128, TimestampMs), Presence>>,
    count: usize,
    /// The last version that was given out.
    version: u64,
    /// How often all blocks were forgotten.
    resets: u64,
}

#[derive(Debug)]
struct Presence {
    is_listed: bool,
    version: u64,
}

impl SeenBlocks {
    /// Notes that a read of `range` uses exactly these blocks, each with its time range.
    pub fn note(&self, tenant: &TenantId, range: TimeRange, blocks: impl IntoIterator<Item = (u128, TimeRange)>) {
        let mut listed: HashSet<_> = blocks.into_iter().map(|(name, of)| (of.maxt, name, of.mint)).collect();
        let seen = &mut *self.lock();
        if seen.count + listed.len() > BLOCKS_MAX {
            *seen = BlockSummaries { version: seen.version, resets: seen.resets + 1, ..BlockSummaries::default() };
        }
        if listed.is_empty() && !seen.by_tenant.contains_key(tenant) {
            return;
        }
        let known = seen.by_tenant.entry(tenant.clone()).or_default();
        for (key, presence) in known.range_mut((range.mint, 0, TimestampMs::MIN)..) {
            let is_listed = listed.remove(key);
            if presence.is_listed != is_listed && TimeRange::new(key.2, key.0).overlaps(&range) {
                seen.version += 1;
                *presence = Presence { is_listed, version: seen.version };
            }
        }
        for key in listed {
            known.entry(key).or_insert_with(|| {
                seen.version += 1;
                seen.count += 1;
                Presence { is_listed: true, version: seen.version }
            });
        }
    }

    /// The blocks in `range` that are listed or once were.
    pub fn parts(&self, tenant: &TenantId, range: TimeRange) -> HashSet<RevisionPart> {
        let seen = self.lock();
        let known = seen.by_tenant.get(tenant).into_iter().flat_map(|of| of.range((range.mint, 0, TimestampMs::MIN)..));
        let blocks = known.map(|((maxt, name, mint), presence)| RevisionPart {
            kind: "block",
            id: *name,
            version: presence.version,
            range: TimeRange::new(*mint, *maxt),
        });
        let always = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
        let reset =
            (seen.resets > 0).then_some(RevisionPart { kind: "blocks", id: 0, version: seen.resets, range: always });
        blocks.filter(|part| part.range.overlaps(&range)).chain(reset).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BlockSummaries> {
        // Each entry is consistent even if a thread panicked while it held the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_disagrees_changes_the_parts_for_good() {
        let range = |mint, maxt| TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
        let old = (1, range(0, 10));
        let recent = (2, range(10, 20));
        let passing = (3, range(12, 14));
        let seen = SeenBlocks::default();
        let tenant = TenantId::anonymous();
        let all = range(0, 30);
        let changes_after = |read: TimeRange, blocks: &[(u128, TimeRange)]| {
            seen.note(&tenant, all, [old, recent]);
            let before = seen.parts(&tenant, all);
            seen.note(&tenant, read, blocks.iter().copied());
            seen.note(&tenant, all, [old, recent]);
            seen.parts(&tenant, all).difference(&before).map(|part| part.id).collect::<Vec<_>>()
        };
        assert_eq!(changes_after(range(10, 30), &[recent]), [0; 0]);
        assert_eq!(changes_after(range(0, 10), &[old]), [0; 0]);
        assert_eq!(changes_after(range(15, 30), &[]), [2]);
        assert_eq!(changes_after(range(10, 30), &[recent, passing]), [3]);
    }
}
