//! The control plane, of which each ruler is a voter. The leader among the rulers accepts joins and heartbeats, creates
//! groups, places partitions and admits voters.
//!
//! The replicated state machine decides everything that it can. A ruler's own state is only the times of heartbeats and
//! the binaries of nodes. The rules that a ruler evaluates are the work of the crate `rule-runner`.

mod admission;
mod capacity;
mod clocks;
mod control;
mod deletions;
mod failover;
mod founders;
mod handover;
mod last_ruler;
mod leader;
mod load;
mod metrics;
mod moves;
mod node;
mod pairs;
mod problems;
mod reachability;
mod recovery;
mod redirects;
mod replication;
mod reset;
mod restoration;
pub mod single;
mod stalled_voters;
mod status;
mod tenants_files;
#[cfg(test)]
mod test_cluster;
mod waiting_nodes;

pub use node::{Config, ControlPlaneNode, StartError};
pub use pairs::LocalElection;
pub use problems::report_problems;
pub use status::VoterStatus;
