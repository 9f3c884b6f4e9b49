//! Runs the tests of the alerts in `deploy/mixin`, and evaluates all its expressions on a cluster that also has the
//! metrics of a single process.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use e2e::alertmanager::Alertmanager;
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::{Setup, binary};
use e2e::wait;
use e2e::write::Series;
use harness::now_ms;
use serde_json::Value;

const DASHBOARDS: [&str; 4] = [
    include_str!("../../../deploy/mixin/dashboards/cluster.json"),
    include_str!("../../../deploy/mixin/dashboards/process.json"),
    include_str!("../../../deploy/mixin/dashboards/scaling.json"),
    include_str!("../../../deploy/mixin/dashboards/writes-and-queries.json"),
];

/// What Grafana puts in place of variables. Targets are scraped every second here.
const VARIABLES: [(&str, &str); 3] = [("$__rate_interval", "1m"), ("$job", ".*"), ("$instance", ".*")];

fn file(name: &str) -> PathBuf {
    harness::checkout().join("deploy/mixin").join(name)
}

#[test]
fn alerts_fire_when_they_should_and_not_in_a_rolling_restart() -> Result<()> {
    let output = Command::new(binary()?).args(["tool", "test", "rules"]).arg(file("tests.yml")).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    Ok(())
}

/// The expressions of panels and variables.
fn expressions(dashboard: &str) -> Result<Vec<String>> {
    let dashboard: Value = serde_json::from_str(dashboard)?;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let targets = list(&dashboard["panels"]).into_iter().flat_map(|panel| list(&panel["targets"]));
    let mut found: Vec<String> = targets.filter_map(|target| Some(target["expr"].as_str()?.to_owned())).collect();
    ensure!(found.len() > 10, "{found:?}");
    for variable in list(&dashboard["templating"]["list"]).iter().filter(|variable| variable["type"] == "query") {
        let query = variable["query"]["query"].as_str().context("the query of a variable")?;
        let inner = query.strip_prefix("label_values(").and_then(|rest| rest.rsplit_once(", "));
        found.push(inner.with_context(|| query.to_owned())?.0.to_owned());
    }
    let replaced = |expr: String| VARIABLES.iter().fold(expr, |expr, (name, value)| expr.replace(name, value));
    Ok(found.into_iter().map(replaced).collect())
}

fn config(targets: &[&str], more: &str) -> String {
    format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: ['{}']\nscrape_configs:\n- job_name: any\n  \
         static_configs: [{{targets: ['{}']}}]\n{more}",
        file("alerts.yml").display(),
        targets.join("', '")
    )
}

/// Checks that all rules were evaluated without an error.
fn ensure_healthy(cluster: &Cluster) -> Result<()> {
    let data = cluster.data_of("querier-1", "/api/v1/rules")?;
    let rules = data["groups"].as_array().context("groups")?.iter().flat_map(|group| group["rules"].as_array());
    let rules: Vec<&Value> = rules.flatten().collect();
    let failing: Vec<_> = rules.iter().filter(|rule| rule["health"] != "ok").collect();
    ensure!(rules.len() > 20 && failing.is_empty(), "{} rules, of which fail: {failing:?}", rules.len());
    Ok(())
}

#[test]
fn every_expression_of_alerts_and_dashboards_finds_its_series() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 2)?;
    for role in ["compactor", "distributor", "scraper", "store"] {
        cluster.add(role, "z1")?;
    }
    let names = cluster.names();
    cluster.config = config(&names.iter().map(|name| cluster.http(name)).collect::<Vec<_>>(), "");
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.start_all()?;

    // A single process sends its metrics to the cluster.
    let (_alertmanager, alerts_to) = Alertmanager::start()?;
    let more = format!(
        "remote_write: [{{url: 'http://{}/api/v1/write'}}]\nalerting: {{alertmanagers: [{{static_configs: [{{targets: \
         ['{alerts_to}']}}]}}]}}\n",
        cluster.http("distributor-1")
    );
    let one = Setup::narthex(&folder.path().join("one"))?;
    let one = one.clone().with_config(&config(&[&one.address()], &more)).start()?;
    let mut old = Series::new("old", &[]);
    old.samples.push((now_ms() - 5 * 3_600_000, 1.0));
    // Writes get 503 until the group has its partitions.
    wait::until_ok("an old sample is rejected", PATIENCE, || {
        let status = cluster.push("distributor-1", std::slice::from_ref(&old))?;
        ensure!(status == 400, "status {status}");
        Ok(())
    })?;

    wait::until_ok("all rules are healthy", PATIENCE, || ensure_healthy(&cluster))?;
    for dashboard in DASHBOARDS {
        for expr in expressions(dashboard)? {
            // Some panels show only what is wrong, and nothing is.
            let expr = expr.strip_suffix(" > 0").unwrap_or(&expr);
            wait::until_ok(expr, PATIENCE, || {
                let found = cluster.query("querier-1", expr)?;
                ensure!(found.annotations.is_empty() && !found.result.is_empty(), "{found:?}");
                Ok(())
            })?;
        }
    }
    one.stop()
}
