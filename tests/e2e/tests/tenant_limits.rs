//! The limits of a tenant stop that tenant, and no other.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::{Setup, binary};
use e2e::operator::ENTRY as OPERATOR;
use e2e::write::Series;
use e2e::{process, wait, write};
use harness::{Client, now_ms};
use serde_json::{Value, json};

/// Writes the file, and returns its flag. `a` may have this many series, and `slow` a sample a second.
fn tenants_file(folder: &Path, max_series: u32) -> Result<String> {
    let path = folder.join("tenants.yml");
    let on = format!("enabled: true\ntrust_header: true\n{OPERATOR}");
    let tenants = format!("{{a: {{max_series: {max_series}}}, b: {{}}, slow: {{max_samples_per_second: 1}}}}");
    std::fs::write(&path, format!("{on}\ntenants: {tenants}\n"))?;
    Ok(format!("--tenants.file={}", path.display()))
}

/// Sends a sample for each id, and returns status and text of the response.
fn post(client: &mut Client, tenant: &str, job: &str, ids: Range<u32>) -> Result<(u16, String)> {
    let one = |id: u32| Series::new("requests", &[("job", job), ("id", &id.to_string())]);
    let series: Vec<_> = ids.map(|id| Series { samples: vec![(now_ms(), 1.0)], ..one(id) }).collect();
    let headers =
        [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy"), ("X-Scope-OrgID", tenant)];
    let response = client.request("POST", "/api/v1/write", &headers, &write::compress(&write::encode(&series))?)?;
    Ok((response.status, response.excerpt()))
}

/// The data of `/api/v1/status/limits` for a tenant, or for the operator.
fn limits(client: &mut Client, tenant: Option<&str>) -> Result<Value> {
    let headers = Vec::from_iter(tenant.map(|tenant| ("X-Scope-OrgID", tenant)));
    let response = client.request("GET", "/api/v1/status/limits", &headers, &[])?.success("limits")?;
    Ok(serde_json::from_slice::<Value>(&response.body)?["data"].take())
}

fn ensure_metrics(client: &mut Client, lines: &[&str]) -> Result<()> {
    let page = String::from_utf8(client.get("/metrics")?.body)?;
    let missing: Vec<_> = lines.iter().filter(|line| !page.lines().any(|found| found == **line)).collect();
    ensure!(missing.is_empty(), "/metrics lacks {missing:?}");
    Ok(())
}

#[test]
fn series_and_rate_of_a_tenant_are_limited_across_a_reload_and_a_restart() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?.with_flag(&tenants_file(folder.path(), 100)?);
    let mut server = setup.with_flag("--web.enable-lifecycle").start()?;
    let client = &mut server.client;
    ensure!(post(client, "b", "secret", 0..1000)?.0 == 204);
    let (status, why) = post(client, "a", "api", 0..1000)?;
    ensure!(status == 400 && why.contains(r#"job "api" of tenant "a" are rejected at its max_series of 100"#), "{why}");
    ensure!(post(client, "a", "api", 0..1000)?.0 == 400 && post(client, "a", "node", 0..10)?.0 == 204);
    let own = limits(client, Some("a"))?;
    let shown = &own["tenants"][0];
    ensure!(own["groups"] == json!([]) && own["tenants"][1].is_null(), "{own}");
    ensure!(shown["series"] == 110 && shown["seriesLimit"] == 100 && shown["refused"][0]["label"] == "id", "{own}");
    let names = |budgets: &Value| Vec::from_iter(budgets.as_array().into_iter().flatten().map(|b| b["name"].clone()));
    let own_budgets = names(&shown["budgets"]);
    ensure!(own["budgets"] == json!([]) && own_budgets.contains(&json!("writes")), "{own}");
    ensure!(!own_budgets.contains(&json!("series")) && !own_budgets.contains(&json!("process")), "{own}");
    ensure!(names(&limits(client, None)?["budgets"])[..2] == ["process", "series"]);
    ensure_metrics(client, &[r#"narthex_memory_budget_bytes{budget="definitions",kind="limit"} 67108864"#])?;

    ensure!([post(client, "slow", "j", 0..500)?.0, post(client, "slow", "j", 500..501)?.0] == [204, 503]);
    ensure_metrics(
        client,
        &[
            r#"narthex_ingester_tenant_series{tenant="slow"} 500"#,
            r#"narthex_ingester_tenant_series_limit{tenant="a"} 100"#,
            r#"narthex_ingester_tenant_refused_series_total{tenant="a",reason="max_series"} 1800"#,
            r#"narthex_distributor_tenant_received_samples_total{tenant="b"} 1000"#,
            r#"narthex_distributor_tenant_rejected_samples_total{tenant="a",reason="series_limit"} 1800"#,
            r#"narthex_distributor_tenant_refused_requests_total{tenant="slow",reason="max_samples_per_second"} 1"#,
            r#"narthex_distributor_requests_total{code="429"} 1"#,
        ],
    )?;

    tenants_file(folder.path(), 200)?;
    client.post_form("/-/reload", &[])?.success("reload")?;
    ensure!(post(client, "a", "more", 0..80)?.0 == 204);
    server.replace()?;
    ensure!(post(&mut server.client, "a", "again", 0..100)?.0 == 400);
    let all = limits(&mut server.client, None)?;
    let series: Vec<_> = (0..4).map(|n| json!([all["tenants"][n]["tenant"], all["tenants"][n]["series"]])).collect();
    ensure!(json!(series) == json!([["a", 238], ["anonymous", 0], ["b", 1000], ["slow", 500]]), "{all}");
    server.stop()
}

#[test]
fn groups_share_the_series_of_a_tenant_and_distributors_its_rate() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::new(folder.path(), 1)?;
    cluster.flag("ruler-1", "--cluster.replication-factor=1".to_owned());
    cluster.flag("ruler-1", "--cluster.bootstrap-ingesters=2".to_owned());
    for role in ["ingester", "ingester", "distributor", "distributor", "querier"] {
        cluster.add(role, "z1")?;
    }
    cluster.flags.push(tenants_file(folder.path(), 1000)?);
    cluster.start_all()?;
    let client = |name| Client::new(cluster.http(name), Duration::from_secs(30));
    let mut distributor = client("distributor-1");
    let mut querier = client("querier-1");
    wait::until_ok("all nodes have tenants on", PATIENCE, || {
        for name in ["ingester-1", "ingester-2"] {
            ensure_metrics(&mut client(name), &[r#"narthex_ingester_tenant_series{tenant="a"} 0"#])?;
        }
        limits(&mut querier, Some("a"))?;
        ensure!(post(&mut client("distributor-2"), "b", "api", 0..1)?.0 == 204);
        ensure!(post(&mut distributor, "b", "api", 0..3000)?.0 == 204);
        Ok(())
    })?;
    let (status, why) = post(&mut distributor, "a", "api", 0..3000)?;
    ensure!(status == 400 && why.contains("max_series of 1000"), "{why}");
    let own = limits(&mut querier, Some("a"))?;
    let series = own["tenants"][0]["series"].as_u64().unwrap_or(0);
    let rejected = &own["tenants"][0]["refused"];
    ensure!((1000..1005).contains(&series) && rejected[0]["series"] == series && rejected[1].is_null(), "{own}");
    ensure!(post(&mut distributor, "slow", "j", 0..500)?.0 == 204);
    let mut until_rejected_with = |end: &str| {
        wait::until_ok(end, PATIENCE, || {
            let (status, why) = post(&mut distributor, "slow", "j", 0..1)?;
            ensure!(status == 503 && why.ends_with(end), "{why}");
            Ok(())
        })
    };
    until_rejected_with("max_samples_per_second of 1")?;
    ensure!(post(&mut client("distributor-2"), "slow", "j", 0..500)?.0 == 204);
    until_rejected_with("of which this node admits 0.5")?;

    cluster.kill("distributor-2")?;
    let url = format!("--url=http://{}", cluster.http("querier-1"));
    for (tenant, own, foreign) in
        [("slow", "\ndelayed ", "series_limit"), ("a", "\nrefused ", "max_samples_per_second")]
    {
        let output = process::command(&binary()?).args(["admin", "senders", &url, "--tenant", tenant]).output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(text.contains(own) && !text.contains(foreign), "{text}");
        ensure!(text.contains("warning: the connections of distributor-2 are missing"), "{text}");
    }
    Ok(())
}
