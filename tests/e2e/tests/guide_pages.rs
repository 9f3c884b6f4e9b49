//! Runs the examples of the pages on a central cluster, cardinality, Grafana, tenants, monitoring and chaos testing.

mod beside_production;
mod tenants;

use std::fs;
use std::path::Path;
use std::sync::mpsc;

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::fake_server::{self, Page};
use e2e::narthex::{Server, Setup, binary};
use e2e::process::{self, Process};
use e2e::{peer, wait};
use harness::{free_address, now_ms};
use serde_json::Value;

use crate::documents::code_after;
use crate::importing::Tool;

const CARDINALITY: &str = include_str!("../../../docs/guides/cardinality.md");
const CENTRAL: &str = include_str!("../../../docs/guides/central-cluster.md");
const CHAOS: &str = include_str!("../../../docs/operate/chaos-testing.md");
const GRAFANA: &str = include_str!("../../../docs/guides/grafana.md");
const REMOTE_WRITE: &str = include_str!("../../../docs/guides/remote-write.md");
const MONITORING: &str = include_str!("../../../docs/operate/monitoring.md");

/// The addresses that Narthex has in the pages.
const ADDRESSES: [&str; 7] = [
    "narthex.example.com:9090",
    "narthex.example:9090",
    "narthex:9090",
    "localhost:9090",
    "a:9090",
    "b:9090",
    "c:9090",
];

/// The folder in which examples run, and the server that they address.
struct Examples {
    tool: Tool,
    setup: Setup,
}

impl Examples {
    fn new() -> Result<Examples> {
        let tool = Tool::new()?;
        fs::write(tool.path(".curlrc"), "fail\nsilent\nshow-error\nnoproxy = \"*\"\n")?;
        let tenants = format!("--tenants.file={}", tool.path("tenants.yml").display());
        let setup = Setup::narthex(&tool.path(""))?.with_flag(&tenants).with_flag("--web.enable-admin-api");
        Ok(Examples { tool, setup })
    }

    fn start(&self, config: &str, tenants: &str) -> Result<Server> {
        fs::write(self.tool.path("tenants.yml"), tenants)?;
        self.setup.clone().with_config(&self.localise(config)).start()
    }

    fn localise(&self, text: &str) -> String {
        ADDRESSES.iter().fold(text.to_owned(), |text, address| text.replace(address, &self.setup.address()))
    }

    /// Starts a shell command with the folder of `binary` in its path.
    fn launch(&self, binary: &Path, line: &str, log: &str) -> Result<Process> {
        let binaries = binary.parent().context("the program is in a folder")?.display();
        let mut command = process::command(Path::new("sh"));
        command.args(["-c", &format!("PATH='{binaries}':\"$PATH\"; exec {}", self.localise(line))]);
        command.current_dir(self.tool.path("")).env("HOME", self.tool.path("")).env("no_proxy", "*");
        fs::write(self.tool.path(log), "")?;
        Process::start(command, &self.tool.path(log))
    }

    /// Runs a command that must succeed and print `expected`. Returns its output.
    fn check(&self, line: &str, expected: &str) -> Result<String> {
        let mut process = self.launch(&binary()?, line, "command.log")?;
        let is_success = process.exit(PATIENCE)?.success();
        let output = process.log();
        ensure!(is_success && output.contains(expected), "{line}: {output}");
        Ok(output)
    }
}

/// The first indented command of a page that contains `words`.
fn command(page: &str, words: &str) -> Result<String> {
    let page = page.replace("\\\n", "");
    let line = page.lines().find(|line| line.starts_with("    ") && line.contains(words));
    Ok(line.with_context(|| format!("the page has no command with {words}"))?.trim().to_owned())
}

fn push(server: &mut Server, text: &str) -> Result<()> {
    let path = "/api/v1/import/prometheus/metrics/job/shop";
    server.client.request("POST", path, &[], text.as_bytes())?.success("push").map(drop)
}

#[test]
fn prometheus_and_vmagent_write_to_a_central_cluster() -> Result<()> {
    harness::use_real_clock();
    let examples = Examples::new()?;
    let Some(prometheus) = Setup::prometheus(&examples.tool.path("eu"))? else { return Ok(()) };
    let Some(victoria_metrics) = peer::find("VICTORIA_METRICS")? else { return Ok(()) };
    let tenants = code_after(CENTRAL, "## Configure Narthex", "yaml")?;
    let _server = examples.start(code_after(CENTRAL, "add a query offset", "yaml")?, tenants)?;

    let job = "scrape_configs: [{job_name: j, scrape_interval: 1s, static_configs: [{targets: ['narthex:9090']}]}]";
    let config = code_after(CENTRAL, "## Configure Prometheus", "yaml")?.to_owned() + job;
    let _prometheus = prometheus.with_config(&examples.localise(&config)).start()?;
    fs::write(examples.tool.path("scrape.yml"), examples.localise(job))?;
    let vmagent = format!("{} -httpListenAddr={}", command(CENTRAL, "vmagent ")?, free_address()?);
    let _vmagent = examples.launch(&victoria_metrics, &vmagent, "vmagent.log")?;

    for (words, expected) in [
        ("status/pairs", r#""replica":"prom-0""#),
        ("query instant", r#"{cluster="eu"} => 1 "#),
        ("query instant", r#"{cluster="us"} => 1 "#),
        ("admin senders", r#"up{cluster="eu", ha_pair="eu"}"#),
    ] {
        let line = command(CENTRAL, words)?;
        wait::until_ok(expected, PATIENCE, || examples.check(&line, expected))?;
    }
    Ok(())
}

#[test]
fn a_replica_of_the_guide_renames_an_exporters_cluster_label_and_alerts_without_its_own_name() -> Result<()> {
    harness::use_real_clock();
    let examples = Examples::new()?;
    let Some(prometheus) = Setup::prometheus(&examples.tool.path("eu"))? else { return Ok(()) };
    let _server = examples.start("{}", code_after(REMOTE_WRITE, "Give this `--tenants.file`", "yaml")?)?;
    let page = |body: &str| Page { status: "200 OK", content_type: "text/plain", body: body.into() };
    let exporter = fake_server::start(move |_| page("health{cluster=\"search\"} 1\n"))?;
    let (sender, alerts) = mpsc::channel();
    let alertmanager = fake_server::listen(move |_, body| {
        drop(sender.send(serde_json::from_slice::<Value>(body)));
        page("")
    })?;
    let rules = examples.tool.path("rules.yml");
    fs::write(&rules, "groups: [{name: g, interval: 1s, rules: [{alert: A, expr: vector(1)}]}]")?;
    let replica = code_after(CENTRAL, "## Configure Prometheus", "yaml")?;
    let alerting = format!("  alertmanagers: [{{static_configs: [{{targets: ['{alertmanager}']}}]}}]\n");
    let config = format!(
        "{}rule_files: ['{}']\nscrape_configs:\n- job_name: j\n  scrape_interval: 1s\n  \
         static_configs: [{{targets: ['{exporter}']}}]\n  {}",
        replica.replace("remote_write:\n", &(alerting + "remote_write:\n")),
        rules.display(),
        code_after(REMOTE_WRITE, "rename the exporter's label", "yaml")?.replace('\n', "\n  "),
    );
    let _prometheus = prometheus.with_config(&examples.localise(&config)).start()?;

    let labels = alerts.recv_timeout(PATIENCE)??[0]["labels"].clone();
    ensure!(labels["cluster"] == "eu" && labels["__replica__"].is_null(), "{labels}");
    let query = "narthex tool query instant http://narthex:9090 health";
    wait::until_ok("the series", PATIENCE, || examples.check(query, r#"cluster="eu", exported_cluster="search""#))?;
    Ok(())
}

#[test]
fn the_tenants_file_for_the_prometheus_operator_is_valid() -> Result<()> {
    let tool = Tool::new()?;
    fs::write(tool.path("tenants.yml"), code_after(CENTRAL, "The Operator adds the labels", "yaml")?)?;
    tool.check("check tenants tenants.yml", 0, &[])
}

#[test]
fn a_cardinality_explosion_is_found_dropped_and_deleted() -> Result<()> {
    let examples = Examples::new()?;
    let mut server = examples.start("{}", "{}")?;
    push(&mut server, "http_requests_total{user_id=\"1\"} 1\n")?;
    examples.check(&command(CARDINALITY, "status/tsdb")?, "user_id")?;
    examples.check(&command(CARDINALITY, "status/limits")?, r#""series":1,"#)?;
    examples.check(&command(CARDINALITY, "tool usage")?, "http_requests_total (unused)")?;
    server.stop()?;

    let mut server = examples.start("{}", code_after(CARDINALITY, "Drop the new series", "yaml")?)?;
    push(&mut server, "http_requests_total{user_id=\"2\"} 10\nhttp_requests_total 100\n")?;
    let sum = "curl localhost:9090/api/v1/query -d 'query=sum(http_requests_total)'";
    examples.check(sum, r#""101""#)?;
    examples.check(&command(CARDINALITY, "delete_series")?, "")?;
    examples.check(sum, r#""100""#).map(drop)
}

#[test]
fn the_token_of_a_grafana_data_source_only_reads() -> Result<()> {
    let examples = Examples::new()?;
    let printed = examples.check(&command(GRAFANA, "tool token")?, "sha256")?;
    let line = |start: &str| printed.lines().find(|line| line.starts_with(start)).with_context(|| printed.clone());
    let tenants = format!("enabled: true\ntenants:\n  team-a:\n    tokens:\n    {}\n", line("- {")?);
    let _server = examples.start("{}", &tenants)?;

    let file = code_after(GRAFANA, "## Authenticate as a tenant", "yaml")?.replace("narthex_…", line("narthex_")?);
    let file: Value = serde_saphyr::from_str(&file)?;
    let source = &file["datasources"][0];
    let name = source["jsonData"]["httpHeaderName1"].as_str().context("a header name")?;
    let value = source["secureJsonData"]["httpHeaderValue1"].as_str().context("a header value")?;
    examples.check(&format!("{} -H '{name}: {value}'", command(GRAFANA, "curl ")?), "success")?;
    let write = examples.setup.client().request("POST", "/api/v1/write", &[(name, value)], &[])?;
    ensure!(write.status == 403, "{}", write.excerpt());
    Ok(())
}

#[test]
fn narthex_scrapes_itself_and_loads_the_mixin() -> Result<()> {
    let examples = Examples::new()?;
    fs::copy(harness::checkout().join("deploy/mixin/alerts.yml"), examples.tool.path("alerts.yml"))?;
    let config = code_after(MONITORING, "Scrape `/metrics`", "yaml")?.replace("alertmanager:9093", &free_address()?);
    let mut server = examples.start(&(config + "global: {scrape_interval: 1s}"), "{}")?;
    wait::until_ok("the node is scraped", PATIENCE, || server.number("up{job='narthex'} == 1", now_ms()))?;
    examples.check("curl localhost:9090/api/v1/rules", r#""name":"Narthex"#).map(drop)
}

#[test]
fn the_canary_of_the_chaos_testing_page_passes() -> Result<()> {
    harness::use_real_clock();
    let examples = Examples::new()?;
    let _server = examples.start("{}", "{}")?;
    examples.check(&command(CHAOS, "tool canary")?.replace("=10m", "=1s"), "PASSED").map(drop)
}

#[test]
fn the_canary_exits_with_4_after_too_much_downtime() -> Result<()> {
    harness::use_real_clock();
    let examples = Examples::new()?;
    let _server = examples.start("{}", "{}")?;
    // The canary writes once a second, so any server exceeds this limit.
    let line = "narthex tool canary --url=http://localhost:9090 --duration=2s --max-downtime=100ms";
    let mut canary = examples.launch(&binary()?, line, "canary.log")?;
    ensure!(canary.exit(PATIENCE)?.code() == Some(4), "{}", canary.log());
    Ok(())
}
