//! A ruler, as queriers see it: `/api/v1/rules` of any querier shows the rules of all rulers.

use std::sync::Arc;

use cluster::NodeId;
use rules::GroupStatus;

use crate::Answer;

/// The URLs of Alertmanagers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertmanagerUrls {
    /// Alertmanagers that alerts are sent to.
    pub active: Vec<String>,
    /// Alertmanagers that relabelling dropped.
    pub dropped: Vec<String>,
}

/// The state of a ruler's rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RulerStatus {
    /// The groups that the ruler evaluates, sorted by file and name.
    pub groups: Vec<Arc<GroupStatus>>,
    /// The Alertmanagers to which it sends alerts.
    pub alertmanagers: AlertmanagerUrls,
}

/// A ruler that evaluates rules.
pub trait EvaluatingNode: Send + Sync + 'static {
    /// Returns the state of its rules.
    fn status(&self) -> Answer<RulerStatus>;
}

/// Finds the rulers of a cluster.
pub trait EvaluatingNodes: Send + Sync + 'static {
    /// Returns the rulers that are up, with their names. `None` while some nodes run a version without rules.
    fn rulers(&self) -> Option<Vec<(NodeId, Arc<dyn EvaluatingNode>)>>;
}
