//! The batches of a queue in the order in which it sends them, and how a queue takes over that order from a checkpoint.

use std::collections::{HashMap, VecDeque};

use crate::Position;
use crate::checkpoint::{BATCHES_MAX, BatchName, Checkpoint};
use crate::shard::{QueuedItem, shard_of};

/// A queue looks for the batches of its checkpoint until it has read this many samples of other batches.
const UNLISTED_SAMPLES_MAX: usize = 1 << 18;

/// Counts the batches of a queue in the order in which it sends them.
pub(crate) type BatchNumber = u64;

/// The samples of a batch that are to be sent.
pub struct ReadBatch {
    pub position: Position,
    pub name: BatchName,
    pub items: Vec<QueuedItem>,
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
}

impl Batches {
    /// Begins with the batches that all shards of the checkpoint have finished.
    pub(crate) fn after(checkpoint: &Checkpoint, position: Position) -> Batches {
        let count = checkpoint.shards.iter().copied().min().unwrap_or(0);
        let finished = checkpoint.batches[..count].iter().map(|name| (position, *name)).collect();
        Batches { finished, ..Batches::default() }
    }

    pub(crate) fn next_number(&self) -> BatchNumber {
        self.first_open + self.open.len() as u64
    }

    pub(crate) fn push(&mut self, batch: &ReadBatch) {
        self.open.push_back(OpenBatch { position: batch.position, name: batch.name, unfinished: batch.items.len() });
        self.finish([]);
    }

    /// Takes the batch of each sample that was delivered or dropped.
    pub(crate) fn finish(&mut self, samples: impl IntoIterator<Item = BatchNumber>) {
        for number in samples {
            let index = self.index(number);
            self.open[index].unfinished -= 1;
        }
        while let Some(batch) = self.open.pop_front_if(|batch| batch.unfinished == 0) {
            self.first_open += 1;
            self.finished.push_back((batch.position, batch.name));
            if self.finished.len() > BATCHES_MAX / 2 {
                self.finished.pop_front();
            }
        }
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

    /// `shards` has the first batch that each shard has not finished.
    pub(crate) fn checkpoint(&self, shards: impl Iterator<Item = BatchNumber>, allows_probes: bool) -> Checkpoint {
        let finished = self.finished.iter().map(|(_, name)| *name);
        let batches: Vec<_> = finished.chain(self.open.iter().map(|batch| batch.name)).take(BATCHES_MAX).collect();
        let shards = shards.map(|number| batches.len().min(self.finished.len() + self.index(number))).collect();
        Checkpoint { batches, shards, allows_probes }
    }

    fn index(&self, open: BatchNumber) -> usize {
        usize::try_from(open - self.first_open).expect("open batches are in memory")
    }
}

/// Applies the checkpoint of an earlier sender to the batches that are read.
pub(crate) struct Resumption {
    indexes: HashMap<BatchName, usize>,
    shards: Vec<usize>,
    /// The first batches of the log, until they are put in the order of the checkpoint.
    gathered: Option<Vec<ReadBatch>>,
    unlisted_samples: usize,
}

impl Resumption {
    pub(crate) fn new(checkpoint: Checkpoint) -> Resumption {
        let named = checkpoint.batches.into_iter().zip(0..).filter(|(name, _)| *name != BatchName::COPIED);
        Resumption {
            indexes: named.collect(),
            shards: checkpoint.shards,
            gathered: Some(Vec::new()),
            unlisted_samples: 0,
        }
    }

    /// Removes the samples that the earlier sender has finished. Returns the batches that can be sent now.
    pub(crate) fn push(&mut self, mut batch: ReadBatch) -> Vec<ReadBatch> {
        match self.indexes.get(&batch.name) {
            Some(index) => batch.items.retain(|item| self.shards[shard_of(item.key, self.shards.len())] <= *index),
            None => self.unlisted_samples = self.unlisted_samples.saturating_add(batch.items.len().max(1)),
        }
        let Some(gathered) = &mut self.gathered else { return vec![batch] };
        gathered.push(batch);
        if self.unlisted_samples < UNLISTED_SAMPLES_MAX { Vec::new() } else { self.end_gathering() }
    }

    pub(crate) fn is_gathering(&self) -> bool {
        self.gathered.is_some()
    }

    pub(crate) fn needed_from(&self) -> Option<Position> {
        Some(self.gathered.as_ref()?.first()?.position)
    }

    /// Returns the gathered batches: copies, which are oldest, then those of the checkpoint, and then the others. Each
    /// gets the lowest position from itself on, so that positions ascend.
    pub(crate) fn end_gathering(&mut self) -> Vec<ReadBatch> {
        let mut gathered = self.gathered.take().unwrap_or_default();
        let index = |name| self.indexes.get(&name).copied().unwrap_or(usize::MAX);
        gathered.sort_by_key(|batch| (batch.name != BatchName::COPIED).then(|| index(batch.name)));
        let mut lowest = Position::MAX;
        for batch in gathered.iter_mut().rev() {
            lowest = lowest.min(batch.position);
            batch.position = lowest;
        }
        gathered
    }
}
