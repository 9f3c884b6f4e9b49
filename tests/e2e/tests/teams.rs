//! One sender for many teams, and what a team can do without an operator.

use std::path::Path;

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::Setup;
use e2e::operator::ENTRY as OPERATOR;
use e2e::wait;
use e2e::write::{self, Series};
use harness::{Client, now_ms, percent};
use sha2::{Digest, Sha256};

/// Writes the tenants file, and returns its flag. The token of each tenant is its name. `platform` routes.
fn tenants_file(folder: &Path, top: &str, [shop, search]: [&str; 2]) -> Result<String> {
    let tokens = |name: &str, keys: &str| {
        let hash = harness::hex(&Sha256::digest(name));
        format!("tokens: [{{name: of-{name}, sha256: '{hash}', rights: [read, write, admin], {keys}}}]")
    };
    let text = format!(
        "enabled: true\n{OPERATOR}\n{top}\ntenants:
  platform: {{{}, ha_pairs: {{enabled: true, cluster_label: edge}}}}
  shop: {{{}, route_values: [web, checkout], {shop}}}
  search: {{{}, route_values: [index], {search}}}",
        tokens("platform", "route_by: namespace"),
        tokens("shop", "also_reads: [search]"),
        tokens("search", ""),
    );
    let path = folder.join("tenants.yml");
    std::fs::write(&path, text)?;
    Ok(format!("--tenants.file={}", path.display()))
}

struct Team {
    client: Client,
}

impl Team {
    fn new(address: &str, token: &str) -> Team {
        Team { client: Client::new(address, PATIENCE).with_header("Authorization", &format!("Bearer {token}")) }
    }

    fn reading(self, tenants: &str) -> Team {
        Team { client: self.client.with_header("X-Scope-OrgID", tenants) }
    }

    /// Repeats the request after 503, and returns the status.
    fn post(&mut self, route: &str, headers: &[(&str, &str)], body: &[u8]) -> Result<u16> {
        wait::until(route, PATIENCE, || {
            let status = self.client.request("POST", &format!("/api/v1/{route}"), headers, body)?.status;
            Ok((status != 503).then_some(status))
        })
    }

    fn write(&mut self, series: &[Series]) -> Result<u16> {
        self.post("write", &write::HEADERS, &write::body(series))
    }

    fn push(&mut self, text: &str) -> Result<u16> {
        self.post("import/prometheus", &[], text.as_bytes())
    }

    /// Waits until the response has `words`, and returns it.
    fn until(&mut self, route: &str, words: &str) -> Result<String> {
        wait::until_ok(route, PATIENCE, || {
            let text = String::from_utf8(self.client.get(&format!("/api/v1/{route}"))?.body)?;
            ensure!(text.contains(words), "{words} is not in {text}");
            Ok(text)
        })
    }

    fn until_value(&mut self, expr: &str, value: u32) -> Result<()> {
        self.until(&format!("query?pushdown=always&query={}", percent(expr)), &format!(",\"{value}\"]")).map(drop)
    }
}

fn start_cluster(folder: &Path, tenants_flag: String) -> Result<Cluster> {
    let mut cluster = Cluster::with_replication_factor(folder, 1)?;
    cluster.flags.push(tenants_flag);
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.start_all()?;
    Ok(cluster)
}

#[test]
fn a_pair_writes_for_all_teams_and_each_sees_only_its_series_metadata_and_usage() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let flag = tenants_file(folder.path(), "record_usage: true", ["max_series: 1000", "max_series: 10"])?;
    let cluster = start_cluster(folder.path(), flag)?;
    let [mut platform, mut shop, mut search] =
        ["platform", "shop", "search"].map(|name| Team::new(cluster.http("querier-1"), name));
    for (replica, status, after_ms) in [("a", 204, 0), ("b", 202, 1)] {
        let one = |(namespace, value)| {
            let labels = [("__replica__", replica), ("edge", "eu"), ("namespace", namespace)];
            Series::new("m", &labels).with_sample(now_ms() - 1000 + after_ms, value)
        };
        ensure!(platform.write(&[("web", 1.0), ("index", 2.0), ("checkout", 4.0), ("other", 8.0)].map(one))? == status);
    }
    for (team, sum) in [(&mut shop, 5), (&mut search, 2), (&mut platform, 8)] {
        team.until_value(r#"sum(sum_over_time(m{__replica__=""}[1h]))"#, sum)?;
    }

    let page = "# HELP orders_total Of the shop.\norders_total{namespace=\"web\"} 1\n\
                # HELP wait Of the search.\n# TYPE wait summary\nwait_count{namespace=\"index\"} 1\n";
    ensure!(platform.push(page)? == 204);
    ensure!(!shop.until("metadata", "Of the shop.")?.contains("Of the search."));
    ensure!(!search.until("metadata", "Of the search.")?.contains("Of the shop."));
    ensure!(search.push("orders_total 3\n")? == 204);
    search.until_value("orders_total", 3)?;
    ensure!(!search.until("metadata", "Of the search.")?.contains("Of the shop."), "its own series is not routed");
    ensure!(search.push("# HELP orders_total Its own.\norders_total{namespace=\"index\"} 1\n")? == 204);
    ensure!(!search.until("metadata", "Its own.")?.contains("Of the shop."));

    let flood = String::from_iter((0..100).map(|n| format!("flood{{namespace=\"index\",n=\"{n}\"}} 1\n")));
    wait::until("the limit is in force", PATIENCE, || {
        Ok((platform.push(&format!("{flood}later{{namespace=\"web\"}} 7\n"))? == 400).then_some(()))
    })?;
    shop.until_value("later", 7)?;
    search.until("status/senders", "series_limit")?;
    for other in [&mut shop, &mut platform] {
        ensure!(!other.until("status/senders", "of-platform")?.contains("series_limit"));
    }

    // The usage series are not among the shop's four series, and a full tenant has them too.
    shop.until_value(r#"sum(narthex_tenant_usage{limit="max_series"})"#, 4)?;
    shop.until_value("sum(narthex_tenant_limit)", 1000)?;
    search.until_value("sum(narthex_tenant_limit)", 10)?;
    shop.until("query?query=narthex_tenant_limit%7Btenant='search'%7D", r#""result":[]"#)?;
    let values = format!("label/tenant/values?match[]=narthex_tenant_usage&start={}", now_ms() / 1000 - 600);
    shop.until(&values, r#""data":["shop"]"#).map(drop)
}

#[test]
fn the_alert_of_a_team_without_up_waits_for_the_site_of_its_sender() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let rules = "groups: [{name: g, interval: 1s, rules: [{alert: A, expr: m == 1, for: 1ms}]}]";
    std::fs::write(folder.path().join("rules.yml"), rules)?;
    let cluster = start_cluster(folder.path(), tenants_file(folder.path(), "", ["rule_files: [rules.yml]", ""])?)?;
    let [mut platform, mut shop] = ["platform", "shop"].map(|name| Team::new(cluster.http("querier-1"), name));
    let up = |samples| Series { samples, ..Series::new("up", &[("edge", "eu")]) };
    let m = |value| Series::new("m", &[("edge", "eu"), ("namespace", "web")]).with_sample(now_ms(), value);
    ensure!(platform.write(&[up(vec![(now_ms() - 615_000, 1.0), (now_ms() - 600_000, 1.0)]), m(1.0)])? == 204);
    cluster.until_says("querier-1", "NarthexSiteOverdue on querier-1, ruler-1")?;
    shop.until("alerts", "firing")?;
    ensure!(platform.write(&[m(0.0)])? == 204);
    shop.until("alerts", r#""heldBecause":"Site {edge=\"eu\"} is silent"#)?;
    let backlog = (0..42).rev().map(|scrape| (now_ms() + 1000 - scrape * 15_000, 1.0)).collect();
    ensure!(platform.write(&[up(backlog)])? == 204);
    shop.until("alerts", r#""alerts":[]"#).map(drop)
}

#[test]
fn a_guest_is_charged_limited_and_listed_at_its_own_tenant() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let strict = "max_series_per_query: 1, max_samples_per_query: 1, blocked_queries: [{pattern: sum(m)}]";
    let flag = tenants_file(folder.path(), "", ["max_query_range: 1h", strict])?;
    let mut server = Setup::narthex(folder.path())?.with_flag(&flag).start()?;
    let team = |name| Team::new(&server.setup.address(), name);
    let [mut shop, mut search] = ["shop", "search"].map(team);
    let [mut guest, mut both] = ["search", "shop|search"].map(|tenants| team("shop").reading(tenants));
    ensure!(shop.push("m 1\n")? == 204 && search.push("# HELP m Of the search.\nm{n=\"1\"} 2\nm{n=\"2\"} 4\n")? == 204);
    guest.until_value("sum(m)", 6)?;
    both.until_value("sum(m)", 7)?;
    guest.until("label/n/values", r#"["1","2"]"#)?;
    guest.until("series?match[]=m", r#""n":"2""#)?;
    guest.until("metadata", "Of the search.")?;
    guest.until("query?query=m[2h]", "max_query_range of tenant shop")?;
    shop.until("status/queries", "sum(m)")?;
    ensure!(!search.until("status/queries", "running")?.contains("sum(m)"));
    let metrics = String::from_utf8(server.client.get("/metrics")?.body)?;
    let is_charged = |name| metrics.contains(&format!("narthex_querier_tenant_queries_total{{tenant=\"{name}\""));
    ensure!(is_charged("shop") && !is_charged("search"));
    Ok(())
}

#[test]
fn a_team_follows_only_its_own_deletions() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?.with_flag(&tenants_file(folder.path(), "", ["", ""])?);
    let server = setup.with_flag("--web.enable-admin-api").start()?;
    let mut teams = ["shop", "search"].map(|name| (name, Team::new(&server.setup.address(), name)));
    for (name, team) in &mut teams {
        ensure!(team.push(&format!("of_{name} 1\n"))? == 204);
        ensure!(team.post(&format!("admin/tsdb/delete_series?match[]=of_{name}"), &[], b"")? == 204);
    }
    for (name, team) in teams.iter_mut().rev() {
        let list = team.until("status/deletions", &format!("of_{name}"))?;
        ensure!(list.matches("of_").count() == 1 && list.contains(r#""deletionCount":1"#), "{list}");
    }
    Ok(())
}
