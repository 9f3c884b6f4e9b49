//! Counts why replicas did not accept batches.

use std::sync::atomic::{AtomicU64, Ordering};

use replication::replica::{NotNow, PushReply};
use role_api::RpcError;

/// Why a replica did not accept a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushRejection {
    /// No reply.
    NoResponse,
    /// The replica knows a later generation of its group.
    Stale,
    /// The replica is not a member of the group.
    NoMember,
    /// The replica does not yet hold all samples that were acknowledged before it joined.
    Unfilled,
    /// The replica's WAL has failed, or the replica is starting or stopping.
    Unavailable,
    /// Another group owns some of the samples.
    Moved,
    Sealed,
    /// The replica requests definitions.
    Need,
    /// The replica has reached a memory limit.
    Full,
    /// The batch is invalid; a definition contradicts an existing one, for instance.
    Rejected,
    /// The replica has no capacity for new series.
    Limited,
    /// The replica has no memory for further series of a group that has failed over.
    SubstituteFull,
}

impl PushRejection {
    pub const ALL: [PushRejection; 12] = [
        PushRejection::NoResponse,
        PushRejection::Stale,
        PushRejection::NoMember,
        PushRejection::Unfilled,
        PushRejection::Unavailable,
        PushRejection::Moved,
        PushRejection::Sealed,
        PushRejection::Need,
        PushRejection::Full,
        PushRejection::Rejected,
        PushRejection::Limited,
        PushRejection::SubstituteFull,
    ];

    /// The label value in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            PushRejection::NoResponse => "unanswered",
            PushRejection::Stale => "stale",
            PushRejection::NoMember => "no_member",
            PushRejection::Unfilled => "unfilled",
            PushRejection::Unavailable => "unavailable",
            PushRejection::Moved => "moved",
            PushRejection::Sealed => "sealed",
            PushRejection::Need => "need",
            PushRejection::Full => "full",
            PushRejection::Rejected => "refused",
            PushRejection::Limited => "limited",
            PushRejection::SubstituteFull => "substitute_full",
        }
    }

    /// `None` if the batch was accepted.
    pub(crate) fn from_reply(reply: &Result<PushReply, RpcError>) -> Option<PushRejection> {
        match reply {
            Err(_) => Some(PushRejection::NoResponse),
            Ok(PushReply::Ok(_)) => None,
            Ok(PushReply::Stale(_)) => Some(PushRejection::Stale),
            Ok(PushReply::NotNow(NotNow::NoMember)) => Some(PushRejection::NoMember),
            Ok(PushReply::NotNow(NotNow::Unfilled)) => Some(PushRejection::Unfilled),
            Ok(PushReply::NotNow(NotNow::Unavailable)) => Some(PushRejection::Unavailable),
            Ok(PushReply::NotNow(NotNow::Moved)) => Some(PushRejection::Moved),
            Ok(PushReply::NotNow(NotNow::SubstituteFull)) => Some(PushRejection::SubstituteFull),
            Ok(PushReply::Sealed(_)) => Some(PushRejection::Sealed),
            Ok(PushReply::Need(_)) => Some(PushRejection::Need),
            Ok(PushReply::Full { .. }) => Some(PushRejection::Full),
            Ok(PushReply::Rejected(_)) => Some(PushRejection::Rejected),
            Ok(PushReply::Limited { .. }) => Some(PushRejection::Limited),
        }
    }
}

/// A counter for each reason.
#[derive(Debug, Default)]
pub(crate) struct PushRejectionCounts([AtomicU64; PushRejection::ALL.len()]);

impl PushRejectionCounts {
    pub(crate) fn count(&self, rejection: PushRejection) {
        self.0[rejection as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> Vec<(PushRejection, u64)> {
        PushRejection::ALL.into_iter().map(|r| (r, self.0[r as usize].load(Ordering::Relaxed))).collect()
    }
}
