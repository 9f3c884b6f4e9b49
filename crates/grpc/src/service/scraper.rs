//! The service `Scraper`: returns the state of a scraper's targets as JSON.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use limits::Budget;
use model::TenantId;
use proto::v1::PeerRequest;
use proto::v1::scraper_server::{Scraper, ScraperServer};
use role_api::{ReplyLimits, RpcError, ScrapingNode};
use target_status::{ScraperRequest, ScraperRequestError, response, split_tenants};
use tonic::{Request, Response, Status};

use super::{CallGate, PIECE_BYTES, ReplyStream, ServingNode, pieces, reserved};
use crate::message_stream::messages;
use crate::{MESSAGE_BYTES_MAX, wanted};

/// JSON in parts. It is written as fast as the caller reads it, and no further once the caller has left.
type Json = Box<dyn Iterator<Item = String> + Send>;

/// Serves a [`ScrapingNode`].
pub struct ScraperService {
    gate: CallGate,
    scraper: Arc<dyn ScrapingNode>,
    budget: Budget,
}

impl ScraperService {
    /// Creates the service of this node. Replies reserve their memory in `budget`.
    pub fn server(own: ServingNode, scraper: Arc<dyn ScrapingNode>, budget: Budget) -> ScraperServer<ScraperService> {
        ScraperServer::new(ScraperService { gate: CallGate::new(own), scraper, budget })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Scraper for ScraperService {
    type AskStream = ReplyStream;

    async fn ask(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (mut call, (path, query)) = self.gate.admit::<(String, String)>(request)?;
        let (tenants, mut request) = match parse(&path, &query) {
            Ok(parsed) => parsed,
            Err(error) => return Ok(call.stream(messages(&true, in_pieces(rejection(&error))))),
        };
        wanted::add_to_scraper_request(&mut request, std::mem::take(&mut call.request_fields));
        let limits = call.reply_limits(&self.budget, &tenants);
        let json = call.wait(respond(self.scraper.clone(), tenants, request, limits.clone()).boxed()).await?;
        Ok(call.stream(messages(&true, reserved(in_pieces(json), limits))))
    }
}

fn parse(path: &str, query: &str) -> Result<(Vec<TenantId>, ScraperRequest), ScraperRequestError> {
    let (tenants, query) = split_tenants(query)?;
    Ok((tenants, ScraperRequest::parse(path, query)?))
}

/// Responds to a GET request of the HTTP API about targets, with the JSON of the HTTP API. All released versions use
/// this format between nodes.
async fn respond(
    scraper: Arc<dyn ScrapingNode>,
    tenants: Vec<TenantId>,
    request: ScraperRequest,
    limits: ReplyLimits,
) -> Result<Json, RpcError> {
    Ok(match request {
        ScraperRequest::Targets(wanted) => {
            Box::new(response::targets(scraper.targets(&tenants, wanted, limits).await?))
        }
        ScraperRequest::ScrapePools => whole(response::scrape_pools(&scraper.scrape_pools(&tenants).await?)),
        ScraperRequest::Metadata(wanted) => {
            Box::new(response::metadata(scraper.metadata(&tenants, wanted, limits).await?))
        }
        ScraperRequest::RelabelRules(pool) => match scraper.relabel_rules(&tenants, pool.clone()).await? {
            Some(rules) => whole(response::relabel_rules(&rules)),
            None => rejection(&format!("scrape pool {pool:?} not found")),
        },
        ScraperRequest::NextScrape(request) => {
            let scrape = scraper.next_scrape(&tenants, request).await?;
            let written = tokio::task::spawn_blocking(move || response::next_scrape(&scrape)).await;
            whole(written.map_err(|error| RpcError(error.to_string()))?)
        }
    })
}

fn whole(text: String) -> Json {
    Box::new(std::iter::once(text))
}

fn rejection(error: &impl ToString) -> Json {
    whole(response::rejection(&error.to_string()))
}

/// Joins short parts, and divides long ones.
fn in_pieces(mut json: Json) -> impl Iterator<Item = Bytes> {
    let joined = std::iter::from_fn(move || {
        let mut text = json.next()?;
        while text.len() < PIECE_BYTES
            && let Some(part) = json.next()
        {
            text += &part;
        }
        Some(Bytes::from(text))
    });
    joined.flat_map(|text| pieces(&text))
}

#[cfg(test)]
mod tests {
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
        fn targets(&self, _: &[TenantId], _: TargetFilter, _: ReplyLimits) -> RpcFuture<TargetsSnapshot> {
            ready(TargetsSnapshot { dropped_counts: [("p".to_owned(), 0)].into(), ..TargetsSnapshot::default() })
        }

        fn scrape_pools(&self, _: &[TenantId]) -> RpcFuture<Vec<String>> {
            ready(vec!["p".to_owned()])
        }

        fn relabel_rules(&self, _: &[TenantId], scrape_pool: String) -> RpcFuture<Option<Vec<Rule>>> {
            ready((scrape_pool == "p").then(Vec::new))
        }

        fn metadata(&self, _: &[TenantId], _: MetadataFilter, _: ReplyLimits) -> RpcFuture<Vec<TargetMetadata>> {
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
            let response = String::from_iter(match parse(path, query) {
                Ok((tenants, request)) => {
                    respond(Arc::new(NoTargets), tenants, request, ReplyLimits::default()).await.unwrap()
                }
                Err(error) => rejection(&error),
            });
            let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
            assert_eq!(json(&response), json(expected), "{path}?{query}");
        }
    }

    #[test]
    fn json_is_written_only_as_far_as_it_is_read() {
        use std::sync::atomic::{AtomicUsize, Ordering};
        let written = Arc::new(AtomicUsize::new(0));
        let counter = written.clone();
        let parts = std::iter::repeat_with(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            "x".repeat(PIECE_BYTES / 4)
        });
        assert_eq!(in_pieces(Box::new(parts.take(1000))).next().unwrap().len(), PIECE_BYTES);
        assert_eq!(written.load(Ordering::Relaxed), 4);
    }
}
