//! The replication protocol as values and pure functions: a state machine each for the writer, replica, puller, closer
//! and reader.
//!
//! `docs/internals/replication.md` describes the protocol. Comments cite its sections in italics (*Write*, step 2) and
//! its rules by [`ProtocolRule`].
//!
//! Nothing here does I/O, reads a clock or starts a task. Times, random ids and results of I/O are arguments. Each
//! function returns what its caller has to send, append to the write-ahead log (WAL), sync or upload. The crate
//! `simulation` runs this code with injected failures, and shows for each rule that leaving it out loses data.

pub mod alone;
pub mod closer;
mod entry;
pub mod fill;
pub mod latency;
pub mod manifest;
mod payload;
pub mod puller;
pub mod quorum;
pub mod range;
pub mod reader;
pub mod replica;
mod rule;
mod state;
#[cfg(test)]
mod tests_support;
pub mod writer;

pub use entry::{GroupEntry, acks_needed, has_quorum_up, is_live, is_newer, live_members, takes_part};
pub use payload::{BatchKey, Payload};
pub use rule::{ProtocolRule, ProtocolRules};
pub use state::{Drop, ManifestName, MergedSnapshot, PositionContent, Record, ReplicaWalState};

/// Number of a record in a replica's WAL. The first is 1; 0 means "before all records".
pub type Position = u64;
