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

/// The samples are seconds and values, in the order of their arrival.
fn is_mixed(samples: impl Iterator<Item = (i64, i64)>) -> bool {
    let (head, _) = open(&SimDisk::new());
    let series = labels("a_total", 1);
    for (second, value) in samples {
        apply(&head, head.applied() + 1, &batch_of(&[(&series, second * 1000, value as f64)]));
    }
    !head.mixed_series(TimestampMs(600_000), 7).is_empty()
}

#[test]
fn a_clock_that_steps_back_mixes_a_counter() {
    for (step, expected) in [(20, true), (40, true), (100, true), (250, true), (10, false), (-40, false)] {
        let samples = (0..40).map(|n| (n * 15 - if n < 20 { 0 } else { step }, 5000 + n));
        assert_eq!(is_mixed(samples), expected, "{step}");
    }
}

#[test]
fn a_reset_near_a_replayed_backlog_is_no_step_of_a_clock() {
    for late in [20..21, 20..25] {
        for reset in 18..28 {
            let order = (0..40).filter(|n| !late.contains(n)).chain(late.clone()).chain(10..30);
            assert!(!is_mixed(order.map(|n| (n * 15, if n < reset { n } else { n - reset }))), "{late:?} {reset}");
        }
    }
    assert!(!is_mixed((0..40).map(|n| (n * 15, n * 15)).chain([(299, 301)])), "a slow scrape of a standby");
}
