//! Sending by remote write: a system gets samples and sends them on to a Narthex.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::running::Running;
use super::{Bench, History, Phase};
use crate::fleet::{GENERATION_GRID_MS, SERIES_PER_TARGET};
use crate::report::{Report, Unit};
use crate::system::{Kind, Purpose, System};

const STEPS: u64 = 30;
const ARRIVAL_TIME_MAX: Duration = Duration::from_secs(600);
/// Counts the samples at the receiver.
const RECEIVED: &str = "narthex_distributor_received_samples_total ";

pub(super) fn measure(bench: &Bench, run: usize, system: &System, report: &mut Report) -> Result<()> {
    if system.kind == Kind::VictoriaMetrics {
        // VictoriaMetrics leaves sending to a separate binary.
        return Ok(());
    }
    let fleet = bench.fleet(bench.scale.targets);
    // Another kind than the sender's, because each kind has one folder.
    let kind = if system.kind == Kind::NarthexInterval { Kind::Narthex } else { Kind::NarthexInterval };
    let receiving = bench.narthex.with_kind(kind);
    let mut receiver = Running::start(bench, &receiving, &fleet, &Purpose::default())?;
    let to_receiver = Purpose { remote_write: Some(receiver.address.clone()), ..Purpose::default() };
    let sender = Running::start(bench, system, &fleet, &to_receiver)?;
    // Samples from before the start are not sent.
    let start_ms = (harness::now_ms() / GENERATION_GRID_MS + 1) * GENERATION_GRID_MS;
    let samples = (STEPS as usize * fleet.targets() * SERIES_PER_TARGET) as f64;

    let began = Instant::now();
    let cpu_before = sender.process.cpu_seconds()?;
    bench.send(&sender.address, fleet.targets(), History { start_ms, steps: STEPS }, 10)?;
    receiver.wait("receive all samples", ARRIVAL_TIME_MAX, |receiver| {
        let body =
            receiver.client().get("/metrics").map(|response| String::from_utf8_lossy(&response.body).into_owned());
        let received =
            body.ok().and_then(|body| body.lines().find_map(|line| line.strip_prefix(RECEIVED)?.parse().ok()));
        received.is_some_and(|received: f64| received >= samples)
    })?;
    let seconds = began.elapsed().as_secs_f64();
    let cpu = sender.process.cpu_seconds()? - cpu_before;
    let mut note = |metric, value, unit| report.note(run, system, Phase::Forward.id(), metric, value, unit);
    note("samples per second", samples / seconds, Unit::SamplesPerSecond)?;
    note("samples per CPU-second of the sender", samples / cpu, Unit::SamplesPerCpuSecond)
}
