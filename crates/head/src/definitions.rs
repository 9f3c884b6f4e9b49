//! Finds the labels of series by their ids.

use hashbrown::HashMap;
use model::{Labels, PartitionId, SeriesId, TenantId};

use crate::Head;
use crate::tenant::Tenant;

impl Head {
    /// Returns tenant, partition and labels of these series, in their order. Unknown series are left out.
    pub fn definitions(&self, ids: &[SeriesId]) -> Vec<(TenantId, PartitionId, SeriesId, Labels)> {
        let mut missing: HashMap<SeriesId, usize, foldhash::fast::FixedState> = ids.iter().copied().zip(0..).collect();
        let mut found = Vec::new();
        // An id does not show its tenant. Each tenant costs a step for each of its series or for each missing id,
        // whichever are fewer.
        for (name, tenant) in self.all_tenants() {
            if missing.is_empty() {
                break;
            }
            let candidates: Vec<SeriesId> = match tenant.lock_shared().filter(|all| all.ids().len() < missing.len()) {
                Some(all) => all.ids().iter().copied().filter(|id| missing.contains_key(id)).collect(),
                None => missing.keys().copied().collect(),
            };
            for (id, labels) in self.labels_in(&tenant, &candidates) {
                let definition = (name.clone(), id.partition(self.limits.partition_count), id, labels);
                found.extend(missing.remove(&id).map(|place| (place, definition)));
            }
        }
        found.sort_unstable_by_key(|(place, _)| *place);
        found.into_iter().map(|(_, definition)| definition).collect()
    }

    /// Like [`Head::definitions`], for the series of one tenant.
    pub fn definitions_of(&self, tenant: &TenantId, ids: &[SeriesId]) -> Vec<(SeriesId, Labels)> {
        self.tenant(tenant).map(|tenant| self.labels_in(&tenant, ids)).unwrap_or_default()
    }

    fn labels_in(&self, tenant: &Tenant, ids: &[SeriesId]) -> Vec<(SeriesId, Labels)> {
        let definition = |id: &SeriesId| {
            let index = tenant.lock(id.partition(self.limits.partition_count).0);
            Some((*id, index.postings().labels(index.find(*id)?)))
        };
        ids.iter().filter_map(definition).collect()
    }
}
