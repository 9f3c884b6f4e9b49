//! What end-to-end tests need beside the crate [`rig`]: single servers, the binaries that tests compare Narthex with,
//! and released versions. No crate of Narthex is linked.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]

pub mod alertmanager;
pub mod blocks;
pub mod cgroup;
pub mod compare;
pub mod expansion;
pub mod narthex;
pub mod released;
pub mod watchdog;

pub use harness::peer;
pub use rig::{api, cluster, fake_server, features, histogram, operator, process, wait, write};
