//! The speed of PromQL: queries in three forms over two hours in the head or in blocks, after a warm-up and without a cache of
//! results.

mod cancel;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::Client;
use rig::process::Process;

use super::blocks::steady_blocks;
use super::running::Running;
use super::{Bench, History, Phase, SETTLE_TIME_MAX, STEP_MS};
use crate::fleet::{Fleet, SERIES_PER_TARGET};
use crate::native;
use crate::report::{Report, Unit, median};
use crate::response::{Reply, compare, parse, run_query};
use crate::shapes::{Form, MEMORY_METRIC, Reads, Shape, cpu_metric, memory_metric, metric, shapes};
use crate::system::{Kind, Purpose, System};
pub(crate) use cancel::METRIC as CANCELLED;

/// Queries are evaluated this long after samples, so that no sample is on the edge of a window: Prometheus 2 includes the left
/// edge, 3 does not.
const OFF_GRID_MS: i64 = 7_000;
/// Repeats of a query in a turn after the warm-up. The median counts.
const REPEATS: usize = 5;
/// Turns for a query of few series. It takes about a millisecond and may take 0.3 ms more than the faster peer. A single turn is
/// too noisy for that.
const TURNS_OF_FEW: usize = 20;
/// Minutes of floats before the same minutes of native histograms are sent. Prometheus rejects samples that are an hour older
/// than its newest one.
const TURN_MINUTES: u64 = 30;
/// Samples per series in a request. Writes are not measured here.
const SAMPLES_PER_REQUEST: u64 = 10;
/// The maximum time for writing two hours as blocks.
const BLOCKS_TIME_MAX: Duration = Duration::from_secs(1_800);
/// The time between two measurements of memory during a query.
const MEMORY_PAUSE: Duration = Duration::from_millis(1);

/// A system's results for all queries. `None` if it cannot evaluate the query.
type Responses = Vec<Option<Vec<u8>>>;

/// A running system with its measurements.
struct Subject<'a> {
    running: Running<'a>,
    /// Anonymous memory before the first query, and its maximum.
    first_bytes: u64,
    peak_bytes: u64,
    responses: Responses,
    /// The measurement of the current query. `None` if the system cannot evaluate it.
    current: Option<Measurement>,
}

/// Sends the history to each system, runs each query on one system after the other, and compares the results. The
/// systems take turns because the speed of the machine changes within minutes.
pub(super) fn measure(bench: &Bench, run: usize, phase: Phase, report: &mut Report) -> Result<()> {
    let minutes = bench.scale.minutes;
    let history = if phase == Phase::Promql { History::recent(minutes) } else { History::past_range(minutes) };
    let fleet = bench.fleet(bench.scale.targets);
    let mut subjects: Vec<Subject<'_>> = Vec::new();
    // Queries do not depend on how writes are synced, so Narthex is measured in one mode.
    for system in bench.systems.iter().filter(|system| system.kind != Kind::NarthexInterval) {
        eprintln!("{}: {}", phase.id(), system.title());
        let loaded = load(bench, system, &fleet, phase, history).map(|running| {
            subjects.push(Subject { running, first_bytes: 0, peak_bytes: 0, responses: Vec::new(), current: None });
        });
        note_failure(phase, system, loaded, report);
    }
    let mut with_each = |what: &mut dyn FnMut(&mut Subject<'_>, &mut Report) -> Result<()>| {
        subjects.retain_mut(|subject| {
            let done = what(subject, report);
            note_failure(phase, subject.running.system, done, report)
        });
    };
    // Checking samples and writing blocks leaves background work.
    with_each(&mut |subject, _| {
        subject.running.process.settle(SETTLE_TIME_MAX)?;
        subject.first_bytes = subject.running.process.memory()?.rss_anon;
        subject.peak_bytes = subject.first_bytes;
        Ok(())
    });
    let bounds = (history.start_ms + OFF_GRID_MS, history.end_ms() + OFF_GRID_MS);
    for shape in shapes(&fleet) {
        for form in Form::ALL {
            let query = Query { text: &shape.query, bounds, form };
            with_each(&mut |subject, _| subject.begin(&metric(shape.name, form), &query));
            let more_turns = if shape.reads == Reads::Few { TURNS_OF_FEW - 1 } else { 0 };
            for _ in 0..more_turns {
                with_each(&mut |subject, _| subject.time(&query));
            }
            with_each(&mut |subject, report| subject.note(run, phase, &shape, form, report));
        }
    }
    with_each(&mut |subject, report| subject.finish(run, phase, bounds, report));
    let responses: Vec<(&System, Responses)> =
        subjects.into_iter().map(|subject| (subject.running.system, subject.responses)).collect();
    compare_responses(run, phase, &fleet, &responses, report)
}

/// Returns whether the system succeeded. The others continue after a failure.
fn note_failure(phase: Phase, system: &System, done: Result<()>, report: &mut Report) -> bool {
    let Err(error) = done else { return true };
    let failure = format!("{} of {}: {error:#}", phase.id(), system.kind.id());
    eprintln!("{failure}");
    report.failures.push(failure);
    false
}

/// Starts a system and loads the history, in blocks if the phase needs that.
fn load<'a>(
    bench: &Bench,
    system: &'a System,
    fleet: &'a Fleet,
    phase: Phase,
    history: History,
) -> Result<Running<'a>> {
    let in_blocks = phase == Phase::PromqlBlocks;
    let purpose = Purpose { window: in_blocks.then_some("4y"), native_histograms: true, ..Purpose::default() };
    let mut running = Running::start(bench, system, fleet, &purpose)?;
    let mut rest = history;
    while rest.steps > 0 {
        let (turn, after) = rest.split(TURN_MINUTES.min(rest.steps * STEP_MS as u64 / 60_000));
        bench.send(&running.address, fleet.targets(), turn, SAMPLES_PER_REQUEST as usize)?;
        // VictoriaMetrics 1.79 does not support native histograms.
        if system.kind != Kind::VictoriaMetrics {
            let span = native::Span {
                start_ms: turn.start_ms,
                step_ms: STEP_MS,
                steps: turn.steps,
                per_request: SAMPLES_PER_REQUEST,
            };
            native::send(fleet, &mut running.client(), span)?;
        }
        rest = after;
    }
    if in_blocks {
        put_into_blocks(bench, &mut running, fleet, history)?;
    }
    running.finish_writing(bench)?;
    let verdict = bench.verify(&running.address, fleet.targets(), history, 1)?;
    verdict.ensure_equal()?;
    Ok(running)
}

/// Makes a system write the whole history as blocks (VictoriaMetrics: merged parts). Prometheus does so when its head spans three
/// hours, so a later quarter of an hour of one target is sent.
fn put_into_blocks(bench: &Bench, running: &mut Running<'_>, fleet: &Fleet, history: History) -> Result<()> {
    let later = History { start_ms: history.start_ms + 3 * 3_600_000 + 300_000, steps: 60 };
    bench.send(&running.address, 1, later, SAMPLES_PER_REQUEST as usize)?;
    if running.system.kind == Kind::VictoriaMetrics {
        running.client().get("/internal/force_merge")?.success("merge")?;
        return running.process.settle(BLOCKS_TIME_MAX);
    }
    if running.system.kind.is_narthex() {
        running.finish_writing(bench)?;
        let query = format!("node_load1{{instance=\"{}\"}}", fleet.instance(0));
        running.kill_and_restart(&Purpose { window: Some("1h"), ..Purpose::default() }, &query, history.end_ms())?;
    }
    let samples = history.steps * (fleet.targets() * SERIES_PER_TARGET) as u64;
    let (in_blocks, _) = steady_blocks(&running.folder.join("storage"), samples, BLOCKS_TIME_MAX)?;
    eprintln!("{in_blocks} samples in blocks");
    Ok(())
}

impl Subject<'_> {
    /// Runs a query for the first time.
    fn begin(&mut self, name: &str, query: &Query<'_>) -> Result<()> {
        let first = Measurement::begin(self.running.client(), &self.running.process, query)?;
        let (measurement, response) = match first {
            Ok((measurement, response)) => (Some(measurement), Some(response)),
            Err(rejection) => {
                eprintln!("{} cannot answer {name}: {rejection}", self.running.system.kind.id());
                (None, None)
            }
        };
        self.current = measurement;
        self.responses.push(response);
        Ok(())
    }

    /// Runs the current query again.
    fn time(&mut self, query: &Query<'_>) -> Result<()> {
        self.current.as_mut().map_or(Ok(()), |current| current.time(&self.running.process, query))
    }

    /// Notes the measurements of the current query.
    fn note(&mut self, run: usize, phase: Phase, shape: &Shape, form: Form, report: &mut Report) -> Result<()> {
        let Some(measured) = self.current.take() else { return Ok(()) };
        let system = self.running.system;
        let name = shape.name;
        let cpu_ms = measured.cpu_seconds * 1e3 / measured.times_ms.len() as f64;
        let above_bytes = measured.peak_bytes.saturating_sub(measured.before_bytes);
        let mut note = |metric: String, value, unit| report.note(run, system, phase.id(), &metric, value, unit);
        note(metric(name, form), median(&measured.times_ms), Unit::Millis)?;
        note(cpu_metric(name, form), cpu_ms, Unit::Millis)?;
        note(memory_metric(name, form), above_bytes as f64, Unit::Bytes)?;
        self.peak_bytes = self.peak_bytes.max(measured.peak_bytes);
        Ok(())
    }

    /// Notes the figures for all queries together.
    fn finish(&self, run: usize, phase: Phase, bounds: (i64, i64), report: &mut Report) -> Result<()> {
        let running = &self.running;
        let system = self.running.system;
        let above_bytes = self.peak_bytes - self.first_bytes;
        report.note(run, system, phase.id(), MEMORY_METRIC, above_bytes as f64, Unit::Bytes)?;
        if system.kind.is_narthex() {
            let stopped_ms = cancel::measure(&running.address, &running.process, bounds.0, bounds.1)?;
            report.note(run, system, phase.id(), cancel::METRIC, stopped_ms, Unit::Millis)?;
        }
        Ok(())
    }
}

struct Query<'a> {
    text: &'a str,
    bounds: (i64, i64),
    form: Form,
}

/// The measurements of a query on one system.
struct Measurement {
    /// A new connection for each query: servers close connections that are idle while the other systems run theirs.
    client: Client,
    times_ms: Vec<f64>,
    /// The CPU of the whole process, to 10 ms for each turn.
    cpu_seconds: f64,
    before_bytes: u64,
    peak_bytes: u64,
}

impl Measurement {
    /// Measures memory in the first run, so that this does not affect the times of the other runs. Also returns the
    /// result, or why there is none.
    fn begin(
        mut client: Client,
        process: &Process,
        query: &Query<'_>,
    ) -> Result<Result<(Measurement, Vec<u8>), String>> {
        let before_bytes = process.memory()?.rss_anon;
        let (peak_bytes, reply) = run_watched_query(&mut client, process, query)?;
        let response = match reply {
            Reply::Rejection(reason) => return Ok(Err(reason)),
            // All queries have results. If the result is empty, the system does not support the function or the type of
            // samples.
            Reply::Success(body) if parse(&body)?.is_empty() => return Ok(Err("the answer is empty".to_string())),
            Reply::Success(body) => body,
        };
        let mut measurement = Measurement { client, times_ms: Vec::new(), cpu_seconds: 0.0, before_bytes, peak_bytes };
        measurement.time(process, query)?;
        Ok(Ok((measurement, response)))
    }

    /// Measures another turn.
    fn time(&mut self, process: &Process, query: &Query<'_>) -> Result<()> {
        let cpu_before = process.cpu_seconds()?;
        for _ in 0..REPEATS {
            let start = Instant::now();
            let reply = query.send(&mut self.client)?;
            self.times_ms.push(start.elapsed().as_secs_f64() * 1e3);
            ensure!(matches!(reply, Reply::Success(_)), "answered {} once, then refused: {reply:?}", query.text);
        }
        self.cpu_seconds += process.cpu_seconds()? - cpu_before;
        Ok(())
    }
}

impl Query<'_> {
    fn send(&self, client: &mut Client) -> Result<Reply> {
        run_query(client, self.text, self.bounds.0, self.bounds.1, self.form.step_ms())
    }
}

/// Runs a query and returns the maximum of anonymous memory, too.
fn run_watched_query(client: &mut Client, process: &Process, query: &Query<'_>) -> Result<(u64, Reply)> {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let mut peak_bytes = 0;
            // Measures once more after the query has ended.
            loop {
                let last = done.load(Ordering::Relaxed);
                peak_bytes = peak_bytes.max(process.memory()?.rss_anon);
                if last {
                    return Ok::<u64, anyhow::Error>(peak_bytes);
                }
                std::thread::sleep(MEMORY_PAUSE);
            }
        });
        let reply = query.send(client);
        done.store(true, Ordering::Relaxed);
        let peak_bytes = watcher.join().expect("a watcher does not panic").context("watch the memory")?;
        Ok((peak_bytes, reply?))
    })
}

/// Compares results with Prometheus'. Narthex's must be equal. VictoriaMetrics' differences are only counted, because
/// its language differs by design.
fn compare_responses(
    run: usize,
    phase: Phase,
    fleet: &Fleet,
    responses: &[(&System, Responses)],
    report: &mut Report,
) -> Result<()> {
    let Some((_, expected)) = responses.iter().find(|(system, _)| system.kind == Kind::Prometheus) else {
        return Ok(());
    };
    let names = |shape: &Shape| Form::ALL.map(|form| (metric(shape.name, form), shape.error()));
    let names: Vec<(String, f64)> = shapes(fleet).iter().flat_map(names).collect();
    for (system, given) in responses.iter().filter(|(system, _)| system.kind != Kind::Prometheus) {
        let mut differing = 0;
        let mut rejected = 0;
        for (((name, error), ours), theirs) in names.iter().zip(given).zip(expected) {
            let difference = match (ours, theirs) {
                (Some(ours), Some(theirs)) => compare(ours, theirs, *error)?,
                (None, _) => {
                    rejected += 1;
                    system.kind.is_narthex().then(|| "no answer".to_string())
                }
                (Some(_), None) => None,
            };
            let Some(difference) = difference else { continue };
            differing += 1;
            let text = format!("{} answers {name} unlike Prometheus: {difference}", system.kind.id());
            let text: String = text.chars().take(400).collect();
            eprintln!("{text}");
            if system.kind.is_narthex() {
                report.failures.push(format!("{}: {text}", phase.id()));
            }
        }
        let mut note =
            |metric, value: i32| report.note(run, system, phase.id(), metric, f64::from(value), Unit::Number);
        note("answers that differ from Prometheus'", differing)?;
        note("queries that it cannot answer", rejected)?;
    }
    Ok(())
}
