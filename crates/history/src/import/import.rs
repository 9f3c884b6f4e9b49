//! The course of an import: the checks, the preview of the retention, then block after block.

use std::collections::BTreeSet;
use std::io::{Write, stderr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use block::{Block, BlockMeta, LocalBlock};
use model::{TimeRange, TimestampMs};
use prometheus_import::BlocksForUpload;
use storage::chain;
use transfer::{BlockBuilder, Connection, Progress, RawSeries, Scratch};
use ulid::Ulid;

use crate::import::destination::{Destination, Part, block_bytes};
use crate::import::retention::{Retention, span};
use crate::import::server::{Server, probe};
use crate::import::text::{self, TextReader};
use crate::import::{Error, ServerSource, Summary};

pub enum Source {
    /// A block, a folder of blocks, the data directory of a Prometheus, OpenMetrics text, or a folder of `*.om`.
    Path(PathBuf),
    Server(Box<ServerSource>),
}

pub struct Import<'a> {
    /// To `narthex all` or a compactor.
    pub uploads: &'a Connection,
    /// To `narthex all` or a querier.
    pub queries: &'a Connection,
    /// Where a folder for blocks is made.
    pub temporary: &'a Path,
    pub now: TimestampMs,
    /// How long queries may take to see an uploaded block.
    pub compare_timeout: Duration,
    /// Goes on although the retention deletes samples. Blocks that have expired are left out.
    pub accepts_retention: bool,
    pub is_dry_run: bool,
    /// Also imports samples that were imported before, and have been deleted since.
    pub again: bool,
}

type ReadDay<'a> = dyn FnMut(TimeRange, &mut BlockBuilder, &mut Progress) -> Result<(), Error> + 'a;

struct Run<'a> {
    import: &'a Import<'a>,
    retention: Retention,
    scratch: &'a Path,
    destination: Destination<'a>,
}

impl Import<'_> {
    /// Succeeds only if the server returns every sample of the source. `summary` is also valid after an error. Reports to
    /// standard error.
    pub fn run(&self, source: &Source, summary: &mut Summary) -> Result<(), Error> {
        let limits = transfer::upload_limits(self.uploads).map_err(|error| match error {
            transfer::Error::Refused { status: 404, .. } => Error::NoUploads(error),
            error => error.into(),
        })?;
        let retention = Retention { limits, now: self.now };
        probe(self.queries, self.now).map_err(Error::NoComparison)?;
        let scratch = Scratch::new(self.temporary).map_err(transfer::Error::file("write to", self.temporary))?;
        let destination = Destination::new(self, retention, scratch.path(), summary);
        let mut run = Run { import: self, retention, scratch: scratch.path(), destination };
        match source {
            Source::Server(source) => run.import_server(source)?,
            Source::Path(path) => match &text::files(path)[..] {
                [] => run.import_folder(path)?,
                files => run.import_text(files)?,
            },
        }
        run.destination.confirm_all()?;
        summary.confirmed_until = None;
        if summary.failures > 0 { Err(Error::Incomplete) } else { Ok(()) }
    }
}

impl Run<'_> {
    fn import_server(&mut self, source: &ServerSource) -> Result<(), Error> {
        let mut server = Server::open(source)?;
        let days = self.admit(server.days()?, |day| *day, 0)?;
        let mut progress = progress_of(&days);
        for day in &days {
            self.import_day(*day, &mut |day, into, progress| server.read(day, into, progress), &mut progress)?;
            if self.destination.summary.failures == 0 {
                let until = self.destination.first_unconfirmed().unwrap_or(day.maxt);
                self.destination.summary.confirmed_until = Some(until).filter(|until| *until > days[0].mint);
            }
        }
        for gap in server.gaps() {
            progress.say(&format!("WARNING: the source says: {gap}"));
        }
        if days.is_empty() || self.destination.summary.has_begun() { Ok(()) } else { Err(Error::NoSamples) }
    }

    /// Sorts all samples into one block first, so a fault in the text ends the import before anything is stored.
    fn import_text(&mut self, files: &[PathBuf]) -> Result<(), Error> {
        let name = Ulid(u128::MAX);
        let mut builder = BlockBuilder::new(self.scratch, name)?;
        let mut reader = TextReader::new(self.import.now);
        let bytes = files.iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum();
        let mut progress = Progress::new("read", bytes, "lines");
        for file in files {
            reader.read(file, &mut builder, &mut progress)?;
        }
        drop(progress);
        builder.finish()?.ok_or(Error::NoSamples)?;
        let folder = self.scratch.join(name.to_string());
        let all = Block::open(Arc::new(LocalBlock::new(&folder)))?;
        let days = self.admit(reader.days(), |day| *day, block_bytes(&folder))?;
        let mut progress = progress_of(&days);
        for day in days {
            self.import_day(day, &mut |day, into, progress| copy(&all, day, into, progress), &mut progress)?;
        }
        Ok(())
    }

    /// A block that is damaged or refused does not hold up the others.
    fn import_folder(&mut self, from: &Path) -> Result<(), Error> {
        let mut progress = Progress::new("read the write-ahead log", 100, "bytes");
        let mut shown = (0, 0);
        let found = BlocksForUpload::find(from, self.scratch, &mut |step| {
            if let prometheus_import::Progress::Log { done, total } = step {
                let percent = done * 100 / total.max(1);
                progress.advance(percent.saturating_sub(shown.0), done.saturating_sub(shown.1));
                shown = (percent, done);
            }
        })?;
        for problem in &found.problems {
            self.destination.fail(problem, &progress);
        }
        drop(progress);
        let mut parts = Vec::new();
        let mut label_sets = BTreeSet::new();
        for folder in &found.folders {
            let mut meta = Block::read_meta(&LocalBlock::new(folder))?;
            if let Some(thanos) = &mut meta.thanos {
                if thanos.downsample.resolution > 0 {
                    say(&format!("WARNING: the block {} is downsampled, and left out", meta.ulid));
                    continue;
                }
                // The server judges the labels that name a tenant or a shard.
                let external = thanos.labels.extract_if(.., |name, _| name != "tenant_id" && !name.starts_with("__"));
                let pairs = Vec::from_iter(external.map(|(name, value)| format!("{name}={value:?}")));
                if !pairs.is_empty() {
                    label_sets.insert(format!("{{{}}}", pairs.join(", ")));
                }
            }
            parts.push(Part { folder: folder.clone(), range: meta.range(), meta });
        }
        if label_sets.len() > 1 {
            return Err(Error::SeveralOrigins(Vec::from_iter(label_sets)));
        }
        if let Some(labels) = label_sets.first() {
            say(&format!("WARNING: the series do not get the external labels {labels} of their blocks"));
        }
        let bytes = parts.iter().map(|part| block_bytes(&part.folder)).sum();
        let parts = self.admit(parts, |part| part.range, bytes)?;
        let mut progress =
            Progress::new("import", parts.iter().map(|part| part.meta.stats.num_samples).sum(), "samples");
        for part in parts {
            let name = part.meta.ulid;
            let samples = part.meta.stats.num_samples;
            match self.destination.add(part, &progress) {
                Err(Error::Block(e)) => self.destination.fail(&format!("block {name}: {}", chain(&e)), &progress),
                Err(Error::Transfer(e @ transfer::Error::BlockRefused { .. })) => {
                    self.destination.fail(&e.to_string(), &progress);
                }
                added => added?,
            }
            self.destination.confirm_due(&progress)?;
            progress.advance(samples, samples);
        }
        Ok(())
    }

    /// Says what the retention would delete, and returns the blocks to import. `bytes` is their size, or 0.
    fn admit<T>(&self, mut blocks: Vec<T>, range: impl Fn(&T) -> TimeRange, bytes: u64) -> Result<Vec<T>, Error> {
        let ranges: Vec<TimeRange> = blocks.iter().map(&range).collect();
        let whole = span(ranges.iter().copied()).ok_or(Error::NoSamples)?;
        let preview = self.retention.preview(&ranges, bytes);
        say(&format!("to import: the samples {whole}\n{}", preview.text));
        if self.import.is_dry_run {
            return Ok(Vec::new());
        }
        if preview.deletes && !self.import.accepts_retention {
            return Err(Error::Retention);
        }
        blocks.retain(|block| !self.retention.expires(range(block)));
        if blocks.len() < ranges.len() {
            say("WARNING: the samples that have expired are left out");
        }
        Ok(blocks)
    }

    fn import_day(&mut self, day: TimeRange, read: &mut ReadDay<'_>, progress: &mut Progress) -> Result<(), Error> {
        let name = Ulid(day.maxt.0.unsigned_abs().into());
        let mut builder = BlockBuilder::new(self.scratch, name)?;
        read(day, &mut builder, progress)?;
        if let Some(meta) = builder.finish()? {
            let meta = BlockMeta { ulid: Ulid::nil(), ..meta };
            self.destination.add(Part { folder: self.scratch.join(name.to_string()), meta, range: day }, progress)?;
        }
        self.destination.confirm_due(progress)
    }
}

/// Prints a line while there is no progress bar.
pub(crate) fn say(line: &str) {
    // The import does not depend on who reads this.
    writeln!(stderr(), "{line}").ok();
}

fn progress_of(days: &[TimeRange]) -> Progress {
    Progress::new("import", days.iter().map(|day| (day.maxt - day.mint).0.unsigned_abs()).sum(), "samples")
}

fn copy(from: &Block, day: TimeRange, into: &mut BlockBuilder, progress: &mut Progress) -> Result<(), Error> {
    let outside = [TimeRange::new(TimestampMs::MIN, day.mint), TimeRange::new(day.maxt, TimestampMs::MAX)];
    for series in from.postings(&[])? {
        let (labels, overlapping) = from.read_series_in(series, day)?;
        let mut chunks = Vec::new();
        for chunk in overlapping {
            chunks.extend(compaction::without_deleted(chunk, &outside).map_err(|e| transfer::Error::Chunk(e.into()))?);
        }
        progress.advance(0, chunks.iter().map(|chunk| u64::from(chunk.sample_count())).sum());
        into.add(RawSeries { labels, chunks })?;
    }
    progress.advance((day.maxt - day.mint).0.unsigned_abs(), 0);
    Ok(())
}
