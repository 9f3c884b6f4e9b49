//! Entry points for fuzzing. Each takes arbitrary bytes and must neither panic nor run for long.

use std::sync::LazyLock;

use model::{DurationMs, TimestampMs};
use promql::{ParseOptions, parse_expr};

use crate::promqltest::{self, series::Store};
use crate::task::DecodedTask;
use crate::{Limits, Options, QueryParams, Severity, Value};

/// Ten minutes of data with everything that storage can contain: counters with resets and start timestamps, special
/// floats, classic histograms, all kinds of native histograms, series that change between the two, gaps, staleness
/// markers, and the labels of `info()`.
const SERIES: &str = r#"
load 15s
  a_total{i="1",j="x"} 0+5x20 3+7x19
  a_total{i="2",j="x"} 10+1x12 stale _x5 0+2x20
  a_total{i="3",j="y"}@st -10sx10 -1m-15sx10 -15sx18
  a_total{i="3",j="y"} 3+4x10 20+4x10 6x18
  b{i="1",j="x"} 1 -2 NaN Inf -Inf 0 -0 1e308 1e308 -1e308 5e-324 stale 3 _ 4-1x20
  b{i="2",j="x"} 4+0.1x40
  b{i="3",j="y"} _x38 7 7
  b{i="4"} 2x40
  c_bucket{i="1",le="0.1"} 0+1x40
  c_bucket{i="1",le="1"} 0+3x40
  c_bucket{i="1",le="+Inf"} 0+4x40
  c_bucket{i="2",le="x"} 0+4x40
  h{i="1",j="x"} {{schema:1 sum:3 count:9 z_bucket:1 z_bucket_w:0.01 buckets:[2 0 3] n_buckets:[1 2]}}+{{schema:1 sum:1 count:2 buckets:[1 0 1]}}x20 {{schema:0 sum:2 count:3 buckets:[3]}}x18
  h{i="2",j="x"} {{schema:-53 sum:7 count:6 custom_values:[0.5 2 8] buckets:[1 2 0 3]}}x20 {{schema:-53 sum:9 count:8 custom_values:[1 2 8] buckets:[1 4 0 3]}}x18
  h{i="3",j="y"}@st -15sx39
  h{i="3",j="y"} {{schema:3 sum:1 count:4 buckets:[1 1 2] counter_reset_hint:reset}}x39
  h{i="4"} {{schema:0 sum:NaN count:4 buckets:[4] counter_reset_hint:gauge}}x10 1 2 3 {{schema:-53 custom_values:[1] buckets:[1 1] count:2 sum:1}}x9 stale 5x10
  target_info{i="1",j="x",version="1"} 1x20 _x20
  target_info{i="1",j="x",version="2"} _x20 1x20
"#;

static STORE: LazyLock<Store> = LazyLock::new(|| promqltest::load(SERIES).expect("the script is valid"));

/// Fuzzes queries over a small storage, at one time and over a range. Each must return a result or an error with a
/// text, and stay within its limits. These are low, so that no query takes long.
pub fn fuzz_query(bytes: &[u8]) {
    let Ok(expr) = parse_expr(bytes, &ParseOptions::ALL) else { return };
    let limits = Limits { samples_max: 5000, series_max: 200, steps_max: 50, ..Limits::default() };
    let secs = |secs: i64| TimestampMs(secs * 1000);
    let all = Options {
        delayed_name_removal: true,
        type_and_unit_labels: true,
        start_timestamps: true,
        per_step_stats: true,
    };
    let instant = QueryParams::instant(secs(301));
    let range = QueryParams::range(secs(100), secs(590), DurationMs::secs(45));
    let range = QueryParams { partition_series: Some(1), ..range };
    for (params, options) in [(instant, Options::default()), (range, all)] {
        let is_range = params.step > DurationMs::ZERO;
        let params = QueryParams { limits, options, counts_steps: options.per_step_stats, ..params };
        match STORE.evaluate(&expr, params) {
            Err(error) => assert!(!error.to_string().is_empty()),
            Ok(result) => {
                let held = result.stats.held_samples;
                assert!(held <= limits.samples_max, "{held} samples held");
                drop((
                    result.annotations.with_severity(Severity::Warning),
                    result.annotations.with_severity(Severity::Info),
                ));
                assert!(!is_range || matches!(result.value, Value::Matrix(_)), "a range query returns series");
            }
        }
    }
}

/// Fuzzes the parser of test scripts.
pub fn fuzz_script(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Err(e) = promqltest::check_syntax(text) {
        assert!(!e.to_string().is_empty());
    }
}

/// Queries whose first leaves have all kinds of state.
const TASK_QUERIES: [&str; 12] = [
    "sum by (j) (rate(a_total[1m]))",
    "avg by (j) (h)",
    "sum(h)",
    "stddev(b)",
    "quantile(0.5, b)",
    "topk by (j) (1, b)",
    "count_values('v', b)",
    "absent(b)",
    "scalar(b)",
    "label_replace(h, 'j', 'z', '', '')",
    "abs({i='1'})",
    "max without (i) (rate({i='2'}[1m]))",
];

/// The first byte selects a query. Each following pair changes one byte of its real task and result, so that the fuzzer
/// reaches every field. The bytes are also decoded as they are. A result must be rejected, or merged like any other.
pub fn fuzz_task(bytes: &[u8]) {
    let Some((selector, changes)) = bytes.split_first() else { return };
    let text = TASK_QUERIES[usize::from(selector >> 1) % TASK_QUERIES.len()];
    let expr = parse_expr(text, &ParseOptions::ALL).expect("the queries are valid");
    // With many steps, aggregations keep groups instead of rows.
    let step = DurationMs::secs(if selector & 1 == 0 { 200 } else { 1 });
    let range = QueryParams::range(TimestampMs(100_000), TimestampMs(500_000), step);
    let limits = Limits { samples_max: if selector & 1 == 0 { 5000 } else { 20_000 }, ..Limits::default() };
    let params = QueryParams { limits, counts_steps: selector & 1 == 0, text: text.into(), ..range };
    let plan = || crate::plan(&expr, params.clone()).expect("the queries are valid");
    let node = plan();
    let mut worker = node.worker(0);
    let outcome = worker.push(STORE.select(&node.leaves()[0])).map(|()| vec![worker]);
    let result = node.encode_result(0, outcome).unwrap_or_default();
    let changed = |mut bytes: Vec<u8>| {
        let mut at = 0;
        for [distance, value] in changes.as_chunks().0 {
            at = (at + usize::from(*distance)) % bytes.len().max(1);
            bytes.get_mut(at).into_iter().for_each(|byte| *byte = *value);
        }
        bytes
    };
    for task in [changed(node.encode_task(&expr, 0)), changes.to_vec()] {
        drop(DecodedTask::decode(&task));
    }
    for other in [changed(result.clone()), changes.to_vec()] {
        let querier = plan();
        let workers = [&result, &other].map(|bytes| querier.decode_result(0, bytes));
        drop(querier.finish(workers.into_iter().flatten()));
    }
}
