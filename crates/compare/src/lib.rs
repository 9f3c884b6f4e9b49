//! `narthex tool compare`: runs a user's queries on Narthex and on a reference server, and compares the results.
//!
//! [`run()`] reads the files (`files`, `input`), finds what both servers have (`scope`), and turns each panel into a query
//! (`plan`, `variables`). It compares the series of each selector (`series`), and gives each query a verdict (`check`).
//! It only reads, and needs only Prometheus' query API.
//! All functions block, and must not be called inside an async runtime.

mod check;
mod dashboard;
mod difference;
mod documents;
mod files;
#[doc(hidden)]
pub mod fuzzing;
mod globals;
mod grafana_rules;
mod input;
mod interpolate;
mod plan;
mod reason;
mod report;
mod result;
mod rule_format;
mod run;
mod scope;
mod selectors;
mod series;
mod server;
mod variable_options;
mod variable_query;
mod variables;
mod window;

pub use files::{FileError, list_files};
pub use report::{ComparisonReport, Conclusion};
pub use rule_format::RuleFormat;
pub use run::{Error, Options, run};
pub use server::Servers;
