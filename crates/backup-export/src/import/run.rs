//! The steps of an import: the checks, the preview of the retention, the plan, then batch after batch.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{Write, stderr};
use std::path::{Path, PathBuf};

use block::BlockMeta;
use model::{DurationMs, Labels, TimeRange, TimestampMs, date};
use sample_transfer::{Connection, DAY, Reader, ScratchFolder, SeriesView, TransferProgress};

use crate::import::naming::{Naming, Unmatched, Votes};
use crate::import::server::SourceServer;
use crate::import::{Error, LabelFlag, ServerSource, external_labels, files, folder};
use crate::intake::{
    self, DestinationRetention, DestinationSeriesRetentions, IntakeAccount, IntakeBatch, IntakeDestination, IntakePlan,
    KnownName, Options, RemoteSampleReader, SkipReason, probe, span,
};

/// The series of this most recent period show which labels the server currently receives.
const RECENT: DurationMs = DurationMs::mins(30);

pub enum ImportSource {
    /// A block, a folder of blocks, the data directory of a Prometheus, a file of OpenMetrics or Parquet, a folder of such
    /// files, or `-` for OpenMetrics on standard input.
    Path(PathBuf),
    Server(Box<ServerSource>),
}

pub struct HistoryImport<'a> {
    /// The connection to `narthex all` or a compactor.
    pub uploads: &'a Connection,
    /// The connection to `narthex all` or a querier.
    pub queries: &'a Connection,
    /// Where a folder for blocks is made.
    pub temporary: &'a Path,
    pub now: TimestampMs,
    pub options: Options,
    pub labels: &'a [LabelFlag],
    /// Also imports samples that were imported before, and have been deleted since.
    pub again: bool,
}

/// What an import has done so far.
#[derive(Debug, Default)]
pub struct ImportTotals {
    pub account: IntakeAccount,
    /// The flags that skip the confirmed days of a server.
    continuation: Option<String>,
}

/// The samples that have one set of external labels.
pub(crate) struct ImportOrigin<'a> {
    /// The external labels. The series of `samples` do not have them.
    pub(crate) external: Labels,
    /// The `write_relabel_configs` of each of its destinations.
    pub(crate) write_rules: Vec<Vec<relabel::Rule>>,
    pub(crate) unmatched: Unmatched,
    /// The time ranges of the batches, oldest first.
    pub(crate) ranges: Vec<TimeRange>,
    /// The size of the blocks, or 0 if it is not known yet.
    pub(crate) bytes: u64,
    pub(crate) samples: Box<dyn OriginSamples + 'a>,
}

pub(crate) trait OriginSamples {
    /// Reads one of [`ImportOrigin::ranges`], perhaps not for the first time. `progress` advances by its milliseconds.
    fn load(&mut self, range: TimeRange, progress: &mut TransferProgress) -> Result<Loaded, Error>;

    /// The number of samples in a range that is not loaded, if the source is on the disk.
    fn count(&self, range: TimeRange) -> u64;

    /// Names the blocks or series that could not be read.
    fn failures(&self) -> Vec<String>;
}

pub(crate) struct Loaded {
    pub(crate) batch: IntakeBatch,
    /// Samples that are not in the batch.
    pub(crate) skipped: Vec<(SkipReason, u64)>,
}

struct Run<'a> {
    import: &'a HistoryImport<'a>,
    retention: DestinationRetention,
    scratch: &'a Path,
    destination: IntakeDestination<'a>,
    continuation: Option<String>,
}

impl HistoryImport<'_> {
    /// Succeeds only if the server returns every sample that was not left out on purpose. `summary` is also valid after an
    /// error. Reports to standard error.
    pub fn run(&self, source: &ImportSource, summary: &mut ImportTotals) -> Result<(), Error> {
        let limits = sample_transfer::upload_limits(self.uploads)?;
        let retention = DestinationRetention { limits, now: self.now };
        probe(self.queries, self.now).map_err(Error::NoComparison)?;
        let scratch =
            ScratchFolder::new(self.temporary).map_err(sample_transfer::Error::file("write to", self.temporary))?;
        let scratch = scratch.path();
        let origins = match source {
            ImportSource::Server(source) => vec![SourceServer::open(source, scratch)?],
            ImportSource::Path(path) => match &files::list(path, print_line)[..] {
                [] => folder::open(path, scratch, retention, &mut summary.account)?,
                paths => vec![files::open(paths, scratch, self.now)?],
            },
        };
        let upload = |folder: &Path, meta: &BlockMeta, progress: &TransferProgress| {
            sample_transfer::upload(self.uploads, folder, meta, None, progress)
        };
        let known_name = if self.again { KnownName::Lost } else { KnownName::Deleted };
        let stored = Box::new(RemoteSampleReader::new(self.queries));
        let mut destination =
            IntakeDestination::new(stored, &upload, self.options, known_name, retention, scratch, &mut summary.account);
        destination.chosen = LabelFlag::added(self.labels);
        destination.by_series = DestinationSeriesRetentions::fetch(self.uploads)?;
        let mut run = Run { import: self, retention, scratch, destination, continuation: None };
        let imported = run.import(origins);
        summary.continuation =
            run.continuation.filter(|_| imported.is_err() && matches!(source, ImportSource::Server(_)));
        imported
    }
}

impl Run<'_> {
    fn import(&mut self, mut origins: Vec<ImportOrigin<'_>>) -> Result<(), Error> {
        self.admit(&mut origins)?;
        let mut namings: Vec<Naming> = Vec::new();
        for origin in &mut origins {
            let naming = self.plan(origin)?;
            if let Some(other) = namings.iter().find(|other| other.mixes_with(&naming))
                && !self.import.options.fills_gaps
            {
                return Err(Error::SeveralOrigins(other.external.clone(), naming.external));
            }
            namings.push(naming);
        }
        if self.import.options.is_dry_run {
            return Ok(());
        }
        for (origin, naming) in origins.iter_mut().zip(&namings) {
            self.store(origin, naming)?;
        }
        let account = &self.destination.account;
        if account.failures > 0 {
            return Err(intake::Error::Incomplete.into());
        }
        let has_expired = origins.iter().all(|origin| origin.ranges.is_empty());
        if has_expired || account.has_begun() { Ok(()) } else { Err(Error::NoSamples) }
    }

    /// Reports what the retention would delete, and leaves out the ranges that have expired.
    fn admit(&mut self, origins: &mut [ImportOrigin<'_>]) -> Result<(), Error> {
        let ranges = Vec::from_iter(origins.iter().flat_map(|origin| &origin.ranges).copied());
        let whole = span(ranges.iter().copied()).ok_or(Error::NoSamples)?;
        let preview = self.retention.preview(&ranges, origins.iter().map(|origin| origin.bytes).sum());
        print_line(&format!("to import: the samples {whole}\n{}", preview.text));
        let Options { is_dry_run, accepts_retention, .. } = self.import.options;
        if preview.deletes && !accepts_retention && !is_dry_run {
            return Err(intake::Error::Retention.into());
        }
        if !is_dry_run && ranges.iter().any(|range| self.retention.expires(*range)) {
            print_line("WARNING: the samples that have expired are left out");
        }
        for origin in origins {
            for range in origin.ranges.extract_if(.., |range| self.retention.expires(*range)) {
                self.destination
                    .account
                    .skip(SkipReason::Expired, if is_dry_run { 0 } else { origin.samples.count(range) });
            }
        }
        Ok(())
    }

    /// Chooses the labels, and fails if the origin does not fit to the stored series.
    fn plan(&mut self, origin: &mut ImportOrigin<'_>) -> Result<Naming, Error> {
        let (naming, continued) = self.choose_naming(origin)?;
        if let Some(line) = naming.describe() {
            print_line(&line);
        }
        let options = self.options_for(&naming);
        let mut plan = IntakePlan::default();
        let mut progress = progress_of("plan", &origin.ranges);
        for range in &origin.ranges {
            if !self.destination.needs_plan(*range)? {
                progress.skip(length(*range));
                continue;
            }
            let batch = naming.apply(origin.samples.load(*range, &mut progress)?.batch, self.scratch)?;
            self.destination.plan(&batch, &mut plan)?;
            if plan.check(&options).is_err() && !options.is_dry_run {
                break;
            }
        }
        progress.print_line(&plan.to_string());
        // A stored series without the external labels does not identify its origin.
        let lost = naming.lost();
        let has_same_samples = plan.counts.held > 0 && plan.counts.other_value == 0;
        if let Some(example) = plan.continued.clone().or(continued)
            && !(lost.is_empty() || has_same_samples || self.has_external_labels(&lost))
        {
            return Err(Error::UnknownOrigin { example, external: lost });
        }
        plan.check(&options)?;
        Ok(naming)
    }

    /// Looks for the newest series of the origin in the server: before, at and after the end of the origin's time, and
    /// now. If that finds none, it looks for a few at all times. Also returns one that the server has.
    fn choose_naming(&mut self, origin: &mut ImportOrigin<'_>) -> Result<(Naming, Option<Labels>), Error> {
        let mut votes = Votes::new(origin, self.import.labels);
        let has_choice = !origin.external.is_empty() || !origin.write_rules.is_empty();
        for range in origin.ranges.iter().rev().filter(|_| has_choice) {
            let batch = origin.samples.load(*range, &mut TransferProgress::hidden())?.batch;
            let Some(newest) = span(batch.blocks.iter().map(|block| block.part.meta.range())) else { continue };
            let start = origin.ranges[0].mint;
            let now = self.import.now;
            votes.offer(&batch)?;
            let names = std::mem::take(&mut votes.names);
            let names = BTreeSet::from_iter(names.iter().map(String::as_str));
            for (from, until) in [(start - DAY, start), (newest.maxt - DAY, newest.maxt + DAY), (now - RECENT, now)] {
                self.destination.read(&names, TimeRange::new(from, until), &mut |series| {
                    votes.count(&series.labels);
                    Ok(())
                })?;
            }
            if votes.is_empty() {
                let reader = Reader::new(self.import.queries, SeriesView::Stored, votes.probes());
                reader.find_series(TimeRange::new(TimestampMs(0), now), &mut |labels| votes.count(labels))?;
            }
            break;
        }
        Ok(votes.winner())
    }

    /// Whether the server has taken the place of the source. Only operators may read its configuration.
    fn has_external_labels(&self, labels: &Labels) -> bool {
        let own = external_labels::fetch(self.import.queries).unwrap_or_default();
        labels.iter().all(|label| own.get(label.name) == Some(label.value))
    }

    fn options_for(&self, naming: &Naming) -> Options {
        Options { fills_gaps: self.import.options.fills_gaps || naming.joins_replicas(), ..self.import.options }
    }

    /// Uploads the samples of an origin. Waits until the server returns them, because the next origin may be a replica
    /// of this one.
    fn store(&mut self, origin: &mut ImportOrigin<'_>, naming: &Naming) -> Result<(), Error> {
        self.destination.options = self.options_for(naming);
        let mut progress = progress_of("import", &origin.ranges);
        for range in &origin.ranges {
            let Loaded { batch, skipped } = origin.samples.load(*range, &mut progress)?;
            for (reason, samples) in skipped {
                self.destination.account.skip(reason, samples);
            }
            self.destination.add(naming.apply(batch, self.scratch)?, &progress)?;
            let until = self.destination.first_unconfirmed().unwrap_or(range.maxt);
            let is_sound = self.destination.account.failures == 0 && origin.samples.failures().is_empty();
            if is_sound && until > origin.ranges[0].mint {
                self.continuation = Some(format!("--start={}{}", date::format(until), naming.flags()));
            }
        }
        for failure in origin.samples.failures() {
            self.destination.fail(&failure, &progress);
        }
        drop(progress);
        let has_uploads = self.destination.first_unconfirmed().is_some();
        self.destination.confirm_all()?;
        if has_uploads {
            std::thread::sleep(self.retention.limits.spreads_within);
        }
        Ok(())
    }
}

impl fmt::Display for ImportTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.continuation {
            Some(flags) => write!(f, "{}\n{flags} skips the days that are done", self.account),
            None => self.account.fmt(f),
        }
    }
}

/// Prints a line while there is no progress bar.
pub(crate) fn print_line(line: &str) {
    // A failed write to standard error must not fail the import.
    writeln!(stderr(), "{line}").ok();
}

pub(crate) fn length(range: TimeRange) -> u64 {
    (range.maxt - range.mint).0.unsigned_abs()
}

fn progress_of(what: &str, ranges: &[TimeRange]) -> TransferProgress {
    TransferProgress::new(what, ranges.iter().copied().map(length).sum(), "samples")
}
