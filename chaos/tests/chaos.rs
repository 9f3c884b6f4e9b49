//! Tests of the ledger, and short scenarios. They run the binary that `NARTHEX_BIN` names, or the one that was built.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]

mod canary_tool;
mod failover;
mod faults;
mod ordinary;
mod rules;
mod scenarios;
mod sending;
#[cfg(target_os = "linux")]
mod slow_disks;
mod slow_links;
