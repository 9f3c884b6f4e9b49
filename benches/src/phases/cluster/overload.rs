//! Offers half to ten times the capacity of a system, first as queries and then as writes, while rules send alerts.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::alerts;
use crate::phases::{Bench, Phase};
use crate::plot::{self, Line, Spacing};
use crate::report::{Report, Unit, median};
use crate::system::{Kind, System};

mod clients;
mod deployment;
mod series;

use clients::{Clients, Responses, Workload};
use deployment::{Deployment, Layout};

pub(crate) const SERVED: &str = "worst case: share of the capacity served at ten times the load";
pub(crate) const ALERT_DELAY: &str = "worst case: delay of an alert, in evaluation intervals";
pub(crate) const FAILOVERS: &str = "worst case: elections and nodes declared down";
pub(crate) const RECOVERY: &str = "worst case: seconds until latency is normal";
pub(crate) const CAPACITY_TO_BASELINE: &str = "worst case: capacity, to the baseline";
pub(crate) const LATENCY_TO_BASELINE: &str = "worst case: latency at half load, to the baseline";

const NORMAL_LOAD: f64 = 0.5;
/// Multiples of the capacity, each with its duration in client timeouts. Only the last timeout of a step is measured,
/// because queues take one timeout to fill.
const STEPS: [(f64, u32); 4] = [(NORMAL_LOAD, 1), (1.0, 1), (3.0, 2), (10.0, 3)];
const RECOVERY_WINDOW: Duration = Duration::from_secs(3);
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);
/// Narthex and the baseline take turns, because the speed of a machine varies by more than they differ.
const TURNS: u32 = 8;

/// The outcome of all steps of one workload.
struct Storm {
    /// Requests per second.
    capacity: f64,
    /// The share of the capacity that was served in each of [`STEPS`].
    served: [f64; STEPS.len()],
    alert_delay: Option<Duration>,
    failovers: usize,
    recovery_s: f64,
}

/// Ratios of Narthex to the baseline.
struct Comparison {
    capacity: f64,
    latency: f64,
}

struct Run<'a> {
    bench: &'a Bench,
    number: usize,
    report: &'a mut Report,
    own_storms: Vec<Storm>,
    comparisons: Vec<Comparison>,
    /// One plot for each of [`Workload::ALL`].
    plots: [Vec<Line>; 2],
}

pub(super) fn measure(bench: &Bench, number: usize, report: &mut Report) -> Result<()> {
    let plots = Default::default();
    let mut run = Run { bench, number, report, own_storms: Vec::new(), comparisons: Vec::new(), plots };
    // `--wal.sync=interval` does not change admission.
    for system in bench.systems.iter().filter(|system| system.kind != Kind::NarthexInterval) {
        let layouts: &[Layout] = if system.kind == Kind::Narthex { &Layout::ALL } else { &[Layout::OneProcess] };
        for &layout in layouts {
            let measured = run.measure_system(system, layout);
            run.report.attempt(&format!("overload of {}, {}", system.kind.id(), layout.name()), measured);
        }
    }
    for (workload, lines) in Workload::ALL.iter().zip(&run.plots) {
        let path = bench.work.join(format!("overload-{}.svg", workload.name()));
        let title = format!("served {}, % of capacity", workload.name());
        plot::write(&path, &title, "offered load, in multiples of the capacity", Spacing::Linear, lines)?;
    }
    run.note_worst_cases()
}

impl Run<'_> {
    fn measure_system(&mut self, system: &System, layout: Layout) -> Result<()> {
        eprintln!("{}: {}, {}", Phase::Overload.id(), system.title(), layout.name());
        let is_own = system.kind == Kind::Narthex;
        let deployment = Deployment::start(self.bench, system, layout)?;
        if is_own && let Some(baseline) = &self.bench.baseline {
            let baseline = Deployment::start(self.bench, baseline, layout)?;
            for workload in Workload::ALL {
                let comparison = compare([&deployment, &baseline].map(|one| one.clients(workload)))?;
                let case = format!("{}, {}", layout.name(), workload.name());
                self.note(system, &format!("{case}: capacity, to the baseline"), comparison.capacity)?;
                self.note(system, &format!("{case}: latency at half load, to the baseline"), comparison.latency)?;
                self.comparisons.push(comparison);
            }
        }
        // Measured first, because a system may not recover from a storm.
        let capacities =
            Workload::ALL.map(|workload| deployment.clients(workload).capacity(self.bench.scale.client_timeout));
        for (index, (workload, capacity)) in Workload::ALL.into_iter().zip(capacities).enumerate() {
            let storm = run_storm(&deployment, workload, capacity?)?;
            self.note_storm(system, &format!("{}, {}", layout.name(), workload.name()), &storm)?;
            let name =
                if is_own { layout.name().to_owned() } else { format!("{} {}", system.kind.name(), system.version) };
            let points = STEPS.iter().zip(storm.served).map(|((load, _), served)| (*load, 100.0 * served)).collect();
            self.plots[index].push(Line { name, points });
            if is_own {
                self.own_storms.push(storm);
            }
        }
        Ok(())
    }

    fn note_storm(&mut self, system: &System, case: &str, storm: &Storm) -> Result<()> {
        self.note(system, &format!("{case}: capacity, requests per second"), storm.capacity)?;
        for ((load, _), served) in STEPS.iter().zip(storm.served) {
            self.note(system, &format!("{case}: share of it served at {load} times the load"), served)?;
        }
        if let Some(delay) = storm.alert_delay {
            self.note(system, &format!("{case}: seconds of alert delay"), delay.as_secs_f64())?;
        }
        self.note(system, &format!("{case}: elections and nodes declared down"), storm.failovers as f64)?;
        self.note(system, &format!("{case}: seconds until latency is normal"), storm.recovery_s)
    }

    fn note_worst_cases(&mut self) -> Result<()> {
        let storms = || self.own_storms.iter();
        let delay = storms().filter_map(|storm| storm.alert_delay).max();
        let figures = [
            (SERVED, storms().map(|storm| storm.served[STEPS.len() - 1]).reduce(f64::min)),
            (ALERT_DELAY, delay.map(|delay| delay.div_duration_f64(alerts::INTERVAL))),
            (FAILOVERS, storms().map(|storm| storm.failovers as f64).reduce(f64::max)),
            (RECOVERY, storms().map(|storm| storm.recovery_s).reduce(f64::max)),
            (CAPACITY_TO_BASELINE, self.comparisons.iter().map(|ratios| ratios.capacity).reduce(f64::min)),
            (LATENCY_TO_BASELINE, self.comparisons.iter().map(|ratios| ratios.latency).reduce(f64::max)),
        ];
        for (metric, value) in figures {
            if let Some(value) = value {
                self.note(&self.bench.narthex, metric, value)?;
            }
        }
        Ok(())
    }

    fn note(&mut self, system: &System, metric: &str, value: f64) -> Result<()> {
        self.report.note(self.number, system, Phase::Overload.id(), metric, value, Unit::Number)
    }
}

fn compare(both: [Clients; 2]) -> Result<Comparison> {
    let duration = both[0].timeout() / TURNS;
    let mut capacities = Vec::new();
    let mut latencies = Vec::new();
    for turn in 0..TURNS {
        let order = if turn % 2 == 0 { [0, 1] } else { [1, 0] };
        let mut capacity = [0.0; 2];
        let mut latency = [0.0; 2];
        for index in order {
            capacity[index] = both[index].capacity(duration)?;
        }
        for index in order {
            let responses = both[index].offer(capacity[1], NORMAL_LOAD, duration)?;
            ensure!(responses.failed == 0 && responses.rate() > 0.0, "requests fail at half of the capacity");
            latency[index] = responses.median_latency_s();
        }
        capacities.push(capacity[0] / capacity[1]);
        latencies.push(latency[0] / latency[1]);
    }
    Ok(Comparison { capacity: median(&capacities), latency: median(&latencies) })
}

fn run_storm(deployment: &Deployment, workload: Workload, capacity: f64) -> Result<Storm> {
    let clients = deployment.clients(workload);
    let timeout = clients.timeout();
    let failovers_before = deployment.failovers()?;
    let began_ms = harness::now_ms();
    let mut steps = Vec::new();
    for (load, timeouts) in STEPS {
        clients.offer(capacity, load, timeout * (timeouts - 1))?;
        let responses = clients.offer(capacity, load, timeout)?;
        let is_offered = responses.offered >= 0.95 * load * capacity * timeout.as_secs_f64();
        ensure!(is_offered, "the clients are too slow for {load} times the capacity");
        steps.push(responses);
    }
    let recovery_s = seconds_to_recover(&clients, capacity, &steps[0])?;
    // A few clients may not saturate a large machine.
    let capacity = steps.iter().map(Responses::rate).fold(capacity, f64::max);
    Ok(Storm {
        capacity,
        served: std::array::from_fn(|step| steps[step].rate() / capacity),
        recovery_s,
        alert_delay: deployment.alerts.as_ref().map(|alerts| alerts.longest_delay(began_ms)),
        failovers: deployment.failovers()? - failovers_before,
    })
}

/// The end of the first window at half load without a failure, and with at most twice the `normal` median latency.
/// Infinite if there is none.
fn seconds_to_recover(clients: &Clients, capacity: f64, normal: &Responses) -> Result<f64> {
    let began = Instant::now();
    while began.elapsed() < RECOVERY_TIME_MAX {
        let recent = clients.offer(capacity, NORMAL_LOAD, RECOVERY_WINDOW)?;
        let is_served = recent.failed == 0 && recent.rate() >= 0.8 * normal.rate();
        if is_served && recent.median_latency_s() <= 2.0 * normal.median_latency_s() {
            return Ok(began.elapsed().as_secs_f64());
        }
    }
    Ok(f64::INFINITY)
}
