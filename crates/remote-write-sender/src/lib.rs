//! Sends stored samples to the destinations of `remote_write`.
//!
//! Each entry has a task ([`queue_task`]) that reads the ingester's WAL ([`SampleWal`]) from a saved position on. The
//! WAL is the queue on disk: a sample that was not delivered stays there, through reloads and restarts, until the
//! entry's backlog exceeds its limit. `remote-write-queue` decides what is sent, when, and how often; this crate does
//! I/O. In a cluster, [`group_sender`] lets one member of each group send.

mod failure_log;
mod group_sender;
mod metadata;
mod metrics;
mod positions;
mod queue_task;
mod reader;
mod sample_wal;
mod sender;
mod standby;
mod transport;
mod turn;

pub use group_sender::{GroupMember, SenderGroup, SenderMembership, Statuses, send_for_group};
pub use metrics::SenderMetrics;
pub use sample_wal::{BatchName, PeerPosition, SampleWal, WalBatches};
pub use sender::{Dependencies, EntryRejection, Options, RemoteWriteSender};
pub use transport::{DestinationClient, DestinationTransport, HttpDestinationTransport, PostError};
pub use turn::WalCoverage;
