//! The common edge of all roles: the clock, a listener, the compute pool, and the program's own metrics.
//!
//! It has no logic of a role and no routes of an API. The only configuration file it reads is that of the listener.

mod body;
pub mod clock;
#[doc(hidden)]
pub mod fuzzing;
mod host;
mod line_log;
mod listen;
mod memory;
mod metrics;
mod pool;
mod raw_target;
mod route_prefix;
mod web;

pub use body::{BodyError, read_body};
pub use host::{host_name, reachable_address};
pub use line_log::LineLog;
pub use listen::{Limits, ListenError, Server, stopped};
pub use memory::memory_limit;
pub use metrics::{Metrics, ProcessStats, Summary, SummaryFamily};
pub use pool::{ComputePool, Priority, STACK_BYTES};
pub use route_prefix::RoutePrefix;
pub use web::{Web, WebError};
