//! What arrives at a store, with simulated time: compared with the requests of Prometheus, and after outages.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

mod conformance;
mod decode;
mod fake_wal;
mod group;
mod outage;
mod store;
