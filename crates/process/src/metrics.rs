//! The metrics of the process itself.

mod budgets;
mod host;
mod load;
mod process;
mod readiness;
mod summary;

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;

pub(crate) use budgets::BudgetMetrics;
pub(crate) use load::LoadMetrics;
pub use process::ProcessStats;
pub use summary::{SummaryFamily, SummaryMetric};

/// The last line of OpenMetrics.
const END: &str = "# EOF\n";

/// The registry of the process: roles add metrics at their start, and `/metrics` reads them. Clones share it.
#[derive(Clone, Default)]
pub struct Metrics {
    registered: Arc<Mutex<Registries>>,
}

#[derive(Default)]
struct Registries {
    registry: Registry,
    summaries: Vec<SummaryFamily>,
}

impl Metrics {
    pub fn register(&self, f: impl FnOnce(&mut Registry)) {
        f(&mut self.registered.lock().registry);
    }

    pub fn register_summary(&self, family: &SummaryFamily) {
        self.registered.lock().summaries.push(family.clone());
    }

    /// All metrics, in OpenMetrics 1.0.
    pub fn encode(&self) -> String {
        let mut body = String::new();
        let registered = self.registered.lock();
        prometheus_client::encoding::text::encode(&mut body, &registered.registry).expect("a String takes every write");
        body.truncate(body.strip_suffix(END).map_or(body.len(), str::len));
        registered.summaries.iter().for_each(|family| family.encode(&mut body));
        body + END
    }
}
