//! The rules of the protocol by name. The simulation leaves out one rule at a time, to show that it then finds a loss.
//!
//! The binary only uses [`ProtocolRules::ALL`]. Leaving out a rule is a shortcut that looks safe and is not.

/// A rule that the simulation can leave out. `docs/internals/replication.md` lists the rules with their sections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProtocolRule {
    /// Only a quorum can serve a read, never one replica alone.
    ReadsAskAQuorum,
    /// A replica serves a read on behalf of another one only if it holds everything in the other's WAL.
    VouchedWhenHeld,
    /// A paged voucher counts only when its pages reach the end that the WAL had at the first page.
    VouchedToTheEnd,
    /// A writer counts acknowledgements only together with those of the same generation.
    AcksOfOneGeneration,
    /// A replica serves no request of a generation older than its own.
    OlderGenerationsRefused,
    /// A new disk is a new incarnation. Only the simulation can break this rule, because the caller chooses the
    /// identity.
    NewDiskNewIncarnation,
    /// A member that is not filled does not acknowledge writes.
    UnfilledDoNotAck,
    /// A majority of the earlier members fills a new member.
    FilledByAMajority,
    /// Only members that have adopted the new generation fill a new member.
    FilledByThoseMovedOn,
    /// A new member merges a snapshot without its samples only if it covers the part of the WAL that the snapshot
    /// contains.
    CopiedUnlessCovered,
    /// A reply counts with the `filled` flag that it carried, not with what is known later.
    FlagOfTheReply,
    /// A quorum reaches back to the first generation that is all filled.
    GenerationsBefore,
    /// A range is sealed before it is cut.
    SealedBeforeCut,
    /// A seal needs a quorum.
    SealedByAQuorum,
    /// The closer pulls what the sealing members hold before it cuts.
    PulledBeforeCut,
    /// A new member inherits seals and dropped ranges.
    SealsInherited,
    /// A replica stores a batch whole or not at all.
    BatchesWhole,
    /// A replica drops a range after it has read the manifest and found each `meta.json`, not when the manifest was
    /// created.
    DroppedWhenRead,
    /// Of two values for the same sample, the greater one is kept. Only the simulation can break this rule, because the
    /// caller stores the values.
    GreaterValueStays,
    /// A replica acknowledges a batch after the sync.
    AckedAfterSync,
    /// A replica syncs a new generation before it replies at it.
    AdoptedBeforeSpoken,
    /// A replica appends a cover to its WAL after the batches that the cover stands for.
    CoverAfterBatches,
    /// A replica does not append a pulled batch that it already holds.
    RecentNotPulledAgain,
    /// A replica does not keep pulled samples of dropped ranges.
    DroppedNotKept,
    /// If a pulled batch touches a dropped range, the replica keeps the samples in other ranges.
    RestOfBatchKept,
    /// A replica keeps WAL records until the other members have them, or the retention has passed.
    TruncationWaitsForCovers,
    /// If a puller requests a truncated part of the WAL, the replica replies that it is truncated.
    TruncatedIsTold,
    /// A merged snapshot takes a position in the WAL.
    MergesAreLogged,
    /// A replica appends the record of a merged snapshot after the samples of the snapshot.
    MergedAfterParts,
    /// A snapshot is merged and replaces nothing. Only the simulation can break this rule, because the caller stores
    /// the samples.
    SnapshotsMerge,
    /// A replica checks whether the time is sealed before it acknowledges a repeated batch.
    SealBeforeRepeat,
    /// A closer keeps the blocks of a manifest that it has sent, also if it then reads another one.
    LeftOversKept,
}

impl ProtocolRule {
    pub const ALL: [ProtocolRule; 32] = [
        ProtocolRule::ReadsAskAQuorum,
        ProtocolRule::VouchedWhenHeld,
        ProtocolRule::VouchedToTheEnd,
        ProtocolRule::AcksOfOneGeneration,
        ProtocolRule::OlderGenerationsRefused,
        ProtocolRule::NewDiskNewIncarnation,
        ProtocolRule::UnfilledDoNotAck,
        ProtocolRule::FilledByAMajority,
        ProtocolRule::FilledByThoseMovedOn,
        ProtocolRule::CopiedUnlessCovered,
        ProtocolRule::FlagOfTheReply,
        ProtocolRule::GenerationsBefore,
        ProtocolRule::SealedBeforeCut,
        ProtocolRule::SealedByAQuorum,
        ProtocolRule::PulledBeforeCut,
        ProtocolRule::SealsInherited,
        ProtocolRule::BatchesWhole,
        ProtocolRule::DroppedWhenRead,
        ProtocolRule::GreaterValueStays,
        ProtocolRule::AckedAfterSync,
        ProtocolRule::AdoptedBeforeSpoken,
        ProtocolRule::CoverAfterBatches,
        ProtocolRule::RecentNotPulledAgain,
        ProtocolRule::DroppedNotKept,
        ProtocolRule::RestOfBatchKept,
        ProtocolRule::TruncationWaitsForCovers,
        ProtocolRule::TruncatedIsTold,
        ProtocolRule::MergesAreLogged,
        ProtocolRule::MergedAfterParts,
        ProtocolRule::SnapshotsMerge,
        ProtocolRule::SealBeforeRepeat,
        ProtocolRule::LeftOversKept,
    ];
}

/// The rules in force: all, or all but one in the simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProtocolRules {
    without: Option<ProtocolRule>,
}

impl ProtocolRules {
    /// The complete protocol. The binary uses nothing else.
    pub const ALL: ProtocolRules = ProtocolRules { without: None };

    /// All rules but one, for the simulation.
    #[doc(hidden)]
    pub const fn without(rule: ProtocolRule) -> ProtocolRules {
        ProtocolRules { without: Some(rule) }
    }

    /// Whether the rule is in force.
    #[inline]
    pub fn enforces(self, rule: ProtocolRule) -> bool {
        self.without != Some(rule)
    }

    /// Whether `condition`, which the rule demands, is met. Always true if the rule is left out.
    #[inline]
    pub fn allows(self, rule: ProtocolRule, condition: bool) -> bool {
        condition || !self.enforces(rule)
    }
}
