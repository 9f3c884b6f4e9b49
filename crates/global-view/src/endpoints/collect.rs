//! Queries the endpoints that could match, and reports what is missing.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::{BoxFuture, try_join};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use model::{Matcher, SeriesId, TimeRange};
use read_protocol::RawSeries;
use read_protocol::remote_read::RemoteReadQuery;
use read_protocol::store_api::{StoreApiMethod, StoreApiRequest};
use storage::{LabelQuery, RevisionPart, SampleUse, SelectError, Series, WantedSamples};

use super::call::{CallError, EndpointReply};
use super::coverage::Coverage;
use super::endpoint::Endpoint;
use super::history::DownsampledReply;
use super::remote::RemoteReadEndpoint;
use super::{EndpointTargets, Endpoints};
use crate::dedup::widened;
use crate::source::{ChunkOrigin, ExternalSource, SeriesCollector, SourceSeries, ViewContext, blocking};

/// Maximum number of concurrent calls of one selector, to StoreAPI servers and to `remote_read` entries each.
const CONCURRENT_CALLS_MAX: usize = 256;
/// Maximum number of series that an endpoint may put into one message.
const RESPONSE_BATCH_SERIES: u32 = 64;

impl ExternalSource for Endpoints {
    fn matches(&self, range: TimeRange, matchers: &[Matcher], context: &ViewContext) -> bool {
        !self.targets(widened(range), remote_range(range, context), matchers).is_empty()
    }

    fn collect<'a>(&'a self, collector: &'a Arc<SeriesCollector>) -> BoxFuture<'a, Result<(), SelectError>> {
        async move {
            let SeriesCollector { request, context, used, .. } = &**collector;
            let skip_chunks = request.samples == WantedSamples::None;
            let needed = request.range;
            let [range, of_remotes] =
                if skip_chunks { [needed; 2] } else { [widened(needed), remote_range(needed, context)] };
            self.turn.fetch_add(1, Ordering::Relaxed);
            let targets = self.targets(range, of_remotes, &request.matchers);
            let request = StoreApiRequest::new(StoreApiMethod::Series, range, request.matchers.clone());
            let request = StoreApiRequest { skip_chunks, batch_size: RESPONSE_BATCH_SERIES, ..request };
            let call = Call { request, needed, used: *used, context };
            let (of_stores, of_remotes) = try_join(call.query_stores(&targets), call.query_remotes(&targets)).await?;
            let collector = collector.clone();
            blocking(move || {
                for (endpoint, (reply, coarse)) in of_stores {
                    let origin = ChunkOrigin::Endpoint(endpoint.group.as_deref().unwrap_or(&endpoint.address).into());
                    let mut all = reply.series.into_iter().map(source_series).chain(coarse);
                    all.try_for_each(|series| collector.add(origin.clone(), series, &[]))?;
                }
                let mut all = of_remotes.into_iter().flat_map(|reply| reply.series).map(source_series);
                all.try_for_each(|series| collector.add(ChunkOrigin::Own, series, &[]))
            })
            .await
        }
        .boxed()
    }

    fn labels<'a>(
        &'a self,
        name: Option<&'a str>,
        query: &'a LabelQuery,
        context: &'a ViewContext,
    ) -> BoxFuture<'a, Result<Vec<String>, SelectError>> {
        async move {
            let method = if name.is_some() { StoreApiMethod::LabelValues } else { StoreApiMethod::LabelNames };
            let mut texts = Vec::new();
            self.turn.fetch_add(1, Ordering::Relaxed);
            for matchers in &query.matcher_sets {
                let targets = self.targets(query.range, query.range, matchers);
                if !targets.remotes.is_empty() {
                    // Remote read has no such request. The text is Prometheus'.
                    context.missing.add_permanent("not implemented".to_owned());
                }
                let label = name.unwrap_or_default().to_owned();
                let request = StoreApiRequest { label, ..StoreApiRequest::new(method, query.range, matchers.clone()) };
                let call = Call { request, needed: query.range, used: None, context };
                texts.extend(call.query_stores(&targets).await?.into_iter().flat_map(|(_, (reply, _))| reply.texts));
            }
            Ok(texts)
        }
        .boxed()
    }

    /// Always `None`, because an endpoint cannot report what has changed.
    fn revision(&self, _: TimeRange, _: &[Vec<Matcher>], _: &ViewContext) -> Option<Vec<RevisionPart>> {
        None
    }
}

/// Entries of `remote_read` are merged by timestamp, which needs no margin, unless their series have replica labels.
fn remote_range(range: TimeRange, context: &ViewContext) -> TimeRange {
    if context.replica_labels.is_empty() { range } else { widened(range) }
}

fn source_series(RawSeries { labels, chunks }: RawSeries) -> SourceSeries {
    SourceSeries { labels, chunks, coarse: Vec::new() }
}

/// One request to all endpoints.
struct Call<'a> {
    request: StoreApiRequest,
    /// The range of the request without its margin.
    needed: TimeRange,
    used: Option<SampleUse>,
    context: &'a ViewContext,
}

enum Outcome {
    Responded(Arc<Endpoint>, DownsampledReply),
    /// All members of a group have failed, or a single endpoint.
    Failed(Vec<(Arc<Endpoint>, CallError)>),
}

impl Call<'_> {
    async fn query_stores(
        &self,
        targets: &EndpointTargets,
    ) -> Result<Vec<(Arc<Endpoint>, DownsampledReply)>, SelectError> {
        let ViewContext { missing, infos, replica_labels, .. } = self.context;
        let matchers = &self.request.matchers;
        targets.unlisted.iter().for_each(|warning| missing.add(warning.clone()));
        let calls: Vec<_> = targets.stores.iter().map(|members| self.query_one_of(members).boxed()).collect();
        let outcomes: Vec<Outcome> = stream::iter(calls).buffer_unordered(CONCURRENT_CALLS_MAX).try_collect().await?;
        let mut coverage =
            Coverage { complete: Vec::new(), incomplete: Vec::new(), range: self.needed, matchers, replica_labels };
        let mut responses = Vec::new();
        let mut failed = Vec::new();
        for outcome in outcomes {
            match outcome {
                Outcome::Responded(endpoint, history) => {
                    let warnings = &history.0.warnings;
                    warnings.iter().for_each(|text| missing.add(format!("endpoint {}: {text}", endpoint.address)));
                    let list = if warnings.is_empty() { &mut coverage.complete } else { &mut coverage.incomplete };
                    list.push(endpoint.clone());
                    responses.push((endpoint, history));
                }
                // A failure in the margin loses nothing.
                Outcome::Failed(members) if !members.iter().any(|(one, _)| one.could_match(self.needed, matchers)) => {}
                Outcome::Failed(members) => {
                    coverage.incomplete.extend(members.iter().map(|(member, _)| member.clone()));
                    failed.push(members);
                }
            }
        }
        for members in failed {
            let replica = members.iter().find_map(|(member, _)| coverage.substitute(member));
            for (endpoint, error) in members {
                match replica {
                    None => missing.add(format!("{endpoint} has failed, its samples are missing: {error}")),
                    Some(replica) => {
                        let info = format!(
                            "{endpoint} has failed, but its replica {} has responded: {error}",
                            replica.address
                        );
                        infos.lock().texts.insert(info);
                    }
                }
            }
        }
        Ok(responses)
    }

    async fn query_one_of(&self, members: &[Arc<Endpoint>]) -> Result<Outcome, SelectError> {
        let mut failures = Vec::new();
        for member in members {
            match member.read(&self.request, self.used, &self.context.memory).await {
                Ok(history) => {
                    self.count(&member.address, &history.0);
                    return Ok(Outcome::Responded(member.clone(), history));
                }
                Err(CallError::NoMemory(error)) => return Err(error),
                Err(error) => failures.push((member.clone(), error)),
            }
        }
        Ok(Outcome::Failed(failures))
    }

    async fn query_remotes(&self, targets: &EndpointTargets) -> Result<Vec<EndpointReply>, SelectError> {
        let request = &self.request;
        let query =
            |range| RemoteReadQuery { range, matchers: request.matchers.clone(), is_labels_only: request.skip_chunks };
        let calls: Vec<_> =
            targets.remotes.iter().map(|(remote, range)| self.query_remote(remote, query(*range)).boxed()).collect();
        let replies: Vec<Option<EndpointReply>> =
            stream::iter(calls).buffer_unordered(CONCURRENT_CALLS_MAX).try_collect().await?;
        Ok(replies.into_iter().flatten().collect())
    }

    async fn query_remote(
        &self,
        remote: &RemoteReadEndpoint,
        query: RemoteReadQuery,
    ) -> Result<Option<EndpointReply>, SelectError> {
        match remote.read(query, &self.context.memory).await {
            Ok(reply) => {
                self.count(&remote.name, &reply);
                return Ok(Some(reply));
            }
            Err(CallError::NoMemory(error)) => return Err(error),
            Err(error) if remote.config.read_recent => self.context.missing.add(remote.warning(&error)),
            // The entry only serves old data, so rules go on, as they do in Prometheus.
            Err(error) => self.context.missing.add_foreign(remote.warning(&error)),
        }
        Ok(None)
    }

    fn count(&self, name: &str, reply: &EndpointReply) {
        if let Some(sources) = &self.context.sources {
            let counted = |series: &RawSeries| Series {
                id: SeriesId(0),
                labels: series.labels.clone(),
                chunks: series.chunks.clone(),
            };
            sources.add(&format!("endpoint {name}"), &reply.series.iter().map(counted).collect());
        }
    }
}
