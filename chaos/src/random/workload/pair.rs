//! An HA pair: two replicas send one counter. The owner stops until the other has taken over, and then returns.

use std::sync::PoisonError;
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::{Random, now_ms};
use rig::api;
use rig::write::{self, Series};

use super::{EVERYTHING_MS, Fronts, Shared, TIMEOUT};
use crate::random::history::{PAIR_STEP_MS, Recorder};
use crate::random::tenants::WITH_PAIR;

const METRIC: &str = "chaos_paired_total";
const STEP: Duration = Duration::from_millis(PAIR_STEP_MS as u64);
/// How long both replicas run before the owner stops.
const TOGETHER: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
pub(super) struct Replica {
    name: &'static str,
    /// The time of its samples within a step.
    phase_ms: i64,
    /// The counter is the time, and a replica reads it this much too early. So two copies that interleave have resets.
    lag_ms: i64,
}

pub(super) const REPLICAS: [Replica; 2] =
    [Replica { name: "a", phase_ms: 250, lag_ms: 0 }, Replica { name: "b", phase_ms: 750, lag_ms: 900 }];

impl Shared {
    /// A request has one sample, so that its status says whether that sample was stored.
    pub(super) fn write_as_replica(&self, mut random: Random, replica: Replica) {
        let began_ms = self.recorder.lock().began_ms;
        let mut next_ms = now_ms() / PAIR_STEP_MS * PAIR_STEP_MS + replica.phase_ms;
        while self.pause(Duration::from_millis((next_ms - now_ms()).max(0).unsigned_abs())) {
            let at_ms = next_ms;
            next_ms += PAIR_STEP_MS;
            if self.stopped_replica.lock().unwrap_or_else(PoisonError::into_inner).as_deref() == Some(replica.name) {
                continue;
            }
            let series = Series::new(METRIC, &[("__replica__", replica.name), ("cluster", "chaos")]);
            let body = write::body(&[series.with_sample(at_ms, (at_ms - replica.lag_ms - began_ms) as f64)]);
            if self.post_as(&mut random, WITH_PAIR, &body).is_some_and(|status| status / 100 == 2 && status != 202) {
                self.recorder.lock().pair.stored_ms.push(at_ms);
            }
        }
    }

    pub(super) fn stop_owners(&self, mut random: Random) {
        let stop = |replica| *self.stopped_replica.lock().unwrap_or_else(PoisonError::into_inner) = replica;
        while self.pause(STEP) {
            let (_, address) = &self.fronts.queriers[random.index(self.fronts.queriers.len())];
            let Ok(status) = api::get(&mut WITH_PAIR.client(address, TIMEOUT), "/api/v1/status/pairs") else {
                continue;
            };
            let Some(owner) = status["pairs"][0]["replica"].as_str().map(str::to_owned) else { continue };
            if self.recorder.lock().pair.owners.last() != Some(&owner) {
                self.recorder.lock().pair.owners.push(owner.clone());
                stop(None);
                self.pause(TOGETHER);
                stop(Some(owner));
            }
        }
    }
}

/// Records the samples of the HA pair. Fails while the response has a warning.
pub(in crate::random) fn read_all(fronts: &Fronts, timeout: Duration, recorder: &Recorder) -> Result<()> {
    let mut client = WITH_PAIR.client(&fronts.queriers[0].1, timeout);
    let response = api::query(&mut client, &format!("{METRIC}[{EVERYTHING_MS}ms]"), now_ms())?;
    ensure!(response.annotations.is_empty(), "{:?}", response.annotations);
    let series = response.result.series().iter().map(|series| (format!("{:?}", series.labels), series.samples.clone()));
    recorder.lock().pair.end = Some(series.collect());
    Ok(())
}
