//! `tsdb analyze`: shows which labels make a block large.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::PathBuf;

use block::{Block, SeriesRef};
use model::text::go_duration;
use model::{Label, SampleValue};
use promql::parse_selector;
use storage::values;

use super::{Stop, end, folder_of, names, open};
use crate::console::{CommandOutcome, Console};
use crate::progress;

/// Options of the command.
#[derive(Clone, Debug)]
pub struct BlockAnalysis {
    pub path: PathBuf,
    /// The ULID of the block. Empty for the newest one.
    pub block: String,
    /// Maximum number of lines in each list.
    pub limit: usize,
    /// Whether to analyse chunks.
    pub extended: bool,
    /// A selector for series. Empty for all series.
    pub selector: String,
}

/// Prints statistics of a block.
pub fn run(analysis: &BlockAnalysis, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
    let printed = analyze(analysis, console);
    end(printed, console)
}

/// Statistics of the series with a label.
#[derive(Clone, Copy, Default)]
struct Share {
    series: u64,
    /// For each series, the time in the block without samples, added up.
    uncovered: u64,
}

impl Share {
    fn add(&mut self, uncovered: u64) {
        self.series += 1;
        self.uncovered = self.uncovered.wrapping_add(uncovered);
    }
}

fn analyze(analysis: &BlockAnalysis, console: &mut Console<'_>) -> Result<(), Stop> {
    let matchers = if analysis.selector.is_empty() { Vec::new() } else { parse_selector(&analysis.selector)? };
    let block = chosen(analysis)?;
    let out = &mut *console.out;
    let meta = block.meta();
    let duration = meta.max_time - meta.min_time;
    writeln!(out, "Block ID: {}", meta.ulid)?;
    writeln!(out, "Duration: {}", go_duration(duration * 1_000_000))?;
    writeln!(out, "Total Series: {}", meta.stats.num_series)?;
    if !analysis.selector.is_empty() {
        writeln!(out, "Matcher: {}", analysis.selector)?;
    }
    let found = block.postings(&matchers)?;
    // Statistics by label name, and by value.
    let mut labels: BTreeMap<String, (Share, BTreeMap<String, Share>)> = BTreeMap::new();
    let progress = progress::line("reading series", found.len() as u64);
    for series in &found {
        progress.inc(1);
        let (of_series, chunks) = block.series(*series)?;
        let covered = chunks.first().zip(chunks.last()).map_or(0, |(first, last)| last.maxt.0 - first.mint.0);
        let uncovered = duration.abs_diff(0).wrapping_sub(covered.abs_diff(0));
        for Label { name, value } in &of_series {
            if !labels.contains_key(name) {
                labels.insert(name.to_owned(), Default::default());
            }
            let (share, values) = labels.get_mut(name).expect("it is there now");
            share.add(uncovered);
            match values.get_mut(value) {
                Some(share) => share.add(uncovered),
                None => {
                    values.insert(value.to_owned(), Share { series: 1, uncovered });
                }
            }
        }
    }
    drop(progress);
    writeln!(out, "Label names: {}", labels.len())?;
    if !analysis.selector.is_empty() {
        writeln!(out, "Matched series: {}", found.len())?;
    }
    let pairs: Vec<(String, Share)> = labels
        .iter()
        .flat_map(|(name, (_, values))| values.iter().map(move |(value, share)| (format!("{name}={value}"), *share)))
        .collect();
    writeln!(out, "Postings (unique label pairs): {}", pairs.len())?;
    writeln!(
        out,
        "Postings entries (total label pairs): {}",
        pairs.iter().map(|(_, share)| share.series).sum::<u64>()
    )?;

    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "as promtool"
    )]
    let churn = |share: &Share| (share.uncovered as f64 / duration as f64) as u64;
    let mut print = |title: &str, lines: Vec<(&str, u64)>| top(title, lines, analysis.limit, out);
    let of_pairs =
        |count: &dyn Fn(&Share) -> u64| pairs.iter().map(|(pair, share)| (pair.as_str(), count(share))).collect();
    print("Label pairs most involved in churning", of_pairs(&churn))?;
    let names = labels.iter();
    print(
        "Label names most involved in churning",
        names.map(|(name, (share, _))| (name.as_str(), churn(share))).collect(),
    )?;
    print("Most common label pairs", of_pairs(&|share| share.series))?;
    let of_names = |count: &dyn Fn(&BTreeMap<String, Share>) -> usize| {
        labels.iter().map(|(name, (_, values))| (name.as_str(), count(values) as u64)).collect()
    };
    let length = |values: &BTreeMap<String, Share>| values.keys().map(String::len).sum();
    print("Label names with highest cumulative label value length", of_names(&length))?;
    print("Highest cardinality labels", of_names(&BTreeMap::len))?;
    let metrics = labels.get("__name__").into_iter().flat_map(|(_, values)| values);
    print("Highest cardinality metric names", metrics.map(|(name, share)| (name.as_str(), share.series)).collect())?;
    if analysis.extended {
        chunks(&block, &found, out)?;
    }
    Ok(())
}

fn chosen(analysis: &BlockAnalysis) -> Result<Block, Stop> {
    let name = if analysis.block.is_empty() {
        let newest = names(&analysis.path)?.last().copied();
        newest.ok_or_else(|| Stop::Message("no blocks found".to_owned()))?.to_string()
    } else {
        analysis.block.clone()
    };
    let folder = folder_of(&analysis.path).join(&name);
    if !folder.is_dir() {
        return Err(Stop::Message(format!("invalid block ID {name}")));
    }
    Ok(open(&folder)?)
}

/// Prints the lines with the largest numbers.
fn top(title: &str, mut lines: Vec<(&str, u64)>, limit: usize, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "\n{title}:")?;
    lines.sort_by_key(|(_, count)| Reverse(*count));
    lines.iter().take(limit).try_for_each(|(text, count)| writeln!(out, "{count} {text}"))
}

/// Prints how many samples and bytes chunks have.
fn chunks(block: &Block, found: &[SeriesRef], out: &mut dyn Write) -> Result<(), Stop> {
    let mut samples = [Vec::new(), Vec::new()];
    let mut bytes = [Vec::new(), Vec::new()];
    let mut buckets = Vec::new();
    let mut total = 0;
    let progress = progress::line("reading chunks", found.len() as u64);
    for series in found {
        progress.inc(1);
        for chunk in block.read_series(*series)?.1 {
            let decoded = values::decode(chunk.encoding, &chunk.data).map_err(|e| Stop::Message(e.to_string()))?;
            let kind = usize::from(!chunk.encoding.has_floats());
            samples[kind].push(decoded.len());
            bytes[kind].push(chunk.data.len());
            if kind == 1 {
                buckets.push(decoded.iter().map(|(_, value)| buckets_of(value)).sum());
            }
            total += 1;
        }
    }
    drop(progress);
    let [floats, histograms] = samples;
    let [float_bytes, histogram_bytes] = bytes;
    writeln!(out, "\nCompaction analysis:\n")?;
    for (title, sizes) in [
        ("samples per float chunk", floats),
        ("bytes per float chunk", float_bytes),
        ("samples per histogram chunk", histograms),
        ("bytes per histogram chunk", histogram_bytes),
        ("buckets per histogram chunk", buckets),
    ] {
        distribution(title, &sizes, total, out)?;
    }
    Ok(())
}

fn buckets_of(value: &SampleValue) -> usize {
    match value {
        SampleValue::Float(_) => 0,
        SampleValue::Histogram(h) => h.positive_buckets.len() + h.negative_buckets.len(),
        SampleValue::FloatHistogram(h) => h.positive_buckets.len() + h.negative_buckets.len(),
    }
}

/// Prints how many of `sizes` are in each of about ten ranges, with a `#` for each per cent of `total`.
fn distribution(title: &str, sizes: &[usize], total: usize, out: &mut dyn Write) -> io::Result<()> {
    let (Some(min), Some(max)) = (sizes.iter().min(), sizes.iter().max()) else {
        return writeln!(out, "{title}: N/A\n");
    };
    let mut step = 10;
    while step < (max - min) / 10 && step <= 10_000 {
        step *= 10;
    }
    let start = min - min % step;
    let end = max - max % step + step;
    let mut counts = vec![0; (end - start) / step + 1];
    sizes.iter().for_each(|size| counts[(size - start) / step] += 1);
    writeln!(out, "{title} (min/avg/max): {min}/{}/{max}", sizes.iter().sum::<usize>() / sizes.len())?;
    let digits = |n: usize| n.to_string().len();
    let left = digits(end);
    let right = digits(end + step);
    let width = digits(counts.iter().copied().max().unwrap_or_default());
    for (at, count) in counts.iter().enumerate() {
        let from = at * step + start + 1;
        let to = (at + 1) * step + start;
        writeln!(out, "[{from:left$}, {to:right$}]: {count:width$} {}", "#".repeat(100 * count / total))?;
    }
    writeln!(out)
}
