//! Sites that fall silent, or were away for long. The layout *centre* of `chaos` has real servers.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::alertmanager::Alertmanager;
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::{Setup, binary};
use e2e::write::{self, Series};
use e2e::{api, process, wait};
use harness::now_ms;

#[test]
fn a_silent_site_is_named_and_its_alert_ends_only_on_its_word() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let rules = folder.path().join("rules.yml");
    std::fs::write(&rules, "groups: [{name: g, interval: 500ms, rules: [{alert: A, expr: m == 1, for: 1ms}]}]")?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.config = format!("rule_files: [{rules:?}]");
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.start_all()?;
    let write = |name, at_ms, value| {
        cluster.write("querier-1", &[Series::new(name, &[("site", "eu")]).with_sample(at_ms, value)])
    };
    let until_has = |path: &str, words: &str| {
        wait::until_ok(words, PATIENCE, || {
            let text = cluster.text("querier-1", path)?;
            ensure!(text.contains(words), "{text}");
            Ok(())
        })
    };
    write("up", now_ms() - 615_000, 1.0)?;
    write("up", now_ms() - 600_000, 1.0)?;
    write("m", now_ms(), 1.0)?;
    cluster.until_says("querier-1", "info: NarthexSiteOverdue on querier-1, ruler-1")?;
    until_has("/api/v1/explain?query=up", r#"Site {site=\"eu\"} is silent"#)?;
    until_has("/api/v1/alerts", "firing")?;
    write("m", now_ms(), 0.0)?;
    until_has("/api/v1/alerts", r#""heldBecause":"Site {site=\"eu\"} is silent"#)?;
    let backlog = (0..42).rev().map(|scrape| (now_ms() + 1000 - scrape * 15_000, 1.0)).collect();
    cluster.write("querier-1", &[Series { samples: backlog, ..Series::new("up", &[("site", "eu")]) }])?;
    until_has("/api/v1/alerts", r#""alerts":[]"#)
}

#[test]
fn the_printed_import_fills_the_gap_of_a_site_that_was_away_for_longer_than_the_window() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(setup) = Setup::prometheus(&folder.path().join("site"))? else { return Ok(()) };
    let mut site = setup.with_config("global: {external_labels: {site: eu}}").start()?;
    let mut centre = Setup::narthex(&folder.path().join("centre"))?.with_flag("--web.enable-block-upload").start()?;
    let end_ms = now_ms() - 60_000;
    let samples = Vec::from_iter((0..300).rev().map(|minute| (end_ms - minute * 60_000, 1.0)));
    write::push(&mut site.client, &[Series { samples: samples.clone(), ..Series::new("m", &[]) }])?;
    let backlog = write::body(&[Series { samples, ..Series::new("m", &[("site", "eu")]) }]);
    ensure!(centre.client.request("POST", "/api/v1/write", &write::HEADERS, &backlog)?.status == 400);
    ensure!(centre.number("count_over_time(m[6h])", end_ms)? < 200.0);

    let problems = api::get(&mut centre.client, "/api/v1/status/problems")?.to_string();
    let printed = problems.split('`').find(|part| part.starts_with("narthex tool import")).context(problems.clone())?;
    let printed = printed.replace("NARTHEX_URL", &format!("http://{}", centre.setup.address()));
    let printed = printed.replace("SENDER_URL", &format!("http://{}", site.setup.address()));
    let output = process::command(&binary()?).args(printed.split(' ').skip(1)).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    ensure!(centre.number("count_over_time(m[6h])", end_ms)? == 300.0);
    Ok(())
}

const ALERTS: usize = 12;

#[test]
fn groups_go_on_waiting_when_they_return_to_the_only_node_that_their_sender_knows() -> Result<()> {
    check_return_of_receiver(|_| {
        std::thread::sleep(Duration::from_secs(35));
        Ok(())
    })
}

#[test]
fn alerts_stay_held_when_their_groups_return_to_the_only_node_that_their_sender_knows() -> Result<()> {
    check_return_of_receiver(|cluster| {
        wait::until_ok("all alerts are held", PATIENCE, || {
            let alerts = cluster.text("all-2", "/api/v1/alerts")?;
            ensure!(alerts.matches("senders may still have a backlog").count() == ALERTS, "{alerts}");
            Ok(())
        })?;
        cluster.until_number("all-2", "count(time() - timestamp(ALERTS) < 3)", ALERTS as f64)
    })
}

/// Kills the node that has received all samples, and starts it after `meanwhile`. No alert may resolve.
fn check_return_of_receiver(meanwhile: impl Fn(&Cluster) -> Result<()>) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let rules = folder.path().join("rules.yml");
    let group =
        |n| format!("{{name: g{n}, interval: 1s, rules: [{{alert: A{n}, expr: 'count_over_time(m[10s])'}}]}}, ");
    std::fs::write(&rules, format!("groups: [{}]", String::from_iter((0..ALERTS).map(group))))?;
    let (alertmanager, address) = Alertmanager::start()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.config = format!(
        "rule_files: [{rules:?}]\nalerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}\n"
    );
    cluster.start_all()?;
    wait::until_ok("the alerts fire, and the rulers know the sender", PATIENCE, || {
        cluster.write("all-1", &[Series::new("m", &[]).with_sample(now_ms(), 1.0)])?;
        let has_old_sample = cluster.query("all-2", "m offset 5s")?.result.series().len() == 1;
        ensure!(has_old_sample && alertmanager.alerts().len() == ALERTS);
        Ok(())
    })?;
    cluster.kill("all-1")?;
    meanwhile(&cluster)?;
    cluster.start_all()?;
    // A ruler without the hold resolves the alerts at its first evaluation.
    std::thread::sleep(Duration::from_secs(10));
    ensure!(alertmanager.resolved().is_empty(), "{:?}", alertmanager.resolved());
    ensure!(!cluster.log("all-1").contains("Narthex was not running"), "{}", cluster.log("all-1"));
    Ok(())
}
