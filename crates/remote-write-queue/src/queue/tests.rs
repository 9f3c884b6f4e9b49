use std::collections::BTreeMap;

use harness::Random;
use model::{Labels, SampleValue};
use remote_write::SentValue;

use super::*;
use crate::QueuedItem;

fn config(text: &str) -> QueueConfig {
    let text = format!("remote_write: [{{url: 'http://h', queue_config: {{{text}}}}}]");
    config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap().remote_write.remove(0).queue
}

fn at(ms: u64) -> Now {
    Now { elapsed: Duration::from_millis(ms), wall: TimestampMs(ms.cast_signed()) }
}

fn queue(text: &str) -> Queue {
    Queue::new(config(text), RemoteWriteMessage::V1, 1, at(0))
}

fn item(key: u64, timestamp: i64) -> QueuedItem {
    let labels = Labels::from_pairs([("key", key.to_string().as_str())]).unwrap();
    QueuedItem { key, item: SentItem { labels, timestamp, value: SentValue::Sample(SampleValue::Float(0.0)) } }
}

fn push(queue: &mut Queue, now: Now, position: Position, items: Vec<QueuedItem>) {
    queue.push(now, ReadBatch { position, name: BatchName { writer: 1, seq: position }, items });
    queue.read_to(position + 1);
}

fn times(request: Option<Request>) -> Vec<i64> {
    request.iter().flat_map(|request| request.items.iter().map(|item| item.timestamp)).collect()
}

fn response(status: u16) -> Response {
    Response { status, ..Response::default() }
}

#[test]
fn full_requests_leave_at_once_and_the_rest_at_the_deadline() {
    let mut queue = queue("max_samples_per_send: 3, batch_send_deadline: 2s");
    push(&mut queue, at(5000), 1, (0..5).map(|time| item(0, time)).collect());
    assert_eq!(times(queue.next_request(at(5000))), [0, 1, 2]);
    assert_eq!(queue.next_request(at(5000)).map(|r| r.attempt), None, "one request at a time");
    assert_eq!(queue.answered(at(5100), 0, Some(&response(204))), Outcome::Delivered);
    assert_eq!(queue.needed_from(), 1);
    assert_eq!(queue.wake_at(), Some(Duration::from_millis(7100)));
    assert!(queue.next_request(at(7099)).is_none());
    assert_eq!(times(queue.next_request(at(7100))), [3, 4]);
    queue.answered(at(7200), 0, Some(&response(403)));
    assert_eq!((queue.needed_from(), queue.is_empty(), queue.pending()), (2, true, Counts::default()));
    let report = queue.take_report();
    assert_eq!((report.sent.samples, report.failed.samples, report.newest_sent), (5, 2, Some(4)));
    // Intervals follow each other from the last request on.
    push(&mut queue, at(10_000), 2, vec![item(0, 9)]);
    assert_eq!(queue.wake_at(), Some(Duration::from_millis(11_200)));
    queue.flush();
    assert_eq!(times(queue.next_request(at(10_000))), [9], "a queue that ends does not wait");
}

#[test]
fn a_failing_request_is_repeated_without_samples_that_became_too_old() {
    let mut queue = queue("batch_send_deadline: 1s, min_backoff: 500ms, max_backoff: 800ms, sample_age_limit: 2s");
    push(&mut queue, at(0), 1, vec![item(0, 0)]);
    push(&mut queue, at(0), 2, vec![item(0, 900)]);
    assert_eq!(times(queue.next_request(at(1000))), [0, 900]);
    queue.answered(at(1000), 0, None);
    assert_eq!(queue.wake_at(), Some(Duration::from_millis(1500)));
    let second = queue.next_request(at(1500)).unwrap();
    assert_eq!(second.attempt, 1);
    assert_eq!(times(Some(second)), [0, 900]);
    queue.answered(at(1500), 0, Some(&response(503)));
    assert_eq!(times(queue.next_request(at(2300))), [900]);
    assert_eq!(queue.needed_from(), 2);
    queue.answered(at(2300), 0, Some(&response(503)));
    assert!(queue.next_request(at(3100)).is_none(), "nothing is left of the request");
    assert_eq!((queue.needed_from(), queue.is_empty()), (3, true));
    let report = queue.take_report();
    assert_eq!((report.sent.samples, report.retried.samples, report.too_old.samples), (5, 3, 2));
}

#[test]
fn the_store_says_what_it_has_written() {
    let written = |text: &str| Response { status: 204, samples_written: text.to_owned(), ..Response::default() };
    for (message, response, failed) in [
        (RemoteWriteMessage::V1, written(""), 0),
        (RemoteWriteMessage::V1, written("0"), 2),
        (RemoteWriteMessage::V2, written(""), 2),
        (RemoteWriteMessage::V2, written("many"), 2),
        (RemoteWriteMessage::V2, written("1"), 1),
        (RemoteWriteMessage::V2, written("2"), 0),
        (RemoteWriteMessage::V2, Response { status: 400, ..written("1") }, 1),
        (RemoteWriteMessage::V2, Response { status: 400, ..written("2") }, 2),
        (RemoteWriteMessage::V2, Response { status: 429, ..written("2") }, 2),
    ] {
        let mut queue = Queue::new(config(""), message, 1, at(0));
        push(&mut queue, at(0), 1, vec![item(0, 1), item(0, 2)]);
        queue.next_request(at(9000)).unwrap();
        queue.answered(at(9000), 0, Some(&response));
        assert_eq!(queue.take_report().failed.samples, failed, "{message:?} {response:?}");
        assert!(queue.is_empty(), "a request with a final response is not repeated");
    }
}

#[test]
fn an_exemplar_stays_with_its_sample() {
    let mut queue = queue("max_samples_per_send: 2");
    let exemplar = |key, timestamp| {
        let mut queued = item(key, timestamp);
        queued.item.value = SentValue::Exemplar { labels: Labels::empty(), value: 0.0 };
        queued
    };
    push(&mut queue, at(0), 1, vec![item(0, 1), item(0, 2), exemplar(0, 2)]);
    assert_eq!(times(queue.next_request(at(0))), [1]);
    queue.answered(at(0), 0, Some(&response(204)));
    assert_eq!(times(queue.next_request(at(0))), [2, 2]);
}

#[test]
fn a_queue_reads_no_more_than_its_capacity() {
    for (delay, capacity) in [(0, 40), (3, 40 + 262_144)] {
        let mut queue = queue("max_samples_per_send: 5, capacity: 40").with_sorting_delay(Duration::from_secs(delay));
        let first = item(0, 0);
        let items =
            (1..capacity).map(|timestamp| QueuedItem { key: 0, item: SentItem { timestamp, ..first.item.clone() } });
        push(&mut queue, at(0), 1, items.collect());
        assert!(queue.has_room());
        push(&mut queue, at(0), 2, vec![item(0, capacity)]);
        assert!(!queue.has_room());
    }
}

/// Random responses and loads. Samples of a series must leave in order, none may get lost, and the remembered position
/// must never be after a sample that is still needed.
#[test]
fn samples_of_a_series_stay_in_order_whatever_the_store_answers() {
    for seed in harness::seeds(30) {
        let mut random = Random::new(seed);
        let mut queue = queue("max_samples_per_send: 5, capacity: 40, max_shards: 8, batch_send_deadline: 100ms");
        let mut open = Vec::<(u64, Request)>::new();
        let mut next = 1_u64;
        let mut newest = [0; 20];
        let mut delivered = 0;
        let mut shard_counts = std::collections::BTreeSet::new();
        for ms in (0..400_000).step_by(50) {
            let now = at(ms);
            if queue.has_room() && ms < 300_000 {
                let items: Vec<QueuedItem> = (0..random.below(20)).map(|key| item(key, next.cast_signed())).collect();
                push(&mut queue, now, next, items);
                next += 1;
            }
            while let Some(request) = queue.next_request(now) {
                open.push((ms + random.below(600), request));
            }
            shard_counts.insert(queue.shard_count());
            let (done, waiting) = open.into_iter().partition(|(until, _)| *until <= ms);
            open = waiting;
            for (_, request) in done {
                let status = random.pick(&[204, 204, 204, 204, 503]);
                if status == 204 {
                    for item in request.items.iter() {
                        let key: usize = item.labels.get("key").unwrap().parse().unwrap();
                        assert!(newest[key] < item.timestamp, "seed {seed}: series {key} at {ms} ms");
                        assert!(queue.needed_from() <= item.timestamp.cast_unsigned(), "seed {seed}");
                        newest[key] = item.timestamp;
                        delivered += 1;
                    }
                }
                queue.answered(now, request.shard, Some(&response(status)));
            }
            let delay = if ms < 200_000 { 20 } else { 0 };
            queue.adapt(now, Duration::from_secs(delay));
        }
        let report = queue.take_report();
        assert!(queue.is_empty() && queue.needed_from() == next, "seed {seed}");
        assert_eq!(report.sent.samples - report.retried.samples, delivered, "seed {seed}");
        assert!(shard_counts.len() > 1, "seed {seed}: the number of shards changes with the load");
    }
}

/// Like Prometheus, refuses a whole request if a sample is too old, or not newer than the last of its series.
#[derive(Default)]
struct StrictStore {
    newest: BTreeMap<u64, i64>,
    /// Samples before this time are too old.
    oldest: i64,
    stored: usize,
    requests: Vec<Vec<i64>>,
}

impl StrictStore {
    /// Answers all requests that are due.
    fn serve(&mut self, queue: &mut Queue, now: Now) {
        self.serve_up_to(queue, now, usize::MAX);
    }

    fn serve_up_to(&mut self, queue: &mut Queue, now: Now, requests: usize) {
        for _ in 0..requests {
            let Some(request) = queue.next_request(now) else { return };
            self.answer(queue, now, request);
        }
    }

    fn answer(&mut self, queue: &mut Queue, now: Now, request: Request) {
        let response = self.take(&request);
        queue.answered(now, request.shard, Some(&response));
        self.requests.push(times(Some(request)));
    }

    fn take(&mut self, request: &Request) -> Response {
        let mut changed = BTreeMap::new();
        let is_in_order = request.items.iter().all(|item| {
            let key: u64 = item.labels.get("key").unwrap().parse().unwrap();
            let last = changed.insert(key, item.timestamp).or(self.newest.get(&key).copied());
            last.is_none_or(|last| last < item.timestamp)
        });
        if request.items.iter().any(|item| item.timestamp < self.oldest) {
            Response { message: "out of bounds".to_owned(), ..response(400) }
        } else if is_in_order {
            self.newest.extend(changed);
            self.stored += request.items.len();
            response(204)
        } else {
            response(400)
        }
    }
}

#[test]
fn late_samples_get_requests_of_their_own_and_so_do_old_ones_of_a_refused_request() {
    const HOUR: i64 = 3_600_000;
    let mut queue = queue("batch_send_deadline: 1s");
    let mut store = StrictStore { newest: [(3, 8)].into(), ..StrictStore::default() };
    push(&mut queue, at(0), 1, vec![item(1, HOUR + 5), item(2, HOUR + 5)]);
    store.serve(&mut queue, at(0));
    let second = vec![item(1, HOUR + 3), item(2, HOUR + 5), item(2, HOUR + 6), item(3, 7)];
    push(&mut queue, at(0), 2, second);
    store.serve(&mut queue, at(0));
    store.serve(&mut queue, at(1000));
    let current = vec![HOUR + 5, HOUR + 5, HOUR + 6];
    assert_eq!(store.requests, [[&current[..], &[7]].concat(), vec![7], current, vec![HOUR + 3, HOUR + 5]]);
    let report = queue.take_report();
    assert_eq!((report.failed.samples, report.repeated.samples, queue.needed_from()), (2, 1, 3));
}

#[test]
fn a_batch_that_was_pulled_late_is_sent_before_newer_ones() {
    let mut queue = queue("batch_send_deadline: 1ms").with_sorting_delay(Duration::from_secs(3));
    let mut store = StrictStore::default();
    for (ms, position, timestamp) in [(0, 1, 30), (1000, 2, 40), (2000, 3, 10), (2000, 4, 20)] {
        push(&mut queue, at(ms), position, vec![item(1, timestamp)]);
        queue.read_all(at(ms).elapsed);
        store.serve(&mut queue, at(ms));
    }
    queue.read_all(at(3000).elapsed);
    [3000, 3001].into_iter().for_each(|ms| store.serve(&mut queue, at(ms)));
    assert_eq!((store.stored, queue.needed_from()), (1, 1), "the first record is not sent yet");
    queue.read_all(at(5000).elapsed);
    [5000, 5001].into_iter().for_each(|ms| store.serve(&mut queue, at(ms)));
    assert_eq!((store.requests.concat(), store.stored, queue.needed_from()), (vec![10, 20, 30, 40], 4, 5));
}

/// Sends `rounds` samples of each series to a store that has those up to `has(series)`. Returns the number of requests.
fn check_split(series: u64, rounds: i64, has: impl Fn(u64) -> i64) -> usize {
    let mut queue = queue("");
    let mut store = StrictStore { newest: (0..series).map(|key| (key, has(key))).collect(), ..StrictStore::default() };
    for round in 1..=rounds {
        push(&mut queue, at(0), round.cast_unsigned(), (0..series).map(|key| item(key, round)).collect());
    }
    queue.flush();
    store.serve(&mut queue, at(0));
    let repeated: i64 = (0..series).map(|key| has(key).min(rounds)).sum();
    assert_eq!(store.stored as u64, series * rounds.cast_unsigned() - repeated.cast_unsigned(), "all new samples");
    assert_eq!(queue.take_report().failed.samples, repeated.cast_unsigned(), "the others are counted");
    assert!(queue.is_empty() && queue.pending() == Counts::default());
    store.requests.len()
}

#[test]
fn a_refused_request_is_split_until_only_refused_samples_are_dropped() {
    assert!(check_split(2000, 1, |key| i64::from(key == 777)) <= 23);
    check_split(300, 10, |key| (key % 7).cast_signed());
}

#[test]
fn splitting_is_bounded_and_still_finds_the_first_new_sample() {
    assert!(check_split(300, 150, |_| 123) < 9000);
    assert!(check_split(5000, 9, |key| 7 + i64::from(key < 1234)) < 9000);
    assert!(check_split(1000, 100, |_| i64::MAX) < 9000, "a store that refuses everything");
}

#[test]
fn repeated_history_costs_few_of_the_newer_samples_in_its_request() {
    let mut queue = queue("");
    let mut store = StrictStore { newest: (0..50).map(|key| (key, 510)).collect(), ..StrictStore::default() };
    // Series by series, as in the copy of a new member. It uses up the budget.
    push(&mut queue, at(0), 1, (0..50).flat_map(|key| (1..=510).map(move |time| item(key, time))).collect());
    push(&mut queue, at(0), 2, (511..=520).flat_map(|time| (0..50).map(move |key| item(key, time))).collect());
    queue.flush();
    store.serve(&mut queue, at(0));
    assert!(store.stored >= 500 - 32, "{} of 500", store.stored);
    assert!(store.requests.len() < 15_000, "{}", store.requests.len());
}

#[test]
fn a_new_sender_without_budget_loses_no_samples_whose_timestamps_lag() {
    const ROUNDS: i64 = 160;
    for (series, sent_rounds) in [(60, 150), (60, 141), (200, 155), (200, 152), (500, 158)] {
        let time = |key: u64, round: i64| if key < 6 { round - 80 } else { round };
        let mut queue = queue("");
        let newest = (0..series).map(|key| (key, time(key, sent_rounds))).collect();
        let mut store = StrictStore { newest, ..StrictStore::default() };
        for round in 1..=ROUNDS {
            let items = |keys: std::ops::Range<u64>| keys.map(|key| item(key, time(key, round))).collect();
            push(&mut queue, at(0), 2 * round.cast_unsigned() - 1, items(0..6));
            push(&mut queue, at(0), 2 * round.cast_unsigned(), items(6..series));
        }
        queue.flush();
        store.serve(&mut queue, at(0));
        assert_eq!(store.stored as u64, series * (ROUNDS - sent_rounds).cast_unsigned(), "{series} {sent_rounds}");
        assert!(store.requests.len() < 12_000, "{}", store.requests.len());
    }
}

fn push_rounds(queue: &mut Queue, series: u64, rounds: i64) {
    for round in 1..=rounds {
        push(queue, at(0), round.cast_unsigned(), (0..series).map(|key| item(key, round)).collect());
    }
    queue.read_all(Duration::ZERO);
    queue.flush();
}

#[test]
fn a_request_that_has_arrived_without_a_response_costs_few_requests_and_no_loss() {
    let mut queue = queue("");
    push_rounds(&mut queue, 200, 15);
    queue.next_request(at(0)).unwrap();
    queue.answered(at(0), 0, Some(&response(Response::TIMEOUT)));
    let mut store = StrictStore { newest: (0..200).map(|key| (key, 10)).collect(), ..StrictStore::default() };
    store.serve(&mut queue, at(1000));
    let report = queue.take_report();
    assert_eq!((store.stored, report.repeated.samples, report.failed.samples), (1000, 2000, 0));
    assert!(store.requests.len() < 15, "{}", store.requests.len());
}

#[test]
fn a_backlog_of_few_series_costs_three_requests_for_each_that_is_in_doubt() {
    for samples_per_batch in [1, 500] {
        let fill = |queue: &mut Queue| {
            for (position, first) in (1..).zip((0..3000).step_by(samples_per_batch)) {
                let items = (0..10).flat_map(|key| (first..).take(samples_per_batch).map(move |time| item(key, time)));
                push(queue, at(0), position, items.collect());
            }
            queue.read_all(Duration::ZERO);
            queue.flush();
        };
        let mut killed = queue("");
        fill(&mut killed);
        let mut store = StrictStore::default();
        let mut saved = None;
        for number in 0..7 {
            let request = killed.next_request(at(0)).unwrap();
            if number == 2 {
                saved = killed.checkpoint();
            }
            for sample in request.items.iter() {
                store.newest.insert(sample.labels.get("key").unwrap().parse().unwrap(), sample.timestamp);
            }
            killed.answered(at(0), 0, Some(&response(204)));
        }
        let mut next = queue("").resuming(saved, 3000);
        fill(&mut next);
        store.serve(&mut next, at(0));
        let report = next.take_report();
        assert_eq!((store.stored, report.repeated.samples, report.failed.samples), (16_000, 10_000, 0));
        assert_eq!(store.requests.len(), 3 * 5 + 8, "{samples_per_batch}");
    }
}

#[test]
fn a_store_that_refuses_a_series_gets_no_probes_from_the_next_sender() {
    let refusing = || StrictStore { newest: [(99, i64::MAX)].into(), ..StrictStore::default() };
    let mut first = queue("");
    first.flush();
    for (position, expected) in [(1, Refusals::Repeats), (2, Refusals::Unknown)] {
        push(&mut first, at(0), position, vec![item(99, position.cast_signed())]);
        refusing().serve(&mut first, at(0));
        assert_eq!(first.checkpoint().unwrap().refusals, expected);
    }
    let checkpoint = Checkpoint {
        batches: Vec::new(),
        shards: vec![crate::checkpoint::ShardProgress::default()],
        ..first.checkpoint().unwrap()
    };
    let mut next = queue("").resuming(Some(checkpoint), 3);
    push_rounds(&mut next, 100, 3);
    let mut store = refusing();
    store.serve(&mut next, at(0));
    assert_eq!((store.stored, next.take_report().failed.samples), (297, 3));
}

#[test]
fn a_series_that_is_first_refused_after_an_outage_and_a_restart_costs_no_others() {
    let mut first = queue("");
    push_rounds(&mut first, 100, 3);
    first.next_request(at(0)).unwrap();
    first.answered(at(0), 0, None);
    let mut next = queue("").resuming(first.checkpoint(), 3);
    push_rounds(&mut next, 100, 3);
    let mut store = StrictStore { newest: [(99, i64::MAX)].into(), ..StrictStore::default() };
    store.serve(&mut next, at(0));
    assert_eq!((store.stored, next.take_report().failed.samples), (297, 3));
}

/// A member whose last batch was pulled late, so that its checkpoints do not show exactly what it has sent.
fn member_with_a_late_batch(checkpoint: Option<Checkpoint>) -> Queue {
    let queue = queue("max_samples_per_send: 60").with_sorting_delay(Duration::from_secs(3));
    let end = if checkpoint.is_some() { 4 } else { 0 };
    let mut queue = queue.resuming(checkpoint, end);
    for (position, time) in [(1, 10), (2, 30), (3, 20), (4, 40)] {
        push(&mut queue, at(0), position, (0..100).map(|key| item(key, time)).collect());
    }
    queue.read_all(Duration::from_secs(3));
    queue.flush();
    queue
}

/// The store takes `accepted` requests and is then away, while the sender changes `changes` times.
fn sender_after_an_outage(store: &mut StrictStore, accepted: usize, changes: usize) -> Queue {
    let mut queue = member_with_a_late_batch(None);
    store.serve_up_to(&mut queue, at(3000), accepted);
    for _ in 0..changes {
        queue.next_request(at(5000)).unwrap();
        queue.answered(at(5000), 0, None);
        queue = member_with_a_late_batch(queue.checkpoint());
    }
    queue
}

#[test]
fn batches_that_were_sent_in_part_before_an_outage_and_restarts_are_not_repeated() {
    for accepted in 0..6 {
        for changes in 1..=2 {
            let mut store = StrictStore::default();
            let mut queue = sender_after_an_outage(&mut store, accepted, changes);
            store.serve(&mut queue, at(6000));
            assert_eq!((store.stored, store.requests.concat().len()), (400, 400), "{accepted} {changes}");
        }
    }
}

#[test]
fn losses_after_an_outage_and_restarts_are_reported_and_cost_no_other_samples() {
    let mut store = StrictStore::default();
    let mut queue = sender_after_an_outage(&mut store, 1, 2);
    store.newest.extend([(98, i64::MAX), (99, i64::MAX)]);
    store.serve(&mut queue, at(6000));
    assert_eq!((store.stored, queue.take_report().failed.samples), (392, 8));

    let mut store = StrictStore::default();
    let mut queue = sender_after_an_outage(&mut store, 1, 2);
    store.oldest = 20;
    store.serve(&mut queue, at(6000));
    assert_eq!((store.stored, queue.take_report().failed.samples), (360, 40));
}

#[test]
fn a_timeout_or_a_kill_soon_after_an_outage_loses_no_sample() {
    for accepted in 1..6 {
        for answered in 0..6 - accepted {
            for is_killed in [false, true] {
                let mut store = StrictStore::default();
                let mut queue = sender_after_an_outage(&mut store, accepted, 1);
                store.serve_up_to(&mut queue, at(6000), answered);
                queue.next_request(at(6000)).unwrap();
                if is_killed {
                    queue = member_with_a_late_batch(queue.checkpoint());
                } else {
                    queue.answered(at(6000), 0, Some(&response(Response::TIMEOUT)));
                }
                store.serve(&mut queue, at(9000));
                let failed = queue.take_report().failed.samples;
                assert_eq!((store.stored, failed), (400, 0), "{accepted} {answered} {is_killed}");
            }
        }
    }
}

#[test]
fn a_sender_that_selects_other_samples_skips_none_by_their_place() {
    let mut store = StrictStore::default();
    let checkpoint = sender_after_an_outage(&mut store, 1, 1).checkpoint().unwrap();
    assert_eq!(checkpoint.started.len(), 1);
    let mut next = queue("").resuming(Some(checkpoint), 1);
    push(&mut next, at(0), 1, (100..200).map(|key| item(key, 10)).collect());
    next.read_all(Duration::ZERO);
    next.flush();
    store.serve(&mut next, at(0));
    assert_eq!(store.stored, 160);
}

#[test]
fn a_sample_that_a_late_one_has_pushed_back_is_sent_after_a_restart() {
    let member = |checkpoint| {
        let queue = queue("max_samples_per_send: 60").with_sorting_delay(Duration::from_secs(3));
        let mut queue = queue.resuming(checkpoint, 0);
        push(&mut queue, at(0), 1, (0..100).map(|key| item(key, 30)).collect());
        push(&mut queue, at(0), 2, vec![item(0, 20)]);
        queue.read_all(Duration::from_secs(3));
        queue.flush();
        queue
    };
    let mut store = StrictStore::default();
    let mut first = member(None);
    store.serve_up_to(&mut first, at(3000), 1);
    first.next_request(at(3000)).unwrap();
    store.serve(&mut member(first.checkpoint()), at(3000));
    assert_eq!((store.stored, store.newest[&0]), (101, 30));
}

#[test]
fn repeats_stay_no_loss_if_a_later_sample_is_too_old() {
    let mut next = queue("max_samples_per_send: 10").resuming(queue("").checkpoint(), 3);
    for (position, keys, time) in [(1, 0..10, 20), (2, 10..11, 5), (3, 0..10, 30)] {
        push(&mut next, at(0), position, keys.map(|key| item(key, time)).collect());
    }
    next.read_all(Duration::ZERO);
    next.flush();
    let mut store =
        StrictStore { oldest: 10, newest: (0..10).map(|key| (key, 20)).collect(), ..StrictStore::default() };
    store.serve(&mut next, at(0));
    assert_eq!((store.stored, next.take_report().failed.samples), (10, 1));
}

/// Batches of three jobs, each with some of its job's series. One in four arrives after the next ones.
fn batches_out_of_order(random: &mut Random) -> Vec<Vec<QueuedItem>> {
    let mut batches = Vec::new();
    for round in 1..=12 {
        for job in 0..3 {
            let keys = (job * 100..).take(20).filter(|_| random.below(5) > 0);
            let batch = Vec::from_iter(keys.map(|key| item(key, round)));
            let overtaken_by = if random.below(4) == 0 { random.below(8) } else { 0 };
            batches.push((batches.len() as u64 + overtaken_by, batch));
        }
    }
    batches.sort_by_key(|(arrival, _)| *arrival);
    batches.into_iter().map(|(_, batch)| batch).collect()
}

/// Changes the sender during an outage, or by a kill a few requests after its checkpoint. Returns the reported loss.
fn check_changes_of_sender(seed: u64, changes: usize) -> u64 {
    let mut random = Random::new(seed);
    let batches = batches_out_of_order(&mut random);
    let config = format!("max_samples_per_send: {}, min_shards: {}", random.pick(&[7, 30]), random.pick(&[1, 3]));
    let member = |checkpoint, end| {
        let mut queue = queue(&config).with_sorting_delay(Duration::from_secs(3)).resuming(checkpoint, end);
        for (position, batch) in (1..).zip(&batches) {
            push(&mut queue, at(0), position, batch.clone());
        }
        queue.read_all(Duration::from_secs(3));
        queue.flush();
        queue
    };
    let mut store = StrictStore::default();
    let mut queue = member(None, 0);
    let mut failed = 0;
    for _ in 0..changes {
        store.serve_up_to(&mut queue, at(3000), random.index(8));
        let is_away = random.below(2) == 0;
        while is_away && let Some(request) = queue.next_request(at(5000)) {
            queue.answered(at(5000), request.shard, None);
        }
        let checkpoint = queue.checkpoint();
        if !is_away {
            store.serve_up_to(&mut queue, at(3000), random.index(4));
        }
        failed += queue.take_report().failed.samples;
        queue = member(checkpoint, batches.len() as u64);
    }
    store.serve(&mut queue, at(6000));
    assert_eq!(store.stored, batches.concat().len(), "seed {seed}, {changes} changes");
    failed + queue.take_report().failed.samples
}

#[test]
fn two_changes_of_the_sender_lose_no_sample_and_one_reports_no_loss() {
    for seed in harness::seeds(200) {
        assert_eq!(check_changes_of_sender(seed, 1), 0, "seed {seed}");
        check_changes_of_sender(seed, 2);
    }
}

#[test]
fn refused_samples_that_were_logged_after_a_restart_are_reported() {
    let mut next = queue("").resuming(queue("").checkpoint(), 1);
    push(&mut next, at(0), 1, (0..10).map(|key| item(key, 20)).collect());
    push(&mut next, at(0), 2, (10..15).map(|key| item(key, 5)).collect());
    next.read_all(Duration::ZERO);
    next.flush();
    let mut store = StrictStore { newest: (0..15).map(|key| (key, 20)).collect(), ..StrictStore::default() };
    store.serve(&mut next, at(0));
    let report = next.take_report();
    assert_eq!((report.repeated.samples, report.failed.samples), (10, 5));
}

#[test]
fn two_requests_in_a_row_that_arrive_without_a_response_are_no_loss() {
    let mut queue = queue("max_samples_per_send: 60");
    push_rounds(&mut queue, 100, 3);
    let mut store = StrictStore::default();
    let mut timeouts = 0;
    let mut now = at(0);
    while let Some(request) = queue.next_request(now) {
        if request.items.len() < 60 || request.attempt > 0 || timeouts == 2 {
            store.answer(&mut queue, now, request);
            continue;
        }
        store.take(&request);
        queue.answered(now, 0, Some(&response(Response::TIMEOUT)));
        timeouts += 1;
        now = at(timeouts * 1000);
    }
    assert_eq!((timeouts, store.stored, queue.take_report().failed.samples), (2, 300, 0));
}

#[test]
fn batches_that_a_new_sender_pulls_after_its_start_may_be_repeats() {
    let mut store = StrictStore::default();
    let mut first = queue("");
    push_rounds(&mut first, 10, 2);
    let checkpoint = first.checkpoint();
    store.serve(&mut first, at(0));
    let mut next = queue("").resuming(checkpoint, 1);
    push_rounds(&mut next, 10, 2);
    store.serve(&mut next, at(0));
    let report = next.take_report();
    assert_eq!((report.repeated.samples, report.failed.samples), (20, 0));
}

#[test]
fn samples_that_became_too_old_during_a_restart_cost_no_others_of_their_request() {
    let mut first = queue("");
    push_rounds(&mut first, 10, 100);
    first.next_request(at(0)).unwrap();
    let mut next = queue("").resuming(first.checkpoint(), 100);
    push_rounds(&mut next, 10, 100);
    let mut store = StrictStore { oldest: 41, ..StrictStore::default() };
    store.serve(&mut next, at(0));
    assert_eq!((store.stored, next.take_report().failed.samples), (600, 400));
}

#[test]
fn a_probe_of_a_series_that_is_always_refused_costs_no_others() {
    let mut queue = queue("");
    for round in 1..=6_u64 {
        let keys = (round % 2 * 100..).take(100).chain([999]);
        push(&mut queue, at(0), round, keys.map(|key| item(key, round.cast_signed())).collect());
    }
    queue.flush();
    queue.next_request(at(0)).unwrap();
    queue.answered(at(0), 0, Some(&response(Response::TIMEOUT)));
    let mut store = StrictStore { newest: [(999, i64::MAX)].into(), ..StrictStore::default() };
    store.serve(&mut queue, at(1000));
    assert_eq!(store.stored, 600);
}

#[test]
fn a_store_that_refuses_everything_after_a_restart_is_reported() {
    for (status, message) in [(400, "invalid"), (400, ""), (400, "out of bounds"), (401, "")] {
        // Only the number of refusals shows that a store without a message has another reason.
        let rounds: i64 = if (status, message) == (400, "") { 1500 } else { 15 };
        let mut next = queue("").resuming(queue("").checkpoint(), 1500);
        push_rounds(&mut next, 2, rounds);
        while let Some(request) = next.next_request(at(0)) {
            next.answered(at(0), request.shard, Some(&Response { message: message.to_owned(), ..response(status) }));
        }
        assert_eq!(next.take_report().failed.samples, 2 * rounds.cast_unsigned(), "{status} {message}");
    }
}

/// Sends 20 rounds of 2,000 series to a store that takes a sample twice, but no older one, and never takes 20 of the
/// series. One more is refused for ten rounds. Returns the number of requests in each round.
fn check_refused_series(keeps_valid_samples: bool, message: &str) -> Vec<usize> {
    let mut queue = queue("");
    queue.flush();
    let mut newest = vec![0; 2000];
    let mut stored = std::collections::BTreeSet::new();
    let mut requests = vec![0; 20];
    for (round, count) in (1..).zip(&mut requests) {
        let now = at(round * 10_000);
        push(&mut queue, now, round, (0..2000).map(|key| item(key, round.cast_signed())).collect());
        while let Some(request) = queue.next_request(now) {
            *count += 1;
            let samples =
                request.items.iter().map(|item| (item.labels.get("key").unwrap().parse().unwrap(), item.timestamp));
            let is_valid =
                |&(key, time): &(usize, i64)| key % 100 != 0 && (key != 7 || time > 10) && time >= newest[key];
            let valid: Vec<(usize, i64)> = samples.filter(is_valid).collect();
            let is_accepted = valid.len() == request.items.len();
            for (key, time) in valid.into_iter().filter(|_| is_accepted || keeps_valid_samples) {
                newest[key] = time;
                stored.insert((key, time));
            }
            let refusal = Response { message: message.to_owned(), ..response(400) };
            queue.answered(now, request.shard, Some(&if is_accepted { response(204) } else { refusal }));
        }
        assert!(queue.is_empty() && queue.pending() == Counts::default());
    }
    assert_eq!(stored.len(), 20 * 1980 - 10, "all valid samples");
    requests
}

#[test]
fn series_that_mimir_or_cortex_refuse_cost_no_requests() {
    for message in [
        "received a series whose label value length exceeds the limit (err-mimir-label-value-too-long)",
        "user=team: per-user series limit of 1980 exceeded",
    ] {
        assert_eq!(check_refused_series(true, message), [1; 20]);
    }
}

#[test]
fn another_store_that_keeps_valid_samples_is_recognised_by_a_witness() {
    assert_eq!(check_refused_series(true, "")[3..], [1; 17]);
}

#[test]
fn a_store_that_refuses_whole_requests_gets_every_valid_sample() {
    for message in ["", r#"invalid series {user="a"}"#, "too large (err-mimir-distributor-max-write-message-size)"] {
        check_refused_series(false, message);
    }
}
