//! What the members of a group exchange about `remote_write`.

use std::collections::BTreeMap;

use cluster::Replica;
use model::TimestampMs;
use replication::Position;

/// Whether a member can send, and how far the samples of its WAL are sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendingStatus {
    /// The member that reports.
    pub member: Replica,
    /// Since when the member gets all samples of its group without interruption, by its own clock. `None` if it does
    /// not get them now.
    pub steady_since: Option<TimestampMs>,
    /// Whether the member sends nothing in any case, because it is being filled or is stopping.
    pub abstains: bool,
    /// Its entries of `remote_write`.
    pub entries: Vec<SentProgress>,
}

/// How far an entry of `remote_write` is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentProgress {
    /// The name in the configuration. May be empty.
    pub name: String,
    /// The URL without password.
    pub url: String,
    /// Number of earlier entries with the same name and URL.
    pub index: usize,
    /// The member knows nothing about samples that arrived before this time.
    pub since: TimestampMs,
    /// Whether the member is new, and the group has not sent everything that it has copied. A copy does not record
    /// which of its samples were sent.
    pub is_in_copy: bool,
    /// For this member and others: up to this position of their WALs, everything was delivered or dropped.
    pub sent: BTreeMap<Replica, Position>,
    /// The number of shards if the member sends the entry, else 0. The next sender begins with as many.
    pub shards: u32,
}
