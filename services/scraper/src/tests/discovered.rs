//! Tests targets that appear and disappear.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use target_status::TargetHealth;

use super::support::{Reply, ScraperFixture, TestServer, job, until};

fn body(_: &super::support::Request) -> Reply {
    Reply::text("a 1\n")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_added_to_a_file_is_scraped_within_an_interval_and_the_others_miss_nothing() {
    let old = TestServer::start(body).await;
    let new = TestServer::start(body).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("targets.json");
    let list = |sites: &[&TestServer]| {
        let targets: Vec<_> = sites.iter().map(|s| s.address.as_str()).collect();
        // Write a temporary file and rename it, so that the file is replaced atomically.
        let beside = dir.path().join("targets.tmp");
        std::fs::write(&beside, format!("[{{\"targets\": {targets:?}, \"labels\": {{\"l\": \"v\"}}}}]")).unwrap();
        std::fs::rename(&beside, &file).unwrap();
    };
    list(&[&old]);
    let yaml = format!(
        "scrape_configs:\n- job_name: j\n  scrape_interval: 500ms\n  scrape_timeout: 500ms\n  file_sd_configs: [{{files: [{}/*.json], refresh_interval: 1h}}]\n",
        dir.path().display()
    );
    let fixture = ScraperFixture::start(&yaml).await;
    until("the first", || old.hits() >= 2).await;
    let added = process::clock::now();
    list(&[&old, &new]);
    until("the second", || new.hits() >= 1).await;
    let took = process::clock::now() - added;
    assert!(took.0 <= 700, "{took}");
    let active = fixture.pool().active;
    assert_eq!(active.len(), 2);
    assert_eq!(active[0].labels.get("l"), Some("v"));
    assert_eq!(active[0].discovered_labels.get("__meta_filepath"), file.to_str());
    // An invalid file changes nothing.
    std::fs::write(&file, "[{").unwrap();
    let hits = new.hits();
    until("more of the second", || new.hits() > hits + 1).await;
    list(&[&old]);
    until("the second is gone", || fixture.pool().active.len() == 1).await;
    let of =
        |server: &TestServer, name: &str| fixture.replica.series(&[("__name__", name), ("instance", &server.address)]);
    until("its end", || of(&new, "a").last().is_some_and(|s| s.1.is_none())).await;
    until("its report's end", || of(&new, "up").last().is_some_and(|s| s.1.is_none())).await;
    let times: Vec<i64> = of(&old, "up").iter().map(|s| s.0).collect();
    assert!(times.windows(2).all(|w| (w[1] - w[0] - 500).abs() <= 250), "{times:?}");
    // The staleness marker has the time of the next scrape that did not happen.
    let ended = of(&new, "a");
    let last = ended[ended.len() - 2].0;
    let end = ended[ended.len() - 1].0;
    assert!((end - last - 500).abs() <= 250, "{ended:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_a_target_does_not_end_series_that_another_one_writes() {
    let old = TestServer::start(body).await;
    let new = TestServer::start(|_| Reply::text("a 1\nb 1\n")).await;
    let dir = tempfile::tempdir().unwrap();
    let list = |sites: &[&TestServer]| {
        let targets: Vec<_> = sites.iter().map(|s| s.address.as_str()).collect();
        std::fs::write(dir.path().join("targets.tmp"), format!("[{{\"targets\": {targets:?}}}]")).unwrap();
        std::fs::rename(dir.path().join("targets.tmp"), dir.path().join("targets.json")).unwrap();
    };
    list(&[&old]);
    let fixture = ScraperFixture::start(&format!(
        "scrape_configs:\n- job_name: j\n  scrape_interval: 100ms\n  scrape_timeout: 100ms\n  relabel_configs: [{{target_label: instance, replacement: x}}]\n  file_sd_configs: [{{files: [{}/*.json], refresh_interval: 1h}}]\n",
        dir.path().display()
    ))
    .await;
    fixture.until_up().await;
    list(&[&old, &new]);
    until("the second", || fixture.replica.last("b") == Some(1.0)).await;
    list(&[&old]);
    until("its end", || fixture.replica.last("b").is_some_and(f64::is_nan)).await;
    for name in ["a", "up", "scrape_duration_seconds"] {
        assert!(!fixture.replica.values(&[("__name__", name)]).contains(&None), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_discovery_keeps_the_last_good_list() {
    let target = TestServer::start(body).await;
    let is_bad = Arc::new(AtomicBool::new(false));
    let bad = is_bad.clone();
    let address = target.address.clone();
    let list = TestServer::start(move |request| {
        assert_eq!(request.headers["x-prometheus-refresh-interval-seconds"], "0.1");
        assert_eq!(request.headers["accept"], "application/json");
        if bad.load(Ordering::SeqCst) {
            return Reply::status("500 Internal Server Error");
        }
        Reply::with_body(
            "application/json; charset=utf-8",
            format!("[{{\"targets\": [\"{address}\"], \"labels\": {{\"__meta_x\": \"y\"}}}}]"),
        )
    })
    .await;
    let yaml = format!(
        "scrape_configs:\n- job_name: j\n  scrape_interval: 100ms\n  scrape_timeout: 100ms\n  relabel_configs: [{{source_labels: [__meta_x], target_label: x}}]\n  http_sd_configs: [{{url: 'http://{}/sd', refresh_interval: 100ms}}]\n",
        list.address
    );
    let fixture = ScraperFixture::start(&yaml).await;
    fixture.until_up().await;
    let active = &fixture.pool().active[0];
    assert_eq!(active.labels.get("x"), Some("y"));
    assert_eq!(active.discovered_labels.get("__meta_url"), Some(format!("http://{}/sd", list.address).as_str()));
    is_bad.store(true, Ordering::SeqCst);
    let requested = list.hits();
    let scraped = target.hits();
    until("more of both", || list.hits() > requested + 2 && target.hits() > scraped + 2).await;
    assert_eq!(fixture.pool().active.len(), 1);
    // No samples are lost when other targets of the job change.
    let other = TestServer::start(body).await;
    fixture.apply(&format!("{yaml}  static_configs: [{{targets: ['{}']}}]\n", other.address)).await;
    let requested = list.hits();
    let scraped = target.hits();
    until("more of all", || list.hits() > requested + 2 && target.hits() > scraped + 2 && other.hits() > 2).await;
    assert_eq!(fixture.pool().active.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_static_job_has_the_metrics_of_a_sync_from_its_start() {
    let server = TestServer::start(body).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    fixture.until_up().await;
    let metrics = fixture.process.metrics.encode();
    for name in ["sync_failed_total{scrape_job=\"j\"} 0", "scrape_pool_sync_total{", "sync_length_seconds_sum{"] {
        assert!(metrics.contains(&format!("prometheus_target_{name}")), "{name}: {metrics}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_and_invalid_targets_are_not_scraped() {
    let server = TestServer::start(body).await;
    let lines = "    keep_dropped_targets: 1\n    relabel_configs:\n    - {source_labels: [__address__], regex: 'drop.*', action: drop}\n";
    let fixture = ScraperFixture::start(&job(lines, &[&server.address, "drop1:1", "drop2:1", "http://x"])).await;
    fixture.until_up().await;
    let pool = fixture.pool();
    assert_eq!((pool.active.len(), pool.dropped.len(), pool.dropped_count), (1, 1, 2));
    assert_eq!(pool.dropped[0].discovered_labels.get("__address__"), Some("drop1:1"));
    assert_eq!(pool.dropped[0].relabel_rule, Some(0));
    assert_eq!((pool.active[0].health, pool.active[0].last_error.as_str()), (TargetHealth::Up, ""));
    assert!(pool.active[0].last_scrape.is_some());
    let metrics = fixture.process.metrics.encode();
    assert!(metrics.contains("prometheus_target_sync_failed_total{scrape_job=\"j\"} 1"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_eleven_actions_work_on_targets_and_samples() {
    let server = TestServer::start(|_| {
        Reply::text("keep_me{a=\"X\",b=\"x\",tmp_c=\"1\",gone=\"1\"} 1\ndrop_me 1\nother{a=\"1\",b=\"2\"} 1\n")
    })
    .await;
    let lines = r#"
    relabel_configs:
    - {source_labels: [__address__], modulus: 1, target_label: shard, action: hashmod}
    - {source_labels: [shard], regex: '0', action: keep}
    - {regex: __(scheme)__, replacement: the_$1, action: labelmap}
    metric_relabel_configs:
    - {source_labels: [__name__], regex: 'drop_.*', action: drop}
    - {source_labels: [__name__], regex: 'keep_.*|other', action: keep}
    - {source_labels: [a], target_label: lower, action: lowercase}
    - {source_labels: [b], target_label: upper, action: uppercase}
    - {source_labels: [b], target_label: lower, action: keepequal}
    - {source_labels: [upper], target_label: b, action: dropequal}
    - {regex: 'tmp_(.*)', replacement: '$1', action: labelmap}
    - {regex: 'gone|tmp_.*', action: labeldrop}
    - {regex: '__name__|a|b|c|shard|the_scheme|lower|upper|new', action: labelkeep}
    - {source_labels: [a, b], separator: '-', regex: '(.*)-(.*)', target_label: new, replacement: '$2$1'}
"#;
    let fixture = ScraperFixture::start(&job(lines, &[&server.address])).await;
    fixture.until_up().await;
    assert_eq!(
        fixture.replica.exposed(),
        [r#"{__name__="keep_me", a="X", b="x", c="1", lower="x", new="xX", shard="0", the_scheme="http", upper="X"}"#]
    );
    assert_eq!(fixture.replica.last("scrape_samples_post_metric_relabeling"), Some(1.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_targets_of_a_roll_out_share_their_passes_over_series_with_honor_labels() {
    const PODS: usize = 60;
    let pod = TestServer::start(body).await;
    let gateway = TestServer::start(body).await;
    let config = |numbers: std::ops::Range<usize>| {
        let groups = numbers.map(|n| format!("{{targets: ['{}'], labels: {{instance: '{n}'}}}}", pod.address));
        format!(
            "global: {{scrape_interval: 500ms}}\nscrape_configs:\n- {{job_name: pods, static_configs: [{}]}}\n\
             - {{job_name: gateway, honor_labels: true, static_configs: [{{targets: ['{}']}}]}}\n",
            Vec::from_iter(groups).join(","),
            gateway.address
        )
    };
    let fixture = ScraperFixture::start(&config(0..PODS)).await;
    until("all pods", || fixture.replica.exposed().len() == PODS + 1).await;
    fixture.apply(&config(PODS..2 * PODS)).await;
    let ended = || fixture.replica.values(&[("__name__", "up")]).iter().filter(|value| value.is_none()).count();
    until("their ends", || ended() == PODS).await;
    let visits = fixture.scraper.endings().visits.get();
    assert!((1..PODS as u64 / 2).contains(&visits), "{visits}");
}
