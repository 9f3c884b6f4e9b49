//! What all components of a process share: metrics, memory, health, clock and timers, tasks, and the compute pool.
//!
//! It knows no HTTP and no configuration file, so that components without a listener do not depend on `server`.

pub mod clock;
mod line_log;
mod load;
mod metrics;
mod output;
mod pool;
pub mod rounds;
mod stall;
pub mod task;
mod timers;

use std::sync::Arc;

use model::Clock;
use tokio::sync::watch;

pub use line_log::LineLog;
pub use load::{LimitedResource, ResourceUtilisation};
pub use metrics::{Metrics, ProcessStats, SummaryFamily, SummaryMetric};
pub use output::{OutputBehind, OutputThread};
pub use pool::{ComputePool, Priority, STACK_BYTES};
pub use stall::StallDetector;
pub use timers::Timers;

/// The facilities that all components of a process share. Clones share everything. The default has no memory limit.
#[derive(Clone)]
pub struct Process {
    pub metrics: Metrics,
    /// The budgets, from which every component takes its own.
    pub memory: limits::Memory,
    /// The problems that the status shows.
    pub health: health::ProblemRegistry,
    pub load: ResourceUtilisation,
    pub clock: Clock,
    pub timers: Timers,
}

impl Process {
    /// A process whose metrics show the budgets of `memory`.
    pub fn new(memory: limits::Memory) -> Process {
        let process = Process { memory: memory.clone(), ..Process::default() };
        process.metrics.register(|registry| registry.register_collector(Box::new(metrics::BudgetMetrics(memory))));
        process
    }
}

impl Default for Process {
    fn default() -> Process {
        Process {
            metrics: Metrics::default(),
            memory: limits::Memory::default(),
            health: health::ProblemRegistry::default(),
            load: ResourceUtilisation::default(),
            clock: Arc::new(clock::now),
            timers: Timers::default(),
        }
    }
}

/// Resolves when `stop` is true or its sender is dropped.
pub async fn stopped(stop: &mut watch::Receiver<bool>) {
    drop(stop.wait_for(|s| *s).await);
}
