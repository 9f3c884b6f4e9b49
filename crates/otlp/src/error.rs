//! Why a request, or a part of it, is not stored. Where Prometheus has a text, it is the same.

use std::fmt;

use model::HistogramError;
use model::quote::Quoted;
use protowire::Malformed;

/// Maximum number of bytes of a name that an error shows.
const EXCERPT_BYTES_MAX: usize = 200;

/// Why nothing of a request is stored.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    Protobuf(#[from] Malformed),
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// The request's [`TranslationMemory`](crate::TranslationMemory) was not granted more memory.
    #[error("the request needs too much memory")]
    MemoryLimit,
}

/// Why a resource, scope, metric or point is left out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Invalid {
    #[error("could not get aggregation temporality for {0} as it has unsupported metric type Empty")]
    NoType(Excerpt),
    #[error("invalid temporality and type combination for metric {}", .0.quoted())]
    Temporality(Excerpt),
    #[error("empty data points. {0} is dropped")]
    NoPoints(Excerpt),
    #[error("a point of metric {} has no value", .0.quoted())]
    NoValue(Excerpt),
    #[error("normalization for metric {} resulted in empty name", .0.quoted())]
    EmptyMetricName(Excerpt),
    #[error("normalization for metric {} resulted in invalid name {}", .0.quoted(), .1.quoted())]
    MetricName(Excerpt, Excerpt),
    #[error("label name is empty")]
    EmptyLabelName,
    #[error("label name {} contains only underscores", .0.quoted())]
    OnlyUnderscores(Excerpt),
    #[error("normalization for label name {} resulted in invalid name {}", .0.quoted(), .1.quoted())]
    LabelName(Excerpt, Excerpt),
    #[error("cannot convert exponential to native histogram. Scale must be >= -4, was {0}")]
    Scale(i32),
    #[error("the index of a histogram's bucket has more than 32 bits")]
    BucketIndex,
    #[error(transparent)]
    Histogram(#[from] HistogramError),
    #[error("unsupported exemplar value type: Empty")]
    ExemplarValue,
    #[error("more than {1} {0}")]
    TooMany(&'static str, usize),
    #[error("the totals of delta metrics use all their {0} bytes; send cumulative metrics")]
    TotalsFull(usize),
}

/// An error of the whole request, or of a part.
#[derive(Debug)]
pub(crate) enum TranslationError {
    Request(RequestError),
    /// Boxed, so that the results of functions that run for each attribute stay small.
    Invalid(Box<Invalid>),
}

impl From<RequestError> for TranslationError {
    fn from(e: RequestError) -> TranslationError {
        TranslationError::Request(e)
    }
}

impl From<Malformed> for TranslationError {
    fn from(e: Malformed) -> TranslationError {
        TranslationError::Request(e.into())
    }
}

impl From<Invalid> for TranslationError {
    fn from(e: Invalid) -> TranslationError {
        TranslationError::Invalid(Box::new(e))
    }
}

/// The beginning of a name from a request.
#[derive(Debug)]
pub(crate) struct Excerpt(Vec<u8>);

impl Excerpt {
    pub(crate) fn new(name: &[u8]) -> Excerpt {
        Excerpt(name[..name.len().min(EXCERPT_BYTES_MAX)].to_vec())
    }

    fn quoted(&self) -> Quoted<'_> {
        Quoted(&self.0)
    }
}

impl fmt::Display for Excerpt {
    /// Prints the excerpt escaped, but without quotes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = self.quoted().to_string();
        f.write_str(&quoted[1..quoted.len() - 1])
    }
}
