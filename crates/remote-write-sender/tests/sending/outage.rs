//! Restarts, reloads and long outages, with simulated time.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use disk::{Disk, SimDisk};
use model::{Labels, Metadata, SampleValue, TimestampMs};
use remote_write_queue::DestinationResponse;
use remote_write_sender::{Dependencies, Options, RemoteWriteSender, SenderMetrics};
use tokio::time::{Instant, sleep};

use crate::fake_wal::FakeWal;
use crate::store::{FakeTransport, MockResponse, Store};

const START: i64 = 1_700_000_000_000;

struct Process {
    began: Instant,
    disk: SimDisk,
    log: Arc<FakeWal>,
    store: Arc<Store>,
    options: Options,
}

impl Process {
    fn new(log: FakeWal) -> Process {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new("/data")).unwrap();
        let options = Options { flush_deadline: Duration::from_secs(1), ..Options::default() };
        Process { began: Instant::now(), disk, log: Arc::new(log), store: Arc::new(Store::new(Vec::new())), options }
    }

    fn now(&self) -> TimestampMs {
        TimestampMs(START + i64::try_from(self.began.elapsed().as_millis()).unwrap())
    }

    fn start(&self, remote_write: &str) -> RemoteWriteSender {
        let began = self.began;
        let now = move || TimestampMs(START + i64::try_from(began.elapsed().as_millis()).unwrap());
        let parts = Dependencies {
            wal: self.log.clone(),
            transport: Arc::new(FakeTransport(self.store.clone())),
            clock: Arc::new(now),
            disk: Arc::new(self.disk.clone()),
            folder: "/data".into(),
            metrics: SenderMetrics::default(),
        };
        let sender = RemoteWriteSender::open(self.options, parts);
        apply(&sender, remote_write);
        sender
    }

    /// Writes a sample `name` = `value`.
    fn write(&self, name: &str, value: u32) {
        let labels = Labels::from_pairs([("__name__", name)]).unwrap();
        let now = self.now();
        self.log.write(now, &[(labels, vec![(now.0, SampleValue::Float(f64::from(value)))])]);
    }

    fn reachable(&self, is_open: bool) {
        self.store.is_open.store(is_open, Ordering::Relaxed);
    }
}

fn apply(sender: &RemoteWriteSender, remote_write: &str) {
    let text = format!("remote_write: [{remote_write}]");
    let config = config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap();
    assert_eq!(sender.apply(&config).len(), 0);
}

const ENTRY: &str = "{url: 'http://store', queue_config: {batch_send_deadline: 100ms}}";

async fn seconds(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn what_was_not_delivered_is_sent_after_a_restart() {
    let process = Process::new(FakeWal::new());
    process.write("a", 0);
    let sender = process.start(ENTRY);
    process.write("a", 1);
    seconds(5).await;
    assert_eq!(process.store.values(), ["1"], "samples from before the entry was added are not sent");
    process.reachable(false);
    process.write("a", 2);
    seconds(5).await;
    sender.stop().await;
    process.write("a", 3);
    // This time the process is killed.
    let sender = process.start(ENTRY);
    process.write("a", 4);
    seconds(5).await;
    drop(sender);
    process.reachable(true);
    let sender = process.start(ENTRY);
    seconds(10).await;
    assert_eq!(process.store.values(), ["1", "2", "3", "4"]);
    sender.stop().await;
    let sender = process.start(ENTRY);
    process.write("a", 5);
    seconds(10).await;
    assert_eq!(process.store.values(), ["1", "2", "3", "4", "5"], "nothing is sent twice");
    sender.stop().await;
}

#[tokio::test(start_paused = true)]
async fn corrupt_positions_are_a_problem() {
    let process = Process::new(FakeWal::new());
    process.disk.replace(Path::new("/data/remote_write.json"), b"{").unwrap();
    let problems = process.start(ENTRY).problems();
    assert!(problems[0].description.contains("remote_write.json was corrupt"), "{problems:?}");
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_was_just_added_survives_a_kill() {
    let process = Process::new(FakeWal::new());
    process.reachable(false);
    let sender = process.start(ENTRY);
    process.write("a", 1);
    drop(sender);
    process.reachable(true);
    let sender = process.start(ENTRY);
    seconds(5).await;
    assert_eq!(process.store.values(), ["1"]);
    sender.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_reload_loses_nothing_and_a_removed_entry_releases_the_log() {
    let process = Process::new(FakeWal::new());
    let sender = process.start("{url: 'http://store', name: x, queue_config: {batch_send_deadline: 100ms}}");
    process.reachable(false);
    process.write("a", 1);
    seconds(5).await;
    assert_eq!(process.log.held_from(), Some(1));
    apply(&sender, "{url: 'http://moved', name: x, headers: {A: b}}");
    process.write("a", 2);
    seconds(5).await;
    apply(&sender, "{url: 'http://moved', name: renamed}");
    process.write("a", 3);
    seconds(5).await;
    process.reachable(true);
    seconds(20).await;
    assert_eq!(process.store.values(), ["1", "2", "3"]);
    assert_eq!(process.log.held_from(), Some(4));
    apply(&sender, "");
    seconds(5).await;
    assert_eq!(process.log.held_from(), None);
    sender.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_away_for_too_long_loses_the_oldest_samples() {
    let mut process = Process::new(FakeWal::new());
    process.options.backlog_bytes_max = 20_000;
    let sender = process.start("{url: 'http://store', queue_config: {capacity: 10, max_samples_per_send: 5}}");
    process.reachable(false);
    for value in 0..1000 {
        process.write("a", value);
        sleep(Duration::from_millis(100)).await;
    }
    assert!(process.log.held_from().unwrap() > 500, "the log before the limit is released");
    process.reachable(true);
    seconds(60).await;
    let arrived: Vec<u32> = process.store.values().iter().map(|value| value.parse().unwrap()).collect();
    assert!(arrived.is_sorted() && arrived.first() == Some(&0) && arrived.last() == Some(&999), "{arrived:?}");
    let gaps = arrived.array_windows().filter(|[a, b]| a + 1 != *b).count();
    assert!(gaps >= 1 && (200..500).contains(&arrived.len()), "{gaps} gaps, {} samples", arrived.len());
    sender.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failing_requests_and_dropped_samples_are_problems() {
    let process = Process::new(FakeWal::new());
    let sender = process.start("{url: 'http://store', queue_config: {sample_age_limit: 1m}}");
    let names = || sender.problems().into_iter().map(|problem| problem.name).collect::<Vec<_>>();
    process.reachable(false);
    process.write("a", 1);
    seconds(10).await;
    assert_eq!(names(), [""; 0], "a short outage is none");
    seconds(40).await;
    assert_eq!(names(), ["NarthexRemoteWriteFailing"]);
    assert!(sender.problems()[0].description.contains("connection refused"));
    seconds(30).await;
    process.reachable(true);
    process.write("a", 2);
    seconds(10).await;
    assert_eq!(names(), ["NarthexRemoteWriteLosesSamples"]);
    seconds(300).await;
    assert_eq!(names(), [""; 0]);
    sender.stop().await;
}

#[tokio::test(start_paused = true)]
async fn metadata_is_sent_at_intervals_until_it_arrives() {
    let mut log = FakeWal::new();
    log.metadata = ["a", "b", "c"].map(|name| (name.to_owned(), Metadata::default())).into();
    let process = Process::new(log);
    let sender = process.start("{url: 'http://store', metadata_config: {send_interval: 10s, max_samples_per_send: 2}}");
    process.reachable(false);
    seconds(11).await;
    process.reachable(true);
    seconds(14).await;
    let families: Vec<Vec<String>> =
        process.store.seen.lock().unwrap().iter().map(|seen| seen.families.clone()).collect();
    assert_eq!(families, [vec!["a", "b"], vec!["c"], vec!["a", "b"], vec!["c"]]);
    sender.stop().await;
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_samples_are_a_problem_if_they_are_too_old_or_keep_arising() {
    for (message, quiet_minutes) in [("out of order sample", 5), ("out of bounds", 0)] {
        let reply = |status| {
            let response =
                DestinationResponse { status, message: message.to_owned(), ..DestinationResponse::default() };
            MockResponse { response: Some(response), ..MockResponse::default() }
        };
        let mut process = Process::new(FakeWal::new());
        process.store = Arc::new(Store::new([502, 400, 415].repeat(6).into_iter().map(reply).collect()));
        let sender = process.start("{url: 'http://store', metadata_config: {send: false}}");
        seconds(1).await;
        for minute in 0..=quiet_minutes {
            assert!(sender.problems().is_empty(), "{message}, minute {minute}");
            process.write("a", minute);
            seconds(65).await;
        }
        let problem = sender.problems().remove(0);
        assert!(problem.description.ends_with(&format!("400 Bad Request: {message}")), "{problem:?}");
        assert!(problem.advice.contains("out_of_order_time_window"), "{problem:?}");
        seconds(120).await;
        assert!(sender.problems().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_possible_repeat_is_a_problem_only_if_halving_gives_up_and_then_too_briefly_for_an_alert() {
    for (series, problems) in [(100, 0), (500, 1)] {
        let reply = |status| MockResponse {
            response: Some(DestinationResponse { status, ..DestinationResponse::default() }),
            ..MockResponse::default()
        };
        let mut process = Process::new(FakeWal::new());
        process.store = Arc::new(Store::new([502, 400, 415, 400].map(reply).into()));
        let sender = process.start("{url: 'http://store', metadata_config: {send: false}}");
        seconds(1).await;
        let now = process.now();
        let labels = |n| Labels::from_pairs([("__name__", format!("m{n}").as_str())]).unwrap();
        let batch = Vec::from_iter((0..series).map(|n| (labels(n), vec![(now.0, SampleValue::Float(1.0))])));
        process.log.write(now, &batch);
        seconds(10).await;
        assert_eq!(sender.problems().len(), problems);
        seconds(120).await;
        assert!(sender.problems().is_empty());
    }
}
