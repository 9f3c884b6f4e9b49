//! Flags for the upload of blocks.

use std::sync::Arc;

use anyhow::Context;
use axum::Router;
use block_upload::{Options, Uploads};
use bucket::Blocks;
use clap::Args;
use cluster::ClusterMap;
use config::ByteSize;
use process::Process;
use prometheus_import::RetentionOfTenant;
use tenants::Tenants;
use tokio::sync::watch;

use super::{StorageFlags, byte_size};

/// The check of a block may take the process' memory limit divided by this number.
const MEMORY_PARTS: u64 = 8;

#[derive(Args, Debug, Clone)]
pub(crate) struct UploadFlags {
    /// Accept blocks at /api/v1/upload/block, from `narthex tool import` and `mimirtool backfill`.
    #[arg(long = "web.enable-block-upload")]
    pub(crate) enable_block_upload: bool,
    /// Maximum size of an uploaded block, and of a tenant's unfinished uploads; 0 is no limit.
    #[arg(long = "web.block-upload.max-size", value_name = "SIZE", default_value = "64GiB", value_parser = byte_size)]
    pub(crate) block_upload_max_size: ByteSize,
}

/// What uploads need from the process.
pub(crate) struct UploadInputs<'a> {
    pub(crate) storage: &'a StorageFlags,
    pub(crate) blocks: Arc<Blocks>,
    pub(crate) map: watch::Receiver<Arc<ClusterMap>>,
    pub(crate) tenants: Tenants,
    pub(crate) retention: RetentionOfTenant,
    pub(crate) spreads_within: std::time::Duration,
    pub(crate) stopped: watch::Receiver<bool>,
    pub(crate) process: &'a Process,
}

impl UploadFlags {
    pub(crate) fn routes(&self, inputs: UploadInputs<'_>) -> anyhow::Result<Router> {
        if !self.enable_block_upload {
            return Ok(Router::new());
        }
        let UploadInputs { storage, blocks, map, tenants, retention, spreads_within, stopped, process } = inputs;
        let enabled = map.clone();
        let options = Options {
            folder: storage.path.join("block-uploads"),
            blocks,
            cluster: Box::new(move || map.borrow().cluster().map(|cluster| cluster.to_string())),
            format_max: Box::new(move || bucket::format_max(enabled.borrow().features())),
            tenants,
            retention,
            bytes_max: self.block_upload_max_size.as_limit().unwrap_or(u64::MAX),
            memory_bytes_max: process.memory.plan().limit_bytes().map_or(u64::MAX, |bytes| bytes as u64 / MEMORY_PARTS),
            spreads_within,
            clock: Arc::new(process::clock::now),
            stopped,
        };
        Ok(Uploads::open(options, process).context("prepare the folder block-uploads")?.router())
    }
}
