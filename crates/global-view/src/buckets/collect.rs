//! Collects the series of foreign blocks under their final labels, within a limit of memory.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use block::Block;
use model::{Labels, SeriesId};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use storage::{Chunk, SelectError, SelectRequest, SeriesBatch, Shard, Sources, WantedLabels, WantedSamples};

use crate::reading::{Failure, Reader, SourceBlock};

/// Memory of a collected series besides its labels and chunks.
const SERIES_BYTES: usize = 256;

/// Memory for foreign buckets.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Bytes of series that one selector collects.
    pub selector_bytes_max: u64,
    /// The same for all running selectors.
    pub total_bytes_max: u64,
    /// Symbols and tables of the blocks that stay open.
    pub open_bytes_max: u64,
}

impl Limits {
    /// The limits of a process with this much memory.
    pub fn within(memory_bytes: Option<u64>) -> Limits {
        let part = |bytes_max: u64, parts: u64| memory_bytes.map_or(bytes_max, |memory| bytes_max.min(memory / parts));
        Limits {
            selector_bytes_max: part(1 << 30, 8),
            total_bytes_max: part(4 << 30, 4),
            open_bytes_max: part(1 << 30, 8),
        }
    }
}

pub(crate) struct Budget {
    limits: Limits,
    used: AtomicU64,
    refused: Counter,
}

/// Bytes of the budget that are in use until this is dropped.
struct Reservation {
    budget: Arc<Budget>,
    bytes: u64,
}

/// A series without its replica labels.
pub(crate) struct ReplicatedSeries {
    pub(crate) labels: Labels,
    /// Chunks by replica labels, the preferred replica first.
    pub(crate) replicas: Vec<(Labels, Vec<Chunk>)>,
}

pub(crate) struct SeriesCollector {
    pub(crate) series: BTreeMap<SeriesId, ReplicatedSeries>,
    reservation: Reservation,
}

impl Budget {
    pub(crate) fn new(limits: Limits, refused: Counter) -> Budget {
        Budget { limits, used: AtomicU64::new(0), refused }
    }
}

impl Reservation {
    fn grow(&mut self, bytes: u64) -> Result<(), SelectError> {
        let Budget { limits, used, refused } = &*self.budget;
        self.bytes += bytes;
        let (who, limit) = match used.fetch_add(bytes, Ordering::Relaxed) + bytes {
            _ if self.bytes > limits.selector_bytes_max => ("a selector", limits.selector_bytes_max),
            total if total > limits.total_bytes_max => ("the running queries", limits.total_bytes_max),
            _ => return Ok(()),
        };
        refused.inc();
        Err(SelectError::Limit(format!(
            "{who} would hold more than {limit} bytes from foreign buckets: select fewer series or a shorter time"
        )))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl ReplicatedSeries {
    /// The chunks of a replica.
    pub(crate) fn of(&mut self, replica: Labels) -> &mut Vec<Chunk> {
        let at = self.replicas.binary_search_by(|(of, _)| of.cmp(&replica)).unwrap_or_else(|at| {
            self.replicas.insert(at, (replica, Vec::new()));
            at
        });
        &mut self.replicas[at].1
    }
}

/// Reads the series of a request from `blocks`. Also returns warnings about those that cannot be read.
pub(crate) async fn collect(
    reader: Arc<Reader>,
    budget: Arc<Budget>,
    blocks: Vec<SourceBlock>,
    request: SelectRequest,
    sources: Option<Sources>,
) -> Result<(SeriesCollector, Vec<String>), SelectError> {
    let empty =
        || SeriesCollector { series: BTreeMap::new(), reservation: Reservation { budget: budget.clone(), bytes: 0 } };
    let collected = Arc::new(Mutex::new(empty()));
    // Threads stop when the query is dropped.
    let collector = Collector { request, sources, collected: Arc::downgrade(&collected) };
    let warnings = reader.read_all(blocks, move |located, block| collector.read(located, block)).await?;
    let collected = std::mem::replace(&mut *collected.lock(), empty());
    Ok((collected, warnings))
}

struct Collector {
    request: SelectRequest,
    sources: Option<Sources>,
    collected: Weak<Mutex<SeriesCollector>>,
}

impl Collector {
    fn read(&self, located: &SourceBlock, block: &Block) -> Result<(), Failure> {
        let has_replicas = !located.source.replica_labels.is_empty();
        let request = SelectRequest {
            range: located.range,
            matchers: located.block.labels.left_to_block(&self.request.matchers),
            // Ids and the number of series are known only after the labels are.
            shard: Shard::ALL,
            series_max: usize::MAX,
            labels: WantedLabels::All,
            samples: match self.request.samples {
                WantedSamples::Newest if has_replicas => WantedSamples::All,
                samples => samples,
            },
            ..self.request.clone()
        };
        let mut added = Ok(());
        if !block.lacks(&request.matchers) {
            block.select(&request, &mut |batch| {
                added = self.add(located, batch);
                if added.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        added.map_err(Failure::Query)
    }

    fn add(&self, SourceBlock { source, block, .. }: &SourceBlock, batch: SeriesBatch) -> Result<(), SelectError> {
        if let Some(sources) = &self.sources {
            sources.add(&format!("bucket {}", source.name), &batch);
        }
        let mut relabelled = Vec::with_capacity(batch.len());
        let mut scratch = Vec::new();
        for series in batch {
            let (labels, replica) = replicas::split(&block.labels.added_to(&series.labels), &source.replica_labels);
            let id = SeriesId::compute(&self.request.tenant, &labels, &mut scratch);
            if self.request.shard.contains(id) {
                relabelled.push((id, labels, replica, series.chunks));
            }
        }
        let shared = self.collected.upgrade().ok_or_else(|| SelectError::Unavailable("the query".to_owned()))?;
        let mut collected = shared.lock();
        let mut bytes = 0;
        for (id, labels, replica, chunks) in relabelled {
            bytes += chunks.iter().map(|chunk| size_of::<Chunk>() + chunk.data.len()).sum::<usize>();
            let series = collected.series.entry(id).or_insert_with(|| {
                bytes += SERIES_BYTES + labels.as_packed().len();
                ReplicatedSeries { labels, replicas: Vec::with_capacity(1) }
            });
            series.of(replica).extend(chunks);
        }
        if collected.series.len() > self.request.series_max {
            return Err(SelectError::TooManySeries { limit: self.request.series_max });
        }
        collected.reservation.grow(bytes as u64)
    }
}
