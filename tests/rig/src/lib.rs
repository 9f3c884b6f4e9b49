//! Starts processes and clusters for end-to-end tests, chaos and benchmarks, and talks to them by remote write and the
//! query API. No crate of Narthex is linked: to this crate, Narthex is a binary with Prometheus' interface.

pub mod api;
pub mod cluster;
pub mod fake_server;
pub mod features;
pub mod histogram;
pub mod node;
pub mod operator;
pub mod process;
pub mod wait;
pub mod write;
