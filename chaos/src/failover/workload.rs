//! The targets, the senders, the rules and the Alertmanager of both sides.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::{Client, now_ms};
use rig::write::{self, Series};
use rig::{api, operator};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{EVALUATION_INTERVAL_MS, Scenario};
use crate::random::history::Notification;
use crate::random::surroundings::parse_notifications;
use crate::serve::{Reply, Request, Server};

/// So many that each scraper has a tick in every second or two.
pub(super) const TARGETS: i64 = 60;
const PUSHED_SERIES: i64 = 6;
/// The names and expressions of the team's alerts. The team has no `up` and no `ha_pairs` of its own.
pub(super) const TEAM_ALERTS: [(&str, &str); 2] =
    [("TeamBroken", "routed_broken == 1"), ("TeamBrokenWithoutSite", "max by (device) (routed_broken) == 1")];
const ROUTING_TOKEN: &str = "router";
const PUSH_INTERVAL: Duration = Duration::from_secs(5);
/// The sender tries the next node after this time, as a load balancer would.
const PUSH_TIMEOUT: Duration = Duration::from_secs(2);
const COMPARE_INTERVAL: Duration = Duration::from_millis(100);
const STALL_PROBE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Subject,
    Reference,
}

/// Its threads end when it is dropped.
pub(super) struct Workload {
    shared: Arc<Shared>,
    server: Server,
    rule_file: PathBuf,
    tenants_file: PathBuf,
}

struct Shared {
    scenario: Scenario,
    /// By side.
    notifications: Mutex<[Vec<Notification>; 2]>,
    longest_stall: Mutex<Duration>,
    /// When a query has mixed two scrapes.
    mixed_ms: Mutex<Vec<i64>>,
    /// The instance and time of each scrape of both sides.
    scrapes: Mutex<Vec<(String, i64)>>,
}

impl Workload {
    pub(super) fn start(scenario: &Scenario, folder: &Path) -> Result<Workload> {
        // Both sides use one path, so that they evaluate at the same times.
        let rule_file = folder.join("rules.yml");
        std::fs::write(&rule_file, rules(scenario.scrape_interval_ms).to_string()).context("write rules.yml")?;
        let tenants_file = folder.join("tenants.yml");
        let tenants =
            if scenario.has_team { with_team(folder)? } else { json!({"defaults": {"ha_pairs": {"enabled": true}}}) };
        std::fs::write(&tenants_file, tenants.to_string()).context("write tenants.yml")?;
        let shared = Arc::new(Shared {
            scenario: scenario.clone(),
            notifications: Mutex::default(),
            longest_stall: Mutex::default(),
            mixed_ms: Mutex::default(),
            scrapes: Mutex::default(),
        });
        let served = shared.clone();
        let server = Server::start(Arc::new(move |request: &Request| {
            Some(served.respond(request).unwrap_or_else(|error| Reply::text(500, &format!("{error:#}"))))
        }))?;
        let probed = Arc::downgrade(&shared);
        spawn(move || measure_stalls(&probed));
        Ok(Workload { shared, server, rule_file, tenants_file })
    }

    pub(super) fn tenants_flag(&self) -> String {
        format!("--tenants.file={}", self.tenants_file.display())
    }

    pub(super) fn config(&self, side: Side) -> String {
        let address = self.server.address();
        let target = |number| {
            let labels = json!({"instance": format!("t{number}"), "__metrics_path__": format!("/metrics/{number}")});
            json!({"targets": [address], "labels": labels})
        };
        let alertmanager = json!({"path_prefix": format!("/{side:?}"), "static_configs": [{"targets": [address]}]});
        let config = json!({
            "global": {
                "scrape_interval": format!("{}ms", self.shared.scenario.scrape_interval_ms),
                "evaluation_interval": format!("{EVALUATION_INTERVAL_MS}ms"),
                "rule_query_offset": format!("{}ms", self.shared.scenario.query_offset_ms),
            },
            "rule_files": [self.rule_file],
            "scrape_configs": [{"job_name": "app", "fallback_scrape_protocol": "PrometheusText0.0.4", "static_configs": Value::from_iter((0..TARGETS).map(target))}],
            "alerting": {"alertmanagers": [alertmanager]},
        });
        config.to_string()
    }

    /// Starts an HA pair, whose replicas prefer different nodes.
    pub(super) fn start_pushing(&mut self, side: Side, mut addresses: Vec<String>) {
        for replica in ["a", "b"] {
            self.start_sender(side, replica, addresses.clone());
            addresses.rotate_left(1);
        }
    }

    /// Sends each request to the first of `addresses` that accepts it.
    fn start_sender(&self, side: Side, replica: &'static str, mut addresses: Vec<String>) {
        let shared = Arc::downgrade(&self.shared);
        let mut pending = Vec::new();
        spawn(move || {
            while let Some(shared) = shared.upgrade() {
                let sample = |name, device: i64, value| {
                    let namespace = if name == "routed_broken" { "shop" } else { "platform" };
                    let labels = [
                        ("__replica__", replica),
                        ("cluster", "edge"),
                        ("device", &device.to_string()),
                        ("namespace", namespace),
                    ];
                    Series::new(name, &labels).with_sample(now_ms(), value)
                };
                for device in 0..PUSHED_SERIES {
                    let broken = shared.broken(device * TARGETS / PUSHED_SERIES);
                    pending.extend([sample("up", device, 1.0), sample("pushed_broken", device, broken)]);
                    if shared.scenario.has_team {
                        pending.push(sample("routed_broken", device, broken));
                    }
                }
                for _ in 0..addresses.len() {
                    let token = shared.scenario.has_team.then_some(ROUTING_TOKEN);
                    match write::push(&mut Client::new(&addresses[0], PUSH_TIMEOUT).with_default_token(token), &pending)
                    {
                        Ok(()) => pending.clear(),
                        Err(_) => addresses.rotate_left(1),
                    }
                    if pending.is_empty() {
                        break;
                    }
                }
                if !pending.is_empty() {
                    eprintln!("no node of the side {side:?} accepts writes");
                }
                drop(shared);
                sleep(PUSH_INTERVAL);
            }
        });
    }

    /// Lets these nodes in turn compare two metrics that are equal in each scrape.
    pub(super) fn start_comparing(&self, addresses: Vec<String>) {
        let shared = Arc::downgrade(&self.shared);
        spawn(move || {
            for address in addresses.iter().cycle() {
                let found =
                    api::query(&mut Client::new(address, PUSH_TIMEOUT), "seconds_total != seconds_copy", now_ms());
                let Some(shared) = shared.upgrade() else { return };
                let complete = found.iter().filter(|found| found.annotations.is_empty());
                let mut mixed = complete.flat_map(|found| found.result.series());
                if mixed.any(|series| !shared.was_scraped_twice(&series.labels["instance"])) {
                    shared.mixed_ms.lock().unwrap_or_else(PoisonError::into_inner).push(now_ms());
                }
                drop(shared);
                sleep(COMPARE_INTERVAL);
            }
        });
    }

    /// The times at which a query has mixed two scrapes, since the last call.
    pub(super) fn take_mixed(&self) -> Vec<i64> {
        std::mem::take(&mut self.shared.mixed_ms.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn notifications(&self, side: Side) -> Vec<Notification> {
        self.shared.notifications.lock().unwrap_or_else(PoisonError::into_inner)[side as usize].clone()
    }

    /// The longest time for which the test machine stood still.
    pub(super) fn longest_stall(&self) -> Duration {
        *self.shared.longest_stall.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    fn respond(&self, request: &Request) -> Result<Reply> {
        if let Some(number) = request.path.strip_prefix("/metrics/") {
            self.scrapes.lock().unwrap_or_else(PoisonError::into_inner).push((format!("t{number}"), now_ms()));
            let seconds = now_ms() as f64 / 1000.0;
            return Ok(Reply::text(
                200,
                &format!("seconds_total {seconds}\nseconds_copy {seconds}\nbroken {}\n", self.broken(number.parse()?)),
            ));
        }
        let side = if request.path.starts_with("/Subject/") { Side::Subject } else { Side::Reference };
        let notifications = parse_notifications(&request.body)?;
        self.notifications.lock().unwrap_or_else(PoisonError::into_inner)[side as usize].extend(notifications);
        Ok(Reply::text(200, ""))
    }

    /// Whether the subject has just covered a tick that the owner has scraped too. The promise leaves that out.
    fn was_scraped_twice(&self, instance: &str) -> bool {
        let since_ms = now_ms() - self.scenario.scrape_interval_ms / 2;
        let scrapes = self.scrapes.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = scrapes.iter().rev().take_while(|(_, at_ms)| *at_ms >= since_ms);
        // One is the reference's.
        recent.filter(|(scraped, _)| scraped == instance).count() > 2
    }

    /// Alternates between 1 and 0, at another time for each target.
    fn broken(&self, target: i64) -> f64 {
        let state_ms = state_ms(self.scenario.scrape_interval_ms);
        ((now_ms() + target * 2 * state_ms / TARGETS) / state_ms % 2) as f64
    }
}

/// A state lasts for a scrape and two evaluations, so that both sides see it, also through `for`.
fn state_ms(scrape_interval_ms: i64) -> i64 {
    scrape_interval_ms + 2 * EVALUATION_INTERVAL_MS + 5000
}

/// Each rule has its own group, so that all rulers evaluate some.
fn rules(scrape_interval_ms: i64) -> Value {
    let short_rate = format!("rate(seconds_total[{}ms])", 2 * scrape_interval_ms);
    // A pending alert that is held outlives its state, and fires in the next.
    let never = format!("{}ms", state_ms(scrape_interval_ms) + scrape_interval_ms + EVALUATION_INTERVAL_MS);
    let rules = [
        json!({"record": "traffic:sum", "expr": format!("sum(rate(seconds_total[{}ms]))", 4 * scrape_interval_ms)}),
        json!({"record": "instance:broken", "expr": "broken"}),
        json!({"record": "instance:rate", "expr": short_rate}),
        json!({"alert": "Broken", "expr": "broken == 1"}),
        json!({"alert": "BrokenFor", "expr": "broken == 1", "for": format!("{EVALUATION_INTERVAL_MS}ms")}),
        json!({"alert": "Never", "expr": "broken == 1", "for": never}),
        json!({"alert": "BrokenRecorded", "expr": "instance:broken == 1"}),
        json!({"alert": "BrokenPushed", "expr": "pushed_broken == 1"}),
        json!({"alert": "BrokenWithoutSite", "expr": "max by (device) (pushed_broken) == 1"}),
        json!({"alert": "Steady", "expr": format!("rate(seconds_total[{}ms]) > 0", 3 * scrape_interval_ms)}),
        json!({"alert": "SteadyRecorded", "expr": "last_over_time(instance:rate[35s]) > 0"}),
    ];
    let group = |(number, rule): (usize, &Value)| json!({"name": format!("g{number}"), "rules": [rule]});
    json!({"groups": Value::from_iter(rules.iter().enumerate().map(group))})
}

/// Writes the rules of the team, and returns the tenants file.
fn with_team(folder: &Path) -> Result<Value> {
    let groups = TEAM_ALERTS.map(|(name, expr)| json!({"name": name, "rules": [{"alert": name, "expr": expr}]}));
    std::fs::write(folder.join("team.yml"), json!({"groups": groups}).to_string()).context("write team.yml")?;
    let token =
        json!({"sha256": harness::hex(&Sha256::digest(ROUTING_TOKEN)), "rights": ["write"], "route_by": "namespace"});
    let tenants = json!({
        "anonymous": {"tokens": [token], "ha_pairs": {"enabled": true}},
        "team": {"route_values": ["shop"], "rule_files": ["team.yml"]},
    });
    Ok(json!({"enabled": true, "operator_tokens": operator::tokens(), "tenants": tenants}))
}

fn measure_stalls(shared: &Weak<Shared>) {
    loop {
        let began = Instant::now();
        sleep(STALL_PROBE_INTERVAL);
        let Some(shared) = shared.upgrade() else { return };
        let mut longest = shared.longest_stall.lock().unwrap_or_else(PoisonError::into_inner);
        *longest = began.elapsed().saturating_sub(STALL_PROBE_INTERVAL).max(*longest);
    }
}
