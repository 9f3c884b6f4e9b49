//! `narthex tool accept-bucket`.

use std::io::{self, Write as _};

use clap::Args;
use cluster::ClusterId;

use super::import::cluster_id;
use crate::flags::{BucketFlags, StorageFlags};
use crate::startup;

#[derive(Args, Debug, Clone)]
pub(super) struct AcceptBucketFlags {
    /// The cluster ID, as shown in the problem NarthexWrongBucket.
    #[arg(long = "cluster", value_name = "ID", value_parser = cluster_id)]
    cluster: ClusterId,
    #[command(flatten)]
    bucket: BucketFlags,
    #[command(flatten)]
    storage: StorageFlags,
}

impl AcceptBucketFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let local = self.storage.path.join("bucket");
        let exists = self.bucket.is_given() || local.is_dir();
        anyhow::ensure!(exists, "{} does not exist: give --objstore.config-file or --storage.path", local.display());
        startup::block_on(async {
            let cluster = self.cluster.to_string();
            self.bucket.open(&self.storage)?.accept_for(&cluster, process::clock::now()).await?;
            Ok(writeln!(io::stderr(), "within a minute, the nodes of {cluster} use this bucket and reject any other")?)
        })
    }
}
