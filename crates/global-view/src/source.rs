//! The interface between the view and another system, and the collector for that system's series.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use deletions::DeletedSeries;
use futures::future::BoxFuture;
use limits::{Budget, Exceeded, MemoryPurpose};
use model::{DurationMs, Labels, Matcher, SeriesId, TenantId, TimeRange, date};
use parking_lot::Mutex;
use promql_engine::{QueryError, Reservation};
use storage::{Chunk, LabelQuery, Missing, RevisionPart, SampleUse, SelectError, SelectRequest, SelectionSources};

use crate::ViewScope;
use crate::downsampled::CoarseChunk;

/// Memory of a collected series besides its labels and parts.
const SERIES_BYTES: usize = 160;

/// All endpoints, which belong to the default tenant, or all foreign buckets.
pub(crate) trait ExternalSource: Send + Sync {
    /// Whether the source could have series of a selector, or would have a warning about them.
    fn matches(&self, range: TimeRange, matchers: &[Matcher], context: &ViewContext) -> bool;

    /// Gives the series of [`SeriesCollector::request`] to the collector, in any order and in any number of parts.
    fn collect<'a>(&'a self, collector: &'a Arc<SeriesCollector>) -> BoxFuture<'a, Result<(), SelectError>>;

    /// The values of the label `name`, or the names of all labels, in any order.
    fn labels<'a>(
        &'a self,
        name: Option<&'a str>,
        query: &'a LabelQuery,
        context: &'a ViewContext,
    ) -> BoxFuture<'a, Result<Vec<String>, SelectError>>;

    /// What the source's series depend on, for selectors of which one matches. `None` if results must not be cached.
    fn revision(
        &self,
        range: TimeRange,
        selectors: &[Vec<Matcher>],
        context: &ViewContext,
    ) -> Option<Vec<RevisionPart>>;
}

/// The settings and the accounts of one call to the view. Clones share the accounts.
#[derive(Clone)]
pub(crate) struct ViewContext {
    pub(crate) tenant: TenantId,
    /// The labels that are removed from all series.
    pub(crate) replica_labels: Vec<String>,
    pub(crate) scope: ViewScope,
    pub(crate) memory: ViewMemory,
    pub(crate) missing: Missing,
    pub(crate) infos: Arc<Mutex<Infos>>,
    /// For `explain`.
    pub(crate) sources: Option<SelectionSources>,
}

/// A part of the memory of queries. It is released when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct ViewMemory {
    reservation: Reservation,
    kept_bytes: Arc<AtomicU64>,
    kept_bytes_max: u64,
}

impl ViewMemory {
    pub(crate) fn new(reservation: Reservation) -> ViewMemory {
        ViewMemory { reservation, kept_bytes: Arc::default(), kept_bytes_max: u64::MAX }
    }

    /// Memory for a selector of a rule. Rules may take more than queries do, so the memory plan limits each of their
    /// selectors.
    pub(crate) fn for_rule(budget: &Budget) -> ViewMemory {
        let kept_bytes_max = budget.memory().plan().rule_selector_bytes_max() as u64;
        ViewMemory { kept_bytes_max, ..ViewMemory::new(Reservation::new(&budget.for_purpose(MemoryPurpose::Rules))) }
    }

    /// Another part of the same budget, which is released by itself.
    pub(crate) fn sibling(&self) -> ViewMemory {
        ViewMemory { kept_bytes_max: self.kept_bytes_max, ..ViewMemory::new(self.reservation.sibling()) }
    }

    /// Adds bytes that stay until the end.
    pub(crate) fn keep(&self, bytes: usize) -> Result<(), SelectError> {
        if self.kept_bytes.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64 > self.kept_bytes_max {
            let mib = self.kept_bytes_max >> 20;
            return Err(SelectError::Limit(format!(
                "a selector of a rule collects more than {mib} MiB of --memory.limit"
            )));
        }
        self.reservation.keep(bytes as u64).map_err(limit_error)
    }

    /// Reserves this many bytes besides those that are kept.
    pub(crate) fn grow_to(&self, bytes: usize) -> Result<(), SelectError> {
        self.reservation.grow_to(bytes as u64).map_err(limit_error)
    }
}

fn limit_error(error: Exceeded) -> SelectError {
    SelectError::Limit(QueryError::from(error).to_string())
}

/// Info annotations for a result that is complete.
#[derive(Default)]
pub(crate) struct Infos {
    pub(crate) texts: BTreeSet<String>,
    /// The time of downsampled samples, by their resolution.
    downsampled: BTreeMap<DurationMs, TimeRange>,
}

impl Infos {
    /// Notes the part of `span` that lies in `range`.
    pub(crate) fn add_downsampled(&mut self, resolution: DurationMs, span: TimeRange, range: TimeRange) {
        if span.overlaps(&range) {
            let read = TimeRange::new(span.mint.max(range.mint), span.maxt.min(range.maxt));
            let known = self.downsampled.entry(resolution).or_insert(read);
            *known = TimeRange::new(known.mint.min(read.mint), known.maxt.max(read.maxt));
        }
    }

    pub(crate) fn to_vec(&self) -> Vec<String> {
        let text = |(resolution, range): (&DurationMs, &TimeRange)| {
            let [from, to] = [range.mint, range.maxt].map(date::format);
            format!("between {from} and {to}, the result uses data that is downsampled to {resolution}")
        };
        self.texts.iter().cloned().chain(self.downsampled.iter().map(text)).collect()
    }
}

/// Where chunks come from. Each origin is a replica of its own. The order is that of preference.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChunkOrigin {
    /// The cluster itself, and the entries of `remote_read`, which Prometheus merges by timestamp.
    Own,
    Bucket(Arc<str>),
    Endpoint(Arc<str>),
}

/// Some chunks of a series, as a source has them.
pub(crate) struct SourceSeries {
    pub(crate) labels: Labels,
    pub(crate) chunks: Vec<Chunk>,
    pub(crate) coarse: Vec<CoarseChunk>,
}

/// Some chunks that one replica has of a series.
pub(crate) struct ReplicaPart {
    /// The replica labels and the origin. Replicas are preferred in this order.
    pub(crate) replica: (Labels, ChunkOrigin),
    pub(crate) chunks: Vec<Chunk>,
    pub(crate) coarse: Vec<CoarseChunk>,
    /// Deletions that `coarse` still contains.
    pub(crate) deleted: Vec<TimeRange>,
}

/// A series without its replica labels.
pub(crate) struct ReplicatedSeries {
    pub(crate) labels: Labels,
    pub(crate) parts: Vec<ReplicaPart>,
}

/// Collects the series of one selector under their final labels. Nothing depends on the order in which they come.
pub(crate) struct SeriesCollector {
    /// Requests all labels, and either all samples or none. Its range is that of the query, without a margin.
    pub(crate) request: SelectRequest,
    pub(crate) used: Option<SampleUse>,
    pub(crate) context: ViewContext,
    pub(crate) deleted: DeletedSeries,
    /// The lock is held while one series is added.
    pub(crate) series: Mutex<BTreeMap<SeriesId, ReplicatedSeries>>,
}

impl SeriesCollector {
    /// Adds a series of another system, without its deleted samples and without these replica labels. The caller has
    /// counted the bytes of its chunks.
    pub(crate) fn add(
        &self,
        origin: ChunkOrigin,
        series: SourceSeries,
        more_labels: &[String],
    ) -> Result<(), SelectError> {
        let SourceSeries { labels: all, mut chunks, coarse } = series;
        let (labels, replica) = self.split(&all, more_labels);
        let mut deleted = self.deleted.ranges(&all);
        if !replica.is_empty() {
            deleted.extend(self.deleted.ranges(&labels));
        }
        if !deleted.is_empty() && !chunks.is_empty() {
            let mut left = Vec::new();
            for chunk in chunks {
                left.extend(compaction::without_deleted(chunk, &deleted)?);
            }
            if left.is_empty() && coarse.is_empty() {
                return Ok(());
            }
            chunks = left;
        }
        if coarse.is_empty() {
            deleted = Vec::new();
        }
        self.insert(labels, ReplicaPart { replica: (replica, origin), chunks, coarse, deleted })
    }

    /// Adds a series of the cluster. Its store has applied the deletions, some of which spare imported blocks.
    pub(crate) fn add_own(&self, all: &Labels, chunks: Vec<Chunk>) -> Result<(), SelectError> {
        self.context.memory.keep(chunks.iter().map(|chunk| chunk.data.len()).sum())?;
        let (labels, replica) = self.split(all, &[]);
        let replica = (replica, ChunkOrigin::Own);
        self.insert(labels, ReplicaPart { replica, chunks, coarse: Vec::new(), deleted: Vec::new() })
    }

    /// Returns the labels without the replica labels, and the replica labels.
    fn split(&self, all: &Labels, more_labels: &[String]) -> (Labels, Labels) {
        let is_replica = |name: &str| self.context.replica_labels.iter().chain(more_labels).any(|label| label == name);
        if !all.iter().any(|label| is_replica(label.name)) {
            return (all.clone(), Labels::empty());
        }
        (all.retain(|name| !is_replica(name)), all.retain(is_replica))
    }

    fn insert(&self, labels: Labels, part: ReplicaPart) -> Result<(), SelectError> {
        let id = SeriesId::compute(&self.request.tenant, &labels, &mut Vec::new());
        if !self.request.shard.contains(id) {
            return Ok(());
        }
        let mut bytes = 2 * size_of::<ReplicaPart>() + part.replica.0.as_packed().len();
        bytes += part.chunks.capacity() * size_of::<Chunk>() + part.coarse.capacity() * size_of::<CoarseChunk>();
        let mut all = self.series.lock();
        let series = all.entry(id).or_insert_with(|| {
            bytes += SERIES_BYTES + labels.as_packed().len();
            ReplicatedSeries { labels, parts: Vec::with_capacity(1) }
        });
        series.parts.push(part);
        drop(all);
        self.context.memory.keep(bytes)
    }
}

/// Whether a file lists no sources and has no explicit `[]`, as after a failed template.
pub(crate) fn is_blank(text: &str, source_count: usize) -> bool {
    let mut settings = text.lines().filter_map(|line| line.split('#').next());
    source_count == 0 && !settings.any(|line| line.replace(' ', "").contains("[]"))
}

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SelectError> + Send + 'static,
) -> Result<T, SelectError> {
    let panicked = |e: tokio::task::JoinError| SelectError::Unreadable {
        what: "the series of other systems".to_owned(),
        reason: e.to_string(),
    };
    tokio::task::spawn_blocking(work).await.map_err(panicked)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_of_a_rule_takes_a_quarter_of_the_budget() {
        let memory = ViewMemory::for_rule(&Budget::new(MemoryPurpose::Queries, 400 << 20));
        assert!(memory.keep(100 << 20).is_ok());
        assert!(memory.keep(1).unwrap_err().to_string().contains("more than 100 MiB"));
    }
}
