//! The writes that one process has received, by tenant and connection.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use health::{Problem, ProblemName, Severity};
use model::{DurationMs, TenantId};
use parking_lot::{Mutex, MutexGuard};
use proto::v1::{LastRefusal, RoutedRequest, SenderConnection};
use server::RequestClient;
use tenants::TenantsFile;
use tokio::time::Instant;

use crate::routed::RoutedCounts;
use crate::window::PeriodWindow;

/// The reason for a rejection by a tenant's rate limit.
pub const THROTTLED: &str = "max_samples_per_second";

/// Maximum number of rows. Protects memory, because clients choose their user agent. Further connections of a tenant
/// share one row.
pub(crate) const ROWS_MAX: usize = 10_000;
/// Each tenant gets this many rows, even if others have filled the table.
const ROWS_PER_TENANT_MIN: usize = 20;
const MESSAGE_BYTES_MAX: usize = 400;
const IDLE_MAX: Duration = Duration::from_secs(3600);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// Throttling ends after this long without a rejection. Responses make senders wait for up to a minute.
const THROTTLING_PAUSE_MAX: Duration = Duration::from_secs(75);
const THROTTLING_LISTED_AFTER: Duration = Duration::from_secs(60);
/// Shorter throttling is usual when a sender catches up. The alert of the mixin waits as long.
const THROTTLING_WARNS_AFTER: Duration = Duration::from_secs(15 * 60);
/// The idle time of a tenant whose writes were all rejected.
const NEVER_ACTIVE: DurationMs = DurationMs::hours(1);
/// Limit of the connections that a problem names.
const NAMED_MAX: usize = 3;

/// The tenants that have written to a process in the last hour.
pub type WriteReport = BTreeMap<TenantId, TenantWrites>;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct TenantWrites {
    /// The time since a request was stored or throttled.
    pub idle: DurationMs,
    /// The largest age of a first sample, among the requests that were stored in the last 5 to 10 seconds.
    pub lag: Option<DurationMs>,
    pub is_throttled: bool,
    pub samples_per_second: f64,
    /// The time since a write was rejected because the storage was unavailable.
    pub unavailable_age: Option<DurationMs>,
    /// The routed requests of the last seconds, if the tenant has a rate limit.
    pub routed: Vec<RoutedRequest>,
}

/// Clones share the table. No other lock is taken while its lock is held.
#[derive(Clone, Default)]
pub struct WriteTable(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    tenants: HashMap<TenantId, Tenant>,
    row_count: usize,
    expired_at: Option<Instant>,
}

struct Tenant {
    rows: HashMap<RequestClient, Row>,
    /// The last request that was stored or throttled.
    active_at: Option<Instant>,
    unavailable_at: Option<Instant>,
    samples: PeriodWindow<u64, 15>,
    lag: PeriodWindow<Option<DurationMs>, 5>,
    throttling: Option<Throttling>,
    routed: RoutedCounts,
    /// When the rate limit last rejected routed samples, which their sender does not retry.
    discarded_at: Option<Instant>,
}

/// A run of rejections by the rate limit.
#[derive(Clone, Copy)]
struct Throttling {
    first: Instant,
    last: Instant,
}

struct Row {
    requested_at: Instant,
    samples: PeriodWindow<u64, 120>,
    /// Requests by reason.
    rejections: BTreeMap<&'static str, u64>,
    last_rejection: Option<RecordedRejection>,
}

struct RecordedRejection {
    at: Instant,
    reason: &'static str,
    message: String,
}

impl WriteTable {
    pub fn record_stored(&self, tenant: &TenantId, client: &RequestClient, samples: u64) {
        let now = Instant::now();
        let mut table = self.lock(now);
        let tenant = table.update_row(tenant, client, now, |row| *row.samples.current(now) += samples);
        tenant.active_at = Some(now);
        *tenant.samples.current(now) += samples;
    }

    /// Records the age of the first sample of a request, after [`WriteTable::record_stored`].
    pub fn record_lag(&self, tenant: &TenantId, lag: DurationMs) {
        if let Some(tenant) = self.0.lock().tenants.get_mut(tenant) {
            let largest = tenant.lag.current(Instant::now());
            *largest = Some(lag).max(*largest);
        }
    }

    /// Whether a request may store its routed samples of a minute, by what this node knows of all nodes.
    pub fn admits_routed(&self, tenant: &TenantId, minute: i64, fingerprint: u32, per_minute: u64) -> bool {
        let table = self.0.lock();
        table.tenants.get(tenant).map_or(per_minute > 0, |tenant| tenant.routed.admits(minute, fingerprint, per_minute))
    }

    /// Adds the routed samples of a request, after [`WriteTable::record_stored`].
    pub fn record_routed(&self, tenant: &TenantId, by_minute: impl Iterator<Item = RoutedRequest>) {
        let mut table = self.0.lock();
        let Some(tenant) = table.tenants.get_mut(tenant) else { return };
        let now = Instant::now();
        by_minute.filter(|request| request.samples > 0).for_each(|request| tenant.routed.add_own(request, now));
    }

    /// Adds the routed samples of a tenant from the reports of other nodes.
    pub fn add_routed_elsewhere<'a>(&self, id: &TenantId, reports: impl Iterator<Item = &'a WriteReport>) {
        let mut table = self.0.lock();
        let Some(tenant) = table.tenants.get_mut(id) else { return };
        let now = Instant::now();
        for request in reports.filter_map(|report| report.get(id)).flat_map(|writes| &writes.routed) {
            tenant.routed.add(*request, now);
        }
    }

    /// Records that samples above the rate limit are lost, after [`WriteTable::record_rejected`].
    pub fn record_discarded(&self, tenant: &TenantId) {
        if let Some(tenant) = self.0.lock().tenants.get_mut(tenant) {
            tenant.discarded_at = Some(Instant::now());
        }
    }

    /// Records a request that was rejected in whole or in part.
    pub fn record_rejected(&self, tenant: &TenantId, client: &RequestClient, reason: &'static str, message: &str) {
        let now = Instant::now();
        let message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned();
        let mut table = self.lock(now);
        let tenant = table.update_row(tenant, client, now, |row| {
            *row.rejections.entry(reason).or_default() += 1;
            row.last_rejection = Some(RecordedRejection { at: now, reason, message });
        });
        if reason == THROTTLED {
            let first = tenant.throttling(now).map_or(now, |throttling| throttling.first);
            tenant.throttling = Some(Throttling { first, last: now });
            tenant.active_at = Some(now);
        }
    }

    /// Records that the storage was unavailable for a request, so that its sender builds up a backlog.
    pub fn record_unavailable(&self, tenant: &TenantId, client: &RequestClient) {
        let now = Instant::now();
        self.lock(now).update_row(tenant, client, now, |_| {}).unavailable_at = Some(now);
    }

    pub fn report(&self) -> WriteReport {
        let now = Instant::now();
        let age = |at| DurationMs(age_ms(at, now));
        let summary = |(id, tenant): (&TenantId, &Tenant)| {
            let writes = TenantWrites {
                idle: tenant.active_at.map(age).or(tenant.unavailable_at.map(|_| NEVER_ACTIVE))?,
                unavailable_age: tenant.unavailable_at.map(age),
                lag: tenant.lag.values(now).into_iter().flatten().max(),
                is_throttled: tenant.throttling(now).is_some(),
                samples_per_second: tenant.samples.per_second(now),
                routed: tenant.routed.report(now),
            };
            Some((id.clone(), writes))
        };
        self.lock(now).tenants.iter().filter_map(summary).collect()
    }

    /// The connections of a tenant, in no particular order.
    pub fn connections(&self, tenant: &TenantId) -> Vec<SenderConnection> {
        let now = Instant::now();
        let table = self.lock(now);
        let rows = table.tenants.get(tenant).into_iter().flat_map(|tenant| &tenant.rows);
        rows.map(|(client, row)| row.encode(client, now)).collect()
    }

    /// A problem for each tenant whose throttling lasts.
    pub fn problems(&self, file: &TenantsFile) -> Vec<Problem> {
        let now = Instant::now();
        self.lock(now).tenants.iter().filter_map(|(id, tenant)| tenant.problem(file.name(id), now)).collect()
    }

    /// Locks the table, and periodically removes idle rows and old counts.
    fn lock(&self, now: Instant) -> MutexGuard<'_, Table> {
        let mut table = self.0.lock();
        if table.expired_at.is_none_or(|at| now - at >= EXPIRY_INTERVAL) {
            table.tenants.retain(|_, tenant| {
                tenant.rows.retain(|_, row| now - row.requested_at < IDLE_MAX);
                tenant.rows.shrink_to(2 * tenant.rows.len());
                tenant.routed.expire(now);
                !tenant.rows.is_empty()
            });
            table.row_count = table.tenants.values().map(|tenant| tenant.rows.len()).sum();
            table.expired_at = Some(now);
        }
        table
    }
}

impl Table {
    fn update_row(
        &mut self,
        id: &TenantId,
        client: &RequestClient,
        now: Instant,
        update: impl FnOnce(&mut Row),
    ) -> &mut Tenant {
        let tenant = self.tenants.entry(id.clone()).or_insert_with(|| Tenant {
            rows: HashMap::new(),
            active_at: None,
            unavailable_at: None,
            samples: PeriodWindow::new(now),
            lag: PeriodWindow::new(now),
            throttling: None,
            routed: RoutedCounts::default(),
            discarded_at: None,
        });
        let has_capacity = self.row_count < ROWS_MAX || tenant.rows.len() < ROWS_PER_TENANT_MIN;
        let key =
            if has_capacity || tenant.rows.contains_key(client) { client.clone() } else { RequestClient::default() };
        let row = tenant.rows.entry(key).or_insert_with(|| {
            self.row_count += 1;
            Row {
                requested_at: now,
                samples: PeriodWindow::new(now),
                rejections: BTreeMap::new(),
                last_rejection: None,
            }
        });
        row.requested_at = now;
        update(row);
        tenant
    }
}

impl Tenant {
    fn throttling(&self, now: Instant) -> Option<Throttling> {
        self.throttling.filter(|throttling| now - throttling.last < THROTTLING_PAUSE_MAX)
    }

    fn problem(&self, name: &str, now: Instant) -> Option<Problem> {
        if self.discarded_at.is_some_and(|at| now - at < THROTTLING_PAUSE_MAX) {
            let description = format!(
                "The tenant {name} is above its max_samples_per_second, so some of its routed samples are lost."
            );
            let advice = "Raise the limit, or send less.";
            return Some(Problem::warning(ProblemName::TenantRateLimited, name, description, advice));
        }
        let Throttling { first, last } = self.throttling(now)?;
        if last - first < THROTTLING_LISTED_AFTER {
            return None;
        }
        let is_throttled = |row: &Row| {
            row.rejections.contains_key(THROTTLED)
                && row.last_rejection.as_ref().is_some_and(|rejection| rejection.at >= first)
        };
        let throttled = self.rows.iter().filter(|(_, row)| is_throttled(row));
        let mut rates = Vec::from_iter(throttled.map(|(client, row)| (client, row.samples.per_second(now))));
        rates.sort_by(|(_, a), (_, b)| b.total_cmp(a));
        let mut named = Vec::from_iter(rates.iter().take(NAMED_MAX).map(|(client, _)| client.to_string())).join(", ");
        if rates.len() > NAMED_MAX {
            named += &format!(" and {} more", rates.len() - NAMED_MAX);
        }
        let description = format!(
            "The tenant {name} is at its max_samples_per_second. These senders are rate limited, largest first: \
             {named}."
        );
        let advice = "A sender with a backlog catches up by itself. Otherwise raise the limit, or send less.";
        let severity = if last - first < THROTTLING_WARNS_AFTER { Severity::Info } else { Severity::Warning };
        Some(Problem { severity, ..Problem::info(ProblemName::TenantRateLimited, name, description, advice) })
    }
}

impl Row {
    fn encode(&self, client: &RequestClient, now: Instant) -> SenderConnection {
        SenderConnection {
            token: client.token.clone().unwrap_or_default(),
            address: client.address.map(|address| address.to_string()).unwrap_or_default(),
            user_agent: client.user_agent.clone().unwrap_or_default(),
            idle_ms: age_ms(self.requested_at, now),
            samples_per_second: self.samples.per_second(now),
            refusals: self.rejections.iter().map(|(reason, count)| ((*reason).to_owned(), *count)).collect(),
            last_refusal: self.last_rejection.as_ref().map(|rejection| LastRefusal {
                age_ms: age_ms(rejection.at, now),
                reason: rejection.reason.to_owned(),
                message: rejection.message.clone(),
            }),
        }
    }
}

fn age_ms(at: Instant, now: Instant) -> i64 {
    i64::try_from((now - at).as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
