//! The service `Scraper`: returns the state of a scraper's targets as JSON.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use proto::v1::PeerRequest;
use proto::v1::scraper_server::{Scraper, ScraperServer};
use role_api::{RpcError, ScrapingNode};
use target_status::{ScraperRequest, response, split_tenants};
use tonic::{Request, Response, Status};

use super::{CallGate, ReplyStream, ServingNode, pieces};
use crate::MESSAGE_BYTES_MAX;
use crate::message_stream::messages;

/// Serves a [`ScrapingNode`].
pub struct ScraperService {
    gate: CallGate,
    scraper: Arc<dyn ScrapingNode>,
}

impl ScraperService {
    /// Creates the service of this node.
    pub fn server(own: ServingNode, scraper: Arc<dyn ScrapingNode>) -> ScraperServer<ScraperService> {
        ScraperServer::new(ScraperService { gate: CallGate::new(own), scraper })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Scraper for ScraperService {
    type AskStream = ReplyStream;

    async fn ask(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, (path, query)) = self.gate.admit::<(String, String)>(request)?;
        let body = Bytes::from(call.wait(respond(self.scraper.clone(), path, query).boxed()).await?);
        Ok(call.stream(messages(&true, pieces(&body))))
    }
}

/// Responds to a GET request of the HTTP API about targets, with the JSON of the HTTP API. All released versions use
/// this format between nodes.
async fn respond(scraper: Arc<dyn ScrapingNode>, path: String, query: String) -> Result<String, RpcError> {
    let (tenants, query) = match split_tenants(&query) {
        Ok(split) => split,
        Err(error) => return Ok(response::rejection(&error.to_string())),
    };
    match ScraperRequest::parse(&path, query) {
        Ok(ScraperRequest::Targets(wanted)) => {
            write_json(scraper.targets(&tenants, wanted).await?, response::targets).await
        }
        Ok(ScraperRequest::ScrapePools) => Ok(response::scrape_pools(&scraper.scrape_pools(&tenants).await?)),
        Ok(ScraperRequest::Metadata(wanted)) => {
            write_json(scraper.metadata(&tenants, wanted).await?, |all| response::metadata(all)).await
        }
        Ok(ScraperRequest::RelabelRules(pool)) => Ok(match scraper.relabel_rules(&tenants, pool.clone()).await? {
            Some(rules) => response::relabel_rules(&rules),
            None => response::rejection(&format!("scrape pool {pool:?} not found")),
        }),
        Ok(ScraperRequest::NextScrape(request)) => {
            write_json(scraper.next_scrape(&tenants, request).await?, response::next_scrape).await
        }
        Err(error) => Ok(response::rejection(&error.to_string())),
    }
}

/// Writes JSON on a thread that may block, because ten thousand targets take tens of milliseconds.
async fn write_json<T: Send + 'static>(value: T, json: fn(&T) -> String) -> Result<String, RpcError> {
    tokio::task::spawn_blocking(move || json(&value)).await.map_err(|error| RpcError(error.to_string()))
}

#[cfg(test)]
mod tests {
    use model::TenantId;
    use relabel::Rule;
    use role_api::RpcFuture;
    use target_status::{MetadataFilter, NextScrape, NextScrapeRequest, TargetFilter, TargetMetadata, TargetsSnapshot};

    use super::*;

    /// A scraper with the pool `p`, which has no targets.
    struct NoTargets;

    fn ready<T: Send + 'static>(value: T) -> RpcFuture<T> {
        futures::future::ready(Ok(value)).boxed()
    }

    impl ScrapingNode for NoTargets {
        fn targets(&self, _: &[TenantId], _: TargetFilter) -> RpcFuture<TargetsSnapshot> {
            ready(TargetsSnapshot { dropped_counts: [("p".to_owned(), 0)].into(), ..TargetsSnapshot::default() })
        }

        fn scrape_pools(&self, _: &[TenantId]) -> RpcFuture<Vec<String>> {
            ready(vec!["p".to_owned()])
        }

        fn relabel_rules(&self, _: &[TenantId], scrape_pool: String) -> RpcFuture<Option<Vec<Rule>>> {
            ready((scrape_pool == "p").then(Vec::new))
        }

        fn metadata(&self, _: &[TenantId], _: MetadataFilter) -> RpcFuture<Vec<TargetMetadata>> {
            ready(Vec::new())
        }

        fn next_scrape(&self, _: &[TenantId], _: NextScrapeRequest) -> RpcFuture<Option<NextScrape>> {
            ready(None)
        }
    }

    #[tokio::test]
    async fn responses_are_the_json_of_the_http_api() {
        for (path, query, expected) in [
            (
                "targets",
                "state=any",
                r#"{"data":{"activeTargets":[],"droppedTargetCounts":{"p":0},"droppedTargets":[],"jobs":{}},"status":"success"}"#,
            ),
            ("scrape_pools", "", r#"{"data":{"scrapePools":["p"]},"status":"success"}"#),
            ("targets/metadata", "metric=m", r#"{"data":[],"status":"success"}"#),
            ("targets/relabel_steps", "scrapePool=p", r#"{"data":{"steps":[]},"status":"success"}"#),
            (
                "targets/relabel_steps",
                "scrapePool=x",
                r#"{"error":"scrape pool \"x\" not found","errorType":"bad_data","status":"error"}"#,
            ),
            (
                "rules",
                "",
                r#"{"error":"a scraper knows nothing of \"rules\"","errorType":"bad_data","status":"error"}"#,
            ),
        ] {
            let response = respond(Arc::new(NoTargets), path.to_owned(), query.to_owned()).await.unwrap();
            let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
            assert_eq!(json(&response), json(expected), "{path}?{query}");
        }
    }
}
