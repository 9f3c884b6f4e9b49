//! A ruler, as queriers see it: `/api/v1/rules` of any querier shows the rules of all rulers.

use std::num::NonZeroU32;
use std::sync::Arc;

use cluster::NodeId;
use model::TenantId;
use rule_status::GroupStatus;

use crate::{ReplyLimits, RpcFuture, RuleFilter};

/// The URLs of Alertmanagers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertmanagerUrls {
    /// Alertmanagers that alerts are sent to.
    pub active: Vec<String>,
    /// Alertmanagers that relabelling dropped.
    pub dropped: Vec<String>,
}

/// The state of one tenant's rules at a ruler.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RulerStatus {
    /// The groups that the ruler evaluates, sorted by file and name.
    pub groups: Vec<Arc<GroupStatus>>,
    /// The Alertmanagers to which it sends alerts.
    pub alertmanagers: AlertmanagerUrls,
    /// How many groups the ruler has loaded, including those that other rulers evaluate. `None` if it does not report
    /// that.
    pub loaded_groups: Option<NonZeroU32>,
}

/// An HTTP request of the rules API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RulesApiRequest {
    /// Such as `POST`.
    pub method: String,
    /// The path, as the client has escaped it.
    pub path: String,
    /// The header `Origin`, which browsers send.
    pub origin: Option<String>,
    /// A rule group, or nothing.
    pub body: String,
}

/// An HTTP response of the rules API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RulesApiResponse {
    /// The HTTP status.
    pub status: u32,
    /// Empty if there is none.
    pub content_type: String,
    /// Rule groups, or a message.
    pub body: String,
}

/// A ruler that evaluates rules.
pub trait EvaluatingNode: Send + Sync + 'static {
    /// Returns the state of the rules of each tenant, in the same order. It can have more than `wanted` selects.
    fn status(&self, tenants: &[TenantId], wanted: RuleFilter, limits: ReplyLimits) -> RpcFuture<Vec<RulerStatus>>;
    /// Sends the external URL of a querier to the ruler. Returns whether the ruler has the rules API.
    fn announce(&self, querier_url: String) -> RpcFuture<bool>;
    /// Handles a request of the rules API. `None` if the ruler does not have that API.
    fn configure(&self, tenant: &TenantId, request: RulesApiRequest) -> RpcFuture<Option<RulesApiResponse>>;
}

/// Finds the rulers of a cluster.
pub trait EvaluatingNodes: Send + Sync + 'static {
    /// Returns the rulers that are up, with their names.
    fn rulers(&self) -> Vec<(NodeId, Arc<dyn EvaluatingNode>)>;
}
