//! Counts what happened to the samples that were read.

use std::collections::BTreeMap;
use std::fmt;

/// Sample counts of a command: `read` = `stored` + `held` + all that are left out.
#[derive(Debug, Default)]
pub struct IntakeAccount {
    pub(crate) read: u64,
    pub(crate) stored: u64,
    /// Samples that the server already had.
    pub(crate) held: u64,
    pub(crate) left_out: BTreeMap<SkipReason, u64>,
    /// How many of `stored` and `held` the server has returned.
    pub(crate) confirmed: u64,
    pub(crate) blocks_stored: u64,
    /// Blocks, days and series that are not complete in the server.
    pub(crate) failures: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SkipReason {
    Duplicate,
    OtherValue,
    Interleaved,
    Expired,
    Deleted,
    Failed,
}

impl IntakeAccount {
    /// Whether the command has read any sample.
    pub fn has_begun(&self) -> bool {
        self.read > 0
    }

    /// Counts samples as left out that are already counted as read.
    pub(crate) fn leave_out(&mut self, reason: SkipReason, samples: u64) {
        if samples > 0 {
            *self.left_out.entry(reason).or_default() += samples;
        }
    }

    /// Counts samples as read and left out. It is for samples that are never compared with the server.
    pub(crate) fn skip(&mut self, reason: SkipReason, samples: u64) {
        self.read += samples;
        self.leave_out(reason, samples);
    }

    /// A line for each reason.
    pub(crate) fn reasons(&self) -> impl Iterator<Item = String> {
        self.left_out.iter().map(|(reason, samples)| {
            let why = match reason {
                SkipReason::Duplicate => "the source has several for their time, and the largest value stays",
                SkipReason::OtherValue => "the server has another value at their time, which stays",
                SkipReason::Interleaved => "they lie between stored samples, in no gap",
                SkipReason::Expired => "the retention does not keep them",
                SkipReason::Deleted => "they were deleted; --undo-deletions-since brings them back",
                SkipReason::Failed => "they are corrupt, or the server rejects them or does not return them",
            };
            format!("{samples} samples left out: {why}")
        })
    }
}

impl fmt::Display for IntakeAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let IntakeAccount { read, stored, held, confirmed, blocks_stored, .. } = self;
        debug_assert_eq!(*read, stored + held + self.left_out.values().sum::<u64>());
        writeln!(f, "{blocks_stored} blocks with {stored} samples imported, {held} were there before")?;
        for line in self.reasons() {
            writeln!(f, "{line}")?;
        }
        write!(f, "{confirmed} of the {read} samples that were read are confirmed in the server")
    }
}
