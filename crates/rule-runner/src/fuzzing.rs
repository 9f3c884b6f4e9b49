//! Entry points for fuzzing. They must return for any input.

use crate::alert_log::Replay;

/// Reads records of the alert WAL. Each one follows its length in two bytes.
pub fn fuzz_alert_log(bytes: &[u8]) {
    let mut replay = Replay::default();
    let mut rest = bytes;
    while let Some((length, after)) = rest.split_first_chunk() {
        let length = usize::from(u16::from_le_bytes(*length)).min(after.len());
        replay.record(&after[..length]);
        rest = &after[length..];
    }
}
