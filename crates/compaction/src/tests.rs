//! Merging real blocks, beside the union of what was written.

mod parquet;
mod remote;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use block::{Block, BlockMeta, Format, LocalBlock, LocalDirectory, Origin, SymbolsBuilder, WriterLimits};
use model::{Histogram, Labels, SampleValue, TimeRange, TimestampMs};
use storage::Chunk;
use ulid::Ulid;

use crate::{BlockMerge, MergeError};

const HOURS_2: i64 = 7_200_000;

/// Samples by the value of the label `n` and timestamp.
type Samples = BTreeMap<String, BTreeMap<i64, String>>;

fn labels(n: &str) -> Labels {
    Labels::from_pairs([("__name__", "m"), ("n", n)]).unwrap()
}

fn float(v: f64) -> SampleValue {
    SampleValue::Float(v)
}

fn histogram(count: u64) -> SampleValue {
    SampleValue::Histogram(Box::new(Histogram { count, zero_count: count, ..Histogram::default() }))
}

/// Writes a block of 2 hours and opens it.
fn write(folder: &Path, start: i64, series: &[(&str, Vec<(i64, SampleValue)>)]) -> Arc<Block> {
    let ulid = Ulid::generate();
    let mut symbols = SymbolsBuilder::default();
    series.iter().for_each(|(n, _)| symbols.add_labels(&labels(n)).unwrap());
    let range = TimeRange::new(TimestampMs(start), TimestampMs(start + HOURS_2));
    let disk = Arc::new(LocalDirectory);
    let limits = WriterLimits::default();
    let mut writer = block::Writer::create(disk, folder, ulid, range, symbols.finish(), limits).unwrap();
    for (n, samples) in series {
        let chunk = |encoded: storage::values::EncodedChunk| Chunk {
            encoding: encoded.encoding,
            mint: TimestampMs(encoded.mint),
            maxt: TimestampMs(encoded.maxt),
            data: encoded.data.into(),
        };
        let chunks: Vec<Chunk> = storage::values::encode(samples.clone()).into_iter().map(chunk).collect();
        writer.add_series(&labels(n), &chunks).unwrap();
    }
    let labels = [("tenant_id".to_owned(), "anonymous".to_owned())].into();
    writer.finish(Origin { labels, ..Origin::default() }).unwrap();
    open(folder, ulid)
}

fn open(folder: &Path, ulid: Ulid) -> Arc<Block> {
    Arc::new(Block::open(Arc::new(LocalBlock::new(folder.join(ulid.to_string())))).unwrap())
}

fn samples(block: &Block) -> Samples {
    let mut found = Samples::new();
    for series in block.postings(&[]).unwrap() {
        let (labels, chunks) = block.read_series(series).unwrap();
        let of = found.entry(labels.get("n").unwrap().to_owned()).or_default();
        for chunk in chunks {
            for (t, value) in storage::values::decode(chunk.encoding, &chunk.data).unwrap() {
                assert!(of.insert(t, format!("{value:?}")).is_none(), "{t} comes twice");
            }
        }
    }
    found
}

fn merge(
    folder: &Path,
    blocks: &[Arc<Block>],
    deleted: &dyn Fn(usize, &Labels) -> Vec<TimeRange>,
) -> Result<Option<BlockMeta>, MergeError> {
    let extensions = serde_json::json!({"narthex": {"cluster": "c"}});
    let progress = &|_| ControlFlow::Continue(());
    BlockMerge { blocks, ulid: Ulid::generate(), folder, format: Format::Prometheus, extensions, deleted, progress }
        .run()
}

fn nothing(_: usize, _: &Labels) -> Vec<TimeRange> {
    Vec::new()
}

fn minutes(start: i64, value: f64) -> Vec<(i64, SampleValue)> {
    (0..120).map(|minute| (start + minute * 60_000, float(value + minute as f64))).collect()
}

#[test]
fn overlapping_blocks_become_one_with_each_sample_once() {
    let folder = tempfile::tempdir().unwrap();
    let blocks = [
        write(folder.path(), 0, &[("a", minutes(0, 1.0)), ("both", vec![(5, float(1.0)), (7, histogram(1))])]),
        write(folder.path(), 0, &[("b", minutes(0, 2.0)), ("both", vec![(5, float(3.0)), (6, float(2.0))])]),
        write(folder.path(), HOURS_2, &[("a", minutes(HOURS_2, 3.0)), ("c", vec![(HOURS_2 + 1, histogram(9))])]),
    ];
    let mut expected = Samples::new();
    for block in &blocks {
        for (n, samples) in samples(block) {
            expected.entry(n).or_default().extend(samples);
        }
    }
    expected.get_mut("both").unwrap().insert(5, format!("{:?}", float(3.0)));

    let meta = merge(folder.path(), &blocks, &nothing).unwrap().unwrap();
    let merged = open(folder.path(), meta.ulid);
    assert_eq!(samples(&merged), expected);
    assert_eq!((meta.min_time, meta.max_time, meta.compaction.level), (0, 2 * HOURS_2, 2));
    let mut names: Vec<Ulid> = blocks.iter().map(|block| block.meta().ulid).collect();
    assert_eq!(meta.compaction.parents.iter().map(|parent| parent.ulid).collect::<Vec<_>>(), names);
    names.sort_unstable();
    assert_eq!(meta.compaction.sources, names);
    let thanos = meta.thanos.clone().unwrap();
    assert_eq!((thanos.source.as_str(), thanos.labels["tenant_id"].as_str()), ("narthex", "anonymous"));
    // 240 samples of `a` in chunks of 120, and the histogram of `both` beside its floats.
    assert_eq!((meta.stats.num_series, meta.stats.num_samples, meta.stats.num_chunks), (4, 364, 6));

    // A merged block is merged like any other, and lists the same blocks of level 1.
    let late = write(folder.path(), 0, &[("late", vec![(8, float(1.0))])]);
    let again = merge(folder.path(), &[merged, late.clone()], &nothing).unwrap().unwrap();
    names.push(late.meta().ulid);
    names.sort_unstable();
    assert_eq!((again.compaction.level, again.compaction.sources), (3, names));
}

#[test]
fn deleted_samples_are_not_written() {
    let folder = tempfile::tempdir().unwrap();
    let blocks = [write(folder.path(), 0, &[("a", minutes(0, 1.0)), ("b", minutes(0, 1.0))])];
    let all = TimeRange::new(TimestampMs(0), TimestampMs(HOURS_2));
    let hour = TimeRange::new(TimestampMs(0), TimestampMs(HOURS_2 / 2));
    let deleted = |_: usize, labels: &Labels| if labels.get("n") == Some("a") { vec![all] } else { vec![hour] };
    let meta = merge(folder.path(), &blocks, &deleted).unwrap().unwrap();
    let left = samples(&open(folder.path(), meta.ulid));
    assert_eq!((left.len(), left["b"].len(), left["b"].first_key_value().unwrap().0), (1, 60, &(HOURS_2 / 2)));
    assert!(merge(folder.path(), &blocks, &|_, _| vec![all]).unwrap().is_none());
    let folders = std::fs::read_dir(folder.path()).unwrap().count();
    assert_eq!(folders, 2, "nothing is left of a merge without samples");
}

#[test]
fn a_corrupt_block_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let [good, bad] = [0, 1].map(|_| write(folder.path(), 0, &[("a", minutes(0, 1.0))]));
    let ulid = bad.meta().ulid;
    let file = folder.path().join(ulid.to_string()).join("chunks/000001");
    drop(bad);
    let mut bytes = std::fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let error = merge(folder.path(), &[good, open(folder.path(), ulid)], &nothing).unwrap_err();
    assert_eq!(error.corrupt_block(), Some(ulid), "{error}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 2);
}

#[test]
fn a_merge_can_be_stopped() {
    let folder = tempfile::tempdir().unwrap();
    let blocks = [write(folder.path(), 0, &[("a", minutes(0, 1.0))])];
    let progress = &|series: u64| if series == 1 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
    let extensions = serde_json::Value::Null;
    let merge = BlockMerge {
        blocks: &blocks,
        ulid: Ulid::generate(),
        folder: folder.path(),
        format: Format::Prometheus,
        extensions,
        deleted: &nothing,
        progress,
    };
    assert!(matches!(merge.run(), Err(MergeError::Stopped)));
}
