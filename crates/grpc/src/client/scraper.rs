//! A scraper in another process.

use std::sync::Arc;

use bytes::Bytes;
use model::TenantId;
use proto::Channel;
use proto::v1::scraper_client::ScraperClient;
use relabel::Rule;
use role_api::{RpcError, RpcFuture, ScrapingNode};
use target_status::{
    MetadataFilter, NextScrape, NextScrapeRequest, ReadError, ScraperRequest, TargetFilter, TargetMetadata,
    TargetsSnapshot, read, with_tenants,
};

use super::NodeLink;
use crate::MESSAGE_BYTES_MAX;

/// Calls the service `Scraper` of one node.
#[derive(Clone)]
pub(crate) struct RemoteScraper(pub(crate) Arc<NodeLink>);

fn client(link: &NodeLink) -> ScraperClient<Channel> {
    ScraperClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl RemoteScraper {
    /// Sends a request. The response is JSON, which `read` decodes.
    fn send_request<T: Send + 'static>(
        &self,
        tenants: &[TenantId],
        send: ScraperRequest,
        read: fn(&str) -> Result<T, ReadError>,
    ) -> RpcFuture<T> {
        let link = self.0.clone();
        let query = with_tenants(&send.query(), tenants);
        Box::pin(async move {
            let timeout = link.limits.stream_timeout;
            let request = link.framed(&(send.path().to_owned(), query), timeout);
            let mut client = client(&link);
            let (_, reading) = link.clone().stream::<bool>(timeout, client.ask(request)).await?;
            let pieces: Vec<Bytes> = reading.collect().await?;
            let text =
                String::from_utf8(pieces.concat()).map_err(|_| link.rpc_error(&"the answer is not valid UTF-8"))?;
            read(&text).map_err(|error| RpcError(error.to_string()))
        })
    }
}

impl ScrapingNode for RemoteScraper {
    fn targets(&self, tenants: &[TenantId], wanted: TargetFilter) -> RpcFuture<TargetsSnapshot> {
        self.send_request(tenants, ScraperRequest::Targets(wanted), read::targets)
    }

    fn scrape_pools(&self, tenants: &[TenantId]) -> RpcFuture<Vec<String>> {
        self.send_request(tenants, ScraperRequest::ScrapePools, read::scrape_pools)
    }

    fn relabel_rules(&self, tenants: &[TenantId], scrape_pool: String) -> RpcFuture<Option<Vec<Rule>>> {
        self.send_request(tenants, ScraperRequest::RelabelRules(scrape_pool), |text| match read::relabel_rules(text) {
            Ok(rules) => Ok(Some(rules)),
            // The scraper has no such pool.
            Err(ReadError::Rejected(_)) => Ok(None),
            Err(error) => Err(error),
        })
    }

    fn metadata(&self, tenants: &[TenantId], wanted: MetadataFilter) -> RpcFuture<Vec<TargetMetadata>> {
        let of_0_9 = MetadataFilter { family: wanted.family.clone(), ..MetadataFilter::default() };
        let unfiltered = self.send_request(tenants, ScraperRequest::Metadata(of_0_9), read::metadata);
        let filtered =
            self.send_request(tenants, ScraperRequest::Metadata(wanted), |text| match read::metadata(text) {
                // A scraper of 0.9 rejects the other parameters.
                Err(ReadError::Rejected(_)) => Ok(None),
                read => read.map(Some),
            });
        Box::pin(async move {
            match filtered.await? {
                Some(found) => Ok(found),
                None => unfiltered.await,
            }
        })
    }

    fn next_scrape(&self, tenants: &[TenantId], request: NextScrapeRequest) -> RpcFuture<Option<NextScrape>> {
        self.send_request(tenants, ScraperRequest::NextScrape(request), read::next_scrape)
    }
}
