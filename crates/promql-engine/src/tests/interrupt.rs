//! Counts how often queries check for cancellation.

use chunkenc::Xor2Encoder;
use promql::{ParseOptions, parse_expr};

use super::*;
use crate::promqltest::series::Starts;

const SAMPLES: i64 = 1_000_000;

/// Decodes all samples and reads one.
const DECODES: &str = "last_over_time(x_total[20d])";

/// One series of a million samples, one per second, with counter resets.
fn long_series() -> FakeStorage {
    let labels = promql::parse_metric("x_total").unwrap().labels().unwrap();
    let samples = (0..SAMPLES).map(|i| (i * 1000, f64::from(u16::try_from(i * 7919 % 10_007).unwrap()))).collect();
    FakeStorage::from_series([(labels, samples)])
}

/// Evaluates a query and returns the number of checks for cancellation.
fn checks(text: &str, storage: &FakeStorage, cancel_at: u64) -> (u64, Result<(), QueryError>) {
    let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
    let params = QueryParams::instant(TimestampMs(SAMPLES * 1000));
    let interrupt = params.interrupt.clone();
    interrupt.cancel_at(cancel_at);
    let result = evaluate(&expr, params, storage).map(drop);
    (interrupt.checks(), result)
}

#[test]
fn cancellation_is_checked_at_least_every_100_000_samples_of_one_series() {
    let storage = long_series();
    let (decoding, _) = checks(DECODES, &storage, 0);
    let least = u64::try_from(SAMPLES / 100_000).unwrap();
    assert!(decoding >= least, "{decoding} checks while a million samples are decoded");
    for function in [
        "sum_over_time(W)",
        "avg_over_time(W)",
        "min_over_time(W)",
        "max_over_time(W)",
        "ts_of_max_over_time(W)",
        "stddev_over_time(W)",
        "stdvar_over_time(W)",
        "mad_over_time(W)",
        "quantile_over_time(0.9, W)",
        "changes(W)",
        "resets(W)",
        "rate(W)",
        "increase(W)",
        "deriv(W)",
        "predict_linear(W, 60)",
        "double_exponential_smoothing(W, 0.5, 0.5)",
    ] {
        let text = function.replace('W', "x_total[20d]");
        let (all, result) = checks(&text, &storage, 0);
        result.unwrap();
        assert!(all >= decoding + least, "{text}: {all} checks, {decoding} of them while decoding");
    }
}

#[test]
fn at_most_100_000_samples_lie_between_two_checks() {
    let mut long_chunks = long_series();
    // The maximum length of a chunk.
    let samples: Vec<(i64, f64)> = (0..SAMPLES).map(|i| (i * 1000, 1.0)).collect();
    long_chunks.series[0].chunks = samples.chunks(65_535).map(chunk).collect();
    for (storage, chunks) in [(long_series(), "120"), (long_chunks, "65,535")] {
        for text in [
            DECODES,
            "sum_over_time(x_total[20d])",
            "rate(x_total[20d])",
            "quantile_over_time(0.9, x_total[20d])",
            "max_over_time(x_total[20d])",
            "deriv(x_total[20d])",
            "x_total",
            "x_total[20d]",
        ] {
            let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
            let params = QueryParams::instant(TimestampMs(SAMPLES * 1000));
            let interrupt = params.interrupt.clone();
            evaluate(&expr, params, &storage).unwrap();
            let (all, most) = interrupt.samples_between_checks();
            assert!(most <= 100_000, "{text}, chunks of {chunks}: {most} samples without a check");
            let reads_all = u64::try_from(SAMPLES - 100_000).unwrap();
            assert!(
                all >= reads_all || text == "x_total",
                "{text}, chunks of {chunks}: {all} of a million are reported"
            );
        }
    }
}

#[test]
fn cancelled_workers_process_at_most_100_000_more_samples() {
    let storage = long_series();
    for text in [DECODES, "quantile_over_time(0.5, x_total[20d])", "rate(x_total[20d])"] {
        let (all, _) = checks(text, &storage, 0);
        for number in [1, 2, all / 2, all] {
            let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
            let params = QueryParams::instant(TimestampMs(SAMPLES * 1000));
            let interrupt = params.interrupt.clone();
            interrupt.cancel_at(number);
            assert!(matches!(evaluate(&expr, params, &storage), Err(QueryError::Canceled)), "{text}");
            let after = interrupt.samples_after_stop();
            assert!(after <= 100_000, "{text}, cancelled at check {number} of {all}: {after}");
        }
    }
}

#[test]
fn each_check_can_cancel_a_query() {
    let storage = long_series();
    for text in ["quantile_over_time(0.5, x_total[20d])", "rate(x_total[20d])"] {
        let (all, _) = checks(text, &storage, 0);
        for number in [1, 2, all / 3, all / 2, all - 1, all] {
            let (taken, result) = checks(text, &storage, number);
            assert!(matches!(result, Err(QueryError::Canceled)), "{text}: number {number} of {all}");
            assert!(taken <= number + 1, "{text}: {taken} checks, canceled at {number}");
        }
    }
}

#[test]
fn cancellation_is_checked_while_overlapping_chunks_are_merged() {
    let mut storage = long_series();
    let series = &mut storage.series[0];
    series.chunks.rotate_left(1);
    let (all, result) = checks(DECODES, &storage, 0);
    result.unwrap();
    let (ordered, _) = checks(DECODES, &long_series(), 0);
    assert!(all >= ordered + 10, "{all} checks, {ordered} without sorting");
}

/// Like [`long_series`]. Each sample has its own start timestamp.
fn series_with_starts() -> FakeStorage {
    let mut storage = long_series();
    for chunk in &mut storage.series[0].chunks {
        let mut ts = Vec::new();
        let mut values = Vec::new();
        chunkenc::decode_xor(&chunk.data, &mut ts, &mut values).unwrap();
        let mut encoder = Xor2Encoder::new();
        ts.iter().zip(values).for_each(|(t, v)| encoder.append(t - 1000, *t, v));
        (chunk.encoding, chunk.data) = (ChunkEncoding::Xor2, encoder.into_bytes().into());
    }
    storage
}

/// One series of histograms over the same time. Each takes as long as 20 floats.
fn histograms_with_starts() -> FakeStorage {
    let one = |i: i64| FloatHistogram { count: f64::from(i as u32 % 1000), ..FloatHistogram::default() };
    let all: Vec<(i64, FloatHistogram)> = (0..SAMPLES / 20).map(|i| (i * 20_000, one(i))).collect();
    let starts: Starts = all.iter().map(|(t, _)| (*t, t - 20_000)).collect();
    let labels = promql::parse_metric("x_total").unwrap().labels().unwrap();
    let id = SeriesId::compute(&TenantId::anonymous(), &labels, &mut Vec::new());
    let chunks = chunks_of_histograms(all.iter().map(|(t, h)| (*t, h)), Some(&starts));
    FakeStorage { series: vec![Series { id, labels, chunks }] }
}

#[test]
fn cancellation_is_checked_in_all_window_functions() {
    let extended = [
        "rate(x_total[20d] anchored)",
        "changes(x_total[20d] anchored)",
        "resets(x_total[20d] anchored)",
        "increase(x_total[20d] smoothed)",
    ];
    let of_starts = ["rate(x_total[20d])", "increase(x_total[20d])", "resets(x_total[20d])"];
    let of_histograms = ["sum_over_time(x_total[20d])", "avg_over_time(x_total[20d])", "changes(x_total[20d])"];
    for (storage, texts) in [
        (long_series(), extended.to_vec()),
        (series_with_starts(), of_starts.to_vec()),
        (histograms_with_starts(), [&extended[..], &of_starts, &of_histograms].concat()),
    ] {
        let evaluated = |text: &str, cancel_at| {
            let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
            let mut params = QueryParams::instant(TimestampMs(SAMPLES * 1000));
            params.options.start_timestamps = true;
            let interrupt = params.interrupt.clone();
            interrupt.cancel_at(cancel_at);
            (evaluate(&expr, params, &storage), interrupt)
        };
        let decoding = evaluated(DECODES, 0).1.checks();
        for text in texts {
            let (result, interrupt) = evaluated(text, 0);
            let all = interrupt.checks();
            let (_, most) = interrupt.samples_between_checks();
            result.unwrap();
            assert!(most <= 100_000, "{text}: {most} samples without a check");
            assert!(all >= decoding + 10, "{text}: {all} checks, {decoding} of them while decoding");
            let (result, interrupt) = evaluated(text, all);
            assert!(matches!(result, Err(QueryError::Canceled)), "{text}");
            assert!(interrupt.samples_after_stop() <= 100_000, "{text}");
        }
    }
}
