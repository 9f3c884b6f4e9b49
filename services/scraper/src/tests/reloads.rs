//! Tests reloads of the configuration while targets are being scraped.

use std::sync::Arc;

use config::ScrapeFeatures;
use parking_lot::Mutex;

use super::support::{Reply, ScraperFixture, TestServer, job, parse_with, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unchanged_jobs_are_not_affected() {
    let a = TestServer::start(|_| Reply::text("a 1\n")).await;
    let b = TestServer::start(|_| Reply::text("b 1\n")).await;
    let other = |name: &str, server: &TestServer| {
        job("", &[&server.address])
            .replace("job_name: j", &format!("job_name: {name}"))
            .replace("scrape_configs:\n", "")
    };
    let both = |second: &str| format!("{}{}", job("", &[&a.address]), other(second, &b));
    let fixture = ScraperFixture::start(&both("k")).await;
    until("both", || fixture.replica.last("a").is_some() && fixture.replica.last("b").is_some()).await;
    let seen = fixture.replica.values(&[("__name__", "scrape_series_added"), ("job", "j")]).len();
    assert!(fixture.process.metrics.encode().contains("scrape_job=\"k\""));
    fixture.apply(&both("l")).await;
    assert_eq!(fixture.scraper.scrape_pools(&[model::TenantId::anonymous()]), ["j", "l"]);
    // Without targets, a removed job would look like one whose discovery fails.
    let metrics = fixture.process.metrics.encode();
    assert!(!metrics.contains("scrape_job=\"k\"") && !metrics.contains("config=\"k\""), "{metrics}");
    until("the end of the renamed job", || {
        fixture.replica.values(&[("__name__", "b"), ("job", "k")]).last() == Some(&None)
            && fixture.replica.values(&[("__name__", "up"), ("job", "k")]).last() == Some(&None)
    })
    .await;
    fixture.scraper.stop().await;
    // The memory of its bodies was kept, and no tick was missed.
    let added = fixture.replica.values(&[("__name__", "scrape_series_added"), ("job", "j")]);
    assert!(added.len() > seen && added[1..].iter().all(|v| *v == Some(0.0)), "{added:?}");
    let ups = fixture.replica.series(&[("__name__", "up"), ("job", "j")]);
    assert!(ups.windows(2).all(|w| (w[1].0 - w[0].0 - 100).abs() <= 60), "{ups:?}");
    assert!(!fixture.replica.values(&[("__name__", "a")]).contains(&None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_that_do_not_affect_bodies_keep_their_memory() {
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    until("a", || fixture.replica.values(&[("__name__", "a")]).len() >= 2).await;
    let definitions = fixture.replica.0.lock().definitions;
    fixture.apply(&job("    sample_limit: 5\n", &[&server.address])).await;
    let seen = fixture.replica.values(&[("__name__", "a")]).len();
    until("more", || fixture.replica.values(&[("__name__", "a")]).len() >= seen + 2).await;
    fixture.scraper.stop().await;
    assert!(!fixture.replica.values(&[("__name__", "a")]).contains(&None));
    assert!(fixture.replica.values(&[("__name__", "scrape_series_added")])[1..].iter().all(|v| *v == Some(0.0)));
    assert_eq!(fixture.replica.0.lock().definitions, definitions);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn series_that_new_rules_no_longer_create_are_ended() {
    let server = TestServer::start(|_| Reply::text("a 1\nb 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    fixture.until_up().await;
    let rules = "    metric_relabel_configs: [{source_labels: [__name__], regex: b, action: drop}]\n";
    fixture.apply(&job(rules, &[&server.address])).await;
    until("the end of b", || fixture.replica.values(&[("__name__", "b")]).last() == Some(&None)).await;
    let seen = fixture.replica.values(&[("__name__", "a")]).len();
    until("more of a", || fixture.replica.values(&[("__name__", "a")]).len() > seen + 3).await;
    assert!(!fixture.replica.values(&[("__name__", "a")]).contains(&None));
    assert!(!fixture.replica.values(&[("__name__", "up")]).contains(&None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_that_comes_back_is_not_ended() {
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    fixture.until_up().await;
    fixture.apply(&job("", &[])).await;
    assert!(fixture.pool().active.is_empty());
    fixture.apply(&job("", &[&server.address])).await;
    let seen = fixture.replica.values(&[("__name__", "a")]).len();
    until("six more scrapes", || fixture.replica.values(&[("__name__", "a")]).len() >= seen + 6).await;
    assert!(!fixture.replica.values(&[("__name__", "a")]).contains(&None));
    assert!(!fixture.replica.values(&[("__name__", "up")]).contains(&None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_interval_restarts_the_loops() {
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address]).replace("100ms", "1h")).await;
    fixture.apply(&job("", &[&server.address])).await;
    fixture.until_up().await;
    let active = &fixture.pool().active[0];
    assert_eq!((active.scrape_interval.as_str(), active.scrape_timeout.as_str()), ("100ms", "100ms"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_ends_scrapes_but_no_series() {
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let hanging = TestServer::start(|_| Reply::hang()).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address, &hanging.address])).await;
    until("both", || fixture.replica.values(&[("__name__", "up"), ("instance", &hanging.address)]).len() > 1).await;
    until("up", || fixture.replica.values(&[("__name__", "up"), ("instance", &server.address)]).len() > 1).await;
    fixture.scraper.stop().await;
    let hits = server.hits();
    let samples = fixture.replica.0.lock().samples.len();
    // Longer than two intervals and a tenth. Nothing more may be written.
    tokio::time::sleep(std::time::Duration::from_millis(400)).await;
    assert_eq!((server.hits(), fixture.replica.0.lock().samples.len()), (hits, samples));
    assert!(!fixture.replica.values(&[]).contains(&None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn targets_stay_until_a_new_discovery_mechanism_has_a_result() {
    let target = TestServer::start(|_| Reply::text("a 1\n")).await;
    let address = target.address.clone();
    let list = TestServer::start(move |request| match request.target.as_str() {
        "/hang" => Reply::hang(),
        _ => Reply::with_body("application/json", format!("[{{\"targets\": [\"{address}\"]}}]")),
    })
    .await;
    let yaml = |path: &str| {
        format!(
            "scrape_configs:\n- job_name: j\n  scrape_interval: 100ms\n  scrape_timeout: 100ms\n  http_sd_configs: [{{url: 'http://{}{path}', refresh_interval: 1h}}]\n",
            list.address
        )
    };
    let fixture = ScraperFixture::start(&yaml("/a")).await;
    fixture.until_up().await;
    for path in ["/hang", "/b"] {
        fixture.apply(&yaml(path)).await;
        let hits = target.hits();
        until("more scrapes", || target.hits() > hits + 3).await;
        assert_eq!(fixture.pool().active.len(), 1);
    }
    fixture.scraper.stop().await;
    let ups = fixture.replica.series(&[("__name__", "up")]);
    assert!(ups.windows(2).all(|w| (w[1].0 - w[0].0 - 100).abs() <= 60), "{ups:?}");
    assert!(fixture.replica.values(&[("__name__", "scrape_series_added")])[1..].iter().all(|v| *v == Some(0.0)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_reload_does_not_apply_half_a_configuration() {
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &["gone.invalid:1"])).await;
    let config = super::support::parse(&job("", &[&server.address]));
    // The future is polled once and then dropped. Depending on the timing, the reload is complete or has not started.
    drop(futures::FutureExt::now_or_never(fixture.scraper.apply_config(&config)));
    fixture.until_up().await;
    assert_eq!(fixture.pool().active[0].scrape_url, format!("http://{}/metrics", server.address));
    fixture.apply(&job("", &[])).await;
    assert!(fixture.pool().active.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_counter_that_earlier_rules_dropped_gets_no_zero() {
    let body = Arc::new(Mutex::new("a 1\nold 500\n"));
    let current = body.clone();
    let server = TestServer::start(move |_| Reply::text(*current.lock())).await;
    let features = ScrapeFeatures { new_counter_zeros: true, ..ScrapeFeatures::default() };
    // Long enough that no scrape times out.
    let config = |lines| parse_with(&job(lines, &[&server.address]).replace("100ms", "1s"), features);
    let fixture = ScraperFixture::idle();
    let dropping = "    metric_relabel_configs: [{action: drop, source_labels: [__name__], regex: old|b}]\n";
    fixture.scraper.apply_config(&config(dropping)).await.unwrap();
    until("the first body", || fixture.replica.last("a") == Some(1.0)).await;
    *body.lock() = "a 2\nb 1\n";
    until("the second body", || fixture.replica.last("a") == Some(2.0)).await;
    fixture.scraper.apply_config(&config("")).await.unwrap();
    until("the new rules", || fixture.replica.last("b").is_some()).await;
    *body.lock() = "# TYPE old counter\nold 500\n# TYPE new counter\nnew 1\n";
    until("the counters", || fixture.replica.last("new").is_some()).await;
    fixture.scraper.stop().await;
    let first = |name| fixture.replica.values(&[("__name__", name)])[0];
    assert_eq!([first("old"), first("new")], [Some(500.0), Some(0.0)]);
}
