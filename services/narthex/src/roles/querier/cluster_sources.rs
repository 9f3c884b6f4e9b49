//! Gives the API of a querier the metadata and exemplars of a cluster.

use std::collections::BTreeMap;

use fanout::Cluster;
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{ExemplarSeries, Matcher, Metadata, TenantId, TimeRange};
use querier::{ExemplarSource, MetadataSource};
use storage::SelectError;

pub(super) struct ClusterSources(pub(super) Cluster);

impl MetadataSource for ClusterSources {
    fn metadata(
        &self,
        tenant: &TenantId,
        family: Option<&str>,
        missing: &storage::Missing,
    ) -> BoxFuture<'_, BTreeMap<String, Vec<Metadata>>> {
        let tenant = tenant.clone();
        let missing = missing.clone();
        let family = family.map(str::to_owned);
        async move {
            let all = self.0.metadata(tenant, &missing).await.into_iter();
            all.filter(|(name, _)| family.as_ref().is_none_or(|f| f == name)).map(|(name, m)| (name, vec![m])).collect()
        }
        .boxed()
    }
}

impl ExemplarSource for ClusterSources {
    fn exemplars(
        &self,
        tenant: &TenantId,
        range: TimeRange,
        matcher_sets: Vec<Vec<Matcher>>,
        missing: &storage::Missing,
    ) -> BoxFuture<'static, Result<Vec<ExemplarSeries>, SelectError>> {
        let cluster = self.0.clone();
        let tenant = tenant.clone();
        let missing = missing.clone();
        async move { Ok(cluster.exemplars(tenant, range, matcher_sets, &missing).await) }.boxed()
    }
}
