//! Reads the sites of each tenant when that is due, and shares the result.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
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

use crate::jobs::{Jobs, REPLICA_LABELS};
use crate::metrics::{self, Metrics};
use crate::own_targets::{OwnTargets, Scrapers};
use crate::pushed::PushedTenants;
use crate::{SILENCE_MAX, Status, Survey, status};

const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// The usual time between two readings of a tenant.
const INTERVAL: Duration = Duration::from_secs(15);
/// The least time between two readings, and what each `up` series adds to it. That bounds their share of a core.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_PER_SERIES: Duration = Duration::from_micros(400);
/// How long a rule or a request waits for a reading. Then it gets the previous one.
const WAIT_MAX: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Limits of one tenant. They bound the time of a reading, and the size of the status.
const SERIES_MAX: usize = 500_000;
const SITES_MAX: usize = 10_000;
/// So many tenants with at most so many series are read at once. In a cluster, their selections then share calls.
const SMALL_TENANTS_MAX: usize = 16;
const SMALL_SERIES_MAX: usize = 1000;
/// The clock of a site may be ahead by as much as the writer accepts.
const AHEAD_MAX: DurationMs = DurationMs::mins(10);

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// `--query.site-labels`
    pub site_labels: Vec<String>,
    /// `--query.replica-label`
    pub replica_labels: Vec<String>,
    pub data_directory: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Some seconds old. Of a tenant without pushes, only the own targets are read, and only once.
    Usual,
    /// As new as the cost of reading allows.
    Newest,
}

/// The sites of all tenants.
pub struct Sites {
    options: Options,
    store: Arc<dyn Queryable>,
    tenants: Tenants,
    clock: Clock,
    scrapers: OnceLock<Scrapers>,
    pushed: PushedTenants,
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
}

#[derive(Clone, Default)]
struct Reading {
    survey: Arc<Survey>,
    began: Option<Instant>,
    series: usize,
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

    /// Later calls have no effect.
    pub fn set_scrapers(&self, scrapers: Scrapers) {
        self.scrapers.get_or_init(|| scrapers);
    }

    /// The site labels of a tenant, sorted. The label that names its HA pairs is one of them.
    pub fn labels(&self, tenant: &TenantId) -> Vec<String> {
        let file = self.tenants.current();
        let of_pairs = file.tenants.get(tenant).and_then(|tenant| Some(&tenant.ha_pairs.as_ref()?.cluster_label));
        let names = self.options.site_labels.iter().chain(of_pairs).filter(|name| !name.is_empty());
        BTreeSet::from_iter(names).into_iter().cloned().collect()
    }

    /// Returns the previous survey if the storage fails or is slow.
    pub async fn survey(&self, tenant: &TenantId, freshness: Freshness) -> Arc<Survey> {
        self.refresh_unless_slow(tenant, freshness).await;
        self.last_survey(tenant)
    }

    /// Reads nothing.
    pub fn last_survey(&self, tenant: &TenantId) -> Arc<Survey> {
        Arc::clone(&self.watch(tenant).last.lock().survey)
    }

    pub async fn status(&self, tenant: &TenantId) -> Status {
        self.refresh_unless_slow(tenant, Freshness::Newest).await;
        let Reading { survey, error, is_slow, .. } = self.watch(tenant).last.lock().clone();
        let why = if is_slow { Some("reading it takes long".to_owned()) } else { error.map(|error| error.to_string()) };
        let warning = why.map(|why| format!("the list of sites may be outdated: {why}"));
        Status { sites: status::as_json(&survey), labels: self.labels(tenant), warning }
    }

    /// Keeps surveys, problems and metrics up to date. `pushing` returns the tenants that have pushed lately. It never ends.
    pub async fn run<F: Future<Output = Vec<TenantId>>>(&self, pushing: impl Fn() -> F) {
        loop {
            for tenant in pushing().await {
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
        let is_due = |tenant| self.watch(tenant).last.lock().is_due(Freshness::Usual, self.pushed.contains(tenant));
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
            watch.last.lock().is_slow = true;
        }
    }

    async fn refresh(&self, tenant: &TenantId, freshness: Freshness) {
        let watch = self.watch(tenant);
        let has_pushed = self.pushed.contains(tenant);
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
        let read = timeout(READ_TIMEOUT, self.read(tenant, &before, &mut own_targets)).await;
        let read = read.unwrap_or_else(|_| Err(SelectError::Unavailable("the storage".to_owned())));
        let mut last = watch.last.lock();
        last.began = Some(began);
        last.is_slow = began.elapsed() > WAIT_MAX;
        last.error = read.as_ref().err().cloned();
        match read {
            Ok((survey, series)) => {
                last.survey = Arc::new(survey);
                last.series = series;
            }
            // A survey that cannot be renewed would keep alerts from ending.
            Err(error) if error.class() == ErrorClass::Caller => {
                last.survey = Arc::default();
                last.series = SERIES_MAX;
            }
            Err(error) => tracing::debug!(%tenant, %error, "reading sites failed"),
        }
    }

    /// Also returns the number of series that were read.
    async fn read(
        &self,
        tenant: &TenantId,
        before: &Reading,
        own_targets: &mut OwnTargets,
    ) -> Result<(Survey, usize), SelectError> {
        let now = (self.clock)();
        let labels = self.labels(tenant);
        let mut jobs = Jobs::new(labels.clone(), self.unmerged_replica_labels(tenant));
        if !labels.is_empty() && self.pushed.contains(tenant) {
            self.select(tenant, now, &mut jobs).await?;
        }
        let jobs = jobs.by_key;
        let series = jobs.values().map(|job| job.series).sum();
        let scrapers = self.scrapers.get().map_or_else(Vec::new, |scrapers| scrapers());
        let own = own_targets.keys(scrapers, tenant, &labels, &jobs).await;
        let survey = before.survey.next(now, labels, jobs, own);
        if survey.sites().len() > SITES_MAX {
            return Err(SelectError::Limit(format!("there are more than {SITES_MAX} sites")));
        }
        Ok((survey, series))
    }

    async fn select(&self, tenant: &TenantId, now: TimestampMs, jobs: &mut Jobs) -> Result<(), SelectError> {
        let mut selection = self.store.select(SelectRequest {
            tenant: tenant.clone(),
            range: TimeRange::new(now - SILENCE_MAX, now + AHEAD_MAX),
            matchers: vec![Matcher::equal(METRIC_NAME, "up")],
            shard: Shard::ALL,
            samples: WantedSamples::All,
            labels: WantedLabels::Named { names: jobs.wanted_labels(), whole: 0 },
            series_max: SERIES_MAX,
            deadline: Some((Instant::now() + READ_TIMEOUT).into_std()),
            sources: None,
        });
        while let Some(batch) = selection.next().await {
            batch?.into_iter().try_for_each(|series| jobs.add(series, now))?;
            tokio::task::yield_now().await;
        }
        let missing = Missing::new();
        selection.copy_missing(&missing);
        missing
            .temporary()
            .pop()
            .map_or(Ok(()), |reason| Err(SelectError::Unreadable { what: "up".to_owned(), reason }))
    }

    /// The usual replica labels that neither `ha_pairs` nor queries remove.
    fn unmerged_replica_labels(&self, tenant: &TenantId) -> Vec<&'static str> {
        let file = self.tenants.current();
        let mut merged = Vec::from_iter(&self.options.replica_labels);
        if let Some(tenant) = file.tenants.get(tenant) {
            merged
                .extend(tenant.replica_labels.iter().chain(tenant.ha_pairs.as_ref().map(|pairs| &pairs.replica_label)));
        }
        REPLICA_LABELS.into_iter().filter(|name| !merged.iter().any(|merged| merged.as_str() == *name)).collect()
    }
}
