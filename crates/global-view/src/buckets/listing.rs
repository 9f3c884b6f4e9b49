//! Which blocks of a listing are read. Pure data.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use block::BlockMeta;
use bucket::{is_downsampled, sources, superseded};
use parking_lot::Mutex;
use ulid::Ulid;

use crate::labels::{ExternalLabels, Mapping};

/// A block of a tenant that is read.
pub(crate) struct ForeignBlock {
    pub(crate) meta: Arc<BlockMeta>,
    pub(crate) labels: ExternalLabels,
    /// Held while the block is opened, so that only one thread does it.
    pub(crate) opening: Mutex<()>,
    /// Why its last read failed, if its content is the cause.
    pub(crate) damage: Mutex<Option<String>>,
}

#[derive(Default)]
pub(crate) struct Listing {
    /// The blocks that queries read.
    pub(crate) raw: Vec<Arc<ForeignBlock>>,
    /// Downsampled blocks whose raw blocks are gone.
    pub(crate) only_downsampled: Vec<Arc<ForeignBlock>>,
    /// Blocks whose `meta.json` cannot be read, with the reason. They may have any samples.
    pub(crate) unknown: BTreeMap<Ulid, String>,
    /// Tenants of the configuration without any block.
    pub(crate) empty_tenants: Vec<String>,
}

impl ForeignBlock {
    /// `None` if its tenant is not read.
    pub(crate) fn new(meta: BlockMeta, mapping: &Mapping) -> Option<Arc<ForeignBlock>> {
        let labels = mapping.labels_of(&meta)?;
        Some(Arc::new(ForeignBlock {
            meta: Arc::new(meta),
            labels,
            opening: Mutex::default(),
            damage: Mutex::default(),
        }))
    }
}

impl Listing {
    /// `blocks` have no deletion mark.
    pub(crate) fn new(blocks: Vec<Arc<ForeignBlock>>, unknown: BTreeMap<Ulid, String>, mapping: &Mapping) -> Listing {
        let empty = mapping.tenants.iter().filter(|tenant| !blocks.iter().any(|b| mapping.owns(tenant, &b.meta)));
        let empty_tenants = empty.map(|tenant| tenant.source.clone()).collect();
        let (mut only_downsampled, mut raw): (Vec<_>, Vec<_>) =
            blocks.into_iter().partition(|b| is_downsampled(&b.meta));
        let metas = || raw.iter().map(|block| &*block.meta);
        let superseded = superseded(metas(), metas());
        raw.retain(|block| !superseded.contains_key(&block.meta.ulid));
        let raw_sources: HashSet<&Ulid> = raw.iter().flat_map(|block| sources(&block.meta)).collect();
        only_downsampled.retain(|copy| {
            let BlockMeta { min_time, max_time, .. } = *copy.meta;
            let spans = |block: &Arc<ForeignBlock>| {
                block.meta.min_time <= min_time && max_time <= block.meta.max_time && block.labels == copy.labels
            };
            !sources(&copy.meta).iter().all(|source| raw_sources.contains(source)) && !raw.iter().any(spans)
        });
        Listing { raw, only_downsampled, unknown, empty_tenants }
    }
}
