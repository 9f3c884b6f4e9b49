//! Tests the samples of bodies: report series, staleness, labels, limits and formats.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::support::{Reply, ScraperFixture, TestServer, job, until};
use parking_lot::Mutex;

/// A server whose body the test can change.
async fn changing(first: Reply) -> (TestServer, Arc<Mutex<Reply>>) {
    let exposition = Arc::new(Mutex::new(first));
    let shown = exposition.clone();
    (TestServer::start(move |_| shown.lock().clone()).await, exposition)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrape_stores_its_samples_and_a_report_at_one_time() {
    let count = AtomicU64::new(0);
    let server = TestServer::start(move |_| {
        let n = count.fetch_add(1, Ordering::SeqCst);
        Reply::text(format!("# TYPE a counter\n# HELP a Some help.\na{{x=\"1\"}} {n}\nb 2\n"))
    })
    .await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    until("five scrapes", || fixture.replica.values(&[("__name__", "b")]).len() >= 5).await;
    fixture.scraper.stop().await;
    let instance = server.address.as_str();
    let of = |name: &str| fixture.replica.series(&[("__name__", name), ("instance", instance), ("job", "j")]);
    let a = fixture.replica.series(&[("__name__", "a"), ("instance", instance), ("job", "j"), ("x", "1")]);
    let up = of("up");
    assert_eq!(a.iter().map(|s| s.0).collect::<Vec<_>>(), up.iter().map(|s| s.0).collect::<Vec<_>>());
    assert!(a.iter().enumerate().all(|(i, (_, v))| *v == Some(i as f64)), "{a:?}");
    assert!(up.iter().all(|s| s.1 == Some(1.0)));
    for (name, first, then) in [
        ("scrape_samples_scraped", 2.0, 2.0),
        ("scrape_samples_post_metric_relabeling", 2.0, 2.0),
        ("scrape_series_added", 2.0, 0.0),
    ] {
        let values: Vec<_> = of(name).into_iter().map(|s| s.1.unwrap()).collect();
        assert!(values[0] == first && values[1..].iter().all(|v| *v == then), "{name} {values:?}");
    }
    assert!(of("scrape_duration_seconds").iter().all(|s| s.1.is_some_and(|v| v > 0.0 && v < 5.0)));
    assert!(of("scrape_timeout_seconds").is_empty());
    // Labels and metadata are written once.
    let held = fixture.replica.0.lock();
    assert_eq!(held.definitions, 7);
    assert_eq!(held.metadata.len(), 1);
    assert_eq!((held.metadata[0].0.as_str(), held.metadata[0].1.help.as_str()), ("a", "Some help."));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extra_metrics_are_stored_if_enabled() {
    let (server, exposition) = changing(Reply::text("a 1\n")).await;
    let fixture = ScraperFixture::start(&job(
        "    extra_scrape_metrics: true\n    sample_limit: 3\n    body_size_limit: 20B\n",
        &[&server.address],
    ))
    .await;
    until("a scrape", || fixture.replica.last("scrape_body_size_bytes") == Some(4.0)).await;
    assert_eq!(fixture.replica.last("scrape_timeout_seconds"), Some(0.1));
    assert_eq!(fixture.replica.last("scrape_sample_limit"), Some(3.0));
    *exposition.lock() = Reply::text("a 1\n".repeat(5));
    until("a body that is too long", || fixture.replica.last("scrape_body_size_bytes") == Some(-1.0)).await;
    *exposition.lock() = Reply::status("500 Internal Server Error");
    until("a failure", || fixture.replica.last("scrape_body_size_bytes") == Some(0.0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn vanished_series_are_marked_stale_and_a_failure_ends_all() {
    let (server, exposition) = changing(Reply::text("a 1\nb 1\nc 1 1700000000000\n")).await;
    let fixture = ScraperFixture::start(&job("    honor_timestamps: true\n", &[&server.address])).await;
    fixture.until_up().await;
    *exposition.lock() = Reply::text("a 2\n");
    until("the end of b", || fixture.replica.values(&[("__name__", "b")]).contains(&None)).await;
    *exposition.lock() = Reply::status("503 Out Of Order");
    until("the end of a", || fixture.replica.values(&[("__name__", "a")]).contains(&None)).await;
    assert_eq!(fixture.failure().await, "server returned HTTP status 503 Out Of Order");
    until("down", || fixture.replica.last("up") == Some(0.0)).await;
    *exposition.lock() = Reply::text("a 3\n");
    until("up again", || fixture.replica.last("a") == Some(3.0)).await;
    fixture.scraper.stop().await;
    let ends = |name| fixture.replica.values(&[("__name__", name)]).iter().filter(|v| v.is_none()).count();
    assert_eq!((ends("a"), ends("b"), ends("c"), ends("up")), (1, 1, 0, 0));
    let end_of_a = fixture.replica.series(&[("__name__", "a")]).into_iter().find(|s| s.1.is_none()).unwrap().0;
    assert!(fixture.replica.series(&[("__name__", "up")]).contains(&(end_of_a, Some(0.0))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_line_fails_the_scrape_after_counting_the_lines_before() {
    let (server, exposition) = changing(Reply::text("a 1\nd 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    fixture.until_up().await;
    *exposition.lock() = Reply::text("a 2\nb 2\nc{ 1\nd 2\n");
    assert!(fixture.failure().await.starts_with("expected label name"), "{}", fixture.failure().await);
    until("a marker", || fixture.replica.values(&[("__name__", "d")]).contains(&None)).await;
    fixture.scraper.stop().await;
    // As in Prometheus, a series ends if the body does not have it up to the error.
    assert!(!fixture.replica.values(&[("__name__", "a")]).contains(&None));
    assert!(fixture.replica.series(&[("__name__", "b")]).is_empty());
    assert_eq!(fixture.replica.last("scrape_samples_scraped"), Some(2.0));
    assert_eq!(fixture.replica.last("up"), Some(0.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn target_labels_take_precedence_without_honor_labels() {
    let exposition = "a{job=\"x\",exported_job=\"y\",z=\"1\"} 1\n";
    for (honor, expected) in [
        (
            "false",
            "{__name__=\"a\", exported_exported_job=\"x\", exported_job=\"y\", instance=\"i\", job=\"j\", z=\"1\"}",
        ),
        ("true", "{__name__=\"a\", exported_job=\"y\", instance=\"i\", job=\"x\", z=\"1\"}"),
    ] {
        let server = TestServer::start(move |_| Reply::text(exposition)).await;
        let relabel =
            format!("    honor_labels: {honor}\n    relabel_configs: [{{target_label: instance, replacement: i}}]\n");
        let fixture = ScraperFixture::start(&job(&relabel, &[&server.address])).await;
        fixture.until_up().await;
        assert_eq!(fixture.replica.exposed(), [expected]);
    }
}

/// `/federate` writes series without an instance this way.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_honor_labels_an_empty_label_stays_absent() {
    let server = TestServer::start(|_| Reply::text("a{instance=\"\",job=\"x\"} 1\nb{job=\"\"} 1\n")).await;
    let relabel = "    honor_labels: true\n    relabel_configs: [{target_label: instance, replacement: i}]\n";
    let fixture = ScraperFixture::start(&job(relabel, &[&server.address])).await;
    fixture.until_up().await;
    assert_eq!(fixture.replica.exposed(), ["{__name__=\"a\", job=\"x\"}", "{__name__=\"b\", instance=\"i\"}"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_fail_the_scrape() {
    for (lines, exposition, error) in [
        ("sample_limit: 2", "a 1\nb 1\nc 1\n", "sample limit exceeded"),
        ("body_size_limit: 8B", "a 1\nb 1\n", "body size limit exceeded"),
        ("label_limit: 3", "a{x=\"1\"} 1\n", "label_limit exceeded (metric: a, number of labels: 4, limit: 3)"),
        (
            "label_name_length_limit: 9",
            "a{long_label=\"1\"} 1\n",
            "label_name_length_limit exceeded (metric: a, label name: long_label, length: 10, limit: 9)",
        ),
        (
            "label_value_length_limit: 20",
            "a{x=\"123456789012345678901\"} 1\n",
            "label_value_length_limit exceeded (metric: a, label name: x, value: \"123456789012345678901\", length: 21, limit: 20)",
        ),
    ] {
        let server = TestServer::start(move |_| Reply::text(exposition)).await;
        let fixture = ScraperFixture::start(&job(&format!("    {lines}\n"), &[&server.address])).await;
        assert_eq!(fixture.failure().await, error);
        until("down", || fixture.replica.last("up") == Some(0.0)).await;
        assert!(fixture.replica.exposed().is_empty(), "{lines}");
    }
    let server = TestServer::start(|_| Reply::text("a 1\nb 1\nc 1\n")).await;
    let relabelled =
        "    sample_limit: 2\n    metric_relabel_configs: [{source_labels: [__name__], regex: b, action: drop}]\n";
    let fixture = ScraperFixture::start(&job(relabelled, &[&server.address])).await;
    fixture.until_up().await;
    assert_eq!(fixture.replica.last("scrape_samples_scraped"), Some(3.0));
    assert_eq!(fixture.replica.last("scrape_samples_post_metric_relabeling"), Some(2.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_scrape_leaves_no_series_and_a_line_in_the_failure_log() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("failures.log");
    let server = TestServer::start(|_| Reply::text("a 1\nb 1\nc 1\n")).await;
    let lines = format!("    sample_limit: 2\n    scrape_failure_log_file: {}\n", log.display());
    let fixture = ScraperFixture::start(&job(&lines, &[&server.address])).await;
    until("three scrapes", || fixture.replica.values(&[("__name__", "up")]).len() >= 3).await;
    assert!(fixture.replica.0.lock().labels.values().all(|labels| labels.metric_name() != Some("a")));
    let logged = || std::fs::read_to_string(&log).unwrap_or_default();
    until("a line", || logged().contains(r#""level":"ERROR","msg":"sample limit exceeded","scrape_pool":"#)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_target_beyond_the_limit_is_scraped_while_the_others_start() {
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let copies: Vec<String> = (0..300).map(|n| format!("copy-{n}:80")).collect();
    let relabel = "{source_labels: [__address__], target_label: instance}";
    let redirect = format!("{{target_label: __address__, replacement: '{}'}}", server.address);
    let settings = format!("    target_limit: 1\n    relabel_configs: [{relabel}, {redirect}]\n");
    let fixture = ScraperFixture::start(&job(&settings, &Vec::from_iter(copies.iter().map(String::as_str)))).await;
    until("all down", || fixture.replica.values(&[("__name__", "up")]).len() >= copies.len()).await;
    fixture.scraper.stop().await;
    assert_eq!(server.hits(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_targets_fail_all_of_them() {
    let one = TestServer::start(|_| Reply::text("a 1\n")).await;
    let two = TestServer::start(|_| Reply::text("a 1\n")).await;
    let fixture = ScraperFixture::start(&job("    target_limit: 1\n", &[&one.address, &two.address])).await;
    assert_eq!(fixture.failure().await, "target_limit exceeded (number of targets: 2, limit: 1)");
    until("both down", || fixture.replica.values(&[("__name__", "up")]).len() >= 2).await;
    assert_eq!((one.hits(), two.hits()), (0, 0));
    fixture.apply(&job("    target_limit: 1\n", &[&two.address])).await;
    until("one up", || {
        fixture.replica.series(&[("__name__", "up"), ("instance", &two.address)]).iter().any(|s| s.1 == Some(1.0))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicates_and_samples_out_of_bounds_are_ignored() {
    let server = TestServer::start(|_| Reply::text("a 1\na 2\nb 1 9999999999999\nc 1 1000\nd 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    fixture.until_up().await;
    fixture.scraper.stop().await;
    assert!(fixture.replica.values(&[("__name__", "a")]).iter().all(|v| *v == Some(1.0)));
    assert!(fixture.replica.series(&[("__name__", "b")]).is_empty());
    assert!(fixture.replica.series(&[("__name__", "c")]).is_empty());
    assert_eq!(fixture.replica.last("scrape_samples_post_metric_relabeling"), Some(5.0));
    assert_eq!(fixture.replica.values(&[("__name__", "scrape_series_added")])[0], Some(2.0));
    let metrics = fixture.process.metrics.encode();
    assert!(!metrics.contains("prometheus_target_scrapes_sample_duplicate_timestamp_total 0\n"), "{metrics}");
    assert!(!metrics.contains("prometheus_target_scrapes_sample_out_of_bounds_total 0\n"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_label_that_tells_series_apart_is_a_problem_with_the_metric() {
    let at = process::clock::now().0;
    let harmless = format!("one{{id=\"1\"}} 1\ntwice{{id=\"1\"}} 1 {at}\ntwice{{id=\"1\"}} 2 {}\n", at + 1);
    let (server, exposition) = changing(Reply::text(format!("{harmless}later{{id=\"1\"}} 1 {at}\n"))).await;
    let rules = "    metric_relabel_configs: [{action: labeldrop, regex: id}]\n";
    let fixture = ScraperFixture::start(&job(rules, &[&server.address])).await;
    let mixed = || {
        let problems = fixture.process.health.own(process::clock::now()).into_iter().map(|listed| listed.problem);
        Vec::from_iter(problems.filter(|problem| problem.name == "NarthexSeriesMixed").map(|problem| problem.subject))
    };
    fixture.until_up().await;
    assert_eq!(mixed(), [""; 0]);
    let harmless = harmless.replace("one{id=\"1\"}", "one{id=\"next\"}");
    let body = format!("{harmless}later{{id=\"1\"}} 1 {at}\nlater{{id=\"2\"}} 2 {}\n", at + 1);
    *exposition.lock() = Reply::text(&body);
    until("the problem", || !mixed().is_empty()).await;
    assert_eq!(mixed(), ["later of job j"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_samples_are_kept_only_with_an_out_of_order_window() {
    let now = process::clock::now().0;
    let server = TestServer::start(move |_| Reply::text(format!("a 2 {now}\na 1 {}\n", now - 1))).await;
    for (tsdb, is_kept) in
        [("", false), ("out_of_order_time_window: 0s", false), ("out_of_order_time_window: 5m", true)]
    {
        let fixture =
            ScraperFixture::start(&format!("storage: {{tsdb: {{{tsdb}}}}}\n{}", job("", &[&server.address]))).await;
        fixture.until_up().await;
        assert_eq!(fixture.replica.values(&[("__name__", "a")]).contains(&Some(1.0)), is_kept, "{tsdb}");
        let metrics = fixture.process.metrics.encode();
        assert_eq!(metrics.contains("prometheus_target_scrapes_sample_out_of_order_total 0\n"), is_kept, "{tsdb}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_are_used_with_honor_timestamps() {
    let now = process::clock::now().0;
    for (honor, expected) in [("true", true), ("false", false)] {
        let server = TestServer::start(move |_| Reply::text(format!("a 1 {}\n", now - 60_000))).await;
        let fixture =
            ScraperFixture::start(&job(&format!("    honor_timestamps: {honor}\n"), &[&server.address])).await;
        fixture.until_up().await;
        assert_eq!(fixture.replica.series(&[("__name__", "a")])[0].0 == now - 60_000, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openmetrics_bodies_have_exemplars_and_metadata() {
    let text = "# TYPE a counter\n# UNIT a_seconds seconds\n# HELP a Help.\na_total 1 # {trace_id=\"x\"} 0.5\n# EOF\n";
    let text = text.replace("# UNIT a_seconds seconds\n", "");
    let server = TestServer::start(move |request| {
        assert!(request.headers["accept"].starts_with("application/openmetrics-text;version=1.0.0"));
        assert_eq!(request.headers["accept-encoding"], "gzip");
        assert_eq!(request.headers["user-agent"], "Narthex/test");
        assert_eq!(request.headers["x-prometheus-scrape-timeout-seconds"], "0.1");
        Reply::with_body("application/openmetrics-text; version=1.0.0; charset=utf-8", text.clone())
    })
    .await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    until("three scrapes", || fixture.replica.values(&[("__name__", "up")]).len() >= 3).await;
    let held = fixture.replica.0.lock();
    assert_eq!(held.exemplars.len(), 1, "one without a time is repeated until there is another");
    let (labels, _, value, exemplar) = &held.exemplars[0];
    assert_eq!((labels.metric_name(), *value, exemplar.get("trace_id")), (Some("a_total"), 0.5, Some("x")));
    drop(held);
    let metadata = Vec::from_iter(fixture.scraper.all_metadata(&[model::TenantId::anonymous()], None));
    assert_eq!(metadata.len(), 1);
    assert_eq!((metadata[0].family.as_str(), metadata[0].metadata.help.as_str()), ("a", "Help."));
    assert_eq!(fixture.scraper.all_metadata(&[], None).count(), 0);
    for (family, selector, limit, expected) in [
        ("a", "{job=~'.+'}", 1, 1),
        ("b", "{job=~'.+'}", 1, 0),
        ("a", "{job='other'}", 1, 0),
        ("a", "{job=~'.+'}", 0, 0),
    ] {
        let (family, match_target) = (Some(family.to_owned()), Some(selector.to_owned()));
        let wanted = target_status::MetadataFilter { family, match_target, limit: Some(limit) };
        let found = fixture.scraper.pools().metadata(&[model::TenantId::anonymous()], &wanted, &Default::default());
        assert_eq!(found.unwrap().len(), expected, "{wanted:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_without_a_content_type_needs_a_fallback() {
    let server = TestServer::start(|_| Reply::with_body("text/html", "a 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    assert!(fixture.failure().await.contains("text/html"), "{}", fixture.failure().await);
    fixture.apply(&job("    fallback_scrape_protocol: PrometheusText0.0.4\n", &[&server.address])).await;
    fixture.until_up().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_body_is_valid() {
    let (server, exposition) = changing(Reply::text("a 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    fixture.until_up().await;
    *exposition.lock() = Reply::status("200 OK");
    until("a marker", || fixture.replica.values(&[("__name__", "a")]).contains(&None)).await;
    assert_eq!(fixture.replica.last("up"), Some(1.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_body_is_read_on_another_thread() {
    let exposition: String = (0..8000).map(|i| format!("some_metric{{number=\"{i}\"}} {i}\n")).collect();
    assert!(exposition.len() > 128 << 10);
    let server = TestServer::start(move |_| Reply::text(exposition.clone())).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address]).replace("100ms", "500ms")).await;
    until("two scrapes", || fixture.replica.values(&[("__name__", "up")]).len() >= 2).await;
    assert_eq!(fixture.replica.last("scrape_samples_scraped"), Some(8000.0));
    assert_eq!(fixture.replica.last("scrape_series_added"), Some(0.0));
    assert_eq!(fixture.replica.exposed().len(), 8000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_single_servers_scrape_a_target_at_different_moments() {
    let mut schedules = Vec::new();
    for cluster in [1 << 64, 2 << 64, 1 << 64] {
        let fixture = ScraperFixture::with(|writer, settings, process| {
            crate::Scraper::new(writer, settings, crate::Limits::default(), process, cluster::ClusterId(cluster))
                .unwrap()
        });
        fixture.apply(&job("", &["127.0.0.1:1"])).await;
        until("the target", || !fixture.pool().active.is_empty()).await;
        let schedule = |pool: &crate::pool::ScrapePool| pool.scrape_loops().next().unwrap().schedule;
        schedules.extend(fixture.scraper.pools().read(&[model::TenantId::anonymous()], schedule));
    }
    assert!(schedules[0] != schedules[1] && schedules[0] == schedules[2], "{schedules:?}");
}
