//! The boundaries of chunks change no result. A counter reset between two chunks, or two blocks, counts once.

use model::DurationMs;
use promql::{ParseOptions, parse_expr};

use super::*;

/// A counter with two resets.
const COUNTER: [u32; 16] = [3, 5, 9, 9, 14, 2, 2, 6, 11, 20, 0, 21, 30, 31, 31, 40];

/// Number of resets.
const RESETS: f64 = 2.0;

const STEP: i64 = 15_000;

/// The result at the end, and at all steps.
fn results(text: &str, storage: &FakeStorage) -> (f64, String) {
    let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
    let end = TimestampMs(STEP * i64::try_from(COUNTER.len()).unwrap());
    let instant = evaluate(&expr, QueryParams::instant(end), storage).unwrap().value;
    let Value::Vector { samples, .. } = instant else { panic!("{instant:?}") };
    let over = QueryParams::range(TimestampMs(STEP), end, DurationMs(STEP));
    (samples[0].value, format!("{:?}", evaluate(&expr, over, storage).unwrap().value))
}

fn at(i: usize) -> i64 {
    STEP * i64::try_from(i).unwrap()
}

#[test]
fn counter_resets_count_once_wherever_chunks_end() {
    let labels = promql::parse_metric("x_total").unwrap().labels().unwrap();
    let samples: Vec<(i64, f64)> = COUNTER.iter().enumerate().map(|(i, v)| (at(i), f64::from(*v))).collect();
    let whole = FakeStorage::from_series([(labels.clone(), samples.clone())]);
    assert_eq!(results("resets(x_total[1h])", &whole).0, RESETS);
    for text in ["resets(x_total[1h])", "increase(x_total[1h])", "rate(x_total[1m])", "irate(x_total[1m])"] {
        let expected = results(text, &whole);
        for length in 1..COUNTER.len() {
            let storage = FakeStorage::in_chunks(length, [(labels.clone(), samples.clone())]);
            assert_eq!(results(text, &storage), expected, "{text}, chunks of {length}");
        }
    }
}

#[test]
fn histogram_resets_count_once_wherever_chunks_end() {
    let labels = promql::parse_metric("x").unwrap().labels().unwrap();
    let histogram = |count: u32| {
        let count = f64::from(count);
        FloatHistogram { count, zero_count: count, sum: count, ..FloatHistogram::default() }
    };
    let samples: Vec<(i64, FloatHistogram)> = COUNTER.iter().enumerate().map(|(i, v)| (at(i), histogram(*v))).collect();
    let whole = |series: &[(i64, FloatHistogram)]| {
        let mut storage = FakeStorage::from_series([]);
        storage.add_histograms(labels.clone(), series);
        storage
    };
    assert_eq!(results("resets(x[1h])", &whole(&samples)).0, RESETS);
    for text in ["resets(x[1h])", "histogram_count(increase(x[1h]))", "histogram_count(rate(x[1m]))"] {
        let expected = results(text, &whole(&samples));
        for end in 1..COUNTER.len() {
            // Two writers, like two blocks: the second has no information about earlier samples.
            let mut storage = whole(&samples[..end]);
            storage.add_histograms(labels.clone(), &samples[end..]);
            assert_eq!(results(text, &storage), expected, "{text}, a chunk ends before sample {end}");
        }
    }
}
