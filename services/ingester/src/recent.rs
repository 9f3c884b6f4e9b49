//! Queries only the part of the head that is not in blocks yet.
//!
//! A closed range stays in the head for half an hour, because queriers in other processes may not know its blocks yet.
//! A querier in the same process knows them, and need not read the range twice.

use std::collections::BTreeMap;
use std::sync::Arc;

use bucket::Blocks;
use futures::future::BoxFuture;
use model::TimestampMs;
use parking_lot::Mutex;
use replication::range::end_of;
use storage::{
    LabelQuery, LabelQueryAnswer, Queryable, Revision, RevisionRequest, SelectError, SelectRequest, Selection,
};
use ulid::Ulid;

use crate::Ingester;

/// The closed ranges that are still in the head, by start, with the blocks that hold all samples of the range. `None`
/// if there are no such blocks, or they are unknown. [`crate::Closer`] updates this.
#[derive(Default)]
pub struct Closed(Mutex<BTreeMap<TimestampMs, Option<Vec<Ulid>>>>);

impl Closed {
    pub(crate) fn get(&self, start: TimestampMs) -> Option<Vec<Ulid>> {
        self.0.lock().get(&start).cloned().flatten()
    }

    pub(crate) fn set(&self, ranges: BTreeMap<TimestampMs, Option<Vec<Ulid>>>) {
        *self.0.lock() = ranges;
    }

    /// Returns the time before which `blocks` have all samples of the head. Ranges are closed in order, so this is a
    /// single time.
    fn until(&self, blocks: &Blocks) -> TimestampMs {
        let ranges = self.0.lock();
        let in_blocks = ranges.iter().take_while(|(_, of)| of.as_ref().is_some_and(|of| blocks.are_open(of)));
        in_blocks.last().map_or(TimestampMs::MIN, |(start, _)| end_of(*start))
    }
}

/// The recent samples of an ingester, for queries that also read `blocks`. Must be queried before the blocks. Otherwise
/// a block could be opened in between, and its range would be missing from both responses.
pub struct Recent {
    pub ingester: Arc<Ingester>,
    pub blocks: Arc<Blocks>,
    /// From [`crate::Closer::closed`] of the ingester's closer.
    pub closed: Arc<Closed>,
}

impl Queryable for Recent {
    fn select(&self, request: SelectRequest) -> Selection {
        self.ingester.select_since(request, self.closed.until(&self.blocks))
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        self.ingester.revision(request)
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryAnswer, SelectError>> {
        self.ingester.label_names(query)
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryAnswer, SelectError>> {
        self.ingester.label_values(name, query)
    }
}
