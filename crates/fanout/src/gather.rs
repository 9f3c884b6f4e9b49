//! Collects the first replies of all sources of a read, and determines what is missing from its result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::{ClusterMap, Group, GroupDrain, GroupId, NodeId, Replica as ReplicaId};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use model::{TenantId, TimeRange, TimestampMs};
use replication::manifest::BlockName;
use replication::reader::{self, GroupReader, ReaderRequest};
use role_api::{MapSummary, TenantBlockIndex, groups_to_read, new_groups};
use storage::ForeignBlocks;

use crate::closed_time::skip_closed_time;
use crate::cluster::FanoutState;
use crate::imports::{ImportListing, list_blocks};
use crate::members::{GroupReplies, query_group, query_new_group};
use crate::missing::{MissingData, MissingReason};
use crate::placement::{BlockPlacement, Outlines};
use crate::request::FanoutRequest;
use crate::stores::{BlockFailures, StoreClients, read_blocks};

/// The sources of a read's result.
pub(crate) struct ResponseSources<P> {
    /// Data held by replicas.
    pub(crate) members: Vec<(GroupId, ReplicaId, P)>,
    /// Data in blocks, with the store that serves them.
    pub(crate) stores: Vec<(NodeId, Vec<BlockName>, P)>,
    pub(crate) missing: Vec<MissingData>,
    /// Blocks of other systems in the range, which are not read.
    pub(crate) foreign: Vec<ForeignBlocks>,
    /// Which data each requested block contains.
    pub(crate) contents: BlockContents,
    /// The listing of the bucket that was used.
    pub(crate) index: BlockList,
    /// What is known about the requested blocks.
    pub(crate) outlines: Outlines,
    pub(crate) placement: BlockPlacement,
}

/// The data that would be missing without a block: time ranges of groups, or of no group for imported blocks.
pub(crate) type BlockContents = BTreeMap<BlockName, Vec<(Option<GroupId>, TimeRange)>>;

/// The listing of the bucket, as far as it was needed.
#[derive(Clone)]
pub(crate) enum BlockList {
    NotNeeded,
    Unavailable,
    Read(Arc<TenantBlockIndex>),
}

impl<P> ResponseSources<P> {
    pub(crate) fn all_missing(&self) -> storage::Missing {
        let all = storage::Missing::new();
        self.missing.iter().for_each(|data| data.add_to(&all));
        self.foreign.iter().for_each(|blocks| all.add_permanent(blocks.to_string()));
        all
    }

    pub(crate) fn parts(self) -> impl Iterator<Item = P> {
        self.members.into_iter().map(|(_, _, part)| part).chain(self.stores.into_iter().map(|(_, _, part)| part))
    }
}

/// What is missing if no store can serve a block.
pub(crate) fn without_block(contents: &BlockContents, block: BlockName) -> impl Iterator<Item = MissingData> + use<> {
    let spans = contents.get(&block).cloned().unwrap_or_default();
    spans.into_iter().map(move |(group, range)| MissingData { group, range, reason: MissingReason::Block(block) })
}

/// Queries all groups, and then the stores.
pub(crate) async fn gather<Q: FanoutRequest>(shared: &FanoutState, request: &Q) -> ResponseSources<Q::Part> {
    let mut map = shared.map();
    let mut round = query_groups(shared, request, &map).await;
    // The age of the map proves nothing: it grows without a control plane, and a process that was paused reads old
    // confirmations. The ingesters that have just responded know whether there is a newer map.
    let newer = shared.members.newest_map().filter(|newest| newest.version > map.version());
    if let Some(newer) = &newer {
        let before = std::mem::replace(&mut map, shared.wait_for_map(newer.version).await);
        let sources =
            |map: &ClusterMap| (group_ids(map, request.tenant()), map.homes().listed_before(request.tenant()));
        if sources(&before) != sources(&map) {
            drop(round);
            round = query_groups(shared, request, &map).await;
        }
    }
    let Round { mut groups, clients, mut index, open_since, foreign } = round;
    // A long out-of-order window may have shrunk, and no replica may be left to name the blocks of that time.
    if matches!(index, BlockList::NotNeeded)
        && request.range().mint < (shared.clock)() - replication::range::SHORTENED_WINDOW_MIN
        && groups.iter().any(|group| !group.reader.replicas_done())
        && let BlockList::Read(listed) = read_index(shared, &clients, request).await
        && shared.is_recent(&listed)
    {
        index = BlockList::Read(listed);
    }
    if let BlockList::Read(index) = &index {
        let readers = groups.iter_mut().map(|group| &mut group.reader).filter(|reader| !reader.replicas_done());
        skip_closed_time(shared, &clients, request, index, readers.collect()).await;
    }
    let mut gathering = SourceCollector { shared, request, map: &map, clients, missing: Vec::new(), index };
    gathering.check_map(newer.as_deref());
    gathering.check_drained();
    gathering.check_index(open_since);
    ResponseSources { foreign, ..gathering.finish(groups, ImportedBlocks::Include, &BTreeSet::new()).await }
}

fn group_ids(map: &ClusterMap, tenant: &TenantId) -> BTreeSet<GroupId> {
    groups_to_read(map).map(Group::id).filter(|group| map.homes().may_hold(tenant, *group)).collect()
}

/// Whether a read skips the group. Its blocks then come from the listing, and its holes from the cluster map.
fn is_drained_for(map: &ClusterMap, tenant: &TenantId, group: GroupId) -> bool {
    map.is_drained(group) || !map.homes().may_hold(tenant, group)
}

/// The first replies of all groups of a map.
struct Round<P> {
    groups: Vec<GroupReplies<P>>,
    clients: StoreClients,
    index: BlockList,
    /// Older samples may be in blocks that only the listing names.
    open_since: TimestampMs,
    foreign: Vec<ForeignBlocks>,
}

async fn query_groups<Q: FanoutRequest>(shared: &FanoutState, request: &Q, map: &ClusterMap) -> Round<Q::Part> {
    let clients = StoreClients::live(shared);
    let range = request.range();
    // Only the listing has the blocks of drained groups.
    let drained = map.drains().filter_map(|(_, drain)| match drain {
        GroupDrain::Draining => None,
        GroupDrain::Drained { until } => Some(until),
    });
    let drained = drained.chain(map.homes().listed_before(request.tenant()));
    let open_since = drained.fold((shared.clock)() - shared.timing.recent, TimestampMs::max);
    // Bounded by the number of groups in the cluster.
    let mut pending = FuturesUnordered::new();
    let may_hold = |group: &&Group| map.homes().may_hold(request.tenant(), group.id());
    for group in map.groups_with_samples().filter(may_hold) {
        pending.push(query_group(shared, Arc::new(group.clone()), request, &[]).left_future());
    }
    for group in new_groups(map).filter(may_hold) {
        pending.push(query_new_group(shared, Arc::new(group.clone()), request).right_future());
    }
    let groups = async {
        let mut responded = Vec::new();
        while let Some(group) = pending.next().await {
            responded.push(group);
        }
        responded
    };
    let listed = list_blocks(shared, &clients, request.tenant(), range, open_since);
    let (groups, ImportListing { index, open_since, foreign }) = futures::future::join(groups, listed).await;
    Round { groups, clients, index, open_since, foreign }
}

/// Queries one group again, the replicas in `avoid` last, and the blocks that it names unless they are in `streaming`.
pub(crate) async fn gather_group<Q: FanoutRequest>(
    shared: &FanoutState,
    request: &Q,
    group: GroupId,
    avoid: &[ReplicaId],
    index: BlockList,
    streaming: &BTreeSet<BlockName>,
) -> ResponseSources<Q::Part> {
    let map = shared.map();
    let responded = match map.group(group) {
        Some(entry) => vec![query_group(shared, Arc::new(entry.clone()), request, avoid).await],
        None => Vec::new(),
    };
    let clients = StoreClients::live(shared);
    let gathering = SourceCollector { shared, request, map: &map, clients, missing: Vec::new(), index };
    gathering.finish(responded, ImportedBlocks::Exclude, streaming).await
}

async fn read_index<Q: FanoutRequest>(shared: &FanoutState, clients: &StoreClients, request: &Q) -> BlockList {
    match clients.index(shared, request.tenant(), request.range()).await {
        Some(index) => BlockList::Read(Arc::new(index)),
        None => BlockList::Unavailable,
    }
}

/// Whether to query imported blocks and the blocks of drained groups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ImportedBlocks {
    Include,
    Exclude,
}

/// A query while its sources are being collected.
struct SourceCollector<'a, Q: FanoutRequest> {
    shared: &'a FanoutState,
    request: &'a Q,
    map: &'a ClusterMap,
    clients: StoreClients,
    missing: Vec<MissingData>,
    index: BlockList,
}

impl<Q: FanoutRequest> SourceCollector<'_, Q> {
    fn add_missing(&mut self, range: TimeRange, reason: MissingReason) {
        self.missing.push(MissingData { group: None, range, reason });
    }

    /// Acknowledged samples may be missing if the map does not name all owners. `of_members` is the newest map that
    /// ingesters have.
    fn check_map(&mut self, of_members: Option<&MapSummary>) {
        let range = self.request.range();
        if self.map.cluster().is_none() {
            self.add_missing(range, MissingReason::Map);
        } else if self.map.unplaced().next().is_some() {
            self.add_missing(range, MissingReason::Placement);
        } else if let Some(newer) = of_members.filter(|newest| newest.version > self.map.version()) {
            let tenant = self.request.tenant();
            let requested = group_ids(self.map, tenant);
            let may_hold =
                |group: GroupId| self.map.homes().may_hold(tenant, group) || newer.homes_widened > self.map.version();
            let mut left_out = BTreeSet::from_iter(groups_to_read(self.map).map(Group::id));
            left_out.extend(&newer.groups);
            left_out.retain(|group| !requested.contains(group) && may_hold(*group));
            self.missing.extend(left_out.iter().map(|group| MissingData {
                group: Some(*group),
                range,
                reason: MissingReason::OutdatedMap,
            }));
        }
    }

    /// Reports the time ranges that drained groups have lost as missing.
    fn check_drained(&mut self) {
        let range = self.request.range();
        let tenant = self.request.tenant();
        for group in self.map.groups().iter().map(Group::id).filter(|group| is_drained_for(self.map, tenant, *group)) {
            let holes = self.map.holes().for_group(group).iter().filter(|hole| hole.overlaps(&range));
            let missing = |hole: &TimeRange| {
                let range = TimeRange::new(hole.mint.max(range.mint), hole.maxt.min(range.maxt));
                MissingData { group: Some(group), range, reason: MissingReason::Hole }
            };
            self.missing.extend(holes.map(missing));
        }
    }

    /// Reports older data as missing if the listing is unavailable or outdated. Imported blocks and the blocks of
    /// drained groups appear only in the listing.
    fn check_index(&mut self, open_since: TimestampMs) {
        let is_incomplete = match &self.index {
            BlockList::NotNeeded => false,
            BlockList::Unavailable => true,
            BlockList::Read(index) => !self.shared.is_recent(index),
        };
        let range = self.request.range();
        if is_incomplete {
            self.add_missing(TimeRange::new(range.mint, range.maxt.min(open_since)), MissingReason::Index);
        }
    }

    /// Reads the manifests and blocks that the groups' replies require.
    async fn finish(
        mut self,
        groups: Vec<GroupReplies<Q::Part>>,
        imported: ImportedBlocks,
        streaming: &BTreeSet<BlockName>,
    ) -> ResponseSources<Q::Part> {
        let mut members = Vec::new();
        let mut readers: Vec<GroupReader> = Vec::new();
        for group in groups {
            let id = group.reader.entry().id();
            members.extend(group.parts.into_iter().map(|(replica, part)| (id, replica, part)));
            readers.push(group.reader);
        }
        let failed_over = self.map.failover().filter(|failover| {
            !self.map.writes_to(self.request.tenant(), failover.group)
                && members.iter().any(|(group, replica, _)| *group == failover.group && *replica == failover.survivor)
        });
        let failed_over = failed_over.map(|failover| failover.group);
        self.read_manifests(&mut readers).await;
        self.apply_index(&mut readers).await;
        let (wanted, contents) = self.wanted(&readers, imported);
        let to_read: BTreeSet<BlockName> = wanted.difference(streaming).copied().collect();
        let outlines = self.shared.outlines.get(self.shared, &self.clients, &to_read).await;
        self.clients.place(self.request.tenant(), &outlines);
        if let Some(own) = self.shared.node_with_all(self.request.range()).filter(|_| Q::READS_DATA) {
            self.clients.placement = to_read.iter().map(|block| (*block, own.clone())).collect();
        }
        let served = read_blocks(self.shared, &self.clients, self.request, &to_read, &BlockFailures::new()).await;
        for block in wanted.difference(&served.unserved) {
            readers.iter_mut().for_each(|reader| reader.block_read(*block));
        }
        for reader in &readers {
            let holes = self.map.holes().for_group(reader.entry().id());
            for mut missing in reader.missing(holes).into_iter().map(MissingData::from) {
                if missing.reason == MissingReason::Replicas && missing.group == failed_over {
                    missing.reason = MissingReason::FailedOver;
                }
                self.missing.push(missing);
            }
        }
        let of_imported = served.unserved.iter().flat_map(|block| without_block(&contents, *block));
        // The readers report the blocks of other groups.
        let is_drained = |group| is_drained_for(self.map, self.request.tenant(), group);
        self.missing.extend(of_imported.filter(|missing| missing.group.is_none_or(is_drained)));
        ResponseSources {
            members,
            stores: served.parts,
            missing: self.missing,
            foreign: Vec::new(),
            contents,
            index: self.index,
            outlines,
            placement: self.clients.placement,
        }
    }

    /// Reads the manifests that replicas name, concurrently. Those that cannot be read are reported as missing.
    async fn read_manifests(&self, readers: &mut [GroupReader]) {
        let mut wanted = Vec::new();
        for (at, reader) in readers.iter().enumerate() {
            for request in reader.blocks_wanted() {
                if let ReaderRequest::Manifest { start, name } = request {
                    wanted.push((at, start, name));
                }
            }
        }
        if wanted.is_empty() {
            return;
        }
        let tenant = self.request.tenant();
        let names = wanted.iter().map(|(_, _, name)| String::from(&**name)).collect();
        let mut found = self.clients.manifests(self.shared, tenant, names).await;
        let mut reading = FuturesUnordered::new();
        for (at, start, name) in wanted {
            let mut response = found.remove(&*name);
            reading.push(async move {
                if response.is_none() {
                    response = self.clients.manifest(self.shared, tenant, &name).await;
                }
                (at, start, response)
            });
        }
        while let Some((at, start, response)) = reading.next().await {
            if let Some(response) = response.filter(|response| response.start == start) {
                readers[at].on_manifest(start, &response.blocks, response.hole);
            }
        }
    }

    /// Passes each group its part of the listing, if a group needs it.
    async fn apply_index(&mut self, readers: &mut [GroupReader]) {
        let is_needed = |reader: &GroupReader| reader.blocks_wanted().contains(&ReaderRequest::Index);
        if matches!(self.index, BlockList::NotNeeded) && readers.iter().any(is_needed) {
            self.index = read_index(self.shared, &self.clients, self.request).await;
        }
        let BlockList::Read(index) = &self.index else { return };
        for reader in readers.iter_mut() {
            let own = |group: &Group| {
                let of = index.entries.iter().filter_map(|entry| entry.origin.map(|origin| (origin, entry.block)));
                of.filter(|((id, _), _)| *id == group.id()).map(|((_, start), block)| (start, block)).collect()
            };
            let blocks = own(reader.entry());
            reader.index_read(reader::GroupBlockIndex { blocks, is_young: self.shared.is_recent(index) });
        }
    }

    /// The blocks to request and their contents. Blocks that the stores cannot read are reported as missing instead.
    fn wanted(&mut self, readers: &[GroupReader], imported: ImportedBlocks) -> (BTreeSet<BlockName>, BlockContents) {
        let mut wanted = BTreeSet::new();
        let mut contents = BlockContents::new();
        for reader in readers {
            let requests = reader.blocks_wanted().into_iter();
            for block in requests
                .filter_map(|request| if let ReaderRequest::Block(block) = request { Some(block) } else { None })
            {
                wanted.insert(block);
                let span = reader.span_of_block(block).map(|span| (Some(reader.entry().id()), span));
                contents.entry(block).or_default().extend(span);
            }
        }
        let BlockList::Read(index) = self.index.clone() else { return (wanted, contents) };
        let range = self.request.range();
        let overlap = |of: TimeRange| TimeRange::new(of.mint.max(range.mint), of.maxt.min(range.maxt));
        for entry in index.entries.iter() {
            let group = entry.origin.map(|(group, _)| group);
            let is_imported = group.is_none_or(|group| is_drained_for(self.map, self.request.tenant(), group))
                && imported == ImportedBlocks::Include
                && entry.range.overlaps(&range);
            let is_unreadable = entry.unreadable.is_some();
            if is_imported && is_unreadable {
                self.add_missing(overlap(entry.range), MissingReason::Block(entry.block));
            } else if is_imported {
                wanted.insert(entry.block);
                contents.entry(entry.block).or_default().push((group, overlap(entry.range)));
            }
            if is_unreadable {
                wanted.remove(&entry.block);
            }
        }
        (wanted, contents)
    }
}
