//! openraft's types with the types of this crate as parameters. They are private to the crate.

use cluster::{ClusterCommand, ClusterCommandOutcome};

/// The name and address of a voter in the Raft membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VoterRecord {
    pub(crate) name: String,
    /// The address at which other voters reach it.
    pub(crate) address: String,
}

openraft::declare_raft_types!(
    /// The id of a voter is a random number that is created with its directory. An applied command has an outcome.
    /// Other entries have none.
    pub(crate) TypeConfig:
        D = ClusterCommand,
        R = Option<ClusterCommandOutcome>,
        NodeId = u64,
        Node = VoterRecord,
);

pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type Payload = openraft::EntryPayload<ClusterCommand, Membership>;
pub(crate) type Membership = openraft::Membership<u64, VoterRecord>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, bytes::Bytes>;
pub(crate) type IoFlushed = openraft::storage::IOFlushed<TypeConfig>;
pub(crate) type Raft = openraft::Raft<TypeConfig, crate::state_machine::ClusterStateMachine>;

pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub(crate) type SnapshotResponse = openraft::raft::SnapshotResponse<TypeConfig>;
pub(crate) type TransferRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
pub(crate) type TransferResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;

/// An [`AppendResult`] as voters exchange it: without the ids that the leader knows from its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AppendResponse {
    Success,
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}
