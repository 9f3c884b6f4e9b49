//! Series with two senders.

use super::*;

const STEP_MS: i64 = 15_000;

/// In each round, `timely(round)` arrives in time. `late(round)` follows it, and is `lag_ms` older.
#[track_caller]
fn check(name: &str, rounds: i64, lag_ms: i64, timely: fn(i64) -> i64, late: fn(i64) -> i64, is_mixed: bool) {
    let (head, _) = open(&SimDisk::new());
    let series = labels(name, 1);
    for round in 0..rounds {
        for (t, value) in [(round * STEP_MS, timely(round)), (round * STEP_MS - lag_ms, late(round))] {
            apply(&head, head.applied() + 1, &batch_of(&[(&series, t, value as f64)]));
        }
    }
    let now = rounds * STEP_MS;
    let expected = if is_mixed { vec![(tenant(), series)] } else { Vec::new() };
    assert_eq!(head.mixed_series(TimestampMs(now), 7), expected);
    assert_eq!(head.mixed_series(TimestampMs(now + 600_000), 7), [], "the second sender has stopped");
}

#[test]
fn a_counter_with_two_senders_is_mixed() {
    check("a_total", 12, 2000, |n| 5000 + n, |n| n, true);
    check("a_total", 12, 2000, |n| n, |n| 5000 + n, true);
    // All late samples are in sealed chunks.
    check("a_total", 128, 2000, |n| 5000 + n, |n| n, true);
    check("a_total", 9, 2000, |n| 5000 + n, |n| n, false);
}

#[test]
fn retries_backlogs_pairs_and_gauges_are_not_mixed() {
    check("retried_total", 100, STEP_MS, |n| n, |n| n - 1, false);
    check("backlog_total", 50, 50 * STEP_MS, |n| 50 + n, |n| n, false);
    check("of_a_pair_total", 100, 2000, |n| n * 15, |n| n * 15 - 2, false);
    check("reset_total", 100, 2000, |n| n % 30 * 2 + 1, |n| n % 30 * 2, false);
    check("gauge", 100, 2000, |n| 5000 + n, |n| n, false);
    check("gauge_count", 100, 2000, |n| n * 7 % 11, |n| n * 5 % 13, false);
    check("switch_count", 100, 2000, |_| 1, |_| 0, false);
}
