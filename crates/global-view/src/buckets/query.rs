//! A store of our own and the foreign buckets as one `Queryable`.

use std::collections::BTreeSet;
use std::sync::Arc;

use block::{Block, ReadError};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryFutureExt};
use model::{Labels, Matcher, SeriesId, TimeRange};
use parking_lot::Mutex;
use storage::{
    Chunk, DividedSelection, Division, LabelQuery, LabelQueryAnswer, Missing, Part, Queryable, Revision,
    RevisionRequest, SelectError, SelectRequest, Selection, Series, SeriesBatch, Size, Sources, WantedSamples,
    divide_beside,
};

use crate::ForeignBuckets;
use crate::buckets::{Margin, Plan};
use crate::collect::{ReplicatedSeries, SeriesCollector, collect};
use crate::reading::SourceBlock;

/// Maximum number of series in a batch.
const BATCH_SERIES: usize = 512;

type Answer = BoxFuture<'static, Result<LabelQueryAnswer, SelectError>>;

/// The own series come first where replicas are merged. A query that no foreign block can match is passed on as it is.
pub struct WithForeign {
    own: Arc<dyn Queryable>,
    pub(crate) buckets: ForeignBuckets,
}

impl WithForeign {
    pub fn new(own: Arc<dyn Queryable>, buckets: ForeignBuckets) -> WithForeign {
        WithForeign { own, buckets }
    }

    fn plan(&self, request: &SelectRequest) -> Plan {
        let margin = if request.samples == WantedSamples::None { Margin::None } else { Margin::Replicas };
        self.buckets.plan(&request.tenant, request.range, std::slice::from_ref(&request.matchers), margin)
    }

    fn select_with(&self, request: SelectRequest, sources: Option<Sources>) -> Selection {
        let plan = self.plan(&request);
        let own = self.own.clone();
        let counted = sources.clone();
        let select_own = move |request| match counted {
            Some(sources) => own.select_counted(request, sources),
            None => own.select(request),
        };
        if plan.is_empty() {
            return select_own(request);
        }
        let missing = Missing::new();
        let collecting = self.collect(plan, &request, sources, &missing);
        let reported = missing.clone();
        let series = collecting.map_ok(|foreign| SeriesMerger::stream(foreign, select_own, request, missing));
        Selection::new(series.try_flatten_stream().boxed(), reported)
    }

    /// Reads the foreign series. Rules do not wait for what is missing of another system.
    fn collect(
        &self,
        plan: Plan,
        request: &SelectRequest,
        sources: Option<Sources>,
        missing: &Missing,
    ) -> BoxFuture<'static, Result<SeriesCollector, SelectError>> {
        let reader = self.buckets.reader.clone();
        let budget = self.buckets.budget.clone();
        let missing = missing.clone();
        let report = move |(foreign, warnings): (SeriesCollector, Vec<String>)| {
            plan.warnings.into_iter().chain(warnings).for_each(|warning| missing.add_permanent(warning));
            foreign
        };
        collect(reader, budget, plan.blocks, request.clone(), sources).map_ok(report).boxed()
    }

    /// Adds what `read` finds in each block to the own answer. `read` gets the matchers that are left to the block.
    fn labels(
        &self,
        own: Answer,
        query: LabelQuery,
        read: impl Fn(&SourceBlock, &Block, &[Vec<Matcher>]) -> Result<Vec<String>, ReadError> + Send + Sync + 'static,
    ) -> Answer {
        let plan = self.buckets.plan(&query.tenant, query.range, &query.matcher_sets, Margin::None);
        if plan.is_empty() {
            return own;
        }
        let values = Arc::new(Mutex::new(BTreeSet::new()));
        let found = values.clone();
        let foreign = self.buckets.reader.clone().read_all(plan.blocks, move |located, block| {
            let labels = &located.block.labels;
            let sets = query.matcher_sets.iter().filter(|set| labels.satisfy(set));
            let sets: Vec<_> = sets.map(|set| labels.left_to_block(set)).collect();
            // An empty set matches all series, which the block knows without reading them.
            let of_block = read(located, block, if sets.iter().any(Vec::is_empty) { &[] } else { &sets })?;
            found.lock().extend(of_block);
            Ok(())
        });
        async move {
            let (own, warnings) = futures::future::try_join(own, foreign).await?;
            let mut values = std::mem::take(&mut *values.lock());
            values.extend(own.values);
            let warnings = [own.warnings, plan.warnings, warnings].concat();
            Ok(LabelQueryAnswer { values: values.into_iter().collect(), warnings })
        }
        .boxed()
    }
}

impl Queryable for WithForeign {
    fn select(&self, request: SelectRequest) -> Selection {
        self.select_with(request, None)
    }

    fn select_counted(&self, request: SelectRequest, sources: Sources) -> Selection {
        self.select_with(request, Some(sources))
    }

    fn has_tasks(&self) -> bool {
        self.own.has_tasks()
    }

    fn divide(&self, request: SelectRequest, size: Size) -> Division {
        let plan = self.plan(&request);
        let own = self.own.clone();
        let missing = Missing::new();
        if plan.is_empty() {
            return own.divide(request, size);
        }
        let collecting = self.collect(plan, &request, None, &missing);
        async move {
            let series = match collecting.await {
                Ok(foreign) if foreign.series.is_empty() => {
                    let nothing = Selection::new(futures::stream::empty().boxed(), missing);
                    return divide_beside(own, nothing, request, size).await;
                }
                Ok(foreign) => SeriesMerger::stream(foreign, |request| own.select(request), request, missing.clone()),
                Err(e) => futures::stream::iter([Err(e)]).boxed(),
            };
            DividedSelection::Whole {
                series: Selection::new(series, missing),
                reason: "a foreign bucket has series of this selector",
            }
        }
        .boxed()
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        let plan = self.buckets.plan(&request.tenant, request.range, &request.selectors, Margin::Replicas);
        if !plan.warnings.is_empty() {
            return futures::future::ready(None).boxed();
        }
        // Where replicas are merged, a sample also decides about those in the margin around it.
        let has_replicas = plan.blocks.iter().any(|located| !located.source.replica_labels.is_empty());
        let reach = move |range| if has_replicas { replicas::widened(range) } else { range };
        let own = self.own.revision(&RevisionRequest { range: reach(request.range), ..request.clone() });
        async move {
            let own = own.await?;
            let foreign = plan.blocks.iter().map(|SourceBlock { block, .. }| Part {
                kind: "foreign block",
                id: block.meta.ulid.0,
                version: 0,
                range: block.meta.range(),
            });
            let parts = own.parts.into_iter().chain(foreign).map(|part| Part { range: reach(part.range), ..part });
            let appended_from = own.appended_from.map(|at| reach(TimeRange::new(at, at)).mint);
            Some(Revision { parts: parts.collect(), marks: own.marks, appended_from })
        }
        .boxed()
    }

    fn label_names(&self, query: LabelQuery) -> Answer {
        self.labels(self.own.label_names(query.clone()), query, |located, block, sets| {
            let mut names = block.label_names(sets)?;
            if !names.is_empty() {
                names.extend(located.block.labels.names());
            }
            names.retain(|name| !located.source.replica_labels.contains(name));
            Ok(names)
        })
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> Answer {
        let own = self.own.label_values(name, query.clone());
        let name = name.to_owned();
        self.labels(own, query, move |located, block, sets| match located.block.labels.get(&name) {
            _ if located.source.replica_labels.contains(&name) => Ok(Vec::new()),
            Some(value) => Ok(block.label_names(sets)?.first().map(|_| value.to_owned()).into_iter().collect()),
            None => block.label_values(&name, sets),
        })
    }
}

/// Merges the own series, as they arrive, with the collected ones.
struct SeriesMerger {
    /// `None` after its end.
    own: Option<Selection>,
    /// The rest of the last own batch.
    read: std::vec::IntoIter<Series>,
    foreign: SeriesCollector,
    missing: Missing,
    request: SelectRequest,
    returned: usize,
}

/// A series with the chunks of each replica, the preferred one first.
struct UnmergedSeries {
    id: SeriesId,
    labels: Labels,
    replicas: Vec<Vec<Chunk>>,
}

impl SeriesMerger {
    fn stream(
        foreign: SeriesCollector,
        select_own: impl FnOnce(SelectRequest) -> Selection,
        request: SelectRequest,
        missing: Missing,
    ) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
        let is_replicated = |series: &ReplicatedSeries| series.replicas.iter().any(|(replica, _)| !replica.is_empty());
        let mut of_own = request.clone();
        if request.samples != WantedSamples::None && foreign.series.values().any(is_replicated) {
            // The gaps that replicas fill must be known.
            (of_own.range, of_own.samples) = (replicas::widened(request.range), WantedSamples::All);
        }
        let own = Some(select_own(of_own));
        let read = Vec::new().into_iter();
        let next = |mut this: SeriesMerger| async move { Ok(this.next_batch().await?.map(|batch| (batch, this))) };
        futures::stream::try_unfold(SeriesMerger { own, read, foreign, missing, request, returned: 0 }, next).boxed()
    }

    async fn next_batch(&mut self) -> Result<Option<SeriesBatch>, SelectError> {
        loop {
            self.read_own().await?;
            let unmerged = self.take();
            if unmerged.is_empty() {
                return Ok(None);
            }
            let range = self.request.range;
            let samples = self.request.samples;
            let decodes = samples != WantedSamples::None && unmerged.iter().any(|series| series.replicas.len() > 1);
            let merge = move || merge(unmerged, range, samples);
            let batch = if decodes {
                let merged = tokio::task::spawn_blocking(merge).await;
                merged.map_err(|_| SelectError::Unavailable("the merge of replicas".to_owned()))??
            } else {
                merge()?
            };
            self.returned += batch.len();
            if self.returned > self.request.series_max {
                return Err(SelectError::TooManySeries { limit: self.request.series_max });
            }
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
    }

    /// Returns when an own series is at hand, or there is none left.
    async fn read_own(&mut self) -> Result<(), SelectError> {
        while let Some(own) = self.own.as_mut().filter(|_| self.read.as_slice().is_empty()) {
            let next = own.next().await;
            own.copy_missing(&self.missing);
            match next {
                Some(batch) => self.read = batch?.into_iter(),
                None => self.own = None,
            }
        }
        Ok(())
    }

    /// The next series by id, as far as no own series can come before them.
    fn take(&mut self) -> Vec<UnmergedSeries> {
        let mut taken = Vec::new();
        while taken.len() < BATCH_SERIES && (self.own.is_none() || !self.read.as_slice().is_empty()) {
            let own_id = self.read.as_slice().first().map(|series| series.id);
            let foreign = self.foreign.series.first_entry().filter(|first| own_id.is_none_or(|id| *first.key() <= id));
            let Some((id, mut series)) = foreign.map(|first| first.remove_entry()) else {
                let Some(Series { id, labels, chunks }) = self.read.next() else { break };
                taken.push(UnmergedSeries { id, labels, replicas: vec![chunks] });
                continue;
            };
            // The own series has no replica labels. So it is the first replica, with all that have none either.
            if own_id == Some(id) {
                series.of(Labels::empty()).extend(self.read.next().into_iter().flat_map(|own| own.chunks));
            }
            let replicas = series.replicas.into_iter().map(|(_, chunks)| chunks).collect();
            taken.push(UnmergedSeries { id, labels: series.labels, replicas });
        }
        taken
    }
}

/// Leaves out what only lies in the margin around `range`.
fn merge(unmerged: Vec<UnmergedSeries>, range: TimeRange, samples: WantedSamples) -> Result<SeriesBatch, SelectError> {
    let mut batch = Vec::with_capacity(unmerged.len());
    for UnmergedSeries { id, labels, mut replicas } in unmerged {
        if samples == WantedSamples::None {
            batch.push(Series { id, labels, chunks: Vec::new() });
            continue;
        }
        let mut chunks = match replicas.as_mut_slice() {
            [only] => std::mem::take(only),
            _ => replicas::merge(replicas)
                .map_err(|e| SelectError::Unreadable { what: format!("a chunk of {labels}"), reason: e.to_string() })?,
        };
        chunks.retain(|chunk| chunk.mint < range.maxt && range.mint <= chunk.maxt);
        chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        chunks.dedup();
        if !chunks.is_empty() {
            batch.push(Series { id, labels, chunks });
        }
    }
    Ok(batch)
}
