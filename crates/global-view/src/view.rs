//! The cluster and its external sources as one `Queryable`.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use deletions::{DeletedSeries, Deletions};
use futures::future::{BoxFuture, try_join, try_join_all};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use limits::Budget;
use model::{DurationMs, MatchOp, Matcher, SeriesId, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use promql_engine::Reservation;
use storage::{
    DividedSelection, Division, LabelQuery, LabelQueryResult, Missing, Queryable, Revision, RevisionPart,
    RevisionRequest, SampleUse, SelectError, SelectRequest, Selection, SelectionSize, WantedLabels, WantedSamples,
};

use crate::dedup::widened;
use crate::merge::{MergeOutput, merge};
use crate::source::{ExternalSource, Infos, ReplicatedSeries, SeriesCollector, ViewContext, ViewMemory};
use crate::{Endpoints, ForeignBuckets, ReplicaLabels, downsampled, tenant_usage};

type ViewLabelFuture = BoxFuture<'static, Result<LabelQueryResult, SelectError>>;

/// What a process reads beside the cluster. The default is nothing.
#[derive(Default)]
pub struct ExternalSources {
    pub endpoints: Option<Arc<Endpoints>>,
    pub buckets: Option<Arc<ForeignBuckets>>,
    pub replica_labels: ReplicaLabels,
    /// These deletions hide the samples of all sources.
    pub deletions: Option<Deletions>,
}

/// Who reads a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewScope {
    /// A query or a rule: all sources, with replicas merged.
    Query,
    /// A query with `dedup=false`: no label is removed.
    Replicas,
    /// `/federate`: like a query, without endpoints.
    Federation,
    /// StoreAPI and remote read. Without endpoints, two clusters can read each other. The client merges replicas, except
    /// those that a bucket names.
    Served,
    /// Like `Served`, without downsampled data. A Thanos querier would take its averages for raw samples, and prefer
    /// them to the aggregates of its store gateway.
    ServedRaw,
}

/// A store that adds the series of external sources to the cluster's own, and merges replicas.
///
/// The API creates a view for each request ([`ExternalSources::view`]); rules share one long-lived view
/// ([`ExternalSources::view_for_rules`]). Each call is planned first. If no source could match and the tenant has no
/// replica labels, the call goes straight to the cluster. Otherwise the view collects the matching series of the
/// sources and the cluster's series with replica labels in memory, then merges them with the stream of the cluster's
/// own series. Once a query is found to be cacheable, its view reads no endpoints. A view persists nothing: endpoints
/// and bucket listings belong to [`ExternalSources`], which outlives it.
#[derive(Clone)]
pub struct GlobalView {
    own: Arc<dyn Queryable>,
    external: Arc<ExternalSources>,
    scope: ViewScope,
    account: Account,
}

#[derive(Clone)]
enum Account {
    Query(Arc<Query>),
    /// The view of rules outlives its queries, which belong to many tenants.
    Rules(Budget),
}

/// What the selectors of a query share.
struct Query {
    memory: Budget,
    infos: Arc<Mutex<Infos>>,
    /// Set when the query was found to be cacheable. It then ignores endpoints that are discovered while it runs.
    is_cached: AtomicBool,
}

/// The plan for a call that does not go straight to the cluster.
struct Plan {
    sources: Vec<Arc<dyn ExternalSource>>,
    context: ViewContext,
}

impl ExternalSources {
    /// A view for one request. What it collects counts in `memory`.
    pub fn view(self: &Arc<Self>, own: Arc<dyn Queryable>, scope: ViewScope, memory: Budget) -> GlobalView {
        let query = Query { memory, infos: Arc::default(), is_cached: AtomicBool::new(false) };
        GlobalView { own, external: self.clone(), scope, account: Account::Query(Arc::new(query)) }
    }

    /// Whether there are endpoints, entries of `remote_read` or foreign buckets.
    pub fn has_other_systems(&self) -> bool {
        self.buckets.is_some() || self.endpoints.as_ref().is_some_and(|all| !all.is_empty())
    }

    /// A view for all evaluations of rules. What it collects counts in the budget of rules.
    pub fn view_for_rules(self: &Arc<Self>, own: Arc<dyn Queryable>, memory: Budget) -> Arc<dyn Queryable> {
        let account = Account::Rules(memory);
        Arc::new(GlobalView { own, external: self.clone(), scope: ViewScope::Query, account })
    }
}

impl GlobalView {
    /// Info annotations: the endpoints that have failed without data loss, and the time that was read downsampled.
    pub fn infos(&self) -> Vec<String> {
        match &self.account {
            Account::Query(query) => query.infos.lock().to_vec(),
            Account::Rules(_) => Vec::new(),
        }
    }

    /// Whether a selection of this tenant may hold all its series in memory before it returns the first.
    pub fn may_collect(&self, tenant: &TenantId) -> bool {
        !self.sources(tenant).is_empty() || !self.replica_labels(tenant).is_empty()
    }

    fn replica_labels(&self, tenant: &TenantId) -> Vec<String> {
        match self.scope {
            ViewScope::Query | ViewScope::Federation => self.external.replica_labels.for_tenant(tenant),
            ViewScope::Replicas | ViewScope::Served | ViewScope::ServedRaw => Vec::new(),
        }
    }

    fn sources(&self, tenant: &TenantId) -> Vec<Arc<dyn ExternalSource>> {
        let mut sources: Vec<Arc<dyn ExternalSource>> = Vec::new();
        if let Some(buckets) = self.external.buckets.as_ref().filter(|buckets| buckets.are_read_by(tenant)) {
            sources.push(buckets.clone());
        }
        if !tenant.is_anonymous() {
            return sources;
        }
        let is_cached = matches!(&self.account, Account::Query(query) if query.is_cached.load(Ordering::Relaxed));
        let reads_endpoints = matches!(self.scope, ViewScope::Query | ViewScope::Replicas) && !is_cached;
        if let Some(endpoints) = self.external.endpoints.as_ref().filter(|all| reads_endpoints && !all.is_empty()) {
            sources.push(endpoints.clone());
        }
        sources
    }

    /// `None` if the cluster's own series are the result, unchanged.
    fn plan(&self, tenant: &TenantId, range: TimeRange, selectors: &[Vec<Matcher>]) -> Option<Plan> {
        let mut sources = self.sources(tenant);
        let replica_labels = self.replica_labels(tenant);
        if sources.is_empty() && replica_labels.is_empty() {
            return None;
        }
        let (memory, infos) = match &self.account {
            Account::Query(query) => (ViewMemory::new(Reservation::new(&query.memory)), query.infos.clone()),
            Account::Rules(memory) => (ViewMemory::for_rule(&memory.for_tenant(tenant)), Arc::default()),
        };
        let context = ViewContext {
            tenant: tenant.clone(),
            replica_labels,
            scope: self.scope,
            memory,
            missing: Missing::new(),
            infos,
            sources: None,
        };
        sources.retain(|source| selectors.iter().any(|matchers| source.matches(range, matchers, &context)));
        (!sources.is_empty() || !context.replica_labels.is_empty()).then_some(Plan { sources, context })
    }

    fn usage_redirection(&self, tenant: &TenantId, matchers: &[Matcher]) -> Option<(TenantId, Matcher)> {
        tenant_usage::redirection(&self.external.replica_labels.tenants, tenant, matchers)
    }

    fn reads_usage(&self, request: &SelectRequest) -> bool {
        self.usage_redirection(&request.tenant, &request.matchers).is_some()
    }

    /// Redirects a query whose selectors all name usage metrics.
    fn with_usage(&self, mut query: LabelQuery) -> LabelQuery {
        let each = query.matcher_sets.iter().map(|matchers| self.usage_redirection(&query.tenant, matchers));
        if let Some((store, own)) = Option::<Vec<_>>::from_iter(each).and_then(|mut all| all.pop()) {
            query.tenant = store;
            query.matcher_sets.iter_mut().for_each(|matchers| matchers.push(own.clone()));
        }
        query
    }

    fn plan_select(&self, request: &SelectRequest) -> Option<Plan> {
        self.plan(&request.tenant, request.range, std::slice::from_ref(&request.matchers))
    }

    async fn collect(
        &self,
        plan: &Plan,
        request: &SelectRequest,
    ) -> Result<BTreeMap<SeriesId, ReplicatedSeries>, SelectError> {
        let all_deleted = self.external.deletions.as_ref().map(Deletions::current).unwrap_or_default();
        let deleted: Vec<_> = all_deleted.iter().filter(|deleted| deleted.tenant == request.tenant).collect();
        // Only the samples show whether a deletion has left something of a series.
        let needs_no_samples = request.samples == WantedSamples::None
            && !deleted.iter().any(|deleted| deleted.range.overlaps(&request.range));
        let samples = if needs_no_samples { WantedSamples::None } else { WantedSamples::All };
        let collector = Arc::new(SeriesCollector {
            request: SelectRequest { samples, labels: WantedLabels::All, ..request.clone() },
            used: sample_use(request),
            context: plan.context.clone(),
            deleted: deleted.into_iter().collect::<DeletedSeries>(),
            series: Mutex::default(),
        });
        let of_sources = try_join_all(plan.sources.iter().map(|source| source.collect(&collector)));
        try_join(of_sources, self.collect_own_replicas(&collector)).await?;
        Ok(std::mem::take(&mut *collector.series.lock()))
    }

    /// Collects the cluster's own series that have a replica label. Removing the label changes their ids, so they
    /// cannot be streamed.
    async fn collect_own_replicas(&self, collector: &SeriesCollector) -> Result<(), SelectError> {
        let names = &collector.context.replica_labels;
        for (at, name) in names.iter().enumerate() {
            let mut request = for_merging(&collector.request);
            request.matchers.push(Matcher::new(name, MatchOp::NotEqual, "").expect("it has no pattern"));
            request.matchers.extend(names[..at].iter().map(|earlier| Matcher::equal(earlier, "")));
            let mut selection = self.own.select(request);
            while let Some(batch) = selection.try_next().await? {
                batch.into_iter().try_for_each(|series| collector.add_own(&series.labels, series.chunks))?;
            }
            selection.copy_missing(&collector.context.missing);
        }
        Ok(())
    }

    fn merged(
        &self,
        collected: BTreeMap<SeriesId, ReplicatedSeries>,
        request: SelectRequest,
        context: ViewContext,
    ) -> Selection {
        let own = if collected.is_empty() { request.clone() } else { for_merging(&request) };
        let mut own = self.own.select(for_own(own));
        if !collected.is_empty() && !context.replica_labels.is_empty() {
            let names = context.replica_labels.clone();
            own = own.map_batches(move |mut batch| {
                batch.retain(|series| names.iter().all(|name| series.labels.get(name).is_none()));
                Ok(batch)
            });
        }
        let missing = context.missing.clone();
        Selection::new(merge(collected, own, MergeOutput { used: sample_use(&request), request, context }), missing)
    }

    /// Adds the names or values of the sources to `own`.
    fn labels(&self, name: Option<String>, mut query: LabelQuery, own: ViewLabelFuture) -> ViewLabelFuture {
        if query.matcher_sets.is_empty() {
            query.matcher_sets.push(Vec::new());
        }
        let Some(Plan { sources, context }) = self.plan(&query.tenant, query.range, &query.matcher_sets) else {
            return own;
        };
        async move {
            let external = try_join_all(sources.iter().map(|source| source.labels(name.as_deref(), &query, &context)));
            let (own, external) = try_join(own, external).await?;
            let values: BTreeSet<String> = own.values.into_iter().chain(external.into_iter().flatten()).collect();
            own.missing.add_all(&context.missing);
            Ok(LabelQueryResult { values: values.into_iter().collect(), missing: own.missing })
        }
        .boxed()
    }
}

impl Queryable for GlobalView {
    fn select(&self, mut request: SelectRequest) -> Selection {
        if let Some((store, own)) = self.usage_redirection(&request.tenant, &request.matchers) {
            request.tenant = store;
            request.matchers.push(own);
        }
        let Some(mut plan) = self.plan_select(&request) else { return self.own.select(for_own(request)) };
        plan.context.sources = request.sources.clone();
        let view = self.clone();
        let missing = plan.context.missing.clone();
        let series = async move {
            let collected = view.collect(&plan, &request).await?;
            Ok::<_, SelectError>(view.merged(collected, request, plan.context))
        };
        Selection::new(series.try_flatten_stream().boxed(), missing)
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        if request.selectors.iter().any(|matchers| self.usage_redirection(&request.tenant, matchers).is_some()) {
            return ready(None).boxed();
        }
        let plan = self.plan(&request.tenant, request.range, &request.selectors);
        let mut parts = Vec::new();
        if let Some(Plan { sources, context }) = &plan {
            for source in sources {
                let Some(more) = source.revision(request.range, &request.selectors, context) else {
                    return ready(None).boxed();
                };
                parts.extend(more);
            }
            if !context.replica_labels.is_empty() {
                let mut hasher = DefaultHasher::new();
                context.replica_labels.hash(&mut hasher);
                let range = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
                parts.push(RevisionPart { kind: "replica labels", id: hasher.finish().into(), version: 0, range });
            }
        }
        if let Account::Query(query) = &self.account {
            query.is_cached.store(true, Ordering::Relaxed);
        }
        if plan.is_none() {
            return self.own.revision(request);
        }
        // A sample also decides about those of other replicas in the margin around it.
        // A deletion hides a whole window of downsampled history, whose sample is repeated for another one.
        let has_sources = plan.is_some_and(|plan| !plan.sources.is_empty());
        let reach = DurationMs(if has_sources { 2 * downsampled::RESOLUTION_MAX.0 } else { 0 });
        let range = widened(request.range);
        let range = TimeRange::new(TimestampMs(range.mint.0.saturating_sub(reach.0)), range.maxt);
        let own = self.own.revision(&RevisionRequest { range, ..request.clone() });
        async move {
            let own = own.await?;
            let widen = |part: RevisionPart| {
                let after = if part.kind == "deletion" { reach.0 } else { 0 };
                let range = TimeRange::new(part.range.mint, TimestampMs(part.range.maxt.0.saturating_add(after)));
                RevisionPart { range: widened(range), ..part }
            };
            let parts = own.parts.into_iter().chain(parts).map(widen);
            let appended_from = own.appended_from.map(|at| widened(TimeRange::new(at, at)).mint);
            Some(Revision { parts: parts.collect(), marks: own.marks, appended_from })
        }
        .boxed()
    }

    /// Entries of `remote_read` alone do not count: they have neither replicas nor downsampled data.
    fn depends_on_function(&self, tenant: &TenantId) -> bool {
        let ExternalSources { endpoints, buckets, .. } = &*self.external;
        buckets.as_ref().is_some_and(|buckets| buckets.are_read_by(tenant))
            || tenant.is_anonymous() && endpoints.as_ref().is_some_and(|endpoints| endpoints.has_stores())
            || !self.replica_labels(tenant).is_empty()
    }

    fn can_narrow(&self, request: &SelectRequest) -> bool {
        !self.reads_usage(request) && self.plan_select(request).is_none() && self.own.can_narrow(request)
    }

    fn cut(&self) -> Option<storage::WriteCut> {
        self.own.cut()
    }

    fn has_tasks(&self) -> bool {
        self.own.has_tasks()
    }

    /// Reads the external sources first. Tasks do not see external series, so the selection is divided only if there
    /// are none.
    fn divide(&self, request: SelectRequest, size: SelectionSize) -> Division {
        if self.reads_usage(&request) {
            let reason = "another tenant stores the series of this selector";
            return ready(DividedSelection::Whole { series: self.select(request), reason }).boxed();
        }
        let Some(plan) = self.plan_select(&request) else { return self.own.divide(for_own(request), size) };
        let view = self.clone();
        async move {
            let series = match view.collect(&plan, &request).await {
                Err(error) => Selection::from(stream::iter([Err(error)]).boxed()),
                Ok(collected) if !collected.is_empty() => view.merged(collected, request, plan.context),
                Ok(_) => return with_missing(view.own.divide(for_own(request), size).await, plan.context.missing),
            };
            DividedSelection::Whole {
                series,
                reason: "endpoints, foreign buckets or replicas have series of this selector",
            }
        }
        .boxed()
    }

    fn label_names(&self, query: LabelQuery) -> ViewLabelFuture {
        let query = self.with_usage(query);
        let own = self.own.label_names(query.clone());
        self.labels(None, query, own)
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> ViewLabelFuture {
        let query = self.with_usage(query);
        let own = self.own.label_values(name, query.clone());
        self.labels(Some(name.to_owned()), query, own)
    }
}

fn sample_use(request: &SelectRequest) -> Option<SampleUse> {
    match request.samples {
        WantedSamples::For(used) => Some(used),
        WantedSamples::Windows(windows) => windows.used,
        WantedSamples::Newest => Some(SampleUse::Lookback),
        WantedSamples::None | WantedSamples::All => None,
    }
}

/// Adapts a request for the cluster, which has the same samples for all functions.
fn for_own(request: SelectRequest) -> SelectRequest {
    match request.samples {
        WantedSamples::For(_) => SelectRequest { samples: WantedSamples::All, ..request },
        WantedSamples::None | WantedSamples::Newest | WantedSamples::All | WantedSamples::Windows(_) => request,
    }
}

/// The request that gets all that merging needs: other series come between the first ones, and gaps must be known.
fn for_merging(request: &SelectRequest) -> SelectRequest {
    let request = SelectRequest { labels: WantedLabels::All, ..request.clone() };
    if request.samples == WantedSamples::None {
        return request;
    }
    SelectRequest { range: widened(request.range), samples: WantedSamples::All, ..request }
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
