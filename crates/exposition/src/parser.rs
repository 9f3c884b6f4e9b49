//! Parses a body entry by entry. This module contains the common part of both formats, `text` and `openmetrics` their
//! grammars.

use model::{MetricType, TimestampMs};

use crate::ExpositionFormat;
use crate::entry::{Entry, ExemplarText, Sample, Series};
use crate::error::{FloatError, ParseError, ParseErrorKind, Token};
use crate::labels::LabelsError;
use crate::number::{fast_decimal, parse_value, short_integer_line, take_digits};
use crate::scan::{Cursor, Dialect};
use crate::text::Words;
use crate::{LabelsScratch, openmetrics, text};

/// The position of the parser between two entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// At the start of a line.
    LineStart,
    /// After an OpenMetrics value that is followed by an invalid token. As Prometheus: the sample is returned, and
    /// the next call fails.
    BehindValue,
    /// After the last entry or an error.
    Done,
}

/// Parses a body. The entries borrow from it.
#[derive(Clone, Debug)]
pub struct Parser<'a> {
    pub(crate) cursor: Cursor<'a>,
    pub(crate) dialect: Dialect,
    pub(crate) words: Words,
    /// The type of the last `TYPE` line, whatever its family.
    pub(crate) metric_type: MetricType,
    pub(crate) place: Place,
    /// Start of the current entry.
    pub(crate) start: usize,
    /// The exemplar of the current entry.
    pub(crate) exemplar: Option<ExemplarText<'a>>,
}

impl<'a> Parser<'a> {
    /// Creates a parser. A protobuf body must have been converted by [`protobuf::lines`](crate::protobuf::lines).
    pub fn new(format: ExpositionFormat, body: &'a [u8]) -> Parser<'a> {
        let (dialect, words) = match format {
            ExpositionFormat::Text => (Dialect::Text, Words::Text),
            ExpositionFormat::OpenMetrics => (Dialect::OpenMetrics, Words::Text),
            ExpositionFormat::Protobuf => (Dialect::Text, Words::OfMessages),
        };
        let cursor = Cursor::new(body, dialect);
        Parser {
            cursor,
            dialect,
            words,
            metric_type: MetricType::Unknown,
            place: Place::LineStart,
            start: 0,
            exemplar: None,
        }
    }

    /// Returns the next entry, or `None` at the end of the body and after an error. A body may fail after some
    /// entries, so callers must be able to roll back their samples.
    #[expect(clippy::should_implement_trait, reason = "a failed parser is no iterator that ends")]
    pub fn next(&mut self) -> Result<Option<Entry<'_>>, ParseError> {
        self.next_entry()
    }

    /// The exemplar of the last sample. Only OpenMetrics has them.
    pub fn exemplar(&self) -> Option<ExemplarText<'_>> {
        self.exemplar
    }

    /// The type of the last `TYPE` line. It determines how `le` and `quantile` are normalised.
    pub fn metric_type(&self) -> MetricType {
        self.metric_type
    }

    /// Parses the labels of a series text that was accepted on any body of this format, as if it followed the last
    /// `TYPE` line.
    pub fn labels_of(&self, series_text: &[u8], scratch: &mut LabelsScratch) -> Result<(), LabelsError> {
        scratch.read_series(series_text, self.dialect, self.metric_type)
    }

    pub(crate) fn next_entry(&mut self) -> Result<Option<Entry<'a>>, ParseError> {
        self.exemplar = None;
        let entry = match (self.place, self.dialect) {
            (Place::Done, _) => return Ok(None),
            (_, Dialect::Text) => text::next(self),
            (_, Dialect::OpenMetrics) => openmetrics::next(self),
        };
        self.settle(entry)
    }

    /// Ends the body after its last entry or an error.
    #[inline]
    fn settle<T>(&mut self, outcome: Result<Option<T>, Box<ParseErrorKind>>) -> Result<Option<T>, ParseError> {
        match outcome {
            Ok(Some(entry)) => Ok(Some(entry)),
            Ok(None) => {
                self.place = Place::Done;
                Ok(None)
            }
            Err(kind) => Err(self.fail(kind)),
        }
    }

    #[cold]
    fn fail(&mut self, kind: Box<ParseErrorKind>) -> ParseError {
        self.place = Place::Done;
        let line = 1 + self.cursor.slice(0, self.start).iter().filter(|b| **b == b'\n').count();
        ParseError { line, offset: self.cursor.at.min(self.cursor.bytes.len()), kind }
    }

    /// Whether the parser is at the start of a line. If so, clears the exemplar of the previous one.
    fn begin_line(&mut self) -> bool {
        let begins = self.place == Place::LineStart;
        if begins {
            self.exemplar = None;
        }
        begins
    }

    /// Parses a line that consists of `series`, a text known from an earlier body of the same format, and a value in
    /// the usual notation. In the text format, it may have a timestamp. Returns `None` and reads nothing for any
    /// other line. The parser must be at the start of a line.
    #[inline(always)]
    fn plain_sample_of(&mut self, series: &[u8]) -> Option<Sample> {
        let line = self.cursor.bytes.get(self.cursor.at..)?;
        let (b' ', tail) = line.strip_prefix(series)?.split_first()? else { return None };
        let (value, length) = match short_integer_line(tail) {
            Some(read) => read,
            None => fast_decimal(tail)?,
        };
        let (timestamp, length) = match tail.get(length)? {
            b'\n' => (None, length),
            b' ' if self.dialect == Dialect::Text => plain_timestamp(tail, length + 1)?,
            _ => return None,
        };
        self.cursor.at += series.len() + length + 2;
        Some(Sample { value, timestamp })
    }

    /// Parses a line that starts with `series`, whatever follows. Returns `None` and reads nothing if it is another
    /// series.
    pub(crate) fn sample_of(&mut self, series: &[u8]) -> Result<Option<Sample>, ParseError> {
        if !self.begin_line() {
            return Ok(None);
        }
        if let Some(sample) = self.plain_sample_of(series) {
            return Ok(Some(sample));
        }
        let line = self.cursor.bytes.get(self.cursor.at..).unwrap_or_default();
        if line.strip_prefix(series).is_none_or(|tail| tail.first() != Some(&b' ')) {
            return Ok(None);
        }
        self.sample_behind(series.len())
    }

    /// The rest of `sample_of` for lines with more than a plain value.
    fn sample_behind(&mut self, series_length: usize) -> Result<Option<Sample>, ParseError> {
        let start = self.cursor.at;
        let token = self.cursor.token;
        self.cursor.at += series_length;
        self.start = start;
        let first = match self.dialect {
            Dialect::Text => text::value_token(&mut self.cursor),
            Dialect::OpenMetrics => openmetrics::value_token(&mut self.cursor),
        };
        if first != Token::Value {
            // The name continues with braces, or the line is invalid. The general parser handles both.
            (self.cursor.at, self.cursor.token) = (start, token);
            return Ok(None);
        }
        let sample = match self.dialect {
            Dialect::Text => text::sample(self),
            Dialect::OpenMetrics => openmetrics::sample(self),
        };
        self.settle(sample.map(Some))
    }

    /// Skips `line`, a whole line with its line break, known from an earlier body of the same format. `metric_type`
    /// is the type that it sets. Returns `false` and reads nothing if another line is next.
    #[inline]
    pub(crate) fn skip_line(&mut self, line: &[u8], metric_type: Option<MetricType>) -> bool {
        let here = self.cursor.bytes.get(self.cursor.at..).unwrap_or_default();
        // In OpenMetrics, a zero byte after the line break would belong to the line.
        let known = self.place == Place::LineStart
            && here.starts_with(line)
            && (self.dialect == Dialect::Text || here.get(line.len()) != Some(&0));
        if known {
            self.start = self.cursor.at;
            self.cursor.at += line.len();
            self.metric_type = metric_type.unwrap_or(self.metric_type);
        }
        known
    }

    /// The last entry up to the current position, if it ends with an explicit line break.
    pub(crate) fn last_line(&self) -> Option<&'a [u8]> {
        let line = self.cursor.bytes.get(self.start..self.cursor.at)?;
        line.ends_with(b"\n").then_some(line)
    }

    /// The last entry with its line break, if that is explicit.
    pub(crate) fn entry_bytes(&self) -> &'a [u8] {
        self.cursor.slice(self.start, self.cursor.at)
    }

    pub(crate) fn unexpected(&self, expected: &'static str, token: Token) -> Box<ParseErrorKind> {
        let end = self.cursor.end.min(self.cursor.at + 1);
        Box::new(ParseErrorKind::Unexpected {
            expected,
            got: self.cursor.copy(self.cursor.token, end),
            token,
            parsed: self.cursor.copy(self.start, end),
        })
    }

    pub(crate) fn parsed(&self) -> Box<[u8]> {
        self.cursor.copy(self.start, self.cursor.at)
    }

    /// Parses a value or an OpenMetrics timestamp.
    pub(crate) fn float(&self, number: &[u8]) -> Result<f64, Box<ParseErrorKind>> {
        parse_value(number).map_err(|reason: FloatError| {
            Box::new(ParseErrorKind::Float { reason, number: number.into(), parsed: self.parsed() })
        })
    }

    pub(crate) fn series(&self, text: &'a [u8], sample: Sample) -> Entry<'a> {
        Entry::Series(Series { text, dialect: self.dialect, metric_type: self.metric_type, sample })
    }
}

/// Parses milliseconds and a line break at `at`. Returns the timestamp and the offset of the line break.
#[inline(never)]
fn plain_timestamp(tail: &[u8], at: usize) -> Option<(Option<TimestampMs>, usize)> {
    let mut ms = 0;
    let end = take_digits(tail, at, &mut ms);
    let fits = (1..=18).contains(&(end - at)) && tail.get(end) == Some(&b'\n');
    fits.then_some((Some(TimestampMs(i64::try_from(ms).ok()?)), end))
}

#[cfg(test)]
pub(crate) mod tests;
