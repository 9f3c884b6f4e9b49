//! What the scraper says about jobs, errors and lines that are not stored.

use model::TenantId;
use role_api::ScrapingNode;
use target_status::{NextScrape, NextScrapeRequest, SampleFate, SampleRejectionReason, ScrapeDetails, ScrapeErrorKind};

use super::support::{Reply, ScraperFixture, TestServer, job, until};
use crate::next_scrape::WAITERS_MAX;

/// Waits until the only target has details that `is_wanted` accepts.
async fn details(fixture: &ScraperFixture, what: &str, is_wanted: impl Fn(&ScrapeDetails) -> bool) -> ScrapeDetails {
    let mut found = None;
    until(what, || {
        found = fixture.pool().active.into_iter().map(|target| target.details).find(&is_wanted);
        found.is_some()
    })
    .await;
    found.unwrap()
}

fn request(search: &str) -> NextScrapeRequest {
    NextScrapeRequest { scrape_pool: "j".to_owned(), search: search.to_owned(), ..NextScrapeRequest::default() }
}

async fn next_scrape(fixture: &ScraperFixture, search: &str) -> NextScrape {
    for _ in 0..100 {
        let scrape = fixture.scraper.next_scrape(&[TenantId::anonymous()], request(search)).await.unwrap().unwrap();
        // On a busy machine, any scrape may miss a timeout of 100 ms.
        if !scrape.error.ends_with("context deadline exceeded") {
            return scrape;
        }
    }
    panic!("every scrape timed out");
}

fn fates(scrape: &NextScrape) -> Vec<(usize, SampleFate)> {
    scrape.lines.iter().map(|line| (line.number, line.fate)).collect()
}

#[tokio::test]
async fn an_error_has_a_kind_and_quotes_the_response() {
    let failing = |status: &str, body: &str| Reply { status: status.to_owned(), ..Reply::text(body) };
    let long = "x".repeat(9000);
    for (settings, reply, kind, line, quote) in [
        ("", Reply::text("a 1\nqueue-depth 1\nb 1\n"), ScrapeErrorKind::InvalidLine, Some(2), Some("queue-depth 1")),
        (
            "convert_classic_histograms_to_nhcb: true",
            Reply::text("a 1\nb-c 1\n"),
            ScrapeErrorKind::InvalidLine,
            Some(2),
            None,
        ),
        ("", Reply::text("\n<html>Sign in"), ScrapeErrorKind::WebPage, None, Some("<html>Sign in")),
        ("", Reply::with_body("text/html", "<html>"), ScrapeErrorKind::WebPage, None, Some("<html>")),
        ("", Reply::with_body("application/json", "{}"), ScrapeErrorKind::ContentType, None, Some("{}")),
        ("", Reply::with_body("application/openmetrics-text", "a 1\n"), ScrapeErrorKind::InvalidBody, None, None),
        ("", Reply::text("a{b=\"1\",b=\"2\"} 1\n"), ScrapeErrorKind::InvalidSeries, None, None),
        (
            "",
            failing("500 Oops", "no tls certificate\n"),
            ScrapeErrorKind::HttpStatus,
            None,
            Some("no tls certificate"),
        ),
        ("", failing("403 Forbidden", &long), ScrapeErrorKind::AccessDenied, None, Some(&long[..256])),
        ("", Reply::status("404 Not Found"), ScrapeErrorKind::NotFound, None, None),
        ("", Reply::hang(), ScrapeErrorKind::Timeout, None, None),
        ("sample_limit: 1", Reply::text("a 1\nb 1\n"), ScrapeErrorKind::Limit, None, None),
        ("authorization: {credentials_file: missing-token}", Reply::text(""), ScrapeErrorKind::Credentials, None, None),
    ] {
        let server = TestServer::start(move |_| reply.clone()).await;
        let fixture = ScraperFixture::start(&job(&format!("    {settings}\n"), &[&server.address])).await;
        let expected = ScrapeDetails {
            last_error_kind: Some(kind),
            last_error_line: line,
            last_response: quote.map(str::to_owned),
            ..ScrapeDetails::default()
        };
        details(&fixture, &format!("{expected:?}"), |details| *details == expected).await;
        fixture.scraper.stop().await;
    }
}

#[tokio::test]
async fn a_quoted_response_hides_a_variable_that_is_longer_than_the_quote() {
    let server = TestServer::start(|_| Reply::text(format!("bad-token {}\n", "secret".repeat(200)))).await;
    let fixture = ScraperFixture::idle();
    fixture.process.health.mask_with(|text| text.replace(&"secret".repeat(200), "%{TOKEN}"));
    fixture.apply(&job("", &[&server.address])).await;
    let found = details(&fixture, "a quote", |details| details.last_response.is_some()).await;
    assert_eq!(found.last_response.unwrap(), "bad-token %{TOKEN}");
    assert_eq!(next_scrape(&fixture, "").await.lines[0].text, "bad-token %{TOKEN}");
}

#[tokio::test]
async fn a_closed_port_is_told_from_a_closed_proxy() {
    // Bound, but not listening.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let proxy = format!("    proxy_url: http://{address}\n");
    for (settings, kind) in [("", ScrapeErrorKind::ConnectionRefused), (proxy.as_str(), ScrapeErrorKind::Proxy)] {
        let fixture = ScraperFixture::start(&job(settings, &[&address])).await;
        details(&fixture, &format!("{kind:?}"), |details| details.last_error_kind == Some(kind)).await;
    }
}

#[tokio::test]
async fn each_line_has_its_fate_and_rejected_samples_are_counted() {
    let now = process::clock::now().0;
    let lines = [
        "# TYPE a gauge",
        "a 1",
        "a 2",
        "go_threads 3",
        "",
        "old 1 1000",
        "old{n=\"2\"} 1 1000",
        &format!("early 1 {}", now + 86_400_000),
        &format!("back 1 {now}"),
        &format!("back 2 {}", now - 1),
        "m{id=\"1\"} 1",
        "m{id=\"2\"} 2\n",
    ];
    let body = lines.join("\n");
    let server = TestServer::start(move |_| Reply::text(body.clone())).await;
    let rules = "    metric_relabel_configs: [{action: labeldrop, regex: id|instance}, \
                 {action: drop, source_labels: [__name__], regex: go_.*}]\n";
    let fixture = ScraperFixture::start(&job(rules, &[&server.address])).await;
    let scrape = next_scrape(&fixture, "").await;
    use SampleFate::{Dropped, Mixed, Refused, Stored};
    use SampleRejectionReason::{Duplicate, OutOfOrder, TooFarInFuture, TooOld};
    let expected = [
        (2, Stored),
        (3, Refused),
        (4, Dropped),
        (6, Refused),
        (7, Refused),
        (8, Refused),
        (9, Stored),
        (10, Refused),
        (11, Mixed),
        (12, Mixed),
    ];
    assert_eq!(fates(&scrape), expected);
    let reasons = Vec::from_iter(scrape.lines.iter().filter_map(|line| line.reason));
    assert_eq!(reasons, [Duplicate, TooOld, TooOld, TooFarInFuture, OutOfOrder]);
    assert_eq!(scrape.lines[0].text, "a 1");
    assert_eq!(scrape.lines[0].series.as_deref(), Some(r#"{__name__="a", job="j"}"#));
    let rule = scrape.lines[2].rule.as_ref().unwrap();
    assert_eq!((rule.index, rule.text.as_str()), (1, "drop __name__ =~ go_.*"));
    assert_eq!(fixture.replica.last("a"), Some(1.0));
    assert_eq!(fixture.replica.last("back"), Some(1.0));
    assert_eq!(fixture.replica.last("old"), None);

    let rejected =
        details(&fixture, "refused samples", |details| !details.refused_samples.is_empty()).await.refused_samples;
    let series = |name: &str| format!(r#"{{__name__="{name}", job="j"}}"#);
    assert_eq!(
        Vec::from_iter(rejected.into_iter().map(|one| (one.reason, one.count, one.example))),
        [
            (Duplicate, 1, series("a")),
            (OutOfOrder, 1, series("back")),
            (TooOld, 2, series("old")),
            (TooFarInFuture, 1, series("early"))
        ]
    );
}

#[tokio::test]
async fn a_long_response_is_cut_and_its_invalid_line_is_shown() {
    let body = String::from_iter((0..2000).map(|n| format!("good{{n=\"{n}\"}} 1\n"))) + "queue-depth 1\nlast 1\n";
    let server = TestServer::start(move |_| Reply::text(body.clone())).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    let scrape = next_scrape(&fixture, "").await;
    assert_eq!(scrape.counts, [(SampleFate::Invalid, 1), (SampleFate::Discarded, 2000)].into());
    assert_eq!(scrape.lines.len(), 501);
    assert_eq!(scrape.lines[500].text, "queue-depth 1");
    assert_eq!(scrape.lines[500].error.as_ref(), Some(&scrape.error));
    assert_eq!(
        fates(&next_scrape(&fixture, "\"1999\"").await),
        [(2000, SampleFate::Discarded), (2001, SampleFate::Invalid)]
    );
}

#[tokio::test]
async fn waiting_for_a_scrape_sends_no_request_and_is_limited() {
    let server = TestServer::start(|_| Reply::text("a 1\n")).await;
    let yaml = job("", &[&server.address]).replace("scrape_interval: 100ms", "scrape_interval: 1000w");
    let fixture = ScraperFixture::start(&yaml).await;
    let tenants = [TenantId::anonymous()];
    let query = |request| fixture.scraper.next_scrape(&tenants, request);
    let labels = [("instance".to_owned(), "other".to_owned())].into();
    assert_eq!(query(NextScrapeRequest { labels, ..request("") }).await, Ok(None));
    assert_eq!(fixture.scraper.next_scrape(&[TenantId::new("other").unwrap()], request("")).await, Ok(None));

    // The second round finds the permits of the cancelled requests.
    for _ in 0..2 {
        let (first, _, waiting) = futures::future::select_all((0..=WAITERS_MAX).map(|_| query(request("")))).await;
        assert_eq!(first.unwrap_err().0, "8 requests already wait for scrapes; try again later");
        let next = tokio::time::timeout(std::time::Duration::from_millis(100), futures::future::select_all(waiting));
        assert!(next.await.is_err());
    }
    assert_eq!(server.hits(), 0);
}

#[tokio::test]
async fn a_job_without_targets_says_why() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("targets.json");
    let yaml =
        format!("scrape_configs: [{{job_name: j, file_sd_configs: [{{files: [{file:?}], refresh_interval: 50ms}}]}}]");
    let fixture = ScraperFixture::start(&yaml).await;
    until("discovery", || !fixture.pool().job.is_discovering).await;
    let error = format!("Discovery of file_sd_configs of \"j\" fails: {}: no file of that name.", file.display());
    assert_eq!(fixture.pool().job.discovery_errors, [error]);

    let urls = Vec::from_iter((0..12).map(|n| format!("http://127.0.0.1/{n}")));
    std::fs::write(&file, format!(r#"[{{"targets": {urls:?}}}]"#)).unwrap();
    until("the file", || fixture.pool().job.found == 12).await;
    let job = fixture.pool().job;
    assert_eq!((job.refused, job.refused_examples.len(), job.discovery_errors.len()), (12, 10, 0));
    assert_eq!(job.refused_examples[0].source, format!("{}:0", file.display()));
    assert_eq!(
        job.refused_examples[0].error,
        "\"http://127.0.0.1/0\" is not a valid hostname: write HOST:PORT and leave out the scheme and the path"
    );
}
