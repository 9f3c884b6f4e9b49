//! The number of samples in the annotation about monotonicity, as in Prometheus 3.14.0.

use model::{DurationMs, Labels};
use promql::{ParseOptions, parse_expr};

use super::*;

const MINUTE: i64 = 60_000;

/// Two histograms whose second bucket is too small: `a` at minutes 0 to 29, `b` at minutes 4 to 29.
fn histograms() -> FakeStorage {
    let of = |group: &'static str, from: i64| {
        [("1", 5.0), ("2", 3.0), ("+Inf", 10.0)].map(|(le, value)| {
            let labels = Labels::from_pairs([("__name__", "h_bucket"), ("g", group), ("le", le)]).unwrap();
            (labels, (from..30).map(|minute| (minute * MINUTE, value)).collect())
        })
    };
    FakeStorage::from_series([of("a", 0), of("b", 4)].concat())
}

/// The number in "over … samples" for a query from minute 0 on with a step of a minute; 0 if there is no annotation.
fn sample_count(expr: &str, steps: i64, partition_series: Option<usize>) -> i64 {
    let end = TimestampMs((steps - 1) * MINUTE);
    let params = QueryParams::range(TimestampMs(0), end, DurationMs(MINUTE));
    let params = QueryParams { partition_series, ..params };
    let result = evaluate(&parse_expr(expr, &ParseOptions::ALL).unwrap(), params, &histograms()).unwrap();
    let infos = result.annotations.render(Severity::Info, expr, 10);
    let count = |info: &String| info.split_once(", over ")?.1.split_once(" samples from ")?.0.parse().ok();
    infos.iter().find_map(count).unwrap_or(0)
}

#[test]
fn samples_made_monotonic_are_counted_as_prometheus_counts_them() {
    const STEPS: [i64; 7] = [1, 2, 4, 5, 6, 11, 71];
    for (expr, expected) in [
        ("histogram_quantile(0.5, h_bucket)", [1, 4, 22, 48, 100, 3324, -549_755_813_888]),
        ("histogram_quantile(0.5, h_bucket{g='b'})", [0, 0, 0, 1, 4, 190, -274_877_906_944]),
        (
            "histogram_quantile(0.5, h_bucket{g='b'}) + histogram_quantile(0.5, h_bucket{g='b'})",
            [0, 0, 0, 2, 8, 380, -549_755_813_888],
        ),
        // The count of an operand is added, not doubled.
        (
            "histogram_quantile(scalar(histogram_quantile(0.5, h_bucket{g='b'})), h_bucket{g='a'})",
            [0, 0, 0, 2, 7, 218, -274_877_905_369],
        ),
        // Buckets corrected for the first quantile stay corrected for the others.
        ("histogram_quantiles(h_bucket{g='a'}, 'q', 0.1, 0.5, 0.9)", [1, 4, 22, 46, 94, 3070, -274_877_906_944]),
        ("max_over_time(histogram_quantile(0.5, h_bucket{g='a'})[3m:1m])", [1, 4, 22, 46, 94, 3070, -274_877_906_944]),
        ("max_over_time(histogram_quantile(0.5, h_bucket{g='a'})[3m:1m] @ end())", [1, 4, 10, 10, 10, 10, 0]),
        ("histogram_quantile(0.5, h_bucket{g='a'} @ end())", [1, 1, 1, 1, 1, 1, 0]),
    ] {
        for partition_series in [None, Some(1)] {
            let found = STEPS.map(|steps| sample_count(expr, steps, partition_series));
            assert_eq!(found, expected, "{expr}, {partition_series:?}");
        }
    }
}
