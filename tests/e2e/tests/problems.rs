//! What does not work is listed by every node, by `narthex admin status` and in metrics, and is sent as an alert.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::{Setup, binary};
use e2e::{api, fake_server, wait};
use serde_json::{Value, json};

#[test]
fn the_problems_of_a_cluster_are_shown_everywhere_and_sent_without_samples() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (alertmanager, bodies) = fake_server::start_receiver()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.config = format!("alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{alertmanager}']}}]}}]}}\n");
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.flag("querier-1", "--web.enable-lifecycle".to_owned());
    let scraper = cluster.add("scraper", "z1")?;
    cluster.start_all()?;

    std::fs::write(cluster.config_file("querier-1"), "global: {scrape_intervall: 1s}")?;
    ensure!(cluster.post("querier-1", "/-/reload").is_err(), "the file has a mistake");
    cluster.kill(&scraper)?;
    cluster.kill("ingester-1")?;
    let expected =
        ["NarthexGroupWithoutQuorum", "No scraper is up", "NarthexConfigRejected on querier-1", "scrape_intervall"];
    for name in ["ruler-1", "querier-1"] {
        expected.iter().try_for_each(|words| cluster.until_says(name, words).map(drop))?;
        let page = cluster.until_says(name, " is ready.")?;
        ensure!(page.starts_with("critical: NarthexGroupWithoutQuorum since "), "{page}");
        ensure!(!page.contains("an acknowledged write survives"), "{page}");
        let listed = cluster.data_of(name, "/api/v1/status/problems")?;
        ensure!(listed[1]["name"] == "NarthexRoleDown" && listed[1]["subject"] == "scraper", "{listed}");
        let counted = cluster.metric(name, "narthex_problems{name=\"NarthexRoleDown\",severity=\"critical\"}")?;
        ensure!(counted == [1.0], "{counted:?}");
    }
    let rulers = format!("--cluster.control-plane={}", cluster.grpc("ruler-1"));
    let status = Command::new(binary()?).args(["admin", "status", "--cluster.name=c", &rulers]).output()?;
    let printed = String::from_utf8_lossy(&status.stdout);
    ensure!(expected.iter().all(|words| printed.contains(words)), "{status:?}");

    let alert = wait::until_ok("the alert about the group", PATIENCE, || {
        let bodies = bodies.lock().expect("the receiver does not panic").clone();
        let mut alerts = bodies.iter().flat_map(|body| serde_json::from_slice::<Vec<Value>>(body)).flatten();
        alerts.find(|alert| alert["labels"]["subject"] == "group 0").context("not sent yet")
    })?;
    let labels = json!({"alertname": "NarthexGroupWithoutQuorum", "severity": "critical", "subject": "group 0"});
    ensure!(alert["labels"] == labels, "{alert}");
    ensure!(alert["annotations"]["runbook"] == "docs/runbooks.md#narthexgroupwithoutquorum", "{alert}");

    cluster.start("ingester-1")?;
    cluster.until_not_said("querier-1", "NarthexGroupWithoutQuorum")
}

#[test]
fn a_single_process_names_what_it_runs_with_and_what_has_no_effect() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?.with_config("runtime: {gogc: 50}");
    let mut server = setup.with_flag("--web.console.templates=x").start()?;
    let page = String::from_utf8(server.client.get("/-/ready")?.body)?;
    ensure!(page.starts_with("Prometheus Server is Ready.\ninfo: NarthexFlagWithoutEffect since "), "{page}");
    ensure!(page.contains("--web.console.templates has no effect") && page.contains("runtime"), "{page}");
    let given = api::get(&mut server.client, "/api/v1/status/flags/given")?.to_string();
    ensure!(given.contains("\"storage.tsdb.path\"") && !given.contains("query.timeout"), "{given}");
    let log = server.process.plain_log();
    let first = log.lines().take(4).collect::<Vec<_>>().join("\n");
    ensure!(["version=", "prometheus.yml", "retention="].iter().all(|part| first.contains(part)), "{first}");
    Ok(())
}
