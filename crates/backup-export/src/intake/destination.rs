//! Uploads what the server lacks of each batch, and checks later that the server returns it.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::time::{Duration, Instant};

use block::BlockMeta;
use model::{DurationMs, Labels, TimeRange, TimestampMs};
use sample_transfer::{TransferProgress, Uploaded};
use ulid::Ulid;
use xxhash_rust::xxh3::xxh3_128;

use super::compare::{ComparisonCounts, compare};
use super::{
    DestinationRetention, DestinationSeriesRetentions, EachSeries, Error, Indexed, IntakeAccount, IntakeBatch,
    IntakeBlock, IntakeBlockBuilder, IntakePlan, Options, SkipReason, StoredSampleReader, block_bytes,
};

/// Pause between two comparisons of a block that queries do not see yet.
const COMPARE_INTERVAL: Duration = Duration::from_secs(2);
/// Stored samples this close to a batch show whether its first and last samples fall into a gap.
const MARGIN: DurationMs = DurationMs::mins(30);
/// Maximum number of uploads that wait for their comparison. Each block may keep a file open.
const UNCONFIRMED_MAX: usize = 800;

/// Sends the files of a folder as a block.
pub(crate) type UploadFn<'a> =
    dyn Fn(&Path, &BlockMeta, &TransferProgress) -> Result<Uploaded, sample_transfer::Error> + 'a;

/// What to assume if the server lacks samples of a block, but rejects its name as already known.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KnownName {
    /// The samples may have been deleted, and are not uploaded.
    Deleted,
    /// The samples were lost, and are uploaded under a new name.
    Lost,
}

pub(crate) struct IntakeDestination<'a> {
    pub(crate) options: Options,
    /// The labels that the user has added to keep the source apart from stored series.
    pub(crate) chosen: Labels,
    pub(crate) by_series: DestinationSeriesRetentions,
    pub(crate) account: &'a mut IntakeAccount,
    stored: Box<dyn StoredSampleReader + 'a>,
    upload: &'a UploadFn<'a>,
    known_name: KnownName,
    retention: DestinationRetention,
    scratch: &'a Path,
    /// Uploads that wait for their comparison, oldest first. Their disk usage is bounded by what is uploaded within the
    /// timeout of the comparison.
    unconfirmed: VecDeque<Sent>,
    bytes_stored: u64,
}

/// The blocks that were uploaded for a batch.
struct Sent {
    range: TimeRange,
    parts: Vec<(IntakeBlock, Uploaded)>,
    at: Instant,
}

/// The samples of an uploaded block that the server does not return.
#[derive(Default)]
struct Shortfall {
    samples: u64,
    /// Samples of series that `retention_by_series` has removed.
    expired: u64,
    /// Samples for whose time the server has received another value since the plan. They are not included in `samples`.
    other_value: u64,
    example: String,
}

impl<'a> IntakeDestination<'a> {
    pub(crate) fn new(
        stored: Box<dyn StoredSampleReader + 'a>,
        upload: &'a UploadFn<'a>,
        options: Options,
        known_name: KnownName,
        retention: DestinationRetention,
        scratch: &'a Path,
        account: &'a mut IntakeAccount,
    ) -> IntakeDestination<'a> {
        let unconfirmed = VecDeque::new();
        let chosen = Labels::empty();
        IntakeDestination {
            options,
            chosen,
            by_series: DestinationSeriesRetentions::default(),
            account,
            stored,
            upload,
            known_name,
            retention,
            scratch,
            unconfirmed,
            bytes_stored: 0,
        }
    }

    /// Whether a batch of this range can meet stored samples. Others are read only once, for their upload.
    pub(crate) fn needs_plan(&mut self, range: TimeRange) -> Result<bool, Error> {
        self.stored.may_have_samples(with_margin(range))
    }

    pub(crate) fn plan(&mut self, batch: &IntakeBatch, plan: &mut IntakePlan) -> Result<(), Error> {
        let stored = self.download(batch, with_margin(batch.range))?;
        plan.add(batch, &stored, &self.chosen).map(drop)
    }

    /// Uploads what the server lacks of a batch. A block that the server rejects does not stop the others.
    pub(crate) fn add(&mut self, batch: IntakeBatch, progress: &TransferProgress) -> Result<(), Error> {
        let stored = self.download(&batch, with_margin(batch.range))?;
        self.add_beside(batch, stored, progress)
    }

    /// Like [`IntakeDestination::add`], for a caller that knows what the server has.
    pub(crate) fn add_beside(
        &mut self,
        batch: IntakeBatch,
        stored: IntakeBatch,
        progress: &TransferProgress,
    ) -> Result<(), Error> {
        // The server may have got samples since the first pass.
        let mut plan = IntakePlan::default();
        let counts = plan.add(&batch, &stored, &self.chosen)?;
        plan.check(&self.options)?;
        let mut parts = Vec::new();
        for (block, counts) in batch.blocks.iter().zip(counts) {
            let Some(part) = self.missing_of(block, counts, &batch, &stored)? else {
                self.count(block, counts, None);
                continue;
            };
            let uploaded = self.upload(&part, progress);
            self.count(block, counts, uploaded.as_ref().ok().copied());
            match uploaded {
                Err(Error::Transfer(e @ sample_transfer::Error::BlockRejected { .. })) => {
                    self.fail(&e.to_string(), progress)
                }
                uploaded => parts.push((part, uploaded?)),
            }
        }
        if !parts.is_empty() {
            self.unconfirmed.push_back(Sent { range: batch.range, parts, at: Instant::now() });
        }
        drop((batch, stored));
        while self.unconfirmed.front().is_some_and(|sent| sent.at.elapsed() >= self.options.compare_timeout)
            || self.unconfirmed.iter().map(|sent| sent.parts.len()).sum::<usize>() > UNCONFIRMED_MAX
        {
            self.confirm_oldest(progress)?;
        }
        Ok(())
    }

    pub(crate) fn confirm_all(&mut self) -> Result<(), Error> {
        let mut progress = TransferProgress::new("compare", self.unconfirmed.len() as u64, "blocks");
        if !self.unconfirmed.is_empty() {
            let seconds = self.options.compare_timeout.as_secs();
            progress.print_line(&format!("waiting for the server to return the samples, for at most {seconds} s"));
        }
        while !self.unconfirmed.is_empty() {
            self.confirm_oldest(&progress)?;
            progress.advance(1, 1);
        }
        Ok(())
    }

    pub(crate) fn first_unconfirmed(&self) -> Option<TimestampMs> {
        self.unconfirmed.front().map(|sent| sent.range.mint)
    }

    pub(crate) fn fail(&mut self, what: &str, progress: &TransferProgress) {
        self.account.failures += 1;
        progress.print_line(&format!("FAILED: {what}"));
    }

    /// Passes on the server's samples of these metrics.
    pub(crate) fn read(
        &mut self,
        names: &BTreeSet<&str>,
        range: TimeRange,
        each: &mut EachSeries<'_>,
    ) -> Result<(), Error> {
        if names.is_empty() {
            return Ok(());
        }
        self.stored.read(names, range, &mut |series| {
            if names.contains(series.labels.metric_name().unwrap_or_default()) { each(series) } else { Ok(()) }
        })
    }

    fn download(&mut self, batch: &IntakeBatch, range: TimeRange) -> Result<IntakeBatch, Error> {
        let mut builder = IntakeBlockBuilder::new(self.scratch)?;
        let names = BTreeSet::from_iter(batch.blocks.iter().flat_map(|block| &block.names).map(String::as_str));
        self.read(&names, range, &mut |series| builder.add(series))?;
        Ok(IntakeBatch::from_block(range, builder.finish()?)?)
    }

    /// A part of a block has the name of the whole, so that the server knows it again after a deletion.
    fn missing_of(
        &self,
        block: &Indexed,
        counts: ComparisonCounts,
        batch: &IntakeBatch,
        stored: &IntakeBatch,
    ) -> Result<Option<IntakeBlock>, Error> {
        if counts.missing == 0 {
            return Ok(None);
        }
        let mut meta = block.part.meta.clone();
        if meta.ulid.is_nil() {
            meta = named(meta, block.fingerprint);
        }
        if counts.missing == block.samples {
            return Ok(Some(IntakeBlock { meta, ..block.part.clone() }));
        }
        let mut builder = IntakeBlockBuilder::new(self.scratch)?;
        IntakePlan::default().add_block(block, batch, stored, &mut |series| builder.add(series))?;
        Ok(builder.finish()?.map(|rest| IntakeBlock { meta: meta.with_files_of(&rest.meta), ..rest }))
    }

    fn upload(&mut self, part: &IntakeBlock, progress: &TransferProgress) -> Result<Uploaded, Error> {
        let bytes = self.bytes_stored + block_bytes(&part.folder);
        if self.retention.is_exceeded_by(bytes) && !self.options.accepts_retention {
            return Err(Error::Retention);
        }
        let mut uploaded = (self.upload)(&part.folder, &part.meta, progress)?;
        if uploaded == Uploaded::Held && self.known_name == KnownName::Lost {
            let salt = xxh3_128(&self.retention.now.0.to_le_bytes());
            uploaded = (self.upload)(&part.folder, &named(part.meta.clone(), part.meta.ulid.0 ^ salt), progress)?;
        }
        if uploaded == Uploaded::Stored {
            self.bytes_stored = bytes;
            self.account.blocks_stored += 1;
        }
        Ok(uploaded)
    }

    fn count(&mut self, block: &Indexed, counts: ComparisonCounts, uploaded: Option<Uploaded>) {
        self.account.read += block.samples;
        self.account.held += counts.held;
        self.account.confirmed += counts.held;
        self.account.leave_out(SkipReason::OtherValue, counts.other_value);
        self.account.leave_out(SkipReason::Interleaved, counts.interleaved);
        match uploaded {
            Some(Uploaded::Stored) => self.account.stored += counts.missing,
            Some(Uploaded::Held) => self.account.held += counts.missing,
            None => self.account.leave_out(SkipReason::Failed, counts.missing),
        }
    }

    fn confirm_oldest(&mut self, progress: &TransferProgress) -> Result<(), Error> {
        let Some(Sent { range, parts, at }) = self.unconfirmed.pop_front() else { return Ok(()) };
        let blocks = parts.iter().map(|(part, _)| Indexed::open(part.clone())).collect::<Result<_, _>>()?;
        let batch = IntakeBatch { range, blocks };
        let shortfalls = loop {
            let is_last = at.elapsed() >= self.options.compare_timeout;
            let found: Result<Vec<Shortfall>, Error> = self
                .download(&batch, range)
                .and_then(|stored| batch.blocks.iter().map(|block| self.shortfall(block, &stored)).collect());
            // If the server returns nothing of a block, no store may have listed it yet.
            let is_final = |(block, short): (&Indexed, &Shortfall)| {
                short.samples == 0 || short.samples < block.samples && short.samples == short.expired
            };
            if is_last || found.as_ref().is_ok_and(|all| batch.blocks.iter().zip(all).all(is_final)) {
                break found?;
            }
            std::thread::sleep(COMPARE_INTERVAL);
        };
        for ((block, (_, uploaded)), short) in batch.blocks.iter().zip(&parts).zip(&shortfalls) {
            self.settle(block, *uploaded, short, progress);
        }
        Ok(())
    }

    fn shortfall(&self, sent: &Indexed, stored: &IntakeBatch) -> Result<Shortfall, Error> {
        let range = sent.part.meta.range();
        let mut short = Shortfall::default();
        for reference in sent.block.postings(&[])? {
            let (labels, chunks) = sent.block.read_series(reference)?;
            let counts = compare(chunks, &[], &stored.chunks(&labels)?, stored.range)?.counts;
            let absent = counts.missing + counts.interleaved;
            short.samples += absent;
            short.other_value += counts.other_value;
            if counts.held + counts.other_value == 0
                && self.retention.removes_series(range)
                && !self.by_series.retains(&labels, self.retention.now - range.maxt)
            {
                short.expired += absent;
            } else if absent > 0 && short.example.is_empty() {
                short.example = labels.to_string();
            }
        }
        Ok(short)
    }

    fn settle(&mut self, block: &Indexed, uploaded: Uploaded, short: &Shortfall, progress: &TransferProgress) {
        let Shortfall { samples, expired, other_value, example } = short;
        self.account.confirmed += block.samples - samples - other_value;
        let (counted, why) = match uploaded {
            Uploaded::Held => (&mut self.account.held, "They were imported before; --again brings back deleted ones"),
            Uploaded::Stored => (&mut self.account.stored, "They have expired, or no store has listed them yet"),
        };
        *counted -= samples + other_value;
        self.account.leave_out(SkipReason::OtherValue, *other_value);
        self.account.leave_out(SkipReason::Expired, *expired);
        let missing = samples - expired;
        if missing > 0 {
            self.account.leave_out(SkipReason::Failed, missing);
            let range = block.part.meta.range();
            self.fail(&format!("{missing} samples {range} are missing, such as of {example}. {why}"), progress);
        }
    }
}

/// Gives a block a name of its own, and no other sources.
pub(crate) fn named(mut meta: BlockMeta, hash: u128) -> BlockMeta {
    meta.ulid = Ulid::from_parts(meta.max_time.unsigned_abs(), hash);
    meta.compaction.sources = vec![meta.ulid];
    meta
}

fn with_margin(range: TimeRange) -> TimeRange {
    TimeRange::new(range.mint - MARGIN, range.maxt + MARGIN)
}
