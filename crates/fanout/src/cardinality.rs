//! Cardinality of recent data and the use of limits, from one replica of each group.

use std::time::Duration;

use cluster::{Group, GroupId};
use futures::{StreamExt, stream};
use model::TenantId;
use role_api::{HeadCardinality, LimitStatus, Member, RpcFuture, TenantStatus};

use crate::Cluster;

/// How long one replica may take to count its series. Then the next one is queried.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of groups that are queried concurrently. Protects memory: with many label values, a response has
/// megabytes.
const CONCURRENT_GROUPS_MAX: usize = 16;

impl Cluster {
    /// The cardinality of one filled replica per group, so that no series is counted twice, and a warning for each
    /// group that did not respond. A replica may be a second behind its group.
    pub async fn cardinality(&self, tenant: TenantId) -> (Vec<HeadCardinality>, Vec<String>) {
        let (found, warnings) =
            self.call_each_group(std::slice::from_ref(&tenant), |member| member.cardinality(tenant.clone())).await;
        (found.into_iter().map(|(_, cardinality)| cardinality).collect(), warnings)
    }

    /// The usage of the series limits from one replica per group, and a warning for each group that did not respond.
    pub async fn limits(&self) -> (Vec<(GroupId, LimitStatus)>, Vec<String>) {
        self.call_each_group(&[], |member| member.limits()).await
    }

    /// Like [`Cluster::limits`], for these tenants, or for all if the list is empty. A tenant is listed once for each
    /// group.
    pub async fn tenant_limits(&self, tenants: Vec<TenantId>) -> (Vec<TenantStatus>, Vec<String>) {
        let (found, warnings) = self.call_each_group(&tenants, |member| member.tenant_limits(tenants.clone())).await;
        (found.into_iter().flat_map(|(_, tenants)| tenants).collect(), warnings)
    }

    /// Calls one replica in each group of these tenants, or in all groups if the list is empty.
    async fn call_each_group<T>(
        &self,
        tenants: &[TenantId],
        call: impl Fn(&dyn Member) -> RpcFuture<T>,
    ) -> (Vec<(GroupId, T)>, Vec<String>) {
        let map = self.shared().map();
        let mut warnings = Vec::new();
        if map.groups().is_empty() {
            warnings.push("no group of ingesters is known, so no series are counted".to_owned());
        }
        let mut requests = Vec::with_capacity(map.groups().len());
        for group in map.groups_with_samples() {
            if tenants.is_empty() || tenants.iter().any(|tenant| map.homes().may_hold(tenant, group.id())) {
                requests.push(async { (group.id(), self.call_group(group, &call).await) });
            }
        }
        let mut found = Vec::new();
        let mut responses = stream::iter(requests).buffered(CONCURRENT_GROUPS_MAX);
        while let Some((group, response)) = responses.next().await {
            match response {
                Some(response) => found.push((group, response)),
                None => warnings.push(format!("group {group}: its series are not counted: no replica responded")),
            }
        }
        (found, warnings)
    }

    async fn call_group<T>(&self, group: &Group, call: &impl Fn(&dyn Member) -> RpcFuture<T>) -> Option<T> {
        let shared = self.shared();
        let is_filled = |id: &_| group.newest().members.iter().any(|m| m.replica == *id && m.filled);
        for replica in shared.preferred(group, &[]).into_iter().filter(is_filled) {
            let Some(member) = shared.reachable_member(&replica) else { continue };
            // Cancel-safe because counting changes nothing.
            match tokio::time::timeout(REPLICA_TIMEOUT, call(&*member)).await {
                Ok(Ok(response)) => return Some(response),
                Ok(Err(_)) | Err(_) => shared.mark_unresponsive(&replica),
            }
        }
        None
    }
}
