//! Compares and merges bucket layouts. Source: `expandIntSpansAndBuckets`, `expandSpansBothWays`, `adjustForInserts`
//! in `tsdb/chunkenc`, but based on indexes instead of lists of inserts.

use std::cmp::Ordering;

use model::{BUCKETS_MAX, Span};

/// The index of each bucket.
pub(crate) fn indexes(spans: &[Span]) -> impl Iterator<Item = i64> {
    let mut next = 0;
    spans.iter().flat_map(move |span| {
        let start = next + i64::from(span.offset);
        next = start + i64::from(span.length);
        start..next
    })
}

/// Number of buckets in the spans.
pub(crate) fn bucket_count(spans: &[Span]) -> usize {
    spans.iter().map(|span| span.length as usize).sum()
}

/// Which of two layouts lacks buckets of the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MissingBuckets {
    /// The chunk lacks buckets of the new histogram.
    pub(crate) in_chunk: bool,
    /// The new histogram lacks buckets of the chunk.
    pub(crate) in_new: bool,
}

/// Iterates over the buckets of both sides by index.
fn walk<A, B>(
    chunk: impl Iterator<Item = (i64, A)>,
    new: impl Iterator<Item = (i64, B)>,
) -> impl Iterator<Item = (i64, Option<A>, Option<B>)> {
    let mut chunk = chunk.peekable();
    let mut new = new.peekable();
    std::iter::from_fn(move || {
        let order = match (chunk.peek(), new.peek()) {
            (Some((a, _)), Some((b, _))) => a.cmp(b),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return None,
        };
        let a = chunk.next_if(|_| order.is_le());
        let b = new.next_if(|_| order.is_ge());
        let index = a.as_ref().map(|a| a.0).or(b.as_ref().map(|b| b.0))?;
        Some((index, a.map(|a| a.1), b.map(|b| b.1)))
    })
}

/// Compares the buckets of a chunk's last histogram with those of the next. `None` means a counter reset: a count
/// decreased, or a non-empty bucket disappeared.
pub(crate) fn compare<V: Copy + Default + PartialOrd>(
    chunk: (&[Span], impl Iterator<Item = V>),
    new: (&[Span], impl Iterator<Item = V>),
) -> Option<MissingBuckets> {
    let mut missing = MissingBuckets::default();
    for (_, before, now) in walk(indexes(chunk.0).zip(chunk.1), indexes(new.0).zip(new.1)) {
        match (before, now) {
            (Some(before), Some(now)) if before > now => return None,
            (Some(_), Some(_)) | (None, None) => {}
            (Some(before), None) if before == V::default() => missing.in_new = true,
            (Some(_), None) => return None,
            (None, Some(_)) => missing.in_chunk = true,
        }
    }
    Some(missing)
}

/// Compares only layouts, for gauges.
pub(crate) fn compare_layouts(chunk: &[Span], new: &[Span]) -> MissingBuckets {
    let zeros = std::iter::repeat(0);
    compare((chunk, zeros.clone()), (new, zeros)).expect("equal counts are no reset")
}

/// The buckets of both in as few spans as possible. `None` if there are too many for a chunk, or if a span's offset
/// would not fit. (Upstream's offset wraps around then.)
pub(crate) fn union(a: &[Span], b: &[Span]) -> Option<Vec<Span>> {
    let nothing = |index| (index, ());
    let mut spans: Vec<Span> = Vec::new();
    let mut next = 0;
    for (count, (index, _, _)) in walk(indexes(a).map(nothing), indexes(b).map(nothing)).enumerate() {
        if count == BUCKETS_MAX {
            return None;
        }
        match spans.last_mut() {
            Some(span) if index == next => span.length += 1,
            _ => spans.push(Span { offset: i32::try_from(index - next).ok()?, length: 1 }),
        }
        next = index + 1;
    }
    Some(spans)
}

/// Converts absolute counts to another layout. New buckets are empty.
pub(crate) fn spread<V: Copy + Default>(counts: impl Iterator<Item = V>, from: &[Span], to: &[Span]) -> Vec<V> {
    let to_all = indexes(to).map(|index| (index, ()));
    walk(indexes(from).zip(counts), to_all).map(|(_, count, _)| count.unwrap_or_default()).collect()
}
