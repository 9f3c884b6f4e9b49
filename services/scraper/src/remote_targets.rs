//! The targets of other scrapers. This scraper writes no staleness markers for series that another one continues.

use std::collections::{BTreeMap, HashSet};

use model::{Labels, TenantId};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

/// For each job, its tenant and hashes of the labels of the targets. Never held across an await; only the lock of a pool may be held
/// while it is taken.
#[derive(Default)]
pub(crate) struct RemoteTargets(Mutex<BTreeMap<String, (TenantId, HashSet<u64>)>>);

/// Hash of the labels that all series of a target get. Targets that differ in another setting, such as the interval,
/// have the same hash, because they write the same series.
pub(crate) fn series_hash(labels: &Labels) -> u64 {
    xxh3_64(labels.as_packed())
}

impl RemoteTargets {
    /// Replaces the targets of a job.
    pub(crate) fn set(&self, job: &str, tenant: Option<TenantId>, hashes: HashSet<u64>) {
        let mut jobs = self.0.lock();
        match tenant.filter(|_| !hashes.is_empty()) {
            Some(tenant) => jobs.insert(job.to_owned(), (tenant, hashes)),
            None => jobs.remove(job),
        };
    }

    pub(crate) fn has(&self, tenant: &TenantId, labels: &Labels) -> bool {
        let hash = series_hash(labels);
        self.0.lock().values().any(|(of, hashes)| of == tenant && hashes.contains(&hash))
    }
}
