//! Entry points for fuzzers.

use crate::{ClusterCommand, ClusterMap, ReplicatedState};

/// Decodes a command. If that works, encoding it must give the same bytes, and applying it must not panic.
#[doc(hidden)]
pub fn fuzz_command(bytes: &[u8]) {
    let Ok(command) = ClusterCommand::decode(bytes) else { return };
    assert_eq!(command.encode(), bytes, "a command has one encoding");
    ReplicatedState::default().apply(1, &command);
}

/// Decodes a map and a snapshot. If that works, encoding them must give the same bytes.
#[doc(hidden)]
pub fn fuzz_snapshot(bytes: &[u8]) {
    if let Ok(map) = ClusterMap::decode(bytes) {
        assert_eq!(map.encode(), bytes, "a map has one encoding");
    }
    let Ok(state) = ReplicatedState::decode(bytes) else { return };
    assert_eq!(state.encode(), bytes, "a state has one encoding");
}

/// Decodes a group. If that works, encoding it must give the same bytes.
#[doc(hidden)]
pub fn fuzz_group(bytes: &[u8]) {
    let Ok(group) = crate::Group::decode(bytes) else { return };
    assert_eq!(group.encode(), bytes, "a group has one encoding");
    assert!(bytes.len() <= crate::Group::ENCODED_BYTES_MAX);
}
