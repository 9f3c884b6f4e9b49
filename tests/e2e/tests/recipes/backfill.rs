//! `narthex tool backfill`.

use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Result, ensure};
use e2e::api;
use e2e::fake_server::{self, Page};
use e2e::histogram::{Buckets, CUSTOM, Hint, Histogram};
use e2e::narthex::Setup;
use e2e::write::{self, STALE, Series};
use harness::now_ms;

use super::{RULES, Site, examples};
use crate::importing::Tool;

/// The second level comes first, in a group of its own.
pub(super) const RULE_FILE: &str = "groups:\n\
    - {name: a, rules: [{record: second, expr: sum(first) * 2}, {alert: Ignored, expr: first < 0}]}\n\
    - {name: b, rules: [{record: first, expr: source, labels: {by: rule}}, {record: copy, expr: latency}]}\n";

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 1440 * MINUTE_MS;

pub(super) fn check(site: &Site) -> Result<()> {
    let now = now_ms() / MINUTE_MS * MINUTE_MS;
    let ago = |minutes: i64| now - minutes * MINUTE_MS;
    let tenant = site.tenant.map(|tenant| format!(" --tenant={tenant}")).unwrap_or_default();
    let midnight = (now / DAY_MS - 2) * DAY_MS;
    fs::write(site.tool.path("old.om"), format!("source 4 {0}\norders_total 3 {0}\n# EOF\n", midnight / 1000 - 60))?;
    site.tool.check(&format!("import --url={} --from=old.om{tenant}", site.address), 0, &[])?;
    write::push(&mut site.client(), &sources(now))?;
    site.until_number("second", 2.0)?;

    let examples = examples(RULES, "The past of a new rule");
    let command =
        |n: usize| examples[n].replace("narthex tool ", "").replace("localhost:9090", &site.address) + &tenant;
    site.tool.check(&command(0), 0, &["the retention is 15d"])?;
    for (expr, at, expected) in [
        ("second", midnight + MINUTE_MS, Some(8.0)),
        // The source is found for five minutes, which span two blocks.
        ("count_over_time(second[1h])", midnight + 30 * MINUTE_MS, Some(60.0)),
        ("second", midnight + 5 * MINUTE_MS, None),
        ("second", ago(61), Some(22.0)),
        // A staleness marker has ended the other series.
        ("sum(first{by='rule'})", ago(59), Some(1.0)),
        ("abs(count_over_time(second[1h]) - 720) <= bool 2", now_ms(), Some(1.0)),
    ] {
        let found = site.number_at(expr, at)?;
        ensure!(found == expected, "{expr} at {at}: {found:?}");
    }
    for kind in ["custom", "exponential"] {
        let [source, copy] = ["latency", "copy"].map(|name| {
            let fields = [("query", &*format!("{name}{{kind='{kind}'}}")), ("time", &api::seconds(ago(30)))];
            api::data(&mut site.client(), "/api/v1/query", &fields).map(|data| data["result"][0]["histogram"].clone())
        });
        let source = source?;
        ensure!(source.is_array() && source == copy?, "{kind}: {source}");
    }
    site.tool.check(
        &command(0),
        0,
        &["first: 0 samples stored", "copy: 0 samples stored", "second: 0 samples stored"],
    )?;

    fs::write(site.tool.path("rename.yml"), &examples[1])?;
    site.tool.check(&command(0).replace("rules.yml", "rename.yml"), 0, &["is not loaded. If you load it later"])?;
    ensure!(site.number_at("shop_orders_total", midnight)? == Some(3.0));
    // Samples of the old name each minute until the first of the new one, which are left alone.
    ensure!(site.number_at("count_over_time(shop_orders_total{every=''}[1h])", ago(1))? == Some(60.0));
    ensure!(site.number_at("sum(resets(shop_orders_total{every='3m'}[1h]))", ago(1))? == Some(0.0));
    // No staleness marker hides the new samples.
    ensure!(site.number_at("sum(count_over_time(shop_orders_total{every='3m'}[1h:10s]))", ago(1))? == Some(720.0));

    let colliding = "groups: [{name: g, rules: [{record: r, expr: source, labels: {kind: one}}]}]";
    fs::write(site.tool.path("bad.yml"), colliding)?;
    let bad = command(0).replace("rules.yml", "bad.yml").replace("-30d", "-2h");
    site.tool.check(&bad, 1, &["rule r: two series of the result become"])
}

#[test]
fn a_query_that_is_too_large_is_halved_and_loses_no_step() -> Result<()> {
    let tool = Tool::new()?;
    let setup = Setup::narthex(&tool.path("server"))?.with_flag("--web.enable-block-upload");
    let address = setup.address();
    let mut server = setup.with_flag("--query.max-samples=100").start()?;
    let start_s = (now_ms() / DAY_MS - 2) * DAY_MS / 1000;
    let end_s = start_s + 333 * 60;
    let whole = format!("/api/v1/query_range?query=vector(1)&start={start_s}&end={end_s}&step=60");
    ensure!(server.client.get(&whole)?.status == 422);
    fs::write(tool.path("r.yml"), "groups: [{name: g, rules: [{record: r, expr: vector(1)}]}]")?;
    let command = format!("backfill --url={address} --start={start_s} --end={end_s} r.yml");
    tool.check(&command, 0, &["r: 333 samples stored, 0 were"])?;
    tool.check(&command, 0, &["r: 0 samples stored, 333 were"])
}

#[test]
fn results_that_lack_a_late_site_are_counted_and_replaced_by_the_printed_command() -> Result<()> {
    let tool = Tool::new()?;
    let groups = "groups: [{name: g, interval: 1m, rules: [{record: total, expr: sum(m)}]}]";
    fs::write(tool.path("live.yml"), groups)?;
    fs::write(tool.path("object.yml"), format!("kind: PrometheusRule\nspec: {{{groups}}}"))?;
    let setup = Setup::narthex(&tool.path("server"))?.with_config("rule_files: [../live.yml]");
    let mut server = setup.with_flag("--web.enable-block-upload").with_flag("--web.enable-admin-api").start()?;
    let start_ms = (now_ms() / MINUTE_MS - 120) * MINUTE_MS;
    let series = |name, offset_ms: i64, value: fn(i64) -> f64| Series {
        samples: (0..30).map(|n| (start_ms + n * MINUTE_MS + offset_ms, value(n))).collect(),
        ..Series::new(name, &[])
    };
    // The source changes between the multiples of the interval and the live evaluations.
    let recorded = series("total", 7000, |n| if (10..15).contains(&n) { -1.0 } else { n as f64 });
    write::push(&mut server.client, &[series("m", 3000, |n| n as f64), recorded])?;

    let url = format!("--url=http://{}", server.setup.address());
    let backfill = || -> Result<String> {
        let mut command = e2e::process::command(&e2e::process::binary()?);
        let output = command.args(["tool", "backfill", &url, "--start=-3h"]).arg(tool.path("object.yml")).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let printed = backfill()?;
    ensure!(printed.contains("total: 5 recorded samples differ"), "{printed}");
    let deletion = printed.lines().last().unwrap_or_default().replace("curl", "curl -fsS --noproxy '*'");
    ensure!(std::process::Command::new("sh").args(["-c", &deletion]).status()?.success(), "{deletion}");
    let printed = backfill()?;
    ensure!(printed.contains("total: 4 samples stored") && !printed.contains("differ"), "{printed}");
    ensure!(server.number("total", start_ms + 12 * MINUTE_MS + 10_000)? == 11.0);
    Ok(())
}

#[test]
fn the_command_waits_for_a_compactor_that_is_down() -> Result<()> {
    let requests = AtomicU32::new(0);
    let address = fake_server::start(move |_| {
        let (status, body) = match requests.fetch_add(1, Ordering::Relaxed) {
            0 | 1 => ("503 Service Unavailable", r#"{"error":"the compactor a does not respond"}"#),
            2 => ("200 OK", r#"{"block_bytes_max":1}"#),
            _ => ("200 OK", r#"{"status":"success","data":{"groups":[]}}"#),
        };
        Page { status, content_type: "application/json", body: body.into() }
    })?;
    let tool = Tool::new()?;
    // With this offset, no evaluation falls into the hour.
    fs::write(tool.path("r.yml"), "groups: [{name: g, query_offset: 2h, rules: [{record: r, expr: x}]}]")?;
    tool.check(&format!("backfill --url={address} --start=-1h r.yml"), 0, &["trying again in 1 s", "r has no result"])
}

/// Two hours of samples, one each minute.
fn sources(now: i64) -> Vec<Series> {
    let times = |minutes: std::ops::Range<i64>| minutes.rev().map(move |ago| now - ago * MINUTE_MS);
    let floats = |name, labels, minutes, value| Series {
        samples: times(minutes).map(|at| (at, value)).collect(),
        ..Series::new(name, labels)
    };
    let histograms = |kind, schema, bounds: &[f64]| {
        let histogram = |at_ms| Histogram {
            at_ms,
            schema,
            floats: false,
            hint: Hint::Unknown,
            sum: 10.0,
            zero_threshold: 0.0,
            zero_count: 0.0,
            positive: Buckets { first: 1, counts: vec![2.0, 0.0, 3.0] },
            negative: Buckets::default(),
            bounds: bounds.to_vec(),
        };
        Series { histograms: times(0..120).map(histogram).collect(), ..Series::new("latency", &[("kind", kind)]) }
    };
    let rare = |name, minutes, value, offset_ms: i64| Series {
        samples: times(minutes).step_by(3).map(|at| (at - offset_ms, value)).collect(),
        ..Series::new(name, &[("every", "3m"), ("offset", &offset_ms.to_string())])
    };
    vec![
        rare("orders_total", 30..120, 5.0, 0),
        rare("shop_orders_total", 0..30, 6.0, 0),
        rare("orders_total", 30..120, 5.0, 20_000),
        rare("shop_orders_total", 0..30, 6.0, 20_000),
        floats("source", &[("kind", "lasting")], 0..120, 1.0),
        floats("source", &[("kind", "ending")], 61..120, 10.0).with_sample(now - 60 * MINUTE_MS, STALE),
        floats("orders_total", &[], 30..120, 5.0),
        floats("shop_orders_total", &[], 0..30, 6.0),
        histograms("custom", CUSTOM, &[0.1, 0.3, 1.0, 7.0]),
        histograms("exponential", 3, &[]),
    ]
}
