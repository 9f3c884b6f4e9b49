//! Queriers and rulers, as they merge their tables of used selectors. The crate `usage` defines the messages.

use std::sync::Arc;

use bytes::Bytes;
use cluster::{NodeId, Role};

use crate::RpcFuture;

/// A node that evaluates queries.
pub trait UsageNode: Send + Sync + 'static {
    /// Merges the changes of the caller's table, and returns its own.
    fn exchange(&self, request: Bytes) -> RpcFuture<Bytes>;
}

/// Finds the queriers and rulers of a cluster.
pub trait UsageNodes: Send + Sync + 'static {
    /// Returns the nodes with this role that are up, with their names.
    fn usage_nodes(&self, role: Role) -> Vec<(NodeId, Arc<dyn UsageNode>)>;
}
