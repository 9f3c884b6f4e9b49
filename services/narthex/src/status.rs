//! What the HTTP API shows about the process, and the routes that reload and stop it.

mod features;
mod lifecycle;
mod problems;
mod process;
mod query_api;
mod retention;

pub(crate) use lifecycle::config_routes;
pub(crate) use problems::problem_routes;
pub(crate) use process::{process_routes, register_process, retention_text};
pub(crate) use query_api::{QueryApiStatus, RecentSamples};
pub(crate) use retention::CompactorReports;
