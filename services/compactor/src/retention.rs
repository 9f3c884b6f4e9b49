//! The retention by age of each tenant. This module does no I/O: [`crate::tenancy`] keeps the retentions in the bucket.
//!
//! A longer retention takes effect at once and a shorter one after a day, so that a mistake in `--tenants.file` can be
//! corrected. A tenant that the file does not list keeps its blocks.

use bucket::{PendingRetention, Retentions, TenantRetention};
use model::{DurationMs, TenantId, TimestampMs};
use tenants::TenantsFile;

use crate::CompactorPolicy;

/// The least time until a shorter retention takes effect.
pub(crate) const SHORTENING_DELAY: DurationMs = DurationMs::hours(24);

/// The value of a retention that keeps all blocks.
const FOR_EVER: Option<u64> = Some(0);

/// How blocks expire by age in a round.
#[derive(Debug)]
pub(crate) enum Ages {
    /// Multi-tenancy is off, so all blocks have the retention of the cluster.
    OfCluster,
    ByTenant(Retentions),
    /// The bucket has tenants, and this process does not know their retention. Nothing expires.
    Unknown,
}

/// The times of a round.
#[derive(Clone, Copy)]
pub(crate) struct RetentionTimes {
    /// A shorter retention takes effect by this clock.
    pub(crate) settled: TimestampMs,
    /// The grace period of a shorter retention starts by this clock. After a long downtime, the settled clock is behind
    /// for a while and then jumps.
    pub(crate) latest: TimestampMs,
    /// See [`CompactorPolicy::grace`].
    pub(crate) grace: DurationMs,
}

impl Ages {
    /// How long the blocks of a tenant are kept; `None` is for ever.
    pub(crate) fn retention(&self, tenant: &str, policy: &CompactorPolicy) -> Option<DurationMs> {
        match self {
            Ages::OfCluster => policy.retention,
            Ages::ByTenant(retentions) => policy.retention_of(retentions.tenants.get(tenant)?.in_force_ms),
            Ages::Unknown => None,
        }
    }

    /// Like [`Ages::retention`], once a pending retention has taken effect.
    pub(crate) fn wanted(&self, tenant: &str, policy: &CompactorPolicy) -> Option<DurationMs> {
        match self.pending(tenant) {
            Some(pending) => policy.retention_of(pending.retention_ms),
            None => self.retention(tenant, policy),
        }
    }

    pub(crate) fn pending(&self, tenant: &str) -> Option<PendingRetention> {
        let Ages::ByTenant(retentions) = self else { return None };
        retentions.tenants.get(tenant)?.pending
    }
}

impl CompactorPolicy {
    /// Time until a shorter retention in the tenants file takes effect.
    pub(crate) fn grace(&self) -> DurationMs {
        SHORTENING_DELAY.max(self.removal_delay)
    }

    /// How long a series is kept that no entry matches, once `file` is in force; `None` is for ever.
    pub fn retention_of_tenant(&self, file: &TenantsFile, tenant: &str) -> Option<DurationMs> {
        let own = TenantId::new(tenant).and_then(|tenant| file.limits(&tenant).retention);
        self.retention_of(stored_value(own))
    }

    /// How long blocks are kept with a value of [`TenantRetention`]; `None` is for ever.
    pub(crate) fn retention_of(&self, retention_ms: Option<u64>) -> Option<DurationMs> {
        match retention_ms {
            None => self.retention,
            FOR_EVER => None,
            Some(ms) => Some(DurationMs(i64::try_from(ms).unwrap_or(i64::MAX)).max(self.kept_at_least)),
        }
    }
}

/// A retention of the file as a value of [`TenantRetention`].
pub(crate) fn stored_value(retention: Option<DurationMs>) -> Option<u64> {
    retention.map(|retention| u64::try_from(retention.0).unwrap_or(0))
}

/// Computes the retentions that follow `before` if `file` is in force. `before` is `None` when multi-tenancy is
/// switched on.
pub(crate) fn follow(
    before: Option<&Retentions>,
    file: &TenantsFile,
    policy: &CompactorPolicy,
    times: RetentionTimes,
) -> Retentions {
    let tenants = file.tenants.keys().map(|tenant| {
        let stored = before.and_then(|before| before.tenants.get(tenant.as_str())).copied();
        let had_that_of_cluster = before.is_none() && tenant.is_anonymous();
        let first = TenantRetention { in_force_ms: if had_that_of_cluster { None } else { FOR_EVER }, pending: None };
        (tenant.to_string(), next(stored.unwrap_or(first), stored_value(file.limits(tenant).retention), policy, times))
    });
    Retentions { tenants: tenants.collect() }
}

/// Puts the pending retentions into force.
pub(crate) fn end_grace(retentions: &mut Retentions) {
    for retention in retentions.tenants.values_mut() {
        if let Some(pending) = retention.pending.take() {
            retention.in_force_ms = pending.retention_ms;
        }
    }
}

fn next(
    before: TenantRetention,
    wanted_ms: Option<u64>,
    policy: &CompactorPolicy,
    times: RetentionTimes,
) -> TenantRetention {
    let length = |retention_ms| policy.retention_of(retention_ms).unwrap_or(DurationMs(i64::MAX));
    let announced = before.pending.filter(|pending| pending.retention_ms == wanted_ms).map(|pending| pending.from);
    let if_announced_now = times.latest + times.grace;
    // A time that is much later was written by a clock that was ahead.
    let from = announced.filter(|from| *from <= (if_announced_now + SHORTENING_DELAY).0).unwrap_or(if_announced_now.0);
    if length(wanted_ms) >= length(before.in_force_ms) || from <= times.settled.0 {
        return TenantRetention { in_force_ms: wanted_ms, pending: None };
    }
    TenantRetention { pending: Some(PendingRetention { retention_ms: wanted_ms, from }), ..before }
}
