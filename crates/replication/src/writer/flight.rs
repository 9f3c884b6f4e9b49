//! A batch in flight to the members of one generation.

use std::collections::BTreeMap;

use cluster::{GenerationNumber, Replica as ReplicaId};
use model::TimestampMs;

use super::{FailureReason, WriteRequestId};
use crate::entry::acks_needed;
use crate::{GroupEntry, ProtocolRule, ProtocolRules};

/// The latest response of a replica to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaResponse {
    /// The batch was sent, and there is no reply yet.
    Outstanding,
    /// The batch was not sent, because too many bytes are in flight to this replica.
    Skipped,
    /// The replica requested definitions, which the caller is sending.
    Need,
    /// The replica holds the batch.
    Ok,
    /// The replica did not accept the batch.
    Failed(FailureReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlightVerdict {
    Open,
    Acked,
    Failed(FailureReason),
}

#[derive(Debug)]
pub(super) struct Flight<P> {
    /// The request that waits for this batch. `None` once the batch is acknowledged.
    pub(super) request: Option<WriteRequestId>,
    pub(super) batch: P,
    generation: GenerationNumber,
    responses: BTreeMap<ReplicaId, ReplicaResponse>,
    pub(super) resend_at: TimestampMs,
    pub(super) forget_at: Option<TimestampMs>,
}

impl<P> Flight<P> {
    pub(super) fn new(request: WriteRequestId, batch: P) -> Flight<P> {
        let generation = GenerationNumber(0);
        let responses = BTreeMap::new();
        Flight { request: Some(request), batch, generation, responses, resend_at: TimestampMs::MIN, forget_at: None }
    }

    /// *Write*, step 3: at a new generation, acknowledgements are counted from zero.
    pub(super) fn begin(&mut self, entry: &GroupEntry, rules: ProtocolRules, resend_at: TimestampMs) {
        let before = std::mem::take(&mut self.responses);
        self.generation = entry.newest().number;
        self.resend_at = resend_at;
        self.responses =
            entry.newest().members.iter().map(|m| (m.replica.clone(), ReplicaResponse::Outstanding)).collect();
        if !rules.enforces(ProtocolRule::AcksOfOneGeneration) {
            self.responses.extend(before.into_iter().filter(|(_, response)| *response == ReplicaResponse::Ok));
        }
    }

    pub(super) fn skip(&mut self, to: &ReplicaId) {
        self.responses.insert(to.clone(), ReplicaResponse::Skipped);
    }

    pub(super) fn outstanding(&self) -> impl Iterator<Item = &ReplicaId> {
        self.responses.iter().filter(|(_, response)| **response == ReplicaResponse::Outstanding).map(|(to, _)| to)
    }

    pub(super) fn is_outstanding(&self, to: &ReplicaId) -> bool {
        self.responses.get(to) == Some(&ReplicaResponse::Outstanding)
    }

    /// [`ProtocolRule::AcksOfOneGeneration`]: only members of this generation count, and only what they acknowledged at
    /// it.
    pub(super) fn on_ack(&mut self, from: &ReplicaId, generation: GenerationNumber, rules: ProtocolRules) {
        let counts = generation == self.generation && self.responses.contains_key(from);
        if rules.allows(ProtocolRule::AcksOfOneGeneration, counts) {
            self.responses.insert(from.clone(), ReplicaResponse::Ok);
        }
    }

    pub(super) fn set_response(&mut self, from: &ReplicaId, response: ReplicaResponse) {
        if let Some(held) = self.responses.get_mut(from).filter(|held| **held != ReplicaResponse::Ok) {
            *held = response;
        }
    }

    /// Records that the replica requests definitions. Returns false if it has requested them already.
    pub(super) fn on_need(&mut self, from: &ReplicaId) -> bool {
        let first = self.is_outstanding(from);
        if first {
            self.responses.insert(from.clone(), ReplicaResponse::Need);
        }
        first
    }

    /// Records that the replica has its definitions. Returns false if it did not wait for any.
    pub(super) fn on_defined(&mut self, to: &ReplicaId) -> bool {
        let waiting = self.responses.get_mut(to).filter(|response| **response == ReplicaResponse::Need);
        waiting.map(|response| *response = ReplicaResponse::Outstanding).is_some()
    }

    /// Replicas that did not accept the batch, but may do so now.
    pub(super) fn to_retry(&self) -> Vec<ReplicaId> {
        let failed = |response: &ReplicaResponse| {
            matches!(response, ReplicaResponse::Failed(reason) if *reason != FailureReason::Rejected)
                || *response == ReplicaResponse::Skipped
        };
        self.responses.iter().filter(|(_, response)| failed(response)).map(|(to, _)| to.clone()).collect()
    }

    pub(super) fn set_outstanding(&mut self, to: &ReplicaId) {
        self.responses.insert(to.clone(), ReplicaResponse::Outstanding);
    }

    /// Whether the writer no longer waits for any replica.
    pub(super) fn is_delivered(&self) -> bool {
        !self
            .responses
            .values()
            .any(|response| matches!(response, ReplicaResponse::Outstanding | ReplicaResponse::Need))
    }

    pub(super) fn verdict(&self, entry: &GroupEntry) -> FlightVerdict {
        let needed = acks_needed(entry);
        let count =
            |wanted: fn(&ReplicaResponse) -> bool| self.responses.values().filter(|response| wanted(response)).count();
        let ok = count(|response| *response == ReplicaResponse::Ok);
        if ok >= needed {
            return FlightVerdict::Acked;
        }
        let undecided = count(|response| matches!(response, ReplicaResponse::Outstanding | ReplicaResponse::Need));
        if ok + undecided >= needed {
            return FlightVerdict::Open;
        }
        if self.responses.len() - count(|response| *response == ReplicaResponse::Failed(FailureReason::Rejected))
            < needed
        {
            return FlightVerdict::Failed(FailureReason::Rejected);
        }
        if count(|response| *response == ReplicaResponse::Failed(FailureReason::Moved)) > 0 {
            return FlightVerdict::Failed(FailureReason::Moved);
        }
        let overloaded = |response: &ReplicaResponse| {
            matches!(response, ReplicaResponse::Failed(FailureReason::Overload) | ReplicaResponse::Skipped)
        };
        let is_overload = count(overloaded) > 0;
        FlightVerdict::Failed(if is_overload { FailureReason::Overload } else { FailureReason::Unavailable })
    }
}
