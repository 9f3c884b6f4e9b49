//! Gives the API of `narthex all` the targets, metadata, exemplars and rules of the same process.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use ingester::Ingester;
use model::{ExemplarSeries, Matcher, Metadata, TenantId, TimeRange};
use querier::{
    ExemplarSource, MetadataFilter, MetadataSource, NextScrape, NextScrapeRequest, RuleSource, RulerStatus,
    TargetFilter, TargetMetadata, TargetSource, TargetsSnapshot, WithWarnings,
};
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
        let of_targets = MetadataFilter { family: family.map(str::to_owned), ..MetadataFilter::default() };
        for m in self.scraper.metadata(std::slice::from_ref(tenant), &of_targets) {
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
    fn targets(&self, tenants: &[TenantId], wanted: TargetFilter) -> BoxFuture<'_, WithWarnings<TargetsSnapshot>> {
        futures::future::ready(self.scraper.targets(tenants, &wanted).into()).boxed()
    }

    fn scrape_pools(&self, tenants: &[TenantId]) -> BoxFuture<'_, WithWarnings<Vec<String>>> {
        futures::future::ready(self.scraper.scrape_pools(tenants).into()).boxed()
    }

    fn relabel_rules(
        &self,
        tenants: &[TenantId],
        scrape_pool: String,
    ) -> BoxFuture<'_, WithWarnings<Option<Vec<relabel::Rule>>>> {
        futures::future::ready(self.scraper.relabel_rules(tenants, &scrape_pool).into()).boxed()
    }

    fn metadata(
        &self,
        tenants: &[TenantId],
        wanted: MetadataFilter,
    ) -> BoxFuture<'_, WithWarnings<Vec<TargetMetadata>>> {
        futures::future::ready(self.scraper.metadata(tenants, &wanted).into()).boxed()
    }

    fn next_scrape(
        &self,
        tenants: &[TenantId],
        request: NextScrapeRequest,
    ) -> BoxFuture<'_, WithWarnings<Option<NextScrape>>> {
        let response = role_api::ScrapingNode::next_scrape(&*self.scraper, tenants, request);
        let failed = |error: role_api::RpcError| WithWarnings { value: None, warnings: vec![error.to_string()] };
        response.map(move |response| response.map_or_else(failed, WithWarnings::from)).boxed()
    }
}

impl RuleSource for LocalSources {
    fn status(&self, tenants: &[TenantId]) -> BoxFuture<'_, WithWarnings<Vec<RulerStatus>>> {
        futures::future::ready(Vec::from_iter(tenants.iter().map(|tenant| self.rules.status(tenant))).into()).boxed()
    }
}
