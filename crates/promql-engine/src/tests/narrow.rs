//! Matchers that cross joins: which do, and that nothing but the work changes.

use std::cell::RefCell;

use harness::Random;
use model::{DurationMs, Span};
use promql::{ParseOptions, parse_expr};

use super::*;
use crate::naive::Naive;

const AT: TimestampMs = TimestampMs(600_000);

fn narrowing(params: QueryParams) -> QueryParams {
    QueryParams { narrows_joins: true, ..params }
}

/// The matchers that have crossed a join, each after the metric that it narrows.
fn crossed(text: &str) -> String {
    let planned = plan(&parse_expr(text, &ParseOptions::ALL).unwrap(), narrowing(QueryParams::instant(AT))).unwrap();
    let mut all = Vec::new();
    for (leaf, plan) in planned.leaves().iter().zip(&planned.state.planned.leaf_plans) {
        let metric = leaf.matchers.last().unwrap().value();
        all.extend(plan.narrowed_by.iter().map(|m| format!("{metric}: {}{}{}", m.name(), m.op(), m.value())));
    }
    all.join(", ")
}

#[test]
fn matchers_cross_where_the_dropped_series_can_report_nothing() {
    for (text, expected) in [
        ("a{l='x',m='1'} * on (l) group_left () max by (l) (b)", "b: l=x"),
        ("rate(a{l=~'x|y'}[1m]) * on (l, m) group_left () topk by (l, m) (1, max by (l, m, n) (b))", "b: l=~x|y"),
        ("sum by (l) (b) / on (l) group_right () a{l!='x'}", "b: l!=x"),
        ("8 * rate(c_total[1m]) / on (l) group_left () count by (l) (b{l='x'})", "c_total: l=x"),
        ("a{l='x',m='1'} / ignoring (m) group_left () sum without (m) (b)", "b: l=x"),
        ("a{l='x'} and b", "b: l=x"),
        ("a and on (l) b{l='x'}", "a: l=x"),
        ("a{l='x'} unless on (l) abs(b) > 1", "b: l=x"),
        ("(a * on (l) group_left () b{l='x'}) and on (l) c", "c: l=x"),
        // Duplicates of the "one" side are an error, also outside of the narrowed part.
        ("a{l='x'} * on (l) group_left () b", ""),
        ("a{l='x'} * on (l) group_left () max by (l, m) (b)", ""),
        ("a{l='x'} * on (l) group_left () topk by (l) (2, b)", ""),
        ("a{l='x'} * ignoring (m) group_left () sum without (n) (b)", ""),
        ("a{l='x'} * sum by (l, __name__) (b)", ""),
        ("sum by (l) (a) * on (l) b{l='x'}", ""),
        // Rows without a match are in the result.
        ("a{l='x'} or b", ""),
        ("a unless b{l='x'}", ""),
        ("a{l='x'} + on (l) fill_left (0) sum by (l) (b)", ""),
        // The label is not matched, or has another value by then.
        ("a{l='x'} and ignoring (l) b", ""),
        ("a and on (__name__) {l='x'}", ""),
        ("sum by (m) (a{l='x'}) and b", ""),
        ("label_replace(a{l='x'}, 'l', 'y', '', '') and b", ""),
        ("a{l='x'} and label_replace(b, 'l', 'x', '', '')", ""),
        ("(a{l='x'} * on (m) group_left (l) b) and c", ""),
        ("(a{l='x'} or b) and c", ""),
        ("absent(a{l=~'x'}) and b", ""),
        // Other series decide about the narrowed ones.
        ("a{l='x'} and absent(b)", ""),
        ("a{l='x'} and topk(1, b)", ""),
        ("a{l='x'} and sort(b)", ""),
        ("(a{l='x'} and b) + on () group_left () sum(b)", ""),
        // The dropped series may cause an annotation or error.
        ("a{l='x'} and rate(b[1m])", ""),
        ("a{l='x'} and quantile_over_time(2, b[1m])", ""),
        ("a{l='x'} and abs({__name__=~'b|c'})", ""),
        ("a{l='x'} and (b * on (m) c)", ""),
    ] {
        assert_eq!(crossed(text), expected, "{text}");
    }
}

fn labels(name: &str, l: &str, m: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("l", l), ("m", m)]).unwrap()
}

fn floats(name: &str, l: &str, m: &str) -> (Labels, Vec<(i64, f64)>) {
    (labels(name, l, m), vec![(AT.0, 1.0)])
}

fn add_histogram(storage: &mut FakeStorage, labels: Labels) {
    let positive_spans = vec![Span { offset: 0, length: 1 }];
    let histogram = FloatHistogram { count: 1.0, positive_spans, positive_buckets: vec![1.0], ..Default::default() };
    storage.add_histograms(labels, &[(AT.0, histogram)]);
}

fn run(text: &str, storage: &FakeStorage) -> Result<QueryResult, QueryError> {
    evaluate(&parse_expr(text, &ParseOptions::ALL).unwrap(), narrowing(QueryParams::instant(AT)), storage)
}

const JOIN: &str = "a{l='x'} * on (l) group_left () max by (l) (b)";

#[test]
fn series_without_a_match_are_not_decoded() {
    let others = (0..100).map(|n| floats("b", &n.to_string(), "1"));
    let storage = FakeStorage::from_series([floats("a", "x", "1"), floats("b", "x", "1")].into_iter().chain(others));
    assert_eq!(run(JOIN, &storage).unwrap().stats.samples_decoded, 2);
}

#[test]
fn a_histogram_outside_of_the_narrowed_part_is_reported() {
    let mut storage = FakeStorage::from_series([floats("a", "x", "1"), floats("b", "x", "1")]);
    add_histogram(&mut storage, labels("b", "y", "1"));
    let infos = run(JOIN, &storage).unwrap().annotations.render(Severity::Info, JOIN, 10);
    assert!(matches!(&infos[..], [info] if info.contains("ignored histogram in max")), "{infos:?}");
}

#[test]
fn series_that_differ_only_in_their_type_are_duplicates_outside_of_the_narrowed_part() {
    let typed = |kind| {
        let labels = Labels::from_pairs([("__name__", "b"), ("__type__", kind), ("l", "y")]).unwrap();
        (labels, vec![(AT.0, 1.0)])
    };
    let storage = FakeStorage::from_series([floats("a", "x", "1"), typed("gauge"), typed("counter")]);
    assert!(matches!(run("a{l='x'} and abs(b)", &storage), Err(QueryError::DuplicateLabelset)));
}

#[test]
fn a_store_may_remove_the_label_of_a_matcher() {
    let expr = parse_expr("a{replica='1'} and b", &ParseOptions::ALL).unwrap();
    let planned = plan(&expr, narrowing(QueryParams::instant(AT))).unwrap();
    let workers = [(0, "a"), (1, "b")].map(|(leaf, name)| {
        let mut series = FakeStorage::from_series([floats(name, "x", "1")]).series;
        let mut worker = planned.worker(leaf);
        worker.narrow(&mut series).unwrap();
        worker.push(series).unwrap();
        worker
    });
    let error = planned.finish(workers).unwrap_err();
    assert!(!planned.replan_params(&error).unwrap().narrows_joins, "{error}");
}

fn operand(random: &mut Random, depth: usize) -> String {
    let grouping = random.pick(&["by (l)", "by (l)", "by (l, m)", "by (m)", "without (m)", "without (l)", ""]);
    if depth == 0 {
        let matchers =
            random.pick(&["", "", "", "l='x'", "l='x'", "l=~'x|y'", "l!='x'", "l=''", "m='1'", "l='y',m='2'"]);
        let name = random.pick(&["a", "b", "c_total", "d"]);
        return match random.below(12) {
            0 => format!("{{__name__=~'a|b',{matchers}}}"),
            1 | 2 => format!("{}({name}{{{matchers}}}[2m])", random.pick(&["increase", "sum_over_time"])),
            _ => format!("{name}{{{matchers}}}"),
        };
    }
    let inner = operand(random, depth - 1);
    match random.below(14) {
        0..5 => format!("{} {grouping} ({inner})", random.pick(&["sum", "max", "count"])),
        5 => format!("topk {grouping} ({}, {inner})", random.pick(&[1, 1, 2])),
        6 => format!("({inner} {})", random.pick(&["* 2", "> 3"])),
        7 => format!("label_replace({inner}, '{}', 'x', '', '')", random.pick(&["l", "m", "n"])),
        8 => format!("{}({inner})", random.pick(&["abs", "absent", "-"])),
        9 => format!("({})", join(random, depth - 1)),
        _ => inner,
    }
}

fn join(random: &mut Random, depth: usize) -> String {
    let labels = random.pick(&["on (l)", "on (l)", "on (l, m)", "on (m)", "ignoring (m)", "ignoring ()", "on ()"]);
    let op = random.pick(&["+", "+", "+", ">=", "and", "unless", "or"]);
    let modifiers = ["", "group_left ()", "group_left ()", "group_right ()", "group_left (n)", "fill (1)"];
    let modifier = if op.starts_with(char::is_alphabetic) { "" } else { random.pick(&modifiers) };
    format!("{} {op} {labels} {modifier} {}", operand(random, depth), operand(random, depth))
}

/// All that a client sees of a query.
fn outcome(text: &str, result: &Result<QueryResult, QueryError>) -> String {
    let shown = |result: &QueryResult| {
        let annotations = [Severity::Warning, Severity::Info].map(|kind| result.annotations.render(kind, text, 99));
        format!("{:?} {annotations:?}", result.value)
    };
    result.as_ref().map_or_else(QueryError::to_string, shown)
}

/// Series come and go, so that sides are empty at some steps and have duplicates at others.
#[test]
fn random_joins_have_the_values_errors_and_annotations_of_whole_ones() {
    let mut random = Random::new(harness::seed("narrowed joins"));
    let mut narrowed = 0;
    for _ in 0..10_000 {
        let text = join(&mut random, 2);
        if crossed(&text).is_empty() {
            continue;
        }
        let mut series = Vec::new();
        for name in ["a", "b", "c_total", "d"] {
            for (l, m) in [("x", "1"), ("x", "2"), ("y", "1"), ("y", "2"), ("z", "1"), ("", "1")] {
                let first = random.between(0, 30);
                // All values differ, so that `topk` has no choice.
                let value = |i: i64| (i * 32) as f64 + series.len() as f64;
                let samples = (first..first + 12).map(|i| (i * 30_000, value(i))).collect();
                if !random.one_in(3) {
                    series.push((labels(name, l, m), samples));
                }
            }
        }
        let mut storage = FakeStorage::from_series(series.clone());
        let has_histogram = random.one_in(4);
        if has_histogram {
            add_histogram(&mut storage, labels(random.pick(&["a", "b", "c_total"]), random.pick(&["x", "z"]), "3"));
        }
        let (start, step) = random.pick(&[(AT.0, 0), (0, 60_000)]);
        let partition_series = random.one_in(2).then_some(1);
        let params =
            || QueryParams { partition_series, ..QueryParams::range(TimestampMs(start), AT, DurationMs(step)) };
        let expr = parse_expr(&text, &ParseOptions::ALL).unwrap();
        let found = evaluate(&expr, narrowing(params()), &storage);
        let whole = evaluate(&expr, params(), &storage);
        assert_eq!(outcome(&text, &found), outcome(&text, &whole), "{text}");
        if let (Ok(found), Ok(whole)) = (&found, &whole) {
            narrowed += usize::from(found.stats.samples_decoded < whole.stats.samples_decoded);
        }
        // The naive evaluator chooses others of equal values, rounds `increase` differently, and knows no histograms.
        if !has_histogram && !text.contains("topk") && !text.contains("increase") && !text.contains("__name__") {
            let named = RefCell::default();
            let naive = Naive { series: &series, start, end: AT.0, step, lookback: 300_000, subquery_step: 1, named };
            property::agree(&text, naive.query(&expr), found).unwrap_or_else(|reason| panic!("{text}: {reason}"));
        }
    }
    assert!(narrowed > 300, "only {narrowed} joins have dropped series");
}
