//! The data model: labels, matchers, samples, native histograms, exemplars, time and identifiers.
//!
//! This crate does no I/O, reads no clock and has no serde formats; these belong to the crates that own them. Only
//! `labels.rs` uses `unsafe`, to return `&str` from bytes that its constructors took from `&str`. Checking UTF-8
//! again would take two thirds of the time for decoding a remote-write request.
#![warn(missing_docs)]

pub mod date;
mod exemplar;
#[doc(hidden)]
pub mod fuzzing;
mod go_bool;
pub mod go_math;
mod histogram;
mod histogram_resolution;
mod histogram_validation;
mod id;
mod integer_histogram;
mod label_order;
mod labels;
mod matcher;
mod metadata;
pub mod percent;
pub mod quote;
mod sample;
mod sample_value;
pub mod scrape_protocol;
pub mod text;
mod time;
pub mod varint;

pub use exemplar::{Exemplar, ExemplarSeries};
pub use go_bool::parse_bool;
pub use histogram::{
    Bucket, CombineOutcome, CounterResetHint, FloatHistogram, HistogramSum, MixedSchemas, Span, kahan, spans_match,
};
pub use histogram_resolution::{BucketCount, reduce_resolution};
pub use histogram_validation::{BUCKETS_MAX, HistogramError, Observations, SpanSide, check_layout};
pub use id::{PartitionId, SeriesId, TenantId};
pub use integer_histogram::{
    CUSTOM_BUCKETS_SCHEMA, Histogram, SCHEMA_MAX, SCHEMA_MIN, SCHEMA_RESERVED_MAX, SCHEMA_RESERVED_MIN,
};
pub use label_order::sort_by_labels;
pub use labels::{
    Label, Labels, LabelsBuilder, LabelsWriter, METRIC_NAME, PackedLabels, is_legacy_label_name, is_legacy_metric_name,
    write_label,
};
pub use matcher::{MatchOp, Matcher};
pub use metadata::{Metadata, MetricType};
pub use sample::{STALE_NAN_BITS, Sample, is_stale, join_values, stale_nan};
pub use sample_value::{SampleValue, join, join_histograms};
pub use time::{Clock, DurationMs, ParseDurationError, TimeRange, TimestampMs};
