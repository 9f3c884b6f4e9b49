//! The control plane as values: the cluster map, and the state machine that Raft replicates.
//!
//! The state machine takes commands with their index in the Raft log, and returns events. It has no clock, I/O or
//! runtime: times and random ids are part of the commands. So all replicas that apply the same Raft log hold the same
//! state, byte for byte. Raft itself is in the crate `raft`.
//!
//! Heartbeats are not commands. The leader counts them ([`Leases`]) and proposes the changes of state that follow. In
//! the same way it derives from the map which group to create next ([`next_growth`]), which partitions to move
//! ([`next_move`]) and which member to replace ([`next_replacement`]). Commands and formats that older binaries cannot
//! read belong to a [`Feature`], which is enabled when all nodes can read it ([`BinaryTracker`]). Consistent hashing
//! ([`Ring`]) is here too.

mod binaries;
mod bootstrap;
pub mod codec;
mod command;
mod deletion;
mod failover;
mod feature;
#[doc(hidden)]
pub mod fuzzing;
mod group;
mod growth;
mod handover;
mod hole;
mod homes;
mod identity;
mod import_ends;
mod leases;
mod map;
mod map_codec;
mod moves;
mod pairs;
mod promise;
mod recovery;
mod replacement;
mod restart;
mod ring;
mod rule_groups;
mod state;
mod stored_rules;
mod tenant_share;
#[cfg(test)]
mod test_cluster;

pub use binaries::{BinaryTracker, PendingFeature};
pub use bootstrap::{SingleNode, next_step};
pub use codec::DecodeError;
pub use command::{COMMAND_BYTES_MAX, ClusterCommand};
pub use deletion::Deletion;
pub use failover::FailoverRecord;
pub use feature::{
    BinaryVersion, Feature, Features, NodeBinary, OLDEST_PEER_VERSION, TenantsNews, TenantsReport, TenantsReporter,
};
pub use group::{ChangeError, Generation, GenerationNumber, Group, GroupId, Learner, Member};
pub use growth::{missing_number, next_growth, next_growth_among};
pub use handover::next_handover;
pub use hole::{Hole, Holes};
pub use homes::{Home, HomePlanner, HomeStep, Homes, HomesBlocked, HomesReport};
pub use identity::{
    Address, ClusterId, Incarnation, NodeId, Replica, Role, Roles, Zone, is_loopback, names, split_port,
};
pub use import_ends::ImportEnds;
pub use leases::{HeartbeatOutcome, JoinRejection, JoiningNode, LeaseTimes, Leases};
pub use map::{ClusterMap, GroupDrain, MapVersion, Node, NodeState, Ownership, owner};
pub use moves::{ClosedRanges, MovedPartitions, MovesBlocked, moves, next_forgotten, next_move, planned_gains};
pub use pairs::{HaPair, HaPairs, PairChange, PairKey, PairName, PairStep};
pub use promise::{Promise, Shortcoming, shortcomings};
pub use recovery::{NotRecovered, RecoveryMode, continue_from, recover_group};
pub use replacement::{
    Drain, RecentJoins, ReplacementObstacle, Replacements, drain, drain_to, is_up, members_to_replace, next_replacement,
};
pub use restart::{RestartStep, has_lost_all_disks, lost_time, restart_group};
pub use ring::{PointOwner, Ring, SCRAPER_POINTS, live_scrapers, scraper_ring};
pub use rule_groups::{RuleGroupCommit, RuleGroupId, RuleGroupRecord, RuleGroups, RulerReport};
pub use state::{ClusterCommandOutcome, CommandRejection, MapEvent, ReplicatedState};
pub use stored_rules::{NewRuleGroup, StoredRules};
