//! A proxy for tests of the ledger. It changes one sample of a write request, or removes the warnings from responses.
//! The ledger must detect each of these faults.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use harness::{Client, Random};
use rig::write::{self, Series};

use crate::serve::{Reply, Request, Server};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The number of idle connections to the system that are kept.
const IDLE_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    /// Leaves out a sample.
    Drop,
    /// Writes a sample again with another timestamp.
    Duplicate,
    /// Changes the value of a sample.
    Alter,
    /// Changes the timestamp of a sample.
    Move,
    /// Adds a sample to an existing series.
    Invent,
    /// Adds a series.
    InventSeries,
    StripWarnings,
}

impl Fault {
    /// Faults that change a write request.
    pub const OF_WRITES: [Fault; 6] =
        [Fault::Drop, Fault::Duplicate, Fault::Alter, Fault::Move, Fault::Invent, Fault::InventSeries];
}

struct State {
    upstream: String,
    fault: Fault,
    /// The number of the write request that is changed, from 0.
    at_request: u64,
    random: Mutex<Random>,
    writes: AtomicU64,
    applied: AtomicU64,
    idle: Mutex<Vec<Client>>,
}

pub struct FaultProxy {
    state: Arc<State>,
    server: Server,
}

impl FaultProxy {
    /// Forwards requests to `upstream` (host:port). The seed chooses which sample of write request `at_request` is changed.
    pub fn start(upstream: &str, fault: Fault, at_request: u64, seed: u64) -> Result<FaultProxy> {
        let state = Arc::new(State {
            upstream: upstream.to_string(),
            fault,
            at_request,
            random: Mutex::new(Random::new(seed)),
            writes: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            idle: Mutex::default(),
        });
        let shared = state.clone();
        let server = Server::start(Arc::new(move |request: &Request| shared.forward(request).ok()))?;
        Ok(FaultProxy { state, server })
    }

    /// host:port.
    pub fn address(&self) -> String {
        self.server.address()
    }

    /// How often the fault was applied.
    pub fn applied(&self) -> u64 {
        self.state.applied.load(Ordering::SeqCst)
    }
}

impl State {
    /// Forwards a request. An error closes the connection, as a crash of the system would.
    fn forward(&self, request: &Request) -> Result<Reply> {
        let changed;
        let mut body = &request.body;
        if request.path == "/api/v1/write"
            && self.writes.fetch_add(1, Ordering::SeqCst) == self.at_request
            && Fault::OF_WRITES.contains(&self.fault)
        {
            changed = self.change(body)?;
            body = &changed;
            self.applied.fetch_add(1, Ordering::SeqCst);
        }
        let mut client = self.idle().pop().unwrap_or_else(|| Client::new(&self.upstream, TIMEOUT));
        let own = ["host", "content-length", "connection"];
        let headers: Vec<(&str, &str)> =
            request.headers.iter().map(|(n, v)| (n.as_str(), v.as_str())).filter(|(n, _)| !own.contains(n)).collect();
        let response = client.request(&request.method, &request.path, &headers, body)?;
        let mut idle = self.idle();
        if idle.len() < IDLE_MAX {
            idle.push(client);
        }
        drop(idle);
        let mut reply = Reply { status: response.status, headers: Vec::new(), body: response.body };
        if self.fault == Fault::StripWarnings && request.path == "/api/v1/query" {
            self.strip_warnings(&mut reply)?;
        }
        Ok(reply)
    }

    fn idle(&self) -> std::sync::MutexGuard<'_, Vec<Client>> {
        self.idle.lock().expect("nothing panics while it holds the list")
    }

    fn change(&self, body: &[u8]) -> Result<Vec<u8>> {
        let mut all = write::decode(body)?;
        let mut random = self.random.lock().expect("nothing panics while it holds the generator");
        let series = random.below(all.len() as u64) as usize;
        let chosen = all.get_mut(series).context("a request without series")?;
        let at = random.below(chosen.samples.len() as u64) as usize;
        let sample = chosen.samples[at];
        // Less than a step later, where no other sample can be.
        let other_ms = sample.0 + 1 + random.below(8) as i64;
        match self.fault {
            Fault::None | Fault::StripWarnings => {}
            Fault::Drop => drop(chosen.samples.remove(at)),
            Fault::Duplicate => chosen.samples.insert(at + 1, (other_ms, sample.1)),
            Fault::Alter => chosen.samples[at].1 += 1.0 + random.below(1000) as f64,
            Fault::Move => chosen.samples[at].0 = other_ms,
            Fault::Invent => chosen.samples.insert(at + 1, (other_ms, random.unit())),
            Fault::InventSeries => {
                let mut labels = chosen.labels.clone();
                let label = labels
                    .iter_mut()
                    .find(|(name, _)| name == "series")
                    .context("a series without the ledger's labels")?;
                label.1 = format!("x{}", random.below(1000));
                all.push(Series { labels, samples: vec![sample], histograms: Vec::new() });
            }
        }
        Ok(write::body(&all))
    }

    fn strip_warnings(&self, reply: &mut Reply) -> Result<()> {
        let mut response: serde_json::Value = serde_json::from_slice(&reply.body).context("an answer")?;
        if let Some(response) = response.as_object_mut()
            && response.remove("warnings").is_some()
        {
            self.applied.fetch_add(1, Ordering::SeqCst);
        }
        reply.body = response.to_string().into_bytes();
        Ok(())
    }
}
