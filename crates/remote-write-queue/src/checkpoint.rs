//! What the next sender of an entry needs to continue where this one is.
//!
//! Members of a group log the same batches at other positions and in other orders. So a checkpoint lists batches by name.

use std::collections::HashMap;

use batch::Batch;
use serde::{Deserialize, Serialize};

use crate::finished::FinishedSamples;

/// Maximum number of batches in a checkpoint. It bounds the file and the messages between members.
pub(crate) const BATCHES_MAX: usize = 8192;
/// A checkpoint with more shards is damaged.
const SHARDS_MAX: usize = 1 << 16;

/// The name that a batch has in the logs of all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BatchName {
    pub writer: u64,
    pub seq: u64,
}

impl BatchName {
    /// The name of all batches that a member makes of a copy. No other log has them.
    pub const COPIED: BatchName = BatchName { writer: 0, seq: 0 };

    pub fn of(batch: &Batch) -> BatchName {
        let header = batch.header();
        BatchName { writer: header.writer, seq: header.seq }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The latest finished batches, and then the open ones, in the order in which they are sent.
    pub(crate) batches: Vec<BatchName>,
    pub(crate) shards: Vec<ShardProgress>,
    pub(crate) refusals: Refusals,
    /// The finished samples of unfinished batches, with the index in `batches`. It is exact even if a late batch has changed
    /// the order. The list is large, so it is empty while the store answers, and all shards send in order without doubt.
    pub(crate) started: Vec<(usize, FinishedSamples)>,
}

/// What it means if the store refuses the first requests of the next sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Refusals {
    /// The store has the samples already. See [`crate::doubt`].
    Repeats,
    /// The samples are lost. The store was away, so it has none of them.
    Losses,
    /// The store refuses samples for other reasons too, or has some from a sender without a checkpoint.
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShardProgress {
    /// How many of the checkpoint's batches the shard has finished.
    pub(crate) batches: usize,
    /// Its open request and the next ones, as far as they are certain. Samples before the first are finished.
    pub(crate) requests: Vec<Span>,
}

/// The first and the last sample of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) first: SampleId,
    pub(crate) last: SampleId,
}

/// The key of a series, and a timestamp.
pub(crate) type SampleId = (u64, i64);

#[derive(Serialize, Deserialize)]
struct Encoded {
    writers: Vec<u64>,
    /// An index into `writers`, and a sequence number.
    batches: Vec<(usize, u64)>,
    shards: Vec<ShardProgress>,
    refusals: Refusals,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    started: Vec<(usize, FinishedSamples)>,
}

impl Checkpoint {
    pub fn encode(self) -> String {
        let mut writers = Vec::new();
        let mut indexes = HashMap::<_, _, foldhash::fast::FixedState>::default();
        let mut batches = Vec::with_capacity(self.batches.len());
        for BatchName { writer, seq } in self.batches {
            let index = *indexes.entry(writer).or_insert(writers.len());
            if index == writers.len() {
                writers.push(writer);
            }
            batches.push((index, seq));
        }
        let encoded = Encoded { writers, batches, shards: self.shards, refusals: self.refusals, started: self.started };
        serde_json::to_string(&encoded).expect("numbers can be encoded")
    }

    /// `None` if the text is damaged.
    pub fn decode(text: &str) -> Option<Checkpoint> {
        let Encoded { writers, batches, shards, refusals, started } = serde_json::from_str(text).ok()?;
        let name = |(index, seq): (usize, u64)| Some(BatchName { writer: *writers.get(index)?, seq });
        let batches: Vec<BatchName> = batches.into_iter().map(name).collect::<Option<_>>()?;
        let is_valid =
            (1..=SHARDS_MAX).contains(&shards.len()) && shards.iter().all(|shard| shard.batches <= batches.len());
        is_valid.then_some(Checkpoint { batches, shards, refusals, started })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_survives_its_encoding_and_damage_is_noticed() {
        let batches = [(9, 1), (u64::MAX, 7), (9, 3)].map(|(writer, seq)| BatchName { writer, seq }).to_vec();
        let shards = vec![ShardProgress { batches: 3, requests: vec![Span { first: (5, -1), last: (6, 2) }] }];
        let mut finished = FinishedSamples::none_of(&[]);
        finished.insert(70);
        let checkpoint = Checkpoint { batches, shards, refusals: Refusals::Losses, started: vec![(2, finished)] };
        let released = Checkpoint { started: Vec::new(), ..checkpoint.clone() };
        assert!(!released.clone().encode().contains("started"));
        assert_eq!(Checkpoint::decode(&released.clone().encode()), Some(released));
        let text = checkpoint.clone().encode();
        assert_eq!(Checkpoint::decode(&text), Some(checkpoint));
        for (intact, damaged) in [(":3,", ":4,"), (r#"s":[{"#, r#"s":[],"other":[{"#), ("[1,7]", "[2,7]"), ("{", "")] {
            assert_eq!(Checkpoint::decode(&text.replace(intact, damaged)), None, "{damaged}");
        }
    }
}
