//! Blocks that no group has written: whether recent queries need them, and reading them apart from the rest.
//!
//! Recent queries, and so most rules, must not depend on stores. They read the list of blocks only if an imported block
//! reaches into their time. One of them finds that out for all, every [`BLOCK_LIST_SHARED_FOR`]. Queries also check
//! [`cluster::ImportEnds`], which this node keeps while all stores are down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use model::{TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use role_api::{IndexEntry, TenantBlockIndex};
use storage::{BLOCK_LIST_SHARED_FOR, ForeignBlocks, ImportedBlock, ImportedBlocks, Missing};
use storage::{SelectError, SelectRequest, SeriesBatch};
use tokio::time::Instant;
use ulid::Ulid;

use crate::cluster::FanoutState;
use crate::gather::BlockList;
use crate::missing::{MissingData, MissingReason};
use crate::stores::StoreClients;
use crate::{Cluster, stream};

/// How long queries wait for a store's response about recent blocks.
const TIMEOUT: Duration = Duration::from_secs(1);
/// After that timeout, the previous response stays in use for this long, so that hung stores delay few queries.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of tenants whose recent blocks are remembered.
const TENANTS_MAX: usize = 16_384;

/// The stores' last responses about the recent blocks of each tenant.
#[derive(Default)]
pub(crate) struct RecentBlocks(Mutex<BTreeMap<TenantId, Arc<tokio::sync::Mutex<RecentImports>>>>);

#[derive(Clone, Default)]
pub(crate) struct RecentImports {
    /// The end of the newest block that no group has written.
    pub(crate) imported_until: Option<TimestampMs>,
    pub(crate) foreign: Vec<ForeignBlocks>,
    valid_until: Option<Instant>,
}

impl RecentBlocks {
    async fn get(&self, shared: &FanoutState, tenant: &TenantId, since: TimestampMs) -> RecentImports {
        let of_tenant = {
            let mut all = self.0.lock();
            if all.len() >= TENANTS_MAX && !all.contains_key(tenant) {
                all.pop_first();
            }
            all.entry(tenant.clone()).or_default().clone()
        };
        let mut recent = of_tenant.lock().await;
        let now = Instant::now();
        if recent.valid_until.is_none_or(|until| until <= now) {
            let clients = StoreClients::only_up(shared);
            let listing = clients.fresh_index(shared, tenant, TimeRange::new(since, TimestampMs::MAX));
            let response = tokio::time::timeout(TIMEOUT, listing).await;
            recent.valid_until =
                Some(now + if response.is_ok() { BLOCK_LIST_SHARED_FOR } else { TIMEOUT + RETRY_AFTER });
            if let Ok(Some(TenantBlockIndex { entries, foreign, .. })) = response {
                // An entry whose `meta.json` cannot be read spans all time.
                let imported =
                    entries.iter().filter(|entry| entry.origin.is_none() && entry.range.maxt < TimestampMs::MAX);
                (recent.imported_until, recent.foreign) = (imported.map(|entry| entry.range.maxt).max(), foreign);
            }
        }
        let reported = shared.import_ends.get().and_then(|ends| ends.of(tenant));
        RecentImports { imported_until: recent.imported_until.max(reported), ..recent.clone() }
    }
}

/// The list of blocks, if the range of a query needs it.
pub(crate) struct ImportListing {
    pub(crate) index: BlockList,
    /// Only ingesters have samples from this time on.
    pub(crate) open_since: TimestampMs,
    pub(crate) foreign: Vec<ForeignBlocks>,
}

/// Reads the list of blocks if `range` begins before `open_since`, a takeover, or the end of an imported block.
pub(crate) async fn list_blocks(
    shared: &FanoutState,
    clients: &StoreClients,
    tenant: &TenantId,
    range: TimeRange,
    open_since: TimestampMs,
) -> ImportListing {
    let mut open_since = shared.map().taken_over_at().map_or(open_since, |at| at.max(open_since));
    if open_since <= range.mint {
        let since = (shared.clock)() - shared.timing.recent;
        let RecentImports { imported_until, mut foreign, .. } = shared.recent_blocks.get(shared, tenant, since).await;
        open_since = imported_until.map_or(open_since, |until| until.max(open_since));
        if open_since <= range.mint {
            foreign.retain(|blocks| blocks.range.overlaps(&range));
            shared.seen_imported.note(tenant, range, []);
            return ImportListing { index: BlockList::NotNeeded, open_since, foreign };
        }
    }
    match clients.index(shared, tenant, range).await {
        Some(index) => {
            ImportListing { foreign: index.foreign.clone(), index: BlockList::Read(Arc::new(index)), open_since }
        }
        None => ImportListing { index: BlockList::Unavailable, open_since, foreign: Vec::new() },
    }
}

impl Cluster {
    /// The blocks that queries read, oldest first, as JSON with their names and time ranges. Also the warnings.
    pub async fn blocks(&self, tenant: TenantId) -> (Vec<String>, Vec<String>) {
        let shared = self.shared();
        let always = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
        let index = StoreClients::live(shared).fresh_index(shared, &tenant, always).await;
        let is_recent = index.as_ref().is_some_and(|index| shared.is_recent(index));
        let mut entries = index.unwrap_or_default().entries;
        entries.retain(|entry| entry.unreadable.is_none());
        entries.sort_by_key(|entry| (entry.range.mint, entry.block));
        let json = |IndexEntry { block, range, .. }| {
            format!(r#"{{"ulid":"{}","minTime":{},"maxTime":{}}}"#, Ulid(block), range.mint.0, range.maxt.0)
        };
        (
            entries.into_iter().map(json).collect(),
            (!is_recent).then(|| MissingReason::Index.to_string()).into_iter().collect(),
        )
    }
}

impl ImportedBlocks for Cluster {
    fn list(&self, tenant: &TenantId, range: TimeRange, missing: &Missing) -> BoxFuture<'static, Vec<ImportedBlock>> {
        let shared = self.shared().clone();
        let tenant = tenant.clone();
        let missing = missing.clone();
        async move {
            let clients = StoreClients::live(&shared);
            let open_since = (shared.clock)() - shared.timing.recent;
            let ImportListing { index, open_since, .. } =
                list_blocks(&shared, &clients, &tenant, range, open_since).await;
            match index {
                BlockList::Read(index) => return index.imported.clone(),
                BlockList::NotNeeded => {}
                BlockList::Unavailable => {
                    let range = TimeRange::new(range.mint, range.maxt.min(open_since));
                    missing.add(MissingData { group: None, range, reason: MissingReason::Index }.to_string());
                }
            }
            Vec::new()
        }
        .boxed()
    }

    fn select_blocks(
        &self,
        blocks: Vec<u128>,
        request: SelectRequest,
        missing: &Missing,
    ) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
        stream::select_blocks(self.shared().clone(), blocks, request, missing.clone())
    }
}
