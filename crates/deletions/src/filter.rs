//! A store without the samples that were deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use compaction::without_deleted;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use model::TimeRange;
use storage::{DividedSelection, Division, SelectionSize};
use storage::{
    ImportedBlocks, LabelQuery, LabelQueryResult, Missing, Queryable, SelectError, SelectRequest, Selection,
    SeriesBatch, WantedLabels, WantedSamples,
};
use storage::{Revision, RevisionPart, RevisionRequest};

use crate::tasks::without_deleted_tasks;
use crate::{DeletedRange, DeletedSeries, Deletions};

/// Filters the responses of a store. Names and values of labels are not filtered: as in Prometheus, they disappear with
/// the samples themselves.
///
/// All deletions are applied to the whole response. Blocks that some deletions spare are read once more, and filtered
/// only by the other deletions. So a failure can leave spared samples out, with a warning, but cannot bring deleted
/// ones back.
#[derive(Clone)]
pub struct WithoutDeleted {
    store: Arc<dyn Queryable>,
    imports: Vec<Arc<dyn ImportedBlocks>>,
    deletions: Deletions,
}

impl WithoutDeleted {
    /// Hides deleted samples of `store`, whose blocks are in `imports`.
    pub fn new(
        store: Arc<dyn Queryable>,
        imports: Vec<Arc<dyn ImportedBlocks>>,
        deletions: Deletions,
    ) -> WithoutDeleted {
        WithoutDeleted { store, imports, deletions }
    }

    /// The deletions that may concern the response.
    fn matching(&self, request: &SelectRequest) -> Arc<[DeletedRange]> {
        let may_match = |deleted: &&DeletedRange| deleted.may_match(&request.tenant, request.range, &request.matchers);
        self.deletions.current().iter().filter(may_match).cloned().collect()
    }

    /// Whether one of `deleted` may spare a block of the response.
    async fn may_spare(&self, deleted: &[DeletedRange], request: &SelectRequest) -> bool {
        let missing = Missing::new();
        for blocks in &self.imports {
            let listed = blocks.list(&request.tenant, request.range, &missing).await;
            if listed.iter().any(|block| deleted.iter().any(|deleted| deleted.spares(block))) {
                return true;
            }
        }
        !missing.to_vec().is_empty()
    }
}

/// The series of the blocks that some of `deleted` spare, without the samples of the deletions that do apply.
fn spared(
    blocks: Arc<dyn ImportedBlocks>,
    deleted: Arc<[DeletedRange]>,
    request: SelectRequest,
    samples: WantedSamples,
) -> Selection {
    let missing = Missing::new();
    let range = request.range;
    let reported = missing.clone();
    let series = async move {
        // Group the blocks by the indices of the deletions that apply to them.
        let mut classes: BTreeMap<Vec<usize>, Vec<u128>> = BTreeMap::new();
        for block in blocks.list(&request.tenant, range, &missing).await {
            if deleted.iter().any(|deleted| deleted.spares(&block)) {
                let applied = (0..deleted.len()).filter(|at| !deleted[*at].spares(&block));
                classes.entry(applied.collect()).or_default().push(block.block);
            }
        }
        Selection::merged(classes.into_iter().map(|(applied, names)| {
            let series: DeletedSeries = applied.into_iter().map(|at| &deleted[at]).collect();
            let all = Selection::from(blocks.select_blocks(names, request.clone(), &missing));
            all.map_batches(move |batch| filter(batch, &series, range, samples))
        }))
    };
    Selection::new(series.flatten_stream().boxed(), reported)
}

/// The request whose response [`filter`] needs. It has all labels, to match the deletions.
pub(crate) fn widened(request: SelectRequest, deleted: impl IntoIterator<Item = TimeRange>) -> SelectRequest {
    // A deletion that reaches back to the start of the range leaves the newest sample, or none.
    let needs_only_newest = matches!(request.samples, WantedSamples::None | WantedSamples::Newest)
        && deleted.into_iter().all(|deleted| deleted.mint <= request.range.mint);
    let samples = if needs_only_newest { WantedSamples::Newest } else { WantedSamples::All };
    SelectRequest { labels: WantedLabels::All, samples, ..request }
}

pub(crate) fn filter(
    batch: SeriesBatch,
    deleted: &DeletedSeries,
    range: TimeRange,
    samples: WantedSamples,
) -> Result<SeriesBatch, SelectError> {
    let mut left = Vec::with_capacity(batch.len());
    for mut series in batch {
        let ranges = deleted.ranges(&series.labels);
        if !ranges.is_empty() {
            let mut chunks = Vec::with_capacity(series.chunks.len());
            for chunk in series.chunks {
                let without = without_deleted(chunk, &ranges).map_err(|e| SelectError::Unreadable {
                    what: format!("a chunk of {}", series.labels),
                    reason: e.to_string(),
                })?;
                chunks.extend(without.into_iter().filter(|chunk| chunk.mint < range.maxt && range.mint <= chunk.maxt));
            }
            series.chunks = chunks;
            if series.chunks.is_empty() {
                continue;
            }
        }
        if samples == WantedSamples::None {
            series.chunks.clear();
        }
        left.push(series);
    }
    Ok(left)
}

impl Queryable for WithoutDeleted {
    fn select(&self, request: SelectRequest) -> Selection {
        let deleted = self.matching(&request);
        if deleted.is_empty() {
            return self.store.select(request);
        }
        let range = request.range;
        let samples = request.samples;
        let request = widened(request, deleted.iter().map(|deleted| deleted.range));
        let series: DeletedSeries = deleted.iter().collect();
        let left = self.store.select(request.clone()).map_batches(move |batch| filter(batch, &series, range, samples));
        let spared =
            |blocks: &Arc<dyn ImportedBlocks>| spared(blocks.clone(), deleted.clone(), request.clone(), samples);
        Selection::merged([left].into_iter().chain(self.imports.iter().map(spared)))
    }

    fn can_narrow(&self, request: &SelectRequest) -> bool {
        self.store.can_narrow(request)
    }

    fn cut(&self) -> Option<storage::WriteCut> {
        self.store.cut()
    }

    fn has_tasks(&self) -> bool {
        self.store.has_tasks()
    }

    fn divide(&self, request: SelectRequest, size: SelectionSize) -> Division {
        let deleted = self.matching(&request);
        if deleted.is_empty() {
            return self.store.divide(request, size);
        }
        let this = self.clone();
        async move {
            if this.may_spare(&deleted, &request).await {
                return DividedSelection::Whole {
                    series: this.select(request),
                    reason: "a deletion spares imported blocks",
                };
            }
            let range = request.range;
            let samples = request.samples;
            let request = widened(request, deleted.iter().map(|deleted| deleted.range));
            without_deleted_tasks(this.store.divide(request, size).await, &deleted, range, samples)
        }
        .boxed()
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        let may_match = |deleted: &&DeletedRange| {
            request.selectors.iter().any(|matchers| deleted.may_match(&request.tenant, request.range, matchers))
        };
        let part = |deleted: &DeletedRange| RevisionPart {
            kind: "deletion",
            id: deleted.id.into(),
            version: 0,
            range: deleted.range,
        };
        let parts: Vec<RevisionPart> = self.deletions.current().iter().filter(may_match).map(part).collect();
        let of_store = self.store.revision(request);
        async move {
            let mut revision = of_store.await?;
            revision.parts.extend(parts);
            Some(revision)
        }
        .boxed()
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.store.label_names(query)
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.store.label_values(name, query)
    }
}

#[cfg(test)]
mod tests {
    use chunkenc::{XorDecoder, XorEncoder};
    use cluster::{ClusterCommand, ClusterId, ClusterMap, Deletion, Feature, ReplicatedState};
    use futures::{StreamExt, TryStreamExt};
    use model::{Labels, SeriesId, TenantId, TimestampMs};
    use storage::{Chunk, ChunkEncoding, Missing, Series, Shard};
    use tokio::sync::watch;

    use super::*;

    /// Two series with samples at 1 to 9.
    struct Fixed;

    impl Queryable for Fixed {
        fn select(&self, request: SelectRequest) -> Selection {
            let one = |(id, n): (u128, &str)| {
                let mut encoder = XorEncoder::new();
                let newest = request.range.maxt.0 - 1;
                let times = if request.samples == WantedSamples::Newest { newest..=newest } else { 1..=9 };
                let mint = TimestampMs(*times.start());
                let maxt = TimestampMs(*times.end());
                times.for_each(|t| encoder.append(t, 1.0));
                let chunk = Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() };
                let chunks = if request.samples == WantedSamples::None { Vec::new() } else { vec![chunk] };
                Series { id: SeriesId(id), labels: Labels::from_pairs([("n", n)]).unwrap(), chunks }
            };
            let batches = [(1, "a"), (2, "b")].map(|series| Ok(vec![one(series)]));
            Selection::new(futures::stream::iter(batches).boxed(), Missing::from_iter(["something"]))
        }
        fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
            unreachable!("not asked")
        }
        fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
            unreachable!("not asked")
        }
    }

    fn map_with(selector: &str, from: i64, to: i64) -> ClusterMap {
        let mut state = ReplicatedState::default();
        let birth = ClusterCommand::CreateCluster {
            cluster: ClusterId(1),
            partition_count: 1,
            replication_factor: 1,
            bootstrap_ingesters: 1,
        };
        state.apply(1, &birth);
        state.apply(2, &ClusterCommand::EnableFeature { feature: Feature::Compaction, seen: state.map().version() });
        let range = TimeRange::new(TimestampMs(from), TimestampMs(to));
        let tenant = TenantId::anonymous();
        let selector = selector.to_owned();
        state.apply(3, &ClusterCommand::DeleteSeries(Deletion { id: 7, tenant, selector, range, requested: None }));
        state.map().clone()
    }

    async fn read(map: ClusterMap, samples: WantedSamples) -> Vec<(String, Vec<i64>)> {
        let (_sender, map) = watch::channel(Arc::new(map));
        let store = WithoutDeleted::new(Arc::new(Fixed), Vec::new(), Deletions::new(map));
        let mut selection = store.select(SelectRequest {
            tenant: TenantId::anonymous(),
            range: TimeRange::new(TimestampMs(0), TimestampMs(8)),
            matchers: Vec::new(),
            shard: Shard::ALL,
            samples,
            labels: WantedLabels::Named { names: Vec::new(), whole: 0 },
            series_max: 10,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        });
        let batches: Vec<SeriesBatch> = (&mut selection).try_collect().await.unwrap();
        assert!(batches.iter().all(|batch| !batch.is_empty()));
        assert_eq!(selection.missing(), ["something"]);
        let mut found = Vec::new();
        for series in batches.into_iter().flatten() {
            let mut times = Vec::new();
            for chunk in &series.chunks {
                let mut decoder = XorDecoder::new(&chunk.data).unwrap();
                while let Some((t, _)) = decoder.next().unwrap() {
                    times.push(t);
                }
            }
            found.push((series.labels.get("n").unwrap().to_owned(), times));
        }
        found
    }

    #[tokio::test]
    async fn deleted_samples_are_left_out() {
        let all: Vec<i64> = (1..10).collect();
        let names = |names: &[&str], times: Vec<i64>| {
            names.iter().map(|n| ((*n).to_owned(), times.clone())).collect::<Vec<_>>()
        };
        assert_eq!(read(ClusterMap::default(), WantedSamples::All).await, names(&["a", "b"], all.clone()));
        let found = read(map_with(r#"{n="a"}"#, 3, 9), WantedSamples::Newest).await;
        assert_eq!(found, [("a".to_owned(), vec![1, 2, 9]), ("b".to_owned(), all.clone())]);
        // Of the series nothing is left but a sample after the range.
        assert_eq!(read(map_with(r#"{n="a"}"#, 0, 9), WantedSamples::All).await, names(&["b"], all));
        assert_eq!(read(map_with(r#"{n="a"}"#, 0, 9), WantedSamples::None).await, names(&["b"], Vec::new()));
        assert_eq!(read(map_with(r#"{n="a"}"#, 0, 8), WantedSamples::None).await, names(&["b"], Vec::new()));
    }

    #[tokio::test]
    async fn only_the_newest_samples_are_read_if_no_earlier_one_can_replace_them() {
        let newest = |found: Vec<(String, Vec<i64>)>| {
            let within = |(name, times): (String, Vec<i64>)| Some((name, times.into_iter().rfind(|t| *t < 8)?));
            Vec::from_iter(found.into_iter().filter_map(within))
        };
        for from in -1..9 {
            for to in from + 1..11 {
                let map = || map_with(r#"{n="a"}"#, from, to);
                let found = read(map(), WantedSamples::Newest).await;
                let is_filtered = to > 0 && from < 8;
                assert_eq!(found.last().unwrap().1.len(), if is_filtered && from > 0 { 9 } else { 1 }, "{from}..{to}");
                let all = read(map(), WantedSamples::All).await;
                let names = |found: &[(String, Vec<i64>)]| Vec::from_iter(found.iter().map(|one| one.0.clone()));
                assert_eq!(names(&read(map(), WantedSamples::None).await), names(&all), "{from}..{to}");
                assert_eq!(newest(found), newest(all), "{from}..{to}");
            }
        }
    }
}
