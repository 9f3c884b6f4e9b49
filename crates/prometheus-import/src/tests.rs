//! Imports directories as Prometheus leaves them. `tests/e2e/tests/takeover.rs` uses directories of a real one.

mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use block::{Block, LocalBlock, LocalDirectory, Origin, SymbolsBuilder, Writer, WriterLimits};
use model::{Exemplar, Labels, Metadata, MetricType, SampleValue, TenantId, TimeRange, TimestampMs};
use storage::{Chunk, ChunkEncoding, SelectRequest, Shard, WantedLabels, WantedSamples};
use ulid::Ulid;

use crate::chunk_files::HeadChunk;
use crate::fuzzing::{
    chunk_file_of, deletion_record, exemplar_record, float_record, fuzz_chunk_file, fuzz_log, metadata_record,
    segment_of, series_record,
};
use crate::unwritten::BLOCK_MS;
use crate::{DirectoryContents, Error, ImportSummary, Links, PrometheusImport, sources};

/// Floats by series and timestamp.
type Floats = BTreeMap<String, Vec<(i64, f64)>>;

/// A data directory of a Prometheus, and the folder that the blocks are moved to.
struct Folders {
    root: tempfile::TempDir,
}

impl Folders {
    fn new() -> Folders {
        let root = tempfile::tempdir().unwrap();
        ["data", "store"].iter().for_each(|name| fs::create_dir(root.path().join(name)).unwrap());
        Folders { root }
    }

    fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    fn put(&self, name: &str, bytes: &[u8]) {
        let path = self.data().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    fn put_block(&self, name: Ulid, range: (i64, i64), series: &str, at: i64, origin: Origin) {
        let labels = named(series);
        let mut symbols = SymbolsBuilder::new();
        symbols.add_labels(&labels).unwrap();
        let range = TimeRange::new(TimestampMs(range.0), TimestampMs(range.1));
        let disk = Arc::new(LocalDirectory);
        let limits = WriterLimits::default();
        let mut writer = Writer::create(disk, &self.data(), name, range, symbols.finish(), limits).unwrap();
        writer.add_series(&labels, &[chunk(&[(at, 1.0)])]).unwrap();
        writer.finish(origin).unwrap();
    }

    fn stored(&self) -> Vec<Block> {
        let entries = fs::read_dir(self.root.path().join("store")).unwrap();
        entries.map(|entry| Block::open(Arc::new(LocalBlock::new(entry.unwrap().path()))).unwrap()).collect()
    }

    fn import(&self, finished: BTreeSet<String>) -> Result<ImportSummary, Error> {
        self.import_up_to(usize::MAX, finished)
    }

    /// Fails at the block with this number.
    fn import_up_to(&self, blocks_max: usize, finished: BTreeSet<String>) -> Result<ImportSummary, Error> {
        let import = PrometheusImport {
            from: self.data(),
            scratch: self.root.path().join("scratch"),
            finished,
            held: self.stored().iter().flat_map(|block| sources(block.meta())).collect(),
            origin: Origin { source: "test".to_owned(), ..Origin::default() },
            links: Links::Hard,
            format_max: block::Format::Prometheus,
            salts: crate::Salts::default(),
            extensions: BTreeMap::new(),
        };
        let mut left = blocks_max;
        let store = self.root.path().join("store");
        import.run(
            &mut |folder, meta| {
                left = left.checked_sub(1).ok_or("the store is full")?;
                Ok(fs::rename(folder, store.join(meta.ulid.to_string()))?)
            },
            &mut |_| {},
        )
    }

    /// The samples in the stored blocks.
    fn floats(&self) -> Floats {
        let mut floats = Floats::new();
        for block in self.stored() {
            let request = SelectRequest {
                tenant: TenantId::anonymous(),
                range: TimeRange::new(TimestampMs::MIN, TimestampMs::MAX),
                matchers: Vec::new(),
                shard: Shard::ALL,
                samples: WantedSamples::All,
                labels: WantedLabels::All,
                series_max: usize::MAX,
                deadline: None,
                sources: None,
                narrowed_by: Vec::new(),
                cut: None,
            };
            let mut add = |batch: storage::SeriesBatch| {
                for series in batch {
                    let samples = floats.entry(series.labels.metric_name().unwrap().to_owned()).or_default();
                    for chunk in series.chunks {
                        for (at, value) in storage::values::decode(chunk.encoding, &chunk.data).unwrap() {
                            let SampleValue::Float(value) = value else { panic!("only floats were written") };
                            samples.push((at, value));
                        }
                    }
                }
                ControlFlow::Continue(())
            };
            block.select(&request, &mut add).unwrap();
        }
        floats.values_mut().for_each(|samples| samples.sort_by_key(|sample| sample.0));
        floats
    }
}

fn named(name: &str) -> Labels {
    Labels::from_pairs([("__name__", name)]).unwrap()
}

fn chunk(samples: &[(i64, f64)]) -> Chunk {
    let mut encoder = chunkenc::XorEncoder::new();
    samples.iter().for_each(|(at, value)| encoder.append(*at, *value));
    let mint = TimestampMs(samples[0].0);
    let maxt = TimestampMs(samples[samples.len() - 1].0);
    Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() }
}

fn head_chunk(series: u64, is_late: bool, samples: &[(i64, f64)]) -> HeadChunk {
    HeadChunk { series, is_late, chunk: chunk(samples) }
}

fn expected(series: &[(&str, &[(i64, f64)])]) -> Floats {
    series.iter().map(|(name, samples)| ((*name).to_owned(), samples.to_vec())).collect()
}

#[test]
fn chunks_and_logs_become_one_block_per_range() {
    let folders = Folders::new();
    let t = 10 * BLOCK_MS;
    let a = named("a");
    let b = named("b");
    folders.put(
        "chunks_head/000001",
        &chunk_file_of(&[
            head_chunk(1, false, &[(t - 20, 1.0), (t - 10, 2.0)]),
            head_chunk(1, true, &[(t - 15, 1.5), (t + 5, 2.5)]),
        ]),
    );
    folders.put("wal/checkpoint.00000001/00000000", &segment_of(&[series_record(&[(1, &a)])]));
    // The first samples are in the chunk as well. Series b has two numbers.
    folders.put(
        "wal/00000002",
        &segment_of(&[
            float_record(&[(1, t - 20, 1.0), (1, t - 10, 2.0), (1, t, 3.0)]),
            series_record(&[(2, &b), (3, &b)]),
            float_record(&[(2, t - 1, 7.0), (3, t + 1, 8.0), (9, t, 0.0)]),
        ]),
    );
    // Late samples are not accepted as ones in order.
    folders.put("wal/00000003", &segment_of(&[float_record(&[(1, t + 10, 4.0), (1, t - 7, 99.0), (1, t + 20, 5.0)])]));
    folders.put("wbl/00000000", &segment_of(&[float_record(&[(1, t - 15, 1.5), (1, t - 7, 2.25)])]));

    let imported = folders.import(BTreeSet::new()).unwrap();
    let of_a = [-20, -15, -10, -7, 0, 5, 10, 20].map(|at| t + at);
    let of_a: Vec<(i64, f64)> = of_a.into_iter().zip([1.0, 1.5, 2.0, 2.25, 3.0, 2.5, 4.0, 5.0]).collect();
    assert_eq!(folders.floats(), expected(&[("a", &of_a), ("b", &[(t - 1, 7.0), (t + 1, 8.0)])]));
    assert_eq!((imported.blocks, imported.samples), (2, 10));
    assert_eq!(imported.problems, ["1 samples in the write-ahead log belong to series that it does not define"]);
    assert_eq!(imported.wal_blocks, Some(folders.stored().iter().map(|block| block.meta().ulid).collect()));
    let mut ranges: Vec<_> = folders.stored().iter().map(|block| block.meta().min_time).collect();
    ranges.sort_unstable();
    assert_eq!(ranges, [t - BLOCK_MS, t]);
}

#[test]
fn deleted_samples_and_those_in_blocks_are_left_out() {
    let folders = Folders::new();
    let t = 10 * BLOCK_MS;
    folders.put_block(Ulid(1), (t - BLOCK_MS, t), "a", t - 5, Origin::default());
    // Its range says nothing about samples in order.
    let late = Origin { hints: vec!["from-out-of-order".to_owned()], ..Origin::default() };
    folders.put_block(Ulid(2), (t, t + BLOCK_MS), "b", t + 1, late);
    folders.put(
        "wal/00000000",
        &segment_of(&[
            series_record(&[(1, &named("a")), (2, &named("c"))]),
            float_record(&[(1, t - 4, 2.0), (1, t, 3.0), (1, t + 1, 4.0), (1, t + 2, 5.0), (2, t, 6.0)]),
            deletion_record(1, t + 1, t + 1),
            // Prometheus has written everything of this series into a block.
            deletion_record(2, i64::MIN, i64::MAX),
            float_record(&[(2, t + 3, 7.0)]),
        ]),
    );
    folders.import(BTreeSet::new()).unwrap();
    let a = [(t - 5, 1.0), (t, 3.0), (t + 2, 5.0)];
    assert_eq!(folders.floats(), expected(&[("a", &a), ("b", &[(t + 1, 1.0)]), ("c", &[(t + 3, 7.0)])]));
}

#[test]
fn exemplars_and_metadata_are_returned() {
    let folders = Folders::new();
    let t = 10 * BLOCK_MS;
    let a = named("a_total");
    let b = named("b");
    folders.put(
        "wal/00000000",
        &segment_of(&[
            series_record(&[(1, &a), (300, &b)]),
            float_record(&[(1, t, 1.0)]),
            exemplar_record(1, &[(t, 0.5, "x"), (t + 1, 1.5, "y")]),
            metadata_record(300, 2, "Some."),
            // Nothing defines this series.
            exemplar_record(7, &[(t, 0.5, "z")]),
        ]),
    );
    let imported = folders.import(BTreeSet::new()).unwrap();
    let exemplar = |at, value, trace| {
        let labels = Labels::from_pairs([("trace_id", trace)]).unwrap();
        (a.clone(), Exemplar { labels, value, timestamp: Some(TimestampMs(at)) })
    };
    assert_eq!(imported.exemplars, [exemplar(t, 0.5, "x"), exemplar(t + 1, 1.5, "y")]);
    let metadata = Metadata { metric_type: MetricType::Gauge, help: "Some.".to_owned(), unit: String::new() };
    assert_eq!(imported.metadata, [("b".to_owned(), metadata)].into());
}

#[test]
fn an_interrupted_import_continues_and_stores_nothing_twice() {
    let folders = Folders::new();
    let t = 10 * BLOCK_MS;
    // The third block was compacted from the first two, which Prometheus had no time to delete.
    folders.put_block(Ulid(1), (0, BLOCK_MS), "a", 1, Origin::default());
    folders.put_block(Ulid(2), (BLOCK_MS, 2 * BLOCK_MS), "a", BLOCK_MS, Origin::default());
    let compacted = Origin { level: 2, sources: vec![Ulid(1), Ulid(2)], ..Origin::default() };
    folders.put_block(Ulid(3), (0, 2 * BLOCK_MS), "a", 1, compacted);
    folders.put_block(Ulid(4), (2 * BLOCK_MS, 3 * BLOCK_MS), "a", 2 * BLOCK_MS, Origin::default());
    let samples = [(1, t - 1, 1.0), (1, t, 2.0)];
    folders.put("wal/00000000", &segment_of(&[series_record(&[(1, &named("a"))]), float_record(&samples)]));
    let before = names_and_lengths(&folders.data());

    let all = [(1, 1.0), (2 * BLOCK_MS, 1.0), (t - 1, 1.0), (t, 2.0)];
    for stored in 0..4 {
        let broken_off = folders.import_up_to(usize::from(stored > 0), BTreeSet::new());
        assert!(matches!(broken_off, Err(Error::Store { .. })), "{broken_off:?}");
        assert_eq!(folders.floats(), if stored == 0 { Floats::new() } else { expected(&[("a", &all[..stored])]) });
    }
    let imported = folders.import(BTreeSet::new()).unwrap();
    assert_eq!((folders.floats(), imported.blocks), (expected(&[("a", &all)]), 1));
    assert_eq!(names_and_lengths(&folders.data()), before, "the directory is not changed");

    let names = DirectoryContents::find(&folders.data()).unwrap().names();
    assert_eq!(imported.names, names);
    fs::remove_dir_all(folders.root.path().join("store")).unwrap();
    fs::create_dir(folders.root.path().join("store")).unwrap();
    assert_eq!(folders.import(names).unwrap().blocks, 0, "expired blocks do not come back");
}

#[test]
fn damage_is_named_and_the_rest_is_imported() {
    let folders = Folders::new();
    let t = 10 * BLOCK_MS;
    folders.put_block(Ulid(1), (0, BLOCK_MS), "a", 1, Origin::default());
    fs::write(folders.data().join(Ulid(1).to_string()).join("index"), "damaged").unwrap();
    let mut segment = segment_of(&[series_record(&[(1, &named("a"))]), float_record(&[(1, t, 1.0)]), vec![0; 40_000]]);
    segment.extend(segment_of(&[float_record(&[(1, t + 1, 2.0)])]));
    segment[35_000] = 1;
    folders.put("wal/00000000", &segment);
    let mut torn = segment_of(&[float_record(&[(1, t + 2, 3.0)]), float_record(&[(1, t + 3, 4.0)])]);
    torn.pop();
    folders.put("wal/00000001", &torn);
    let imported = folders.import(BTreeSet::new()).unwrap();
    let [block, wal] = &imported.problems[..] else { panic!("{:?}", imported.problems) };
    assert!(block.starts_with("block 00000000000000000000000001 cannot be read: "), "{block}");
    assert!(wal.ends_with("wal/00000000 is corrupt (places: 1); records there are lost"), "{wal}");
    assert_eq!(folders.floats()["a"].first(), Some(&(t, 1.0)));
    assert_eq!(folders.floats()["a"].last(), Some(&(t + 2, 3.0)));
    assert_eq!(imported.names.len(), 1, "the damaged block is tried again");
}

/// All files below a folder with their lengths.
fn names_and_lengths(folder: &Path) -> BTreeMap<PathBuf, u64> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_dir() {
            all.extend(names_and_lengths(&entry.path()));
        } else {
            all.insert(entry.path(), entry.metadata().unwrap().len());
        }
    }
    all
}

#[test]
fn corrupt_logs_and_chunk_files_never_panic() {
    type Target = fn(&[u8]);
    let targets: [(&str, Target); 2] = [("takeover_log", fuzz_log), ("takeover_chunk_file", fuzz_chunk_file)];
    for (target, run) in targets {
        let seeds = fs::read_dir(format!("../../fuzz/corpus/{target}")).unwrap();
        let seeds: Vec<Vec<u8>> = seeds.map(|seed| fs::read(seed.unwrap().path()).unwrap()).collect();
        seeds.iter().for_each(|seed| run(seed));
        harness::corrupted(&seeds, 1).take(5000).for_each(|corrupt| run(&corrupt));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_is_copied_in_is_imported_when_it_is_whole_and_only_once() {
    let folders = Folders::new();
    let name = Ulid(1);
    let blocks = bucket::Blocks::load(bucket::Bucket::local(&folders.data().join("bucket")).unwrap()).await.unwrap();
    let map = tokio::sync::watch::Sender::default();
    let mut moved_in = crate::MovedIn::new(folders.data(), blocks.clone(), cluster::ClusterId(7), map.subscribe());
    folders.put_block(name, (0, 10), "a", 5, Origin::default());
    let index = fs::read(folders.data().join(format!("{name}/index"))).unwrap();
    for (written, expected) in [(10, [0, 0, 0]), (index.len(), [0, 1, 1])] {
        folders.put(&format!("{name}/index"), &index[..written]);
        for expected in expected {
            moved_in.look().await.unwrap();
            assert_eq!(blocks.metas().len(), expected, "{written}");
        }
    }
    blocks.delete(bucket::DeletionReason::Unlisted.permit(name)).await.unwrap();
    for _ in 0..2 {
        moved_in.look().await.unwrap();
    }
    assert!(blocks.metas().is_empty(), "a block that has expired does not come back");
}

#[test]
fn deleted_samples_may_return_while_blocks_or_logs_of_a_prometheus_are_there() {
    let folders = Folders::new();
    folders.put("bucket/file", b"x");
    assert!(!crate::may_return(&folders.data()));
    folders.put("wal/00000000", b"x");
    assert!(crate::may_return(&folders.data()));
    fs::remove_dir_all(folders.data().join("wal")).unwrap();
    folders.put_block(Ulid(1), (0, 10), "a", 5, Origin::default());
    assert!(crate::may_return(&folders.data()));
}

#[test]
fn the_data_of_a_prometheus_below_the_data_directory_is_found() {
    let folders = Folders::new();
    assert_eq!(crate::below::data_below(folders.root.path()), None);
    folders.put_block(Ulid(1), (0, 10), "a", 5, Origin::default());
    assert_eq!(crate::below::data_below(folders.root.path()), Some(folders.data()));
    assert_eq!(crate::below::data_below(&folders.data()), None);
    folders.put("metrics2/wal/00000000", b"x");
    assert_eq!(crate::below::data_below(&folders.data()), Some(folders.data().join("metrics2")));
}
