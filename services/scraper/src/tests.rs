//! Scrapes small servers on the loopback interface, and writes to a fake replica.

mod bodies;
mod buffered;
mod coalesced;
mod connections;
pub(crate) mod control_plane;
mod covering;
mod discovered;
mod explained;
mod hanging;
mod histograms;
mod listing;
mod reloads;
mod sharing;
mod stored;
mod support;
mod tenant_jobs;
