//! The buckets of one side of a histogram: spans, with one or more counts per bucket.

use crate::Span;

/// The content of a bucket.
pub(crate) trait Cell: Copy {
    fn from_count(count: f64) -> Self;
    fn add(&mut self, other: Self);
    fn is_zero(self) -> bool;
}

impl Cell for f64 {
    fn from_count(count: f64) -> f64 {
        count
    }

    fn add(&mut self, other: f64) {
        *self += other;
    }

    fn is_zero(self) -> bool {
        self == 0.0
    }
}

/// An absolute count, not a difference from the previous bucket.
impl Cell for i64 {
    fn from_count(count: f64) -> i64 {
        count as i64
    }

    fn add(&mut self, other: i64) {
        *self = self.wrapping_add(other);
    }

    fn is_zero(self) -> bool {
        self == 0
    }
}

/// The position of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BucketPosition {
    pub(super) index: i32,
    /// Whether a new span starts here.
    starts: bool,
}

/// The positions of all buckets, in order. Corrupt spans may claim a huge number, so callers take only as many as there
/// are counts.
pub(super) fn places(spans: &[Span]) -> impl Iterator<Item = BucketPosition> + '_ {
    let mut next = 0i32;
    spans.iter().flat_map(move |span| {
        let first = next.wrapping_add(span.offset);
        next = first.wrapping_add_unsigned(span.length);
        (0..span.length).map(move |i| BucketPosition { index: first.wrapping_add_unsigned(i), starts: i == 0 })
    })
}

/// Buckets with their positions.
pub(super) fn indexed<'a, C: Copy>(spans: &'a [Span], cells: &'a [C]) -> impl Iterator<Item = (i32, C)> + 'a {
    places(spans).zip(cells).map(|(place, cell)| (place.index, *cell))
}

/// The bucket of a coarser schema that contains bucket `index`.
pub(super) fn coarser(index: i32, from: i32, to: i32) -> i32 {
    let shift = from.saturating_sub(to).clamp(0, 31);
    (index.wrapping_sub(1) >> shift).wrapping_add(1)
}

/// One side of a histogram.
#[derive(Clone, Debug)]
pub(super) struct Side<C> {
    pub(super) spans: Vec<Span>,
    pub(super) cells: Vec<C>,
    /// The position after the last bucket.
    next: i32,
}

impl<C: Cell> Side<C> {
    fn with_capacity(n: usize) -> Side<C> {
        Side { spans: Vec::new(), cells: Vec::with_capacity(n), next: 0 }
    }

    /// Creates a side without changes.
    pub(super) fn new(spans: &[Span], counts: &[f64]) -> Side<C> {
        Side { spans: spans.to_vec(), cells: counts.iter().map(|v| C::from_count(*v)).collect(), next: 0 }
    }

    fn continues(&self, index: i32) -> bool {
        !self.spans.is_empty() && self.next == index
    }

    /// Appends a bucket. `apart` starts a new span even if none is necessary.
    fn push(&mut self, index: i32, cell: C, apart: bool) {
        match self.spans.last_mut() {
            Some(span) if self.next == index && !apart => span.length += 1,
            _ => self.spans.push(Span { offset: index.wrapping_sub(self.next), length: 1 }),
        }
        self.next = index.wrapping_add(1);
        self.cells.push(cell);
    }

    /// Merges the buckets of schema `from` into those of the coarser schema `to`.
    pub(super) fn reduced(spans: &[Span], cells: &[C], from: i32, to: i32) -> Side<C> {
        let mut out: Side<C> = Side::with_capacity(cells.len());
        for (index, cell) in indexed(spans, cells) {
            let index = coarser(index, from, to);
            match out.cells.last_mut() {
                Some(last) if out.next.wrapping_sub(1) == index => last.add(cell),
                _ => out.push(index, cell, false),
            }
        }
        out
    }

    /// Like [`Side::add`], but faster. Returns false and changes nothing unless this side has all buckets already.
    pub(super) fn add_in_place(&mut self, spans: &[Span], counts: &[f64], cell_of: impl Fn(f64) -> C) -> bool {
        let fits = is_regular(&self.spans, self.cells.len())
            && is_regular(spans, counts.len())
            && first_cells(&self.spans, spans).all(|first| first.is_some());
        if !fits {
            return false;
        }
        let mut rest = counts;
        for (span, first) in spans.iter().zip(first_cells(&self.spans, spans).flatten()) {
            let (counts, later) = rest.split_at(span.length as usize);
            for (cell, count) in self.cells[first..].iter_mut().zip(counts) {
                cell.add(cell_of(*count));
            }
            rest = later;
        }
        true
    }

    /// Adds buckets in the order of their positions. As Prometheus, which inserts one bucket at a time: a new bucket
    /// joins the span before it, or else the span after it.
    pub(super) fn add(&mut self, other: impl Iterator<Item = (i32, C)>) {
        let mut out: Side<C> = Side::with_capacity(self.cells.len());
        let mut other = other.peekable();
        // Set after a new bucket that did not extend a span. Then the next span joins it.
        let mut joins = None;
        for (place, cell) in places(&self.spans).zip(&self.cells) {
            while let Some((index, new)) = other.next_if(|(index, _)| *index < place.index) {
                joins = (!out.continues(index)).then_some(index);
                out.push(index, new, false);
            }
            let mut cell = *cell;
            if let Some((_, new)) = other.next_if(|(index, _)| *index == place.index) {
                cell.add(new);
            }
            let joined = joins.take() == Some(place.index.wrapping_sub(1));
            out.push(place.index, cell, place.starts && !joined);
        }
        for (index, new) in other {
            out.push(index, new, false);
        }
        *self = out;
    }
}

/// Whether the spans ascend, none is empty, and they have `count` buckets.
fn is_regular(spans: &[Span], count: usize) -> bool {
    spans.iter().enumerate().all(|(at, span)| span.length > 0 && (at == 0 || span.offset >= 0))
        && spans.iter().map(|span| u64::from(span.length)).sum::<u64>() == count as u64
}

/// For each span of `inner`, the number of its first bucket among those of `outer`. `None` if no span of `outer` has it
/// whole.
fn first_cells<'a>(mut outer: &'a [Span], inner: &'a [Span]) -> impl Iterator<Item = Option<usize>> + 'a {
    // The position after the spans that were passed, and the number of buckets in those of `outer`.
    let mut inner_end = 0;
    let mut outer_end = 0;
    let mut cells = 0;
    inner.iter().map(move |span| {
        let first = inner_end + i64::from(span.offset);
        inner_end = first + i64::from(span.length);
        loop {
            let (around, later) = outer.split_first()?;
            let around_first = outer_end + i64::from(around.offset);
            let around_end = around_first + i64::from(around.length);
            if inner_end <= around_end {
                return Some(cells + usize::try_from(first - around_first).ok()?);
            }
            outer = later;
            outer_end = around_end;
            cells += around.length as usize;
        }
    })
}

/// Removes empty buckets, except for runs of at most `empty_max` between others. Fills gaps up to that length.
pub(crate) fn compact<C: Cell>(spans: &mut Vec<Span>, cells: &mut Vec<C>, empty_max: usize) {
    let tidy = |span: &Span| span.length > 0 && usize::try_from(span.offset).is_ok_and(|gap| gap > empty_max);
    if cells.iter().all(|cell| !cell.is_zero()) && spans.iter().skip(1).all(tidy) {
        if spans.first().is_some_and(|span| span.length == 0) {
            let gap = spans.remove(0).offset;
            if let Some(first) = spans.first_mut() {
                first.offset = first.offset.wrapping_add(gap);
            }
        }
        return;
    }
    let mut out: Side<C> = Side::with_capacity(cells.len());
    for (index, cell) in indexed(spans, cells).filter(|(_, cell)| !cell.is_zero()) {
        let gap = index.wrapping_sub(out.next);
        if !out.spans.is_empty() && usize::try_from(gap).is_ok_and(|gap| gap <= empty_max.min(GAP_MAX)) {
            for _ in 0..gap {
                out.push(out.next, C::from_count(0.0), false);
            }
        }
        out.push(index, cell, false);
    }
    (*spans, *cells) = (out.spans, out.cells);
}

/// Larger gaps are never filled, because the positions of buckets are not trusted.
const GAP_MAX: usize = 1 << 16;
