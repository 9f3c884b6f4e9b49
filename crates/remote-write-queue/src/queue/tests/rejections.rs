//! What a rejection costs, and where it is counted.

use super::*;

/// Pushes a batch for each round, with a sample of each series, and sends at once.
fn push_rounds(queue: &mut Queue, series: u64, rounds: i64) {
    for round in 1..=rounds {
        push(queue, at(0), round.cast_unsigned(), (0..series).map(|key| item(key, round)).collect());
    }
    queue.flush();
}

/// The failed and the unconfirmed samples.
fn rejected(queue: &mut Queue) -> [u64; 2] {
    assert!(queue.is_empty() && queue.pending() == ItemCounts::default());
    let report = queue.take_report();
    [report.failed.samples, report.unconfirmed.samples]
}

#[test]
fn responses_decide_about_the_next_request_and_the_counter() {
    let written = |status, count: u32| DestinationResponse { samples_written: count.to_string(), ..response(status) };
    let text = |message: &str| DestinationResponse { message: message.to_owned(), ..response(400) };
    let failing_pairs = [400, 500, 500].repeat(5).into_iter().map(response).collect();
    // The responses, the version and size of each request, and what is rejected.
    for (responses, requests, expected) in [
        (vec![response(400), written(400, 3)], "1:4 2:4", [1, 0]),
        (vec![response(400), written(400, 4)], "1:4 2:4", [4, 0]),
        (vec![response(400), response(400)], "1:4 2:4", [4, 0]),
        (vec![response(400), written(204, 4)], "1:4 2:4", [0, 0]),
        (vec![response(400), written(204, 3)], "1:4 2:4", [1, 0]),
        (vec![response(400), response(413)], "1:4 2:4", [4, 0]),
        (vec![response(400), response(415), response(204), response(204)], "1:4 2:4 1:2 1:2", [0, 0]),
        (vec![response(400), response(204), response(204), response(401)], "1:4 2:4 1:2 1:2", [2, 0]),
        (
            vec![response(400), written(500, 2), response(500), response(400), written(400, 1)],
            "1:4 2:4 2:4 1:4 2:4",
            [0, 3],
        ),
        (vec![response(400), response(503), written(400, 3)], "1:4 2:4 2:4", [0, 1]),
        (failing_pairs, ["1:4 2:4 2:4"; 5].join(" ").as_str(), [0, 4]),
        (vec![written(400, 3)], "1:4", [1, 0]),
        (vec![written(400, 0), written(400, 3)], "1:4 2:4", [1, 0]),
        (vec![response(409)], "1:4", [4, 0]),
        (vec![response(502), response(409)], "1:4 1:4", [0, 4]),
        (vec![response(502), response(401)], "1:4 1:4", [4, 0]),
        (vec![text("too long (err-mimir-label-value-too-long)")], "1:4", [4, 0]),
        (vec![text("user=team: per-user series limit exceeded")], "1:4", [4, 0]),
        (vec![text(r#"invalid series {user="a"}"#), written(400, 3)], "1:4 2:4", [1, 0]),
        (vec![text("err-mimir-distributor-max-write-message-size"), written(204, 4)], "1:4 2:4", [0, 0]),
    ] {
        let mut queue = queue("");
        push_rounds(&mut queue, 4, 1);
        let mut sent = Vec::new();
        for (response, ms) in responses.iter().zip((0..).step_by(10_000)) {
            let request = queue.next_request(at(ms)).unwrap();
            let version = if request.message == RemoteWriteMessage::V1 { 1 } else { 2 };
            sent.push(format!("{version}:{}", request.items.len()));
            queue.on_response(at(ms), 0, Some(response));
        }
        assert_eq!((sent.join(" ").as_str(), rejected(&mut queue)), (requests, expected), "{responses:?}");
    }
}

#[test]
fn only_what_is_logged_within_the_sorting_delay_of_a_takeover_may_be_a_repeat() {
    let mut queue = queue("max_samples_per_send: 1").with_sorting_delay(Duration::from_secs(3)).resuming(4, 1);
    assert_eq!(queue.shard_count(), 4);
    queue.observe_end(at(2900), 2);
    queue.observe_end(at(3100), 3);
    push_rounds(&mut queue, 1, 3);
    let mut store = Store::new(Kind::Prometheus);
    store.newest.insert(0, 9);
    store.serve(&mut queue, at(4000));
    assert_eq!(rejected(&mut queue), [1, 2]);
}

#[test]
fn a_lost_response_costs_a_bounded_number_of_requests_and_counts_no_failure() {
    for (kind, requests) in [(Kind::Prometheus, 4), (Kind::OldPrometheus, 14 + 2 * 128)] {
        let mut queue = queue("");
        push_rounds(&mut queue, 200, 15);
        let mut store = Store::new(kind);
        store.post(&queue.next_request(at(0)).unwrap());
        queue.on_response(at(0), 0, Some(&response(502)));
        store.serve(&mut queue, at(1000));
        assert_eq!((store.has.len(), store.requests.len(), rejected(&mut queue)), (3000, requests, [0, 1800]));
    }
}

#[test]
fn a_second_sample_for_a_timestamp_is_a_repeat() {
    let mut queue = queue("");
    push(&mut queue, at(0), 1, vec![item(0, 1), item(0, 1), item(0, 2)]);
    Store::new(Kind::Prometheus).serve(&mut queue, at(9000));
    assert_eq!(rejected(&mut queue), [0, 1]);
}

#[test]
fn late_samples_get_requests_of_their_own_and_so_do_old_ones_of_a_rejected_request() {
    const HOUR: i64 = 3_600_000;
    let mut queue = queue("");
    let mut store = Store::new(Kind::OldPrometheus);
    store.invalid.insert((3, 7));
    push(&mut queue, at(0), 1, vec![item(1, HOUR)]);
    push(&mut queue, at(0), 2, vec![item(1, 4), item(1, 3), item(2, HOUR), item(3, 7)]);
    store.serve(&mut queue, at(9000));
    let whole = vec![HOUR, HOUR, 7];
    assert_eq!(store.requests, [whole.clone(), whole, vec![7], vec![HOUR, HOUR], vec![3, 4], vec![3, 4]]);
    assert_eq!(rejected(&mut queue), [3, 0]);
}

#[test]
fn a_possible_repeat_is_divided_by_batch_and_timestamp_and_then_halved() {
    let mut queue = queue("").resuming(1, 2);
    let mut store = Store::new(Kind::OldPrometheus);
    store.newest.insert(0, 2);
    push(&mut queue, at(0), 1, vec![item(0, 1), item(0, 2), item(1, 1), item(1, 2)]);
    push(&mut queue, at(0), 2, vec![item(2, 1)]);
    store.serve(&mut queue, at(9000));
    assert_eq!(store.requests[2..], [vec![1, 2, 1, 2], vec![1, 1], vec![1], vec![1], vec![2, 2], vec![1]]);
    assert_eq!(rejected(&mut queue), [0, 1]);
}

#[test]
fn halving_isolates_a_bad_sample_as_long_as_its_budget_lasts() {
    let mut queue = queue("");
    queue.flush();
    // The time, the number of bad samples among 1,024, the splits, and the failed samples.
    let rounds = [(0, 1, 10, 1), (0, 1024, 118, 1024), (0, 1, 0, 1024), (10_000, 1, 2, 256), (60_000, 1, 10, 1)];
    for (position, (ms, bad, splits, failed)) in (1_u64..).zip(rounds) {
        let time = position.cast_signed();
        let mut store = Store::new(Kind::OldPrometheus);
        store.invalid.extend((0..bad).map(|key| (key, time)));
        push(&mut queue, at(ms), position, (0..1024).map(|key| item(key, time)).collect());
        store.serve(&mut queue, at(ms));
        assert_eq!((store.requests.len(), rejected(&mut queue)), (2 + 2 * splits, [failed, 0]), "{position}");
        assert_eq!(store.has.len() as u64, 1024 - failed);
    }
}

#[test]
fn only_known_rejections_of_a_whole_request_split_it() {
    for (message, is_split) in [
        ("\n", true),
        ("out of order sample\n", true),
        ("out of bounds: timestamp is too far in the future", true),
        ("too old sample", true),
        ("duplicate sample for timestamp 5; overrides not allowed", true),
        ("too large (err-mimir-distributor-max-write-message-size)", true),
        ("too large (err-mimir-distributor-max-write-request-data-item-size)", true),
        (r#"label value too long for metric: "odd" label value: "out of bounds""#, false),
        ("series has too many labels (actual: 44, limit: 30)", false),
        ("<html>Bad Request</html>", false),
    ] {
        let mut queue = queue("");
        push_rounds(&mut queue, 2, 2);
        let mut requests = 0;
        while let Some(request) = queue.next_request(at(0)) {
            let status = if request.message == RemoteWriteMessage::V1 { 400 } else { 200 };
            queue.on_response(at(0), 0, Some(&DestinationResponse { message: message.to_owned(), ..response(status) }));
            requests += 1;
        }
        assert_eq!((requests, rejected(&mut queue)), (if is_split { 8 } else { 2 }, [4, 0]), "{message}");
    }
}

#[test]
fn a_bad_series_in_an_inherited_backlog_costs_no_valid_sample() {
    let mut queue = queue("").resuming(1, 10);
    let mut store = Store::new(Kind::OldPrometheus);
    store.newest.insert(500, 99);
    push_rounds(&mut queue, 501, 10);
    store.serve(&mut queue, at(0));
    assert_eq!((store.has.len(), rejected(&mut queue)), (5000, [0, 10]));
}

#[test]
fn repeats_do_not_use_up_the_halvings_of_new_samples() {
    let mut queue = queue("").resuming(1, 1);
    let mut store = Store::new(Kind::OldPrometheus);
    store.newest.extend((0..500).map(|key| (key, 2)));
    store.invalid.insert((7, 3));
    push_rounds(&mut queue, 500, 1);
    push(&mut queue, at(0), 2, (0..500).map(|key| item(key, 3)).collect());
    store.serve(&mut queue, at(0));
    assert_eq!(rejected(&mut queue), [1, 500]);
}
