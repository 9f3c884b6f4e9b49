//! Asks the endpoints that could match, and names what is missing.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use model::{Matcher, SeriesId, TimeRange};
use parking_lot::Mutex;
use read_protocol::RawSeries;
use read_protocol::remote_read::Query;
use read_protocol::store_api::Request;
use storage::{Missing, Queryable, SelectError, SelectRequest, Series, Sources};

use crate::budget::{Budget, NoMemory};
use crate::call::{CallError, Reply};
use crate::coverage::is_replica;
use crate::endpoint::Endpoint;
use crate::endpoints::Targets;
use crate::remote::Remote;

/// Calls of one selector at a time, to servers of StoreAPI and to entries of `remote_read` each.
const CONCURRENT_CALLS_MAX: usize = 256;

/// Collects the responses for one selector.
pub(crate) struct Collector {
    pub(crate) budget: Budget,
    /// Empty if replicas are not merged.
    pub(crate) replica_labels: Vec<String>,
    pub(crate) missing: Missing,
    pub(crate) infos: Arc<Mutex<BTreeSet<String>>>,
    /// For `explain`.
    pub(crate) sources: Option<Sources>,
}

enum Outcome {
    Answered(Arc<Endpoint>, Reply),
    /// All members of a group, or a single endpoint.
    Failed(Vec<(Arc<Endpoint>, CallError)>),
}

impl From<NoMemory> for SelectError {
    fn from(NoMemory(text): NoMemory) -> SelectError {
        SelectError::Limit(text)
    }
}

impl Collector {
    /// `needed` is the part of the request's range that a replica must cover.
    pub(crate) async fn ask_stores(
        &self,
        targets: &Targets,
        request: &Request,
        needed: TimeRange,
    ) -> Result<Vec<Reply>, SelectError> {
        targets.unlisted.iter().for_each(|warning| self.missing.add(warning.clone()));
        let calls: Vec<_> = targets.stores.iter().map(|members| self.ask_one_of(members, request).boxed()).collect();
        let outcomes: Vec<Outcome> = stream::iter(calls).buffer_unordered(CONCURRENT_CALLS_MAX).try_collect().await?;
        let mut replies = Vec::new();
        let mut complete = Vec::new();
        let mut failed = Vec::new();
        for outcome in outcomes {
            match outcome {
                Outcome::Answered(endpoint, reply) => {
                    reply
                        .warnings
                        .iter()
                        .for_each(|text| self.missing.add(format!("endpoint {}: {text}", endpoint.address)));
                    if reply.warnings.is_empty() {
                        complete.push(endpoint);
                    }
                    replies.push(reply);
                }
                Outcome::Failed(members) => failed.push(members),
            }
        }
        for members in failed {
            let replica =
                members.iter().find_map(|(member, _)| self.replica_of(member, &complete, needed, &request.matchers));
            for (endpoint, error) in members {
                match replica {
                    None => self.missing.add(format!("{endpoint} has failed, its samples are missing: {error}")),
                    Some(replica) => {
                        let info =
                            format!("{endpoint} has failed, but its replica {} has answered: {error}", replica.address);
                        self.infos.lock().insert(info);
                    }
                }
            }
        }
        Ok(replies)
    }

    async fn ask_one_of(&self, members: &[Arc<Endpoint>], request: &Request) -> Result<Outcome, SelectError> {
        let mut failures = Vec::new();
        for member in members {
            match member.call(request, &self.budget).await {
                Ok(reply) => {
                    self.count(&member.address, &reply);
                    return Ok(Outcome::Answered(member.clone(), reply));
                }
                Err(CallError::NoMemory(error)) => return Err(error.into()),
                Err(error) => failures.push((member.clone(), error)),
            }
        }
        Ok(Outcome::Failed(failures))
    }

    fn replica_of<'a>(
        &self,
        failed: &Endpoint,
        complete: &'a [Arc<Endpoint>],
        range: TimeRange,
        matchers: &[Matcher],
    ) -> Option<&'a Arc<Endpoint>> {
        let failed = failed.announced()?;
        complete.iter().find(|other| {
            other.announced().is_some_and(|other| is_replica(&other, &failed, range, matchers, &self.replica_labels))
        })
    }

    pub(crate) async fn ask_remotes(&self, targets: &Targets, request: &Request) -> Result<Vec<Reply>, SelectError> {
        let query = |range| Query { range, matchers: request.matchers.clone(), is_labels_only: request.skip_chunks };
        let calls: Vec<_> =
            targets.remotes.iter().map(|(remote, range)| self.ask_remote(remote, query(*range)).boxed()).collect();
        let replies: Vec<Option<Reply>> =
            stream::iter(calls).buffer_unordered(CONCURRENT_CALLS_MAX).try_collect().await?;
        Ok(replies.into_iter().flatten().collect())
    }

    async fn ask_remote(&self, remote: &Remote, query: Query) -> Result<Option<Reply>, SelectError> {
        match remote.read(query, &self.budget).await {
            Ok(reply) => {
                self.count(&remote.name, &reply);
                return Ok(Some(reply));
            }
            Err(CallError::NoMemory(error)) => return Err(error.into()),
            Err(error) if remote.config.read_recent => self.missing.add(remote.warning(&error)),
            // It only has old history, so rules go on, as they do in Prometheus.
            Err(error) => self.missing.add_permanent(remote.warning(&error)),
        }
        Ok(None)
    }

    /// The cluster's own series that have a replica label. Without it they have other ids, so they cannot be streamed.
    pub(crate) async fn own_replicas(
        &self,
        own: &dyn Queryable,
        request: &SelectRequest,
    ) -> Result<Vec<Reply>, SelectError> {
        let mut reply = Reply::new(self.budget.charge());
        for (at, name) in self.replica_labels.iter().enumerate() {
            let mut request = request.clone();
            request.matchers.push(Matcher::new(name, model::MatchOp::NotEqual, "").expect("it has no pattern"));
            request.matchers.extend(self.replica_labels[..at].iter().map(|earlier| Matcher::equal(earlier, "")));
            let mut selection = own.select(request);
            while let Some(batch) = selection.next().await {
                // Foreign buckets match the label, and then remove it.
                for Series { labels, chunks, .. } in
                    batch?.into_iter().filter(|series| series.labels.get(name).is_some())
                {
                    let series = RawSeries { labels, chunks };
                    reply.charge.add(series.memory_bytes())?;
                    reply.series.push(series);
                }
            }
            selection.copy_missing(&self.missing);
        }
        Ok(vec![reply])
    }

    fn count(&self, name: &str, reply: &Reply) {
        if let Some(sources) = &self.sources {
            let counted = |series: &RawSeries| Series {
                id: SeriesId(0),
                labels: series.labels.clone(),
                chunks: series.chunks.clone(),
            };
            sources.add(&format!("endpoint {name}"), &reply.series.iter().map(counted).collect());
        }
    }
}
