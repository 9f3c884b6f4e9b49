//! A shard: the samples of a part of the series, and the requests that it sends.

use std::collections::VecDeque;
use std::time::Duration;

use config::{QueueConfig, RemoteWriteMessage};
use remote_write::{SentItem, SentValue};

use crate::Position;
use crate::request::OpenRequest;

/// A sample on its way to a shard.
#[derive(Clone, Debug, PartialEq)]
pub struct QueuedItem {
    /// Samples with the same key stay in order.
    pub key: u64,
    pub item: SentItem,
}

/// A sample in a queue.
#[derive(Clone)]
pub(crate) struct QueueEntry {
    pub(crate) tag: Tag,
    pub(crate) item: SentItem,
}

/// The queue's bookkeeping for a sample.
#[derive(Clone, Copy)]
pub(crate) struct Tag {
    /// The WAL position of the sample's batch.
    pub(crate) position: Position,
    pub(crate) key: u64,
    /// The timestamp by which it is sorted. An exemplar has that of its sample.
    pub(crate) at: i64,
    /// Whether an earlier sample of the series in the queue has the same or a newer timestamp.
    pub(crate) is_late: bool,
    /// Whether that sample has the same timestamp, as when two scrapers hand a target over.
    pub(crate) is_duplicate: bool,
}

impl QueueEntry {
    pub(crate) fn is_exemplar(&self) -> bool {
        matches!(self.item.value, SentValue::Exemplar { .. })
    }
}

pub(crate) fn shard_of(key: u64, shard_count: usize) -> usize {
    usize::try_from(key % shard_count as u64).expect("less than the number of shards")
}

pub(crate) struct QueueShard {
    pub(crate) waiting: VecDeque<QueueEntry>,
    /// The open request, and those that follow it at once.
    pub(crate) requests: VecDeque<OpenRequest>,
    opened_at: Duration,
    /// Start of the current interval of `batch_send_deadline`. As in Prometheus, intervals follow each other, so a
    /// sample may wait for less than one.
    ticked: Duration,
}

impl QueueShard {
    pub(crate) fn new(now: Duration) -> QueueShard {
        QueueShard { waiting: VecDeque::new(), requests: VecDeque::new(), opened_at: now, ticked: now }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    pub(crate) fn push(&mut self, now: Duration, deadline: Duration, item: QueueEntry) {
        if self.waiting.is_empty() && self.is_idle() {
            let passed = now.saturating_sub(self.ticked).as_nanos();
            let interval = deadline.as_nanos();
            let whole = u64::try_from(passed - passed % interval).unwrap_or(u64::MAX);
            self.ticked += Duration::from_nanos(whole);
        }
        self.waiting.push_back(item);
    }

    /// When the waiting samples are sent, even if they do not fill a request; `None` if another request must finish
    /// first, or nothing waits.
    pub(crate) fn due_at(&self, deadline: Duration) -> Option<Duration> {
        (self.is_idle() && !self.waiting.is_empty()).then(|| self.ticked + deadline)
    }

    /// Makes requests of the oldest waiting samples. Returns the number of samples.
    pub(crate) fn open(&mut self, now: Duration, config: &QueueConfig, message: RemoteWriteMessage) -> usize {
        // Receivers of remote write 2.0 reject an exemplar without the sample in front of it.
        let is_exemplar = |at: usize| self.waiting.get(at).is_some_and(QueueEntry::is_exemplar);
        let full = config.samples_per_send_max.min(self.waiting.len());
        let count = (1..=full).rev().find(|count| !is_exemplar(*count)).unwrap_or(full);
        // Prometheus silently drops samples that are out of order within a request.
        let mut in_order: Vec<_> = self.waiting.drain(..count).collect();
        let mut late: Vec<_> = in_order.extract_if(.., |sample| sample.tag.is_late).collect();
        late.sort_by_key(|sample| sample.tag.at);
        // A destination that accepted a late sample first would reject older ones of its series.
        for samples in [in_order, late].into_iter().filter(|samples| !samples.is_empty()) {
            self.requests.push_back(OpenRequest::new(samples, config, message));
        }
        self.opened_at = now;
        count
    }

    /// Returns the open request, and how long it has taken.
    pub(crate) fn close(&mut self, now: Duration) -> (OpenRequest, Duration) {
        self.ticked = now;
        let took = now.saturating_sub(std::mem::replace(&mut self.opened_at, now));
        (self.requests.pop_front().expect("a request is open"), took)
    }
}
