//! The cluster and its endpoints as one `Queryable`.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{BoxFuture, try_join, try_join3};
use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use model::{Matcher, TenantId, TimeRange};
use parking_lot::Mutex;
use promql_engine::{MemoryBudget, Precedence};
use read_protocol::store_api::{Method, Request};
use storage::{
    DividedSelection, Division, LabelQuery, LabelQueryAnswer, Missing, Queryable, Revision, RevisionRequest,
    SelectError, SelectRequest, Selection, Size, Sources, WantedLabels, WantedSamples,
};

use crate::Endpoints;
use crate::budget::{Budget, Pool};
use crate::collect::Collector;
use crate::endpoints::Targets;
use crate::merge::{EndpointSeries, blocking};

/// Series that an endpoint may put into one message.
const RESPONSE_BATCH_SERIES: u32 = 64;

/// What becomes of series that differ only in replica labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replicas {
    Merged,
    Separate,
}

/// Passes on every call that no endpoint could match. Endpoints belong to the default tenant; replicas are merged for all.
#[derive(Clone)]
pub struct GlobalView {
    own: Arc<dyn Queryable>,
    endpoints: Arc<Endpoints>,
    replicas: Replicas,
    memory: MemoryBudget,
    /// `None` for the view of rules, which outlives its queries.
    query: Option<Arc<Query>>,
}

/// What the selectors of a query share.
struct Query {
    responses: Pool,
    infos: Arc<Mutex<BTreeSet<String>>>,
    /// Set when the query was found to be cacheable. It then ignores endpoints that are discovered while it runs.
    is_local: AtomicBool,
}

impl Endpoints {
    /// A view for one query. `None` if there is no endpoint to read and no replica label to remove.
    pub fn view(self: &Arc<Self>, own: Arc<dyn Queryable>, replicas: Replicas) -> Option<GlobalView> {
        if self.is_empty() && (replicas == Replicas::Separate || self.options.replica_labels.is_empty()) {
            return None;
        }
        let responses = Pool::new(self.options.limits.query_bytes_max);
        let query = Arc::new(Query { responses, infos: Arc::default(), is_local: AtomicBool::new(false) });
        Some(GlobalView {
            own,
            endpoints: self.clone(),
            replicas,
            memory: self.dependencies.memory.clone(),
            query: Some(query),
        })
    }

    /// A view for all evaluations of rules. The responses for other queries refuse none of them.
    pub fn view_for_rules(self: &Arc<Self>, own: Arc<dyn Queryable>) -> Arc<dyn Queryable> {
        Arc::new(GlobalView {
            own,
            endpoints: self.clone(),
            replicas: Replicas::Merged,
            memory: self.dependencies.memory.clone(),
            query: None,
        })
    }
}

impl GlobalView {
    /// Counts what it collects in this part of the memory of queries.
    pub fn with_memory(self, memory: MemoryBudget) -> GlobalView {
        GlobalView { memory, ..self }
    }

    /// The endpoints that have failed without a loss, because their replicas have answered.
    pub fn infos(&self) -> Vec<String> {
        self.query.iter().flat_map(|query| query.infos.lock().clone()).collect()
    }

    fn replica_labels(&self) -> &[String] {
        if self.replicas == Replicas::Merged { &self.endpoints.options.replica_labels } else { &[] }
    }

    fn read_range(&self, range: TimeRange) -> TimeRange {
        if self.replica_labels().is_empty() { range } else { replicas::widened(range) }
    }

    /// `None` if the cluster's own series are the answer as they are. Otherwise they may have replica labels, which are
    /// removed whether or not an endpoint has the same series.
    fn targets(&self, tenant: &TenantId, range: TimeRange, matchers: &[Matcher]) -> Option<Targets> {
        let is_plain = self.endpoints.is_empty() && self.replica_labels().is_empty();
        if is_plain || self.query.as_ref().is_some_and(|query| query.is_local.load(Ordering::Relaxed)) {
            return None;
        }
        let targets = if tenant.is_anonymous() {
            self.endpoints.targets(self.read_range(range), matchers)
        } else {
            Targets::default()
        };
        (!targets.is_empty() || !self.replica_labels().is_empty()).then_some(targets)
    }

    fn collector(&self, sources: Option<Sources>) -> Collector {
        let endpoints = &self.endpoints;
        let (query, infos, precedence) = match &self.query {
            Some(query) => (query.responses.clone(), query.infos.clone(), Precedence::Normal),
            None => (Pool::new(endpoints.options.limits.query_bytes_max), Arc::default(), Precedence::First),
        };
        let all = endpoints.all_responses.clone();
        let memory = self.memory.clone();
        let budget = Budget { query, all, memory, precedence };
        let replica_labels = self.replica_labels().to_vec();
        Collector { budget, replica_labels, missing: Missing::new(), infos, sources }
    }

    /// The request that gets all that merging needs.
    fn widened(&self, request: &SelectRequest) -> SelectRequest {
        let (range, samples) = match request.samples {
            WantedSamples::None => (request.range, WantedSamples::None),
            WantedSamples::Newest | WantedSamples::All => (self.read_range(request.range), WantedSamples::All),
        };
        SelectRequest { range, samples, labels: WantedLabels::All, ..request.clone() }
    }

    async fn collect(
        &self,
        collector: &Collector,
        targets: Targets,
        request: &SelectRequest,
    ) -> Result<EndpointSeries, SelectError> {
        let wide = self.widened(request);
        let all_deleted =
            self.endpoints.dependencies.deletions.as_ref().map(|deletions| deletions.current()).unwrap_or_default();
        let applies = |deleted: &&deletions::DeletedRange| {
            deleted.tenant == request.tenant && deleted.range.overlaps(&wide.range)
        };
        let deleted: Vec<_> = all_deleted.iter().filter(applies).cloned().collect();
        let call = Request {
            // Only its samples tell whether something is left of a series.
            skip_chunks: request.samples == WantedSamples::None && deleted.is_empty(),
            batch_size: RESPONSE_BATCH_SERIES,
            ..Request::new(Method::Series, wide.range, request.matchers.clone())
        };
        let (mut replies, of_remotes, own) = try_join3(
            collector.ask_stores(&targets, &call, request.range),
            collector.ask_remotes(&targets, &call),
            collector.own_replicas(&*self.own, &wide),
        )
        .await?;
        replies.extend(of_remotes);
        let replica_labels = collector.replica_labels.clone();
        blocking(move || EndpointSeries::new([replies, own], &wide, &replica_labels, &deleted)).await
    }

    fn select_own(&self, request: SelectRequest, sources: Option<Sources>) -> Selection {
        match sources {
            Some(sources) => self.own.select_counted(request, sources),
            None => self.own.select(request),
        }
    }

    fn merged(&self, collected: EndpointSeries, request: SelectRequest, collector: Collector) -> Selection {
        let Collector { replica_labels, missing, sources, .. } = collector;
        let own = if collected.has_replicas() {
            self.select_own(self.widened(&request), sources).map_batches(move |mut batch| {
                batch.retain(|series| replica_labels.iter().all(|name| series.labels.get(name).is_none()));
                Ok(batch)
            })
        } else if collected.is_empty() {
            self.select_own(request.clone(), sources)
        } else {
            // Other series come between the first ones of the response, which need all labels.
            self.select_own(SelectRequest { labels: WantedLabels::All, ..request.clone() }, sources)
        };
        Selection::new(collected.merge(own, request, missing.clone()), missing)
    }

    fn select_all(&self, request: SelectRequest, sources: Option<Sources>) -> Selection {
        let Some(targets) = self.targets(&request.tenant, request.range, &request.matchers) else {
            return self.select_own(request, sources);
        };
        let view = self.clone();
        let collector = self.collector(sources);
        let missing = collector.missing.clone();
        let series = async move {
            let collected = view.collect(&collector, targets, &request).await?;
            Ok::<_, SelectError>(view.merged(collected, request, collector))
        };
        Selection::new(series.try_flatten_stream().boxed(), missing)
    }

    /// Adds the names or values of endpoints to `own`. Replica labels stay, because matchers can use them.
    fn labels(
        &self,
        method: Method,
        label: &str,
        query: &LabelQuery,
        own: BoxFuture<'static, Result<LabelQueryAnswer, SelectError>>,
    ) -> BoxFuture<'static, Result<LabelQueryAnswer, SelectError>> {
        if !query.tenant.is_anonymous() {
            return own;
        }
        let sets = if query.matcher_sets.is_empty() { vec![Vec::new()] } else { query.matcher_sets.clone() };
        let endpoints = self.endpoints.clone();
        let collector = self.collector(None);
        let range = query.range;
        let label = label.to_owned();
        let foreign = async move {
            let mut values = BTreeSet::new();
            let mut charges = Vec::new();
            for matchers in sets {
                let targets = endpoints.targets(range, &matchers);
                if !targets.remotes.is_empty() {
                    // Remote read has no such request. The text is Prometheus'.
                    collector.missing.add("not implemented".to_owned());
                }
                let request = Request { label: label.clone(), ..Request::new(method, range, matchers) };
                for reply in collector.ask_stores(&targets, &request, range).await? {
                    values.extend(reply.texts);
                    charges.push(reply.charge);
                }
            }
            Ok((values, collector.missing.to_vec()))
        };
        async move {
            let (own, (mut values, warnings)) = try_join(own, foreign).await?;
            values.extend(own.values);
            Ok(LabelQueryAnswer { values: values.into_iter().collect(), warnings: [own.warnings, warnings].concat() })
        }
        .boxed()
    }
}

impl Queryable for GlobalView {
    fn select(&self, request: SelectRequest) -> Selection {
        self.select_all(request, None)
    }

    fn select_counted(&self, request: SelectRequest, sources: Sources) -> Selection {
        self.select_all(request, Some(sources))
    }

    /// An endpoint cannot say what has changed.
    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        if request.selectors.iter().any(|matchers| self.targets(&request.tenant, request.range, matchers).is_some()) {
            return ready(None).boxed();
        }
        if let Some(query) = &self.query {
            query.is_local.store(true, Ordering::Relaxed);
        }
        self.own.revision(request)
    }

    fn has_tasks(&self) -> bool {
        self.own.has_tasks()
    }

    /// Endpoints are read first. Tasks know nothing of their series, so there are tasks only if they have none.
    fn divide(&self, request: SelectRequest, size: Size) -> Division {
        let Some(targets) = self.targets(&request.tenant, request.range, &request.matchers) else {
            return self.own.divide(request, size);
        };
        let view = self.clone();
        let collector = self.collector(None);
        async move {
            let series = match view.collect(&collector, targets, &request).await {
                Err(error) => Selection::from(stream::iter([Err(error)]).boxed()),
                Ok(collected) if !collected.is_empty() => view.merged(collected, request, collector),
                Ok(_) => return with_missing(view.own.divide(request, size).await, collector.missing),
            };
            DividedSelection::Whole { series, reason: "endpoints or replicas have series of this selector" }
        }
        .boxed()
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryAnswer, SelectError>> {
        self.labels(Method::LabelNames, "", &query, self.own.label_names(query.clone()))
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryAnswer, SelectError>> {
        self.labels(Method::LabelValues, name, &query, self.own.label_values(name, query.clone()))
    }
}

fn with_missing(divided: DividedSelection, missing: Missing) -> DividedSelection {
    match divided {
        DividedSelection::Whole { series, reason } => DividedSelection::Whole {
            series: Selection::merged([series, Selection::new(stream::empty().boxed(), missing)]),
            reason,
        },
        DividedSelection::Tasks(tasks) => {
            tasks.missing.add_all(&missing);
            DividedSelection::Tasks(tasks)
        }
    }
}
