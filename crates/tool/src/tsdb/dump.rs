//! `tsdb dump`: prints all samples as text.

use std::io;
use std::path::{Path, PathBuf};

use block::{Block, SeriesRef};
use model::{Labels, Matcher, SampleValue, join};
use promql::numbers::format_g;
use promql::{format_histogram, parse_selector};
use storage::values;

use super::{Stop, end, open_all};
use crate::console::{CommandOutcome, Console};
use crate::progress;
use crate::text::json_labels;

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DumpForm {
    /// One line per sample, such as `{__name__="up"} 1 1609954636000`.
    Prom,
    /// The labels of each series as JSON.
    SeriesJson,
    /// OpenMetrics, which `create-blocks-from openmetrics` reads. Native histograms are omitted.
    OpenMetrics,
}

/// Options of the command.
#[derive(Clone, Debug)]
pub struct Dump {
    pub path: PathBuf,
    /// First timestamp in milliseconds.
    pub min_time: i64,
    /// Last timestamp in milliseconds.
    pub max_time: i64,
    /// Selectors. A series is printed if it matches any of them.
    pub matches: Vec<String>,
    pub form: DumpForm,
}

/// Prints the samples in all blocks, sorted by labels and time.
pub fn run(dump: &Dump, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
    // The WAL folders of Prometheus and of Narthex.
    let has_log = ["wal", "log"].iter().any(|name| has_files(&dump.path.join(name)));
    if has_log {
        writeln!(console.err, "samples that are not in blocks yet are left out")?;
    }
    let printed = print(dump, console);
    end(printed, console)
}

fn has_files(folder: &Path) -> bool {
    folder.read_dir().is_ok_and(|mut entries| entries.next().is_some())
}

/// A block whose series are read in the order of their labels.
struct Source {
    block: Block,
    series: std::vec::IntoIter<SeriesRef>,
    next: Option<(Labels, SeriesRef)>,
}

impl Source {
    fn new(block: Block, selectors: &[Vec<Matcher>]) -> Result<Source, Stop> {
        let mut series = Vec::new();
        for matchers in selectors {
            series.extend(block.postings(matchers)?);
        }
        series.sort_unstable();
        series.dedup();
        let mut source = Source { block, series: series.into_iter(), next: None };
        source.advance()?;
        Ok(source)
    }

    fn advance(&mut self) -> Result<(), Stop> {
        self.next = match self.series.next() {
            Some(series) => Some((self.block.series(series)?.0, series)),
            None => None,
        };
        Ok(())
    }
}

fn print(dump: &Dump, console: &mut Console<'_>) -> Result<(), Stop> {
    let selectors = dump.matches.iter().map(parse_selector).collect::<Result<Vec<_>, _>>()?;
    let mut sources = Vec::new();
    for (_, block) in open_all(&dump.path)? {
        if block.meta().min_time <= dump.max_time && dump.min_time < block.meta().max_time {
            sources.push(Source::new(block, &selectors)?);
        }
    }
    let series_count: usize = sources.iter().map(|source| source.series.len()).sum();
    let progress = progress::line_beside_stdout("printing series", series_count as u64);
    while let Some(labels) =
        sources.iter().filter_map(|source| source.next.as_ref()).map(|(labels, _)| labels).min().cloned()
    {
        let mut samples = Vec::new();
        for source in &mut sources {
            let Some((_, series)) = source.next.as_ref().filter(|(next, _)| *next == labels) else { continue };
            for chunk in source.block.read_series(*series)?.1 {
                let is_wanted = chunk.mint.0 <= dump.max_time && dump.min_time <= chunk.maxt.0;
                if is_wanted {
                    let decoded = values::decode(chunk.encoding, &chunk.data);
                    samples.extend(decoded.map_err(|e| Stop::Message(format!("{labels}: {e}")))?);
                }
            }
            source.advance()?;
            progress.inc(1);
        }
        samples.retain(|(at, _)| (dump.min_time..=dump.max_time).contains(at));
        write_series(&labels, joined(samples), dump.form, console)?;
    }
    if dump.form == DumpForm::OpenMetrics {
        writeln!(console.out, "# EOF")?;
    }
    Ok(())
}

/// Merges samples of overlapping blocks.
fn joined(mut samples: Vec<(i64, SampleValue)>) -> Vec<(i64, SampleValue)> {
    samples.sort_by_key(|(at, _)| *at);
    let mut out: Vec<(i64, SampleValue)> = Vec::with_capacity(samples.len());
    for (at, value) in samples {
        let value = match out.pop_if(|(last, _)| *last == at) {
            Some((_, held)) => join(held, value),
            None => value,
        };
        out.push((at, value));
    }
    out
}

fn write_series(
    labels: &Labels,
    samples: Vec<(i64, SampleValue)>,
    form: DumpForm,
    console: &mut Console<'_>,
) -> io::Result<()> {
    if form == DumpForm::SeriesJson {
        return if samples.is_empty() {
            Ok(())
        } else {
            writeln!(console.out, "{}", json_labels(labels.iter().map(|label| (label.name, label.value))))
        };
    }
    let series = if form == DumpForm::OpenMetrics {
        let rest = labels.without_metric_name().to_string().replace("\", ", "\",");
        format!("{}{rest}", labels.metric_name().unwrap_or_default())
    } else {
        labels.to_string()
    };
    for (at, value) in samples {
        let value = match (value, form) {
            (SampleValue::Float(f), _) => format_g(f),
            (_, DumpForm::OpenMetrics) => continue,
            (SampleValue::Histogram(h), _) => format_histogram(&h.to_float()),
            (SampleValue::FloatHistogram(h), _) => format_histogram(&h),
        };
        if form == DumpForm::OpenMetrics {
            let sign = if at < 0 { "-" } else { "" };
            let ms = at.unsigned_abs();
            writeln!(console.out, "{series} {value} {sign}{}.{:03}", ms / 1000, ms % 1000)?;
        } else {
            writeln!(console.out, "{series} {value} {at}")?;
        }
    }
    Ok(())
}
