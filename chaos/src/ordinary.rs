//! Simulates everyday operation of Narthex, beside an undisturbed reference process. `chaos/README.md` describes it.
//!
//! The [`events`] follow from the seed. The `operator` performs them on a [`site`] and its `files`. Each site has its
//! own `surroundings`, and `probes` send requests and measure the host. All of them record a [`history`], which
//! [`check`] verifies.

pub mod centre;
pub mod check;
pub mod events;
mod files;
pub mod history;
mod operator;
mod probes;
pub mod site;
mod surroundings;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::now_ms;
use rig::api::{self, QueryData, Range};
use rig::wait;

use events::{Kind, Step};
use history::{History, Recorder, Series, Side};
use operator::Operator;
use probes::Probes;
use site::{Layout, Site};

/// How long a site may take for anything that the run cannot go on without.
const PATIENCE: Duration = Duration::from_secs(120);
/// How long the run waits for the last samples. The checks report those that are still missing.
const LAST_SAMPLES_WAIT: Duration = Duration::from_secs(45);
/// Polling more often would add load to the host.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Their values change only with the files.
const SUMS: [&str; 3] = ["sum by (job) (weight)", "sum by (job) (up)", "count by (job) (build_info)"];

#[derive(Clone, Debug)]
pub struct Run {
    pub layout: Layout,
    pub steps: Vec<Step>,
    /// The binary under test, as an absolute path.
    pub binary: PathBuf,
    /// An empty folder for data and logs, as an absolute path.
    pub folder: PathBuf,
}

impl Run {
    /// Fails if the life cannot be played to its end.
    pub fn perform(&self) -> Result<History> {
        let recorder = Arc::new(Recorder::new(self.layout));
        let first_binary = if self.steps.iter().any(|step| step.kind == Kind::Upgrade) {
            e2e::released::newest().context("an upgrade needs NARTHEX_RELEASED")?.binary()?
        } else {
            self.binary.clone()
        };
        let mut operator = Operator::start(self, &first_binary, &recorder)?;
        let probes = Probes::start(&self.folder, &operator.subject, &operator.reference, &recorder)?;
        let began_ms = now_ms();
        recorder.lock().began_ms = began_ms;
        for step in &self.steps {
            operator.perform(step).with_context(|| format!("{step:?}"))?;
        }
        let ended_ms = now_ms();

        let range = Range { start_ms: began_ms, end_ms: ended_ms, step_ms: 1000 };
        for (side, site) in [(Side::Subject, &operator.subject), (Side::Reference, &operator.reference)] {
            wait_for("the last scrapes", LAST_SAMPLES_WAIT, || has_scraped_since(site, ended_ms)).ok();
            let (stored, sums) = wait_for("complete answers", PATIENCE, || read(site, &range))?;
            let mut history = recorder.lock();
            history.side_mut(side).stored = stored;
            history.side_mut(side).sums = sums;
        }
        recorder.lock().ended_ms = ended_ms;
        let all_arrived = || check::destination(&recorder.lock()).is_empty().then_some(()).context("some are missing");
        wait_for("the last samples at the destination", LAST_SAMPLES_WAIT, all_arrived).ok();
        drop(probes);
        Ok(recorder.lock().clone())
    }
}

fn wait_for<T>(what: &str, most: Duration, mut request: impl FnMut() -> Result<T>) -> Result<T> {
    wait::until_ok(what, most, || request().inspect_err(|_| std::thread::sleep(POLL_INTERVAL)))
}

fn has_scraped_since(site: &Site, since_ms: i64) -> Result<()> {
    let oldest = complete(api::query(&mut site.client(), "min(timestamp(weight))", now_ms())?)?.number();
    ensure!(oldest.is_some_and(|seconds| seconds * 1000.0 > since_ms as f64), "the oldest scrape is of {oldest:?}");
    Ok(())
}

/// The samples that a site has stored in the range, and its [`SUMS`].
fn read(site: &Site, range: &Range) -> Result<(Vec<Series>, Vec<Series>)> {
    let mut client = site.client();
    let selector = format!("{{__name__=~\".+\"}}[{}ms]", range.end_ms - range.start_ms);
    let response = complete(api::query(&mut client, &selector, range.end_ms)?)?;
    let stored =
        response.series().iter().map(|one| Series { labels: one.labels.clone(), samples: one.samples.clone() });
    let mut sums = Vec::new();
    for expr in SUMS {
        for one in complete(api::query_range(&mut client, expr, range)?)?.series() {
            let mut labels = one.labels.clone();
            labels.insert("expr".to_owned(), expr.to_owned());
            sums.push(Series { labels, samples: one.samples.clone() });
        }
    }
    Ok((stored.collect(), sums))
}

fn complete(found: api::Annotated) -> Result<QueryData> {
    ensure!(found.annotations.is_empty(), "the answer warns: {:?}", found.annotations);
    Ok(found.result)
}
