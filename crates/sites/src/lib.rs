//! The sites that write to Narthex. A site is one combination of the *site labels* on the `up` series that are not
//! those of Narthex' own targets.
//!
//! Sites are read from stored data, so they survive restarts and need nothing in Raft. [`Sites`] reads them when that
//! is due. `jobs.rs` condenses the series, `own_targets.rs` identifies those of Narthex' own targets, and the result is
//! a [`SiteSurvey`].

mod delays;
mod jobs;
mod metrics;
mod own_targets;
mod pushed;
mod site;
mod skew;
mod status;
mod survey;
mod watch;

pub use delays::{ALLOWED_LAG_MAX, SiteDelays};
pub use own_targets::Scrapers;
pub use site::{SILENCE_MAX, Site, SiteState};
pub use skew::Skew;
pub use status::SitesStatus;
pub use survey::SiteSurvey;
pub use watch::{Freshness, Options, Sites};

/// The default of `--query.site-labels`.
pub const DEFAULT_LABELS: &str = "cluster,site,region,datacenter,prometheus,monitor";

#[cfg(test)]
mod tests;
