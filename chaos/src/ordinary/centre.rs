//! The layout *centre*: Prometheus servers write to a cluster of separate roles. They evaluate the same alerts themselves, and
//! so are the reference.

pub mod check;
mod fleet;

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Client, now_ms};
use rig::cluster::Cluster;
use serde::Serialize;
use serde_json::json;

use super::history::{Notification, Problem};
use super::probes::list_problems;
use super::{PATIENCE, wait_for};
use crate::proxy::Mode;
use crate::random::config::replace;
use fleet::{Fleet, LAGGING, PAIR, RENAMED, RETIRED, STEADY};

const QUERIER: &str = "querier-1";
const RECEIVERS: [&str; 2] = ["distributor-1", QUERIER];
/// Long enough to empty the windows of the rules, to outlast a failover, and to make a site overdue.
const OUTAGE_MS: i64 = 35_000;
/// After this time, the centre lists a silent site.
const LISTED_AFTER_MS: i64 = 180_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Kind {
    /// The fault at the batching and the skewed site ends.
    Recover,
    /// The server of a site stops for good.
    Retire,
    /// A site gets another external label.
    Rename,
    CutLink,
    /// Both servers of the pair lose their link.
    CutPair,
    /// One after the other does.
    FailOver,
    KillReceivers,
    StopCentre,
    /// The test machine has made a server miss scrapes. It is no step of a life.
    Stall,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Event {
    pub kind: Kind,
    pub began_ms: i64,
    pub ended_ms: i64,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct History {
    pub began_ms: i64,
    pub ended_ms: i64,
    pub events: Vec<Event>,
    pub of_centre: Vec<Notification>,
    pub of_sites: Vec<Notification>,
    /// The warnings and critical problems, each time that they were listed.
    pub problems: Vec<Problem>,
    /// `/-/ready` at the end, which also has the infos.
    pub last_status: String,
}

#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<History>>);

impl Recorder {
    fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All events. The stop is last, because it lets all alerts end late for two minutes.
pub fn life(seed: u64) -> Vec<Kind> {
    let mut drawn = [Kind::CutLink, Kind::Rename, Kind::FailOver, Kind::KillReceivers, Kind::CutPair];
    let first = seed as usize % drawn.len();
    drawn.rotate_left(first);
    [&[Kind::Retire, Kind::Recover], &drawn[..], &[Kind::StopCentre]].concat()
}

/// Fails if the life cannot be played to its end. Paths are absolute.
pub fn perform(kinds: &[Kind], binary: &Path, folder: &Path) -> Result<History> {
    let mut run = Run::start(binary, folder)?;
    run.recorder.lock().began_ms = now_ms();
    for kind in kinds {
        let began_ms = now_ms();
        run.perform(*kind).with_context(|| format!("{kind:?}"))?;
        run.recorder.lock().events.push(Event { kind: *kind, began_ms, ended_ms: now_ms() });
        run.watch(match kind {
            Kind::Retire | Kind::Rename => 0,
            Kind::Recover => check::LAGGING_RESOLUTION_MS,
            Kind::StopCentre => 160_000,
            _ => 8000,
        })?;
    }
    let last_status = run.cluster.text(QUERIER, "/-/ready")?;
    Ok(History { ended_ms: now_ms(), last_status, ..run.recorder.lock().clone() })
}

struct Run {
    cluster: Cluster,
    fleet: Fleet,
    recorder: Recorder,
}

impl Run {
    fn start(binary: &Path, folder: &Path) -> Result<Run> {
        let recorder = Recorder::default();
        let mut cluster = Cluster::with_binary(binary, &folder.join("centre"), 1)?;
        for zone in ["z1", "z2", "z3"] {
            cluster.add("ingester", zone)?;
        }
        for role in ["distributor", "querier", "store", "compactor"] {
            cluster.add(role, "z1")?;
        }
        let tenants = folder.join("tenants.yml");
        replace(&tenants, &json!({"defaults": {"ha_pairs": {"enabled": true, "failover_timeout": "4s"}}}))?;
        cluster.flags.push(format!("--tenants.file={}", tenants.display()));
        cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
        let mut fleet = Fleet::new(folder, &recorder)?;
        cluster.config = fleet.config_of_centre();
        cluster.start_all()?;
        fleet.start(RECEIVERS.map(|name| cluster.http(name)))?;
        wait_for("the alerts of all sites", PATIENCE, || {
            let firing = cluster.query(QUERIER, "count(ALERTS{alertname='Errors'})")?.result.number();
            ensure!(firing == Some(4.0), "{firing:?} fire");
            Ok(())
        })?;
        Ok(Run { cluster, fleet, recorder })
    }

    fn perform(&mut self, kind: Kind) -> Result<()> {
        match kind {
            // The targets recover once the event is recorded.
            Kind::Recover => wait_for("the alerts of the lagging sites", PATIENCE, || {
                let firing = self.cluster.query(QUERIER, "count(ALERTS{alertname='LongFault'})")?.result.number();
                ensure!(firing == Some(LAGGING.len() as f64), "{firing:?} fire");
                Ok(())
            }),
            Kind::Retire => self.fleet.retire(RETIRED),
            Kind::Rename => self.fleet.rename(RENAMED),
            Kind::CutLink => self.cut(&[STEADY], OUTAGE_MS),
            Kind::CutPair => self.cut(&PAIR, OUTAGE_MS),
            Kind::FailOver => PAIR.iter().try_for_each(|server| self.cut(&[*server], OUTAGE_MS / 2)),
            Kind::KillReceivers => {
                RECEIVERS.iter().try_for_each(|name| self.cluster.kill(name))?;
                self.watch(OUTAGE_MS)?;
                self.cluster.start_all_unsettled()
            }
            Kind::StopCentre => {
                self.cluster.names().iter().try_for_each(|name| self.cluster.stop(name))?;
                self.watch(OUTAGE_MS)?;
                self.cluster.start_all_unsettled()
            }
            Kind::Stall => Ok(()),
        }
    }

    fn cut(&mut self, servers: &[&str], duration_ms: i64) -> Result<()> {
        self.fleet.set_links(servers, Mode::Refuse);
        self.watch(duration_ms)?;
        self.fleet.set_links(servers, Mode::Pass);
        Ok(())
    }

    /// Lets time pass, and records the problems meanwhile.
    fn watch(&mut self, duration_ms: i64) -> Result<()> {
        let end_ms = now_ms() + duration_ms;
        let mut client = Client::new(self.cluster.http(QUERIER), PATIENCE);
        while now_ms() < end_ms {
            // A node that is down lists nothing.
            let problems = list_problems(&mut client).unwrap_or_default();
            self.recorder.lock().problems.extend(problems);
            std::thread::sleep(Duration::from_secs(1));
        }
        self.cluster.ensure_running()
    }
}
