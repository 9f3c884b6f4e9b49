//! Encodes the skeleton of a run of floats.

use model::varint::zigzag;
use zstd::bulk::Compressor;

use super::cells::{cells, choose};
use super::columns;
use super::{HAS_FALLS, NO_SCALE, two_sum};
use crate::Scale;

/// A skeleton that keeps more than one in this many samples saves too little.
const SAMPLES_PER_KEPT_MIN: usize = 3;
/// Keeps the arithmetic on timestamps from overflowing.
const TIMESTAMP_MAX: i64 = 1 << 60;
/// The scrape interval is the median of the distances between this many first samples.
const INTERVAL_SAMPLES: usize = 32;

/// Encodes skeletons, and reuses its buffers for the next one.
#[derive(Default)]
pub struct SkeletonEncoder {
    zstd: Compressor<'static>,
    is_kept: Vec<bool>,
    ts: Vec<i64>,
    values: Vec<f64>,
    omitting: Vec<OmittingCell>,
    integers: Vec<i64>,
    columns: Vec<u8>,
}

/// A cell with omitted samples.
struct OmittingCell {
    /// Index of its first sample among the kept ones.
    first: usize,
    count: usize,
    sum: (f64, f64),
}

impl SkeletonEncoder {
    /// The skeleton of these samples. `None` if it would keep too many, or if the timestamps do not ascend.
    pub fn encode(&mut self, ts: &[i64], values: &[f64]) -> Option<Vec<u8>> {
        assert_eq!(ts.len(), values.len());
        let is_in_range = -TIMESTAMP_MAX < *ts.first()? && *ts.last()? < TIMESTAMP_MAX;
        if !is_in_range || u32::try_from(ts.len()).is_err() || !ts.is_sorted_by(|a, b| a < b) {
            return None;
        }
        let has_falls = choose(ts, values, &mut self.is_kept);
        self.split(ts, values);
        let kept = u16::try_from(self.ts.len()).ok().filter(|_| self.ts.len() * SAMPLES_PER_KEPT_MIN <= ts.len())?;
        let interval = interval(ts);

        self.columns.clear();
        self.put_times(interval);
        let (scale, first_value) = self.put_values();
        self.put_cells();
        let samples = self.zstd.compress(&self.columns).ok()?;
        self.columns.clear();
        let scale_of_sums = self.put_sums(scale);
        let sums = self.zstd.compress(&self.columns).ok()?;

        let digits = |scale: Option<Scale>| scale.map_or(NO_SCALE, Scale::digits);
        let mut out = Vec::from(kept.to_be_bytes());
        out.extend([if has_falls { HAS_FALLS } else { 0 }, digits(scale), digits(scale_of_sums)]);
        out.extend(u16::try_from(self.omitting.len()).expect("each cell keeps a sample").to_be_bytes());
        out.extend(interval.to_be_bytes());
        out.extend(ts[0].to_be_bytes());
        out.extend(first_value.to_be_bytes());
        out.extend(u32::try_from(samples.len()).expect("at most 65,535 samples").to_be_bytes());
        out.extend(samples);
        out.extend(sums);
        Some(out)
    }

    /// Separates the kept samples from the omitted ones.
    fn split(&mut self, ts: &[i64], values: &[f64]) {
        self.ts.clear();
        self.values.clear();
        self.omitting.clear();
        for cell in cells(ts) {
            let mut omitting = OmittingCell { first: self.ts.len(), count: 0, sum: (0.0, 0.0) };
            for at in cell {
                if self.is_kept[at] {
                    self.ts.push(ts[at]);
                    self.values.push(values[at]);
                } else {
                    let (sum, error) = two_sum(omitting.sum.0, values[at]);
                    omitting.sum = (sum, omitting.sum.1 + error);
                    omitting.count += 1;
                }
            }
            if omitting.count > 0 {
                self.omitting.push(omitting);
            }
        }
    }

    /// Each distance is a number of intervals and a rest, which is the jitter of the scrapes.
    fn put_times(&mut self, interval: u32) {
        let interval = i64::from(interval);
        let distances = self.ts.windows(2).map(|pair| pair[1] - pair[0]);
        let intervals = |distance: i64| (distance + interval / 2) / interval;
        columns::put(distances.clone().map(|d| intervals(d).cast_unsigned()), &mut self.columns);
        columns::put(distances.map(|d| zigzag(d - intervals(d) * interval)), &mut self.columns);
    }

    /// Returns the scale, and the first value as an integer.
    fn put_values(&mut self) -> (Option<Scale>, i64) {
        let scale = Scale::find(&self.values, &mut self.integers);
        if scale.is_none() {
            self.integers.clear();
            self.integers.extend(self.values.iter().map(|v| v.to_bits().cast_signed()));
        }
        put_differences(&self.integers, &mut self.columns);
        (scale, self.integers[0])
    }

    fn put_cells(&mut self) {
        self.integers.clear();
        self.integers.push(0);
        self.integers.extend(self.omitting.iter().map(|cell| cell.first as i64));
        put_differences(&self.integers, &mut self.columns);
        columns::put(self.omitting.iter().map(|cell| cell.count as u64), &mut self.columns);
    }

    /// Each sum is a number of the returned scale and a small rest, whose bits are mostly zero.
    fn put_sums(&mut self, scale: Option<Scale>) -> Option<Scale> {
        let scaled = |scale| self.omitting.iter().map(|cell| scaled_sum(cell.sum, scale)).collect::<Option<Vec<_>>>();
        let (scale, sums) = match scale.and_then(scaled) {
            Some(sums) => (scale, sums),
            None => (None, self.omitting.iter().map(|cell| (cell.sum.0.to_bits().cast_signed(), cell.sum.1)).collect()),
        };
        self.integers.clear();
        self.integers.push(0);
        self.integers.extend(sums.iter().map(|(integer, _)| *integer));
        put_differences(&self.integers, &mut self.columns);
        columns::put(sums.iter().map(|(_, rest)| rest.to_bits().swap_bytes()), &mut self.columns);
        scale
    }
}

fn interval(ts: &[i64]) -> u32 {
    let mut distances: Vec<i64> = ts.windows(2).take(INTERVAL_SAMPLES).map(|pair| pair[1] - pair[0]).collect();
    distances.sort_unstable();
    u32::try_from(distances[distances.len() / 2]).unwrap_or(u32::MAX)
}

fn put_differences(integers: &[i64], out: &mut Vec<u8>) {
    columns::put(integers.windows(2).map(|pair| zigzag(pair[1].wrapping_sub(pair[0]))), out);
}

/// The nearest number of the scale, and the rest. `None` if the two would be less exact than `sum`.
fn scaled_sum(sum: (f64, f64), scale: Scale) -> Option<(i64, f64)> {
    let integer = (sum.0 / scale.to_float(1)).round() as i64;
    let (difference, first_error) = two_sum(sum.0, -scale.to_float(integer));
    let (rest, second_error) = two_sum(difference, sum.1);
    (first_error == 0.0 && second_error == 0.0).then_some((integer, rest))
}
