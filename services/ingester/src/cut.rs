//! Writes the samples of one tenant and time range from the head into a block.

use std::path::Path;
use std::sync::Arc;

use block::{BlockMeta, LocalDirectory, Origin, SymbolsBuilder, WriterLimits};
use deletions::DeletedSeries;
use head::{Head, Order, Selection};
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use replication::range::end_of;
use storage::{Chunk, SelectError, SelectRequest, Series, Shard, WantedLabels, WantedSamples};
use ulid::Ulid;

use crate::Ingester;

/// Postings per series that one pass of the index writer may hold. This bounds its memory by the number of series,
/// which the memory limit bounds.
const POSTINGS_PER_SERIES: usize = 4;
/// Lower bound for the postings of one pass. It saves passes if there are few series with many labels.
const POSTINGS_PER_PASS_MIN: usize = 1 << 18;

/// Why no block was cut.
#[derive(Debug, thiserror::Error)]
pub enum CutError {
    #[error("read head")]
    Select(#[from] SelectError),
    #[error("write block")]
    Write(#[from] block::WriteError),
    #[error("decode a chunk of the head")]
    Decode(#[from] chunkenc::DecodeError),
    #[error("the block has no samples")]
    Empty,
}

impl CutError {
    /// Whether stored data is corrupt, so that a retry fails as well.
    pub(crate) fn is_corruption(&self) -> bool {
        match self {
            CutError::Select(e) => matches!(e, SelectError::Unreadable { .. }),
            CutError::Decode(_) => true,
            CutError::Write(_) | CutError::Empty => false,
        }
    }
}

pub(crate) struct BlockCut<'a> {
    pub(crate) head: &'a Arc<Head>,
    pub(crate) tenant: &'a TenantId,
    pub(crate) range: TimeRange,
    /// Skips chunks that cannot be read, instead of returning an error.
    pub(crate) skip_corrupt: bool,
    /// The number of partitions of the cluster.
    pub(crate) partition_count: u32,
    /// Written to `thanos.extensions` of the block's `meta.json`, with the partitions of its series.
    pub(crate) extensions: serde_json::Value,
}

/// The result of a cut.
pub(crate) struct CutOutcome {
    /// `None` if the tenant has no samples in the range.
    pub(crate) block: Option<BlockMeta>,
    pub(crate) skipped_chunks: usize,
}

impl Ingester {
    /// Writes the samples that are not in blocks yet into a block of each tenant in `folder`.
    pub fn write_open_ranges(&self, folder: &Path) -> Result<(), CutError> {
        let _guard = self.reads.begin();
        let state = self.state();
        let open: Vec<TimestampMs> = self.held_ranges().into_iter().filter(|start| !state.is_dropped(*start)).collect();
        let (Some(first), Some(last), Some((_, newest))) = (open.first(), open.last(), self.head().time_bounds())
        else {
            return Ok(());
        };
        // A Prometheus accepts no sample before the end of its newest block.
        let range = TimeRange::new(*first, end_of(*last).min(newest + DurationMs(1)));
        for tenant in self.head().tenants() {
            let partition_count = self.partition_count;
            let extensions = serde_json::json!({});
            BlockCut { head: self.head(), tenant: &tenant, range, skip_corrupt: false, partition_count, extensions }
                .write(folder, Ulid::generate())?;
        }
        Ok(())
    }
}

impl BlockCut<'_> {
    /// Writes the block `ulid` into `folder`. Memory holds the distinct labels, the references of all series, and the chunks of a
    /// few hundred.
    pub(crate) fn write(&self, folder: &Path, ulid: Ulid) -> Result<CutOutcome, CutError> {
        self.write_without(&DeletedSeries::default(), folder, ulid)
    }

    /// Like [`BlockCut::write`], but leaves out deleted samples.
    pub(crate) fn write_without(
        &self,
        deleted: &DeletedSeries,
        folder: &Path,
        ulid: Ulid,
    ) -> Result<CutOutcome, CutError> {
        // Sorting copies the text of the labels, so it must finish before the symbol table makes its own copy.
        let sorted = self.select(WantedSamples::All, Order::Labels)?;
        let mut symbols = SymbolsBuilder::with_text_capacity(sorted.symbol_bytes());
        let mut known = Vec::with_capacity(sorted.series_count().unwrap_or(0));
        for_each_series(self.select(WantedSamples::None, Order::Any)?, |s| {
            if deleted.ranges(&s.labels).iter().any(|all| all.mint <= self.range.mint && self.range.maxt <= all.maxt) {
                return Ok(());
            }
            known.push(s.id);
            symbols.add_labels(&s.labels)?;
            Ok(())
        })?;
        if known.is_empty() {
            return Ok(CutOutcome { block: None, skipped_chunks: 0 });
        }
        known.sort_unstable();
        let disk = Arc::new(LocalDirectory);
        let limits = writer_limits(known.len());
        let mut writer = block::Writer::create(disk, folder, ulid, self.range, symbols.finish(), limits)?;
        let mut written = 0;
        let mut undecodable = 0;
        let added = for_each_series(sorted, |s| {
            // The block lacks the symbols of deleted series, and of those that got their first sample of the range meanwhile.
            if known.binary_search(&s.id).is_err() {
                return Ok(());
            }
            let mut chunks = s.chunks;
            if self.skip_corrupt {
                let before = chunks.len();
                chunks.retain(|c| storage::values::decode(c.encoding, &c.data).is_ok());
                undecodable += before - chunks.len();
            }
            let chunks = trim(chunks, self.range, &deleted.ranges(&s.labels))?;
            if !chunks.is_empty() {
                writer.add_series(&s.labels, &chunks)?;
                written += 1;
            }
            Ok(())
        });
        let skipped_chunks = match added {
            Ok(unreadable) => unreadable + undecodable,
            Err(e) => {
                writer.abort()?;
                return Err(e);
            }
        };
        if written == 0 {
            writer.abort()?;
            return Ok(CutOutcome { block: None, skipped_chunks });
        }
        let mut extensions = self.extensions.clone();
        if let Some(partitions) = bucket::BlockPartitions::from_series(self.partition_count, known) {
            partitions.write_to(&mut extensions);
        }
        let origin = Origin {
            labels: [("tenant_id".to_owned(), self.tenant.to_string())].into(),
            source: "narthex".to_owned(),
            extensions: Some(extensions),
            ..Origin::default()
        };
        Ok(CutOutcome { block: Some(writer.finish(origin)?), skipped_chunks })
    }

    fn select(&self, samples: WantedSamples, order: Order) -> Result<Selection, SelectError> {
        let request = SelectRequest {
            tenant: self.tenant.clone(),
            range: self.range,
            matchers: Vec::new(),
            shard: Shard::ALL,
            samples,
            labels: WantedLabels::All,
            series_max: usize::MAX,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        };
        let selection = self.head.select(&request, order)?;
        Ok(if self.skip_corrupt { selection.without_corrupt() } else { selection })
    }
}

/// Returns the number of corrupt chunks that were skipped.
fn for_each_series(
    mut selection: Selection,
    mut f: impl FnMut(Series) -> Result<(), CutError>,
) -> Result<usize, CutError> {
    while let Some(batch) = selection.next_batch()? {
        batch.into_iter().try_for_each(&mut f)?;
    }
    Ok(selection.skipped_chunks())
}

fn writer_limits(series_count: usize) -> WriterLimits {
    let limits = WriterLimits::default();
    let postings_per_pass = (series_count * POSTINGS_PER_SERIES).clamp(POSTINGS_PER_PASS_MIN, limits.postings_per_pass);
    WriterLimits { postings_per_pass, ..limits }
}

/// Returns the samples of `chunks` that are in the range and not `deleted`, in chunks that do not overlap. Encodes them
/// again only if necessary.
fn trim(chunks: Vec<Chunk>, range: TimeRange, deleted: &[TimeRange]) -> Result<Vec<Chunk>, CutError> {
    let inside = chunks.iter().all(|c| range.contains(c.mint) && range.contains(c.maxt));
    let disjoint = chunks.windows(2).all(|w| w[0].maxt < w[1].mint);
    if inside && disjoint && deleted.is_empty() {
        return Ok(chunks);
    }
    let mut samples = Vec::new();
    for c in &chunks {
        let read = storage::values::decode(c.encoding, &c.data)?;
        samples.extend(read.into_iter().filter(|(t, _)| range.contains(TimestampMs(*t))));
    }
    samples.retain(|(t, _)| !deleted.iter().any(|range| range.contains(TimestampMs(*t))));
    let chunk = |c: storage::values::EncodedChunk| Chunk {
        encoding: c.encoding,
        mint: TimestampMs(c.mint),
        maxt: TimestampMs(c.maxt),
        data: c.data.into(),
    };
    Ok(storage::values::encode(samples).into_iter().map(chunk).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use chunkenc::{XorDecoder, XorEncoder};
    use model::{Histogram, SampleValue};
    use storage::ChunkEncoding;

    /// `samples` must not be empty.
    fn encode(samples: &[(i64, f64)]) -> Chunk {
        let mut encoder = XorEncoder::new();
        samples.iter().for_each(|(t, v)| encoder.append(*t, *v));
        let time = |s: Option<&(i64, f64)>| TimestampMs(s.map_or(0, |s| s.0));
        Chunk {
            encoding: ChunkEncoding::Xor,
            mint: time(samples.first()),
            maxt: time(samples.last()),
            data: encoder.into_bytes().into(),
        }
    }

    fn samples(chunks: &[Chunk]) -> Vec<(i64, f64)> {
        let mut out = Vec::new();
        for c in chunks {
            let mut d = XorDecoder::new(&c.data).unwrap();
            while let Some(s) = d.next().unwrap() {
                out.push(s);
            }
        }
        out
    }

    #[test]
    fn a_small_head_collects_few_postings_at_once() {
        let postings = [1, 90_000, 9_000_000].map(|series| writer_limits(series).postings_per_pass);
        assert_eq!(postings, [262_144, 360_000, 4_194_304]);
    }

    #[test]
    fn chunks_are_cut_to_the_range_and_joined() {
        let range = TimeRange::new(TimestampMs(10), TimestampMs(30));
        let a = encode(&[(5, 1.0), (10, 2.0), (20, 3.0)]);
        let b = encode(&[(15, 4.0), (20, 9.0), (30, 5.0)]);
        let trimmed = trim(vec![a, b], range, &[]).unwrap();
        assert_eq!(samples(&trimmed), [(10, 2.0), (15, 4.0), (20, 9.0)]);
        let whole = encode(&[(10, 1.0), (29, 1.0)]);
        assert_eq!(trim(vec![whole.clone()], range, &[]).unwrap(), [whole], "kept as it is");
        assert!(trim(vec![encode(&[(1, 1.0)])], range, &[]).unwrap().is_empty());
    }

    #[test]
    fn a_histogram_wins_over_a_float_and_begins_a_chunk() {
        let range = TimeRange::new(TimestampMs(0), TimestampMs(30));
        let histogram = |count| SampleValue::Histogram(Box::new(Histogram { count, ..Histogram::default() }));
        let encoded = storage::values::encode(vec![(10, histogram(1)), (20, histogram(2))]);
        let h = &encoded[0];
        let mint = TimestampMs(h.mint);
        let maxt = TimestampMs(h.maxt);
        let histograms = Chunk { encoding: h.encoding, mint, maxt, data: h.data.clone().into() };
        let trimmed = trim(vec![encode(&[(5, 1.0), (10, 2.0), (25, 3.0)]), histograms.clone()], range, &[]).unwrap();
        assert_eq!(trimmed, [encode(&[(5, 1.0)]), histograms, encode(&[(25, 3.0)])]);
    }
}
