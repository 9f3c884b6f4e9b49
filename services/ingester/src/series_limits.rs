//! Admits the new series of pushed batches. Pulls, replay and filling reject no series: a limit decides what is
//! acknowledged, never what is applied. A member that has no memory for the series of its peers stays behind as a
//! whole.
//!
//! The largest metric is rejected first. A new series is admitted if its metric holds less than four times the free
//! capacity, and its job less than 32 times. So a metric whose cardinality explodes stops at four fifths of the
//! capacity that was free. If tenants share the budget, the series' tenant must also hold less than eight times the
//! free capacity.

mod culprits;
mod problems;
mod removal;
mod shares;
mod turns;
mod watch;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use batch::Batch;
use head::{Head, NewSeries, Size, UsageKey};
use limits::{Memory, MemoryPurpose, is_within_share};
use model::{Labels, SeriesId, TenantId};
use parking_lot::Mutex;
use replication::Payload;
use replication::replica::{NotNow, PushReply};
use role_api::{LimitStatus, TenantStatus};

use crate::Ingester;
use crate::owners::PartitionOwners;
use culprits::{Culprits, RejectingLimit, SeriesRejection};
pub(crate) use shares::SeriesShares;
use turns::{AdmissionTurns, FreeSeries};
pub(crate) use watch::warn_while_replaying;

const METRIC_FACTOR: usize = 4;
const JOB_FACTOR: usize = 32;
/// Higher than [`METRIC_FACTOR`], so that a tenant has capacity left when the cardinality of one of its metrics has
/// exploded.
const TENANT_FACTOR: usize = 8;
/// The share of a substitute's series memory up to which it accepts rerouted series. The rest is for its own
/// partitions.
const REROUTED_PERCENT: u64 = 80;
/// A substitute counts as full for this long after it has rejected rerouted series. Senders retry sooner.
const FULL_SUBSTITUTE_LASTS: model::DurationMs = model::DurationMs::secs(30);

/// The state of an ingester's limits.
pub(crate) struct SeriesLimiter {
    memory: Memory,
    /// Series limit of the whole cluster. Each ingester group enforces its share.
    cluster_series_max: Option<u64>,
    pub(crate) shares: SeriesShares,
    /// Series that are admitted and not applied yet. Locked while a batch with new series is decided.
    pending: Arc<Mutex<Pending>>,
    culprits: Mutex<Culprits>,
    /// Whether this replica has pulled from a peer since its start, or has no peer that responds.
    has_caught_up: AtomicBool,
    /// Whether the process is about to run out of memory, regardless of the estimate.
    is_exhausted: AtomicBool,
    /// A lower limit for series while they take more memory than estimated. Otherwise `u64::MAX`.
    measured_bytes_max: AtomicU64,
    /// How often the closer has marked ended series. It changes under the lock of [`Ingester::ended`].
    markings: AtomicU64,
    /// Pulls and copies that were stopped for lack of memory.
    stopped_pulls: AtomicU64,
    /// Whether a deletion waits to free its series until the peers have covered the WAL.
    is_deletion_waiting: AtomicBool,
    pub(crate) rejected_series: AtomicU64,
    rerouted_rejected_at: Mutex<Option<model::TimestampMs>>,
}

impl SeriesLimiter {
    pub(crate) fn new(memory: Memory, cluster_series_max: Option<u64>, shares: SeriesShares) -> SeriesLimiter {
        SeriesLimiter {
            memory,
            cluster_series_max,
            shares,
            pending: Arc::default(),
            culprits: Mutex::default(),
            has_caught_up: AtomicBool::new(false),
            is_exhausted: AtomicBool::new(false),
            measured_bytes_max: AtomicU64::new(u64::MAX),
            markings: AtomicU64::new(0),
            stopped_pulls: AtomicU64::new(0),
            rerouted_rejected_at: Mutex::default(),
            is_deletion_waiting: AtomicBool::new(false),
            rejected_series: AtomicU64::new(0),
        }
    }

    fn bytes_max(&self) -> Option<u64> {
        let plan = self.memory.plan();
        plan.limit_bytes().map(|_| plan.bytes_max(MemoryPurpose::Series) as u64)
    }

    /// How often a series was rejected since the start, by tenant and limit.
    pub(crate) fn rejections(&self) -> Vec<(TenantId, &'static str, u64)> {
        self.culprits.lock().counts()
    }
}

#[derive(Default)]
struct Pending {
    all: Size,
    by_tenant: HashMap<TenantId, Size>,
    turns: AdmissionTurns,
}

/// Counts new series until their batch is applied or rejected.
pub(crate) struct PendingSeries {
    pending: Arc<Mutex<Pending>>,
    tenant: TenantId,
    size: Size,
}

impl Drop for PendingSeries {
    fn drop(&mut self) {
        let mut pending = self.pending.lock();
        pending.all -= self.size;
        let left = pending.by_tenant.get_mut(&self.tenant).expect("the series were added");
        *left -= self.size;
        if left.series == 0 {
            pending.by_tenant.remove(&self.tenant);
        }
    }
}

/// One budget, in series or in bytes.
struct Budget {
    limit: RejectingLimit,
    max: u64,
    /// The used amount, including pending series.
    used: u64,
    /// The part of `used` that belongs to the batch's tenant, if other tenants share the budget.
    used_by_tenant: Option<u64>,
    unit: fn(Size) -> u64,
}

/// What the metric and the job of a new series hold.
#[derive(Clone, Copy)]
struct SeriesCounts {
    metric: Size,
    job: Size,
    /// Whether the series is exempt from its job's share, and has a higher share of its tenant. A job or tenant that
    /// has filled its part must still show whether its targets are up, and which alerts fire.
    is_vital: bool,
}

impl Budget {
    /// A budget that rejects nothing below `max`.
    fn for_series(limit: RejectingLimit, max: u64, used: u64, used_by_tenant: Option<u64>) -> Budget {
        let max = max.saturating_add(max.div_ceil(METRIC_FACTOR as u64));
        Budget { limit, max, used, used_by_tenant, unit: |size| size.series }
    }

    fn is_full_for_rerouted(&self, added: Size) -> bool {
        matches!(self.limit, RejectingLimit::Bytes(_) | RejectingLimit::MeasuredBytes(_))
            && self.used + added.bytes > self.max / 100 * REROUTED_PERCENT
    }

    /// Whether the budget admits another series. `added` are the series of the same batch that were admitted before.
    fn admits(&self, added: Size, held: SeriesCounts) -> bool {
        let unit = self.unit;
        let added = (self.unit)(added);
        let used = self.used + added;
        let free = self.max.saturating_sub(used);
        // A metric also has series in partitions that have moved away.
        let fits = |size: u64, factor| is_within_share(size.min(used) as usize + 1, free as usize, factor);
        let tenant_factor = if held.is_vital { JOB_FACTOR } else { TENANT_FACTOR };
        fits(unit(held.metric), METRIC_FACTOR)
            && (held.is_vital || fits(unit(held.job), JOB_FACTOR))
            && self.used_by_tenant.is_none_or(|own| fits(own + added, tenant_factor))
    }
}

impl Ingester {
    /// Reserves capacity for the new series of a batch, or returns the reply that rejects the batch.
    pub(crate) fn admit(
        &self,
        batch: &Batch,
        owners: Option<&PartitionOwners>,
    ) -> Result<Option<PendingSeries>, PushReply> {
        let admission = &self.admission;
        let head = &self.shared.head;
        if admission.is_exhausted.load(Ordering::Relaxed) {
            return Err(PushReply::Full { limit_bytes: 0 });
        }
        let tenant = batch.tenant();
        let new = head.new_series(batch);
        // A replica that does not know the limit of a tenant leaves the decision to the others, and pulls the batch.
        if !new.is_empty() && !admission.shares.knows_limits_of(tenant) {
            return Err(PushReply::NotNow(NotNow::Unavailable));
        }
        let has_series_limit =
            || admission.cluster_series_max.or(admission.shares.tenants.limits(tenant).max_series).is_some();
        if new.is_empty() || admission.bytes_max().is_none() && !has_series_limit() {
            return Ok(None);
        }
        // The most permissive replica sets the limit, and a replica that is behind seems to have capacity.
        if !self.has_caught_up() {
            return Err(PushReply::NotNow(NotNow::Unavailable));
        }
        let size = new.iter().fold(Size::default(), |all, series| all + series.size);
        let earlier_pulls = if has_series_limit() { self.pulls_from_earlier_members() } else { Vec::new() };
        let mut pending = admission.pending.lock();
        let own_pending = pending.by_tenant.get(tenant).copied().unwrap_or_default();
        let (mut budgets, held) = self.budgets(tenant, &pending).ok_or(PushReply::NotNow(NotNow::Moved))?;
        // Rerouted series wait for their own group, so they get no permanent rejection for lack of memory.
        let is_full = budgets.last().is_some_and(|budget| budget.is_full_for_rerouted(size))
            && owners.is_some_and(|owners| new.iter().any(|series| owners.is_rerouted(tenant, series.id)));
        if is_full {
            budgets.pop();
        }
        let everything = SeriesCounts { metric: held + size, job: held + size, is_vital: false };
        if !budgets.iter().all(|budget| budget.admits(size, everything))
            && let Some((limit, rejected)) = rejected_series(head, tenant, &budgets, own_pending, new)
        {
            drop(pending);
            return Err(self.reject(tenant, limit, &rejected));
        }
        if is_full {
            *admission.rerouted_rejected_at.lock() = Some(self.now());
            return Err(PushReply::NotNow(NotNow::SubstituteFull));
        }
        let now = self.now();
        let turns = &mut pending.turns;
        if !turns.is_within_allowance(tenant, size.series, free_series(&budgets), now)
            && !turns.has_turn(batch.key(), &earlier_pulls, now)
        {
            self.expect_missed_batch();
            let why = "new series near a series limit wait for the first member of the group".to_owned();
            return Err(PushReply::Limited { ids: Vec::new(), why });
        }
        turns.record_admitted(tenant, size.series);
        pending.all += size;
        *pending.by_tenant.entry(tenant.clone()).or_default() += size;
        Ok(Some(PendingSeries { pending: admission.pending.clone(), tenant: tenant.clone(), size }))
    }

    /// The time of the last pull from each filled member that is listed before this one, unless pulls from it fail.
    fn pulls_from_earlier_members(&self) -> Vec<Option<model::TimestampMs>> {
        let entry = self.entry();
        let peers = self.peers();
        let earlier = entry.newest().members.iter().take_while(|member| member.replica != *self.replica());
        let statuses = earlier.filter(|member| member.filled).filter_map(|member| peers.get(&member.replica));
        statuses.filter(|peer| peer.failure.is_none()).map(|peer| peer.pulled).collect()
    }

    fn has_caught_up(&self) -> bool {
        if !self.admission.has_caught_up.load(Ordering::Relaxed) {
            let peers = self.peers();
            let has =
                peers.values().any(|peer| peer.pulled.is_some()) || peers.values().all(|peer| peer.failure.is_some());
            self.admission.has_caught_up.fetch_or(has || self.is_filling(), Ordering::Relaxed);
        }
        self.admission.has_caught_up.load(Ordering::Relaxed)
    }

    /// Whether rerouted series were lately rejected. That stalls their senders, like a lost quorum.
    pub(crate) fn is_full_substitute(&self) -> bool {
        self.admission
            .rerouted_rejected_at
            .lock()
            .is_some_and(|at| (at..at + FULL_SUBSTITUTE_LASTS).contains(&self.now()))
    }

    /// The budgets for new series of a tenant, with that of memory last, and the size of all its series. `None` if the group
    /// has no share of a limit, because other groups own all partitions of the tenant.
    fn budgets(&self, tenant: &TenantId, pending: &Pending) -> Option<(Vec<Budget>, Size)> {
        let head = self.head();
        let shares = &self.admission.shares;
        let is_shared = shares.tenants.are_enabled();
        let own_pending = pending.by_tenant.get(tenant).copied().unwrap_or_default();
        let own_size = shares.usage_of(head, tenant).size + own_pending;
        let mut budgets = Vec::new();
        if let Some(max) = shares.tenants.limits(tenant).max_series {
            let share = shares.tenant_share(head, tenant, max, own_pending.series)?;
            budgets.push(Budget::for_series(RejectingLimit::TenantSeries(max), share.max, share.used, None));
        }
        if let Some(max) = self.admission.cluster_series_max {
            let share = shares.cluster_share(head, tenant, max, &pending.by_tenant)?;
            let used_by_tenant = is_shared.then_some(share.used_by_tenant);
            budgets.push(Budget::for_series(RejectingLimit::Series(max), share.max, share.used, used_by_tenant));
        }
        let measured_max = self.admission.measured_bytes_max.load(Ordering::Relaxed);
        let of_bytes = self.admission.bytes_max().map(|bytes_max| Budget {
            limit: if measured_max < bytes_max {
                RejectingLimit::MeasuredBytes(measured_max)
            } else {
                RejectingLimit::Bytes(bytes_max)
            },
            max: bytes_max.min(measured_max),
            used: head.size().bytes + pending.all.bytes,
            used_by_tenant: is_shared.then_some(own_size.bytes),
            unit: |size| size.bytes,
        });
        budgets.extend(of_bytes);
        Some((budgets, own_size))
    }

    pub(crate) fn usage(&self) -> LimitStatus {
        let shares = &self.admission.shares;
        let head = &self.shared.head;
        LimitStatus {
            series: shares.owned().series(head),
            series_max: self.admission.cluster_series_max.map_or(0, |max| shares.shown_of_cluster(head, max)),
            bytes: head.size().bytes,
            bytes_max: self.admission.bytes_max().unwrap_or(0),
            rejected: Vec::new(),
        }
    }

    fn reject(&self, tenant: &TenantId, limit: RejectingLimit, rejected: &[(SeriesId, Labels)]) -> PushReply {
        // A member that is being filled lacks old series, so it must not count as one that agrees.
        if self.is_filling() {
            return PushReply::NotNow(NotNow::Unfilled);
        }
        self.admission.rejected_series.fetch_add(rejected.len() as u64, Ordering::Relaxed);
        let file = self.admission.shares.tenants.current();
        let name = file.is_enabled_or_paused().then(|| file.name(tenant));
        let rejection = SeriesRejection { tenant, name, limit, series: rejected };
        let why = self.admission.culprits.lock().record(&self.shared.head, &rejection, self.now());
        PushReply::Limited { ids: rejected.iter().map(|(id, _)| *id).collect(), why }
    }

    pub fn limit_status(&self) -> LimitStatus {
        let rejected = self.admission.culprits.lock().most_rejected(self.head(), self.now());
        LimitStatus { rejected, ..self.usage() }
    }

    /// What this ingester holds of these tenants, or of all if the list is empty.
    pub fn tenant_status(&self, tenants: Vec<TenantId>) -> Vec<TenantStatus> {
        let mut tenants = BTreeSet::from_iter(tenants);
        if tenants.is_empty() {
            tenants.extend(self.head().tenants());
            tenants.extend(self.admission.rejections().into_iter().map(|(tenant, ..)| tenant));
        }
        let now = self.now();
        let status = |tenant: TenantId| {
            let usage = self.admission.shares.usage_of(self.head(), &tenant);
            TenantStatus {
                series: usage.series_in_partitions,
                exemplars: usage.exemplars,
                metadata: usage.metadata_families,
                rejected: self.admission.culprits.lock().most_rejected_for_tenant(self.head(), &tenant, now),
                tenant,
            }
        };
        tenants.into_iter().map(status).collect()
    }
}

/// Memory is left out: each member has its own, and stops pulling when that is full.
fn free_series(budgets: &[Budget]) -> FreeSeries {
    let mut free = FreeSeries::default();
    for budget in budgets {
        let left = Some(budget.max.saturating_sub(budget.used));
        match budget.limit {
            RejectingLimit::TenantSeries(_) => free.of_tenant = left,
            RejectingLimit::Series(_) => free.of_cluster = left,
            RejectingLimit::Bytes(_) | RejectingLimit::MeasuredBytes(_) => {}
        }
    }
    free
}

/// The series that do not fit, and the limit that rejects the last of them. The `pending` series of the tenant may be
/// of any metric.
fn rejected_series(
    head: &Head,
    tenant: &TenantId,
    budgets: &[Budget],
    pending: Size,
    new: Vec<NewSeries<'_>>,
) -> Option<(RejectingLimit, Vec<(SeriesId, Labels)>)> {
    let mut sizes = HashMap::new();
    let mut added = Size::default();
    let mut limit = None;
    let mut rejected = Vec::new();
    for NewSeries { id, labels, size } in new {
        let labels = labels.to_labels();
        let keys = [UsageKey::for_metric(&labels), UsageKey::for_job(&labels)];
        let [metric, job] = keys.map(|key| *sizes.entry(key).or_insert_with(|| head.size_of(tenant, key) + pending));
        let is_vital = matches!(labels.metric_name(), Some("up" | "ALERTS" | "ALERTS_FOR_STATE"));
        match budgets.iter().find(|budget| !budget.admits(added, SeriesCounts { metric, job, is_vital })) {
            Some(budget) => {
                limit = Some(budget.limit);
                rejected.push((id, labels));
            }
            None => {
                added += size;
                sizes.extend(keys.into_iter().zip([metric + size, job + size]));
            }
        }
    }
    limit.map(|limit| (limit, rejected))
}
