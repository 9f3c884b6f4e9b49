//! Aggregations over group columns. A row is added to its group at all steps at once, and dropped.
//!
//! As Prometheus: as long as there are few rows, they are kept and added in the order of labels at the end, so that
//! sums are identical to the last bit.

mod count_values;
mod group;
mod histograms;
mod mean;
mod order;
mod presence;
mod topk;
mod wire;

pub(crate) use count_values::CountValues;
pub(crate) use group::{Grouper, put_labels, selected_labels};
pub(crate) use presence::{Absence, Single};
pub(crate) use topk::{TopK, heap_order};

use std::cmp::Ordering;

use promql::ast::{AggregateOp, Pos};

use super::annotations::Annotations;
use super::column::{ABSENT, Grid, NORMAL_NAN, is_absent};
use super::error::QueryError;
use super::hists::{Hists, View};
use super::limits::{Tally, Ticker, column_cost};
use super::math::kahan;
use super::merge_sort::sort_by_labels;
use super::node::{Groups, Scalar};
use super::quantile::{has_signed_zero, quantile, quantile_in_order};
use super::row::{Key, METADATA_LABELS, Row, sort_in_storage_order};
use super::window::Number;
use histograms::{HistTotals, Notes};
use mean::{Mean, add_avg, flag, set_flag};
use order::{is_order_free, note_first};

/// The accumulated columns of one group.
#[derive(Debug)]
enum Columns {
    /// Sum and compensation.
    Sum {
        sum: Vec<f64>,
        c: Vec<f64>,
    },
    /// Sum, compensation and count. If `incremental`, the sum is the mean, because the sum itself overflowed.
    Avg {
        sum: Vec<f64>,
        c: Vec<f64>,
        count: Vec<f64>,
        incremental: Vec<bool>,
    },
    Least(Vec<f64>),
    Largest(Vec<f64>),
    Count(Vec<f64>),
    Group(Vec<f64>),
    /// Count, mean and sum of squared distances (Welford).
    Moments {
        count: Vec<f64>,
        mean: Vec<f64>,
        m2: Vec<f64>,
    },
    /// All values.
    Rows(Vec<Box<[f64]>>),
}

impl Columns {
    /// Cost of an empty group in the sample budget.
    fn cost(op: AggregateOp, n: usize) -> usize {
        let columns = match op {
            AggregateOp::Avg | AggregateOp::Stddev | AggregateOp::Stdvar => 3,
            AggregateOp::Sum => 2,
            AggregateOp::Quantile => 0,
            _ => 1,
        };
        column_cost(0, columns * n)
    }

    fn new(op: AggregateOp, n: usize) -> Columns {
        let absent = || vec![ABSENT; n];
        let zero = || vec![0.0; n];
        match op {
            AggregateOp::Sum => Columns::Sum { sum: absent(), c: zero() },
            AggregateOp::Avg => Columns::Avg { sum: absent(), c: zero(), count: zero(), incremental: Vec::new() },
            AggregateOp::Min => Columns::Least(absent()),
            AggregateOp::Max => Columns::Largest(absent()),
            AggregateOp::Count => Columns::Count(zero()),
            AggregateOp::Stddev | AggregateOp::Stdvar => Columns::Moments { count: zero(), mean: zero(), m2: zero() },
            AggregateOp::Quantile => Columns::Rows(Vec::new()),
            AggregateOp::Group
            | AggregateOp::Topk
            | AggregateOp::Bottomk
            | AggregateOp::CountValues
            | AggregateOp::Limitk
            | AggregateOp::LimitRatio => Columns::Group(absent()),
        }
    }

    fn add(&mut self, first: usize, view: View<'_>) {
        let column = view.values;
        match self {
            Columns::Sum { sum, c } => add_sum(&mut sum[first..], &mut c[first..], column),
            Columns::Avg { sum, c, count, incremental } => add_avg(sum, c, count, incremental, first, column),
            Columns::Least(least) => add_extreme(&mut least[first..], column, |new, old| new < old),
            Columns::Largest(largest) => add_extreme(&mut largest[first..], column, |new, old| new > old),
            Columns::Count(count) => {
                for (n, v) in count[first..].iter_mut().zip(column) {
                    *n += if is_absent(*v) { 0.0 } else { 1.0 };
                }
                view.hists.iter().for_each(|(i, _)| count[i] += 1.0);
            }
            Columns::Group(seen) => {
                for (s, v) in seen[first..].iter_mut().zip(column) {
                    *s = if is_absent(*v) { *s } else { 1.0 };
                }
                view.hists.iter().for_each(|(i, _)| seen[i] = 1.0);
            }
            Columns::Moments { count, mean, m2 } => {
                for (i, &v) in column.iter().enumerate() {
                    if is_absent(v) {
                        continue;
                    }
                    count[i] += 1.0;
                    if count[i] == 1.0 {
                        mean[i] = v;
                        m2[i] = if v.is_finite() { 0.0 } else { NORMAL_NAN };
                    } else {
                        let delta = v - mean[i];
                        mean[i] += delta / count[i];
                        m2[i] += delta * (v - mean[i]);
                    }
                }
            }
            Columns::Rows(rows) => rows.push(column.into()),
        }
    }

    /// Whether a sum or mean has a float at step `i`.
    fn has(&self, i: usize) -> bool {
        match self {
            Columns::Sum { sum, .. } => !is_absent(sum[i]),
            Columns::Avg { count, .. } => count[i] > 0.0,
            _ => false,
        }
    }

    fn merge(&mut self, other: Columns) {
        match (self, other) {
            (Columns::Sum { sum, c }, Columns::Sum { sum: other_sum, c: other_c }) => {
                for i in 0..sum.len() {
                    if is_absent(other_sum[i]) {
                        continue;
                    }
                    if is_absent(sum[i]) {
                        (sum[i], c[i]) = (other_sum[i], other_c[i]);
                    } else {
                        (sum[i], c[i]) = kahan(other_sum[i], sum[i], c[i]);
                        c[i] += if sum[i].is_infinite() { 0.0 } else { other_c[i] };
                    }
                }
            }
            (
                Columns::Avg { sum, c, count, incremental },
                Columns::Avg { sum: sum_b, c: c_b, count: count_b, incremental: incremental_b },
            ) => {
                for i in 0..sum.len() {
                    let b = Mean { sum: sum_b[i], c: c_b[i], count: count_b[i], incremental: flag(&incremental_b, i) };
                    let a = Mean { sum: sum[i], c: c[i], count: count[i], incremental: flag(incremental, i) };
                    let both = a.join(b);
                    (sum[i], c[i], count[i]) = (both.sum, both.c, both.count);
                    set_flag(incremental, i, sum.len(), both.incremental);
                }
            }
            (Columns::Least(a), Columns::Least(b)) => add_extreme(a, &b, |new, old| new < old),
            (Columns::Largest(a), Columns::Largest(b)) => add_extreme(a, &b, |new, old| new > old),
            (Columns::Count(a), Columns::Count(b)) => a.iter_mut().zip(b).for_each(|(a, b)| *a += b),
            (Columns::Group(a), Columns::Group(b)) => {
                a.iter_mut().zip(b).for_each(|(a, b)| *a = if is_absent(b) { *a } else { b });
            }
            (Columns::Moments { count, mean, m2 }, Columns::Moments { count: count_b, mean: mean_b, m2: m2_b }) => {
                // Source: Chan, Golub, LeVeque, "Updating Formulae and a Pairwise Algorithm for Computing Sample Variances".
                for i in 0..count.len() {
                    if count_b[i] == 0.0 {
                        continue;
                    }
                    if count[i] == 0.0 {
                        (count[i], mean[i], m2[i]) = (count_b[i], mean_b[i], m2_b[i]);
                        continue;
                    }
                    let n = count[i] + count_b[i];
                    let delta = mean_b[i] - mean[i];
                    m2[i] += m2_b[i] + delta * delta * (count[i] * count_b[i] / n);
                    mean[i] += delta * (count_b[i] / n);
                    count[i] = n;
                }
            }
            (Columns::Rows(a), Columns::Rows(b)) => a.extend(b),
            (_, _) => debug_assert!(false, "columns of two aggregations"),
        }
    }

    fn finish(self, op: AggregateOp, param: &Scalar, n: usize, ticker: &mut Ticker) -> Result<Box<[f64]>, QueryError> {
        let absent_if_none = |count: f64, v: f64| if count == 0.0 { ABSENT } else { v };
        ticker.tick(n)?;
        Ok(match self {
            Columns::Sum { sum, c } => {
                sum.iter().zip(c).map(|(s, c)| if is_absent(*s) { ABSENT } else { s + c }).collect()
            }
            Columns::Avg { sum, c, count, incremental } => (0..n)
                .map(|i| {
                    let s = sum[i];
                    let c = c[i];
                    let count = count[i];
                    let mean = if flag(&incremental, i) { s + c } else { s / count + c / count };
                    absent_if_none(count, mean)
                })
                .collect(),
            Columns::Least(v) | Columns::Largest(v) | Columns::Group(v) => v.into(),
            Columns::Count(count) => count.iter().map(|c| absent_if_none(*c, *c)).collect(),
            Columns::Moments { count, m2, .. } => count
                .iter()
                .zip(m2)
                .map(|(n, m2)| {
                    let variance = m2 / n;
                    absent_if_none(*n, if op == AggregateOp::Stddev { variance.sqrt() } else { variance })
                })
                .collect(),
            Columns::Rows(rows) => {
                let q = param.known().unwrap_or(Number::Const(0.0));
                let mut may_be_signed: Option<bool> = None;
                let mut values = Vec::with_capacity(rows.len());
                let mut at_step = |i: usize| {
                    let gather = |values: &mut Vec<f64>, ticker: &mut Ticker| {
                        values.clear();
                        ticker.each_part(&rows, |part| {
                            values.extend(part.iter().map(|row| row[i]).filter(|v| !is_absent(*v)));
                        })
                    };
                    gather(&mut values, ticker)?;
                    if values.is_empty() {
                        return Ok(ABSENT);
                    }
                    let found = quantile(q.at(i), &mut values, ticker)?;
                    let find_signed_zero = || rows.iter().any(|row| has_signed_zero(row));
                    if found != 0.0 || !*may_be_signed.get_or_insert_with(find_signed_zero) {
                        return Ok(found);
                    }
                    gather(&mut values, ticker)?;
                    quantile_in_order(q.at(i), &mut values, ticker)
                };
                (0..n).map(&mut at_step).collect::<Result<_, QueryError>>()?
            }
        })
    }
}

#[inline]
fn add_sum(sum: &mut [f64], c: &mut [f64], column: &[f64]) {
    let n = column.len();
    let sum = &mut sum[..n];
    let c = &mut c[..n];
    for i in 0..n {
        let v = column[i];
        let old = sum[i];
        let t = old + v;
        let larger_first = old.abs() >= v.abs();
        let lost = if larger_first { (old - t) + v } else { (v - t) + old };
        let new_c = if t.is_infinite() { 0.0 } else { c[i] + lost };
        let first = is_absent(old);
        let none = is_absent(v);
        sum[i] = if none {
            old
        } else if first {
            v
        } else {
            t
        };
        c[i] = if none || first { c[i] } else { new_c };
    }
}

fn add_extreme(best: &mut [f64], column: &[f64], beats: impl Fn(f64, f64) -> bool) {
    for (b, v) in best.iter_mut().zip(column) {
        // The initial value, absent, is a NaN as well.
        if !is_absent(*v) && (beats(*v, *b) || b.is_nan()) {
            *b = *v;
        }
    }
}

/// The name for annotations, if the aggregation ignores histograms.
fn ignores_histograms(op: AggregateOp) -> Option<&'static str> {
    match op {
        AggregateOp::Min => Some("min"),
        AggregateOp::Max => Some("max"),
        AggregateOp::Stddev => Some("stddev"),
        AggregateOp::Stdvar => Some("stdvar"),
        AggregateOp::Quantile => Some("quantile"),
        _ => None,
    }
}

/// Whether to drop the metric name from a group at the end. As Prometheus: the last step with a value decides.
#[derive(Clone, Copy, Debug, Default)]
struct NameDrop {
    /// The last step with a value.
    at: Option<usize>,
    is_due: bool,
}

impl NameDrop {
    fn new(first: usize, key: &Key, column: View<'_>) -> NameDrop {
        let at = (0..column.values.len()).rev().find(|i| column.has(*i)).map(|i| first + i);
        NameDrop { at, is_due: key.drop_name || key.was_dropped }
    }

    fn join(&mut self, other: NameDrop) {
        match other.at.cmp(&self.at) {
            Ordering::Less => {}
            Ordering::Equal => self.is_due |= other.is_due,
            Ordering::Greater => *self = other,
        }
    }
}

/// Floats and histograms of a group.
#[derive(Debug)]
struct Totals {
    columns: Columns,
    hists: HistTotals,
    name_drop: NameDrop,
}

/// Assigns rows to groups and aggregates them.
#[derive(Debug)]
pub(crate) struct Aggregator {
    op: AggregateOp,
    n: usize,
    step_ms: i64,
    delayed: bool,
    /// All rows, as long as they are few, and their cost in the sample budget.
    kept: Option<Vec<Row>>,
    kept_held: usize,
    /// Rows arrive in Prometheus' order, which may differ from the order of labels.
    in_order: bool,
    grouper: Grouper,
    /// Whether group labels may include [`METADATA_LABELS`].
    may_have_names: bool,
    groups: Vec<Totals>,
    /// Position of the vector, for annotations.
    pos: Pos,
    annotations: Annotations,
}

impl Aggregator {
    pub(crate) fn new(op: AggregateOp, groups: &Groups, pos: Pos, delayed: bool, grid: Grid) -> Aggregator {
        Aggregator {
            op,
            n: grid.count,
            step_ms: grid.step,
            delayed,
            kept: Some(Vec::new()),
            kept_held: 0,
            in_order: false,
            grouper: Grouper::new(groups, delayed),
            may_have_names: groups.without || groups.names.iter().any(|name| METADATA_LABELS.contains(&name.as_str())),
            groups: Vec::new(),
            pos,
            annotations: Annotations::default(),
        }
    }

    /// Keeps rows in the order in which they arrive.
    pub(crate) fn keep_order(&mut self) {
        self.in_order = true;
    }

    pub(crate) fn takes_short_rows(&self) -> bool {
        use AggregateOp as Op;
        self.kept.is_none() && matches!(self.op, Op::Sum | Op::Avg | Op::Min | Op::Max | Op::Count | Op::Group)
    }

    /// Adds a row that begins at step `first`. A row with histograms has all steps.
    pub(crate) fn add(
        &mut self,
        first: usize,
        key: &Key,
        column: View<'_>,
        tally: &mut Tally<'_>,
    ) -> Result<(), QueryError> {
        let Some(kept) = &mut self.kept else {
            let at = self.grouper.find(key);
            if at == self.groups.len() {
                tally.budget.hold_row(&key.labels)?;
            }
            let held = self.add_to_group(at, first, key, column);
            return tally.hold(held);
        };
        kept.push(Row { key: key.clone(), values: column.values.into(), hists: column.hists.clone() });
        let held = self.n + column.hists.weight();
        let values = kept.len().saturating_mul(self.n + tally.budget.cached_steps(self.step_ms));
        self.kept_held += held;
        tally.budget.hold_row(&key.labels)?;
        tally.hold(held)?;
        if values > tally.budget.kept_values_max() { self.add_kept(tally) } else { Ok(()) }
    }

    /// Moves the kept rows into their groups.
    fn add_kept(&mut self, tally: &mut Tally<'_>) -> Result<(), QueryError> {
        tally.release(std::mem::take(&mut self.kept_held));
        for row in self.kept.take().into_iter().flatten() {
            let at = self.grouper.find(&row.key);
            let held = self.add_to_group(at, 0, &row.key, row.view());
            tally.hold(held)?;
        }
        Ok(())
    }

    /// Adds a row to group number `at`. Returns the additional cost in the sample budget.
    fn add_to_group(&mut self, at: usize, first: usize, key: &Key, column: View<'_>) -> usize {
        let is_new = at == self.groups.len();
        if is_new {
            let columns = Columns::new(self.op, self.n);
            let hists = HistTotals::default();
            self.groups.push(Totals { columns, hists, name_drop: NameDrop::default() });
        }
        if self.may_have_names {
            self.groups[at].name_drop.join(NameDrop::new(first, key, column));
        }
        self.groups[at].columns.add(first, column);
        let mut held = if is_new { Columns::cost(self.op, self.n) } else { 0 };
        if self.op == AggregateOp::Quantile {
            held += column.cost();
        }
        if column.hists.is_empty() { held } else { held + self.add_hists(at, key, column.hists) }
    }

    #[inline(never)]
    fn add_hists(&mut self, at: usize, key: &Key, hists: &Hists) -> usize {
        if let Some(name) = ignores_histograms(self.op) {
            self.annotations.ignored_in_aggregation(self.pos, name);
        }
        if !matches!(self.op, AggregateOp::Sum | AggregateOp::Avg) {
            return 0;
        }
        let is_unnamed = key.drop_name && !self.delayed;
        let name = if is_unnamed { "" } else { key.labels.metric_name().unwrap_or("") };
        let mut notes = Notes { annotations: &mut self.annotations, pos: self.pos };
        let Totals { columns, hists: totals, .. } = &mut self.groups[at];
        totals.add(self.op, columns, self.n, hists, name, &mut notes)
    }

    /// Merges the groups of another thread.
    pub(crate) fn merge(
        &mut self,
        mut other: Aggregator,
        tally: &mut Tally<'_>,
        ticker: &mut Ticker,
    ) -> Result<(), QueryError> {
        self.annotations.merge(std::mem::take(&mut other.annotations));
        if let Some(kept) = other.kept.take() {
            tally.release(other.kept_held);
            for row in kept {
                self.add(0, &row.key, row.view(), tally)?;
            }
            return Ok(());
        }
        if self.kept.is_some() {
            self.add_kept(tally)?;
        }
        let Aggregator { n, grouper, groups, .. } = other;
        for (group, totals) in grouper.into_groups().into_iter().zip(groups) {
            ticker.tick(n)?;
            let at = self.grouper.adopt(&group);
            if at == self.groups.len() {
                self.groups.push(totals);
            } else {
                tally.release(Columns::cost(self.op, n));
                let known = &mut self.groups[at];
                known.columns.merge(totals.columns);
                known.name_drop.join(totals.name_drop);
                let mut notes = Notes { annotations: &mut self.annotations, pos: self.pos };
                known.hists.merge(totals.hists, &mut notes);
            }
        }
        Ok(())
    }

    /// Returns one row per group.
    pub(crate) fn finish(
        mut self,
        param: &Scalar,
        annotations: &mut Annotations,
        ticker: &mut Ticker,
    ) -> Result<Vec<Row>, QueryError> {
        let mut first = Vec::new();
        // Threads find groups in any order.
        let is_unordered = self.kept.is_none() && !self.in_order;
        if let Some(mut kept) = self.kept.take() {
            let sorts_groups = !self.in_order && is_order_free(self.op, &kept);
            if !self.in_order && !sorts_groups {
                sort_in_storage_order(&mut kept, ticker)?;
            }
            for row in kept {
                let at = self.grouper.find(&row.key);
                self.add_to_group(at, 0, &row.key, row.view());
                if sorts_groups && !self.grouper.has_one_group() {
                    note_first(&mut first, at, row.key);
                }
            }
        }
        let Aggregator { op, n, delayed, grouper, groups, pos, annotations: noted, .. } = self;
        annotations.merge(noted);
        let mut rows = Vec::with_capacity(groups.len());
        for (group, totals) in grouper.into_groups().into_iter().zip(groups) {
            let mut values = totals.columns.finish(op, param, n, ticker)?;
            let hists = totals.hists.finish(&mut values, &mut Notes { annotations, pos });
            let mut key = Key::new(group);
            let is_due = totals.name_drop.is_due;
            (key.drop_name, key.was_dropped) = (is_due && delayed, is_due);
            rows.push(Row { key, values, hists });
        }
        if is_unordered {
            sort_by_labels(&mut rows, ticker, |row| &row.key.labels)?;
        }
        if first.len() < 2 {
            return Ok(rows);
        }
        let mut rows: Vec<(Key, Row)> = first.into_iter().zip(rows).collect();
        sort_by_labels(&mut rows, ticker, |(first, _)| first.storage_labels())?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }
}
