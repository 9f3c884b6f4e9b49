//! The names of uploaded blocks in the bucket.
//!
//! All tenants share one namespace, and readers skip a block if another block lists its sources. So a client must
//! choose neither the name nor the sources. The sources are hashes of the tenant and of the IDs that the client sent,
//! so they identify a repeated upload. The name is random: after a deletion, an expiry or a loss, caches and backups
//! may hold other samples under an earlier name.

use std::collections::{BTreeSet, HashSet};

use block::BlockMeta;
use bucket::{Blocks, sources};
use model::TenantId;
use sha2::{Digest, Sha256};
use ulid::Ulid;

use crate::admission::SHARD_LABEL;

/// Limits per tenant for imported blocks that are not merged yet, and for their sources. Each process that lists the
/// bucket keeps both in memory.
const BLOCKS_MAX: usize = 20_000;
const SOURCES_MAX: usize = 1_000_000;

/// The blocks that a tenant already has in the bucket.
pub(crate) struct Held {
    tenant: TenantId,
    /// The names of its blocks, and their sources.
    names: HashSet<Ulid>,
    pub(crate) is_full: bool,
}

impl Held {
    pub(crate) fn collect(blocks: &Blocks, tenant: &TenantId) -> Held {
        let mut metas = blocks.all_metas();
        metas.retain(|meta| bucket::belongs(meta, tenant));
        let names = metas.iter().flat_map(|meta| sources(meta).iter().chain([&meta.ulid])).copied().collect();
        metas.retain(|meta| bucket::import_owner(meta).is_some());
        let source_count: usize = metas.iter().map(|meta| sources(meta).len()).sum();
        Held { tenant: tenant.clone(), names, is_full: metas.len() >= BLOCKS_MAX || source_count >= SOURCES_MAX }
    }

    /// Whether the tenant has a block that was written or uploaded under this name.
    pub(crate) fn has_name(&self, name: Ulid) -> bool {
        self.names.contains(&name) || self.names.contains(&self.derive("", name))
    }

    /// Whether the tenant has this block, or all blocks that it was merged from.
    pub(crate) fn has(&self, meta: &BlockMeta) -> bool {
        self.has_name(meta.ulid) || self.new_sources(meta).is_empty()
    }

    /// The sources of the block that is stored as `name`. They include no source of another block, so the block
    /// supersedes no other.
    pub(crate) fn stored_sources(&self, meta: &BlockMeta, name: Ulid) -> Vec<Ulid> {
        let mut sources = self.new_sources(meta);
        sources.extend([self.derive("", meta.ulid), name]);
        sources.into_iter().collect()
    }

    fn new_sources(&self, meta: &BlockMeta) -> BTreeSet<Ulid> {
        let shard = shard(meta);
        let unknown = sources(meta).iter().filter(|source| !self.names.contains(source));
        unknown.map(|source| self.derive(&shard, *source)).filter(|source| !self.names.contains(source)).collect()
    }

    /// Derives a tenant-specific ULID from `name`, with the same timestamp.
    fn derive(&self, shard: &str, name: Ulid) -> Ulid {
        let hash = Sha256::digest(format!("{name} {} {shard}", self.tenant));
        Ulid::from_parts(name.timestamp_ms(), u128::from_be_bytes(*hash.first_chunk().expect("32 bytes")))
    }
}

/// The shard of a block, or an empty string. Mimir and Cortex split blocks into shards with the same sources and
/// different series.
fn shard(meta: &BlockMeta) -> String {
    let Some(thanos) = &meta.thanos else { return String::new() };
    let partition = thanos.extensions.as_ref().and_then(|all| all.get("partition_info"));
    let partition = partition.map(|of| format!("{}_of_{}", of["partition_id"], of["partition_count"]));
    let shard = thanos.labels.get(SHARD_LABEL).cloned().or(partition).unwrap_or_default();
    // Limit the length, because the shard is hashed again for each source.
    shard.chars().take(64).collect()
}
