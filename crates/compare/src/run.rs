//! Runs a comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;

use model::{DurationMs, TimestampMs, date};
use sample_transfer::TransferProgress;

use crate::check::Checker;
use crate::input;
use crate::plan::{PlannedQuery, Planner};
use crate::report::{CheckedQuery, ComparisonReport};
use crate::scope::ComparisonScope;
use crate::server::Servers;

pub struct Options {
    pub files: Vec<String>,
    /// `None` takes those external labels of the reference that Narthex stores.
    pub site_labels: Option<BTreeMap<String, String>>,
    /// Ignored in addition to the site labels.
    pub ignored_labels: BTreeSet<String>,
    /// Replaces the values of dashboard variables.
    pub variables: BTreeMap<String, Vec<String>>,
    /// `None` finds the oldest `up` that both servers have.
    pub start: Option<TimestampMs>,
    pub end: TimestampMs,
    /// How far back an instant selector looks on the servers.
    pub lookback: DurationMs,
    /// The share of the larger value by which two values may differ.
    pub tolerance: f64,
}

/// Why no query was compared.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text names the file.
    #[error("{0}")]
    File(String),
    #[error("query {server}: {cause}")]
    Server { server: String, cause: String },
    #[error(
        "{server} has no result for {probe} until {}. If its samples have only just begun, wait a few minutes. Otherwise \
         check the tenant and --match, or set --start if your targets have no `up`",
        date::format(*.end)
    )]
    NoSamples { server: String, probe: String, end: TimestampMs },
    #[error("--start is after --end")]
    StartAfterEnd,
    #[error("--var sets {0}, which no file uses")]
    UnusedVariable(String),
}

/// Runs one query at a time on each of the `workers`, of which there must be at least one.
pub fn run(workers: &[Servers], options: &Options) -> Result<ComparisonReport, Error> {
    let mut groups = Vec::new();
    for file in &options.files {
        groups.extend(input::read(file)?);
    }
    if let Some(name) = options.variables.keys().find(|name| !groups.iter().any(|group| group.mentions(name))) {
        return Err(Error::UnusedVariable(name.clone()));
    }
    let servers = &workers[0];
    let scope = ComparisonScope::discover(servers, options)?;
    let planner = Planner { scope: &scope, options, reference: &servers.reference };
    let mut progress = TransferProgress::new("resolve variables", groups.len() as u64, "queries");
    let mut planned = Vec::new();
    for group in &groups {
        planned.extend(planner.plan(group));
        progress.advance(1, group.entries.len() as u64);
    }
    drop(progress);
    let queries = check_all(workers, &scope, options, &planned);
    let urls = [servers.narthex.name(), servers.reference.name()];
    Ok(ComparisonReport { urls, scope, tolerance: options.tolerance, queries })
}

/// Returns the queries in their order.
fn check_all(
    workers: &[Servers],
    scope: &ComparisonScope,
    options: &Options,
    planned: &[PlannedQuery],
) -> Vec<CheckedQuery> {
    let mut progress = TransferProgress::new("compare", planned.len() as u64, "queries");
    let next = &AtomicUsize::new(0);
    let mut checked = BTreeMap::new();
    std::thread::scope(|threads| {
        let (sender, results) = sync_channel(workers.len());
        for (servers, sender) in workers.iter().zip(std::iter::repeat(sender)) {
            let work = move || {
                let checker = Checker { servers, scope, options };
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(PlannedQuery { source, text, action }) = planned.get(index) else { return };
                    let (verdict, latencies) = checker.check(text, action);
                    let query = CheckedQuery { source: source.clone(), text: text.clone(), verdict, latencies };
                    sender.send((index, query)).expect("the receiver outlives the workers");
                }
            };
            // Expressions are walked recursively.
            let worker = std::thread::Builder::new().stack_size(process::STACK_BYTES);
            worker.spawn_scoped(threads, work).expect("the system starts a thread");
        }
        for (index, query) in results {
            checked.insert(index, query);
            progress.advance(1, 1);
        }
    });
    checked.into_values().collect()
}
