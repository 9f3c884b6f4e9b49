//! Queries of tenants in a cluster: tasks, limits, status, deletions, StoreAPI, and queries across tenants.

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::Setup;
use e2e::operator::ENTRY as OPERATOR;
use e2e::wait;
use e2e::write::{Series, compress, encode};
use harness::{Client, percent};
use harness::{free_address, now_ms};
use serde_json::{Value, json};

const TEAMS: usize = 97;

fn call(client: &mut Client, method: &str, tenants: &str, route: &str) -> Result<Value> {
    let response = client.request(method, &format!("/api/v1/{route}"), &[("X-Scope-OrgID", tenants)], b"")?;
    Ok(serde_json::from_slice(&response.body).unwrap_or_else(|_| json!(response.status)))
}

/// `count` series with the value `count`.
fn write(client: &mut Client, tenant: &str, count: usize, at_ms: i64) -> Result<()> {
    let one = |n: usize| Series { samples: vec![(at_ms, count as f64)], ..Series::new("x", &[("n", &n.to_string())]) };
    let body = compress(&encode(&(0..count).map(one).collect::<Vec<_>>()))?;
    let headers =
        [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy"), ("X-Scope-OrgID", tenant)];
    wait::until_ok("a write is stored", PATIENCE, || {
        client.request("POST", "/api/v1/write", &headers, &body)?.success("write")
    })
    .map(drop)
}

#[test]
fn tenants_read_their_own_series_in_a_cluster_and_several_together() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("tenants.yml");
    let store_api = free_address()?;
    let teams: Vec<_> = (0..TEAMS).map(|n| format!("t{n}")).collect();
    let listed: String = teams.iter().map(|team| format!("  {team}: {{}}\n")).collect();
    let tenants = "  a: {}\n  b: {}\n  small: {max_samples_per_query: 50}\n";
    std::fs::write(&file, format!("enabled: true\ntrust_header: true\n{OPERATOR}\ntenants:\n{tenants}{listed}"))?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.add("store", "z1")?;
    cluster.names().iter().for_each(|node| cluster.flag(node, format!("--tenants.file={}", file.display())));
    cluster.flag("querier-1", "--web.enable-admin-api".to_owned());
    cluster.flag("querier-1", format!("--thanos.listen-address={store_api}"));
    cluster.start_all()?;
    let client = &mut Client::new(cluster.http("querier-1"), PATIENCE);
    let at_ms = now_ms() - 60_000;
    for (tenant, count, at_ms) in [("a", 3, at_ms), ("b", 5, at_ms + 1), ("small", 100, at_ms), ("t96", 1, at_ms)] {
        write(client, tenant, count, at_ms)?;
    }

    let value = |client: &mut Client, tenants: &str, expr: &str| -> Result<Value> {
        let response = call(client, "GET", tenants, &format!("query?pushdown=always&query={}", percent(expr)))?;
        ensure!(response["warnings"].is_null(), "{response}");
        Ok(response.get("error").unwrap_or(&response["data"]["result"][0]["value"][1]).clone())
    };
    let all = format!("a|b|{}", teams.join("|"));
    for (tenants, expr, expected) in [
        ("a", "sum(x)", "9"),
        ("b", "sum(x)", "25"),
        (&all, "sum(x)", "35"),
        ("a|b", r#"sum(x{__tenant_id__="b"})"#, "25"),
    ] {
        let found = value(client, tenants, expr)?;
        ensure!(found == expected, "{tenants}: {expr}: {found}");
    }
    ensure!(cluster.metric("ingester-1", "narthex_tasks_completed_total")?[0] > 0.0);
    for tenants in ["small", "a|small"] {
        let found = value(client, tenants, "x + 1")?.to_string();
        ensure!(found.contains("max_samples_per_query of tenant small is 50"), "{found}");
    }
    let stats = call(client, "GET", "b", "status/tsdb")?["data"]["headStats"].take();
    let expected =
        json!({"numSeries": 5, "numLabelPairs": 6, "chunkCount": 5, "minTime": at_ms + 1, "maxTime": at_ms + 1});
    ensure!(stats == expected, "{stats}");

    // Another Narthex reads StoreAPI with the headers that Thanos would send.
    let reader_folder = tempfile::tempdir()?;
    let endpoints = folder.path().join("endpoints.yml");
    std::fs::write(&endpoints, "endpoints: []\n")?;
    let reader = Setup::narthex(reader_folder.path())?.with_flag("--web.enable-lifecycle");
    let mut reader = reader.with_flag(&format!("--endpoint.config-file={}", endpoints.display())).start()?;
    for (tenant, expected) in [("a", r#""9""#), ("default-tenant", "null"), ("a|b", r#""34""#), ("nobody", "nobody")] {
        let header = format!("http_headers: {{THANOS-TENANT: {{values: ['{tenant}']}}}}");
        std::fs::write(&endpoints, format!("endpoints: [{{addresses: ['{store_api}'], {header}}}]\n"))?;
        reader.client.post_form("/-/reload", &[])?.success("reload")?;
        wait::until_ok("StoreAPI answers for the tenant", PATIENCE, || {
            let response = call(&mut reader.client, "GET", "", "query?query=sum(x)&partial_response=true")?;
            let found = response.get("warnings").unwrap_or(&response["data"]["result"][0]["value"][1]);
            ensure!(found.to_string().contains(expected), "{tenant}: {response}");
            Ok(())
        })?;
    }

    ensure!(call(client, "POST", "a", "admin/tsdb/delete_series?match[]=x")? == 204);
    ensure!(value(client, "a", "sum(x)")?.is_null() && value(client, "a|b", "sum(x)")? == "25");
    Ok(())
}

#[test]
fn a_gateways_operator_reads_all_tenants_of_a_cluster_and_deletes_the_rules_of_a_removed_one() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("tenants.yml");
    let replace_file = |keys: &str| {
        let new = folder.path().join("tenants.new");
        std::fs::write(&new, format!("enabled: true\ntrust_header: true\n{OPERATOR}\n{keys}\n"))?;
        std::fs::rename(new, &file)
    };
    replace_file("operator_name: ops\ntenants: {a: {}, b: {}}")?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.add("store", "z1")?;
    cluster.names().iter().for_each(|node| cluster.flag(node, format!("--tenants.file={}", file.display())));
    cluster.flag("ruler-1", "--web.enable-rules-api".to_owned());
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    cluster.start_all()?;
    let client = &mut Client::new(cluster.http("querier-1"), PATIENCE);
    let ruler = &mut Client::new(cluster.http("ruler-1"), PATIENCE);
    for (tenant, count) in [("anonymous", 1), ("a", 3), ("b", 5)] {
        write(client, tenant, count, now_ms() - 60_000)?;
    }
    let until = |client: &mut Client, method: &str, tenants: &str, target: &str, expected: &str| {
        let body = if method == "POST" { "{name: g, rules: [{alert: A, expr: x == 0}]}" } else { "" };
        wait::until_ok(target, PATIENCE, || {
            let response = client.request(method, target, &[("X-Scope-OrgID", tenants)], body.as_bytes())?;
            ensure!(String::from_utf8_lossy(&response.body).contains(expected), "{}", response.excerpt());
            Ok(())
        })
    };
    let sum = "/api/v1/query?query=sum(x)";
    until(client, "GET", "ops|@all", sum, r#""35""#)?;
    until(client, "POST", "b", "/config/v1/rules/shop", "success")?;
    until(client, "GET", "ops|@all", "/api/v1/rules", r#""tenant":"b""#)?;

    replace_file("operator_name: ops\ntenants: {a: {}}")?;
    until(client, "GET", "ops|@all", sum, r#""10""#)?;
    until(ruler, "GET", "b", "/config/v1/rules", "not in the tenants file")?;
    until(client, "GET", "ops|b", "/config/v1/rules", "shop:")?;
    until(client, "DELETE", "ops|b", "/config/v1/rules/shop", "success")?;
    until(client, "GET", "ops|b", "/config/v1/rules", "{}")
}
