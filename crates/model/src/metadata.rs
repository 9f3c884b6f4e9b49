//! Type, help and unit of a metric family.

use std::fmt;

/// The type of a metric family, as in the exposition formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MetricType {
    /// The source of the metric did not specify its type.
    #[default]
    Unknown,
    /// A value that only increases.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
    /// Buckets, sum and count of observations.
    Histogram,
    /// Buckets of current values.
    GaugeHistogram,
    /// Quantiles, sum and count of observations.
    Summary,
    /// Labels with the constant value 1.
    Info,
    /// One of several states.
    StateSet,
}

impl MetricType {
    /// Returns the type with this number in remote write 1.0 and 2.0 and in batches, which all use the same numbers.
    /// Unknown numbers give `Unknown`. Source: `MetricType` of `prompb/types.proto`.
    pub fn from_code(code: u64) -> MetricType {
        match code {
            1 => MetricType::Counter,
            2 => MetricType::Gauge,
            3 => MetricType::Histogram,
            4 => MetricType::GaugeHistogram,
            5 => MetricType::Summary,
            6 => MetricType::Info,
            7 => MetricType::StateSet,
            _ => MetricType::Unknown,
        }
    }

    /// The name in the HTTP API and in OpenMetrics.
    pub fn as_str(self) -> &'static str {
        match self {
            MetricType::Unknown => "unknown",
            MetricType::Counter => "counter",
            MetricType::Gauge => "gauge",
            MetricType::Histogram => "histogram",
            MetricType::GaugeHistogram => "gaugehistogram",
            MetricType::Summary => "summary",
            MetricType::Info => "info",
            MetricType::StateSet => "stateset",
        }
    }
}

impl fmt::Display for MetricType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Metadata of a metric family.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Metadata {
    /// The type that the source of the metric declares.
    pub metric_type: MetricType,
    /// What the metric measures, for users. May be empty.
    pub help: String,
    /// The unit of its values, such as `seconds`. May be empty.
    pub unit: String,
}
