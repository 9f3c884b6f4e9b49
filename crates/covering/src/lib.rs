//! Lets scrapers notice a failed peer within two seconds, so that they *cover* its targets and no scrape is lost.
//!
//! Two scrapers write the same timestamps for a target, so covering needs no lease and no Raft leader. Each scraper
//! streams a [`ScraperConfirmation`] to its two `watchers`. A watcher reports a silent peer to all scrapers (`peers`).
//! Each of them then skips that peer on the hash ring ([`Cover`]), until the peer confirms again or the cluster map
//! drops it. A scraper also reports to the rulers which scrapes it has not written yet ([`UnwrittenScrapes`]).
//!
//! [`Covering`] runs this for one scraper. The scraper itself starts the scrape loops.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod cover;
mod grpc;
mod node;
mod peers;
#[cfg(test)]
mod test_map;
pub mod testing;
mod transport;
mod unwritten;
mod verdict;
mod watchers;

pub use cover::{CatchUp, Cover, CoveredTarget};
pub use grpc::{CoveringService, GrpcCoveringTransport, ScrapeReportsService};
pub use node::{Covering, CoveringInputs};
pub use transport::{CoveredPeers, CoveringTransport, JobDigests, ScraperConfirmation};
pub use unwritten::{
    OldestUnwritten, OnUnwrittenReport, ReportError, UNWRITTEN_AFTER, UNWRITTEN_WAIT_MAX, UnwrittenCounts,
    UnwrittenReport, UnwrittenScrape, UnwrittenScrapes,
};
