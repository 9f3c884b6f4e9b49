//! All jobs of a configuration.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterId;
use config::{Config, ScrapeConfig};
use covering::{Covering, UnwrittenScrapes};
use discovery::{Discovery, TargetGroups};
use limits::MemoryPurpose;
use model::{DurationMs, TenantId};
use parking_lot::Mutex;
use process::{Process, task};
use target_status::{TargetFilter, TargetMetadata};
use tenants::{Tenants, TenantsFile};
use tokio::sync::{OwnedMutexGuard, Semaphore, watch};
use tokio::task::JoinHandle;
use tracing::{info, warn};
use writer::Writer;

use crate::body_memory::BodyMemoryLimiter;
use crate::buffer::ScrapeBuffer;
use crate::coalesce::PendingWrites;
use crate::coverage::ScrapeCoverage;
use crate::end_of_run::Endings;
use crate::loops::Loops;
use crate::metrics::ScraperMetrics;
use crate::next_scrape::WAITERS_MAX;
use crate::order::OlderSamples;
use crate::owners::JobOwners;
use crate::pool::{Epoch, ScrapePool};
use crate::pools::Pools;
use crate::remote_targets::RemoteTargets;
use crate::scrape_loop::ScraperShared;
use crate::settings::{JobError, JobSettings};
use crate::share::{Overlap, ShareInputs, TargetShare, offset_seed};
use crate::snapshot::PoolSnapshot;
use crate::threads::Threads;

/// How often ended loops that were handed over are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
const LEAVE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum number of pools that relabel at once. A new pod wakes all jobs, and a thread for each would starve the
/// scrapes.
const SYNCS_MAX: usize = 2;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum size of an uncompressed body if `body_size_limit` is not set. Protects memory.
    pub body_bytes_max: usize,
    /// How long running scrapes may continue when the process ends.
    pub stop_timeout: Duration,
    /// Number of threads for scrapes; with 0 they run on the caller's runtime.
    pub threads: usize,
    /// How much later than this scraper another one may apply a new map. A target that moves is scraped by both for
    /// this time and one interval.
    pub propagation: Duration,
    /// Maximum time for which both scrapers scrape a target, and for which [`Scraper::leave`] waits. Must be shorter
    /// than the time that a supervisor gives a process to end.
    pub handover_max: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            body_bytes_max: 512 << 20,
            stop_timeout: Duration::from_secs(2),
            threads: 0,
            propagation: Duration::from_secs(5),
            handover_max: Duration::from_secs(60),
        }
    }
}

/// What a scraper needs from its process.
#[derive(Clone)]
pub struct ProcessSettings {
    /// Decides as which tenant a job writes.
    pub tenants: Tenants,
    /// Settings of HTTP clients, and what discoveries share.
    pub discovery: discovery::Dependencies,
}

/// Discovers and scrapes targets, and writes their samples.
///
/// [`Scraper::new`] or [`Scraper::in_cluster`] creates a scraper without jobs. Each configuration is checked first and
/// then committed: a new job gets a discovery and a pool, a changed job reloads its pool, and a removed job ends its
/// series. A pool starts and ends one loop per target as discovery results, the cluster map and the tenants file
/// change. [`Scraper::leave`] keeps scraping until the other scrapers must have taken over, and then stops.
/// [`Scraper::stop`] waits a limited time for running and buffered scrapes. It writes no staleness markers, because a
/// restarted process continues the series. Caches and buffered scrapes do not survive a restart.
pub struct Scraper {
    shared: Arc<ScraperShared>,
    process_settings: ProcessSettings,
    limits: Limits,
    /// Held while a configuration is applied, also across awaits.
    jobs: Arc<tokio::sync::Mutex<BTreeMap<String, Job>>>,
    /// The pools of `jobs`, for readers.
    pools: Pools,
    /// Whether the node has left the cluster. New maps are then ignored.
    left: Arc<watch::Sender<bool>>,
    shutdown: watch::Sender<bool>,
}

/// A running job.
struct Job {
    /// A copy of the pool's settings, because the pool may be locked for long.
    settings: Arc<JobSettings>,
    pool: Arc<Mutex<ScrapePool>>,
    discovery: Arc<Discovery>,
    follow: JoinHandle<()>,
}

/// A new or changed job.
struct Change {
    settings: Arc<JobSettings>,
    /// `None` if the running discovery is still valid.
    discovery: Option<Discovery>,
}

/// Checked changes of jobs. Other changes wait until these are committed or dropped.
pub(crate) struct PreparedJobs {
    jobs: Jobs,
    gone: Vec<String>,
    changes: Vec<(String, Change)>,
    rejected: Vec<JobError>,
    older_samples: OlderSamples,
}

impl Scraper {
    /// Creates a scraper without jobs, which scrapes all targets. Must be called within a runtime. Fails if its
    /// threads cannot be started. `cluster` shifts the times of scrapes, so that two servers do not scrape a target at
    /// the same moment.
    pub fn new(
        writer: Arc<Writer>,
        process_settings: ProcessSettings,
        limits: Limits,
        process: &Process,
        cluster: ClusterId,
    ) -> std::io::Result<Scraper> {
        let offset_seed = offset_seed(cluster);
        Scraper::build(writer, process_settings, limits, process, TargetShare::Everything { offset_seed }, None)
    }

    /// Creates a scraper without jobs, which scrapes the targets that the cluster map assigns to it. Must be called
    /// within a runtime. The node should join the cluster as a scraper after its first configuration was applied and
    /// [`Scraper::discovered`] has resolved, because it is assigned targets as soon as it has joined.
    pub fn in_cluster(
        writer: Arc<Writer>,
        process_settings: ProcessSettings,
        limits: Limits,
        process: &Process,
        mut sharing: ShareInputs,
    ) -> std::io::Result<Scraper> {
        let first = TargetShare::from_map(&sharing.me, &sharing.map.borrow_and_update());
        let scraper = Scraper::build(writer, process_settings, limits, process, first, Some(&sharing))?;
        let shared = scraper.shared.clone();
        let jobs = scraper.jobs.clone();
        let left = scraper.left.subscribe();
        // Cancel-safe because pools are updated under their locks on another thread.
        task::spawn("share of the targets", scraper.shared.until_shutdown(follow_map(shared, jobs, sharing, left)));
        Ok(scraper)
    }

    pub fn unwritten(&self) -> UnwrittenScrapes {
        self.shared.buffer.unwritten.clone()
    }

    fn build(
        writer: Arc<Writer>,
        mut process_settings: ProcessSettings,
        limits: Limits,
        process: &Process,
        share: TargetShare,
        sharing: Option<&ShareInputs>,
    ) -> std::io::Result<Scraper> {
        let (shutdown, watched) = watch::channel(false);
        let threads = Threads::start(limits.threads, &watched)?;
        process_settings.discovery.budget = process.memory.budget(MemoryPurpose::Discovery);
        process.metrics.register(|r| process_settings.discovery.metrics.register(r));
        process_settings.discovery.report_problems(&process.health);
        threads.report_to(&process.load);
        let failure_log = process::LineLog::new("scrape_failure_log_file");
        failure_log.report_to(&process.health);
        let health = &process.health;
        let body_memory = BodyMemoryLimiter::new(&process.memory);
        let metrics = ScraperMetrics::new(&process.metrics);
        metrics.sharing_scrapers.set(i64::try_from(share.scrapers()).unwrap_or(i64::MAX));
        let unwritten = sharing.map(|sharing| sharing.covering.unwritten().clone()).unwrap_or_default();
        let buffer = ScrapeBuffer::new(&process.memory, &metrics, unwritten);
        let shared = ScraperShared {
            writer,
            clock: process.clock.clone(),
            owners: JobOwners::new(process_settings.tenants.clone(), sharing.map(|sharing| sharing.map.clone())),
            metrics,
            loops: Loops::default(),
            endings: Endings::default(),
            sync_permits: Semaphore::new(SYNCS_MAX),
            dropped_bytes_max: process.memory.plan().bytes_max(MemoryPurpose::Discovery) / 8,
            threads,
            share: Mutex::new(share),
            overlap: Overlap { propagation: limits.propagation, max: limits.handover_max },
            covering: sharing.map(|sharing| sharing.covering.clone()),
            cover: Mutex::default(),
            covered_reads: Semaphore::new(limits.threads.max(1)),
            older_samples: Mutex::default(),
            remote_targets: RemoteTargets::default(),
            coverage: ScrapeCoverage::default(),
            pending_writes: PendingWrites::default(),
            buffer,
            body_memory,
            waiter_permits: Arc::new(Semaphore::new(WAITERS_MAX)),
            health: health.clone(),
            failure_log,
            shutdown: watched,
        };
        let left = Arc::new(watch::channel(false).0);
        let shared = Arc::new(shared);
        let jobs = Arc::default();
        let pools = Pools::default();
        let weak = Arc::downgrade(&shared);
        let problems = |shared: Arc<ScraperShared>| {
            let of_peers = shared.covering.as_ref().map(Covering::problems).unwrap_or_default();
            [shared.owners.missing(), shared.coverage.problems(), of_peers, Vec::from_iter(shared.buffer.problem())]
                .concat()
        };
        health.add_source(move || weak.upgrade().map(problems).unwrap_or_default());
        let follow = follow_tenants(shared.clone(), Arc::clone(&jobs), process_settings.tenants.changes());
        // Cancel-safe because pools are updated under their locks on another thread.
        task::spawn("tenants of the jobs", shared.until_shutdown(follow));
        Ok(Scraper { shared, process_settings, limits, jobs, pools, left, shutdown })
    }

    /// Applies a configuration completely, or on an error not at all. Unchanged jobs are not affected.
    pub async fn apply_config(&self, config: &Config) -> Result<(), JobError> {
        self.apply_config_and(config, &[]).await.map(drop)
    }

    /// Like [`Scraper::apply_config`], with more jobs that are each applied or rejected on their own. Returns their
    /// errors.
    pub async fn apply_config_and(&self, config: &Config, more: &[ScrapeConfig]) -> Result<Vec<JobError>, JobError> {
        let prepared = self.prepare_jobs(config, more).await?;
        Ok(self.commit_jobs(prepared).await)
    }

    /// Checks the jobs without changing anything.
    pub(crate) async fn prepare_jobs(&self, config: &Config, more: &[ScrapeConfig]) -> Result<PreparedJobs, JobError> {
        let jobs = self.jobs.clone().lock_owned().await;
        let mut changes = Vec::new();
        for job in &config.scrape_configs {
            if let Some(change) = self.change(job, jobs.get(&job.job_name))? {
                changes.push((job.job_name.clone(), change));
            }
        }
        let mut rejected = Vec::new();
        for job in more {
            match self.change(job, jobs.get(&job.job_name)) {
                Ok(change) => changes.extend(change.map(|change| (job.job_name.clone(), change))),
                Err(error) => rejected.push(error),
            }
        }
        let names: HashSet<&String> = config.scrape_configs.iter().chain(more).map(|job| &job.job_name).collect();
        let is_gone = |name: &String| !names.contains(name);
        let gone: Vec<String> = jobs.keys().filter(|name| is_gone(name)).cloned().collect();
        let has_window = config.storage.out_of_order_time_window > Some(DurationMs::ZERO);
        let older_samples = if has_window { OlderSamples::Keep } else { OlderSamples::Drop };
        Ok(PreparedJobs { jobs, gone, changes, rejected, older_samples })
    }

    /// Returns the errors of the additional jobs.
    pub(crate) async fn commit_jobs(&self, prepared: PreparedJobs) -> Vec<JobError> {
        let PreparedJobs { jobs, gone, changes, rejected, older_samples } = prepared;
        *self.shared.older_samples.lock() = older_samples;
        // Runs in its own task, so that a caller that is cancelled, such as a reload request, does not interrupt it
        // halfway.
        let applied = task::spawn_short(apply(self.shared.clone(), self.pools.clone(), jobs, gone, changes));
        if let Err(e) = applied.await
            && e.is_panic()
        {
            std::panic::resume_unwind(e.into_panic());
        }
        rejected
    }

    /// Stops all loops, and gives running scrapes some time to finish. No series is ended, because a restarted process
    /// continues them.
    pub async fn stop(&self) {
        if let Some(covering) = &self.shared.covering {
            covering.stop();
        }
        let jobs = std::mem::take(&mut *self.jobs.lock().await);
        let mut tasks = Vec::new();
        for job in jobs.into_values() {
            job.follow.abort();
            tasks.extend(job.pool.lock().stop());
        }
        let all_ended = async {
            for task in tasks {
                // A loop that panicked has ended as well.
                drop(task.await);
            }
            while !self.shared.buffer.is_empty() {
                tokio::time::sleep(LEAVE_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(self.limits.stop_timeout, all_ended).await.is_err() {
            let buffered = self.shared.metrics.buffered_scrapes.get();
            warn!(buffered, "some scrapes were not written within the stop timeout");
        }
        if let Some(covering) = &self.shared.covering {
            covering.report_exit().await;
        }
        self.shutdown.send_replace(true);
    }

    /// Hands all targets over to the other scrapers: continues until these must have taken over, then stops. Must be
    /// called after the control plane has removed this node from the map. Stops at once if there are no other scrapers.
    pub async fn leave(&self) {
        self.left.send_replace(true);
        if self.shared.share.lock().has_others() {
            self.shared.share.lock().leave();
            info!("handing targets over to the other scrapers");
            let pools = Vec::from_iter(self.jobs.lock().await.values().map(|job| job.pool.clone()));
            for pool in pools.clone() {
                run_blocking(move || pool.lock().update_share()).await;
            }
            // The loops stay in their pools, so that a target that is removed meanwhile is not reported as down.
            let all_ended = async {
                for pool in pools {
                    while pool.try_lock().is_none_or(|mut pool| pool.remove_ended()) {
                        tokio::time::sleep(LEAVE_POLL_INTERVAL).await;
                    }
                }
            };
            if tokio::time::timeout(self.limits.handover_max + self.limits.stop_timeout, all_ended).await.is_err() {
                warn!("some scrapes did not end within the handover time");
            }
        }
        self.stop().await;
    }

    #[cfg(test)]
    pub(crate) fn endings(&self) -> &Endings {
        &self.shared.endings
    }

    /// Resolves when the discovery of every job has its first result. If a mechanism hangs, it never resolves.
    pub async fn discovered(&self) {
        let known: Vec<_> = self.jobs.lock().await.values().map(|job| job.discovery.known()).collect();
        for mut known in known {
            // The sender is dropped if the job was removed.
            drop(known.wait_for(|known| known.is_complete).await.map(|_| ()));
        }
    }

    /// The jobs by name, for heartbeats.
    pub fn job_targets(&self) -> Vec<proto::v1::JobTargets> {
        self.shared.coverage.jobs()
    }

    pub(crate) fn pools(&self) -> &Pools {
        &self.pools
    }

    /// The targets of this scraper. This and the following methods see only the jobs of `tenants`.
    pub fn snapshot(&self, tenants: &[TenantId]) -> Vec<PoolSnapshot> {
        self.pools.snapshot(tenants, &TargetFilter::all(), &role_api::ReplyLimits::default()).expect("no limit")
    }

    pub fn scrape_pools(&self, tenants: &[TenantId]) -> Vec<String> {
        self.pools.names(tenants)
    }

    /// The `relabel_configs` of a job; `None` if the job does not exist.
    pub fn relabel_rules(&self, tenants: &[TenantId], job: &str) -> Option<Vec<relabel::Rule>> {
        self.pools.relabel_rules(tenants, job)
    }

    /// The metadata of one family, or of all, for each target. Only one target at a time is in memory.
    pub fn all_metadata(&self, tenants: &[TenantId], family: Option<&str>) -> impl Iterator<Item = TargetMetadata> {
        self.pools.metadata_by_target(tenants, family, &[]).flatten()
    }

    /// The change for a job of the new configuration; `None` if the job has not changed.
    fn change(&self, job: &config::ScrapeConfig, running: Option<&Job>) -> Result<Option<Change>, JobError> {
        let before = running.map(|running| &running.settings);
        if before.is_some_and(|b| b.config == *job) {
            return Ok(None);
        }
        let process_settings = &self.process_settings.discovery;
        let settings = JobSettings::new(
            job,
            &process_settings.environment,
            &process_settings.user_agent,
            self.limits.body_bytes_max,
        )?;
        let same = before.is_some_and(|b| b.config.service_discoveries == job.service_discoveries);
        let start = || {
            let dependencies = discovery::Dependencies { config: job.job_name.clone(), ..process_settings.clone() };
            Discovery::start(&job.service_discoveries, &dependencies)
                .map_err(|source| JobError::Discovery { job: job.job_name.clone(), source })
        };
        Ok(Some(Change { settings, discovery: if same { None } else { Some(start()?) } }))
    }
}

type Jobs = OwnedMutexGuard<BTreeMap<String, Job>>;

/// Updates the shares of all pools when the set of live or of silent scrapers changes.
async fn follow_map(
    shared: Arc<ScraperShared>,
    jobs: Arc<tokio::sync::Mutex<BTreeMap<String, Job>>>,
    sharing: ShareInputs,
    mut left: watch::Receiver<bool>,
) {
    let ShareInputs { me, mut map, covering } = sharing;
    let mut covers = covering.cover();
    let mut has_handed_over = false;
    loop {
        tokio::select! {
            // Cancel-safe because only changes, a timer and a flag are awaited.
            changed = map.changed() => if changed.is_err() {
                // No further maps will arrive. The scraper continues with its targets.
                return;
            },
            Ok(()) = covers.changed() => {}
            () = tokio::time::sleep(CLEANUP_INTERVAL), if has_handed_over => {}
            _ = left.wait_for(|left| *left) => return,
        }
        // Read the cover before the map, so that a silence that a map has ended comes with that map.
        let cover = covers.borrow_and_update().clone();
        let now = map.borrow_and_update().clone();
        // This lock waits for a configuration that is being applied. Its pools may have been created with the old share
        // and are updated here.
        let jobs = jobs.lock().await;
        let is_new = {
            let mut share = shared.share.lock();
            let next = if *left.borrow() { None } else { share.updated(&me, &now) };
            let is_new = std::mem::replace(&mut *shared.cover.lock(), cover.clone()) != cover || next.is_some();
            if let Some(next) = next {
                info!(scrapers = next.scrapers(), "shares of the scrapers changed");
                shared.metrics.sharing_scrapers.set(i64::try_from(next.scrapers()).unwrap_or(i64::MAX));
                *share = next;
            }
            is_new
        };
        has_handed_over = false;
        for job in jobs.values() {
            let pool = job.pool.clone();
            has_handed_over |= run_blocking(move || {
                let mut pool = pool.lock();
                if is_new {
                    pool.update_share();
                }
                pool.remove_ended()
            })
            .await;
        }
        cover.record_applied(&shared.coverage.digests());
    }
}

/// Moves jobs to their tenants when the settings of tenants change.
async fn follow_tenants(
    shared: Arc<ScraperShared>,
    jobs: Arc<tokio::sync::Mutex<BTreeMap<String, Job>>>,
    mut tenants: watch::Receiver<Arc<TenantsFile>>,
) {
    while tenants.changed().await.is_ok() {
        let jobs = jobs.lock().await;
        let pools: Vec<_> = jobs.values().map(|job| job.pool.clone()).collect();
        run_blocking(move || pools.iter().for_each(|pool| pool.lock().update_tenant())).await;
        shared.publish_jobs();
    }
}

async fn apply(
    shared: Arc<ScraperShared>,
    pools: Pools,
    mut jobs: Jobs,
    gone: Vec<String>,
    changes: Vec<(String, Change)>,
) {
    for name in gone {
        let Some(job) = jobs.remove(&name) else { continue };
        job.follow.abort();
        run_blocking(move || job.pool.lock().end_all()).await;
        info!(scrape_pool = name, "scrape pool removed");
    }
    shared.owners.set_jobs(jobs.keys().chain(changes.iter().map(|(name, _)| name)).cloned().collect());
    for (name, change) in changes {
        let before = jobs.remove(&name);
        let job = replace(&shared, before, change).await;
        jobs.insert(name, job);
    }
    // A job that has waited for the return of another one starts now.
    let all: Vec<_> = jobs.values().map(|job| job.pool.clone()).collect();
    run_blocking(move || all.iter().for_each(|pool| pool.lock().update_tenant())).await;
    shared.publish_jobs();
    pools.set(jobs.iter().map(|(name, job)| (name.clone(), job.pool.clone())).collect());
    shared.metrics.pools.set(i64::try_from(jobs.len()).unwrap_or(i64::MAX));
}

async fn replace(shared: &Arc<ScraperShared>, before: Option<Job>, change: Change) -> Job {
    let Change { settings, discovery } = change;
    let (pool, old_discovery) = match before {
        Some(job) => {
            job.follow.abort();
            (job.pool, Some(job.discovery))
        }
        None => (Arc::new(Mutex::new(ScrapePool::new(shared.clone(), settings.clone()))), None),
    };
    let discovery = match (discovery, old_discovery) {
        (Some(new), _) => Arc::new(new),
        (None, Some(old)) => old,
        (None, None) => unreachable!("a job that did not run gets a discovery"),
    };
    let mut known = discovery.known();
    let now = known.borrow_and_update().clone();
    let of_pool = pool.clone();
    let of_job = Arc::downgrade(&discovery);
    let new_settings = settings.clone();
    let epoch = run_blocking(move || {
        let mut pool = of_pool.lock();
        pool.discovery = of_job;
        let groups = pool.groups_for(&now);
        pool.reload(new_settings, groups)
    });
    let follow = task::spawn("job", follow(shared.clone(), pool.clone(), known, epoch.await));
    Job { settings, follow, pool, discovery }
}

/// Syncs a pool whenever discovery finds other groups.
async fn follow(
    shared: Arc<ScraperShared>,
    pool: Arc<Mutex<ScrapePool>>,
    mut known: watch::Receiver<TargetGroups>,
    epoch: Epoch,
) {
    while known.changed().await.is_ok() {
        let _permit = shared.sync_permits.acquire().await;
        let now = known.borrow_and_update().clone();
        let pool = pool.clone();
        if task::survive("relabelling of targets", run_blocking(move || pool.lock().follow(epoch, &now)))
            .await
            .is_none()
        {
            known.mark_changed();
        }
    }
}

/// Runs `work` on a thread that may block: relabelling ten thousand targets takes a tenth of a second.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(e) if e.is_panic() => std::panic::resume_unwind(e.into_panic()),
        // The runtime is shutting down, and this task with it.
        Err(_) => std::future::pending().await,
    }
}
