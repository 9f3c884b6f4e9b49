//! The state of targets, and its format between a scraper and a querier.
//!
//! A querier sends a [`ScraperRequest`], and the scraper responds with the JSON of Prometheus' HTTP API ([`response`],
//! [`read`]). Within a process, the state is a [`TargetsSnapshot`] or [`TargetMetadata`].
//!
//! This crate does not write responses to users. The querier does, with Prometheus' order of members and escapes.

mod details;
mod dropped_filter;
#[doc(hidden)]
pub mod fuzzing;
mod next_scrape;
pub mod read;
mod request;
pub mod response;
mod values;
mod wire;

pub use details::{
    JOB_EXAMPLES_MAX, JobStatus, RejectedSamples, RejectedTarget, SampleRejectionReason, ScrapeDetails, ScrapeErrorKind,
};
pub use dropped_filter::{DroppedFilter, DroppedFilterError, DroppedSelection};
pub use next_scrape::{DroppingRule, NextScrape, NextScrapeRequest, SampleFate, ScrapedLine};
pub use read::ReadError;
pub use request::{MetadataFilter, ScraperRequest, ScraperRequestError, TargetFilter, split_tenants, with_tenants};
pub use values::{ActiveTarget, DroppedTarget, TargetHealth, TargetMetadata, TargetsSnapshot};

#[cfg(test)]
mod tests;
