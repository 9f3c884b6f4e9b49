//! Decides as which tenant a job writes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cluster::{ClusterMap, Feature};
use health::{Problem, ProblemName};
use model::TenantId;
use parking_lot::Mutex;
use tenants::{TenancyPause, Tenants, TenantsFile};
use tokio::sync::watch;

pub(crate) struct JobOwners {
    tenants: Tenants,
    /// `None` outside of a cluster. A scraper gets targets with a map, and `tenants` follows that map a moment later.
    map: Option<watch::Receiver<Arc<ClusterMap>>>,
    /// The tenant of each listed job, and the settings from which this was read. No other lock is taken with it.
    listed: Mutex<(Arc<TenantsFile>, HashMap<String, TenantId>)>,
    /// `None` before the first configuration.
    jobs: Mutex<Option<Jobs>>,
}

struct Jobs {
    names: HashSet<String>,
    /// Jobs that came with the reload that removed jobs of named tenants, and those jobs.
    successors: HashMap<String, Arc<[String]>>,
}

impl Jobs {
    /// The job of a named tenant that `job` may be under a new name, while the file still lists the old one.
    fn renamed_from(&self, job: &str, file: &TenantsFile) -> Option<&str> {
        let removed = self.successors.get(job)?;
        let is_listed = file.owners().any(|(_, of)| of.scrape_jobs.iter().any(|listed| listed == job));
        let is_missed = |old: &&String| !self.names.contains(*old) && jobs_of_named(file).any(|listed| listed == *old);
        removed.iter().find(is_missed).filter(|_| !is_listed).map(String::as_str)
    }
}

fn jobs_of_named(file: &TenantsFile) -> impl Iterator<Item = &String> {
    file.owners().filter(|(id, _)| !id.is_anonymous()).flat_map(|(_, of)| &of.scrape_jobs)
}

impl JobOwners {
    pub(crate) fn new(tenants: Tenants, map: Option<watch::Receiver<Arc<ClusterMap>>>) -> JobOwners {
        JobOwners { tenants, map, listed: Mutex::default(), jobs: Mutex::default() }
    }

    /// The tenant of a job. `None` if the job must not run, because its samples might go to the wrong tenant.
    pub(crate) fn tenant_for(&self, job: &str) -> Option<TenantId> {
        let has_tenants = self.map.as_ref().is_some_and(|map| map.borrow().features().contains(Feature::Tenants));
        let file = self.tenants.current();
        if file.is_behind(has_tenants) && file.pause != Some(TenancyPause::Waiting) {
            return None;
        }
        if self.jobs.lock().as_ref().is_some_and(|jobs| jobs.renamed_from(job, &file).is_some()) {
            return None;
        }
        let mut listed = self.listed.lock();
        if !Arc::ptr_eq(&listed.0, &file) {
            let jobs = file.owners().flat_map(|(id, of)| of.scrape_jobs.iter().map(|job| (job.clone(), id.clone())));
            *listed = (Arc::clone(&file), jobs.collect());
        }
        Some(listed.1.get(job).cloned().unwrap_or_else(TenantId::anonymous)).filter(|tenant| file.runs(tenant))
    }

    /// Sets the names of all jobs. Must be called before new jobs start.
    pub(crate) fn set_jobs(&self, names: HashSet<String>) {
        let file = self.tenants.current();
        let mut jobs = self.jobs.lock();
        let mut successors = HashMap::new();
        if let Some(before) = jobs.take() {
            successors = before.successors;
            successors.retain(|job, _| names.contains(job));
            let is_removed = |job: &&String| before.names.contains(*job) && !names.contains(*job);
            let removed: Arc<[String]> = jobs_of_named(&file).filter(is_removed).cloned().collect();
            if !removed.is_empty() {
                successors.extend(names.difference(&before.names).map(|job| (job.clone(), Arc::clone(&removed))));
            }
        }
        *jobs = Some(Jobs { names, successors });
    }

    /// The jobs that tenants list and that do not exist, and those that wait because of them.
    pub(crate) fn missing(&self) -> Vec<Problem> {
        let file = self.tenants.current();
        let jobs = self.jobs.lock();
        let Some(jobs) = &*jobs else { return Vec::new() };
        let listed = file.owners().flat_map(|(id, of)| of.scrape_jobs.iter().map(move |job| (id, job)));
        let missing = listed.filter(|(_, job)| !jobs.names.contains(*job)).map(|(id, job)| {
            let description =
                format!("Tenant {} has the scrape job {job}, which the configuration lacks.", file.name(id));
            let advice =
                "Compare `scrape_jobs` with `job_name`: a job that no tenant lists writes as the default tenant.";
            Problem::warning(ProblemName::TenantJobMissing, job.as_str(), description, advice)
        });
        let held = jobs.successors.keys().filter_map(|job| {
            let old = jobs.renamed_from(job, &file)?;
            let description = format!("The new job {job} is not scraped, because it may be the job {old} of a tenant.");
            let advice = "List it in `scrape_jobs` of its tenant, which may be the default tenant.";
            Some(Problem::critical(ProblemName::TenantJobMissing, job.as_str(), description, advice))
        });
        missing.chain(held).collect()
    }
}
