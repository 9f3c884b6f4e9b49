//! Cuts the samples of a query's windows out of rows. A row spans hours, of which short windows in long steps need minutes.
//! The rest then crosses no network, and the engine does not have to scan it.

use std::ops::Range;

use chunkenc::{DecodeError, PackedValues, XorEncoder, decode_packed_times};
use model::TimestampMs;
use storage::{Chunk, ChunkEncoding, StepWindows};

/// Rows are cut only if a window is at most the step divided by this number. For wider windows, encoding their samples
/// costs more than it saves.
const PARTS_MIN: i64 = 8;

/// Works on the rows that share one list of timestamps at a time, and reuses its memory.
pub(super) struct SparseRows {
    windows: StepWindows,
    times: Vec<i64>,
    /// For each window with samples, their positions in `times`.
    selected: Vec<Range<usize>>,
    values: Vec<f64>,
}

impl SparseRows {
    /// `None` if the windows need too much of a row.
    pub(super) fn new(windows: StepWindows) -> Option<SparseRows> {
        let [_, step, _, width] = windows.numbers();
        let rows = SparseRows { windows, times: Vec::new(), selected: Vec::new(), values: Vec::new() };
        (width <= step / PARTS_MIN).then_some(rows)
    }

    /// Finds the windows among the timestamps of the next rows. Returns false if those cannot be decoded.
    pub(super) fn select(&mut self, encoded: &[u8], count: u16) -> bool {
        self.times.clear();
        self.selected.clear();
        if decode_packed_times(encoded, count, &mut self.times).is_err() {
            return false;
        }
        let [first_end, step, steps, width] = self.windows.numbers();
        let last_end = first_end + (steps - 1) * step;
        let mut from = 0;
        while let Some(t) = self.times.get(from).copied().filter(|t| *t <= last_end) {
            // The end of the first window that does not end before this sample.
            let end = if t <= first_end { first_end } else { t + (first_end - t).rem_euclid(step) };
            let to = from + 1 + self.times[from + 1..].partition_point(|t| *t <= end);
            let start = from + self.times[from..to].partition_point(|t| *t <= end - width);
            if start < to {
                self.selected.push(start..to);
            }
            from = to;
        }
        true
    }

    /// The selected samples of a row, or `None` without any. `values` is its packed chunk up to the timestamps.
    pub(super) fn chunk(&mut self, values: &[u8]) -> Result<Option<Chunk>, DecodeError> {
        let (Some(first), Some(last)) = (self.selected.first(), self.selected.last()) else { return Ok(None) };
        self.values.clear();
        PackedValues::split(values)?.0.decode(first.start..last.end, &mut self.values)?;
        let mut encoder = XorEncoder::new();
        for at in self.selected.iter().cloned().flatten() {
            encoder.append(self.times[at], self.values[at - first.start]);
        }
        let mint = TimestampMs(self.times[first.start]);
        let maxt = TimestampMs(self.times[last.end - 1]);
        Ok(Some(Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() }))
    }
}
