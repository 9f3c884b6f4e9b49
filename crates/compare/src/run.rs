//! Runs a comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;

use model::{DurationMs, TimestampMs, date};
use sample_transfer::TransferProgress;

use crate::check::{Checker, ComparisonVerdict};
use crate::files::FileError;
use crate::input::{Input, QueryGroup};
use crate::plan::{PlannedAction, PlannedQuery, Planner};
use crate::report::{CheckedQuery, ComparisonReport, DifferingMetric, Status};
use crate::scope::ComparisonScope;
use crate::series;
use crate::server::Servers;

pub struct Options {
    /// Files and folders.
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
    pub reports_latencies: bool,
}

/// Why no query was compared.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("\n"))]
    NoReadableFile(Vec<FileError>),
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
    let Input { groups, errors: file_errors } = Input::read(&options.files);
    if groups.is_empty() {
        return Err(Error::NoReadableFile(file_errors));
    }
    // A file that cannot be read may use the variable.
    let is_unused = |name: &&String| file_errors.is_empty() && !groups.iter().any(|group| group.mentions(name));
    if let Some(name) = options.variables.keys().find(is_unused) {
        return Err(Error::UnusedVariable(name.clone()));
    }
    let servers = &workers[0];
    let mut scope = ComparisonScope::discover(servers, options)?;
    let planned = plan(&Planner { scope: &scope, options, servers }, &groups);
    let all_selectors = || planned.iter().flat_map(|query| &query.selectors).map(|one| (one.to_string(), one));
    for selector in BTreeMap::from_iter(all_selectors().filter(|(_, selector)| selector.is_info)).into_values() {
        scope.discover_info_labels(&servers.narthex, selector)?;
    }
    let selectors = Vec::from_iter(BTreeMap::from_iter(all_selectors()));
    let compared = in_parallel(workers, &selectors, "selectors", |servers, (text, selector)| {
        (text.clone(), series::compare(servers, &scope, selector, options.lookback))
    });
    let series = BTreeMap::from_iter(compared);
    let verdicts = in_parallel(workers, &planned, "queries", |servers, query| {
        Checker { servers, scope: &scope, options }.check(&query.action)
    });
    let mut queries = Vec::new();
    let mut metrics = BTreeMap::<String, DifferingMetric>::new();
    for (PlannedQuery { source, text, action, selectors }, (verdict, latencies)) in planned.into_iter().zip(verdicts) {
        let of_query = Vec::from_iter(selectors.iter().map(|selector| &series[&selector.to_string()]));
        for (name, difference) in of_query.iter().copied().flatten().flat_map(|series| &series.differences) {
            metrics.entry(name.clone()).or_default().add(difference, &source);
        }
        let verdict = of_query.into_iter().fold(verdict, ComparisonVerdict::with_series);
        let query = CheckedQuery { source, text, verdict, latencies: latencies.filter(|_| options.reports_latencies) };
        // The report has a variable only if it differs or fails.
        if !matches!(action, PlannedAction::CompareOnlySeries) || query.status() != Status::Empty {
            queries.push(query);
        }
    }
    Ok(ComparisonReport {
        urls: [servers.narthex.name(), servers.reference.name()],
        scope,
        tolerance: options.tolerance,
        queries,
        selector_count: series.len(),
        compared_selector_count: series.values().flatten().filter(|series| series.has_series).count(),
        metrics,
        file_errors,
    })
}

fn plan(planner: &Planner<'_>, groups: &[QueryGroup]) -> Vec<PlannedQuery> {
    let mut progress = TransferProgress::new("resolve variables", groups.len() as u64, "queries");
    let mut planned = Vec::new();
    for group in groups {
        planned.extend(planner.plan(group));
        progress.advance(1, group.entries.len() as u64);
    }
    planned
}

/// Returns the results in the order of the items. `unit` names the items in the progress display.
fn in_parallel<I: Sync, R: Send>(
    workers: &[Servers],
    items: &[I],
    unit: &'static str,
    compare: impl Fn(&Servers, &I) -> R + Sync,
) -> Vec<R> {
    let mut progress = TransferProgress::new("compare", items.len() as u64, unit);
    let next = &AtomicUsize::new(0);
    let compare = &compare;
    let mut done = BTreeMap::new();
    std::thread::scope(|threads| {
        let (sender, results) = sync_channel(workers.len());
        for (servers, sender) in workers.iter().zip(std::iter::repeat(sender)) {
            let work = move || {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(index) else { return };
                    sender.send((index, compare(servers, item))).expect("the receiver outlives the workers");
                }
            };
            // Expressions are walked recursively.
            let worker = std::thread::Builder::new().stack_size(process::STACK_BYTES);
            worker.spawn_scoped(threads, work).expect("the system starts a thread");
        }
        for (index, result) in results {
            done.insert(index, result);
            progress.advance(1, 1);
        }
    });
    done.into_values().collect()
}
