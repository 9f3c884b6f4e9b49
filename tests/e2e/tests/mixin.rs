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
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::documents::code_after;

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

#[test]
fn the_dashboard_of_tenants_shows_what_a_tenant_costs_and_its_queries_name_their_sender() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?;
    let samples = folder.path().join("samples.om");
    std::fs::write(&samples, format!("old 1 {}\n# EOF\n", now_ms() / 1000 - 86_400))?;
    let rules = "groups: [{name: g, interval: 1s, rules: [{record: total, expr: sum(orders)}]}]";
    std::fs::write(folder.path().join("a.yml"), rules)?;
    let rights = ["read", "write", "upload"];
    let token = json!({"name": "grafana", "sha256": harness::hex(&Sha256::digest("secret")), "rights": rights});
    let a = json!({"max_series": 1000, "rule_files": ["a.yml"], "tokens": [token]});
    let tenants = folder.path().join("tenants.yml");
    std::fs::write(&tenants, json!({"enabled": true, "tenants": {"a": a, "idle": {}}}).to_string())?;
    let setup =
        setup.with_flag(&format!("--tenants.file={}", tenants.display())).with_flag("--web.enable-block-upload");
    let mut server = setup.clone().with_config(&config(&[&setup.address()], "")).start()?;

    std::fs::write(folder.path().join("a.token"), "secret")?;
    let mut import = e2e::process::command(&binary()?);
    import.args(["tool", "import", "--token-file=a.token", &format!("--url=http://{}", setup.address())]);
    let output = import.arg("--from=samples.om").current_dir(folder.path()).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    let mut of_a = setup.client().with_header("Authorization", "Bearer secret").with_header("X-Grafana-User", "bob");
    for expr in expressions(include_str!("../../../deploy/mixin/dashboards/tenants.json"))? {
        wait::until_ok(&expr, PATIENCE, || {
            let too_old = Series::new("late", &[]).with_sample(now_ms() - 5 * 3_600_000, 1.0);
            ensure!(e2e::write::push(&mut of_a, &[too_old]).is_err());
            e2e::write::push(&mut of_a, &[Series::new("orders", &[]).with_sample(now_ms(), 1.0)])?;
            e2e::api::query(&mut of_a, "orders", now_ms())?;
            let costs = server.query(&format!("({expr}) > 0"), now_ms())?;
            let has = |tenant: &str| costs.series().iter().any(|one| one.labels.values().any(|value| value == tenant));
            ensure!((has("a") || expr.contains("build_info")) && !has("idle"), "{costs:?}");
            Ok(())
        })?;
    }
    let listed = e2e::api::get(&mut of_a, "/api/v1/status/queries")?;
    ensure!(listed["slowest"][0]["token"] == "grafana" && listed["slowest"][0]["user"] == "bob", "{listed}");
    server.stop()
}

#[test]
fn the_query_of_the_guide_gives_the_bill_of_a_month() -> Result<()> {
    let query = code_after(include_str!("../../../docs/guides/tenants.md"), "## Show who costs what", "promql")?;
    // A sample each hour. The tenant `b` never queries, and has its blocks for half of the month.
    let series = [
        (r#"narthex_distributor_tenant_received_samples_total{tenant="a",instance="1"}"#, "0+1000000x720"),
        (r#"narthex_distributor_tenant_received_samples_total{tenant="a",instance="2"}"#, "0+1000000x720"),
        (r#"narthex_querier_tenant_query_seconds_total{tenant="a",source="api"}"#, "0+3600x720"),
        (r#"narthex_querier_tenant_query_seconds_total{tenant="a",source="rules"}"#, "0+360x720"),
        (r#"narthex_compactor_tenant_stored_bytes{tenant="a",instance="1"}"#, "50000000000+0x720"),
        (r#"narthex_compactor_tenant_stored_bytes{tenant="a",instance="2"}"#, "50000000000+0x720"),
        (r#"narthex_compactor_tenant_stored_bytes{tenant="b",instance="1"}"#, "_x361 100000000000+0x359"),
    ];
    let cents = [("a", 7200 + 7920 + 100), ("b", 100)];
    let test = json!({"evaluation_interval": "1h", "tests": [{
        "interval": "1h",
        "input_series": series.map(|(series, values)| json!({"series": series, "values": values})),
        "promql_expr_test": [{
            "expr": format!("round(100 * {query})"),
            "eval_time": "30d",
            "exp_samples": cents.map(|(tenant, cents)| json!({"labels": format!("{{tenant='{tenant}'}}"), "value": cents})),
        }],
    }]});
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("test.yml");
    std::fs::write(&file, test.to_string())?;
    let output = Command::new(binary()?).args(["tool", "test", "rules"]).arg(file).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    Ok(())
}
