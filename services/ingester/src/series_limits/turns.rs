//! Makes the members of a group admit the same series near a series limit.
//!
//! Parallel batches reach the members in different orders, and pulls store whatever any member has admitted. So only the
//! first member admits series up to the limit. A later member admits only a small part of the free capacity by itself,
//! and defers further batches. When the writer sends such a batch again, the member has pulled it from the first one, or
//! has pulled the series that leave no capacity for it.
//!
//! The first member may be unable to take the batch. So each later member gets its turn after a while.

use std::collections::HashMap;

use model::{DurationMs, TenantId, TimestampMs};
use replication::BatchKey;

/// Within a [`PERIOD`], a later member admits at most the free capacity divided by this. Two such members add less than
/// the margin of a limit to what the first member admits.
const ALLOWANCE_DIVISOR: u64 = 16;
/// Admitted series count for one to two periods. By then the peers have pulled them.
const PERIOD: DurationMs = DurationMs::secs(3);
/// How long each earlier member has for a batch. The turn of the third member must come before a writer's deadline.
const TURN: DurationMs = DurationMs::secs(2);
/// A writer has given up a batch after this time.
const DEFERRAL_LASTS: DurationMs = DurationMs::secs(30);
/// Maximum number of deferred batches that are remembered. Further ones get no turn until others expire.
const DEFERRED_MAX: usize = 16_384;

/// The series that a member has admitted in one period.
#[derive(Default)]
struct AdmittedSeries {
    all: u64,
    by_tenant: HashMap<TenantId, u64>,
}

/// The free capacity under the limits that a batch counts towards, in series.
#[derive(Clone, Copy, Default)]
pub(super) struct FreeSeries {
    pub(super) of_tenant: Option<u64>,
    pub(super) of_cluster: Option<u64>,
}

#[derive(Default)]
pub(super) struct AdmissionTurns {
    period_start: Option<TimestampMs>,
    /// The current and the previous period.
    admitted: [AdmittedSeries; 2],
    /// When each batch was first deferred.
    deferred: HashMap<BatchKey, TimestampMs>,
}

impl AdmissionTurns {
    /// Whether a member may admit `count` new series regardless of the earlier members.
    pub(super) fn is_within_allowance(
        &mut self,
        tenant: &TenantId,
        count: u64,
        free: FreeSeries,
        now: TimestampMs,
    ) -> bool {
        self.advance(now);
        let of_tenant: u64 = self.admitted.iter().filter_map(|period| period.by_tenant.get(tenant)).sum();
        let of_all: u64 = self.admitted.iter().map(|period| period.all).sum();
        let fits = |admitted, free: Option<u64>| free.is_none_or(|free| admitted + count <= free / ALLOWANCE_DIVISOR);
        fits(of_tenant, free.of_tenant) && fits(of_all, free.of_cluster)
    }

    /// Whether the earlier members have had their turns. `pulled` has the time of the last pull from each that works.
    pub(super) fn has_turn(&mut self, batch: BatchKey, pulled: &[Option<TimestampMs>], now: TimestampMs) -> bool {
        if pulled.is_empty() {
            return true;
        }
        let Some(since) = self.deferred.get(&batch) else {
            if self.deferred.len() < DEFERRED_MAX {
                self.deferred.insert(batch, now);
            }
            return false;
        };
        let turn = pulled.iter().fold(*since, |at, _| at + TURN);
        // A pull from a member that hangs fails only after the writer's deadline.
        now >= turn + TURN || pulled.iter().all(|pulled| pulled.is_some_and(|at| at >= turn))
    }

    pub(super) fn record_admitted(&mut self, tenant: &TenantId, count: u64) {
        let [current, _] = &mut self.admitted;
        current.all += count;
        *current.by_tenant.entry(tenant.clone()).or_default() += count;
    }

    fn advance(&mut self, now: TimestampMs) {
        let began_within = |length| self.period_start.is_some_and(|start| (start..start + length).contains(&now));
        if began_within(PERIOD) {
            return;
        }
        let is_previous = began_within(DurationMs(2 * PERIOD.0));
        let [ended, _] = std::mem::take(&mut self.admitted);
        if is_previous {
            self.admitted[1] = ended;
        }
        self.period_start = Some(now);
        self.deferred.retain(|_, since| (*since..*since + DEFERRAL_LASTS).contains(&now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_gets_its_turn_even_if_pulls_from_an_earlier_one_hang() {
        let mut turns = AdmissionTurns::default();
        let batch = BatchKey { writer: 1, seq: 1 };
        for (pulled_ms, ms, expected) in [(0, 0, false), (0, 3999, false), (2000, 2000, true), (0, 4000, true)] {
            assert_eq!(turns.has_turn(batch, &[Some(TimestampMs(pulled_ms))], TimestampMs(ms)), expected, "at {ms}");
        }
    }

    #[test]
    fn admitted_series_use_up_the_allowance_until_the_peers_have_pulled_them() {
        let [a, b] = ["a", "b"].map(|name| TenantId::new(name).unwrap());
        let of_tenant = FreeSeries { of_tenant: Some(160), of_cluster: None };
        let of_cluster = FreeSeries { of_tenant: None, of_cluster: Some(160) };
        let mut turns = AdmissionTurns::default();
        assert!(turns.is_within_allowance(&a, 10, of_tenant, TimestampMs(0)));
        turns.record_admitted(&a, 10);
        for (tenant, free, ms, expected) in [
            (&a, of_tenant, 0, false),
            (&b, of_tenant, 0, true),
            (&b, of_cluster, 0, false),
            (&a, FreeSeries::default(), 0, true),
            (&a, of_tenant, 3000, false),
            (&a, of_tenant, 6000, true),
        ] {
            assert_eq!(turns.is_within_allowance(tenant, 1, free, TimestampMs(ms)), expected, "{tenant} at {ms}");
        }
    }
}
