//! Writes known samples by remote write, reads them back by the query API, and counts those that are lost or wrong.
//!
//! A [`Plan`] defines the samples, an [`Account`] records which were acknowledged, and a [`Classifier`] compares both with
//! the [`Answer`]s of a server. [`Canary`] does that once a second in bounded memory. The chaos tests use the same parts
//! under load, with accounts on disk.

mod account;
mod answer;
mod classes;
mod error;
mod ledger;
mod metrics;
mod plan;
mod rotation;
mod run;
mod verdict;

pub use account::{Account, Outcome, Record};
pub use answer::{Answer, QUERY_HEADERS, query_form, reports_loss};
pub use classes::{Classifier, Scope, Summary};
pub use error::RequestError;
pub use plan::{METRIC, Plan, SeriesKey};
pub use run::{Canary, Options, Server};
pub use verdict::{Counts, Outages, Verdict};
