//! How long a query runs after its client has closed the connection.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::percent;
use rig::process::Process;

/// The longest of several times from closing the connection until the process is idle.
pub(crate) const METRIC: &str = "until a cancelled query has stopped";

/// Takes much longer than it may run here.
const QUERY: &str = "count by (__name__) (quantile_over_time(0.5, {job=~\".+\"}[30m]))";
const REPEATS: usize = 5;
/// The connection is closed after this much CPU.
const WORK: Duration = Duration::from_millis(300);
const TIME_MAX: Duration = Duration::from_secs(20);
/// A process is idle if it uses less than a tenth of a core for this long.
const QUIET: Duration = Duration::from_millis(20);
const PAUSE: Duration = Duration::from_millis(1);

/// Returns milliseconds.
pub(super) fn measure(address: &str, process: &Process, start_ms: i64, end_ms: i64) -> Result<f64> {
    let mut longest = Duration::ZERO;
    for _ in 0..REPEATS {
        let mut stream = TcpStream::connect(address).context("connect")?;
        let query = percent(QUERY);
        let start = start_ms as f64 / 1e3;
        let end = end_ms as f64 / 1e3;
        let path = format!("/api/v1/query_range?query={query}&start={start}&end={end}&step=1");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").context("send the query")?;
        let requested = Instant::now();
        let before = process.run_time()?;
        while process.run_time()?.saturating_sub(before) < WORK {
            ensure!(requested.elapsed() < TIME_MAX, "the query to be cancelled does not begin");
            std::thread::sleep(PAUSE);
        }
        drop(stream);
        longest = longest.max(until_idle(process)?);
    }
    Ok(longest.as_secs_f64() * 1e3)
}

fn until_idle(process: &Process) -> Result<Duration> {
    let began = Instant::now();
    let mut quiet_since = began;
    let mut before = process.run_time()?;
    loop {
        std::thread::sleep(PAUSE);
        let now = process.run_time()?;
        if now.saturating_sub(before) > quiet_since.elapsed() / 10 {
            (quiet_since, before) = (Instant::now(), now);
        } else if quiet_since.elapsed() >= QUIET {
            return Ok(quiet_since - began);
        }
        ensure!(began.elapsed() < TIME_MAX, "a cancelled query goes on");
    }
}
