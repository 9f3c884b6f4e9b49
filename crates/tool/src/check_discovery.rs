//! `check service-discovery`: prints the targets of a job, with their labels before and after relabelling.

use std::collections::BTreeMap;
use std::io;

use config::ScrapeConfig;
use model::Labels;
use serde::Serialize;

use crate::check_config;
use crate::console::{CommandOutcome, Console};

/// A discovered target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiscoveredTarget {
    pub discovered: Labels,
    /// Empty if relabelling has dropped the target, or if it is invalid.
    pub relabeled: Labels,
    /// Why the target is invalid.
    pub error: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PrintedTarget<'a> {
    discovered_labels: BTreeMap<&'a str, &'a str>,
    labels: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

/// Loads the configuration in `file`, and returns its job. `None` after it has printed why there is none. `variable`
/// reads the environment, and `expanded_variable` does so for `%{NAME}`.
pub fn job(
    file: &str,
    name: &str,
    variable: config::EnvironmentLookup<'_>,
    expanded_variable: Option<config::EnvironmentLookup<'_>>,
    console: &mut Console<'_>,
) -> io::Result<Option<ScrapeConfig>> {
    let jobs = match check_config::load(file, false, variable, expanded_variable) {
        Ok(config) => config.scrape_configs,
        Err(problem) => return writeln!(console.err, "Cannot load config {problem}").map(|()| None),
    };
    let job = jobs.iter().find(|job| job.job_name == name).cloned();
    if job.is_none() {
        writeln!(console.err, "Job {name} not found. Select one of:")?;
        jobs.iter().try_for_each(|job| writeln!(console.err, "\t{}", job.job_name))?;
    }
    Ok(job)
}

/// Prints each target once, as JSON.
pub fn print(mut targets: Vec<DiscoveredTarget>, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
    fn map(labels: &Labels) -> BTreeMap<&str, &str> {
        labels.iter().map(|label| (label.name, label.value)).collect()
    }
    targets.sort_unstable();
    targets.dedup();
    let printed = targets.iter().map(|DiscoveredTarget { discovered, relabeled, error }| PrintedTarget {
        discovered_labels: map(discovered),
        labels: map(relabeled),
        error: error.as_deref(),
    });
    serde_json::to_writer_pretty(&mut *console.out, &Vec::from_iter(printed))?;
    writeln!(console.out).map(|()| CommandOutcome::Good)
}
