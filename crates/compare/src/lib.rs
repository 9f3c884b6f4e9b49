//! `narthex tool compare`: runs a user's queries on Narthex and on a reference server, and compares the results.
//!
//! [`run`] reads the files (`input`), finds what both servers have (`scope`), turns each panel into a query (`plan`,
//! `variables`), and gives each query a verdict (`check`). It only reads, and needs only Prometheus' query API.
//! All functions block, and must not be called inside an async runtime.

mod check;
mod dashboard;
mod difference;
#[doc(hidden)]
pub mod fuzzing;
mod input;
mod interpolate;
mod plan;
mod report;
mod result;
mod run;
mod scope;
mod server;
mod variables;
mod window;

pub use report::{ComparisonReport, Conclusion};
pub use run::{Error, Options, run};
pub use server::Servers;
