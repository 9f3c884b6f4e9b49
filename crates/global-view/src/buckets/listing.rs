//! Which blocks of a listing are read. Pure data.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use block::BlockMeta;
use bucket::{is_downsampled, sources, superseded};
use model::DurationMs;
use parking_lot::Mutex;
use ulid::Ulid;

use super::labels::{ExternalLabels, Mapping};

/// A block of a tenant that is read.
pub(crate) struct ForeignBlock {
    pub(crate) meta: Arc<BlockMeta>,
    /// The folder of Mimir, or the `tenant_id` of Thanos.
    pub(crate) source: String,
    pub(crate) labels: ExternalLabels,
    /// Held while the block is opened, so that only one thread does it.
    pub(crate) opening: Mutex<()>,
    /// Why the block's last read failed, if its content is the cause.
    pub(crate) corruption: Mutex<Option<String>>,
}

#[derive(Default)]
pub(crate) struct ForeignListing {
    /// The blocks that queries read. Downsampled ones are among them if some of their finer blocks are gone.
    pub(crate) read: Vec<Arc<ForeignBlock>>,
    /// Blocks whose `meta.json` cannot be read, with the reason. They may have any samples.
    pub(crate) unknown: BTreeMap<Ulid, String>,
    /// The sources that have blocks, also those that are not read.
    pub(crate) sources: BTreeSet<String>,
}

impl ForeignBlock {
    /// `None` if the block's tenant is not read.
    pub(crate) fn new(meta: BlockMeta, mapping: &Mapping) -> Option<Arc<ForeignBlock>> {
        let labels = mapping.labels_of(&meta)?;
        Some(Arc::new(ForeignBlock {
            source: mapping.source_of(&meta),
            meta: Arc::new(meta),
            labels,
            opening: Mutex::default(),
            corruption: Mutex::default(),
        }))
    }

    /// `None` for raw samples.
    pub(crate) fn resolution(&self) -> Option<DurationMs> {
        let thanos = self.meta.thanos.as_ref().filter(|_| is_downsampled(&self.meta))?;
        Some(DurationMs(thanos.downsample.resolution))
    }
}

impl ForeignListing {
    /// `blocks` must exclude blocks with a deletion mark.
    pub(crate) fn new(
        blocks: Vec<Arc<ForeignBlock>>,
        unknown: BTreeMap<Ulid, String>,
        with_blocks: BTreeSet<String>,
    ) -> ForeignListing {
        let (mut downsampled, mut read): (Vec<_>, Vec<_>) = blocks.into_iter().partition(|b| is_downsampled(&b.meta));
        let metas = || read.iter().map(|block| &*block.meta);
        let superseded = superseded(metas(), metas());
        read.retain(|block| !superseded.contains_key(&block.meta.ulid));
        // The finest first, and of one resolution the merged blocks before their parts.
        downsampled.sort_by_key(|block| (block.resolution(), Reverse(sources(&block.meta).len())));
        let mut read_sources: HashSet<Ulid> = read.iter().flat_map(|block| sources(&block.meta)).copied().collect();
        for copy in downsampled {
            if !sources(&copy.meta).iter().all(|source| read_sources.contains(source)) {
                read_sources.extend(sources(&copy.meta));
                read.push(copy);
            }
        }
        ForeignListing { read, unknown, sources: with_blocks }
    }
}
