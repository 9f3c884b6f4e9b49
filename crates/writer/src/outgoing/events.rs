//! Events of requests in flight.

use batch::Batch;
use cluster::{GroupId, Replica as ReplicaId};
use model::{SeriesId, TimestampMs};
use parking_lot::Mutex;
use replication::replica::{NotNow, PushReply};
use replication::writer::QuorumWriteOutcome;
use role_api::RpcError;
use tokio::sync::Notify;

use super::LimitedSeries;
use crate::push_rejections::PushRejection;

/// What the task of a request has to act on.
pub(crate) enum DeliveryEvent {
    /// A replica requests these definitions.
    Define { to: ReplicaId, group: GroupId, batch: Batch, ids: Vec<SeriesId> },
    /// The group takes no samples before this time, or not these new series: the batch has to be split.
    Split { group: GroupId, batch: Batch, sealed_before: TimestampMs, limited: LimitedSeries },
    /// A part of the request has ended.
    Done(QuorumWriteOutcome),
    /// A part was in a combined batch that failed: it has to be sent again alone.
    SendAlone,
}

/// The acknowledgements of replicas, and their latest failures for error messages.
#[derive(Debug, Default)]
pub(crate) struct PushReplies {
    pub(crate) acknowledged: Vec<(GroupId, ReplicaId)>,
    pub(crate) unavailable: Option<String>,
    pub(crate) limit_bytes: Option<usize>,
    pub(crate) rejected: Option<String>,
}

/// The events of one request. There is at most one per batch and replica, and one at the end of each batch.
#[derive(Default)]
pub(crate) struct EventQueue {
    events: Mutex<(Vec<DeliveryEvent>, PushReplies)>,
    pub(crate) wake: Notify,
}

impl EventQueue {
    pub(super) fn push(&self, event: DeliveryEvent) {
        self.events.lock().0.push(event);
        self.wake.notify_one();
    }

    pub(crate) fn take(&self) -> Vec<DeliveryEvent> {
        std::mem::take(&mut self.events.lock().0)
    }

    pub(crate) fn take_replies(&self) -> PushReplies {
        std::mem::take(&mut self.events.lock().1)
    }

    pub(super) fn note_reply(&self, group: GroupId, from: &ReplicaId, reply: &Result<PushReply, RpcError>) {
        let PushReplies { acknowledged, unavailable, limit_bytes, rejected } = &mut self.events.lock().1;
        match reply {
            Err(error) => *unavailable = Some(format!("{from}: {error}")),
            Ok(PushReply::NotNow(NotNow::SubstituteFull)) => {
                *unavailable = Some(format!("{from} has no memory for more series of the group that has failed over"));
            }
            Ok(PushReply::NotNow(_)) => {
                let reason = PushRejection::from_reply(reply).map_or("", PushRejection::as_str);
                *unavailable = Some(format!("{from} accepts no samples now: {reason}"));
            }
            Ok(PushReply::Full { limit_bytes: limit }) => *limit_bytes = Some(*limit),
            Ok(PushReply::Rejected(reason)) => *rejected = Some(format!("{from}: {reason}")),
            Ok(PushReply::Limited { why, .. }) => *unavailable = Some(format!("{from}: {why}")),
            Ok(PushReply::Ok(_)) => acknowledged.push((group, from.clone())),
            Ok(PushReply::Stale(_) | PushReply::Sealed(_) | PushReply::Need(_)) => {}
        }
    }
}
