//! Flags that limit queries. `services/querier/tests/limits.rs` tests all limits and their error texts.

use anyhow::{Result, ensure};
use e2e::narthex::Setup;
use e2e::write::Series;
use e2e::{api, write};
use harness::now_ms;

const AT_MS: i64 = 1_772_322_300_000;
/// Takes minutes unless it is stopped.
const SLOW: &str = "quantile_over_time(0.5, (vector(time()))[2d:1s])[2d:1s]";

#[test]
fn a_query_ends_at_the_limits_of_the_flags() -> Result<()> {
    let start = r#"label_replace(vector(1), "a", "12345678", "", "")"#.to_owned();
    let joined = (0..20).fold(start, |inner, _| format!(r#"label_join({inner}, "a", "", "a", "a", "a", "a")"#));
    for (flag, query, expected) in [
        (
            "--query.max-samples=100",
            "vector(1)[2m:1s]",
            "query processing would load too many samples into memory in query execution",
        ),
        ("--memory.limit=134217728", "vector(1)[60d:1s]", "MiB that queries may take of --memory.limit"),
        ("--query.timeout=2m", &joined, "label_join makes labels of more than 1048576 bytes"),
        ("--query.timeout=200ms", SLOW, "query timed out in expression evaluation"),
    ] {
        let folder = tempfile::tempdir()?;
        let mut server = Setup::narthex(folder.path())?.with_flag(flag).start()?;
        let refused = format!("{:#}", server.query(query, AT_MS).err().unwrap_or_else(|| anyhow::anyhow!("answered")));
        ensure!(refused.contains(expected), "{flag}: {refused}");
        ensure!(server.number("1 + 1", AT_MS)? == 2.0, "{flag}: the server does not answer");
        server.stop()?;
    }
    Ok(())
}

/// With a column for each series and step, the result would take 690 MB.
#[test]
fn a_range_query_over_short_lived_series_takes_memory_for_its_points() -> Result<()> {
    const SERIES: i64 = 10_000;
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.with_flag("--memory.limit=512MiB").start()?;
    let now = now_ms() / 1000 * 1000;
    let one =
        |n: i64| Series { samples: vec![(now - n / 4 * 1000, n as f64)], ..Series::new("m", &[("n", &n.to_string())]) };
    write::push(&mut server.client, &(0..SERIES).rev().map(one).collect::<Vec<_>>())?;
    let range = api::Range { start_ms: now - 8640 * 1000, end_ms: now, step_ms: 1000 };
    let answer = server.query_range("2 * last_over_time(m[3s] offset 1s)", &range)?;
    ensure!(answer.series().len() == 9996, "{} series", answer.series().len());
    for series in answer.series() {
        let n: i64 = series.labels["n"].parse()?;
        let times = (1..=3).map(|later| now + (later - n / 4) * 1000).filter(|at| *at <= now);
        ensure!(series.samples == times.map(|at| (at, 2.0 * n as f64)).collect::<Vec<_>>(), "{series:?}");
    }
    server.stop()
}

#[test]
fn a_query_is_listed_can_be_cancelled_and_is_logged() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let log = folder.path().join("queries.log");
    let config = format!("global: {{query_log_file: {}}}", log.display());
    let mut server = Setup::narthex(folder.path())?.with_flag("--web.enable-admin-api").with_config(&config).start()?;
    ensure!(server.number("20 + 22", AT_MS)? == 42.0);
    let mut client = server.setup.client();
    let slow = std::thread::spawn(move || api::query(&mut client, SLOW, AT_MS).map(drop));
    let mut running = serde_json::Value::Null;
    while running["query"] != SLOW {
        ensure!(!slow.is_finished(), "the query was never listed");
        running = api::get(&mut server.client, "/api/v1/status/queries")?["running"][0].clone();
    }
    let cancel = format!("/api/v1/status/queries/{}/cancel", running["id"].as_str().unwrap_or_default());
    ensure!(server.client.post_form(&cancel, &[])?.status == 204);
    let outcome = format!("{:?}", slow.join());
    ensure!(outcome.contains("cancel"), "{outcome}");
    server.stop()?;
    let logged = std::fs::read_to_string(log)?;
    let line: serde_json::Value = serde_json::from_str(logged.lines().next().unwrap_or_default())?;
    ensure!(line["params"]["query"] == "20 + 22", "{line}");
    Ok(())
}
