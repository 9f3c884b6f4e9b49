//! A request, from its first attempt to its final response.
//!
//! Prometheus rejects a whole request of remote write 1.0 for one bad sample. Under 2.0, the same URL stores the rest.
//! So a 400 to 1.0 is followed by the same samples as 2.0. The two are a *pair*, and count as one attempt.

use std::sync::Arc;
use std::time::Duration;

use config::{QueueConfig, RemoteWriteMessage};
use remote_write::SentItem;

use crate::response::{Backoff, DestinationResponse, ResponseOutcome};
use crate::shard::{QueueEntry, Tag};
use crate::{ItemCounts, Now, Position};

/// After this many failed second requests, the 400 is final. A destination may return 5xx for every 2.0 request.
const SECOND_REQUESTS_MAX: u32 = 10;

/// Samples that the destination has not written, or not confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryRejection {
    pub response: DestinationResponse,
    pub counts: ItemCounts,
    /// Whether the destination may have rejected the samples because it has them already.
    pub is_unconfirmed: bool,
    /// Whether the destination has no remote write 2.0, and may have rejected valid samples because of others.
    pub lacks_version_2: bool,
    /// Whether the budget for halving ran out before the rejected samples were isolated.
    pub is_halving_exhausted: bool,
}

/// The next step after a response.
pub(crate) enum RequestStep {
    Retry,
    SendAsVersion2,
    Delivered,
    Rejected(DeliveryRejection),
}

pub(crate) struct OpenRequest {
    pub(crate) items: Arc<Vec<SentItem>>,
    /// The tag of each item.
    pub(crate) tags: Vec<Tag>,
    /// Number of failed attempts.
    pub(crate) attempt: u32,
    /// `None` while a response is awaited.
    pub(crate) send_at: Option<Duration>,
    configured: RemoteWriteMessage,
    backoff: Backoff,
    /// The 400 with which the current pair began.
    first_response: Option<DestinationResponse>,
    second_requests: u32,
    /// Whether this request is a [part](crate::parts) of a rejected request.
    is_part: bool,
    /// Whether an attempt with its samples has failed. It may have arrived.
    has_failed: bool,
}

impl OpenRequest {
    pub(crate) fn new(samples: Vec<QueueEntry>, config: &QueueConfig, configured: RemoteWriteMessage) -> OpenRequest {
        let (tags, items) = samples.into_iter().map(|sample| (sample.tag, sample.item)).unzip();
        OpenRequest {
            items: Arc::new(items),
            tags,
            attempt: 0,
            send_at: Some(Duration::ZERO),
            configured,
            backoff: Backoff::new(config.backoff_min.to_std(), config.backoff_max.to_std()),
            first_response: None,
            second_requests: 0,
            is_part: false,
            has_failed: false,
        }
    }

    pub(crate) fn part(&self, samples: Vec<QueueEntry>, config: &QueueConfig) -> OpenRequest {
        OpenRequest { is_part: true, has_failed: self.has_failed, ..OpenRequest::new(samples, config, self.configured) }
    }

    pub(crate) fn message(&self) -> RemoteWriteMessage {
        if self.first_response.is_some() { RemoteWriteMessage::V2 } else { self.configured }
    }

    /// Whether this queue has sent its samples before.
    pub(crate) fn is_retry(&self) -> bool {
        self.has_failed || self.is_part || self.first_response.is_some()
    }

    pub(crate) fn samples(&self) -> Vec<QueueEntry> {
        let pairs = self.tags.iter().zip(self.items.iter());
        pairs.map(|(tag, item)| QueueEntry { tag: *tag, item: item.clone() }).collect()
    }

    /// Removes and returns the samples before a timestamp.
    pub(crate) fn remove_before(&mut self, oldest: i64) -> Vec<QueueEntry> {
        if self.items.iter().all(|item| item.timestamp >= oldest) {
            return Vec::new();
        }
        let (kept, removed): (Vec<_>, _) = self.samples().into_iter().partition(|one| one.item.timestamp >= oldest);
        let (tags, items) = kept.into_iter().map(|sample| (sample.tag, sample.item)).unzip();
        self.tags = tags;
        self.items = Arc::new(items);
        removed
    }

    /// Decides the next step after a response. An earlier sender may have sent the WAL up to `inherited_until`.
    pub(crate) fn on_response(
        &mut self,
        now: Now,
        response: Option<&DestinationResponse>,
        config: &QueueConfig,
        inherited_until: Position,
    ) -> RequestStep {
        let message = self.message();
        let first = self.first_response.take();
        let outcome =
            response.map_or(ResponseOutcome::Retry(None), |one| one.outcome(config.retry_on_http_429, now.wall));
        if let ResponseOutcome::Retry(requested) = outcome {
            self.has_failed = true;
            self.attempt += 1;
            self.send_at = Some(now.elapsed + self.backoff.pause(requested));
            // Every other time, only the second request is retried, because a destination with a rate limit would spend
            // it on the first. Otherwise the whole pair is retried, so that an outage does not use up the second
            // requests.
            if first.is_some() && self.second_requests % 2 == 1 {
                self.first_response = first;
                self.second_requests += 1;
                return RequestStep::Retry;
            }
            let last = first.filter(|_| self.second_requests >= SECOND_REQUESTS_MAX);
            return last
                .map_or(RequestStep::Retry, |first| RequestStep::Rejected(self.rejection(first, inherited_until)));
        }
        let response = response.expect("a request without a response is retried");
        let is_accepted = outcome == ResponseOutcome::Delivered;
        // A destination without 2.0 that ignores the content type reads an empty request.
        if let Some(first) = first
            && (response.status == 415 || is_accepted && response.written().is_none())
        {
            let lacks_version_2 = first.allows_splitting();
            return RequestStep::Rejected(DeliveryRejection {
                lacks_version_2,
                ..self.rejection(first, inherited_until)
            });
        }
        if response.status == 400 && message == RemoteWriteMessage::V1 && !response.has_kept_valid_samples() {
            if self.is_part {
                let rejection = self.rejection(response.clone(), inherited_until);
                return RequestStep::Rejected(DeliveryRejection {
                    lacks_version_2: response.allows_splitting(),
                    ..rejection
                });
            }
            self.first_response = Some(response.clone());
            self.second_requests += 1;
            self.send_at = Some(now.elapsed);
            return RequestStep::SendAsVersion2;
        }
        // Receivers of 1.0 need not say what they have written.
        let is_complete = self.unwritten(response).map_or(message == RemoteWriteMessage::V1, |left| left.total() == 0);
        if is_accepted && is_complete {
            RequestStep::Delivered
        } else {
            RequestStep::Rejected(self.rejection(response.clone(), inherited_until))
        }
    }

    fn rejection(&self, response: DestinationResponse, inherited_until: Position) -> DeliveryRejection {
        // The status wins over the headers: Mimir counts samples before it validates them.
        let named = self.unwritten(&response).filter(|left| left.total() > 0);
        let may_be_repeat = self.has_failed
            || self.tags.iter().any(|tag| tag.position <= inherited_until)
            || self.tags.iter().all(|tag| tag.is_duplicate);
        DeliveryRejection {
            counts: named.unwrap_or_else(|| ItemCounts::from_items(&self.items)),
            // Thanos rejects repeats with 409.
            is_unconfirmed: may_be_repeat && matches!(response.status, 400 | 409),
            lacks_version_2: false,
            is_halving_exhausted: false,
            response,
        }
    }

    fn unwritten(&self, response: &DestinationResponse) -> Option<ItemCounts> {
        response.written().map(|written| ItemCounts::from_items(&self.items) - written)
    }
}
