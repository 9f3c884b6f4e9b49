//! Runs a table of queries on Narthex and Prometheus over the same samples, and compares the results.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use e2e::api::{Annotated, Labels, Range, seconds};
use e2e::compare::{self, Order};
use e2e::narthex::{Server, Setup};
use e2e::{api, write};
use harness::Random;

mod cases;
mod samples;

use cases::{Case, Options};
use samples::{BASE_MS, INTERVAL_MS, LENGTH_MS};

/// The seed is fixed, so that a difference is found again.
const SEED: u64 = 42;
/// The minimum number of queries with a non-empty result.
const QUERIES_MIN: usize = 300;
/// The same for each feature.
const QUERIES_PER_FEATURE_MIN: usize = 3;

/// Positions of samples and queries within the scrape interval.
#[derive(Clone, Copy, Debug)]
struct Grid {
    /// Offset of the samples of every other series.
    samples_ms: i64,
    /// Offset of queries.
    queries_ms: i64,
    /// Step of range queries.
    step_ms: i64,
    /// The time for `@`.
    at: &'static str,
    /// Whether Prometheus 2 gives other results.
    needs_3: bool,
}

/// No sample is on the left edge of a window. There, Prometheus 2 differs from 3: it includes the sample.
const OFF_GRID: Grid = Grid { samples_ms: 137, queries_ms: 777, step_ms: 97_000, at: "1772322300.777", needs_3: false };
/// Samples are on the edges of windows and of the lookback, on steps of subqueries and on times of `@`.
const ON_GRID: Grid = Grid { samples_ms: 0, queries_ms: 0, step_ms: 6 * INTERVAL_MS, at: "1772322300", needs_3: true };

#[test]
fn prometheus_gives_the_same_answers_over_the_same_samples() -> Result<()> {
    agree_on(OFF_GRID)
}

#[test]
fn prometheus_3_gives_the_same_answers_at_the_edges_of_windows() -> Result<()> {
    agree_on(ON_GRID)
}

fn agree_on(grid: Grid) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(mut prometheus) = Setup::prometheus(&folder.path().join("prometheus"))? else { return Ok(()) };
    let window = "storage:\n  tsdb:\n    out_of_order_time_window: 20y\n";
    let mut narthex = Setup::narthex(&folder.path().join("narthex"))?.with_config(window);
    let newer = prometheus.is_prometheus_3()?;
    let fixes_parameters = prometheus.prometheus_version()? == (2, 53);
    if !newer && grid.needs_3 {
        harness::skip("a Prometheus 3 (NARTHEX_PROMETHEUS)");
        return Ok(());
    }
    if newer {
        let functions = "--enable-feature=promql-experimental-functions";
        (narthex, prometheus) = (narthex.with_flag(functions), prometheus.with_flag(functions));
    }
    let series = samples::all(&mut Random::new(SEED), grid.samples_ms);
    let mut ours = narthex.start()?;
    let mut theirs = prometheus.start()?;
    for server in [&mut ours, &mut theirs] {
        write::push_in_slices(&mut server.client, &series, 10 * 60_000)?;
    }
    for server in [&mut ours, &mut theirs] {
        ensure_stored(server, &series)?;
    }
    let mut comparison = Comparison {
        ours,
        theirs,
        newer,
        fixes_parameters,
        failures: Vec::new(),
        compared: 0,
        with_content: BTreeMap::new(),
    };
    comparison.run(grid)?;
    comparison.verdict()
}

/// Checks that a server has exactly the written samples.
fn ensure_stored(server: &mut Server, series: &[write::Series]) -> Result<()> {
    let response = server.query("{__name__=~\".+\"}[3h]", BASE_MS + LENGTH_MS)?;
    let mut stored: BTreeMap<&Labels, &[(i64, f64)]> = BTreeMap::new();
    for one in response.series() {
        ensure!(stored.insert(&one.labels, &one.samples).is_none(), "duplicate series: {:?}", one.labels);
    }
    ensure!(stored.len() == series.len(), "{} series are stored, {} were written", stored.len(), series.len());
    for one in series {
        let found = stored.get(&one.labels.iter().cloned().collect::<Labels>()).copied().unwrap_or_default();
        // Range selectors do not return staleness markers.
        let written = one.samples.iter().filter(|sample| sample.1.to_bits() != write::STALE.to_bits());
        let same = |(a, b): (&(i64, f64), &(i64, f64))| a.0 == b.0 && (a.1 == b.1 || a.1.is_nan() && b.1.is_nan());
        ensure!(
            found.len() == written.clone().count() && written.zip(found).all(same),
            "not as written: {:?}",
            one.labels
        );
    }
    Ok(())
}

/// Two servers, and the results of comparing them.
struct Comparison {
    ours: Server,
    theirs: Server,
    /// Whether `theirs` is a Prometheus 3, so that annotations are compared.
    newer: bool,
    /// Whether `theirs` uses the first step's parameter of `quantile` for all steps, as 2.53 does, unlike 2.42 and 3.14.
    fixes_parameters: bool,
    failures: Vec<String>,
    compared: usize,
    /// The number of non-empty results by feature.
    with_content: BTreeMap<&'static str, usize>,
}

impl Comparison {
    /// Runs each query at two times and over a range.
    fn run(&mut self, grid: Grid) -> Result<()> {
        let minutes = |n: i64| BASE_MS + n * 60_000 + grid.queries_ms;
        let range = Range { start_ms: minutes(22), end_ms: minutes(115), step_ms: grid.step_ms };
        for case in cases::all(Options { at: grid.at, newer: self.newer }) {
            self.instant(&case, minutes(74))?;
            self.instant(&case, minutes(103))?;
            if case.in_range && !(self.fixes_parameters && case.expr.starts_with("quantile(scalar(")) {
                self.range(&case, &range)?;
            }
        }
        Ok(())
    }

    fn instant(&mut self, case: &Case, at_ms: i64) -> Result<()> {
        let responses =
            [&mut self.ours, &mut self.theirs].map(|server| api::query(&mut server.client, &case.expr, at_ms));
        self.check(case, &format!("at {}", seconds(at_ms)), responses, case.order)
    }

    fn range(&mut self, case: &Case, range: &Range) -> Result<()> {
        let responses =
            [&mut self.ours, &mut self.theirs].map(|server| api::query_range(&mut server.client, &case.expr, range));
        let [start, end, step] = [range.start_ms, range.end_ms, range.step_ms].map(seconds);
        self.check(case, &format!("start={start} end={end} step={step}"), responses, Order::Free)
    }

    fn check(&mut self, case: &Case, when: &str, responses: [Result<Annotated>; 2], order: Order) -> Result<()> {
        self.ours.process.ensure_running()?;
        let why = match &responses {
            [Ok(ours), Ok(theirs)] => compare::difference(&ours.result, &theirs.result, order)
                .or_else(|| self.newer.then(|| other_annotations(ours, theirs)).flatten()),
            _ => Some("no answer".to_string()),
        };
        if let Some(why) = why {
            let [ours, theirs] = responses.each_ref().map(excerpt);
            self.failures.push(format!("{} {when}\n  {why}\n  ours:   {ours}\n  theirs: {theirs}", case.expr));
        }
        self.compared += 1;
        let with_content = matches!(&responses[1], Ok(theirs) if !theirs.result.is_empty());
        *self.with_content.entry(case.feature).or_default() += usize::from(with_content);
        Ok(())
    }

    fn verdict(&self) -> Result<()> {
        let total = self.compared;
        let features = self.with_content.len();
        let with_content: usize = self.with_content.values().sum();
        eprintln!(
            "agree: {total} queries of {features} features, {with_content} with an answer that is not empty, {} \
             different",
            self.failures.len()
        );
        for failure in self.failures.iter().take(40) {
            eprintln!("{failure}");
        }
        ensure!(self.failures.is_empty(), "{} of {total} queries have a different answer", self.failures.len());
        ensure!(with_content >= QUERIES_MIN, "only {with_content} queries have an answer that is not empty");
        for (feature, count) in &self.with_content {
            ensure!(*count >= QUERIES_PER_FEATURE_MIN, "only {count} queries of {feature}");
        }
        Ok(())
    }
}

fn other_annotations(ours: &Annotated, theirs: &Annotated) -> Option<String> {
    let a = &ours.annotations;
    let b = &theirs.annotations;
    (a != b).then(|| format!("other annotations: {a:?} and {b:?}"))
}

fn excerpt(response: &Result<Annotated>) -> String {
    let text = match response {
        Ok(response) => format!("{response:?}"),
        Err(e) => format!("{e:#}"),
    };
    text.chars().take(400).collect()
}
