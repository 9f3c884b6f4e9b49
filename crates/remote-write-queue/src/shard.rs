//! A shard: the samples of a part of the series, and the request that it sends.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use config::QueueConfig;
use remote_write::{SentItem, SentValue};

use crate::Counts;
use crate::batches::BatchNumber;
use crate::checkpoint::{SampleId, Span};
use crate::doubt::Doubt;
use crate::finished::Place;
use crate::parts::{Kind, Part, Parts};
use crate::response::Backoff;

/// Maximum number of requests of a shard in a checkpoint.
const SPANS_MAX: usize = 32;

/// Where a sample was read.
pub(crate) type Origin = (BatchNumber, Place);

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

/// What a queue knows about a sample.
#[derive(Clone, Copy)]
pub(crate) struct Tag {
    pub(crate) batch: BatchNumber,
    pub(crate) place: Place,
    pub(crate) key: u64,
    /// The timestamp by which it is sorted. An exemplar has that of its sample.
    pub(crate) at: i64,
    /// Whether a sample of its series that is not older goes before it.
    pub(crate) is_late: bool,
    /// Whether that sample has the same timestamp, as when two scrapers hand a target over. A refusal then loses nothing.
    pub(crate) is_duplicate: bool,
    /// Whether it has overtaken samples, which it has not for an earlier sender. Then it is no probe.
    pub(crate) is_misplaced: bool,
}

impl Tag {
    pub(crate) fn id(self) -> SampleId {
        (self.key, self.at)
    }

    pub(crate) fn origin(self) -> Origin {
        (self.batch, self.place)
    }
}

impl QueueEntry {
    pub(crate) fn is_exemplar(&self) -> bool {
        matches!(self.item.value, SentValue::Exemplar { .. })
    }
}

pub(crate) fn shard_of(key: u64, shard_count: usize) -> usize {
    usize::try_from(key % shard_count as u64).expect("less than the number of shards")
}

pub(crate) struct Shard {
    pub(crate) waiting: VecDeque<QueueEntry>,
    pub(crate) request: Option<OpenRequest>,
    /// Requests that follow the open one at once.
    pub(crate) parts: Parts,
    /// A sample with which the store can be [tested](crate::witness).
    pub(crate) witness: Option<QueueEntry>,
    pub(crate) doubt: Option<Doubt>,
    /// Start of the current interval of `batch_send_deadline`. As in Prometheus, intervals follow each other, so a
    /// sample may wait for less than one.
    ticked: Duration,
}

/// A request that was not answered for good.
pub(crate) struct OpenRequest {
    pub(crate) items: Arc<Vec<SentItem>>,
    /// The tag of each item.
    pub(crate) tags: Vec<Tag>,
    pub(crate) kind: Kind,
    /// Whether its samples were in a refused request.
    pub(crate) is_repeated: bool,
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
        Shard {
            waiting: VecDeque::new(),
            request: None,
            parts: Parts::default(),
            witness: None,
            doubt: None,
            ticked: now,
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.request.is_none() && self.parts.is_empty()
    }

    /// The first batch that the shard has not finished, and its next requests as far as they are certain. `unassigned` is
    /// the first sample that no shard has yet.
    pub(crate) fn progress(&self, unassigned: Origin, samples_max: usize) -> (BatchNumber, Vec<Span>) {
        let (first_batch, _) = self.origins(unassigned).min().unwrap_or(unassigned);
        // The next sender skips what was read before the first request, so no such sample may still wait.
        if !self.sends_in_read_order(unassigned) {
            return (first_batch, Vec::new());
        }
        let open = self.open_request();
        let mut spans = Vec::new();
        if let Some((first, last)) = open.and_then(|open| open.tags.first().zip(open.tags.last())) {
            spans.push(Span { first: first.id(), last: last.id() });
        }
        // A shard in doubt cuts its requests as the earlier sender did.
        let is_certain = self.doubt.as_ref().is_none_or(|doubt| doubt.requests.is_empty());
        let mut start = 0;
        while is_certain && spans.len() < SPANS_MAX && self.waiting.len() - start > samples_max {
            let end = start + self.count_from(start, samples_max);
            spans.push(Span { first: self.waiting[start].tag.id(), last: self.waiting[end - 1].tag.id() });
            start = end;
        }
        (first_batch, spans)
    }

    /// Whether the shard sends whole requests, with its samples in the order in which they were read.
    pub(crate) fn sends_in_read_order(&self, unassigned: Origin) -> bool {
        let is_whole = self.open_request().is_none_or(|open| open.kind == Kind::InOrder && !open.is_repeated);
        is_whole && self.parts.is_empty() && self.origins(unassigned).is_sorted()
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

    /// Makes parts of the oldest waiting samples. Returns their number.
    pub(crate) fn take_waiting(&mut self, config: &QueueConfig) -> usize {
        let max = config.samples_per_send_max;
        let earlier = self.doubt.as_mut().and_then(|doubt| doubt.earlier_request(&self.waiting, max));
        let count = earlier.unwrap_or_else(|| self.count_from(0, max));
        self.parts = Parts::new(self.waiting.drain(..count).collect());
        self.parts.was_one_request = earlier.is_some();
        self.parts.add_witness(&mut self.witness);
        count
    }

    pub(crate) fn open(&mut self, now: Duration, config: &QueueConfig, part: Part) -> &mut OpenRequest {
        let (tags, items) = part.samples.into_iter().map(|waiting| (waiting.tag, waiting.item)).unzip();
        let backoff = Backoff::new(config.backoff_min.to_std(), config.backoff_max.to_std());
        self.request.insert(OpenRequest {
            items: Arc::new(items),
            tags,
            kind: part.kind,
            is_repeated: part.is_repeated,
            attempt: 0,
            backoff,
            next_attempt: Some(now),
            sent_at: now,
            written: None,
        })
    }

    /// The open request, unless it is a witness.
    fn open_request(&self) -> Option<&OpenRequest> {
        self.request.as_ref().filter(|open| !open.kind.is_witness())
    }

    /// The origins of the unfinished samples, in the order in which they are sent.
    fn origins(&self, unassigned: Origin) -> impl Iterator<Item = Origin> {
        let open = self.open_request().into_iter().flat_map(|open| &open.tags);
        let waiting = self.parts.samples().chain(&self.waiting).map(|waiting| &waiting.tag);
        open.chain(waiting).map(|tag| tag.origin()).chain([unassigned])
    }

    /// Number of samples in the request that begins at `start`. An exemplar is not separated from the sample in front of it, because
    /// receivers of remote write 2.0 refuse exemplars without a sample.
    fn count_from(&self, start: usize, max: usize) -> usize {
        let is_exemplar = |at: usize| self.waiting.get(start + at).is_some_and(QueueEntry::is_exemplar);
        let full = max.min(self.waiting.len() - start);
        (1..=full).rev().find(|count| !is_exemplar(*count)).unwrap_or(full)
    }

    pub(crate) fn close(&mut self, now: Duration) -> Option<OpenRequest> {
        self.ticked = now;
        self.request.take()
    }
}

impl OpenRequest {
    /// Removes and returns the samples for which `keep` is false.
    pub(crate) fn retain(&mut self, keep: impl Fn(&SentItem) -> bool) -> Vec<QueueEntry> {
        if self.items.iter().all(&keep) {
            return Vec::new();
        }
        let (kept, removed): (Vec<_>, _) = self.take_samples().into_iter().partition(|waiting| keep(&waiting.item));
        let (tags, items) = kept.into_iter().map(|waiting| (waiting.tag, waiting.item)).unzip();
        (self.tags, self.items) = (tags, Arc::new(items));
        removed
    }

    pub(crate) fn into_part(mut self) -> Part {
        Part { kind: self.kind, samples: self.take_samples(), is_repeated: self.is_repeated }
    }

    fn take_samples(&mut self) -> Vec<QueueEntry> {
        let items = Arc::unwrap_or_clone(std::mem::take(&mut self.items));
        self.tags.drain(..).zip(items).map(|(tag, item)| QueueEntry { tag, item }).collect()
    }
}
