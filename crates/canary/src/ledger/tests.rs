use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::Outages;

const START_MS: i64 = 130_000_000 * WINDOW_MS;
const GRACE_MS: i64 = 60_000;

fn write(ledger: &mut Ledger, second: i64, outcome: Outcome) {
    let now_ms = START_MS + second * 1000;
    ledger.record_write(ledger.next_write(now_ms).unwrap(), outcome, now_ms);
}

/// Request 0 is acknowledged at second 1, request 1 is skipped, and request 2 fails.
fn ledger() -> Ledger {
    let mut ledger = Ledger::new("test".to_owned(), GRACE_MS);
    write(&mut ledger, 1, Outcome::Acked);
    write(&mut ledger, 3, Outcome::GivenUp);
    ledger
}

/// Answers with the samples of the requests `raw`, and the sum of those of `summed`. Returns found, lost, wrong and unchecked.
fn read(ledger: &mut Ledger, second: i64, raw: &[u64], summed: &[u64], warnings: &[&str]) -> [u64; 4] {
    let window = ledger.begin_read(START_MS, START_MS + second * 1000).unwrap();
    let plan = &window.plan;
    let answer = |result: Value| {
        let answer = json!({"status": "success", "data": {"result": result}, "warnings": warnings});
        Answer::parse(answer.to_string().as_bytes()).unwrap()
    };
    let series = plan.series_of(0).map(|key| {
        let mut labels = BTreeMap::from_iter(plan.labels(key));
        labels.insert("tenant_id".to_owned(), "added".to_owned());
        let values = raw.iter().map(|n| (plan.time_of(key, *n) as f64 / 1000.0, plan.value_of(key, *n).to_string()));
        json!({"metric": labels, "values": Vec::from_iter(values)})
    });
    let total: u64 = summed.iter().map(|n| (4950 << 24) + 100 * n).sum();
    ledger.record_read(
        &window,
        answer(series.collect()),
        &answer(json!([{"metric": {}, "value": [0, total.to_string()]}])),
    );
    let Counts { found, lost, wrong, unchecked, .. } = ledger.counts();
    assert_eq!(ledger.example.is_some(), lost + wrong > 0);
    [found, lost, wrong, unchecked]
}

#[test]
fn a_sample_is_lost_only_if_a_complete_answer_lacks_it_after_the_grace() {
    let mut ledger = ledger();
    assert_eq!(read(&mut ledger, 60, &[], &[], &[]), [0, 0, 0, 100]);
    assert_eq!(read(&mut ledger, 61, &[], &[], &["a group is down"]), [0, 0, 0, 100]);
    assert_eq!(read(&mut ledger, 61, &[0], &[0], &[]), [100, 0, 0, 0]);
    assert_eq!(read(&mut ledger, 61, &[], &[], &["a group is down"]), [100, 0, 0, 0]);
    assert_eq!(read(&mut ledger, 61, &[], &[], &[]), [0, 100, 0, 0]);
    assert_eq!(read(&mut ledger, 62, &[], &[], &[]), [0, 100, 0, 0]);
    assert_eq!(read(&mut ledger, 63, &[0], &[0], &[]), [0, 100, 0, 0]);
}

#[test]
fn a_sum_may_include_failed_writes_and_nothing_else() {
    assert_eq!(read(&mut ledger(), 61, &[0], &[0, 2], &[]), [100, 0, 0, 0]);
    assert_eq!(read(&mut ledger(), 61, &[0, 2], &[0], &[]), [100, 0, 0, 0]);
    assert_eq!(read(&mut ledger(), 60, &[0], &[], &[]), [100, 0, 0, 100]);
    assert_eq!(read(&mut ledger(), 61, &[0], &[], &[]), [100, 0, 1, 0]);
    assert_eq!(read(&mut ledger(), 61, &[0], &[0, 1, 2], &[]), [100, 0, 1, 0]);
}

#[test]
fn checked_windows_are_read_again() {
    let mut ledger = ledger();
    read(&mut ledger, 4, &[0], &[0], &[]);
    write(&mut ledger, 14, Outcome::Acked);
    ledger.begin_read(START_MS + WINDOW_MS, START_MS + 15_000);
    assert_eq!(ledger.next_reads(), [START_MS + WINDOW_MS, START_MS]);
    ledger.mark_all_unchecked();
    assert_eq!(ledger.unchecked(), [START_MS, START_MS + WINDOW_MS]);
}

#[test]
fn two_weeks_without_answers_take_bounded_memory_and_keep_their_counts() {
    let mut ledger = ledger();
    for second in 4..14 * 86_400 + 3 {
        write(&mut ledger, second, Outcome::Acked);
        assert!(ledger.windows.len() <= 283);
    }
    assert_eq!(ledger.counts(), Counts { acknowledged: 120_960_000, unchecked: 120_960_000, ..Counts::default() });
    assert!(ledger.next_reads().len() <= 8);
    assert!(ledger.next_write(START_MS).is_none(), "a clock that is set back repeats no write");
}

#[test]
fn an_outage_lasts_from_one_success_to_the_next() {
    let mut outages = Outages::default();
    for (second, error) in [(1, None), (2, Some("down")), (6, None), (8, Some("down"))] {
        outages.record(Duration::from_secs(second), error.map(str::to_owned));
    }
    assert_eq!((outages.longest.as_secs(), outages.current.as_secs()), (5, 2));
}
