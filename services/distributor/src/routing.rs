//! `route_by` of a token: writes each series of a request to the tenant that lists the value of its label.
//!
//! HA deduplication has already happened, in the token's tenant. Each tenant's part then takes the usual way through
//! its own relabelling and limits. A limit rejects samples of its part, and only a failure fails the request.

mod rate;
mod split;

use std::sync::Arc;

use futures::{StreamExt, stream};
use model::TimestampMs;
use storage::{RejectReason, SampleSource};

use crate::Distributor;
use crate::tenancy::TenantState;
use crate::write::{StoreOutcome, TenantWrite, WriteRejection};
pub(crate) use rate::{RateAllowance, RateLimited};
use split::TenantPart;

/// Maximum number of tenants that one request writes to at once. Each takes a call to every replica of its groups.
const CONCURRENT_PARTS_MAX: usize = 64;

impl Distributor {
    pub(crate) async fn store_routed(
        &self,
        sender: &TenantState,
        label: &str,
        write: TenantWrite<'_>,
        samples: &(impl SampleSource + Sync),
    ) -> Result<StoreOutcome, WriteRejection> {
        let file = self.tenancy.tenants.current();
        let parts = split::split(samples, &sender.id, label, &file.routing)?;
        let states: Vec<Arc<TenantState>> = parts.iter().map(|part| self.states.get(&part.tenant)).collect();
        let allowances = Vec::from_iter(parts.iter().map(|part| self.allowance(part, write.now)));
        let writes = parts
            .iter()
            .zip(&allowances)
            .map(|(part, allowance)| self.relabel_and_write(&part.tenant, write, part, allowance.as_ref()));
        // The sender repeats the whole request after a failure, so nothing is counted unless all parts are written.
        let results: Vec<_> = stream::iter(writes).buffered(CONCURRENT_PARTS_MAX).collect().await;
        let results = Result::<Vec<_>, _>::from_iter(results);
        let results = results.inspect_err(|error| self.record_failure(&sender.id, write.client, error))?;

        // Rulers follow the sender by the writes of its own tenant, even if all its series are routed.
        self.tenancy.writes.record_stored(&sender.id, write.client, 0);
        let mut total = StoreOutcome::default();
        for (((part, state), allowance), mut stored) in parts.iter().zip(&states).zip(&allowances).zip(results) {
            let outcome = &mut stored.outcome;
            self.record_stored(&state.id, write.client, outcome);
            allowance.iter().for_each(|allowance| allowance.charge(outcome.stored_samples));
            if outcome.rejections.iter().any(|rejection| rejection.reason == RejectReason::RateLimit) {
                self.tenancy.writes.record_discarded(&state.id);
            }
            self.states.record_lag(state, part.first.map(|first| write.now - first), outcome);
            total.outcome.stored_samples += outcome.stored_samples;
            // The caller takes the start zeros out of the total.
            outcome.stored_samples = outcome.stored_samples.saturating_sub(part.zero_count);
            self.count(state, outcome);
            self.states.count_dropped(state, stored.dropped_samples);
            total.outcome.stored_histograms += outcome.stored_histograms;
            total.outcome.stored_exemplars += outcome.stored_exemplars;
            total.outcome.rejections.append(&mut outcome.rejections);
            total.outcome.limited_series.append(&mut outcome.limited_series);
            if let Some(dropped) = stored.dropped_samples {
                *total.dropped_samples.get_or_insert(0) += dropped;
            }
        }
        Ok(total)
    }

    /// `None` if the tenant has no rate limit.
    fn allowance<'a>(&'a self, part: &'a TenantPart, now: TimestampMs) -> Option<RateAllowance<'a>> {
        let file = self.tenancy.tenants.current();
        let max = self.tenancy.tenants.limits(&part.tenant).max_samples_per_second?;
        Some(RateAllowance::new(
            &self.tenancy.writes,
            part,
            file.name(&part.tenant).to_owned(),
            max,
            self.accepted(now),
        ))
    }
}

#[cfg(test)]
mod tests;
