//! The ruler is a voter of the control plane. The leader among the rulers accepts joins and heartbeats, creates groups,
//! places partitions and admits voters.
//!
//! The replicated state machine decides everything that it can. A ruler's own state is only the times of heartbeats and
//! the programs of nodes. The rules that a ruler evaluates are the work of the crate `alerter`.

mod admission;
mod control;
mod leader;
mod metrics;
mod moves;
mod pages;
mod replication;
mod ruler;

pub use ruler::{Config, Ruler, StartError};
