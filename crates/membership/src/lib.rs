//! Makes a node a member of a cluster. The node joins, sends heartbeats, follows the cluster map through a stream from
//! any other node, keeps the last map on disk, and serves it to others. Heartbeats also carry the problems of nodes.
//! The node also probes the nodes that it needs. All roles use this crate.
//!
//! The control plane decides everything. This crate knows neither Raft nor the purpose of a role. It reads the wall
//! clock only for the time of a map on disk and the age of problems, and to compare it with the clocks of other nodes.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod all_in_one;
mod caller;
mod changes;
mod clock;
mod follow;
#[doc(hidden)]
pub mod fuzzing;
mod held;
mod import_ends_file;
mod map_file;
mod pairs;
mod presence;
mod problems;
mod reach;
mod serve;
mod status_json;
mod stored_rules;
mod upgrade;
pub mod wire;
mod zone;

pub use all_in_one::{AllInOneNode, add_all_in_one_nodes, all_in_one_nodes};
pub use caller::{CallError, LeaderCaller, RETRY_INTERVAL};
pub use changes::{ShortcomingTimes, log_changes};
pub use clock::{CLOCK_OFFSET_MAX, ClusterClock};
pub use follow::{MapFollower, ReadMapError, read_map};
pub use held::{AdoptError, HeldMap, MapSource};
pub use import_ends_file::keep_import_ends;
pub use map_file::{MapFile, MapFileError};
pub use pairs::{decode_pair_reports, encode_pairs_reply};
pub use presence::{
    AWAITS_FEATURES, JoinState, NEWS_SPREAD_WITHIN, NodeIdentity, NodeSummaries, Presence, Reporter, RoleStatus,
    StatusSource, TenantsSource,
};
pub use problems::{
    ProblemReports, decode_problems, encode_problems, flags_notice, flags_problem, groups_without_quorum,
    problems_as_json, problems_of, promise_in_force, scraper_missing,
};
pub use reach::{NodeFunction, NodeReachability, probe_nodes};
pub use serve::{MAP_BYTES_MAX, MapService};
pub use status_json::{LocalNode, add_compactors, add_replication, add_status, home_share, map_as_json};
pub use stored_rules::stored_rules_page;
pub use upgrade::upgrade;
pub use zone::corrected_zone;
