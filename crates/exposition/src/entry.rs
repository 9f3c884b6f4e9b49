//! The entries of a body.

use std::borrow::Cow;

use model::{Exemplar, MetricType, TimestampMs};

use crate::labels::{LabelsError, LabelsScratch};
use crate::scan::Dialect;

/// An entry of a body. Native histograms are separate, see [`Lines`](crate::Lines).
#[derive(Clone, Debug)]
pub enum Entry<'a> {
    /// A sample of a series.
    Series(Series<'a>),
    /// The type of a family.
    Type {
        /// Name of the family without quotes. As Prometheus: escapes are not resolved.
        family: &'a [u8],
        metric_type: MetricType,
    },
    /// The help text of a family.
    Help {
        /// Name of the family, as in `Type`.
        family: &'a [u8],
        /// The text with escapes resolved.
        text: Cow<'a, str>,
    },
    /// The unit of a family; only in OpenMetrics.
    Unit {
        /// Name of the family, as in `Type`.
        family: &'a [u8],
        /// The unit, possibly empty.
        unit: &'a [u8],
    },
    /// Any other line that starts with `#`. Only in the text format.
    Comment(&'a [u8]),
}

/// A line with a sample.
#[derive(Clone, Debug)]
pub struct Series<'a> {
    pub(crate) text: &'a [u8],
    pub(crate) dialect: Dialect,
    pub(crate) metric_type: MetricType,
    pub sample: Sample,
}

impl<'a> Series<'a> {
    /// Name and labels as written, including blanks before the name. Equal texts are equal series, but not vice
    /// versa.
    pub fn text(&self) -> &'a [u8] {
        self.text
    }

    /// The type of the last `TYPE` line. It determines how `le` and `quantile` are normalised.
    pub fn metric_type(&self) -> MetricType {
        self.metric_type
    }

    /// Parses the labels into `scratch`. Resolves escapes, and normalises `le` of histograms and `quantile` of
    /// summaries.
    pub fn labels(&self, scratch: &mut LabelsScratch) -> Result<(), LabelsError> {
        scratch.read_series(self.text, self.dialect, self.metric_type)
    }
}

/// The part of a line after the series, without the exemplar. [`Parser::exemplar`](crate::Parser::exemplar) returns
/// that.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    /// The value. All NaNs have the same bits, which differ from the staleness marker.
    pub value: f64,
    /// The timestamp, if given.
    pub timestamp: Option<TimestampMs>,
}

/// An exemplar whose labels are not parsed yet.
#[derive(Clone, Copy, Debug)]
pub struct ExemplarText<'a> {
    pub(crate) text: &'a [u8],
    pub value: f64,
    /// The timestamp, if given.
    pub timestamp: Option<TimestampMs>,
}

impl<'a> ExemplarText<'a> {
    /// The labels as written, including the closing brace.
    pub fn text(&self) -> &'a [u8] {
        self.text
    }

    /// Parses the labels into `scratch`. As Prometheus: escapes are not resolved.
    pub fn labels(&self, scratch: &mut LabelsScratch) -> Result<(), LabelsError> {
        scratch.read_exemplar(self.text)
    }

    /// Converts to the type of the data model.
    pub fn to_exemplar(self, scratch: &mut LabelsScratch) -> Result<Exemplar, LabelsError> {
        self.labels(scratch)?;
        Ok(Exemplar { labels: scratch.to_labels()?, value: self.value, timestamp: self.timestamp })
    }
}
