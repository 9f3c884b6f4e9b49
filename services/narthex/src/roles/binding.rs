//! Connects the binding of a node's bucket to its heartbeats.

use bucket::{Announcement, Binding, BucketMark, ManifestId};
use proto::v1::BoundBucket;

use crate::flags::StorageFlags;
use crate::node::Node;

pub(super) fn open(node: &Node, storage: &StorageFlags) -> Result<Binding, bucket::Error> {
    let map = node.map.clone();
    let replication = node.replication.clone();
    let binding = Binding::open(&storage.path, move || {
        let bound = replication.get()?.borrow().as_ref()?.bucket.clone();
        let map = map.borrow();
        // New rulers have a map without groups until they have restored the cluster's.
        let cluster = map.cluster().filter(|_| !map.groups().is_empty())?.to_string();
        let newest = bound.as_ref().and_then(|b| Some(ManifestId { start: b.newest_start_ms?, group: b.newest_group }));
        Some(Announcement { cluster, mark: bound.map(|b| BucketMark { id: b.mark, accepted: b.accepted_ms }), newest })
    })?;
    binding.report_to(&node.process.health);
    Ok(binding)
}

pub(super) fn for_heartbeat(binding: &Binding) -> Option<BoundBucket> {
    let (mark, newest) = binding.bound_to()?;
    Some(BoundBucket {
        mark: mark.id,
        accepted_ms: mark.accepted,
        newest_start_ms: newest.map(|newest| newest.start),
        newest_group: newest.map_or(0, |newest| newest.group),
    })
}
