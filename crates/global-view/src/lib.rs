//! Other systems as a part of the storage that queries read.
//!
//! There are two kinds of external source: [`Endpoints`] (servers of Thanos' StoreAPI and entries of `remote_read`) and
//! [`ForeignBuckets`]. A [`GlobalView`] collects their series, and merges them with the cluster's own. What a source fails
//! to return is named in a warning. This crate serves nothing, and cannot write to a bucket.

mod buckets;
mod dedup;
mod downsampled;
mod endpoints;
mod merge;
mod replica_labels;
mod source;
pub mod tenant_usage;
mod view;

pub use buckets::{BucketMetrics, ForeignBuckets, OpenError};
pub use endpoints::{
    AddressError, Dependencies, Endpoints, Limits, OldestBlock, Options, check_address, follow_oldest_block,
};
pub use replica_labels::ReplicaLabels;
pub use view::{ExternalSources, GlobalView, ViewScope};
