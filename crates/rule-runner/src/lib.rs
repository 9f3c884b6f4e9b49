//! Evaluates rule groups, writes their samples and sends their alerts.
//!
//! The crate `rules` determines the consequences of query results. This crate adds the I/O: a task per group
//! (`group_loop.rs`), reloads (`runner.rs`), queries and writes (`storage.rs`), and the stored state of alerts
//! (`alert_log.rs`), so that they continue after a restart. In a cluster, the control plane decides which ruler
//! evaluates a group (`assignment.rs`), and has the state (`commits.rs`), so that another ruler can continue.
//!
//! An evaluation waits for samples that are on their way (`waiting.rs`), and firing alerts are sent again meanwhile
//! (`keep_firing.rs`), also for rulers that have failed (`stand_in.rs`). If samples stay missing, alerts are held
//! (`holds.rs`).
//!
//! Each group belongs to a tenant, whose series it reads and writes (`rule_files.rs` decides which tenant owns a file).
//! A federated group reads its source tenants instead, if the tenants file grants them (`sources.rs`). [`Manager`]
//! connects all of this with the sources of rules (`sources.rs`) and the Alertmanagers.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod alert_log;
mod alert_thread;
mod assignment;
mod backlogs;
mod blind;
mod commits;
mod diagnoses;
mod empty_selectors;
#[doc(hidden)]
pub mod fuzzing;
mod grant_alert;
mod grid;
mod group_loop;
mod holds;
mod keep_firing;
mod manager;
mod metrics;
mod pace;
mod problem_alerts;
mod problems;
mod recorders;
mod rule_files;
mod runner;
mod sources;
mod stand_in;
mod storage;
mod stored_groups;
mod tenant_problems;
mod term;
mod waiting;

pub use alert_log::{AlertLog, AlertLogError, CommitError, SavedStates};
pub use assignment::{ClusterGroups, ClusterRuler, ControlPlaneView};
pub use commits::{Propose, ProposeError};
pub use manager::{AlertStateStore, Components, Manager, OpenError, Options};
pub use runner::{Dependencies, Runner, RunnerSettings, SendAlerts, StorageOf};
pub use storage::{EvaluatorStorage, QueryOptions, Storage, StorageError};
pub use stored_groups::check_stored_interval;

#[cfg(test)]
mod gap_tests;
