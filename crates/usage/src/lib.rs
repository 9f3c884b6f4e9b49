//! Which selectors and labels queries and rules have used, and what could be saved.
//!
//! Each node that evaluates queries records their selectors in a [`Table`]. Nodes merge their tables by the latest time
//! ([`Peer`]), which needs no order. [`Uses`] resolves the selectors of a tenant against the names of its metrics, and
//! makes the [`Report`]. This crate reads no clock and calls no node.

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

pub use exchange::{Peer, Unreadable};
pub use file::FileError;
pub use lines::{Lines, LinesKind};
pub use reach::ReadTimes;
pub use report::{LabelReport, MetricReport, Question, Report, SelectorReport, State, Stored, Uses};
pub use selector::Source;
pub use table::{Reason, Table};
pub use unnamed::UnnamedGroup;
