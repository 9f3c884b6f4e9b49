//! Queries that are repeated all day, over two hours in the head: a dashboard's refresh, and the small queries of rules.

use anyhow::Result;

use super::query::{Mode, Query};
use super::running::Running;
use super::{Bench, History, Phase, SETTLE_TIME_MAX, cpu};
use crate::report::{Report, Unit};
use crate::response::run_instant_query;
use crate::system::Purpose;

pub(crate) const CACHE_HIT: &str = "CPU of a hit of the result cache, to the first query";
const REPEAT: &str = "CPU of a hit without new steps, to the first query";
pub(crate) const SMALL_QUERY: &str = "CPU of 1,000 queries for one series";

/// Selects 100 series of each target.
const AGGREGATION: &str = "sum by (route) (rate(http_requests_total[5m]))";
const DASHBOARDS: i64 = 100;
/// Samples of each series in a request, and between the first query of a dashboard and its refresh.
const LATE_STEPS: u64 = 10;
/// The binaries get small queries in short turns, because the speed of a machine varies by more than they differ.
const TURNS: usize = 800;
const QUERIES_PER_TURN: usize = 25;

pub(super) fn measure(bench: &Bench, run: usize, report: &mut Report) -> Result<()> {
    let fleet = bench.fleet(bench.scale.month_targets);
    let history = History::recent(120);
    let mut all = Vec::new();
    for system in [&bench.narthex].into_iter().chain(&bench.baseline) {
        eprintln!("{}: {}", Phase::Recent.id(), system.title());
        let running = Running::start(bench, system, &fleet, &Purpose::default())?;
        let costs = dashboards(bench, &running, history);
        if let Some([first_ms, hit_ms, repeat_ms]) =
            report.attempt(&format!("recent: dashboards of {}", system.kind.id()), costs)
        {
            report.note(run, system, Phase::Recent.id(), "CPU of a dashboard's first query", first_ms, Unit::Millis)?;
            report.note(run, system, Phase::Recent.id(), CACHE_HIT, hit_ms / first_ms, Unit::Number)?;
            report.note(run, system, Phase::Recent.id(), REPEAT, repeat_ms / first_ms, Unit::Number)?;
        }
        all.push((running.client(), running, 0.0));
    }
    let query = format!("node_load1{{instance=\"{}\"}}", fleet.instance(0));
    for _ in 0..TURNS {
        for (client, running, cpu_ms) in &mut all {
            let request = |_| run_instant_query(client, &query, history.end_ms()).map(drop);
            *cpu_ms += cpu::during(&[&running.process], || (0..QUERIES_PER_TURN).try_for_each(request))?.1;
        }
        all.reverse();
    }
    for (_, running, cpu_ms) in &all {
        let cost_ms = cpu_ms * 1e3 / (TURNS * QUERIES_PER_TURN) as f64;
        report.note(run, running.system, Phase::Recent.id(), SMALL_QUERY, cost_ms, Unit::Millis)?;
    }
    Ok(())
}

/// Writes the history. Returns the CPU in milliseconds of a dashboard's first query, of its refresh two steps later, and
/// of that refresh again.
fn dashboards(bench: &Bench, running: &Running<'_>, history: History) -> Result<[f64; 3]> {
    let (early, late) = history.split_steps(history.steps - LATE_STEPS);
    let mut client = running.client();
    let write = |new: History| {
        bench.send(&running.address, bench.scale.month_targets, new, LATE_STEPS as usize)?;
        running.process.settle(SETTLE_TIME_MAX)
    };
    let mut request = |shown: History, skipped_steps: i64| {
        // Each dashboard has other steps, so it has an entry of its own in the result cache.
        let dashboard = |n| Query::over(AGGREGATION, shown).later(n).without_first_steps(skipped_steps);
        let mut queries: Vec<Query> = (0..DASHBOARDS).map(dashboard).collect();
        queries[0].send(&mut client, Mode::Plain)?;
        let request_all = || queries.iter_mut().try_for_each(|query| query.send(&mut client, Mode::Cached));
        anyhow::Ok(cpu::during(&[&running.process], request_all)?.1 / DASHBOARDS as f64)
    };
    write(early)?;
    let first_ms = request(early, 0)?;
    write(late)?;
    Ok([first_ms, request(history, 2)?, request(history, 2)?])
}
