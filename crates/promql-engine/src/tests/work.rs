//! Counts work and memory. Both must depend on series, samples and results, but not on steps times windows.

use std::path::{Path, PathBuf};

use promql::{ParseOptions, parse_expr};

use super::*;
use crate::work::{self, Work};

const INTERVAL_MS: i64 = 1000;
const SAMPLES: i64 = 40_000;

fn labels(metric: &str, n: usize) -> Labels {
    let group = (n % 10).to_string();
    let n = n.to_string();
    Labels::from_pairs([("__name__", metric), ("group", &group), ("n", &n)]).unwrap()
}

/// Samples processed for 2,000 steps over one series, with a precision of 30,000.
fn samples_processed(text: &str, storage: &FakeStorage) -> u64 {
    let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
    let end = SAMPLES * INTERVAL_MS;
    let step = 20 * INTERVAL_MS;
    let params = QueryParams::range(TimestampMs(end - 1_999 * step), TimestampMs(end), DurationMs(step));
    let interrupt = params.interrupt.clone();
    evaluate(&expr, params, storage).unwrap();
    interrupt.samples_between_checks().0
}

#[test]
fn work_per_step_does_not_grow_with_the_window() {
    let value = |i: i64| f64::from(u16::try_from(i * 7919 % 10_007).unwrap());
    let with_nan = |i: i64| if i % 5_000 == 7 { f64::from_bits(0x7ff8_0000_0000_0001) } else { value(i) };
    let samples = |value: &dyn Fn(i64) -> f64| (0..SAMPLES).map(|i| (i * INTERVAL_MS, value(i))).collect::<Vec<_>>();
    // As Prometheus: slopes near zero are computed window by window.
    let growing = |i: i64| value(i) + i as f64;
    let storage = FakeStorage::from_series([
        (labels("x_total", 0), samples(&value)),
        (labels("idle_total", 0), samples(&with_nan)),
        (labels("growing_total", 0), samples(&growing)),
    ]);
    let growth = |function: &str| {
        let of_window = |window: &str| {
            let selector = |metric: &str| format!("{metric}[{window}]");
            let texts = [('W', "x_total"), ('N', "idle_total"), ('G', "growing_total")];
            let text =
                texts.iter().fold(function.to_owned(), |text, (letter, name)| text.replace(*letter, &selector(name)));
            samples_processed(&text, &storage)
        };
        of_window("1h").saturating_sub(of_window("5m"))
    };
    for function in [
        "rate(W)",
        "increase(W)",
        "delta(W)",
        "irate(W)",
        "sum_over_time(W)",
        "sum_over_time(N)",
        "avg_over_time(W)",
        "avg_over_time(N)",
        "count_over_time(W)",
        "min_over_time(W)",
        "max_over_time(W)",
        "last_over_time(W)",
        "changes(W)",
        "resets(W)",
        "deriv(G)",
    ] {
        let growth = growth(function);
        assert!(growth <= 100_000, "{function}: {growth} samples more in an hour than in five minutes");
    }
    // The count detects a function that reads each window from the start: 2,000 steps with up to 3,300 more samples.
    let growth = growth("stddev_over_time(W)");
    assert!(growth > 5_000_000, "{growth}");
}

#[test]
fn groups_and_matches_are_computed_once_per_series() {
    let samples: Vec<(i64, f64)> = (0..500).map(|i| (i * 15_000, 1.0)).collect();
    let series = |metric: &'static str| (0..50).map(move |n| labels(metric, n));
    let storage = FakeStorage::from_series(series("a").chain(series("b")).map(|labels| (labels, samples.clone())));
    for (text, expected) in [
        ("sum by (group) (a)", Work { group_keys: 50, pairs: 0, compared_leaves: 0 }),
        ("a * on (n) b", Work { group_keys: 100, pairs: 50, compared_leaves: 0 }),
        ("a * on (n) group_left () b", Work { group_keys: 100, pairs: 50, compared_leaves: 0 }),
        ("a and on (n) b", Work { group_keys: 100, pairs: 0, compared_leaves: 0 }),
    ] {
        let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
        for (steps, partition_series) in [(1, None), (10, None), (400, None), (400, Some(20))] {
            let end = TimestampMs(steps * 15_000);
            let params = QueryParams::range(TimestampMs(15_000), end, DurationMs(15_000));
            work::take();
            evaluate(&expr, QueryParams { partition_series, ..params }, &storage).unwrap();
            assert_eq!(work::take(), expected, "{text} at {steps} steps, by {partition_series:?}");
        }
    }
}

/// Threads wait for each other only when they take a partition, in `finish.rs`, and when the memory of a tenant's query
/// has grown by a step, in `limits`. The rare evaluation that records summaries also takes a lock for each series; `lib.rs`
/// holds the choice to record, which is set before the workers start. A series with many samples locks one shard of the
/// known rows.
#[test]
fn the_engine_locks_only_to_finish_to_record_summaries_and_to_share_rows() {
    fn files(folder: &Path) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
    }
    let sources = harness::checkout().join("crates/promql-engine/src");
    let locks = ["Mutex", "RwLock", "Condvar", "OnceLock", "Semaphore", "mpsc", "parking_lot"];
    let mut found: Vec<PathBuf> = files(&sources);
    found.retain(|path| {
        let text = std::fs::read_to_string(path).unwrap();
        !path.starts_with(sources.join("tests")) && locks.iter().any(|lock| text.contains(lock))
    });
    found.sort();
    assert_eq!(found, ["finish.rs", "lib.rs", "summaries.rs", "worker/known_rows.rs"].map(|file| sources.join(file)));
}

#[test]
fn a_sum_over_a_million_series_holds_groups_times_steps() {
    const SERIES: usize = 1_000_000;
    const STEPS: i64 = 60;
    let chunks = vec![chunk(&(0..STEPS).map(|i| (i * 15_000, 1.0)).collect::<Vec<_>>())];
    let expr = parse_expr("sum by (group) (x)", &ParseOptions::ALL).unwrap();
    let end = TimestampMs((STEPS - 1) * 15_000);
    let planned = plan(&expr, QueryParams::range(TimestampMs(0), end, DurationMs(15_000))).unwrap();
    let mut worker = planned.worker(0);
    for first in (0..SERIES).step_by(1_000) {
        let series = |n| Series { id: SeriesId(n as u128), labels: labels("x", n), chunks: chunks.clone() };
        worker.push((first..first + 1_000).map(series).collect::<Vec<_>>()).unwrap();
    }
    let result = planned.finish([worker]).unwrap();
    let Value::Matrix(groups) = &result.value else { panic!("{:?}", result.value) };
    assert_eq!(groups.len(), 10);
    // Ten groups of sixty steps, the current series, and up to 4,096 values that are kept for sorting.
    assert!(result.stats.held_samples <= 10 * 60 + 60 + 4_096 + 60, "{:?}", result.stats);
}

/// A balanced sum of this many different selectors.
fn sum_of_selectors(numbers: std::ops::Range<usize>) -> String {
    let middle = numbers.start.midpoint(numbers.end);
    match numbers.len() {
        1 => format!(r#"m{middle}{{job="a"}}"#),
        _ => format!("({} + {})", sum_of_selectors(numbers.start..middle), sum_of_selectors(middle..numbers.end)),
    }
}

#[test]
fn planning_compares_a_selector_only_with_those_of_the_same_series() {
    let text = format!(r#"{} + {{job="a", __name__="m7", job="a"}}"#, sum_of_selectors(0..200));
    let expr = parse_expr(&text, &ParseOptions::ALL).unwrap();
    work::take();
    let planned = crate::plan(&expr, QueryParams::instant(TimestampMs(0))).unwrap();
    assert_eq!((planned.leaves().len(), work::take().compared_leaves), (200, 1));
}
