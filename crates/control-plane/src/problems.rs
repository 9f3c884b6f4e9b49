//! What does not work in a voter.

use std::sync::Arc;

use health::{Problem, Registry};
use raft::Node;

/// Reports a problem while the voter cannot write its log.
pub fn report_problems(node: &Arc<Node>, health: &Registry) {
    let node = Arc::downgrade(node);
    health.add_source(move || {
        let error = node.upgrade()?.disk_error()?;
        let description = format!("This process takes no part in the control plane, because {error}.");
        let advice = "Free space on its disk, or repair it. The process continues by itself.";
        Some(Problem::warning("NarthexRaftLogFailing", "", description, advice))
    });
}
