//! Runs the manual's examples of variables, pushes, zeros, backfills and blocked queries: in one process without tenants,
//! and in a cluster as a tenant.

mod backfill;
mod push;

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::fake_server::{self, Page};
use e2e::narthex::{REQUEST_TIMEOUT, Setup};
use e2e::process::Signal;
use e2e::{api, wait};
use harness::{Client, now_ms, percent};

use crate::importing::Tool;

const CONFIGURATION: &str = include_str!("../../../docs/reference/configuration.md");
const RULES: &str = include_str!("../../../docs/guides/rules.md");
const TENANTS: &str = include_str!("../../../docs/guides/tenants.md");

const TOKEN: &str = "hunter2-hunter2";
const TENANTS_ON: &str = "enabled: true\ntrust_header: true\ntenants:\n  other: {blocked_queries: []}\n  \
    shop:\n    scrape_jobs: [shop]\n    rule_files: [rules.yml, count.yml]\n";
const DROP_RULE: &str =
    "defaults:\n  metric_relabel_configs: [{source_labels: [__name__], regex: dropped, action: drop}]\n";
const BLOCKED: &str = "count({__name__=~\".+\"})";

/// What the target does.
const STEADY: u32 = 0;
const COUNTING: u32 = 1;
const FAILING: u32 = 2;
const RECOVERED: u32 = 3;

/// The files and the target of a server.
struct Site {
    tool: Tool,
    address: String,
    tenant: Option<&'static str>,
    target: String,
    phase: Arc<AtomicU32>,
}

/// The code blocks of a section, fenced or indented.
fn examples(page: &str, heading: &str) -> Vec<String> {
    let (_, section) = page.split_once(&format!("# {heading}\n")).expect("the page has the heading");
    let paragraphs = section.split("\n##").next().unwrap_or_default().split("\n\n").map(|text| text.trim_matches('\n'));
    let code = |text: &str| match text.strip_prefix("```yaml\n") {
        Some(fenced) => Some(fenced.trim_end_matches('`').to_owned()),
        None => Some(text.strip_prefix("    ")?.replace("\n    ", "\n")),
    };
    paragraphs.filter_map(code).collect()
}

impl Site {
    fn new(tenant: Option<&'static str>) -> Result<Site> {
        let phase = Arc::new(AtomicU32::new(STEADY));
        let current = phase.clone();
        let scrapes = AtomicU32::new(0);
        let target = fake_server::start(move |head| {
            let phase = current.load(Ordering::Relaxed);
            let mut body = "# TYPE old_total counter\nold_total 5\n".to_owned();
            if phase == COUNTING {
                let code = scrapes.fetch_add(1, Ordering::Relaxed);
                body += "# TYPE errors_total counter\n";
                body.extend((0..=code).map(|code| format!("errors_total{{code=\"{code}\"}} 1\n")));
            }
            if phase == RECOVERED {
                body += "# TYPE late_total counter\nlate_total 7\n";
            }
            if head.contains("x-more") {
                body += "# TYPE more_total counter\nmore_total 9\n";
            }
            let is_good = phase != FAILING && head.contains(&format!("bearer {TOKEN}"));
            Page { status: if is_good { "200 OK" } else { "500 Oops" }, content_type: "text/plain", body: body.into() }
        })?;
        let site = Site { tool: Tool::new()?, address: String::new(), tenant, target, phase };
        site.write_tenants(DROP_RULE)?;
        fs::write(site.tool.path("rules.yml"), backfill::RULE_FILE)?;
        let count = format!("groups: [{{name: c, interval: 1s, rules: [{{record: all, expr: '{BLOCKED}'}}]}}]");
        fs::write(site.tool.path("count.yml"), count)?;
        Ok(site)
    }

    fn write_tenants(&self, defaults: &str) -> Result<()> {
        let tenants =
            if self.tenant.is_some() { format!("{}\n{TENANTS_ON}", e2e::operator::ENTRY) } else { String::new() };
        Ok(fs::write(self.tool.path("tenants.yml"), format!("{tenants}{defaults}"))?)
    }

    fn config(&self) -> String {
        let own = ["rules.yml", "count.yml"].map(|name| self.tool.path(name));
        let rule_files = if self.tenant.is_some() { &[][..] } else { &own[..] };
        let global = "global: {scrape_interval: 1s, evaluation_interval: 5s}";
        let sender = "remote_write: [{url: 'http://%{SHOP_ADDRESS}/%{SHOP_TOKEN}'}]";
        format!("{global}\n{sender}\nrule_files: {rule_files:?}\n{}", examples(CONFIGURATION, "Variables")[0])
    }

    fn flags(&self) -> Vec<String> {
        let commands = [&examples(CONFIGURATION, "Variables")[1], &examples(RULES, "The first error")[0]];
        let of_examples = commands.iter().flat_map(|command| command.split(' ')).filter(|word| word.starts_with("--"));
        let tenants = format!("--tenants.file={}", self.tool.path("tenants.yml").display());
        of_examples.map(str::to_owned).chain([tenants, "--web.enable-block-upload".to_owned()]).collect()
    }

    fn environment(&self) -> [(String, String); 2] {
        [("SHOP_TOKEN".to_owned(), TOKEN.to_owned()), ("SHOP_ADDRESS".to_owned(), self.target.clone())]
    }

    fn client_of(&self, tenant: Option<&str>) -> Client {
        let client =
            Client::new(&self.address, REQUEST_TIMEOUT).with_default_token(self.tenant.and(Some(e2e::operator::TOKEN)));
        tenant.into_iter().fold(client, |client, tenant| client.with_header("X-Scope-OrgID", tenant))
    }

    fn client(&self) -> Client {
        self.client_of(self.tenant)
    }

    fn number_at(&self, expr: &str, at_ms: i64) -> Result<Option<f64>> {
        Ok(api::query(&mut self.client(), expr, at_ms)?.result.number())
    }

    fn until_number(&self, expr: &str, expected: f64) -> Result<()> {
        wait::until_ok(expr, PATIENCE, || {
            let found = self.number_at(expr, now_ms())?;
            ensure!(found == Some(expected), "{found:?}");
            Ok(())
        })
    }

    fn check_all(&self, logs: impl Fn() -> String) -> Result<()> {
        self.check_zeros().context("zeros")?;
        self.check_variables(logs).context("variables")?;
        push::check(self).context("push")?;
        backfill::check(self).context("backfill")?;
        self.check_blocked_queries().context("blocked queries")
    }

    fn check_zeros(&self) -> Result<()> {
        self.until_number("old_total", 5.0)?;
        self.phase.store(COUNTING, Ordering::Relaxed);
        self.until_number(&format!("group({})", examples(RULES, "The first error")[1]), 1.0)?;
        self.phase.store(FAILING, Ordering::Relaxed);
        self.until_number("up", 0.0)?;
        self.phase.store(RECOVERED, Ordering::Relaxed);
        self.until_number("min_over_time(late_total[1h])", 7.0)?;
        self.until_number("min_over_time(old_total[1h])", 5.0)
    }

    /// The target has been down, so its address is in a message.
    fn check_variables(&self, logs: impl Fn() -> String) -> Result<()> {
        let mut shown = logs();
        ensure!(shown.contains("http://%{SHOP_ADDRESS}/metrics"), "{shown}");
        for path in ["config", "flags", "problems", "cluster", "runtimeinfo"] {
            shown += &api::get(&mut self.client_of(None), &format!("/api/v1/status/{path}"))?.to_string();
        }
        ensure!(shown.contains("- '%{SHOP_ADDRESS}'"), "{shown}");
        let leak = shown.lines().find(|line| line.contains(TOKEN) || line.contains(&self.target));
        ensure!(leak.is_none(), "{leak:?}");
        fs::write(self.tool.path("unset.yml"), self.config())?;
        fs::write(self.tool.path("url.yml"), "remote_write: [{url: 'http://user:%{KEY}@store/write'}]")?;
        for file in ["unset.yml", "url.yml"] {
            self.tool.check(&format!("check config {file}"), 1, &["add --config.expand-env"])?;
        }
        fs::write(self.tool.path("site.yml"), "global: {external_labels: {site: '%{SITE}'}}")?;
        self.tool.check(
            "check config site.yml",
            0,
            &["WARNING: %{SITE} is not replaced without --config.expand-env"],
        )?;
        let unset = "line 2: the environment variable SHOP_ADDRESS is not set";
        self.tool.check("check config --config.expand-env unset.yml", 1, &[unset])
    }

    fn check_blocked_queries(&self) -> Result<()> {
        let text = |mut client: Client, target: &str| -> Result<(u16, String)> {
            let response = client.get(&format!("/api/v1/{target}"))?;
            Ok((response.status, String::from_utf8(response.body)?))
        };
        let query = format!("query={}", percent(&BLOCKED.replace('(', " ( ")));
        let instant = format!("query?{query}");
        ensure!(text(self.client(), &instant)?.0 == 200);
        self.write_tenants(&examples(TENANTS, "Blocking a query")[0])?;
        wait::until("the refusal", PATIENCE, || Ok((text(self.client(), &instant)?.0 == 400).then_some(())))?;
        let group = percent(&format!("{{name: g, rules: [{{alert: A, expr: '{BLOCKED}'}}]}}"));
        let preview = format!("preview?start=0&end=60&group={group}");
        for target in
            [&instant, &format!("query_range?start=0&end=1&step=1&{query}"), &format!("explain?{query}"), &preview]
        {
            let (status, body) = text(self.client(), target)?;
            ensure!(status == 400 && body.contains("administrator: use the page Series"), "{target}: {body}");
        }
        for (dashboard, expected) in [("old-overview", 400), ("another", 200)] {
            for target in ["query?query=up", "changes?match[]=up"] {
                ensure!(
                    text(self.client().with_header("X-Dashboard-Uid", dashboard), target)?.0 == expected,
                    "{target}"
                );
            }
        }
        let metrics = String::from_utf8(self.client_of(None).get("/metrics")?.body)?;
        let count = metrics.lines().find(|line| line.starts_with("narthex_querier_blocked_queries_total"));
        ensure!(count == Some("narthex_querier_blocked_queries_total 7"), "{count:?}");
        if self.tenant.is_some() {
            for (tenant, expected) in [("other", 200), ("other|shop", 400), ("anonymous", 400)] {
                ensure!(text(self.client_of(Some(tenant)), &instant)?.0 == expected, "{tenant}");
            }
        }
        self.until_number(&format!("timestamp(all) > bool {}", now_ms() / 1000 + 3), 1.0)
    }
}

#[test]
fn a_warning_of_remote_read_shows_no_variable() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let config = format!("remote_read: [{{url: 'http://{}/%{{KEY}}', read_recent: true}}]", harness::free_address()?);
    let mut setup = Setup::narthex(folder.path())?.with_config(&config).with_flag("--config.expand-env");
    setup.environment.push(("KEY".to_owned(), TOKEN.to_owned()));
    let mut server = setup.start()?;
    let body = String::from_utf8(server.client.get("/api/v1/query?query=up")?.body)?;
    ensure!(body.contains("remote_read: ") && body.contains("/%{KEY}") && !body.contains(TOKEN), "{body}");
    server.stop()
}

#[test]
fn the_recipes_work_in_one_process() -> Result<()> {
    let mut site = Site::new(None)?;
    let mut setup = Setup::narthex(&site.tool.path("server"))?.with_config(&site.config());
    setup.flags.extend(site.flags());
    setup.environment.extend(site.environment());
    site.address = setup.address();
    let mut server = setup.start()?;
    site.check_all(|| server.process.log())?;

    // The target has had this counter all along, but shows it only for the new request.
    server.setup.config += "    http_headers: {X-More: {values: [a]}}\n";
    server.setup.write_config()?;
    server.process.signal(Signal::Hup)?;
    site.until_number("min_over_time(more_total[1h])", 9.0)?;

    server.setup.flags.push("--log.format=json".to_owned());
    site.phase.store(FAILING, Ordering::Relaxed);
    server.replace()?;
    site.until_number("up", 0.0)?;
    let log = server.process.log();
    ensure!(log.contains("\"target\":\"http://%{SHOP_ADDRESS}/metrics\"") && !log.contains(TOKEN), "{log}");
    site.until_number("last_over_time(backup_bytes{instance='db1'}[1h])", 1024.0)?;
    site.until_number("count_over_time(second[30m] offset 10m)", 360.0)?;

    server.setup.config = server.setup.config.replace("credentials: '", "credentials_file: '/absent/");
    let failures = site.tool.path("failures.log");
    server.setup.config += &format!("    scrape_failure_log_file: {}\n", failures.display());
    server.setup.write_config()?;
    server.process.signal(Signal::Hup)?;
    wait::until_ok("the error of the target hides the value", PATIENCE, || {
        let targets = api::get(&mut site.client(), "/api/v1/targets")?.to_string();
        ensure!(targets.contains("/absent/%{SHOP_TOKEN}") && !targets.contains(TOKEN), "{targets}");
        let log = fs::read_to_string(&failures)?;
        ensure!(log.contains("/absent/%{SHOP_TOKEN}") && !log.contains(TOKEN) && !log.contains(&site.target), "{log}");
        Ok(())
    })
}

#[test]
fn the_recipes_work_for_a_tenant_of_a_cluster() -> Result<()> {
    let mut site = Site::new(Some("shop"))?;
    let mut cluster = Cluster::with_all_in_one_nodes(&site.tool.path("cluster"), 3)?;
    cluster.config = site.config();
    cluster.flags.extend(site.flags());
    cluster.flags.push("--storage.tsdb.retention.time=15d".to_owned());
    cluster.environment.extend(site.environment());
    cluster.start_all()?;
    site.address = cluster.http("all-2").to_owned();
    site.check_all(|| String::from_iter(cluster.names().iter().map(|name| cluster.log(name))))?;
    let of_other = api::get(&mut site.client_of(Some("other")), "/api/v1/label/__name__/values")?;
    ensure!(of_other.as_array().is_some_and(Vec::is_empty), "{of_other}");
    Ok(())
}

#[test]
fn a_blocked_selector_is_rejected_in_remote_read() -> Result<()> {
    let tool = Tool::new()?;
    let entries = r#"[{pattern: 'a{job="j"}'}, {pattern: '{__name__="b"}'}, {pattern: '.*user.*', regex: true}]"#;
    std::fs::write(tool.path("tenants.yml"), format!("defaults: {{blocked_queries: {entries}}}"))?;
    let flag = format!("--tenants.file={}", tool.path("tenants.yml").display());
    let source = Setup::narthex(&tool.path("source"))?.with_flag(&flag).start()?;
    let config = format!("remote_read: [{{url: 'http://{}/api/v1/read', read_recent: true}}]", source.setup.address());
    let mut reader = Setup::narthex(&tool.path("reader"))?.with_config(&config).start()?;
    for (selector, is_blocked) in [("a{job='j'}", true), ("b", true), ("c{user='u'}", true), ("a", false)] {
        let response = reader.client.get(&format!("/api/v1/query?query={}", percent(selector)))?;
        let text = String::from_utf8(response.body)?;
        ensure!(text.contains("blocked by the cluster administrator") == is_blocked, "{selector}: {text}");
    }
    Ok(())
}
