//! A scraper in another process.

use std::sync::Arc;

use bytes::Bytes;
use model::TenantId;
use proto::Channel;
use proto::v1::scraper_client::ScraperClient;
use relabel::Rule;
use role_api::{ReplyLimits, RpcError, RpcFuture, ScrapingNode};
use target_status::{
    MetadataFilter, NextScrape, NextScrapeRequest, ReadError, ScraperRequest, TargetFilter, TargetMetadata,
    TargetsSnapshot, read, with_tenants,
};

use super::NodeLink;
use crate::{MESSAGE_BYTES_MAX, wanted};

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
        limits: ReplyLimits,
        read: fn(&str) -> Result<T, ReadError>,
    ) -> RpcFuture<T> {
        let link = self.0.clone();
        let query = with_tenants(&send.query(), tenants);
        Box::pin(async move {
            let timeout = link.time_within(&limits);
            let request = link.framed_with(&(send.path().to_owned(), query), wanted::of_scraper(&send), timeout);
            let mut client = client(&link);
            let (_, reading) = link.clone().stream::<bool>(timeout, client.ask(request)).await?;
            let decoded = limits.clone();
            let decode = move |pieces: Vec<Bytes>, bytes| {
                // The values take about as much memory as their JSON.
                decoded.keep(bytes)?;
                let text = String::from_utf8(pieces.concat());
                drop(pieces);
                let text = text.map_err(|_| link.rpc_error(&"the response is not valid UTF-8"))?;
                read(&text).map_err(|error| RpcError(error.to_string()))
            };
            reading.decode_within(&limits, decode).await
        })
    }
}

impl ScrapingNode for RemoteScraper {
    fn targets(&self, tenants: &[TenantId], wanted: TargetFilter, limits: ReplyLimits) -> RpcFuture<TargetsSnapshot> {
        self.send_request(tenants, ScraperRequest::Targets(wanted), limits, read::targets)
    }

    fn scrape_pools(&self, tenants: &[TenantId]) -> RpcFuture<Vec<String>> {
        self.send_request(tenants, ScraperRequest::ScrapePools, ReplyLimits::default(), read::scrape_pools)
    }

    fn relabel_rules(&self, tenants: &[TenantId], scrape_pool: String) -> RpcFuture<Option<Vec<Rule>>> {
        self.send_request(tenants, ScraperRequest::RelabelRules(scrape_pool), ReplyLimits::default(), |text| {
            match read::relabel_rules(text) {
                Ok(rules) => Ok(Some(rules)),
                // The scraper has no such pool.
                Err(ReadError::Rejected(_)) => Ok(None),
                Err(error) => Err(error),
            }
        })
    }

    fn metadata(
        &self,
        tenants: &[TenantId],
        wanted: MetadataFilter,
        limits: ReplyLimits,
    ) -> RpcFuture<Vec<TargetMetadata>> {
        self.send_request(tenants, ScraperRequest::Metadata(wanted), limits, read::metadata)
    }

    fn next_scrape(&self, tenants: &[TenantId], request: NextScrapeRequest) -> RpcFuture<Option<NextScrape>> {
        self.send_request(tenants, ScraperRequest::NextScrape(request), ReplyLimits::default(), read::next_scrape)
    }
}
