//! Alerts and the status of rule groups, for the crates that pass them on without evaluating rules.

mod alert;
mod delivery;
mod group;
mod reason;
mod time;

pub use alert::{Alert, AlertDelays, AlertState, Notification};
pub use delivery::{Delivery, DeliverySlot};
pub use group::{AlertingStatus, EmptySelector, EvaluationTiming, GroupStatus, RuleHealth, RuleStatus};
pub use reason::{Diagnosis, DiagnosisReason, QueryFix};
pub use time::{TimeNs, nanos};
