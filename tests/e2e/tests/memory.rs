//! A sum over many series takes little memory, and decodes each sample once.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::api::seconds;
use e2e::narthex::{Server, Setup};
use e2e::watchdog::Watchdog;
use e2e::write::{self, Series};
use harness::{now_ms, variable};

const STEP_MS: i64 = 15_000;
/// Samples in a window of five minutes.
const WINDOW_SAMPLES: i64 = 20;
const JOBS: usize = 10;
/// Allows for arenas of threads, buffers of the connection and the current series. With a million series, it is 33 bytes for each.
const GROWTH_MAX: u64 = 32 << 20;
const SENDERS: usize = 2;
const SERIES_PER_REQUEST: usize = 500;

#[derive(Clone, Copy)]
struct Size {
    series: usize,
    steps: i64,
}

impl Size {
    /// A debug build on two busy cores loads the smaller one in half a minute.
    fn from_environment() -> Size {
        match variable("NARTHEX_FULL") {
            Some(_) => Size { series: 1_000_000, steps: 60 },
            None => Size { series: 50_000, steps: 480 },
        }
    }
}

#[test]
fn a_sum_over_many_series_takes_little_memory_and_decodes_each_sample_once() -> Result<()> {
    let size = Size::from_environment();
    let Size { series, steps } = size;
    let folder = tempfile::tempdir()?;
    let setup =
        Setup::narthex(folder.path())?.with_flag("--wal.sync=interval").with_flag("--query.max-samples=1000000000");
    let base_ms = now_ms() - (steps + WINDOW_SAMPLES) * STEP_MS - 60_000;
    let mut server = setup.start()?;
    let watchdog = Watchdog::probing(&server);
    let began = Instant::now();
    load(&setup, base_ms, size)?;
    let loaded = began.elapsed();

    // The first query opens files and allocates caches.
    server.query("count(x)", base_ms)?;
    let before = settled(&server)?;
    let began = Instant::now();
    let (data, peak) = with_peak(&mut server, base_ms, steps)?;
    let requested = began.elapsed();
    let growth = peak.saturating_sub(before);
    eprintln!(
        "memory: {series} series, {steps} steps: loaded in {loaded:?}, answered in {requested:?}, {growth} bytes more anonymous \
         memory (bound {GROWTH_MAX})"
    );

    let jobs = data["result"].as_array().context("no result")?;
    ensure!(jobs.len() == JOBS, "{} jobs", jobs.len());
    for job in jobs {
        let values = job["values"].as_array().context("no values")?;
        ensure!(values.len() == steps as usize, "{} steps", values.len());
        for pair in values {
            let value: f64 = pair[1].as_str().context("no value")?.parse()?;
            let expected = (series / JOBS) as f64 / 15.0;
            ensure!((value / expected - 1.0).abs() < 1e-9, "{value}, not {expected}");
        }
    }
    ensure!(growth < GROWTH_MAX, "{growth} bytes more anonymous memory, {GROWTH_MAX} are allowed");
    let stats = &data["stats"]["samples"];
    let read = stats["samplesRead"].as_u64().with_context(|| format!("no samplesRead: {}", data["stats"]))?;
    // The sample on the left edge of the first window is not needed, but may be decoded with its chunk.
    let stored = series as u64 * (steps + WINDOW_SAMPLES) as u64;
    ensure!((stored - series as u64..=stored).contains(&read), "{read} samples decoded, {stored} are stored");
    let queryable = stats["totalQueryableSamples"].as_u64().context("no totalQueryableSamples")?;
    ensure!(queryable == series as u64 * (steps * WINDOW_SAMPLES) as u64, "{queryable} samples in all windows");
    watchdog.check()?;
    server.stop()
}

/// Sends all series over several connections.
fn load(setup: &Setup, base_ms: i64, size: Size) -> Result<()> {
    std::thread::scope(|scope| {
        let sender = |first: usize| {
            move || -> Result<()> {
                let mut client = setup.client();
                for from in (first * SERIES_PER_REQUEST..size.series).step_by(SENDERS * SERIES_PER_REQUEST) {
                    let until = (from + SERIES_PER_REQUEST).min(size.series);
                    send(&mut client, base_ms, from..until, size.steps)?;
                }
                Ok(())
            }
        };
        let senders: Vec<_> = (0..SENDERS).map(|first| scope.spawn(sender(first))).collect();
        senders.into_iter().try_for_each(|sender| sender.join().expect("a sender does not panic"))
    })
}

fn send(client: &mut harness::Client, base_ms: i64, series: std::ops::Range<usize>, steps: i64) -> Result<()> {
    let one = |n: usize| {
        let labels = [("n", n.to_string()), ("pod", format!("pod-{}", n % 1000)), ("job", format!("job-{}", n % JOBS))];
        let labels: Vec<(&str, &str)> = labels.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let mut series = Series::new("x", &labels);
        series.samples =
            (0..steps + WINDOW_SAMPLES).map(|k| (base_ms + k * STEP_MS, (n as i64 + k + 1_000_000) as f64)).collect();
        series
    };
    let all: Vec<Series> = series.map(one).collect();
    let body = write::compress(&write::encode(&all))?;
    let began = Instant::now();
    loop {
        match write::post(client, &body)? {
            204 => return Ok(()),
            // The server is overloaded. Repeat the request, as a remote write sender does.
            503 if began.elapsed() < Duration::from_secs(60) => std::thread::sleep(Duration::from_millis(50)),
            status => anyhow::bail!("remote write: status {status}"),
        }
    }
}

/// The anonymous memory when the server has returned free memory to the kernel. Otherwise, that would hide growth.
fn settled(server: &Server) -> Result<u64> {
    const SETTLED: Duration = Duration::from_secs(2);
    let began = Instant::now();
    let mut least = u64::MAX;
    let mut since = Instant::now();
    while since.elapsed() < SETTLED && began.elapsed() < 10 * SETTLED {
        let now = server.process.rss_anon()?;
        // Ignore smaller changes.
        if now + (256 << 10) < least {
            (least, since) = (now, Instant::now());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(least)
}

/// Runs the query, and returns `data` of the response and the peak of anonymous memory.
fn with_peak(server: &mut Server, base_ms: i64, steps: i64) -> Result<(serde_json::Value, u64)> {
    let start_ms = base_ms + WINDOW_SAMPLES * STEP_MS;
    let start = seconds(start_ms);
    let end = seconds(start_ms + (steps - 1) * STEP_MS);
    let fields =
        [("query", "sum by (job) (rate(x[5m]))"), ("start", &start), ("end", &end), ("step", "15"), ("stats", "all")];
    let done = AtomicBool::new(false);
    let peak = AtomicU64::new(0);
    let process = &server.process;
    let client = &mut server.client;
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| -> Result<()> {
            while !done.load(Ordering::SeqCst) {
                peak.fetch_max(process.rss_anon()?, Ordering::SeqCst);
                std::thread::sleep(Duration::from_millis(2));
            }
            Ok(())
        });
        let data = e2e::api::data(client, "/api/v1/query_range", &fields);
        done.store(true, Ordering::SeqCst);
        watcher.join().expect("the watcher does not panic")?;
        Ok((data?, peak.load(Ordering::SeqCst)))
    })
}
