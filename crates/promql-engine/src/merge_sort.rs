//! Sorts long lists, and checks for cancellation in between.

use std::cmp::Ordering;

use model::Labels;

use super::error::QueryError;
use super::limits::Ticker;

/// Length of the runs that are sorted in one piece: as many items as a chunk may have samples. Shorter runs cost more
/// to merge.
const RUN: usize = 65_535;

/// Like [`slice::sort_by`].
pub(crate) fn sort_by<T>(
    items: &mut Vec<T>,
    ticker: &mut Ticker,
    order: impl Fn(&T, &T) -> Ordering,
) -> Result<(), QueryError> {
    sort_runs(items, ticker, |run| run.sort_by(&order), &order)
}

/// Like [`model::sort_by_labels`].
pub(crate) fn sort_by_labels<T>(
    items: &mut Vec<T>,
    ticker: &mut Ticker,
    labels: impl Fn(&T) -> &Labels,
) -> Result<(), QueryError> {
    sort_runs(items, ticker, |run| model::sort_by_labels(run, &labels), |a, b| labels(a).cmp(labels(b)))
}

/// Sorts runs with `sort`, then merges all runs at once, so that each item is only read once more, however many runs
/// there are. A million label sets take 2.5 s like this, and 6.4 s in one piece.
fn sort_runs<T>(
    items: &mut Vec<T>,
    ticker: &mut Ticker,
    sort: impl Fn(&mut [T]),
    order: impl Fn(&T, &T) -> Ordering,
) -> Result<(), QueryError> {
    if items.len() <= RUN {
        ticker.tick(items.len())?;
        sort(items);
        return Ok(());
    }
    let mut rest = std::mem::replace(items, Vec::with_capacity(items.len())).into_iter();
    let mut runs = Vec::new();
    while rest.len() > 0 {
        ticker.tick(rest.len().min(RUN))?;
        let mut run: Vec<T> = rest.by_ref().take(RUN).collect();
        sort(&mut run);
        runs.push(run.into_iter());
    }
    // The first remaining item of each run. Of equal items, that of the earlier run comes first.
    let mut heads: Vec<(T, usize)> =
        runs.iter_mut().enumerate().filter_map(|(at, run)| Some((run.next()?, at))).collect();
    let order = |a: &(T, usize), b: &(T, usize)| order(&a.0, &b.0).then(a.1.cmp(&b.1));
    // A sorted list is a valid heap.
    heads.sort_by(order);
    while let Some((_, at)) = heads.first() {
        ticker.tick(1)?;
        let at = *at;
        let (least, _) = match runs[at].next() {
            Some(next) => std::mem::replace(&mut heads[0], (next, at)),
            None => heads.swap_remove(0),
        };
        items.push(least);
        sift_down(&mut heads, |a, b| order(a, b) == Ordering::Less);
    }
    Ok(())
}

/// Restores the order of a heap after its first item was replaced.
pub(crate) fn sift_down<T>(heap: &mut [T], is_above: impl Fn(&T, &T) -> bool) {
    let mut at = 0;
    loop {
        let left = 2 * at + 1;
        let right = 2 * at + 2;
        let mut top = at;
        if left < heap.len() && is_above(&heap[left], &heap[top]) {
            top = left;
        }
        if right < heap.len() && is_above(&heap[right], &heap[top]) {
            top = right;
        }
        if top == at {
            return;
        }
        heap.swap(at, top);
        at = top;
    }
}

#[cfg(test)]
mod tests {
    use super::super::limits::Interrupt;
    use super::*;

    #[test]
    fn long_lists_are_sorted_stably() {
        for n in [0, 1, RUN, RUN + 1, 2 * RUN, 7 * RUN + 11] {
            let mut x = 7u64;
            let mut items: Vec<(u64, usize)> = (0..n)
                .map(|at| {
                    x = x.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
                    (x >> 52, at)
                })
                .collect();
            let mut expected = items.clone();
            expected.sort_by_key(|(key, _)| *key);
            sort_by(&mut items, &mut Ticker::new(&Interrupt::default()), |a, b| a.0.cmp(&b.0)).unwrap();
            assert!(items == expected, "{n}");
        }
    }
}
