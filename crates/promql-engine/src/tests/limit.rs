//! The series that `limitk` and `limit_ratio` select. Expected values come from Prometheus 3.14.0, with series
//! created in the order of their labels.

use model::{DurationMs, FloatHistogram, Labels, stale_nan};
use promql::{ParseOptions, parse_expr};

use super::*;

const MINUTE: i64 = 60_000;

/// `x{g="a
/// b",n="0…3"}` over five minutes with value `n`, and ten more series in `b`. Those with `n="1"` end after minute 1,
/// those with `n="2"` begin at minute 2.
fn series() -> FakeStorage {
    let one = |(group, n): (&str, u8)| {
        let labels = Labels::from_pairs([("__name__", "x"), ("g", group), ("n", &n.to_string())]).unwrap();
        let value = f64::from(n) + if group == "b" { 10.0 } else { 0.0 };
        let samples = match n {
            1 => vec![(0, value), (MINUTE, value), (2 * MINUTE, stale_nan())],
            2 => (2..5).map(|minute| (minute * MINUTE, value)).collect(),
            _ => (0..5).map(|minute| (minute * MINUTE, value)).collect(),
        };
        (labels, samples)
    };
    FakeStorage::from_series(["a", "b"].into_iter().flat_map(|group| (0..4).map(move |n| (group, n))).map(one))
}

/// The selected series, such as `a0`, for a range with the minutes at which they exist, such as `a0@01234`; or the
/// error text.
fn left(expr: &str, params: QueryParams, series: &FakeStorage) -> String {
    let name = |labels: &Labels| [labels.get("g"), labels.get("n")].map(Option::unwrap_or_default).concat();
    let mut all: Vec<String> = match evaluate(&parse_expr(expr, &ParseOptions::ALL).unwrap(), params, series) {
        Err(error) => return error.to_string(),
        Ok(QueryResult { value: Value::Vector { samples, .. }, .. }) => {
            samples.iter().map(|sample| name(&sample.labels)).collect()
        }
        Ok(QueryResult { value: Value::Matrix(series), .. }) => {
            let minutes =
                |one: &RangeSeries| one.points.iter().map(|(t, _)| (t.0 / MINUTE).to_string()).collect::<String>();
            series.iter().map(|one| format!("{}@{}", name(&one.labels), minutes(one))).collect()
        }
        Ok(other) => panic!("{:?}", other.value),
    };
    all.sort();
    all.join(" ")
}

/// Checks the selected series at minute 0, at minute 3, and from minute 0 to 4.
fn check(cases: &[(&str, [&str; 3])]) {
    let at = |minute: i64| QueryParams::instant(TimestampMs(minute * MINUTE));
    let range = || QueryParams::range(TimestampMs(0), TimestampMs(4 * MINUTE), DurationMs(MINUTE));
    for (expr, expected) in cases {
        assert_eq!([at(0), at(3), range()].map(|params| left(expr, params, &series())), *expected, "{expr}");
    }
}

#[test]
fn limitk_selects_the_first_series_of_each_group_at_each_step() {
    const BOTH: [&str; 3] = ["a0 a1 b0 b1", "a0 a2 b0 b2", "a0@01234 a1@01 a2@234 b0@01234 b1@01 b2@234"];
    const THREE: [&str; 3] = ["a0 a1 a3", "a0 a2 a3", "a0@01234 a1@01 a2@234 a3@01234"];
    check(&[
        ("limitk(0, x)", ["", "", ""]),
        ("limitk(-1, x)", ["", "", ""]),
        ("limitk(NaN, x)", ["Parameter value is NaN"; 3]),
        ("limitk(1.9, x)", ["a0", "a0", "a0@01234"]),
        ("limitk(3, x)", THREE),
        ("limitk(scalar(x{g='a', n='3'}), x)", THREE),
        ("limitk by (n) (1, x)", THREE),
        ("limitk by (g) (1, x)", ["a0 b0", "a0 b0", "a0@01234 b0@01234"]),
        ("limitk by (g) (2, x)", BOTH),
        ("limitk without (n) (2, x)", BOTH),
        ("limitk(time() / 60, x)", ["", "a0 a2 a3", "a0@1234 a2@234 a3@34 b0@4"]),
    ]);
}

#[test]
fn limitk_selects_all_histograms_of_one_quantile_before_the_next() {
    let mut series = FakeStorage::from_series([]);
    for group in ["a", "b", "c"] {
        let labels = Labels::from_pairs([("__name__", "h"), ("g", group)]).unwrap();
        series.add_histograms(labels, &[(0, FloatHistogram::default())]);
    }
    let expr = "limitk(4, histogram_quantiles(h, 'n', 0.9, 0.1))";
    assert_eq!(left(expr, QueryParams::instant(TimestampMs(0)), &series), "a0.1 a0.9 b0.9 c0.9");
}

#[test]
fn limit_ratio_selects_by_labels() {
    const HALF: [&str; 3] = ["a0 a1 b0 b1", "a0 a2 b0", "a0@01234 a1@01 a2@234 b0@01234 b1@01"];
    const OTHER_HALF: [&str; 3] = ["a3 b3", "a3 b2 b3", "a3@01234 b2@234 b3@01234"];
    const ALL: [&str; 3] =
        ["a0 a1 a3 b0 b1 b3", "a0 a2 a3 b0 b2 b3", "a0@01234 a1@01 a2@234 a3@01234 b0@01234 b1@01 b2@234 b3@01234"];
    check(&[
        ("limit_ratio(0, x)", ["", "", ""]),
        ("limit_ratio(NaN, x)", ["Ratio value is NaN"; 3]),
        ("limit_ratio(0.25, x)", ["a1", "", "a1@01"]),
        ("limit_ratio(0.5, x)", HALF),
        ("limit_ratio by (g) (0.5, x)", HALF),
        ("limit_ratio(-0.5, x)", OTHER_HALF),
        ("limit_ratio by (n) (-0.5, x)", OTHER_HALF),
        ("limit_ratio(-0.25, x)", ["a3", "a3 b2", "a3@01234 b2@234"]),
        ("limit_ratio(1.5, x)", ALL),
        ("limit_ratio(-2, x)", ALL),
        // The metric name is part of the hash.
        ("limit_ratio(0.5, abs(x))", ["a0 a1 b3", "a0 a2 b2 b3", "a0@01234 a1@01 a2@234 b2@234 b3@01234"]),
    ]);
}
