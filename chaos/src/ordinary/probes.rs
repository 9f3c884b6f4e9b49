//! Threads that run beside the events: they query, write, list problems, and measure stalls of the test machine.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Client, now_ms};
use rig::{api, write};
use serde_json::Value;

use super::complete;
use super::events::Kind;
use super::files::INTERVAL_MS;
use super::history::{Event, FailedRequest, Problem, Recorder};
use super::site::{Machine, Site};

const REQUEST_INTERVAL: Duration = Duration::from_millis(400);
const PROBLEMS_INTERVAL: Duration = Duration::from_secs(2);
const STALL_PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// A scrape waits for the CPU and the disk several times, so some waits of this length can cost the next one.
const STALL_MS: i64 = INTERVAL_MS / 4;
/// With the probe's own interval, this is nearly the timeout of a scrape.
const LONG_STALL_MS: i64 = INTERVAL_MS * 3 / 4;
/// A thread of a node that waits for a CPU for half of an interval falls behind its work.
const STARVED_MS: i64 = INTERVAL_MS / 2;

/// The threads end when it is dropped.
pub(super) struct Probes {
    has_ended: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Probes {
    pub(super) fn start(folder: &Path, subject: &Site, reference: &Site, recorder: &Arc<Recorder>) -> Result<Probes> {
        let mut probes = Probes { has_ended: Arc::default(), threads: Vec::new() };
        for request in [query, push] {
            let mut client = subject.client();
            probes.repeat(REQUEST_INTERVAL, recorder, move |recorder| {
                let result = request(&mut client);
                let mut history = recorder.lock();
                history.requests += 1;
                if let Err(error) = result {
                    history.failed_requests.push(FailedRequest { failed_ms: now_ms(), error: format!("{error:#}") });
                }
            });
        }
        let mut client = subject.client();
        probes.repeat(REQUEST_INTERVAL, recorder, move |recorder| {
            // The other probes count the requests that fail.
            let found = api::query(&mut client, "timestamp(weight) - timestamp(fault)", now_ms()).and_then(complete);
            let Ok(found) = found else { return };
            let mut history = recorder.lock();
            history.compared_scrapes += found.series().len();
            if found.series().iter().flat_map(|one| &one.samples).any(|sample| sample.1 != 0.0) {
                history.mixed_ms.push(now_ms());
            }
        });
        for machine in &subject.machines {
            let mut client = machine.client();
            probes.repeat(PROBLEMS_INTERVAL, recorder, move |recorder| {
                // A node that is down lists nothing.
                let problems = list_problems(&mut client).unwrap_or_default();
                recorder.lock().problems.extend(problems);
            });
        }
        probes.measure_pauses(folder, recorder)?;
        for machine in subject.machines.iter().chain(&reference.machines) {
            probes.measure_starvation(machine, recorder);
        }
        Ok(probes)
    }

    /// Notices when the whole machine or its disk stands still.
    fn measure_pauses(&mut self, folder: &Path, recorder: &Arc<Recorder>) -> Result<()> {
        let file = File::create(folder.join("stall-probe")).context("create the file that probes the disk")?;
        let mut last_ms = now_ms();
        self.repeat(STALL_PROBE_INTERVAL, recorder, move |recorder| {
            // If the disk fails, so do the nodes.
            file.write_all_at(b"x", 0).and_then(|()| file.sync_data()).ok();
            let waited_ms = now_ms() - last_ms - STALL_PROBE_INTERVAL.as_millis() as i64;
            if waited_ms >= STALL_MS {
                record_stall(recorder, last_ms, waited_ms);
            }
            last_ms = now_ms();
        });
        Ok(())
    }

    /// Notices when a node gets too little CPU. A thread that mostly sleeps, like those of the run, feels nothing of that.
    /// A node that starts is left out, because it takes all the CPU that it can get.
    fn measure_starvation(&mut self, machine: &Machine, recorder: &Arc<Recorder>) {
        let process = machine.ready_process.clone();
        let mut last_ms = now_ms();
        let mut before = BTreeMap::new();
        self.repeat(Duration::from_millis(INTERVAL_MS.unsigned_abs()), recorder, move |recorder| {
            let waits = cpu_waits_ms(process.load(Ordering::SeqCst));
            let grown = waits.iter().filter_map(|(thread, wait_ms)| Some(wait_ms - before.get(thread)?));
            if let Some(waited_ms) = grown.max().filter(|waited_ms| *waited_ms >= STARVED_MS) {
                record_stall(recorder, last_ms, waited_ms);
            }
            before = waits;
            last_ms = now_ms();
        });
    }

    fn repeat(&mut self, pause: Duration, recorder: &Arc<Recorder>, mut probe: impl FnMut(&Recorder) + Send + 'static) {
        let has_ended = self.has_ended.clone();
        let recorder = recorder.clone();
        self.threads.push(std::thread::spawn(move || {
            while !has_ended.load(Ordering::SeqCst) {
                probe(&recorder);
                std::thread::sleep(pause);
            }
        }));
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            // A panic has printed its message.
            thread.join().ok();
        }
    }
}

/// The warnings and critical problems that a node lists.
pub(super) fn list_problems(client: &mut Client) -> Result<Vec<Problem>> {
    let listed = api::get(client, "/api/v1/status/problems")?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let problem =
        |one: &Value| Problem { listed_ms: now_ms(), name: text(&one["name"]), description: text(&one["description"]) };
    Ok(listed.as_array().context("no list")?.iter().filter(|one| one["severity"] != "info").map(problem).collect())
}

fn record_stall(recorder: &Recorder, began_ms: i64, waited_ms: i64) {
    let kind = if waited_ms >= LONG_STALL_MS { Kind::LongStall } else { Kind::Stall };
    recorder.lock().events.push(Event { kind, began_ms, ended_ms: now_ms() });
}

/// How long each thread of a process has waited for a CPU. Empty if the process has ended, or the system is not Linux.
/// Source of the format: `Documentation/scheduler/sched-stats.rst` of Linux.
fn cpu_waits_ms(process: u32) -> BTreeMap<PathBuf, i64> {
    let wait_ms = |thread: PathBuf| {
        let wait_ns: i64 = std::fs::read_to_string(thread.join("schedstat")).ok()?.split(' ').nth(1)?.parse().ok()?;
        Some((thread, wait_ns / 1_000_000))
    };
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| wait_ms(thread.path())).collect()
}

fn query(client: &mut Client) -> Result<()> {
    let response = complete(api::query(client, "count(weight)", now_ms())?)?;
    ensure!(!response.is_empty(), "the answer is empty");
    Ok(())
}

fn push(client: &mut Client) -> Result<()> {
    let body = write::body(&[write::Series::new("pushed", &[]).with_sample(now_ms(), 1.0)]);
    client.request("POST", "/api/v1/write", &write::HEADERS, &body)?.success("write").map(drop)
}
