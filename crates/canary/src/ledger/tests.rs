use std::time::Duration;

use harness::Random;
use serde_json::{Value, json};

use super::*;
use crate::DowntimeTracker;

const START_MS: i64 = 130_000_000 * WINDOW_MS;
const GRACE_MS: i64 = 60_000;
/// A response with only this warning has `missingIsPermanent`.
const LOSS: &str = "a recorded gap";
const OUTAGE: &str = "group 1: samples may be missing: no quorum of its replicas responded";

fn write(ledger: &mut SampleLedger, second: i64, outcome: RequestOutcome) {
    let now_ms = START_MS + second * 1000;
    ledger.record_write(ledger.next_write(now_ms).unwrap(), outcome, now_ms);
}

/// Request 0 is acknowledged at second 1, request 1 is skipped, and request 2 fails.
fn ledger() -> SampleLedger {
    let mut ledger = SampleLedger::new("test".to_owned(), GRACE_MS);
    write(&mut ledger, 1, RequestOutcome::Acked);
    write(&mut ledger, 3, RequestOutcome::GivenUp);
    ledger
}

/// Responds with the samples of the requests `raw`, and the sum of those of `summed`. Returns found, lost, wrong and
/// unchecked.
fn read(ledger: &mut SampleLedger, second: i64, raw: &[u64], summed: &[u64], warnings: &[&str]) -> [u64; 4] {
    let window = ledger.begin_read(START_MS, START_MS + second * 1000).unwrap();
    respond(ledger, &window, raw, summed, warnings)
}

fn respond(
    ledger: &mut SampleLedger,
    window: &LedgerWindow,
    raw: &[u64],
    summed: &[u64],
    warnings: &[&str],
) -> [u64; 4] {
    let plan = &window.plan;
    let response = |result: Value| {
        let mut response = json!({"status": "success", "data": {"result": result}, "warnings": warnings});
        if matches!(warnings, [LOSS]) {
            response["missingIsPermanent"] = Value::Bool(true);
        }
        InstantResponse::parse(response.to_string().as_bytes()).unwrap()
    };
    let series = plan.series_of(0).map(|key| {
        let mut labels = BTreeMap::from_iter(plan.labels(key));
        labels.insert("tenant_id".to_owned(), "added".to_owned());
        let values = raw.iter().map(|n| (plan.time_of(key, *n) as f64 / 1000.0, plan.value_of(key, *n).to_string()));
        json!({"metric": labels, "values": Vec::from_iter(values)})
    });
    let total: u64 = summed.iter().map(|n| (4950 << 24) + 100 * n).sum();
    ledger.record_read(
        window,
        response(series.collect()),
        &response(json!([{"metric": {}, "value": [0, total.to_string()]}])),
    );
    let CanaryCounts { found, lost, wrong, unchecked, .. } = ledger.counts();
    assert_eq!(ledger.example.is_some(), lost + wrong > 0);
    [found, lost, wrong, unchecked]
}

#[test]
fn a_sample_is_lost_only_if_a_complete_answer_lacks_it_after_the_grace() {
    let mut ledger = ledger();
    assert_eq!(read(&mut ledger, 60, &[], &[], &[]), [0, 0, 0, 100]);
    assert_eq!(read(&mut ledger, 61, &[], &[], &["a group is down"]), [0, 0, 0, 100]);
    assert_eq!(read(&mut ledger, 61, &[0], &[0], &[]), [100, 0, 0, 0]);
    assert_eq!(read(&mut ledger, 61, &[], &[], &["a group is down"]), [0, 0, 0, 100]);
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
    write(&mut ledger, 14, RequestOutcome::Acked);
    ledger.begin_read(START_MS + WINDOW_MS, START_MS + 15_000);
    assert_eq!(ledger.next_reads(), [START_MS + WINDOW_MS, START_MS]);
    ledger.mark_all_unchecked();
    assert_eq!(ledger.unchecked(), [START_MS, START_MS + WINDOW_MS]);
}

#[test]
fn two_weeks_without_answers_take_bounded_memory_and_keep_their_counts() {
    let mut ledger = ledger();
    for second in 4..14 * 86_400 + 3 {
        write(&mut ledger, second, RequestOutcome::Acked);
        assert!(ledger.windows.len() <= 6652);
    }
    assert_eq!(
        ledger.counts(),
        CanaryCounts { acknowledged: 120_960_000, unchecked: 120_960_000, ..CanaryCounts::default() }
    );
    assert!(ledger.next_reads().len() <= 8);
    assert!(ledger.next_write(START_MS).is_none(), "a clock that is set back repeats no write");
}

#[test]
fn an_outage_lasts_from_one_success_to_the_next() {
    let mut outages = DowntimeTracker::default();
    for (second, error) in [(1, None), (2, Some("down")), (6, None), (8, Some("down"))] {
        outages.record(Duration::from_secs(second), error.map(str::to_owned));
    }
    assert_eq!((outages.longest.as_secs(), outages.current.as_secs()), (5, 2));
}

#[test]
fn a_gap_under_a_warning_of_permanent_loss_is_lost_unless_an_outage_explains_it() {
    assert_eq!(read(&mut ledger(), 61, &[0], &[0], &[LOSS]), [100, 0, 0, 0]);
    assert_eq!(read(&mut ledger(), 61, &[], &[], &[LOSS, OUTAGE]), [0, 0, 0, 100]);
    assert_eq!(read(&mut ledger(), 61, &[], &[], &[LOSS]), [0, 100, 0, 0]);
}

#[test]
fn an_old_window_is_kept_until_it_is_verified() {
    let mut ledger = ledger();
    read(&mut ledger, 61, &[0], &[0], &[]);
    write(&mut ledger, 5400, RequestOutcome::GivenUp);
    assert_eq!(read(&mut ledger, 5401, &[], &[], &[OUTAGE]), [0, 0, 0, 100]);
    assert_eq!(read(&mut ledger, 5402, &[0], &[0], &[]), [100, 0, 0, 0]);
    assert!(!ledger.windows.contains_key(&START_MS));
}

/// A server with one request in each window.
#[derive(Default)]
struct ModelServer {
    /// Whether each acknowledged window is still stored.
    stored: BTreeMap<i64, bool>,
    /// Whether the last response about each window had its samples.
    returned: BTreeMap<i64, bool>,
    is_degraded: bool,
    admits_loss: bool,
}

impl ModelServer {
    fn serve(&mut self, ledger: &mut SampleLedger, starts: Vec<i64>, second: i64) {
        for start_ms in starts {
            let window = ledger.begin_read(start_ms, START_MS + second * 1000).unwrap();
            let (requests, warnings): (&[u64], &[&str]) = match self.stored[&start_ms] {
                _ if self.is_degraded => (&[], &[OUTAGE]),
                true => (&[0], &[]),
                false if self.admits_loss => (&[], &[LOSS]),
                false => (&[], &[]),
            };
            self.returned.insert(start_ms, !requests.is_empty());
            let [found, lost, wrong, unchecked] = respond(ledger, &window, requests, requests, warnings);
            assert_eq!(found, SERIES * self.returned.values().filter(|returned| **returned).count() as u64);
            assert!(lost <= self.lost() && wrong == 0);
            assert!(found + lost + unchecked >= ledger.counts().acknowledged);
        }
    }

    fn lost(&self) -> u64 {
        SERIES * self.stored.values().filter(|stored| !**stored).count() as u64
    }
}

#[test]
fn the_counts_match_a_model_server_that_loses_warns_and_recovers() {
    let mut random = Random::new(harness::seed("canary ledger"));
    for _ in 0..20 {
        let mut ledger = SampleLedger::new("test".to_owned(), 0);
        let mut server = ModelServer { admits_loss: random.one_in(2), ..ModelServer::default() };
        let mut second = 1;
        for _ in 0..20 {
            second += random.between(1, 100) * WINDOW_MS / 1000;
            let start_ms = START_MS + (second - 1) * 1000;
            write(&mut ledger, second, RequestOutcome::Acked);
            server.stored.insert(start_ms, true);
            server.is_degraded ^= random.one_in(5);
            if random.one_in(25) {
                for (_, stored) in server.stored.range_mut(start_ms - KEPT_MS + WINDOW_MS..) {
                    *stored = false;
                }
            }
            let starts = ledger.next_reads();
            server.serve(&mut ledger, starts, second);
        }
        ledger.mark_all_unchecked();
        let starts = ledger.unchecked();
        server.serve(&mut ledger, starts, second);
        let counts = ledger.counts();
        assert_eq!(counts.unchecked > 0, server.is_degraded);
        assert!(server.is_degraded || counts.lost == server.lost(), "{counts:?}");
    }
}

#[test]
fn without_the_field_no_wording_of_a_warning_makes_a_gap_a_loss() {
    let warning = "group 1: samples may be missing: acknowledged samples were lost";
    assert_eq!(read(&mut ledger(), 61, &[], &[], &[warning]), [0, 0, 0, 100]);
}
