//! Which selectors and labels queries and rules have used, and what could be saved.
//!
//! Each node that evaluates queries records their selectors in a [`UsageTable`]. Nodes merge their tables by the latest
//! time ([`PeerCursor`]), which needs no order. [`Uses`] resolves the selectors of a tenant against the names of its
//! metrics, and makes the [`UsageReport`]. This crate reads no clock and calls no node.

mod exchange;
mod file;
#[doc(hidden)]
pub mod fuzzing;
mod lines;
mod reach;
mod report;
mod selector;
mod table;
mod unnamed;

pub use exchange::{PeerCursor, UnreadableExchange};
pub use file::UsageFileError;
pub use lines::{ConfigLines, LinesKind};
pub use reach::ReadTimes;
pub use report::{LabelReport, MetricReport, SelectorReport, StoredMetric, UsageQuery, UsageReport, UsageState, Uses};
pub use selector::UsageSource;
pub use table::{SinceReason, UsageTable};
pub use unnamed::UnnamedGroup;
