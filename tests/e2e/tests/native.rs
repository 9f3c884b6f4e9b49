//! Scraped native histograms, from protobuf and converted from classic ones. Queries return the same after kills, from
//! the WAL and from a block.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::{QueryData, Range};
use e2e::compare::{self, Order};
use e2e::fake_server::{self, MESSAGES, Page};
use e2e::narthex::{Server, Setup};
use e2e::{blocks, wait};
use harness::now_ms;
use harness::protobuf::{put_bytes, put_double, put_label, put_varint, put_whole, zigzag};

const BLOCK_MS: i64 = 2 * 3_600_000;
const PATIENCE: Duration = Duration::from_secs(120);
/// Time between the samples of a series. The pages have timestamps, so it does not depend on the scrape interval.
const STEP_MS: i64 = 1000;
/// The number of different pages, so that all samples are within one block.
const PAGES_MAX: i64 = 3000;
/// The number of scrapes that the test waits for.
const SCRAPES: f64 = 40.0;

/// Starts a target with a protobuf page and a text page. Returns its address, and a flag that is set if a scrape of the protobuf page
/// prefers another format.
fn start_target(base_ms: i64) -> Result<(String, Arc<AtomicBool>)> {
    let requested_for_text = Arc::new(AtomicBool::new(false));
    let requested = Arc::clone(&requested_for_text);
    let pages = [AtomicI64::new(0), AtomicI64::new(0)];
    let address = fake_server::start(move |request| {
        let accept = request.lines().find_map(|line| line.strip_prefix("accept:")).unwrap_or_default().trim();
        let is_messages = request.starts_with("get /messages ");
        if is_messages && !accept.starts_with("application/vnd.google.protobuf") {
            requested.store(true, Ordering::SeqCst);
        }
        let n = pages[usize::from(is_messages)].fetch_add(1, Ordering::SeqCst).min(PAGES_MAX);
        let at_ms = base_ms + n * STEP_MS;
        let (content_type, body) =
            if is_messages { (MESSAGES, messages(n, at_ms)) } else { ("text/plain; version=0.0.4", text(n, at_ms)) };
        Page { status: "200 OK", content_type, body }
    })?;
    Ok((address, requested_for_text))
}

/// The protobuf page of scrape `n`. It has a histogram with `n + 1` observations in the bucket above 1, also as classic buckets, and a
/// float histogram with half as many observations in the bucket above 2.
fn messages(n: i64, at_ms: i64) -> Vec<u8> {
    let count = (n + 1).cast_unsigned();
    let mut whole = Vec::new();
    put_whole(&mut whole, 1, count);
    put_double(&mut whole, 2, 1.1 * count as f64);
    let mut bucket = Vec::new();
    put_whole(&mut bucket, 1, count);
    put_double(&mut bucket, 2, 2.0);
    put_bytes(&mut whole, 3, &bucket);
    put_whole(&mut whole, 5, zigzag(2));
    put_bytes(&mut whole, 12, &span(1, 1));
    put_whole(&mut whole, 13, zigzag(n + 1));
    let half = count as f64 / 2.0;
    let mut floats = Vec::new();
    put_double(&mut floats, 4, half);
    put_double(&mut floats, 2, 3.0 * half);
    put_bytes(&mut floats, 12, &span(2, 1));
    put_double(&mut floats, 14, half);
    let mut page = Vec::new();
    for (name, kind, histogram) in [("whole_seconds", 4, whole), ("floats_seconds", 5, floats)] {
        let mut metric = Vec::new();
        put_label(&mut metric, "path", "/");
        put_bytes(&mut metric, 7, &histogram);
        put_whole(&mut metric, 6, at_ms.cast_unsigned());
        let mut family = Vec::new();
        put_bytes(&mut family, 1, name.as_bytes());
        put_whole(&mut family, 3, kind);
        put_bytes(&mut family, 4, &metric);
        put_varint(&mut page, family.len() as u64);
        page.extend_from_slice(&family);
    }
    page
}

/// The text page of scrape `n`: a classic histogram with `n + 1` observations between 1 and 2.
fn text(n: i64, at_ms: i64) -> Vec<u8> {
    let count = n + 1;
    format!(
        "# TYPE classic_seconds histogram\nclassic_seconds_bucket{{le=\"1\"}} 0 {at_ms}\n\
         classic_seconds_bucket{{le=\"2\"}} {count} {at_ms}\nclassic_seconds_bucket{{le=\"+Inf\"}} {count} {at_ms}\n\
         classic_seconds_sum {count} {at_ms}\nclassic_seconds_count {count} {at_ms}\n"
    )
    .into_bytes()
}

fn span(offset: i64, length: u64) -> Vec<u8> {
    let mut out = Vec::new();
    put_whole(&mut out, 1, zigzag(offset));
    put_whole(&mut out, 2, length);
    out
}

const QUERIES: [&str; 6] = [
    "histogram_quantile(0.9, rate(whole_seconds[10s]))",
    "histogram_quantile(0.5, floats_seconds)",
    "histogram_count(whole_seconds)",
    "histogram_sum(sum by (job) (floats_seconds))",
    "histogram_quantile(0.25, increase(classic_seconds[10s]))",
    "histogram_fraction(1, 1.5, classic_seconds)",
];

/// Runs queries over the first half of the scrapes, which is complete, and returns queries and results.
fn query_results(server: &mut Server, base_ms: i64) -> Result<Vec<(String, QueryData)>> {
    let end_ms = base_ms + SCRAPES as i64 * STEP_MS / 2;
    let range = Range { start_ms: base_ms, end_ms, step_ms: STEP_MS };
    let one = |expr: &str| {
        let response = server.query_range(expr, &range)?;
        ensure!(!response.is_empty(), "{expr}: nothing");
        Ok((expr.to_string(), response))
    };
    QUERIES.into_iter().map(one).collect()
}

fn ensure_same(before: &[(String, QueryData)], after: &[(String, QueryData)], when: &str) -> Result<()> {
    for ((expr, a), (_, b)) in before.iter().zip(after) {
        if let Some(why) = compare::difference(a, b, Order::Free) {
            anyhow::bail!("{expr}: different answer {when}: {why}");
        }
    }
    Ok(())
}

/// Whether a block covers this time range.
fn is_in_a_block(data: &Path, from_ms: i64, until_ms: i64) -> Result<bool> {
    let Ok(entries) = std::fs::read_dir(data.join("bucket")) else { return Ok(false) };
    for entry in entries {
        // Incomplete blocks and those that are being deleted have no such file.
        let Ok(text) = std::fs::read_to_string(entry?.path().join("meta.json")) else { continue };
        let meta: serde_json::Value = serde_json::from_str(&text)?;
        let time = |name: &str| meta[name].as_i64().with_context(|| format!("{name} in {text}"));
        if time("minTime")? <= from_ms && time("maxTime")? > until_ms {
            return Ok(true);
        }
    }
    Ok(false)
}

#[test]
fn queries_of_scraped_native_histograms_return_the_same_after_kills_and_from_a_block() -> Result<()> {
    harness::use_real_clock();
    let folder = tempfile::tempdir()?;
    // A day ago, within the two hours of one block. Pages have timestamps.
    let base_ms = (now_ms() / BLOCK_MS - 12) * BLOCK_MS + 600_000;
    let (address, requested_for_text) = start_target(base_ms)?;
    let mut setup = Setup::narthex(folder.path())?.with_config(&format!(
        "global:\n  scrape_interval: 250ms\n  scrape_timeout: 250ms\n\
         storage:\n  tsdb:\n    out_of_order_time_window: 4y\n\
         scrape_configs:\n- job_name: messages\n  metrics_path: /messages\n  scrape_native_histograms: true\n  \
         static_configs:\n  - targets: ['{address}']\n\
         - job_name: text\n  metrics_path: /text\n  convert_classic_histograms_to_nhcb: true\n  static_configs:\n  \
         - targets: ['{address}']\n"
    ));
    let mut server = setup.start()?;
    let end_ms = base_ms + PAGES_MAX * STEP_MS;
    wait::until("scrapes of each histogram", PATIENCE, || {
        server.process.ensure_running()?;
        for name in ["whole", "floats", "classic"] {
            let count = server.query(&format!("count_over_time({name}_seconds[1h])"), end_ms)?.number();
            if count.is_none_or(|count| count < SCRAPES) {
                return Ok(None);
            }
        }
        Ok(Some(()))
    })
    .with_context(|| server.process.log_tail())?;
    ensure!(!requested_for_text.load(Ordering::SeqCst), "the scraper does not prefer protobuf");
    let before = query_results(&mut server, base_ms)?;
    check_values(&mut server, base_ms)?;
    server.kill()?;

    setup.config = "global: {}\n".to_string();
    let mut server = setup.start()?;
    ensure_same(&before, &query_results(&mut server, base_ms)?, "after kill -9")?;
    let until_ms = base_ms + SCRAPES as i64 * STEP_MS / 2;
    wait::until("a block", PATIENCE, || {
        server.process.ensure_running()?;
        Ok(is_in_a_block(&setup.data(), base_ms, until_ms)?.then_some(()))
    })
    .with_context(|| server.process.log_tail())?;
    ensure_same(&before, &query_results(&mut server, base_ms)?, "from a block")?;
    server.kill()?;
    let mut server = setup.start()?;
    ensure_same(&before, &query_results(&mut server, base_ms)?, "from a block after kill -9")?;
    check_values(&mut server, base_ms)?;
    server.stop()?;
    prometheus_reads(&setup.data().join("bucket"), &folder.path().join("prometheus"), &before, base_ms)
}

/// Checks that a Prometheus on the blocks gives the same results.
fn prometheus_reads(bucket: &Path, folder: &Path, before: &[(String, QueryData)], base_ms: i64) -> Result<()> {
    let Some(setup) = Setup::prometheus(folder)? else { return Ok(()) };
    blocks::copy(bucket, &setup.data())?;
    let mut server = setup.start()?;
    // Prometheus 2 interpolates quantiles differently, and does not know custom buckets.
    let is_newer = server.setup.is_prometheus_3()?;
    let is_supported = |expr: &str| {
        is_newer || ["histogram_count(whole", "histogram_sum(sum"].iter().any(|part| expr.starts_with(part))
    };
    let supported: Vec<_> = before.iter().filter(|(expr, _)| is_supported(expr)).cloned().collect();
    ensure!(supported.len() == if is_newer { QUERIES.len() } else { 2 });
    let end_ms = base_ms + SCRAPES as i64 * STEP_MS / 2;
    let range = Range { start_ms: base_ms, end_ms, step_ms: STEP_MS };
    let theirs = supported.iter().map(|(expr, _)| Ok((expr.clone(), server.query_range(expr, &range)?)));
    ensure_same(&supported, &theirs.collect::<Result<Vec<_>>>()?, "from a Prometheus on the blocks")?;
    server.stop()
}

/// Checks values that follow from the pages.
fn check_values(server: &mut Server, base_ms: i64) -> Result<()> {
    let at_ms = base_ms + SCRAPES as i64 * STEP_MS / 2;
    for (expr, expected) in [
        // The geometric middle of the only bucket.
        ("histogram_quantile(0.5, whole_seconds)", 2f64.powf(0.125)),
        ("histogram_quantile(0.5, floats_seconds)", 2f64.powf(1.5)),
        ("histogram_quantile(0.5, classic_seconds)", 1.5),
        ("histogram_avg(whole_seconds)", 1.1),
        ("count({__name__=~\".*_bucket|.*_sum|.*_count\"}) or vector(0)", 0.0),
    ] {
        let got = server.number(expr, at_ms)?;
        ensure!((got - expected).abs() < 1e-9, "{expr}: {got} instead of {expected}");
    }
    Ok(())
}
