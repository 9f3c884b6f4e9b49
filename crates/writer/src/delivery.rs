//! One request in flight, until all its batches are acknowledged. Meanwhile the delivery encodes the definitions that
//! replicas request, and removes samples of time ranges that are sealed.

use std::collections::BTreeMap;
use std::sync::Arc;

use batch::Batch;
use cluster::{GroupId, Replica as ReplicaId};
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::FuturesUnordered;
use model::{SeriesId, TimestampMs};
use replication::Payload;
use replication::replica::{NotNow, PushReply};
use replication::writer::{FailureReason, QuorumWriteOutcome, SubmitError, WriteRequestId};
use role_api::ReadScope;
use storage::{AppendError, RejectReason, Rejection};

use crate::encode::EncodedBatch;
use crate::outgoing::{
    CallerCalls, Coalesce, DeliveryEvent, EventQueue, LimitedSeries, Outgoing, PushCallResult, Submission,
};
use crate::routing::Routing;
use crate::split::split;

/// How often a replica may request definitions for one batch. It requests them again only if it has lost them, for
/// instance in a restart.
const DEFINITION_REQUESTS_MAX: u32 = 3;

/// Encodes the definitions of these series as batches; `None` if the source no longer has all of them.
pub(crate) trait Define: Fn(GroupId, &[SeriesId]) -> Option<Vec<Batch>> + Sync {}

impl<F: Fn(GroupId, &[SeriesId]) -> Option<Vec<Batch>> + Sync> Define for F {}

/// The result of a request.
#[derive(Debug, Default)]
pub(crate) struct DeliveryOutcome {
    /// Samples that are durable.
    pub(crate) sample_count: u64,
    /// How many of the durable samples are histograms.
    pub(crate) histogram_count: u64,
    /// Samples that were rejected because their time range is sealed.
    pub(crate) closed: Option<ClosedRangeSamples>,
    /// Series that the replicas have no capacity for, and the number of their samples.
    pub(crate) limited: (LimitedSeries, u64),
}

/// Samples that were rejected because their time range is sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClosedRangeSamples {
    /// The first timestamp that is accepted.
    pub(crate) before: TimestampMs,
    pub(crate) sample_count: u64,
}

impl ClosedRangeSamples {
    /// The rejection, with a message for the sender.
    pub(crate) fn rejection(self, now: TimestampMs) -> Rejection {
        let until = model::date::format(self.before);
        let example = if self.before > now {
            // Earlier versions sealed a range as soon as the wall clock was ahead.
            format!(
                "out of bounds: the time range before {until} was closed too early because the clock was ahead; samples are accepted again \
                 from {until} on"
            )
        } else {
            format!("out of bounds: the time range before {until} is closed")
        };
        Rejection::new(RejectReason::Closed, self.sample_count, example)
    }
}

/// Why a request is not durable.
#[derive(Debug)]
pub(crate) enum NotDelivered {
    /// A replica requested series that the source no longer has: encode the request again, without them.
    Undefined,
    /// The combined batch failed: encode the request again and send it alone.
    SendAlone,
    /// By the cluster map of the replicas, other groups own some of the samples: encode the request again with a newer
    /// map.
    Moved,
    /// The error for the caller.
    Failed(AppendError),
}

/// The batch of one group.
struct Part {
    key: (GroupId, u64),
    sample_count: u64,
    histogram_count: u64,
    defined: Vec<SeriesId>,
}

/// A request in flight.
pub(crate) struct WriteDelivery<'a> {
    outgoing: &'a Arc<Outgoing>,
    routing: &'a Routing,
    request: WriteRequestId,
    events: Arc<EventQueue>,
    /// Calls that this request polls itself.
    calls: FuturesUnordered<BoxFuture<'static, PushCallResult>>,
    parts: Vec<Part>,
    closed: Option<ClosedRangeSamples>,
    limited: (LimitedSeries, u64),
    /// The latest definitions that were encoded. Cached, because several replicas may request the same ones.
    encoded: Option<(GroupId, Vec<SeriesId>, Vec<Batch>)>,
    definition_requests: BTreeMap<(GroupId, u64, ReplicaId), u32>,
    defined_ids: Vec<SeriesId>,
    is_undefined: bool,
    /// Parts that have not ended.
    open_parts: usize,
    /// The first reason to try again.
    retry: Option<FailureReason>,
    is_invalid: bool,
}

impl<'a> WriteDelivery<'a> {
    /// Submits encoded batches.
    pub(crate) fn begin(
        outgoing: &'a Arc<Outgoing>,
        routing: &'a Routing,
        encoded: Vec<EncodedBatch>,
        coalesce: Coalesce,
        now: TimestampMs,
        visible_from: Option<TimestampMs>,
    ) -> Result<WriteDelivery<'a>, AppendError> {
        let mut parts = Vec::with_capacity(encoded.len());
        let mut batches = Vec::with_capacity(encoded.len());
        for EncodedBatch { header, bytes, sample_count, histogram_count, defined } in encoded {
            let group = GroupId(header.group);
            parts.push(Part { key: (group, header.seq), sample_count, histogram_count, defined });
            batches.push((group, parse(bytes)?.with_visible_from(visible_from)));
        }
        let mut caller_calls = CallerCalls::default();
        let submitted = outgoing.submit(batches, coalesce, now, &mut caller_calls);
        let Submission { request, events, open_parts } = submitted.map_err(|e| match e {
            SubmitError::Full { max, .. } => AppendError::Backpressure { limit_bytes: max },
            SubmitError::UnknownGroup(_) => AppendError::Unavailable(e.to_string()),
        })?;
        let delivery = WriteDelivery {
            outgoing,
            routing,
            request,
            events,
            calls: FuturesUnordered::new(),
            parts,
            closed: None,
            limited: Default::default(),
            encoded: None,
            definition_requests: BTreeMap::new(),
            defined_ids: Vec::new(),
            is_undefined: false,
            open_parts,
            retry: None,
            is_invalid: false,
        };
        delivery.poll_calls(caller_calls);
        Ok(delivery)
    }

    fn poll_calls(&self, caller_calls: CallerCalls) {
        for call in caller_calls.calls {
            self.calls.push(call.run(self.outgoing.members.clone()).boxed());
        }
    }

    /// Resolves when all parts have ended. If it is dropped before, the request is abandoned.
    pub(crate) async fn run(mut self, define: &impl Define) -> Result<DeliveryOutcome, NotDelivered> {
        loop {
            for event in self.events.take() {
                match event {
                    DeliveryEvent::Define { to, group, batch, ids } => self.define(to, group, batch, ids, define),
                    DeliveryEvent::Split { group, batch, sealed_before, limited } => {
                        self.split(group, &batch, sealed_before, limited).map_err(NotDelivered::Failed)?;
                    }
                    DeliveryEvent::SendAlone => return Err(NotDelivered::SendAlone),
                    DeliveryEvent::Done(outcome) => {
                        self.on_part_ended(outcome);
                        if self.open_parts == 0 {
                            return self.result();
                        }
                    }
                }
            }
            tokio::select! {
                // Cancel-safe because a result is passed on at once, and events stay in their queue until they are
                // taken.
                biased;
                Some(result) = self.calls.next(), if !self.calls.is_empty() => self.outgoing.on_result(result),
                () = self.events.wake.notified() => {}
            }
        }
    }

    fn define(&mut self, to: ReplicaId, group: GroupId, batch: Batch, ids: Vec<SeriesId>, define: &impl Define) {
        let key = (group, batch.key().seq);
        let requests = self.definition_requests.entry((group, key.1, to.clone())).or_default();
        *requests += 1;
        if *requests > DEFINITION_REQUESTS_MAX {
            return self.outgoing.reply_for(key, &to, PushReply::NotNow(NotNow::Unavailable));
        }
        if !self.encoded.as_ref().is_some_and(|(of, encoded, _)| *of == group && *encoded == ids) {
            self.encoded = define(group, &ids).map(|batches| (group, ids, batches));
        }
        let Some((_, ids, definitions)) = &self.encoded else {
            self.is_undefined = true;
            return self.outgoing.reply_for(key, &to, PushReply::NotNow(NotNow::Unavailable));
        };
        let bytes = definitions.iter().map(Payload::bytes).sum();
        let Ok(reserved) = self.outgoing.definitions.reserve(bytes) else {
            let limit_bytes = self.outgoing.definitions.bytes_max().unwrap_or(0);
            return self.outgoing.reply_for(key, &to, PushReply::Full { limit_bytes });
        };
        self.defined_ids.extend(ids);
        let mut caller_calls =
            CallerCalls { definitions: Some((definitions.clone(), reserved)), ..CallerCalls::default() };
        self.outgoing.defined(group, &to, batch, &mut caller_calls);
        self.poll_calls(caller_calls);
    }

    fn split(
        &mut self,
        group: GroupId,
        batch: &Batch,
        sealed_before: TimestampMs,
        limited: LimitedSeries,
    ) -> Result<(), AppendError> {
        let key = (group, batch.key().seq);
        let Some(at) = self.parts.iter().position(|part| part.key == key) else { return Ok(()) };
        let before = self.parts.swap_remove(at);
        let rest = split(batch, sealed_before, &limited.ids, || self.outgoing.next_header(group));
        if limited.ids.is_empty() {
            let closed = self.closed.get_or_insert(ClosedRangeSamples { before: sealed_before, sample_count: 0 });
            closed.before = closed.before.max(sealed_before);
            closed.sample_count += rest.sample_count;
        } else {
            let (all, sample_count) = &mut self.limited;
            all.ids.extend(limited.ids);
            all.why = limited.why;
            *sample_count += rest.sample_count;
        }
        let batch = match rest.batch {
            None => None,
            Some((bytes, defined)) => {
                let batch = parse(bytes)?.with_visible_from(batch.visible_from());
                let sample_count = before.sample_count.saturating_sub(rest.sample_count);
                let histogram_count = before.histogram_count.saturating_sub(rest.histogram_count);
                self.parts.push(Part { key: (group, batch.key().seq), sample_count, histogram_count, defined });
                Some(batch)
            }
        };
        let mut caller_calls = CallerCalls::default();
        self.outgoing.rest(self.request, group, batch, sealed_before, &mut caller_calls);
        self.poll_calls(caller_calls);
        Ok(())
    }

    fn on_part_ended(&mut self, outcome: QuorumWriteOutcome) {
        self.open_parts -= 1;
        match outcome {
            QuorumWriteOutcome::Acked | QuorumWriteOutcome::Rejected { .. } => {}
            QuorumWriteOutcome::Retry(why) => self.retry = self.retry.or(Some(why)),
            QuorumWriteOutcome::Invalid => self.is_invalid = true,
        }
    }

    /// Whether a replica certainly has all samples of its group. An acknowledgement does not name its batch, so it proves
    /// that only for the only batch of a group.
    fn is_stored_on(&self, group: GroupId, replica: &ReplicaId, acknowledged: &[(GroupId, ReplicaId)]) -> bool {
        let was_split = self.closed.is_some() || !self.limited.0.ids.is_empty();
        match self.parts.iter().filter(|part| part.key.0 == group).count() {
            0 => true,
            1 => !was_split && acknowledged.iter().any(|(of, from)| *of == group && from == replica),
            _ => false,
        }
    }

    fn result(mut self) -> Result<DeliveryOutcome, NotDelivered> {
        let replies = self.events.take_replies();
        let limits = &self.outgoing.limits;
        // Report retryable errors before permanent ones.
        let error = match self.retry {
            None if self.is_invalid => {
                AppendError::Malformed(replies.rejected.unwrap_or_else(|| "rejected by the replicas".to_owned()))
            }
            None => {
                if let Some(scope) = ReadScope::current() {
                    scope.on_written(|group, replica| self.is_stored_on(group, replica, &replies.acknowledged));
                }
                let defined = self.parts.iter().flat_map(|part| &part.defined).chain(&self.defined_ids);
                let limited = std::mem::take(&mut self.limited);
                defined.filter(|id| !limited.0.ids.contains(id)).for_each(|id| self.routing.known.insert(*id));
                let sample_count = self.parts.iter().map(|part| part.sample_count).sum();
                let histogram_count = self.parts.iter().map(|part| part.histogram_count).sum();
                return Ok(DeliveryOutcome { sample_count, histogram_count, closed: self.closed.take(), limited });
            }
            Some(_) if self.is_undefined => return Err(NotDelivered::Undefined),
            Some(FailureReason::Moved) => return Err(NotDelivered::Moved),
            Some(FailureReason::Overload) => match replies.limit_bytes {
                Some(limit_bytes) => AppendError::Overload { limit_bytes },
                None => AppendError::Backpressure { limit_bytes: limits.in_flight.replica_bytes_max },
            },
            Some(FailureReason::Deadline) => {
                let why = replies.unavailable.map_or_else(String::new, |why| format!(" ({why})"));
                let deadline = limits.in_flight.deadline;
                AppendError::Unavailable(format!("not enough replicas have responded within {deadline}{why}"))
            }
            Some(FailureReason::Unavailable | FailureReason::Rejected) => AppendError::Unavailable(
                replies.unavailable.unwrap_or_else(|| "not enough replicas accept samples".to_owned()),
            ),
        };
        Err(NotDelivered::Failed(error))
    }
}

impl Drop for WriteDelivery<'_> {
    fn drop(&mut self) {
        if self.open_parts > 0 {
            self.outgoing.abandon(self.request);
        }
    }
}

/// Parses a batch that this writer encoded.
pub(crate) fn parse(bytes: Vec<u8>) -> Result<Batch, AppendError> {
    Batch::parse(bytes.into()).map_err(|e| AppendError::Unavailable(format!("BUG: own batch: {e}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_that_was_closed_before_its_end_has_its_own_message() {
        let closed = ClosedRangeSamples { before: TimestampMs(1_000_000_000_000), sample_count: 3 };
        for (now, expected) in [
            (999_999_999_999, "the time range before 2001-09-09T01:46:40Z was closed too early"),
            (1_000_000_000_000, "the time range before 2001-09-09T01:46:40Z is closed"),
        ] {
            let rejection = closed.rejection(TimestampMs(now));
            assert!(rejection.example.starts_with(&format!("out of bounds: {expected}")), "{}", rejection.example);
            assert_eq!((rejection.reason, rejection.sample_count), (RejectReason::Closed, 3));
        }
    }
}
