//! What does not work in a voter.

use std::sync::Arc;

use health::{Problem, Registry};
use raft::Node;

/// Reports a problem while the voter cannot write its log, or only slowly.
pub fn report_problems(node: &Arc<Node>, health: &Registry) {
    let weak = Arc::downgrade(node);
    health.add_source(move || {
        let seconds = weak.upgrade()?.slow_disk()?.as_secs();
        let description = format!("Writes to the Raft log wait for the disk for {seconds}s.");
        Some(Problem::warning("NarthexRaftLogSlow", "", description, "Check the disk, and what else uses it."))
    });
    let node = Arc::downgrade(node);
    health.add_source(move || {
        let error = node.upgrade()?.disk_error()?;
        let description = format!("This process takes no part in the control plane, because {error}.");
        let advice = "Free space on its disk, or repair it. The process continues by itself.";
        Some(Problem::warning("NarthexRaftLogFailing", "", description, advice))
    });
}
