//! The commands of `narthex tool`: those of promtool 3.14, with its file formats, output and exit codes.
//!
//! The binary parses the command line, passes arguments as values, and ends the process. Commands write to a
//! [`Console`].

pub mod backfill;
pub mod certificate;
pub mod changes;
pub mod check_config;
pub mod check_discovery;
pub mod check_metrics;
pub mod check_rules;
pub mod check_server;
pub mod check_tenants;
pub mod check_web_config;
mod console;
pub mod edit_promql;
mod files;
mod junit;
mod metrics_text;
pub mod preview_rules;
mod progress;
pub mod push;
pub mod query;
mod reasons;
pub mod removals;
pub mod senders;
pub mod test_rules;
mod text;
pub mod token;
pub mod tsdb;
pub mod usage;

pub use console::{CommandOutcome, Console};
