//! A body that was converted to lines: a protobuf body, or one whose classic histograms become native ones.
//!
//! The cache remembers bodies by line, and most lines are the same as in the last scrape, so bodies in other formats
//! are converted to lines, too. Histograms and some exemplars do not fit into a line. They are stored separately with
//! the number of their line.

use model::{Exemplar, MetricType, SampleValue, TimestampMs};

use crate::Escaping;
use crate::ExpositionFormat;
use crate::encode::Encoder;
use crate::error::ParseError;
use crate::negotiate::ResponseFormat;
use crate::number::format_float;
use crate::protobuf::ProtobufError;

/// Maximum length of the converted body. Protects memory, because each bucket of a message becomes a line with all
/// labels.
pub const LINES_BYTES_MAX: usize = 256 << 20;

/// How to read histograms. Source: `ParserOptions` of Prometheus `model/textparse`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HistogramChoice {
    /// Reads native histograms (`scrape_native_histograms`). Otherwise they are read as classic ones.
    pub native: bool,
    /// Reads the classic form in addition to the native one (`always_scrape_classic_histograms`).
    pub classic_too: bool,
    /// Converts classic histograms to native ones with custom buckets (`convert_classic_histograms_to_nhcb`).
    pub to_custom_buckets: bool,
}

impl HistogramChoice {
    /// Whether a body of this format must be converted.
    pub fn changes(self, format: ExpositionFormat) -> bool {
        format == ExpositionFormat::Protobuf || self.to_custom_buckets
    }
}

/// A native histogram with the number of its line.
#[derive(Clone, Debug, PartialEq)]
pub struct LineHistogram {
    /// Number of its sample line, counted from 0. The line contains name and labels. Its value has no meaning.
    pub line: u64,
    /// The timestamp, if given. That of the line is less precise.
    pub timestamp: Option<TimestampMs>,
    /// The histogram. Never a float.
    pub value: SampleValue,
}

/// A body converted to lines.
#[derive(Debug)]
pub struct Lines {
    /// The text of the lines.
    pub text: Vec<u8>,
    /// The histograms, ordered by line.
    pub histograms: Vec<LineHistogram>,
    /// Exemplars that are not part of a line, with the number of their sample line, in order.
    pub exemplars: Vec<(u64, Exemplar)>,
    /// When series began to count, with the number of their sample line, in order.
    pub starts: Vec<(u64, TimestampMs)>,
    /// The error after the last line, if any.
    pub error: Option<LinesError>,
}

impl Lines {
    /// A body that consists of lines already.
    pub fn from_text(text: Vec<u8>) -> Lines {
        Lines { text, histograms: Vec::new(), exemplars: Vec::new(), starts: Vec::new(), error: None }
    }
}

/// Why a body could not be converted completely.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinesError {
    /// A text body is invalid.
    #[error(transparent)]
    Parse(#[from] ParseError),
    /// A protobuf body is invalid.
    #[error(transparent)]
    Protobuf(#[from] ProtobufError),
    /// The result exceeds the limit.
    #[error("body is longer than {LINES_BYTES_MAX} bytes as lines")]
    TooLong,
}

pub(crate) struct LinesWriter {
    encoder: Encoder,
    bytes_max: usize,
    /// Number of sample lines.
    lines: u64,
    histograms: Vec<LineHistogram>,
    exemplars: Vec<(u64, Exemplar)>,
    starts: Vec<(u64, TimestampMs)>,
}

impl LinesWriter {
    /// Creates a writer of lines in `format`.
    pub(crate) fn new(format: ExpositionFormat, bytes_max: usize) -> LinesWriter {
        let response_format = match format {
            ExpositionFormat::Text | ExpositionFormat::Protobuf => ResponseFormat::Text,
            ExpositionFormat::OpenMetrics => ResponseFormat::OpenMetrics1_0_0,
        };
        LinesWriter {
            encoder: Encoder::new(response_format, Escaping::AllowUtf8),
            bytes_max,
            lines: 0,
            histograms: Vec::new(),
            exemplars: Vec::new(),
            starts: Vec::new(),
        }
    }

    /// The number of the next sample line.
    pub(crate) fn next_line(&self) -> u64 {
        self.lines
    }

    /// Sets the start time of sample lines. They must come after all that have one.
    pub(crate) fn start(&mut self, lines: impl IntoIterator<Item = u64>, at: TimestampMs) {
        self.starts.extend(lines.into_iter().map(|line| (line, at)));
    }

    /// Writes the beginning of a line. [`LinesWriter::copy`] writes the rest.
    pub(crate) fn begin_line(&mut self, text: &[u8]) {
        self.encoder.out.extend_from_slice(text);
    }

    /// Like [`LinesWriter::begin_line`], with a name and labels.
    pub(crate) fn begin_series<'l>(&mut self, name: &str, labels: impl IntoIterator<Item = (&'l str, &'l str)>) {
        self.encoder.put_series(name, labels);
    }

    fn check_length(&self) -> Result<(), LinesError> {
        if self.encoder.len() > self.bytes_max { Err(LinesError::TooLong) } else { Ok(()) }
    }

    /// Writes the metadata lines of a family, including those that only protobuf bodies have.
    pub(crate) fn family(
        &mut self,
        name: &str,
        metric_type: MetricType,
        help: &str,
        unit: &str,
    ) -> Result<(), LinesError> {
        let metric_type = match metric_type {
            MetricType::Unknown => "untyped",
            other => other.as_str(),
        };
        for (keyword, text) in [("HELP", help), ("TYPE", metric_type), ("UNIT", unit)] {
            // A unit with several lines is ignored.
            if text.is_empty() || keyword == "UNIT" && text.contains('\n') {
                continue;
            }
            self.encoder.out.extend_from_slice(b"# ");
            self.encoder.out.extend_from_slice(keyword.as_bytes());
            self.encoder.out.push(b' ');
            self.encoder.put_name(name);
            self.encoder.out.push(b' ');
            self.encoder.put_escaped(text, false);
            self.encoder.out.push(b'\n');
        }
        self.check_length()
    }

    /// Writes a line with a float.
    pub(crate) fn sample<'l>(
        &mut self,
        name: &str,
        labels: impl IntoIterator<Item = (&'l str, &'l str)>,
        value: f64,
        timestamp: Option<TimestampMs>,
    ) -> Result<(), LinesError> {
        self.encoder.put_series(name, labels);
        let out = &mut self.encoder.out;
        out.push(b' ');
        // The encoder for other clients never writes negative zero.
        if value == 0.0 && value.is_sign_negative() {
            out.extend_from_slice(b"-0");
        } else {
            format_float(out, value);
        }
        self.end_line(timestamp)
    }

    /// Writes the line of a histogram.
    pub(crate) fn histogram<'l>(
        &mut self,
        name: &str,
        labels: impl IntoIterator<Item = (&'l str, &'l str)>,
        value: SampleValue,
        timestamp: Option<TimestampMs>,
    ) -> Result<(), LinesError> {
        self.histograms.push(LineHistogram { line: self.lines, timestamp, value });
        self.encoder.put_series(name, labels);
        self.encoder.out.extend_from_slice(b" 0");
        self.end_line(timestamp)
    }

    fn end_line(&mut self, timestamp: Option<TimestampMs>) -> Result<(), LinesError> {
        if let Some(at) = timestamp {
            self.encoder.out.push(b' ');
            // The text format has no negative timestamps. Older samples are rejected like those of 1970.
            self.encoder.put_timestamp(at.max(TimestampMs(0)));
        }
        self.encoder.out.push(b'\n');
        self.lines += 1;
        self.check_length()
    }

    /// Adds an exemplar to the last sample line.
    pub(crate) fn exemplar(&mut self, exemplar: Exemplar) {
        if let Some(line) = self.lines.checked_sub(1) {
            self.exemplars.push((line, exemplar));
        }
    }

    /// Copies lines of another body. `samples` of them are sample lines.
    pub(crate) fn copy(&mut self, text: &[u8], samples: u64) -> Result<(), LinesError> {
        self.encoder.out.extend_from_slice(text);
        // In OpenMetrics, zero bytes after a line break belong to the line.
        if text.iter().rev().find(|b| **b != 0) != Some(&b'\n') {
            self.encoder.out.push(b'\n');
        }
        self.lines += samples;
        self.check_length()
    }

    pub(crate) fn finish(self, outcome: Result<(), LinesError>) -> Lines {
        let LinesWriter { encoder, histograms, exemplars, starts, .. } = self;
        Lines { text: encoder.finish(), histograms, exemplars, starts, error: outcome.err() }
    }
}
