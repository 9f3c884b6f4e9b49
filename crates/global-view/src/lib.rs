//! Other systems as a part of the storage that queries read: servers of Thanos' StoreAPI, and entries of
//! `remote_read`.
//!
//! [`Endpoints`] finds them and keeps what they announce. A [`GlobalView`] asks those that could match, collects their
//! responses, and merges them with the cluster's own series. What an endpoint fails to return is named in a warning.

mod budget;
mod call;
mod collect;
mod coverage;
mod endpoint;
mod endpoints;
mod merge;
mod metrics;
mod oldest_block;
mod remote;
mod source;
mod status;
mod view;

pub use endpoints::{Dependencies, Endpoints, Limits, Options};
pub use oldest_block::{OldestBlock, follow_oldest_block};
pub use source::{AddressError, check_address};
pub use view::{GlobalView, Replicas};
