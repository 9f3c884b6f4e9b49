//! Alerts and the status of rule groups, for the crates that pass them on without evaluating rules.

mod alert;
mod delivery;
mod group;
mod reason;
mod time;

pub use alert::{Alert, AlertState, Delays, Notification};
pub use delivery::{Delivery, DeliverySlot};
pub use group::{AlertingStatus, EmptySelector, GroupStatus, Health, RuleStatus, Timing};
pub use reason::{Diagnosis, Fix, Reason};
pub use time::{TimeNs, nanos};
