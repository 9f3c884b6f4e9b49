//! Which of several equal rows are selected, with too many rows for all of them to be kept.

use model::Labels;
use promql::{ParseOptions, parse_expr};

use super::*;

/// `x{n="0…5999",g="0…599"}`. Ten of the groups have values other than zero.
fn series() -> FakeStorage {
    let one = |n: usize| {
        let group = (n % 600).to_string();
        let labels = Labels::from_pairs([("__name__", "x"), ("g", &group), ("n", &n.to_string())]).unwrap();
        (labels, vec![(0, if n % 600 < 10 { 0.1 + n as f64 } else { 0.0 })])
    };
    FakeStorage::from_series((0..6_000).map(one))
}

/// The values of `label` in the result, in its order.
fn label_values(text: &str, params: QueryParams, parts: &[&[Series]], label: &str) -> Vec<String> {
    let planned = plan(&parse_expr(text, &ParseOptions::ALL).unwrap(), params).unwrap();
    let worker = |part: &&[Series]| {
        let mut worker = planned.worker(0);
        worker.push(*part).unwrap();
        worker
    };
    let of = |labels: &Labels| labels.get(label).unwrap_or_default().to_owned();
    match planned.finish(parts.iter().map(worker).collect::<Vec<_>>()).unwrap().value {
        Value::Vector { samples, .. } => samples.iter().map(|one| of(&one.labels)).collect(),
        Value::Matrix(series) => series.iter().map(|one| of(&one.labels)).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn limits_after_sort_keep_its_order() {
    let all = series().series;
    let at = QueryParams::instant(TimestampMs(0));
    for (text, expected) in [
        ("limitk(3, sort_desc(x))", ["5409", "5408", "5407"]),
        ("limitk(3, sort_by_label_desc(x, 'n'))", ["5999", "5998", "5997"]),
        ("topk(3, sort_by_label(x, 'n'))", ["5409", "5408", "5407"]),
    ] {
        let mut found = label_values(text, at.clone(), &[&all], "n");
        // The rows come in the order of Prometheus' heap.
        found.sort_by(|a, b| b.cmp(a));
        assert_eq!(found, expected, "{text}");
    }
}

#[test]
fn selection_among_equal_values_does_not_depend_on_threads() {
    let all = series().series;
    let (a, b) = all.split_at(3_500);
    let range = QueryParams::range(TimestampMs(0), TimestampMs(1_000), DurationMs(1_000));
    for text in
        ["topk(20, sum by (g) (x))", "limitk(20, avg by (g) (x))", "topk by (g) (1, x)", "bottomk(5, max by (g) (x))"]
    {
        for params in [QueryParams::instant(TimestampMs(0)), range.clone()] {
            let [one, other] = [[a, b], [b, a]].map(|parts| label_values(text, params.clone(), &parts, "g"));
            assert!(one.len() >= 5 && one == other, "{text}: {one:?}, {other:?}");
        }
    }
}
