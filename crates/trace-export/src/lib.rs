//! Sends the spans of traced requests to the collector that the block `tracing` names, by OTLP.
//!
//! `request_id::trace` decides which spans exist. A request only puts them into a queue, and never waits for the collector.

mod collector;
mod encode;
mod exporter;
mod metrics;
mod tracer;

pub use encode::Resource;
pub use exporter::Exporter;
pub use tracer::layer;

type Cause = Box<dyn std::error::Error + Send + Sync>;
