//! Requests to the stores: manifests, the listing of the bucket, and blocks.
//!
//! A block is requested from the store on which it is placed (`placement.rs`). Any store can load any block, so those
//! after its hash on the ring replace a store that fails or is slow. Stores that are known to be very slow follow
//! the others, and those that count as down come last.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use cluster::{NodeId, Ring};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use model::{TenantId, TimeRange};
use replication::manifest::BlockName;
use role_api::{BlockOutline, ManifestReply, RpcError, RpcFuture, Store, TenantBlockIndex};
use tokio::time::Instant;
use tracing::debug;
use xxhash_rust::xxh3::xxh3_64;

use crate::block_lists::{SharedBlockList, SharedBlockLists};
use crate::cluster::{FanoutState, is_down};
use crate::placement::{BlockPlacement, Outlines, place};
use crate::request::FanoutRequest;

/// How many stores are tried for one request: the two that should have the block, and two more.
const TRIES_MAX: usize = 4;

/// How often each store failed to serve a block during this query.
pub(crate) type BlockFailures = BTreeMap<BlockName, BTreeMap<NodeId, usize>>;

/// Clients of the stores.
pub(crate) struct StoreClients {
    stores: BTreeMap<NodeId, Arc<dyn Store>>,
    /// The stores that are up.
    ring: Arc<Ring<NodeId>>,
    down: Vec<NodeId>,
    /// The slow stores, by the latency of their listings, which need no bucket. The latency of other responses depends
    /// on what is cached.
    slow: BTreeMap<NodeId, u32>,
    /// The stores of `slow` that are so slow that the cold cache of another store is better.
    very_slow: Vec<NodeId>,
    pub(crate) placement: BlockPlacement,
}

impl StoreClients {
    pub(crate) fn live(shared: &FanoutState) -> StoreClients {
        let stores: BTreeMap<NodeId, Arc<dyn Store>> = shared.stores.stores().into_iter().collect();
        let map = shared.map();
        let ring = shared.ring(stores.keys().filter(|store| !is_down(&map, store)));
        let down = stores.keys().filter(|store| is_down(&map, store)).cloned().collect();
        let slow = shared.slow(ring.owners().iter());
        let is_very_slow = |node: &&NodeId| shared.latencies.lock().estimate(node) >= Some(shared.timing.hedge_after);
        let very_slow = slow.keys().filter(is_very_slow).cloned().collect();
        StoreClients { stores, ring, down, slow, very_slow, placement: BlockPlacement::new() }
    }

    /// Clients for requests that can do without a response, and so must not wait for a store that is down.
    pub(crate) fn only_up(shared: &FanoutState) -> StoreClients {
        StoreClients { down: Vec::new(), ..StoreClients::live(shared) }
    }

    /// Calls the store of this process directly.
    pub(crate) fn set_own(&mut self, node: NodeId, store: Arc<dyn Store>) {
        self.stores.insert(node, store);
    }

    pub(crate) fn place(&mut self, tenant: &TenantId, outlines: &Outlines) {
        self.placement = place(&self.ring, tenant, outlines);
    }

    fn order(&self, bytes: &[u8]) -> impl Iterator<Item = &NodeId> {
        let mut up: Vec<&NodeId> = self.ring.walk(xxh3_64(bytes)).collect();
        up.sort_by_key(|node| self.slow.get(*node));
        up.into_iter().chain(&self.down).take(TRIES_MAX)
    }

    /// The stores to try for a block; those that failed to serve it come last.
    pub(crate) fn order_of_block(&self, block: BlockName, failures: &BlockFailures) -> VecDeque<NodeId> {
        let mut order: Vec<NodeId> = self.ring.walk(xxh3_64(&block.to_le_bytes())).chain(&self.down).cloned().collect();
        let is_up = |store: &&NodeId| self.stores.contains_key(*store) && !self.down.contains(store);
        if let Some(first) = self.placement.get(&block).filter(is_up) {
            order.retain(|node| node != first);
            order.insert(0, first.clone());
        }
        order.sort_by_key(|node| (self.down.contains(node), self.very_slow.contains(node)));
        if let Some(failed) = failures.get(&block) {
            order.sort_by_key(|node| failed.get(node).copied().unwrap_or(0));
        }
        order.truncate(TRIES_MAX);
        order.into()
    }

    /// Returns the first response that `is_good`. Tries the next store when one fails or is slow. `Err` has the last
    /// response that was not good.
    async fn first<T: Send + 'static>(
        &self,
        shared: &FanoutState,
        bytes: &[u8],
        call: impl Fn(&NodeId, &dyn Store) -> RpcFuture<T>,
        is_good: impl Fn(&T) -> bool,
    ) -> Result<T, Option<T>> {
        let mut order = self.order(bytes).filter_map(|node| self.stores.get_key_value(node));
        let mut hedge_after = shared.timing.hedge_after;
        let mut calls = FuturesUnordered::new();
        let end = tokio::time::sleep(shared.timing.give_up_after);
        tokio::pin!(end);
        let mut found = None;
        loop {
            // Each further iteration means that a store failed or is slow.
            match order.next() {
                Some((node, store)) => {
                    hedge_after = shared.hedge_after(node);
                    calls.push(call(node, &**store));
                }
                None if calls.is_empty() => return Err(found),
                None => {}
            }
            tokio::select! {
                Some(response) = calls.next() => match response {
                    Ok(response) if is_good(&response) => return Ok(response),
                    Ok(response) => found = Some(response),
                    Err(RpcError(reason)) => debug!(error = reason, "store did not respond"),
                },
                () = tokio::time::sleep(hedge_after) => {
                    shared.metrics.hedged.inc();
                }
                () = &mut end => return Err(found),
            }
        }
    }

    /// Reads manifests in one call. Returns none if the store is slow. The caller then requests each manifest
    /// separately, so that a manifest in a hanging bucket does not hide the cached ones.
    pub(crate) async fn manifests(
        &self,
        shared: &FanoutState,
        tenant: &TenantId,
        names: Vec<String>,
    ) -> BTreeMap<String, ManifestReply> {
        let store = self.order(tenant.as_str().as_bytes()).find_map(|node| self.stores.get_key_value(node));
        let Some((node, store)) = store.filter(|_| names.len() > 1) else { return BTreeMap::new() };
        let response = tokio::time::timeout(shared.hedge_after(node), store.manifests(tenant.clone(), names)).await;
        response.ok().and_then(Result::ok).into_iter().flatten().collect()
    }

    /// Reads a manifest.
    pub(crate) async fn manifest(&self, shared: &FanoutState, tenant: &TenantId, name: &str) -> Option<ManifestReply> {
        let call = |_: &NodeId, store: &dyn Store| store.manifest(tenant.clone(), name.to_owned());
        self.first(shared, name.as_bytes(), call, |_| true).await.ok()
    }

    /// Describes those of the blocks that a store has listed.
    pub(crate) async fn describe(
        &self,
        shared: &FanoutState,
        blocks: Vec<BlockName>,
    ) -> Vec<(BlockName, BlockOutline)> {
        let key = blocks.first().copied().unwrap_or(0).to_le_bytes();
        self.first(shared, &key, |_, store| store.describe(blocks.clone()), |_| true).await.unwrap_or_default()
    }

    /// Lists the blocks in a range, from the list that the tenant's queries share if possible.
    pub(crate) async fn index(
        &self,
        shared: &FanoutState,
        tenant: &TenantId,
        range: TimeRange,
    ) -> Option<TenantBlockIndex> {
        let Some(index) = self.shared_list(shared, tenant, range).await?.within(range) else {
            return self.fresh_index(shared, tenant, range).await;
        };
        record_seen(shared, tenant, range, &index);
        Some(index)
    }

    /// Like [`StoreClients::index`], but always calls a store.
    pub(crate) async fn fresh_index(
        &self,
        shared: &FanoutState,
        tenant: &TenantId,
        range: TimeRange,
    ) -> Option<TenantBlockIndex> {
        let index = self.request_index(shared, tenant, range).await?;
        record_seen(shared, tenant, range, &index);
        Some(index)
    }

    async fn shared_list(
        &self,
        shared: &FanoutState,
        tenant: &TenantId,
        range: TimeRange,
    ) -> Option<Arc<SharedBlockList>> {
        let map_version = shared.map().version();
        let known = shared.block_lists.get(tenant, range, map_version);
        if known.as_ref().is_some_and(|list| shared.is_recent_age(list.age())) {
            return known;
        }
        let requested_at = Instant::now();
        let range = SharedBlockLists::widen(range);
        let index = self.request_index(shared, tenant, range).await?;
        let list = Arc::new(SharedBlockList { index, range, map_version, requested_at, received_at: Instant::now() });
        shared.block_lists.insert(tenant, list.clone());
        Some(list)
    }

    /// Prefers a recent listing.
    async fn request_index(
        &self,
        shared: &FanoutState,
        tenant: &TenantId,
        range: TimeRange,
    ) -> Option<TenantBlockIndex> {
        let call = |node: &NodeId, store: &dyn Store| shared.measured(node, store.index(tenant.clone(), range));
        let is_recent = |index: &TenantBlockIndex| shared.is_recent(index);
        self.first(shared, tenant.as_str().as_bytes(), call, is_recent).await.map_or_else(|old| old, Some)
    }
}

fn record_seen(shared: &FanoutState, tenant: &TenantId, range: TimeRange, index: &TenantBlockIndex) {
    for (seen, is_written) in [(&shared.seen_written, true), (&shared.seen_imported, false)] {
        let entries = index.entries.iter().filter(|entry| entry.origin.is_some() == is_written);
        seen.note(tenant, range, entries.map(|entry| (entry.block, entry.range)));
    }
}

/// Blocks served by stores.
pub(crate) struct ServedBlocks<P> {
    /// Store, blocks, and their data.
    pub(crate) parts: Vec<(NodeId, Vec<BlockName>, P)>,
    /// Blocks that no store could serve.
    pub(crate) unserved: BTreeSet<BlockName>,
}

/// An open request.
struct Call {
    to: NodeId,
    blocks: Vec<BlockName>,
    hedge_at: Instant,
    hedged: bool,
}

type Reply<P> = (usize, Result<(Vec<BlockName>, P), RpcError>);

/// Requests blocks until each is served or all stores were tried.
struct BlockRequests<'a, Q: FanoutRequest> {
    shared: &'a FanoutState,
    request: &'a Q,
    clients: &'a StoreClients,
    /// Blocks that are not served yet, and the stores not tried for them yet.
    wanted: BTreeMap<BlockName, VecDeque<NodeId>>,
    calls: BTreeMap<usize, Call>,
    next_call: usize,
    replies: FuturesUnordered<BoxFuture<'static, Reply<Q::Part>>>,
}

impl<Q: FanoutRequest> BlockRequests<'_, Q> {
    /// Requests each block from its next store, with one request per store. Returns the number of requests.
    fn request_next(&mut self, blocks: impl IntoIterator<Item = BlockName>) -> usize {
        let mut by_store: BTreeMap<NodeId, Vec<BlockName>> = BTreeMap::new();
        for block in blocks {
            if let Some(node) = self.wanted.get_mut(&block).and_then(VecDeque::pop_front) {
                by_store.entry(node).or_default().push(block);
            }
        }
        let requests = by_store.len();
        for (to, blocks) in by_store {
            let Some(store) = self.clients.stores.get(&to) else { continue };
            let number = self.next_call;
            self.next_call += 1;
            let reply = self.request.send_to_store(&**store, blocks.clone());
            self.replies.push(reply.map(move |reply| (number, reply)).boxed());
            let hedge_at = Instant::now() + self.shared.hedge_after(&to);
            self.calls.insert(number, Call { to, blocks, hedge_at, hedged: false });
        }
        requests
    }

    /// Requests the blocks of slow stores from others, too.
    fn hedge(&mut self) {
        let now = Instant::now();
        let mut slow = Vec::new();
        for call in self.calls.values_mut().filter(|call| !call.hedged && call.hedge_at <= now) {
            call.hedged = true;
            slow.extend(call.blocks.iter().copied());
        }
        let requests = self.request_next(slow);
        self.shared.metrics.hedged.inc_by(requests as u64);
    }

    fn next_hedge(&self) -> Option<Instant> {
        self.calls.values().filter(|call| !call.hedged).map(|call| call.hedge_at).min()
    }

    /// Handles a reply. Returns the blocks that no other store has served before.
    fn take(&mut self, (number, reply): Reply<Q::Part>) -> Option<(NodeId, Vec<BlockName>, Q::Part)> {
        let call = self.calls.remove(&number)?;
        let (served, part) = match reply {
            Ok((served, part)) => (served, Some(part)),
            Err(RpcError(reason)) => {
                debug!(node = %call.to, error = reason, "store did not respond");
                (Vec::new(), None)
            }
        };
        // Ignore blocks that were not requested.
        let mut new: Vec<BlockName> = call.blocks.iter().copied().filter(|block| served.contains(block)).collect();
        new.retain(|block| self.wanted.remove(block).is_some());
        self.request_next(call.blocks);
        let part = part.filter(|_| !new.is_empty())?;
        Some((call.to, new, part))
    }
}

/// Reads blocks: first from the stores that own them on the ring, from others if these fail, are slow or cannot read
/// them.
pub(crate) async fn read_blocks<Q: FanoutRequest>(
    shared: &FanoutState,
    clients: &StoreClients,
    request: &Q,
    blocks: &BTreeSet<BlockName>,
    failures: &BlockFailures,
) -> ServedBlocks<Q::Part> {
    let wanted = blocks.iter().map(|block| (*block, clients.order_of_block(*block, failures))).collect();
    let calls = BTreeMap::new();
    let replies = FuturesUnordered::new();
    let mut requests = BlockRequests { shared, request, clients, wanted, calls, next_call: 0, replies };
    requests.request_next(blocks.iter().copied());
    let mut parts = Vec::new();
    let end = Instant::now() + shared.timing.give_up_after;
    while !requests.wanted.is_empty() && !requests.calls.is_empty() {
        let until = requests.next_hedge().map_or(end, |hedge| hedge.min(end));
        tokio::select! {
            Some(reply) = requests.replies.next() => parts.extend(requests.take(reply)),
            () = tokio::time::sleep_until(until) => {
                if Instant::now() >= end {
                    break;
                }
                requests.hedge();
            }
        }
    }
    if !requests.wanted.is_empty() {
        shared.block_lists.invalidate(request.tenant());
    }
    ServedBlocks { parts, unserved: requests.wanted.into_keys().collect() }
}
