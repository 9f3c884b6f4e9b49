//! Short-lived series, and series with equal chunks, take less work and give the same bits as on the plain path.

use ::limits::{Budget, MemoryPurpose};
use harness::Random;
use promql::{ParseOptions, parse_expr};

use super::*;
use crate::limits::KEEPS_NO_ROWS;

const INTERVAL_MS: i64 = 15_000;

fn labels(metric: &str, pod: usize, le: usize) -> Labels {
    Labels::from_pairs([("__name__", metric), ("le", &le.to_string()), ("pod", &pod.to_string())]).unwrap()
}

/// Pods that begin and end at random, with resets, gaps and staleness markers. Most buckets equal their neighbour.
fn random_pods(random: &mut Random) -> FakeStorage {
    let mut series = Vec::new();
    for pod in 0..4 {
        let first = random.between(0, 500);
        let count = random.between(1, 300);
        let jitter = random.pick(&[1, 900]);
        let mut samples = Vec::new();
        for le in 0..4 {
            if le == 0 || random.one_in(3) {
                let mut total = 0.0;
                let sample = |i: i64| {
                    total = if random.one_in(90) { 0.0 } else { total + random.below(50) as f64 / 7.0 };
                    let is_marker = random.one_in(if i == first + count - 1 { 2 } else { 70 });
                    (i * INTERVAL_MS + random.between(0, jitter), if is_marker { model::stale_nan() } else { total })
                };
                samples = (first..first + count).filter(|i| i % 200 < 170 || *i == first).map(sample).collect();
            }
            series.push((labels(random.pick(&["x_bucket", "x_bucket", "y"]), pod, le), samples.clone()));
        }
    }
    FakeStorage::in_chunks(40, series)
}

/// Values by their bits, annotations and statistics, or the error.
fn shown(text: &str, params: QueryParams, storage: &FakeStorage) -> String {
    let result = match evaluate(&parse_expr(text, &ParseOptions::ALL).unwrap(), params, storage) {
        Ok(result) => result,
        Err(error) => return error.to_string(),
    };
    let Value::Matrix(series) = &result.value else { panic!("no matrix") };
    let bits = |one: &RangeSeries| one.points.iter().map(|(at, v)| (at.0, v.to_bits())).collect::<Vec<_>>();
    let series: Vec<_> = series.iter().map(|one| (&one.labels, bits(one))).collect();
    let annotations = [Severity::Warning, Severity::Info].map(|severity| result.annotations.render(severity, text, 99));
    format!("{series:?} {annotations:?} {:?}", result.stats)
}

#[test]
fn shortened_and_shared_rows_change_no_bit_annotation_or_count() {
    const SELECTORS: [&str; 4] = ["x_bucket", "y", "{le=~'.+'}", "x_bucket{le!='1'}"];
    const MODIFIERS: [&str; 5] = ["", "", " offset 7m", " offset -100s", " @ 4000"];
    const FUNCTIONS: &str = "rate increase delta irate idelta changes resets deriv min_over_time max_over_time \
        count_over_time present_over_time first_over_time last_over_time sum_over_time avg_over_time absent_over_time";
    const AROUND: [&str; 15] = [
        "X",
        "sum by (le) (X)",
        "sum by (le) (X * 8)",
        "avg(X)",
        "min by (pod) (X)",
        "max without (pod) (X)",
        "count by (__name__) (X)",
        "group by (le) (X)",
        "stddev(X)",
        "quantile(0.5, X)",
        "topk(2, X)",
        "absent(X)",
        "sum(X) / count(X)",
        "max_over_time(sum(X)[10m:40s])",
        "histogram_quantile(0.9, X)",
    ];
    let functions: Vec<&str> = FUNCTIONS.split_whitespace().collect();
    let mut random = Random::new(harness::seed("rollouts"));
    for _ in 0..60 {
        let storage = random_pods(&mut random);
        for around in AROUND {
            let selector = random.pick(&SELECTORS);
            let modifier = random.pick(&MODIFIERS);
            let window = random.pick(&["20s", "1m", "17m"]);
            let source = match random.below(8) {
                0 => format!("{selector}{modifier}"),
                1 => format!("timestamp({selector}{modifier})"),
                2 => format!("quantile_over_time(2, {selector}[{window}]{modifier})"),
                _ => format!("{}({selector}[{window}]{modifier})", random.pick(&functions)),
            };
            let text = around.replace('X', &source);
            let start = random.between(-50, 400) * INTERVAL_MS;
            let step = random.pick(&[INTERVAL_MS, 47_000, 300_000]);
            let end = start + random.between(0, 700) * INTERVAL_MS;
            let params = QueryParams::range(TimestampMs(start), TimestampMs(end), DurationMs(step));
            KEEPS_NO_ROWS.set(!random.one_in(4));
            let plain = shown(&text, QueryParams { shortcuts: Shortcuts::None, ..params.clone() }, &storage);
            assert!(shown(&text, params, &storage) == plain, "{text} from {start} to {end} by {step}");
        }
    }
}

/// Steps and samples that the engine has worked on for `sum(rate(x_bucket[1m]))`.
fn work(storage: &FakeStorage, steps: i64) -> u64 {
    let params = QueryParams::range(TimestampMs(0), TimestampMs(steps * INTERVAL_MS), DurationMs(INTERVAL_MS));
    let interrupt = params.interrupt.clone();
    evaluate(&parse_expr("sum(rate(x_bucket[1m]))", &ParseOptions::ALL).unwrap(), params, storage).unwrap();
    interrupt.samples_between_checks().0
}

/// Counters that rise by `slope` of their number.
fn counters(series: usize, samples: i64, slope: impl Fn(usize) -> f64) -> FakeStorage {
    let samples = |n: usize| (0..samples).map(|i| (i * INTERVAL_MS, i as f64 * slope(n))).collect();
    FakeStorage::from_series((0..series).map(|n| (labels("x_bucket", n, 0), samples(n))))
}

#[test]
fn a_series_that_has_ended_costs_nothing_at_later_steps() {
    let storage = counters(4000, 20, |n| n as f64);
    assert!(work(&storage, 5000) < 2 * work(&storage, 50));
}

#[test]
fn series_with_equal_chunks_are_computed_once() {
    assert!(4 * work(&counters(400, 1000, |_| 1.0), 1000) < work(&counters(400, 1000, |n| n as f64), 1000));
}

#[test]
fn shared_rows_take_at_most_half_of_the_memory_and_return_it() {
    let storage = counters(1000, 1000, |n| n as f64);
    let expr = parse_expr("sum(rate(x_bucket[1m]))", &ParseOptions::ALL).unwrap();
    for (budget_mib, expected_mib) in [(100, 7), (6, 3), (1, 0)] {
        let budget = Budget::new(MemoryPurpose::Queries, budget_mib << 20);
        let params = QueryParams::range(TimestampMs(0), TimestampMs(1000 * INTERVAL_MS), DurationMs(INTERVAL_MS));
        let planned = plan(&expr, QueryParams { memory: Reservation::new(&budget), ..params }).unwrap();
        let workers = push_all(&planned, &storage).unwrap();
        assert_eq!(budget.used_bytes(), expected_mib << 20);
        planned.finish(workers).unwrap();
        assert_eq!((budget.used_bytes(), budget.rejections()), (0, 0));
    }
}

#[test]
fn a_query_over_many_ended_pods_is_sliced_only_if_its_columns_are_much_for_its_memory() {
    let storage = counters(1500, 20, |n| n as f64);
    let expr = parse_expr("sum by (pod) (x_bucket)", &ParseOptions::ALL).unwrap();
    for (budget_mib, samples_max, steps, is_sliced) in [
        (4096, 50_000_000, 1000, false),
        (128, 50_000_000, 1000, true),
        (4096, 1_000_000, 1000, true),
        (4096, 50_000_000, 4000, true),
    ] {
        let params = QueryParams {
            memory: Reservation::new(&Budget::new(MemoryPurpose::Queries, budget_mib << 20)),
            limits: Limits { samples_max, ..Limits::default() },
            is_divisible: true,
            ..QueryParams::range(TimestampMs(0), TimestampMs(steps * INTERVAL_MS), DurationMs(INTERVAL_MS))
        };
        match evaluate(&expr, params, &storage) {
            Ok(QueryResult { value: Value::Matrix(series), .. }) if !is_sliced => {
                assert!(series.iter().all(|one| one.points.len() == 39 && one.memory_bytes() < 1000));
            }
            other => {
                assert!(is_sliced && matches!(other, Err(QueryError::Sparse)), "{budget_mib} {samples_max} {steps}")
            }
        }
    }
}
