//! Prometheus' chunk encodings, identical to `tsdb/chunkenc` of Prometheus 3.14 bit by bit: floats (`EncXOR`,
//! `EncXOR2`) and native histograms with integer and float counts (`EncHistogram`, `EncFloatHistogram`).
//!
//! A chunk is a big-endian `u16` count followed by a bit stream, most significant bit first. This crate only encodes
//! and decodes. Files, checksums and size limits belong to the crates that store chunks.

mod bits;
pub mod cursor;
mod error;
mod histogram;
mod packed;
mod scale;
mod skeleton;
mod varbit;
mod xor;
mod xor2;

#[doc(hidden)]
pub mod fuzzing;

pub use error::DecodeError;
pub use histogram::{
    Builder, ChunkHistogram, CounterReset, FloatHistogramBuilder, HistogramBuilder, HistogramSamples, HistogramSkimmer,
    IntegerHistogramSamples, NeedsNewChunk, SkimmedHistogram,
};
pub use packed::{
    PACKED_SAMPLES_MAX, PackedValues, Packer, decode_packed, decode_packed_in, decode_packed_times, put_level_run,
};
pub use scale::Scale;
pub use skeleton::{
    CELL_MS, CELL_TAIL_MS, Omitted, OmittedSums, SkeletonEncoder, decode_skeleton, skeleton_has_falls, two_sum,
};
pub use xor::{SAMPLES_PER_CHUNK_MAX, XorDecoder, XorEncoder, XorState, decode_many_xor, decode_xor};
pub use xor2::{StartSample, Xor2Decoder, Xor2Encoder, decode_xor2};
