//! `tsdb create-blocks-from openmetrics`: creates blocks from samples in a text.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use block::{LocalDirectory, Origin, SymbolsBuilder, Writer, WriterLimits};
use exposition::{Entry, ExpositionFormat, LabelsScratch, Parser};
use indicatif::ProgressBar;
use model::{DurationMs, Labels, LabelsBuilder, SampleValue, TimeRange, TimestampMs};
use storage::Chunk;
use storage::values;
use ulid::Ulid;

use super::{Stop, end, folder_of, reason, row, write_rows};
use crate::console::{CommandOutcome, Console};
use crate::progress;

/// Options of the command.
#[derive(Clone, Debug)]
pub struct Creation {
    /// An OpenMetrics file. All samples need timestamps.
    pub input: PathBuf,
    /// The data directory.
    pub output: PathBuf,
    /// Labels to add to every series.
    pub labels: Vec<(String, String)>,
    /// Maximum time range of a block. Blocks cover two hours, multiplied by the largest power of three within this
    /// limit.
    pub block_duration_max: DurationMs,
    /// Whether to print times and sizes in a readable form.
    pub human_readable: bool,
    /// Whether to print nothing.
    pub quiet: bool,
}

pub(super) type BySeries = BTreeMap<Labels, Vec<(i64, SampleValue)>>;

/// Creates blocks. The samples can be in any order, and take 32 bytes of memory each. `name` returns the name of each
/// block.
pub fn run(
    creation: &Creation,
    name: &mut dyn FnMut() -> Ulid,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let made = create(creation, name, console);
    end(made, console)
}

fn create(creation: &Creation, name: &mut dyn FnMut() -> Ulid, console: &mut Console<'_>) -> Result<(), Stop> {
    let said =
        |what: &str, path: &Path, e: &io::Error| Stop::Message(format!("{what} {}: {}", path.display(), reason(e)));
    let text = fs::read(&creation.input).map_err(|e| said("stat", &creation.input, &e))?;
    let blocks = read(&unix_text(text), creation).map_err(Stop::Message)?;
    fs::create_dir_all(&creation.output).map_err(|e| said("create output dir: mkdir", &creation.output, &e))?;
    let folder = folder_of(&creation.output);
    let mut with_header = true;
    let progress =
        progress::line_beside_stdout("writing blocks", blocks.values().map(|series| series.len() as u64).sum());
    for series in blocks.into_values() {
        let name = name();
        write(&folder, name, series, &progress)?;
        if !creation.quiet {
            let folder = folder.join(name.to_string());
            let block = super::open(&folder)?;
            write_rows(with_header, &[row(&folder, block.meta(), creation.human_readable)], console.out)?;
            with_header = false;
        }
    }
    Ok(())
}

pub(super) fn range_ms(max: DurationMs) -> i64 {
    const TWO_HOURS: i64 = 2 * 3600 * 1000;
    const FACTOR: i64 = 3;
    const LARGEST: i64 = TWO_HOURS * FACTOR.pow(9);
    let mut range = TWO_HOURS;
    while range * FACTOR <= max.0.min(LARGEST) {
        range *= FACTOR;
    }
    range
}

/// The text as OpenMetrics requires it: in UTF-8, without carriage returns, and without empty lines at the end.
fn unix_text(bytes: Vec<u8>) -> Vec<u8> {
    let is_strict =
        !bytes.contains(&b'\r') && !bytes.contains(&0) && !bytes.starts_with(b"\xef") && bytes.ends_with(b"# EOF\n");
    match config::text_of(if is_strict { return bytes } else { bytes.clone() }) {
        Ok(text) => [text.replace("\r\n", "\n").trim_end(), "\n"].concat().into_bytes(),
        Err(_) => bytes,
    }
}

/// Parses samples, grouped by the number of their time range.
fn read(text: &[u8], creation: &Creation) -> Result<BTreeMap<i64, BySeries>, String> {
    let range_ms = range_ms(creation.block_duration_max);
    let next = |what: String| format!("getting min and max timestamp: {what}");
    let mut blocks: BTreeMap<i64, BySeries> = BTreeMap::new();
    let mut parser = Parser::new(ExpositionFormat::OpenMetrics, text);
    let mut scratch = LabelsScratch::new();
    let progress = progress::line("reading samples", text.iter().filter(|b| **b == b'\n').count() as u64);
    while let Some(entry) = parser.next().map_err(|e| next(format!("next: {e} (line {})", e.line)))? {
        progress.inc(1);
        let Entry::Series(series) = entry else { continue };
        let Some(at) = series.sample.timestamp else {
            return Err(next("expected timestamp for series got none".to_owned()));
        };
        let labels = series.labels(&mut scratch).and_then(|()| scratch.to_labels());
        let labels = labels.map_err(|e| format!("block creation: process blocks: add sample: {e}"))?;
        let samples = blocks.entry(at.0.div_euclid(range_ms)).or_default();
        let labels = with_labels(labels, &creation.labels);
        samples.entry(labels).or_default().push((at.0, SampleValue::Float(series.sample.value)));
    }
    Ok(blocks)
}

fn with_labels(labels: Labels, more: &[(String, String)]) -> Labels {
    if more.is_empty() {
        return labels;
    }
    let mut builder = LabelsBuilder::from_labels(&labels);
    for (name, value) in more {
        builder.set(name, value);
    }
    builder.build()
}

pub(super) fn write(folder: &Path, name: Ulid, mut series: BySeries, progress: &ProgressBar) -> Result<(), Stop> {
    let mut symbols = SymbolsBuilder::new();
    let mut first = i64::MAX;
    let mut last = i64::MIN;
    for (labels, samples) in &mut series {
        symbols.add_labels(labels)?;
        // If samples have the same timestamp, the first one counts.
        samples.sort_by_key(|(at, _)| *at);
        samples.dedup_by_key(|(at, _)| *at);
        first = samples.first().map_or(first, |(at, _)| first.min(*at));
        last = samples.last().map_or(last, |(at, _)| last.max(*at));
    }
    let range = TimeRange::new(TimestampMs(first), TimestampMs(last.saturating_add(1)));
    let disk = Arc::new(LocalDirectory);
    let mut writer = Writer::create(disk, folder, name, range, symbols.finish(), WriterLimits::default())?;
    for (labels, samples) in series {
        let chunks: Vec<Chunk> = values::encode(samples)
            .into_iter()
            .map(|chunk| Chunk {
                encoding: chunk.encoding,
                mint: TimestampMs(chunk.mint),
                maxt: TimestampMs(chunk.maxt),
                data: chunk.data.into(),
            })
            .collect();
        writer.add_series(&labels, &chunks)?;
        progress.inc(1);
    }
    writer.finish(Origin::default())?;
    Ok(())
}
