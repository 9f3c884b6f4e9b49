//! The trial beside production, with a real Prometheus and Alertmanager.

use std::fs;
use std::sync::PoisonError;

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

/// Each server's alert has a label of its own, so that Alertmanager notifies of each.
fn rules(sender: &str) -> String {
    let alert = format!("{{alert: Busy, expr: 'sum by (cluster) (queue) > 0', labels: {{sender: {sender}}}}}");
    format!("groups: [{{name: g, rules: [{alert}]}}]")
}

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

    let narthex = examples.start("", "{}")?;
    let exporter =
        fake_server::start(|_| Page { status: "200 OK", content_type: "text/plain", body: "queue 3\n".into() })?;
    fs::write(path("eu/rules.yml"), rules("prometheus"))?;
    let production = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s, external_labels: {{cluster: eu}}}}\n\
         rule_files: [rules.yml]\nalerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}\n\
         scrape_configs: [{{job_name: j, static_configs: [{{targets: ['{exporter}']}}]}}]\n"
    );
    let config = production + &examples.localise(code_after(GUIDE, "Add this to `prometheus.yml`", "yaml")?);
    let prometheus = prometheus.with_config(&config).with_flag(SHORT_LOOKBACK).start()?;

    fs::create_dir(path("dashboards"))?;
    fs::write(path("dashboards/a.json"), json!({"panels": [{"targets": [{"expr": "queue"}]}]}).to_string())?;
    fs::write(path("rules.yml"), rules("narthex"))?;
    let compare = command(GUIDE, "tool compare")?.replace("prometheus:9090", &prometheus.setup.address());
    let compare = format!("{compare} {SHORT_LOOKBACK} --end=-10s");
    wait::until_ok("equal results", PATIENCE, || examples.check(&compare, "2 equal, 0 different"))?;

    examples.check(&command(GUIDE, "check rules")?, "SUCCESS")?;
    let trial = code_after(GUIDE, "Put this into `narthex.yml`", "yaml")?
        .replace("interval: 1m", "interval: 1s")
        .replace("offset: 1m", "offset: 10s")
        .replace("alertmanager:9093", &address);
    narthex.kill()?;
    let narthex = examples.start(&trial, "{}")?;
    wait::until_ok("the trial's alert", PATIENCE, || {
        let listed =
            Client::new(&address, PATIENCE).get("/api/v2/alerts?filter=sender%3Dnarthex")?.success("alerts")?;
        let alerts: Value = serde_json::from_slice(&listed.body)?;
        ensure!(alerts[0]["receivers"] == json!([{"name": "narthex-trial"}]), "{alerts}");
        Ok(())
    })?;
    examples.check(&command(GUIDE, "tool canary")?.replace("=2m", "=3s"), "0 lost")?;
    wait::until_ok("no gap after the kill", PATIENCE, || examples.check(&compare, "2 equal, 0 different"))?;
    ensure!(has_paged(&pages, r#""sender":"prometheus""#) && !has_paged(&pages, "narthex"));

    let relabelling = "  alert_relabel_configs:\n    - {target_label: trial, replacement: narthex}\n";
    narthex.stop()?;
    let narthex = examples.start(&trial.replace(relabelling, ""), "{}")?;
    wait::until("a page from Narthex", PATIENCE, || Ok(has_paged(&pages, r#""sender":"narthex""#).then_some(())))?;

    // The way back needs nothing from Narthex.
    narthex.stop()?;
    let mut prometheus = prometheus;
    ensure!(prometheus.number("count(ALERTS{alertstate='firing'})", harness::now_ms() - 2000)? == 1.0);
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
