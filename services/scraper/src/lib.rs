//! The scraper discovers targets, scrapes them, and writes their samples, as Prometheus does.
//!
//! Pure parts: `target` (converts labels to a target), `schedule` (times of scrapes), `sample_rules` (labels of series)
//! and `body` (converts bytes to samples, with a memory of the body before). `scrape_loop` is a task for one target,
//! `pool` manages a job, and [`Scraper`] all jobs. Samples go to a [`writer::Writer`], or wait in `buffer`.
//! The HTTP API reads the state with [`Scraper::snapshot`].
//!
//! Each job writes as one tenant (`owners`). If that changes, its loops end and others start.
//!
//! In a cluster each scraper discovers all targets and scrapes its share ([`ShareInputs`]): `share` decides which these
//! are, and `pool` starts loops and hands others over. The new scraper of a target does not know which series the old
//! one wrote. If a series vanishes during the handover, it gets no staleness marker and ends with the lookback, as
//! after a crash of Prometheus. While scrapers have different configurations, a target that only some of them know is
//! only scraped if it belongs to one of these. The leader finds that out by their `coverage`.
//!
//! A scraper also runs loops for the targets of silent peers, which the crate `covering` names.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod body;
mod body_memory;
mod buffer;
mod coalesce;
mod coverage;
mod end_of_run;
mod failure_log;
mod families;
#[doc(hidden)]
pub mod fuzzing;
mod histograms;
mod loops;
mod metrics;
mod mixed;
mod new_counters;
mod next_scrape;
mod order;
mod owners;
mod pool;
mod pools;
mod rejections;
mod relabelled;
mod reload;
mod remote_targets;
mod report;
mod sample_rules;
mod schedule;
mod scrape_error;
mod scrape_loop;
mod scraper;
mod settings;
mod share;
mod snapshot;
mod source;
mod target;
mod threads;
mod url;

pub use httpclient::EnvironmentProxy;
pub use scraper::{Limits, ProcessSettings, Scraper};
pub use settings::JobError;
pub use share::ShareInputs;
pub use snapshot::PoolSnapshot;
pub use target::{check_group, relabel_target};

#[cfg(test)]
mod tests;
