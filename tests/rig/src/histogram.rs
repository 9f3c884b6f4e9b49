//! Encodes native histograms for remote write 1.0. Source of the format: prometheus/prompb/types.proto.

use harness::protobuf::{put_bytes, put_double, put_varint, put_whole, zigzag};

/// The schema of histograms with custom buckets.
pub const CUSTOM: i32 = -53;

/// The counter reset hint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hint {
    Unknown,
    Gauge,
}

/// Consecutive buckets on one side of zero.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Buckets {
    /// Index of the first bucket.
    pub first: i32,
    pub counts: Vec<f64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    /// Timestamp in milliseconds.
    pub at_ms: i64,
    /// -4 to 8, or [`CUSTOM`].
    pub schema: i32,
    /// Whether it is a float histogram.
    pub floats: bool,
    pub hint: Hint,
    /// Sum of all observations.
    pub sum: f64,
    pub zero_threshold: f64,
    pub zero_count: f64,
    /// Buckets above zero, or all custom buckets.
    pub positive: Buckets,
    pub negative: Buckets,
    /// Upper bounds of custom buckets.
    pub bounds: Vec<f64>,
}

impl Histogram {
    /// The number of observations.
    pub fn count(&self) -> f64 {
        let sides = self.positive.counts.iter().chain(&self.negative.counts);
        self.zero_count + sides.sum::<f64>()
    }

    /// The protobuf message.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.floats {
            put_double(&mut out, 2, self.count());
        } else {
            put_whole(&mut out, 1, self.count() as u64);
        }
        put_double(&mut out, 3, self.sum);
        put_whole(&mut out, 4, zigzag(i64::from(self.schema)));
        put_double(&mut out, 5, self.zero_threshold);
        if self.floats {
            put_double(&mut out, 7, self.zero_count);
        } else {
            put_whole(&mut out, 6, self.zero_count as u64);
        }
        for (side, spans, deltas, counts) in [(&self.negative, 8, 9, 10), (&self.positive, 11, 12, 13)] {
            self.put_side(&mut out, side, [spans, deltas, counts]);
        }
        put_whole(&mut out, 14, if self.hint == Hint::Gauge { 3 } else { 0 });
        put_whole(&mut out, 15, self.at_ms.cast_unsigned());
        if !self.bounds.is_empty() {
            let packed = self.bounds.iter().flat_map(|bound| bound.to_bits().to_le_bytes()).collect::<Vec<_>>();
            put_bytes(&mut out, 16, &packed);
        }
        out
    }

    /// Writes the spans of buckets that are not empty, and their counts.
    fn put_side(&self, out: &mut Vec<u8>, side: &Buckets, [spans, deltas, counts]: [u64; 3]) {
        let filled: Vec<(i32, f64)> =
            (side.first..).zip(side.counts.iter().copied()).filter(|(_, count)| *count != 0.0).collect();
        let mut runs: Vec<(i32, u64)> = Vec::new();
        let mut next = 0;
        for (index, _) in &filled {
            match runs.last_mut() {
                Some((_, length)) if *index == next => *length += 1,
                _ => runs.push((index - next, 1)),
            }
            next = index + 1;
        }
        for (offset, length) in runs {
            let mut span = Vec::new();
            put_whole(&mut span, 1, zigzag(i64::from(offset)));
            put_whole(&mut span, 2, length);
            put_bytes(out, spans, &span);
        }
        let mut packed = Vec::new();
        let mut before = 0.0;
        for (_, count) in &filled {
            if self.floats {
                packed.extend_from_slice(&count.to_bits().to_le_bytes());
            } else {
                put_varint(&mut packed, zigzag((count - before) as i64));
                before = *count;
            }
        }
        put_bytes(out, if self.floats { counts } else { deltas }, &packed);
    }
}
