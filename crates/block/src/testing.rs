//! Shared by the tests of several modules: random series, blocks with them, and a naive query to compare with.

mod promtool;

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use chunkenc::XorEncoder;
use harness::Random;
use model::{Labels, Matcher, SeriesId, TenantId, TimeRange, TimestampMs};
use storage::{Chunk, ChunkEncoding, SelectRequest, Series, Shard, WantedLabels, WantedSamples};
use ulid::Ulid;

use crate::source::MemoryBlock;
use crate::{
    Block, BlockFile, BlockMeta, Format, LocalDirectory, Origin, ReadError, RowBuilder, SymbolsBuilder, WriteError,
    Writer, WriterLimits,
};

pub(crate) type Samples = Vec<(i64, u64)>;

/// A series that the tests write.
#[derive(Clone, Debug)]
pub(crate) struct Written {
    pub(crate) labels: Labels,
    pub(crate) chunks: Vec<Samples>,
}

pub(crate) const RANGE: TimeRange = TimeRange { mint: TimestampMs(0), maxt: TimestampMs(7_200_000) };
pub(crate) const ULID: Ulid = Ulid(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);

pub(crate) fn xor_chunk(samples: &[(i64, u64)]) -> Chunk {
    let mut encoder = XorEncoder::new();
    samples.iter().for_each(|(t, v)| encoder.append(*t, f64::from_bits(*v)));
    Chunk {
        encoding: ChunkEncoding::Xor,
        mint: TimestampMs(samples[0].0),
        maxt: TimestampMs(samples[samples.len() - 1].0),
        data: encoder.into_bytes().into(),
    }
}

pub(crate) fn samples_of(chunk: &Chunk) -> Samples {
    let bits = |(t, value)| match value {
        model::SampleValue::Float(v) => (t, v.to_bits()),
        other => panic!("{other:?}"),
    };
    storage::chunks::decode(chunk).unwrap().into_iter().map(bits).collect()
}

fn random_labels(random: &mut Random) -> Labels {
    let mut pairs = vec![
        ("__name__", random.pick(&["up", "requests_total", "x"]).to_owned()),
        ("instance", format!("host-{}:9{:03}", random.below(90), random.below(7))),
    ];
    if random.below(4) > 0 {
        pairs.push(("job", random.pick(&["a", "b", "ab", "node", "a\nb"]).to_owned()));
    }
    if random.below(3) == 0 {
        pairs.push(("zone ü", format!("z{}", random.below(4))));
    }
    Labels::from_pairs(pairs.iter().map(|(name, value)| (*name, value.as_str()))).unwrap()
}

/// `count` random series, sorted, with some chunks each.
pub(crate) fn random_series(random: &mut Random, count: usize) -> Vec<Written> {
    let mut labels = BTreeSet::new();
    while labels.len() < count {
        labels.insert(random_labels(random));
    }
    let mut series = Vec::new();
    for labels in labels {
        let mut t = random.below(3_000_000) as i64;
        let mut chunks = Vec::new();
        for _ in 0..1 + random.below(4) {
            let mut samples = Vec::new();
            for _ in 0..1 + random.below(20) {
                t += 1 + random.below(40_000) as i64;
                samples.push((t, (random.below(1000) as f64 * 0.5).to_bits()));
            }
            chunks.push(samples);
        }
        series.push(Written { labels, chunks });
    }
    series
}

pub(crate) fn write(series: &[Written], dir: &Path, limits: WriterLimits) -> Result<BlockMeta, WriteError> {
    let mut symbols = SymbolsBuilder::new();
    series.iter().try_for_each(|s| symbols.add_labels(&s.labels))?;
    let mut writer = Writer::create(Arc::new(LocalDirectory), dir, ULID, RANGE, symbols.finish(), limits)?;
    for one in series {
        let chunks: Vec<Chunk> = one.chunks.iter().map(|samples| xor_chunk(samples)).collect();
        writer.add_series(&one.labels, &chunks)?;
    }
    writer.finish(Origin { source: "narthex".to_owned(), ..Origin::default() })
}

/// Writes a block and loads its files into memory.
pub(crate) fn in_memory(series: &[Written], limits: WriterLimits) -> MemoryBlock {
    let dir = tempfile::tempdir().unwrap();
    let meta = write(series, dir.path(), limits).unwrap();
    let block = dir.path().join(ULID.to_string());
    let segments = meta.thanos.unwrap().files.len() as u32 - 2;
    let names = [BlockFile::Meta, BlockFile::Index, BlockFile::Tombstones];
    let names = names.into_iter().chain((1..=segments).map(BlockFile::Segment));
    let read = |name: BlockFile| (name, Bytes::from(std::fs::read(block.join(name.to_string())).unwrap()));
    MemoryBlock(names.map(read).collect::<HashMap<_, _>>())
}

pub(crate) fn open(memory: &MemoryBlock) -> Result<Block, ReadError> {
    Block::open(Arc::new(memory.clone()))
}

pub(crate) fn request(matchers: Vec<Matcher>) -> SelectRequest {
    SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs::MIN, TimestampMs::MAX),
        matchers,
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: usize::MAX,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

pub(crate) fn select(block: &Block, request: &SelectRequest) -> Result<Vec<Series>, ReadError> {
    let mut all = Vec::new();
    block.select(request, &mut |batch| {
        assert!(!batch.is_empty() && batch.len() <= 1 << 14);
        all.extend(batch);
        ControlFlow::Continue(())
    })?;
    Ok(all)
}

/// Id, labels and the samples of each chunk.
pub(crate) type SelectResult = Vec<(SeriesId, Labels, Vec<Samples>)>;

pub(crate) fn select_result(series: &[Series]) -> SelectResult {
    let one = |s: &Series| (s.id, s.labels.clone(), s.chunks.iter().map(samples_of).collect());
    series.iter().map(one).collect()
}

/// The expected result, from checking every series.
pub(crate) fn naive(series: &[Written], request: &SelectRequest) -> SelectResult {
    let mut found = Vec::new();
    for one in series {
        let id = SeriesId::compute(&request.tenant, &one.labels, &mut Vec::new());
        let overlaps = |c: &&Samples| c[0].0 < request.range.maxt.0 && request.range.mint.0 <= c[c.len() - 1].0;
        let chunks: Vec<Samples> = one.chunks.iter().filter(overlaps).cloned().collect();
        let matches = request.matchers.iter().all(|m| m.matches_labels(&one.labels));
        if matches && !chunks.is_empty() && request.shard.contains(id) {
            found.push((
                id,
                one.labels.clone(),
                if request.samples == WantedSamples::None { Vec::new() } else { chunks },
            ));
        }
    }
    found.sort_by_key(|(id, ..)| *id);
    found
}

/// Writes each series as one row, and loads the files into memory.
pub(crate) fn in_rows(series: &[Written], format: Format, segment_bytes_max: u32) -> MemoryBlock {
    let dir = tempfile::tempdir().unwrap();
    let mut symbols = SymbolsBuilder::new();
    series.iter().for_each(|one| symbols.add_labels(&one.labels).unwrap());
    let limits = WriterLimits { segment_bytes_max, ..WriterLimits::default() };
    let writer = Writer::create(Arc::new(LocalDirectory), dir.path(), ULID, RANGE, symbols.finish(), limits);
    let mut writer = writer.unwrap().with_format(format);
    for one in series {
        let rows = RowBuilder::default().pack(&[xor_chunk(&one.chunks.concat())]).unwrap();
        writer.add_series(&one.labels, &rows).unwrap();
    }
    let files = writer.finish(Origin::default()).unwrap().thanos.unwrap().files;
    assert!(files.is_sorted_by_key(|file| file.rel_path.clone()));
    let pages = files.iter().filter_map(|file| BlockFile::pages(&file.rel_path));
    let names = [BlockFile::Meta, BlockFile::Index, BlockFile::Segment(1)].into_iter();
    let read = |name: BlockFile| {
        let bytes = std::fs::read(dir.path().join(ULID.to_string()).join(name.to_string())).ok()?;
        Some((name, Bytes::from(bytes)))
    };
    MemoryBlock(names.chain(pages.map(|(kind, number)| BlockFile::Pages(kind, number))).filter_map(read).collect())
}
