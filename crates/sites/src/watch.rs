//! Reads the sites of each tenant when that is due, and shares the result.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use health::Problem;
use model::{Clock, DurationMs, METRIC_NAME, Matcher, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use process::Process;
use storage::{ErrorClass, Missing, Queryable, SelectError, SelectRequest, Shard, WantedLabels, WantedSamples};
use tenants::Tenants;
use tokio::time::{Instant, sleep, timeout};

use crate::jobs::{REPLICA_LABELS, SiteJobs};
use crate::metrics::{self, Metrics};
use crate::own_targets::{OwnTargets, Scrapers};
use crate::pushed::PushedTenants;
use crate::site::FAR_BEHIND_FOR;
use crate::skew::LagContext;
use crate::{SILENCE_MAX, SiteSurvey, SitesStatus, status};

const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// The usual time between two readings of a tenant.
const INTERVAL: Duration = Duration::from_secs(15);
/// The least time between two readings, and what each `up` series adds to it. That bounds their share of a core.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_PER_SERIES: Duration = Duration::from_micros(400);
/// How long a rule or a request waits for a reading. Then it gets the previous one.
const WAIT_MAX: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Limits for one tenant. They bound the time of a reading, and the size of the status.
const SERIES_MAX: usize = 500_000;
const SITES_MAX: usize = 10_000;
/// Up to this many tenants, each with at most [`SMALL_SERIES_MAX`] series, are read at once. In a cluster, their
/// selections then share calls.
const SMALL_TENANTS_MAX: usize = 16;
const SMALL_SERIES_MAX: usize = 1000;
/// The clock of a site may be ahead by as much as the writer accepts.
const AHEAD_MAX: DurationMs = DurationMs::mins(10);
/// The clock of a site may be behind by as much as the writer accepts by default.
const BEHIND_MAX: DurationMs = DurationMs::hours(3);

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// `--query.site-labels`
    pub site_labels: Vec<String>,
    /// `--query.replica-label`
    pub replica_labels: Vec<String>,
    /// `--query.lookback-delta`
    pub lookback: DurationMs,
    pub data_directory: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// A survey that may be some seconds old. For a tenant without pushes, only Narthex' own targets are read, and only
    /// once.
    Usual,
    /// A survey that is as new as the cost of reading allows.
    Newest,
}

/// The sites of all tenants.
///
/// The process creates one instance, connects it with [`Sites::set_scrapers`], and spawns [`Sites::run`]. That loop
/// learns which tenants have pushed, and replaces the [`SiteSurvey`] of each such tenant from its `up` series every 15
/// seconds, or less often if it is large. [`Sites::survey`] also reads when a reading is due, but returns the previous
/// survey if the storage fails or is slow. A tenant that exceeds a limit gets an empty survey. Only the list of tenants
/// that have pushed is kept on disk; after a restart, surveys are rebuilt from stored samples.
pub struct Sites {
    options: Options,
    store: Arc<dyn Queryable>,
    tenants: Tenants,
    clock: Clock,
    scrapers: OnceLock<Scrapers>,
    pushed: PushedTenants,
    started: Instant,
    /// These locks are held only briefly, and one at a time.
    watches: Mutex<HashMap<TenantId, Arc<Watch>>>,
    metrics: Mutex<Metrics>,
    problems: Arc<Mutex<Vec<Problem>>>,
}

/// The state of one tenant.
#[derive(Default)]
struct Watch {
    /// Held during a reading, and taken before `last`.
    own_targets: tokio::sync::Mutex<OwnTargets>,
    last: Mutex<Reading>,
    /// See [`Sites::assume_pushes`].
    may_have_pushed: AtomicBool,
    /// When a write last had samples that the usual selection would soon miss.
    old_write_at: Mutex<Option<Instant>>,
    /// See [`LagContext::write_lag`].
    write_lag: Mutex<Option<DurationMs>>,
}

#[derive(Clone, Default)]
struct Reading {
    survey: Arc<SiteSurvey>,
    began: Option<Instant>,
    series: usize,
    /// Whether `survey` comes from a selection of `up`, or from one that exceeded a limit.
    has_selected: bool,
    /// Why the last reading has not replaced `survey`.
    error: Option<SelectError>,
    /// Whether a reading has exceeded `WAIT_MAX`. Only [`Sites::run`] reads then, until it finds one quick again.
    is_slow: bool,
}

impl Reading {
    fn is_small(&self) -> bool {
        self.began.is_some() && !self.is_slow && self.series <= SMALL_SERIES_MAX
    }

    fn is_due(&self, freshness: Freshness, has_pushed: bool) -> bool {
        let Some(began) = self.began else { return true };
        if has_pushed && !self.has_selected && self.error.is_none() {
            return true;
        }
        let pause = PAUSE_MIN + PAUSE_PER_SERIES * u32::try_from(self.series).unwrap_or(u32::MAX);
        let is_watched = has_pushed || self.is_slow || self.error.is_some();
        match freshness {
            Freshness::Usual => is_watched && began.elapsed() >= pause.max(INTERVAL),
            Freshness::Newest => began.elapsed() >= pause,
        }
    }
}

impl Sites {
    pub fn new(options: Options, store: Arc<dyn Queryable>, tenants: Tenants, process: &Process) -> Sites {
        let problems = Arc::<Mutex<Vec<Problem>>>::default();
        let listed = Arc::clone(&problems);
        process.health.add_source(move || listed.lock().clone());
        Sites {
            pushed: PushedTenants::open(options.data_directory.as_deref()),
            started: Instant::now(),
            options,
            store,
            tenants,
            clock: process.clock.clone(),
            scrapers: OnceLock::new(),
            watches: Mutex::default(),
            metrics: Mutex::new(Metrics::new(&process.metrics)),
            problems,
        }
    }

    /// Sets the source of the scrapers. Later calls have no effect.
    pub fn set_scrapers(&self, scrapers: Scrapers) {
        self.scrapers.get_or_init(|| scrapers);
    }

    /// The site labels of a tenant, sorted. The labels that name its HA pairs are among them.
    pub fn labels(&self, tenant: &TenantId) -> Vec<String> {
        let file = self.tenants.current();
        let of_pairs = file.pairs_of(tenant).flat_map(|pairs| &pairs.cluster_labels);
        let names = self.options.site_labels.iter().chain(of_pairs).filter(|name| !name.is_empty());
        BTreeSet::from_iter(names).into_iter().cloned().collect()
    }

    /// Whether this node knows all tenants that have pushed since `from`, and can still have sites. On a newer disk it does not.
    pub fn remembers_pushes(&self, from: TimestampMs) -> bool {
        self.pushed.complete_since.is_some_and(|since| since <= from.max((self.clock)() - SILENCE_MAX))
    }

    /// Reads the tenant's `up` although no push is known, until all sites from before the start have ended.
    pub fn assume_pushes(&self, tenant: &TenantId) {
        self.watch(tenant).may_have_pushed.store(true, Ordering::Relaxed);
    }

    /// The last survey, unless the tenant may have sites and its `up` has not been read yet.
    pub fn complete_survey(&self, tenant: &TenantId) -> Option<Arc<SiteSurvey>> {
        let Reading { survey, has_selected, .. } = self.watch(tenant).last.lock().clone();
        (has_selected || !self.has_pushed(tenant)).then_some(survey)
    }

    /// Whether the tenant is known or assumed to have senders.
    pub fn has_pushed(&self, tenant: &TenantId) -> bool {
        self.pushed.contains(tenant)
            || self.started.elapsed() < SILENCE_MAX.to_std()
                && self.watch(tenant).may_have_pushed.load(Ordering::Relaxed)
    }

    /// Returns the previous survey if the storage fails or is slow.
    pub async fn survey(&self, tenant: &TenantId, freshness: Freshness) -> Arc<SiteSurvey> {
        self.refresh_unless_slow(tenant, freshness).await;
        self.last_survey(tenant)
    }

    /// Returns the last survey without reading the storage.
    pub fn last_survey(&self, tenant: &TenantId) -> Arc<SiteSurvey> {
        Arc::clone(&self.watch(tenant).last.lock().survey)
    }

    pub async fn status(&self, tenant: &TenantId) -> SitesStatus {
        self.refresh_unless_slow(tenant, Freshness::Newest).await;
        let Reading { survey, error, is_slow, .. } = self.watch(tenant).last.lock().clone();
        let unconfirmed_for = error.is_some().then(|| ((self.clock)() - survey.at).max(DurationMs::ZERO));
        let why = if is_slow { Some("reading it takes long".to_owned()) } else { error.map(|error| error.to_string()) };
        let warning = why.map(|why| format!("the list of sites may be outdated: {why}"));
        SitesStatus { sites: status::as_json(&survey, unconfirmed_for), labels: self.labels(tenant), warning }
    }

    /// Keeps surveys, problems and metrics up to date. `pushing` returns the tenants that have pushed lately, each with the
    /// age of its oldest recent write. It never ends.
    pub async fn run<F: Future<Output = Vec<(TenantId, Option<DurationMs>)>>>(&self, pushing: impl Fn() -> F) {
        loop {
            let mut writes = pushing().await;
            // Each receiver lists the tenant, and the largest lag must be stored last.
            writes.sort_by_key(|(_, lag)| *lag);
            for (tenant, lag) in writes {
                if lag.is_some_and(|lag| lag > self.options.lookback) {
                    *self.watch(&tenant).write_lag.lock() = lag;
                }
                if lag.is_some_and(|lag| lag.0 > SILENCE_MAX.0 - FAR_BEHIND_FOR.0) {
                    *self.watch(&tenant).old_write_at.lock() = Some(Instant::now());
                }
                self.pushed.insert(tenant).await;
            }
            self.refresh_all().await;
            sleep(ROUND_INTERVAL).await;
        }
    }

    async fn refresh_all(&self) {
        let file = self.tenants.current();
        self.watches.lock().retain(|tenant, _| file.runs(tenant));
        let mut tenants = BTreeSet::from_iter(file.tenants.keys().cloned().chain([TenantId::anonymous()]));
        tenants.retain(|tenant| file.runs(tenant));
        let is_due = |tenant| {
            let has_pushed = self.has_pushed(tenant);
            self.watch(tenant).last.lock().is_due(Freshness::Usual, has_pushed)
        };
        let (small, large): (Vec<_>, Vec<_>) = tenants
            .iter()
            .filter(|tenant| is_due(tenant))
            .partition(|tenant| self.watch(tenant).last.lock().is_small());
        for together in small.chunks(SMALL_TENANTS_MAX).chain(large.chunks(1)) {
            let readings = together.iter().map(|tenant| self.refresh(tenant, Freshness::Usual));
            FuturesUnordered::from_iter(readings).collect::<()>().await;
        }
        let mut problems = Vec::new();
        let mut values = HashMap::new();
        for tenant in &tenants {
            let Reading { survey, error, .. } = self.watch(tenant).last.lock().clone();
            // Other errors are those of the storage, which reports them itself.
            if let Some(error) = error.filter(|error| error.class() == ErrorClass::Caller) {
                problems.push(status::too_many(tenant, &error.to_string()));
            }
            problems.extend(status::problems(tenant, &survey));
            values.extend(metrics::values(file.name(tenant), &survey));
        }
        *self.problems.lock() = problems;
        self.metrics.lock().show(values);
    }

    fn watch(&self, tenant: &TenantId) -> Arc<Watch> {
        Arc::clone(self.watches.lock().entry(tenant.clone()).or_default())
    }

    async fn refresh_unless_slow(&self, tenant: &TenantId, freshness: Freshness) {
        let watch = self.watch(tenant);
        let is_slow = watch.last.lock().is_slow;
        // Cancel-safe because a reading is published as a whole.
        if !is_slow && timeout(WAIT_MAX, self.refresh(tenant, freshness)).await.is_err() {
            let mut last = watch.last.lock();
            last.is_slow = true;
            last.error.get_or_insert_with(timed_out);
        }
    }

    async fn refresh(&self, tenant: &TenantId, freshness: Freshness) {
        let watch = self.watch(tenant);
        let has_pushed = self.has_pushed(tenant);
        if !watch.last.lock().is_due(freshness, has_pushed) {
            return;
        }
        let mut own_targets = watch.own_targets.lock().await;
        let before = watch.last.lock().clone();
        if !before.is_due(freshness, has_pushed) {
            return;
        }
        let began = Instant::now();
        // Cancel-safe because it only reads.
        let read = timeout(READ_TIMEOUT, self.read(tenant, has_pushed, &before, &mut own_targets)).await;
        let read = read.unwrap_or_else(|_| Err(timed_out()));
        let mut last = watch.last.lock();
        last.began = Some(began);
        last.is_slow = began.elapsed() > WAIT_MAX;
        last.error = read.as_ref().err().cloned();
        match read {
            Ok((survey, series)) => {
                last.survey = Arc::new(survey);
                last.series = series;
                last.has_selected = has_pushed;
            }
            // A survey that cannot be renewed would keep alerts from resolving.
            Err(error) if error.class() == ErrorClass::Caller => {
                last.survey = Arc::default();
                last.series = SERIES_MAX;
                last.has_selected = true;
            }
            Err(error) => tracing::debug!(%tenant, %error, "reading sites failed"),
        }
    }

    /// Reads a new survey. Also returns the number of series that were read.
    async fn read(
        &self,
        tenant: &TenantId,
        has_pushed: bool,
        before: &Reading,
        own_targets: &mut OwnTargets,
    ) -> Result<(SiteSurvey, usize), SelectError> {
        let now = (self.clock)();
        let labels = self.labels(tenant);
        let mut jobs = SiteJobs::new(labels.clone(), self.unmerged_replica_labels(tenant));
        let mut older = SiteJobs::new(labels.clone(), Vec::new());
        if !labels.is_empty() && has_pushed {
            self.select(tenant, TimeRange::new(now - SILENCE_MAX, now + AHEAD_MAX), now, &mut jobs).await?;
            self.select_far_behind(tenant, now, &mut older).await;
        }
        let series = jobs.by_key.values().chain(older.by_key.values()).map(|job| job.series).sum();
        jobs.add_other_sites(older);
        let jobs = jobs.by_key;
        let scrapers = self.scrapers.get().map_or_else(Vec::new, |scrapers| scrapers());
        let own = own_targets.keys(scrapers, tenant, &labels, &jobs).await;
        let context = LagContext { lookback: self.options.lookback, write_lag: *self.watch(tenant).write_lag.lock() };
        let survey = before.survey.next(now, labels, jobs, own, context);
        if survey.sites().iter().filter(|site| site.is_listed(now)).count() > SITES_MAX {
            return Err(SelectError::Limit(format!("there are more than {SITES_MAX} sites")));
        }
        Ok((survey, series))
    }

    /// Selects older `up` series while writes of that age arrive. They hold no alerts, so a failure does not fail the survey.
    async fn select_far_behind(&self, tenant: &TenantId, now: TimestampMs, jobs: &mut SiteJobs) {
        let old_write_at = *self.watch(tenant).old_write_at.lock();
        if old_write_at.is_some_and(|at| at.elapsed() < FAR_BEHIND_FOR.to_std())
            && let Err(error) =
                self.select(tenant, TimeRange::new(now - BEHIND_MAX, now - SILENCE_MAX), now, jobs).await
        {
            tracing::debug!(%tenant, %error, "reading sites that are far behind failed");
            jobs.by_key.clear();
        }
    }

    async fn select(
        &self,
        tenant: &TenantId,
        range: TimeRange,
        now: TimestampMs,
        jobs: &mut SiteJobs,
    ) -> Result<(), SelectError> {
        let mut selection = self.store.select(SelectRequest {
            tenant: tenant.clone(),
            range,
            matchers: vec![Matcher::equal(METRIC_NAME, "up")],
            shard: Shard::ALL,
            samples: WantedSamples::All,
            labels: WantedLabels::Named { names: jobs.wanted_labels(), whole: 0 },
            series_max: SERIES_MAX,
            deadline: Some((Instant::now() + READ_TIMEOUT).into_std()),
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        });
        while let Some(batch) = selection.next().await {
            batch?.into_iter().try_for_each(|series| jobs.add(series, now))?;
            tokio::task::yield_now().await;
        }
        let missing = Missing::new();
        selection.copy_missing(&missing);
        missing.awaited().pop().map_or(Ok(()), |reason| Err(SelectError::Unreadable { what: "up".to_owned(), reason }))
    }

    /// The usual replica labels that queries do not remove. A stored series that has the one of `ha_pairs` was not deduplicated.
    fn unmerged_replica_labels(&self, tenant: &TenantId) -> Vec<&'static str> {
        let file = self.tenants.current();
        let mut merged = Vec::from_iter(&self.options.replica_labels);
        if let Some(tenant) = file.tenants.get(tenant) {
            merged.extend(&tenant.replica_labels);
        }
        REPLICA_LABELS.into_iter().filter(|name| !merged.iter().any(|merged| merged.as_str() == *name)).collect()
    }
}

fn timed_out() -> SelectError {
    SelectError::Unavailable("the storage".to_owned())
}
