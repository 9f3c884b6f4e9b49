//! The targets of one job and their loops.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Instant;

use covering::{CatchUp, CoveredTarget};
use discovery::{DiscoveredGroup, Discovery, TargetGroups};
use futures::FutureExt;
use model::{DurationMs, Labels, TenantId, TimestampMs};
use parking_lot::Mutex;
use process::task;
use proto::v1::JobTargets;
use role_api::{ReplyLimits, RpcError};
use target_status::{
    ActiveTarget, DroppedTarget, JOB_EXAMPLES_MAX, JobStatus, RejectedTarget, ScrapeDetails, ScrapeErrorKind,
    TargetFilter,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, info};
use xxhash_rust::xxh3::xxh3_64;

use crate::body::TargetBodyState;
use crate::coverage::JobCoverage;
use crate::end_of_run;
use crate::metrics::{DiscoveryLabels, GaugePart, JobLabel};
use crate::relabelled::Relabelled;
use crate::remote_targets::series_hash;
use crate::report::ReportSeries;
use crate::sample_rules::SampleRules;
use crate::schedule::ScrapeSchedule;
use crate::scrape_error::ForcedError;
use crate::scrape_loop::{LoopStop, ScrapeLoop, ScraperShared};
use crate::settings::JobSettings;
use crate::share::{Duty, TargetShare};
use crate::snapshot::PoolSnapshot;
use crate::target::{self, Target, TargetHost};

/// The cluster map shows a failed scraper within this time, even if the leader has failed with it.
const FAILOVER_MAX: DurationMs = DurationMs::secs(30);

pub(crate) struct ScrapePool {
    shared: Arc<ScraperShared>,
    settings: Arc<JobSettings>,
    /// The tenant of all loops. `None` while the job must not run.
    tenant: Option<TenantId>,
    /// All targets, including those of other scrapers.
    relabelled: Relabelled,
    /// Whether the loops are those of `relabelled`. False after a panic.
    is_synced: bool,
    /// Loops of the targets of this scraper, by hash.
    loops: HashMap<u64, RunningTarget>,
    /// Loops whose targets now belong to another scraper. They run until that scraper must have taken over.
    handed_over: HashMap<u64, RunningTarget>,
    /// Targets of other scrapers, by hash.
    remote: HashMap<u64, Target>,
    /// How many of `loops` cover for silent peers.
    covered_count: GaugePart,
    /// How many remote targets no scraper reports, although nothing is wrong.
    unreported_count: usize,
    /// Removed targets of other scrapers, each with the time by which its scraper has ended it or is known to be gone.
    removed_remote: Vec<(Target, TimestampMs)>,
    /// Targets that cannot be scraped. Each scraper reports all of them.
    rejected: RejectedTargets,
    /// The job owns the discovery, so that it ends with the job.
    pub(crate) discovery: Weak<Discovery>,
    has_other_scrapers: bool,
    has_pinned_targets: bool,
    mixes_hosts: bool,
    /// Counts configurations, so that results of discovery for an earlier one are ignored.
    epoch: Epoch,
}

#[derive(Default)]
struct RejectedTargets {
    count: u64,
    examples: Vec<RejectedTarget>,
    /// Hashes of the targets' errors, each of which is logged once.
    logged: HashSet<u64>,
}

/// Identifies the configuration for which discovery found its groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epoch(u64);

struct RunningTarget {
    scrape_loop: Arc<ScrapeLoop>,
    /// The labels from discovery. They may change while the target stays the same.
    discovered: Labels,
    task: JoinHandle<Option<TimestampMs>>,
    /// The last tick that the previous scraper of the target may scrape. Staleness markers must come after it.
    shared_until: Option<TimestampMs>,
}

/// How this scraper scrapes a target. It can change while the loop runs.
#[derive(Default)]
struct LoopMode {
    forced_error: Option<ForcedError>,
    covered: Option<CoveredTarget>,
}

/// A loop that another one replaces.
struct Predecessor {
    running: RunningTarget,
    /// Whether the new loop continues its series, because the rules for bodies are the same.
    continues_series: bool,
    /// Whether the target had been handed over before. Another scraper has then scraped the ticks since.
    was_handed_over: bool,
}

/// What happens to the loops of targets that have not changed.
#[derive(Clone, Copy, PartialEq)]
enum ExistingLoops {
    Keep,
    Restart,
}

impl ScrapePool {
    pub(crate) fn new(shared: Arc<ScraperShared>, settings: Arc<JobSettings>) -> ScrapePool {
        ScrapePool {
            covered_count: GaugePart::new(shared.metrics.covered_targets.clone()),
            shared,
            settings,
            tenant: None,
            relabelled: Relabelled::default(),
            is_synced: false,
            loops: HashMap::new(),
            handed_over: HashMap::new(),
            remote: HashMap::new(),
            unreported_count: 0,
            removed_remote: Vec::new(),
            rejected: RejectedTargets::default(),
            discovery: Weak::new(),
            has_other_scrapers: false,
            has_pinned_targets: false,
            mixes_hosts: false,
            epoch: Epoch::default(),
        }
    }

    pub(crate) fn settings(&self) -> &Arc<JobSettings> {
        &self.settings
    }

    /// The groups from which to create targets. Until a new discovery mechanism has its first result, the targets of
    /// its predecessor stay.
    pub(crate) fn groups_for(&self, known: &TargetGroups) -> Arc<Vec<Arc<DiscoveredGroup>>> {
        if known.is_complete || self.relabelled.groups().is_empty() {
            return known.groups.clone();
        }
        // Index the groups by source, because there can be a group for each pod of a cluster.
        let mut by_source: HashMap<&str, Vec<&Arc<DiscoveredGroup>>> = HashMap::new();
        for group in self.relabelled.groups() {
            by_source.entry(&group.source).or_default().push(group);
        }
        let is_new = |group: &Arc<DiscoveredGroup>| {
            by_source.get(group.source.as_str()).is_none_or(|same| !same.contains(&group))
        };
        let mut all = self.relabelled.groups().to_vec();
        all.extend(known.groups.iter().filter(|group| is_new(group)).cloned());
        Arc::new(all)
    }

    /// Applies another configuration. Loops of targets that stay are restarted after their current scrape. They keep
    /// the memory of their bodies if it is still valid.
    pub(crate) fn reload(&mut self, settings: Arc<JobSettings>, groups: Arc<Vec<Arc<DiscoveredGroup>>>) -> Epoch {
        self.shared.metrics.pool_reloads.inc();
        self.settings = settings;
        self.relabelled = Relabelled::default();
        self.is_synced = false;
        self.sync(groups, ExistingLoops::Restart);
        self.epoch.0 += 1;
        self.epoch
    }

    /// Syncs the pool with the newest results of discovery, unless the configuration has changed in the meantime.
    pub(crate) fn follow(&mut self, epoch: Epoch, known: &TargetGroups) {
        if self.epoch == epoch {
            let groups = self.groups_for(known);
            self.sync(groups, ExistingLoops::Keep);
        }
    }

    /// Starts loops for new targets in `groups` and ends the loops of removed ones.
    fn sync(&mut self, groups: Arc<Vec<Arc<DiscoveredGroup>>>, existing: ExistingLoops) {
        let label = JobLabel { scrape_job: self.settings.config.job_name.clone() };
        self.shared.metrics.pool_syncs.get_or_create(&label).inc();
        let began = Instant::now();
        let was_synced = std::mem::take(&mut self.is_synced);
        if self.relabelled.update(groups, &self.settings) || !was_synced {
            self.record_rejected();
            self.update_loops(existing);
        } else {
            self.count_discovered();
        }
        self.is_synced = true;
        // Create the counter even without failures: alerts read its increase, which needs a zero before the first one.
        self.shared.metrics.sync_failures.get_or_create(&label).inc_by(self.rejected.count);
        let durations = self.shared.metrics.sync_seconds.with("scrape_job", &label.scrape_job);
        durations.observe(began.elapsed().as_secs_f64());
    }

    /// Starts and hands over loops after the share of this scraper has changed.
    pub(crate) fn update_share(&mut self) {
        self.update_loops(ExistingLoops::Keep);
    }

    /// Starts other loops if the job now belongs to another tenant.
    pub(crate) fn update_tenant(&mut self) {
        if self.shared.owners.tenant_for(&self.settings.config.job_name) != self.tenant {
            self.update_loops(ExistingLoops::Keep);
        }
    }

    pub(crate) fn is_of(&self, tenants: &[TenantId]) -> bool {
        self.tenant.as_ref().is_some_and(|tenant| tenants.contains(tenant))
    }

    fn update_loops(&mut self, existing: ExistingLoops) {
        let tenant = self.shared.owners.tenant_for(&self.settings.config.job_name);
        if tenant != self.tenant {
            // Nothing is continued: the ids of series, the written metadata and the last error are the old tenant's.
            self.end_loops();
            self.tenant.clone_from(&tenant);
        }
        let Some(tenant) = tenant else { return self.after_change() };
        let (share, cover) = {
            let share = self.shared.share.lock();
            (share.clone(), self.shared.cover.lock().clone())
        };
        let digest = self.settings.digest(&tenant);
        let was_shared = std::mem::replace(&mut self.has_other_scrapers, share.has_others()) || share.has_others();
        let mut held = std::mem::take(&mut self.loops);
        let mut handed_over = std::mem::take(&mut self.handed_over);
        let was_remote = std::mem::take(&mut self.remote);
        let targets = Vec::from_iter(self.relabelled.targets().cloned());
        // A loop may scrape as soon as it is started.
        let over_limit = self.check_target_limit(&targets);
        let targets = share.expand(targets);
        self.note_loopback(&share, &targets);
        self.unreported_count = targets.iter().filter(|target| share.is_unreported(target)).count();
        for target in targets {
            let hash = target.hash;
            if self.loops.contains_key(&hash) {
                continue;
            }
            let covered = share.covered(&target, &cover, digest);
            let duty = if covered.is_some() { Duty::Scrape } else { share.duty(&target) };
            let schedule = share.schedule(&target);
            // A loop with other ticks overlaps with its successor like that of another scraper, so that no gap arises.
            let mut running = held.remove(&hash);
            if let Some(old) = running.take_if(|old| duty == Duty::Remote || old.scrape_loop.schedule != schedule) {
                handed_over.insert(hash, self.hand_over(old));
            }
            let previous = handed_over.remove(&hash);
            let forced_error = match duty {
                Duty::Scrape => over_limit.clone(),
                Duty::ReportDown(error) => Some((ScrapeErrorKind::NodeDown, error)),
                Duty::Remote => {
                    self.remote.insert(hash, target);
                    self.handed_over.extend(previous.map(|previous| (hash, previous)));
                    continue;
                }
            };
            let mode = LoopMode { forced_error, covered };
            match previous {
                Some(previous) if running.is_none() && previous.scrape_loop.schedule == schedule => {
                    let predecessor = self.predecessor(previous);
                    self.start(&tenant, target, schedule, Some(predecessor), mode);
                    continue;
                }
                Some(previous) => drop(self.handed_over.insert(hash, previous)),
                None => {}
            }
            match running {
                Some(running) if existing == ExistingLoops::Keep => {
                    *running.scrape_loop.forced_error.lock() = mode.forced_error;
                    *running.scrape_loop.covered.lock() = mode.covered;
                    self.loops.insert(hash, RunningTarget { discovered: target.discovered, ..running });
                }
                running => {
                    let predecessor = running.map(|running| self.predecessor(running));
                    self.start(&tenant, target, schedule, predecessor, mode);
                }
            }
        }
        let now = (self.shared.clock)();
        for (hash, target) in was_remote {
            if let Some(running) = self.loops.get_mut(&hash) {
                running.shared_until = was_shared.then(|| self.shared.overlap.last_tick_max(now, target.interval));
            } else if was_shared && !self.remote.contains_key(&hash) {
                let until = now + end_of_run::duration_max(target.interval) + FAILOVER_MAX;
                self.removed_remote.push((Target { discovered: Labels::empty(), ..target }, until));
            }
        }
        self.end_inherited(&tenant, &share, now);
        // The next scraper of a target that was handed over may not have scraped it yet, and then knows few of its series.
        held.into_values().chain(handed_over.into_values()).for_each(ScrapePool::end);
        self.after_change();
    }

    /// Ends `up` and the other report series of removed targets that would now belong to this scraper. Their scraper may
    /// have stopped before it wrote their staleness markers.
    fn end_inherited(&mut self, tenant: &TenantId, share: &TargetShare, now: TimestampMs) {
        for (target, until) in std::mem::take(&mut self.removed_remote) {
            if now > until || self.loops.contains_key(&target.hash) || self.remote.contains_key(&target.hash) {
                continue;
            }
            if share.duty(&target) == Duty::Scrape {
                let last = self.shared.overlap.last_tick_max(now, target.interval);
                let schedule = share.schedule(&target);
                let ended = self.new_loop(tenant, target, schedule, None, LoopMode::default());
                self.shared.spawn_write(end_of_run::run(ended, Some(last)));
            } else {
                self.removed_remote.push((target, until));
            }
        }
    }

    /// Records what becomes of the job's loopback targets.
    fn note_loopback(&mut self, share: &TargetShare, targets: &[Target]) {
        self.mixes_hosts = share.mixes_hosts() && targets.iter().any(|target| target.host == TargetHost::Loopback);
        let is_pinned = targets.iter().any(|target| matches!(target.host, TargetHost::Pinned(_)));
        if !std::mem::replace(&mut self.has_pinned_targets, is_pinned) && is_pinned {
            info!(
                scrape_pool = self.settings.config.job_name,
                "each node scrapes its own localhost, with its host name in `instance`; series of the instance localhost end"
            );
        }
    }

    /// The error of every target if the job has too many, including those of other scrapers.
    fn check_target_limit(&self, targets: &[Target]) -> Option<ForcedError> {
        let count = targets.iter().map(|target| target.hash).collect::<HashSet<_>>().len();
        let limit = self.settings.config.limits.targets;
        (limit > 0 && count as u64 > limit).then(|| {
            self.shared.metrics.over_target_limit.inc();
            (
                ScrapeErrorKind::Limit,
                format!("target_limit exceeded (number of targets: {count}, limit: {limit})").into(),
            )
        })
    }

    /// Hands a target over to another scraper. That scraper may not know the new map yet, so the loop continues for a
    /// while.
    fn hand_over(&self, running: RunningTarget) -> RunningTarget {
        let scrape_loop = &running.scrape_loop;
        let last = self.shared.overlap.last_tick_max((self.shared.clock)(), scrape_loop.schedule.interval());
        // `up 0` for a node that was down must not appear beside that node's own scrapes.
        let stands_in =
            matches!(scrape_loop.target.host, TargetHost::Pinned(_)) && scrape_loop.forced_error.lock().is_some();
        scrape_loop.stop.send_replace(if stands_in { LoopStop::Now } else { LoopStop::After(last) });
        self.shared.metrics.handed_over_targets.inc();
        running
    }

    fn predecessor(&self, running: RunningTarget) -> Predecessor {
        let continues_series = self.settings.reads_bodies_like(&running.scrape_loop.rules.job);
        Predecessor { continues_series, was_handed_over: running.task.is_finished(), running }
    }

    /// Removes loops that were handed over and have ended. Returns whether any are left.
    pub(crate) fn remove_ended(&mut self) -> bool {
        self.handed_over.retain(|_, running| !running.task.is_finished());
        !self.handed_over.is_empty()
    }

    /// Ends all loops because the job was removed from the configuration.
    pub(crate) fn end_all(&mut self) {
        self.epoch.0 += 1;
        self.end_loops();
        self.after_change();
        self.shared.coverage.remove(&self.settings.config.job_name);
        self.shared.metrics.remove_job(&self.settings.config.job_name);
    }

    fn end_loops(&mut self) {
        self.loops.drain().chain(self.handed_over.drain()).for_each(|(_, running)| ScrapePool::end(running));
        self.remote.clear();
        self.removed_remote.clear();
    }

    /// Stops all loops because the process ends. Running scrapes are finished, and no series is ended. Returns the
    /// tasks to wait for.
    pub(crate) fn stop(&mut self) -> Vec<JoinHandle<Option<TimestampMs>>> {
        self.epoch.0 += 1;
        let stopped = self.loops.drain().chain(self.handed_over.drain()).map(|(_, running)| {
            running.scrape_loop.stop.send_replace(LoopStop::Now);
            running.task
        });
        stopped.collect()
    }

    /// Records the invalid targets, and logs new errors.
    fn record_rejected(&mut self) {
        let logged = std::mem::take(&mut self.rejected).logged;
        for (group, instance, e) in self.relabelled.errors() {
            let error = format!("{}{}", limits::shortened(&e.to_string()), e.advice());
            let hash = xxh3_64(error.as_bytes());
            if self.rejected.logged.insert(hash) && !logged.contains(&hash) {
                error!(scrape_pool = self.settings.config.job_name, group = group.source, instance, error = %e,
                    "create target failed{}", e.advice());
            }
            self.rejected.count += 1;
            if self.rejected.examples.len() < JOB_EXAMPLES_MAX {
                let source = limits::shortened(&httpclient::without_password(&group.source)).into_owned();
                self.rejected.examples.push(RejectedTarget { source, error });
            }
        }
    }

    fn start(
        &mut self,
        tenant: &TenantId,
        target: Target,
        schedule: ScrapeSchedule,
        predecessor: Option<Predecessor>,
        mode: LoopMode,
    ) {
        // A running predecessor has scraped the last tick.
        let is_continued = predecessor.as_ref().is_some_and(|predecessor| !predecessor.was_handed_over);
        let covered = mode.covered.as_ref().filter(|_| !is_continued);
        let start_after = covered.map(|covered| catch_up(covered, schedule, (self.shared.clock)()));
        let hash = target.hash;
        let discovered = target.discovered.clone();
        let shared_until = predecessor.as_ref().and_then(|p| p.running.shared_until);
        let scrape_loop = self.new_loop(tenant, target, schedule, predecessor.as_ref(), mode);
        self.shared.loops.add(&scrape_loop);
        let run = self.shared.until_shutdown(run_after(predecessor, start_after, scrape_loop.clone()));
        let task = task::spawn_on(&self.shared.threads.next(), "target", run.map(Option::flatten));
        self.loops.insert(hash, RunningTarget { scrape_loop, discovered, task, shared_until });
    }

    fn new_loop(
        &self,
        tenant: &TenantId,
        target: Target,
        schedule: ScrapeSchedule,
        predecessor: Option<&Predecessor>,
        mode: LoopMode,
    ) -> Arc<ScrapeLoop> {
        let rules = SampleRules { job: self.settings.clone(), target_labels: target.labels.clone() };
        let memory = match predecessor {
            Some(Predecessor { running, continues_series: true, .. }) => running.scrape_loop.memory.clone(),
            _ => Arc::new(Mutex::new(TargetBodyState::new(&rules))),
        };
        let status = predecessor.map(|p| p.running.scrape_loop.status.lock().clone());
        let label = JobLabel { scrape_job: self.settings.config.job_name.clone() };
        Arc::new(ScrapeLoop {
            report: Arc::new(ReportSeries::new(&rules, tenant)),
            tenant: tenant.clone(),
            schedule,
            shared: self.shared.clone(),
            rules,
            memory,
            status: Mutex::new(status.unwrap_or_default()),
            forced_error: Mutex::new(mode.forced_error),
            covered: Mutex::new(mode.covered),
            waiters: Mutex::default(),
            last_write: Mutex::new(None),
            metadata_entries: GaugePart::new(self.shared.metrics.metadata_entries.get_or_create(&label).clone()),
            number: self.shared.loops.next_number(),
            stop: watch::channel(LoopStop::No).0,
            target,
        })
    }

    /// Ends a loop because its target is gone. The current scrape is finished, and the series are ended later.
    fn end(running: RunningTarget) {
        let RunningTarget { scrape_loop, task, shared_until, .. } = running;
        scrape_loop.stop.send_replace(LoopStop::Now);
        let shared = scrape_loop.shared.clone();
        shared.spawn_write(async move {
            let last = task.await.ok().flatten();
            end_of_run::run(scrape_loop, last.max(shared_until)).await;
        });
    }

    fn after_change(&mut self) {
        let job = &self.settings.config;
        let label = JobLabel { scrape_job: job.job_name.clone() };
        let count = self.loops.len();
        let metrics = &self.shared.metrics;
        metrics.pool_targets.get_or_create(&label).set(i64::try_from(count).unwrap_or(i64::MAX));
        metrics.target_limits.get_or_create(&label).set(i64::try_from(job.limits.targets).unwrap_or(i64::MAX));
        self.count_discovered();
        let remote = self.remote.values().map(|target| series_hash(&target.labels)).collect();
        self.shared.remote_targets.set(&job.job_name, self.tenant.clone(), remote);
        let targets = JobTargets {
            job: job.job_name.clone(),
            known: u32::try_from(count + self.remote.len().saturating_sub(self.unreported_count)).unwrap_or(u32::MAX),
            scraped: u32::try_from(count).unwrap_or(u32::MAX),
            refresh_ms: job
                .service_discoveries
                .iter()
                .map(|mechanism| mechanism.polling_interval().0)
                .max()
                .unwrap_or(0),
        };
        self.covered_count.set(self.scrape_loops().filter(|one| one.covered.lock().is_some()).count());
        let digest = self.tenant.as_ref().map(|tenant| self.settings.digest(tenant));
        self.shared.coverage.set(JobCoverage { targets, mixes_hosts: self.mixes_hosts, digest });
    }

    fn count_discovered(&self) {
        let labels = DiscoveryLabels { config: self.settings.config.job_name.clone(), name: "scrape" };
        let found = i64::try_from(self.relabelled.found_count()).unwrap_or(i64::MAX);
        self.shared.metrics.discovered_targets.get_or_create(&labels).set(found);
    }

    /// The dropped targets that this scraper reports: all if the ring assigns it the job's name, otherwise none.
    pub(crate) fn dropped_count(&self) -> usize {
        let is_mine = self.shared.share.lock().is_mine(xxh3_64(self.settings.config.job_name.as_bytes()));
        if is_mine { self.relabelled.dropped_count() } else { 0 }
    }

    /// The job with the scraped targets that are `wanted`, and without dropped targets.
    pub(crate) fn snapshot(&self, wanted: &TargetFilter, limits: &ReplyLimits) -> Result<PoolSnapshot, RpcError> {
        let name = &self.settings.config.job_name;
        let mut active = Vec::new();
        if wanted.active && wanted.takes_pool(name) {
            for target in self.loops.values().filter_map(|running| running.snapshot(name, wanted)) {
                limits.keep(target.bytes())?;
                active.push(target);
            }
            active.sort_by(|a, b| a.scrape_url.cmp(&b.scrape_url).then_with(|| a.labels.cmp(&b.labels)));
        }
        let dropped_count = self.dropped_count();
        Ok(PoolSnapshot { name: name.clone(), active, dropped_count, job: self.status(), ..Default::default() })
    }

    /// Relabels the dropped targets one at a time. `pool_count` pools share the space for them in a response.
    pub(crate) fn dropped(&self, pool_count: usize) -> impl Iterator<Item = DroppedTarget> {
        self.relabelled.dropped(&self.settings, self.shared.dropped_bytes_max / pool_count.max(1))
    }

    fn status(&self) -> JobStatus {
        let discovery = self.discovery.upgrade();
        let errors = discovery.iter().flat_map(|discovery| discovery.errors()).take(JOB_EXAMPLES_MAX);
        JobStatus {
            found: self.relabelled.found_count() as u64,
            refused: self.rejected.count,
            refused_examples: self.rejected.examples.clone(),
            discovery_errors: errors.map(|error| limits::shortened(&error).into_owned()).collect(),
            is_discovering: discovery.is_some_and(|discovery| !discovery.known().borrow().is_complete),
        }
    }

    pub(crate) fn scrape_loops(&self) -> impl Iterator<Item = &Arc<ScrapeLoop>> {
        self.loops.values().map(|running| &running.scrape_loop)
    }
}

impl RunningTarget {
    fn snapshot(&self, pool: &str, wanted: &TargetFilter) -> Option<ActiveTarget> {
        let target = &self.scrape_loop.target;
        let status = self.scrape_loop.status.lock().clone();
        if !wanted.takes_health(status.health) {
            return None;
        }
        let discovered_labels = match wanted.without_discovered_labels {
            true => Labels::empty(),
            false => target::with_defaults(&self.discovered, &self.scrape_loop.rules.job.config).build(),
        };
        let [scrape_interval, scrape_timeout] = target.time_texts.clone().map(String::from);
        let covering_for = self.scrape_loop.covered.lock().as_ref().map(|covered| covered.owner().to_string());
        Some(ActiveTarget {
            discovered_labels,
            labels: target.labels.clone(),
            scrape_pool: pool.to_owned(),
            scrape_url: target.url.clone(),
            global_url: target.url.clone(),
            last_error: status.last_error,
            last_scrape: status.last_scrape,
            last_scrape_seconds: status.last_seconds,
            health: status.health,
            scrape_interval,
            scrape_timeout,
            scraper: None,
            details: ScrapeDetails { covering_for, ..status.details },
        })
    }
}

/// The tick after which the loop of a covered target starts.
fn catch_up(covered: &CoveredTarget, schedule: ScrapeSchedule, now: TimestampMs) -> TimestampMs {
    let last_tick = schedule.at_or_before(now);
    match covered.catch_up(last_tick, schedule.interval(), now) {
        CatchUp::ScrapeLastTick => last_tick - schedule.interval(),
        CatchUp::WaitForNextTick => last_tick,
    }
}

/// Starts a loop after the one that it replaces has ended, so that a target is never scraped twice at the same time.
/// The loop continues after the last tick of its predecessor, or else after `before`.
async fn run_after(
    predecessor: Option<Predecessor>,
    mut before: Option<TimestampMs>,
    scrape_loop: Arc<ScrapeLoop>,
) -> Option<TimestampMs> {
    if let Some(Predecessor { running, continues_series, was_handed_over }) = predecessor {
        running.scrape_loop.stop.send_replace(LoopStop::Now);
        let last = running.task.await.ok().flatten();
        if continues_series {
            before = last.filter(|_| !was_handed_over).or(before);
        } else {
            // A counter that the target has shown under the old rules is not new.
            let new_counters = std::mem::take(&mut running.scrape_loop.memory.lock().new_counters);
            scrape_loop.memory.lock().new_counters = new_counters;
            let shared = scrape_loop.shared.clone();
            shared.spawn_write(async move {
                end_of_run::run(running.scrape_loop, last).await;
            });
        }
    }
    loop {
        if let Some(last) = task::survive("scrapes", scrape_loop.clone().run(before.take())).await {
            return last;
        }
    }
}
