//! Implements `storage::Queryable` for the ingester, with the samples in the head.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use head::{Head, Order};
use model::{TimeRange, TimestampMs};
use storage::{LabelQuery, LabelQueryAnswer, Missing, Queryable, SelectError, SelectRequest, Selection, SeriesBatch};
use storage::{Revision, RevisionRequest};
use tokio::sync::mpsc;

use crate::Ingester;
use crate::changes::head_changes;

/// Number of batches that are read before the caller requests them.
const READ_AHEAD: usize = 2;

/// If at most this many series can match, they are selected on the calling thread. Waking another thread would take
/// longer.
const INLINE_SELECT_MAX: usize = 1024;
/// Up to this many series are also read on the calling thread, unless that needs the disk.
const INLINE_READ_MAX: usize = 256;

/// Selects series of the head. The response contains at least everything that was visible at the call.
pub(crate) fn select(head: Arc<Head>, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
    let found = head.selects_few(&request, INLINE_SELECT_MAX).then(|| head.select(&request, Order::Id));
    let is_few = |found: &head::Selection| found.series_count() <= INLINE_READ_MAX && !found.reads_files();
    if found.as_ref().is_some_and(|found| found.as_ref().is_ok_and(is_few)) {
        let mut batches = Vec::new();
        read(found, &head, &request, |item| {
            batches.push(item);
            true
        });
        return futures::stream::iter(batches).boxed();
    }
    let (sender, receiver) = mpsc::channel(READ_AHEAD);
    // Selecting many series takes CPU time and locks, so it must not run on a thread of the async runtime. If the
    // reader goes away, the channel closes.
    tokio::task::spawn_blocking(move || read(found, &head, &request, |item| sender.blocking_send(item).is_ok()));
    futures::stream::unfold(receiver, |mut r| async move { r.recv().await.map(|item| (item, r)) }).boxed()
}

/// Passes batches of `found`, or of a new selection, to `send`, until it returns false. An error is the last item.
fn read(
    found: Option<Result<head::Selection, SelectError>>,
    head: &Arc<Head>,
    request: &SelectRequest,
    mut send: impl FnMut(Result<SeriesBatch, SelectError>) -> bool,
) {
    let mut selection = match found.unwrap_or_else(|| head.select(request, Order::Id)) {
        Ok(selection) => selection,
        Err(e) => {
            send(Err(e));
            return;
        }
    };
    while let Some(item) = selection.next_batch().transpose() {
        let failed = item.is_err();
        if !send(item) || failed {
            return;
        }
    }
}

impl Queryable for Ingester {
    fn select(&self, request: SelectRequest) -> Selection {
        self.select_since(request, TimestampMs::MIN)
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        let mut revision = Revision::default();
        revision.add_head(head_changes(&self.shared, self.replica.incarnation, &request.tenant, &request.since), 0);
        futures::future::ready(self.lost(request.range).is_empty().then_some(revision)).boxed()
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryAnswer, SelectError>> {
        let head = self.head().clone();
        let lost = self.lost(query.range);
        blocking(lost, move || head.label_names(&query))
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryAnswer, SelectError>> {
        let head = self.head().clone();
        let name = name.to_owned();
        let lost = self.lost(query.range);
        blocking(lost, move || head.label_values(&name, &query))
    }
}

impl Ingester {
    /// Selects only samples from `since` on. The caller reads earlier ones elsewhere.
    pub(crate) fn select_since(&self, mut request: SelectRequest, since: TimestampMs) -> Selection {
        let missing = Missing::new();
        self.lost(request.range).into_iter().for_each(|hole| missing.add_permanent(hole));
        request.range.mint = request.range.mint.max(since);
        let is_empty = request.range.mint >= request.range.maxt;
        let series = if is_empty { futures::stream::empty().boxed() } else { select(self.head().clone(), request) };
        Selection::new(series, missing)
    }

    /// Descriptions of the holes in a range, for `warnings`.
    fn lost(&self, range: TimeRange) -> Vec<String> {
        let describe =
            |hole: TimeRange| format!("samples {hole} were lost when the log was damaged, or with an earlier cluster");
        self.holes().into_iter().filter(|hole| hole.overlaps(&range)).map(describe).collect()
    }
}

fn blocking(
    warnings: Vec<String>,
    f: impl FnOnce() -> Result<Vec<String>, SelectError> + Send + 'static,
) -> BoxFuture<'static, Result<LabelQueryAnswer, SelectError>> {
    async move {
        match tokio::task::spawn_blocking(f).await {
            Ok(values) => Ok(LabelQueryAnswer { values: values?, warnings }),
            Err(e) => Err(SelectError::Unavailable(e.to_string())),
        }
    }
    .boxed()
}
