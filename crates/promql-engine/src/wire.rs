//! Encodes the values that tasks are made of: little-endian, with the length before texts and lists.
//!
//! Floats keep their bits. Decoding allocates no more than the remaining bytes justify, except for columns, which the
//! caller counts in the budget of the query.

use std::sync::Arc;

use model::{CounterResetHint, FloatHistogram, HistogramSum, Labels, PackedLabels, SCHEMA_MAX, SCHEMA_MIN, Span};

use crate::column::is_absent;
use crate::error::QueryError;
use crate::hists::Hists;
use crate::row::{Key, Row};

/// No count of samples gets this large, and sums of a few such counts do not overflow.
const COUNT_MAX: u64 = 1 << 56;

const HINTS: [CounterResetHint; 4] =
    [CounterResetHint::Unknown, CounterResetHint::Reset, CounterResetHint::NotReset, CounterResetHint::Gauge];

/// Why a task or its result cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TaskError {
    /// The query fails, wherever it runs.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// The other node has another parser or engine.
    #[error("it runs another version")]
    Version,
    /// Parsing the text gives another expression than the querier evaluates.
    #[error("the expression is not the text of the query")]
    OtherExpression,
    /// The result has more than [`RESULT_BYTES_MAX`](crate::RESULT_BYTES_MAX) bytes.
    #[error("the result is larger than {} MiB", crate::RESULT_BYTES_MAX >> 20)]
    TooLarge,
    /// The task ended in a way that only the querier can report, or that depends on the node.
    #[error("{0}")]
    Failed(String),
    /// Bytes that no node writes.
    #[error("a message of a task has an invalid {0}")]
    Malformed(&'static str),
}

#[derive(Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn u8(&mut self, v: u8) {
        self.0.push(v);
    }

    pub(crate) fn bool(&mut self, v: bool) {
        self.u8(v.into());
    }

    pub(crate) fn u64(&mut self, v: u64) {
        self.0.extend_from_slice(&v.to_le_bytes());
    }

    pub(crate) fn i64(&mut self, v: i64) {
        self.u64(v.cast_unsigned());
    }

    pub(crate) fn f64(&mut self, v: f64) {
        self.u64(v.to_bits());
    }

    fn u32(&mut self, v: u32) {
        self.0.extend_from_slice(&v.to_le_bytes());
    }

    /// A length or an index. One that does not fit belongs to a result that is too large to be sent.
    pub(crate) fn index(&mut self, v: usize) {
        self.u32(u32::try_from(v).unwrap_or(u32::MAX));
    }

    pub(crate) fn bytes(&mut self, v: &[u8]) {
        self.index(v.len());
        self.0.extend_from_slice(v);
    }

    pub(crate) fn labels(&mut self, labels: &Labels) {
        self.bytes(labels.as_packed());
    }

    pub(crate) fn list<T>(&mut self, items: &[T], mut put: impl FnMut(&mut Writer, &T)) {
        self.index(items.len());
        items.iter().for_each(|item| put(self, item));
    }

    /// A column whose length the reader knows. Counts and compensations are often the same at all steps.
    pub(crate) fn column(&mut self, values: &[f64]) {
        let is_constant = values.iter().all(|v| v.to_bits() == values[0].to_bits());
        self.bool(is_constant);
        let values = if is_constant { &values[..values.len().min(1)] } else { values };
        self.0.reserve(size_of_val(values));
        values.iter().for_each(|v| self.f64(*v));
    }

    /// A flag for each step, or none at all.
    pub(crate) fn flags(&mut self, flags: &[bool]) {
        self.list(flags, |out, flag| out.bool(*flag));
    }

    pub(crate) fn rows(&mut self, rows: &[Row]) {
        self.list(rows, |out, row| {
            row.key.put(out);
            out.column(&row.values);
            out.index(row.hists.iter().count());
            for (step, histogram) in row.hists.iter() {
                out.index(step);
                out.histogram(histogram);
            }
        });
    }

    fn histogram(&mut self, h: &FloatHistogram) {
        self.index(HINTS.iter().position(|hint| *hint == h.counter_reset_hint).unwrap_or(0));
        self.u32(h.schema.cast_unsigned());
        self.f64(h.zero_threshold);
        for spans in [&h.positive_spans, &h.negative_spans] {
            self.list(spans, |out, span| {
                out.u32(span.offset.cast_unsigned());
                out.u32(span.length);
            });
        }
        self.list(&h.custom_values, |out, bound| out.f64(*bound));
        self.counts(h);
    }

    fn counts(&mut self, h: &FloatHistogram) {
        let buckets = h.positive_buckets.iter().chain(&h.negative_buckets);
        [h.zero_count, h.count, h.sum].iter().chain(buckets).for_each(|v| self.f64(*v));
    }

    pub(crate) fn histogram_sum(&mut self, sum: &HistogramSum) {
        let (sums, lost) = sum.to_terms();
        self.histogram(&sums);
        self.counts(&lost);
    }
}

pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn finish(self) -> Result<(), TaskError> {
        if self.0.is_empty() { Ok(()) } else { Err(TaskError::Malformed("end")) }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], TaskError> {
        let (first, rest) = self.0.split_first_chunk().ok_or(TaskError::Malformed("length"))?;
        self.0 = rest;
        Ok(*first)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, TaskError> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn bool(&mut self) -> Result<bool, TaskError> {
        match self.u8()? {
            flag @ 0..=1 => Ok(flag == 1),
            _ => Err(TaskError::Malformed("flag")),
        }
    }

    fn u32(&mut self) -> Result<u32, TaskError> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, TaskError> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, TaskError> {
        self.array().map(i64::from_le_bytes)
    }

    pub(crate) fn f64(&mut self) -> Result<f64, TaskError> {
        self.u64().map(f64::from_bits)
    }

    /// A number of samples or series.
    pub(crate) fn count(&mut self) -> Result<u64, TaskError> {
        Some(self.u64()?).filter(|count| *count <= COUNT_MAX).ok_or(TaskError::Malformed("count"))
    }

    /// An index below `end`.
    pub(crate) fn index(&mut self, end: usize) -> Result<usize, TaskError> {
        Some(self.u32()? as usize).filter(|index| *index < end).ok_or(TaskError::Malformed("index"))
    }

    /// The length of a list whose items take at least a byte each.
    pub(crate) fn length(&mut self) -> Result<usize, TaskError> {
        Some(self.u32()? as usize).filter(|length| *length <= self.0.len()).ok_or(TaskError::Malformed("length"))
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], TaskError> {
        let length = self.length()?;
        let (bytes, rest) = self.0.split_at(length);
        self.0 = rest;
        Ok(bytes)
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, TaskError> {
        str::from_utf8(self.bytes()?).map_err(|_| TaskError::Malformed("text"))
    }

    pub(crate) fn labels(&mut self) -> Result<Labels, TaskError> {
        Ok(PackedLabels::check(self.bytes()?).ok_or(TaskError::Malformed("label"))?.to_labels())
    }

    pub(crate) fn list<T>(
        &mut self,
        mut get: impl FnMut(&mut Reader<'a>) -> Result<T, TaskError>,
    ) -> Result<Vec<T>, TaskError> {
        (0..self.length()?).map(|_| get(self)).collect()
    }

    /// A column of `n` steps.
    pub(crate) fn column(&mut self, n: usize) -> Result<Vec<f64>, TaskError> {
        if self.bool()? && n > 0 { Ok(vec![self.f64()?; n]) } else { self.floats(n) }
    }

    fn floats(&mut self, n: usize) -> Result<Vec<f64>, TaskError> {
        let split = self.0.split_at_checked(n.saturating_mul(size_of::<f64>()));
        let (bytes, rest) = split.ok_or(TaskError::Malformed("length"))?;
        self.0 = rest;
        Ok(bytes.as_chunks().0.iter().map(|bytes| f64::from_le_bytes(*bytes)).collect())
    }

    /// A flag for each of `n` steps, or none at all.
    pub(crate) fn flags(&mut self, n: usize) -> Result<Vec<bool>, TaskError> {
        let flags = self.list(Reader::bool)?;
        if flags.is_empty() || flags.len() == n { Ok(flags) } else { Err(TaskError::Malformed("number of steps")) }
    }

    /// Passes each row of `n` steps to `add`.
    pub(crate) fn rows(
        &mut self,
        n: usize,
        mut add: impl FnMut(Row) -> Result<(), QueryError>,
    ) -> Result<(), TaskError> {
        for _ in 0..self.length()? {
            let mut row = Row { key: Key::get(self)?, values: self.column(n)?.into(), hists: Hists::default() };
            for _ in 0..self.length()? {
                let step = self.index(n)?;
                if !is_absent(row.values[step]) {
                    return Err(TaskError::Malformed("step with two values"));
                }
                row.hists.set(step, n, Arc::new(self.histogram()?));
            }
            add(row)?;
        }
        Ok(())
    }

    fn histogram(&mut self) -> Result<FloatHistogram, TaskError> {
        let span = |from: &mut Reader<'a>| Ok(Span { offset: from.u32()?.cast_signed(), length: from.u32()? });
        let layout = FloatHistogram {
            counter_reset_hint: HINTS[self.index(HINTS.len())?],
            schema: self.u32()?.cast_signed(),
            zero_threshold: self.f64()?,
            positive_spans: self.list(span)?,
            negative_spans: self.list(span)?,
            custom_values: self.list(Reader::f64)?,
            ..FloatHistogram::default()
        };
        let FloatHistogram { schema, positive_spans, negative_spans, custom_values, .. } = &layout;
        let is_known = layout.is_custom() || (SCHEMA_MIN..=SCHEMA_MAX).contains(schema);
        if !is_known || model::check_layout(*schema, positive_spans, negative_spans, custom_values).is_err() {
            return Err(TaskError::Malformed("histogram"));
        }
        self.counts(layout)
    }

    /// Replaces the counts of `h`.
    fn counts(&mut self, mut h: FloatHistogram) -> Result<FloatHistogram, TaskError> {
        let buckets = |spans: &[Span]| spans.iter().map(|span| span.length as usize).sum();
        (h.zero_count, h.count, h.sum) = (self.f64()?, self.f64()?, self.f64()?);
        h.positive_buckets = self.floats(buckets(&h.positive_spans))?;
        h.negative_buckets = self.floats(buckets(&h.negative_spans))?;
        Ok(h)
    }

    pub(crate) fn histogram_sum(&mut self) -> Result<HistogramSum, TaskError> {
        let sums = self.histogram()?;
        let lost = self.counts(sums.clone())?;
        Ok(HistogramSum::from_terms(&sums, &lost))
    }
}
