//! The result of appending samples.

use model::{Labels, SeriesId};

/// The cause of an error. It determines HTTP status, gRPC code and whether a retry is useful.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    /// The request is invalid, and would fail again.
    Caller,
    /// A limit was reached. A retry may succeed.
    Overload,
    /// A component is down, starting or stopping. A retry may succeed.
    Unavailable,
    /// Stored data is corrupt.
    Corrupt,
}

/// Why a sample or series was rejected permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RejectReason {
    /// The sample is older than the accepted window.
    TooOld,
    /// The time range is closed: its block was written.
    Closed,
    /// The sample is more than ten minutes in the future.
    TooFarInFuture,
    /// The labels are invalid: missing name, duplicates, too many, too long, or not UTF-8.
    InvalidLabels,
    /// Counts, spans or bounds of a native histogram are inconsistent.
    InvalidHistogram,
    /// The exemplar is invalid.
    InvalidExemplar,
    /// The series is new, and the ingesters have no capacity for more series of its metric.
    SeriesLimit,
    /// The series belongs to an HA pair whose name is too long, or for which there is no capacity.
    HaPair,
    /// The sample was routed to a tenant that is above its rate limit.
    RateLimit,
}

impl RejectReason {
    /// The label value in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            RejectReason::TooOld => "too_old",
            RejectReason::Closed => "closed",
            RejectReason::TooFarInFuture => "too_far_in_future",
            RejectReason::InvalidLabels => "invalid_labels",
            RejectReason::InvalidHistogram => "invalid_histogram",
            RejectReason::InvalidExemplar => "invalid_exemplar",
            RejectReason::SeriesLimit => "series_limit",
            RejectReason::HaPair => "ha_pair",
            RejectReason::RateLimit => "max_samples_per_second",
        }
    }
}

/// Samples that were rejected permanently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The reason that all these samples have in common.
    pub reason: RejectReason,
    /// Number of samples.
    pub sample_count: u64,
    /// A description of one of the samples.
    pub example: String,
    /// The series of that sample, unless `example` names it.
    pub series: Option<Labels>,
}

impl Rejection {
    /// A rejection without a series.
    pub fn new(reason: RejectReason, sample_count: u64, example: String) -> Rejection {
        Rejection { reason, sample_count, example, series: None }
    }

    /// Adds the series to a message, in Prometheus' words.
    pub fn with_series(&self, message: &str) -> String {
        match &self.series {
            Some(labels) => format!("{message} for series {}", limits::quote(&labels.to_string())),
            None => message.to_owned(),
        }
    }

    /// The example with its series.
    pub fn describe(&self) -> String {
        self.with_series(&self.example)
    }
}

/// The result of an append.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppendOutcome {
    /// Number of samples that are durable now.
    pub stored_samples: u64,
    /// Number of native histograms among the stored samples.
    pub stored_histograms: u64,
    /// Number of exemplars that were stored.
    pub stored_exemplars: u64,
    /// Permanently rejected samples, by reason.
    pub rejections: Vec<Rejection>,
    /// The series that were rejected with [`RejectReason::SeriesLimit`].
    pub limited_series: Vec<SeriesId>,
}

/// Why no sample is known to be durable. A retry is safe, and useful unless the request is malformed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    /// The request cannot be parsed. Nothing was stored.
    #[error("{0}")]
    Malformed(String),
    /// An ingester has reached its limit for bytes in flight, or has no memory left.
    #[error("{}", overload_message(*limit_bytes))]
    Overload {
        /// The limit in bytes. It is 0 while an ingester has no memory left.
        limit_bytes: usize,
    },
    /// The writer has reached its own limit for bytes in flight, because replicas do not respond in time.
    #[error("{}", overload_message(*limit_bytes))]
    Backpressure {
        /// The limit in bytes.
        limit_bytes: usize,
    },
    /// The component is not ready or stopping, or the disk fails.
    #[error("ingester unavailable: {0}")]
    Unavailable(String),
}

fn overload_message(limit_bytes: usize) -> String {
    match limit_bytes {
        0 => "an ingester has nearly used up --memory.limit, or its share for old samples".to_owned(),
        _ => format!("too many bytes in flight (limit {limit_bytes})"),
    }
}

impl AppendError {
    /// The class of the error, which determines whether a retry is useful.
    pub fn class(&self) -> ErrorClass {
        match self {
            AppendError::Malformed(_) => ErrorClass::Caller,
            AppendError::Overload { .. } | AppendError::Backpressure { .. } => ErrorClass::Overload,
            AppendError::Unavailable(_) => ErrorClass::Unavailable,
        }
    }
}
