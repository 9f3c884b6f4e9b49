//! The rules of a cluster: queries every ruler for the groups that it evaluates, and merges the replies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use model::TimestampMs;
use role_api::{EvaluatingNode, EvaluatingNodes, RulerStatus, Unanswered};
use rules::GroupStatus;
use tokio::time::error::Elapsed;

use crate::{AlertmanagerUrls, RuleSource, WithWarnings};

/// How long a ruler may take to answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Rulers that are queried at the same time. Limits memory.
pub(crate) const CONCURRENT_REQUESTS_MAX: usize = 16;

type StatusReply = Result<RulerStatus, Unanswered>;

/// Queries all rulers that are up.
pub struct ClusterRules(Arc<dyn EvaluatingNodes>);

impl ClusterRules {
    /// Finds the rulers with `rulers`.
    pub fn new(rulers: Arc<dyn EvaluatingNodes>) -> ClusterRules {
        ClusterRules(rulers)
    }

    /// The replies of all rulers, and a warning for each that did not answer.
    async fn query_all(&self) -> WithWarnings<Vec<RulerStatus>> {
        let Some(rulers) = self.0.rulers() else {
            let warning = "no rules are evaluated until every node runs a version that supports them";
            return WithWarnings { value: Vec::new(), warnings: vec![warning.to_owned()] };
        };
        let mut all: WithWarnings<Vec<RulerStatus>> = WithWarnings::default();
        let mut requests = Vec::with_capacity(rulers.len());
        for (name, ruler) in rulers {
            requests.push(query_ruler(name.as_str().to_owned(), ruler));
        }
        let mut replies = stream::iter(requests).buffered(CONCURRENT_REQUESTS_MAX);
        while let Some((name, reply)) = replies.next().await {
            let reason = match reply {
                Ok(Ok(status)) => {
                    all.value.push(status);
                    continue;
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no answer within {TIMEOUT:?}"),
            };
            all.warnings.push(format!("ruler {name} did not answer, its rules are missing: {reason}"));
        }
        all
    }
}

async fn query_ruler(name: String, ruler: Arc<dyn EvaluatingNode>) -> (String, Result<StatusReply, Elapsed>) {
    // Cancel-safe because the request changes nothing.
    (name, tokio::time::timeout(TIMEOUT, ruler.status()).await)
}

impl RuleSource for ClusterRules {
    fn groups(&self) -> BoxFuture<'_, WithWarnings<Vec<Arc<GroupStatus>>>> {
        async {
            let WithWarnings { value, warnings } = self.query_all().await;
            let mut groups: BTreeMap<(String, String), Arc<GroupStatus>> = BTreeMap::new();
            for group in value.into_iter().flat_map(|status| status.groups) {
                // While a group moves, two rulers may show it.
                let started = |group: &GroupStatus| group.timing.map_or(TimestampMs::MIN, |timing| timing.started);
                let known = groups.entry((group.file.clone(), group.name.clone())).or_insert_with(|| group.clone());
                if started(known) < started(&group) {
                    *known = group;
                }
            }
            WithWarnings { value: groups.into_values().collect(), warnings }
        }
        .boxed()
    }

    fn alertmanagers(&self) -> BoxFuture<'_, WithWarnings<AlertmanagerUrls>> {
        async {
            let WithWarnings { value, warnings } = self.query_all().await;
            let (mut active, mut dropped) = (BTreeSet::new(), BTreeSet::new());
            for status in value {
                active.extend(status.alertmanagers.active);
                dropped.extend(status.alertmanagers.dropped);
            }
            let value =
                AlertmanagerUrls { active: active.into_iter().collect(), dropped: dropped.into_iter().collect() };
            WithWarnings { value, warnings }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;
