//! Tests the lists of targets for the HTTP API: their filters, memory and deadline.

use limits::{Budget, MemoryPurpose, StepwiseReservation};
use model::TenantId;
use role_api::ReplyLimits;
use target_status::{DroppedSelection, MetadataFilter, TargetFilter, TargetsSnapshot};

use super::support::{Reply, ScraperFixture, TestServer, job, until};

/// Two jobs that drop 30 targets each, of which each has a label of `label_bytes`.
async fn dropping(label_bytes: usize) -> ScraperFixture {
    let targets = Vec::from_iter((0..30).map(|n| format!("pod-{}", n * 7 % 30))).join(",");
    let wide = "x".repeat(label_bytes);
    let job = |name| {
        let group = format!("{{targets: [{targets}], labels: {{wide: {wide}}}}}");
        format!("{{job_name: {name}, static_configs: [{group}], relabel_configs: [{{action: drop}}]}}")
    };
    let fixture = ScraperFixture::start(&format!("scrape_configs: [{}, {}]", job("b"), job("a"))).await;
    let dropped =
        || fixture.scraper.snapshot(&[TenantId::anonymous()]).iter().map(|pool| pool.dropped_count).sum::<usize>();
    until("the targets are discovered", || dropped() == 60).await;
    fixture
}

fn list(fixture: &ScraperFixture, wanted: &TargetFilter) -> TargetsSnapshot {
    fixture.scraper.pools().targets(&[TenantId::anonymous()], wanted, &ReplyLimits::default()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_of_dropped_targets_is_the_start_of_the_filtered_list() {
    let fixture = dropping(1).await;
    let in_order = |snapshot, by_labels| match by_labels {
        true => TargetsSnapshot::united([("s".to_owned(), snapshot)]),
        false => snapshot,
    };
    for (search, terms, count) in [("", "", 60), ("pod-1 -pod-12", "", 20), ("", r#"[["job","equal","B",false]]"#, 30)]
    {
        for (limit, by_labels) in
            [0, 1, 10, 29, 30, 31, 100].into_iter().flat_map(|limit| [(limit, false), (limit, true)])
        {
            let dropped_selection =
                DroppedSelection { search: search.to_owned(), terms: terms.to_owned(), limit: Some(limit), by_labels };
            let filter = dropped_selection.filter().unwrap();
            let mut expected = in_order(list(&fixture, &TargetFilter::all()), by_labels).dropped;
            expected.retain(|target| filter.matches(target));
            assert_eq!(expected.len(), count);
            expected.truncate(limit);
            let page = in_order(list(&fixture, &TargetFilter { dropped_selection, ..TargetFilter::all() }), by_labels);
            assert_eq!((page.unlisted_matches, page.dropped), (count - expected.len(), expected));
        }
    }
    let dropped_selection = DroppedSelection { terms: "[".to_owned(), limit: Some(0), ..DroppedSelection::default() };
    let unfiltered = list(&fixture, &TargetFilter { dropped_selection, ..TargetFilter::all() });
    assert_eq!(unfiltered.dropped.len(), 60, "the querier reports an invalid filter if it has targets");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_of_dropped_targets_needs_memory_and_a_page_keeps_little() {
    let fixture = dropping(100_000).await;
    let budget = Budget::new(MemoryPurpose::Queries, 4 << 20);
    for (limit, fits) in [(None, false), (Some(5), true)] {
        let limits = ReplyLimits::new(StepwiseReservation::new(&budget));
        let wanted =
            TargetFilter { dropped_selection: DroppedSelection { limit, ..Default::default() }, ..TargetFilter::all() };
        assert_eq!(fixture.scraper.pools().targets(&[TenantId::anonymous()], &wanted, &limits).is_ok(), fits);
        assert_eq!(budget.used_bytes() == 0, fits);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scraped_targets_are_filtered_and_no_list_outlasts_its_deadline() {
    let server = TestServer::start(|_| Reply::text("# HELP m help\nm 1\n")).await;
    let fixture = ScraperFixture::start(&job("", &[&server.address])).await;
    until("the target is scraped", || list(&fixture, &TargetFilter::all()).active.len() == 1).await;
    let short = list(&fixture, &TargetFilter { without_discovered_labels: true, ..TargetFilter::all() });
    assert_eq!((short.active[0].discovered_labels.iter().count(), short.active[0].labels.get("job")), (0, Some("j")));
    let of_health =
        |health: &str| list(&fixture, &TargetFilter { health: health.to_owned(), ..TargetFilter::all() }).active;
    until("the target is up", || of_health("up").len() == 1).await;
    assert_eq!(of_health("unknown"), []);

    let late = ReplyLimits::default().until(Some(tokio::time::Instant::now()));
    let tenants = [TenantId::anonymous()];
    assert!(fixture.scraper.pools().targets(&tenants, &TargetFilter::all(), &late).is_err());
    assert!(fixture.scraper.pools().metadata(&tenants, &MetadataFilter::default(), &late).is_err());
    assert!(dropping(1).await.scraper.pools().targets(&tenants, &TargetFilter::all(), &late).is_err());
}
