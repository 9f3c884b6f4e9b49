//! Starts Narthex and the programs that tests compare it with, and talks to them by remote write and the query API. No crate of
//! the program is linked: to these tests, Narthex is a binary with Prometheus' interface.

pub mod alertmanager;
pub mod api;
pub mod blocks;
pub mod cluster;
pub mod compare;
pub mod fake_server;
pub mod features;
pub mod histogram;
pub mod narthex;
pub mod process;
pub mod released;
pub mod wait;
pub mod watchdog;
pub mod write;

pub use harness::peer;
