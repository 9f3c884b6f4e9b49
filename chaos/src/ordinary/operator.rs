//! Performs the events. Its pauses are part of the life: no check relies on what happens within one.

use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use harness::{Client, now_ms};
use rig::api;

use super::check::SETTLE_MS;
use super::events::{FAILOVER_MS, Kind, Reloads, Step};
use super::files::{Files, GROUPS, STEADY};
use super::history::{Event, Recorder, Side};
use super::site::{Layout, Machine, Site};
use super::surroundings::Surroundings;
use super::{PATIENCE, Run, complete, probes, wait_for};

const BETWEEN_EVENTS: Duration = Duration::from_secs(5);
/// Two intervals, so that a target misses a scrape if it has no scraper between two reloads.
const BETWEEN_RELOADS: Duration = Duration::from_secs(4);
const BETWEEN_COPIES: Duration = Duration::from_millis(500);
const DISCOVERY_LAG: Duration = Duration::from_secs(6);
/// Longer than samples wait for a full batch.
const DESTINATION_AWAY: Duration = Duration::from_secs(8);
/// Longer than a lease.
const REBOOT: Duration = Duration::from_secs(12);
const CRASH_OF_NODE: Duration = Duration::from_millis(FAILOVER_MS.unsigned_abs() + 3000);
/// Long enough for the alert `Gone`, if it were evaluated for that time.
const ALL_AWAY: Duration = Duration::from_secs(25);

pub(super) struct Operator<'a> {
    run: &'a Run,
    recorder: Arc<Recorder>,
    files: Files,
    pub(super) subject: Site,
    pub(super) reference: Site,
    of_subject: Surroundings,
    of_reference: Surroundings,
}

impl<'a> Operator<'a> {
    /// Starts both sites, the subject with `first_binary`, and waits until they monitor.
    pub(super) fn start(run: &'a Run, first_binary: &Path, recorder: &Arc<Recorder>) -> Result<Operator<'a>> {
        let mut operator = Operator {
            run,
            recorder: recorder.clone(),
            files: Files::new(run.steps.first().map_or(0, |step| step.node)),
            subject: Site::new(run.layout, &run.folder.join("subject"), first_binary)?,
            reference: Site::new(Layout::One, &run.folder.join("reference"), &run.binary)?,
            of_subject: Surroundings::start(Side::Subject, recorder)?,
            of_reference: Surroundings::start(Side::Reference, recorder)?,
        };
        let sites = [(&mut operator.reference, &operator.of_reference), (&mut operator.subject, &operator.of_subject)];
        for (site, surroundings) in sites {
            for machine in &site.machines {
                operator.files.write(&machine.folder, &surroundings.address())?;
                operator.files.write_discovered(&machine.folder, &surroundings.address())?;
            }
            site.start()?;
        }
        if first_binary == run.binary {
            operator.subject.wait_for_features()?;
        }
        for site in [&operator.reference, &operator.subject] {
            wait_for("the first scrapes and alerts", PATIENCE, || operator.ensure_monitoring(site))?;
        }
        sleep(BETWEEN_EVENTS);
        Ok(operator)
    }

    pub(super) fn perform(&mut self, step: &Step) -> Result<()> {
        self.let_alerts_settle(step.kind);
        let began_ms = now_ms();
        let node = step.node % self.subject.machines.len();
        match step.kind {
            Kind::AddJob => self.roll_out(step, Files::add_job)?,
            Kind::RemoveJob => self.roll_out(step, Files::remove_job)?,
            Kind::AddTargets => self.roll_out(step, Files::add_targets)?,
            Kind::RemoveTargets => self.roll_out(step, Files::remove_targets)?,
            Kind::Label => self.roll_out(step, |files| files.label += 1)?,
            Kind::Timeout => self.roll_out(step, |files| files.timeout += 1)?,
            Kind::Threshold => self.roll_out(step, |files| files.threshold += 1)?,
            Kind::DiscoveryLag => self.discover_late(node)?,
            Kind::DestinationAway => {
                self.of_subject.take_destination_away();
                sleep(DESTINATION_AWAY);
                self.of_subject.bring_destination_back();
            }
            Kind::Restart => self.restart(node, Duration::ZERO)?,
            Kind::Reboot => self.restart(node, REBOOT)?,
            Kind::Upgrade => self.upgrade(node)?,
            Kind::Crash => {
                self.subject.machines[node].kill()?;
                self.start_after(if self.run.layout == Layout::One { Duration::ZERO } else { CRASH_OF_NODE })?;
            }
            Kind::StopAll => {
                self.subject.machines.iter().try_for_each(Machine::terminate)?;
                self.subject.machines.iter_mut().try_for_each(Machine::wait_for_exit)?;
                self.start_after(ALL_AWAY)?;
            }
            Kind::PowerCut => {
                self.subject.machines.iter_mut().try_for_each(Machine::kill)?;
                self.start_after(ALL_AWAY)?;
            }
            Kind::Stall | Kind::LongStall => bail!("a stall is measured, not played"),
        }
        self.recorder.lock().events.push(Event { kind: step.kind, began_ms, ended_ms: now_ms() });
        sleep(BETWEEN_EVENTS);
        self.reference.ensure_running()?;
        self.subject.ensure_running()
    }

    /// The check allows an alert the delay of one event, so a second one must not add to it.
    fn let_alerts_settle(&self, next: Kind) {
        let delays_alerts = |kind: Kind| kind.allowance(self.run.layout).delays_alerts;
        let last = self.recorder.lock().events.iter().rfind(|event| !event.is_stall()).copied();
        if let Some(last) = last.filter(|last| delays_alerts(last.kind) && delays_alerts(next)) {
            sleep(Duration::from_millis((last.ended_ms + SETTLE_MS - now_ms()).max(0).unsigned_abs()));
        }
    }

    fn ensure_monitoring(&self, site: &Site) -> Result<()> {
        let steady = format!("count(ALERTS{{alertname=\"{STEADY}\"}})");
        // Two scrapes, so that a new cluster has shared the targets.
        let scraped = "count(count_over_time(weight[1m]) > 1)";
        for (expr, expected) in [(scraped, self.files.target_count()), (&steady, GROUPS)] {
            let found = complete(api::query(&mut site.client(), expr, now_ms())?)?.number();
            ensure!(found == Some(expected as f64), "{expr} is {found:?}, not {expected}");
        }
        for machine in &site.machines {
            let problems = probes::list_problems(&mut machine.client())?;
            ensure!(problems.is_empty(), "{problems:?}");
        }
        Ok(())
    }

    /// Changes the files of the reference, and then those of one machine after the other.
    fn roll_out(&mut self, step: &Step, change: impl FnOnce(&mut Files)) -> Result<()> {
        change(&mut self.files);
        self.files.write(&self.reference.machines[0].folder, &self.of_reference.address())?;
        reload(self.reference.client())?;
        for (position, node) in self.nodes_from(step.node).enumerate() {
            if position > 0 {
                sleep(if step.reloads == Reloads::Each { BETWEEN_RELOADS } else { BETWEEN_COPIES });
            }
            let machine = &self.subject.machines[node];
            self.files.write(&machine.folder, &self.of_subject.address())?;
            if step.reloads == Reloads::Each {
                reload(machine.client())?;
            }
        }
        if step.reloads == Reloads::One {
            reload(self.subject.client())?;
        }
        Ok(())
    }

    fn discover_late(&mut self, late: usize) -> Result<()> {
        self.files.replace_discovered_targets();
        self.files.write_discovered(&self.reference.machines[0].folder, &self.of_reference.address())?;
        for node in self.nodes_from(late + 1) {
            if node == late {
                sleep(DISCOVERY_LAG);
            }
            self.files.write_discovered(&self.subject.machines[node].folder, &self.of_subject.address())?;
        }
        Ok(())
    }

    fn restart(&mut self, node: usize, away: Duration) -> Result<()> {
        self.subject.machines[node].terminate()?;
        self.subject.machines[node].wait_for_exit()?;
        // The next scraper of a target must end the series of the last one. A single Prometheus would not.
        if self.run.layout == Layout::Three {
            self.of_subject.deploy_targets();
            self.of_reference.deploy_targets();
        }
        self.start_after(away)
    }

    fn upgrade(&mut self, first: usize) -> Result<()> {
        for node in self.nodes_from(first) {
            let machine = &mut self.subject.machines[node];
            machine.binary.clone_from(&self.run.binary);
            machine.terminate()?;
            machine.wait_for_exit()?;
            self.subject.start()?;
        }
        self.subject.wait_for_features()?;
        // With `stable-targets`, all targets are handed over. The old ticks go on for this time and one interval.
        sleep(Duration::from_secs(5));
        Ok(())
    }

    fn start_after(&mut self, away: Duration) -> Result<()> {
        sleep(away);
        self.subject.start()
    }

    /// Each node of the subject once, beginning with `first`.
    fn nodes_from(&self, first: usize) -> impl Iterator<Item = usize> + use<> {
        let count = self.subject.machines.len();
        (first..first + count).map(move |node| node % count)
    }
}

fn reload(mut client: Client) -> Result<()> {
    client.request("POST", "/-/reload", &[], &[])?.success("reload").map(drop)
}
