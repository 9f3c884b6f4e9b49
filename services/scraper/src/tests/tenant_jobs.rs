//! Tests jobs that belong to tenants.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{TenantId, TimestampMs, is_stale};
use target_status::TargetFilter;
use tenants::{TenancyPause, TenantConfig, TenantsFile};

use super::support::{Reply, ScraperFixture, TestServer, job, until};

fn id(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

/// The tenant `owner` has the jobs `j` and `typo`.
fn file(owner: &str) -> TenantsFile {
    let tenant = TenantConfig { scrape_jobs: vec!["j".to_owned(), "typo".to_owned()], ..TenantConfig::default() };
    TenantsFile { enabled: true, tenants: [(id(owner), tenant)].into(), ..TenantsFile::default() }
}

/// Tenant and job of the samples of `m`, and whether they are staleness markers.
fn written(fixture: &ScraperFixture) -> String {
    let held = fixture.replica.0.lock();
    let samples = held.tenants.iter().zip(&held.samples).filter(|(_, (labels, ..))| labels.metric_name() == Some("m"));
    let kinds = samples.map(|(tenant, (labels, _, value))| {
        format!("{tenant}:{}{}", labels.get("job").unwrap(), if is_stale(*value) { ":stale" } else { "" })
    });
    Vec::from_iter(BTreeSet::from_iter(kinds)).join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_writes_only_as_its_tenant_and_ends_its_series_when_it_moves() {
    let server = TestServer::start(|_| Reply::text("# HELP m help\nm 1\n")).await;
    let fixture = ScraperFixture::idle();
    let own = job("", &[&server.address]);
    let other = own.replace("job_name: j", "job_name: k").replace("scrape_configs:\n", "");
    fixture.tenants.set(Arc::new(TenantsFile { pause: Some(TenancyPause::FileMissing), ..TenantsFile::default() }));
    fixture.apply(&format!("{own}{other}")).await;
    assert!(fixture.scraper.scrape_pools(&[TenantId::anonymous()]).is_empty());

    fixture.tenants.set(Arc::new(TenantsFile { enabled: false, pause: Some(TenancyPause::Waiting), ..file("a") }));
    until("scrapes of the default tenant", || fixture.replica.values(&[("__name__", "m")]).len() >= 3).await;
    assert_eq!(written(&fixture), "anonymous:k");
    fixture.tenants.set(Arc::new(file("a")));
    until("the job of a", || written(&fixture) == "a:j anonymous:k").await;
    fixture.tenants.set(Arc::new(file("b")));
    until("the move", || written(&fixture) == "a:j a:j:stale anonymous:k b:j").await;
    assert_eq!(fixture.replica.0.lock().metadata.len(), 3, "each tenant gets the metadata");

    for (tenant, jobs) in [("a", vec![]), ("b", vec!["j"]), ("anonymous", vec!["k"])] {
        let scraper = &fixture.scraper;
        let tenants = &[id(tenant)];
        let targets = scraper.pools().targets(tenants, &TargetFilter::all(), &Default::default()).unwrap();
        assert_eq!(scraper.scrape_pools(tenants), jobs);
        assert_eq!(Vec::from_iter(targets.dropped_counts.keys()), jobs);
        assert_eq!((targets.active.len(), scraper.all_metadata(tenants, None).count()), (jobs.len(), jobs.len()));
        assert_eq!(scraper.relabel_rules(tenants, "j").is_some(), tenant == "b");
    }
    let problems = fixture.process.health.all(TimestampMs(0));
    let problems =
        Vec::from_iter(problems.iter().map(|listed| (listed.problem.name.as_str(), &*listed.problem.subject)));
    assert_eq!(problems, [("NarthexTenantJobMissing", "typo")]);
    fixture.scraper.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renamed_job_of_a_tenant_waits_until_it_is_listed() {
    let server = TestServer::start(|_| Reply::text("m 1\n")).await;
    let fixture = ScraperFixture::idle();
    let own = job("", &[&server.address]);
    fixture.tenants.set(Arc::new(file("a")));
    fixture.apply(&own).await;
    until("the job of a", || written(&fixture) == "a:j").await;
    fixture.apply(&own.replace("job_name: j", "job_name: k")).await;
    assert!(fixture.scraper.scrape_pools(&[TenantId::anonymous()]).is_empty());
    assert!(fixture.process.health.all(TimestampMs(0)).iter().any(|listed| listed.problem.subject == "k"));
    let mut listing = file("a");
    listing.tenants.get_mut(&id("a")).unwrap().scrape_jobs.push("k".to_owned());
    fixture.tenants.set(Arc::new(listing));
    until("the renamed job", || written(&fixture) == "a:j a:j:stale a:k").await;
    fixture.scraper.stop().await;
}
