//! Counts the scrapes that a scraper has failed to write, and will write again. Rules wait for them after a write outage.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TenantId;
use parking_lot::Mutex;

/// The number of unwritten scrapes of each tenant that has any.
pub type UnwrittenCounts = BTreeMap<TenantId, u64>;

/// Clones share the counts. No other lock is taken while they are locked.
#[derive(Clone, Default)]
pub struct UnwrittenScrapes(Arc<Mutex<UnwrittenCounts>>);

/// Counts one scrape until it is dropped.
pub struct UnwrittenScrape {
    all: UnwrittenScrapes,
    tenant: TenantId,
}

impl UnwrittenScrapes {
    pub fn add(&self, tenant: &TenantId) -> UnwrittenScrape {
        *self.0.lock().entry(tenant.clone()).or_default() += 1;
        UnwrittenScrape { all: self.clone(), tenant: tenant.clone() }
    }

    pub fn counts(&self) -> UnwrittenCounts {
        self.0.lock().clone()
    }
}

impl Drop for UnwrittenScrape {
    fn drop(&mut self) {
        let mut counts = self.all.0.lock();
        let count = counts.get_mut(&self.tenant).expect("the scrape was added");
        *count -= 1;
        if *count == 0 {
            counts.remove(&self.tenant);
        }
    }
}
