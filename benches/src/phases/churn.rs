//! Memory of Narthex over a day in which a tenth of the series is replaced each hour. Its clock is shifted.

use std::time::Duration;

use anyhow::{Context, Result};

use super::running::Running;
use super::{Bench, History, Phase, STEP_MS, add_history, run_for_json};
use crate::report::{Report, Unit};
use crate::system::{self, Purpose, System};
use crate::verify;
use crate::writer::Sent;

pub(crate) const MEMORY_GROWTH: &str = "highest RssAnon, last six hours to second six";

const CHURN_PER_HOUR: f64 = 0.1;
/// The clock is set ahead by this much, and then the samples of that time are sent.
const TURN_MINUTES: u64 = 30;
const TURNS: u64 = 24 * 60 / TURN_MINUTES;

pub(super) fn measure(bench: &Bench, run: usize, system: &System, report: &mut Report) -> Result<()> {
    if !system.kind.is_narthex() {
        return Ok(());
    }
    let targets = bench.scale.window_targets;
    let fleet = bench.fleet_with_churn(targets, CHURN_PER_HOUR);
    let clock = bench.work.join("clock");
    let set_ahead = |minutes: u64| {
        // The library reads the file at any moment.
        std::fs::write(clock.with_extension("new"), format!("+{minutes}m\n"))?;
        std::fs::rename(clock.with_extension("new"), &clock)
    };
    set_ahead(0).context("write the clock's file")?;
    let purpose = Purpose { shifted_clock: Some((system::libfaketime()?, clock.clone())), ..Purpose::default() };
    let running = Running::start(bench, system, &fleet, &purpose)?;
    let day = History { steps: TURNS * TURN_MINUTES * 60_000 / STEP_MS as u64, ..History::recent(0) };
    let mut rest = day;
    let mut memory = Vec::new();
    for turn in 1..=TURNS {
        set_ahead(turn * TURN_MINUTES).context("write the clock's file")?;
        let history;
        (history, rest) = rest.split(TURN_MINUTES);
        let mut command = bench.generator_with_churn(targets, "remote-write", CHURN_PER_HOUR);
        add_history(&mut command, &running.address, history).args(["--samples-per-request", "10"]);
        run_for_json::<Sent>(command)?;
        running.process.settle(Duration::from_secs(60))?;
        memory.push(running.memory_per_series()?[2]);
    }
    let highest: Vec<f64> =
        memory.chunks(memory.len() / 4).map(|six| six.iter().copied().fold(0.0, f64::max)).collect();
    let mut note = |metric: &str, value, unit| report.note(run, system, Phase::Churn.id(), metric, value, unit);
    for (hour, bytes) in (6..).step_by(6).zip(&highest) {
        note(&format!("highest RssAnon per active series, six hours until hour {hour}"), *bytes, Unit::Bytes)?;
    }
    note(MEMORY_GROWTH, highest[3] / highest[1], Unit::Number)?;
    verify::written(&fleet, &day.written(&running.address, 1))?.ensure_equal()
}
