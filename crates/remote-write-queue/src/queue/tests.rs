mod rejections;
mod store;
mod stories;

use harness::Random;
use model::{Labels, SampleValue};
use remote_write::SentValue;

use self::store::{Kind, Store};
use super::*;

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
    queue.push(now, position, items);
    queue.read_to(position + 1);
}

fn times(request: Option<ShardRequest>) -> Vec<i64> {
    request.iter().flat_map(|request| request.items.iter().map(|item| item.timestamp)).collect()
}

fn response(status: u16) -> DestinationResponse {
    DestinationResponse { status, ..DestinationResponse::default() }
}

#[test]
fn full_requests_leave_at_once_and_the_rest_at_the_deadline() {
    let mut queue = queue("max_samples_per_send: 3, batch_send_deadline: 2s");
    push(&mut queue, at(5000), 1, (0..5).map(|time| item(0, time)).collect());
    assert_eq!(times(queue.next_request(at(5000))), [0, 1, 2]);
    assert_eq!(queue.next_request(at(5000)).map(|r| r.attempt), None, "one request at a time");
    assert_eq!(queue.on_response(at(5100), 0, Some(&response(204))), DeliveryVerdict::Delivered);
    assert_eq!(queue.needed_from(), 1);
    assert_eq!(queue.wake_at(), Some(Duration::from_millis(7100)));
    assert!(queue.next_request(at(7099)).is_none());
    assert_eq!(times(queue.next_request(at(7100))), [3, 4]);
    queue.on_response(at(7200), 0, Some(&response(403)));
    assert_eq!((queue.needed_from(), queue.is_empty(), queue.pending()), (2, true, ItemCounts::default()));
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
    queue.on_response(at(1000), 0, None);
    assert_eq!(queue.wake_at(), Some(Duration::from_millis(1500)));
    let second = queue.next_request(at(1500)).unwrap();
    assert_eq!(second.attempt, 1);
    assert_eq!(times(Some(second)), [0, 900]);
    queue.on_response(at(1500), 0, Some(&response(503)));
    assert_eq!(times(queue.next_request(at(2300))), [900]);
    assert_eq!(queue.needed_from(), 2);
    queue.on_response(at(2300), 0, Some(&response(503)));
    assert!(queue.next_request(at(3100)).is_none(), "nothing is left of the request");
    assert_eq!((queue.needed_from(), queue.is_empty()), (3, true));
    let report = queue.take_report();
    assert_eq!((report.sent.samples, report.retried.samples, report.too_old.samples), (5, 3, 2));
}

#[test]
fn the_store_says_what_it_has_written() {
    let written = |text: &str| DestinationResponse {
        status: 204,
        samples_written: text.to_owned(),
        ..DestinationResponse::default()
    };
    for (message, response, failed) in [
        (RemoteWriteMessage::V1, written(""), 0),
        (RemoteWriteMessage::V1, written("0"), 2),
        (RemoteWriteMessage::V2, written(""), 2),
        (RemoteWriteMessage::V2, written("many"), 2),
        (RemoteWriteMessage::V2, written("1"), 1),
        (RemoteWriteMessage::V2, written("2"), 0),
        (RemoteWriteMessage::V2, DestinationResponse { status: 400, ..written("1") }, 1),
        (RemoteWriteMessage::V2, DestinationResponse { status: 400, ..written("2") }, 2),
        (RemoteWriteMessage::V2, DestinationResponse { status: 429, ..written("2") }, 2),
    ] {
        let mut queue = Queue::new(config(""), message, 1, at(0));
        push(&mut queue, at(0), 1, vec![item(0, 1), item(0, 2)]);
        queue.next_request(at(9000)).unwrap();
        queue.on_response(at(9000), 0, Some(&response));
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
    queue.on_response(at(0), 0, Some(&response(204)));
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
        assert!(queue.has_capacity());
        push(&mut queue, at(0), 2, vec![item(0, capacity)]);
        assert!(!queue.has_capacity());
    }
}

/// Random responses and loads. Samples of a series must leave in order, none may get lost, and the remembered position
/// must never be after a sample that is still needed.
#[test]
fn samples_of_a_series_stay_in_order_whatever_the_store_answers() {
    for seed in harness::seeds(30) {
        let mut random = Random::new(seed);
        let mut queue = queue("max_samples_per_send: 5, capacity: 40, max_shards: 8, batch_send_deadline: 100ms");
        let mut open = Vec::<(u64, ShardRequest)>::new();
        let mut next = 1_u64;
        let mut newest = [0; 20];
        let mut delivered = 0;
        let mut shard_counts = std::collections::BTreeSet::new();
        for ms in (0..400_000).step_by(50) {
            let now = at(ms);
            if queue.has_capacity() && ms < 300_000 {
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
                queue.on_response(now, request.shard, Some(&response(status)));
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

#[test]
fn a_batch_that_was_pulled_late_is_sent_before_newer_ones() {
    let mut queue = queue("batch_send_deadline: 1ms").with_sorting_delay(Duration::from_secs(3));
    let mut store = Store::new(Kind::Prometheus);
    for (ms, position, timestamp) in [(0, 1, 30), (1000, 2, 40), (2000, 3, 10), (2000, 4, 20)] {
        push(&mut queue, at(ms), position, vec![item(1, timestamp)]);
        queue.read_all(at(ms).elapsed);
        store.serve(&mut queue, at(ms));
    }
    queue.read_all(at(3000).elapsed);
    [3000, 3001].into_iter().for_each(|ms| store.serve(&mut queue, at(ms)));
    assert_eq!((store.has.len(), queue.needed_from()), (1, 1), "the first record is not sent yet");
    queue.read_all(at(5000).elapsed);
    [5000, 5001].into_iter().for_each(|ms| store.serve(&mut queue, at(ms)));
    assert_eq!((store.requests.concat(), store.has.len(), queue.needed_from()), (vec![10, 20, 30, 40], 4, 5));
}
