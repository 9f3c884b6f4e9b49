//! Joins that run partition by partition: which expressions qualify, their memory, and how threads share the work.

use promql::{ParseOptions, parse_expr};

use super::*;

const SERIES: usize = 400;
const STEPS: i64 = 240;
const STEP_MS: i64 = 15_000;

/// `a` and `b` with the same labels, and a histogram for each instance.
fn storage() -> FakeStorage {
    let samples = |n: usize| (0..STEPS).map(|i| (i * STEP_MS, (i as usize * (n + 3) % 101) as f64)).collect::<Vec<_>>();
    let series = |metric: &'static str, le: Option<&'static str>| {
        (0..SERIES).map(move |n| {
            let instance = n.to_string();
            let zone = (n % 5).to_string();
            let mut labels = vec![("__name__", metric), ("instance", &*instance), ("zone", &*zone)];
            labels.extend(le.map(|le| ("le", le)));
            (Labels::from_pairs(labels).unwrap(), samples(n))
        })
    };
    let buckets = ["1", "2", "+Inf"].into_iter().flat_map(|le| series("x_bucket", Some(le)));
    FakeStorage::from_series(series("a", None).chain(series("b", None)).chain(buckets))
}

fn planned(text: &str, partition_series: Option<usize>) -> Plan {
    let end = TimestampMs((STEPS - 1) * STEP_MS);
    let params = QueryParams::range(TimestampMs(0), end, DurationMs(STEP_MS));
    plan(&parse_expr(text, &ParseOptions::ALL).unwrap(), QueryParams { partition_series, ..params }).unwrap()
}

/// Labels, timestamps and the bits of values.
fn series_of(result: &QueryResult) -> Vec<(Labels, Vec<(TimestampMs, u64)>)> {
    let Value::Matrix(series) = &result.value else { panic!("{:?}", result.value) };
    series.iter().map(|one| (one.labels.clone(), one.points.iter().map(|(t, v)| (t, v.to_bits())).collect())).collect()
}

#[test]
fn after_an_error_no_partitions_are_left() {
    // `a` has no buckets, and annotations require evaluation without partitions.
    let planned = planned("histogram_quantile(0.9, a)", Some(20));
    let (_, partitions) = planned.gather(push_all(&planned, &storage()).unwrap()).unwrap();
    assert!(partitions.count() > 10);
    assert!(matches!(partitions.join(), Err(QueryError::NeedsWholeInput)));
    assert_eq!(partitions.count(), 0);
}

#[test]
fn joins_hold_one_partition_at_a_time() {
    let storage = storage();
    for (text, part) in [
        ("sum by (zone) (a / b)", 4),
        ("max(a * on (instance) group_left () b)", 4),
        ("count by (zone) (a and b > 50 unless a < 7)", 3),
        ("max by (zone) (histogram_quantile(0.9, rate(x_bucket[5m])))", 3),
        ("sum(label_replace(a, 'zone', 'x', '', '') - on (instance) b)", 3),
        ("max(max_over_time((a - b)[5m:15s]))", 3),
        // The result itself is held.
        ("histogram_quantile(0.9, x_bucket)", 2),
        // The sums are complete before.
        ("sum(a / on (zone) group_left () sum by (zone) (b))", 2),
    ] {
        let [whole, partitioned] = [None, Some(20)].map(|partition_series| {
            let planned = planned(text, partition_series);
            planned.finish(push_all(&planned, &storage).unwrap()).unwrap()
        });
        let [held, held_whole] = [&partitioned, &whole].map(|result| result.stats.held_samples);
        assert!(held * part <= held_whole, "{text}: {held} held, {held_whole} whole");
        assert!(!series_of(&whole).is_empty() && series_of(&partitioned) == series_of(&whole), "{text}");
        let decoded = |result: &QueryResult| result.stats.samples_decoded;
        assert_eq!(decoded(&partitioned), decoded(&whole), "{text}");
    }
}

#[test]
fn expressions_that_need_all_rows_have_no_partitions() {
    for text in [
        "a",
        "sum(a)",
        "a + 1",
        "a * on () group_left () b",
        "a + on (instance) fill (0) b",
        "a / on (zone) group_left () sum by (zone) (a) or vector(1)",
        "histogram_quantiles(x_bucket, 'q', 0.5)",
        "limitk(3, a / b) / a",
    ] {
        let planned = planned(text, Some(1));
        assert!((0..planned.leaves().len()).any(|leaf| !planned.buffers_series(leaf)), "{text}");
    }
}

#[test]
fn errors_are_the_same_with_partitions() {
    let storage = storage();
    let outcome = |text: &str, partition_series| {
        let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
        let params = planned(text, partition_series).params().clone();
        match evaluate(&expr, params, &storage) {
            Ok(result) => format!("{:?} {:?}", series_of(&result), result.annotations),
            Err(error) => error.to_string(),
        }
    };
    for text in [
        "a * on (zone) b",
        "a * on (zone) group_left () b",
        "sum(a * on (zone) group_right () b)",
        "label_replace(a, 'instance', '', '', '') / b",
        "histogram_quantile(2, x_bucket)",
        "histogram_quantile(0.9, x_bucket{le!='2'} - on (instance, le, zone) x_bucket * 2)",
    ] {
        assert_eq!(outcome(text, Some(10)), outcome(text, None), "{text}");
    }
}

#[test]
fn threads_share_the_partitions() {
    let storage = storage();
    let planned = planned("sum by (zone) (a / b)", Some(10));
    let (gathered, partitions) = planned.gather(push_all(&planned, &storage).unwrap()).unwrap();
    assert_eq!(partitions.count(), 2 * SERIES / 10);
    let joined = std::thread::scope(|scope| {
        let running: Vec<_> = (0..4).map(|_| scope.spawn(|| partitions.join().unwrap())).collect();
        running.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });
    let whole = planned.finish(push_all(&planned, &storage).unwrap()).unwrap();
    assert!(series_of(&gathered.finish(joined).unwrap()) == series_of(&whole));
}
