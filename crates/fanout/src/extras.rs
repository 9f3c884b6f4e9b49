//! Exemplars and metadata: from any replica. A group without a response is missing.

use std::collections::BTreeMap;

use cluster::GroupId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use model::{Exemplar, ExemplarSeries, Matcher, Metadata, TenantId, TimeRange};
use replication::live_members;
use role_api::{Member, RpcFuture};
use storage::Missing;
use tokio::time::Instant;

use crate::Cluster;

/// Maximum number of exemplars in a result: more than a graph can show.
const EXEMPLARS_MAX: usize = 100_000;

/// Maximum number of metric families in a result.
const FAMILIES_MAX: usize = 1_000_000;

/// Sorts by time and removes duplicates.
fn union(mut exemplars: Vec<Exemplar>) -> Vec<Exemplar> {
    exemplars.sort_by(|a, b| {
        let order = a.timestamp.cmp(&b.timestamp).then_with(|| a.value.total_cmp(&b.value));
        order.then_with(|| a.labels.cmp(&b.labels))
    });
    exemplars.dedup();
    exemplars
}

impl Cluster {
    /// Exemplars of series that match one of the sets of matchers: the union of all replicas that respond, at most
    /// 100,000.
    pub async fn exemplars(
        &self,
        tenant: TenantId,
        range: TimeRange,
        sets: Vec<Vec<Matcher>>,
        missing: &Missing,
    ) -> Vec<ExemplarSeries> {
        let responses =
            self.query_all(&tenant, missing, |member| member.exemplars(tenant.clone(), range, sets.clone())).await;
        let mut found = Vec::from_iter(responses.into_iter().flatten());
        // This sort merges the sorted responses.
        found.sort_by(|a, b| a.labels.cmp(&b.labels));
        found.dedup_by(|series, kept| {
            let is_same = series.labels == kept.labels;
            if is_same {
                kept.exemplars.append(&mut series.exemplars);
            }
            is_same
        });
        let mut left = EXEMPLARS_MAX;
        let union = |ExemplarSeries { labels, exemplars }| {
            let mut exemplars = union(exemplars);
            exemplars.truncate(left);
            left -= exemplars.len();
            (!exemplars.is_empty()).then_some(ExemplarSeries { labels, exemplars })
        };
        found.into_iter().filter_map(union).collect()
    }

    /// Metadata of metric families by name, each from one of the replicas that respond.
    pub async fn metadata(&self, tenant: TenantId, missing: &Missing) -> BTreeMap<String, Metadata> {
        let responses = self.query_all(&tenant, missing, |member| member.metadata(tenant.clone())).await;
        let mut all = BTreeMap::new();
        for (family, metadata) in responses.into_iter().flatten() {
            if all.len() < FAMILIES_MAX {
                all.entry(family).or_insert(metadata);
            }
        }
        all
    }

    /// Queries all replicas. Returns the responses in the order of groups and members. Once one replica of each group
    /// has responded, it waits for the others only as long as for slow replicas.
    async fn query_all<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        missing: &Missing,
        call: impl Fn(&dyn Member) -> RpcFuture<T>,
    ) -> Vec<T> {
        let shared = self.shared();
        let map = shared.map();
        let mut calls = FuturesUnordered::new();
        let groups = Vec::from_iter(map.groups_with_samples().filter(|group| map.homes().may_hold(tenant, group.id())));
        for group in &groups {
            for (rank, replica) in live_members(group).into_iter().enumerate() {
                let Some(member) = shared.reachable_member(&replica) else { continue };
                let response = call(&*member);
                let place = (group.id(), rank);
                calls.push(async move { (place, response.await) });
            }
        }
        let mut found: BTreeMap<(GroupId, usize), T> = BTreeMap::new();
        let begun = Instant::now();
        let end = begun + shared.timing.give_up_after;
        loop {
            let each = groups.iter().all(|group| found.keys().any(|(of, _)| *of == group.id()));
            let until = if each { begun + shared.timing.hedge_after } else { end };
            match tokio::time::timeout_at(until, calls.next()).await {
                Ok(Some((place, Ok(response)))) => drop(found.insert(place, response)),
                Ok(Some((_, Err(_)))) => {}
                Ok(None) | Err(_) => break,
            }
        }
        for group in groups.iter().map(|group| group.id()).filter(|id| !found.keys().any(|(of, _)| of == id)) {
            missing.add(format!("group {group}: no replica has responded, so its exemplars and metadata are missing"));
        }
        found.into_values().collect()
    }
}
