//! Operations on single rows.

use std::sync::Arc;

use model::{CounterResetHint, FloatHistogram, Labels, LabelsBuilder, METRIC_NAME};

use super::column::{ABSENT, Grid, any_present, count_present, is_absent, secs};
use super::elements;
use super::error::QueryError;
use super::hists::{Hists, View};
use super::limits::Budget;
use super::math::{self, binary_columns};
use super::node::{LabelJoin, LabelReplace, MapOp};
use super::row::Key;
use super::source::{self, Env, Input, Out, SamplesSeen};
use super::window::{HistSamples, Number, Samples};

/// Maximum length of a row's labels: four times what a stored series can have. Nested functions multiply their length.
const LABELS_BYTES_MAX: usize = 1 << 20;
/// A replacement is not even expanded if it could exceed the limit by this factor.
const EXPANSION_FACTOR_MAX: usize = 16;

/// The current row.
#[derive(Debug)]
pub(crate) struct Work {
    pub(crate) key: Key,
    pub(crate) column: Vec<f64>,
    pub(crate) hists: Hists,
    /// Buffer for the result of the next operation.
    pub(crate) other: Vec<f64>,
}

impl Work {
    pub(crate) fn new(key: Key) -> Work {
        Work { key, column: Vec::new(), hists: Hists::default(), other: Vec::new() }
    }

    pub(crate) fn view(&self) -> View<'_> {
        View { values: &self.column, hists: &self.hists }
    }
}

/// Removes the counter reset hint from a point of a subquery. The hint compares it with the sample before, which may
/// be no point.
fn unhinted(h: &Arc<FloatHistogram>) -> Arc<FloatHistogram> {
    let mut h = Arc::clone(h);
    if matches!(h.counter_reset_hint, CounterResetHint::Reset | CounterResetHint::NotReset) {
        Arc::make_mut(&mut h).counter_reset_hint = CounterResetHint::Unknown;
    }
    h
}

/// Multiplies histograms by `factor`.
fn scaled(factor: f64) -> impl Fn(usize, &Arc<FloatHistogram>) -> Option<Arc<FloatHistogram>> {
    move |_, h| {
        let mut h = FloatHistogram::clone(h);
        h.mul(factor);
        Some(Arc::new(h))
    }
}

/// Applies `op` to the row, whose steps are `from`. Returns false if the row is empty afterwards. `op` must be ready,
/// see [`MapOp::is_ready`].
pub(crate) fn apply(
    op: &MapOp,
    from: Grid,
    to: Grid,
    work: &mut Work,
    env: &mut Env<'_>,
    budget: &Budget,
) -> Result<(bool, SamplesSeen), QueryError> {
    let column = &mut work.column;
    let mut samples_seen = SamplesSeen::default();
    let mut left = true;
    match op {
        MapOp::Negate => {
            math::map(column, |v| -v);
            work.hists.replace(scaled(-1.0));
            work.key.drop_name = true;
        }
        MapOp::Math(function) => {
            function.apply(column);
            work.hists.clear();
            work.key.drop_name = true;
        }
        MapOp::Round(to_nearest) => {
            let inverse = to_nearest.numbers();
            each(column, |i, v| math::round(v, 1.0 / inverse.at(i)));
            work.hists.clear();
            work.key.drop_name = true;
        }
        MapOp::Clamp { min, max } => {
            let min = min.numbers();
            let max = max.numbers();
            each(column, |i, v| {
                let min = min.at(i);
                let max = max.at(i);
                if max < min { ABSENT } else { math::go_max(min, math::go_min(max, v)) }
            });
            work.hists.clear();
            work.key.drop_name = true;
            left = any_present(column);
        }
        MapOp::Scalar { op, keep, scalar, scalar_first, pos } => {
            if math::is_trim(*op) && any_present(column) {
                env.annotations.incompatible_types(*pos, "float", op.as_str(), "float");
            }
            scalar_operator(*op, *keep, scalar.numbers(), *scalar_first, column, &mut work.other);
            if !work.hists.is_empty() {
                let operator = elements::ScalarOperator { op: *op, scalar_first: *scalar_first, pos: *pos };
                operator.apply(scalar.numbers(), &mut work.hists, env.annotations);
            }
            work.key.drop_name |= math::is_arithmetic(*op) || *keep == math::Keep::Bool;
            left = math::is_arithmetic(*op) || work.view().any();
        }
        MapOp::Time(function) => {
            math::map(column, |v| function.apply(v));
            work.hists.clear();
            work.key.drop_name = true;
        }
        MapOp::StepTime => {
            each(column, |i, _| secs(to.at(i)));
            work.hists.iter().for_each(|(i, _)| column[i] = secs(to.at(i)));
            work.hists.clear();
            work.key.drop_name = true;
        }
        MapOp::LabelReplace(arguments) => label_replace(arguments, &mut work.key, env.delayed)?,
        MapOp::LabelJoin(arguments) => label_join(arguments, &mut work.key, env.delayed)?,
        MapOp::Subquery { call, repeat, .. } => {
            let mut ts = std::mem::take(&mut env.buffers.ts);
            let mut values = std::mem::take(&mut env.buffers.values);
            ts.clear();
            values.clear();
            let present = if column.len() > ts.capacity() { count_present(column) } else { 0 };
            if present > ts.capacity() {
                budget.hold_bytes((present - ts.capacity()) * size_of::<(i64, f64)>())?;
                ts.reserve_exact(present);
                values.reserve_exact(present);
            }
            for (i, v) in column.iter().enumerate().filter(|(_, v)| !is_absent(**v)) {
                ts.push(from.at(i));
                values.push(*v);
            }
            let (hist_ts, hists): (Vec<i64>, Vec<_>) =
                work.hists.iter().map(|(i, h)| (from.at(i), unhinted(h))).unzip();
            let hists = HistSamples { ts: &hist_ts, hists: &hists, starts: &[], omitted: &[] };
            let input = Input { floats: Samples { ts: &ts, values: &values }, omitted: &[], hists };
            let out = Out { column: &mut work.other, hists: &mut work.hists };
            let result = source::windows(call, input, None, to, &mut work.key, out, env);
            (env.buffers.ts, env.buffers.values) = (ts, values);
            (left, samples_seen) = result?;
            samples_seen = SamplesSeen { seen: samples_seen.seen.saturating_mul(*repeat), read: 0, ..samples_seen };
            std::mem::swap(&mut work.column, &mut work.other);
        }
        MapOp::Repeat(n) => {
            let v = column.first().copied().unwrap_or(ABSENT);
            column.resize(*n, v);
            if let Some(h) = work.hists.get(0).cloned() {
                // The histogram replaces the float.
                column.fill(ABSENT);
                work.hists.clear();
                (0..*n).for_each(|i| work.hists.set(i, *n, Arc::clone(&h)));
            }
        }
        MapOp::LimitRatio(ratio) => {
            if !env.delayed {
                work.key.apply_name_drop();
            }
            let at = offset_of(&work.key);
            let ratio = ratio.numbers();
            each(column, |i, v| if is_sampled(ratio.at(i), at) { v } else { ABSENT });
            work.hists.retain(|i| is_sampled(ratio.at(i), at));
            left = work.view().any();
        }
        MapOp::HistogramStat(stat) => {
            column.fill(ABSENT);
            work.hists.iter().for_each(|(i, h)| column[i] = stat.compute(h));
            left = !work.hists.is_empty();
            work.hists.clear();
            if env.delayed {
                work.key.drop_name = true;
            } else {
                // As Prometheus: type and unit labels stay here, unlike after other functions.
                work.key.relabel(work.key.labels.without(&[METRIC_NAME]));
                work.key.was_dropped = true;
            }
        }
        MapOp::Nothing => left = false,
        MapOp::FloatsOnly => {
            work.hists.clear();
            left = any_present(column);
        }
    }
    env.ticker.tick(to.count)?;
    Ok((left, samples_seen))
}

fn each(column: &mut [f64], f: impl Fn(usize, f64) -> f64) {
    for (i, v) in column.iter_mut().enumerate() {
        *v = if is_absent(*v) { ABSENT } else { f(i, *v) };
    }
}

/// Applies an operator between the values and a scalar.
fn scalar_operator(
    op: promql::ast::BinaryOp,
    keep: math::Keep,
    scalar: Number<'_>,
    scalar_first: bool,
    column: &mut Vec<f64>,
    other: &mut Vec<f64>,
) {
    let constant;
    let scalars: &[f64] = match scalar {
        Number::Column(numbers) => numbers,
        Number::Const(v) => {
            constant = vec![v; column.len()];
            &constant
        }
    };
    other.clear();
    other.resize(column.len(), ABSENT);
    let (a, b): (&[f64], &[f64]) = if scalar_first { (scalars, column) } else { (column, scalars) };
    binary_columns(op, keep, a, b, other);
    std::mem::swap(column, other);
}

/// The value of a source label. As Prometheus: a label with an empty name, as in `histogram_quantiles(x, "", 0.5)`,
/// has no value.
fn source_label<'a>(labels: &'a Labels, name: &str) -> &'a str {
    labels.get(name).filter(|_| !name.is_empty()).unwrap_or("")
}

fn label_replace(arguments: &LabelReplace, key: &mut Key, delayed: bool) -> Result<(), QueryError> {
    if !delayed {
        key.apply_name_drop();
    }
    let src = source_label(&key.labels, &arguments.src);
    let mut value = String::new();
    // Each reference can become the whole source.
    let references = arguments.replacement.bytes().filter(|byte| *byte == b'$').count();
    check_length("label_replace", references.saturating_mul(src.len()) / EXPANSION_FACTOR_MAX)?;
    if arguments.regexp.expand(src, &arguments.replacement, &mut value) {
        set_label(key, &arguments.dst, &value);
    }
    check_length("label_replace", key.labels.as_packed().len())
}

fn label_join(arguments: &LabelJoin, key: &mut Key, delayed: bool) -> Result<(), QueryError> {
    if !delayed {
        key.apply_name_drop();
    }
    // Like `source_label`, but without a scan of all labels for each source.
    let labels = Vec::from_iter(key.labels.iter().filter(|label| !label.name.is_empty()));
    let value_of = |src: &str| labels.binary_search_by(|label| label.name.cmp(src)).map_or("", |at| labels[at].value);
    let values: Vec<&str> = arguments.srcs.iter().map(|src| value_of(src)).collect();
    let separators = values.len().saturating_sub(1).saturating_mul(arguments.separator.len());
    check_length("label_join", values.iter().map(|value| value.len()).fold(separators, usize::saturating_add))?;
    let value = values.join(&arguments.separator);
    set_label(key, &arguments.dst, &value);
    check_length("label_join", key.labels.as_packed().len())
}

fn check_length(function: &'static str, bytes: usize) -> Result<(), QueryError> {
    if bytes > LABELS_BYTES_MAX {
        Err(QueryError::LabelsTooLong { function, bytes_max: LABELS_BYTES_MAX })
    } else {
        Ok(())
    }
}

fn set_label(key: &mut Key, name: &str, value: &str) {
    let mut builder = LabelsBuilder::from_labels(&key.labels);
    builder.set(name, value);
    key.relabel(builder.build());
    if name == METRIC_NAME {
        (key.drop_name, key.was_dropped) = (false, false);
    }
}

/// As Prometheus: maps labels to [0, 1] for `limit_ratio`. Uses the same hash over labels as its default build stores
/// them: each text preceded by its length in one byte, or by 255 and three bytes. Source:
/// `model/labels/labels_stringlabels.go`.
#[expect(clippy::cast_precision_loss, reason = "Prometheus divides floats too")]
fn offset_of(key: &Key) -> f64 {
    let mut bytes = Vec::with_capacity(key.labels.as_packed().len() + 16);
    for text in key.labels.iter().flat_map(|l| [l.name, l.value]) {
        let n = u32::try_from(text.len()).unwrap_or(u32::MAX).to_le_bytes();
        if text.len() < 255 {
            bytes.push(n[0]);
        } else {
            bytes.extend_from_slice(&[255, n[0], n[1], n[2]]);
        }
        bytes.extend_from_slice(text.as_bytes());
    }
    xxhash_rust::xxh64::xxh64(&bytes, 0) as f64 / u64::MAX as f64
}

/// Whether `limit_ratio` selects a row.
pub(crate) fn is_in_ratio(ratio: f64, key: &Key) -> bool {
    is_sampled(ratio, offset_of(key))
}

fn is_sampled(ratio: f64, offset: f64) -> bool {
    let ratio = ratio.clamp(-1.0, 1.0);
    (ratio > 0.0 && offset < ratio) || (ratio < 0.0 && offset >= 1.0 + ratio)
}
