//! Injects one failure after the other into a cluster of two groups, and measures the outage of writes, queries and alerts.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::now_ms;
use rig::cluster::{Cluster, PATIENCE};
use rig::wait;
use serde_json::Value;

use self::traffic::LiveTraffic;
use super::alerts::Alerts;
use super::processes::Processes;
use crate::phases::{Bench, History, Phase, STEP_MS};
use crate::report::{Report, Unit};
use crate::system::{Kind, System};
use crate::verify;

mod traffic;

const INGESTERS: usize = 6;
/// So many that each ruler evaluates some.
const RULE_GROUPS: usize = 12;
const RULE_INPUT: &str = "sum(rate(node_disk_reads_completed_total[10m]))";
/// The cluster's status is polled rarely, to leave the CPU to the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The size of the phase `recovery`.
#[derive(Clone, Copy, Debug)]
pub struct RecoverySize {
    pub targets: usize,
    /// Minutes of history, a multiple of five.
    pub minutes: u64,
    /// The time between two live samples of a series.
    pub scrape_interval: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    KilledIngester,
    LostDisk,
    LostZone,
    GroupFailover,
    FullRestart,
}

impl Failure {
    const ALL: [Failure; 5] =
        [Failure::KilledIngester, Failure::LostDisk, Failure::LostZone, Failure::GroupFailover, Failure::FullRestart];

    fn name(self) -> &'static str {
        match self {
            Failure::KilledIngester => "killed ingester",
            Failure::LostDisk => "lost disk",
            Failure::LostZone => "lost zone",
            Failure::GroupFailover => "group failover",
            Failure::FullRestart => "full restart",
        }
    }
}

struct Run<'a> {
    number: usize,
    system: &'a System,
    report: &'a mut Report,
    cluster: &'a mut Cluster,
    traffic: &'a LiveTraffic,
    alerts: &'a Alerts,
    scrape_interval: Duration,
}

pub(super) fn measure(bench: &Bench, number: usize, report: &mut Report) -> Result<()> {
    let system = bench.narthex.with_kind(Kind::Cluster3);
    let RecoverySize { targets, minutes, scrape_interval } = bench.scale.recovery_size;
    let fleet = bench.fleet(targets);
    eprintln!("{}: {}, {targets} targets, {minutes} min of history", Phase::Recovery.id(), system.title());
    let mut processes = Processes::new(bench, &system, 3)?;
    let alerts = start(&mut processes)?;
    let history = History::recent(minutes);
    bench.send(processes.write_address(), targets, history, 10)?;
    processes.finish_writing()?;

    let traffic = LiveTraffic::new(&processes.cluster, &fleet, history, scrape_interval);
    let cluster = &mut processes.cluster;
    let mut run = Run { number, system: &system, report, cluster, traffic: &traffic, alerts: &alerts, scrape_interval };
    traffic.run_during(&fleet, || {
        run.measure_without_failure()?;
        Failure::ALL.into_iter().try_for_each(|failure| run.measure_failure(failure).context(failure.name()))
    })?;

    let end_ms = now_ms() + STEP_MS;
    let span = format!("{}ms", end_ms - history.start_ms + STEP_MS);
    let verdict = verify::scrape_counts(&fleet, processes.query_address(), traffic.scrapes(), &span, end_ms)?;
    verdict.ensure_equal()?;
    let mut note = |metric, count| report.note(number, &system, Phase::Recovery.id(), metric, count, Unit::Number);
    note("series", verdict.series as f64)?;
    note("acknowledged samples, all read back", verdict.samples as f64)
}

/// Each zone gets a ruler, two ingesters, a distributor, a querier and a store.
fn start(processes: &mut Processes) -> Result<Alerts> {
    std::fs::create_dir_all(&processes.folder).context("create the folder of the system")?;
    let alerts = Alerts::start(&processes.folder, RULE_GROUPS, RULE_INPUT)?;
    processes.cluster.config = alerts.config.clone();
    processes.configure_rulers();
    processes.start_cluster(INGESTERS)?;
    for zone in ["z2", "z3"] {
        for role in ["store", "distributor", "querier"] {
            processes.cluster.add(role, zone)?;
        }
    }
    processes.cluster.start_all()?;
    let groups = list(&status(&processes.cluster)?["groups"]).len();
    ensure!(groups == 2, "the cluster has {groups} groups");
    Ok(alerts)
}

impl Run<'_> {
    fn measure_without_failure(&mut self) -> Result<()> {
        // The distributors learn the series during the first scrape interval.
        self.until_served(self.scrape_interval)?;
        self.traffic.take_outages();
        let began_ms = now_ms();
        self.until_served(self.scrape_interval)?;
        self.note_outages("no failure", began_ms).map(drop)
    }

    fn measure_failure(&mut self, failure: Failure) -> Result<()> {
        eprintln!("{}: {}", Phase::Recovery.id(), failure.name());
        let before = status(self.cluster)?;
        let victims = self.victims(failure, &before)?;
        self.traffic.take_outages();
        let began_ms = now_ms();
        victims.iter().try_for_each(|name| self.cluster.kill(name))?;
        match failure {
            Failure::KilledIngester | Failure::LostZone => self.serve_without(&victims)?,
            Failure::LostDisk => std::fs::remove_dir_all(self.cluster.data(&victims[0])).context("lose a disk")?,
            Failure::GroupFailover => {
                self.until_status("group 0 has failed over", |status| status["failover"]["group"] == 0)?;
                self.note_seconds(failure.name(), "from the kill until the failover", now_ms() - began_ms)?;
                self.serve_without(&victims)?;
            }
            Failure::FullRestart => {}
        }

        let restarted_ms = now_ms();
        self.cluster.launch_all()?;
        self.until_repaired()?;
        self.note_seconds(failure.name(), "from the restart until repaired", now_ms() - restarted_ms)?;
        if failure == Failure::GroupFailover {
            self.until_status("the failover has ended", |status| status["failover"].is_null())?;
            self.note_seconds(failure.name(), "from the restart until the failback", now_ms() - restarted_ms)?;
        }
        self.cluster.start_all()?;
        let settled = Instant::now();
        self.until_served(Duration::ZERO)?;
        self.until("a complete query result", |run| Ok(run.traffic.has_complete_result_since(settled)))?;

        let after = status(self.cluster)?;
        ensure!(after["failover"].is_null(), "an unplanned failover: {}", after["failover"]);
        if failure == Failure::LostDisk {
            let [old, new] = [&before, &after].map(|status| &node(status, &victims[0])["incarnation"]);
            ensure!(old != new, "{} has kept its data directory", victims[0]);
        }
        let failed_writes = self.note_outages(failure.name(), began_ms)?;
        let loses_quorum = matches!(failure, Failure::GroupFailover | Failure::FullRestart);
        ensure!(failed_writes > 0 || !loses_quorum, "no write failed without a quorum");
        Ok(())
    }

    fn victims(&self, failure: Failure, status: &Value) -> Result<Vec<String>> {
        let members = |group: usize, count: usize| -> Result<Vec<String>> {
            let member = |index: usize| status["groups"][group]["members"][index]["node"].as_str().map(str::to_owned);
            (0..count).map(|index| member(index).context("a group lacks a member")).collect()
        };
        match failure {
            Failure::KilledIngester => members(0, 1),
            Failure::LostDisk => members(1, 1),
            Failure::LostZone => self.nodes_in_zone_of_leader(),
            Failure::GroupFailover => members(0, 2),
            Failure::FullRestart => Ok(self.cluster.names()),
        }
    }

    fn nodes_in_zone_of_leader(&self) -> Result<Vec<String>> {
        let is_leader =
            |name: &str| self.cluster.metric(name, "narthex_ruler_raft_is_leader").is_ok_and(|is| is == [1.0]);
        let (leader, _) =
            self.cluster.running_as("ruler").find(|(node, _)| is_leader(&node.id)).context("no leader")?;
        let has_rules = self.cluster.metric(&leader.id, "prometheus_rule_group_rules").is_ok();
        ensure!(has_rules, "the Raft leader evaluates no rule group, so its loss would delay no alert");
        let in_zone = self.cluster.running().filter(|(node, _)| node.zone == leader.zone);
        Ok(in_zone.map(|(node, _)| node.id.clone()).collect())
    }

    /// Returns when the remaining nodes have taken a sample of each series, and have declared the victims down.
    fn serve_without(&mut self, victims: &[String]) -> Result<()> {
        self.until_served(self.scrape_interval)?;
        self.until_status("the killed nodes are down", |status| {
            victims.iter().all(|name| node(status, name)["state"] == "down")
        })
    }

    /// Waits for `duration`, and then until writes have caught up, a query has a result and each rule group has sent an alert.
    fn until_served(&mut self, duration: Duration) -> Result<()> {
        sleep(duration);
        let since = Instant::now();
        let since_ms = now_ms();
        self.until("writes have caught up", |run| Ok(run.traffic.has_written_until(since)))?;
        self.until("a query result", |run| Ok(run.traffic.has_result_since(since)))?;
        self.until("alerts of all rule groups", |run| Ok(run.alerts.have_arrived_since(since_ms)))
    }

    /// The peers of a killed ingester can still report `repaired`, so all ingesters have to report it in one pass.
    fn until_repaired(&mut self) -> Result<()> {
        self.until("all ingesters are repaired", |run| {
            let is_repaired =
                |name: &str| run.cluster.text(name, "/-/ready").is_ok_and(|page| page.contains("\nrepaired\n"));
            Ok(run.cluster.running_as("ingester").all(|(node, _)| is_repaired(&node.id)))
        })
    }

    fn until_status(&mut self, what: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
        self.until(what, |run| Ok(holds(&status(run.cluster)?)))
    }

    /// Fails at once if a node has crashed or a client has given up.
    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> Result<bool>) -> Result<()> {
        wait::until(what, PATIENCE, || {
            self.cluster.ensure_running()?;
            self.traffic.ensure_running()?;
            if holds(self)? {
                return Ok(Some(()));
            }
            sleep(POLL_INTERVAL);
            Ok(None)
        })
    }

    /// Returns the number of failed writes.
    fn note_outages(&mut self, case: &str, began_ms: i64) -> Result<u64> {
        let outages = self.traffic.take_outages();
        let durations = [
            ("longest write, with retries", outages.write),
            ("longest lag of a sender", outages.write_lag),
            ("longest time without a query result", outages.without_result),
            ("longest time without a complete query result", outages.without_complete_result),
            ("longest delay of an alert", self.alerts.longest_delay(began_ms)),
        ];
        for (metric, duration) in durations {
            self.note(case, metric, duration.as_secs_f64(), Unit::Seconds)?;
        }
        self.note(case, "failed write attempts", outages.failed_writes as f64, Unit::Number)?;
        Ok(outages.failed_writes)
    }

    fn note_seconds(&mut self, case: &str, metric: &str, duration_ms: i64) -> Result<()> {
        self.note(case, metric, duration_ms as f64 / 1e3, Unit::Seconds)
    }

    fn note(&mut self, case: &str, metric: &str, value: f64, unit: Unit) -> Result<()> {
        self.report.note(self.number, self.system, Phase::Recovery.id(), &format!("{case}: {metric}"), value, unit)
    }
}

/// The cluster's status at a running querier.
fn status(cluster: &Cluster) -> Result<Value> {
    let (querier, _) = cluster.running_as("querier").next().context("no querier runs")?;
    cluster.data_of(&querier.id, "/api/v1/status/cluster")
}

fn node<'a>(status: &'a Value, name: &str) -> &'a Value {
    list(&status["nodes"]).iter().find(|node| node["name"] == name).unwrap_or(&Value::Null)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
