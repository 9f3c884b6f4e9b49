//! How long an ingester takes to copy all samples from the others after the loss of its disk.

use anyhow::Result;
use rig::process::Signal;

use super::processes::Processes;
use crate::phases::{Bench, History, Phase};
use crate::report::{Report, Unit};
use crate::system::Kind;

/// Seconds from the start with an empty disk until the ingester holds everything and acknowledges writes.
pub(crate) const FILLED: &str = "seconds until an empty ingester holds everything";
pub(crate) const FILL_RATE: &str = "samples that it copies per second";
/// The ingester that loses its disk.
const LOST: &str = "ingester-2";

pub(super) fn measure(bench: &Bench, run: usize, report: &mut Report) -> Result<()> {
    let system = bench.narthex.with_kind(Kind::Cluster3);
    eprintln!("{}: {}", Phase::Fill.id(), system.title());
    let fleet = bench.fleet(bench.scale.targets);
    let history = History::recent(bench.scale.minutes);
    let mut processes = Processes::start(bench, &system, &fleet)?;
    let sent = bench.send(processes.write_address(), fleet.targets(), history, 10)?;
    processes.finish_writing()?;
    let seconds = processes.replace_disk(LOST)?;
    let mut note = |metric, value, unit| report.note(run, &system, Phase::Fill.id(), metric, value, unit);
    note(FILLED, seconds, Unit::Seconds)?;
    note(FILL_RATE, sent.samples as f64 / seconds, Unit::SamplesPerSecond)?;
    note("samples", sent.samples as f64, Unit::Number)?;
    // The new member and one other now serve the group's reads.
    processes.signal("ingester-1", Signal::Stop)?;
    let verdict = bench.verify(processes.query_address(), fleet.targets(), history, bench.scale.raw_targets);
    processes.signal("ingester-1", Signal::Continue)?;
    verdict?.ensure_equal()
}
