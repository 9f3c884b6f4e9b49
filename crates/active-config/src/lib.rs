//! The current configuration of a process, and its reloads.
//!
//! A role names its [`Reloader`]s once. The start, SIGHUP, `/-/reload` and a changed file all do the same with that list:
//! each reloader checks the new configuration, and if none refuses it, each applies it, in the order of the list. The
//! crate knows no component that it configures.

mod active;
mod digests;
mod metrics;
mod objects;
mod peers;
mod problems;
mod reloader;
mod rule_files;
mod source;
mod support;
mod triggers;

pub use active::{ActiveConfig, LastReload, Notice, ReloadError};
pub use peers::{Peers, ReloadService};
pub use reloader::{Cause, Commit, Reloader, Reloaders, Report};
pub use source::{Source, files};
pub use support::{SupportedParts, UnusableBlock, check_clients, check_remote_write, unsupported};
