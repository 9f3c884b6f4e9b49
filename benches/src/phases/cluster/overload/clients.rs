//! Clients that offer a fixed rate of requests, however slowly the system responds.
//!
//! Each open request has a thread. A query never waits for an earlier one. A write needs an idle shard, and the number
//! of shards grows with the load, as in Prometheus.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::Client;

use super::series::{self, Shard};
use crate::report::median;
use crate::response::parse;

/// Enough to keep all cores busy, and too few to reach a queue.
const QUERIES_AT_CAPACITY: usize = 9;
const SHARDS_AT_CAPACITY: usize = 30;
const SHARDS_MAX: usize = 10 * SHARDS_AT_CAPACITY;
/// A shard pauses after a failure.
const BACKOFF: Duration = Duration::from_millis(500);
const TICK: Duration = Duration::from_millis(1);
const STACK_BYTES: usize = 128 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Workload {
    Queries,
    Writes,
}

impl Workload {
    pub(super) const ALL: [Workload; 2] = [Workload::Queries, Workload::Writes];

    pub(super) fn name(self) -> &'static str {
        match self {
            Workload::Queries => "queries",
            Workload::Writes => "writes",
        }
    }
}

/// The requests that ended within some time.
#[derive(Default)]
pub(super) struct Responses {
    duration: Duration,
    /// Requests that became due. A write without an idle shard stays in the backlog of its sender, and is never sent.
    pub(super) offered: f64,
    /// Of complete responses within the timeout.
    latencies_s: Vec<f64>,
    pub(super) failed: usize,
    last_error: Option<anyhow::Error>,
}

impl Responses {
    pub(super) fn rate(&self) -> f64 {
        self.latencies_s.len() as f64 / self.duration.as_secs_f64()
    }

    pub(super) fn median_latency_s(&self) -> f64 {
        median(&self.latencies_s)
    }
}

/// Clones share their connections and results.
#[derive(Clone)]
pub(super) struct Clients {
    workload: Workload,
    addresses: Arc<[String]>,
    timeout: Duration,
    history_end_ms: i64,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    started: usize,
    /// For each address.
    idle_connections: Vec<Vec<Client>>,
    /// Used in turn, so that each load writes the same series.
    idle_shards: VecDeque<Shard>,
    responses: Responses,
}

impl Clients {
    pub(super) fn new(workload: Workload, addresses: Vec<String>, timeout: Duration, history_end_ms: i64) -> Clients {
        let idle_connections = addresses.iter().map(|_| Vec::new()).collect();
        let state = Arc::new(Mutex::new(State { idle_connections, ..State::default() }));
        Clients { workload, addresses: addresses.into(), timeout, history_end_ms, state }
    }

    /// Creates the series of all shards on each node, so that no measurement pays for that.
    pub(super) fn create_shards(&self) -> Result<()> {
        for number in 0..SHARDS_MAX {
            let mut shard = Shard::new(number);
            for address in self.addresses.iter() {
                series::send(&mut Client::new(address, self.timeout), &shard.next_body()?)?;
            }
            self.state().idle_shards.push_back(shard);
        }
        Ok(())
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The requests per second that a few clients get if each waits for its response.
    pub(super) fn capacity(&self, duration: Duration) -> Result<f64> {
        let clients = match self.workload {
            Workload::Queries => QUERIES_AT_CAPACITY,
            Workload::Writes => SHARDS_AT_CAPACITY,
        };
        let began = self.begin();
        std::thread::scope(|scope| {
            for _ in 0..clients {
                scope.spawn(|| {
                    while began.elapsed() < duration {
                        if let Some(request) = self.prepare(SHARDS_MAX) {
                            request();
                        }
                    }
                });
            }
        });
        let responses = self.end(began);
        ensure!(responses.rate() > 0.0, "no request succeeds: {:?}", responses.last_error);
        Ok(responses.rate())
    }

    /// Starts `load` times `capacity` requests per second. Open requests go on afterwards, and count for the next call.
    pub(super) fn offer(&self, capacity: f64, load: f64, duration: Duration) -> Result<Responses> {
        let shards = (load.max(1.0) * SHARDS_AT_CAPACITY as f64) as usize;
        let began = self.begin();
        let mut offered = 0.0;
        while began.elapsed() < duration {
            if offered > load * capacity * began.elapsed().as_secs_f64() {
                std::thread::sleep(TICK);
                continue;
            }
            offered += 1.0;
            if let Some(request) = self.prepare(shards) {
                std::thread::Builder::new().stack_size(STACK_BYTES).spawn(request).context("start a client")?;
            }
        }
        Ok(Responses { offered, ..self.end(began) })
    }

    fn begin(&self) -> Instant {
        self.state().responses = Responses::default();
        Instant::now()
    }

    fn end(&self, began: Instant) -> Responses {
        Responses { duration: began.elapsed(), ..std::mem::take(&mut self.state().responses) }
    }

    /// The next request. `None` for a write while `shards` shards are busy.
    fn prepare(&self, shards: usize) -> Option<impl FnOnce() + use<>> {
        let mut state = self.state();
        let shard = match self.workload {
            Workload::Queries => None,
            Workload::Writes if SHARDS_MAX - state.idle_shards.len() >= shards => return None,
            Workload::Writes => Some(state.idle_shards.pop_front()?),
        };
        state.started += 1;
        let number = state.started;
        let clients = self.clone();
        Some(move || clients.request(number, shard))
    }

    fn request(&self, number: usize, mut shard: Option<Shard>) {
        let node = number % self.addresses.len();
        let idle = self.state().idle_connections[node].pop();
        let mut client = idle.unwrap_or_else(|| Client::new(&self.addresses[node], self.timeout));
        let body = shard.as_mut().map(Shard::next_body);
        let began = Instant::now();
        let result = match body {
            Some(body) => body.and_then(|body| series::send(&mut client, &body)),
            None => query(&mut client, &series::panel_path(self.history_end_ms, number)),
        };
        let latency = began.elapsed();
        let is_served = result.is_ok() && latency <= self.timeout;
        let mut state = self.state();
        state.idle_connections[node].push(client);
        if is_served {
            state.responses.latencies_s.push(latency.as_secs_f64());
        } else {
            state.responses.failed += 1;
            state.responses.last_error = result.err();
        }
        drop(state);
        if let Some(shard) = shard {
            if !is_served {
                std::thread::sleep(BACKOFF);
            }
            self.state().idle_shards.push_back(shard);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }
}

/// Fails for an empty or partial result.
fn query(client: &mut Client, path: &str) -> Result<()> {
    let response = client.get(path)?.success("panel")?;
    let has_warnings = String::from_utf8_lossy(&response.body).contains("\"warnings\"");
    ensure!(!has_warnings && !parse(&response.body)?.is_empty(), "incomplete result: {}", response.excerpt());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn queries_do_not_wait_for_a_server_that_never_responds() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap().to_string();
        let clients = Clients::new(Workload::Queries, vec![address], Duration::from_secs(600), 0);
        while clients.state().started <= SHARDS_MAX {
            let responses = clients.offer(100.0, 10.0, Duration::from_millis(100)).unwrap();
            assert_eq!((responses.latencies_s.len(), responses.failed), (0, 0));
        }
    }
}
