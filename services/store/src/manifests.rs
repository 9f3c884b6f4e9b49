//! The manifests that a store keeps in memory.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bucket::{Manifest, ManifestBlock};
use model::TenantId;

/// Maximum number of blocks in all cached manifests, which limits the memory to some 40 MiB. Ingesters refer to 13
/// manifests of each group, and each has a block for each tenant.
const BLOCKS_MAX: usize = 1 << 18;
const MANIFESTS_MAX: usize = 4096;

/// A cache of manifests. It evicts the oldest entries.
#[derive(Default)]
pub(crate) struct ManifestCache {
    by_name: HashMap<String, Arc<Manifest>>,
    order: VecDeque<String>,
    blocks: usize,
}

impl ManifestCache {
    pub(crate) fn get(&self, name: &str) -> Option<Arc<Manifest>> {
        self.by_name.get(name).cloned()
    }

    /// Returns the manifest with its blocks sorted by tenant.
    pub(crate) fn insert(&mut self, name: String, mut manifest: Manifest) -> Arc<Manifest> {
        manifest.blocks.sort_by(|a, b| a.tenant.cmp(&b.tenant));
        let manifest = Arc::new(manifest);
        self.blocks += manifest.blocks.len();
        match self.by_name.insert(name.clone(), manifest.clone()) {
            Some(replaced) => self.blocks -= replaced.blocks.len(),
            None => self.order.push_back(name),
        }
        while self.order.len() > MANIFESTS_MAX || self.blocks > BLOCKS_MAX {
            let Some(oldest) = self.order.pop_front().and_then(|name| self.by_name.remove(&name)) else { break };
            self.blocks -= oldest.blocks.len();
        }
        manifest
    }
}

/// The blocks of a tenant in a manifest of the cache.
pub(crate) fn blocks_of<'a>(manifest: &'a Manifest, tenant: &TenantId) -> &'a [ManifestBlock] {
    let from = &manifest.blocks[manifest.blocks.partition_point(|block| block.tenant.as_str() < tenant.as_str())..];
    &from[..from.partition_point(|block| block.tenant == tenant.as_str())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_of_a_thousand_tenants_stay_within_the_limit() {
        let block = |n: u64| ManifestBlock { ulid: String::new(), tenant: format!("t{n}"), bytes: n };
        let cluster = String::new();
        let sealed = vec![];
        let holes = vec![];
        let blocks = (0..1000).map(block).collect();
        let manifest = Manifest { cluster, group: 0, generation: 1, start: 0, end: 1, sealed, blocks, holes };
        let mut cache = ManifestCache::default();
        (0..300).for_each(|n| drop(cache.insert(n.to_string(), manifest.clone())));
        assert_eq!((cache.by_name.len(), cache.get("0")), (262, None));
        let newest = cache.get("299").unwrap();
        let of = |tenant| blocks_of(&newest, &TenantId::new(tenant).unwrap());
        assert_eq!((of("t10"), of("t")), (&[block(10)][..], &[][..]));
    }
}
