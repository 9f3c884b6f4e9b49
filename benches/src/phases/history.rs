//! Months of merged blocks: the CPU of long queries, and the bytes of both formats. All systems run side by side, and get
//! each query in turn.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};

use self::loading::Loaded;
use self::samples::{BLOCK_MS, Samples};
use super::{Bench, Phase, cpu};
use crate::fleet::Fleet;
use crate::plot::{self, Line, Spacing};
use crate::report::{Report, Unit};
use crate::response::{ERROR, compare, parse, run_instant_query, run_query};
use crate::system::{Kind, System};

mod loading;
pub(crate) mod names;
pub(super) mod object_store;
mod samples;

const HOUR_MS: i64 = 3_600_000;
/// The longest window of the compactor. Histories end with one that it regards as settled.
const WINDOW_MS: i64 = 4 * BLOCK_MS;
const SETTLED_MS: i64 = 31 * HOUR_MS;
/// Whole windows, and more than the queries need.
const MONTH_DAYS: i64 = 32;
const YEAR_DAYS: i64 = 368;
/// The ranges in the plot.
const PLOT_DAYS: [i64; 4] = [1, 3, 10, 30];
/// Series live for a century.
const NO_CHURN: f64 = 0.000_001;
/// Each target has 100 series of it.
const COUNTER: &str = "http_requests_total";
const GAUGE: &str = "process_resident_memory_bytes";

struct Query {
    name: String,
    text: String,
    start_ms: i64,
    end_ms: i64,
    /// `None` for an instant query at the end.
    step_ms: Option<i64>,
}

struct Run<'a> {
    bench: &'a Bench,
    number: usize,
    report: &'a mut Report,
    /// Prometheus is first, if it is installed.
    systems: &'a [System],
    day_ms: i64,
    end_ms: i64,
    /// Number of results that differ from Prometheus', for each kind of Narthex that was compared.
    different: BTreeMap<Kind, u32>,
}

pub(super) fn measure(bench: &Bench, number: usize, report: &mut Report) {
    let mut systems: Vec<System> =
        bench.systems.iter().filter(|system| system.kind != Kind::NarthexInterval).cloned().collect();
    systems.push(bench.narthex.with_kind(Kind::Parquet));
    systems.extend(bench.baseline.clone());
    systems.sort_by_key(|system| system.kind != Kind::Prometheus);
    let day_ms = bench.scale.day_hours * HOUR_MS;
    let end_ms = (harness::now_ms() - SETTLED_MS) / WINDOW_MS * WINDOW_MS;
    let mut run = Run { bench, number, report, systems: &systems, day_ms, end_ms, different: BTreeMap::new() };
    for result in [run.month(), run.plot(), run.whole_target(), run.year(), run.note_differences()] {
        run.report.attempt(Phase::History.id(), result);
    }
}

impl Run<'_> {
    fn month(&mut self) -> Result<()> {
        let fleet = self.bench.fleet_with_churn(self.bench.scale.month_targets, NO_CHURN);
        let samples = self.samples(&fleet, MONTH_DAYS, |name| name == COUNTER);
        let rates = |window: &str| format!("sum by (route) (rate({COUNTER}[{window}]))");
        let increase = |matcher: &str| format!("sum(increase({COUNTER}{matcher}[{}ms]))", 30 * self.day_ms);
        // Grafana's $__rate_interval is a step and a scrape interval.
        let mut queries = Vec::from(PLOT_DAYS.map(|days| self.range(&dashboard(days), rates("1h15s"), days, HOUR_MS)));
        queries.push(self.range(names::FIVE_MINUTES, rates("5m"), 30, HOUR_MS));
        let slo = format!("{} / {}", increase(r#"{code="500"}"#), increase(""));
        // A rule runs at any instant.
        queries.push(Query { end_ms: self.end_ms - 433_000, step_ms: None, ..self.range(names::SLO, slo, 0, 0) });
        queries.push(self.range(names::ALL_SAMPLES, format!("sum(changes({COUNTER}[1h]))"), 30, HOUR_MS));
        let start_ms = self.end_ms - 16 * self.day_ms + 3 * HOUR_MS;
        let end_ms = start_ms + HOUR_MS;
        queries.push(Query { start_ms, end_ms, ..self.range(names::OLD_HOUR, rates("5m"), 0, 60_000) });
        self.measure("month", &samples, &queries)
    }

    /// Measures the stored bytes of all kinds of series, with churn. No block is longer than a window, so a longer time
    /// would change nothing. The query only checks the results.
    fn whole_target(&mut self) -> Result<()> {
        let fleet = self.bench.fleet(1);
        let mut samples = self.samples(&fleet, MONTH_DAYS, |_| true);
        samples.time.start = samples.time.start.max(self.end_ms - WINDOW_MS);
        let text = "sum(avg_over_time(node_load1[1h])) + sum(max_over_time(node_load5[1h]))".to_owned();
        let query = self.range("whole target: avg_ and max_over_time of two gauges", text, 8, HOUR_MS);
        self.measure("whole target", &samples, &[query])
    }

    fn year(&mut self) -> Result<()> {
        let fleet = self.bench.fleet_with_churn(1, NO_CHURN);
        let mut samples = self.samples(&fleet, YEAR_DAYS, |name| name == COUNTER);
        samples.templates.truncate(self.bench.scale.year_series);
        samples.templates.extend(fleet.templates().iter().filter(|template| template.name == GAUGE));
        let quantile = format!("quantile_over_time(0.99, {GAUGE}[{}ms])", 30 * self.day_ms);
        let queries = [
            (names::YEAR_SUM, format!("sum({COUNTER})")),
            (names::YEAR_RATE, format!("sum(rate({COUNTER}[5m]))")),
            (names::YEAR_QUANTILE, quantile),
        ];
        self.measure("year", &samples, &queries.map(|(name, text)| self.range(name, text, 365, 12 * HOUR_MS)))
    }

    fn samples<'f>(&self, fleet: &'f Fleet, days: i64, has_name: fn(&str) -> bool) -> Samples<'f> {
        let templates = fleet.templates().iter().filter(|template| has_name(&template.name)).collect();
        Samples { fleet, templates, time: self.end_ms - days * self.day_ms..self.end_ms }
    }

    /// A query over the last days.
    fn range(&self, name: &str, text: String, days: i64, step_ms: i64) -> Query {
        let start_ms = self.end_ms - days * self.day_ms + step_ms;
        Query { name: name.to_owned(), text, start_ms, end_ms: self.end_ms, step_ms: Some(step_ms) }
    }

    /// A system or a query that fails costs only its own figures.
    fn measure(&mut self, title: &str, samples: &Samples<'_>, queries: &[Query]) -> Result<()> {
        let began = Instant::now();
        let progress = |step: &str| eprintln!("history: {title}: {step} after {:.0} s", began.elapsed().as_secs_f64());
        let blocks = self.bench.work.join("history-blocks");
        // It is there only after a run that was interrupted.
        std::fs::remove_dir_all(&blocks).ok();
        std::fs::create_dir_all(&blocks).context("create a folder for blocks")?;
        samples.write_blocks(&blocks, BLOCK_MS)?;
        progress(&format!("{} samples written", samples.count()));
        let mut all = Vec::new();
        for system in self.systems {
            let loaded = loading::load(self.bench, system, samples, &blocks).and_then(|loaded| {
                check_count(&loaded, samples)?;
                self.note_storage(title, &loaded, samples)?;
                Ok(loaded)
            });
            all.extend(self.report.attempt(&format!("history: {title}: load {}", system.kind.id()), loaded));
            progress(system.kind.id());
        }
        for query in queries {
            let mut expected = None;
            for loaded in &all {
                let requested = self.run_query(loaded, query, &mut expected);
                self.report
                    .attempt(&format!("history: {} of {}", query.name, loaded.running.system.kind.id()), requested);
            }
        }
        progress("queries");
        std::fs::remove_dir_all(&blocks).context("remove the blocks")
    }

    fn note_storage(&mut self, title: &str, loaded: &Loaded<'_>, samples: &Samples<'_>) -> Result<()> {
        let system = loaded.running.system;
        let count = samples.count() as f64;
        let mut note = |figure: &str, value, unit| self.note(system, &format!("{title}: {figure}"), value, unit);
        note("bytes per sample", loaded.bytes as f64 / count, Unit::Bytes)?;
        if system.kind.name() == Kind::Narthex.name() {
            let share = loaded.skeleton_bytes as f64 / (loaded.bytes - loaded.skeleton_bytes) as f64;
            note("bytes of skeletons, to the rest", share, Unit::Number)?;
        }
        if system.kind != Kind::Prometheus {
            note("CPU per sample of import and merging", loaded.cpu_seconds * 1e6 / count, Unit::CpuMicrosPerSample)?;
        }
        Ok(())
    }

    /// Stores Prometheus' result in `expected`, and compares Narthex's with it. VictoriaMetrics' results differ by
    /// design.
    fn run_query(&mut self, loaded: &Loaded<'_>, query: &Query, expected: &mut Option<Vec<u8>>) -> Result<()> {
        let system = loaded.running.system;
        let mut client = loaded.running.client();
        let request =
            || run_query(&mut client, &query.text, query.start_ms, query.end_ms, query.step_ms)?.with_series();
        let (response, cpu_ms) = cpu::measure_query(&[&loaded.running.process], self.bench.scale.repeat_time, request)?;
        self.note(system, &query.name, cpu_ms, Unit::Millis)?;
        match (system.kind, &*expected) {
            (Kind::Prometheus, _) => *expected = Some(response),
            (Kind::Narthex | Kind::Parquet, Some(expected)) => {
                let difference = compare(&response, expected, ERROR)?;
                *self.different.entry(system.kind).or_default() += u32::from(difference.is_some());
                return difference.map_or(Ok(()), |difference| Err(anyhow!("unlike Prometheus: {difference}")));
            }
            _ => {}
        }
        Ok(())
    }

    fn note_differences(&mut self) -> Result<()> {
        for (kind, count) in std::mem::take(&mut self.different) {
            self.note(&self.bench.narthex.with_kind(kind), names::DIFFERENT, f64::from(count), Unit::Number)?;
        }
        Ok(())
    }

    fn note(&mut self, system: &System, metric: &str, value: f64, unit: Unit) -> Result<()> {
        self.report.note(self.number, system, Phase::History.id(), metric, value, unit)
    }

    fn plot(&self) -> Result<()> {
        let line = |system: &System| {
            let cost = |days| self.report.median(Phase::History.id(), &dashboard(days), system.kind);
            let points = PLOT_DAYS.into_iter().filter_map(|days| Some((days as f64, cost(days)?))).collect();
            Line { name: format!("{} {}", system.kind.name(), system.version), points }
        };
        let lines = self.bench.systems.iter().filter(|system| system.kind != Kind::NarthexInterval).map(line);
        let path = self.bench.work.join("range.svg");
        plot::write(&path, "CPU per query, ms", "days", Spacing::Logarithmic, &lines.collect::<Vec<_>>())
    }
}

/// The name of the dashboard's query over so many days.
fn dashboard(days: i64) -> String {
    if days == 30 { names::DASHBOARD.to_owned() } else { format!("{}, days: {days}", names::DASHBOARD) }
}

/// Fails unless one counter has all its samples, so that no system is fast because it lacks them.
fn check_count(loaded: &Loaded<'_>, samples: &Samples<'_>) -> Result<()> {
    let selector =
        format!(r#"{COUNTER}{{instance="{}",route="/",method="GET",code="200"}}"#, samples.fleet.instance(0));
    let span_ms = samples.time.end - samples.time.start;
    let query = format!("sum(count_over_time({selector}[{span_ms}ms])) == {}", samples.steps());
    let body = run_instant_query(&mut loaded.running.client(), &query, samples.time.end)?;
    ensure!(!parse(&body)?.is_empty(), "not true: {query}");
    Ok(())
}
