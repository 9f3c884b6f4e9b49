//! Runs the recipes of the multi-tenancy guide.

use std::fs;

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::narthex::Setup;
use e2e::process::Process;
use e2e::wait;
use sha2::{Digest, Sha256};

use super::{CARDINALITY, Examples, command};
use crate::documents::code_after;

const TENANTS: &str = include_str!("../../../../docs/guides/tenants.md");
/// The password is `secret`.
const USERS: &str = "basic_auth_users: {alice: $2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW}\n";
const TEAMS: [&str; 2] = ["team-a", "team-b"];

/// A server with the operator `alice`, and a token file for each of [`TEAMS`].
struct Site {
    _process: Process,
    examples: Examples,
    /// The entries of the teams in the tenants file.
    entries: Vec<String>,
}

impl Site {
    fn start() -> Result<Site> {
        let examples = Examples::new()?;
        let mut entries = Vec::new();
        for team in TEAMS {
            let printed = examples.check("narthex tool token --name=sender --rights=read,write", "sha256")?;
            let line =
                |start: &str| printed.lines().find(|line| line.starts_with(start)).with_context(|| printed.clone());
            fs::write(examples.tool.path(&format!("{team}.token")), line("narthex_")?)?;
            entries.push(format!("  {team}:\n    tokens:\n    {}\n", line("- {")?));
        }
        fs::write(examples.tool.path("tenants.yml"), format!("enabled: true\ntenants:\n{}", entries.concat()))?;
        fs::write(examples.tool.path("web.yml"), USERS)?;
        fs::write(examples.tool.path("login.yml"), "basic_auth: {username: alice, password: secret}")?;
        let mut setup = examples.setup.clone().with_config("{}");
        setup.flags.push(format!("--web.config.file={}", examples.tool.path("web.yml").display()));
        setup.flags.extend(["rules-api", "backup-api", "lifecycle"].map(|name| format!("--web.enable-{name}")));
        let site = Site { _process: setup.launch()?, examples, entries };
        site.until("curl -u alice localhost:9090/-/ready", "")?;
        Ok(site)
    }

    /// Runs a command with the password for which curl would prompt.
    fn check(&self, line: &str, expected: &str) -> Result<String> {
        self.examples.check(&line.replace("-u alice ", "-u alice:secret "), expected)
    }

    fn until(&self, line: &str, expected: &str) -> Result<String> {
        wait::until_ok(line, PATIENCE, || self.check(line, expected))
    }

    /// Replaces the tenants file with `tenants` and the entry of `team-b`.
    fn reload(&self, tenants: &str) -> Result<()> {
        let new = self.examples.tool.path("tenants.new");
        fs::write(&new, format!("enabled: true\n{tenants}{}", self.entries[1]))?;
        fs::rename(new, self.examples.tool.path("tenants.yml"))?;
        self.check("curl -u alice -X POST localhost:9090/-/reload", "").map(drop)
    }
}

/// A command of the operator.
fn curl(tenant: &str, rest: &str) -> String {
    format!("curl -u alice -H 'X-Scope-OrgID: {tenant}' localhost:9090{rest}")
}

#[test]
fn one_prometheus_writes_to_several_tenants() -> Result<()> {
    harness::use_real_clock();
    let site = Site::start()?;
    let folder = site.examples.tool.path("prometheus");
    let Some(prometheus) = Setup::prometheus(&folder)? else { return Ok(()) };
    fs::create_dir_all(&folder)?;
    let printed = site.examples.check("narthex tool token --name=shared --rights=write", "sha256")?;
    let token = printed.lines().find(|line| line.starts_with("narthex_")).context("no token")?;
    fs::write(folder.join("shared.token"), token)?;
    let (_, recipe) = TENANTS.split_once("## Write from one Prometheus").context("the guide has the recipe")?;
    let tenants =
        code_after(recipe, "Give its token", "yaml")?.replace("5d41402a…", &harness::hex(&Sha256::digest(token)));
    fs::write(site.examples.tool.path("tenants.new"), format!("enabled: true\n{tenants}"))?;
    fs::rename(site.examples.tool.path("tenants.new"), site.examples.tool.path("tenants.yml"))?;
    site.check("curl -u alice -X POST localhost:9090/-/reload", "")?;
    let targets = ["namespace: shop", "namespace: checkout", "namespace: search", "namespace: shop-test", "node: n"]
        .map(|label| format!("{{targets: ['narthex:9090'], labels: {{{label}}}}}"));
    let job =
        format!("scrape_configs: [{{job_name: j, scrape_interval: 1s, static_configs: [{}]}}]", targets.join(","));
    let config = code_after(recipe, "The sender needs", "yaml")?.to_owned() + &job;
    let _prometheus = prometheus.with_config(&site.examples.localise(&config)).start()?;

    let verify = command(TENANTS, "count by (__tenant_id__, namespace)")?;
    for labels in [
        r#""team-a","namespace":"shop""#,
        r#""team-a","namespace":"checkout""#,
        r#""team-b","namespace":"search""#,
        r#""platform","namespace":"shop-test""#,
        r#""platform""#,
    ] {
        site.until(&verify, &format!("{{\"__tenant_id__\":{labels}}}"))?;
    }
    let result = site.check(&verify, "")?;
    ensure!(result.matches("__tenant_id__").count() == targets.len(), "a series is in both tenants: {result}");
    Ok(())
}

#[test]
fn offboarding_removes_the_tokens_rules_samples_and_backup_of_one_tenant() -> Result<()> {
    let site = Site::start()?;
    let tool = &site.examples.tool;
    fs::write(tool.path("page"), "orders 7\n")?;
    let push = |team: &str| format!("narthex tool push metrics --token-file={team}.token http://localhost:9090 page");
    for team in TEAMS {
        site.check(&push(team), "")?;
        for namespace in ["shop", "forgotten"] {
            let group = "{name: g, rules: [{alert: NoOrders, expr: orders == 0}]}";
            site.until(&curl(team, &format!("/config/v1/rules/{namespace} -d '{group}'")), "success")?;
        }
    }
    let total = curl("@all", "/api/v1/query -d 'query=sum(orders)'");
    site.until(&total, r#""14""#)?;
    let backup = "narthex tool backup --http.config.file=login.yml --url=http://localhost:9090 backup/";
    site.check(backup, "team-a")?;

    let (_, recipe) = TENANTS.split_once("## Offboard a tenant").context("the guide has the recipe")?;
    site.reload(code_after(recipe, "### Revoke", "yaml")?)?;
    let rejected = site.check(&push("team-a"), "").err().context("the token still writes")?.to_string();
    ensure!(rejected.contains("the token or password is wrong"), "{rejected}");
    let list_rules = command(recipe, "config/v1/rules")?;
    let delete_rules = command(recipe, "-X DELETE")?;
    site.check(&list_rules, "shop:")?;
    site.check(&delete_rules, "success")?;
    site.check(&command(recipe, "delete_series")?, "")?;
    site.check(&total, r#""7""#)?;
    site.until(&command(recipe, "tool removals")?, r#"team-a {__name__=~".+"}: "#)?;

    site.reload("tenants:\n")?;
    site.check(&curl("team-a", "/api/v1/labels --no-fail"), "not in the tenants file")?;
    site.check(&list_rules, "forgotten:")?;
    site.check(&delete_rules.replace("/shop", "/forgotten"), "success")?;
    site.until(&list_rules, "{}")?;

    site.check(&command(recipe, "rm -r")?, "")?;
    site.check(backup, "team-b")?;
    site.check(&command(recipe, "--verify")?, "team-b")?;
    ensure!(!tool.path("backup/team-a").exists());
    site.check(&curl("team-b", "/config/v1/rules/shop"), "NoOrders")?;
    site.check(&total, r#""7""#).map(drop)
}

#[test]
fn the_steps_of_an_incident_affect_one_tenant_and_keep_the_defaults() -> Result<()> {
    let site = Site::start()?;
    let push = |page: &str| -> Result<()> {
        fs::write(site.examples.tool.path("page"), page)?;
        for team in TEAMS {
            site.until(&format!("narthex tool push metrics --token-file={team}.token http://localhost:9090 page"), "")?;
        }
        Ok(())
    };
    let query =
        |team: &str, query: &str| curl(team, &format!("/api/v1/query --no-fail --data-urlencode 'query={query}'"));
    let check_sums = |sums: [u32; 2]| {
        let sum = r#"sum({__name__=~"http_requests_total|go_gc_runs"})"#;
        TEAMS.iter().zip(sums).try_for_each(|(team, n)| site.check(&query(team, sum), &format!("\"{n}\"")).map(drop))
    };
    // The entry of the guide, merged with the tenant's token.
    let reload = |entry: &str| {
        let defaults = "defaults:\n  metric_relabel_configs: [{source_labels: [__name__], regex: go_gc_.*, action: drop}]\n  \
                        blocked_queries: [{pattern: costly}]\n";
        let (_, settings) = entry.split_once("team-a:\n").context("the example is for team-a")?;
        let indent = settings.len() - settings.trim_start().len();
        let lines = settings.trim_end().lines().map(|line| format!("    {}\n", &line[indent..]));
        site.reload(&format!("{defaults}tenants:\n{}{}", site.entries[0], String::from_iter(lines)))
    };
    push("http_requests_total{user_id=\"1\"} 1\n")?;
    let (_, steps) = CARDINALITY.split_once("### For one tenant").context("the guide has the steps")?;
    site.check(&command(steps, "status/limits")?, r#""series":1,"#)?;
    site.check(&command(steps, "status/tsdb")?, "user_id")?;

    reload(code_after(steps, "Drop the tenant's new series", "yaml")?)?;
    push("http_requests_total{user_id=\"2\"} 10\nhttp_requests_total 100\ngo_gc_runs 1000\n")?;
    check_sums([101, 111])?;
    let delete = command(steps, "delete_series")?;
    site.check(&delete.replace("-H 'X-Scope-OrgID: team-a'", "--no-fail"), "must name its tenant")?;
    site.check(&delete, "")?;
    check_sums([100, 111])?;

    reload(code_after(TENANTS, "To block a query for one tenant", "yaml")?)?;
    let by_user = "sum by (user_id) (http_requests_total)";
    site.check(&query("team-a", by_user), "blocked")?;
    site.check(&query("team-a", "costly"), "blocked")?;
    site.check(&query("team-b", by_user), "success").map(drop)
}
