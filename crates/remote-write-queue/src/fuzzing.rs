//! Entry point for fuzzing: the checkpoint of an earlier sender.

use crate::Checkpoint;
use crate::batches::{Batches, Resumption};

/// A checkpoint that is decoded survives its encoding, and a queue can begin with it.
pub fn fuzz_checkpoint(bytes: &[u8]) {
    let Some(checkpoint) = str::from_utf8(bytes).ok().and_then(Checkpoint::decode) else { return };
    assert_eq!(Checkpoint::decode(&checkpoint.clone().encode()).as_ref(), Some(&checkpoint));
    assert_eq!(Batches::after(&checkpoint, 1).needed_from(), None);
    assert!(Resumption::new(checkpoint).end_gathering().is_empty());
}
