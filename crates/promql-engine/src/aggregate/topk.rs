//! `topk`, `bottomk`, `limitk`: selected rows of each group at each step.
//!
//! As Prometheus: as long as there are few rows, they are kept, and each step passes them through the same heap in
//! the order of labels. So the same ones of equal values are selected, and in the same order.
//!
//! Beyond a limit, only the best values per group and step are held, so memory follows the size of the result. Then,
//! of equal values, those with the first labels are selected. Rows that arrive in a meaningful order, such as sorted
//! ones, are all kept if that order decides the result.

use model::Labels;
use promql::ast::{AggregateOp, Pos};

use super::Grouper;
use crate::annotations::Annotations;
use crate::column::{ABSENT, count_present, is_absent};
use crate::error::QueryError;
use crate::hists::{Hists, NO_HISTS, View};
use crate::limits::{Tally, Ticker, column_cost};
use crate::merge_sort::{sift_down, sort_by, sort_by_labels};
use crate::node::{Groups, Scalar};
use crate::row::{Key, Row, sort_in_storage_order};

use crate::wire::{Reader, TaskError, Writer};
use std::cmp::Ordering;
use std::sync::Arc;

/// A selected value and the row that it came from.
#[derive(Clone, Copy, Debug)]
struct Entry {
    /// Zero for a histogram.
    value: f64,
    is_histogram: bool,
    row: u32,
}

/// A row with selected values.
#[derive(Debug)]
struct Candidate {
    key: Key,
    hists: Hists,
    used: u32,
}

#[derive(Debug)]
pub(crate) struct TopK {
    op: AggregateOp,
    /// All rows, as long as they are few.
    kept: Option<Vec<Row>>,
    /// Rows arrive in Prometheus' order, which may differ from the order of labels.
    in_order: bool,
    k: Vec<usize>,
    /// Position of the aggregation, for annotations.
    pos: Pos,
    /// Whether histograms were ignored.
    ignored: bool,
    grouper: Grouper,
    delayed: bool,
    /// A heap per group and step, with the worst value on top.
    heaps: Vec<Vec<Vec<Entry>>>,
    /// For each group and step the value on top if the heap is full, else NaN. Most values are worse and can be
    /// skipped without reading the heap.
    tops: Vec<Vec<f64>>,
    /// The row of each group that has only one so far. It needs no heaps. Joins use `topk(1, …)` to remove duplicates,
    /// which are rare.
    lone: Vec<Option<Row>>,
    /// Whether `k` is positive at all steps.
    selects_always: bool,
    rows: Vec<Candidate>,
    free: Vec<u32>,
}

/// `k` as an integer at each step.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range was checked")]
fn counts(k: &Scalar, n: usize) -> Vec<usize> {
    let Some(k) = k.known() else { return vec![0; n] };
    (0..n)
        .map(|i| {
            let v = k.at(i);
            if v >= 1.0 { v.min(1e15) as usize } else { 0 }
        })
        .collect()
}

/// Cost of a group's empty heaps in the sample budget.
fn held_by_heaps(n: usize) -> usize {
    column_cost(0, n * (1 + size_of::<Vec<Entry>>() / size_of::<f64>()))
}

impl TopK {
    pub(crate) fn new(op: AggregateOp, pos: Pos, groups: &Groups, k: &Scalar, delayed: bool, n: usize) -> TopK {
        let k = counts(k, n);
        TopK {
            op,
            kept: Some(Vec::new()),
            in_order: false,
            selects_always: !k.contains(&0),
            k,
            pos,
            ignored: false,
            grouper: Grouper::new(groups, delayed),
            delayed,
            heaps: Vec::new(),
            tops: Vec::new(),
            lone: Vec::new(),
            rows: Vec::new(),
            free: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, key: &Key, column: View<'_>, tally: &mut Tally<'_>) -> Result<(), QueryError> {
        let mut column = column;
        if !column.hists.is_empty() && self.op != AggregateOp::Limitk {
            self.ignored |= column.hists.iter().any(|(i, _)| self.k[i] > 0);
            column.hists = &NO_HISTS;
        }
        let Some(kept) = &mut self.kept else { return self.add_best(key, column, tally) };
        tally.hold(self.k.len())?;
        kept.push(Row { key: key.clone(), values: column.values.into(), hists: column.hists.clone() });
        // Labels do not show which rows come first in this order.
        let by_order = self.in_order && (self.k.len() == 1 || self.op == AggregateOp::Limitk);
        if !by_order && kept.len().saturating_mul(self.k.len()) > tally.budget.kept_values_max() {
            self.keep_best(tally)?;
        }
        Ok(())
    }

    /// Keeps only the best values from now on.
    fn keep_best(&mut self, tally: &mut Tally<'_>) -> Result<(), QueryError> {
        for row in self.kept.take().into_iter().flatten() {
            tally.release(row.values.len());
            self.add_best(&row.key, row.view(), tally)?;
        }
        Ok(())
    }

    fn add_best(&mut self, key: &Key, column: View<'_>, tally: &mut Tally<'_>) -> Result<(), QueryError> {
        let group = self.grouper.find(key);
        let mut key = key.clone();
        if !self.delayed {
            key.apply_name_drop();
        }
        if group == self.heaps.len() {
            tally.hold(held_by_heaps(self.k.len()))?;
            self.heaps.push(Vec::new());
            self.tops.push(Vec::new());
            if self.selects_always && column.hists.is_empty() {
                self.lone.push(Some(Row::from_floats(key, column.values.into())));
                return tally.hold(count_present(column.values));
            }
            self.lone.push(None);
        }
        if self.heaps[group].is_empty() {
            self.heaps[group] = vec![Vec::new(); self.k.len()];
            self.tops[group] = vec![f64::NAN; self.k.len()];
        }
        if let Some(first) = self.lone[group].take() {
            // The values of this row already count as held.
            self.offer_row(group, first.key.clone(), first.view())?;
        }
        tally.hold(self.offer_row(group, key, column)?)
    }

    /// Returns by how many entries the heaps of the group grew.
    fn offer_row(&mut self, group: usize, key: Key, column: View<'_>) -> Result<usize, QueryError> {
        let candidate = Candidate { key, hists: column.hists.clone(), used: 0 };
        let row = match self.free.pop() {
            Some(row) => {
                self.rows[row as usize] = candidate;
                row
            }
            None => {
                self.rows.push(candidate);
                u32::try_from(self.rows.len() - 1).map_err(|_| QueryError::TooManySamples)?
            }
        };
        let mut held = 0;
        // Comparisons with NaN are false, so `limitk` never skips a value here.
        let sign = match self.op {
            AggregateOp::Topk => 1.0,
            AggregateOp::Bottomk => -1.0,
            _ => f64::NAN,
        };
        for (i, v) in column.values.iter().enumerate() {
            let is_worse = sign * *v < sign * self.tops[group][i];
            if !is_absent(*v) && !is_worse {
                held += usize::from(self.offer(group, i, Entry { value: *v, is_histogram: false, row }));
            }
        }
        for (i, _) in column.hists.iter() {
            held += usize::from(self.offer(group, i, Entry { value: 0.0, is_histogram: true, row }));
        }
        if self.rows[row as usize].used == 0 {
            self.free.push(row);
        }
        Ok(held)
    }

    /// Adds `entry` if it is among the best. Returns true if the heap grew.
    fn offer(&mut self, group: usize, step: usize, entry: Entry) -> bool {
        let TopK { op, k, heaps, tops, rows, free, .. } = self;
        let heap = &mut heaps[group][step];
        let worse = |a: &Entry, b: &Entry| rank(*op, a, b, rows) == Ordering::Greater;
        if heap.len() < k[step] {
            heap.push(entry);
            let last = heap.len() - 1;
            sift_up(heap, last, worse);
            if heap.len() == k[step] {
                tops[group][step] = heap[0].value;
            }
            rows[entry.row as usize].used += 1;
            return true;
        }
        if heap.is_empty() || !worse(&heap[0], &entry) {
            return false;
        }
        let evicted = std::mem::replace(&mut heap[0], entry);
        sift_down(heap, worse);
        tops[group][step] = heap[0].value;
        rows[entry.row as usize].used += 1;
        let used = &mut rows[evicted.row as usize].used;
        *used -= 1;
        if *used == 0 {
            free.push(evicted.row);
        }
        false
    }

    /// Merges the rows of another thread.
    pub(crate) fn merge(
        &mut self,
        mut other: TopK,
        tally: &mut Tally<'_>,
        ticker: &mut Ticker,
    ) -> Result<(), QueryError> {
        self.ignored |= other.ignored;
        if let Some(kept) = other.kept.take() {
            for row in kept {
                tally.release(row.values.len());
                self.add(&row.key, row.view(), tally)?;
            }
            return Ok(());
        }
        self.keep_best(tally)?;
        tally.release(other.heaps.len() * held_by_heaps(self.k.len()));
        for row in other.finish(&mut Annotations::default(), ticker)? {
            ticker.tick(row.values.len())?;
            tally.release((0..row.values.len()).filter(|i| row.view().has(*i)).count());
            self.add_best(&row.key, row.view(), tally)?;
        }
        Ok(())
    }

    pub(crate) fn put(self, out: &mut Writer, ticker: &mut Ticker) -> Result<(), QueryError> {
        out.bool(self.ignored);
        out.bool(self.kept.is_some());
        match &self.kept {
            Some(kept) => out.rows(kept),
            None => out.rows(&self.finish(&mut Annotations::default(), ticker)?),
        }
        Ok(())
    }

    /// Fills an empty selection.
    pub(crate) fn get(&mut self, from: &mut Reader<'_>, tally: &mut Tally<'_>) -> Result<(), TaskError> {
        self.ignored = from.bool()?;
        if !from.bool()? {
            self.kept = None;
        }
        from.rows(self.k.len(), |row| self.add(&row.key, row.view(), tally))
    }

    /// Keeps rows in the order in which they arrive.
    pub(crate) fn keep_order(&mut self) {
        self.in_order = true;
    }

    /// As Prometheus: passes the rows through its heap at each step, in the order of labels.
    fn finish_kept(mut self, mut kept: Vec<Row>, ticker: &mut Ticker) -> Result<Vec<Row>, QueryError> {
        if !self.in_order {
            sort_in_storage_order(&mut kept, ticker)?;
        }
        let mut group_of = |row: &Row| ticker.tick(1).map(|()| self.grouper.find(&row.key));
        let groups: Vec<usize> = kept.iter().map(&mut group_of).collect::<Result<_, _>>()?;
        let group_count = groups.iter().max().map_or(0, |max| max + 1);
        let n = self.k.len();
        let mut chosen: Vec<Option<(Box<[f64]>, Hists)>> = Vec::new();
        chosen.resize_with(kept.len(), || None);
        let mut order = Vec::new();
        let mut heaps: Vec<Vec<Entry>> = vec![Vec::new(); group_count];
        for i in (0..n).rev() {
            heaps.iter_mut().for_each(Vec::clear);
            let k = self.k[i].min(kept.len());
            for ((at, row), group) in (0u32..).zip(&kept).zip(&groups) {
                ticker.tick(1)?;
                if k > 0 && row.view().has(i) {
                    let is_histogram = is_absent(row.values[i]);
                    let value = if is_histogram { 0.0 } else { row.values[i] };
                    go_offer(self.op, &mut heaps[*group], k, Entry { value, is_histogram, row: at });
                }
            }
            for heap in &mut heaps {
                if self.op != AggregateOp::Limitk {
                    sort_by(heap, ticker, |a, b| by_value(self.op, a.value, b.value))?;
                }
                for entry in heap.iter() {
                    ticker.tick(1)?;
                    let at = entry.row as usize;
                    let (column, hists) = chosen[at].get_or_insert_with(|| {
                        order.push(at);
                        (vec![ABSENT; n].into(), Hists::default())
                    });
                    match kept[at].hists.get(i).filter(|_| entry.is_histogram) {
                        Some(h) => hists.set(i, n, Arc::clone(h)),
                        None => column[i] = entry.value,
                    }
                }
            }
        }
        let delayed = self.delayed;
        let row_of = |at: usize| -> Option<Result<Row, QueryError>> {
            let mut key = kept[at].key.clone();
            if !delayed {
                key.apply_name_drop();
            }
            let (values, hists) = chosen[at].take()?;
            Some(ticker.tick(n).map(|()| Row { key, values, hists }))
        };
        order.into_iter().filter_map(row_of).collect()
    }

    /// The rows with selected values: groups in the order of labels, rows within a group by rank at the last step.
    pub(crate) fn finish(mut self, annotations: &mut Annotations, ticker: &mut Ticker) -> Result<Vec<Row>, QueryError> {
        if self.ignored {
            let name = if self.op == AggregateOp::Topk { "topk" } else { "bottomk" };
            annotations.ignored_in_aggregation(self.pos, name);
        }
        if let Some(kept) = self.kept.take() {
            return self.finish_kept(kept, ticker);
        }
        let TopK { op, k, grouper, heaps, lone, rows, .. } = self;
        let n = k.len();
        let mut values: Vec<Option<(Box<[f64]>, Hists)>> = Vec::new();
        values.resize_with(rows.len(), || None);
        let mut order = Vec::new();
        let mut selected = Vec::new();
        let mut groups: Vec<_> = grouper.into_groups().into_iter().zip(heaps).zip(lone).collect();
        sort_by_labels(&mut groups, ticker, |((labels, _), _)| labels)?;
        for ((_, group), lone) in groups {
            if let Some(row) = lone.filter(|row| row.view().any()) {
                ticker.tick(n)?;
                selected.push(row);
            }
            for (i, mut heap) in group.into_iter().enumerate().rev() {
                sort_by(&mut heap, ticker, |a, b| rank(op, a, b, &rows))?;
                for entry in heap {
                    let at = entry.row as usize;
                    if values[at].is_none() {
                        ticker.tick(n)?;
                        order.push(at);
                    }
                    let (column, hists) = values[at].get_or_insert_with(|| (vec![ABSENT; n].into(), Hists::default()));
                    match rows[at].hists.get(i).filter(|_| entry.is_histogram) {
                        Some(h) => hists.set(i, n, Arc::clone(h)),
                        None => column[i] = entry.value,
                    }
                }
            }
            let row_of = |at: usize| {
                let (values, hists) = values[at].take()?;
                Some(Row { key: rows[at].key.clone(), values, hists })
            };
            selected.extend(order.drain(..).filter_map(row_of));
        }
        Ok(selected)
    }
}

/// `Less` if `a` is better than `b`.
fn rank(op: AggregateOp, a: &Entry, b: &Entry, rows: &[Candidate]) -> Ordering {
    let labels = |e: &Entry| -> &Labels { &rows[e.row as usize].key.labels };
    by_value(op, a.value, b.value).then_with(|| labels(a).cmp(labels(b)))
}

/// `Less` if `a` is better than `b`. NaN is worse than anything.
fn by_value(op: AggregateOp, a: f64, b: f64) -> Ordering {
    match (op, a.is_nan(), b.is_nan()) {
        (AggregateOp::Limitk, _, _) | (_, true, true) => Ordering::Equal,
        (_, true, false) => Ordering::Greater,
        (_, false, true) => Ordering::Less,
        (AggregateOp::Bottomk, false, false) => a.partial_cmp(&b).expect("neither is NaN"),
        (_, false, false) => b.partial_cmp(&a).expect("neither is NaN"),
    }
}

/// As Prometheus: offers an entry as `aggregationK` does, with the element order of Go's `container/heap`.
fn go_offer(op: AggregateOp, heap: &mut Vec<Entry>, k: usize, entry: Entry) {
    // As Prometheus: `Less` of its heaps, in which NaN is less than everything, itself included.
    let less = |a: &Entry, b: &Entry| {
        a.value.is_nan() || if op == AggregateOp::Bottomk { a.value > b.value } else { a.value < b.value }
    };
    if heap.len() < k {
        heap.push(entry);
        let last = heap.len() - 1;
        sift_up(heap, last, less);
        return;
    }
    let top = heap[0].value;
    let is_better = match op {
        AggregateOp::Topk => top < entry.value,
        AggregateOp::Bottomk => top > entry.value,
        _ => false,
    };
    let nan_gives_way = op != AggregateOp::Limitk && top.is_nan() && !entry.value.is_nan();
    if is_better || nan_gives_way {
        heap[0] = entry;
        sift_down(heap, less);
    }
}

/// As Prometheus: the rows of a single step in the order that its heap gives them after all were pushed.
pub(crate) fn heap_order(rows: Vec<Row>, ticker: &mut Ticker) -> Result<Vec<Row>, QueryError> {
    let mut heap: Vec<Entry> = Vec::with_capacity(rows.len());
    for (at, row) in (0u32..).zip(&rows) {
        ticker.tick(1)?;
        let is_histogram = !row.hists.is_empty();
        let value = if is_histogram { 0.0 } else { row.values[0] };
        go_offer(AggregateOp::Limitk, &mut heap, rows.len(), Entry { value, is_histogram, row: at });
    }
    let mut rows: Vec<Option<Row>> = rows.into_iter().map(Some).collect();
    Ok(heap.iter().filter_map(|entry| rows[entry.row as usize].take()).collect())
}

fn sift_up(heap: &mut [Entry], mut at: usize, worse: impl Fn(&Entry, &Entry) -> bool) {
    while at > 0 {
        let parent = (at - 1) / 2;
        if !worse(&heap[at], &heap[parent]) {
            return;
        }
        heap.swap(at, parent);
        at = parent;
    }
}
