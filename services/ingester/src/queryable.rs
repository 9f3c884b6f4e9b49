//! Implements `storage::Queryable` for the ingester, with the samples in the head.

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use head::{Head, Order};
use model::{Matcher, TimeRange, TimestampMs};
use storage::{LabelQuery, LabelQueryResult, Missing, Queryable, SelectError, SelectRequest, Selection, SeriesBatch};
use storage::{Revision, RevisionRequest};
use tokio::sync::mpsc;

use crate::Ingester;
use crate::changes::head_changes;

/// Number of batches that are read before the caller requests them.
const READ_AHEAD: usize = 2;

/// If at most this many series can match, they are searched on the calling thread. That takes up to half a millisecond.
const INLINE_SELECT_MAX: usize = 8192;
/// Up to this many series, with this many sealed chunks, are also read on the calling thread, unless that may need the
/// disk.
const INLINE_READ_MAX: usize = 2048;
const INLINE_CHUNKS_MAX: usize = 6144;
/// Maximum memory of a regexp that is matched on the calling thread. A larger automaton can take 0.1 ms for each label
/// value.
const INLINE_PATTERN_BYTES_MAX: usize = 64 << 10;

/// Selects series of the head. The response contains at least everything that was visible at the call. A corrupt chunk
/// is an error, so that the reader queries another member.
pub(crate) fn select(head: Arc<Head>, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
    select_around_corruption(head, request, None)
}

/// Like [`select`]. If `holes` is given, corrupt chunks are skipped and reported there.
fn select_around_corruption(
    head: Arc<Head>,
    request: SelectRequest,
    holes: Option<Missing>,
) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
    let request = request.narrowed(|request| head.has_only_plain_floats(request));
    let is_few = head.knows_few(&request, INLINE_SELECT_MAX)
        || head.selects_few(&request.tenant, &request.matchers, INLINE_SELECT_MAX);
    let found = (is_few && are_quick_to_match(&request.matchers)).then(|| head.select(&request, Order::Id));
    let is_small = |found: &head::Selection| found.series_count().is_some_and(|count| count <= INLINE_READ_MAX);
    let chunks = found.iter().flatten().find(|found| is_small(found)).map(head::Selection::sealed_chunks);
    let note = move |head: &Head, request: &SelectRequest| {
        if chunks.is_some_and(|chunks| (1..=INLINE_CHUNKS_MAX).contains(&chunks)) {
            head.recent_reads().note(0, request, Instant::now());
        }
    };
    let is_in_memory =
        |chunks| chunks == 0 || chunks <= INLINE_CHUNKS_MAX && head.recent_reads().has(0, &request, Instant::now());
    if chunks.is_some_and(is_in_memory) {
        note(&head, &request);
        return futures::stream::iter(found.into_iter().flat_map(move |found| batches(found, holes.clone()))).boxed();
    }
    let (sender, receiver) = mpsc::channel(READ_AHEAD);
    // Selecting many series takes CPU time and locks, so it must not run on a thread of the async runtime. If the
    // reader goes away, the channel closes.
    tokio::task::spawn_blocking(move || {
        let found = found.unwrap_or_else(|| head.select(&request, Order::Id));
        if batches(found, holes).all(|item| sender.blocking_send(item).is_ok()) {
            note(&head, &request);
        }
    });
    futures::stream::unfold(receiver, |mut r| async move { r.recv().await.map(|item| (item, r)) }).boxed()
}

fn are_quick_to_match(matchers: &[Matcher]) -> bool {
    let mut patterns = matchers.iter().filter_map(Matcher::regexp);
    patterns.all(|pattern| pattern.literals().is_some() || pattern.memory() <= INLINE_PATTERN_BYTES_MAX)
}

/// Reads a batch at each call. An error is the last item.
fn batches(
    found: Result<head::Selection, SelectError>,
    holes: Option<Missing>,
) -> impl Iterator<Item = Result<SeriesBatch, SelectError>> {
    let mut rest = Some(if holes.is_some() { found.map(head::Selection::without_corrupt) } else { found });
    std::iter::from_fn(move || {
        let mut selection = match rest.take()? {
            Ok(selection) => selection,
            Err(e) => return Some(Err(e)),
        };
        let Some(item) = selection.next_batch().transpose() else {
            if let Some((holes, range)) = holes.as_ref().zip(selection.skipped_range()) {
                holes.add_permanent(format!("some samples {range} are lost, because a file in chunks/ is corrupt"));
            }
            return None;
        };
        rest = item.is_ok().then_some(Ok(selection));
        Some(item)
    })
}

impl Queryable for Ingester {
    fn select(&self, request: SelectRequest) -> Selection {
        self.select_since(request, TimestampMs::MIN)
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        let mut revision = Revision::default();
        revision
            .add_head(head_changes(&self.shared, self.replica.incarnation, &request.tenant, &request.since, None), 0);
        futures::future::ready(self.lost(request.range).is_empty().then_some(revision)).boxed()
    }

    fn can_narrow(&self, _: &SelectRequest) -> bool {
        true
    }

    fn cut(&self) -> Option<storage::WriteCut> {
        Some(storage::WriteCut::Position(self.head().applied()))
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.labels(query, |head, query| head.label_names(query))
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        let name = name.to_owned();
        self.labels(query, move |head, query| head.label_values(&name, query))
    }
}

impl Ingester {
    /// Selects only samples from `since` on. The caller reads earlier ones elsewhere.
    pub(crate) fn select_since(&self, mut request: SelectRequest, since: TimestampMs) -> Selection {
        let missing = Missing::new();
        self.lost(request.range).into_iter().for_each(|hole| missing.add_permanent(hole));
        request.range.mint = request.range.mint.max(since);
        let is_empty = request.range.mint >= request.range.maxt;
        // Samples that only the WAL has are not lost: a restart restores them.
        let holes = (!self.head().needs_wal()).then(|| missing.clone());
        let series = if is_empty {
            futures::stream::empty().boxed()
        } else {
            self.reads.begin().attach(select_around_corruption(self.head().clone(), request, holes))
        };
        Selection::new(series, missing)
    }

    /// Descriptions of the holes in a range, for `warnings`.
    fn lost(&self, range: TimeRange) -> Vec<String> {
        let describe =
            |hole: TimeRange| format!("samples {hole} were lost to WAL corruption, or with an earlier cluster");
        self.holes().into_iter().filter(|hole| hole.overlaps(&range)).map(describe).collect()
    }

    /// Runs `list`, on a thread that may block unless the query has one selector with few series.
    fn labels(
        &self,
        query: LabelQuery,
        list: impl FnOnce(&Head, &LabelQuery) -> Result<Vec<String>, SelectError> + Send + 'static,
    ) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        let head = self.head().clone();
        let missing = Missing::new();
        self.lost(query.range).into_iter().for_each(|hole| missing.add_permanent(hole));
        let guard = self.reads.begin();
        async move {
            let _guard = guard;
            let values = match &query.matcher_sets[..] {
                [matchers]
                    if are_quick_to_match(matchers) && head.selects_few(&query.tenant, matchers, INLINE_SELECT_MAX) =>
                {
                    list(&head, &query)
                }
                _ => {
                    let listed = tokio::task::spawn_blocking(move || list(&head, &query)).await;
                    listed.map_err(|e| SelectError::Unavailable(e.to_string()))?
                }
            };
            Ok(LabelQueryResult { values: values?, missing })
        }
        .boxed()
    }
}
