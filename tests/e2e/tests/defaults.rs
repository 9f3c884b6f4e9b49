//! Default settings give no wrong result, and lose no data.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::fake_server::{self, Page};
use e2e::histogram::{Buckets, Hint, Histogram};
use e2e::narthex::Setup;
use e2e::write::{self, Series};
use e2e::{api, wait};
use harness::{Client, now_ms};
use serde_json::json;

/// A job whose metrics `wanted` and `ready` have the number of the scrape, from 1 on. Every eighth scrape fails, as any
/// can by its timeout on a busy machine, and makes both stale.
fn equal_metrics(interval: &str) -> Result<String> {
    let scrapes = AtomicU64::new(1);
    let address = fake_server::start(move |_| {
        let value = scrapes.fetch_add(1, Ordering::Relaxed);
        let lines =
            ["wanted", "ready"].iter().flat_map(|name| (0..300).map(move |i| format!("{name}{{i=\"{i}\"}} {value}\n")));
        let status = if value.is_multiple_of(8) { "503 Service Unavailable" } else { "200 OK" };
        Page { status, content_type: "text/plain", body: String::from_iter(lines).into_bytes() }
    })?;
    Ok(format!(
        "scrape_configs: [{{job_name: a, scrape_interval: {interval}, static_configs: [{{targets: ['{address}']}}]}}]"
    ))
}

/// Returns how many responses have mixed two scrapes, and how many scrapes they have seen.
fn count_mixed(client: &mut Client, duration: Duration) -> Result<(usize, usize)> {
    wait::until(
        "a scrape",
        PATIENCE,
        || Ok((!api::query(client, "ready", now_ms())?.result.is_empty()).then_some(())),
    )?;
    let began = Instant::now();
    let mut mixed = 0;
    let mut pushdowns = ["false", "always"].into_iter().cycle();
    let mut scrapes = BTreeSet::new();
    while began.elapsed() < duration {
        // The number of the scrape, or 0 after a failed one. It is negative if the series differ, or if their number does
        // not match `up`. A time in the future reads the newest samples.
        let query = "(max(ready) or vector(0))
            - 1e6 * ((max(wanted) or vector(0)) != bool (min(ready) or vector(0)))
            - 1e6 * ((count(wanted) or vector(0)) + (count(ready) or vector(0)) != bool 600 * max(up))";
        let time = (now_ms() / 1000 + 10).to_string();
        let pushdown = pushdowns.next().context("a cycle has no end")?;
        let found = client.post_form("/api/v1/query", &[("query", query), ("time", &time), ("pushdown", pushdown)])?;
        let found: serde_json::Value = serde_json::from_slice(&found.success("query")?.body)?;
        match found["data"]["result"][0]["value"][1].as_str().context("no result")?.parse::<f64>()? {
            ..0.0 => mixed += 1,
            0.0 => {}
            scrape => drop(scrapes.insert(scrape.to_bits())),
        }
    }
    Ok((mixed, scrapes.len()))
}

#[test]
fn all_selectors_of_a_query_see_the_same_scrape() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.with_config(&equal_metrics("200ms")?).start()?;
    let (mixed, scrapes) = count_mixed(&mut server.client, Duration::from_secs(10))?;
    ensure!(mixed == 0 && scrapes > 5, "{mixed} responses mix two of {scrapes} scrapes");
    Ok(())
}

#[test]
fn two_groups_show_a_scrape_at_the_same_moment() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = crate::two_groups::two_groups(folder.path())?;
    let querier = cluster.add("querier", "z1")?;
    cluster.add("scraper", "z1")?;
    cluster.config = equal_metrics("2s")?;
    cluster.start_all()?;
    let (mixed, scrapes) = count_mixed(&mut Client::new(cluster.http(&querier), PATIENCE), Duration::from_secs(24))?;
    ensure!(mixed == 0 && scrapes > 5, "{mixed} responses mix two of {scrapes} scrapes");
    Ok(())
}

#[test]
fn a_pushed_marker_or_start_zero_is_stored_only_if_its_series_has_no_later_sample() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster
        .flags
        .extend(["--web.enable-otlp-receiver", "--enable-feature=created-timestamp-zero-ingestion"].map(str::to_owned));
    cluster.start_all()?;
    let began = now_ms() - 100_000;
    let sample = |name, second: i64, value| [Series::new(name, &[]).with_sample(began + second * 1000, value)];
    for name in ["moved", "ended", "events_total"] {
        cluster.write("all-1", &[sample(name, 0, 100.0), sample(name, 20, 120.0)].concat())?;
    }
    cluster.kill("all-1")?;
    cluster.write("all-2", &[sample("moved", 10, write::STALE), sample("ended", 30, write::STALE)].concat())?;
    let nanos = |second: i64| ((began + second * 1000) * 1_000_000).to_string();
    let point = json!({"startTimeUnixNano": nanos(10), "timeUnixNano": nanos(30), "asDouble": 130});
    let sum = json!({"isMonotonic": true, "aggregationTemporality": 2, "dataPoints": [point]});
    let metrics = json!([{"name": "events", "sum": sum}, {"name": "new", "sum": sum}]);
    let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).to_string();
    let client = &mut Client::new(cluster.http("all-3"), PATIENCE);
    let headers = [("Content-Type", "application/json")];
    wait::until_ok("OTLP is written", PATIENCE, || {
        client.request("POST", "/api/v1/otlp/v1/metrics", &headers, body.as_bytes())?.success("OTLP")
    })?;

    for (expr, second, expected) in [
        ("moved", 15, Some(100.0)),
        ("ended", 35, None),
        ("count_over_time(events_total[1m])", 35, Some(3.0)),
        ("count_over_time(new_total[1m])", 35, Some(2.0)),
    ] {
        let found = api::query(client, expr, began + second * 1000)?;
        ensure!(found.result.number() == expected && found.annotations.is_empty(), "{expr}: {found:?}");
    }
    Ok(())
}

#[test]
fn a_deletion_covers_exemplars_and_takes_no_unknown_parameter() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let body = b"logins_total{password=\"secret\"} 1 # {trace=\"a\"} 1\n# EOF\n";
    let content_type = "application/openmetrics-text; version=1.0.0";
    let scrapes = AtomicU64::new(0);
    let target = fake_server::start(move |_| {
        let is_first = scrapes.fetch_add(1, Ordering::Relaxed) == 0;
        Page { status: "200 OK", content_type, body: if is_first { body.to_vec() } else { b"# EOF\n".to_vec() } }
    })?;
    let config =
        format!("scrape_configs: [{{job_name: a, scrape_interval: 1s, static_configs: [{{targets: ['{target}']}}]}}]");
    let mut server = Setup::narthex(folder.path())?.with_config(&config).with_flag("--web.enable-admin-api").start()?;
    let client = &mut server.client;
    let has_exemplar = |client: &mut Client| {
        anyhow::Ok(api::get(client, "/api/v1/query_exemplars?query=logins_total")?.to_string().contains("secret"))
    };
    wait::until("the exemplar is stored", PATIENCE, || Ok(has_exemplar(client)?.then_some(())))?;

    let path = "/api/v1/admin/tsdb/delete_series";
    let rejected = client.post_form(path, &[("match[]", "logins_total"), ("dry_run", "true")])?;
    ensure!(rejected.status == 400 && rejected.excerpt().contains("dry_run"), "{}", rejected.excerpt());
    ensure!(has_exemplar(client)?, "a rejected deletion has deleted");
    client.post_form(path, &[("match[]", "logins_total")])?.success("delete")?;
    ensure!(!has_exemplar(client)?, "the exemplar outlives its series");
    Ok(())
}

#[test]
fn every_recipe_for_remote_write_sends_native_histograms() -> Result<()> {
    const PAGES: [&str; 6] = [
        include_str!("../../../README.md"),
        include_str!("../../../docs/guides/central-cluster.md"),
        include_str!("../../../docs/guides/remote-write.md"),
        include_str!("../../../docs/guides/tenants.md"),
        include_str!("../../../docs/start/beside-production.md"),
        include_str!("../../../docs/start/from-thanos-and-mimir.md"),
    ];
    for recipe in PAGES.iter().flat_map(|page| page.split("\nremote_write:\n").skip(1)) {
        let recipe = recipe.split("```").next().unwrap_or_default();
        ensure!(recipe.matches("url: ").count() == recipe.matches("send_native_histograms: true").count(), "{recipe}");
    }

    let folder = tempfile::tempdir()?;
    let mut receiver = Setup::narthex(&folder.path().join("receiver"))?.start()?;
    let recipe = crate::documents::code_after(PAGES[2], "## Receive samples from Prometheus", "yaml")?;
    let config = recipe.replace("HOST:9090", &receiver.setup.address());
    let mut sender = Setup::narthex(&folder.path().join("sender"))?.with_config(&config).start()?;
    let histograms = vec![Histogram {
        at_ms: now_ms(),
        schema: 0,
        floats: false,
        hint: Hint::Unknown,
        sum: 0.0,
        zero_threshold: 0.0,
        zero_count: 1.0,
        positive: Buckets::default(),
        negative: Buckets::default(),
        bounds: Vec::new(),
    }];
    write::push(&mut sender.client, &[Series { histograms, ..Series::new("latency", &[]) }])?;
    wait::until("the histogram arrives", PATIENCE, || {
        Ok(receiver.number("histogram_count(latency)", now_ms()).ok().map(drop))
    })
}
