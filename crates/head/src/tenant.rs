//! The data of one tenant, and which index holds each of its partitions.
//!
//! Series share labels only within an index. With an index for each partition, a tenant of a thousand series would
//! store most of its labels once for each series. So a small tenant has one index for all its partitions.
//!
//! A write needs the lock of nearly every index. So the longest work under such a lock is one pass over its series.
//! Searching, sorting and rebuilding labels happen on an [`UnlockedIndex`].

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use limits::{Budget, MemoryPurpose};
use model::{PartitionId, SeriesId, TenantId};
use parking_lot::{Mutex, MutexGuard};

use crate::exemplars::ExemplarRing;
use crate::metadata::Families;
use crate::partition::{Bounds, Partition};
use crate::postings::Postings;
use crate::usage::Usage;
use crate::work;

/// Beyond this many series, each partition gets its own index. No batch is applied during the split.
pub(crate) const SHARED_SERIES_MAX: usize = 32_768;
/// The index is also split when [`Postings::unshared_bytes`] exceeds this. It bounds the memory that the split adds,
/// which no limit has admitted.
const UNSHARED_BYTES_MAX: usize = 32 << 20;

pub(crate) struct Tenant {
    partition_count: u32,
    /// The index of all partitions. Empty once `split` is set, which happens under this lock.
    shared: Mutex<Partition>,
    /// An index for each partition.
    split: OnceLock<Box<[Mutex<Partition>]>>,
    /// Position of the last batch applied to each partition. It changes under the lock of that partition's index.
    applied: Box<[AtomicU64]>,
    /// The [`Bounds`] of each partition's index when it was last unlocked, then those of the shared one.
    bounds: Box<[AtomicU64]>,
    pub(crate) usage: Mutex<Usage>,
    pub(crate) exemplars: Mutex<ExemplarRing>,
    pub(crate) metadata: Mutex<Families>,
    pub(crate) dropped_metadata: AtomicU64,
}

/// A locked index.
pub(crate) struct Index<'a> {
    series: MutexGuard<'a, Partition>,
    published_bounds: &'a AtomicU64,
    pub(crate) scope: Scope,
}

/// The labels of an index at one moment. A write that adds a series meanwhile copies them, and does not wait.
pub(crate) struct UnlockedIndex {
    pub(crate) postings: Arc<Postings>,
    pub(crate) bounds: Bounds,
    pub(crate) scope: Scope,
}

impl Index<'_> {
    pub(crate) fn unlock(self) -> UnlockedIndex {
        UnlockedIndex { postings: self.postings().clone(), bounds: self.bounds(), scope: self.scope }
    }

    /// Whether this is a shared index that has no capacity for `more` series.
    pub(crate) fn needs_split(&self, more: usize) -> bool {
        self.scope.is_shared()
            && (self.ids().len() + more > SHARED_SERIES_MAX || self.postings().unshared_bytes() > UNSHARED_BYTES_MAX)
    }
}

impl Drop for Index<'_> {
    fn drop(&mut self) {
        work::note(|work| work.is_locked = false);
        let bounds = self.bounds().to_bits();
        // Compare first: an unconditional store would take the cache line from all other cores.
        if self.published_bounds.load(Ordering::Relaxed) != bounds {
            self.published_bounds.store(bounds, Ordering::Relaxed);
        }
    }
}

/// The partitions of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    One(PartitionId),
    All { partition_count: u32 },
}

impl Scope {
    /// The partition of a series of this index.
    pub(crate) fn partition_of(self, id: SeriesId) -> PartitionId {
        match self {
            Scope::One(partition) => partition,
            Scope::All { partition_count } => id.partition(partition_count),
        }
    }

    pub(crate) fn is_shared(self) -> bool {
        matches!(self, Scope::All { .. })
    }
}

impl Deref for Index<'_> {
    type Target = Partition;

    fn deref(&self) -> &Partition {
        &self.series
    }
}

impl DerefMut for Index<'_> {
    fn deref_mut(&mut self) -> &mut Partition {
        &mut self.series
    }
}

impl Tenant {
    pub(crate) fn new(id: &TenantId, partition_count: u32) -> Tenant {
        let tenant = Tenant {
            partition_count,
            shared: Mutex::default(),
            split: OnceLock::new(),
            applied: (0..partition_count).map(|_| AtomicU64::new(0)).collect(),
            bounds: (0..=partition_count).map(|_| AtomicU64::new(0)).collect(),
            usage: Mutex::default(),
            exemplars: Mutex::default(),
            metadata: Mutex::default(),
            dropped_metadata: AtomicU64::new(0),
        };
        // There is only one default tenant, and it is usually large.
        if id.is_anonymous() {
            tenant.split_for(SHARED_SERIES_MAX + 1, &Mutex::default());
        }
        tenant
    }

    /// Metadata and exemplars have no limit until this call. What is stored stays, even if it exceeds its budget.
    pub(crate) fn reserve_from(&self, metadata: &Budget) {
        self.metadata.lock().reservation.move_to(metadata);
        self.exemplars.lock().reservation.move_to(&metadata.for_purpose(MemoryPurpose::Exemplars));
    }

    /// Locks the index of a partition. `None` if there are fewer partitions.
    pub(crate) fn get(&self, partition: PartitionId) -> Option<Index<'_>> {
        (partition.0 < self.partition_count).then(|| self.lock(partition.0))
    }

    /// Locks the index of a partition that exists.
    pub(crate) fn lock(&self, partition: u32) -> Index<'_> {
        self.lock_shared().unwrap_or_else(|| {
            let split = self.split.get().expect("there is no shared index");
            let series = split[partition as usize].lock();
            work::note(work::Work::count_lock);
            Index {
                series,
                published_bounds: &self.bounds[partition as usize],
                scope: Scope::One(PartitionId(partition)),
            }
        })
    }

    /// Locks the index of all partitions. `None` after the split.
    pub(crate) fn lock_shared(&self) -> Option<Index<'_>> {
        if self.is_split() {
            return None;
        }
        let series = self.shared.lock();
        let published_bounds = &self.bounds[self.partition_count as usize];
        let scope = Scope::All { partition_count: self.partition_count };
        (!self.is_split()).then_some(Index { series, published_bounds, scope })
    }

    /// Locks an index again. `None` if its series got new numbers.
    pub(crate) fn relock(&self, earlier: &UnlockedIndex) -> Option<Index<'_>> {
        let index = match earlier.scope {
            Scope::One(partition) => self.lock(partition.0),
            Scope::All { .. } => self.lock_shared()?,
        };
        index.bounds().added_since(earlier.bounds).map(|_| index)
    }

    /// The bounds of a partition's index, without its lock. Under the apply lock they include all applied batches.
    pub(crate) fn bounds(&self, partition: u32) -> Bounds {
        let at = if self.is_split() { partition } else { self.partition_count };
        Bounds::from_bits(self.bounds[at as usize].load(Ordering::Relaxed))
    }

    pub(crate) fn index_count(&self) -> u32 {
        if self.is_split() { self.partition_count } else { 1 }
    }

    /// Like [`Tenant::indexes`], in the opposite order to writes. So a write waits for a long walk only once, and does
    /// not follow it from lock to lock.
    pub(crate) fn walk(&self) -> impl Iterator<Item = Index<'_>> {
        self.indexes().rev()
    }

    /// Locks one index after the other.
    pub(crate) fn indexes(&self) -> impl DoubleEndedIterator<Item = Index<'_>> {
        let shared = self.lock_shared();
        let own = if shared.is_some() { 0 } else { self.partition_count };
        shared.into_iter().chain((0..own).map(|partition| self.lock(partition)))
    }

    /// The length of the distinct labels of each index, summed.
    pub(crate) fn symbol_bytes(&self) -> usize {
        self.walk().map(|index| index.postings().symbols().all_bytes().len()).sum()
    }

    pub(crate) fn is_split(&self) -> bool {
        self.split.get().is_some()
    }

    /// Gives each partition its own index, if `more` series do not fit into the shared one. The caller holds no index.
    /// If there are readers, it holds the apply lock.
    pub(crate) fn split_for(&self, more: usize, head_usage: &Mutex<Usage>) {
        let Some(mut shared) = self.lock_shared().filter(|index| index.needs_split(more)) else { return };
        let parts = std::mem::take(&mut *shared).split(self.partition_count);
        let mut usage = Usage::keyed();
        for ((number, part), bounds) in (0..).zip(&parts).zip(&self.bounds) {
            usage.merge(&Usage::from_series(Scope::One(PartitionId(number)), part.postings(), part.ids(), 0));
            bounds.store(part.bounds().to_bits(), Ordering::Relaxed);
        }
        let mut own_usage = self.usage.lock();
        head_usage.lock().replace(&own_usage, &usage);
        *own_usage = usage;
        self.split.get_or_init(|| parts.into_iter().map(Mutex::new).collect());
    }

    pub(crate) fn applied(&self, partition: PartitionId) -> u64 {
        self.applied[partition.0 as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn set_applied(&self, partition: PartitionId, position: u64) {
        self.applied[partition.0 as usize].store(position, Ordering::Relaxed);
    }

    /// The greatest position of any partition.
    pub(crate) fn newest_applied(&self) -> u64 {
        self.applied.iter().map(|position| position.load(Ordering::Relaxed)).max().unwrap_or(0)
    }

    /// Whether the tenant has stopped writing. A group can have metadata of a small tenant without ever having one of
    /// its series, and scrapers send metadata only once.
    pub(crate) fn has_ended(&self) -> bool {
        self.indexes().all(|index| index.ids().is_empty())
            && (self.indexes().any(|index| index.removed().series > 0) || self.metadata.lock().by_name().is_empty())
    }
}
