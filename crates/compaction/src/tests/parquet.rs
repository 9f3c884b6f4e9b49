//! Merges that read or write Parquet blocks.

use std::fs;

use block::{BlockFile, PageKind};
use proptest::prelude::*;
use storage::{ChunkEncoding, SelectRequest, Shard, SkeletonUse, StepWindows, WantedLabels, WantedSamples};

use super::*;
use crate::{CheckError, check_digest};

const HOUR: i64 = HOURS_2 / 2;
const GOLDEN: &str = "golden";
const GOLDEN_COMPACT: &str = "golden-compact";

type Series = Vec<(i64, SampleValue)>;

fn go_on(_: u64) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

fn merged(folder: &Path, blocks: &[Arc<Block>], format: Format) -> Arc<Block> {
    let extensions = serde_json::Value::Null;
    let merge =
        BlockMerge { blocks, ulid: Ulid::generate(), folder, format, extensions, deleted: &nothing, progress: &go_on };
    let meta = merge.run().unwrap().unwrap();
    assert_eq!(meta.format(), format);
    open(folder, meta.ulid)
}

/// Blocks of two hours, as ingesters write them.
fn ingested(folder: &Path, series: &[(&str, Series)]) -> Vec<Arc<Block>> {
    let mut ranges: BTreeMap<i64, BTreeMap<&str, Series>> = BTreeMap::new();
    for (n, samples) in series {
        for sample in samples {
            ranges.entry(sample.0.div_euclid(HOURS_2)).or_default().entry(n).or_default().push(sample.clone());
        }
    }
    ranges.into_iter().map(|(range, series)| write(folder, range * HOURS_2, &Vec::from_iter(series))).collect()
}

/// Unlike [`samples`], this tells NaNs apart.
fn bits(block: &Block) -> Vec<(Labels, i64, String)> {
    let mut found = Vec::new();
    for (labels, chunks) in block.read_many(&block.postings(&[]).unwrap()).unwrap() {
        for (t, value) in chunks.iter().flat_map(|chunk| storage::chunks::decode(chunk).unwrap()) {
            let text =
                if let SampleValue::Float(v) = value { format!("{:x}", v.to_bits()) } else { format!("{value:?}") };
            found.push((labels.clone(), t, text));
        }
    }
    found
}

fn chunks_of(block: &Block) -> Vec<Chunk> {
    block.read_many(&block.postings(&[]).unwrap()).unwrap().into_iter().flat_map(|(_, chunks)| chunks).collect()
}

/// Series of each kind from one target, an hour before and after the end of a row. The golden blocks have them.
fn varied() -> Vec<(&'static str, Series)> {
    let of = |value: fn(i32) -> SampleValue| -> Series {
        (0..480).map(|n| (7 * HOUR + i64::from(n * 15_000 + n % 8 / 7 * 5), value(n))).collect()
    };
    vec![
        ("counter", of(|n| float(f64::from(n * n)))),
        ("decimals", of(|n| float(f64::from(n % 37 - 9) / 100.0))),
        (
            "floats",
            of(|n| float(if n < 9 { [-0.0, f64::NAN, f64::INFINITY][n as usize % 3] } else { 1.0 / f64::from(n) })),
        ),
        ("histograms", of(|n| if (100..103).contains(&n) { histogram(n as u64) } else { float(1.0) })),
        ("markers", of(|n| float(if n % 100 < 2 { model::stale_nan() } else { 0.5 }))),
    ]
}

fn any_series() -> impl Strategy<Value = Series> {
    let rare = prop_oneof![
        any::<u64>().prop_map(|bits| float(f64::from_bits(bits))),
        Just(float(model::stale_nan())),
        Just(float(-0.0)),
        (1..9u64).prop_map(histogram),
    ];
    let usual = (-99_999..99_999).prop_map(|n| float(f64::from(n) / 100.0));
    let step = prop_oneof![200 => 14_990..15_010i64, 1 => 1..9 * HOUR];
    let samples = proptest::collection::vec((step, prop_oneof![100 => usual, 1 => rare]), 1..400);
    samples.prop_map(|mut samples| {
        let mut t = -HOUR;
        for (step, _) in &mut samples {
            t += *step;
            *step = t;
        }
        samples
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn any_series_go_to_parquet_and_back_bit_by_bit(a in any_series(), b in any_series(), late in any_series()) {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let first = ingested(folder, &[("a", a.clone()), ("b", b), ("same", a)]);
        let late = ingested(folder, &[("a", late)]);
        let expected = bits(&merged(folder, &[first.clone(), late.clone()].concat(), Format::Prometheus));
        let inputs = [vec![merged(folder, &first, Format::Parquet)], late].concat();
        let parquet = merged(folder, &inputs, Format::CompactParquet);
        let back = merged(folder, std::slice::from_ref(&parquet), Format::Prometheus);
        prop_assert!(bits(&parquet) == expected && bits(&back) == expected);
        prop_assert!(bits(&merged(folder, &inputs, Format::Prometheus)) == expected);
        prop_assert!(parquet.meta().digest.is_some() && back.meta().digest == parquet.meta().digest);
        prop_assert_eq!(parquet.meta().stats.num_samples, expected.len() as u64);
        prop_assert!(chunks_of(&parquet).iter().all(|chunk| chunk.encoding != ChunkEncoding::Xor));
        for chunk in chunks_of(&back) {
            prop_assert!(chunk.encoding != ChunkEncoding::Packed && chunk.sample_count() <= 120);
        }
    }
}

#[test]
fn the_golden_blocks_are_read_as_they_were_written() {
    for (path, format, version) in [(GOLDEN, Format::Parquet, 2), (GOLDEN_COMPACT, Format::CompactParquet, 3)] {
        let folder = tempfile::tempdir().unwrap();
        let blocks = ingested(folder.path(), &varied());
        let golden = Block::open(Arc::new(LocalBlock::new(path))).unwrap();
        assert!(bits(&golden) == bits(&merged(folder.path(), &blocks, Format::Prometheus)));
        check_digest(&golden, &go_on).unwrap();
        let now = merged(folder.path(), &blocks, format);
        assert_eq!((golden.meta().version, golden.meta().digest), (version, now.meta().digest));
        // Other versions of zstd may compress the values differently, but timestamps are not compressed.
        let times = BlockFile::Pages(PageKind::Times, 1).to_string();
        let first_page = |block: &Path| fs::read(block.join(&times)).unwrap()[..200].to_vec();
        assert_eq!(first_page(Path::new(path)), first_page(&folder.path().join(now.meta().ulid.to_string())));
    }
}

#[test]
fn the_compressed_skeletons_of_the_golden_block_and_of_a_merge_are_read() {
    let folder = tempfile::tempdir().unwrap();
    let golden = Arc::new(Block::open(Arc::new(LocalBlock::new(GOLDEN_COMPACT))).unwrap());
    let windows = StepWindows::new(7 * HOUR, HOUR, 3, HOUR, SkeletonUse::Falls).unwrap();
    let request = SelectRequest {
        tenant: model::TenantId::anonymous(),
        range: golden.meta().range(),
        matchers: vec![model::Matcher::equal("n", "counter")],
        shard: Shard::ALL,
        samples: WantedSamples::Windows(windows),
        labels: WantedLabels::All,
        series_max: 1,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    for block in [merged(folder.path(), std::slice::from_ref(&golden), Format::CompactParquet), golden] {
        let series = block.next_batch(&mut block.find_matching(&request).unwrap()).unwrap().unwrap();
        assert_eq!(Vec::from_iter(series[0].chunks.iter().map(|chunk| chunk.encoding)), [ChunkEncoding::Skeleton]);
    }
}

#[test]
fn rows_have_the_same_skeletons_as_chunks() {
    let folder = tempfile::tempdir().unwrap();
    let blocks = ingested(folder.path(), &varied()[..2]);
    let [of_chunks, of_rows] = [Format::Prometheus, Format::Parquet].map(|format| {
        let block = merged(folder.path(), &blocks, format);
        let series = block.read_many(&block.postings(&[]).unwrap()).unwrap();
        series.iter().flat_map(|(_, chunks)| storage::SkeletonBuilder::default().build(chunks)).collect::<Vec<_>>()
    });
    assert!(of_rows.len() == 2 && of_rows == of_chunks);
}

#[test]
fn deleted_samples_are_cut_out_of_rows() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let blocks = [merged(folder, &ingested(folder, &varied()), Format::Parquet)];
    let range = TimeRange::new(TimestampMs(7 * HOUR + 60_000), TimestampMs(8 * HOUR + 1));
    let mut expected = bits(&blocks[0]);
    expected.retain(|(_, t, _)| !range.contains(TimestampMs(*t)));
    let mut hiding = Block::open(Arc::new(LocalBlock::new(folder.join(blocks[0].meta().ulid.to_string())))).unwrap();
    hiding.hide(&[], range).unwrap();
    assert!(bits(&hiding) == expected);
    for format in Format::ALL {
        let extensions = serde_json::Value::Null;
        let deleted = &|_, _: &Labels| vec![range];
        let merge = BlockMerge {
            blocks: &blocks,
            ulid: Ulid::generate(),
            folder,
            format,
            extensions,
            deleted,
            progress: &go_on,
        };
        assert!(bits(&open(folder, merge.run().unwrap().unwrap().ulid)) == expected);
    }
}

#[test]
fn the_check_finds_other_samples_behind_valid_checksums() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let [one, other] = [1.0, 2.0].map(|value| {
        let block = merged(folder, &[write(folder, 0, &[("a", minutes(0, value))])], Format::Parquet);
        block.meta().ulid
    });
    let integers = |ulid: Ulid| folder.join(ulid.to_string()).join(BlockFile::Pages(PageKind::Integers, 1).to_string());
    fs::rename(integers(other), integers(one)).unwrap();
    let error = check_digest(&open(folder, one), &go_on).unwrap_err();
    assert!(matches!(error, CheckError::Differs { .. }) && error.is_corruption(), "{error}");
    assert!(!check_digest(&open(folder, other), &go_on).unwrap_err().is_corruption(), "a file may appear later");
    assert!(!check_digest(&open(folder, one), &|_| ControlFlow::Break(())).unwrap_err().is_corruption());
}

#[test]
fn a_block_that_fails_its_check_is_removed() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    // More series than the check reads at once.
    let names: Vec<String> = (0..1100).map(|n| format!("{n:04}")).collect();
    let series: Vec<(&str, Series)> = names.iter().map(|n| (n.as_str(), vec![(1, float(1.0))])).collect();
    let blocks = [write(folder, 0, &[series, vec![("last", vec![(1, float(f64::NAN))])]].concat())];
    let ulid = Ulid::generate();
    let floats = folder.join(ulid.to_string()).join(BlockFile::Pages(PageKind::Floats, 1).to_string());
    let progress = &|_| {
        if floats.exists() {
            fs::write(&floats, [0; 100]).unwrap();
        }
        ControlFlow::Continue(())
    };
    let extensions = serde_json::Value::Null;
    let format = Format::Parquet;
    let error = BlockMerge { blocks: &blocks, ulid, folder, format, extensions, deleted: &nothing, progress }
        .run()
        .unwrap_err();
    assert!(matches!(&error, MergeError::Check(check) if check.is_corruption()), "{error}");
    assert_eq!((error.corrupt_block(), fs::read_dir(folder).unwrap().count()), (None, 1));
}
