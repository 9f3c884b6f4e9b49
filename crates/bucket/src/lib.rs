//! Blocks in an object store: object keys, the order of uploads, manifests, and the blocks that are open for reading.
//!
//! ```text
//! <ULID>/{chunks/NNNNNN, index, tombstones, meta.json}     a block; meta.json is written last and removed first
//! <ULID>/{deletion-mark.json, no-compact-mark.json}       marks, as Thanos has them
//! <ULID>/adoption-mark.json                                who owns a block that was imported without an owner
//! closed/<cluster>/<group>/<start of the range in ms>.json  the manifest of a closed range
//! closed/<cluster>/mark.json                               binds the data directories of the cluster to this bucket
//! closed/<cluster>/mark-<ID>                               shows that the bucket has had a mark, if that cannot be read
//! closed/changed.json                                      written anew after a change of old blocks
//! closed/<cluster>/expired.json                            how far history was deleted by its age
//! closed/<cluster>/removals.json                           announced removals, and how long they have waited
//! closed/<cluster>/retention.json                          the retention of each tenant
//! closed/<cluster>/retention-by-series.json                the lists of `retention_by_series` that hold
//! closed/<cluster>/nodes/<node>.json                       the retention that a node was given
//! closed/<cluster>/state.json                              its deletions and stored rule groups
//! closed/<cluster>/alive.json                              until when that state was current
//! closed/<cluster>/adoption.json                           the cluster that has taken its place
//! closed/<cluster>/deleted/<tenant>.json                   deletions that are no longer in force, for backups
//! closed/<cluster>/backups/<tenant>.json                   written anew after each complete backup
//! closed/<cluster>/emptied/<ULID>.json                     all samples of a block were deleted
//! merging/<cluster>/<ULID>.json                            a merged block is being uploaded
//! debug/probe-<name>/object                                exists for a moment when a process that writes starts
//! ```
//!
//! The object store is a local directory, S3, Google Cloud Storage or Azure Blob Storage. Only this crate knows object
//! keys. It does not decide what is cut, closed or deleted, and reads no clock but the one that names blocks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod azure;
mod backup;
mod binding;
mod blocks;
mod by_tenant;
mod bytes_read;
mod cache;
mod client;
mod clusters;
mod create;
mod credentials;
mod fitness;
mod folder;
mod follow;
mod foreign;
mod formats;
#[doc(hidden)]
pub mod fuzzing;
mod gcs;
mod hedging;
mod http;
mod imports;
mod known;
mod labels;
mod listed_deletions;
mod listing;
mod manifest;
mod marks;
mod node_retention;
mod open;
mod other_deletions;
mod partitions;
mod permit;
mod prefix;
mod probe;
mod reachability;
mod read_only;
mod remote;
mod retention;
mod s3;
mod series_retention;
mod sizes;
mod sql_view;
mod state;
mod store;
mod stream;
mod superseded;
mod survey;
mod threads;

pub use backup::{BackupFile, ServerRetention, TenantBlock, TenantContents, is_block_file};
pub use binding::{Binding, BindingAnnouncement, BucketMark, ManifestId, Move};
pub use blocks::Blocks;
pub use by_tenant::{BlockState, BlocksByTenant};
pub use bytes_read::BytesRead;
pub use cache::PageCache;
pub use client::ClientError;
pub use clusters::{Adoption, ClusterObjects, Clusters};
pub use follow::BucketFollower;
pub use foreign::{ForeignBlockIndex, ForeignFolders};
pub use formats::format_max;
pub use imports::{ImportOwner, import_owner, imported_again, imported_block, imported_for};
pub use known::{applied_deletions, belongs, foreign_labels, is_downsampled, merged_by, tenant_of, written_by};
pub use labels::{BlockLabels, read_labels};
pub use listed_deletions::ListedDeletions;
pub use manifest::{CreateOutcome, Manifest, ManifestBlock};
pub use marks::{BegunUpload, DeletionMark};
pub use node_retention::NodeRetention;
pub use open::OpenError;
pub use other_deletions::{DeletionsByCluster, OtherDeletions};
pub use partitions::{BlockPartitions, partitions, without_partitions};
pub use permit::{DeletionPermit, DeletionReason};
pub use probe::Defect;
pub use read_only::ReadOnlyBucket;
pub use remote::is_transient;
pub use retention::{ExpiryTimes, PendingRetention, Retentions, TenantRetention};
pub use series_retention::{
    EarlierList, RetentionEntry, RetentionLists, SeriesRetentions, expired_series, note_expired_series,
};
pub use sizes::{note_prometheus_bytes, prometheus_bytes};
pub use sql_view::{SqlView, SqlViewError};
pub use state::{ClusterState, StateVersions, StoredDeletion, StoredRuleGroup};
pub use store::{Bucket, BucketTenancy, Error, RETRY_INTERVAL};
pub use stream::{BlockReaders, OnFailure, merged, stream_block, stream_blocks};
pub use superseded::{sources, substitutes, superseded};
pub use survey::{BlockObjects, ListedBlock};
pub use threads::side_by_side;

#[cfg(test)]
mod tests;
mod transport;
