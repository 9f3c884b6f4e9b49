//! Start timestamps of counters: a Prometheus 3 with its experimental storage scrapes them and writes a block. Narthex
//! and Prometheus then evaluate queries over copies of that block.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::Range;
use e2e::fake_server::{self, MESSAGES, Page};
use e2e::narthex::Setup;
use e2e::{blocks, wait};
use harness::protobuf::{put_bytes, put_double, put_label, put_varint, put_whole, zigzag};
use harness::{Random, now_ms};

use super::responses::{self, Order, Strictness, When};

const STORAGE: &str = "--enable-feature=st-storage,xor2-encoding,histograms-st-encoding";
const LANGUAGE: &str =
    "--enable-feature=promql-experimental-functions,promql-extended-range-selectors,use-start-timestamps";
const SCRAPE: &str = "global:\n  scrape_interval: 40ms\n  scrape_timeout: 40ms\nscrape_configs:\n- job_name: starts\n  \
    scrape_native_histograms: true\n  static_configs:\n  - targets: ['ADDRESS']\n";
const TIMEOUT: Duration = Duration::from_secs(60);
const PAGES: usize = 150;
/// The time between the samples of a series, which is independent of the scrape interval.
const STEP_MS: i64 = 15_000;
const SERIES: usize = 8;

/// The value of a counter and its start timestamp in milliseconds (0 if the page has none).
type Reading = (f64, i64);

/// The readings of one counter on all pages. It is reset with and without a new start timestamp, and is sometimes missing.
fn readings(random: &mut Random, base_ms: i64) -> Vec<Option<Reading>> {
    let mut value = 0.0;
    let mut start_ms = base_ms - random.below(60_000).cast_signed();
    let one = |page: usize| {
        let at_ms = base_ms + page as i64 * STEP_MS;
        match random.below(100) {
            // The new start is between the last two scrapes, or shortly before them.
            0..8 => (value, start_ms) = (random.below(60) as f64, at_ms - random.below(17_000).cast_signed()),
            8..10 => start_ms = 0,
            10..12 => start_ms = at_ms,
            12 => value = random.below(5) as f64,
            _ => value += random.below(20) as f64,
        }
        (random.below(20) != 0).then_some((value, start_ms))
    };
    (0..PAGES).map(one).collect()
}

/// A page with each reading as a counter and as a native histogram with one more observation than the counter's value.
fn page(readings: &[Option<Reading>], at_ms: i64) -> Vec<u8> {
    let [mut counters, mut histograms] = [("starts_total", 0), ("starts_seconds", 4)].map(|(name, kind)| {
        let mut family = Vec::new();
        put_bytes(&mut family, 1, name.as_bytes());
        put_whole(&mut family, 3, kind);
        family
    });
    for (n, reading) in readings.iter().enumerate() {
        let Some((value, start_ms)) = *reading else { continue };
        let mut start = Vec::new();
        put_whole(&mut start, 1, start_ms.cast_unsigned() / 1000);
        put_whole(&mut start, 2, start_ms.cast_unsigned() % 1000 * 1_000_000);
        let mut counter = Vec::new();
        let mut histogram = Vec::new();
        let mut span = Vec::new();
        put_double(&mut counter, 1, value);
        let count = value as i64 + 1;
        put_whole(&mut histogram, 1, count.cast_unsigned());
        put_double(&mut histogram, 2, 1.1 * count as f64);
        put_whole(&mut histogram, 5, zigzag(2));
        put_whole(&mut span, 1, zigzag(1));
        put_whole(&mut span, 2, 1);
        put_bytes(&mut histogram, 12, &span);
        put_whole(&mut histogram, 13, zigzag(count));
        if start_ms != 0 {
            put_bytes(&mut counter, 3, &start);
            put_bytes(&mut histogram, 15, &start);
        }
        for (family, field, message) in [(&mut counters, 3, counter), (&mut histograms, 7, histogram)] {
            let mut metric = Vec::new();
            put_label(&mut metric, "n", &n.to_string());
            put_bytes(&mut metric, field, &message);
            put_whole(&mut metric, 6, at_ms.cast_unsigned());
            put_bytes(family, 4, &metric);
        }
    }
    let mut page = Vec::new();
    for family in [counters, histograms] {
        put_varint(&mut page, family.len() as u64);
        page.extend_from_slice(&family);
    }
    page
}

/// Functions whose results may depend on start timestamps, over windows with no, one or many samples.
fn expressions() -> Vec<String> {
    let mut all: Vec<String> = [
        "start_timestamp(starts_total)",
        "start_timestamp(starts_seconds)",
        "time() - start_timestamp(starts_total)",
        "histogram_quantile(0.5, rate(starts_seconds[2m]))",
    ]
    .map(str::to_owned)
    .to_vec();
    for selector in ["starts_total", "starts_seconds"] {
        for window in ["30s", "47s", "1m", "5m", "20m"] {
            for function in ["rate", "increase", "irate", "idelta", "delta", "resets", "changes", "sum_over_time"] {
                all.push(format!("{function}({selector}[{window}])"));
                all.push(format!("{function}({selector}[{window}:20s])"));
            }
            for function in ["rate", "increase", "delta"] {
                all.extend(["anchored", "smoothed"].map(|form| format!("{function}({selector}[{window}] {form})")));
            }
        }
    }
    all
}

#[test]
fn start_timestamps_give_the_same_results_as_in_prometheus() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(writer) = Setup::prometheus_3(&folder.path().join("writer"))? else { return Ok(()) };
    let mut random = Random::new(harness::seed("starts"));
    let base_ms = (now_ms() - 60_000) / 1000 * 1000 - PAGES as i64 * STEP_MS;
    let series: Vec<_> = (0..SERIES).map(|_| readings(&mut random, base_ms)).collect();
    let requested = std::sync::Arc::new(AtomicUsize::new(0));
    let scrapes = std::sync::Arc::clone(&requested);
    let address = fake_server::start(move |_| {
        let n = requested.fetch_add(1, Ordering::SeqCst);
        let readings: Vec<_> = series.iter().filter_map(|pages| pages.get(n).copied()).collect();
        let body = page(&readings, base_ms + n as i64 * STEP_MS);
        Page { status: "200 OK", content_type: MESSAGES, body }
    })?;
    let writer = writer.with_config(&SCRAPE.replace("ADDRESS", &address)).with_flag(STORAGE);
    let mut server = writer.with_flag("--web.enable-admin-api").start()?;
    // When Prometheus requests another page, it has stored the one before.
    wait::until("scrapes", TIMEOUT, || Ok((scrapes.load(Ordering::SeqCst) > PAGES + 1).then_some(())))?;
    let said = server.client.request("POST", "/api/v1/admin/tsdb/snapshot", &[], &[])?.success("snapshot")?;
    let said: serde_json::Value = serde_json::from_slice(&said.body)?;
    let name = said["data"]["name"].as_str().with_context(|| format!("no snapshot: {said}"))?;
    let snapshot = server.setup.data().join("snapshots").join(name);

    let ours = Setup::narthex(&folder.path().join("narthex"))?.with_flag(LANGUAGE);
    let theirs = Setup::prometheus(&folder.path().join("reader"))?.context("it was there before")?.with_flag(LANGUAGE);
    for data in [ours.data().join("bucket"), theirs.data()] {
        ensure!(blocks::copy(&snapshot, &data)? > 0, "no blocks in {}", snapshot.display());
    }
    server.stop()?;
    let mut ours = ours.start()?;
    let mut theirs = theirs.start()?;
    let end_ms = base_ms + PAGES as i64 * STEP_MS;
    let range = |start_ms, step_ms| When::Over(Range { start_ms, end_ms, step_ms });
    let whens = [range(base_ms - 60_000, 15_000), range(base_ms + 3_300, 37_000), range(base_ms + 1000, 300_000)];
    for expression in expressions() {
        for when in whens {
            let said = responses::run_query(&mut theirs, &expression, when)?;
            ensure!(!said.is_error(), "{expression}: {}", said.excerpt());
            let response = responses::run_query(&mut ours, &expression, when)?;
            let strictness = Strictness { texts: true, order: Order::OfSeries };
            if let Some(why) = responses::difference(&response, &said, strictness) {
                anyhow::bail!("{expression} {}: {why}\nours: {}", when.text(), response.excerpt());
            }
            let tells_starts = expression.starts_with("start_timestamp");
            ensure!(!tells_starts || !said.is_empty(), "{expression}: no start timestamp");
        }
    }
    ours.stop()?;
    theirs.stop()
}
