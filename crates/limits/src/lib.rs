//! The one owner of a process' memory, and of the shares that tenants get of anything.
//!
//! A [`MemoryPlan`] divides `--memory.limit` by [`MemoryPurpose`]. [`Memory`] counts what is reserved, in nested
//! budgets: process, purpose, tenant, request. Whatever grows with a user's input holds a [`Reservation`] first.
//!
//! It allocates nothing for others: all sizes are its callers' estimates. Only the [`Mark`]s look at
//! what the kernel counts.

mod activity;
mod budget;
mod cores;
mod fair_budget;
mod memory;
mod plan;
mod process;
mod quote;
mod semaphore;
mod share;
mod stepwise;

pub use activity::{Activity, Busy};
pub use budget::{Budget, Exceeded, Reservation};
pub use cores::Cores;
pub use fair_budget::{FairBudget, FairReservation};
pub use memory::{BudgetUsage, Memory};
pub use plan::{Mark, MemoryPlan, MemoryPurpose, MemoryRole};
pub use process::{anonymous_bytes, system_limit, usable_cores};
pub use quote::{QUOTE_BYTES_MAX, quote, shortened};
pub use semaphore::{FairSemaphore, Permit};
pub use share::{SHARE_FACTOR, Sharing, is_within_share, share};
pub use stepwise::StepwiseReservation;
