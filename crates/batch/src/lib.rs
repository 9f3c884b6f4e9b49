//! The batch format, with which writers send samples, replicas append them to the write-ahead log (WAL), and nodes copy
//! them from each other. This is the plain form, which all code reads. Messages and the WAL may have the compact form
//! (`compact.rs`).
//!
//! Fixed integers are little-endian; `uvarint` is LEB128, `varint` the same of a zigzag number.
//!
//! ```text
//! batch   = version u8 (2) · group u32 · generation u64 · writer u64 · seq u64 · base timestamp i64
//!           · tenant_len u8 · tenant · section_count uvarint · section*
//! section = partition uvarint, ascending · columns u8, a bit per kind, starting with the lowest
//!           · (byte_len uvarint · column) for each bit that is set
//!   0 definitions  (id u128 · labels_len u32 · packed labels)*
//!   1 floats       run_count uvarint · samples minus runs uvarint · id u128 * runs
//!                  · samples per run uvarint * runs (omitted if each run has one sample)
//!                  · timestamps · value f64 * samples
//!   2 histograms   (id u128 · timestamp i64 · hint u8 · schema varint · zero width f64 · zero count uvarint · count uvarint
//!                  · sum f64 · positive spans · negative spans · buckets of all spans (varint of the
//!                  difference from the previous one) · bound count uvarint · bound f64 *)*
//!   3 float histograms   likewise, but zero count, count and buckets (absolute) are f64
//!   4 exemplars    (id u128 · timestamp i64 · value f64 · labels_len u32 · packed labels)*
//!   5 metadata     (type u8 · name, help, unit: u32 length and bytes each)*
//! timestamps = varint of the difference from the previous one, or from the base timestamp; after a difference of 0, a uvarint
//!              with the number of further samples that have the same timestamp
//! spans      = count uvarint · (offset varint · length uvarint)*
//! ```
//!
//! A batch is accepted as a whole or not at all. [`Batch::parse`] checks everything that applying it relies on, and
//! rejects unknown versions and kinds. A batch belongs to one tenant and contains each partition once. Usually a sample
//! takes 24 bytes, and a section 8 if its samples share one timestamp. Version 1 was never released, so it is rejected
//! like any other unknown version. This crate does no I/O and no admission.

mod build;
mod compact;
mod floats;
#[doc(hidden)]
pub mod fuzzing;
mod histogram;
mod join;
mod parse;
mod section;

pub use build::BatchBuilder;
pub use compact::{CompactBatch, DefinedSeries, SeriesIndex, ShortIdBytes};
pub use floats::FloatColumn;
pub use histogram::{HISTOGRAM_BYTES_MAX, HistogramEntry, HistogramIter, histogram_bytes_max};
pub use parse::{Batch, ParseError};
pub use section::{Definition, ExemplarEntry, MetadataEntry, Section, SectionColumn, Sections};

use model::TenantId;

/// Maximum length of a batch. Limits the memory for a message and for a WAL record.
pub const BATCH_BYTES_MAX: usize = 1 << 20;

/// Maximum length before the first section.
pub(crate) const HEADER_BYTES_MAX: usize = 1 + 4 + 8 + 8 + 8 + 8 + 1 + TenantId::BYTES_MAX + 5;

pub(crate) const VERSION: u8 = 2;

/// Kinds of columns: bits in a section's `columns`, which also define the order of columns.
pub(crate) mod kind {
    pub(crate) const DEFINITIONS: u8 = 0;
    pub(crate) const FLOATS: u8 = 1;
    pub(crate) const HISTOGRAMS: u8 = 2;
    pub(crate) const FLOAT_HISTOGRAMS: u8 = 3;
    pub(crate) const EXEMPLARS: u8 = 4;
    pub(crate) const METADATA: u8 = 5;
    pub(crate) const COUNT: u8 = 6;

    /// The kinds in a section, in order.
    pub(crate) fn in_section(columns: u8) -> impl Iterator<Item = u8> {
        (0..COUNT).filter(move |kind| columns >> kind & 1 == 1)
    }
}

/// Origin and destination of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    pub group: u32,
    /// The generation of the group that the writer knew.
    pub generation: u64,
    /// The writer process: a random number chosen when it started.
    pub writer: u64,
    /// The number that the writer gave this batch for this group.
    pub seq: u64,
}

/// Writes everything before the sections.
pub(crate) fn put_header(header: BatchHeader, tenant: &TenantId, base: i64, section_count: usize, out: &mut Vec<u8>) {
    let tenant = tenant.as_str();
    out.push(VERSION);
    out.extend_from_slice(&header.group.to_le_bytes());
    out.extend_from_slice(&header.generation.to_le_bytes());
    out.extend_from_slice(&header.writer.to_le_bytes());
    out.extend_from_slice(&header.seq.to_le_bytes());
    out.extend_from_slice(&base.to_le_bytes());
    out.push(u8::try_from(tenant.len()).expect("TenantId::BYTES_MAX is less than 256"));
    out.extend_from_slice(tenant.as_bytes());
    model::varint::put_uvarint(out, section_count as u64);
}
