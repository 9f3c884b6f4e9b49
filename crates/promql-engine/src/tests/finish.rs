//! Queries can be cancelled while the tree is evaluated, after all series have arrived.

use promql::{ParseOptions, parse_expr};

use super::*;

const STEPS: usize = 2_000;
const STEP_MS: i64 = 1_000;

/// A series with a sample every few minutes, so that it has a value at each of [`STEPS`] steps.
fn series(labels: &[(&str, &str)], v: usize) -> (Labels, Vec<(i64, f64)>) {
    let end = STEPS as i64 * STEP_MS;
    let samples = (0..=end).step_by(299_000).map(|t| (t, v as f64)).collect();
    (Labels::from_pairs(labels.iter().copied()).unwrap(), samples)
}

/// The progress reported and the checks for cancellation during evaluation of the tree.
struct Seen {
    cells: u64,
    most: u64,
    checks: std::ops::Range<u64>,
    result: Result<QueryResult, QueryError>,
    after_stop: u64,
}

/// Evaluates a query and cancels it at check number `cancel_at`.
fn finish(text: &str, params: QueryParams, storage: &FakeStorage, cancel_at: u64) -> Seen {
    let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
    let interrupt = params.interrupt.clone();
    interrupt.cancel_at(cancel_at);
    let planned = plan(&expr, params).unwrap();
    let workers = push_all(&planned, storage).unwrap();
    let before = interrupt.samples_between_checks().0;
    let first = interrupt.checks();
    let result = planned.finish(workers);
    let (after, most) = interrupt.samples_between_checks();
    let checks = first..interrupt.checks();
    Seen { cells: after - before, most, checks, result, after_stop: interrupt.samples_after_stop() }
}

/// Checks that at least `cells` values are reported as processed, and that no two checks are too far apart.
fn check(text: &str, params: impl Fn() -> QueryParams, storage: &FakeStorage, cells: usize) {
    let seen = finish(text, params(), storage, 0);
    seen.result.as_ref().unwrap();
    assert!(seen.most <= 100_000, "{text}: {} values without a check", seen.most);
    // Progress after the last check is not counted.
    assert!(seen.cells >= cells as u64, "{text}: {} of {cells} values are reported", seen.cells);
    let checks = seen.checks;
    let seen = finish(text, params(), storage, checks.start.midpoint(checks.end));
    assert!(
        matches!(seen.result, Err(QueryError::Canceled)),
        "{text}: canceled in the middle of the checks {checks:?}"
    );
    assert!(seen.after_stop <= 100_000, "{text}: {} values after the stop", seen.after_stop);
}

#[test]
fn cancellation_is_checked_in_trees_over_many_steps() {
    const BUCKETS: usize = 300;
    const SERIES: usize = 200;
    let le = |n: usize| if n + 1 == BUCKETS { "+Inf".to_owned() } else { n.to_string() };
    let buckets = |of: &'static str| {
        (0..BUCKETS).map(move |n| series(&[("__name__", "x_bucket"), ("le", &le(n)), ("of", of)], n))
    };
    let plain = |metric: &'static str| {
        (0..SERIES)
            .map(move |n| series(&[("__name__", metric), ("group", &(n % 7).to_string()), ("n", &n.to_string())], n))
    };
    let all = buckets("p").chain(buckets("q")).chain(plain("a")).chain(plain("b"));
    let storage = FakeStorage::from_series(all);
    let params = || {
        let end = TimestampMs(STEPS as i64 * STEP_MS);
        QueryParams::range(TimestampMs(STEP_MS), end, DurationMs(STEP_MS))
    };
    let histogram = BUCKETS * STEPS;
    let vector = SERIES * STEPS;
    // The minimum number of passes over the values of a vector. Lower it if a change saves a pass.
    for (text, passes, cells) in [
        ("histogram_quantile(0.9, x_bucket)", 4, 2 * histogram),
        ("histogram_quantiles(x_bucket{of='p'}, 'q', 0.5, 0.9)", 4, histogram),
        ("histogram_fraction(0, 10, x_bucket{of='p'})", 4, histogram),
        ("a and on (n) b", 9, vector),
        ("a unless on (n) (b > 100)", 6, vector),
        ("a or on (n) b", 9, vector),
        ("a * on (n) b", 7, vector),
        ("a * on (n) group_left () b", 7, vector),
        ("a + on (n) fill (0) b", 10, vector),
        ("quantile by (group) (0.5, a)", 2, vector),
        ("quantile (scalar(x_bucket{of='p',le='0'}) / 300, a)", 4, vector),
        ("topk(1000, a)", 6, vector),
        ("topk by (group) (scalar(x_bucket{of='p',le='7'}), a)", 3, vector),
        ("sum by (n) (a)", 4, vector),
        ("stddev by (n) (a)", 4, vector),
        ("count_values by (n) ('v', a)", 4, vector),
        ("clamp_max(a, scalar(x_bucket{of='p',le='7'}))", 3, vector),
        ("quantile_over_time(scalar(x_bucket{of='p',le='7'}) / 300, a[5m])", 3, vector),
        ("label_replace(a or b, 'c', '$1', 'n', '(.*)')", 12, vector),
        ("max_over_time((a and b)[5m:1s])", 14, vector),
        ("a", 1, vector),
        ("a or a", 9, vector),
    ] {
        check(text, params, &storage, passes * cells);
    }
    // The same with partitions.
    for (text, passes, cells) in [
        ("histogram_quantile(0.9, x_bucket)", 4, 2 * histogram),
        ("a and on (n) b", 9, vector),
        ("a * on (n) b", 7, vector),
        ("sum by (group) (a * on (n) group_left () b)", 7, vector),
    ] {
        check(text, || QueryParams { partition_series: Some(20), ..params() }, &storage, passes * cells);
    }
}

#[test]
fn cancellation_is_checked_in_trees_over_many_series() {
    const SERIES: usize = 70_000;
    let one = |n: usize| {
        let labels = [("__name__", "x"), ("group", &*(n % 7).to_string()), ("n", &*n.to_string())];
        (Labels::from_pairs(labels).unwrap(), vec![(0, (n * 7919 % 10_007) as f64)])
    };
    let storage = FakeStorage::from_series((0..SERIES).map(one));
    for (text, passes) in [
        ("x[1m]", 2),
        ("sort(label_join(x or x, 'm', '-', 'n', 'group'))", 24),
        ("sort_by_label(x, 'n')", 7),
        ("topk(60000, x)", 5),
        ("limit_ratio(0.9, x)", 7),
        ("quantile(0.9, x)", 10),
        ("sum without (group) (x)", 6),
        ("count_values without () ('v', x)", 6),
        ("x + x", 15),
    ] {
        check(text, || QueryParams::instant(TimestampMs(0)), &storage, passes * SERIES);
    }
}
