//! Three equal nodes monitor as well as a pair of Prometheus servers. `chaos-ordinary` compares them with one process; these
//! tests cover what it cannot.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::fake_server::{self, Page};
use e2e::narthex::Setup;
use e2e::process::Signal;
use e2e::wait;
use harness::{free_address, now_ms};
use serde_json::{Value, json};

use crate::equal_nodes::{COUNT, NODES, TARGETS, admin, monitoring, sample, until_scraped};
use crate::importing::Tool;

/// Enough for each node to own some.
const GROUPS: usize = 18;

/// An Alertmanager that keeps the newest version of each alert by its name, and lists those that have not ended.
#[derive(Clone, Default)]
struct Alerts(Arc<Mutex<BTreeMap<String, Value>>>);

impl Alerts {
    fn start() -> Result<(Alerts, String)> {
        let alerts = Alerts::default();
        let own = alerts.clone();
        let address = fake_server::listen(move |_, body| {
            serde_json::from_slice::<Vec<Value>>(body).unwrap_or_default().into_iter().for_each(|alert| own.put(alert));
            Page { status: "200 OK", content_type: "application/json", body: json!(own.active()).to_string().into() }
        })?;
        Ok((alerts, address))
    }

    fn put(&self, alert: Value) {
        if let Some(name) = alert["labels"]["alertname"].as_str().filter(|name| name.starts_with('A')) {
            self.0.lock().expect("no panic").insert(name.to_owned(), alert.clone());
        }
    }

    fn active(&self) -> Vec<Value> {
        self.ending_after(now_ms())
    }

    fn ending_after(&self, at_ms: i64) -> Vec<Value> {
        let end = |alert: &Value| alert["endsAt"].as_str().and_then(model::date::parse).map_or(0, |end| end.0);
        self.0.lock().expect("no panic").values().filter(|alert| end(alert) > at_ms).cloned().collect()
    }

    fn until_active(&self, count: usize) -> Result<()> {
        wait::until(
            &format!("{count} alerts are active"),
            PATIENCE,
            || Ok((self.active().len() == count).then_some(())),
        )
    }
}

/// A cluster with a rule group for each alert, and a target that has the series `x` while the flag is set.
fn alerting(folder: &std::path::Path, rule: &str, alertmanager: &str) -> Result<(Cluster, Arc<AtomicBool>)> {
    let has_series = Arc::new(AtomicBool::new(true));
    let read = has_series.clone();
    let target = fake_server::start(move |_| {
        let body = if read.load(Ordering::SeqCst) { "x 1\n" } else { "y 1\n" };
        Page { status: "200 OK", content_type: "text/plain", body: body.into() }
    })?;
    let groups = Vec::from_iter((0..GROUPS).map(|n| format!("{{name: g{n}, rules: [{{alert: A{n}, {rule}}}]}}")));
    let rules = folder.join("rules.yml");
    std::fs::write(&rules, format!("groups: [{}]", groups.join(", ")))?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder, 3)?;
    cluster.config = format!(
        "global: {{scrape_interval: 2s, evaluation_interval: 2s}}\nrule_files: [{rules:?}]\n\
         alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{alertmanager}']}}]}}]}}\n\
         scrape_configs: [{{job_name: j, static_configs: [{{targets: ['{target}']}}]}}]\n"
    );
    Ok((cluster, has_series))
}

fn until_each_evaluates(cluster: &Cluster) -> Result<()> {
    wait::until_ok("each machine has rule groups", PATIENCE, || {
        let machines = cluster.data_of("all-1", "/api/v1/status/cluster")?["machines"].take();
        let counts =
            Vec::from_iter(machines.as_array().into_iter().flatten().filter_map(|one| one["ruleGroups"].as_u64()));
        ensure!(counts.len() == 3 && !counts.contains(&0) && counts.iter().sum::<u64>() == GROUPS as u64, "{machines}");
        Ok(())
    })
}

#[test]
fn one_reload_reaches_the_nodes_with_the_same_files_and_the_others_are_named() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (mut cluster, _alertmanager) = monitoring(folder.path())?;
    cluster.flags.push("--web.enable-lifecycle".to_owned());
    cluster.start_all()?;
    until_scraped(&cluster, "all-1")?;
    let changed = cluster.config.replace("job_name: j,", "job_name: j, scrape_timeout: 1900ms,");
    ["all-1", "all-2"].iter().try_for_each(|name| std::fs::write(cluster.config_file(name), &changed))?;
    let response = String::from_utf8(cluster.post("all-1", "/-/reload")?.body)?;
    ensure!(response == "all-2: reloaded\nall-3: not reloaded: its files differ\n", "{response}");
    ensure!(cluster.text("all-2", "/api/v1/status/config")?.contains("1s900ms"));
    cluster.until_says("all-3", "different versions of prometheus.yml: one on all-1, all-2, and another on all-3.")?;
    // Each target has kept its scraper.
    until_scraped(&cluster, "all-3")?;

    std::fs::write(cluster.config_file("all-3"), &changed)?;
    cluster.process("all-2")?.signal(Signal::Hup)?;
    cluster.until_not_said("all-3", "NarthexConfigurationDiffers")?;
    wait::until_ok("each machine has a row", PATIENCE, || {
        let status = admin(&cluster, &["status"])?;
        let (_, table) = status.split_once("ADDRESS\n").with_context(|| status.clone())?;
        let rows = Vec::from_iter(table.lines().map(|row| Vec::from_iter(row.split_whitespace())));
        let is_complete = |row: &Vec<&str>| {
            [row[1], row[3]] == ["up", rows[0][3]]
                && row[2].starts_with(env!("CARGO_PKG_VERSION"))
                && row.contains(&"free")
        };
        let targets: usize = rows.iter().filter_map(|row| row[4].parse::<usize>().ok()).sum();
        ensure!(rows.len() == 3 && rows.iter().all(is_complete) && targets == TARGETS, "{status}");
        Ok(())
    })
}

#[test]
fn a_node_that_stops_is_not_ready_but_serves_until_a_second_signal_or_its_time_is_over() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (mut cluster, _alertmanager) = monitoring(folder.path())?;
    cluster.has_short_timers = false;
    cluster.start_all()?;
    let told = Instant::now();
    cluster.process("all-3")?.signal(Signal::Term)?;
    cluster.until_says("all-3", "is not ready.\nstopping")?;
    while cluster.query("all-3", "up").and_then(|_| cluster.push("all-3", &sample(0))).is_ok_and(|status| status == 204)
    {
        std::thread::sleep(Duration::from_millis(100));
    }
    ensure!(told.elapsed() >= Duration::from_secs(6), "a request has failed after {:?}", told.elapsed());
    ensure!(cluster.until_ended("all-3")? == Some(0));

    // This node would scrape on for 30 seconds.
    cluster.config = cluster.config.replace("scrape_interval: 2s", "scrape_interval: 1m");
    cluster.start("all-3")?;
    cluster.until_repaired("all-3")?;
    cluster.process("all-3")?.signal(Signal::Term)?;
    wait::until("it has handed over twice", PATIENCE, || {
        Ok((cluster.log("all-3").matches("handing targets over").count() == 2).then_some(()))
    })?;
    let told = Instant::now();
    cluster.stop("all-3")?;
    ensure!(told.elapsed() < Duration::from_secs(25), "the second signal has no effect");
    Ok(())
}

#[test]
fn one_machine_that_reaches_the_alertmanager_sends_and_resolves_all_alerts() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (alerts, address) = Alerts::start()?;
    let (mut cluster, has_series) = alerting(folder.path(), "expr: x", &address)?;
    has_series.store(false, Ordering::SeqCst);
    // No alert expires during the test, and none is sent again.
    cluster.flags.push("--rules.alert.resend-delay=10m".to_owned());
    cluster.launch("all-1")?;
    let reaching = cluster.config.clone();
    cluster.config = reaching.replace(&address, &free_address()?);
    cluster.launch("all-2")?;
    cluster.config = reaching.replace(&format!("'{address}'"), "");
    cluster.launch("all-3")?;
    until_each_evaluates(&cluster)?;
    has_series.store(true, Ordering::SeqCst);
    alerts.until_active(GROUPS)?;
    has_series.store(false, Ordering::SeqCst);
    alerts.until_active(0)
}

#[test]
fn the_last_machine_renews_the_alerts_that_are_still_active_and_no_others() -> Result<()> {
    const VALIDITY_MS: i64 = 40_000;
    let folder = tempfile::tempdir()?;
    let (alerts, address) = Alerts::start()?;
    let (mut cluster, _) = alerting(folder.path(), "expr: vector(1)", &address)?;
    cluster.flags.push(format!("--rules.alert.resend-delay={}ms", VALIDITY_MS / 4));
    cluster.start_all()?;
    until_each_evaluates(&cluster)?;
    alerts.until_active(GROUPS)?;
    cluster.kill("all-2")?;
    cluster.kill("all-3")?;
    let killed_ms = now_ms();
    // As if an owner that is only cut off had resolved its alert.
    let rules = cluster.data_of("all-1", "/api/v1/rules")?;
    let is_foreign = |name: &String| !rules.to_string().contains(&format!("\"{name}\""));
    let resolved = (0..GROUPS).map(|n| format!("A{n}")).find(is_foreign).context("all-1 has all groups")?;
    alerts.put(json!({ "labels": { "alertname": resolved } }));
    wait::until("all others are renewed", PATIENCE, || {
        Ok((alerts.ending_after(killed_ms + VALIDITY_MS).len() >= GROUPS - 1).then_some(()))
    })?;
    // As if the others had taken over a group of this machine, too.
    let own = (0..GROUPS).map(|n| format!("A{n}")).find(|name| !is_foreign(name)).context("all-1 has no group")?;
    let fires = |name: &String| alerts.active().iter().any(|alert| alert["labels"]["alertname"] == *name);
    let resolved_ms = now_ms();
    wait::until("the rest is renewed again", PATIENCE, || {
        // A renewal can be under way.
        if now_ms() < resolved_ms + VALIDITY_MS / 10 {
            alerts.put(json!({ "labels": { "alertname": own } }));
        }
        Ok((alerts.ending_after(resolved_ms + VALIDITY_MS * 3 / 2).len() >= GROUPS - 2).then_some(()))
    })?;
    ensure!(!fires(&resolved) && !fires(&own), "{resolved} or {own} fires again: {:?}", alerts.active());
    cluster.until_says("all-1", "No Raft leader responds to this node").map(drop)
}

#[test]
fn replace_gives_the_named_machine_the_samples_and_the_vote_of_one_that_runs() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.start_all()?;
    cluster.write("all-1", &sample(0))?;
    let spares = [cluster.add_equal_node()?, cluster.add_equal_node()?];
    for spare in &spares {
        cluster.start(spare)?;
        cluster.until_metric(spare, "narthex_cluster_joined", 1.0)?;
    }
    NODES.iter().try_for_each(|name| cluster.until_repaired(name))?;
    for (new, reason) in [("all-9", "is not another running node"), ("all-2", "has a vote already")] {
        let rejected = admin(&cluster, &["replace", "all-1", new]).err().context("it is accepted")?;
        ensure!(rejected.to_string().contains(&format!("{new} {reason}")), "{rejected}");
    }
    let swapped = admin(&cluster, &["replace", "all-5", "all-1"]).err().context("swapped names are accepted")?;
    ensure!(swapped.to_string().contains("all-5 holds neither samples nor a vote"), "{swapped}");
    admin(&cluster, &["replace", "all-1", "all-5"])?;
    cluster.until_ended("all-1")?;
    cluster.until_repaired("all-5")?;
    cluster.until_number("all-5", COUNT, 1.0)?;
    let voters = admin(&cluster, &["voters"])?;
    ensure!(
        Vec::from_iter(voters.lines().filter_map(|line| line.split(' ').nth(1))) == ["all-2", "all-3", "all-5"],
        "{voters}"
    );
    cluster.start("all-1")?;
    cluster.until_metric("all-1", "narthex_cluster_joined", 1.0)?;
    admin(&cluster, &["replace", "all-5", "all-1"])?;
    cluster.until_ended("all-5")?;
    cluster.until_repaired("all-1")
}

#[test]
fn a_backup_leads_back_to_one_process() -> Result<()> {
    let tool = Tool::new()?;
    let mut cluster = Cluster::with_all_in_one_nodes(&tool.path("cluster"), 3)?;
    cluster.flags.push("--web.enable-backup-api".to_owned());
    cluster.start_all()?;
    cluster.write("all-1", &sample(0))?;
    let backup = format!("backup --url={} backup", cluster.http("all-2"));
    wait::until_ok("the backup is made", PATIENCE, || tool.check(&backup, 0, &[]))?;
    NODES.iter().try_for_each(|name| cluster.kill(name))?;
    let setup = Setup::narthex(&tool.path("single"))?.with_flag("--web.enable-backup-api");
    let mut single = setup.with_flag("--web.enable-block-upload").start()?;
    tool.check(&format!("restore --url={} backup", single.setup.address()), 0, &[])?;
    ensure!(single.number(COUNT, now_ms())? == 1.0);
    Ok(())
}
