//! Removes series that have ended or were deleted, in two steps.
//!
//! A series without samples is first marked: its next sample must come with its definition. A batch that was checked
//! before may still be on its way to the WAL. The owner of the head removes marked series once such batches are
//! applied.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use model::{Labels, Matcher, PackedLabels, SeriesId, TenantId, TimeRange, TimestampMs};

use crate::Head;
use crate::condition::Condition;
use crate::postings::{Postings, SeriesRef};
use crate::tenant::{Index, Tenant, UnlockedIndex};
use crate::usage::Usage;

impl Head {
    /// Drops the samples of each matching series that has none outside of `range`, and marks it. Returns the number of
    /// these series.
    pub fn empty_series(&self, tenant: &TenantId, matchers: &[Matcher], range: TimeRange) -> usize {
        let Some(tenant) = self.tenant(tenant) else { return 0 };
        let mut conditions = Condition::all(matchers);
        sum_over_indexes(&tenant, |index| {
            let index = index.unlock();
            let refs = index.postings.select(&mut conditions);
            Some(tenant.relock(&index)?.empty_within(refs, range))
        })
    }

    /// Removes the exemplars of each series within its `deleted` ranges.
    pub fn remove_exemplars(&self, tenant: &TenantId, deleted: impl Fn(&Labels) -> Vec<TimeRange>) {
        let Some(tenant) = self.tenant(tenant) else { return };
        // Writes need the lock, so the matchers run without it.
        let series = tenant.exemplars.lock().series();
        let ranges = series.into_iter().map(|(id, labels)| (id, deleted(&labels)));
        let ranges: foldhash::HashMap<_, _> = ranges.filter(|(_, ranges)| !ranges.is_empty()).collect();
        if !ranges.is_empty() {
            tenant.exemplars.lock().remove(&ranges);
        }
    }

    /// Drops samples that end before `t`, and marks the series that have no others.
    pub fn drop_before(&self, t: TimestampMs) {
        for (_, tenant) in self.all_tenants() {
            tenant.walk().for_each(|mut index| index.drop_before(t.0));
        }
        self.mint.fetch_max(t.0.min(self.maxt.load(Ordering::Relaxed)), Ordering::Relaxed);
    }

    /// [`Head::remove_marked`], then [`Head::drop_before`].
    pub fn collect_garbage(&self, t: TimestampMs) -> usize {
        let removed = self.remove_marked(|_, _, _| {});
        self.drop_before(t);
        removed
    }

    /// Removes the marked series that have got no sample, and returns their number. Calls `on_removed` without a lock. A
    /// named tenant is forgotten with its last series.
    pub fn remove_marked(&self, mut on_removed: impl FnMut(&TenantId, SeriesId, PackedLabels<'_>)) -> usize {
        let mut removed = 0;
        for (name, tenant) in self.all_tenants() {
            removed += sum_over_indexes(&tenant, |index| match Rebuild::prepare(index) {
                Some(rebuild) => rebuild.commit(self, &tenant, |id, labels| on_removed(&name, id, labels)),
                None => Some(0),
            });
            if !name.is_anonymous() && tenant.has_ended() {
                self.forget(&name, &tenant);
            }
        }
        removed
    }

    fn forget(&self, name: &TenantId, tenant: &Arc<Tenant>) {
        // Without the apply lock, a batch could be applied to a tenant that the head no longer has.
        let _guard = self.apply_lock.lock();
        let mut forgotten = self.forgotten.lock();
        if tenant.has_ended() && self.tenant(name).is_some_and(|held| Arc::ptr_eq(&held, tenant)) {
            self.tenants.write().remove(name);
            for index in tenant.indexes() {
                forgotten.series += index.removed().series;
                forgotten.chunks += index.removed().chunks;
            }
        }
    }
}

/// Calls `change` for each index and sums the results. `change` returns `None` if its series were renumbered, as in a
/// split. The walk then starts again.
fn sum_over_indexes(tenant: &Tenant, mut change: impl FnMut(Index<'_>) -> Option<usize>) -> usize {
    let mut sum = 0;
    while tenant.walk().try_for_each(|index| change(index).map(|count| sum += count)).is_none() {}
    sum
}

/// An index without its marked series, built while writes go on.
pub(crate) struct Rebuild {
    old: UnlockedIndex,
    old_ids: Vec<SeriesId>,
    old_usage: Usage,
    /// The marked series. Like `kept`, it has their numbers in the old index.
    marked: Vec<SeriesRef>,
    kept: Vec<SeriesRef>,
    postings: Postings,
    usage: Usage,
}

impl Rebuild {
    /// `None` if there is nothing to remove.
    pub(crate) fn prepare(index: Index<'_>) -> Option<Rebuild> {
        let (marked, kept): (Vec<_>, Vec<_>) = (0..index.bounds().series_count).partition(|r| index.is_removable(*r));
        if marked.is_empty() {
            return None;
        }
        let old_ids = index.ids().to_vec();
        let old = index.unlock();
        let mut postings = Postings::default();
        copy_labels(&old.postings, &kept, &mut postings);
        let ids = Vec::from_iter(kept.iter().map(|r| old_ids[*r as usize]));
        let old_usage = Usage::from_series(old.scope, &old.postings, &old_ids, 0);
        let usage = Usage::from_series(old.scope, &postings, &ids, 0);
        Some(Rebuild { old, old_ids, old_usage, marked, kept, postings, usage })
    }

    /// Adds the series that are new or have returned meanwhile, and replaces the index. Returns the number of removed
    /// series; `None` if the index was replaced already.
    pub(crate) fn commit(
        self,
        head: &Head,
        tenant: &Tenant,
        mut on_removed: impl FnMut(SeriesId, PackedLabels<'_>),
    ) -> Option<usize> {
        let Rebuild { old, old_ids, mut old_usage, mut marked, mut kept, mut postings, mut usage } = self;
        let mut index = tenant.relock(&old)?;
        let prepared = kept.len();
        kept.extend(marked.extract_if(.., |r| !index.is_removable(*r)));
        kept.extend(index.bounds().added_since(old.bounds)?);
        copy_labels(index.postings(), &kept[prepared..], &mut postings);
        old_usage.merge(&Usage::from_index(&index, old_ids.len()));
        index.retain(&kept, postings);
        usage.merge(&Usage::from_index(&index, prepared));
        tenant.usage.lock().replace(&old_usage, &usage);
        head.usage.lock().replace(&old_usage, &usage);
        drop(index);
        let mut buffer = Vec::new();
        for r in &marked {
            on_removed(old_ids[*r as usize], old.postings.pack(*r, &mut buffer));
        }
        Some(marked.len())
    }
}

fn copy_labels(from: &Postings, refs: &[SeriesRef], to: &mut Postings) {
    let mut buffer = Vec::new();
    for r in refs {
        to.add(from.pack(*r, &mut buffer));
    }
}
