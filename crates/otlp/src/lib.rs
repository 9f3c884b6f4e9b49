//! OpenTelemetry's protocol for metrics: decodes `ExportMetricsServiceRequest`, and translates it to series as
//! Prometheus 3.14 does.
//!
//! [`translate`] reads a message once and allocates nothing per point, except for native histograms, exemplars and
//! attributes that are maps. [`from_json`] turns JSON into such a message. A point that cannot be translated is left
//! out and described, and the others are kept. This crate does not handle HTTP or gzip, and reads no clock.
//!
//! Sources: `metrics.proto` and `common.proto` of opentelemetry-proto 1.10; `storage/remote/otlptranslator` of
//! Prometheus; prometheus/otlptranslator 1.0.

mod attributes;
mod buckets;
mod deltas;
mod error;
#[doc(hidden)]
pub mod fuzzing;
mod json;
mod labels;
mod message;
mod names;
mod samples;
mod translate;
mod translation_memory;

pub use deltas::DeltaTotals;
pub use error::RequestError;
pub use json::from_json;
pub use samples::{FamilyMetadata, OtlpSamples, TranslationReport};
pub use translate::{Deltas, TranslationSettings, translate};
pub use translation_memory::TranslationMemory;
