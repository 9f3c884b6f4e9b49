//! Metrics of the tasks that a node runs.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

/// Clones share the counters.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    pub completed: Counter,
    pub busy: Counter,
    pub declined: Counter,
    pub cpu_seconds: Counter<f64, AtomicU64>,
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "narthex_tasks_completed",
            "Tasks of queries that this node completed",
            self.completed.clone(),
        );
        registry.register("narthex_tasks_busy", "Tasks rejected for lack of threads or memory", self.busy.clone());
        registry.register("narthex_tasks_declined", "Tasks not completed for another reason", self.declined.clone());
        registry.register("narthex_tasks_cpu_seconds", "CPU time of evaluating tasks", self.cpu_seconds.clone());
    }
}
