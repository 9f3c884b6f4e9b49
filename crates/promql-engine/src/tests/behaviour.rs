//! What the engine guarantees besides values: single decoding, limits, cancellation, reuse, immediate name removal.

use model::{DurationMs, join_values, stale_nan};
use promql::{ParseOptions, parse_expr};

use super::*;

fn parse(text: &str) -> Expr {
    parse_expr(text, &ParseOptions::ALL).unwrap()
}

fn labels(text: &str) -> Labels {
    promql::parse_metric(text).unwrap().labels().unwrap()
}

/// Ten series `x_total{n="0", parity="even"}` … of 480 samples each, a sample every 15 s.
fn counters() -> FakeStorage {
    FakeStorage::from_series((0..10u32).map(|n| {
        let parity = if n % 2 == 0 { "even" } else { "odd" };
        let samples = (0..480u32).map(|i| (i64::from(i) * 15_000, f64::from(i * n))).collect();
        (labels(&format!("x_total{{n=\"{n}\", parity=\"{parity}\"}}")), samples)
    }))
}

fn two_hours() -> QueryParams {
    QueryParams::range(TimestampMs(0), TimestampMs(479 * 15_000), DurationMs::secs(15))
}

fn vector(text: &str, at: i64, storage: &FakeStorage) -> Result<Vec<(String, f64)>, String> {
    match evaluate(&parse(text), QueryParams::instant(TimestampMs(at)), storage).map_err(|e| e.to_string())?.value {
        Value::Vector { samples, .. } => Ok(samples.into_iter().map(|s| (s.labels.to_string(), s.value)).collect()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_sample_is_decoded_once() {
    let result = evaluate(&parse("sum(rate(x_total[5m]))"), two_hours(), &counters()).unwrap();
    assert_eq!((result.stats.series, result.stats.samples_decoded), (10, 4800));
    let twice = parse("sum by (parity) (rate(x_total[5m])) / on () group_left sum(rate(x_total[1m] offset 1m))");
    let planned = plan(&twice, two_hours()).unwrap();
    assert_eq!(planned.leaves().len(), 1, "selectors with the same matchers share a leaf");
    let result = evaluate(&twice, two_hours(), &counters()).unwrap();
    assert_eq!(result.stats.samples_decoded, 4800);
}

#[test]
fn repeated_selectors_are_evaluated_and_held_once() {
    let one = "x_total";
    let many = format!("x_total{}", " + x_total".repeat(99));
    let [one, many] = [one, &many].map(|text| evaluate(&parse(text), two_hours(), &counters()).unwrap());
    assert_eq!(many.stats.total_queryable_samples, 100 * one.stats.total_queryable_samples);
    assert_eq!(many.stats.samples_read, 100 * one.stats.samples_read);
    // The rows, the two operands and the sum.
    assert!(many.stats.held_samples <= 4 * one.stats.held_samples, "{} held", many.stats.held_samples);
    let Value::Matrix(series) = many.value else { panic!("a matrix") };
    assert_eq!(series.len(), 10);
}

#[test]
fn leaves_cover_the_samples_that_selectors_read() {
    let day = 86_400_000;
    let week = 604_800_000;
    let params = || QueryParams::range(TimestampMs(day), TimestampMs(day + 60_000), DurationMs::secs(60));
    for (text, ranges) in [
        ("x", vec![(day - 299_999, day + 60_001)]),
        ("rate(x[1m])", vec![(day - 59_999, day + 60_001)]),
        ("rate(x[1m] offset 1h)", vec![(day - 3_659_999, day - 3_539_999)]),
        ("x @ 10", vec![(-289_999, 10_001)]),
        ("x + x offset 1w", vec![(day - 299_999, day + 60_001), (day - week - 299_999, day - week + 60_001)]),
        ("x + x offset 1m", vec![(day - 359_999, day + 60_001)]),
        ("max_over_time(x[10m:1m])", vec![(day - 540_000 - 299_999, day + 60_001)]),
    ] {
        let planned = plan(&parse(text), params()).unwrap();
        let found: Vec<(i64, i64)> = planned.leaves().iter().map(|l| (l.range.mint.0, l.range.maxt.0)).collect();
        assert_eq!(found, ranges, "{text}");
    }
}

#[test]
fn aggregations_hold_only_their_groups() {
    let mut params = two_hours();
    // Too low for the aggregation to keep rows.
    params.limits = Limits { samples_max: 3000, ..Limits::default() };
    let result = evaluate(&parse("sum by (parity) (rate(x_total[5m]))"), params, &counters()).unwrap();
    // Two groups in two workers, and the current series.
    assert!(result.stats.held_samples <= 4 * 480 + 480, "{:?}", result.stats);
}

/// Checks whether a query succeeds with this limit.
fn check_limit(text: &str, params: QueryParams, samples_max: u64, fits: bool) {
    let limits = Limits { samples_max, ..Limits::default() };
    match evaluate(&parse(text), QueryParams { limits, ..params }, &counters()) {
        Ok(_) => assert!(fits, "{text} with {samples_max}"),
        Err(e) => assert!(!fits && matches!(e, QueryError::TooManySamples), "{text} with {samples_max}: {e}"),
    }
}

#[test]
fn queries_fail_beyond_their_limits() {
    for (text, samples_max, fits) in [
        ("x_total", 4800, true),
        ("x_total", 4799, false),
        ("sum(x_total)", 2000, true),
        ("x_total{n=\"1\"}", 479, false),
        ("max_over_time(x_total[1h:1ms])", 100_000, false),
        ("vector(1)", 479, false),
        ("x_total * 2 + x_total", 20_000, true),
        ("topk(3, x_total)", 4800, true),
        ("quantile(0.5, x_total)", 4000, false),
    ] {
        check_limit(text, two_hours(), samples_max, fits);
    }
}

/// A thousand steps, and a hundred series of which each has values at twenty steps, like pods that come and go.
#[test]
fn four_steps_without_a_value_count_as_one_sample() {
    let one = |n: i64| {
        let labels = Labels::from_pairs([("__name__", "x"), ("pod", &*n.to_string())]).unwrap();
        (labels, vec![(n * 150_000 + 1, 1.0)])
    };
    let storage = FakeStorage::from_series((0..100).map(one));
    let check = |text: &str, held: u64| {
        let mut params = QueryParams::range(TimestampMs(0), TimestampMs(999 * 15_000), DurationMs(15_000));
        for (samples_max, fits) in [(held - 1, false), (held + 2_000, true)] {
            params.limits = Limits { samples_max, ..Limits::default() };
            let result = evaluate(&parse(text), params.clone(), &storage);
            assert_eq!(result.is_ok(), fits, "{text} with {samples_max}: {:?}", result.map(|r| r.stats));
        }
    };
    check("x", 25_000);
    check("max by (pod) (x)", 25_000);
    // A sum has two numbers per step.
    check("sum by (pod) (x)", 50_000);
    // Both sides and the result.
    check("x + x", 75_000);
}

/// `x{l="y"}`, and after it `x` and `z`: without `l` and names they have the same labels, so windows cover all of
/// them.
#[test]
fn subquery_windows_cover_all_series_with_the_same_labels() {
    let one = |pairs: &[(&str, &str)], from: i64| {
        let samples = (0..7).map(|i| ((from + i * 10) * 1000, 1.0)).collect();
        (Labels::from_pairs(pairs.iter().copied()).unwrap(), samples)
    };
    let all =
        [one(&[("__name__", "x"), ("l", "y")], 0), one(&[("__name__", "x")], 500), one(&[("__name__", "z")], 1000)];
    let storage = FakeStorage::from_series(all);
    let count = |text: &str| {
        let params = QueryParams::range(TimestampMs(1_400_000), TimestampMs(1_400_000), DurationMs(1_000));
        match evaluate(&parse(text), params, &storage).unwrap_or_else(|e| panic!("{text}: {e}")).value {
            Value::Matrix(series) if series.len() == 1 => series[0].points.iter().map(|(_, v)| v).sum::<f64>(),
            other => panic!("{text}: {other:?}"),
        }
    };
    let [a, b, c] = ["x{l='y'}", "x{l=''}", "z"].map(|x| count(&format!("count_over_time({x}[30m:10s])")));
    assert!(a > 20.0 && b > 20.0 && c > 20.0);
    assert_eq!(count("count_over_time(label_replace(x, 'l', '', 'l', 'y')[30m:10s])"), a + b);
    assert_eq!(count("count_over_time(abs({__name__=~'x|z',l=''})[30m:10s])"), b + c);
}

#[test]
fn scalars_of_all_steps_count_as_held() {
    for (text, samples_max, fits) in [
        ("max_over_time(vector(time())[1h:1s])", 4_000, true),
        ("max_over_time(vector(time() + time() + time())[1h:1s])", 17_999, false),
        ("max_over_time(vector(time() + time() + time())[1h:1s])", 18_000, true),
        ("max_over_time(vector(-time())[1h:1s])", 7_199, false),
        ("max_over_time(vector(scalar(x_total{n='1'}) + 1 + 1 + 1)[1h:1s])", 14_000, false),
        ("max_over_time(vector(scalar(x_total{n='1'}) + 1 + 1 + 1)[1h:1s])", 22_000, true),
        // No value ever exists, however many steps there are.
        ("max_over_time(absent(x_total)[1h:1s])", 4_000, true),
        ("count_over_time(x_total[1h:1s] @ end())[292y:1ms]", 1_000_000, false),
    ] {
        check_limit(text, QueryParams::instant(TimestampMs(7_200_000)), samples_max, fits);
    }
}

/// Ten years in steps of a millisecond. A byte per step would be 300 GB.
#[test]
fn subqueries_allocate_nothing_before_the_first_series() {
    for (text, fits) in [
        ("count_over_time(nothing[10y:1ms])", true),
        ("sum(rate(nothing[10y:1ms]))", true),
        ("count_over_time(x_total[10y:1ms])", false),
        ("count_over_time(sum(nothing)[10y:1ms])", false),
        ("count_over_time(absent(nothing)[10y:1ms])", false),
        ("count_over_time(topk(1, nothing)[10y:1ms])", false),
        ("count_over_time((nothing + nothing)[10y:1ms])", false),
        ("count_over_time(clamp_min(nothing, time())[10y:1ms])", false),
        ("count_over_time(minute()[10y:1ms])", false),
        ("count_over_time(count_over_time(vector(1)[1y:1ms])[10y:1d])", false),
    ] {
        match evaluate(&parse(text), two_hours(), &counters()) {
            Ok(_) => assert!(fits, "{text}"),
            Err(e) => assert!(!fits && matches!(e, QueryError::TooManySamples), "{text}: {e}"),
        }
    }
}

/// A year in steps of a second, with one sample per series. Each worker has columns for all steps.
#[test]
fn columns_of_workers_and_label_checks_count_as_held() {
    let year = "max_over_time(x_total[1y:1s])";
    let steps = 31_536_000;
    check_limit(year, QueryParams::instant(TimestampMs(7_200_000)), 2 * steps - 2, false);
    check_limit(year, QueryParams::instant(TimestampMs(7_200_000)), 2 * steps + 100_000, true);
    // Ten series, with one bit per step for 480 steps.
    let names = "sum(label_replace(x_total, 'a', '$1', 'n', '(.*)'))";
    let held = |text: &str| evaluate(&parse(text), two_hours(), &counters()).unwrap().stats.held_samples;
    assert!(held(names) >= held("sum(x_total)") + 10 * 480 / 64, "{} {}", held(names), held("sum(x_total)"));
}

#[test]
fn each_limit_has_its_own_error() {
    let with_limits = |limits: Limits| {
        let params = QueryParams { limits, ..two_hours() };
        evaluate(&parse("count(x_total)"), params, &counters()).map(drop).map_err(|e| e.to_string())
    };
    let bytes: u64 = counters().series.iter().flat_map(|s| &s.chunks).map(|c| c.data.len() as u64).sum();
    let default = Limits::default();
    let too_many =
        |what: &str| Err(format!("query processing would load too many {what} into memory in query execution"));
    for (limits, expected) in [
        (Limits { series_max: 10, chunk_bytes_max: bytes, steps_max: 479, ..default }, Ok(())),
        (Limits { series_max: 9, ..default }, too_many("series")),
        (Limits { chunk_bytes_max: bytes - 1, ..default }, too_many("bytes")),
        (Limits { samples_max: 479, ..default }, too_many("samples")),
    ] {
        assert_eq!(with_limits(limits), expected, "{limits:?}");
    }
    // The text of Prometheus' HTTP API.
    let range = |end: i64| QueryParams::range(TimestampMs(0), TimestampMs(end), DurationMs::secs(1));
    assert!(evaluate(&parse("1"), range(11_000_000), &counters()).is_ok());
    assert_eq!(
        evaluate(&parse("1"), range(11_001_000), &counters()).map(drop).unwrap_err().to_string(),
        "exceeded maximum resolution of 11,000 points per timeseries. Try decreasing the query resolution (?step=XX)"
    );
}

#[test]
fn errors_of_cancelled_queries_name_the_reason() {
    for text in ["x_total", "sum(rate(x_total[5m]))", "1 + 1", "x_total / x_total", "vector(time())"] {
        let params = two_hours();
        let interrupt = params.interrupt.clone();
        let planned = plan(&parse(text), params).unwrap();
        let mut workers: Vec<LeafWorker> = (0..planned.leaves().len()).map(|at| planned.worker(at)).collect();
        for worker in &mut workers {
            worker.push(&counters().series).unwrap();
        }
        interrupt.cancel();
        for worker in &mut workers {
            assert!(matches!(worker.push(&counters().series), Err(QueryError::Canceled)), "{text}");
        }
        interrupt.time_out();
        match planned.finish(workers) {
            Ok(result) => assert_eq!(text, "1 + 1", "{result:?}"),
            Err(e) => assert_eq!(e.to_string(), "query timed out in expression evaluation", "{text}"),
        }
    }
}

#[test]
fn the_earlier_of_two_matching_errors_is_returned() {
    let from = |series: &str, minute: i64| {
        (labels(series), (minute..60).map(|minute| (minute * 60_000, 1.0)).collect::<Vec<_>>())
    };
    let all = [from(r#"m{n="1",c="a"}"#, 0), from(r#"m{n="1",c="b"}"#, 0), from(r#"o{n="1",c="x"}"#, 0)];
    let storage = FakeStorage::from_series(all.into_iter().chain([from(r#"o{n="1",c="y"}"#, 10)]));
    let error_text = |from_minute: i64, text: &str| {
        let [start, end] = [from_minute, 30].map(|minute| TimestampMs(minute * 60_000));
        let params = QueryParams::range(start, end, DurationMs::mins(1));
        evaluate(&parse(text), params, &storage).unwrap_err().to_string()
    };
    for (minute, text, expected) in [
        (0, "m * on (n) group_left (c) o", "grouping labels must ensure unique matches"),
        (9, "m * on (n) group_left (c) o", "grouping labels must ensure unique matches"),
        (10, "m * on (n) group_left (c) o", "found duplicate series for the match group"),
        (0, "m * on (n) group_left () o", "found duplicate series for the match group"),
        (0, "m * on (n) o", "many-to-one matching must be explicit"),
    ] {
        let error = error_text(minute, text);
        assert!(error.contains(expected), "{text} from minute {minute}: {error}");
    }
}

#[test]
fn workers_can_move_to_other_threads() {
    fn is_send<T: Send>() {}
    fn is_sync<T: Send + Sync>() {}
    is_send::<LeafWorker>();
    is_sync::<Plan>();
    let expr = parse("topk(2, sum by (parity) (rate(x_total[5m])) + 1) or quantile(0.5, x_total)");
    let all = counters();
    let result_with = |parts: usize| {
        let planned = plan(&expr, two_hours()).unwrap();
        let mut workers = Vec::new();
        std::thread::scope(|scope| {
            let mut running = Vec::new();
            for leaf in 0..planned.leaves().len() {
                for part in all.series.chunks(10usize.div_ceil(parts)) {
                    let mut worker = planned.worker(leaf);
                    running.push(scope.spawn(move || {
                        worker.push(part).unwrap();
                        worker
                    }));
                }
            }
            workers.extend(running.into_iter().map(|r| r.join().unwrap()));
        });
        match planned.finish(workers).unwrap().value {
            Value::Matrix(series) => {
                let points = |s: &RangeSeries| s.points.iter().map(|(t, v)| (t, v.to_bits())).collect::<Vec<_>>();
                series.iter().map(|s| (s.labels.clone(), points(s))).collect::<Vec<_>>()
            }
            other => panic!("{other:?}"),
        }
    };
    assert!(result_with(1) == result_with(5));
    assert_eq!(result_with(1).len(), 3);
}

#[test]
fn overlapping_chunks_are_one_series() {
    let part = |range: std::ops::Range<i64>, v: f64| -> Vec<(i64, f64)> { range.map(|i| (i * 1000, v)).collect() };
    let old = part(0..10, 1.0);
    let new = part(5..15, 2.0);
    let mut ended = part(14..16, 0.0);
    ended.iter_mut().for_each(|(_, v)| *v = stale_nan());
    let mut storage = FakeStorage::from_series([(labels("x"), old)]);
    storage.series[0].chunks.extend([chunk(&new), chunk(&ended)]);
    assert_eq!(vector("count_over_time(x[1m])", 14_000, &storage).unwrap(), [("{}".to_owned(), 15.0)]);
    // The larger of two values is used, and a value is preferred to a staleness marker.
    assert_eq!(join_values(2.0, 1.0), 2.0);
    assert_eq!(vector("sum_over_time(x[1m])", 20_000, &storage).unwrap(), [("{}".to_owned(), 5.0 + 20.0)]);
    assert_eq!(vector("x", 14_000, &storage).unwrap(), [("{__name__=\"x\"}".to_owned(), 2.0)]);
    assert_eq!(vector("x", 15_000, &storage).unwrap(), [], "the series ended");
}

/// Includes the bits that mark absence in a column, and the neighbours of the staleness marker.
#[test]
fn every_nan_but_the_marker_is_a_value() {
    let nan = |bits| FakeStorage::from_series([(labels("x"), vec![(0, f64::from_bits(bits)), (1000, 1.0)])]);
    for bits in [
        0x7ffd_6e61_7274_6878,
        0x7ff8_0000_0000_0000,
        0x7ff8_0000_0000_0001,
        0x7ff8_0000_0000_0002,
        0x7ff0_0000_0000_0001,
        0x7ff0_0000_0000_0003,
        0xfff0_0000_0000_0002,
    ] {
        let found = vector("x", 0, &nan(bits)).unwrap();
        assert!(found.len() == 1 && found[0].1.is_nan(), "{bits:x}: {found:?}");
        let count = vector("count_over_time(x[1m])", 1000, &nan(bits)).unwrap();
        assert_eq!(count, [("{}".to_owned(), 2.0)], "{bits:x}");
    }
    let marker = nan(stale_nan().to_bits());
    assert_eq!(vector("x", 0, &marker).unwrap(), []);
    assert_eq!(vector("count_over_time(x[1m])", 1000, &marker).unwrap(), [("{}".to_owned(), 1.0)]);
}

/// As Prometheus: `timestamp()` searches at the time of `@`, but only among the samples requested with the offset.
/// For a smoothed selector, the request also covers five minutes after it.
#[test]
fn timestamp_with_at_uses_the_requested_samples() {
    for (selector, expected) in [
        ("x_total{n=\"1\"} @ 3000", Some(3000.0)),
        ("x_total{n=\"1\"} @ 3000 offset 200s", Some(2790.0)),
        ("x_total{n=\"1\"} @ 3000 offset 400s", None),
        ("x_total{n=\"1\"} @ 3000 offset -200s", Some(3000.0)),
        ("x_total{n=\"1\"} smoothed @ 3000 offset 200s", Some(3000.0)),
        ("x_total{n=\"1\"} smoothed @ 3000 offset 400s", Some(2895.0)),
        ("x_total{n=\"1\"} smoothed @ 3000 offset 700s", None),
    ] {
        let found = vector(&format!("timestamp({selector})"), 5_000_000, &counters()).unwrap();
        assert_eq!(found.first().map(|(_, value)| *value), expected, "{selector}");
    }
}

#[test]
fn names_are_removed_at_once_by_default() {
    let storage = FakeStorage::from_series([
        (labels("a{l=\"1\"}"), vec![(0, 1.0), (60_000, 2.0)]),
        (labels("b{l=\"1\"}"), vec![(60_000, 5.0), (120_000, 4.0)]),
    ]);
    let duplicate = Err("vector cannot contain metrics with the same labelset".to_owned());
    for text in [
        "max_over_time({l=\"1\"}[5m])",
        "abs({l=\"1\"})",
        "-{l=\"1\"}",
        "{l=\"1\"} * 2",
        "timestamp({l=\"1\"})",
        "sum(count_over_time({l=\"1\"}[5m]))",
        "label_replace({l=\"1\"}, \"__name__\", \"c\", \"\", \"\")",
        "sum by (l) (max_over_time(abs({l=\"1\"})[5m:1m]))",
    ] {
        assert_eq!(vector(text, 60_000, &storage), duplicate, "{text}");
    }
    assert_eq!(vector("sum({l=\"1\"})", 60_000, &storage).unwrap(), [("{}".to_owned(), 7.0)]);
    assert_eq!(vector("last_over_time({l=\"1\"}[5m])", 60_000, &storage).unwrap().len(), 2);
    assert_eq!(
        vector("count by (__name__) (abs(a))", 60_000, &storage).unwrap(),
        [("{}".to_owned(), 1.0)],
        "the name is gone for what comes after"
    );
    assert_eq!(
        vector("label_replace(abs(a), \"x\", \"$1\", \"__name__\", \"(.*)\")", 60_000, &storage).unwrap(),
        [("{l=\"1\"}".to_owned(), 2.0)]
    );
}

#[test]
fn errors_show_the_invalid_regular_expression() {
    let storage = FakeStorage::from_series([(labels("x{l=\"1\"}"), vec![(0, 1.0)])]);
    for (pattern, shown) in [("(", "("), ("a**", "a**"), ("\\xff", "\u{fffd}"), ("(\\xe4)", "(\u{fffd})")] {
        let text = format!("label_replace(x, \"d\", \"\", \"l\", (\"{pattern}\"))");
        let expected = Err(format!("invalid regular expression in label_replace(): {shown}"));
        assert_eq!(vector(&text, 0, &storage), expected, "{text}");
    }
}

#[test]
fn consecutive_series_merge_when_names_are_removed() {
    let storage = FakeStorage::from_series([
        (labels("a{l=\"1\"}"), vec![(0, 1.0), (60_000, stale_nan())]),
        (labels("b{l=\"1\"}"), vec![(60_000, 5.0), (120_000, 4.0)]),
    ]);
    let params = QueryParams::range(TimestampMs(0), TimestampMs(120_000), DurationMs::secs(60));
    for text in ["{l=\"1\"} + 0", "abs({l=\"1\"})", "abs({l=\"1\"}) + scalar(vector(0))"] {
        let Value::Matrix(series) = evaluate(&parse(text), params.clone(), &storage).unwrap().value else {
            panic!("{text}")
        };
        let points: Vec<Vec<f64>> = series.iter().map(|s| s.points.iter().map(|(_, v)| v).collect()).collect();
        assert_eq!(points, [[1.0, 5.0, 4.0]], "{text}");
    }
}

#[test]
fn range_queries_with_one_step_are_no_instant_queries() {
    let buckets = ["a", "b"].map(|job| ["1", "+Inf"].map(|le| format!("x_bucket{{job=\"{job}\",le=\"{le}\"}}")));
    let storage = FakeStorage::from_series(buckets.iter().flatten().map(|text| (labels(text), vec![(0, 1.0)])));
    // Both jobs become "0.5". An instant query checks for duplicates at the end only, when no rows are left.
    let expr = parse("histogram_count(histogram_quantiles(x_bucket, \"job\", 0.5))");
    let result_until = |end: i64| {
        let mut params = QueryParams::range(TimestampMs(0), TimestampMs(end), DurationMs::mins(5));
        params.options.delayed_name_removal = true;
        evaluate(&expr, params, &storage).map(|result| format!("{:?}", result.value)).map_err(|e| e.to_string())
    };
    assert_eq!(result_until(0), Ok("Matrix([])".to_owned()));
    assert_eq!(result_until(1000), Err("vector cannot contain metrics with the same labelset".to_owned()));
}

#[test]
fn corrupt_chunks_are_an_error_that_names_the_series() {
    let mut storage = counters();
    storage.series[3].chunks[1].data = Bytes::from_static(&[0, 5, 1]);
    let e = evaluate(&parse("sum(x_total)"), two_hours(), &storage).unwrap_err();
    assert!(matches!(e, QueryError::Corrupt { .. }), "{e}");
    assert_eq!(e.class(), storage::ErrorClass::Corrupt);
    storage.series[3].chunks[1].encoding = ChunkEncoding::Histogram;
    let e = evaluate(&parse("sum(x_total)"), two_hours(), &storage).unwrap_err();
    assert!(matches!(e, QueryError::Corrupt { .. }), "{e}");
}

#[test]
fn range_queries_require_a_value_per_step() {
    for (text, found) in [("x[5m]", "range vector"), ("x[5m:1m]", "range vector"), ("\"a\"", "string")] {
        let e = plan(&parse(text), two_hours()).unwrap_err();
        assert_eq!(
            e.to_string(),
            format!("invalid expression type \"{found}\" for range query, must be Scalar or instant Vector")
        );
    }
}

#[test]
fn the_deepest_expressions_fit_on_the_stack() {
    let storage = counters();
    let deep = promql::DEPTH_MAX - 2;
    for text in [
        format!("{}1{}", "(".repeat(deep), ")".repeat(deep)),
        format!("{}x_total", "-".repeat(deep)),
        vec!["x_total"; deep].join(" + "),
        format!("{}x_total{}", "abs(".repeat(deep / 2), ")".repeat(deep / 2)),
        format!("{}x_total{}", "max_over_time(".repeat(deep / 3), "[1m:1m])".repeat(deep / 3)),
    ] {
        let Ok(expr) = parse_expr(&text, &ParseOptions::ALL) else { panic!("{}", &text[..40]) };
        println!("{}", &text[..20]);
        evaluate(&expr, QueryParams::instant(TimestampMs(600_000)), &storage).unwrap();
    }
}

#[test]
fn extreme_timestamps_do_not_overflow() {
    let storage = counters();
    for text in [
        "x_total @ 9223372036854775.807",
        "rate(x_total[1000000h])",
        "rate(x_total[5m] offset -1000000h)",
        "max_over_time(x_total[1m:1m] @ -9223372036854775)",
        "x_total offset 2562047h",
        "predict_linear(x_total[5m], 1e300)",
        "hour(x_total * 1e300)",
    ] {
        for at in [i64::MIN, -1, 0, i64::MAX] {
            let params = QueryParams::instant(TimestampMs(at));
            let expr = parse(text);
            match evaluate(&expr, params, &storage) {
                Ok(_) | Err(QueryError::TooManySamples) => {}
                Err(e) => panic!("{text} at {at}: {e}"),
            }
        }
    }
}

#[test]
fn anchored_and_smoothed_ranges_of_histograms_fail() {
    let mut storage = FakeStorage::from_series([]);
    storage.add_histograms(labels("h"), &[(0, FloatHistogram::default()), (60_000, FloatHistogram::default())]);
    for modifier in ["anchored", "smoothed"] {
        let instant = |at: i64| QueryParams::instant(TimestampMs(at));
        let found = |at: i64| evaluate(&parse(&format!("h[1m] {modifier}")), instant(at), &storage).map(|r| r.value);
        let expected = format!("{modifier} modifier is not supported with histograms");
        assert_eq!(found(60_000).unwrap_err().to_string(), expected);
        assert!(matches!(found(10_000_000), Ok(Value::Matrix(series)) if series.is_empty()), "{modifier}");
    }
}

#[test]
fn sums_over_series_are_compensated() {
    let series = [1.0, 1e100, 1.0, -1e100].into_iter().enumerate();
    let storage = FakeStorage::from_series(series.map(|(n, v)| (labels(&format!("x{{n=\"{n}\"}}")), vec![(0, v)])));
    for (text, expected) in [("sum(x)", 2.0), ("avg(x)", 0.5), ("sum(sum by (n) (x))", 2.0)] {
        assert_eq!(vector(text, 0, &storage).unwrap(), [("{}".to_owned(), expected)], "{text}");
    }
}

/// The labels of each sample at minute 1, and the annotations, with the option `type_and_unit_labels`.
fn with_types(text: &str, storage: &FakeStorage) -> Result<(Vec<String>, Vec<String>), String> {
    let options = Options { type_and_unit_labels: true, ..Options::default() };
    let params = QueryParams { options, ..QueryParams::instant(TimestampMs(60_000)) };
    let result = evaluate(&parse(text), params, storage).map_err(|e| e.to_string())?;
    let Value::Vector { samples, .. } = result.value else { panic!("{:?}", result.value) };
    let infos = result.annotations.with_severity(Severity::Info).iter().map(|a| a.text.clone()).collect();
    Ok((samples.into_iter().map(|s| s.labels.to_string()).collect(), infos))
}

#[test]
fn type_and_unit_are_dropped_with_the_name() {
    let samples = vec![(0, 1.0), (60_000, 2.0)];
    let names =
        ["x_total{__type__=\"gauge\"}", "x_total{__type__=\"counter\"}", "y{__type__=\"counter\", __unit__=\"s\"}"];
    let mut storage = FakeStorage::from_series(names.map(|name| (labels(name), samples.clone())));
    storage.add_histograms(labels("h{__type__=\"histogram\"}"), &[(60_000, FloatHistogram::default())]);
    let found = |series: &[&str], infos: &[&str]| {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        Ok((owned(series), owned(infos)))
    };
    let duplicate = || Err("vector cannot contain metrics with the same labelset".to_owned());
    let not_a_counter = "PromQL info: metric might not be a counter, __type__ label is not set to \"counter\" or \
                         \"histogram\", got \"gauge\": \"x_total\"";
    for (text, expected) in [
        ("rate(x_total{__type__=\"gauge\"}[2m])", found(&["{}"], &[not_a_counter])),
        ("rate(y[2m])", found(&["{}"], &[])),
        ("x_total * 2", duplicate()),
        ("abs(x_total)", duplicate()),
        ("rate(x_total[2m])", duplicate()),
        ("sum by (__type__) (x_total) + 1", duplicate()),
        ("sum without (a) (x_total) + 1", duplicate()),
        ("histogram_count(h)", found(&["{__type__=\"histogram\"}"], &[])),
    ] {
        assert_eq!(with_types(text, &storage), expected, "{text}");
    }
}

/// This also holds without the option, because series may have been written by a Prometheus with the feature.
#[test]
fn type_and_unit_are_dropped_without_the_option() {
    let samples = vec![(0, 1.0), (60_000, 2.0)];
    let names = ["x{__type__=\"gauge\"}", "x{__type__=\"counter\"}", "y{__unit__=\"s\"}", "z"];
    let storage = FakeStorage::from_series(names.map(|name| (labels(name), samples.clone())));
    let duplicate = || Err("vector cannot contain metrics with the same labelset".to_owned());
    let one = |v| Ok(vec![("{}".to_owned(), v)]);
    for (text, expected) in [
        ("rate(x[2m])", duplicate()),
        ("-x", duplicate()),
        ("x * 2", duplicate()),
        ("sum(abs(x))", duplicate()),
        ("sum(x)", one(4.0)),
        ("abs(x{__type__=\"gauge\"})", one(2.0)),
        ("abs(y)", one(2.0)),
        ("abs(z)", one(2.0)),
        ("abs(sum without () (label_replace(vector(1), \"__type__\", \"a\", \"\", \"\") or vector(2)))", duplicate()),
        ("abs(count_values(\"__unit__\", x or vector(7)))", duplicate()),
    ] {
        assert_eq!(vector(text, 60_000, &storage), expected, "{text}");
    }
}

/// The rows of both names get the same labels at the first step. At the second step, a group has two series.
#[test]
fn matching_errors_are_those_of_the_first_step() {
    let all = vec![(0, 1.0), (60_000, 2.0)];
    let storage = FakeStorage::from_series([
        (labels("a{job=\"x\", i=\"1\"}"), all.clone()),
        (labels("b{job=\"x\", i=\"1\"}"), all.clone()),
        (labels("a{job=\"x\", i=\"2\"}"), all[1..].to_vec()),
    ]);
    let same = "vector cannot contain metrics with the same labelset";
    for (text, start, expected) in [
        ("{job=\"x\"} * on (__name__, job) {job=\"x\"}", 0, same),
        ("{job=\"x\"} * on (__name__, job) {job=\"x\"}", 60_000, "found duplicate series"),
        ("{job=\"x\"} * on (__name__, job) {i=\"1\"}", 0, same),
        ("{job=\"x\"} * on (__name__, job) {i=\"1\"}", 60_000, "multiple matches for labels"),
        ("a * on (__name__, job) a{i=\"1\"}", 0, "multiple matches for labels"),
    ] {
        let params = QueryParams::range(TimestampMs(start), TimestampMs(60_000), DurationMs(60_000));
        let error = evaluate(&parse(text), params, &storage).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{text} from {start}: {error}");
    }
}

#[test]
fn quantiles_are_labels_as_openmetrics_writes_them() {
    let mut storage = FakeStorage::from_series([]);
    storage.add_histograms(labels("h"), &[(0, FloatHistogram::default())]);
    for (arguments, expected) in [
        ("'q', 0.5", "{q=\"0.5\"}"),
        ("'q', 1", "{q=\"1.0\"}"),
        ("'q', -0", "{q=\"0.0\"}"),
        ("'q', 1e6", "{q=\"1e+06\"}"),
        ("'__name__', 0.5", "{__name__=\"0.5\"}"),
    ] {
        let found = vector(&format!("histogram_quantiles(h, {arguments})"), 0, &storage).unwrap();
        assert_eq!(found.into_iter().map(|(labels, _)| labels).collect::<Vec<_>>(), [expected], "{arguments}");
    }
}

#[test]
fn invariant_expressions_have_one_sample_per_series() {
    let mut storage = FakeStorage::from_series([(labels("x{a=\"1\"}"), vec![(0, 1.0)])]);
    storage.add_histograms(labels("x{a=\"2\"}"), &[(0, FloatHistogram::default())]);
    let found = |text: &str, params: QueryParams| {
        let params = QueryParams { keeps_relabelled: true, ..params };
        evaluate(&parse(text), params, &storage).map(drop).map_err(|e| e.to_string())
    };
    let range = || QueryParams::range(TimestampMs(0), TimestampMs(60_000), DurationMs::secs(15));
    for (text, expected) in [
        ("label_replace(x @ 0, 'a', '', 'a', '.*')", Err("unexpected number of samples".to_owned())),
        ("time() + (label_join(x @ 0, 'a', ''))", Err("unexpected number of samples".to_owned())),
        ("label_replace(x, 'a', '', 'a', '.*')", Ok(())),
        ("count(label_replace(x @ 0, 'a', '', 'a', '.*'))", Ok(())),
    ] {
        assert_eq!(found(text, range()), expected, "{text}");
        assert_eq!(found(text, QueryParams::instant(TimestampMs(0))), expected, "{text}");
    }
}

#[test]
fn the_samples_of_the_steps_add_up_if_a_selector_is_repeated() {
    for text in ["x_total + x_total", "rate(x_total[1m]) / rate(x_total[1m])", "x_total @ 60 + x_total @ 60"] {
        let result = evaluate(&parse(text), QueryParams { counts_steps: true, ..two_hours() }, &counters()).unwrap();
        assert_eq!(result.steps.unwrap().total.iter().sum::<u64>(), result.stats.total_queryable_samples, "{text}");
    }
}
