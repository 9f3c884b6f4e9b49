//! Which samples of a batch are finished.

use std::hash::{BuildHasher as _, Hasher as _};

use foldhash::fast::FixedState;
use serde::{Deserialize, Serialize};

use crate::shard::QueuedItem;

/// The index of a sample in its batch, as the batch was read.
pub(crate) type Place = usize;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FinishedSamples {
    /// A hash of the batch's samples. Relabelling and dropped exemplars can give two senders different samples.
    digest: u64,
    /// A bit for each place, up to the last finished one.
    words: Vec<u64>,
}

impl FinishedSamples {
    pub(crate) fn none_of(items: &[QueuedItem]) -> FinishedSamples {
        let mut hasher = FixedState::default().build_hasher();
        for queued in items {
            hasher.write_u64(queued.key);
            hasher.write_i64(queued.item.timestamp);
        }
        FinishedSamples { digest: hasher.finish(), words: Vec::new() }
    }

    /// Adds the samples that an earlier sender has finished, if its batch had the same samples.
    pub(crate) fn merge(&mut self, earlier: &FinishedSamples) {
        if self.digest == earlier.digest {
            self.words.resize(self.words.len().max(earlier.words.len()), 0);
            self.words.iter_mut().zip(&earlier.words).for_each(|(word, earlier)| *word |= earlier);
        }
    }

    pub(crate) fn insert(&mut self, place: Place) {
        if self.words.len() <= place / 64 {
            self.words.resize(place / 64 + 1, 0);
        }
        self.words[place / 64] |= 1 << (place % 64);
    }

    pub(crate) fn contains(&self, place: Place) -> bool {
        self.words.get(place / 64).is_some_and(|word| word & (1 << (place % 64)) != 0)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    /// The size in a checkpoint, in which the digest and the field names take as much as three words.
    pub(crate) fn encoded_words(&self) -> usize {
        self.words.len() + 3
    }
}
