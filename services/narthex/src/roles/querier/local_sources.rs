//! Gives the API of `narthex all` the targets, metadata, exemplars and rules of the same process.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use ingester::Ingester;
use model::{ExemplarSeries, Matcher, Metadata, TenantId, TimeRange};
use querier::{
    ExemplarSource, MetadataFilter, MetadataSource, NextScrape, NextScrapeRequest, ReplyLimits, RuleFilter, RuleSource,
    RulerStatus, TargetFilter, TargetMetadata, TargetSource, TargetsSnapshot, WithWarnings,
};
use role_api::{RpcFuture, ScrapingNode};
use rule_runner::Manager;
use scraper::Scraper;
use storage::SelectError;

pub(crate) struct LocalSources {
    pub(crate) scraper: Arc<Scraper>,
    pub(crate) ingester: Arc<Ingester>,
    pub(crate) rules: Arc<Manager>,
}

impl MetadataSource for LocalSources {
    fn metadata(
        &self,
        tenant: &TenantId,
        family: Option<&str>,
        _: &storage::Missing,
    ) -> BoxFuture<'_, BTreeMap<String, Vec<Metadata>>> {
        let mut families: BTreeMap<String, Vec<Metadata>> = BTreeMap::new();
        let wanted = |name: &str| family.is_none_or(|f| f == name);
        for (name, metadata) in self.ingester.head().metadata(tenant) {
            if wanted(&name) {
                families.entry(name).or_default().push(metadata);
            }
        }
        for m in self.scraper.all_metadata(std::slice::from_ref(tenant), family) {
            let known = families.entry(m.family).or_default();
            if !known.contains(&m.metadata) {
                known.push(m.metadata);
            }
        }
        futures::future::ready(families).boxed()
    }
}

impl ExemplarSource for LocalSources {
    fn exemplars(
        &self,
        tenant: &TenantId,
        range: TimeRange,
        matcher_sets: Vec<Vec<Matcher>>,
        _: &storage::Missing,
    ) -> BoxFuture<'static, Result<Vec<ExemplarSeries>, SelectError>> {
        futures::future::ready(Ok(self.ingester.head().exemplars(tenant, range, &matcher_sets))).boxed()
    }
}

impl TargetSource for LocalSources {
    fn targets(
        &self,
        tenants: &[TenantId],
        wanted: TargetFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<TargetsSnapshot>> {
        or_warning(self.scraper.targets(tenants, wanted, limits))
    }

    fn scrape_pools(&self, tenants: &[TenantId]) -> BoxFuture<'_, WithWarnings<Vec<String>>> {
        futures::future::ready(Scraper::scrape_pools(&self.scraper, tenants).into()).boxed()
    }

    fn relabel_rules(
        &self,
        tenants: &[TenantId],
        scrape_pool: String,
    ) -> BoxFuture<'_, WithWarnings<Option<Vec<relabel::Rule>>>> {
        futures::future::ready(Scraper::relabel_rules(&self.scraper, tenants, &scrape_pool).into()).boxed()
    }

    fn metadata(
        &self,
        tenants: &[TenantId],
        wanted: MetadataFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<Vec<TargetMetadata>>> {
        or_warning(self.scraper.metadata(tenants, wanted, limits))
    }

    fn next_scrape(
        &self,
        tenants: &[TenantId],
        request: NextScrapeRequest,
    ) -> BoxFuture<'_, WithWarnings<Option<NextScrape>>> {
        or_warning(self.scraper.next_scrape(tenants, request))
    }
}

fn or_warning<T: Default + 'static>(response: RpcFuture<T>) -> BoxFuture<'static, WithWarnings<T>> {
    let failed = |error: role_api::RpcError| WithWarnings { value: T::default(), warnings: vec![error.to_string()] };
    response.map(move |response| response.map_or_else(failed, WithWarnings::from)).boxed()
}

impl RuleSource for LocalSources {
    fn status(
        &self,
        tenants: &[TenantId],
        _: RuleFilter,
        _: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<Vec<RulerStatus>>> {
        futures::future::ready(Vec::from_iter(tenants.iter().map(|tenant| self.rules.status(tenant))).into()).boxed()
    }
}
