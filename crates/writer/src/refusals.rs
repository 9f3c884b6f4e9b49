//! Counts why replicas did not accept batches.

use std::sync::atomic::{AtomicU64, Ordering};

use replication::replica::{NotNow, PushReply};
use role_api::RpcError;

/// Why a replica did not accept a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No reply.
    Unanswered,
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
    Refused,
    /// The replica has no capacity for new series.
    Limited,
    /// The replica has no memory for further series of a group that has failed over.
    SubstituteFull,
}

impl Refusal {
    pub const ALL: [Refusal; 12] = [
        Refusal::Unanswered,
        Refusal::Stale,
        Refusal::NoMember,
        Refusal::Unfilled,
        Refusal::Unavailable,
        Refusal::Moved,
        Refusal::Sealed,
        Refusal::Need,
        Refusal::Full,
        Refusal::Refused,
        Refusal::Limited,
        Refusal::SubstituteFull,
    ];

    /// The label value in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Refusal::Unanswered => "unanswered",
            Refusal::Stale => "stale",
            Refusal::NoMember => "no_member",
            Refusal::Unfilled => "unfilled",
            Refusal::Unavailable => "unavailable",
            Refusal::Moved => "moved",
            Refusal::Sealed => "sealed",
            Refusal::Need => "need",
            Refusal::Full => "full",
            Refusal::Refused => "refused",
            Refusal::Limited => "limited",
            Refusal::SubstituteFull => "substitute_full",
        }
    }

    /// `None` if the batch was accepted.
    pub(crate) fn of(reply: &Result<PushReply, RpcError>) -> Option<Refusal> {
        match reply {
            Err(_) => Some(Refusal::Unanswered),
            Ok(PushReply::Ok(_)) => None,
            Ok(PushReply::Stale(_)) => Some(Refusal::Stale),
            Ok(PushReply::NotNow(NotNow::NoMember)) => Some(Refusal::NoMember),
            Ok(PushReply::NotNow(NotNow::Unfilled)) => Some(Refusal::Unfilled),
            Ok(PushReply::NotNow(NotNow::Unavailable)) => Some(Refusal::Unavailable),
            Ok(PushReply::NotNow(NotNow::Moved)) => Some(Refusal::Moved),
            Ok(PushReply::NotNow(NotNow::SubstituteFull)) => Some(Refusal::SubstituteFull),
            Ok(PushReply::Sealed(_)) => Some(Refusal::Sealed),
            Ok(PushReply::Need(_)) => Some(Refusal::Need),
            Ok(PushReply::Full { .. }) => Some(Refusal::Full),
            Ok(PushReply::Refused(_)) => Some(Refusal::Refused),
            Ok(PushReply::Limited { .. }) => Some(Refusal::Limited),
        }
    }
}

/// A counter for each reason.
#[derive(Debug, Default)]
pub(crate) struct Refusals([AtomicU64; Refusal::ALL.len()]);

impl Refusals {
    pub(crate) fn count(&self, refusal: Refusal) {
        self.0[refusal as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> Vec<(Refusal, u64)> {
        Refusal::ALL.into_iter().map(|r| (r, self.0[r as usize].load(Ordering::Relaxed))).collect()
    }
}
