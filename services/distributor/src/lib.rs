//! The distributor accepts samples by remote write 1.0 and 2.0, by OTLP, and as text.
//!
//! Status codes are those of Prometheus, with three differences. Nothing is rolled back: a 400 lists the rejected
//! samples, and the others are stored. A sample within the out-of-order window is never rejected as out of order. If a
//! timestamp gets a second value, a fixed order decides which one is kept.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod closed_receiver;
mod connections;
mod content;
mod import_route;
mod otlp_route;
mod pairs;
mod relabelling;
mod routing;
mod tenancy;
mod urgency;
mod worker;
mod write;

pub use closed_receiver::only_with_credentials;
pub use otlp::Deltas;
pub use otlp_route::{OtlpOptions, otlp_over_grpc, with_otlp_responses};
pub use pairs::PairsLeader;
pub use tenancy::DistributorTenancy;
pub use write::{Distributor, Limits, Options};

#[cfg(test)]
mod tests;
