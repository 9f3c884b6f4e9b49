//! Functions with a scalar argument that depends on series: `scalar(…)`.

use promql::{ParseOptions, parse_expr};

use super::*;

const SERIES: usize = 10;
const SAMPLES: usize = 480;

/// Ten series `x`, and `half`, which is always 0.5, with a sample every 15 s.
fn storage() -> FakeStorage {
    let samples = |v: fn(usize, usize) -> f64, n| (0..SAMPLES).map(|i| (i as i64 * 15_000, v(i, n))).collect();
    let x = (0..SERIES).map(|n| {
        let labels = Labels::from_pairs([("__name__", "x"), ("n", &*n.to_string())]).unwrap();
        (labels, samples(|i, n| (i * 7919 % 101 * (n + 1)) as f64, n))
    });
    let half = (Labels::from_pairs([("__name__", "half")]).unwrap(), samples(|_, _| 0.5, 0));
    FakeStorage::from_series(x.chain([half]))
}

fn evaluated(text: &str, samples_max: u64) -> Result<QueryResult, QueryError> {
    let end = TimestampMs((SAMPLES as i64 - 1) * 15_000);
    let mut params = QueryParams::range(TimestampMs(0), end, DurationMs(15_000));
    params.limits.samples_max = samples_max;
    evaluate(&parse_expr(text, &ParseOptions::ALL).unwrap(), params, &storage())
}

#[test]
fn series_of_deferred_functions_are_decoded_once() {
    let x = (SERIES * SAMPLES) as u64;
    let half = SAMPLES as u64;
    for (text, expected) in [
        ("quantile_over_time(scalar(half), x[5m])", x + half),
        ("predict_linear(x[5m], scalar(half))", x + half),
        ("quantile_over_time(scalar(half), x[5m]) - quantile_over_time(scalar(half) / 2, x[5m])", x + half),
        ("quantile_over_time(scalar(count(x)) / 20, x[5m])", x),
        ("x - quantile_over_time(scalar(half), x[1h])", x + half),
    ] {
        assert_eq!(evaluated(text, 1_000_000).unwrap().stats.samples_decoded, expected, "{text}");
    }
}

#[test]
fn deferred_scalars_give_the_same_result_as_literals() {
    for text in ["quantile_over_time(N, x[5m])", "predict_linear(x[5m], N)", "clamp_max(x, N)", "x > N"] {
        let values = |number| {
            let Value::Matrix(series) = evaluated(&text.replace('N', number), 1_000_000).unwrap().value else {
                panic!()
            };
            series.iter().map(|one| (one.labels.clone(), one.points.iter().collect())).collect::<Vec<(_, Vec<_>)>>()
        };
        assert!(values("0.5").len() == SERIES && values("scalar(half)") == values("0.5"), "{text}");
    }
}

/// The samples of all series are held until the scalar is known. Then each series is released when its row is
/// computed.
#[test]
fn samples_of_deferred_functions_count_as_held() {
    let held = (SERIES * SAMPLES) as u64;
    for text in ["quantile_over_time(scalar(half), x[5m])", "clamp_max(x, scalar(half))", "x > scalar(half)"] {
        let error = evaluated(text, held - 1).unwrap_err().to_string();
        assert_eq!(error, "query processing would load too many samples into memory in query execution", "{text}");
        let enough = held + 4 * SAMPLES as u64;
        let result = evaluated(text, enough).unwrap_or_else(|e| panic!("{text}: {e}"));
        assert!((held..=enough).contains(&result.stats.held_samples), "{text}: {:?}", result.stats);
    }
    let sum = |number| evaluated(&format!("sum(quantile_over_time({number}, x[5m]))"), held / 2);
    sum("0.5").unwrap();
    assert!(matches!(sum("scalar(half)"), Err(QueryError::TooManySamples)), "only what waits is too much");
}
