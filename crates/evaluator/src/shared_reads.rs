//! Series that several queries with the same time select are read once.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use model::{Matcher, TenantId, TimeRange};
use storage::{
    DividedSelection, Division, LabelQuery, LabelQueryResult, Missing, Queryable, SelectError, SelectRequest,
    Selection, SelectionSize, SeriesBatch, WantedLabels, WantedSamples,
};

/// Maximum number of series that [`SharedReads`] keeps. Protects memory: a series takes about 150 bytes, and its chunks
/// cannot be freed meanwhile. Selectors beyond it are read for each query.
const SERIES_MAX: usize = 100_000;

/// Keeps the series of selectors that several queries read, until they are forgotten. For the rules of a group, which
/// are evaluated for the same time.
#[derive(Debug, Default)]
pub struct SharedReads {
    selectors: HashMap<Vec<Matcher>, Reads>,
    /// Number of series in all reads.
    series: AtomicUsize,
}

/// Queries can read different ranges of a selector.
type Reads = Mutex<Vec<((TenantId, TimeRange, WantedSamples), Arc<tokio::sync::Mutex<Read>>)>>;

/// The series of a selector. Queries wait for the lock while the first one reads them.
#[derive(Debug, Default)]
enum Read {
    #[default]
    Unread,
    Kept {
        batches: Vec<SeriesBatch>,
        missing: Missing,
    },
    /// There are more than [`SERIES_MAX`] series.
    TooLarge,
}

impl SharedReads {
    /// `selectors` are those that several queries read. Others are not kept.
    #[expect(clippy::mutable_key_type, reason = "matchers are compared by their text, which does not change")]
    pub fn new(selectors: impl IntoIterator<Item = Vec<Matcher>>) -> SharedReads {
        let selectors = selectors.into_iter().map(|matchers| (matchers, Reads::default())).collect();
        SharedReads { selectors, series: AtomicUsize::new(0) }
    }

    /// Forgets the series of a selector, because new ones were written.
    pub fn forget(&self, matchers: &[Matcher]) {
        if let Some(reads) = self.selectors.get(matchers) {
            reads.lock().unwrap_or_else(PoisonError::into_inner).clear();
        }
    }

    /// Forgets the series of all selectors.
    pub fn clear(&self) {
        for reads in self.selectors.values() {
            reads.lock().unwrap_or_else(PoisonError::into_inner).clear();
        }
        self.series.store(0, Ordering::Relaxed);
    }

    /// A store that reads each selector once from `store`.
    pub(crate) fn over(self: &Arc<Self>, store: Arc<dyn Queryable>) -> Arc<dyn Queryable> {
        if self.selectors.is_empty() { store } else { Arc::new(SharingStore { store, reads: Arc::clone(self) }) }
    }

    /// The place for the series of a request. `None` if no other query selects them.
    fn read(&self, request: &SelectRequest) -> Option<Arc<tokio::sync::Mutex<Read>>> {
        let reads = self.selectors.get(&request.matchers)?;
        let mut reads = reads.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (request.tenant.clone(), request.range, request.samples);
        if let Some((_, read)) = reads.iter().find(|(known, _)| *known == key) {
            return Some(Arc::clone(read));
        }
        let read = Arc::default();
        reads.push((key, Arc::clone(&read)));
        Some(read)
    }

    /// Whether `count` more series can be kept.
    fn reserve(&self, count: usize) -> bool {
        self.series.fetch_add(count, Ordering::Relaxed) + count <= SERIES_MAX
    }
}

struct SharingStore {
    store: Arc<dyn Queryable>,
    reads: Arc<SharedReads>,
}

type Batches = BoxStream<'static, Result<SeriesBatch, SelectError>>;

impl Queryable for SharingStore {
    fn select(&self, request: SelectRequest) -> Selection {
        let Some(read) = self.reads.read(&request) else { return self.store.select(request) };
        let missing = Missing::new();
        let selecting = select(Arc::clone(&self.store), Arc::clone(&self.reads), read, request, missing.clone());
        Selection::new(selecting.flatten_stream().boxed(), missing)
    }

    fn depends_on_function(&self, tenant: &TenantId) -> bool {
        self.store.depends_on_function(tenant)
    }

    fn cut(&self) -> Option<storage::WriteCut> {
        self.store.cut()
    }

    fn has_tasks(&self) -> bool {
        self.store.has_tasks()
    }

    /// Tasks return no series that could be kept, so each query runs its own tasks.
    fn divide(&self, request: SelectRequest, size: SelectionSize) -> Division {
        let Some(read) = self.reads.read(&request) else { return self.store.divide(request, size) };
        let store = Arc::clone(&self.store);
        let reads = Arc::clone(&self.reads);
        async move {
            let mut read = read.lock().await;
            let missing = Missing::new();
            let (series, reason) = match &*read {
                Read::Kept { batches, missing: of_read } => {
                    missing.add_all(of_read);
                    (stream::iter(batches.clone()).map(Ok).boxed(), "another rule has read the series")
                }
                Read::TooLarge => {
                    drop(read);
                    return store.divide(request, size).await;
                }
                Read::Unread => {
                    match store.divide(SelectRequest { labels: WantedLabels::All, ..request }, size).await {
                        DividedSelection::Whole { series, reason } => {
                            (keep(&reads, &mut read, series, missing.clone()).await, reason)
                        }
                        tasks @ DividedSelection::Tasks(_) => return tasks,
                    }
                }
            };
            DividedSelection::Whole { series: Selection::new(series, missing), reason }
        }
        .boxed()
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.store.label_names(query)
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.store.label_values(name, query)
    }
}

/// Returns the series that were kept, or reads and keeps them.
async fn select(
    store: Arc<dyn Queryable>,
    reads: Arc<SharedReads>,
    read: Arc<tokio::sync::Mutex<Read>>,
    request: SelectRequest,
    missing: Missing,
) -> Batches {
    let mut read = read.lock().await;
    match &*read {
        Read::Kept { batches, missing: of_read } => {
            missing.add_all(of_read);
            return stream::iter(batches.clone()).map(Ok).boxed();
        }
        Read::TooLarge => return forward(store.select(request), missing),
        Read::Unread => {}
    }
    // Other queries may use other labels.
    let selection = store.select(SelectRequest { labels: WantedLabels::All, ..request });
    keep(&reads, &mut read, selection, missing).await
}

/// Reads a selection, and keeps it in `read` if it fits within [`SERIES_MAX`].
async fn keep(reads: &SharedReads, read: &mut Read, mut selection: Selection, missing: Missing) -> Batches {
    let mut batches: Vec<SeriesBatch> = Vec::new();
    while let Some(batch) = selection.next().await {
        let count = match &batch {
            Ok(batch) => batch.len(),
            // The next query reads again.
            Err(_) => return stream::iter(batches).map(Ok).chain(stream::iter([batch])).boxed(),
        };
        batches.extend(batch);
        if !reads.reserve(count) {
            *read = Read::TooLarge;
            return stream::iter(batches).map(Ok).chain(forward(selection, missing)).boxed();
        }
    }
    selection.copy_missing(&missing);
    // A rule that repeats its query for missing data must read again.
    if missing.awaited().is_empty() {
        *read = Read::Kept { batches: batches.clone(), missing };
    }
    stream::iter(batches).map(Ok).boxed()
}

/// The rest of a selection. Adds what is missing from it to `missing` at the end.
fn forward(selection: Selection, missing: Missing) -> Batches {
    let next = |(mut selection, missing): (Selection, Missing)| async move {
        let batch = selection.next().await;
        if batch.is_none() {
            selection.copy_missing(&missing);
        }
        batch.map(|batch| (batch, (selection, missing)))
    };
    stream::unfold((selection, missing), next).boxed()
}

#[cfg(test)]
mod tests;
