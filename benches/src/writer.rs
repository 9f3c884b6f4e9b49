//! Sends the history of all targets by remote write, as fast as possible or at a steady rate.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use harness::Client;
use rig::{process, write};
use serde::{Deserialize, Serialize};

use crate::fleet::{Fleet, GENERATION_GRID_MS, SERIES_PER_TARGET};
use crate::wire::Batch;

/// How many requests a connection may be ahead of the slowest one. Prometheus rejects samples that are an hour older than its
/// newest one.
const LEAD_ROUNDS_MAX: u64 = 8;
/// The maximum time for retries of a request.
const RETRY_TIME_MAX: Duration = Duration::from_secs(120);
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(120);

/// The history and how it is sent.
#[derive(Clone, Debug)]
pub struct Plan {
    pub address: String,
    pub path: String,
    /// The time of the first sample of each series, a multiple of [`GENERATION_GRID_MS`].
    pub start_ms: i64,
    pub step_ms: i64,
    pub steps: u64,
    /// Samples per series in each request; divides `steps`.
    pub samples_per_request: usize,
    /// The number of connections. Each sends the samples of its own targets.
    pub connections: usize,
    pub series_per_request: usize,
    /// Samples per second over all connections. `None`: as fast as possible.
    pub rate: Option<f64>,
}

/// Acknowledged requests and their times.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Sent {
    pub samples: u64,
    pub requests: u64,
    /// Bytes of the compressed bodies.
    pub bytes: u64,
    /// Bytes of the bodies before compression.
    pub bytes_raw: u64,
    /// The number of retries.
    pub repeats: u64,
    pub seconds: f64,
    /// CPU of the generator itself.
    pub cpu_seconds: f64,
    /// Median, 99th percentile and maximum of the latency in milliseconds. At a steady rate, it is measured from the time at
    /// which a request was due, even if it was sent later.
    pub latency_ms: [f64; 3],
    /// The maximum delay between the time a request was due and its start, in milliseconds.
    pub late_ms: f64,
}

impl Plan {
    pub fn end_ms(&self) -> i64 {
        self.start_ms + (self.steps as i64 - 1) * self.step_ms
    }

    fn validate(&self) -> Result<()> {
        let round_ms = self.samples_per_request as i64 * self.step_ms;
        if self.start_ms % GENERATION_GRID_MS != 0 || GENERATION_GRID_MS % round_ms != 0 {
            bail!("the start, and the time that a request spans, must fit a grid of {GENERATION_GRID_MS} ms");
        }
        if self.steps == 0 || !self.steps.is_multiple_of(self.samples_per_request as u64) {
            bail!("{} samples per series do not fill requests of {}", self.steps, self.samples_per_request);
        }
        if self.connections == 0 || self.series_per_request == 0 {
            bail!("connections and series per request must be positive");
        }
        if self.rate.is_some_and(|rate| !(rate > 0.0 && rate.is_finite())) {
            bail!("the rate must be positive");
        }
        Ok(())
    }
}

/// Sends the whole history. Fails if a request is rejected permanently.
pub fn send(fleet: &Fleet, plan: &Plan) -> Result<Sent> {
    plan.validate()?;
    let pace = Pace::new(plan.connections);
    let started = Instant::now();
    let results = std::thread::scope(|scope| {
        let connections: Vec<_> = (0..plan.connections)
            .map(|connection| {
                let pace = &pace;
                scope.spawn(move || {
                    // Each thread encodes its own requests, because this takes a while.
                    let result = send_share(fleet, plan, connection, pace);
                    pace.leave(connection, result.is_err());
                    result
                })
            })
            .collect();
        connections.into_iter().map(|thread| thread.join().expect("a sender does not panic")).collect::<Vec<_>>()
    });
    let mut sent = Sent::default();
    let mut latencies_ms = Vec::new();
    for result in results {
        let (share, mut times_ms) = result?;
        latencies_ms.append(&mut times_ms);
        sent.late_ms = sent.late_ms.max(share.late_ms);
        sent.samples += share.samples;
        sent.requests += share.requests;
        sent.bytes += share.bytes;
        sent.bytes_raw += share.bytes_raw;
        sent.repeats += share.repeats;
    }
    sent.seconds = started.elapsed().as_secs_f64();
    sent.cpu_seconds = process::cpu_seconds(std::process::id())?;
    latencies_ms.sort_by(f64::total_cmp);
    sent.latency_ms = [0.5, 0.99, 1.0].map(|share| quantile(&latencies_ms, share));
    Ok(sent)
}

/// The smallest value that is not less than this share of the values.
pub(crate) fn quantile(sorted: &[f64], share: f64) -> f64 {
    let rank = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied().unwrap_or(f64::NAN)
}

/// The times at which requests of a connection are due.
struct Schedule {
    began: Instant,
    /// Seconds per sample of this connection. `None`: as fast as possible.
    sample_s: Option<f64>,
}

impl Schedule {
    /// The starts of the connections are spread evenly.
    fn begin(plan: &Plan, connection: usize) -> Schedule {
        let sample_s = plan.rate.map(|rate| plan.connections as f64 / rate);
        let request = plan.series_per_request * plan.samples_per_request;
        let turn_s = sample_s.unwrap_or(0.0) * request as f64 * connection as f64 / plan.connections as f64;
        Schedule { began: Instant::now() + Duration::from_secs_f64(turn_s), sample_s }
    }

    /// Waits until the next request is due, which depends on the samples sent before. Returns this time and the delay in
    /// milliseconds.
    fn wait(&self, samples: u64) -> (Instant, f64) {
        let Some(sample_s) = self.sample_s else { return (Instant::now(), 0.0) };
        let due = self.began + Duration::from_secs_f64(sample_s * samples as f64);
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        (due, due.elapsed().as_secs_f64() * 1e3)
    }
}

/// Sends the samples of one connection. Returns the latencies in milliseconds, too.
fn send_share(fleet: &Fleet, plan: &Plan, connection: usize, pace: &Pace) -> Result<(Sent, Vec<f64>)> {
    let bound = |connection: usize| connection * fleet.targets() / plan.connections;
    let members: Vec<(usize, usize)> = (bound(connection)..bound(connection + 1))
        .flat_map(|target| (0..SERIES_PER_TARGET).map(move |template| (target, template)))
        .collect();
    let mut batches: Vec<Batch> = members
        .chunks(plan.series_per_request)
        .map(|members| Batch::new(fleet, members, plan.samples_per_request, plan.start_ms))
        .collect();
    let mut client = Client::new(&plan.address, RESPONSE_TIME_MAX);
    let mut encoder = snap::raw::Encoder::new();
    let mut body = Vec::new();
    let mut sent = Sent::default();
    let round_ms = plan.samples_per_request as i64 * plan.step_ms;
    let schedule = Schedule::begin(plan, connection);
    let mut latencies_ms = Vec::new();
    for round in 0..plan.steps / plan.samples_per_request as u64 {
        if !pace.enter(connection, round) {
            break;
        }
        for batch in &mut batches {
            batch.fill(fleet, plan.start_ms + round as i64 * round_ms, plan.step_ms);
            batch.request().compress(&mut encoder, &mut body)?;
            let (due, late_ms) = schedule.wait(sent.samples);
            sent.repeats += post(&mut client, &plan.path, &body)?;
            latencies_ms.push(due.elapsed().as_secs_f64() * 1e3);
            sent.late_ms = sent.late_ms.max(late_ms);
            sent.samples += batch.samples() as u64;
            sent.requests += 1;
            sent.bytes += body.len() as u64;
            sent.bytes_raw += batch.request().message().len() as u64;
        }
    }
    Ok((sent, latencies_ms))
}

/// Sends a request until it is acknowledged and returns the number of retries. As in the protocol, 5xx and 429 are retried.
pub(crate) fn post(client: &mut Client, path: &str, body: &[u8]) -> Result<u64> {
    let headers = [&write::HEADERS[..], &[("User-Agent", "narthex-loadgen")]].concat();
    let began = Instant::now();
    let mut pause = Duration::from_millis(20);
    let mut repeats = 0;
    loop {
        let response = client.request("POST", path, &headers, body).context("remote write")?;
        match response.status {
            200..=299 => return Ok(repeats),
            429 | 500..=599 if began.elapsed() < RETRY_TIME_MAX => {
                repeats += 1;
                std::thread::sleep(pause);
                pause = (pause * 2).min(Duration::from_secs(2));
            }
            status => bail!("remote write: status {status}: {}", response.excerpt()),
        }
    }
}

/// Limits the distance between the connections.
struct Pace {
    // The current round of each connection. `changed` is notified when one changes. No other lock is taken.
    rounds: Mutex<Vec<u64>>,
    changed: Condvar,
}

/// Instead of a round: the connection has sent everything.
const DONE: u64 = u64::MAX;
/// Instead of a round: the connection has failed, so the others stop.
const FAILED: u64 = u64::MAX - 1;

impl Pace {
    fn new(connections: usize) -> Pace {
        Pace { rounds: Mutex::new(vec![0; connections]), changed: Condvar::new() }
    }

    /// Waits until `round` may start. Returns false if another connection has failed.
    fn enter(&self, connection: usize, round: u64) -> bool {
        let mut rounds = self.rounds.lock().unwrap_or_else(PoisonError::into_inner);
        rounds[connection] = round;
        self.changed.notify_all();
        let too_early = |rounds: &mut Vec<u64>| {
            !rounds.contains(&FAILED) && rounds.iter().any(|slowest| slowest.saturating_add(LEAD_ROUNDS_MAX) < round)
        };
        let rounds = self.changed.wait_while(rounds, too_early).unwrap_or_else(PoisonError::into_inner);
        !rounds.contains(&FAILED)
    }

    fn leave(&self, connection: usize, failed: bool) {
        let mut rounds = self.rounds.lock().unwrap_or_else(PoisonError::into_inner);
        rounds[connection] = if failed { FAILED } else { DONE };
        self.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_quantiles(sorted: &[f64], expected: [f64; 3]) {
        assert_eq!([0.5, 0.99, 1.0].map(|share| quantile(sorted, share)), expected);
    }

    #[test]
    fn quantiles_are_existing_values() {
        check_quantiles(&[7.0], [7.0, 7.0, 7.0]);
        check_quantiles(&[1.0, 2.0], [1.0, 2.0, 2.0]);
        let hundred: Vec<f64> = (1..=100).map(f64::from).collect();
        check_quantiles(&hundred, [50.0, 99.0, 100.0]);
        assert!(quantile(&[], 0.5).is_nan());
    }

    #[test]
    fn requests_are_due_at_the_rate() {
        let schedule = Schedule { began: Instant::now(), sample_s: Some(0.001) };
        let (due, _) = schedule.wait(20);
        assert_eq!(due - schedule.began, Duration::from_millis(20));
        assert!(schedule.began.elapsed() >= Duration::from_millis(20));
        // The request was due at least nineteen milliseconds ago.
        assert!(schedule.wait(1).1 >= 19.0);
        let (due, late_ms) = Schedule { sample_s: None, ..schedule }.wait(1_000_000);
        assert!(late_ms == 0.0 && due <= Instant::now());
    }
}
