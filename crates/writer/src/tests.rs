//! Tests with a group of one member. Those with groups of three are in the other files.

mod coalescing;
mod faults;
mod groups;
mod holding;
mod moves;
mod shedding;
mod support;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use batch::{Batch, SectionColumn};
use model::{DurationMs, Labels, SeriesId, TenantId, TimestampMs};
use replication::replica::{NotNow, PushReply};
use storage::{AppendError, Appender, RejectReason, SampleSource};

use crate::testing::{ACCEPTED, replying};
use crate::{Limits, Writer};

/// A fake replica that stores samples in memory.
#[derive(Default)]
struct FakeReplica {
    labels: BTreeMap<SeriesId, Labels>,
    samples: Vec<(String, i64, f64)>,
    batches: usize,
    definitions: usize,
    /// The reply to the next batch, which is not stored.
    reply: Option<PushReply>,
}

type SharedReplica = Arc<Mutex<FakeReplica>>;

impl FakeReplica {
    fn push(&mut self, batch: &Batch) -> PushReply {
        if let Some(reply) = self.reply.take() {
            return reply;
        }
        self.batches += 1;
        let mut unknown = Vec::new();
        for column in batch.sections().flat_map(|s| s.columns()) {
            match column {
                SectionColumn::Definitions(d) => {
                    for d in d {
                        self.definitions += 1;
                        self.labels.insert(d.id, d.labels.to_labels());
                    }
                }
                SectionColumn::Floats(f) => f.for_each_run(|id, samples| match self.labels.get(&id) {
                    Some(l) => self.samples.extend(samples.map(|(t, v)| (l.to_string(), t, v))),
                    None => unknown.push(id),
                }),
                SectionColumn::Exemplars(e) => {
                    unknown.extend(e.map(|e| e.id).filter(|id| !self.labels.contains_key(id)))
                }
                SectionColumn::Histograms(_) | SectionColumn::Metadata(_) => {}
            }
        }
        if unknown.is_empty() { ACCEPTED } else { PushReply::Need(unknown) }
    }
}

struct Series(Vec<(Labels, Vec<(i64, f64)>)>);

impl SampleSource for Series {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for (labels, samples) in &self.0 {
            if let Some(id) = appender.series(labels, samples.len() as u64) {
                samples.iter().for_each(|(t, v)| appender.sample(id, *t, *v));
            }
        }
        Ok(())
    }
}

const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

fn labels(n: u32) -> Labels {
    Labels::from_pairs([("__name__", "m"), ("n", &n.to_string())]).unwrap()
}

fn writer() -> (SharedReplica, Writer) {
    let replica = SharedReplica::default();
    let member = replica.clone();
    (replica, replying(move |batch| member.lock().unwrap().push(batch), Limits::default()))
}

async fn write(writer: &Writer, series: Series) -> Result<storage::AppendOutcome, AppendError> {
    writer.write(&TenantId::anonymous(), &series, NOW).await
}

#[tokio::test]
async fn labels_are_sent_once_also_for_more_series_than_the_writer_remembers() {
    let replica = SharedReplica::default();
    let member = replica.clone();
    let limits = Limits { known_series_max: 64, ..Limits::default() };
    let writer = replying(move |batch| member.lock().unwrap().push(batch), limits);
    let series = |count, round| (0..count).map(|n| (labels(n), vec![(NOW.0 + round, 1.0)])).collect::<Vec<_>>();
    for (round, count) in [(0, 1000), (1, 1000), (2, 1010), (3, 1010)] {
        assert_eq!(write(&writer, Series(series(count, round))).await.unwrap().stored_samples, u64::from(count));
        assert_eq!(replica.lock().unwrap().definitions, count as usize);
    }
    // An invalid series is rejected although it was taken for a known one.
    let long = Labels::from_pairs([("n", "x".repeat(300 << 10).as_str())]).unwrap();
    let outcome = write(&writer, Series([series(10, 4), vec![(long, vec![(NOW.0, 1.0)])]].concat())).await.unwrap();
    assert_eq!((outcome.stored_samples, outcome.rejections[0].reason), (10, RejectReason::InvalidLabels));
    let memory = limits::Memory::new(limits::MemoryPlan::new(Some(4 << 30), limits::MemoryRole::All));
    assert!(Limits::within(&memory).known_series_max > 20_000_000);
}

#[tokio::test]
async fn labels_are_sent_once_and_again_on_request() {
    let (replica, writer) = writer();
    for round in 0..3 {
        let series = vec![(labels(1), vec![(NOW.0 + round, 1.0)]), (labels(2), vec![(NOW.0 + round, 2.0)])];
        write(&writer, Series(series)).await.unwrap();
    }
    let counted = |held: std::sync::MutexGuard<'_, FakeReplica>| (held.definitions, held.batches);
    assert_eq!(counted(replica.lock().unwrap()), (2, 3));
    replica.lock().unwrap().labels.clear();
    write(&writer, Series(vec![(labels(1), vec![(NOW.0 + 9, 1.0)])])).await.unwrap();
    let held = replica.lock().unwrap();
    assert_eq!((held.definitions, held.samples.len()), (3, 7));
    assert_eq!(held.batches, 6, "a rejected batch, the definitions, and the same batch again");
}

/// A source with one series by its id. It returns the labels on request, and counts the requests.
struct SeriesById(SeriesId, Option<Labels>, std::sync::atomic::AtomicUsize);

impl SampleSource for SeriesById {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        let labels = || {
            self.2.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            self.1.clone()
        };
        if let Some(id) = appender.known_series(self.0, labels, 1) {
            appender.sample(id, NOW.0, 1.0);
        }
        Ok(())
    }
}

#[tokio::test]
async fn labels_of_a_known_series_are_requested_only_when_needed() {
    let (replica, writer) = writer();
    let id = SeriesId::compute(&TenantId::anonymous(), &labels(1), &mut Vec::new());
    let source = SeriesById(id, Some(labels(1)), Default::default());
    let write =
        async |source: &SeriesById| writer.write(&TenantId::anonymous(), source, NOW).await.unwrap().stored_samples;
    assert_eq!((write(&source).await, write(&source).await), (1, 1));
    assert_eq!(source.2.load(std::sync::atomic::Ordering::Relaxed), 1);
    replica.lock().unwrap().labels.clear();
    assert_eq!(write(&source).await, 1);
    assert_eq!(source.2.load(std::sync::atomic::Ordering::Relaxed), 2);
    assert_eq!(replica.lock().unwrap().samples.len(), 3);
    // If the source has no labels, or those of another series, nothing is written.
    let other = SeriesId(id.0 ^ 1);
    assert_eq!(write(&SeriesById(other, None, Default::default())).await, 0);
    assert_eq!(write(&SeriesById(other, Some(labels(2)), Default::default())).await, 0);
}

/// Like [`SeriesById`], with the epoch of the last write.
struct WrittenAt(SeriesById, Option<u64>);

impl SampleSource for WrittenAt {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        appender.last_written_at(self.1);
        if let Some(id) = appender.remembered_series(self.0.0, || self.0.1.clone(), 1) {
            appender.sample(id, NOW.0, 1.0);
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_series_wrongly_assumed_known_is_defined_on_request() {
    let (replica, writer) = writer();
    let id = SeriesId::compute(&TenantId::anonymous(), &labels(1), &mut Vec::new());
    // The source claims that the series was written, but the replica does not know it.
    let epoch = writer.epoch();
    let source = WrittenAt(SeriesById(id, Some(labels(1)), Default::default()), Some(epoch));
    let written = writer.write(&TenantId::anonymous(), &source, NOW).await.unwrap();
    assert_eq!((written.stored_samples, replica.lock().unwrap().definitions), (1, 1));
    assert_ne!(writer.epoch(), epoch, "forgetting a series changes the epoch");
    let batches = replica.lock().unwrap().batches;
    let source = WrittenAt(source.0, Some(writer.epoch()));
    writer.write(&TenantId::anonymous(), &source, NOW).await.unwrap();
    let held = replica.lock().unwrap();
    assert_eq!((held.batches, held.definitions, held.samples.len()), (batches + 1, 1, 2));
}

#[tokio::test]
async fn samples_outside_the_window_are_rejected() {
    let (replica, writer) = writer();
    let health = health::ProblemRegistry::default();
    let writer = writer.with_health(&health);
    let hour = 3_600_000;
    let minute = 60_000;
    let samples = vec![
        (NOW.0 - 3 * hour, 1.0),
        (NOW.0 - 3 * hour - 1, 2.0),
        (NOW.0 + 10 * minute, 3.0),
        (NOW.0 + 10 * minute + 1, 4.0),
    ];
    let outcome = write(&writer, Series(vec![(labels(1), samples)])).await.unwrap();
    assert_eq!(outcome.stored_samples, 2);
    let reasons: Vec<_> = outcome.rejections.iter().map(|r| (r.reason, r.sample_count)).collect();
    assert_eq!(reasons, [(RejectReason::TooOld, 1), (RejectReason::TooFarInFuture, 1)]);
    let listed: Vec<String> = health.own(NOW).into_iter().map(|listed| listed.problem.subject).collect();
    assert_eq!(listed, ["too_far_in_future", "too_old"]);
    assert_eq!(replica.lock().unwrap().samples.iter().map(|s| s.2).collect::<Vec<_>>(), [1.0, 3.0]);
}

#[tokio::test]
async fn a_clock_that_jumps_ahead_makes_nothing_too_old() {
    let (replica, writer) = writer();
    let writer = writer.with_settled_clock(Arc::new(|| NOW));
    let jumped = NOW + DurationMs::hours(6);
    assert_eq!(writer.admission(jumped).oldest, NOW - DurationMs::hours(3));
    assert_eq!(writer.admission(NOW - DurationMs::hours(1)).oldest, NOW - DurationMs::hours(4));
    let outcome = writer.write(&TenantId::anonymous(), &Series(vec![(labels(1), vec![(NOW.0, 1.0)])]), jumped).await;
    assert_eq!((outcome.unwrap().stored_samples, replica.lock().unwrap().samples.len()), (1, 1));
}

/// The source claims that the series was written, but no longer has its labels.
#[tokio::test]
async fn series_without_labels_are_skipped() {
    let (replica, writer) = writer();
    let id = SeriesId::compute(&TenantId::anonymous(), &labels(1), &mut Vec::new());
    let source = WrittenAt(SeriesById(id, None, Default::default()), Some(writer.epoch()));
    let written = writer.write(&TenantId::anonymous(), &source, NOW).await.unwrap();
    assert_eq!((written.stored_samples, replica.lock().unwrap().definitions), (0, 0));
    assert_eq!(writer.stats().open_requests, 0);
}

/// A source that passes all samples first, and then an exemplar of each series.
struct WithExemplars(Vec<(SeriesId, Option<Labels>)>);

impl SampleSource for WithExemplars {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for (id, labels) in &self.0 {
            if let Some(id) = appender.known_series(*id, || labels.clone(), 1) {
                appender.sample(id, NOW.0, 1.0);
            }
        }
        self.0.iter().for_each(|(id, _)| appender.exemplar(*id, NOW.0, 1.0, &Labels::default()));
        Ok(())
    }
}

#[tokio::test]
async fn exemplars_of_rejected_series_do_not_affect_other_series() {
    let (replica, writer) = writer();
    let too_long = Labels::from_pairs([("__name__", "m"), ("long", &"x".repeat(270_000))]).unwrap();
    let id = |labels: &Labels| SeriesId::compute(&TenantId::anonymous(), labels, &mut Vec::new());
    let good = labels(1);
    let forgotten = labels(2);
    let source = WithExemplars(vec![(id(&too_long), Some(too_long)), (id(&forgotten), None), (id(&good), Some(good))]);
    for _ in 0..2 {
        let outcome = writer.write(&TenantId::anonymous(), &source, NOW).await.unwrap();
        assert_eq!((outcome.stored_samples, outcome.stored_exemplars), (1, 1));
    }
    assert_eq!(replica.lock().unwrap().samples.len(), 2);
}

#[tokio::test]
async fn large_requests_are_split_into_batches() {
    let (replica, writer) = writer();
    let long = "x".repeat(60_000);
    let of = |n: u32| Labels::from_pairs([("__name__", "m"), ("n", &n.to_string()), ("long", &long)]).unwrap();
    let series = (0..50).map(|n| (of(n), vec![(NOW.0, 1.0)])).collect();
    assert_eq!(write(&writer, Series(series)).await.unwrap().stored_samples, 50);
    let many = (0..100_000).map(|i| (NOW.0 - i, 1.0)).collect();
    assert_eq!(write(&writer, Series(vec![(labels(1), many)])).await.unwrap().stored_samples, 100_000);
    assert!(replica.lock().unwrap().batches > 5);
    let too_long = Labels::from_pairs([("__name__", "m"), ("long", &"x".repeat(270_000))]).unwrap();
    let outcome = write(&writer, Series(vec![(too_long, vec![(NOW.0, 1.0)])])).await.unwrap();
    assert_eq!((outcome.stored_samples, outcome.rejections[0].reason), (0, RejectReason::InvalidLabels));
    assert_eq!(replica.lock().unwrap().samples.len(), 100_050);
}

#[tokio::test]
async fn each_batch_can_be_stored_without_the_others() {
    let writer = replying(
        |batch| {
            let mut replica = FakeReplica::default();
            replica.push(batch)
        },
        Limits::default(),
    );
    let many = |n: u32| (labels(n), (0..60_000).map(|i| (NOW.0 - i, 1.0)).collect());
    // The replica forgets everything after each batch, and still never needs definitions.
    assert_eq!(write(&writer, Series(vec![many(1), many(2)])).await.unwrap().stored_samples, 120_000);
    assert!(writer.stats().rejections.iter().all(|(_, count)| *count == 0));
}

#[tokio::test]
async fn a_request_above_the_in_flight_limit_is_sent_in_steps() {
    let in_flight = replication::writer::Limits {
        in_flight_bytes_max: 1 << 20,
        replica_bytes_max: 1 << 20,
        ..replication::writer::Limits::default()
    };
    let writer = replying(|_| ACCEPTED, Limits { in_flight, ..Limits::default() });
    let many = (0..300_000).map(|i| (NOW.0 - i, 1.0)).collect();
    assert_eq!(write(&writer, Series(vec![(labels(1), many)])).await.unwrap().stored_samples, 300_000);
}

#[tokio::test]
async fn temporary_rejections_are_returned_to_the_caller() {
    let (replica, writer) = writer();
    let one = || Series(vec![(labels(1), vec![(NOW.0, 1.0)])]);
    let reply_with = |reply| replica.lock().unwrap().reply = Some(reply);
    reply_with(PushReply::Full { limit_bytes: 5 });
    assert!(matches!(write(&writer, one()).await, Err(AppendError::Overload { limit_bytes: 5 })));
    reply_with(PushReply::NotNow(NotNow::Unavailable));
    let rejected = write(&writer, one()).await.unwrap_err().to_string();
    assert!(rejected.ends_with("accepts no samples now: unavailable"), "{rejected}");
    reply_with(PushReply::Rejected("series m{} is held with other labels".to_owned()));
    let AppendError::Malformed(rejected) = write(&writer, one()).await.unwrap_err() else {
        panic!("the error must be permanent")
    };
    assert!(rejected.ends_with("series m{} is held with other labels"), "{rejected}");
    let counted: Vec<_> = writer.stats().rejections.into_iter().filter(|(_, count)| *count > 0).collect();
    let counted: Vec<_> = counted.iter().map(|(rejection, count)| (rejection.as_str(), *count)).collect();
    assert_eq!(counted, [("unavailable", 1), ("full", 1), ("refused", 1)]);
    reply_with(PushReply::Sealed(TimestampMs(NOW.0 + 5)));
    assert_eq!(write(&writer, one()).await.unwrap().rejections[0].reason, RejectReason::Closed);
    assert_eq!(write(&writer, one()).await.unwrap().stored_samples, 1);
}

#[tokio::test]
async fn calls_to_a_group_of_one_need_no_task() {
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let calls = Arc::new(Mutex::new(Vec::new()));
    let seen = calls.clone();
    let writer = replying(
        move |batch| {
            seen.lock().unwrap().push((batch.header().seq, tasks()));
            ACCEPTED
        },
        Limits::default(),
    );
    let before = tasks();
    for _ in 0..10 {
        write(&writer, Series(vec![(labels(1), vec![(NOW.0, 1.0)])])).await.unwrap();
    }
    let calls = calls.lock().unwrap();
    assert!(calls.len() == 10 && calls.iter().all(|(_, tasks)| *tasks == before), "{calls:?}");
}

/// Like [`Series`]. An exemplar of each series follows all samples, as in a scrape.
struct SeriesWithExemplars(Series);

impl SampleSource for SeriesWithExemplars {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        self.0.walk(appender)?;
        for (labels, samples) in &self.0.0 {
            let id = SeriesId::compute(&TenantId::anonymous(), labels, &mut Vec::new());
            appender.exemplar(id, samples[0].0, 1.0, &Labels::default());
        }
        Ok(())
    }
}

#[tokio::test]
async fn samples_that_are_rejected_for_their_time_create_no_series() {
    let (replica, writer) = writer();
    let old = ((NOW - DurationMs::hours(30)).0, 1.0);
    let ahead = ((NOW + DurationMs::hours(1)).0, 1.0);
    let current = (NOW.0, 1.0);
    let samples = [vec![old], vec![ahead], vec![old, current], vec![current, old]];
    let source = SeriesWithExemplars(Series((0..).map(labels).zip(samples).collect()));
    let outcome = writer.write(&TenantId::anonymous(), &source, NOW).await.unwrap();
    assert_eq!((outcome.stored_samples, outcome.stored_exemplars), (2, 2));
    let mut defined = Vec::from_iter(replica.lock().unwrap().labels.values().cloned());
    defined.sort();
    assert_eq!(defined, [labels(2), labels(3)]);
    assert_eq!(write(&writer, Series(vec![(labels(0), vec![current])])).await.unwrap().stored_samples, 1);
    assert_eq!(replica.lock().unwrap().labels.len(), 3);
}
