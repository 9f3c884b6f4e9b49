//! Dashboard panels. Each is evaluated with tasks, the result cache and summaries, between two plain queries without
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::{Client, now_ms};
use rig::api::{self, Annotated, Range};

use super::history::{DAY_MS, Difference, HOUR_MS, RETENTION_DAYS, Refresh, SERIES, Stream};

/// `M` is the metric and `W` the window. The values are whole numbers, so sums are exact, and no deletion raises one.
const EXPRESSIONS: [&str; 2] =
    ["sum(sum_over_time(M[W]))", "sum by (i) (count_over_time(M[W])) * on (i) max_over_time(M[W])"];

/// Skeletons round this sum differently, by up to [`SUM_ULPS_MAX`] units in the last place.
const SUM_OF_FRACTIONS: &str = "sum_over_time(K[W])";
const SUM_ULPS_MAX: u64 = 2;

/// The cache keeps its buckets, not its result.
const OVER_BUCKETS: &str = "histogram_fraction(0, 1, sum by (le) (label_replace(count_over_time(K[W]), 'le', '1', '', '')) \
    or sum by (le) (label_replace(count_over_time(K[W]) + 7, 'le', '+Inf', '', '')))";

/// `K` is the metric without the series that is deleted in parts. A panel with `L` has one step with a long window.
pub(super) const PANELS: [(Stream, &str); 15] = [
    (Stream::Live, EXPRESSIONS[0]),
    (Stream::Late, EXPRESSIONS[0]),
    (Stream::Unordered, EXPRESSIONS[1]),
    (Stream::Doomed, EXPRESSIONS[1]),
    (Stream::Old, EXPRESSIONS[0]),
    (Stream::Old, EXPRESSIONS[1]),
    (Stream::Dense, SUM_OF_FRACTIONS),
    (Stream::Dense, "max by (i) (rate(K[31m]))"),
    (Stream::Dense, "max by (i) (max_over_time(K[W]) * count_over_time(K[W]) - K)"),
    (Stream::Dense, "increase(M[W])"),
    (Stream::Dense, OVER_BUCKETS),
    (Stream::Unordered, "sum(sum_over_time(M[L]))"),
    (Stream::Old, "sum by (i) (count_over_time(M[L])) * on (i) max_over_time(M[L])"),
    (Stream::Dense, "increase(K[L])"),
    (Stream::Dense, "count_over_time(M[L])"),
];

/// Fails if a query fails or warns, as it may during a fault.
pub(super) fn refresh(querier: &(String, String), panel: (Stream, &str), timeout: Duration) -> Result<Refresh> {
    refresh_with(&|| Client::new(&querier.1, timeout), &querier.0, panel)
}

pub(super) fn refresh_with(connect: &dyn Fn() -> Client, querier: &str, panel: (Stream, &str)) -> Result<Refresh> {
    let stream = panel.0;
    let sent_ms = now_ms();
    // No window reaches the samples that expire: stores notice that at different times.
    let (length_ms, step_ms) = match stream {
        Stream::Old => ((RETENTION_DAYS - 1) * DAY_MS, HOUR_MS / 2),
        Stream::Dense => ((RETENTION_DAYS - 1) * DAY_MS, (1 + sent_ms / 1000 % 3) * HOUR_MS / 2),
        _ => (HOUR_MS, 15_000),
    };
    let is_long = panel.1.contains('L');
    let end_ms = if is_long { sent_ms } else { sent_ms / step_ms * step_ms };
    let window_ms = if is_long { length_ms.max(3 * HOUR_MS) } else { 2 * step_ms };
    let range = Range { start_ms: if is_long { end_ms } else { end_ms - length_ms }, end_ms, step_ms };
    let expression = panel.1.replace('K', &format!("M{{i!=\"{}\"}}", SERIES - 1));
    let expression = expression.replace(['W', 'L'], &format!("{window_ms}ms")).replace('M', stream.metric());
    let mut client = connect();
    let before = points(api::plain_query_range(&mut client, &expression, &range)?)?;
    let mut responses = vec![points(api::query_range_with_tasks(&mut client, &expression, &range)?)?];
    if is_long {
        // The second evaluation records summaries, and the third uses them.
        for _ in 0..2 {
            responses.push(points(api::query_range(&mut client, &expression, &range)?)?);
        }
    }
    // The cache has old steps nearly always, and would hide how they are computed.
    let mut uncached = connect().with_header("Cache-Control", "no-store");
    if stream == Stream::Dense {
        responses.push(points(api::query_range(&mut uncached, &expression, &range)?)?);
        responses.push(points(api::query_range_with_tasks(&mut uncached, &expression, &range)?)?);
    }
    let after = points(api::plain_query_range(&mut client, &expression, &range)?)?;
    let has_skeletons = stream == Stream::Dense && reads_skeletons(&mut uncached, &expression, &range);

    let ulps_max = if panel.1 == SUM_OF_FRACTIONS { SUM_ULPS_MAX } else { 0 };
    let mut compared = 0;
    let mut differences = Vec::new();
    for response in responses {
        let all: BTreeSet<_> = before.keys().chain(response.keys()).collect();
        compared += all.len();
        // Where the plain results disagree, a deletion or a write has arrived in between.
        for key in all.into_iter().filter(|key| before.get(*key) == after.get(*key)) {
            let plain = before.get(key).copied();
            let found = response.get(key).copied();
            if plain.zip(found).is_none_or(|(plain, found)| plain.to_bits().abs_diff(found.to_bits()) > ulps_max) {
                differences.push(Difference { labels: key.0.clone(), at_ms: key.1, plain, found });
            }
        }
    }
    let querier = querier.to_owned();
    let responded_ms = now_ms();
    Ok(Refresh {
        querier,
        stream,
        expression,
        window_ms,
        sent_ms,
        answered_ms: responded_ms,
        compared,
        differences,
        has_skeletons,
    })
}

fn reads_skeletons(client: &mut Client, expression: &str, range: &Range) -> bool {
    let [start, end, step] = [range.start_ms, range.end_ms, range.step_ms].map(api::seconds);
    let form = [("query", expression), ("start", &start), ("end", &end), ("step", &step)];
    api::data(client, "/api/v1/explain", &form)
        .is_ok_and(|data| data["execution"]["skeletonShare"].as_f64() > Some(0.0))
}

/// Values by labels and time.
fn points(response: Annotated) -> Result<BTreeMap<(String, i64), f64>> {
    ensure!(response.annotations.is_empty(), "{:?}", response.annotations);
    let mut points = BTreeMap::new();
    for series in response.result.series() {
        let labels = format!("{:?}", series.labels);
        points.extend(series.samples.iter().map(|(at_ms, value)| ((labels.clone(), *at_ms), *value)));
    }
    Ok(points)
}
