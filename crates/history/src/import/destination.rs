//! Uploads what the server lacks of each block, and checks later that queries return all of it.

use std::collections::VecDeque;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use block::BlockMeta;
use model::{TimeRange, TimestampMs, date};
use transfer::{BlockBuilder, Progress, Uploaded};
use ulid::Ulid;
use xxhash_rust::xxh3::xxh3_128;

use crate::import::compare::{Comparer, Expected};
use crate::import::retention::Retention;
use crate::import::{Error, Import};

/// Between two comparisons of a block that queries do not see yet.
const COMPARE_INTERVAL: Duration = Duration::from_secs(2);

/// What an import has done so far.
#[derive(Debug, Default)]
pub struct Summary {
    blocks_stored: u64,
    samples_stored: u64,
    pub(crate) samples_read: u64,
    samples_held: u64,
    samples_confirmed: u64,
    /// Blocks and days that are not complete in the server.
    pub(crate) failures: u64,
    /// All samples of a server before this time are confirmed.
    pub(crate) confirmed_until: Option<TimestampMs>,
}

/// A block of the source on the local disk. If it is in the scratch folder, it is removed after its comparison.
pub(crate) struct Part {
    pub(crate) folder: PathBuf,
    /// The `meta.json` to upload. A nil ULID is replaced with a hash of the series and their time ranges.
    pub(crate) meta: BlockMeta,
    /// It contains the samples.
    pub(crate) range: TimeRange,
}

pub(crate) struct Destination<'a> {
    import: &'a Import<'a>,
    retention: Retention,
    scratch: &'a Path,
    comparer: Comparer<'a>,
    /// Oldest first. Their disk is bounded by what is imported within the timeout of the comparison.
    unconfirmed: VecDeque<Sent>,
    bytes_stored: u64,
    pub(crate) summary: &'a mut Summary,
}

struct Sent {
    part: Part,
    uploaded: Uploaded,
    at: Instant,
}

impl<'a> Destination<'a> {
    pub(crate) fn new(
        import: &'a Import<'a>,
        retention: Retention,
        scratch: &'a Path,
        summary: &'a mut Summary,
    ) -> Destination<'a> {
        let comparer = Comparer::new(import.queries);
        Destination { import, retention, scratch, comparer, unconfirmed: VecDeque::new(), bytes_stored: 0, summary }
    }

    pub(crate) fn add(&mut self, part: Part, progress: &Progress) -> Result<(), Error> {
        let expected = Expected::open(&part.folder)?;
        let missing = self.comparer.count_missing(&expected, part.range)?;
        self.summary.samples_read += expected.samples;
        self.summary.samples_held += expected.samples - missing;
        if missing == 0 {
            self.summary.samples_confirmed += expected.samples;
            self.discard(&part.folder);
            return Ok(());
        }
        let uploaded = self.upload(&part, &expected, missing, progress)?;
        self.unconfirmed.push_back(Sent { part, uploaded, at: Instant::now() });
        Ok(())
    }

    /// Compares the blocks that queries must see by now.
    pub(crate) fn confirm_due(&mut self, progress: &Progress) -> Result<(), Error> {
        while self.unconfirmed.front().is_some_and(|sent| sent.at.elapsed() >= self.import.compare_timeout) {
            self.confirm_oldest(progress)?;
        }
        Ok(())
    }

    pub(crate) fn confirm_all(&mut self) -> Result<(), Error> {
        let mut progress = Progress::new("compare", self.unconfirmed.len() as u64, "blocks");
        if !self.unconfirmed.is_empty() {
            let seconds = self.import.compare_timeout.as_secs();
            progress.say(&format!("waiting for queries to return the samples, for at most {seconds} s"));
        }
        while !self.unconfirmed.is_empty() {
            self.confirm_oldest(&progress)?;
            progress.advance(1, 1);
        }
        Ok(())
    }

    pub(crate) fn first_unconfirmed(&self) -> Option<TimestampMs> {
        self.unconfirmed.front().map(|sent| sent.part.range.mint)
    }

    pub(crate) fn fail(&mut self, what: &str, progress: &Progress) {
        self.summary.failures += 1;
        progress.say(&format!("FAILED: {what}"));
    }

    fn upload(
        &mut self,
        part: &Part,
        expected: &Expected,
        missing: u64,
        progress: &Progress,
    ) -> Result<Uploaded, Error> {
        let mut meta = self.named(part.meta.clone(), expected);
        let rest = self.scratch.join(Ulid::nil().to_string());
        let mut folder = &part.folder;
        if missing < expected.samples {
            self.discard(&rest);
            let mut builder = BlockBuilder::new(self.scratch, Ulid::nil())?;
            self.comparer.find_missing(expected, part.range, &mut |series| Ok(builder.add(series)?))?;
            let Some(built) = builder.finish()? else { return Ok(Uploaded::Held) };
            meta = meta.with_files_of(&built);
            folder = &rest;
        }
        let bytes = self.bytes_stored + block_bytes(folder);
        if self.retention.is_exceeded_by(bytes) && !self.import.accepts_retention {
            return Err(Error::Retention);
        }
        let uploaded = transfer::upload(self.import.uploads, folder, &meta, None, progress)?;
        self.discard(&rest);
        if uploaded == Uploaded::Stored {
            self.bytes_stored = bytes;
            self.summary.blocks_stored += 1;
            self.summary.samples_stored += missing;
        }
        Ok(uploaded)
    }

    /// The server refuses a name that it has had, so deleted samples come back only under a new one.
    fn named(&self, mut meta: BlockMeta, expected: &Expected) -> BlockMeta {
        if meta.ulid.is_nil() || self.import.again {
            let salt = if self.import.again { xxh3_128(&self.import.now.0.to_le_bytes()) } else { 0 };
            meta.ulid = Ulid::from_parts(meta.max_time.unsigned_abs(), expected.fingerprint ^ salt);
            meta.compaction.sources = vec![meta.ulid];
        }
        meta
    }

    fn confirm_oldest(&mut self, progress: &Progress) -> Result<(), Error> {
        let Some(Sent { part, uploaded, at }) = self.unconfirmed.pop_front() else { return Ok(()) };
        let expected = Expected::open(&part.folder)?;
        let missing = loop {
            let is_last = at.elapsed() >= self.import.compare_timeout;
            match self.comparer.count_missing(&expected, part.range) {
                Ok(0) => break 0,
                counted if is_last => break counted?,
                _ => std::thread::sleep(COMPARE_INTERVAL),
            }
        };
        self.summary.samples_confirmed += expected.samples - missing;
        if missing > 0 {
            let why = match uploaded {
                Uploaded::Held => {
                    "They were imported before. --again brings back deleted ones, but replaces no other value"
                }
                Uploaded::Stored => "They have expired, the server had other values, or no store has listed them yet",
            };
            let what = format!(
                "{missing} of {} samples {} are missing or differ, such as {}. {why}",
                expected.samples, part.range, self.comparer.example
            );
            self.fail(&what, progress);
        }
        self.discard(&part.folder);
        Ok(())
    }

    fn discard(&self, folder: &Path) {
        if folder.starts_with(self.scratch) {
            // What stays goes with the scratch folder.
            fs::remove_dir_all(folder).ok();
        }
    }
}

/// The size of the index and the chunks, as far as they can be read.
pub(crate) fn block_bytes(folder: &Path) -> u64 {
    let chunks = folder.join("chunks").read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    chunks.chain([folder.join("index")]).filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum()
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { blocks_stored, samples_stored, samples_read, samples_held, samples_confirmed, .. } = self;
        writeln!(f, "{blocks_stored} blocks with {samples_stored} samples imported, {samples_held} were there before")?;
        write!(f, "{samples_confirmed} of the {samples_read} samples that were read are confirmed in the server")?;
        match self.confirmed_until {
            Some(until) => write!(f, "\n--start={} skips the days that are done", date::format(until)),
            None => Ok(()),
        }
    }
}

impl Summary {
    /// Whether the import has got as far as to read a sample.
    pub fn has_begun(&self) -> bool {
        self.samples_read > 0
    }
}
