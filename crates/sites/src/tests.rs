//! Sites over a store in memory. Time is simulated, and given in seconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, pending, ready};
use futures::{FutureExt, StreamExt, stream};
use model::{DurationMs, Labels, SampleValue, SeriesId, TenantId, TimeRange, TimestampMs, stale_nan};
use parking_lot::Mutex;
use process::Process;
use role_api::{RpcFuture, ScrapingNode};
use storage::{LabelQuery, LabelQueryResult, Queryable, SelectError, SelectRequest, Selection, Series};
use target_status::{ActiveTarget, NextScrape, NextScrapeRequest, TargetFilter, TargetMetadata, TargetsSnapshot};
use tenants::{TenantConfig, Tenants, TenantsFile};
use tokio::time::{Instant, timeout_at};

use crate::{DEFAULT_LABELS, Options, SiteDelays, SiteSurvey, Sites};

/// The storage and a scraper.
#[derive(Default)]
struct Outside {
    up: Mutex<BTreeMap<Labels, Vec<(i64, SampleValue)>>>,
    missing: Mutex<Vec<&'static str>>,
    selections: AtomicUsize,
    delay: Mutex<Duration>,
    targets: Mutex<Vec<Labels>>,
}

impl Queryable for Outside {
    fn select(&self, request: SelectRequest) -> Selection {
        self.selections.fetch_add(1, Ordering::Relaxed);
        let series = self.up.lock().clone().into_iter().map(|(labels, mut samples)| {
            samples.retain(|(at, _)| request.range.contains(TimestampMs(*at)));
            Series { id: SeriesId::from_packed(labels.as_packed()), labels, chunks: storage::chunks::encode(samples) }
        });
        let batch = Vec::from_iter(series);
        Selection::new(
            stream::once(tokio::time::sleep(*self.delay.lock()).map(|()| Ok(batch))).boxed(),
            self.missing.lock().iter().copied().collect(),
        )
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        pending().boxed()
    }

    fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        pending().boxed()
    }
}

impl ScrapingNode for Outside {
    fn targets(&self, _: &[TenantId], _: TargetFilter, _: role_api::ReplyLimits) -> RpcFuture<TargetsSnapshot> {
        let active =
            self.targets.lock().clone().into_iter().map(|labels| ActiveTarget { labels, ..Default::default() });
        ready(Ok(TargetsSnapshot { active: active.collect(), ..Default::default() })).boxed()
    }

    fn scrape_pools(&self, _: &[TenantId]) -> RpcFuture<Vec<String>> {
        pending().boxed()
    }

    fn relabel_rules(&self, _: &[TenantId], _: String) -> RpcFuture<Option<Vec<relabel::Rule>>> {
        pending().boxed()
    }

    fn metadata(
        &self,
        _: &[TenantId],
        _: target_status::MetadataFilter,
        _: role_api::ReplyLimits,
    ) -> RpcFuture<Vec<TargetMetadata>> {
        pending().boxed()
    }

    fn next_scrape(&self, _: &[TenantId], _: NextScrapeRequest) -> RpcFuture<Option<NextScrape>> {
        pending().boxed()
    }
}

struct Centre {
    outside: Arc<Outside>,
    sites: Sites,
    process: Process,
    tenants: Tenants,
    began: Instant,
    pushing: Vec<TenantId>,
    write_lag: Option<DurationMs>,
}

/// `a=b c=d`
fn labels(text: &str) -> Labels {
    Labels::from_pairs(text.split(' ').filter_map(|pair| pair.split_once('='))).unwrap()
}

impl Centre {
    fn new() -> Centre {
        Centre::open(None)
    }

    fn open(data_directory: Option<std::path::PathBuf>) -> Centre {
        let began = Instant::now();
        let clock = Arc::new(move || TimestampMs(i64::try_from(began.elapsed().as_millis()).unwrap()));
        let process = Process { clock, ..Process::default() };
        let outside = Arc::new(Outside::default());
        let site_labels = DEFAULT_LABELS.split(',').map(str::to_owned).collect();
        let options = Options {
            site_labels,
            replica_labels: vec!["prometheus_replica".to_owned()],
            lookback: DurationMs::mins(5),
            data_directory,
        };
        let tenants = Tenants::default();
        let sites = Sites::new(options, outside.clone(), tenants.clone(), &process);
        let scraper: Arc<dyn ScrapingNode> = outside.clone();
        sites.set_scrapers(Box::new(move || vec![scraper.clone()]));
        Centre { outside, sites, process, tenants, began, pushing: vec![TenantId::anonymous()], write_lag: None }
    }

    fn store(&self, series: &str, seconds: &[i64], value: f64) {
        let samples = seconds.iter().map(|second| (second * 1000, SampleValue::Float(value)));
        self.outside.up.lock().entry(labels(series)).or_default().extend(samples);
    }

    async fn run_until(&self, second: u64) -> Arc<SiteSurvey> {
        let run = self
            .sites
            .run(|| ready(Vec::from_iter(self.pushing.iter().map(|tenant| (tenant.clone(), self.write_lag)))));
        timeout_at(self.began + Duration::from_secs(second), run).await.unwrap_err();
        self.sites.last_survey(&TenantId::anonymous())
    }

    /// The cluster and the state of each site, as the API lists them.
    async fn states_at(&self, second: u64) -> String {
        self.run_until(second).await;
        let sites = self.sites.status(&TenantId::anonymous()).await.sites;
        let states = sites.iter().map(|site| format!("{} {}", site["labels"]["cluster"], site["state"]));
        Vec::from_iter(states).join(", ").replace('"', "")
    }

    async fn first_site(&self) -> serde_json::Value {
        self.sites.status(&TenantId::anonymous()).await.sites.remove(0)
    }

    fn problems(&self) -> Vec<String> {
        self.process.health.own(TimestampMs(0)).iter().map(ToString::to_string).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_site_is_overdue_after_two_intervals_and_at_least_thirty_seconds() {
    let centre = Centre::new();
    centre.store("cluster=fast job=a", &[110, 115, 120], 1.0);
    centre.store("cluster=fast job=slow", &[0, 60, 120], 1.0);
    centre.store("cluster=slow job=a", &[0, 60, 120], 0.0);
    centre.store("cluster=slow job=removed", &[0, 5, 10], 1.0);
    centre.store("job=unlabelled", &[0, 5, 10], 1.0);
    assert_eq!(centre.states_at(149).await, "fast current, slow current");
    assert_eq!(centre.states_at(151).await, "fast silent, slow current");
    centre.store("cluster=fast job=a", &[121], 1.0);
    assert_eq!(centre.states_at(170).await, "fast late, slow current");
    assert_eq!(centre.states_at(239).await, "fast silent, slow current");
    assert_eq!(centre.states_at(241).await, "slow silent, fast silent");
    assert_eq!(centre.states_at(3722).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_site_ends_when_all_its_series_end_in_markers() {
    let centre = Centre::new();
    centre.store("cluster=eu instance=1", &[0, 5], 1.0);
    centre.store("cluster=eu instance=2", &[0, 5], 1.0);
    centre.store("cluster=eu instance=1", &[10], stale_nan());
    assert_eq!(centre.states_at(11).await, "eu current");
    centre.store("cluster=eu instance=2", &[10], stale_nan());
    assert_eq!(centre.states_at(600).await, "eu ended");
    assert_eq!(centre.problems(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_site_is_an_info_and_a_metric_until_it_returns() {
    let folder = tempfile::tempdir().unwrap();
    Centre::open(Some(folder.path().to_owned())).run_until(1).await;
    // After a restart, only stored data shows the site.
    let centre = Centre { pushing: Vec::new(), ..Centre::open(Some(folder.path().to_owned())) };
    centre.outside.targets.lock().push(labels("cluster=own job=a instance=1"));
    centre.store("cluster=e\"u", &[0, 5, 10], 1.0);
    centre.run_until(159).await;
    assert_eq!(centre.problems(), [""; 0]);
    centre.run_until(180).await;
    let problems = centre.problems().concat();
    assert!(
        problems.starts_with("info: NarthexSiteOverdue") && problems.contains(r#""e\"u"} is silent"#),
        "{problems}"
    );
    let page = centre.process.metrics.encode();
    assert!(page.contains(r#"narthex_site_overdue_seconds{tenant="anonymous",sender="cluster=e\"u"} 1"#), "{page}");

    centre.store("cluster=e\"u", &[180, 185], 1.0);
    let survey = centre.run_until(199).await;
    assert_eq!(survey.sites()[0].last_gap, Some(TimeRange::new(TimestampMs(10_000), TimestampMs(180_000))));
    assert_eq!(
        survey.sites()[0].delays.last_beyond(DurationMs::ZERO),
        Some(TimeRange::new(TimestampMs(10_000), survey.at))
    );
    assert_eq!(centre.problems(), [""; 0]);
    assert!(!centre.process.metrics.encode().contains("sender="));
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_reading_changes_no_site() {
    let centre = Centre::new();
    centre.store("cluster=eu", &[0, 5], 1.0);
    centre.run_until(6).await;
    centre.outside.missing.lock().push("group 0");
    assert_eq!(centre.states_at(600).await, "eu current");
    assert!(centre.sites.status(&TenantId::anonymous()).await.warning.unwrap().contains("group 0"));
    assert_eq!(centre.problems(), [""; 0]);
    assert_eq!(centre.first_site().await["unconfirmedSeconds"], 600.0);
    centre.outside.missing.lock().clear();
    centre.run_until(601).await;
    assert_eq!(centre.first_site().await.get("unconfirmedSeconds"), None);
    centre.run_until(602).await;
    *centre.outside.delay.lock() = Duration::from_secs(60);
    assert_eq!(centre.first_site().await["unconfirmedSeconds"], 3.0, "a read that hangs");
}

#[tokio::test(start_paused = true)]
async fn a_tenant_that_only_scrapes_has_no_sites_and_is_not_read() {
    let centre = Centre { pushing: Vec::new(), ..Centre::new() };
    centre.outside.targets.lock().push(labels("job=federate instance=1"));
    centre.store("cluster=federated job=a instance=1", &[0, 5], 1.0);
    assert!(centre.run_until(600).await.sites().is_empty());
    assert_eq!(centre.outside.selections.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn labels_belong_to_the_sites_that_agree_with_most_of_them() {
    let centre = Centre::new();
    centre.outside.targets.lock().push(labels("cluster=a job=own instance=1"));
    for series in ["cluster=a region=x job=db", "cluster=b region=x", "region=x", "cluster=a job=own instance=gone"] {
        centre.store(series, &[0], 1.0);
    }
    let survey = centre.run_until(1).await;
    let check = |alert: &str, expected: &[&str]| {
        let found = Vec::from_iter(survey.sites_of(&labels(alert)).iter().map(|site| site.labels.clone()));
        assert_eq!(found, Vec::from_iter(expected.iter().copied().map(labels)), "{alert}");
    };
    check("cluster=a job=db", &["cluster=a region=x"]);
    check("cluster=a region=x site=shop", &["cluster=a region=x"]);
    check("region=x", &["cluster=a region=x", "cluster=b region=x", "region=x"]);
    check("cluster=a region=y", &[]);
    check("cluster=a job=own", &[]);
    check("region=x job=db", &["cluster=a region=x"]);
    check("region=x job=app", &[]);
    check("job=db", &[]);
}

#[tokio::test(start_paused = true)]
async fn copies_of_a_target_get_a_hint_unless_queries_merge_them() {
    let centre = Centre::new();
    centre.tenants.set(Arc::new(config::tenants::parse_tenants("defaults: {ha_pairs: {enabled: true}}", "").unwrap()));
    for n in 0..2 {
        centre.store(&format!("cluster=d instance=1 __replica__={n}"), &[0], 1.0);
        centre.store(&format!("cluster=a instance=1 replica={n}"), &[0], 1.0);
        centre.store(&format!("cluster=b instance={n} replica={n}"), &[0], 1.0);
        centre.store(&format!("cluster=c instance=1 prometheus_replica={n}"), &[0], 1.0);
    }
    centre.run_until(1).await;
    let sites = centre.sites.status(&TenantId::anonymous()).await.sites;
    assert_eq!(Vec::from_iter(sites.iter().map(|site| site["hint"].is_string())), [true, false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn too_many_sites_are_not_watched_and_that_is_listed() {
    let centre = Centre::new();
    (0..=10_000).for_each(|n| centre.store(&format!("site={n}"), &[0], 1.0));
    assert!(centre.run_until(60).await.sites().is_empty());
    assert!(centre.problems().concat().contains("more than 10000 sites"));
    assert_eq!(centre.outside.selections.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reading_delays_only_one_evaluation() {
    let centre = Centre::new();
    centre.run_until(1).await;
    centre.store("cluster=eu", &[0], 1.0);
    *centre.outside.delay.lock() = Duration::from_secs(5);
    for _ in 0..3 {
        centre.sites.survey(&TenantId::anonymous(), crate::Freshness::Newest).await;
    }
    assert_eq!(centre.began.elapsed().as_secs(), 1 + 2);
    assert_eq!(centre.run_until(25).await.sites().len(), 1);
    *centre.outside.delay.lock() = Duration::ZERO;
    centre.run_until(45).await;
    assert_eq!(centre.sites.status(&TenantId::anonymous()).await.warning, None);
}

#[tokio::test(start_paused = true)]
async fn small_tenants_are_read_together_and_large_ones_alone() {
    for (series, at_once) in [(1, 16), (1001, 1)] {
        let pushing = Vec::from_iter((0..20).map(|n| TenantId::new(&format!("t{n}")).unwrap()));
        let tenants = pushing.iter().map(|tenant| (tenant.clone(), TenantConfig::default())).collect();
        let centre = Centre { pushing, ..Centre::new() };
        centre.tenants.set(Arc::new(TenantsFile { enabled: true, tenants, ..TenantsFile::default() }));
        (0..series).for_each(|n| centre.store(&format!("cluster=eu instance={n}"), &[0], 1.0));
        centre.run_until(1).await;
        *centre.outside.delay.lock() = Duration::from_millis(1500);
        centre.run_until(17).await;
        assert_eq!(centre.outside.selections.load(Ordering::Relaxed), 20 + at_once);
    }
}

/// The second at which [`watch_clock`] begins. It keeps timestamps positive.
const START: i64 = 20_000;

/// At each second of five minutes, a site has delivered its scrapes up to `sent_until`. Also returns the seconds with the warning.
async fn watch_clock(interval: i64, sent_until: impl Fn(i64) -> i64) -> (Centre, Vec<i64>) {
    let mut centre = Centre { write_lag: Some(DurationMs::secs(-sent_until(0))), ..Centre::new() };
    tokio::time::sleep(Duration::from_secs(START.unsigned_abs())).await;
    let mut next = sent_until(0) - interval;
    let mut warned = Vec::new();
    for second in 0..300 {
        while next <= sent_until(second) {
            centre.store("cluster=ship", &[START + next], 1.0);
            centre.write_lag = Some(DurationMs::secs(second - next));
            next += interval;
        }
        centre.run_until((START + second + 1).unsigned_abs()).await;
        let is_warning = |line: &String| line.starts_with("warning: NarthexSiteClockSkewed") && line.contains("ship");
        if centre.problems().iter().any(is_warning) {
            warned.push(second);
        }
    }
    (centre, warned)
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_is_a_warning_within_two_minutes_and_its_lag_has_a_sign() {
    for behind in [-480, -70, 320, 3590, 3900, 10_000] {
        for (interval, batch) in [(5, 1), (15, 5), (20, 7), (60, 5), (15, 60)] {
            let (centre, warned) = watch_clock(interval, |second| second - second % batch - behind).await;
            assert!(warned.ends_with(&Vec::from_iter(120..300)), "{behind} {interval} {batch}: {warned:?}");
            let lag = centre.first_site().await["lagSeconds"].as_f64().unwrap() as i64;
            assert!((behind..=behind + interval + batch).contains(&lag), "{behind} {lag}");
            centre.run_until(START.unsigned_abs() + 450).await;
            assert!(!centre.problems().concat().contains("Skewed"), "the site has fallen silent");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn silence_backlogs_and_small_offsets_are_no_wrong_clock() {
    for (behind, percent) in
        [(600, 0), (-480, 0), (3900, 0), (600, 50), (1200, 125), (3900, 200), (3000, 1000), (280, 100), (-55, 100)]
    {
        for interval in [5, 15] {
            let (_, warned) = watch_clock(interval, |second| second * percent / 100 - behind).await;
            assert!(warned.is_empty(), "{behind} {percent} {interval}: {warned:?}");
        }
    }
    assert_eq!(
        watch_clock(15, |_| -3900).await.0.states_at(START.unsigned_abs() + 301).await,
        "",
        "old writes revive no retired site"
    );
}

#[tokio::test(start_paused = true)]
async fn nodes_that_measure_slightly_different_lags_describe_a_clock_alike() {
    for behind in [3900, 3912] {
        let problems = watch_clock(15, |second| second - behind).await.0.problems().concat();
        assert!(problems.contains("about 1h5m in the past"), "{problems}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slowly_shrinking_backlog_is_no_wrong_clock() {
    for percent in [103, 105, 110, 120] {
        for interval in [5, 15, 30, 60] {
            let (_, warned) = watch_clock(interval, |second| second * percent / 100 - 1200).await;
            assert!(warned.is_empty(), "{percent} {interval}: {warned:?}");
        }
    }
}

#[test]
fn each_allowed_lag_has_its_own_last_delay() {
    let time = |second: i64| TimestampMs(second * 1000);
    let surveys = [(Some(0), 40), (Some(10), 300), (Some(230), 310), (None, 320), (Some(320), 370), (Some(345), 380)];
    let delays = surveys
        .into_iter()
        .fold(SiteDelays::default(), |delays, (newest, now)| delays.next(newest.map(time), time(now)));
    for (allowed, expected) in [(30, None), (50, Some((320, 380))), (60, Some((10, 320))), (150, Some((10, 310)))] {
        let expected = expected.map(|(from, to)| TimeRange::new(time(from), time(to)));
        assert_eq!(delays.last_beyond(DurationMs::secs(allowed)), expected, "{allowed}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_list_of_pushes_is_complete_since_its_disk_was_created() {
    let folder = tempfile::tempdir().unwrap();
    let open = || Centre::open(Some(folder.path().to_owned())).sites;
    let remembers = |sites: &Sites| [99_000, 101_000].map(|from| sites.remembers_pushes(TimestampMs(from)));
    let incarnation = std::fs::File::create(folder.path().join("incarnation")).unwrap();
    incarnation.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(100)).unwrap();
    assert_eq!(remembers(&open()), [false, true], "a node that only scrapes has no folder");
    let restarted = open();
    assert_eq!(remembers(&restarted), [false, true], "a restart teaches a new node nothing");
    tokio::time::sleep(Duration::from_secs(3700)).await;
    assert_eq!(remembers(&restarted), [true, true], "older sites have ended");
    std::fs::write(folder.path().join("pushed"), "").unwrap();
    assert_eq!(remembers(&open()), [false, false], "the list is unreadable");
}
