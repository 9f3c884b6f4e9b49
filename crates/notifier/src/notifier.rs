//! The notifier: discovers Alertmanagers and sends alerts to all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use config::tenants::{TENANT_LABEL, TenantsFile};
use config::{AlertingConfig, AlertmanagerConfig, ServiceDiscovery};
use discovery::{Discovery, TargetGroups};
use futures::stream::{FuturesUnordered, StreamExt};
use httpclient::UnsupportedOption;
use limits::Budget;
use model::{Labels, LabelsBuilder, TenantId, TimestampMs};
use parking_lot::Mutex;
use process::task;
use relabel::{Rule, Verdict};
use rule_status::{Delivery, DeliverySlot, Notification};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::alertmanager::{Alertmanager, AlertmanagerFailure, AlertmanagerSettings, DROPS_LISTED_FOR};
use crate::attempt::DeliveryAttempt;
use crate::message::{Ends, QueuedAlert, memory_of};
use crate::metrics::NotifierMetrics;
use crate::target;
use crate::tenant_queues::{BurstBudget, SendingTenant};
use crate::transport::{AlertmanagerClient, AlertmanagerTransport, TENANT_HEADER};

/// How long alerts may find no Alertmanager before that is a failure. Discovery takes a while after a start.
const DISCOVERY_GRACE: Duration = Duration::from_secs(60);

/// Settings from flags.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Maximum number of queued alerts per Alertmanager. If it is exceeded, the oldest are dropped.
    pub queue_capacity: usize,
    /// Further alerts that a queue holds for at most a minute. Protects memory while an Alertmanager hangs.
    pub burst_max: usize,
    /// Maximum number of alerts in a request.
    pub batch_size: usize,
    /// Whether [`Notifier::stop`] sends queued alerts or drops them.
    pub drains_on_stop: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options { queue_capacity: 10_000, burst_max: 1_000_000, batch_size: 256, drains_on_stop: true }
    }
}

/// Why a configuration is rejected, although Prometheus supports it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlertingRejection {
    /// A client needs an option that is not supported. The client sends alerts or discovers Alertmanagers.
    #[error("alerting: alertmanagers, entry {entry}: {source}")]
    Client {
        /// Number of the entry in `alertmanagers`, counted from 1.
        entry: usize,
        /// The option that is not supported.
        source: UnsupportedOption,
    },
    #[error("alerting: relabelling: {0}")]
    Relabel(String),
}

/// URLs of the discovered Alertmanagers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alertmanagers {
    /// Alertmanagers that receive alerts.
    pub active: Vec<String>,
    /// Alertmanagers that relabelling dropped.
    pub dropped: Vec<String>,
}

/// An entry of `alertmanagers` whose discovery finds nothing, while no other entry takes its alerts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmptyEntry {
    /// `None` for an entry of `prometheus.yml`.
    pub tenant: Option<TenantId>,
    /// Counted from 1.
    pub entry: usize,
}

/// The active alerts of each Alertmanager whose list could be read, by its URL.
#[derive(Debug, Default)]
pub struct ActiveAlerts(BTreeMap<String, Ends>);

/// Which alerts [`Notifier::renew`] sends.
#[derive(Clone, Copy, Debug)]
pub struct Renewal<'a> {
    pub active: &'a ActiveAlerts,
    pub expiring_before: TimestampMs,
    /// Whether an Alertmanager whose list could not be read gets all alerts, or none.
    pub without_list: bool,
}

/// Whether the Alertmanager with this URL gets the alert with these labels, which are relabelled.
type IsDue<'a> = &'a dyn Fn(&str, &Labels) -> bool;

/// Sends alerts to all discovered Alertmanagers.
///
/// A notifier starts without Alertmanagers. On each reload, [`Notifier::prepare`] checks the configuration and starts
/// discovery, and [`Notifier::commit`] activates it; [`Notifier::set_tenants`] does both for the tenants' own entries.
/// Each discovered Alertmanager gets a queue and a task. When discovery or a reload removes one, its task sends the
/// queued alerts for a limited time and ends. [`Notifier::stop`] ends all tasks and waits for them. The queues are in
/// memory only: rules send firing alerts again after a restart.
pub struct Notifier {
    options: Options,
    transport: Arc<dyn AlertmanagerTransport>,
    discovery: discovery::Dependencies,
    metrics: NotifierMetrics,
    /// Shared by the Alertmanagers of all tenants, so that their number does not multiply `burst_max`.
    tenants_burst: BurstBudget,
    state: Mutex<State>,
}

/// The lock is held only briefly, and never across an await.
#[derive(Default)]
struct State {
    budget: Budget,
    external_labels: Labels,
    alert_rules: Vec<Rule>,
    /// The entries of `prometheus.yml`.
    sets: Vec<Arc<Set>>,
    tenants: Arc<TenantsFile>,
    /// The tenants that have Alertmanagers of their own.
    tenant_sets: BTreeMap<TenantId, Vec<Arc<Set>>>,
}

/// A checked configuration, for [`Notifier::commit`]. Dropping it changes nothing.
pub struct PreparedConfig {
    external_labels: Labels,
    alert_rules: Vec<Rule>,
    entries: Vec<PreparedEntry>,
}

/// A checked entry of `alertmanagers`.
enum PreparedEntry {
    Unchanged(Arc<Set>),
    New(Box<NewEntry>),
}

/// An entry whose discovery has started. Nothing is sent to its Alertmanagers yet.
struct NewEntry {
    alert_rules: Vec<Rule>,
    discovery: Discovery,
    following: DiscoveryFollower,
}

/// The Alertmanagers of one entry of `alertmanagers`.
struct Set {
    config: AlertmanagerConfig,
    alert_rules: Vec<Rule>,
    found: Arc<Mutex<AlertmanagerSet>>,
    _discovery: Discovery,
    following: JoinHandle<()>,
}

#[derive(Default)]
struct AlertmanagerSet {
    by_url: BTreeMap<String, Alertmanager>,
    dropped: Vec<String>,
    /// The first and the last time that alerts were lost because `by_url` is empty.
    losses: Option<(Instant, Instant)>,
}

impl Notifier {
    /// Creates a notifier without Alertmanagers.
    pub fn new(
        options: Options,
        transport: Arc<dyn AlertmanagerTransport>,
        discovery: discovery::Dependencies,
        metrics: NotifierMetrics,
    ) -> Notifier {
        metrics.queue_capacity.set(i64::try_from(options.queue_capacity).unwrap_or(i64::MAX));
        Notifier {
            options,
            transport,
            discovery,
            metrics,
            tenants_burst: BurstBudget::default(),
            state: Mutex::default(),
        }
    }

    /// Sets the memory budget. While the queued alerts of a tenant exceed its share of `budget`, those that have waited
    /// for a minute are dropped. Newer ones stay, so that an Alertmanager that hangs takes no alerts from the others.
    pub fn within(mut self, budget: Budget) -> Notifier {
        self.state.get_mut().budget = budget;
        self
    }

    /// Applies a configuration, as [`Notifier::prepare`] and [`Notifier::commit`] do.
    pub fn apply(&self, config: &AlertingConfig, external_labels: Labels) -> Result<(), AlertingRejection> {
        self.commit(self.prepare(config, external_labels)?);
        Ok(())
    }

    /// Checks a configuration and starts discovery for its new entries, without changing where alerts are sent. Must be
    /// called within a Tokio runtime.
    pub fn prepare(
        &self,
        config: &AlertingConfig,
        external_labels: Labels,
    ) -> Result<PreparedConfig, AlertingRejection> {
        let alert_rules = relabel::compile(&config.alert_relabel_configs).map_err(AlertingRejection::Relabel)?;
        let old = self.state.lock().sets.clone();
        Ok(PreparedConfig {
            external_labels,
            alert_rules,
            entries: self.prepare_entries(None, &config.alertmanagers, old)?,
        })
    }

    /// `owner` is `None` for the entries of `prometheus.yml`.
    fn prepare_entries(
        &self,
        owner: Option<&TenantId>,
        configs: &[AlertmanagerConfig],
        mut old: Vec<Arc<Set>>,
    ) -> Result<Vec<PreparedEntry>, AlertingRejection> {
        let mut entries = Vec::with_capacity(configs.len());
        for (index, entry) in configs.iter().enumerate() {
            let same = old.iter().position(|set| set.config == *entry);
            entries.push(match same {
                Some(at) => PreparedEntry::Unchanged(old.remove(at)),
                None => PreparedEntry::New(Box::new(self.prepare_entry(owner, entry, index + 1)?)),
            });
        }
        Ok(entries)
    }

    fn prepare_entry(
        &self,
        owner: Option<&TenantId>,
        config: &AlertmanagerConfig,
        entry: usize,
    ) -> Result<NewEntry, AlertingRejection> {
        let rejected = |source| AlertingRejection::Client { entry, source };
        let post = self.transport.open(config).map_err(rejected)?;
        // The name matches the one in Prometheus' metrics.
        let name = format!("{}config-{}", owner.map(|owner| format!("{owner}/")).unwrap_or_default(), entry - 1);
        let dependencies = discovery::Dependencies { config: name, ..self.discovery.clone() };
        let discovery = Discovery::start(&config.service_discoveries, &dependencies).map_err(rejected)?;
        let following = DiscoveryFollower {
            config: config.clone(),
            rules: relabel::compile(&config.relabel_configs).map_err(AlertingRejection::Relabel)?,
            post,
            owner: owner.map(|owner| (owner.clone(), self.tenants_burst.clone())),
            options: self.options,
            metrics: self.metrics.clone(),
            found: Arc::default(),
        };
        let alert_rules = relabel::compile(&config.alert_relabel_configs).map_err(AlertingRejection::Relabel)?;
        Ok(NewEntry { alert_rules, discovery, following })
    }

    /// Applies a prepared configuration. Must be called within a Tokio runtime, and before another configuration is
    /// prepared. Unchanged entries keep their Alertmanagers and queues. Removed Alertmanagers send their queued alerts
    /// and end.
    pub fn commit(&self, prepared: PreparedConfig) {
        let PreparedConfig { external_labels, alert_rules, entries } = prepared;
        let sets = start(entries);
        let before = {
            let mut state = self.state.lock();
            (state.external_labels, state.alert_rules) = (external_labels, alert_rules);
            std::mem::replace(&mut state.sets, sets.clone())
        };
        end_removed(&before, &sets);
    }

    /// Applies the settings of tenants. Must be called within a Tokio runtime, one call at a time. Returns the tenants
    /// whose `alertmanagers` are rejected. They keep their previous ones, and never get those of `prometheus.yml`.
    pub fn set_tenants(&self, tenants: Arc<TenantsFile>) -> Vec<(TenantId, AlertingRejection)> {
        let before = self.state.lock().tenant_sets.clone();
        let mut rejected = Vec::new();
        let mut tenant_sets = BTreeMap::new();
        for (id, tenant) in tenants.tenants.iter().filter(|(_, of)| tenants.enabled && !of.alertmanagers.is_empty()) {
            let old = before.get(id).cloned().unwrap_or_default();
            let sets = self.prepare_entries(Some(id), &tenant.alertmanagers, old.clone()).map(start);
            tenant_sets.insert(id.clone(), sets.map_err(|error| rejected.push((id.clone(), error))).unwrap_or(old));
        }
        let mut state = self.state.lock();
        (state.tenants, state.tenant_sets) = (tenants, tenant_sets);
        for (id, sets) in &before {
            end_removed(sets, state.tenant_sets.get(id).map_or(&[], Vec::as_slice));
        }
        rejected
    }

    /// Relabels the operator's alerts and queues them for the Alertmanagers of `prometheus.yml`, without waiting.
    pub fn send(&self, alerts: Vec<Notification>) {
        let state = self.state.lock();
        self.queue(&state, &TenantId::anonymous(), alerts, &state.external_labels, None, &|_, _| true);
    }

    /// Relabels the alerts of a tenant's rules and queues them for the tenant's Alertmanagers, without waiting.
    pub fn send_as(&self, tenant: &TenantId, alerts: Vec<Notification>) {
        self.send_if(tenant, alerts, &|_, _| true);
    }

    /// Reads which alerts are active at the Alertmanagers of a tenant.
    pub async fn active_alerts(&self, tenant: &TenantId) -> ActiveAlerts {
        let mut lists = FuturesUnordered::new();
        {
            let state = self.state.lock();
            let own_sets = state.tenant_sets.get(tenant);
            for set in own_sets.unwrap_or(&state.sets) {
                let sender = state.sender(set, tenant, own_sets);
                lists.extend(set.found.lock().by_url.values().map(|one| one.active_alerts(sender.clone())));
            }
        }
        ActiveAlerts(lists.filter_map(std::future::ready).collect().await)
    }

    /// Sends each alert to the Alertmanagers at which it is active, and about to expire.
    pub fn renew(&self, tenant: &TenantId, mut alerts: Vec<Notification>, renewal: Renewal<'_>) {
        // Detach the delivery status, because an alert that is not due is neither delivered nor dropped.
        for alert in &mut alerts {
            alert.delivery = DeliverySlot::default();
        }
        self.send_if(tenant, alerts, &|url, labels| match renewal.active.0.get(url) {
            Some(ends) => ends.get(labels).is_some_and(|end| *end < renewal.expiring_before),
            None => renewal.without_list,
        });
    }

    /// Whether the last request to some Alertmanager of the tenant has not failed.
    pub fn delivers(&self, tenant: &TenantId) -> bool {
        let state = self.state.lock();
        let works = |alertmanager: &Alertmanager| alertmanager.failure().is_none_or(|failure| failure.error.is_none());
        state
            .tenant_sets
            .get(tenant)
            .unwrap_or(&state.sets)
            .iter()
            .any(|set| set.found.lock().by_url.values().any(works))
    }

    fn send_if(&self, tenant: &TenantId, alerts: Vec<Notification>, is_due: IsDue<'_>) {
        let state = self.state.lock();
        // The last evaluation of a tenant may end after it was removed.
        if state.tenants.runs(tenant) {
            let own_labels = state.tenants.external_labels(tenant, &state.external_labels);
            let external_labels = own_labels.as_ref().unwrap_or(&state.external_labels);
            self.queue(&state, tenant, alerts, external_labels, state.tenant_sets.get(tenant), is_due);
        }
    }

    /// `own_sets` replace the Alertmanagers of `prometheus.yml`.
    fn queue(
        &self,
        state: &State,
        tenant: &TenantId,
        alerts: Vec<Notification>,
        external_labels: &Labels,
        own_sets: Option<&Vec<Arc<Set>>>,
        is_due: IsDue<'_>,
    ) {
        let is_enabled = state.tenants.enabled;
        let bytes = alerts.iter().map(memory_of).sum();
        let mut memory = state.budget.for_tenant(tenant).reservation();
        let fits = memory.resize_urgently(bytes).is_ok();
        memory.force(bytes);
        let memory = Arc::new(memory);
        let sets = own_sets.unwrap_or(&state.sets);
        let alerts = alerts.into_iter().filter_map(|alert| {
            let mut labels = LabelsBuilder::from_labels(&alert.labels);
            // Most Alertmanagers ignore the tenant header. Without the label, one tenant could resolve the alerts of
            // another.
            if is_enabled && own_sets.is_none() {
                labels.set(TENANT_LABEL, if tenant.is_anonymous() { "" } else { tenant.as_str() });
            }
            for external in external_labels {
                if labels.get(external.name).is_empty() {
                    labels.set(external.name, external.value);
                }
            }
            let alert = DeliveryAttempt::new(alert);
            let labels = relabelled(&state.alert_rules, labels)?;
            if sets.is_empty() {
                alert.record(&Delivery::NoAlertmanager);
                self.metrics.without_alertmanager.inc();
            }
            Some(QueuedAlert { labels, alert: Arc::new(alert), memory: Arc::clone(&memory) })
        });
        let alerts: Vec<QueuedAlert> = alerts.collect();
        let mut is_queued = vec![false; alerts.len()];
        let mut empty_sets = Vec::new();
        for set in sets {
            let of_set = alerts.iter().enumerate().filter_map(|(index, message)| {
                let labels = relabelled(&set.alert_rules, LabelsBuilder::from_labels(&message.labels))?;
                Some((
                    index,
                    QueuedAlert { labels, alert: Arc::clone(&message.alert), memory: Arc::clone(&message.memory) },
                ))
            });
            let (indexes, of_set): (Vec<usize>, Vec<QueuedAlert>) = of_set.unzip();
            if of_set.is_empty() {
                continue;
            }
            let sender = state.sender(set, tenant, own_sets);
            let found = set.found.lock();
            if found.by_url.is_empty() {
                for message in &of_set {
                    message.alert.record(&Delivery::NoAlertmanager);
                }
                empty_sets.push((set, indexes));
                continue;
            }
            for index in indexes {
                is_queued[index] = true;
            }
            for (url, alertmanager) in &found.by_url {
                if !fits {
                    alertmanager.drop_late(&sender);
                }
                let due = of_set.iter().filter(|message| is_due(url, &message.labels));
                alertmanager.send(sender.clone(), due.cloned().collect());
            }
        }
        let mut lost = BTreeSet::new();
        for (set, mut indexes) in empty_sets {
            indexes.retain(|index| !is_queued[*index]);
            if !indexes.is_empty() {
                set.found.lock().record_loss(Instant::now());
            }
            lost.extend(indexes);
        }
        self.metrics.without_alertmanager.inc_by(lost.len() as u64);
    }

    /// The Alertmanagers of a tenant, by entry and URL. One that several entries discover is listed several times.
    pub fn alertmanagers(&self, tenant: &TenantId) -> Alertmanagers {
        let mut all = Alertmanagers::default();
        let state = self.state.lock();
        let own_sets = state.tenant_sets.get(tenant);
        for set in own_sets.unwrap_or(&state.sets).iter().filter(|_| state.tenants.runs(tenant)) {
            let found = set.found.lock();
            all.active.extend(found.by_url.keys().cloned());
            // The targets that the operator's discovery drops may be any address of the cluster, so named tenants do
            // not see them.
            if own_sets.is_some() || tenant.is_anonymous() {
                all.dropped.extend(found.dropped.iter().cloned());
            }
        }
        all
    }

    /// The Alertmanagers whose last request failed, or whose queue has dropped alerts lately.
    pub fn failures(&self) -> Vec<AlertmanagerFailure> {
        let state = self.state.lock();
        [&state.sets].into_iter().chain(state.tenant_sets.values()).flat_map(|sets| failures_of(sets)).collect()
    }

    /// The entries that have lost alerts for a minute. An empty static list is no failure, because it is the default.
    pub fn empty_entries(&self) -> Vec<EmptyEntry> {
        let state = self.state.lock();
        let of_tenants = state.tenant_sets.iter().map(|(tenant, sets)| (Some(tenant), sets));
        let mut entries = Vec::new();
        for (tenant, sets) in of_tenants.chain([(None, &state.sets)]) {
            let losing = (1..).zip(sets).filter(|(_, set)| set.is_configured() && set.found.lock().is_losing_alerts());
            entries.extend(losing.map(|(entry, _)| EmptyEntry { tenant: tenant.cloned(), entry }));
        }
        entries
    }

    /// Whether `prometheus.yml` names an Alertmanager, or a way to discover one.
    pub fn is_configured(&self) -> bool {
        self.state.lock().sets.iter().any(|set| set.is_configured())
    }

    /// Stops all Alertmanagers, after they have sent their queued alerts if [`Options::drains_on_stop`] is set. This
    /// takes as long as the slowest of them, which is limited.
    pub async fn stop(&self) {
        let sets = std::mem::take(&mut *self.state.lock()).all_sets();
        let mut stopping = FuturesUnordered::new();
        for alertmanager in sets.iter().flat_map(|set| set.end()) {
            if !self.options.drains_on_stop {
                alertmanager.clear();
            }
            stopping.push(alertmanager.stop());
        }
        while stopping.next().await.is_some() {}
    }
}

impl State {
    /// The value of the header that names the tenant, unless the entry has its own.
    fn sender(&self, set: &Set, tenant: &TenantId, own_sets: Option<&Vec<Arc<Set>>>) -> SendingTenant {
        let keeps_header = set.has_tenant_header() && (own_sets.is_some() || tenant.is_anonymous());
        TenantId::new(self.tenants.name(tenant)).filter(|_| self.tenants.enabled && !keeps_header)
    }

    fn all_sets(&self) -> Vec<Arc<Set>> {
        self.sets.iter().chain(self.tenant_sets.values().flatten()).cloned().collect()
    }
}

/// The failures of `sets`, which all receive the alerts of the same tenants.
fn failures_of(sets: &[Arc<Set>]) -> Vec<AlertmanagerFailure> {
    let of_set = |set: &Arc<Set>| Vec::from_iter(set.found.lock().by_url.values().map(Alertmanager::failure));
    let results = Vec::from_iter(sets.iter().flat_map(of_set));
    let has_fallback = results.iter().any(Option::is_none);
    results.into_iter().flatten().map(|failure| AlertmanagerFailure { has_fallback, ..failure }).collect()
}

fn start(entries: Vec<PreparedEntry>) -> Vec<Arc<Set>> {
    let start = |entry| match entry {
        PreparedEntry::Unchanged(set) => set,
        PreparedEntry::New(new) => Arc::new(new.start()),
    };
    entries.into_iter().map(start).collect()
}

/// The tasks of removed Alertmanagers send their queued alerts and end.
fn end_removed(before: &[Arc<Set>], now: &[Arc<Set>]) {
    let removed = before.iter().filter(|set| !now.iter().any(|kept| Arc::ptr_eq(kept, set)));
    removed.for_each(|set| drop(set.end()));
}

impl NewEntry {
    fn start(self) -> Set {
        let NewEntry { alert_rules, discovery, following } = self;
        let mut known = discovery.known();
        following.update(&known.borrow_and_update().clone());
        let config = following.config.clone();
        let found = Arc::clone(&following.found);
        Set {
            config,
            alert_rules,
            found,
            _discovery: discovery,
            following: task::spawn("Alertmanagers", following.run(known)),
        }
    }
}

impl AlertmanagerSet {
    fn record_loss(&mut self, now: Instant) {
        let ongoing = self.losses.filter(|(_, last)| now - *last < DROPS_LISTED_FOR);
        self.losses = Some((ongoing.map_or(now, |(first, _)| first), now));
    }

    fn is_losing_alerts(&self) -> bool {
        let is_lasting =
            |(first, last): (Instant, Instant)| first.elapsed() >= DISCOVERY_GRACE && last.elapsed() < DROPS_LISTED_FOR;
        self.by_url.is_empty() && self.losses.is_some_and(is_lasting)
    }
}

impl Set {
    fn is_configured(&self) -> bool {
        self.config.service_discoveries.iter().any(|discovery| match discovery {
            ServiceDiscovery::Static(groups) => groups.iter().any(|group| !group.targets.is_empty()),
            _ => true,
        })
    }

    fn has_tenant_header(&self) -> bool {
        self.config.http_client.headers.keys().any(|name| name.eq_ignore_ascii_case(TENANT_HEADER))
    }

    /// Stops discovery and returns the Alertmanagers.
    fn end(&self) -> Vec<Alertmanager> {
        self.following.abort();
        std::mem::take(&mut *self.found.lock()).by_url.into_values().collect()
    }
}

/// Applies the results of an entry's discovery.
struct DiscoveryFollower {
    config: AlertmanagerConfig,
    rules: Vec<Rule>,
    post: Arc<dyn AlertmanagerClient>,
    /// `None` for an entry of `prometheus.yml`, whose Alertmanagers each have their own allowance for bursts.
    owner: Option<(TenantId, BurstBudget)>,
    options: Options,
    metrics: NotifierMetrics,
    found: Arc<Mutex<AlertmanagerSet>>,
}

impl DiscoveryFollower {
    async fn run(self, mut known: watch::Receiver<TargetGroups>) {
        while known.changed().await.is_ok() {
            let now = known.borrow_and_update().clone();
            self.update(&now);
        }
    }

    /// Starts tasks for new Alertmanagers. Removed ones send their queued alerts and end.
    fn update(&self, known: &TargetGroups) {
        let now = target::find(&known.groups, &self.config, &self.rules);
        let mut found = self.found.lock();
        found.by_url.retain(|url, _| now.active.contains(url));
        for url in now.active {
            found.by_url.entry(url).or_insert_with_key(|url| {
                Alertmanager::start(AlertmanagerSettings {
                    url: url.clone(),
                    post: Arc::clone(&self.post),
                    timeout: self.config.timeout.to_std(),
                    queue_capacity: self.options.queue_capacity,
                    burst_max: self.options.burst_max,
                    burst_budget: self.owner.as_ref().map(|(_, budget)| budget.clone()).unwrap_or_default(),
                    batch_size: self.options.batch_size,
                    metrics: Arc::new(
                        self.metrics.for_alertmanager(url, self.owner.as_ref().map(|(tenant, _)| tenant)),
                    ),
                })
            });
        }
        found.dropped = now.dropped;
        if !found.by_url.is_empty() {
            found.losses = None;
        }
    }
}

/// Relabels an alert. Returns `None` if the rules drop it.
fn relabelled(rules: &[Rule], mut labels: LabelsBuilder) -> Option<Labels> {
    (relabel::process(rules, &mut labels) == Verdict::Keep).then(|| labels.build())
}

#[cfg(test)]
mod tests;
