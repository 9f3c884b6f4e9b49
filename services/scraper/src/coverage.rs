//! How many targets of each job this scraper knows and scrapes. Heartbeats read that, and must not wait for a pool.

use std::collections::BTreeMap;
use std::sync::Arc;

use covering::JobDigests;
use health::{Problem, ProblemName};
use parking_lot::Mutex;
use proto::v1::JobTargets;

/// Never held across an await; only the lock of a pool may be held while it is taken.
#[derive(Default)]
pub(crate) struct ScrapeCoverage(Mutex<BTreeMap<String, JobCoverage>>);

pub(crate) struct JobCoverage {
    pub(crate) targets: JobTargets,
    /// Whether the job has loopback targets that move between hosts.
    pub(crate) mixes_hosts: bool,
    /// `None` while the job must not run.
    pub(crate) digest: Option<u64>,
}

impl ScrapeCoverage {
    pub(crate) fn set(&self, job: JobCoverage) {
        self.0.lock().insert(job.targets.job.clone(), job);
    }

    pub(crate) fn digests(&self) -> JobDigests {
        Arc::new(self.0.lock().values().filter_map(|job| job.digest).collect())
    }

    pub(crate) fn remove(&self, job: &str) {
        self.0.lock().remove(job);
    }

    /// The target counts of all jobs, sorted by name.
    pub(crate) fn jobs(&self) -> Vec<JobTargets> {
        self.0.lock().values().map(|job| job.targets.clone()).collect()
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let problem = |job: &String| {
            let description = format!(
                "Job {job} has a target on localhost, and scrapers run on several hosts. Its series mix those hosts."
            );
            Problem::warning(
                ProblemName::SeriesMixed,
                format!("{job} on localhost"),
                description,
                "List its targets by their host names.",
            )
        };
        self.0.lock().iter().filter(|(_, job)| job.mixes_hosts).map(|(name, _)| problem(name)).collect()
    }
}
