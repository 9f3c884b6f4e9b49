//! A scraper, as queriers see it: `/api/v1/targets` of any querier shows the targets of all scrapers.

use std::sync::Arc;

use cluster::NodeId;
use model::TenantId;
use relabel::Rule;
use target_status::{MetadataFilter, NextScrape, NextScrapeRequest, TargetFilter, TargetMetadata, TargetsSnapshot};

use crate::{ReplyLimits, RpcFuture};

/// A scraper. Each method returns only what this scraper knows, and only about the jobs that write as one of `tenants`.
pub trait ScrapingNode: Send + Sync + 'static {
    /// Returns the targets that `wanted` selects. A scraper of 0.9 applies only the pool and the state.
    fn targets(&self, tenants: &[TenantId], wanted: TargetFilter, limits: ReplyLimits) -> RpcFuture<TargetsSnapshot>;

    /// Returns the names of all scrape pools.
    fn scrape_pools(&self, tenants: &[TenantId]) -> RpcFuture<Vec<String>>;

    /// Returns the `relabel_configs` of a scrape pool, or `None` if the scraper does not have the pool.
    fn relabel_rules(&self, tenants: &[TenantId], scrape_pool: String) -> RpcFuture<Option<Vec<Rule>>>;

    /// Returns the metadata that `wanted` selects, grouped by target. A scraper of 0.9 applies only its `family`.
    fn metadata(
        &self,
        tenants: &[TenantId],
        wanted: MetadataFilter,
        limits: ReplyLimits,
    ) -> RpcFuture<Vec<TargetMetadata>>;

    /// Waits for the next scrape of a target. Returns `None` at once if the scraper does not have the target.
    fn next_scrape(&self, tenants: &[TenantId], request: NextScrapeRequest) -> RpcFuture<Option<NextScrape>>;
}

/// Finds the scrapers of a cluster.
pub trait ScrapingNodes: Send + Sync + 'static {
    /// Returns the scrapers that are up, with their names.
    fn scrapers(&self) -> Vec<(NodeId, Arc<dyn ScrapingNode>)>;
}
