//! The clients of the cluster, each on a thread: writers, readers, and an operator who deletes series and sends requests
//! beyond limits. They belong to the default tenant; `named` and `pair` have the clients of the others.

pub(super) mod named;
pub(super) mod pair;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use harness::{Client, Random, Response, now_ms};
use rig::api::{self, seconds};
use rig::write::{self, Series};

use super::config::QUERY_SAMPLES_MAX;
use super::history::{
    DAY_MS, Deletion, Excess, HOUR_MS, History, KEPT_SERIES, Read, Recorder, SERIES, SampleId, Stream, Write,
};
use super::nodes::Nodes;
use super::refresh::{PANELS, refresh};
use super::{Run, tenants};

/// After this time a client tries another node.
const TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const READ_PAUSE: Duration = Duration::from_millis(500);
const REFRESH_PAUSE: Duration = Duration::from_secs(1);
/// Longer than any overlap with which a new sender of `remote_write` may start.
const LATE_BY_MS: i64 = 160_000;
/// A query of this length reads all samples of a run.
pub(super) const EVERYTHING_MS: i64 = 10 * DAY_MS;

/// The addresses that clients use.
#[derive(Clone, Debug)]
pub(super) struct Fronts {
    pub(super) writers: Vec<String>,
    /// Names and addresses.
    pub(super) queriers: Vec<(String, String)>,
}

pub(super) struct Workload {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    fronts: Fronts,
    recorder: Arc<Recorder>,
    /// Clients begin nothing new.
    is_finishing: AtomicBool,
    /// Clients also give up their retries.
    is_aborted: AtomicBool,
    /// The replica of the HA pair that sends nothing.
    stopped_replica: Mutex<Option<String>>,
}

impl Workload {
    pub(super) fn start(run: &Run, fronts: &Fronts, recorder: &Arc<Recorder>) -> Workload {
        let (is_finishing, is_aborted, stopped_replica) = Default::default();
        let shared = Arc::new(Shared {
            fronts: fronts.clone(),
            recorder: recorder.clone(),
            is_finishing,
            is_aborted,
            stopped_replica,
        });
        let mut seeds = Random::new(!run.seed);
        let mut spawn = |client: Box<dyn FnOnce(&Shared, Random) + Send>| {
            let shared = shared.clone();
            let random = Random::new(seeds.bits());
            std::thread::spawn(move || client(&shared, random))
        };
        let mut threads = vec![
            spawn(Box::new(|shared, random| shared.write_in_order(random, Stream::Live, 500, 0))),
            spawn(Box::new(|shared, random| shared.write_in_order(random, Stream::Doomed, 2000, 0))),
            spawn(Box::new(|shared, random| shared.write_in_order(random, Stream::Late, 2000, LATE_BY_MS))),
            spawn(Box::new(Shared::write_old_and_unordered)),
            spawn(Box::new(Shared::operate)),
        ];
        for tenant in tenants::WITH_LEDGER {
            threads.push(spawn(Box::new(move |shared, random| shared.write_as(random, tenant))));
        }
        threads.push(spawn(Box::new(Shared::read_as_tenants)));
        if run.has_homes {
            threads.push(spawn(Box::new(Shared::refresh_as_tenants)));
        }
        threads.push(spawn(Box::new(Shared::stop_owners)));
        for replica in pair::REPLICAS {
            threads.push(spawn(Box::new(move |shared, random| shared.write_as_replica(random, replica))));
        }
        for querier in fronts.queriers.clone() {
            let same = querier.clone();
            threads.push(spawn(Box::new(move |shared, random| shared.refresh_randomly(random, &same))));
            threads.push(spawn(Box::new(move |shared, random| shared.read_randomly(random, &querier))));
        }
        Workload { shared, threads }
    }

    /// Waits until the requests under way have succeeded.
    pub(super) fn finish(self, nodes: &mut Nodes<'_>) -> Result<()> {
        self.shared.is_finishing.store(true, Ordering::SeqCst);
        nodes.wait_for("the last writes and deletions", |_| Ok(self.threads.iter().all(JoinHandle::is_finished)))
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.shared.is_finishing.store(true, Ordering::SeqCst);
        self.shared.is_aborted.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            assert!(thread.join().is_ok() || std::thread::panicking(), "a client panicked");
        }
    }
}

/// Whether the old samples are stored, and the rules have samples to read at any time that they may evaluate.
pub(super) fn has_begun(history: &History) -> bool {
    let has = |stream| history.acknowledged(i64::MAX).any(|id| id.stream == stream);
    let has_old = |tenant: &History| tenant.writes.first().is_some_and(|write| write.acknowledged_ms.is_some());
    let tenants = history.tenants.values().filter(|tenant| has_old(tenant)).count();
    has(Stream::Old) && has(Stream::Live) && tenants == tenants::WITH_LEDGER.len()
}

impl Shared {
    /// Sleeps, and returns whether the client goes on.
    fn pause(&self, length: Duration) -> bool {
        let until_ms = now_ms() + length.as_millis() as i64;
        while now_ms() < until_ms && !self.is_finishing.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_millis(until_ms.abs_diff(now_ms()).min(250)));
        }
        !self.is_finishing.load(Ordering::SeqCst)
    }

    fn write_in_order(&self, mut random: Random, stream: Stream, step_ms: i64, late_by_ms: i64) {
        // No sample is at a whole second, where the windows of Prometheus 2 and 3 differ.
        let mut next_ms = (now_ms() - late_by_ms) / 1000 * 1000 - 30_000 + 250;
        while self.pause(Duration::from_millis(step_ms.unsigned_abs())) {
            let times_ms: Vec<i64> = (next_ms..now_ms() - late_by_ms).step_by(step_ms as usize).collect();
            next_ms += step_ms * times_ms.len() as i64;
            if !times_ms.is_empty() {
                self.write(&mut random, stream, times_ms);
            }
        }
    }

    fn write_old_and_unordered(&self, mut random: Random) {
        let began_ms = self.recorder.lock().began_ms;
        let dense_ms = (0..6 * HOUR_MS).step_by(60_000).map(|offset_ms| merged_ms(began_ms) + offset_ms);
        self.write(&mut random, Stream::Dense, dense_ms.collect());
        self.write(&mut random, Stream::Old, old_times(began_ms));
        while self.pause(Duration::from_secs(3)) {
            let at_ms = now_ms() - random.between(0, HOUR_MS / 2);
            self.write(&mut random, Stream::Unordered, vec![at_ms]);
        }
    }

    fn write(&self, random: &mut Random, stream: Stream, times_ms: Vec<i64>) {
        let write = Write { stream, times_ms, sent_ms: now_ms(), acknowledged_ms: None };
        let body = encode(stream.metric(), write.samples().map(|id| (id, id.value())));
        let index = {
            let writes = &mut self.recorder.lock().writes;
            writes.push(write);
            writes.len() - 1
        };
        while !self.is_aborted.load(Ordering::SeqCst) {
            let address = &self.fronts.writers[random.index(self.fronts.writers.len())];
            match post_samples(address, &body).map(|response| response.status) {
                Ok(200..300) => return self.recorder.lock().writes[index].acknowledged_ms = Some(now_ms()),
                Ok(status @ 400..500) if status != 429 => return,
                _ => std::thread::sleep(RETRY_PAUSE),
            }
        }
    }

    fn read_randomly(&self, mut random: Random, querier: &(String, String)) {
        while self.pause(READ_PAUSE) {
            let stream = if random.one_in(4) { Stream::Live } else { random.pick(&Stream::ALL) };
            let length_ms = match stream {
                Stream::Live | Stream::Scraped | Stream::Recorded if !random.one_in(4) => 20_000,
                Stream::Old => EVERYTHING_MS,
                _ => random.pick(&[HOUR_MS / 2, EVERYTHING_MS]),
            };
            // A query may fail during a fault.
            let read = read(querier, stream, length_ms, TIMEOUT);
            self.recorder.lock().reads.extend(read);
        }
    }

    fn refresh_randomly(&self, mut random: Random, querier: &(String, String)) {
        while self.pause(REFRESH_PAUSE) {
            let refreshed = refresh(querier, random.pick(&PANELS), TIMEOUT);
            self.recorder.lock().refreshes.extend(refreshed);
        }
    }

    fn operate(&self, mut random: Random) {
        while self.pause(Duration::from_millis(random.between(5000, 25_000).unsigned_abs())) {
            send_excesses(&self.fronts, &self.recorder);
            let began_ms = self.recorder.lock().began_ms;
            let (stream, mint, maxt) = if random.one_in(2) {
                let times_ms = old_times(began_ms);
                let mint = random.pick(&times_ms);
                (Stream::Old, mint, mint + random.between(0, 3 * HOUR_MS))
            } else {
                let mint = random.between(began_ms, now_ms());
                (Stream::Doomed, mint, (mint + 20_000).min(now_ms()))
            };
            // The first two series are never deleted, so that no block becomes empty, also after others have expired.
            let series = KEPT_SERIES + 1 + random.below(u64::from(SERIES - KEPT_SERIES) - 1) as u32;
            let deletion = Deletion { stream, series, mint, maxt, sent_ms: 0, acknowledged: None };
            self.delete(&mut random, deletion.clone());
            // Only one of its series, because a query that reads a deleted series gets no skeletons.
            if stream == Stream::Old {
                self.delete(&mut random, Deletion { stream: Stream::Dense, series: SERIES - 1, ..deletion });
            }
        }
    }

    fn delete(&self, random: &mut Random, mut deletion: Deletion) {
        let selector = format!("{}{{i=\"{}\"}}", deletion.stream.metric(), deletion.series);
        let index = {
            let mut history = self.recorder.lock();
            // Only samples that are stored: the promise does not cover those that arrive after the deletion.
            let stored = history.acknowledged(i64::MAX).filter(|id| deletion.covers(*id));
            let Some(maxt) = stored.map(|id| id.at_ms).max() else { return };
            (deletion.maxt, deletion.sent_ms) = (maxt, now_ms());
            history.deletions.push(deletion.clone());
            history.deletions.len() - 1
        };
        let form = [("match[]", &*selector), ("start", &seconds(deletion.mint)), ("end", &seconds(deletion.maxt))];
        while !self.is_aborted.load(Ordering::SeqCst) {
            let (name, address) = &self.fronts.queriers[random.index(self.fronts.queriers.len())];
            let mut client = Client::new(address, TIMEOUT).with_header("X-Scope-OrgID", "anonymous");
            let response = client.post_form("/api/v1/admin/tsdb/delete_series", &form);
            if response.is_ok_and(|response| response.status / 100 == 2) {
                return self.recorder.lock().deletions[index].acknowledged = Some((name.clone(), now_ms()));
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }
}

/// Samples in a range that expires, in three ranges that are merged, and in one that is only closed.
fn old_times(began_ms: i64) -> Vec<i64> {
    let merged_ms = merged_ms(began_ms);
    let expired_ms = (began_ms - 9 * DAY_MS) / HOUR_MS * HOUR_MS;
    let closed_ms = (began_ms - 6 * HOUR_MS) / HOUR_MS * HOUR_MS;
    let starts = [expired_ms, merged_ms, merged_ms + 2 * HOUR_MS, merged_ms + 4 * HOUR_MS, closed_ms];
    starts.into_iter().flat_map(|start_ms| (1..=5).map(move |n| start_ms + n * 610_250)).collect()
}

/// The start of the ranges that are merged.
fn merged_ms(began_ms: i64) -> i64 {
    (began_ms - 3 * DAY_MS) / (8 * HOUR_MS) * (8 * HOUR_MS)
}

/// A compressed request with samples that are sorted by series and time.
pub(super) fn encode(metric: &str, samples: impl Iterator<Item = (SampleId, f64)>) -> Vec<u8> {
    let mut series = Vec::from_iter((0..SERIES).map(|i| Series::new(metric, &[("i", &i.to_string())])));
    samples.for_each(|(id, value)| series[id.series as usize].samples.push((id.at_ms, value)));
    write::body(&series)
}

pub(super) fn post_samples(address: &str, body: &[u8]) -> Result<Response> {
    Client::new(address, TIMEOUT).request("POST", "/api/v1/write", &write::HEADERS, body)
}

/// Queries a server, given by name and address, for the latest raw samples of a stream.
pub(super) fn read(server: &(String, String), stream: Stream, length_ms: i64, timeout: Duration) -> Result<Read> {
    read_with(Client::new(&server.1, timeout), &server.0, stream, length_ms)
}

fn read_with(mut client: Client, querier: &str, stream: Stream, length_ms: i64) -> Result<Read> {
    let sent_ms = now_ms();
    let metric = stream.metric();
    let response = api::query(&mut client, &format!("{metric}[{length_ms}ms]"), sent_ms)?;
    let mut samples = Vec::new();
    for series in response.result.series() {
        for (at_ms, value) in &series.samples {
            let id = series.labels.get("i").and_then(|i| SampleId::from_labels(metric, i, *at_ms));
            samples.push((id.with_context(|| format!("unknown series {:?}", series.labels))?, *value));
        }
    }
    let querier = querier.to_owned();
    let after_ms = sent_ms - length_ms;
    let warnings = response.annotations;
    Ok(Read { querier, stream, after_ms, until_ms: sent_ms, sent_ms, answered_ms: now_ms(), samples, warnings })
}

/// Sends requests beyond limits, and records the responses.
pub(super) fn send_excesses(fronts: &Fronts, recorder: &Recorder) {
    let query = |expression: &str| {
        Client::new(&fronts.queriers[0].1, TIMEOUT).post_form("/api/v1/query", &[("query", expression)])
    };
    let write = |body: &[u8]| post_samples(&fronts.writers[0], body);
    let tomorrow = SampleId { stream: Stream::Live, series: 0, at_ms: now_ms() + DAY_MS };
    let responses = [
        ("a sample of tomorrow", "future", write(&encode("chaos_future", [(tomorrow, 1.0)].into_iter()))),
        ("a write that announces 4 GiB", "bytes", write(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0])),
        ("a huge query", "too many samples", query(&format!("vector(1)[{}s:1s]", 2 * QUERY_SAMPLES_MAX))),
    ];
    for (name, cause, response) in responses {
        let Ok(response) = response else { continue };
        let name = name.to_owned();
        let cause = cause.to_owned();
        recorder.lock().excesses.push(Excess { name, cause, status: response.status, message: response.excerpt() });
    }
}
