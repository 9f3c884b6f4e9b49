//! Scrapes are buffered while the replica accepts none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use covering::UnwrittenReport;
use limits::{Memory, MemoryPlan, MemoryPurpose, MemoryRole};
use parking_lot::Mutex;
use process::Process;
use replication::replica::{NotNow, PushReply};

use super::support::{Reply, ScraperFixture, TestServer, job, until};
use crate::{Limits, Scraper};

const BUFFERED: &str = "narthex_scraper_buffered_scrapes";
const DROPPED: &str = "narthex_scraper_dropped_scrapes_total";
const SERIES: usize = 1000;

/// The series `count` has the number of the scrape. `odd` exists in every second scrape.
async fn counting_server() -> TestServer {
    let count = AtomicU64::new(0);
    TestServer::start(move |_| {
        let count = count.fetch_add(1, Ordering::SeqCst);
        let others = String::from_iter((0..SERIES).map(|n| format!("other{{n=\"{n}\"}} {count}\n")));
        Reply::text(format!("count {count}\n{others}{}", if count % 2 == 1 { "odd 1\n" } else { "" }))
    })
    .await
}

async fn start_outage(server: &TestServer, memory: Memory) -> ScraperFixture {
    let fixture = ScraperFixture::with(|writer, settings, process| {
        let process = Process { memory, ..process.clone() };
        Scraper::new(writer, settings, Limits::default(), &process, cluster::ClusterId(0)).unwrap()
    });
    fixture.apply(&job("", &[&server.address]).replace("100ms", "1s")).await;
    fixture.until_up().await;
    fixture.replica.0.lock().fixed_reply = Some(PushReply::NotNow(NotNow::Unavailable));
    fixture
}

/// Returns the stored values of `count`, oldest first.
async fn end_outage(fixture: &ScraperFixture) -> Vec<u64> {
    fixture.replica.0.lock().fixed_reply = None;
    until("an empty buffer", || fixture.metric(BUFFERED) == 0).await;
    fixture.scraper.stop().await;
    stored(fixture, "count").into_iter().flatten().map(|value| value as u64).collect()
}

/// Collects what the scraper reports to rulers from now on.
fn collect_reports(fixture: &ScraperFixture) -> Arc<Mutex<Vec<UnwrittenReport>>> {
    let reports = Arc::<Mutex<Vec<_>>>::default();
    let collected = reports.clone();
    tokio::spawn(
        fixture.scraper.unwritten().report_within_process(Arc::new(move |_, report| collected.lock().push(report))),
    );
    reports
}

fn stored(fixture: &ScraperFixture, name: &str) -> Vec<Option<f64>> {
    BTreeMap::from_iter(fixture.replica.series(&[("__name__", name)])).into_values().collect()
}

fn buffer_bytes(memory: &Memory) -> usize {
    memory.usage().iter().find(|usage| usage.name == MemoryPurpose::ScrapeBuffer.name()).unwrap().used_bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_loses_no_scrape_and_no_staleness_marker() {
    let server = counting_server().await;
    let fixture = start_outage(&server, Memory::default()).await;
    let reports = collect_reports(&fixture);
    until("buffered scrapes", || fixture.metric(BUFFERED) >= 5).await;
    let oldest = *reports.lock().last().unwrap().oldest.values().next().unwrap();
    assert!(
        process::clock::now() - oldest.timestamp >= model::DurationMs::secs(4) && !oldest.is_draining,
        "{oldest:?}"
    );
    // The labels must come from the buffer.
    fixture.replica.0.lock().labels.clear();
    let counts = end_outage(&fixture).await;
    assert!(counts.len() > 5 && counts.windows(2).all(|pair| pair[1] == pair[0] + 1), "{counts:?}");
    let odd = stored(&fixture, "odd");
    assert!(odd.len() >= 5 && odd.windows(2).all(|pair| pair[0] != pair[1]), "{odd:?}");
    assert_eq!(fixture.metric(DROPPED), 0);
    until("the end is reported", || reports.lock().last().unwrap().oldest.is_empty()).await;
    assert!(reports.lock().iter().all(|report| report.dropping_tenants.is_empty()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scraper_of_4_gib_buffers_five_minutes_of_a_million_series() {
    let server = counting_server().await;
    let memory = Memory::measured_by(MemoryPlan::new(Some(4 << 30), MemoryRole::Scraper), || 0);
    let fixture = start_outage(&server, memory.clone()).await;
    until("five minutes of scrapes at 15 s", || fixture.metric(BUFFERED) >= 20).await;
    // Real series have longer labels.
    let bytes_per_series = buffer_bytes(&memory) / SERIES + 400;
    assert!(bytes_per_series * 1_000_000 < memory.plan().bytes_max(MemoryPurpose::ScrapeBuffer), "{bytes_per_series}");
    end_outage(&fixture).await;
    assert_eq!(buffer_bytes(&memory), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_buffer_drops_the_oldest_scrapes_and_reports_them() {
    const BYTES_MAX: usize = 285_000;
    let server = counting_server().await;
    let memory = Memory::new(MemoryPlan::default().with_part(MemoryPurpose::ScrapeBuffer, BYTES_MAX));
    let fixture = start_outage(&server, memory.clone()).await;
    let reports = collect_reports(&fixture);
    until("lost scrapes", || fixture.metric(DROPPED) >= 3).await;
    until("a report of them", || reports.lock().iter().any(|report| !report.dropping_tenants.is_empty())).await;
    let buffered = fixture.metric(BUFFERED);
    assert!(buffered >= 2 && buffer_bytes(&memory) <= BYTES_MAX, "{buffered} scrapes");
    let problem = fixture.process.health.own(process::clock::now()).remove(0).problem;
    assert!(
        problem.name == health::ProblemName::ScrapesLost && problem.description.contains(" between "),
        "{problem:?}"
    );
    let counts = end_outage(&fixture).await;
    let gaps = Vec::from_iter(counts.windows(2).map(|pair| pair[1] - pair[0] - 1).filter(|lost| *lost > 0));
    assert_eq!(gaps, [fixture.metric(DROPPED) as u64], "{counts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_buffer_stops_growing_before_scrapes_find_no_memory() {
    static USED_BYTES: AtomicUsize = AtomicUsize::new(0);
    let server = counting_server().await;
    let plan = MemoryPlan::new(Some(1000 << 20), MemoryRole::Scraper);
    let fixture = start_outage(&server, Memory::measured_by(plan, || USED_BYTES.load(Ordering::SeqCst))).await;
    until("buffered scrapes", || fixture.metric(BUFFERED) >= 3).await;
    USED_BYTES.store(770 << 20, Ordering::SeqCst);
    until("lost scrapes", || fixture.metric(DROPPED) >= 3).await;
    assert!((2..=5).contains(&fixture.metric(BUFFERED)));
    end_outage(&fixture).await;
    assert!(stored(&fixture, "up").iter().all(|up| *up == Some(1.0)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrapes_that_overloaded_ingesters_reject_are_not_buffered() {
    let server = counting_server().await;
    let fixture = start_outage(&server, Memory::default()).await;
    fixture.replica.0.lock().fixed_reply = Some(PushReply::Full { limit_bytes: 5 });
    until("lost scrapes", || fixture.metric(DROPPED) >= 2).await;
    assert!(fixture.metric(BUFFERED) <= fixture.metric("narthex_scraper_timed_out_scrapes_total"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spike_of_memory_costs_half_of_the_buffer() {
    static USED_BYTES: AtomicUsize = AtomicUsize::new(0);
    let server = counting_server().await;
    let plan = MemoryPlan::new(Some(1000 << 20), MemoryRole::Scraper);
    let fixture = start_outage(&server, Memory::measured_by(plan, || USED_BYTES.load(Ordering::SeqCst))).await;
    until("buffered scrapes", || fixture.metric(BUFFERED) >= 8).await;
    USED_BYTES.store(900 << 20, Ordering::SeqCst);
    until("lost scrapes", || fixture.metric(DROPPED) >= 4).await;
    let hits = server.hits();
    until("further scrapes", || server.hits() >= hits + 2).await;
    assert!(fixture.metric(BUFFERED) >= 3, "{}", fixture.metric(BUFFERED));
}
