//! Checks that a system keeps every acknowledged sample, once and unaltered, or returns a warning that samples are missing.
//!
//! `chaos-ledger` runs the ledger of the crate [`canary`] under load. It stores each acknowledgement on disk before it
//! continues. Afterwards it compares the samples that the system returns with what it wrote. It uses only remote write and
//! the query API, so it works with any system. Scenarios (`chaos-run`) start processes, write to them, make them fail, and
//! compare. The tests of the ledger put [`fault`] between it and a [`fake_prometheus`], to change one sample.
//!
//! The [`random`] run (`chaos-random`) switches every feature of a cluster on, draws its faults from a seed, and checks
//! every promise. The [`ordinary`] run (`chaos-ordinary`) plays reloads and restarts, and compares with an undisturbed
//! process. The [`failover`] run (`chaos-failover`) makes that comparison while nodes fail.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]

pub mod block_pass;
pub mod failover;
pub mod fake_prometheus;
pub mod fault;
pub mod features;
pub mod load;
pub mod ordinary;
pub mod owner;
pub mod preload;
pub mod proxy;
pub mod random;
pub mod reconcile;
pub mod record;
pub mod run;
pub mod scenario;
pub mod seeds;
pub mod serve;
pub mod system;
pub mod table;
pub mod topology;

#[doc(hidden)]
pub mod fuzzing;
