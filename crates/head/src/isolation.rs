//! Lets batches be applied while a large selection records the visible part of its series. Each batch first reports the
//! state of its series, and the selection takes the earliest state of each.

use batch::{Batch, SectionColumn};
use foldhash::HashMap;
use model::{SeriesId, TenantId};
use parking_lot::{Mutex, MutexGuard};

use crate::cuts::HiddenBatches;
use crate::partition::SelectedSeries;
use crate::series::Visible;
use crate::tenant::Tenant;

#[derive(Default)]
pub(crate) struct Isolation {
    /// Locked by the only active [`Reader`]. It is taken before the apply lock.
    turn: Mutex<()>,
    /// The series that batches have changed during the read. The lock is taken after the apply lock, and before the
    /// lock of an index.
    changed: Mutex<Option<ChangedSeries>>,
}

struct ChangedSeries {
    tenant: TenantId,
    /// The batches that the cut of the reader hides.
    hidden: HiddenBatches,
    earliest: HashMap<SeriesId, Visible>,
}

pub(crate) struct Reader<'a> {
    changed: &'a Mutex<Option<ChangedSeries>>,
    _turn: MutexGuard<'a, ()>,
}

impl Isolation {
    /// Waits until there is no other reader.
    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader { changed: &self.changed, _turn: self.turn.lock() }
    }

    #[cfg(test)]
    pub(crate) fn has_reader(&self) -> bool {
        self.changed.lock().is_some()
    }

    /// Records the state of a batch's series for the active reader. Must be called under the apply lock.
    pub(crate) fn before_apply(&self, tenant: &Tenant, batch: &Batch) {
        if let Some(changed) = self.changed.lock().as_mut().filter(|changed| changed.tenant == *batch.tenant()) {
            for (id, visible) in states_of(tenant, batch, &changed.hidden) {
                changed.earliest.entry(id).or_insert(visible);
            }
        }
    }
}

impl Reader<'_> {
    /// Releases the apply lock. Batches of the tenant report to this reader from now on.
    pub(crate) fn begin(&self, tenant: &TenantId, hidden: HiddenBatches, _apply_lock: MutexGuard<'_, u64>) {
        *self.changed.lock() = Some(ChangedSeries { tenant: tenant.clone(), hidden, earliest: HashMap::default() });
    }

    /// Sets series back to their state at [`Reader::begin`].
    pub(crate) fn rewind(self, series: &mut [(u32, SelectedSeries)]) {
        let changed = self.changed.lock().take().expect("the reader has begun");
        drop(self);
        for (_, selected) in series {
            if let Some(visible) = changed.earliest.get(&selected.id) {
                selected.visible = *visible;
            }
        }
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        *self.changed.lock() = None;
    }
}

/// The visible part of each series for which a batch has samples.
fn states_of(tenant: &Tenant, batch: &Batch, hidden: &HiddenBatches) -> Vec<(SeriesId, Visible)> {
    let mut states = Vec::new();
    for section in batch.sections() {
        let Some(index) = tenant.get(section.partition) else { continue };
        let state = |id: SeriesId| Some((id, index.get(index.find(id)?).visible_without(hidden)));
        for column in section.columns() {
            match column {
                SectionColumn::Floats(floats) => states.extend(floats.ids().filter_map(state)),
                SectionColumn::Histograms(histograms) => states.extend(histograms.filter_map(|entry| state(entry.id))),
                SectionColumn::Definitions(_) | SectionColumn::Exemplars(_) | SectionColumn::Metadata(_) => {}
            }
        }
    }
    states
}
