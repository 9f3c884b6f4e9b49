//! Step-local queries have the same result in parts.

use harness::Random;
use promql::{ParseOptions, parse_expr};

use super::*;
use crate::naive::Grammar;

#[test]
fn queries_that_depend_on_their_range_are_not_step_local() {
    let params = QueryParams::range(TimestampMs(0), TimestampMs(3_600_000), DurationMs::mins(1));
    for (text, ahead_mins) in [
        ("sum by (a) (rate(x[5m])) / on (a) y", Some(0)),
        (r#"topk(3, x{start="end"}) * time() + step()"#, Some(0)),
        ("x offset 10m * 2", Some(-10)),
        ("x offset 10m + y offset -3m", Some(3)),
        ("rate(x[5m] smoothed)", Some(5)),
        ("max_over_time((x offset 1m)[10m:] offset 2m)", Some(-3)),
        ("vector(1)", Some(0)),
        ("x @ 10", None),
        ("rate(x[5m] @ end())", None),
        ("x - start()", None),
        ("rate(x[range()])", None),
        ("x offset (range() / 2)", None),
        ("info(x)", None),
        ("sort(x)", None),
        ("limitk(1, x)", None),
        ("topk(scalar(y), x)", None),
        ("histogram_quantile(time(), x)", None),
        ("max_over_time(x[30s:10s])", None),
        (r#"rate({a="b"}[5m])"#, None),
    ] {
        let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
        let found = plan(&expr, params.clone()).unwrap().look_ahead(&expr);
        assert_eq!(found, ahead_mins.map(DurationMs::mins), "{text}");
    }
}

/// The earlier part does not get the samples beyond its look-ahead.
#[test]
fn spliced_parts_of_random_queries_equal_the_whole() {
    let mut compared = 0;
    for seed in harness::seeds(400) {
        let mut random = Random::new(seed);
        let mut grammar = Grammar { random: &mut random, several_names: false, in_subquery: false };
        let series = grammar.series();
        let text = grammar.expression();
        let start = 500 * random.between(0, 1500);
        let step = 500 * random.between(10, 120);
        let steps = |from: i64, to: i64| {
            QueryParams::range(TimestampMs(start + from * step), TimestampMs(start + to * step), DurationMs(step))
        };
        let expr = parse_expr(&text, &ParseOptions::ALL).unwrap();
        let Some(ahead) = plan(&expr, steps(0, 9)).ok().and_then(|plan| plan.look_ahead(&expr)) else { continue };
        // Which of equal values these return is not defined.
        if ["topk", "bottomk", "count_values"].iter().any(|name| text.contains(name)) {
            continue;
        }
        let known = series.iter().map(|(labels, samples)| {
            (labels.clone(), samples.iter().copied().filter(|(t, _)| *t <= start + 5 * step + ahead.0).collect())
        });
        let known = FakeStorage::from_series(known);
        let all = FakeStorage::from_series(series.clone());
        let matrix = |params, storage| match evaluate(&expr, params, storage).map(|result| result.value) {
            Ok(Value::Matrix(series)) => Some(series),
            _ => None,
        };
        let earlier = matrix(steps(-2, 5), &known);
        let later = matrix(steps(6, 9), &all);
        let (Some(earlier), Some(later)) = (earlier, later) else { continue };
        let spliced = splice(&steps(0, 9), &earlier, TimestampMs(start + 6 * step), &later).unwrap();
        let shown = |series: &[RangeSeries]| -> Vec<String> {
            let points = |one: &RangeSeries| -> Vec<String> {
                one.points.iter().map(|(at, value)| format!("{} {} {:.6e}", one.labels, at.0, value + 0.0)).collect()
            };
            series.iter().flat_map(points).collect()
        };
        assert_eq!(Some(shown(&spliced)), matrix(steps(0, 9), &all).map(|whole| shown(&whole)), "seed {seed}: {text}");
        compared += usize::from(!spliced.is_empty());
    }
    assert!(compared > 20, "only {compared} queries had values to compare");
}
