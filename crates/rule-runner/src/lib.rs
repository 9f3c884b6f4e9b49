//! Evaluates rule groups, writes their samples and sends their alerts.
//!
//! The crate `rules` determines the consequences of query results. This crate adds the I/O: a task per group
//! (`group_loop.rs`), reloads (`alerter.rs`), queries and writes (`storage.rs`), and the stored state of alerts
//! (`alert_log.rs`), so that they continue after a restart. In a cluster, the control plane decides which ruler
//! evaluates a group (`assignment.rs`), and has the state (`commits.rs`), so that another ruler can continue.

mod alert_log;
mod alerter;
mod assignment;
mod commits;
#[doc(hidden)]
pub mod fuzzing;
mod group_loop;
mod metrics;
mod retries;
mod storage;

pub use alert_log::{AlertLog, AlertLogError, Saved};
pub use alerter::{Alerter, Outside, Settings};
pub use assignment::{ClusterGroups, ClusterRuler};
pub use commits::{Propose, ProposeError};
pub use storage::{EvaluatorStorage, QueryOptions, Storage, StorageError};
