//! What the tests of many crates share: free ports, a seeded random generator, corrupt bytes, an HTTP client, the
//! recorded results of Prometheus, other binaries to test with, generated pages, and the report of skipped tests.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]

mod clock;
pub mod conformance;
mod corruption;
mod environment;
mod generated;
mod growth;
mod http;
pub mod peer;
mod ports;
pub mod protobuf;
mod random;
mod skip;

pub use clock::{clock_behind_ms, now_ms, use_real_clock};
pub use corruption::corrupted;
pub use environment::{checkout, variable};
pub use generated::check_generated;
pub use growth::takes_linear_time;
pub use http::{Client, Response, percent};
pub use ports::{free_address, free_port};
pub use random::{Random, seed, seeds};
pub use skip::skip;

/// Two lower-case digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
