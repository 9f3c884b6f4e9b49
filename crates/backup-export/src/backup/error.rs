//! Why a backup, a check or a restore is not complete.

use std::path::PathBuf;

use model::TenantId;
use ulid::Ulid;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Transfer(#[from] sample_transfer::Error),
    #[error("{url} does not respond like a Narthex server; check the URL")]
    InvalidResponse {
        url: String,
        #[source]
        source: serde_json::Error,
    },
    #[error("--url and --compactor-url lead to different clusters")]
    TwoClusters,
    #[error("the server has tenants: pass an operator's token or password, or name one tenant with --tenant")]
    Anonymous,
    #[error("the server lists no tenant; check the token of --token-file, or the user of --http.config.file")]
    NoTenants,
    #[error("the server has no tenant {0} for these credentials")]
    UnknownTenant(TenantId),
    #[error("the server has no tenant {0}: add it, or restore it into another with --from-tenant={0} --tenant=NAME")]
    NoTarget(TenantId),
    #[error("--from-tenant needs --tenant, because the server has several")]
    SeveralTargets,
    #[error("start the threads for the backup")]
    Runtime(#[source] std::io::Error),
    #[error(transparent)]
    Open(#[from] bucket::OpenError),
    #[error("use the backup")]
    Bucket(#[from] bucket::Error),
    #[error(
        "the destination is a URL; name a folder, or a file that describes the bucket as --objstore.config-file does"
    )]
    Url,
    #[error("{} has no backup", .0.display())]
    NoBackup(PathBuf),
    #[error("the backup has no complete run of the tenant {0}")]
    NotSaved(TenantId),
    #[error("the destination has files that are not those of a backup; choose an empty one")]
    ForeignBlocks,
    #[error("the destination lies in the server's own bucket, and would be lost with it; choose another one")]
    OwnBucket,
    #[error("the backup has version {0}, which needs a newer binary")]
    Version(u32),
    #[error("the backup is of the cluster {saved}, and the server is {server}; choose a new destination for it")]
    OtherCluster { saved: String, server: String },
    #[error("another run has begun for this destination, and continues the work")]
    OtherRun,
    #[error("the server has replaced blocks faster than they were copied")]
    Changing,
    #[error("block {block} has the version {version}, which this binary does not know; use a newer Narthex")]
    NewerBlock { block: Ulid, version: u32 },
    #[error(
        "the server's block {block} is corrupt, or was corrupted in transit; repair it, or delete its folder there"
    )]
    CorruptOnServer {
        block: Ulid,
        #[source]
        source: Box<BackupCorruption>,
    },
    #[error(
        "block {block} of the backup is corrupt; delete its folder, and the next backup copies what the server has"
    )]
    Corrupt {
        block: Ulid,
        #[source]
        source: Box<BackupCorruption>,
    },
    #[error("the deletion {0} cannot be read, so the blocks that it concerns are not restored")]
    Deletion(String),
    #[error(transparent)]
    Intake(#[from] crate::intake::Error),
    #[error("block {block} of the backup, with the samples {range}, is not restored")]
    NotRestored {
        block: Ulid,
        range: model::TimeRange,
        #[source]
        source: Box<Error>,
    },
    #[error("{0}; raise the server's retention and restore again, or give --accept-retention")]
    Retention(String),
    #[error("the server has accepted the rule group {name:?} of {namespace:?}, but does not list it")]
    GroupNotListed { namespace: String, name: String },
    #[error("remove deleted samples")]
    Merge(#[from] compaction::MergeError),
    #[error("store the rule group {name:?} of {namespace:?}")]
    RuleGroup {
        namespace: String,
        name: String,
        #[source]
        source: Box<sample_transfer::Error>,
    },
}

/// What is wrong with the files of a block.
#[derive(Debug, thiserror::Error)]
pub enum BackupCorruption {
    #[error("{0} is missing, or has the wrong size")]
    File(String),
    #[error("its meta.json differs from the one that was listed")]
    Meta,
    #[error(transparent)]
    Read(#[from] block::ReadError),
    #[error(transparent)]
    Content(#[from] block::VerifyError),
}
