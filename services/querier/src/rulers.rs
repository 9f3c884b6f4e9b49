//! The rules of a cluster: queries every ruler for the groups that it evaluates, and merges the replies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use model::{TenantId, TimestampMs};
use role_api::{EvaluatingNodes, ReplyLimits, RuleFilter, RulerStatus};
use rules::GroupStatus;

use crate::node_call::call_within;
use crate::{AlertmanagerUrls, RuleSource, WithWarnings};

/// How long a ruler may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Rulers that are queried at the same time. Limits memory.
pub(crate) const CONCURRENT_REQUESTS_MAX: usize = 16;

/// Queries all rulers that are up.
pub struct ClusterRules(Arc<dyn EvaluatingNodes>);

impl ClusterRules {
    /// Finds the rulers with `rulers`.
    pub fn new(rulers: Arc<dyn EvaluatingNodes>) -> ClusterRules {
        ClusterRules(rulers)
    }

    /// The replies of all rulers, and a warning for each that did not respond.
    async fn query_all(
        &self,
        tenants: &[TenantId],
        wanted: &RuleFilter,
        limits: &ReplyLimits,
    ) -> WithWarnings<Vec<Vec<RulerStatus>>> {
        let rulers = self.0.rulers();
        let mut all: WithWarnings<Vec<Vec<RulerStatus>>> = WithWarnings::default();
        let mut requests = Vec::with_capacity(rulers.len());
        for (name, ruler) in rulers {
            let reply =
                call_within(TIMEOUT, limits.clone(), move |limits| ruler.status(tenants, wanted.clone(), limits));
            requests.push(reply.map(|reply| (name, reply)).boxed());
        }
        let mut replies = stream::iter(requests).buffered(CONCURRENT_REQUESTS_MAX);
        while let Some((name, reply)) = replies.next().await {
            match reply {
                Ok(status) => all.value.push(status),
                Err(reason) => {
                    let name = name.as_str();
                    all.warnings.push(format!("ruler {name} did not respond, its rules are missing: {reason}"));
                }
            }
        }
        all
    }
}

impl RuleSource for ClusterRules {
    fn status(
        &self,
        tenants: &[TenantId],
        wanted: RuleFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<Vec<RulerStatus>>> {
        let tenants = tenants.to_vec();
        async move {
            let WithWarnings { value: replies, mut warnings } = self.query_all(&tenants, &wanted, &limits).await;
            let of_tenant = |index| merge(replies.iter().filter_map(|reply| reply.get(index)));
            let value = Vec::from_iter((0..tenants.len()).map(of_tenant));
            let lacks_groups = |status: &RulerStatus| {
                status.loaded_groups.is_some_and(|loaded| status.groups.len() < loaded.get() as usize)
            };
            if warnings.is_empty() && value.iter().any(lacks_groups) {
                warnings.push(
                    "some rule groups are being assigned to a ruler, so their rules and alerts are missing".to_owned(),
                );
            }
            WithWarnings { value, warnings }
        }
        .boxed()
    }
}

/// Merges what the rulers have of one tenant.
fn merge<'a>(parts: impl Iterator<Item = &'a RulerStatus>) -> RulerStatus {
    let mut groups: BTreeMap<(&str, &str), &Arc<GroupStatus>> = BTreeMap::new();
    let mut active = BTreeSet::new();
    let mut dropped = BTreeSet::new();
    let mut loaded_groups = None;
    for status in parts {
        // The counts differ while a reload spreads.
        loaded_groups = [loaded_groups, status.loaded_groups].into_iter().flatten().min();
        for group in &status.groups {
            // While a group moves, two rulers may show it.
            let started = |group: &GroupStatus| group.timing.map_or(TimestampMs::MIN, |timing| timing.started);
            let known = groups.entry((&group.file, &group.name)).or_insert(group);
            if started(known) < started(group) {
                *known = group;
            }
        }
        active.extend(status.alertmanagers.active.iter().cloned());
        dropped.extend(status.alertmanagers.dropped.iter().cloned());
    }
    let alertmanagers =
        AlertmanagerUrls { active: active.into_iter().collect(), dropped: dropped.into_iter().collect() };
    RulerStatus { groups: groups.into_values().cloned().collect(), alertmanagers, loaded_groups }
}

#[cfg(test)]
mod tests;
