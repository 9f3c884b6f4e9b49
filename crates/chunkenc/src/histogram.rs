//! Chunks of native histograms: with integer counts (`EncHistogram`, 2) and float counts (`EncFloatHistogram`, 3),
//! identical to `tsdb/chunkenc` of Prometheus 3.14 bit by bit. Variants with start timestamps are in `starts.rs`.
//!
//! ```text
//! u16 number of samples · 2 bits counter reset information · 6 bits 0 · bits:
//! layout        width of the zero bucket, schema, spans of both sides, custom bounds: the same for all samples
//! first sample  time, count, zero count, sum, buckets
//! later ones    time, count, zero count as changes of change, sum as differing bits, buckets as changes of change
//! ```
//! Buckets of integer histograms are stored as the difference from the previous bucket. Float histograms store counts
//! and buckets like the sum. A staleness marker has no buckets, and only other markers can follow it. If a histogram
//! has buckets that the layout lacks, the chunk is encoded again. If it lacks empty buckets of the layout, they are
//! added.

mod build;
mod decode;
mod layout;
mod sample;
mod spans;
mod starts;
mod value;

pub use build::{Builder, FloatHistogramBuilder, HistogramBuilder, NeedsNewChunk};
pub use decode::{HistogramSamples, HistogramSkimmer, IntegerHistogramSamples, SkimmedHistogram};
pub use sample::ChunkHistogram;
use starts::Header;

/// Length of the header.
const HEADER_BYTES: usize = 3;

/// Offset of the header byte with the counter reset information.
const RESET_AT: usize = 2;

/// What a chunk's header says about a counter reset between the previous chunk and this one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CounterReset {
    /// The previous chunk must be compared.
    #[default]
    Unknown,
    /// There was no reset.
    NotReset,
    /// There was a reset.
    Reset,
    /// The histograms are gauges.
    Gauge,
}

impl CounterReset {
    /// Reads the information from a chunk without start timestamps. Returns `Unknown` if the chunk is too short.
    pub fn from_chunk(bytes: &[u8]) -> CounterReset {
        Header::Plain.counter_reset(bytes)
    }

    fn from_byte(byte: u8) -> CounterReset {
        match byte >> 6 {
            0 => CounterReset::Unknown,
            1 => CounterReset::NotReset,
            2 => CounterReset::Reset,
            _ => CounterReset::Gauge,
        }
    }

    fn byte(self) -> u8 {
        let bits = match self {
            CounterReset::Unknown => 0,
            CounterReset::NotReset => 1,
            CounterReset::Reset => 2,
            CounterReset::Gauge => 3,
        };
        bits << 6
    }
}

#[cfg(test)]
mod tests;
