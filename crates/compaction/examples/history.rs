//! Writes blocks of two hours as ingesters do, with a sample a minute, and measures how blocks are merged.
//!
//! ```text
//! history write FOLDER CLUSTER SERIES HOURS END_MS     blocks into the bucket FOLDER of this cluster id
//! history merge FOLDER SCRATCH                         merges all of them into one; prints time and memory
//! ```

use std::cell::Cell;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use block::{Block, LocalBlock, LocalDirectory, Origin, SymbolsBuilder, WriterLimits};
use chunkenc::XorEncoder;
use compaction::BlockMerge;
use model::{Labels, TimeRange, TimestampMs};
use storage::{Chunk, ChunkEncoding};
use ulid::Ulid;

const BLOCK_MS: i64 = 7_200_000;
const INTERVAL_MS: i64 = 60_000;
/// Ingesters end chunks at each half hour.
const CHUNK_MS: i64 = 1_800_000;

type Failure = Box<dyn std::error::Error>;

fn main() -> Result<(), Failure> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", folder, cluster, series, hours, end] => {
            let hours: i64 = hours.parse()?;
            let end: i64 = end.parse()?;
            let end = end.div_euclid(BLOCK_MS) * BLOCK_MS;
            let starts = (0..hours / 2).map(|n| end - (n + 1) * BLOCK_MS);
            starts.into_iter().try_for_each(|start| write(Path::new(folder), cluster, series.parse()?, start))
        }
        ["merge", folder, scratch] => merge(Path::new(folder), Path::new(scratch)),
        _ => Err("see the top of this file".into()),
    }
}

fn labels(n: u32) -> Labels {
    let instance = format!("host-{:05}:9100", n / 10);
    let path = format!("/path/{}", n % 10);
    let pairs = [("__name__", "history_total"), ("instance", &instance), ("job", "node"), ("path", &path)];
    Labels::from_pairs(pairs).expect("valid labels")
}

fn write(folder: &Path, cluster: &str, series: u32, start: i64) -> Result<(), Failure> {
    std::fs::create_dir_all(folder)?;
    let mut all: Vec<Labels> = (0..series).map(labels).collect();
    all.sort_unstable();
    let mut symbols = SymbolsBuilder::new();
    all.iter().try_for_each(|labels| symbols.add_labels(labels))?;
    let range = TimeRange::new(TimestampMs(start), TimestampMs(start + BLOCK_MS));
    let disk = Arc::new(LocalDirectory);
    let ulid = Ulid::generate();
    let limits = WriterLimits::default();
    let mut writer = block::Writer::create(disk, folder, ulid, range, symbols.finish(), limits)?;
    for (number, labels) in (0i64..).zip(&all) {
        let chunk = |from: i64| {
            let mut encoder = XorEncoder::new();
            // Counters that rise by varying steps, and start at another second for each series.
            let samples = (0..CHUNK_MS / INTERVAL_MS).map(|i| from + i * INTERVAL_MS + number % 60 * 1000);
            samples.clone().for_each(|t| encoder.append(t, (t / 1000 + t / 1000 * number % 17) as f64));
            let mint = TimestampMs(samples.clone().min().unwrap_or(from));
            let maxt = TimestampMs(samples.max().unwrap_or(from));
            Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() }
        };
        let chunks: Vec<Chunk> = (0..BLOCK_MS / CHUNK_MS).map(|n| chunk(start + n * CHUNK_MS)).collect();
        writer.add_series(labels, &chunks)?;
    }
    let extensions = serde_json::json!({ "narthex": { "cluster": cluster, "group": 0, "range": start } });
    let labels = [("tenant_id".to_owned(), "anonymous".to_owned())].into();
    writer.finish(Origin {
        labels,
        source: "narthex".to_owned(),
        extensions: Some(extensions),
        ..Origin::default()
    })?;
    Ok(())
}

/// Memory of this process without mapped files, in KiB.
fn memory_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    line.and_then(|line| line.trim().strip_suffix(" kB")?.parse().ok()).unwrap_or(0)
}

fn merge(folder: &Path, scratch: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(scratch)?;
    let began = Instant::now();
    let before = memory_kib();
    let mut blocks = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        if entry.as_ref().is_ok_and(|entry| entry.path().join("meta.json").exists()) {
            blocks.push(Arc::new(Block::open(Arc::new(LocalBlock::new(entry?.path())))?));
        }
    }
    let most = Cell::new(0);
    let progress = |_: u64| {
        most.set(most.get().max(memory_kib()));
        ControlFlow::Continue(())
    };
    let extensions = serde_json::Value::Null;
    let deleted = |_: usize, _: &Labels| Vec::new();
    let merge = BlockMerge {
        blocks: &blocks,
        ulid: Ulid::generate(),
        folder: scratch,
        format: block::Format::Prometheus,
        extensions,
        deleted: &deleted,
        progress: &progress,
    };
    let meta = merge.run()?.ok_or("no samples")?;
    let held = most.get().max(memory_kib()).saturating_sub(before);
    let series = meta.stats.num_series;
    let samples = meta.stats.num_samples;
    eprintln!(
        "{} blocks, {series} series, {samples} samples: {:.1} s, {held} KiB",
        blocks.len(),
        began.elapsed().as_secs_f64()
    );
    Ok(())
}
