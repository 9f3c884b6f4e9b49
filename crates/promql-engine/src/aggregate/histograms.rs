//! Sums and means of the histograms in a group, per step.

use std::sync::Arc;

use model::{CounterResetHint, FloatHistogram, HistogramSum, MixedSchemas};
use promql::ast::{AggregateOp, Pos};

use super::Columns;
use crate::annotations::{Annotations, HistogramOperation};
use crate::column::is_absent;
use crate::hists::{Hists, weight};
use crate::limits::Tally;
use crate::window::HistogramMean;
use crate::wire::{Reader, TaskError, Writer};

/// The histograms of a group at one step.
#[derive(Debug)]
struct Total {
    value: Value,
    end: End,
    reset_seen: bool,
    not_reset_seen: bool,
}

/// As Prometheus: why a step accepts no more histograms. The first reason decides which annotation is added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The step still accepts histograms.
    Open,
    /// The group had a float before.
    AfterFloat,
    /// Histograms with exponential and with custom buckets met. If there was no float before, later floats are
    /// ignored, too.
    Incompatible { had_float: bool },
}

#[derive(Debug)]
enum Value {
    Sum(HistogramSum),
    Mean(HistogramMean),
}

impl Value {
    fn add(&mut self, h: &FloatHistogram) -> Result<bool, MixedSchemas> {
        match self {
            Value::Sum(sum) => Ok(sum.add(h)?.bounds_reconciled),
            Value::Mean(mean) => mean.add(h),
        }
    }

    fn merge(&mut self, other: Value) -> Result<bool, MixedSchemas> {
        match (self, other) {
            (Value::Sum(a), Value::Sum(b)) => Ok(a.merge(&b)?.bounds_reconciled),
            (Value::Mean(a), Value::Mean(b)) => a.merge(b),
            (Value::Sum(_), Value::Mean(_)) | (Value::Mean(_), Value::Sum(_)) => {
                debug_assert!(false, "values of two aggregations");
                Ok(false)
            }
        }
    }
}

/// Receives annotations.
pub(super) struct Notes<'a> {
    pub(super) annotations: &'a mut Annotations,
    pub(super) pos: Pos,
}

impl Notes<'_> {
    /// Adds annotations for the result of an addition. Returns whether it succeeded.
    fn take(&mut self, added: Result<bool, MixedSchemas>, name: &str) -> bool {
        match added {
            Ok(reconciled) => {
                if reconciled {
                    self.annotations.bounds_reconciled(self.pos, HistogramOperation::Aggregation);
                }
                true
            }
            Err(MixedSchemas) => {
                self.annotations.mixed_schemas(self.pos, name);
                false
            }
        }
    }
}

/// The histograms of a group.
#[derive(Debug, Default)]
pub(super) struct HistTotals {
    /// One total per step; `None` as long as there is no histogram.
    steps: Option<Box<[Option<Box<Total>>]>>,
    /// Metric name of the first series with histograms.
    name: Box<str>,
}

impl HistTotals {
    /// Adds the histograms of a row. `columns` contains the floats of the group. Returns the additional cost in the
    /// sample budget.
    pub(super) fn add(
        &mut self,
        op: AggregateOp,
        columns: &Columns,
        n: usize,
        hists: &Hists,
        name: &str,
        notes: &mut Notes<'_>,
    ) -> usize {
        let mut held = 0;
        for (i, h) in hists.iter() {
            let steps = self.steps.get_or_insert_with(|| {
                self.name = name.into();
                std::iter::repeat_with(|| None).take(n).collect()
            });
            let Some(total) = &mut steps[i] else {
                let value = match op {
                    AggregateOp::Avg => Value::Mean(HistogramMean::new(h)),
                    _ => Value::Sum(HistogramSum::new(h)),
                };
                let end = if columns.has(i) { End::AfterFloat } else { End::Open };
                let mut total = Box::new(Total { value, end, reset_seen: false, not_reset_seen: false });
                total.note_hint(h.counter_reset_hint);
                steps[i] = Some(total);
                held += weight(h);
                continue;
            };
            if total.end == End::Open {
                total.note_hint(h.counter_reset_hint);
                if !notes.take(total.value.add(h), name) {
                    total.end = End::Incompatible { had_float: columns.has(i) };
                }
            }
        }
        held
    }

    /// Merges the histograms of the same group on another thread.
    pub(super) fn merge(&mut self, other: HistTotals, notes: &mut Notes<'_>) {
        let HistTotals { steps: Some(theirs), name } = other else { return };
        let Some(mine) = &mut self.steps else {
            *self = HistTotals { steps: Some(theirs), name };
            return;
        };
        for (mine, theirs) in mine.iter_mut().zip(theirs) {
            match (mine.as_mut(), theirs) {
                (_, None) => {}
                (None, theirs) => *mine = theirs,
                (Some(mine), Some(theirs)) => {
                    mine.reset_seen |= theirs.reset_seen;
                    mine.not_reset_seen |= theirs.not_reset_seen;
                    mine.end = match (mine.end, theirs.end) {
                        (End::Open, End::Open) if notes.take(mine.value.merge(theirs.value), &name) => End::Open,
                        (End::Open, End::Open) => End::Incompatible { had_float: false },
                        (End::Open, end) | (end, _) => end,
                    };
                }
            }
        }
    }

    /// Returns the histograms. A step with both floats and histograms has no result, so its float is removed.
    pub(super) fn finish(self, floats: &mut [f64], notes: &mut Notes<'_>) -> Hists {
        let mut out = Hists::default();
        let Some(steps) = self.steps else { return out };
        let n = floats.len();
        for (i, total) in steps.into_iter().enumerate() {
            let Some(total) = total else { continue };
            if !is_absent(floats[i]) {
                if total.end != (End::Incompatible { had_float: false }) {
                    notes.annotations.mixed_group(notes.pos);
                }
                floats[i] = crate::column::ABSENT;
                continue;
            }
            if total.end != End::Open {
                continue;
            }
            if total.reset_seen && total.not_reset_seen {
                notes.annotations.resets_collide(notes.pos, HistogramOperation::Aggregation);
            }
            let mut h = match total.value {
                Value::Sum(sum) => sum.total(),
                Value::Mean(mean) => mean.total(),
            };
            h.compact(0);
            out.set(i, n, Arc::new(h));
        }
        out
    }
}

/// The variants of [`End`], indexed by their number in the result of a task.
const ENDS: [End; 4] =
    [End::Open, End::AfterFloat, End::Incompatible { had_float: false }, End::Incompatible { had_float: true }];

impl HistTotals {
    pub(super) fn put(&self, out: &mut Writer) {
        out.bool(self.steps.is_some());
        let Some(steps) = &self.steps else { return };
        out.bytes(self.name.as_bytes());
        for total in steps {
            out.bool(total.is_some());
            let Some(Total { value, end, reset_seen, not_reset_seen }) = total.as_deref() else { continue };
            match value {
                Value::Sum(sum) => out.histogram_sum(sum),
                Value::Mean(mean) => mean.put(out),
            }
            out.index(ENDS.iter().position(|known| known == end).unwrap_or(0));
            out.bool(*reset_seen);
            out.bool(*not_reset_seen);
        }
    }

    pub(super) fn get(
        from: &mut Reader<'_>,
        op: AggregateOp,
        n: usize,
        tally: &mut Tally<'_>,
    ) -> Result<HistTotals, TaskError> {
        if !from.bool()? {
            return Ok(HistTotals::default());
        }
        let name = from.text()?.into();
        let mut steps = Vec::new();
        for _ in 0..n {
            if !from.bool()? {
                steps.push(None);
                continue;
            }
            let sum = from.histogram_sum()?;
            tally.hold(weight(&sum.total()))?;
            let value =
                if op == AggregateOp::Avg { Value::Mean(HistogramMean::get(sum, from)?) } else { Value::Sum(sum) };
            let end = ENDS[from.index(ENDS.len())?];
            steps.push(Some(Box::new(Total { value, end, reset_seen: from.bool()?, not_reset_seen: from.bool()? })));
        }
        Ok(HistTotals { steps: Some(steps.into()), name })
    }
}

impl Total {
    fn note_hint(&mut self, hint: CounterResetHint) {
        self.reset_seen |= hint == CounterResetHint::Reset;
        self.not_reset_seen |= hint == CounterResetHint::NotReset;
    }
}
