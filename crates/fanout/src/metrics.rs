//! Metrics of global reads.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

/// Counters of all read requests. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// Additional requests to replicas and stores because the first did not respond in time.
    pub hedged: Counter,
    /// Groups queried again because they have a newer generation.
    pub restarted: Counter,
    /// Streams that broke and were replaced.
    pub replaced: Counter,
    pub responses: Counter,
    /// Results with missing data.
    pub incomplete: Counter,
    /// Tasks that ingesters and stores have completed.
    pub remote_tasks: Counter,
    /// Tasks that no other node has completed.
    pub own_tasks: Counter,
    /// Bytes of the results of tasks.
    pub task_bytes: Counter,
}

impl Metrics {
    /// Adds the counters to a registry.
    pub fn register(&self, registry: &mut Registry) {
        let mut add = |name: &str, help: &str, counter: &Counter| {
            registry.register(name, help, counter.clone());
        };
        add(
            "narthex_querier_fanout_hedged",
            "Replicas and stores queried because another did not respond in time",
            &self.hedged,
        );
        add("narthex_querier_fanout_restarted", "Groups queried again at a later generation", &self.restarted);
        add("narthex_querier_fanout_replaced_streams", "Streams that broke and were replaced", &self.replaced);
        add("narthex_querier_fanout_remote_tasks", "Tasks that ingesters and stores completed", &self.remote_tasks);
        add("narthex_querier_fanout_own_tasks", "Tasks that this process had to run itself", &self.own_tasks);
        add("narthex_querier_fanout_task_result_bytes", "Bytes of the results of tasks", &self.task_bytes);
        add("narthex_querier_fanout_answers", "Selects and label queries served", &self.responses);
        add("narthex_querier_fanout_incomplete_answers", "Responses that name something as missing", &self.incomplete);
    }

    pub(crate) fn record_response(&self, incomplete: bool) {
        self.responses.inc();
        if incomplete {
            self.incomplete.inc();
        }
    }
}
