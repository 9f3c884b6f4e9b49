//! Quantiles share the aggregation of their buckets.

use super::*;

/// The buckets are not monotonic in minute 90.
fn with_buckets(options: Options) -> Dashboard {
    let dashboard = Dashboard::new(options);
    for metric in ["x_bucket", "y"] {
        for (pod, minutes) in [("a", 0..75), ("b", 70..200)] {
            for le in ["1", "2", "+Inf"] {
                dashboard.write(&format!("{metric}{{le='{le}',pod='{pod}'}}"), minutes.clone());
            }
        }
    }
    dashboard.store.0.lock().append("x_bucket{le='1',pod='b'}", 90 * MINUTE, 1e6);
    dashboard
}

#[tokio::test]
async fn other_quantiles_of_the_same_buckets_read_no_series() {
    let dashboard = with_buckets(ALL_QUERIES);
    for buckets in ["sum by (le) (rate(x_bucket[3m]))", "sum(rate(y[3m])) by (le, pod)", "sum by (le) (y) or sum(z)"] {
        assert_eq!(
            dashboard.refresh(&format!("histogram_quantile(0.5, {buckets})"), 100).await,
            Some(Reuse::NotStored)
        );
        for text in [
            "B",
            "histogram_quantile(0.9, B)",
            "histogram_quantile(7,\n  (B)\n) / 1000",
            "histogram_fraction(0, 1.5, B)",
            "histogram_quantiles(B, 'q', 0.5, 0.99)",
            "sort(label_replace(topk(1, histogram_quantile(0.9, B)), 'a', 'b', '', ''))",
            "histogram_quantile(0.9, B) - histogram_quantile(time() / 1e4, B) or vector(0)",
        ] {
            let text = text.replace('B', buckets);
            dashboard.store.0.lock().selections = 0;
            assert_eq!(dashboard.query(&text, 100).await.1, Some(Reuse::Steps(41)), "{text}");
            assert_eq!(dashboard.store.0.lock().selections, 0, "{text}");
            dashboard.refresh(&text, 100).await;
        }
    }
}

#[tokio::test]
async fn a_refresh_reuses_steps_although_buckets_are_not_monotonic() {
    let dashboard = with_buckets(ALL_QUERIES);
    let text = "histogram_quantile(0.5, sum by (le) (x_bucket))";
    assert!(dashboard.query(text, 100).await.0.contains("monotonicity"));
    for minute in 101..140 {
        assert_eq!(dashboard.refresh(text, minute).await, Some(Reuse::Steps(39)));
    }
}

#[tokio::test]
async fn other_expressions_with_quantiles_have_the_answers_and_errors_of_uncached_ones() {
    let dashboard = with_buckets(ALL_QUERIES);
    for text in [
        "histogram_quantile(0.5, sum by (le) (x_bucket)) + sum(y)",
        "histogram_quantile(scalar(y), sum by (le) (x_bucket))",
        "histogram_quantile(0.5, sum by (le) (x_bucket @ 5400))",
        "histogram_quantile(0.5, sum by (le) (x_bucket @ end()) + sum by (le) (y))",
        "histogram_quantile(0.5, sum by (le) (rate(y[5m:1m])))",
        "histogram_quantile(0.5, sum by (le) (y) # )\n)",
        "histogram_quantile(0.5, sum(y))",
        "histogram_quantile(0.5, sum by (le) (rate({le=~'.+'}[3m])))",
        "histogram_quantile(0.5, sum by (le) (histogram_quantile(0.5, sum by (le) (x_bucket))))",
        "max_over_time(histogram_quantile(0.5, sum by (le) (y))[5m:30s])",
        "topk(scalar(histogram_quantile(0.5, sum by (le) (y @ 5400))), histogram_quantile(0.5, sum by (le) (y)))",
        "histogram_quantile(0.5, sum by (le, pod) (y)) + on () histogram_quantile(0.5, sum by (le, pod) (y))",
        "limitk(1, histogram_quantiles(sum by (le, pod) (y @ 4400), 'q', 0.5))",
        "info(histogram_quantile(0.5, sum by (le) (y)))",
    ] {
        for minute in [100, 100, 103] {
            dashboard.refresh(text, minute).await;
        }
    }
}

#[tokio::test]
async fn the_limits_of_a_query_hold_for_its_aggregations_together() {
    let mut dashboard = with_buckets(ALL_QUERIES);
    let text = "histogram_quantile(0.5, sum by (le) (y)) + histogram_quantile(0.5, sum by (le) (x_bucket))";
    assert!(dashboard.refresh(text, 100).await.is_some());
    dashboard.limits.series_max = 11;
    assert_eq!(dashboard.refresh(text, 100).await, None);
}

#[tokio::test]
async fn the_quantile_is_cached_if_its_buckets_are_too_large() {
    let dashboard = with_buckets(Options { bytes_max: 6000, ..ALL_QUERIES });
    let text = "histogram_quantile(0.5, sum by (le) (y))";
    for expected in [Reuse::NotStored, Reuse::Steps(41)] {
        assert_eq!(dashboard.refresh(text, 100).await, Some(expected));
    }
}

#[tokio::test]
async fn a_quantile_that_fits_its_limit_in_slices_succeeds_although_its_buckets_do_not() {
    let mut dashboard = Dashboard::new(Options { bytes_max: 1 << 30, ..ALL_QUERIES });
    dashboard.limits.samples_max = 560_000;
    for pod in 0..100 {
        for le in (1..20).map(|le| le.to_string()).chain(["+Inf".to_owned()]) {
            let mut state = dashboard.store.0.lock();
            state.append(&format!("x_bucket{{le='{le}',pod='{pod}'}}"), pod * 45_000, 1.0);
        }
    }
    let request = async |text: &str| {
        let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
        let params = QueryParams { start: TimestampMs(0), step: DurationMs::secs(1), ..dashboard.params(text, 80) };
        let query =
            CacheQuery { tenant: &TenantId::anonymous(), expr: &expr, params, timeout: Duration::from_secs(600) };
        dashboard.cache.evaluate(&dashboard.evaluator, query).await.map(|(_, reuse)| reuse).ok()
    };
    for expected in [Reuse::NotStored, Reuse::Steps(4801)] {
        assert_eq!(request("histogram_quantile(0.9, sum by (le, pod) (x_bucket))").await, Some(expected));
    }
    assert_eq!(request("sum by (le, pod) (x_bucket)").await, None);
}

#[tokio::test]
async fn simultaneous_quantiles_wait_for_one_evaluation_and_see_what_arrived_meanwhile() {
    let texts = [0.5, 0.9, 0.99].map(|q| format!("histogram_quantile({q}, sum by (le) (y))"));
    for racing in [None, Some(("y{le='1',pod='b'}", 95 * MINUTE))] {
        let dashboard = with_buckets(ALL_QUERIES);
        dashboard.store.0.lock().racing = racing;
        let responses = futures::future::join_all(texts.iter().map(|text| dashboard.query(text, 100))).await;
        let misses = responses.iter().filter(|(_, reuse)| *reuse == Some(Reuse::NotStored)).count();
        let with_late_sample = responses.iter().filter(|(response, _)| response.contains("monotonicity")).count();
        assert_eq!((misses, with_late_sample), (1, if racing.is_some() { 2 } else { 0 }));
        assert!(racing.is_some() || dashboard.store.0.lock().selections == 1);
    }
}
