//! The write path of scrapers, distributors and rulers.
//!
//! `samples -> admission -> SeriesId -> a batch per group -> its replicas -> acknowledgement`
//!
//! The writer checks labels and timestamps. It sends the labels of a series only if the series is new or a replica
//! requests them. `replication::writer` decides to which replicas a batch is sent, when it is acknowledged and when it
//! is sent again; this crate encodes the batches, makes the calls and notifies the callers. Small requests that arrive
//! at the same time are sent as one batch (`outgoing/coalescing.rs` and `holding.rs`).
//!
//! The writer stores nothing durably. If a write is not acknowledged, the caller sends it again, which does no harm.
//! The crate knows neither a network protocol nor the time of day: callers pass `now`.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod backlog;
mod delivery;
mod encode;
mod examples;
mod known;
mod late;
mod metrics;
mod outgoing;
mod push_rejections;
mod rejections;
mod routing;
mod shedding;
mod split;
#[doc(hidden)]
pub mod testing;
mod write;

pub use backlog::outage_of;
pub use batch::histogram_bytes_max;
pub use encode::AcceptedRange;
pub use outgoing::{HOLD_TIME_MAX, Shortage, Stats};
pub use push_rejections::PushRejection;
pub use write::{CoalesceLimits, Limits, Urgency, Writer};

#[cfg(test)]
mod tests;
