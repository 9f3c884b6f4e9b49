//! Reads series and labels from the blocks that could match.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};

use block::{Block, DownsampledSeries, ReadError};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{DurationMs, Matcher, TimeRange};
use parking_lot::Mutex;
use storage::{LabelQuery, Missing, RevisionPart, SelectError, SelectRequest, SeriesBatch, Shard, WantedSamples};

use super::reading::{BlockReadFailure, SourceBlock};
use super::{ForeignBuckets, Margin, Plan};
use crate::ViewScope;
use crate::downsampled::{CoarseChunk, RESOLUTION_MAX};
use crate::source::{ChunkOrigin, ExternalSource, SeriesCollector, SourceSeries, ViewContext};

/// Series of a downsampled block that are read together. Each has some kilobytes for each day.
const DOWNSAMPLED_BATCH_SERIES: usize = 256;
/// Thanos and Mimir upload no younger samples, so a bucket that cannot be listed fails no query of them.
const UPLOAD_DELAY: DurationMs = DurationMs::hours(1);

impl ExternalSource for ForeignBuckets {
    fn matches(&self, range: TimeRange, matchers: &[Matcher], context: &ViewContext) -> bool {
        let Plan { blocks, warnings } = self.plan(&context.tenant, range, &[matchers.to_vec()], Margin::Samples);
        !blocks.is_empty() || !warnings.is_empty()
    }

    fn collect<'a>(&'a self, collector: &'a Arc<SeriesCollector>) -> BoxFuture<'a, Result<(), SelectError>> {
        async move {
            let request = &collector.request;
            let margin = if request.samples == WantedSamples::None { Margin::None } else { Margin::Samples };
            let mut plan = self.plan(&request.tenant, request.range, std::slice::from_ref(&request.matchers), margin);
            if collector.context.scope == ViewScope::ServedRaw {
                let left_out =
                    Vec::from_iter(plan.blocks.extract_if(.., |located| located.block.resolution().is_some()));
                for located in left_out.iter().filter(|located| adds_samples(located, &plan.blocks, request.range)) {
                    let name = &located.source.name;
                    let warning =
                        format!("foreign bucket {name}: downsampled samples are not served to a Thanos querier");
                    collector.context.missing.add_permanent(warning);
                }
            }
            let reading = Reading { request: request.clone(), collector: Arc::downgrade(collector) };
            self.read_all(plan, request.range, &collector.context, move |located, block| reading.read(located, block))
                .await
        }
        .boxed()
    }

    /// The labels that a bucket removes are not listed.
    fn labels<'a>(
        &'a self,
        name: Option<&'a str>,
        query: &'a LabelQuery,
        context: &'a ViewContext,
    ) -> BoxFuture<'a, Result<Vec<String>, SelectError>> {
        async move {
            let plan = self.plan(&query.tenant, query.range, &query.matcher_sets, Margin::None);
            let texts = Arc::new(Mutex::new(BTreeSet::new()));
            let found = texts.clone();
            let name = name.map(str::to_owned);
            let sets = query.matcher_sets.clone();
            let shared = context.clone();
            let read = move |located: &SourceBlock, block: &Block| {
                for text in texts_of(located, block, name.as_deref(), &sets, replica_labels(located, &shared))? {
                    let bytes = 2 * size_of::<String>() + text.len();
                    if found.lock().insert(text) {
                        shared.memory.keep(bytes).map_err(BlockReadFailure::Query)?;
                    }
                }
                Ok(())
            };
            self.read_all(plan, query.range, context, read).await?;
            Ok(std::mem::take(&mut *texts.lock()).into_iter().collect())
        }
        .boxed()
    }

    fn revision(
        &self,
        range: TimeRange,
        selectors: &[Vec<Matcher>],
        context: &ViewContext,
    ) -> Option<Vec<RevisionPart>> {
        let plan = self.plan(&context.tenant, range, selectors, Margin::Samples);
        let part = |SourceBlock { block, .. }: &SourceBlock| {
            let mut reach = block.meta.range();
            if let Some(resolution) = block.resolution() {
                // Cached steps read no block, and need the info as well.
                context.infos.lock().add_downsampled(resolution, reach, range);
                reach.maxt.0 = reach.maxt.0.saturating_add(RESOLUTION_MAX.0);
            }
            RevisionPart { kind: "foreign block", id: block.meta.ulid.0, version: 0, range: reach }
        };
        plan.warnings.is_empty().then(|| plan.blocks.iter().map(part).collect())
    }
}

/// Whether `coarse` has a time in `range` for which its source has no block among `raw`.
fn adds_samples(coarse: &SourceBlock, raw: &[SourceBlock], range: TimeRange) -> bool {
    let alike =
        raw.iter().filter(|one| Arc::ptr_eq(&one.source, &coarse.source) && one.block.labels == coarse.block.labels);
    let mut covered = Vec::from_iter(alike.map(|one| one.block.meta.range()));
    covered.sort_by_key(|one| one.mint);
    let own = coarse.block.meta.range();
    let extend = |end, one: &TimeRange| if one.mint <= end { one.maxt.max(end) } else { end };
    covered.iter().fold(own.mint.max(range.mint), extend) < own.maxt.min(range.maxt)
}

impl ForeignBuckets {
    /// Reads the blocks of `plan`. Missing blocks fail queries, but no rules.
    async fn read_all(
        &self,
        plan: Plan,
        range: TimeRange,
        context: &ViewContext,
        read: impl Fn(&SourceBlock, &Block) -> Result<(), BlockReadFailure> + Send + Sync + 'static,
    ) -> Result<(), SelectError> {
        let unreadable = self.reader.clone().read_all(plan.blocks, read).await;
        if matches!(unreadable, Err(SelectError::Limit(_))) {
            self.metrics.rejected.inc();
        }
        let is_recent = range.mint >= process::clock::now() - UPLOAD_DELAY;
        let add = if is_recent { Missing::add_permanent } else { Missing::add_foreign };
        plan.warnings.into_iter().for_each(|warning| add(&context.missing, warning));
        unreadable?.into_iter().for_each(|warning| context.missing.add_foreign(warning));
        Ok(())
    }
}

/// The labels that are removed only from the series of this bucket.
fn replica_labels<'a>(located: &'a SourceBlock, context: &ViewContext) -> &'a [String] {
    if context.scope == ViewScope::Replicas { &[] } else { &located.source.mapping.bucket.replica_labels }
}

/// The values of the label `name` in a block, or the names of its labels.
fn texts_of(
    located: &SourceBlock,
    block: &Block,
    name: Option<&str>,
    sets: &[Vec<Matcher>],
    removed: &[String],
) -> Result<Vec<String>, ReadError> {
    let external = &located.block.labels;
    let sets: Vec<_> = sets.iter().filter(|set| external.satisfy(set)).map(|set| external.left_to_block(set)).collect();
    // An empty set matches all series, which the block knows without reading them.
    let sets = if sets.iter().any(Vec::is_empty) { &[] } else { &sets[..] };
    let Some(name) = name else {
        let mut names = block.label_names(sets)?;
        if !names.is_empty() {
            names.extend(external.names());
        }
        names.retain(|name| !removed.contains(name));
        return Ok(names);
    };
    match external.get(name) {
        _ if removed.iter().any(|label| label == name) => Ok(Vec::new()),
        Some(value) => Ok(block.label_names(sets)?.first().map(|_| value.to_owned()).into_iter().collect()),
        None => block.label_values(name, sets),
    }
}

/// Reads the series of one selector, on several threads.
struct Reading {
    request: SelectRequest,
    /// Threads stop when the query is dropped.
    collector: Weak<SeriesCollector>,
}

impl Reading {
    fn read(&self, located: &SourceBlock, block: &Block) -> Result<(), BlockReadFailure> {
        let request = SelectRequest {
            range: located.range,
            matchers: located.block.labels.left_to_block(&self.request.matchers),
            // Ids and the number of series are known only after the labels are.
            shard: Shard::ALL,
            series_max: usize::MAX,
            ..self.request.clone()
        };
        if block.lacks(&request.matchers) {
            return Ok(());
        }
        if let Some(resolution) = located.block.resolution().filter(|_| request.samples != WantedSamples::None) {
            for series in block.postings(&request.matchers)?.chunks(DOWNSAMPLED_BATCH_SERIES) {
                let batch = block.read_downsampled(series, request.range)?;
                self.add_downsampled(located, resolution, batch).map_err(BlockReadFailure::Query)?;
            }
            return Ok(());
        }
        let mut added = Ok(());
        block.select(&request, &mut |batch| {
            added = self.add_raw(located, batch);
            if added.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        added.map_err(BlockReadFailure::Query)
    }

    fn collector(&self) -> Result<Arc<SeriesCollector>, SelectError> {
        self.collector.upgrade().ok_or_else(|| SelectError::Unavailable("the query".to_owned()))
    }

    fn add_raw(&self, located: &SourceBlock, batch: SeriesBatch) -> Result<(), SelectError> {
        let collector = self.collector()?;
        if let Some(sources) = &collector.context.sources {
            sources.add(&format!("bucket {}", located.source.name), &batch);
        }
        let all = batch.into_iter().map(|series| SourceSeries {
            labels: series.labels,
            chunks: series.chunks,
            coarse: Vec::new(),
        });
        add(&collector, located, all)
    }

    fn add_downsampled(
        &self,
        located: &SourceBlock,
        resolution: DurationMs,
        batch: Vec<DownsampledSeries>,
    ) -> Result<(), SelectError> {
        let collector = self.collector()?;
        let all = batch.into_iter().map(|DownsampledSeries { labels, chunks }| {
            let coarse = chunks.into_iter().filter_map(|all| CoarseChunk::new(all, resolution, collector.used));
            SourceSeries { labels, chunks: Vec::new(), coarse: coarse.collect() }
        });
        add(&collector, located, all)
    }
}

fn add(
    collector: &SeriesCollector,
    located: &SourceBlock,
    all: impl Iterator<Item = SourceSeries>,
) -> Result<(), SelectError> {
    let origin = ChunkOrigin::Bucket(located.source.name.as_str().into());
    for series in all {
        let raw_bytes: usize = series.chunks.iter().map(|chunk| chunk.data.len()).sum();
        collector.context.memory.keep(raw_bytes + series.coarse.iter().map(CoarseChunk::bytes).sum::<usize>())?;
        let series = SourceSeries { labels: located.block.labels.added_to(&series.labels), ..series };
        collector.add(origin.clone(), series, replica_labels(located, &collector.context))?;
    }
    Ok(())
}
