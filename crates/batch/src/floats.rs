//! The column of float samples.

use model::SeriesId;
use model::varint::{put_uvarint, put_varint, take_uvarint, take_varint};

use crate::parse::BatchCursor;

/// The float samples of a section: runs of samples, each of one series.
#[derive(Clone, Copy, Debug)]
pub struct FloatColumn<'a> {
    pub(crate) ids: &'a [u8],
    /// Empty if each run has one sample.
    pub(crate) run_counts: &'a [u8],
    pub(crate) timestamps: &'a [u8],
    pub(crate) values: &'a [u8],
    pub(crate) base: i64,
}

/// Properties of a checked column.
pub(crate) struct ColumnSummary {
    pub(crate) sample_count: usize,
    pub(crate) mint: i64,
    pub(crate) maxt: i64,
}

/// The timestamps of a column. The number of values determines their end.
pub(crate) struct Timestamps<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) at: i64,
    /// Number of further samples with the previous timestamp.
    repeats: u64,
}

impl<'a> Timestamps<'a> {
    pub(crate) fn new(bytes: &'a [u8], base: i64) -> Timestamps<'a> {
        Timestamps { bytes, at: base, repeats: 0 }
    }

    /// Returns the next timestamp and the number of further samples that have it. Returns `None` for invalid bytes.
    #[inline]
    pub(crate) fn take_run(&mut self) -> Option<(i64, u64)> {
        let difference = take_varint(&mut self.bytes)?;
        self.at = self.at.wrapping_add(difference);
        let more = if difference == 0 { take_uvarint(&mut self.bytes)? } else { 0 };
        Some((self.at, more))
    }

    #[inline]
    fn take(&mut self) -> Option<i64> {
        match self.repeats.checked_sub(1) {
            Some(left) => self.repeats = left,
            None => self.repeats = self.take_run()?.1,
        }
        Some(self.at)
    }
}

/// Writes that `count` more samples have the previous timestamp.
pub(crate) fn put_timestamp_repeats(out: &mut Vec<u8>, count: u64) {
    if let Some(more) = count.checked_sub(1) {
        put_varint(out, 0);
        put_uvarint(out, more);
    }
}

impl<'a> FloatColumn<'a> {
    /// Locates the parts of a column. Returns `None` if their lengths do not match. Only checks the counts, not the
    /// content.
    pub(crate) fn read(bytes: &'a [u8], base: i64) -> Option<FloatColumn<'a>> {
        let mut c = BatchCursor(bytes);
        let run_count = usize::try_from(take_uvarint(&mut c.0)?).ok()?;
        let beyond = usize::try_from(take_uvarint(&mut c.0)?).ok()?;
        let ids = c.take(run_count.checked_mul(16)?)?;
        let mut run_counts: &[u8] = &[];
        if beyond > 0 {
            let all = c.0;
            let mut total: usize = 0;
            for _ in 0..run_count {
                let more = take_uvarint(&mut c.0)?.checked_sub(1)?;
                total = total.checked_add(usize::try_from(more).ok()?)?;
            }
            if total != beyond {
                return None;
            }
            run_counts = &all[..all.len() - c.0.len()];
        }
        let values_len = run_count.checked_add(beyond)?.checked_mul(8)?;
        let (timestamps, values) = c.0.split_at(c.0.len().checked_sub(values_len)?);
        Some(FloatColumn { ids, run_counts, timestamps, values, base })
    }

    /// Validates a column, including its timestamps.
    pub(crate) fn check(bytes: &[u8], base: i64) -> Option<ColumnSummary> {
        let column = FloatColumn::read(bytes, base)?;
        let sample_count = column.sample_count();
        let mut left = sample_count as u64;
        let mut mint = i64::MAX;
        let mut maxt = i64::MIN;
        let mut timestamps = Timestamps::new(column.timestamps, base);
        while left > 0 {
            let (at, more) = timestamps.take_run()?;
            left = left.checked_sub(more.checked_add(1)?)?;
            mint = mint.min(at);
            maxt = maxt.max(at);
        }
        timestamps.bytes.is_empty().then_some(ColumnSummary { sample_count, mint, maxt })
    }

    /// Number of runs, which is at least the number of series.
    pub fn run_count(&self) -> usize {
        self.ids.len() / 16
    }

    pub(crate) fn sample_count(&self) -> usize {
        self.values.len() / 8
    }

    /// Calls `f` for each run, in order, with its samples as (timestamp in ms, value).
    #[inline]
    pub fn for_each_run(&self, mut f: impl FnMut(SeriesId, &mut dyn Iterator<Item = (i64, f64)>)) {
        let mut counts = self.run_counts;
        let mut timestamps = Timestamps::new(self.timestamps, self.base);
        let mut values = self.values.as_chunks().0.iter();
        for id in self.ids() {
            let mut left = if counts.is_empty() { 1 } else { take_uvarint(&mut counts).expect("checked") };
            let mut samples = std::iter::from_fn(|| {
                left = left.checked_sub(1)?;
                let t = timestamps.take().expect("checked");
                let v = values.next().expect("checked");
                Some((t, f64::from_le_bytes(*v)))
            });
            f(id, &mut samples);
            // `f` may not have read all samples of the run.
            samples.by_ref().for_each(drop);
        }
    }

    /// The series of the column, in order. A series may occur several times.
    pub fn ids(&self) -> impl Iterator<Item = SeriesId> + use<'a> {
        self.ids.as_chunks().0.iter().map(|b| SeriesId(u128::from_le_bytes(*b)))
    }
}
