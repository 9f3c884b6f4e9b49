//! Writes known samples by remote write, reads them back by the query API, and counts those that are lost or wrong.
//!
//! A [`WritePlan`] defines the samples, an [`WriteAccount`] records which were acknowledged, and a [`Classifier`]
//! compares both with the [`InstantResponse`]s of a server. [`Canary`] does that once a second in bounded memory. The
//! chaos tests use the same parts under load, with accounts on disk.

mod account;
mod classes;
mod error;
mod ledger;
mod metrics;
mod plan;
mod response;
mod rotation;
mod run;
mod verdict;

pub use account::{RequestOutcome, WriteAccount, WriteRecord};
pub use classes::{Classifier, PassScope, PassSummary};
pub use error::RequestError;
pub use plan::{METRIC, SeriesKey, WritePlan};
pub use response::{InstantResponse, QUERY_HEADERS, query_form};
pub use run::{Canary, Options, ServerUrls};
pub use verdict::{CanaryCounts, CanaryVerdict, DowntimeTracker};
