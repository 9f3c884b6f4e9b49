//! Panels of a dashboard. Each is answered with tasks and the result cache, between two answers without them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::{Client, now_ms};
use rig::api::{self, Annotated, Range};

use super::history::{DAY_MS, Difference, HOUR_MS, RETENTION_DAYS, Refresh, Stream};

/// `M` is the metric and `W` the window. The values are whole numbers, so sums are exact, and no deletion raises one.
const EXPRESSIONS: [&str; 2] =
    ["sum(sum_over_time(M[W]))", "sum by (i) (count_over_time(M[W])) * on (i) max_over_time(M[W])"];

pub(super) const PANELS: [(Stream, &str); 6] = [
    (Stream::Live, EXPRESSIONS[0]),
    (Stream::Late, EXPRESSIONS[0]),
    (Stream::Unordered, EXPRESSIONS[1]),
    (Stream::Doomed, EXPRESSIONS[1]),
    (Stream::Old, EXPRESSIONS[0]),
    (Stream::Old, EXPRESSIONS[1]),
];

/// Fails if a query fails or warns, as it may during a fault.
pub(super) fn refresh(querier: &(String, String), panel: (Stream, &str), timeout: Duration) -> Result<Refresh> {
    let stream = panel.0;
    let sent_ms = now_ms();
    // No window reaches the samples that expire: stores notice that at different times.
    let (length_ms, step_ms) = match stream {
        Stream::Old => ((RETENTION_DAYS - 1) * DAY_MS, HOUR_MS / 2),
        _ => (HOUR_MS, 15_000),
    };
    let end_ms = sent_ms / step_ms * step_ms;
    let window_ms = 2 * step_ms;
    let range = Range { start_ms: end_ms - length_ms, end_ms, step_ms };
    let expression = panel.1.replace('W', &format!("{window_ms}ms")).replace('M', stream.metric());
    let mut client = Client::new(&querier.1, timeout);
    let before = points(api::plain_query_range(&mut client, &expression, &range)?)?;
    let found = points(api::query_range_with_tasks(&mut client, &expression, &range)?)?;
    let after = points(api::plain_query_range(&mut client, &expression, &range)?)?;

    // Where the plain answers disagree, a deletion or a write has arrived in between.
    let all: BTreeSet<_> = before.keys().chain(found.keys()).collect();
    let compared = all.len();
    let mut differences = Vec::new();
    for key in all.into_iter().filter(|key| before.get(*key) == after.get(*key)) {
        let plain = before.get(key).copied();
        let found = found.get(key).copied();
        if plain != found {
            differences.push(Difference { labels: key.0.clone(), at_ms: key.1, plain, found });
        }
    }
    let querier = querier.0.clone();
    let answered_ms = now_ms();
    Ok(Refresh { querier, stream, expression, window_ms, sent_ms, answered_ms, compared, differences })
}

/// Values by labels and time.
fn points(response: Annotated) -> Result<BTreeMap<(String, i64), f64>> {
    ensure!(response.annotations.is_empty(), "{:?}", response.annotations);
    let mut points = BTreeMap::new();
    for series in response.answer.series() {
        let labels = format!("{:?}", series.labels);
        points.extend(series.samples.iter().map(|(at_ms, value)| ((labels.clone(), *at_ms), *value)));
    }
    Ok(points)
}
