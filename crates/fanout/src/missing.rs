//! Describes what is missing from a result, for its warnings.

use std::fmt;

use cluster::GroupId;
use model::TimeRange;
use replication::manifest::BlockName;
use replication::reader::{MissingCause, MissingRange};
use role_api::IndexEntry;
use ulid::Ulid;

/// A group and time range whose samples may be missing from a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingData {
    /// `None`: all groups, or blocks that no group has written.
    pub group: Option<GroupId>,
    /// Lies within the time range of the query.
    pub range: TimeRange,
    pub reason: MissingReason,
}

/// Why samples may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingReason {
    /// No quorum of the replicas responded.
    Replicas,
    /// Like `Replicas`, for a group that has failed over, if its survivor has responded and the tenant writes to other
    /// groups.
    FailedOver,
    /// The manifest of a closed range could not be read.
    Manifest,
    /// No store could read a block.
    Block(BlockName),
    /// No recent listing of the bucket is available.
    Index,
    /// Samples were lost, or could not be written to a block.
    Hole,
    /// The cluster map is unknown.
    Map,
    /// Ingesters have a newer cluster map, in which the group owns partitions or is about to.
    OutdatedMap,
    /// Some partitions have no owner.
    Placement,
}

impl fmt::Display for MissingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MissingReason::Replicas => f.write_str("no quorum of its replicas responded"),
            MissingReason::FailedOver => {
                f.write_str("no quorum of its replicas responded; it has failed over, and its survivor has responded")
            }
            MissingReason::Manifest => f.write_str("the manifest of a closed range could not be read"),
            MissingReason::Block(IndexEntry::UNNAMED) => f.write_str("a block of an unknown tenant could not be read"),
            MissingReason::Block(name) => write!(f, "block {} could not be read", Ulid(*name)),
            MissingReason::Index => f.write_str("no store has a recent block list"),
            MissingReason::Hole => f.write_str("acknowledged samples were lost"),
            MissingReason::Map => f.write_str("the cluster map is not known yet"),
            MissingReason::OutdatedMap => f.write_str("the cluster map of this node is outdated"),
            MissingReason::Placement => f.write_str("some partitions have no owner in the cluster map"),
        }
    }
}

impl MissingData {
    pub(crate) fn add_to(&self, all: &storage::Missing) {
        match self.reason {
            MissingReason::Hole => all.add_permanent(self.to_string()),
            MissingReason::FailedOver => all.add_failed_over(self.to_string()),
            _ => all.add(self.to_string()),
        }
    }
}

impl fmt::Display for MissingData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.group {
            Some(group) => write!(f, "group {group}")?,
            None => f.write_str("all groups")?,
        }
        write!(f, ": samples {} may be missing: {}", self.range, self.reason)
    }
}

impl From<MissingRange> for MissingData {
    fn from(missing: MissingRange) -> MissingData {
        let reason = match missing.cause {
            MissingCause::Replicas => MissingReason::Replicas,
            MissingCause::Manifest => MissingReason::Manifest,
            MissingCause::Block(name) => MissingReason::Block(name),
            MissingCause::Index => MissingReason::Index,
            MissingCause::Hole => MissingReason::Hole,
        };
        MissingData { group: Some(missing.group), range: missing.range, reason }
    }
}
