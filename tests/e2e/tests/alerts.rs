//! Alerts on their way from a rule to a receiver, through a real Alertmanager.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::fake_server::{self, Bodies};
use e2e::narthex::{START_TIMEOUT, Server, Setup};
use e2e::process::{self, Process};
use e2e::write::{self, Series};
use e2e::{api, peer, wait};
use harness::{Client, now_ms};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Everything is sent at once, and nothing twice.
const ALERTMANAGER: &str = "route: {receiver: hook, group_by: ['...'], group_wait: 10ms, group_interval: 50ms}\n\
                            receivers: [{name: hook, webhook_configs: [{url: 'http://RECEIVER/'}]}]\n";

const RULES: &str = "groups:\n- name: rooms\n  rules:\n  - alert: TooHot\n    expr: heat > 50\n    for: 2s\n\
                     \x20   labels: {severity: page}\n\
                     \x20   annotations: {summary: '{{ $labels.room }} has {{ $value }} °C'}\n";

pub(crate) fn start_alertmanager(binary: &Path, folder: &Path, routes: &str) -> Result<(Process, String)> {
    let address = harness::free_address()?;
    let config = folder.join("alertmanager.yml");
    std::fs::write(&config, routes).context("write the configuration")?;
    let (binary, root) = e2e::alertmanager::relocate(binary, folder)?;
    let mut command = process::command(&binary);
    command.current_dir(root);
    command.arg(format!("--config.file={}", config.display()));
    command.arg(format!("--storage.path={}", folder.join("alertmanager").display()));
    command.args([&format!("--web.listen-address={address}"), "--cluster.listen-address="]);
    let mut process = Process::start(command, &folder.join("log of the alertmanager"))?;
    process.until_ready(&address, "/-/ready", START_TIMEOUT)?;
    Ok((process, address))
}

fn push(server: &mut Server, celsius: f64) -> Result<()> {
    let mut series = Series::new("heat", &[("room", "lab")]);
    series.samples.push((now_ms(), celsius));
    write::push(&mut server.client, &[series])
}

/// The alerts that the receiver has got.
fn received(bodies: &Bodies) -> Result<Vec<Value>> {
    let bodies = bodies.lock().expect("the receiver does not panic").clone();
    let mut alerts = Vec::new();
    for body in bodies {
        let message: Value = serde_json::from_slice(&body).context("a message of the Alertmanager")?;
        alerts.extend(message["alerts"].as_array().context("no alerts")?.iter().cloned());
    }
    Ok(alerts)
}

#[test]
fn an_alert_is_pending_then_fires_and_is_resolved() -> Result<()> {
    let Some(binary) = peer::find("ALERTMANAGER")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let (receiver, bodies) = fake_server::start_receiver()?;
    let (_alertmanager, address) =
        start_alertmanager(&binary, folder.path(), &ALERTMANAGER.replace("RECEIVER", &receiver))?;
    let rules = folder.path().join("rules.yml");
    // As PowerShell writes it.
    let utf_16 = format!("\u{feff}{RULES}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    std::fs::write(&rules, utf_16).context("write the rules")?;
    let config = format!(
        "global: {{evaluation_interval: 200ms}}\nrule_files: ['{}']\n\
         alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}\n",
        rules.display()
    );
    let setup = Setup::narthex(&folder.path().join("narthex"))?.with_config(&config);
    let mut server = setup.start()?;
    let found = api::get(&mut server.client, "/api/v1/alertmanagers")?;
    ensure!(found["activeAlertmanagers"][0]["url"] == format!("http://{address}/api/v2/alerts"), "{found}");

    push(&mut server, 60.0)?;
    wait::until("the alert is pending", TIMEOUT, || {
        let before = received(&bodies)?;
        let alerts = api::get(&mut server.client, "/api/v1/alerts")?;
        let alert = &alerts["alerts"][0];
        ensure!(alert["state"] != "firing", "it was never pending: {alert}");
        let is_pending = alert["state"] == "pending";
        ensure!(!is_pending || before.is_empty(), "it is pending, and was sent: {before:?}");
        Ok(is_pending.then_some(()))
    })?;
    let firing = wait::until("the alert fires", TIMEOUT, || Ok(received(&bodies)?.into_iter().next()))?;
    ensure!(firing["status"] == "firing", "{firing}");
    ensure!(firing["labels"] == serde_json::json!({"alertname": "TooHot", "room": "lab", "severity": "page"}));
    ensure!(firing["annotations"]["summary"] == "lab has 60 °C", "{firing}");
    let link = format!("http://{}/graph?g0.expr=heat+%3E+50&g0.tab=1", setup.address());
    ensure!(firing["generatorURL"] == link, "{firing}");

    push(&mut server, 20.0)?;
    let resolved = wait::until("the alert is resolved", TIMEOUT, || Ok(received(&bodies)?.into_iter().nth(1)))?;
    ensure!(resolved["status"] == "resolved" && resolved["startsAt"] == firing["startsAt"], "{resolved}");
    let known = Client::new(&address, TIMEOUT).get("/api/v2/alerts")?.success("the alerts of the Alertmanager")?;
    ensure!(known.excerpt() == "[]", "{}", known.excerpt());
    server.stop()?;
    ensure!(received(&bodies)?.len() == 2, "each state is sent once: {:?}", received(&bodies)?);
    Ok(())
}
