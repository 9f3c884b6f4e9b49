//! Queries only the part of the head that is not in blocks yet.
//!
//! A closed range usually stays in the head for half an hour, because queriers in other processes may not know its blocks yet.
//! A querier in the same process knows them, and need not read the range twice.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bucket::Blocks;
use futures::future::BoxFuture;
use model::{TenantId, TimestampMs};
use parking_lot::Mutex;
use replication::range::end_of;
use storage::{
    LabelQuery, LabelQueryResult, Queryable, Revision, RevisionRequest, SelectError, SelectRequest, Selection,
};
use ulid::Ulid;

use crate::Ingester;

/// The blocks that hold all samples of a range, by tenant. `None` if a tenant has samples that could not be cut.
pub(crate) type ClosedBlocks = HashMap<String, Option<Vec<Ulid>>>;

/// The closed ranges that are still in the head, by start, with their blocks. `None` if these are unknown.
/// [`crate::RangeCloser`] updates this.
#[derive(Default)]
pub struct ClosedInHead(Mutex<BTreeMap<TimestampMs, Option<Arc<ClosedBlocks>>>>);

impl ClosedInHead {
    pub(crate) fn get(&self, start: TimestampMs) -> Option<Arc<ClosedBlocks>> {
        self.0.lock().get(&start).cloned().flatten()
    }

    pub(crate) fn set(&self, ranges: BTreeMap<TimestampMs, Option<Arc<ClosedBlocks>>>) {
        *self.0.lock() = ranges;
    }

    /// Returns the time before which `blocks` have all of the tenant's samples of the head. Ranges are closed in order,
    /// so this is a single time.
    fn until(&self, tenant: &TenantId, blocks: &Blocks) -> TimestampMs {
        let are_open = |own: &Option<Vec<Ulid>>| own.as_ref().is_some_and(|own| blocks.are_open(own));
        let is_in_blocks = |of: &Arc<ClosedBlocks>| of.get(tenant.as_str()).is_none_or(are_open);
        let ranges = self.0.lock();
        let in_blocks = ranges.iter().take_while(|(_, of)| of.as_ref().is_some_and(is_in_blocks));
        in_blocks.last().map_or(TimestampMs::MIN, |(start, _)| end_of(*start))
    }
}

/// The recent samples of an ingester, for queries that also read `blocks`. Must be queried before the blocks. Otherwise
/// a block could be opened in between, and its range would be missing from both responses.
pub struct RecentQueryable {
    pub ingester: Arc<Ingester>,
    pub blocks: Arc<Blocks>,
    /// From [`crate::RangeCloser::closed`] of the ingester's closer.
    pub closed: Arc<ClosedInHead>,
}

impl Queryable for RecentQueryable {
    fn select(&self, request: SelectRequest) -> Selection {
        let since = self.closed.until(&request.tenant, &self.blocks);
        self.ingester.select_since(request, since)
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        self.ingester.revision(request)
    }

    fn can_narrow(&self, request: &SelectRequest) -> bool {
        self.ingester.can_narrow(request)
    }

    fn cut(&self) -> Option<storage::WriteCut> {
        self.ingester.cut()
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.ingester.label_names(query)
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.ingester.label_values(name, query)
    }
}
