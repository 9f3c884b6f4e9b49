//! The state of targets, and its format between a scraper and a querier.
//!
//! A querier sends a [`Question`], and the scraper responds with the JSON of Prometheus' HTTP API ([`answer`],
//! [`read`]). Within a process, the state is a [`TargetsSnapshot`] or [`TargetMetadata`].
//!
//! This crate does not write responses to users. The querier does, with Prometheus' order of members and escapes.

pub mod answer;
mod details;
#[doc(hidden)]
pub mod fuzzing;
mod next_scrape;
mod question;
pub mod read;
mod values;

pub use details::{
    ErrorKind, JOB_EXAMPLES_MAX, JobStatus, RefusalReason, RefusedSamples, RefusedTarget, ScrapeDetails,
};
pub use next_scrape::{DroppingRule, Fate, NextScrape, NextScrapeRequest, ScrapedLine};
pub use question::{Question, TargetFilter, UnknownQuestion, split_tenants, with_tenants};
pub use read::ReadError;
pub use values::{ActiveTarget, DroppedTarget, TargetHealth, TargetMetadata, TargetsSnapshot};

#[cfg(test)]
mod tests;
