//! What does not work in a process or a cluster, as a list of problems. `/-/ready`, `/api/v1/status/problems`, the web
//! UI, `narthex admin status`, the metric `narthex_problems` and the alerts named `Narthex…` all show this list, and
//! run no checks themselves.
//!
//! Each process has one [`ProblemRegistry`], in `process::Process`. A component reports in one of two ways:
//!
//! ```
//! # use std::sync::Arc;
//! # use std::sync::atomic::{AtomicBool, Ordering};
//! # use health::{Problem, ProblemName, ProblemRegistry};
//! # use model::{DurationMs, TimestampMs};
//! # let (health, now, failed) = (ProblemRegistry::default(), TimestampMs(0), Arc::new(AtomicBool::new(true)));
//! // A state: the registry polls the source every few seconds, and for each request.
//! health.add_source(move || {
//!     let problem = || Problem::critical(ProblemName::LogFailing, "", "The WAL accepts no samples.", "Free space.");
//!     failed.load(Ordering::Relaxed).then(problem)
//! });
//! // An event: the problem lasts for a while after its last report, or until `resolve`.
//! let near_limit = Problem::warning(ProblemName::SeriesNearLimit, "job node", "Job node has too many series.", "Drop some.");
//! health.report(near_limit, now, DurationMs::mins(5));
//! assert_eq!(health.all(now).len(), 2);
//! ```
//!
//! - A source must be quick, and must not wait for I/O. It lives as long as the process, so it holds a `Weak` of a
//!   component that has to be dropped.
//! - Report only the problems of this process, without its name. Heartbeats take them to the other nodes.
//! - A new kind of problem needs a [`ProblemName`]. The compiler then requires you to specify whether nodes share it,
//!   and what it affects.
//! - Rulers send critical problems to the Alertmanagers after 30 seconds, and warnings after 5 minutes. Each name needs
//!   a section in `docs/runbooks.md`. If `deploy/mixin/alerts.yml` has an alert for the same thing, use its name.
//! - The registry cuts long texts, and folds many problems of one name into one.
//!
//! This crate reads no clock and starts no task.

mod advice;
mod list;
mod name;
mod problem;
mod ready;
mod registry;

pub use advice::Advice;
pub use list::{ListedProblem, Onsets, sort_and_fold};
pub use name::ProblemName;
pub use problem::{Facts, Problem, Severity};
pub use ready::{not_ready_text, ready_text};
pub use registry::ProblemRegistry;
