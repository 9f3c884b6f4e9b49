//! Reads the `match[]` selectors of one request.

use futures::stream::{self, FuturesUnordered};
use futures::{Stream, StreamExt};
use model::Matcher;
use storage::{Missing, SelectError, Selection, SeriesBatch};

/// Selectors that are read together. In a cluster, this many small ones share one call to each replica.
const CONCURRENT_SELECTORS_MAX: usize = 16;

/// The series of all selectors in no order, once for each selector that matches them. `missing` has what the selections
/// so far could not read.
pub(crate) fn select_each<'a>(
    sets: Vec<Vec<Matcher>>,
    select: impl Fn(Vec<Matcher>) -> Selection + Send + 'a,
    missing: &'a Missing,
) -> impl Stream<Item = Result<SeriesBatch, SelectError>> + Send + 'a {
    let waiting = sets.into_iter().map(move |matchers| select(matchers).into_future());
    stream::unfold((waiting, FuturesUnordered::new()), move |(mut waiting, mut running)| async move {
        loop {
            // Only selections that begin together share a call.
            if running.is_empty() {
                running.extend(waiting.by_ref().take(CONCURRENT_SELECTORS_MAX));
            }
            let (batch, selection) = running.next().await?;
            selection.copy_missing(missing);
            if let Some(batch) = batch {
                running.push(selection.into_future());
                return Some((batch, (waiting, running)));
            }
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

    fn sets(count: usize) -> Vec<Vec<Matcher>> {
        (0..count).map(|number| vec![Matcher::equal("n", &number.to_string())]).collect()
    }

    /// Returns two batches after a round trip, and reports its selector as missing only at its end.
    fn slow_selection(matchers: &[Matcher]) -> Selection {
        let missing = Missing::new();
        let name = matchers[0].value().to_owned();
        let reported = missing.clone();
        let batches = stream::once(sleep(ROUND_TRIP)).flat_map(|()| stream::iter([Ok(Vec::new()), Ok(Vec::new())]));
        let end = stream::poll_fn(move |_| {
            reported.add(name.clone());
            std::task::Poll::Ready(None)
        });
        Selection::new(batches.chain(end).boxed(), missing)
    }

    #[tokio::test(start_paused = true)]
    async fn sixteen_selectors_share_a_round_trip() {
        for (count, round_trips) in [(0, 0), (1, 1), (16, 1), (17, 2), (160, 10)] {
            let began = Instant::now();
            let batches = select_each(sets(count), |matchers| slow_selection(&matchers), &Missing::new()).count().await;
            assert_eq!((batches, began.elapsed()), (2 * count, round_trips * ROUND_TRIP), "{count}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_each_selection_misses_is_reported() {
        let missing = Missing::new();
        select_each(sets(18), |matchers| slow_selection(&matchers), &missing).count().await;
        assert_eq!(missing.to_vec().len(), 18);
    }

    #[tokio::test]
    async fn a_reader_that_stops_early_knows_what_is_missing_and_begins_no_further_selection() {
        let begun = AtomicUsize::new(0);
        let select = |_| {
            begun.fetch_add(1, Ordering::Relaxed);
            Selection::new(stream::repeat(Ok(Vec::new())).boxed(), Missing::from_iter(["group 1"]))
        };
        let missing = Missing::new();
        assert_eq!(select_each(sets(100), select, &missing).take(1).count().await, 1);
        assert_eq!((missing.to_vec(), begun.load(Ordering::Relaxed)), (vec!["group 1".to_owned()], 16));
    }
}
