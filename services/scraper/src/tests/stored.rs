//! Tests what happens between the scraper and its storage.

use std::sync::Arc;

use batch::Batch;
use replication::GroupEntry;
use replication::replica::{NotNow, PushReply};
use role_api::RpcFuture;
use writer::testing::{PushOnly, alone};

use super::support::{Reply, ScraperFixture, TestServer, job, until};
use crate::{Limits, Scraper};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_outage_of_the_storage_loses_nothing() {
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address]).replace("100ms", "2s")).await;
    fixture.until_up().await;
    fixture.replica.0.lock().fixed_reply = Some(PushReply::NotNow(NotNow::Unavailable));
    let hits = server.hits();
    until("a scrape", || server.hits() > hits).await;
    until("a retry", || !fixture.process.metrics.encode().contains("narthex_scraper_write_retries_total 0\n")).await;
    fixture.replica.0.lock().fixed_reply = None;
    until("two more samples", || fixture.replica.values(&[("__name__", "a")]).len() >= 3).await;
    let ups = fixture.replica.series(&[("__name__", "up")]);
    assert!(ups.windows(2).all(|w| (w[1].0 - w[0].0 - 2000).abs() <= 200), "{ups:?}");
    assert!(fixture.process.metrics.encode().contains("narthex_scraper_dropped_scrapes_total 0\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrapes_that_a_long_outage_loses_are_counted() {
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let fixture = ScraperFixture::idle();
    fixture.replica.0.lock().fixed_reply = Some(PushReply::Full { limit_bytes: 5 });
    fixture.apply(&job("", &[&server.address])).await;
    until("a lost scrape", || !fixture.process.metrics.encode().contains("narthex_scraper_dropped_scrapes_total 0\n"))
        .await;
    fixture.replica.0.lock().fixed_reply = None;
    until("samples", || fixture.replica.last("a") == Some(1.0)).await;
    // The storage never received the lost samples, so it now needs the labels and the metadata.
    assert_eq!(fixture.replica.exposed().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_lost_its_definitions_gets_them_again() {
    let body = "# TYPE h histogram\nh_bucket{le=\"1\"} 1\nh_sum 1\n# TYPE g gauge\ng{le=\"1\"} 1\nbad{x=\"1\"} 1\n";
    let server = TestServer::start(move |_| Reply::text(body)).await;
    let rules = "    metric_relabel_configs: [{source_labels: [__name__], regex: bad, action: drop}]\n";
    let fixture = ScraperFixture::start(&job(rules, &[&server.address])).await;
    fixture.until_up().await;
    let before = fixture.replica.exposed();
    assert_eq!(before.len(), 3);
    assert!(before[1].contains("le=\"1.0\""), "{before:?}");
    fixture.replica.forget();
    until("samples", || fixture.replica.last("up") == Some(1.0)).await;
    assert_eq!(fixture.replica.exposed(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_staleness_marker_is_stored_even_if_the_replica_forgot_its_series() {
    let is_short = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let short = is_short.clone();
    let server = TestServer::start(move |_| {
        let is_short = short.load(std::sync::atomic::Ordering::SeqCst);
        Reply::text(if is_short { "a 1\n" } else { "a 1\n# TYPE h histogram\nh_bucket{le=\"1\"} 1\n" })
    })
    .await;
    let fixture = ScraperFixture::start(&job("", &[&server.address]).replace("100ms", "400ms")).await;
    fixture.until_up().await;
    is_short.store(true, std::sync::atomic::Ordering::SeqCst);
    fixture.replica.forget();
    until("a marker", || fixture.replica.values(&[("__name__", "h_bucket"), ("le", "1.0")]).last() == Some(&None))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_times_out_is_told_from_a_rejected_one() {
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let hang = |_: GroupEntry, _: Batch| -> RpcFuture<PushReply> { Box::pin(std::future::pending()) };
    let writer = Arc::new(alone(Arc::new(PushOnly(hang)), writer::Limits::default()));
    let fixture = ScraperFixture::with(|_, settings, process| {
        Scraper::new(writer, settings, Limits::default(), process, cluster::ClusterId(0)).unwrap()
    });
    fixture.apply(&job("", &[&server.address])).await;
    let is_counted =
        |line: &str| line.strip_prefix("narthex_scraper_timed_out_scrapes_total ").is_some_and(|n| n != "0");
    until("a timed-out scrape", || fixture.process.metrics.encode().lines().any(is_counted)).await;
}
