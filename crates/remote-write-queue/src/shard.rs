//! A shard: the samples of a part of the series, and the request that it sends.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use config::QueueConfig;
use remote_write::{SentItem, SentValue};

use crate::response::Backoff;
use crate::{Counts, Position};

/// A sample on its way to a shard.
#[derive(Clone, Debug, PartialEq)]
pub struct QueuedItem {
    /// Samples with the same key stay in order.
    pub key: u64,
    pub item: SentItem,
}

/// A sample with its position in the log.
pub(crate) type Waiting = (Position, QueuedItem);

pub(crate) struct Shard {
    pub(crate) waiting: VecDeque<Waiting>,
    pub(crate) request: Option<OpenRequest>,
    /// Start of the current interval of `batch_send_deadline`. As in Prometheus, intervals follow each other, so a
    /// sample may wait for less than one.
    ticked: Duration,
}

/// A request that was not answered for good.
pub(crate) struct OpenRequest {
    pub(crate) items: Arc<Vec<SentItem>>,
    /// The position of each item.
    pub(crate) positions: Vec<Position>,
    /// Number of earlier attempts.
    pub(crate) attempt: u32,
    pub(crate) backoff: Backoff,
    /// `None` while an attempt is in progress.
    pub(crate) next_attempt: Option<Duration>,
    pub(crate) sent_at: Duration,
    /// What the store said in all attempts to have written; `None` if it never said.
    pub(crate) written: Option<Counts>,
}

impl Shard {
    pub(crate) fn new(now: Duration) -> Shard {
        Shard { waiting: VecDeque::new(), request: None, ticked: now }
    }

    pub(crate) fn push(&mut self, now: Duration, deadline: Duration, item: Waiting) {
        if self.waiting.is_empty() && self.request.is_none() {
            let (passed, interval) = (now.saturating_sub(self.ticked).as_nanos(), deadline.as_nanos());
            let whole = u64::try_from(passed - passed % interval).unwrap_or(u64::MAX);
            self.ticked += Duration::from_nanos(whole);
        }
        self.waiting.push_back(item);
    }

    /// When the waiting samples are sent, even if they do not fill a request; `None` if another request must finish
    /// first, or nothing waits.
    pub(crate) fn due_at(&self, deadline: Duration) -> Option<Duration> {
        (self.request.is_none() && !self.waiting.is_empty()).then(|| self.ticked + deadline)
    }

    /// Starts a request with the oldest waiting samples.
    pub(crate) fn open(&mut self, now: Duration, config: &QueueConfig) {
        let count = self.count_of_next(config.samples_per_send_max);
        let (positions, items) = self.waiting.drain(..count).map(|(position, queued)| (position, queued.item)).unzip();
        let backoff = Backoff::new(config.backoff_min.to_std(), config.backoff_max.to_std());
        self.request = Some(OpenRequest {
            items: Arc::new(items),
            positions,
            attempt: 0,
            backoff,
            next_attempt: Some(now),
            sent_at: now,
            written: None,
        });
    }

    /// Number of samples in the next request. An exemplar is not separated from the sample in front of it, because
    /// receivers of remote write 2.0 refuse exemplars without a sample.
    fn count_of_next(&self, max: usize) -> usize {
        let is_exemplar = |at: usize| {
            self.waiting.get(at).is_some_and(|(_, queued)| matches!(queued.item.value, SentValue::Exemplar { .. }))
        };
        let full = max.min(self.waiting.len());
        (1..=full).rev().find(|count| !is_exemplar(*count)).unwrap_or(full)
    }

    pub(crate) fn close(&mut self, now: Duration) -> Option<OpenRequest> {
        self.ticked = now;
        self.request.take()
    }
}

impl OpenRequest {
    /// Removes samples for which `keep` is false. Returns their numbers and positions.
    pub(crate) fn retain(&mut self, keep: impl Fn(&SentItem) -> bool) -> (Counts, Vec<Position>) {
        if self.items.iter().all(&keep) {
            return (Counts::default(), Vec::new());
        }
        let (mut removed, mut positions) = (Counts::default(), Vec::new());
        let all = std::mem::take(&mut self.positions);
        let mut kept = Vec::with_capacity(all.len());
        for (item, position) in self.items.iter().zip(all) {
            if keep(item) {
                kept.push(item.clone());
                self.positions.push(position);
            } else {
                removed += Counts::of(item);
                positions.push(position);
            }
        }
        self.items = Arc::new(kept);
        (removed, positions)
    }
}
