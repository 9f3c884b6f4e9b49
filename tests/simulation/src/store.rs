//! The object store. An upload appears as a whole. Requests and replies may be late or lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::GroupId;
use model::TimestampMs;
use replication::manifest::{BlockName, Manifest};
use replication::reader::GroupBlockIndex;

use crate::data::Key;

pub(crate) type Samples = BTreeMap<Key, f64>;

#[derive(Clone, Debug)]
pub(crate) struct Block {
    pub(crate) name: BlockName,
    pub(crate) group: GroupId,
    pub(crate) start: i64,
    pub(crate) tenant: u8,
    pub(crate) samples: Arc<Samples>,
}

#[derive(Clone, Debug)]
pub(crate) enum StoreRequest {
    ReadManifest { group: GroupId, start: TimestampMs },
    Upload(Vec<Block>),
    Create(Manifest),
    FindMetas(Vec<BlockName>),
    Delete(Vec<BlockName>),
    ReadBlock(BlockName),
    ReadIndex { group: GroupId },
}

#[derive(Clone, Debug)]
pub(crate) enum StoreReply {
    Manifest(Option<Manifest>),
    Uploaded(Vec<BlockName>),
    /// The manifest that is in the bucket now.
    Created(Manifest),
    Metas {
        all: bool,
    },
    Deleted,
    Block(Option<Block>),
    Index(GroupBlockIndex),
}

#[derive(Debug, Default)]
pub(crate) struct Store {
    pub(crate) manifests: BTreeMap<(GroupId, i64), Manifest>,
    /// Every manifest that has arrived. Each may be the one that a reader holds.
    pub(crate) sent: BTreeMap<(GroupId, i64), Vec<Manifest>>,
    /// Whether the store lacks conditional writes, so that a manifest replaces an earlier one.
    pub(crate) overwrites: bool,
    pub(crate) blocks: BTreeMap<BlockName, Block>,
    /// How often a block was uploaded for each range and tenant.
    pub(crate) uploads: BTreeMap<(GroupId, i64, u8), u32>,
}

impl Store {
    pub(crate) fn respond(&mut self, request: &StoreRequest) -> StoreReply {
        match request {
            StoreRequest::ReadManifest { group, start } => {
                StoreReply::Manifest(self.manifests.get(&(*group, start.0)).cloned())
            }
            StoreRequest::Upload(blocks) => {
                for block in blocks {
                    if self.blocks.insert(block.name, block.clone()).is_none() {
                        *self.uploads.entry((block.group, block.start, block.tenant)).or_insert(0) += 1;
                    }
                }
                StoreReply::Uploaded(blocks.iter().map(|block| block.name).collect())
            }
            StoreRequest::Create(manifest) => {
                let key = (manifest.group, manifest.start.0);
                let sent = self.sent.entry(key).or_default();
                if !sent.contains(manifest) {
                    sent.push(manifest.clone());
                }
                if self.overwrites {
                    self.manifests.remove(&key);
                }
                StoreReply::Created(self.manifests.entry(key).or_insert_with(|| manifest.clone()).clone())
            }
            StoreRequest::FindMetas(blocks) => {
                StoreReply::Metas { all: blocks.iter().all(|b| self.blocks.contains_key(b)) }
            }
            StoreRequest::Delete(blocks) => {
                blocks.iter().for_each(|block| drop(self.blocks.remove(block)));
                StoreReply::Deleted
            }
            StoreRequest::ReadBlock(block) => StoreReply::Block(self.blocks.get(block).cloned()),
            StoreRequest::ReadIndex { group } => {
                let of_group = self.blocks.values().filter(|block| block.group == *group);
                let blocks = of_group.map(|block| (TimestampMs(block.start), block.name)).collect();
                StoreReply::Index(GroupBlockIndex { blocks, is_young: true })
            }
        }
    }

    /// Whether a manifest of the range exists, and each block that any manifest of it names.
    pub(crate) fn is_closed(&self, group: GroupId, start: i64) -> bool {
        let is_whole = |manifest: &Manifest| manifest.blocks.iter().all(|block| self.blocks.contains_key(block));
        self.sent.get(&(group, start)).is_some_and(|sent| sent.iter().all(is_whole))
    }

    /// Whether a manifest of the range exists, and each has a block with this value, or with one that wins over it.
    pub(crate) fn holds(&self, group: GroupId, start: i64, key: Key, value: f64) -> bool {
        let holds = |manifest: &Manifest| {
            let mut blocks = manifest.blocks.iter().filter_map(|block| self.blocks.get(block));
            blocks.any(|block| block.samples.get(&key).is_some_and(|held| crate::data::wins(*held, value)))
        };
        self.sent.get(&(group, start)).is_some_and(|sent| sent.iter().all(holds))
    }
}
