//! Rule groups with `source_tenants`, and external labels of tenants. The tenant `platform` may read `amber` and the
//! default tenant `main`. Nothing that it sees may name `secret`.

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
use e2e::write::{self, Series};
use harness::{Client, Response, now_ms, percent};
use serde_json::Value;

use crate::documents::code_after;
use crate::importing::Tool;

const GUIDE: &str = include_str!("../../../docs/guides/rules.md");
const TIMEOUT: Duration = Duration::from_secs(60);

const RULE_FILE: &str = r#"groups:
- name: both
  source_tenants: [amber, main]
  rules:
  - alert: Global
    expr: m
    annotations:
      text: '{{ $externalLabels.team }}{{ range query "m" | sortByLabel "job" }}/{{ .Labels.job }}{{ end }}'
  - {alert: Empty, expr: 'm{job="secre"}'}
- name: own
  rules:
  - {alert: Own, expr: m, annotations: {text: '{{ range query "m" }}/{{ .Labels.job }}{{ end }}'}}
"#;
const SOURCES: &str = r#""sourceTenants":["amber","main"]"#;
const STORED: &str = "{name: one, source_tenants: [amber], align_evaluation_time_on_interval: true, \
                      rules: [{record: copied, expr: m}, {record: remainder, expr: 'time() % 0.25'}]}";

struct Surroundings {
    folder: PathBuf,
    config: String,
    /// Some labels and the annotation of each alert at the shared Alertmanager.
    received: Arc<Mutex<BTreeSet<String>>>,
}

impl Surroundings {
    fn new(folder: &Path) -> Result<Surroundings> {
        let received = Arc::<Mutex<BTreeSet<String>>>::default();
        let recorded = Arc::clone(&received);
        let alertmanager = fake_server::listen(move |_, body| {
            for alert in serde_json::from_slice::<Vec<Value>>(body).unwrap_or_default() {
                let Some(text) = alert["annotations"]["text"].as_str() else { continue };
                let names = ["alertname", "__tenant_id__", "source_tenant", "team", "env"];
                let labels = names.map(|name| alert["labels"][name].as_str().unwrap_or("-")).join(" ");
                recorded.lock().unwrap_or_else(PoisonError::into_inner).insert(format!("{labels} {text}"));
            }
            Page { status: "200 OK", content_type: "text/plain", body: "".into() }
        })?;
        let config = format!(
            "global: {{evaluation_interval: 250ms, external_labels: {{team: all, env: prod}}}}\n\
             alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{alertmanager}']}}]}}]}}\n"
        );
        std::fs::write(folder.join("platform.rules"), RULE_FILE)?;
        let surroundings = Surroundings { folder: folder.to_owned(), config, received };
        surroundings.grant("")?;
        Ok(surroundings)
    }

    fn flag(&self) -> String {
        format!("--tenants.file={}", self.folder.join("tenants.yml").display())
    }

    fn grant(&self, sources: &str) -> Result<()> {
        let text = format!(
            "enabled: true\ntrust_header: true\n{OPERATOR}\ndefault_tenant: main\ntenants:\n  amber:\n  \
             secret: {{external_labels: {{env: secret}}}}\n  platform:\n    rule_files: [platform.rules]\n    \
             external_labels: {{team: sre}}\n    allowed_source_tenants: [{sources}]\n"
        );
        std::fs::write(self.folder.join("new.yml"), text)?;
        Ok(std::fs::rename(self.folder.join("new.yml"), self.folder.join("tenants.yml"))?)
    }
}

fn send(address: &str, tenant: &str, method: &str, path: &str, body: &[u8]) -> Result<Response> {
    Client::new(address, TIMEOUT).request(method, path, &[("X-Scope-OrgID", tenant)], body)
}

fn push(address: &str, tenant: &str, series: Series, value: f64) -> Result<()> {
    let body = write::compress(&write::encode(&[Series { samples: vec![(now_ms() - 10_000, value)], ..series }]))?;
    wait::until_ok("a write", TIMEOUT, || send(address, tenant, "POST", "/api/v1/write", &body)?.success("write"))?;
    Ok(())
}

/// Waits for a response with `expected`, and checks it for leaks.
fn until_shown(address: &str, tenant: &str, path: &str, expected: &str) -> Result<String> {
    let body = wait::until_ok(path, TIMEOUT, || {
        let body = String::from_utf8(send(address, tenant, "GET", path, &[])?.body)?;
        ensure!(body.contains(expected), "{expected} is not in {body}");
        Ok(body)
    })?;
    ensure!(!body.contains("secret"), "{path}: {body}");
    Ok(body)
}

fn check_federation(surroundings: &Surroundings, writer: &str, address: &str) -> Result<()> {
    for tenant in ["amber", "main", "platform", "secret"] {
        let labels = [("job", tenant), ("source_tenant", "stored")];
        push(writer, tenant, Series::new("m", &labels), 1.0)?;
    }
    let shown = |path: &str, expected: &str| until_shown(address, "platform", path, expected);
    let store = |tenant: &str| send(address, tenant, "POST", "/config/v1/rules/n", STORED.as_bytes());
    shown("/api/v1/rules", "source tenant amber is not in allowed_source_tenants")?;
    ensure!(store("platform")?.status == 400);

    surroundings.grant("amber, main")?;
    wait::until_ok("the alerts", TIMEOUT, || {
        let received = Vec::from_iter(surroundings.received.lock().unwrap_or_else(PoisonError::into_inner).clone());
        let expected = [
            "Global platform amber sre prod sre/amber/main",
            "Global platform main sre prod sre/amber/main",
            "Own platform stored sre prod /platform",
        ];
        ensure!(received == expected, "{received:?}");
        Ok(())
    })?;
    // The diagnosis lists values of `job`, and would suggest `secret` if it could read it.
    let diagnosed = shown("/api/v1/rules?rule_name[]=Empty", "\"diagnosis\"")?;
    ensure!(diagnosed.replace(SOURCES, "").contains("amber"), "{diagnosed}");
    ensure!(diagnosed.contains(SOURCES), "{diagnosed}");
    ensure!(!shown("/api/v1/rules?rule_name[]=Own", "Own")?.contains("sourceTenants"));

    wait::until_ok("the API", TIMEOUT, || store("platform")?.success("store"))?;
    ensure!(store("secret")?.status == 400);
    ensure!(shown("/config/v1/rules/n/one", "source_tenants")?.contains("\nalign_evaluation_time_on_interval: true"));
    ensure!(!shown("/api/v1/query?query=copied", r#""__tenant_id__":"amber""#)?.contains("main"));
    shown("/api/v1/query?query=remainder", r#","0"]"#)?;
    until_shown(address, "amber", "/api/v1/label/__name__/values", r#"["m"]"#)?;
    until_shown(address, "amber", "/api/v1/alerts", r#""alerts":[]"#)?;
    check_previews(address)?;

    // The group fails, although one of its sources is still granted.
    surroundings.grant("amber")?;
    shown("/api/v1/rules?rule_name[]=Global", "source tenant main is not in allowed_source_tenants")?;
    shown("/api/v1/alerts", "its source tenant main is not granted")?;
    ensure!(!shown("/api/v1/rules?rule_name[]=Empty", "is not in allowed_source_tenants")?.contains("\"diagnosis\""));
    shown("/api/v1/rules?rule_name[]=copied", r#""health":"ok""#).map(drop)
}

fn check_previews(address: &str) -> Result<()> {
    let path = |sources: &str| {
        let rules =
            "[{alert: A, expr: m, annotations: {a: '{{ $externalLabels.team }}'}}, {alert: B, expr: 'm{job=`secre`}'}]";
        let group = format!("{{name: g, interval: 1s, source_tenants: [{sources}], rules: {rules}}}");
        format!("/api/v1/preview?start={}&group={}", now_ms() / 1000 - 2, percent(&group))
    };
    for tenants in ["amber", "amber|secret"] {
        until_shown(address, tenants, &path("amber"), r#""source_tenant":"amber""#)?;
    }
    ensure!(!until_shown(address, "platform", &path(""), r#""a":"sre""#)?.contains("amber"));
    for sources in ["amber", "platform, secret", "unknown"] {
        let rejected = send(address, "platform", "GET", &path(sources), &[])?;
        ensure!(rejected.status == 400 && rejected.excerpt().contains("does not read"), "{}", rejected.excerpt());
    }
    Ok(())
}

#[test]
fn federated_groups_of_one_process_read_exactly_their_granted_sources() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let surroundings = Surroundings::new(folder.path())?;
    let setup = Setup::narthex(&folder.path().join("narthex"))?.with_config(&surroundings.config);
    let setup = setup.with_flag(&surroundings.flag()).with_flag("--web.enable-rules-api");
    let server = setup.start()?;
    check_federation(&surroundings, &setup.address(), &setup.address())?;
    server.stop()
}

#[test]
fn federated_groups_of_a_cluster_read_exactly_their_granted_sources() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let surroundings = Surroundings::new(folder.path())?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.add("distributor", "z1")?;
    cluster.add("store", "z1")?;
    cluster.config.clone_from(&surroundings.config);
    cluster.flags.push(surroundings.flag());
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.flag("ruler-1", "--web.enable-rules-api".to_owned());
    cluster.start_all()?;
    check_federation(&surroundings, cluster.http("distributor-1"), cluster.http("querier-1"))
}

#[test]
fn the_example_of_the_guide_records_and_alerts_across_tenants() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("tenants.yml");
    std::fs::write(
        &file,
        format!("trust_header: true\n{OPERATOR}\n{}", code_after(GUIDE, "## Alert across tenants", "yaml")?),
    )?;
    std::fs::write(folder.path().join("platform.rules.yml"), code_after(GUIDE, "List the sources", "yaml")?)?;
    let setup = Setup::narthex(&folder.path().join("narthex"))?.with_config("global: {evaluation_interval: 250ms}");
    let server = setup.with_flag(&format!("--tenants.file={}", file.display())).start()?;
    let address = server.setup.address();
    for (tenant, value) in [("prod-eu", 0.0), ("prod-us", 1.0)] {
        push(&address, tenant, Series::new("up", &[("cluster", "one")]), value)?;
    }
    until_shown(&address, "platform", "/api/v1/query?query=global:up:avg", r#","0.5"]"#)?;
    let alerts = until_shown(&address, "platform", "/api/v1/alerts", "of the targets of prod-eu are down")?;
    ensure!(alerts.contains(r#""source_tenant":"prod-eu""#) && !alerts.contains("prod-us"), "{alerts}");
    server.stop()
}

#[test]
fn backfills_reject_a_federated_group() -> Result<()> {
    let address =
        fake_server::start(|_| Page { status: "404 Not Found", content_type: "text/plain", body: Vec::new() })?;
    let tool = Tool::new()?;
    std::fs::write(tool.path("r.yml"), format!("groups: [{STORED}]"))?;
    for command in ["backfill", "tsdb create-blocks-from rules"] {
        let arguments = format!("{command} --url=http://{address} --start=-5h r.yml");
        tool.check(&arguments, 1, &["r.yml: group one has source_tenants"])?;
    }
    Ok(())
}
