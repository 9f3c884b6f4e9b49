//! The trial beside production, with a real Prometheus and Alertmanager.

use std::fs;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, PoisonError};

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::fake_server::{self, Bodies, Page};
use e2e::narthex::Setup;
use e2e::{peer, wait};
use harness::Client;
use serde_json::{Value, json};

use super::{CENTRAL, Examples, command};
use crate::alerts::start_alertmanager;
use crate::documents::code_after;

const GUIDE: &str = include_str!("../../../../docs/start/beside-production.md");
/// Lets `compare` work on seconds of samples.
const SHORT_LOOKBACK: &str = "--query.lookback-delta=5s";

const RULES: &str = "groups: [{name: g, rules: [{alert: Busy, expr: 'sum by (cluster, incident) (queue) > 0'}]}]";

fn has_paged(pages: &Bodies, text: &str) -> bool {
    let pages = pages.lock().unwrap_or_else(PoisonError::into_inner);
    pages.iter().any(|page| String::from_utf8_lossy(page).contains(text))
}

#[test]
fn a_trial_compares_results_and_pages_nobody_until_the_switch() -> Result<()> {
    harness::use_real_clock();
    let mut examples = Examples::new()?;
    let Some(prometheus) = Setup::prometheus(&examples.tool.path("eu"))? else { return Ok(()) };
    let Some(alertmanager) = peer::find("ALERTMANAGER")? else { return Ok(()) };
    examples.setup = examples.setup.with_flag(SHORT_LOOKBACK);
    let path = |name: &str| examples.tool.path(name);

    let (receiver, pages) = fake_server::start_receiver()?;
    let routes = code_after(GUIDE, "It must be the first route", "yaml")?
        .replace("  routes:", "  group_by: ['...']\n  group_wait: 0s\n  routes:")
        .replace("# your receivers", &format!("- {{name: on-call, webhook_configs: [{{url: 'http://{receiver}/'}}]}}"));
    let (_alertmanager, address) = start_alertmanager(&alertmanager, &path(""), &routes)?;

    let narthex = examples.start(code_after(GUIDE, "as `narthex.yml`", "yaml")?, "{}")?;
    let incident = Arc::new(AtomicU8::new(1));
    let exposed = Arc::clone(&incident);
    let exporter = fake_server::start(move |_| {
        let body = format!("queue{{incident=\"{}\"}} 3\n", exposed.load(Ordering::Relaxed));
        Page { status: "200 OK", content_type: "text/plain", body: body.into() }
    })?;
    let until_paged = |number: u8| {
        incident.store(number, Ordering::Relaxed);
        wait::until("a page", PATIENCE, || Ok(has_paged(&pages, &format!(r#""incident":"{number}""#)).then_some(())))
    };
    fs::write(path("eu/rules.yml"), RULES)?;
    let alerting = format!("alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}\n");
    let scraping = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s, external_labels: {{cluster: eu}}}}\n\
         rule_files: [rules.yml]\nscrape_configs: [{{job_name: j, static_configs: [{{targets: ['{exporter}']}}]}}]\n"
    );
    let sending = scraping + &examples.localise(code_after(GUIDE, "Add this to `prometheus.yml`", "yaml")?);
    let production = prometheus.with_config(&format!("{sending}{alerting}")).with_flag(SHORT_LOOKBACK);
    let prometheus = production.start()?;

    fs::create_dir(path("dashboards"))?;
    fs::write(path("dashboards/a.json"), json!({"panels": [{"targets": [{"expr": "queue"}]}]}).to_string())?;
    fs::write(path("rules.yml"), RULES)?;
    let compare = command(GUIDE, "tool compare")?.replace("prometheus:9090", &prometheus.setup.address());
    let check_equal =
        |end: &str| examples.check(&format!("{compare} {SHORT_LOOKBACK} --end={end}"), "2 equal, 0 different");
    wait::until_ok("equal results", PATIENCE, || check_equal("-10s"))?;

    examples.check(&command(GUIDE, "check rules")?, "SUCCESS")?;
    let trial = code_after(GUIDE, "Put this into `narthex.yml`", "yaml")?
        .replace("interval: 1m", "interval: 1s")
        .replace("offset: 1m", "offset: 10s")
        .replace("alertmanager:9093", &address);
    narthex.kill()?;
    let narthex = examples.start(&trial, "{}")?;
    let restarted_s = harness::now_ms() / 1000;
    let alerts = |filter: &str| -> Result<Value> {
        let listed = Client::new(&address, PATIENCE).get(&format!("/api/v2/alerts?filter={filter}"))?;
        Ok(serde_json::from_slice(&listed.success("alerts")?.body)?)
    };
    let mut labels = wait::until_ok("the trial's alert", PATIENCE, || {
        let alerts = alerts("trial%3Dnarthex&filter=alertname%3DBusy")?;
        ensure!(alerts[0]["receivers"] == json!([{"name": "narthex-trial"}]), "{alerts}");
        Ok(alerts[0]["labels"].clone())
    })?;
    labels.as_object_mut().context("no labels")?.remove("trial");
    ensure!(labels == alerts("trial!%3Dnarthex")?[0]["labels"], "{labels}");
    examples.check(&command(GUIDE, "tool canary")?.replace("=2m", "=3s"), "0 lost")?;
    wait::until_ok("no gap after the kill", PATIENCE, || check_equal(&(restarted_s + 3).to_string()))?;
    until_paged(1)?;

    // The switch.
    narthex.stop()?;
    let narthex = examples.start(&trial.replace("    - {target_label: trial, replacement: narthex}\n", ""), "{}")?;
    prometheus.stop()?;
    let prometheus = production.clone().with_config(&sending).start()?;
    until_paged(2)?;

    // The rollback.
    prometheus.stop()?;
    let _prometheus = production.start()?;
    narthex.stop()?;
    let _narthex = examples.start(&trial, "{}")?;
    until_paged(3)?;
    ensure!(!has_paged(&pages, r#""trial""#));
    Ok(())
}

#[test]
fn a_rule_that_drops_the_site_label_is_corrected_as_the_guide_shows() -> Result<()> {
    let examples = Examples::new()?;
    let rule = "{record: 'job:requests:rate5m', expr: 'sum by (job) (rate(requests_total[5m]))'}";
    fs::write(examples.tool.path("rules.yml"), format!("groups: [{{name: api, rules: [{rule}]}}]"))?;
    let example = code_after(CENTRAL, "Check your rules before", "text")?;
    let (line, output) = example.split_once('\n').context("the example has no output")?;
    examples.tool.check(line.trim_start_matches("$ narthex tool "), 3, &[output])
}
