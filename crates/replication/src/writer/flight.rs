//! A batch in flight to the members of one generation.

use std::collections::BTreeMap;

use cluster::{GenerationNumber, Replica as ReplicaId};
use model::TimestampMs;

use super::{FailureReason, RequestId};
use crate::entry::acks_needed;
use crate::{Entry, Rule, Rules};

/// The latest response of a replica to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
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
pub(super) enum Verdict {
    Open,
    Acked,
    Failed(FailureReason),
}

#[derive(Debug)]
pub(super) struct Flight<P> {
    /// The request that waits for this batch. `None` once the batch is acknowledged.
    pub(super) request: Option<RequestId>,
    pub(super) batch: P,
    generation: GenerationNumber,
    answers: BTreeMap<ReplicaId, Answer>,
    pub(super) resend_at: TimestampMs,
    pub(super) forget_at: Option<TimestampMs>,
}

impl<P> Flight<P> {
    pub(super) fn new(request: RequestId, batch: P) -> Flight<P> {
        let generation = GenerationNumber(0);
        let answers = BTreeMap::new();
        Flight { request: Some(request), batch, generation, answers, resend_at: TimestampMs::MIN, forget_at: None }
    }

    /// *Write*, step 3: at a new generation, acknowledgements are counted from zero.
    pub(super) fn begin(&mut self, entry: &Entry, rules: Rules, resend_at: TimestampMs) {
        let before = std::mem::take(&mut self.answers);
        self.generation = entry.newest().number;
        self.resend_at = resend_at;
        self.answers = entry.newest().members.iter().map(|m| (m.replica.clone(), Answer::Outstanding)).collect();
        if !rules.enforces(Rule::AcksOfOneGeneration) {
            self.answers.extend(before.into_iter().filter(|(_, answer)| *answer == Answer::Ok));
        }
    }

    pub(super) fn skip(&mut self, to: &ReplicaId) {
        self.answers.insert(to.clone(), Answer::Skipped);
    }

    pub(super) fn outstanding(&self) -> impl Iterator<Item = &ReplicaId> {
        self.answers.iter().filter(|(_, answer)| **answer == Answer::Outstanding).map(|(to, _)| to)
    }

    pub(super) fn is_outstanding(&self, to: &ReplicaId) -> bool {
        self.answers.get(to) == Some(&Answer::Outstanding)
    }

    /// [`Rule::AcksOfOneGeneration`]: only members of this generation count, and only what they acknowledged at it.
    pub(super) fn on_ack(&mut self, from: &ReplicaId, generation: GenerationNumber, rules: Rules) {
        let counts = generation == self.generation && self.answers.contains_key(from);
        if rules.allows(Rule::AcksOfOneGeneration, counts) {
            self.answers.insert(from.clone(), Answer::Ok);
        }
    }

    pub(super) fn set_answer(&mut self, from: &ReplicaId, answer: Answer) {
        if let Some(held) = self.answers.get_mut(from).filter(|held| **held != Answer::Ok) {
            *held = answer;
        }
    }

    /// Records that the replica requests definitions. Returns false if it has requested them already.
    pub(super) fn on_need(&mut self, from: &ReplicaId) -> bool {
        let first = self.is_outstanding(from);
        if first {
            self.answers.insert(from.clone(), Answer::Need);
        }
        first
    }

    /// Records that the replica has its definitions. Returns false if it did not wait for any.
    pub(super) fn on_defined(&mut self, to: &ReplicaId) -> bool {
        let waiting = self.answers.get_mut(to).filter(|answer| **answer == Answer::Need);
        waiting.map(|answer| *answer = Answer::Outstanding).is_some()
    }

    /// Replicas that did not accept the batch, but may do so now.
    pub(super) fn to_retry(&self) -> Vec<ReplicaId> {
        let failed = |answer: &Answer| {
            matches!(answer, Answer::Failed(reason) if *reason != FailureReason::Refused) || *answer == Answer::Skipped
        };
        self.answers.iter().filter(|(_, answer)| failed(answer)).map(|(to, _)| to.clone()).collect()
    }

    pub(super) fn set_outstanding(&mut self, to: &ReplicaId) {
        self.answers.insert(to.clone(), Answer::Outstanding);
    }

    /// Whether the writer no longer waits for any replica.
    pub(super) fn is_delivered(&self) -> bool {
        !self.answers.values().any(|answer| matches!(answer, Answer::Outstanding | Answer::Need))
    }

    pub(super) fn verdict(&self, entry: &Entry) -> Verdict {
        let needed = acks_needed(entry);
        let count = |wanted: fn(&Answer) -> bool| self.answers.values().filter(|answer| wanted(answer)).count();
        let ok = count(|answer| *answer == Answer::Ok);
        if ok >= needed {
            return Verdict::Acked;
        }
        let undecided = count(|answer| matches!(answer, Answer::Outstanding | Answer::Need));
        if ok + undecided >= needed {
            return Verdict::Open;
        }
        if self.answers.len() - count(|answer| *answer == Answer::Failed(FailureReason::Refused)) < needed {
            return Verdict::Failed(FailureReason::Refused);
        }
        if count(|answer| *answer == Answer::Failed(FailureReason::Moved)) > 0 {
            return Verdict::Failed(FailureReason::Moved);
        }
        let overloaded = |answer: &Answer| matches!(answer, Answer::Failed(FailureReason::Overload) | Answer::Skipped);
        let is_overload = count(overloaded) > 0;
        Verdict::Failed(if is_overload { FailureReason::Overload } else { FailureReason::Unavailable })
    }
}
