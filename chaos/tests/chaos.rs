//! Tests of the ledger, and short scenarios. They run the binary that `NARTHEX_BIN` names, or the one that was built.

mod faults;
mod rules;
mod scenarios;
#[cfg(target_os = "linux")]
mod slow_disks;
mod slow_links;
