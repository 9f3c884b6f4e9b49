//! `query analyze`: how many buckets of histograms are populated. The layout of the output is promtool's.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;

use model::{DurationMs, METRIC_NAME, TimestampMs};
use promql::numbers::parse_float;

use super::print::{At, Bucket, Series, metric_text, pairs};
use super::{HttpSender, matrix, seconds, shown, time_or};
use crate::console::{CommandOutcome, Console};

/// Options of the command.
#[derive(Clone, Debug)]
pub struct HistogramAnalysis {
    pub url: String,
    /// Selectors of series.
    pub matches: Vec<String>,
    /// How far back samples are read.
    pub duration: DurationMs,
    /// The end of that time. Empty for now.
    pub time: String,
}

/// The buckets of one histogram.
struct Usage {
    /// The populated buckets of each sample.
    populated: Spread,
    /// All buckets that any sample has.
    total: u32,
}

/// The smallest, the mean and the largest of some numbers.
#[derive(Clone, Copy, PartialEq)]
struct Spread {
    min: u32,
    mean: f64,
    max: u32,
}

/// Prints a line for each histogram, and then summaries of the native and of the classic ones.
pub fn run(
    analysis: &HistogramAnalysis,
    now: TimestampMs,
    send: HttpSender<'_>,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let time = match time_or(&analysis.time, seconds(now.0), now, "evaluation") {
        Ok(time) => shown(time),
        Err(problem) => return console.fail(problem),
    };
    heading("Bucket stats for each histogram series over time", console)?;
    writeln!(
        console.out,
        "Populated buckets as min/avg/max. A fourth number is that of all buckets, if there are more.\n"
    )?;
    let mut native = Vec::new();
    let mut classic = Vec::new();
    for selector in &analysis.matches {
        let fields = vec![("query", format!("{selector}[{}]", analysis.duration)), ("time", time.clone())];
        let (found, warnings) = match matrix(&analysis.url, "/api/v1/query", &fields, send) {
            Ok(response) => response,
            Err(problem) => return console.fail(problem),
        };
        warnings.iter().try_for_each(|warning| writeln!(console.err, "query warning: {warning}"))?;
        for (series, usage) in found.iter().filter_map(|series| Some((series, native_usage(series)?))) {
            writeln!(console.out, "- {} (native): {usage}", metric_text(&series.metric))?;
            native.push(usage);
        }
        for (name, buckets) in classic_histograms(&found) {
            let Some(usage) = classic_usage(buckets) else { continue };
            writeln!(console.out, "- {name} (classic): {usage}")?;
            classic.push(usage);
        }
    }
    writeln!(console.out)?;
    heading("Aggregated bucket stats", console)?;
    writeln!(console.out, "Min/avg/max over all histograms above.")?;
    summarise("Native", &native, console)?;
    summarise("Classic", &classic, console).map(|()| CommandOutcome::Good)
}

fn heading(text: &str, console: &mut Console<'_>) -> io::Result<()> {
    writeln!(console.out, "{text}\n{}", "-".repeat(text.len()))
}

/// The API leaves out the empty buckets of native histograms. `None` without two samples.
fn native_usage(series: &Series) -> Option<Usage> {
    if !series.values.is_empty() || series.histograms.len() < 2 {
        return None;
    }
    let samples = || series.histograms.iter().map(|At(_, histogram)| histogram.buckets.as_deref().unwrap_or_default());
    let bounds = |Bucket(edges, lower, upper, ..): &Bucket| (*edges, lower.0.to_bits(), upper.0.to_bits());
    let total = count(BTreeSet::from_iter(samples().flatten().map(bounds)).len());
    Some(Usage { populated: Spread::from_numbers(samples().map(|buckets| count(buckets.len())))?, total })
}

/// The series of buckets with their upper bounds, by the name of their histogram.
fn classic_histograms(found: &[Series]) -> BTreeMap<String, Vec<(f64, &Series)>> {
    let mut histograms: BTreeMap<String, Vec<(f64, &Series)>> = BTreeMap::new();
    for series in found.iter().filter(|series| !series.values.is_empty()) {
        let mut labels = series.metric.clone();
        let name = labels.remove(METRIC_NAME).filter(|name| name.ends_with("_bucket"));
        if let Some((name, bound)) = name.zip(labels.remove("le").and_then(|bound| parse_float(&bound).ok())) {
            histograms.entry(format!("{name}{{{}}}", pairs(&labels).join(", "))).or_default().push((bound, series));
        }
    }
    histograms
}

/// A bucket is populated if it counts more than the one below it. `None` without two samples.
fn classic_usage(mut buckets: Vec<(f64, &Series)>) -> Option<Usage> {
    buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
    // For each timestamp: the cumulative count so far, and the populated buckets.
    let mut by_time: BTreeMap<u64, (f64, u32)> = BTreeMap::new();
    for At(at, value) in buckets.iter().flat_map(|(_, series)| &series.values) {
        let (below, populated) = by_time.entry(at.to_bits()).or_default();
        *populated += u32::from(value.0 > *below);
        *below = value.0;
    }
    let populated =
        Spread::from_numbers(by_time.values().map(|(_, populated)| *populated)).filter(|_| by_time.len() >= 2)?;
    Some(Usage { populated, total: count(buckets.len()) })
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "as promtool: means are rounded down")]
fn summarise(kind: &str, all: &[Usage], console: &mut Console<'_>) -> io::Result<()> {
    let spread = |of: fn(&Usage) -> u32| Spread::from_numbers(all.iter().map(of));
    let spreads = [spread(|u| u.populated.min), spread(|u| u.populated.mean as u32), spread(|u| u.populated.max)];
    let [Some(min), Some(mean), Some(max)] = spreads else { return Ok(()) };
    writeln!(console.out, "\n{kind} histogram series ({} in total):", all.len())?;
    writeln!(console.out, "- min populated: {min}\n- avg populated: {mean}\n- max populated: {max}")?;
    match spread(|usage| usage.total).filter(|total| *total != max) {
        Some(total) => writeln!(console.out, "- total: {total}"),
        None => Ok(()),
    }
}

fn count(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

impl Spread {
    fn from_numbers(numbers: impl Iterator<Item = u32>) -> Option<Spread> {
        let numbers: Vec<u32> = numbers.collect();
        let mean = numbers.iter().copied().map(f64::from).sum::<f64>() / f64::from(count(numbers.len()));
        Some(Spread { min: *numbers.iter().min()?, mean, max: *numbers.iter().max()? })
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:.3}/{}", self.min, self.mean, self.max)
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.populated.fmt(f)?;
        if self.total == self.populated.max { Ok(()) } else { write!(f, "/{}", self.total) }
    }
}
