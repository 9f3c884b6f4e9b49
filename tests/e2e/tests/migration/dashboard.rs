//! The samples that each of two clusters has, and the true results of queries over them.

use std::fmt::Write as _;
use std::ops::Range;

use anyhow::{Result, ensure};
use e2e::write::Series;
use harness::{Client, now_ms};
use serde_json::Value;

const HOUR_S: i64 = 3600;
/// The length of an old block. Thanos downsamples those of at least 40 hours.
pub(super) const BLOCK_S: i64 = 54 * HOUR_S;
/// The start of two old blocks, in 2023.
pub(super) const HISTORY_S: i64 = 8745 * BLOCK_S;
/// The series of each metric in each cluster.
const SERIES: usize = 4;
/// Before the test, Prometheus and the receivers get samples of this time, which the bucket lacks.
const RECENT_S: i64 = 360;

pub(super) const RULES: &str = "groups: [{name: g, interval: 1s, rules: [\
    {alert: Broken, expr: broken == 1}, {alert: Busy, expr: 'rate(requests_total[5s]) > 1'}]}]";
pub(super) const ALERT_COUNT: usize = 2 * 2 * SERIES;

/// The counter grows by 10 a second. In old blocks, it has resets.
fn values(at_ms: i64) -> [(&'static str, f64); 2] {
    let since_ms = at_ms - HISTORY_S * 1000;
    let counted_ms = if since_ms < 2 * BLOCK_S * 1000 { since_ms % 50_000_000 } else { since_ms };
    [("broken", 1.0), ("requests_total", counted_ms as f64 / 100.0)]
}

/// A page of the target. With timestamps of its own, a slow scrape changes no truth.
pub(super) fn page() -> String {
    let now = now_ms();
    let lines =
        |(name, value): (&'static str, f64)| (0..SERIES).map(move |i| format!("{name}{{i=\"{i}\"}} {value} {now}\n"));
    values(now).into_iter().flat_map(lines).collect()
}

/// The samples of the old blocks, one each minute, as OpenMetrics.
pub(super) fn history() -> Result<String> {
    let mut text = String::new();
    for (metric, i) in (0..2).flat_map(|metric| (0..SERIES).map(move |i| (metric, i))) {
        for second in (HISTORY_S..HISTORY_S + 2 * BLOCK_S).step_by(60) {
            let (name, value) = values(second * 1000)[metric];
            writeln!(text, "{name}{{i=\"{i}\"}} {value} {second}")?;
        }
    }
    Ok(text + "# EOF\n")
}

/// What a scrape each second has stored until `end_ms`.
pub(super) fn recent(labels: &[(&str, &str)], end_ms: i64) -> Vec<Series> {
    let mut all = Vec::new();
    for (metric, i) in (0..2).flat_map(|metric| (0..SERIES).map(move |i| (metric, i))) {
        let times = (0..RECENT_S).rev().map(|age| end_ms - age * 1000);
        let samples = times.map(|at_ms| (at_ms, values(at_ms)[metric].1)).collect();
        let i = i.to_string();
        all.push(Series { samples, ..Series::new(values(end_ms)[metric].0, &[labels, &[("i", i.as_str())]].concat()) });
    }
    all
}

pub(super) struct Dashboard {
    /// When scraping began.
    pub(super) started_ms: i64,
}

impl Dashboard {
    /// Whether no panel has an error or a warning. Fails if one without them is wrong.
    pub(super) fn is_complete(&self, client: &mut Client) -> Result<bool> {
        let recent = (self.started_ms / 5000 * 5 - 30..now_ms() / 5000 * 5, 5);
        let old = (HISTORY_S + 8 * HOUR_S..HISTORY_S + 106 * HOUR_S, 2 * HOUR_S);
        let mut is_complete = true;
        // A missing series is 25 %. The errors allow for the scrapes that are on their way, or lost with a process.
        for (expr, (range, step_s), of_series, error_max) in [
            ("broken", &recent, 1.0, 0.0),
            ("rate(requests_total[5m])", &recent, 10.0, 0.1),
            ("count_over_time(broken[5m])", &recent, 300.0, 0.2),
            ("broken", &old, 1.0, 0.0),
            ("rate(requests_total[6h])", &old, 10.0, 0.02),
            ("sum_over_time(broken[6h])", &old, 360.0, 0.01),
        ] {
            let expr = format!("sum by (cluster) ({expr})");
            let Some(result) = unwarned(client, &expr, range, *step_s) else {
                is_complete = false;
                continue;
            };
            let truth = of_series * SERIES as f64;
            let is_true = |point: &&Value| {
                let value = point[1].as_str().and_then(|text| text.parse::<f64>().ok());
                value.is_some_and(|value| (value - truth).abs() <= truth * error_max)
            };
            let true_count = |series: &Value| series["values"].as_array().into_iter().flatten().filter(is_true).count();
            let counts: Vec<usize> = result.as_array().into_iter().flatten().map(true_count).collect();
            let step_count = usize::try_from((range.end - range.start) / step_s + 1)?;
            ensure!(counts == [step_count; 2], "{expr} is not {truth} at {step_count} steps: {result}");
        }
        Ok(is_complete)
    }
}

/// The series of a range query, unless it has an error or a warning. Both ends of `range` are steps.
fn unwarned(client: &mut Client, expr: &str, range: &Range<i64>, step_s: i64) -> Option<Value> {
    let [start, end, step] = [range.start, range.end, step_s].map(|seconds| seconds.to_string());
    let fields = [("query", expr), ("start", &start), ("end", &end), ("step", &step)];
    let response = client.post_form("/api/v1/query_range", &fields).ok().filter(|response| response.status == 200)?;
    let mut body: Value = serde_json::from_slice(&response.body).ok()?;
    body["warnings"][0].is_null().then(|| body["data"]["result"].take())
}
