//! All groups, and the effect of a reload. Source: `Manager.Update` of `rules/manager.go`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster::RuleGroupRecord;
use covering::OnUnwrittenReport;
use limits::{Budget, MemoryPurpose};
use model::{DurationMs, Labels, TenantId};
use parking_lot::{Mutex, RwLock};
use process::{Process, task};
use promql::ParseOptions;
use rules::{
    AlertChange, AlertStates, GroupDefinition, GroupStatus, Notification, RuleGroupState, SendSettings, TimeNs,
};
use sites::Sites;
use template::ExternalUrl;
use tenants::{FairSemaphore, Rates, Tenants};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tracing::{info, warn};

use crate::alert_log::{AlertLog, SavedStates};
use crate::assignment::ControlPlaneView;
use crate::backlogs::Backlogs;
use crate::blind::BlindRules;
use crate::diagnoses::DiagnosisBudget;
use crate::group_loop::{GroupLoop, MISSED_ALERTS_MAX, StoppedGroup, external_url};
use crate::holds::{GapLog, GroupGaps};
use crate::metrics::AlerterMetrics;
use crate::pace::LateGroups;
use crate::problems::{self, GroupProblems, named};
use crate::recorders::Recorders;
use crate::storage::Storage;
use crate::term::{ClusterStop, OwnershipTerm};
use crate::waiting::{GroupProgress, ScrapeReports};

/// How often the alert WAL records that groups are being evaluated. After a restart, the time without evaluations is
/// overestimated by up to this interval.
const ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum time for current evaluations when the process stops.
const STOP_TIME_MAX: Duration = Duration::from_secs(10);
/// A shorter stop of a single process delays pushed samples no more than a slow batch does.
const UNNOTICED_STOP: DurationMs = DurationMs::secs(10);
/// The evaluation lag is at most this fraction of a group's interval.
const LAG_OF_INTERVAL: i64 = 5;
/// Maximum number of rules whose templates wait for queries at the same time. Each blocks one of Tokio's 512 blocking
/// threads.
const TEMPLATE_THREADS_MAX: usize = 256;

/// Settings from flags.
#[derive(Clone, Debug)]
pub struct RunnerSettings {
    /// The URL of the server for users.
    pub external_url: String,
    /// Minimum time between two notifications of the same firing alert.
    pub resend_delay: DurationMs,
    /// If the server was down for longer, alerts start again.
    pub for_outage_tolerance: DurationMs,
    /// Up to this time, the time during which the server was down counts for `for`. A restored alert fires after this
    /// time at the earliest.
    pub for_grace_period: DurationMs,
    /// The enabled features of PromQL in templates.
    pub parse: ParseOptions,
    /// Maximum number of rules that are evaluated at the same time, in addition to one rule of each group. With 0, the
    /// rules of a group are evaluated one after the other.
    pub concurrent_rules_max: usize,
    /// How long after its timestamp an evaluation starts.
    pub evaluation_lag: DurationMs,
    /// The time from the write of a scrape to its visibility. It adds to the lag.
    pub scrape_delay: DurationMs,
    /// Expands templates without queries on the task of the group. Threads would keep a simulation from repeating.
    pub expands_inline: bool,
    /// The lookback of queries.
    pub lookback: DurationMs,
    /// Whether evaluations and alerts wait for samples that senders have not delivered yet.
    pub holds_alerts: bool,
    /// Whether the problems of Narthex are sent as alerts.
    pub sends_problems: bool,
}

impl Default for RunnerSettings {
    fn default() -> RunnerSettings {
        RunnerSettings {
            external_url: String::new(),
            resend_delay: DurationMs::mins(1),
            for_outage_tolerance: DurationMs::hours(1),
            for_grace_period: DurationMs::mins(10),
            parse: ParseOptions::STABLE,
            concurrent_rules_max: 0,
            evaluation_lag: DurationMs::ZERO,
            scrape_delay: DurationMs::ZERO,
            expands_inline: false,
            lookback: DurationMs::mins(5),
            holds_alerts: true,
            sends_problems: true,
        }
    }
}

/// Returns the storage of a tenant.
pub type StorageOf = Box<dyn Fn(&TenantId) -> Arc<dyn Storage> + Send + Sync>;

/// Sends the alerts of a tenant, without waiting.
pub type SendAlerts = Box<dyn Fn(&TenantId, Vec<Notification>) + Send + Sync>;

/// What rules need from the process.
pub struct Dependencies {
    /// Evaluates queries and stores results.
    pub storage: StorageOf,
    pub send: SendAlerts,
    /// Stores the state of alerts. Without it, alerts are restored from their series.
    pub log: Option<AlertLog>,
    /// The current time.
    pub now: Box<dyn Fn() -> TimeNs + Send + Sync>,
    /// How old samples can be that the storage accepts. Evaluations that were missed for longer are not made up.
    pub window: Box<dyn Fn() -> DurationMs + Send + Sync>,
    pub tenants: Tenants,
}

/// The common state of all groups.
pub(crate) struct RunnerShared {
    pub(crate) settings: RunnerSettings,
    pub(crate) external_url: ExternalUrl,
    pub(crate) storage: StorageOf,
    send: SendAlerts,
    /// The address in the links of alerts.
    link_url: Mutex<Arc<str>>,
    pub(crate) blind: BlindRules,
    pub(crate) late: LateGroups,
    pub(crate) diagnosis_budget: DiagnosisBudget,
    pub(crate) group_problems: GroupProblems,
    /// Not set in a single process.
    pub(crate) control_plane: OnceLock<Arc<dyn ControlPlaneView>>,
    /// Senders hold no alert until this is set.
    pub(crate) sites: OnceLock<Arc<Sites>>,
    recorders: Mutex<Arc<Recorders>>,
    pub(crate) progress: GroupProgress,
    pub(crate) scrapes: ScrapeReports,
    /// The lock is held only briefly, and never across an await.
    pub(crate) backlogs: Mutex<Backlogs>,
    pub(crate) gaps: GapLog,
    pub(crate) started_at: TimeNs,
    pub(crate) has_scrape_jobs: AtomicBool,
    /// True while the ruler has no majority. Another one may then have resolved its alerts, so it repeats none that it
    /// cannot evaluate, and `stand_in` renews them.
    pub(crate) is_alone: AtomicBool,
    pub(crate) metrics: AlerterMetrics,
    /// Permits for rules that are evaluated beside others of their group.
    pub(crate) concurrent_rules: Arc<Semaphore>,
    /// See [`TEMPLATE_THREADS_MAX`].
    pub(crate) template_threads: FairSemaphore,
    /// A permit for each thread that expands templates. Taken after `template_threads`.
    pub(crate) cpu: FairSemaphore,
    pub(crate) tenants: Tenants,
    /// The rate at which the rules of each tenant write, excluding its senders.
    pub(crate) rates: Rates,
    pub(crate) alerts_budget: Budget,
    log: Option<AlertLog>,
    clock: Box<dyn Fn() -> TimeNs + Send + Sync>,
    /// `rule_query_offset` of the configuration.
    query_offset: Mutex<DurationMs>,
    /// How old samples can be that the storage accepts.
    window: Box<dyn Fn() -> DurationMs + Send + Sync>,
}

impl RunnerShared {
    pub(crate) fn now(&self) -> TimeNs {
        (self.clock)()
    }

    /// Maximum age of a missed evaluation that is still made up.
    pub(crate) fn catch_up_max(&self) -> DurationMs {
        (self.window)()
    }

    pub(crate) fn query_offset(&self) -> DurationMs {
        *self.query_offset.lock()
    }

    /// How far before its time an evaluation of the group queries. Never negative.
    pub(crate) fn query_offset_of(&self, group: &GroupDefinition) -> DurationMs {
        group.query_offset.unwrap_or_else(|| self.query_offset()).max(DurationMs::ZERO)
    }

    pub(crate) fn recorders(&self) -> Arc<Recorders> {
        Arc::clone(&self.recorders.lock())
    }

    pub(crate) fn set_recorders(&self, recorders: Arc<Recorders>) {
        *self.recorders.lock() = recorders;
    }

    /// How long after their timestamps the evaluations of a group start. The newest scrapes are written in that time.
    pub(crate) fn evaluation_lag(&self, group: &GroupDefinition) -> DurationMs {
        let lag = self.settings.evaluation_lag.min(DurationMs(group.interval.0 / LAG_OF_INTERVAL));
        DurationMs((lag.0 + self.settings.scrape_delay.0 - self.query_offset_of(group).0).max(0))
    }

    /// See [`SendSettings::period`].
    pub(crate) fn period(&self, interval: DurationMs) -> DurationMs {
        SendSettings { resend_delay: self.settings.resend_delay, external_url: "" }.period(interval)
    }

    /// Sends the notifications that `make` returns.
    pub(crate) fn notify(&self, tenant: &TenantId, make: impl FnOnce(&SendSettings<'_>) -> Vec<Notification>) {
        let notifications = self.notifications(tenant, make);
        if !notifications.is_empty() {
            (self.send)(tenant, notifications);
        }
    }

    /// The notifications that `make` returns, with links for this tenant.
    pub(crate) fn notifications(
        &self,
        tenant: &TenantId,
        make: impl FnOnce(&SendSettings<'_>) -> Vec<Notification>,
    ) -> Vec<Notification> {
        let link_url = Arc::clone(&self.link_url.lock());
        let mut notifications =
            make(&SendSettings { resend_delay: self.settings.resend_delay, external_url: &link_url });
        // The web UI shows the expression in this tenant. Names need no escaping.
        for notification in notifications.iter_mut().filter(|_| !tenant.is_anonymous()) {
            notification.generator_url = format!("{}&tenant={tenant}", notification.generator_url).into();
        }
        notifications
    }

    /// Stores changes of alerts. If that fails, alerts are sent anyway.
    pub(crate) async fn commit(&self, changes: Vec<AlertChange>) {
        if let Some(log) = &self.log
            && let Err(error) = log.commit(changes).await
        {
            warn!(error = storage::chain(&error), "alerts continue, but may lose their state after a restart");
        }
    }
}

/// Tenant, file and name of a group, which determine the order in the API.
pub(crate) type GroupKey = (TenantId, String, String);

pub(crate) fn key_of(group: &GroupDefinition) -> GroupKey {
    (group.tenant.clone(), group.file.clone(), group.name.clone())
}

/// A group that a ruler evaluates from now on.
pub(crate) struct AssignedGroup {
    pub(crate) definition: GroupDefinition,
    pub(crate) term: OwnershipTerm,
    /// The state of the group when the term began.
    pub(crate) states: AlertStates,
}

struct RunningGroup {
    definition: Arc<GroupDefinition>,
    /// The number of the term in a cluster, otherwise 0.
    term: u64,
    status: Arc<Mutex<Arc<GroupStatus>>>,
    stop: watch::Sender<bool>,
    task: JoinHandle<StoppedGroup>,
}

/// Runs one task for each rule group that this process evaluates.
///
/// The [`Manager`](crate::Manager) creates the runner without groups. A single process calls [`Runner::apply`] on each
/// reload; the first call resumes the alerts from the alert WAL. In a cluster, `assign` starts the groups that the
/// control plane assigns, with the alerts that the previous owner committed, and a new owner makes up missed
/// evaluations. A changed group completes its current evaluation and passes its state to a new task. The series of a
/// removed group end two intervals later. [`Runner::stop`] stops all groups without ending their series, and closes the
/// alert WAL.
pub struct Runner {
    pub(crate) shared: Arc<RunnerShared>,
    /// The lock is held only briefly, and never across an await.
    groups: RwLock<BTreeMap<GroupKey, RunningGroup>>,
    /// The stored state of a previous process, until the first call of [`Runner::apply`].
    saved: Mutex<Option<SavedStates>>,
    /// Becomes true when the process stops.
    stopped: watch::Sender<bool>,
}

impl Runner {
    /// Creates a runner without groups. [`AlertLog::open`] returns `saved`.
    pub fn new(settings: RunnerSettings, dependencies: Dependencies, saved: SavedStates, process: &Process) -> Runner {
        let blind = BlindRules::default();
        let reported = blind.clone();
        process.health.add_source(move || reported.failing().map(problems::rules_lack_data));
        let late = LateGroups::default();
        let listed = late.clone();
        process.health.add_source(move || listed.problems());
        // At least two threads, so that a tenant's share leaves one to the others.
        let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get).max(2);
        let shared = RunnerShared {
            link_url: Mutex::new(settings.external_url.trim_end_matches('/').into()),
            blind,
            late,
            diagnosis_budget: DiagnosisBudget::default(),
            group_problems: GroupProblems::new(&process.health),
            control_plane: OnceLock::new(),
            sites: OnceLock::new(),
            recorders: Mutex::default(),
            progress: GroupProgress::default(),
            scrapes: ScrapeReports::default(),
            backlogs: Mutex::default(),
            gaps: GapLog::default(),
            started_at: (dependencies.now)(),
            has_scrape_jobs: AtomicBool::new(true),
            is_alone: AtomicBool::new(false),
            external_url: external_url(&settings.external_url),
            concurrent_rules: Arc::new(Semaphore::new(settings.concurrent_rules_max)),
            template_threads: FairSemaphore::new(TEMPLATE_THREADS_MAX, dependencies.tenants.clone()),
            cpu: FairSemaphore::new(threads, dependencies.tenants.clone()),
            tenants: dependencies.tenants,
            rates: Rates::default(),
            alerts_budget: process.memory.budget(MemoryPurpose::Alerts),
            settings,
            storage: dependencies.storage,
            send: dependencies.send,
            metrics: AlerterMetrics::new(&process.metrics),
            log: dependencies.log,
            clock: dependencies.now,
            query_offset: Mutex::default(),
            window: dependencies.window,
        };
        Runner {
            shared: Arc::new(shared),
            groups: RwLock::default(),
            saved: Mutex::new(Some(saved)),
            stopped: watch::Sender::new(false),
        }
    }

    /// Sets `rule_query_offset` of the configuration.
    pub fn set_query_offset(&self, query_offset: DurationMs) {
        *self.shared.query_offset.lock() = query_offset;
    }

    /// Whether the configuration of this process has scrape jobs.
    pub fn set_has_scrape_jobs(&self, has_jobs: bool) {
        self.shared.has_scrape_jobs.store(has_jobs, Ordering::Relaxed);
    }

    /// Makes the links of alerts lead to this URL, which has no slash at its end.
    pub fn set_link_url(&self, url: &str) {
        *self.shared.link_url.lock() = url.into();
    }

    /// Takes the reports of scrapers, for as long as the runner exists.
    pub fn on_unwritten_report(&self) -> OnUnwrittenReport {
        let shared = Arc::downgrade(&self.shared);
        Arc::new(move |scraper, report| {
            if let Some(shared) = shared.upgrade() {
                shared.record_unwritten(scraper, report);
            }
        })
    }

    pub(crate) fn now(&self) -> TimeNs {
        self.shared.now()
    }

    /// Replaces all groups. Must be called within a Tokio runtime. Unchanged groups are not interrupted, and changed
    /// ones keep the state of their rules. `query_offset` is `rule_query_offset` of the configuration.
    pub async fn apply(&self, definitions: Vec<GroupDefinition>, query_offset: DurationMs) {
        self.set_query_offset(query_offset);
        let saved = self.saved.lock().take();
        let keys = definitions.iter().flat_map(GroupDefinition::stored_keys).collect();
        self.shared.set_recorders(Arc::new(Recorders::new(&definitions)));
        let mut old = std::mem::take(&mut *self.groups.write());
        let mut groups = BTreeMap::new();
        for definition in definitions {
            let key = key_of(&definition);
            let running = match old.remove(&key) {
                Some(running) if running.definition.is_same(&definition) => running,
                before => {
                    let definition = Arc::new(definition);
                    let first = match &saved {
                        Some(saved) => self.first(&definition, saved),
                        None => RuleGroupState::new(Arc::clone(&definition)),
                    };
                    self.start(
                        first,
                        saved.as_ref().map_or(&AlertStates::default(), |saved| &saved.states),
                        before,
                        None,
                    )
                }
            };
            groups.insert(key, running);
        }
        *self.groups.write() = groups;
        for running in old.into_values() {
            self.shared.metrics.remove(&running.definition);
            self.end(running);
        }
        if let Some(log) = &self.shared.log {
            log.retain(keys).await;
        }
    }

    /// Replaces all groups by those that a cluster has assigned to this ruler. `is_defined` returns whether the rule
    /// files have a group. If they do, another ruler continues its series.
    pub(crate) fn assign(&self, assigned: Vec<AssignedGroup>, is_defined: impl Fn(&GroupKey) -> bool) {
        let mut old = std::mem::take(&mut *self.groups.write());
        let mut groups = BTreeMap::new();
        for AssignedGroup { definition, term, states } in assigned {
            let key = key_of(&definition);
            let mut before = old.remove(&key);
            // The state from an earlier term is outdated.
            if let Some(outdated) = before.take_if(|before| before.term != term.number) {
                outdated.stop.send_replace(true);
            }
            let running = match before {
                Some(running) if running.definition.is_same(&definition) => running,
                before => {
                    let first = self.taken_over(Arc::new(definition), &term, &states);
                    self.start(first, &states, before, Some(term))
                }
            };
            groups.insert(key, running);
        }
        *self.groups.write() = groups;
        for (key, running) in old {
            self.shared.metrics.remove(&running.definition);
            if is_defined(&key) {
                running.stop.send_replace(true);
            } else {
                self.end(running);
            }
        }
    }

    /// Creates a group with the state that its previous owner committed. Evaluations that are made up do not count as
    /// downtime.
    fn taken_over(
        &self,
        definition: Arc<GroupDefinition>,
        term: &OwnershipTerm,
        states: &AlertStates,
    ) -> RuleGroupState {
        if term.evaluated_at == RuleGroupRecord::NEVER {
            return RuleGroupState::new(definition);
        }
        let RunnerSettings { for_outage_tolerance, for_grace_period, .. } = self.shared.settings;
        let now = self.shared.now();
        let last = TimeNs(term.evaluated_at);
        if now.is_past(last, for_outage_tolerance) {
            return RuleGroupState::started(definition);
        }
        let made_up =
            if term.after_stop == Some(ClusterStop::OfAllRoles) { DurationMs::ZERO } else { MISSED_ALERTS_MAX };
        let downtime = DurationMs((now.to_ms() - last.to_ms()).0 - made_up.0).max(DurationMs::ZERO);
        RuleGroupState::resumed(definition, states, downtime, for_grace_period)
    }

    /// Starts the task of a group. `before` is the same group before a reload.
    fn start(
        &self,
        first: RuleGroupState,
        stored: &AlertStates,
        before: Option<RunningGroup>,
        mut term: Option<OwnershipTerm>,
    ) -> RunningGroup {
        let (stop, stopping) = watch::channel(false);
        let definition = Arc::clone(first.definition());
        let number = term.as_ref().map_or(0, |term| term.number);
        // Until its first evaluation, a changed group shows the previous state.
        let shown = before.as_ref().map_or_else(|| Arc::new(first.status()), |before| before.status.lock().clone());
        let status = Arc::new(Mutex::new(shown));
        let own_status = Arc::clone(&status);
        let shared = Arc::clone(&self.shared);
        let of_group = Arc::clone(&definition);
        let mut gaps = GroupGaps::restore(&definition, stored, self.now());
        let task = task::spawn("rule group", async move {
            let mut group = first;
            if let Some(before) = before {
                // The previous task first completes its current evaluation.
                before.stop.send_replace(true);
                if let Ok(old) = before.task.await {
                    if let Some(term) = &mut term {
                        (term.evaluated_at, term.takes_over) = (old.evaluated_at, false);
                        term.grid = old.grid;
                        term.uncommitted = old.group.states().deletions(&of_group);
                    }
                    group = old.group.reloaded(of_group);
                    gaps = old.gaps;
                }
            }
            GroupLoop::new(group, gaps, shared, own_status, term, stopping).run().await
        });
        RunningGroup { definition, term: number, status, stop, task }
    }

    /// Creates a group at the start of the process.
    fn first(&self, definition: &Arc<GroupDefinition>, saved: &SavedStates) -> RuleGroupState {
        let now = self.shared.now();
        let RunnerSettings { for_outage_tolerance, for_grace_period, .. } = self.shared.settings;
        if let Some(alive_at) = saved.alive_at.filter(|alive_at| now.is_past(*alive_at, UNNOTICED_STOP)) {
            self.shared.record_stop(definition, alive_at);
        }
        match saved.alive_at {
            Some(alive_at) if !now.is_past(alive_at, for_outage_tolerance) => {
                let downtime = now.to_ms() - alive_at.to_ms();
                RuleGroupState::resumed(Arc::clone(definition), &saved.states, downtime, for_grace_period)
            }
            _ => RuleGroupState::started(Arc::clone(definition)),
        }
    }

    /// Stops a removed group. Its series end two intervals later, because another group may continue them until then.
    fn end(&self, running: RunningGroup) {
        let GroupDefinition { tenant, file, name, .. } = &*running.definition;
        info!(tenant = named(tenant), file, group = name, "a rule group is gone");
        let storage = (self.shared.storage)(tenant);
        let shared = Arc::clone(&self.shared);
        let mut stopped = self.stopped.subscribe();
        task::spawn_short(async move {
            let removed_at = shared.now();
            running.stop.send_replace(true);
            let Ok(StoppedGroup { group, .. }) = running.task.await else { return };
            let at = group.query_time(removed_at, shared.query_offset());
            let wait = running.definition.interval.to_std() * 2;
            let series: Vec<Labels> = group.into_series();
            tokio::select! {
                biased;
                // Cancel-safe because both branches only wait.
                _ = stopped.wait_for(|stopped| *stopped) => return,
                () = tokio::time::sleep(wait) => {}
            }
            if !series.is_empty()
                && let Err(error) = storage.end(&series, at).await
            {
                warn!(%error, series = series.len(), "ending the series of a removed rule group failed");
            }
        });
    }

    /// The state of a tenant's groups, by file and name.
    pub fn groups(&self, tenant: &TenantId) -> Vec<Arc<GroupStatus>> {
        let groups = self.groups.read();
        let own =
            groups.range((tenant.clone(), String::new(), String::new())..).take_while(|(key, _)| key.0 == *tenant);
        own.map(|(_, running)| Arc::clone(&running.status.lock())).collect()
    }

    /// The state of the groups of all tenants.
    pub(crate) fn all_groups(&self) -> Vec<(TenantId, Arc<GroupStatus>)> {
        self.groups.read().iter().map(|(key, running)| (key.0.clone(), Arc::clone(&running.status.lock()))).collect()
    }

    /// Regularly records that groups are being evaluated, until `stopped` is true.
    pub async fn keep_alive(&self, mut stopped: watch::Receiver<bool>) {
        let Some(log) = &self.shared.log else { return };
        loop {
            log.alive(self.shared.now()).await;
            tokio::select! {
                // Cancel-safe because both branches only wait.
                _ = stopped.wait_for(|stopped| *stopped) => return,
                () = tokio::time::sleep(ALIVE_INTERVAL) => {}
            }
        }
    }

    /// Stops all groups without ending their series. Current evaluations are aborted after [`STOP_TIME_MAX`].
    pub async fn stop(&self) {
        self.stopped.send_replace(true);
        let groups = std::mem::take(&mut *self.groups.write());
        for running in groups.values() {
            running.stop.send_replace(true);
        }
        let deadline = tokio::time::Instant::now() + STOP_TIME_MAX;
        for ((tenant, file, name), mut running) in groups {
            if tokio::time::timeout_at(deadline, &mut running.task).await.is_err() {
                warn!(tenant = named(&tenant), file, group = name, "an evaluation takes too long and is broken off");
                running.task.abort();
            }
        }
        if let Some(log) = &self.shared.log {
            log.alive(self.shared.now()).await;
            let shared = Arc::clone(&self.shared);
            let closed = tokio::task::spawn_blocking(move || shared.log.iter().for_each(AlertLog::close));
            drop(closed.await);
        }
    }
}
