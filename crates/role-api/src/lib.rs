//! The interfaces between the roles of a cluster, as traits: a member of a group of ingesters ([`Member`]), a store of
//! blocks ([`Store`]), a scraper ([`ScrapingNode`]) and a ruler ([`EvaluatingNode`]), and how to find them
//! ([`Members`], [`Stores`], [`ScrapingNodes`], [`EvaluatingNodes`]).
//!
//! Each has an in-process implementation, such as the ingester itself, and one over gRPC, so that `narthex all` and a
//! cluster run the same code. This crate has no transport, no clock and no decisions: `replication` interprets the
//! responses.
#![warn(missing_docs)]

mod evaluating;
mod limits;
mod member;
mod read_scope;
mod reply_limits;
mod rounds;
mod rule_filter;
mod scraping;
mod sending;
mod store;
mod task;
mod usage;

pub use evaluating::{
    AlertmanagerUrls, EvaluatingNode, EvaluatingNodes, RulerStatus, RulesApiRequest, RulesApiResponse,
};
pub use limits::{LimitStatus, RejectedMetric, TenantStatus};
pub use member::{ChangesReply, ChangesRequest};
pub use member::{
    DefinitionBatches, FetchReply, FetchRequest, HeadCardinality, LabelReply, LabelRequest, MapSummary, Member,
    Members, SelectReply, SnapshotReply, groups_to_read, new_groups,
};
pub use read_scope::{Barrier, Barriers, ReadScope, ReadScopeKind, Vouched};
pub use reply_limits::ReplyLimits;
pub use rounds::{RequestRounds, RoundLimits};
pub use rule_filter::{RuleFilter, RuleGroupKey};
pub use scraping::{ScrapingNode, ScrapingNodes};
pub use sending::{SendingStatus, SentProgress};
pub use store::{BlockOutline, IndexEntry, ManifestReply, Store, StoreLabels, StoreSeries, Stores, TenantBlockIndex};
pub use task::{HeadInput, TaskInput, TaskMessage, TaskNode, TaskRequest};
pub use usage::{UsageNode, UsageNodes};

use futures::future::BoxFuture;

/// A call failed or its reply cannot be read. The other side may or may not have executed it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RpcError(pub String);

/// A pending reply. Dropping it cancels the work on the other side.
pub type RpcFuture<T> = BoxFuture<'static, Result<T, RpcError>>;
