//! The current configuration of a process, and its reloads.
//!
//! A role registers its [`Reloader`]s once. Startup, SIGHUP, `/-/reload` and a changed file all use that list in the
//! same way: each reloader validates the new configuration, and if none rejects it, each applies it, in the order of
//! the list. This crate does not depend on the components that it configures.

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
pub use peers::{ConfigPeers, ReloadService};
pub use reloader::{ReloadCause, ReloadCommit, ReloadReport, Reloader, Reloaders};
pub use source::{ConfigSource, files};
pub use support::{SupportedParts, UnusableBlock, check_clients, check_supported, unsupported};
