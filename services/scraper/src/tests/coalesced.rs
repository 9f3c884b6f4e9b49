//! Tests that scrapes which end at about the same time share a write.

use std::collections::BTreeMap;

use super::support::{Reply, ScraperFixture, TestServer, until};

/// Targets on one server with different labels `instance`. The interval is two seconds, so scrapes wait for a tenth of
/// a second.
fn many(server: &TestServer, count: usize) -> String {
    let targets: String = (0..count)
        .map(|n| format!("    - {{targets: ['{}'], labels: {{instance: 'i{n}'}}}}\n", server.address))
        .collect();
    format!("scrape_configs:\n  - job_name: j\n    scrape_interval: 2s\n    static_configs:\n{targets}")
}

fn writes(fixture: &ScraperFixture) -> u64 {
    let text = fixture.process.metrics.encode();
    let line = text.lines().find_map(|line| line.strip_prefix("narthex_scraper_writes_total "));
    line.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("{text}"))
}

/// Number of written scrapes for each target, according to `up`.
fn scrapes(fixture: &ScraperFixture) -> BTreeMap<String, usize> {
    let mut of = BTreeMap::new();
    for (labels, ..) in fixture.replica.0.lock().samples.iter().filter(|s| s.0.metric_name() == Some("up")) {
        *of.entry(labels.get("instance").unwrap_or("").to_owned()).or_default() += 1;
    }
    of
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_fewer_than_scrapes() {
    let server = TestServer::start(|_| Reply::text("a 1\nb 2\n")).await;
    let fixture = ScraperFixture::start(&many(&server, 60)).await;
    until("three scrapes of each", || {
        let of = scrapes(&fixture);
        of.len() == 60 && of.values().all(|count| *count >= 3)
    })
    .await;
    fixture.scraper.stop().await;
    let total: usize = scrapes(&fixture).values().sum();
    // Sixty scrapes within two seconds are three in each tenth of a second, if they are evenly spread.
    assert!(writes(&fixture) * 2 < total as u64, "{} writes of {total} scrapes", writes(&fixture));
    assert!(fixture.process.metrics.encode().contains("narthex_scraper_dropped_scrapes_total 0\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_scrape_is_in_one_batch_even_if_many_share_its_write() {
    const SERIES: usize = 700;
    const REPORT: usize = 5;
    let padding = "x".repeat(200);
    let body: String = (0..SERIES).map(|n| format!("a{{n=\"{n}\",padding=\"{padding}\"}} {n}\n")).collect();
    let server = TestServer::start(move |_| Reply::text(body.clone())).await;
    let fixture = ScraperFixture::start(&many(&server, 24)).await;
    let all_have = |count: usize| {
        let of = scrapes(&fixture);
        of.len() == 24 && of.values().all(|c| *c >= count)
    };
    until("a scrape of each", || all_have(1)).await;
    // All series are defined again, which makes batches ten times as large.
    fixture.replica.forget();
    until("another scrape of each", || all_have(2)).await;
    fixture.scraper.stop().await;
    let held = fixture.replica.0.lock();
    let mut shared = 0;
    for batch in &held.by_batch {
        shared += usize::from(batch.len() > 1);
        for ((instance, at), count) in batch {
            // A target that was removed would have five staleness markers here, but none was removed.
            assert_eq!(*count, SERIES + REPORT, "{instance} at {at}");
        }
    }
    assert!(shared > 0, "no write was shared");
}

/// If a write fails, it fails for all scrapes that share it. All of them define their series again afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_write_counts_for_each_scrape_and_the_next_one_is_complete() {
    use replication::replica::PushReply;
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let fixture = ScraperFixture::idle();
    fixture.replica.0.lock().fixed_reply = Some(PushReply::Full { limit_bytes: 5 });
    fixture.apply(&many(&server, 30)).await;
    let dropped = || {
        let text = fixture.process.metrics.encode();
        let line = text.lines().find_map(|line| line.strip_prefix("narthex_scraper_dropped_scrapes_total "));
        line.and_then(|value| value.parse::<usize>().ok()).unwrap_or_default()
    };
    until("lost scrapes", || dropped() >= 30).await;
    fixture.replica.0.lock().fixed_reply = None;
    until("a scrape of each", || scrapes(&fixture).len() == 30).await;
    assert_eq!(fixture.replica.exposed().len(), 30);
}
