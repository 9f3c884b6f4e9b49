//! The traits of `roles` over gRPC: services that make an implementation available ([`IngesterService`],
//! [`StoreService`], [`TasksService`], [`ScraperService`], [`RulesService`]), and clients that implement the traits for the nodes of the cluster map
//! ([`Connections`]).
//!
//! A call contains the name of the cluster, the node and incarnation that it is for, and its content in a frame of
//! `proto` with a little-endian layout of its own (`record.rs` and its submodules). If a call fails on the way, it
//! ends with a status, which the caller gets as `role_api::RpcError`. Responses of any length are streams of fragments
//! (`message_stream.rs`), sent as fast as they are read. Dropping a stream cancels the work on the other side. `replication`
//! decides what calls mean.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod client;
mod connections;
mod cuts;
mod deliveries;
mod empty_selectors;
mod entries;
#[doc(hidden)]
pub mod fuzzing;
mod held_alerts;
mod map_summary;
mod message_stream;
mod metrics;
mod narrowed_by;
mod record;
mod rules_size;
mod service;
mod short_ids;
mod source_tenants;
#[cfg(test)]
mod tests;
pub mod tls;
mod wanted;
mod windows_header;

pub use connections::{Connections, OwnRoles};
pub use metrics::Traffic;
pub use service::{
    IngesterService, RejectedBatches, RulesService, ScraperService, ServingNode, StoreService, TasksService,
    UsageService,
};

use std::time::Duration;

/// Maximum length of a message. A batch takes at most 1 MiB, and a fragment a quarter of that, unless a single item is
/// larger.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Maximum number of selections in one call.
pub(crate) const SELECTIONS_MAX: usize = 16;

/// Limits for calls to other nodes.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Timeout of a push. The sender may retry it.
    pub push_timeout: Duration,
    /// Timeout of calls with a single response message, such as a list or a seal.
    pub short_timeout: Duration,
    /// Timeout of a whole stream including its reading, such as a select or a fetch.
    pub stream_timeout: Duration,
    /// Maximum length of a streamed response that is collected before it is returned (labels, exemplars, metadata, an
    /// index, targets).
    pub collected_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            push_timeout: Duration::from_secs(10),
            short_timeout: Duration::from_secs(10),
            stream_timeout: Duration::from_secs(300),
            collected_bytes_max: 256 << 20,
        }
    }
}
