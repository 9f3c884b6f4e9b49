//! Errors of planning and evaluation. The texts are Prometheus', as far as it has the same error.

use ::limits::quote;
use model::{Labels, TimestampMs};
use promql::numbers::format_fixed;
use storage::ErrorClass;

use super::format::{go_g, go_quote};

/// Why a duration expression is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationProblem {
    /// The result is NaN or infinite.
    #[error("duration is NaN or infinite")]
    NotFinite,
    /// Zero or negative, although the duration must be positive.
    #[error("duration must be greater than 0")]
    NotPositive,
    /// Does not fit into 64-bit nanoseconds.
    #[error("duration is out of range")]
    OutOfRange,
    /// `/ 0`.
    #[error("division by zero")]
    DivisionByZero,
    /// `% 0`.
    #[error("modulo by zero")]
    ModuloByZero,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum QueryError {
    /// A range query of an expression without a value per step.
    #[error("invalid expression type {found:?} for range query, must be Scalar or instant Vector")]
    NotForRangeQuery {
        /// The type of the expression, as Prometheus calls it.
        found: &'static str,
    },
    /// A duration expression without a valid value.
    #[error("{start}:{end}: {problem}")]
    Duration {
        /// Offset of the first byte of the expression.
        start: usize,
        /// Offset of the byte after it.
        end: usize,
        problem: DurationProblem,
    },
    /// The query exceeds [`Limits::samples_max`](super::Limits).
    #[error("query processing would load too many samples into memory in query execution")]
    TooManySamples,
    /// Replaces [`QueryError::TooManySamples`] if that limit was a tenant's.
    #[error(
        "query processing would load too many samples into memory in query execution: max_samples_per_query of tenant \
         {tenant} is {limit}"
    )]
    TooManySamplesOfTenant { tenant: String, limit: u64 },
    /// The query exceeds [`Limits::series_max`](super::Limits).
    #[error("query processing would load too many series into memory in query execution")]
    TooManySeries,
    /// The query exceeds [`Limits::chunk_bytes_max`](super::Limits).
    #[error("query processing would load too many bytes into memory in query execution")]
    TooManyBytes,
    /// The query alone exceeds its budget of memory.
    #[error(
        "the query needs more than the {limit_mib} MiB that queries may take of --memory.limit: select fewer series, or \
         use a larger step"
    )]
    TooMuchMemory { limit_mib: u64 },
    /// Other queries hold the rest of the budget.
    #[error("other queries use the {limit_mib} MiB that queries may take of --memory.limit: try again")]
    MemoryInUse { limit_mib: u64 },
    /// The process has no memory left for queries, whatever they have reserved.
    #[error("the process has nearly used up --memory.limit: try again, select fewer series, or use a larger step")]
    MemoryExhausted,
    /// `label_join` or `label_replace` makes labels that no series could have.
    #[error("{function} makes labels of more than {bytes_max} bytes")]
    LabelsTooLong { function: &'static str, bytes_max: usize },
    /// The query must be evaluated in [`Slices`](super::Slices).
    #[error("the series of the query have values at few of its steps")]
    Sparse,
    /// The query exceeds [`Limits::steps_max`](super::Limits).
    #[error(
        "exceeded maximum resolution of {} points per timeseries. Try decreasing the query resolution (?step=XX)",
        with_commas(*.0)
    )]
    TooManySteps(u64),
    /// The client gave up.
    #[error("query was canceled in expression evaluation")]
    Canceled,
    /// The deadline passed.
    #[error("query timed out in expression evaluation")]
    TimedOut,
    /// Two series of one vector have the same labels.
    #[error("vector cannot contain metrics with the same labelset")]
    DuplicateLabelset,
    /// In a pipeline, a float series and a histogram series got the same labels. Plan again with `keeps_relabelled`
    /// to get Prometheus' result.
    #[error("vector cannot contain metrics with the same labelset")]
    MixedKinds,
    /// A series has `__type__` or `__unit__`. These are dropped with the name, so series may get the same labels.
    /// Plan again with `types_vary` to get Prometheus' result.
    #[error("series of one name may have several types")]
    TypesVary,
    /// A skeleton overlaps another chunk, is corrupt, or belongs to a series with histograms. Plan again without
    /// skeletons to get Prometheus' result.
    #[error("a skeleton cannot stand for the samples of its series")]
    Skeleton,
    /// A series that a join would drop has histograms, or a row does not satisfy the matchers of its selector. Plan
    /// again without `narrows_joins` to get Prometheus' result.
    #[error("the join needs all series of both sides")]
    Narrowed,
    /// The annotations of a partitioned part depend on all partitions. Plan again without partitions to get
    /// Prometheus' result.
    #[error("the query has to be evaluated whole")]
    NeedsWholeInput,
    /// A series has several samples in an expression with one value for all steps.
    #[error("unexpected number of samples")]
    SeveralSamples,
    /// The side of a join that may have one series per match group has several.
    #[error(
        "found duplicate series for the match group {group} on the {side} hand-side of the operation: [{first}, \
         {second}];many-to-many matching not allowed: matching labels must be unique on one side"
    )]
    ManyToMany {
        /// Labels of the match group.
        group: Labels,
        /// `left` or `right`.
        side: &'static str,
        /// Labels of one of the series.
        first: Labels,
        /// Labels of another.
        second: Labels,
    },
    /// In a one-to-one operation, several series of the left side match one of the right.
    #[error("multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)")]
    ManyToOneNotExplicit,
    /// Series of the "many" side give the same result labels.
    #[error("multiple matches for labels: grouping labels must ensure unique matches")]
    GroupingNotUnique,
    /// `x[5m] anchored` of histograms as the whole query.
    #[error("{modifier} modifier is not supported with histograms")]
    EdgesOfHistograms { modifier: &'static str },
    /// `topk(NaN, x)`.
    #[error("Parameter value is NaN")]
    ParameterNan,
    /// `limit_ratio(NaN, x)`.
    #[error("Ratio value is NaN")]
    RatioNan,
    /// `topk(-1e30, x)`.
    #[error("Scalar value {} underflows int64", go_g(*.0))]
    ScalarUnderflow(f64),
    /// `topk(1e30, x)`.
    #[error("Scalar value {} overflows int64", go_g(*.0))]
    ScalarOverflow(f64),
    /// `count_values("", x)`.
    #[error("invalid label name {}", quote(quoted))]
    InvalidLabelName {
        /// The name, in quotes.
        quoted: String,
    },
    /// An invalid regular expression in `label_replace`.
    #[error("invalid regular expression in label_replace(): {}", quote(.0))]
    InvalidRegexp(String),
    /// An invalid label name in `label_replace` or `label_join`.
    #[error("invalid {role} label name in {function}(): {}", quote(name))]
    InvalidLabel {
        /// `source` or `destination`.
        role: &'static str,
        function: &'static str,
        name: String,
    },
    /// A factor of `double_exponential_smoothing` that is not within (0, 1).
    #[error("invalid {name} factor. Expected: 0 < {symbol} < 1, got: {}", format_fixed(*value))]
    InvalidFactor {
        /// `smoothing` or `trend`.
        name: &'static str,
        /// `sf` or `tf`.
        symbol: &'static str,
        /// The value of the factor.
        value: f64,
    },
    /// `1 </ 2`
    #[error("operator {} not allowed for Scalar operations", go_quote(operator))]
    NotForScalars {
        /// The operator, which trims histograms.
        operator: &'static str,
    },
    /// `deriv(x[5m] smoothed)`
    #[error("{modifier} modifier can only be used with: {functions} - not with {function}")]
    EdgesNotAllowed {
        /// `anchored` or `smoothed`.
        modifier: &'static str,
        /// The functions that support it.
        functions: String,
        /// The function that does not.
        function: &'static str,
    },
    /// As Prometheus: `topk(scalar(rate((x[5m]))), y)` fails in a range query, because parentheses in a parameter are
    /// not removed.
    #[error("cannot do range evaluation of matrix selector")]
    RangeInParentheses,
    /// Like [`QueryError::RangeInParentheses`], in an instant query, in which Prometheus panics.
    #[error("{function}() takes no range vector in parentheses within the parameter of an aggregation")]
    HiddenRange { function: &'static str },
    /// `count_values("v", h / 0)` of histograms with custom buckets. Their text would contain a zero bucket.
    /// Prometheus panics.
    #[error("histograms with custom buckets have no zero bucket")]
    NoZeroBucket,
    /// Two info series with the same name and target have a sample at the same time.
    #[error("found duplicate series for info metric: existing {existing} @ {existing_at}, new {new} @ {new_at}")]
    DuplicateInfo {
        /// Labels of one of them.
        existing: Labels,
        /// Timestamp of its sample.
        existing_at: TimestampMs,
        /// Labels of the other.
        new: Labels,
        /// Timestamp of its sample.
        new_at: TimestampMs,
    },
    /// Two info series have different values for a label.
    #[error("conflicting label: {0}")]
    ConflictingInfoLabel(String),
    /// An info series with histograms.
    #[error("this should be an info metric, with float samples: {0}")]
    InfoHistogram(Labels),
    /// An expression that the parser should have rejected.
    #[error("unexpected expression: {0}")]
    Malformed(&'static str),
    /// A chunk that cannot be decoded.
    #[error("decode chunk of {labels} at {mint}")]
    Corrupt {
        /// Labels of the series.
        labels: Labels,
        /// Start time of the chunk.
        mint: TimestampMs,
        /// The decoding error.
        #[source]
        source: chunkenc::DecodeError,
    },
}

/// Formats a number as in `11,000`.
fn with_commas(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

impl From<::limits::Exceeded> for QueryError {
    fn from(error: ::limits::Exceeded) -> QueryError {
        use ::limits::Exceeded::{InUse, Process, TooLarge};
        match error {
            TooLarge { limit_bytes, .. } => QueryError::TooMuchMemory { limit_mib: limit_bytes as u64 >> 20 },
            InUse { limit_bytes, .. } => QueryError::MemoryInUse { limit_mib: limit_bytes as u64 >> 20 },
            Process { .. } => QueryError::MemoryExhausted,
        }
    }
}

impl QueryError {
    /// As Prometheus: whether the error is only raised when the expression is evaluated, although it follows from the
    /// text of the query.
    pub(crate) fn is_raised_during_evaluation(&self) -> bool {
        matches!(
            self,
            QueryError::InvalidLabelName { .. }
                | QueryError::InvalidRegexp(_)
                | QueryError::InvalidLabel { .. }
                | QueryError::EdgesNotAllowed { .. }
                | QueryError::NotForScalars { .. }
                | QueryError::RangeInParentheses
                | QueryError::HiddenRange { .. }
        )
    }

    /// Whether the error concerns the samples of a pipeline. Errors of earlier nodes take precedence over it.
    pub(crate) fn is_sample_error(&self) -> bool {
        matches!(
            self,
            QueryError::DuplicateLabelset | QueryError::InvalidFactor { .. } | QueryError::EdgesOfHistograms { .. }
        )
    }

    /// Whether the caller, the load or the data caused the error.
    pub fn class(&self) -> ErrorClass {
        match self {
            QueryError::Canceled
            | QueryError::TimedOut
            | QueryError::MemoryInUse { .. }
            | QueryError::MemoryExhausted => ErrorClass::Overload,
            QueryError::Corrupt { .. } => ErrorClass::Corrupt,
            _ => ErrorClass::Caller,
        }
    }
}
