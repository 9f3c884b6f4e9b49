//! Scrape jobs, rules and alerts of tenants, in one process and in a cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::cluster::Cluster;
use e2e::fake_server::{self, Page};
use e2e::narthex::Setup;
use e2e::operator::ENTRY as OPERATOR;
use e2e::wait;
use harness::{Client, Response};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);

/// All tenants store this group. Its template lists the jobs that the tenant can read.
const STORED: &str = "name: g\nrules:\n- alert: Same\n  expr: count(m)\n  annotations:\n    \
                      jobs: '{{ range query \"m\" }}{{ .Labels.job }}{{ end }}'\n";

/// The files of a test, and what its two Alertmanagers have received.
struct Surroundings {
    folder: PathBuf,
    config: String,
    own_alertmanager: String,
    /// Alertmanager, `X-Scope-OrgID`, `__tenant_id__` and annotation of each alert `Same`.
    received: Arc<Mutex<BTreeSet<String>>>,
}

impl Surroundings {
    fn new(folder: &Path) -> Result<Surroundings> {
        let page = |body: &str| Page { status: "200 OK", content_type: "text/plain; version=0.0.4", body: body.into() };
        let target = fake_server::start(move |_| page("# HELP m help\nm 1\n"))?;
        let received = Arc::<Mutex<BTreeSet<String>>>::default();
        let alertmanager = |name: &'static str| {
            let received = Arc::clone(&received);
            fake_server::listen(move |head, body| {
                let tenant = head.lines().find_map(|line| line.strip_prefix("x-scope-orgid: ")).unwrap_or("-");
                let alerts: Vec<Value> = serde_json::from_slice(body).unwrap_or_default();
                for alert in alerts.iter().filter(|alert| alert["labels"]["alertname"] == "Same") {
                    let label = &alert["labels"]["__tenant_id__"];
                    let jobs = &alert["annotations"]["jobs"];
                    received
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .insert(format!("{name} {tenant} {label} {jobs}").replace('"', ""));
                }
                page("")
            })
        };
        let shared = alertmanager("shared")?;
        let own_alertmanager = alertmanager("own")?;
        let jobs =
            ["ja", "jb", "jd"].map(|job| format!("{{job_name: {job}, static_configs: [{{targets: ['{target}']}}]}}"));
        let config = format!(
            "global: {{scrape_interval: 250ms, evaluation_interval: 250ms}}\nscrape_configs: [{}]\n\
             rule_files: ['{}/*.rules']\nalerting: {{alertmanagers: [{{static_configs: [{{targets: ['{shared}']}}]}}]}}\n",
            jobs.join(", "),
            folder.display()
        );
        // `prometheus.yml` matches both files.
        std::fs::write(folder.join("a.rules"), "groups: [{name: f, rules: [{record: recorded, expr: m}]}]")?;
        std::fs::write(folder.join("b.rules"), "groups: [")?;
        let surroundings = Surroundings { folder: folder.to_owned(), config, own_alertmanager, received };
        surroundings.write_tenants("[ja]", Some("[jb]"))?;
        Ok(surroundings)
    }

    fn flag(&self) -> String {
        format!("--tenants.file={}", self.folder.join("tenants.yml").display())
    }

    /// Without jobs, the tenant `b` is left out.
    fn write_tenants(&self, jobs_of_a: &str, jobs_of_b: Option<&str>) -> Result<()> {
        let own = format!("[{{static_configs: [{{targets: ['{}']}}]}}]", self.own_alertmanager);
        let b = jobs_of_b
            .map(|jobs| format!("  b: {{scrape_jobs: {jobs}, rule_files: [b.rules], alertmanagers: {own}}}\n"));
        let text = format!(
            "enabled: true\ntrust_header: true\n{OPERATOR}\ntenants:\n  \
             a: {{scrape_jobs: {jobs_of_a}, rule_files: [a.rules], max_rule_groups: 1}}\n{}",
            b.unwrap_or_default()
        );
        std::fs::write(self.folder.join("new.yml"), text)?;
        Ok(std::fs::rename(self.folder.join("new.yml"), self.folder.join("tenants.yml"))?)
    }
}

/// Sends a request that is given as method and path.
fn send(address: &str, tenant: &str, request: &str, body: &str) -> Result<Response> {
    let (method, path) = request.split_once(' ').unwrap_or(("GET", request));
    Client::new(address, TIMEOUT).request(method, path, &[("X-Scope-OrgID", tenant)], body.as_bytes())
}

/// The values of all members `name` in the response, in order.
fn members(address: &str, tenant: &str, path: &str, name: &str) -> Result<String> {
    let body = String::from_utf8(send(address, tenant, path, "")?.success(path)?.body)?;
    let key = format!("\"{name}\":\"");
    Ok(Vec::from_iter(body.split(&key).skip(1).filter_map(|rest| rest.split('"').next())).join(" "))
}

fn until_members(address: &str, tenant: &str, path: &str, name: &str, expected: &str) -> Result<()> {
    wait::until_ok(path, TIMEOUT, || {
        let found = members(address, tenant, path, name)?;
        ensure!(found == expected, "{tenant} has {found:?}, not {expected:?}");
        Ok(())
    })
}

/// Checks a process that serves queries at `address`. Its rules and metrics are at `ruler`.
fn check_separation(surroundings: &Surroundings, address: &str, ruler: &str) -> Result<()> {
    let tenants = [("a", "ja"), ("b", "jb"), ("anonymous", "jd")];
    for (tenant, job) in tenants {
        until_members(address, tenant, "/api/v1/query?query=m", "job", job)?;
        wait::until_ok("the API", TIMEOUT, || {
            send(address, tenant, "POST /config/v1/rules/n", STORED)?.success("store")
        })?;
    }
    let rejected = send(address, "a", "POST /config/v1/rules/other", STORED)?;
    ensure!(rejected.status == 400 && rejected.excerpt().contains("max_rule_groups"), "{}", rejected.excerpt());
    wait::until_ok("the alerts", TIMEOUT, || {
        let received = Vec::from_iter(surroundings.received.lock().unwrap_or_else(PoisonError::into_inner).clone());
        ensure!(received == ["own b null jb", "shared a a ja", "shared anonymous null jd"], "{received:?}");
        Ok(())
    })?;
    until_members(address, "a", "/api/v1/query?query=recorded", "job", "ja")?;
    for (tenant, job) in tenants {
        let shown = |path, name| members(address, tenant, path, name);
        ensure!(shown("/api/v1/series?match[]=up", "job")? == job);
        ensure!(shown("/api/v1/targets/metadata", "job")? == job);
        ensure!(shown("/api/v1/rules", "name")? == if tenant == "a" { "f recorded g Same" } else { "g Same" });
        until_members(address, tenant, "/api/v1/alerts", "jobs", job)?;
        ensure!(shown("/api/v1/alertmanagers", "url")?.contains(&surroundings.own_alertmanager) == (tenant == "b"));
        for path in ["/api/v1/targets", "/api/v1/scrape_pools"] {
            let body = String::from_utf8(send(address, tenant, path, "")?.body)?;
            ensure!(tenants.iter().all(|(_, of)| body.contains(&format!("\"{of}\"")) == (*of == job)), "{body}");
        }
        let steps = send(address, tenant, "/api/v1/targets/relabel_steps?scrapePool=ja&labels=%7B%7D", "")?;
        ensure!(steps.status == if tenant == "a" { 200 } else { 400 }, "{}", steps.excerpt());
    }
    ensure!(members(address, "a|b", "/api/v1/alerts", "tenant")? == "a b");
    let metrics = String::from_utf8(Client::new(ruler, TIMEOUT).get("/metrics")?.body)?;
    for line in [
        "prometheus_rule_group_rules{rule_group=\"n;g\"} 1",
        "prometheus_rule_group_rules{rule_group=\"n;g\",tenant=\"a\"} 1",
        "NarthexTenantRulesNotLoaded",
    ] {
        ensure!(metrics.contains(line), "{line} is not in {metrics}");
    }
    send(address, "anonymous", "DELETE /config/v1/rules/n", "")?.success("delete")?;
    until_members(address, "anonymous", "/api/v1/rules", "name", "")?;
    ensure!(send(address, "b", "/config/v1/rules/n/g", "")?.status == 200);
    Ok(())
}

#[test]
fn one_process_keeps_jobs_rules_and_alerts_of_tenants_apart() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let surroundings = Surroundings::new(folder.path())?;
    let setup = Setup::narthex(&folder.path().join("narthex"))?.with_config(&surroundings.config);
    let setup =
        setup.with_flag(&surroundings.flag()).with_flag("--web.enable-rules-api").with_flag("--web.enable-lifecycle");
    let server = setup.start()?;
    let address = &setup.address();
    check_separation(&surroundings, address, address)?;

    let active_at = members(address, "a", "/api/v1/alerts", "activeAt")?;
    server.stop()?;
    let mut server = setup.start()?;
    until_members(address, "a", "/api/v1/alerts", "activeAt", &active_at)?;
    // A process ends only series that it has scraped.
    until_members(address, "b", "/api/v1/targets", "health", "up")?;

    // The tenant `b` is removed and comes back, and its job stays with `a`.
    std::fs::write(folder.path().join("b.rules"), "groups: []")?;
    for (jobs_of_b, is_evaluated) in [(None, false), (Some("[]"), true)] {
        surroundings.write_tenants("[ja, jb]", jobs_of_b)?;
        server.client.request("POST", "/-/reload", &[], &[])?.success("reload")?;
        wait::until("the groups of b", TIMEOUT, || {
            let metrics = String::from_utf8(server.client.get("/metrics")?.body)?;
            Ok((metrics.contains("rule_group=\"n;g\",tenant=\"b\"") == is_evaluated).then_some(()))
        })?;
    }
    until_members(address, "a", "/api/v1/query?query=m", "job", "ja jb")?;
    until_members(address, "b", "/api/v1/query?query=m", "job", "")?;
    server.stop()
}

#[test]
fn a_cluster_keeps_jobs_rules_and_alerts_of_tenants_apart() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let surroundings = Surroundings::new(folder.path())?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.add("scraper", "z1")?;
    cluster.add("store", "z1")?;
    cluster.config.clone_from(&surroundings.config);
    cluster.flags.push(surroundings.flag());
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.flag("ruler-1", "--web.enable-rules-api".to_owned());
    cluster.start_all()?;
    let querier = &cluster.http("querier-1").to_owned();
    check_separation(&surroundings, querier, cluster.http("ruler-1"))?;
    let metrics = cluster.text("ruler-1", "/metrics")?;
    ensure!(metrics.contains(r#"narthex_querier_tenant_queries_total{tenant="a",source="rules"}"#), "{metrics}");

    let active_at = members(querier, "a", "/api/v1/alerts", "activeAt")?;
    cluster.stop("ruler-1")?;
    cluster.start("ruler-1")?;
    until_members(querier, "a", "/api/v1/alerts", "activeAt", &active_at)
}
