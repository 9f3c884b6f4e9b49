//! Writes bodies. Source of the notation: `text_create.go` and `openmetrics_create.go` of prometheus/common `expfmt`.
//!
//! The caller ensures that the lines of a family are adjacent, that a histogram has a `+Inf` bucket and that names
//! are valid.

use model::{MetricType, TimestampMs, is_legacy_label_name, is_legacy_metric_name};

use crate::negotiate::ResponseFormat;
use crate::number::{format_float, format_openmetrics_float};
use crate::{Escaping, escape_name};

/// The metadata lines of a family.
#[derive(Clone, Copy, Debug)]
pub struct Family<'a> {
    /// The name, as samples of a counter or gauge have it. For a counter it ends in `_total`.
    pub name: &'a str,
    /// The type. Types that the text format lacks become the nearest one.
    pub metric_type: MetricType,
    /// The help text. `None` differs from an empty text.
    pub help: Option<&'a str>,
    /// The unit. Only written in OpenMetrics, and only if the name ends with it.
    pub unit: Option<&'a str>,
}

/// A value of a sample.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Value {
    Float(f64),
    /// A count of events. OpenMetrics writes it without a decimal point.
    Count(u64),
}

/// An exemplar. The text format has none.
#[derive(Clone, Copy, Debug)]
pub struct ExemplarLine<'a> {
    /// The labels. Without any, nothing is written.
    pub labels: &'a [(&'a str, &'a str)],
    pub value: f64,
    pub timestamp: Option<TimestampMs>,
}

/// Writes a body, family by family.
#[derive(Clone, Debug)]
pub struct Encoder {
    response_format: ResponseFormat,
    escaping: Escaping,
    pub(crate) out: Vec<u8>,
}

impl Encoder {
    /// Creates an empty body.
    pub fn new(response_format: ResponseFormat, escaping: Escaping) -> Encoder {
        Encoder { response_format, escaping, out: Vec::new() }
    }

    /// Starts a family: writes its `HELP`, `TYPE` and `UNIT` lines.
    pub fn family(&mut self, family: &Family<'_>) {
        let name = escape_name(family.name, self.escaping);
        let base = match (self.is_openmetrics(), family.metric_type) {
            (true, MetricType::Counter) => name.strip_suffix("_total").unwrap_or(&name),
            _ => &name,
        };
        if let Some(help) = family.help {
            self.out.extend_from_slice(b"# HELP ");
            self.put_name(base);
            self.out.push(b' ');
            let quotes = self.is_openmetrics();
            self.put_escaped(help, quotes);
            self.out.push(b'\n');
        }
        self.out.extend_from_slice(b"# TYPE ");
        self.put_name(base);
        self.out.push(b' ');
        let word = self.type_word(family.metric_type, base.len() < name.len());
        self.out.extend_from_slice(word.as_bytes());
        self.out.push(b'\n');
        if let Some(unit) = family.unit.filter(|unit| self.is_openmetrics() && is_unit_of(unit, base)) {
            self.out.extend_from_slice(b"# UNIT ");
            self.put_name(base);
            self.out.push(b' ');
            self.out.extend_from_slice(unit.as_bytes());
            self.out.push(b'\n');
        }
    }

    /// Writes a line. `labels` must not contain the name, and are written in the given order. Values of `le` and
    /// `quantile` come from [`Encoder::float_label`].
    pub fn sample<'l>(
        &mut self,
        name: &str,
        labels: impl IntoIterator<Item = (&'l str, &'l str)>,
        value: Value,
        timestamp: Option<TimestampMs>,
        exemplar: Option<&ExemplarLine<'_>>,
    ) {
        self.put_series(name, labels);
        self.out.push(b' ');
        match value {
            Value::Float(value) => self.put_float(value),
            #[expect(clippy::cast_precision_loss, reason = "the text format writes counts as floats")]
            Value::Count(count) if !self.is_openmetrics() => self.put_float(count as f64),
            Value::Count(count) => self.out.extend_from_slice(count.to_string().as_bytes()),
        }
        if let Some(at) = timestamp {
            self.out.push(b' ');
            self.put_timestamp(at);
        }
        if let Some(exemplar) = exemplar.filter(|e| self.is_openmetrics() && !e.labels.is_empty()) {
            self.put_exemplar(exemplar);
        }
        self.out.push(b'\n');
    }

    /// Formats a float as the value of `le` or `quantile`.
    pub fn float_label(&self, value: f64) -> String {
        let mut out = Vec::new();
        put_float(&mut out, self.response_format, value);
        String::from_utf8(out).expect("floats are written in ASCII")
    }

    /// Number of bytes written.
    pub fn len(&self) -> usize {
        self.out.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// Returns the body, with `# EOF` if the format requires it.
    pub fn finish(mut self) -> Vec<u8> {
        if self.is_openmetrics() {
            self.out.extend_from_slice(b"# EOF\n");
        }
        self.out
    }

    fn is_openmetrics(&self) -> bool {
        match self.response_format {
            ResponseFormat::Text => false,
            ResponseFormat::OpenMetrics0_0_1 | ResponseFormat::OpenMetrics1_0_0 => true,
        }
    }

    fn type_word(&self, metric_type: MetricType, has_total: bool) -> &'static str {
        if self.is_openmetrics() {
            return match metric_type {
                // OpenMetrics requires `_total` for counters.
                MetricType::Counter if !has_total => "unknown",
                other => other.as_str(),
            };
        }
        match metric_type {
            MetricType::Unknown => "untyped",
            MetricType::Info | MetricType::StateSet => "gauge",
            MetricType::GaugeHistogram => "histogram",
            MetricType::Counter | MetricType::Gauge | MetricType::Histogram | MetricType::Summary => {
                metric_type.as_str()
            }
        }
    }

    pub(crate) fn put_series<'l>(&mut self, name: &str, labels: impl IntoIterator<Item = (&'l str, &'l str)>) {
        let name = escape_name(name, self.escaping);
        let bare = is_legacy_metric_name(&name);
        let mut separator = b'{';
        if !bare {
            self.out.push(separator);
            separator = b',';
        }
        self.put_name(&name);
        let open = self.put_labels(labels, separator);
        if !bare || open {
            self.out.push(b'}');
        }
    }

    /// Returns whether there were any labels.
    fn put_labels<'l>(&mut self, labels: impl IntoIterator<Item = (&'l str, &'l str)>, mut separator: u8) -> bool {
        let before = self.out.len();
        for (name, value) in labels {
            self.out.push(separator);
            separator = b',';
            let name = escape_name(name, self.escaping);
            self.put_name_if(is_legacy_label_name(&name), &name);
            self.out.extend_from_slice(b"=\"");
            self.put_escaped(value, true);
            self.out.push(b'"');
        }
        self.out.len() > before
    }

    /// Writes the name of a metric or family.
    pub(crate) fn put_name(&mut self, name: &str) {
        self.put_name_if(is_legacy_metric_name(name), name);
    }

    /// Writes a name, with quotes if necessary. (Label names with a colon need them. expfmt writes them without, but
    /// no parser accepts that.)
    fn put_name_if(&mut self, plain: bool, name: &str) {
        if plain {
            return self.out.extend_from_slice(name.as_bytes());
        }
        self.out.push(b'"');
        self.put_escaped(name, true);
        self.out.push(b'"');
    }

    pub(crate) fn put_escaped(&mut self, text: &str, quotes: bool) {
        for b in text.bytes() {
            match b {
                b'\\' => self.out.extend_from_slice(b"\\\\"),
                b'\n' => self.out.extend_from_slice(b"\\n"),
                b'"' if quotes => self.out.extend_from_slice(b"\\\""),
                b => self.out.push(b),
            }
        }
    }

    fn put_float(&mut self, value: f64) {
        put_float(&mut self.out, self.response_format, value);
    }

    /// Writes milliseconds in the text format, and seconds in OpenMetrics.
    pub(crate) fn put_timestamp(&mut self, at: TimestampMs) {
        if !self.is_openmetrics() {
            return self.out.extend_from_slice(at.0.to_string().as_bytes());
        }
        #[expect(clippy::cast_precision_loss, reason = "2^53 ms are 285,000 years, and expfmt does the same")]
        self.put_float(at.0 as f64 / 1000.0);
    }

    fn put_exemplar(&mut self, exemplar: &ExemplarLine<'_>) {
        self.out.extend_from_slice(b" # ");
        self.put_labels(exemplar.labels.iter().copied(), b'{');
        self.out.extend_from_slice(b"} ");
        self.put_float(exemplar.value);
        if let Some(at) = exemplar.timestamp {
            self.out.push(b' ');
            self.put_timestamp(at);
        }
    }
}

fn put_float(out: &mut Vec<u8>, response_format: ResponseFormat, value: f64) {
    match response_format {
        ResponseFormat::Text => format_float(out, value),
        ResponseFormat::OpenMetrics0_0_1 | ResponseFormat::OpenMetrics1_0_0 => format_openmetrics_float(out, value),
    }
}

/// Whether parsers accept `unit` as the unit of the family `name`.
fn is_unit_of(unit: &str, name: &str) -> bool {
    !unit.is_empty() && !unit.contains('\n') && name.strip_suffix(unit).is_some_and(|stem| stem.ends_with('_'))
}

#[cfg(test)]
mod tests;
