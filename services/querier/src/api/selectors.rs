//! Reads the `match[]` selectors of one request.

use futures::stream::{self, FuturesUnordered};
use futures::{Stream, StreamExt};
use storage::{Missing, SelectError, SelectRequest, Selection, SeriesBatch};
use tokio::sync::Semaphore;

use super::Api;
use super::global::RequestView;

/// Selectors of a request that are read together. In a cluster, this many small ones share one call to each replica.
const CONCURRENT_SELECTORS_MAX: usize = 16;

/// Selectors that all requests together read beside their first. Protects the threads and the call slots of ingesters
/// and stores, of which a large selection holds one until it is read.
pub(crate) const FURTHER_SELECTORS_MAX: usize = 2 * (CONCURRENT_SELECTORS_MAX - 1);

/// The series of all requests in no order, once for each request that matches them. `missing` has what the selections
/// so far could not read.
pub(crate) fn select_each<'a>(
    api: &'a Api,
    view: &'a RequestView,
    requests: impl ExactSizeIterator<Item = SelectRequest> + Send + 'a,
    missing: &'a Missing,
) -> impl Stream<Item = Result<SeriesBatch, SelectError>> + Send + 'a {
    // In other views, one selector already reads several tenants at once, or holds all its series in memory.
    let permits = view.is_direct().then_some(&api.further_selectors);
    interleave(requests.map(|request| view.store().select(request)), permits, missing)
}

/// Reads one selection at a time, and beside it one for each permit that is free. Never waits for a permit.
fn interleave<'a>(
    selections: impl ExactSizeIterator<Item = Selection> + Send + 'a,
    permits: Option<&'a Semaphore>,
    missing: &'a Missing,
) -> impl Stream<Item = Result<SeriesBatch, SelectError>> + Send + 'a {
    let state = (selections.map(StreamExt::into_future), FuturesUnordered::new(), Vec::new());
    stream::unfold(state, move |(mut waiting, mut running, mut held)| async move {
        loop {
            // Only selections that begin together share a call.
            if running.is_empty() {
                let wanted = waiting.len().min(CONCURRENT_SELECTORS_MAX);
                held.extend((1..wanted).map_while(|_| permits?.try_acquire().ok()));
                running.extend(waiting.by_ref().take(1 + held.len()));
            }
            let (batch, selection) = running.next().await?;
            selection.copy_missing(missing);
            if let Some(batch) = batch {
                running.push(selection.into_future());
                return Some((batch, (waiting, running, held)));
            }
            held.pop();
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(10);

    /// Returns two batches after a round trip, and reports its number as missing only at its end.
    fn slow_selection(number: usize) -> Selection {
        let missing = Missing::new();
        let reported = missing.clone();
        let batches = stream::once(sleep(ROUND_TRIP)).flat_map(|()| stream::iter([Ok(Vec::new()), Ok(Vec::new())]));
        let end = stream::poll_fn(move |_| {
            reported.add(number.to_string());
            std::task::Poll::Ready(None)
        });
        Selection::new(batches.chain(end).boxed(), missing)
    }

    #[tokio::test(start_paused = true)]
    async fn selectors_share_round_trips_as_far_as_permits_are_free() {
        let cases = [(0, Some(30), 0), (16, Some(30), 1), (17, Some(30), 2), (160, Some(15), 10), (8, Some(3), 2)];
        for (count, permits, round_trips) in cases.into_iter().chain([(5, Some(0), 5), (5, None, 5)]) {
            let permits = permits.map(Semaphore::new);
            let missing = Missing::new();
            let began = Instant::now();
            let batches = interleave((0..count).map(slow_selection), permits.as_ref(), &missing).count().await;
            assert_eq!((batches, began.elapsed()), (2 * count, round_trips * ROUND_TRIP), "{count}");
            assert_eq!(missing.to_vec().len(), count);
        }
    }

    #[tokio::test]
    async fn a_selection_that_ends_frees_a_permit() {
        let selection = |number: usize| Selection::from(stream::repeat(Ok(Vec::new())).take(number / 15 * 99).boxed());
        let permits = Semaphore::new(15);
        let missing = Missing::new();
        let mut request = interleave((0..16).map(selection), Some(&permits), &missing).boxed();
        assert!(request.next().await.is_some());
        assert_eq!(permits.available_permits(), 15);
    }

    #[tokio::test]
    async fn requests_that_stop_reading_share_the_permits_and_know_what_is_missing() {
        let begun = AtomicUsize::new(0);
        let endless = |_| {
            begun.fetch_add(1, Ordering::Relaxed);
            Selection::new(stream::repeat(Ok(Vec::new())).boxed(), Missing::from_iter(["group 1"]))
        };
        let permits = Semaphore::new(FURTHER_SELECTORS_MAX);
        let missing = Missing::new();
        let mut requests =
            Vec::from_iter((0..40).map(|_| interleave((0..99).map(endless), Some(&permits), &missing).boxed()));
        for request in &mut requests {
            assert!(request.next().await.is_some());
        }
        assert_eq!(begun.load(Ordering::Relaxed), 40 + FURTHER_SELECTORS_MAX);
        assert_eq!(missing.to_vec(), ["group 1"]);
        drop(requests);
        assert_eq!(permits.available_permits(), FURTHER_SELECTORS_MAX);
    }
}
