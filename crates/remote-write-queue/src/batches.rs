//! The batches of a queue in the order in which it sends them, and how a queue takes over that order from a checkpoint.

use std::collections::{HashMap, VecDeque};

use crate::Position;
use crate::checkpoint::{BATCHES_MAX, BatchName, Checkpoint, Refusals, ShardProgress};
use crate::finished::FinishedSamples;
use crate::shard::{Origin, QueuedItem, Shard, Tag, shard_of};

/// A queue looks for the batches of its checkpoint until it has read this many samples of other batches.
const UNLISTED_SAMPLES_MAX: usize = 1 << 18;
/// Maximum size of the finished samples in a checkpoint, in words of 64 samples. It bounds the messages between members.
const STARTED_WORDS_MAX: usize = 1 << 13;

/// Counts the batches of a queue in the order in which it sends them.
pub(crate) type BatchNumber = u64;

/// The samples of a batch that are to be sent.
pub struct ReadBatch {
    pub position: Position,
    pub name: BatchName,
    pub items: Vec<QueuedItem>,
}

/// A batch without the samples that come before the first request of each shard in the earlier sender's checkpoint.
pub(crate) struct RemainingBatch {
    pub(crate) batch: ReadBatch,
    pub(crate) removed: FinishedSamples,
}

impl RemainingBatch {
    pub(crate) fn whole(batch: ReadBatch) -> RemainingBatch {
        RemainingBatch { removed: FinishedSamples::none_of(&batch.items), batch }
    }
}

#[derive(Default)]
pub(crate) struct Batches {
    /// Batches before `open`. Peers may have them at positions that they do not know to be sent.
    finished: VecDeque<(Position, BatchName)>,
    /// The first one has unfinished samples. Positions ascend.
    open: VecDeque<OpenBatch>,
    first_open: BatchNumber,
}

struct OpenBatch {
    position: Position,
    name: BatchName,
    unfinished: usize,
    finished: FinishedSamples,
}

impl Batches {
    /// Begins with the batches that all shards of the checkpoint have finished.
    pub(crate) fn after(checkpoint: &Checkpoint, position: Position) -> Batches {
        let count = checkpoint.shards.iter().map(|shard| shard.batches).min().unwrap_or(0);
        let finished = checkpoint.batches[..count].iter().map(|name| (position, *name)).collect();
        Batches { finished, ..Batches::default() }
    }

    pub(crate) fn next_number(&self) -> BatchNumber {
        self.first_open + self.open.len() as u64
    }

    pub(crate) fn push(&mut self, batch: &ReadBatch, finished: FinishedSamples) {
        let unfinished = batch.items.len();
        self.open.push_back(OpenBatch { position: batch.position, name: batch.name, unfinished, finished });
        self.finish([]);
    }

    /// Takes samples that were delivered or dropped.
    pub(crate) fn finish(&mut self, samples: impl IntoIterator<Item = Tag>) {
        for tag in samples {
            let index = self.index(tag.batch);
            self.open[index].unfinished -= 1;
            self.open[index].finished.insert(tag.place);
        }
        while let Some(batch) = self.open.pop_front_if(|batch| batch.unfinished == 0) {
            self.first_open += 1;
            self.finished.push_back((batch.position, batch.name));
            if self.finished.len() > BATCHES_MAX / 2 {
                self.finished.pop_front();
            }
        }
    }

    /// Whether an earlier sender has finished this sample of an open batch.
    pub(crate) fn is_finished(&self, tag: Tag) -> bool {
        self.open[self.index(tag.batch)].finished.contains(tag.place)
    }

    /// The first position with unfinished samples.
    pub(crate) fn needed_from(&self) -> Option<Position> {
        self.open.front().map(|batch| batch.position)
    }

    pub(crate) fn position(&self, open: BatchNumber) -> Position {
        self.open[self.index(open)].position
    }

    pub(crate) fn forget_finished_before(&mut self, position: Position) {
        while self.finished.pop_front_if(|(at, _)| *at < position).is_some() {}
    }

    /// `unassigned` is the first sample that no shard has yet.
    pub(crate) fn checkpoint(&self, shards: &[Shard], unassigned: Origin, samples_max: usize) -> Checkpoint {
        let finished = self.finished.iter().map(|(_, name)| *name);
        let batches: Vec<_> = finished.chain(self.open.iter().map(|batch| batch.name)).take(BATCHES_MAX).collect();
        let progress = |shard: &Shard| {
            let (first, requests) = shard.progress(unassigned, samples_max);
            ShardProgress { batches: batches.len().min(self.finished.len() + self.index(first)), requests }
        };
        let shards = shards.iter().map(progress).collect();
        Checkpoint { shards, batches, refusals: Refusals::Unknown, started: Vec::new() }
    }

    /// See [`Checkpoint::started`].
    pub(crate) fn started(&self) -> Vec<(usize, FinishedSamples)> {
        let mut started = Vec::new();
        let mut words = 0;
        for (index, batch) in (self.finished.len()..BATCHES_MAX).zip(&self.open) {
            if batch.finished.is_empty() {
                continue;
            }
            words += batch.finished.encoded_words();
            if words > STARTED_WORDS_MAX {
                break;
            }
            started.push((index, batch.finished.clone()));
        }
        started
    }

    fn index(&self, open: BatchNumber) -> usize {
        usize::try_from(open - self.first_open).expect("open batches are in memory")
    }
}

/// Applies the checkpoint of an earlier sender to the batches that are read.
pub(crate) struct Resumption {
    indexes: HashMap<BatchName, usize>,
    shards: Vec<ShardProgress>,
    started: HashMap<usize, FinishedSamples>,
    /// The first batches of the log, until they are put in the order of the checkpoint.
    gathered: Option<Vec<RemainingBatch>>,
    unlisted_samples: usize,
}

impl Resumption {
    pub(crate) fn new(checkpoint: Checkpoint) -> Resumption {
        let named = checkpoint.batches.into_iter().zip(0..).filter(|(name, _)| *name != BatchName::COPIED);
        Resumption {
            indexes: named.collect(),
            shards: checkpoint.shards,
            started: checkpoint.started.into_iter().collect(),
            gathered: Some(Vec::new()),
            unlisted_samples: 0,
        }
    }

    /// Removes the samples before each shard's first request. Returns the batches that can be sent now.
    pub(crate) fn push(&mut self, mut remaining: RemainingBatch) -> Vec<RemainingBatch> {
        match self.indexes.get(&remaining.batch.name) {
            Some(index) => self.remove_finished(*index, &mut remaining),
            None => self.unlisted_samples = self.unlisted_samples.saturating_add(remaining.batch.items.len()),
        }
        let Some(gathered) = &mut self.gathered else { return vec![remaining] };
        gathered.push(remaining);
        if self.unlisted_samples < UNLISTED_SAMPLES_MAX { Vec::new() } else { self.end_gathering() }
    }

    fn remove_finished(&self, index: usize, remaining: &mut RemainingBatch) {
        let RemainingBatch { batch: ReadBatch { items, .. }, removed } = remaining;
        let mut first_unfinished = Vec::with_capacity(self.shards.len());
        for shard in &self.shards {
            let first = shard.requests.first().filter(|_| shard.batches == index);
            let place =
                first.and_then(|span| items.iter().position(|item| (item.key, item.item.timestamp) == span.first));
            first_unfinished.push(if index < shard.batches { usize::MAX } else { place.unwrap_or(0) });
        }
        for (place, item) in items.iter().enumerate() {
            if place < first_unfinished[shard_of(item.key, self.shards.len())] {
                removed.insert(place);
            }
        }
        let mut places = 0..;
        items.retain(|_| places.next().is_some_and(|place| !removed.contains(place)));
    }

    pub(crate) fn finished_samples(&self, name: BatchName) -> Option<&FinishedSamples> {
        self.started.get(self.indexes.get(&name)?)
    }

    pub(crate) fn is_listed(&self, name: BatchName) -> bool {
        self.indexes.contains_key(&name)
    }

    pub(crate) fn is_gathering(&self) -> bool {
        self.gathered.is_some()
    }

    pub(crate) fn needed_from(&self) -> Option<Position> {
        Some(self.gathered.as_ref()?.first()?.batch.position)
    }

    /// Returns the gathered batches. Copies, and what the log has before the first listed batch, stay in front. The listed
    /// ones follow in the order of the checkpoint. Each gets the lowest position from itself on, so that positions ascend.
    pub(crate) fn end_gathering(&mut self) -> Vec<RemainingBatch> {
        let mut gathered = self.gathered.take().unwrap_or_default();
        let first_listed = gathered.iter().position(|one| self.is_listed(one.batch.name)).unwrap_or(gathered.len());
        let index = |name| self.indexes.get(&name).copied().unwrap_or(usize::MAX);
        gathered[first_listed..]
            .sort_by_key(|one| (one.batch.name != BatchName::COPIED).then(|| index(one.batch.name)));
        let mut lowest = Position::MAX;
        for RemainingBatch { batch, .. } in gathered.iter_mut().rev() {
            lowest = lowest.min(batch.position);
            batch.position = lowest;
        }
        gathered
    }
}
