//! An export, day by day.

use std::fmt;
use std::path::{Path, PathBuf};

use model::{DurationMs, TimeRange, TimestampMs, date};
use sample_transfer::{BlockBuilder, Connection, Reader, SeriesView, TransferProgress};
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use crate::export::Error;
use crate::export::floats::{ChunkFloats, FloatFile};
use crate::export::folder::{Day, ExportFolder};
use crate::export::parquet_file::ParquetFile;
use crate::export::text_file::TextFile;

/// By default, a server accepts samples of this age. The next run reads a day again if it ended later.
const SETTLED_AFTER: DurationMs = DurationMs::hours(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportFormat {
    Parquet,
    Csv,
    OpenMetrics,
    Blocks,
}

#[derive(Clone, Debug)]
pub struct Export {
    /// Series selectors. An empty list selects all series.
    pub matches: Vec<String>,
    pub range: TimeRange,
    pub format: ExportFormat,
    /// Labels that get a column of their own in CSV.
    pub labels: Vec<String>,
    pub folder: PathBuf,
    /// The flags that select the tenant. A folder takes the samples of one.
    pub caller: String,
    /// Whether to continue where the server has lost data.
    pub allows_gaps: bool,
    pub now: TimestampMs,
}

/// The days of the range that the folder has, also from earlier runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportSummary {
    pub days: u64,
    pub days_from_before: u64,
    pub counts: ExportCounts,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportCounts {
    pub samples: u64,
    pub histograms_left_out: u64,
    pub stale_markers_left_out: u64,
}

#[derive(Debug, thiserror::Error)]
#[error("{}{}", storage::chain(.cause), continuation(.done))]
pub struct ExportFailure {
    pub cause: Error,
    pub done: ExportSummary,
}

impl ExportFormat {
    fn extension(self) -> Option<&'static str> {
        match self {
            ExportFormat::Parquet => Some("parquet"),
            ExportFormat::Csv => Some("csv"),
            ExportFormat::OpenMetrics => Some("om"),
            ExportFormat::Blocks => None,
        }
    }
}

impl Export {
    /// `name` returns the name of each block.
    pub fn run(
        &self,
        connection: &Connection,
        name: &mut dyn FnMut() -> Ulid,
    ) -> Result<ExportSummary, Box<ExportFailure>> {
        let mut done = ExportSummary::default();
        match self.export_days(connection, name, &mut done) {
            Ok(()) => Ok(done),
            Err(cause) => Err(Box::new(ExportFailure { cause, done })),
        }
    }

    fn export_days(
        &self,
        connection: &Connection,
        name: &mut dyn FnMut() -> Ulid,
        done: &mut ExportSummary,
    ) -> Result<(), Error> {
        if self.range.mint >= self.range.maxt {
            return Err(Error::EmptyRange);
        }
        if self.folder.to_string_lossy().contains("://") {
            return Err(Error::Url);
        }
        if !self.labels.is_empty() && self.format != ExportFormat::Csv {
            return Err(Error::LabelsWithoutCsv);
        }
        let mut reader = Reader::new(connection, SeriesView::Stored, promql::parse_selectors(&self.matches)?);
        let mut folder = ExportFolder::open(&self.folder, self.request(connection), self.format.extension())?;
        let mut progress = TransferProgress::new("export", length(self.range), "samples");
        for wanted in sample_transfer::days(self.range) {
            let date = date::format(wanted.mint)[.."2026-01-31".len()].to_owned();
            let before = folder.day(&date).cloned();
            // A file never loses a part of its day because a relative time has moved.
            let range = before.as_ref().map_or(wanted, |day| {
                TimeRange::new(wanted.mint.min(day.range().mint), wanted.maxt.max(day.range().maxt))
            });
            if let Some(day) = before.as_ref().filter(|day| day.is_final && day.range() == range) {
                progress.skip(length(wanted));
                done.add_earlier(day.counts);
                continue;
            }
            let (file, counts) = match self.format.extension() {
                Some(extension) => {
                    let file = format!("{date}.{extension}");
                    let counts = self.write_file(&folder.scratch().join(&file), &mut reader, range, &mut progress)?;
                    (file, counts)
                }
                None => {
                    let name = name();
                    (name.to_string(), write_block(&folder.scratch(), name, &mut reader, range, &mut progress)?)
                }
            };
            let gaps = reader.take_gaps();
            if !gaps.is_empty() && !self.allows_gaps {
                return Err(Error::Gaps(gaps));
            }
            for gap in &gaps {
                progress.print_line(&format!("WARNING: {date}: {gap}"));
            }
            if let Some(day) = before.filter(|day| day.counts.samples > counts.samples) {
                progress
                    .print_line(&format!("WARNING: {} stays: it has more samples than the server has now", day.file));
                done.add_earlier(day.counts);
                continue;
            }
            if counts.samples > 0 {
                let is_final = gaps.is_empty() && range.maxt <= self.now - SETTLED_AFTER;
                folder.commit(date, Day { file, mint: range.mint.0, maxt: range.maxt.0, is_final, counts })?;
            }
            done.add(counts);
        }
        if done.counts == ExportCounts::default() { Err(Error::NoSamples(self.range)) } else { Ok(()) }
    }

    /// Describes all settings that determine the content of a day.
    fn request(&self, connection: &Connection) -> String {
        let format = self.format.extension().unwrap_or("blocks");
        let mut parts = vec![format!("{format} from {}", connection.name()), self.caller.clone()];
        parts.extend(self.matches.iter().map(|selector| format!("--match={selector}")));
        parts.extend(self.labels.iter().map(|name| format!("--labels={name}")));
        parts.retain(|part| !part.is_empty());
        parts.join(" ")
    }

    fn write_file(
        &self,
        path: &Path,
        reader: &mut Reader<'_>,
        range: TimeRange,
        progress: &mut TransferProgress,
    ) -> Result<ExportCounts, Error> {
        let failed = |e| Error::from(sample_transfer::Error::file("write", path)(e));
        let mut file: Box<dyn FloatFile> = match self.format {
            ExportFormat::Parquet => Box::new(ParquetFile::create(path).map_err(failed)?),
            ExportFormat::Csv => Box::new(TextFile::csv(path, &self.labels).map_err(failed)?),
            ExportFormat::OpenMetrics => Box::new(TextFile::openmetrics(path).map_err(failed)?),
            ExportFormat::Blocks => unreachable!("a block is no file"),
        };
        let mut counts = ExportCounts::default();
        let mut floats = ChunkFloats::default();
        reader.read(range, progress, |series| {
            for chunk in &series.chunks {
                floats.decode(chunk, &mut counts)?;
                if !floats.times.is_empty() {
                    file.add(&series.labels, &floats).map_err(failed)?;
                }
            }
            Ok::<(), Error>(())
        })?;
        if counts.samples > 0 {
            file.finish().map_err(failed)?;
        } else {
            std::fs::remove_file(path).map_err(failed)?;
        }
        Ok(counts)
    }
}

fn write_block(
    folder: &Path,
    name: Ulid,
    reader: &mut Reader<'_>,
    range: TimeRange,
    progress: &mut TransferProgress,
) -> Result<ExportCounts, Error> {
    let mut block = BlockBuilder::new(folder, name)?;
    let samples = reader.read(range, progress, |series| block.add(series))?;
    block.finish()?;
    Ok(ExportCounts { samples, ..ExportCounts::default() })
}

impl ExportSummary {
    fn add_earlier(&mut self, day: ExportCounts) {
        self.add(day);
        self.days_from_before += 1;
    }

    fn add(&mut self, day: ExportCounts) {
        self.days += u64::from(day.samples > 0);
        self.counts.samples += day.samples;
        self.counts.histograms_left_out += day.histograms_left_out;
        self.counts.stale_markers_left_out += day.stale_markers_left_out;
    }
}

impl fmt::Display for ExportSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ExportCounts { samples, histograms_left_out, stale_markers_left_out } = self.counts;
        write!(f, "{samples} samples of {} {} exported", self.days, if self.days == 1 { "day" } else { "days" })?;
        if self.days_from_before > 0 {
            write!(f, ", {} of the days by an earlier run", self.days_from_before)?;
        }
        if histograms_left_out + stale_markers_left_out > 0 {
            write!(
                f,
                "\nleft out: {histograms_left_out} samples of native histograms and {stale_markers_left_out} staleness \
                 markers; --format=blocks keeps them"
            )?;
        }
        Ok(())
    }
}

fn continuation(done: &ExportSummary) -> String {
    if done.days == 0 { String::new() } else { format!("\n{done}\nthe same command continues from there") }
}

fn length(range: TimeRange) -> u64 {
    (range.maxt - range.mint).0.unsigned_abs()
}
