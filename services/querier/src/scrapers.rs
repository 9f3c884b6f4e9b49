//! The targets of a cluster: queries every scraper for its own targets, and merges the replies.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use model::TenantId;
use relabel::Rule;
use role_api::{ReplyLimits, RpcError, RpcFuture, ScrapingNode, ScrapingNodes};
use target_status::{MetadataFilter, NextScrape, NextScrapeRequest, TargetFilter, TargetMetadata, TargetsSnapshot};

use crate::node_call::call_within;
use crate::{TargetSource, WithWarnings};

/// How long a scraper may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Scrapers that are queried at the same time. Limits memory, because replies with many targets take megabytes.
const CONCURRENT_REQUESTS_MAX: usize = 16;

/// Queries all scrapers that are up.
pub struct ClusterScrapers {
    scrapers: Arc<dyn ScrapingNodes>,
    timeout: Duration,
}

/// The name of a scraper and its reply.
type ScraperReply<T> = (String, T);

/// Calls one scraper with an argument.
type Call<A, T> = fn(&Arc<dyn ScrapingNode>, A, ReplyLimits) -> RpcFuture<T>;

impl ClusterScrapers {
    /// Finds the scrapers with `scrapers`.
    pub fn new(scrapers: Arc<dyn ScrapingNodes>) -> ClusterScrapers {
        ClusterScrapers { scrapers, timeout: TIMEOUT }
    }

    /// Sets the timeout for each scraper.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> ClusterScrapers {
        ClusterScrapers { timeout, ..self }
    }

    /// The replies of all scrapers, with their names, and a warning for each that did not respond.
    async fn query_all<A: Clone + Send, T: Send>(
        &self,
        call: Call<A, T>,
        argument: A,
        limits: ReplyLimits,
    ) -> WithWarnings<Vec<ScraperReply<T>>> {
        let scrapers = self.scrapers.scrapers();
        let mut replies = WithWarnings::from(Vec::with_capacity(scrapers.len()));
        if scrapers.is_empty() {
            replies.warnings.push("no scraper is up, so no targets are known".to_owned());
        }
        let mut requests = Vec::with_capacity(scrapers.len());
        for (name, scraper) in scrapers {
            let name = name.as_str().to_owned();
            requests.push(query_scraper(name, scraper, call, argument.clone(), self.timeout, limits.clone()));
        }
        let mut responses = stream::iter(requests).buffered(CONCURRENT_REQUESTS_MAX);
        while let Some((name, response)) = responses.next().await {
            match response {
                Ok(response) => replies.value.push((name, response)),
                Err(reason) => {
                    replies
                        .warnings
                        .push(format!("scraper {name} did not respond, its targets may be missing: {reason}"));
                }
            }
        }
        replies
    }

    async fn rules(&self, tenants: Vec<TenantId>, scrape_pool: String) -> WithWarnings<Option<Vec<Rule>>> {
        // A scraper that does not know the pool may have an older configuration. That counts as a response.
        let call: Call<(Vec<TenantId>, String), _> = |scraper, (of, pool), _| scraper.relabel_rules(&of, pool);
        let replies = self.query_all(call, (tenants, scrape_pool), ReplyLimits::default()).await;
        let value = replies.value.into_iter().find_map(|(_, rules)| rules);
        // All scrapers have the same configuration, so one reply is enough.
        let warnings = if value.is_some() { Vec::new() } else { replies.warnings };
        WithWarnings { value, warnings }
    }
}

async fn query_scraper<A, T>(
    name: String,
    scraper: Arc<dyn ScrapingNode>,
    call: Call<A, T>,
    argument: A,
    timeout: Duration,
    limits: ReplyLimits,
) -> ScraperReply<Result<T, RpcError>> {
    (name, call_within(timeout, limits, move |limits| call(&scraper, argument, limits)).await)
}

impl TargetSource for ClusterScrapers {
    fn targets(
        &self,
        tenants: &[TenantId],
        mut wanted: TargetFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<TargetsSnapshot>> {
        wanted.dropped_selection.by_labels = true;
        let tenants = tenants.to_vec();
        async move {
            let replies = self
                .query_all(
                    |scraper, (of, wanted), limits| scraper.targets(&of, wanted, limits),
                    (tenants, wanted),
                    limits,
                )
                .await;
            WithWarnings { value: TargetsSnapshot::united(replies.value), warnings: replies.warnings }
        }
        .boxed()
    }

    fn scrape_pools(&self, tenants: &[TenantId]) -> BoxFuture<'_, WithWarnings<Vec<String>>> {
        let tenants = tenants.to_vec();
        async move {
            let replies =
                self.query_all(|scraper, of, _| scraper.scrape_pools(&of), tenants, ReplyLimits::default()).await;
            let mut names: Vec<String> = replies.value.into_iter().flat_map(|(_, names)| names).collect();
            names.sort_unstable();
            names.dedup();
            WithWarnings { value: names, warnings: replies.warnings }
        }
        .boxed()
    }

    fn relabel_rules(
        &self,
        tenants: &[TenantId],
        scrape_pool: String,
    ) -> BoxFuture<'_, WithWarnings<Option<Vec<Rule>>>> {
        self.rules(tenants.to_vec(), scrape_pool).boxed()
    }

    fn metadata(
        &self,
        tenants: &[TenantId],
        wanted: MetadataFilter,
        limits: ReplyLimits,
    ) -> BoxFuture<'_, WithWarnings<Vec<TargetMetadata>>> {
        let tenants = tenants.to_vec();
        async move {
            let replies = self
                .query_all(
                    |scraper, (of, wanted), limits| scraper.metadata(&of, wanted, limits),
                    (tenants, wanted),
                    limits,
                )
                .await;
            WithWarnings {
                value: replies.value.into_iter().flat_map(|(_, all)| all).collect(),
                warnings: replies.warnings,
            }
        }
        .boxed()
    }

    fn next_scrape(
        &self,
        tenants: &[TenantId],
        request: NextScrapeRequest,
    ) -> BoxFuture<'_, WithWarnings<Option<NextScrape>>> {
        let mut calls = Vec::new();
        for (name, scraper) in self.scrapers.scrapers() {
            calls.push(scraper.next_scrape(tenants, request.clone()).map(|response| (name, response)).boxed());
        }
        async move {
            let mut warnings = Vec::new();
            let mut responses = stream::iter(calls).buffer_unordered(CONCURRENT_REQUESTS_MAX);
            while let Some((name, response)) = responses.next().await {
                match response {
                    Ok(Some(scrape)) => return Some(scrape).into(),
                    Ok(None) => {}
                    Err(error) => warnings.push(format!("scraper {}: {error}", name.as_str())),
                }
            }
            WithWarnings { value: None, warnings }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;
