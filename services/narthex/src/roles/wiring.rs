//! Parts that several roles build in the same way.

use std::sync::Arc;

use active_config::{ActiveConfig, Reloaders};
use cluster::ClusterMap;
use limits::{Memory, MemoryPurpose};
use process::Process;
use remote_write_sender::HttpDestinationTransport;
use scraper::ProcessSettings;
use tenants::Tenants;
use tokio::sync::watch;
use writer::Writer;

use crate::environment;

/// Whether tenants share the bucket. They do as soon as the file or the map says so: their blocks stay when they are
/// switched off, and the handle follows the map a moment later.
pub(crate) fn tenancy(
    tenants: tenants::Tenants,
    map: watch::Receiver<Arc<ClusterMap>>,
) -> impl Fn() -> bucket::BucketTenancy + Send + Sync + 'static {
    move || {
        let file = tenants.current();
        let is_recorded = map.borrow().features().contains(cluster::Feature::Tenants);
        if is_recorded || file.is_enabled_or_paused() { bucket::BucketTenancy::On } else { bucket::BucketTenancy::Off }
    }
}

/// Reports a problem with this `consequence` while the bucket does not respond.
pub(crate) fn watch_bucket(bucket: &bucket::Bucket, consequence: &'static str, process: &Process) {
    process::task::spawn("watch of the bucket", bucket.clone().watch(consequence, process.health.clone()));
}

/// The first reloader of every role that writes samples.
pub(crate) fn writer_reloader(reloaders: Reloaders, writer: &Arc<Writer>) -> Reloaders {
    let writer = writer.clone();
    reloaders.with_fn("writer", move |config| writer.set_window(config.storage.window()))
}

pub(crate) fn remote_write_transport() -> Arc<HttpDestinationTransport> {
    let logins = cloud_login::LoginEnvironment::read(&environment::variable);
    Arc::new(HttpDestinationTransport {
        environment: environment::proxies(),
        user_agent: environment::user_agent(),
        logins,
    })
}

/// Lists jobs of the configuration that no scraper runs.
pub(crate) fn expect_scraper(map: watch::Receiver<Arc<ClusterMap>>, process: &Process, config: &Arc<ActiveConfig>) {
    let config = Arc::downgrade(config);
    process.health.add_source(move || {
        let has_jobs = !config.upgrade()?.config().scrape_configs.is_empty();
        membership::scraper_missing(&map.borrow()).filter(|_| has_jobs)
    });
}

/// Half of the cores scrape. One thread reads about 800,000 samples per second; the other cores store and query them.
pub(crate) fn scraper_limits(memory: &Memory) -> scraper::Limits {
    let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
    let body_bytes_max = memory.plan().bytes_max(MemoryPurpose::Scrapes);
    scraper::Limits { threads, body_bytes_max, ..scraper::Limits::default() }
}

pub(crate) fn scraper_environment(tenants: &Tenants) -> ProcessSettings {
    ProcessSettings { tenants: tenants.clone(), discovery: environment::discovery() }
}
