//! Functions of histograms. This file handles classic histograms: series whose label `le` is the upper bound of a
//! bucket.
//!
//! Source: Prometheus `BucketQuantile` and `BucketFraction` of `promql/quantile.go`.

mod native;

use std::cmp::Ordering;

use hashbrown::HashMap;
use model::{Labels, LabelsBuilder};
use promql::ast::Pos;

pub(crate) use native::HistogramStat;

use super::annotations::{Annotations, BucketCorrections, Corrections, Parameter};
use super::column::{ABSENT, Grid, NORMAL_NAN, any_present, is_absent};
use super::error::QueryError;
use super::format::go_g;
use super::hists::Hists;
use super::limits::{Budget, Ticker, column_cost};
use super::node::{HistogramFn, HistogramNode, Scalar};
use super::row::{Key, Row};
use super::window::{FLOATS_PER_HISTOGRAM, Number};

pub(crate) const BUCKET_LABEL: &str = "le";

/// Smaller relative differences between buckets are treated as rounding errors.
const SMALL_DELTA: f64 = 1e-12;

/// A bucket at one step, with the number of observations up to `bound`.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Bucket {
    bound: f64,
    count: f64,
}

/// The series of one histogram.
struct Histogram {
    key: Key,
    /// Upper bounds and columns, ordered by bound.
    buckets: Vec<(f64, Box<[f64]>)>,
    /// Native histograms with the same labels.
    native: Hists,
}

impl Histogram {
    fn new(key: Key) -> Histogram {
        Histogram { key, buckets: Vec::new(), native: Hists::default() }
    }
}

/// Orders bounds. NaN comes last.
fn order_of_bounds(a: f64, b: f64) -> Ordering {
    a.is_nan().cmp(&b.is_nan()).then(a.partial_cmp(&b).unwrap_or(Ordering::Equal))
}

/// Groups the buckets of classic histograms. Rows with native histograms stay separate and come first, in their
/// order.
fn group(
    rows: Vec<Row>,
    delayed: bool,
    pos: Pos,
    annotations: &mut Annotations,
    ticker: &mut Ticker,
) -> Result<Vec<Histogram>, QueryError> {
    let mut index: HashMap<Labels, usize> = HashMap::new();
    let mut histograms: Vec<Histogram> = Vec::new();
    let mut natives: Vec<Histogram> = Vec::new();
    for row in rows {
        ticker.tick(row.values.len())?;
        if !row.hists.is_empty() {
            natives.push(Histogram { native: row.hists, ..Histogram::new(row.key.clone()) });
        }
        if !any_present(&row.values) {
            continue;
        }
        let le = row.key.labels.get(BUCKET_LABEL).unwrap_or("");
        let Ok(bound) = promql::numbers::parse_float(le) else {
            let name = if delayed { row.key.labels.metric_name().unwrap_or("") } else { "" };
            annotations.bad_bucket_label(pos, name, le);
            continue;
        };
        let labels = row.key.labels.without(&[BUCKET_LABEL]);
        let at = *index.entry(labels).or_insert_with_key(|labels| {
            histograms.push(Histogram::new(Key::new(labels.clone())));
            histograms.len() - 1
        });
        histograms[at].buckets.push((bound, row.values));
    }
    for histogram in &mut histograms {
        histogram.buckets.sort_by(|(a, _), (b, _)| order_of_bounds(*a, *b));
    }
    for native in &mut natives {
        if let Some(at) = index.get(&native.key.labels) {
            exclude_both(&mut histograms[*at], native, delayed, pos, annotations, ticker)?;
        }
    }
    natives.extend(histograms);
    Ok(natives)
}

/// Removes values at steps with both a classic and a native histogram of the same labels.
fn exclude_both(
    classic: &mut Histogram,
    native: &mut Histogram,
    delayed: bool,
    pos: Pos,
    annotations: &mut Annotations,
    ticker: &mut Ticker,
) -> Result<(), QueryError> {
    let n = classic.buckets.first().map_or(0, |(_, column)| column.len());
    let mut both = vec![false; n];
    for (_, column) in &classic.buckets {
        ticker.tick(n)?;
        native.native.iter().for_each(|(i, _)| both[i] |= !is_absent(column[i]));
    }
    if !both.contains(&true) {
        return Ok(());
    }
    let name = if delayed { native.key.labels.metric_name().unwrap_or("") } else { "" };
    annotations.mixed_classic_native(pos, name);
    for (_, column) in &mut classic.buckets {
        ticker.tick(n)?;
        column.iter_mut().zip(&both).for_each(|(v, both)| *v = if *both { ABSENT } else { *v });
    }
    native.native.retain(|i| !both[i]);
    Ok(())
}

/// A function call whose scalar arguments are known.
pub(crate) struct Call<'a> {
    pub(crate) node: &'a HistogramNode,
    pub(crate) function: &'a HistogramFn,
    pub(crate) delayed: bool,
    pub(crate) budget: &'a Budget,
}

impl Call<'_> {
    /// Evaluates the function over the rows of its vector. Returns the corrections, to be reported after all rows.
    pub(crate) fn evaluate(
        &self,
        rows: Vec<Row>,
        annotations: &mut Annotations,
        ticker: &mut Ticker,
    ) -> Result<(Vec<Row>, Corrections), QueryError> {
        let grid = self.node.grid;
        match self.function {
            HistogramFn::Quantile(q, parameter) => warn_if_invalid(q, grid, *parameter, annotations),
            HistogramFn::Quantiles(_, qs) => {
                qs.iter().for_each(|(q, parameter)| warn_if_invalid(q, grid, *parameter, annotations))
            }
            HistogramFn::Fraction(..) => {}
        }
        let histograms = group(rows, self.delayed, self.node.pos, annotations, ticker)?;
        let mut out = Vec::new();
        // As Prometheus: the result contains all histograms for the first quantile, then all for the second. `limitk`
        // depends on this order.
        let mut by_number: Vec<Vec<Row>> = Vec::new();
        let mut cost = 0;
        let mut corrections = Corrections::new(self.node.pos, grid);
        for histogram in &histograms {
            match self.function {
                HistogramFn::Quantile(q, _) => {
                    let values = self.quantiles(histogram, &[q], annotations, &mut corrections, ticker)?;
                    out.extend(values.into_iter().map(|values| dropped(histogram.key.labels.clone(), values)));
                }
                HistogramFn::Quantiles(label, qs) => {
                    let qs: Vec<&Scalar> = qs.iter().map(|(q, _)| q).collect();
                    let values = self.quantiles(histogram, &qs, annotations, &mut corrections, ticker)?;
                    by_number.resize_with(qs.len(), Vec::new);
                    for ((q, values), rows) in qs.into_iter().zip(values).zip(&mut by_number) {
                        rows.extend(self.by_quantile(histogram, label, q, &values, &mut cost, ticker)?);
                    }
                }
                HistogramFn::Fraction(lower, upper) => {
                    let values = self.fractions(histogram, lower.numbers(), upper.numbers(), annotations, ticker)?;
                    out.push(dropped(histogram.key.labels.clone(), values));
                }
            }
        }
        out.extend(by_number.into_iter().flatten());
        if !self.delayed {
            out.iter_mut().for_each(|row| row.key.apply_name_drop());
        }
        Ok((out, corrections))
    }

    /// One row for each value that the quantile has at any step, because it becomes a label. `cost` counts the values
    /// for the sample budget.
    fn by_quantile(
        &self,
        histogram: &Histogram,
        label: &str,
        q: &Scalar,
        values: &[f64],
        cost: &mut usize,
        ticker: &mut Ticker,
    ) -> Result<Vec<Row>, QueryError> {
        let q = q.numbers();
        let mut rows: Vec<(u64, Row)> = Vec::new();
        for (i, v) in values.iter().enumerate().filter(|(_, v)| !is_absent(**v)) {
            ticker.tick(rows.len())?;
            let bits = q.at(i).to_bits();
            let at = rows.iter().position(|(known, _)| *known == bits).unwrap_or(rows.len());
            if at == rows.len() {
                *cost += column_cost(1, values.len());
                self.budget.check_extra(*cost)?;
                let mut row = dropped(histogram.key.labels.clone(), vec![ABSENT; values.len()].into());
                if !self.delayed {
                    // The label to set may be the metric name, which must not be dropped afterwards.
                    row.key.apply_name_drop();
                }
                let mut builder = LabelsBuilder::from_labels(&row.key.labels);
                builder.set(label, &open_metrics_float(q.at(i)));
                row.key.relabel(builder.build());
                rows.push((bits, row));
            }
            rows[at].1.values[i] = *v;
        }
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }

    fn name<'a>(&self, histogram: &'a Histogram) -> &'a str {
        if self.delayed { histogram.key.labels.metric_name().unwrap_or("") } else { "" }
    }

    /// Returns one column for each of `qs`.
    fn quantiles(
        &self,
        histogram: &Histogram,
        qs: &[&Scalar],
        annotations: &mut Annotations,
        corrections: &mut Corrections,
        ticker: &mut Ticker,
    ) -> Result<Vec<Box<[f64]>>, QueryError> {
        if !histogram.native.is_empty() {
            let mut of = |q: &&Scalar| {
                self.natives(histogram, annotations, ticker, |i, h| native::quantile(q.numbers().at(i), h))
            };
            return qs.iter().map(&mut of).collect();
        }
        let grid = self.node.grid;
        let name = self.name(histogram);
        let mut columns = vec![vec![ABSENT; grid.count].into_boxed_slice(); qs.len()];
        each_step(histogram, grid, ticker, |i, buckets| {
            for (q, column) in qs.iter().zip(&mut columns) {
                // Buckets that were made monotonic for one quantile stay so for the next, and are reported once.
                let (value, forced) = quantile(q.numbers().at(i), buckets);
                column[i] = value;
                if let Some(forced) = forced {
                    corrections.note(name, i, forced);
                }
            }
        })?;
        Ok(columns)
    }

    fn fractions(
        &self,
        histogram: &Histogram,
        lower: Number<'_>,
        upper: Number<'_>,
        annotations: &mut Annotations,
        ticker: &mut Ticker,
    ) -> Result<Box<[f64]>, QueryError> {
        if !histogram.native.is_empty() {
            return self.natives(histogram, annotations, ticker, |i, h| native::fraction(lower.at(i), upper.at(i), h));
        }
        let mut values: Box<[f64]> = vec![ABSENT; self.node.grid.count].into();
        each_step(histogram, self.node.grid, ticker, |i, buckets| {
            values[i] = fraction(lower.at(i), upper.at(i), buckets);
        })?;
        Ok(values)
    }

    /// Calls `f` with each native histogram.
    fn natives(
        &self,
        histogram: &Histogram,
        annotations: &mut Annotations,
        ticker: &mut Ticker,
        f: impl Fn(usize, &model::FloatHistogram) -> (f64, Option<native::Note>),
    ) -> Result<Box<[f64]>, QueryError> {
        let mut values: Box<[f64]> = vec![ABSENT; self.node.grid.count].into();
        for (i, h) in histogram.native.iter() {
            ticker.tick(FLOATS_PER_HISTOGRAM)?;
            let (value, note) = f(i, h);
            values[i] = value;
            if let Some(note) = note {
                note.annotate(self.node.first_pos, self.name(histogram), annotations);
            }
        }
        Ok(values)
    }
}

fn dropped(labels: Labels, values: Box<[f64]>) -> Row {
    let mut key = Key::new(labels);
    key.drop_name = true;
    Row::from_floats(key, values)
}

/// Adds warnings for quantiles outside of [0, 1].
fn warn_if_invalid(q: &Scalar, grid: Grid, parameter: Parameter, annotations: &mut Annotations) {
    let number = q.numbers();
    let steps = if matches!(number, Number::Const(_)) { grid.count.min(1) } else { grid.count };
    for q in (0..steps).map(|i| number.at(i)) {
        if q.is_nan() || !(0.0..=1.0).contains(&q) {
            annotations.invalid_quantile(parameter, q);
        }
    }
}

/// Formats a float as OpenMetrics does in `le` and `quantile`, with a point or an exponent.
fn open_metrics_float(v: f64) -> String {
    // Zero has no sign in OpenMetrics.
    let text = if v == 0.0 { "0".to_owned() } else { go_g(v) };
    if v.is_finite() && !text.contains(['.', 'e']) { format!("{text}.0") } else { text }
}

/// Calls `f` with the buckets of each step that has any.
fn each_step(
    histogram: &Histogram,
    grid: Grid,
    ticker: &mut Ticker,
    mut f: impl FnMut(usize, &mut [Bucket]),
) -> Result<(), QueryError> {
    let mut buckets = Vec::with_capacity(histogram.buckets.len());
    for i in 0..grid.count {
        buckets.clear();
        ticker.each_part(&histogram.buckets, |part| {
            let present = part.iter().filter(|(_, column)| !is_absent(column[i]));
            buckets.extend(present.map(|(bound, column)| Bucket { bound: *bound, count: column[i] }));
        })?;
        if !buckets.is_empty() {
            f(i, &mut buckets);
        }
    }
    Ok(())
}

/// The `q` quantile of buckets, which must be ordered by bound.
///
/// As Prometheus: buckets with the same bound are merged in place, and what remains at the end of the list is merged
/// again for the next quantile of the same buckets.
fn quantile(q: f64, buckets: &mut [Bucket]) -> (f64, Option<BucketCorrections>) {
    if q.is_nan() {
        return (NORMAL_NAN, None);
    }
    if q < 0.0 {
        return (f64::NEG_INFINITY, None);
    }
    if q > 1.0 {
        return (f64::INFINITY, None);
    }
    if buckets.last().is_none_or(|b| b.bound != f64::INFINITY) {
        return (NORMAL_NAN, None);
    }
    let n = coalesce(buckets);
    let found = quantile_of_unique(q, &mut buckets[..n]);
    if n < buckets.len() {
        buckets.sort_by(|a, b| order_of_bounds(a.bound, b.bound));
    }
    found
}

/// The quantile of buckets with distinct bounds. The last bound must be infinite.
fn quantile_of_unique(q: f64, buckets: &mut [Bucket]) -> (f64, Option<BucketCorrections>) {
    let forced = make_monotonic(buckets);
    let n = buckets.len();
    let observations = buckets[n - 1].count;
    if n < 2 || observations == 0.0 {
        return (NORMAL_NAN, forced);
    }
    let mut rank = q * observations;
    let at = search(&buckets[..n - 1], |b| b.count >= rank);
    let value = if at == n - 1 {
        buckets[n - 2].bound
    } else if at == 0 && buckets[0].bound <= 0.0 {
        buckets[0].bound
    } else {
        let mut count = buckets[at].count;
        let mut start = 0.0;
        if at > 0 {
            start = buckets[at - 1].bound;
            count -= buckets[at - 1].count;
            rank -= buckets[at - 1].count;
        }
        start + (buckets[at].bound - start) * (rank / count)
    };
    (value, forced)
}

/// Finds the first bucket for which `test` is true. As Prometheus: binary search like Go's `sort.Search`, which
/// matters if counts are NaN.
fn search(buckets: &[Bucket], test: impl Fn(&Bucket) -> bool) -> usize {
    let mut lo = 0;
    let mut hi = buckets.len();
    while lo < hi {
        let mid = lo.midpoint(hi);
        if test(&buckets[mid]) { hi = mid } else { lo = mid + 1 }
    }
    lo
}

/// Merges buckets with the same bound. Returns the number of remaining buckets. The list must not be empty.
fn coalesce(buckets: &mut [Bucket]) -> usize {
    let has_same_bound = |pair: &[Bucket]| pair[0].bound == pair[1].bound;
    let Some(mut last) = buckets.windows(2).position(has_same_bound) else { return buckets.len() };
    for at in last + 1..buckets.len() {
        let next = buckets[at];
        if next.bound == buckets[last].bound {
            buckets[last].count += next.count;
        } else {
            last += 1;
            buckets[last] = next;
        }
    }
    last + 1
}

fn make_monotonic(buckets: &mut [Bucket]) -> Option<BucketCorrections> {
    let mut forced: Option<BucketCorrections> = None;
    let mut before = buckets[0].count;
    for b in &mut buckets[1..] {
        let count = b.count;
        if count == before {
            continue;
        }
        if almost_equal(before, count, SMALL_DELTA) {
            b.count = before;
            continue;
        }
        if count < before {
            b.count = before;
            let f = forced.get_or_insert(BucketCorrections {
                bucket_min: f64::INFINITY,
                bucket_max: f64::NEG_INFINITY,
                diff_max: 0.0,
            });
            f.bucket_min = f.bucket_min.min(b.bound);
            f.bucket_max = f.bucket_max.max(b.bound);
            f.diff_max = f.diff_max.max(before - count);
            continue;
        }
        before = count;
    }
    forced
}

/// Whether two numbers differ by less than `epsilon` of their sum. Source: Prometheus `util/almost`.
pub(crate) fn almost_equal(a: f64, b: f64, epsilon: f64) -> bool {
    if model::is_stale(a) || model::is_stale(b) {
        return model::is_stale(a) && model::is_stale(b);
    }
    if (a.is_nan() && b.is_nan()) || a == b {
        return true;
    }
    let sum = a.abs() + b.abs();
    let diff = (a - b).abs();
    if a == 0.0 || b == 0.0 || sum < f64::MIN_POSITIVE {
        return diff < epsilon * f64::MIN_POSITIVE;
    }
    diff / sum.min(f64::MAX) < epsilon
}

/// The fraction of observations in `[lower, upper]`. Buckets must be ordered by bound.
fn fraction(lower: f64, upper: f64, buckets: &mut [Bucket]) -> f64 {
    if buckets.last().is_none_or(|b| b.bound != f64::INFINITY) {
        return NORMAL_NAN;
    }
    let n = coalesce(buckets);
    let buckets = &buckets[..n];
    let count = buckets[n - 1].count;
    if count == 0.0 || lower.is_nan() || upper.is_nan() {
        return NORMAL_NAN;
    }
    if lower >= upper {
        return 0.0;
    }
    let rank_of = |v: f64| -> f64 {
        let mut rank = 0.0;
        let mut start = if buckets[0].bound <= 0.0 { f64::NEG_INFINITY } else { 0.0 };
        for b in buckets {
            if start >= v {
                return rank;
            }
            if b.bound > v {
                // Interpolation is impossible in a bucket without a finite lower bound.
                return if start == f64::NEG_INFINITY {
                    b.count
                } else {
                    rank + (b.count - rank) * (v - start) / (b.bound - start)
                };
            }
            rank = b.count;
            start = b.bound;
        }
        count
    };
    let capped = |rank: f64| if rank > count { count } else { rank };
    (capped(rank_of(upper)) - capped(rank_of(lower))) / count
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buckets(of: &[(f64, f64)]) -> Vec<Bucket> {
        of.iter().map(|(bound, count)| Bucket { bound: *bound, count: *count }).collect()
    }

    #[test]
    fn quantiles_interpolate_within_buckets() {
        let inf = f64::INFINITY;
        let given = [(1.0, 2.0), (2.0, 6.0), (inf, 8.0)];
        for (q, expected) in [(0.0, 0.0), (0.125, 0.5), (0.5, 1.5), (0.75, 2.0), (1.0, 2.0)] {
            assert_eq!(quantile(q, &mut buckets(&given)), (expected, None), "{q}");
        }
        assert!(quantile(0.5, &mut buckets(&[(1.0, 2.0)])).0.is_nan(), "no bucket without end");
        assert!(quantile(0.5, &mut buckets(&[(inf, 2.0)])).0.is_nan(), "one bucket");
        assert!(quantile(0.5, &mut buckets(&[(1.0, 0.0), (inf, 0.0)])).0.is_nan(), "no observations");
        let (value, forced) = quantile(0.5, &mut buckets(&[(1.0, 5.0), (2.0, 3.0), (inf, 10.0)]));
        assert_eq!(value, 1.0);
        assert_eq!(forced, Some(BucketCorrections { bucket_min: 2.0, bucket_max: 2.0, diff_max: 2.0 }));
        let mut with_twins = buckets(&[(1.0, 5.0), (1.0, 5.0), (2.0, 30.0), (inf, 40.0)]);
        let values = [0.1, 0.5, 0.5].map(|q| quantile(q, &mut with_twins).0);
        // Of 40 observations, of 80, of 120.
        assert_eq!(values, [0.4, 2.0, 2.0], "bounds that occur twice are added up, and what is left of them again");
    }

    #[test]
    fn fractions_interpolate_within_buckets() {
        let given = [(1.0, 2.0), (2.0, 6.0), (f64::INFINITY, 8.0)];
        for (lower, upper, expected) in [
            (0.0, 1.0, 0.25),
            (0.5, 1.0, 0.125),
            (1.0, 1.5, 0.25),
            (2.0, 1.0, 0.0),
            (0.0, f64::INFINITY, 1.0),
            (3.0, f64::INFINITY, 0.25),
        ] {
            assert_eq!(fraction(lower, upper, &mut buckets(&given)), expected, "{lower}..{upper}");
        }
    }
}
