//! The Raft node that replicates the control plane's state machine (`cluster::ReplicatedState`). It keeps the Raft log,
//! the vote and snapshots on disk, takes part in elections, and replicates through a [`RaftTransport`].
//!
//! No other crate uses openraft or RocksDB, and neither appears in this crate's interface. Bytes on disk and in
//! messages have a layout of our own (`codec`), so a new version of openraft needs no migration of data. The crate does
//! not know what commands mean. It contains the gRPC service ([`RaftService`]), but the role has the listener.
//!
//! A node has its own threads ([`RaftNode`] owns a runtime), because a heavy query in the same process must not delay
//! heartbeats. One more thread makes writes durable, many with one fsync.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod bootstrap;
mod codec;
mod disk;
mod disk_delay;
mod flusher;
#[doc(hidden)]
pub mod fuzzing;
mod grpc;
mod log;
mod moved;
mod network;
mod node;
mod service;
mod state_machine;
mod store;
mod sync_mark;
mod transport;
mod types;
mod voters;

pub use bootstrap::Bootstrap;
pub use disk::OpenError;
pub use grpc::GrpcRaftTransport;
pub use node::{HandleError, InitializeError, Metrics, Options, ProposeError, RaftNode, RecoverError};
pub use service::RaftService;
pub use store::DiskError;
pub use transport::{NoPeers, RaftCallKind, RaftPeer, RaftTransport, TransportError, VoterId};
pub use voters::{ChangeVotersError, VOTERS_MAX};
