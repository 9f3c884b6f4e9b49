//! Decides as which tenant a job writes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cluster::{ClusterMap, Feature};
use health::Problem;
use model::TenantId;
use parking_lot::Mutex;
use tenants::{Pause, Tenants, TenantsFile};
use tokio::sync::watch;

pub(crate) struct JobOwners {
    tenants: Tenants,
    /// `None` outside of a cluster. A scraper gets targets with a map, and `tenants` follows that map a moment later.
    map: Option<watch::Receiver<Arc<ClusterMap>>>,
    /// The tenant of each listed job, and the settings from which this was read. No other lock is taken with it.
    listed: Mutex<(Arc<TenantsFile>, HashMap<String, TenantId>)>,
    /// The names of all jobs. `None` before the first configuration.
    jobs: Mutex<Option<HashSet<String>>>,
}

impl JobOwners {
    pub(crate) fn new(tenants: Tenants, map: Option<watch::Receiver<Arc<ClusterMap>>>) -> JobOwners {
        JobOwners { tenants, map, listed: Mutex::default(), jobs: Mutex::default() }
    }

    /// `None` if the job must not run, because its samples might go to the wrong tenant.
    pub(crate) fn of(&self, job: &str) -> Option<TenantId> {
        let has_tenants = self.map.as_ref().is_some_and(|map| map.borrow().features().contains(Feature::Tenants));
        let file = self.tenants.current();
        if file.is_behind(has_tenants) && file.pause != Some(Pause::Waiting) {
            return None;
        }
        let mut listed = self.listed.lock();
        if !Arc::ptr_eq(&listed.0, &file) {
            let jobs = file.owners().flat_map(|(id, of)| of.scrape_jobs.iter().map(|job| (job.clone(), id.clone())));
            *listed = (Arc::clone(&file), jobs.collect());
        }
        Some(listed.1.get(job).cloned().unwrap_or_else(TenantId::anonymous)).filter(|tenant| file.runs(tenant))
    }

    pub(crate) fn set_jobs(&self, jobs: HashSet<String>) {
        *self.jobs.lock() = Some(jobs);
    }

    /// The jobs that tenants list and that do not exist.
    pub(crate) fn missing(&self) -> Vec<Problem> {
        let file = self.tenants.current();
        let jobs = self.jobs.lock();
        let Some(jobs) = &*jobs else { return Vec::new() };
        let listed = file.owners().flat_map(|(id, of)| of.scrape_jobs.iter().map(move |job| (id, job)));
        let missing = listed.filter(|(_, job)| !jobs.contains(*job)).map(|(id, job)| {
            let description =
                format!("Tenant {} has the scrape job {job}, which the configuration lacks.", file.name(id));
            let advice =
                "Compare `scrape_jobs` with `job_name`: a job that no tenant lists writes as the default tenant.";
            Problem::warning("NarthexTenantJobMissing", job.as_str(), description, advice)
        });
        missing.collect()
    }
}
