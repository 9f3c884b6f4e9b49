//! Parses the labels of a series text that the parser has accepted: unescapes, normalises and sorts them.
//!
//! The parser itself only checks them, because most lines are known from the last scrape and need no labels.

use std::ops::Range;

use model::{Labels, METRIC_NAME, MetricType};

use crate::error::Token;
use crate::number::{format_openmetrics_float, parse_go_float};
use crate::scan::{Cursor, Dialect, QuoteRules};

/// Why the labels of a valid text cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LabelsError {
    /// A quoted metric or label name is not UTF-8. (The parser has checked label values.)
    #[error("name {:?} is not valid UTF-8", String::from_utf8_lossy(.0))]
    NameNotUtf8(Box<[u8]>),
    /// A label has an empty name.
    #[error("label with an empty name")]
    EmptyName,
    /// A label occurs twice.
    #[error("label name \"{0}\" is not unique")]
    Duplicate(Box<str>),
}

/// Reusable buffers for the labels of a series.
#[derive(Clone, Debug, Default)]
pub struct LabelsScratch {
    text: String,
    pairs: Vec<(Range<usize>, Range<usize>)>,
}

impl LabelsScratch {
    pub fn new() -> LabelsScratch {
        LabelsScratch::default()
    }

    /// The labels as written, sorted by name, including the metric name. Names may repeat and values may be empty.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.pairs.iter().map(|(name, value)| (&self.text[name.clone()], &self.text[value.clone()]))
    }

    /// Converts to a label set. As Prometheus when it scrapes: if a label has an empty value once, it counts as
    /// missing, whatever its other values.
    pub fn to_labels(&self) -> Result<Labels, LabelsError> {
        let mut has_empty = false;
        let mut duplicate = None;
        let mut last = None;
        for (name, value) in self.iter() {
            has_empty |= value.is_empty();
            if last == Some(name) {
                duplicate = Some(name);
            }
            last = Some(name);
        }
        if !has_empty && let Some(name) = duplicate {
            return Err(LabelsError::Duplicate(name.into()));
        }
        if has_empty && duplicate.is_some() {
            return self.to_labels_without_empty();
        }
        // Names are unique at this point.
        Labels::from_pairs(self.iter()).ok_or(LabelsError::EmptyName)
    }

    fn to_labels_without_empty(&self) -> Result<Labels, LabelsError> {
        let empty: Vec<&str> = self.iter().filter(|(_, value)| value.is_empty()).map(|(name, _)| name).collect();
        let kept: Vec<(&str, &str)> = self.iter().filter(|(name, _)| !empty.contains(name)).collect();
        if let Some(pair) = kept.windows(2).find(|w| w[0].0 == w[1].0) {
            return Err(LabelsError::Duplicate(pair[0].0.into()));
        }
        Labels::from_pairs(kept).ok_or(LabelsError::EmptyName)
    }

    /// Parses a series text that was accepted as `dialect`.
    pub(crate) fn read_series(
        &mut self,
        text: &[u8],
        dialect: Dialect,
        metric_type: MetricType,
    ) -> Result<(), LabelsError> {
        self.clear();
        for (name, value) in Parts::from_series(text, dialect) {
            let name = match name {
                None => self.push(METRIC_NAME.as_bytes())?,
                Some(name) => self.push_unescaped(name)?,
            };
            let mut range = self.push_unescaped(value)?;
            if is_normalised(metric_type, &self.text[name.clone()])
                && let Ok(float) = parse_go_float(&self.text.as_bytes()[range.clone()])
            {
                let mut normalised = Vec::new();
                format_openmetrics_float(&mut normalised, float);
                range = self.push(&normalised)?;
            }
            self.pairs.push((name, range));
        }
        self.sort();
        Ok(())
    }

    /// Parses the labels of an accepted exemplar.
    pub(crate) fn read_exemplar(&mut self, text: &[u8]) -> Result<(), LabelsError> {
        self.clear();
        for (name, value) in Parts::from_exemplar(text) {
            let name = self.push(name.unwrap_or_default())?;
            let value = self.push(value)?;
            self.pairs.push((name, value));
        }
        self.sort();
        Ok(())
    }

    fn clear(&mut self) {
        self.text.clear();
        self.pairs.clear();
    }

    fn sort(&mut self) {
        let text = &self.text;
        self.pairs.sort_by(|a, b| text[a.0.clone()].cmp(&text[b.0.clone()]));
    }

    fn push(&mut self, bytes: &[u8]) -> Result<Range<usize>, LabelsError> {
        let start = self.text.len();
        self.text.push_str(std::str::from_utf8(bytes).map_err(|_| LabelsError::NameNotUtf8(bytes.into()))?);
        Ok(start..self.text.len())
    }

    fn push_unescaped(&mut self, bytes: &[u8]) -> Result<Range<usize>, LabelsError> {
        let start = self.text.len();
        let text = std::str::from_utf8(bytes).map_err(|_| LabelsError::NameNotUtf8(bytes.into()))?;
        unescape(text, Escapes::Quoted, &mut self.text);
        Ok(start..self.text.len())
    }
}

/// Whether the value of the label is a float to normalise. As Prometheus: the type is that of the last `TYPE` line,
/// even if it belongs to another family.
fn is_normalised(metric_type: MetricType, name: &str) -> bool {
    match metric_type {
        MetricType::Summary => name == "quantile",
        MetricType::Histogram => name == "le",
        MetricType::Unknown
        | MetricType::Counter
        | MetricType::Gauge
        | MetricType::GaugeHistogram
        | MetricType::Info
        | MetricType::StateSet => false,
    }
}

/// The characters that can follow a backslash. Before any other character, a backslash stands for itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Escapes {
    /// Backslash, `n` and double quote.
    Quoted,
    /// Backslash and `n`, in help texts of the text format.
    TextHelp,
}

/// Appends `text` to `out` with escapes resolved.
pub(crate) fn unescape(text: &str, escapes: Escapes, out: &mut String) {
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let (c, length) = match rest.as_bytes().get(at + 1) {
            Some(b'\\') => ('\\', 2),
            Some(b'n') => ('\n', 2),
            Some(b'"') if escapes == Escapes::Quoted => ('"', 2),
            _ => ('\\', 1),
        };
        out.push(c);
        rest = &rest[at + length..];
    }
    out.push_str(rest);
}

/// Iterates over the unparsed names and values of an accepted text. The metric name has an empty label name.
struct Parts<'a> {
    cursor: Cursor<'a>,
    dialect: Dialect,
    values: QuoteRules,
    bare_name: Option<&'a [u8]>,
}

impl<'a> Parts<'a> {
    fn from_series(text: &'a [u8], dialect: Dialect) -> Parts<'a> {
        let mut cursor = Cursor { bytes: text, end: text.len(), at: 0, token: 0 };
        if dialect == Dialect::Text {
            cursor.skip_blanks();
        }
        let mut bare_name = None;
        if cursor.take_name() {
            // As Prometheus: blanks before the name are part of it.
            bare_name = Some(cursor.slice(0, cursor.at));
        }
        Parts { cursor, dialect, values: QuoteRules { newline: true, zeros: true }, bare_name }
    }

    fn from_exemplar(text: &'a [u8]) -> Parts<'a> {
        let cursor = Cursor { bytes: text, end: text.len(), at: 0, token: 0 };
        let values = QuoteRules { newline: false, zeros: false };
        Parts { cursor, dialect: Dialect::OpenMetrics, values, bare_name: None }
    }

    fn skip_blanks(&mut self) {
        if self.dialect == Dialect::Text {
            self.cursor.skip_blanks();
        }
    }
}

impl<'a> Iterator for Parts<'a> {
    type Item = (Option<&'a [u8]>, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(name) = self.bare_name.take() {
            return Some((None, name));
        }
        let names = QuoteRules { newline: true, zeros: false };
        loop {
            self.skip_blanks();
            if self.cursor.current() == b'{' {
                self.cursor.step();
                continue;
            }
            let name = match self.cursor.label_token(names) {
                Token::Comma => continue,
                Token::LabelName => self.cursor.text(),
                Token::QuotedString => {
                    let quoted = self.cursor.text();
                    &quoted[1..quoted.len() - 1]
                }
                _ => return None,
            };
            let quoted_end = self.cursor.at;
            self.skip_blanks();
            if self.cursor.current() != b'=' {
                self.cursor.at = quoted_end;
                return Some((None, name));
            }
            self.cursor.step();
            if self.dialect == Dialect::Text {
                self.cursor.skip_blanks_and_zeros();
            }
            self.cursor.token = self.cursor.at;
            if self.cursor.current() != b'"' || !self.cursor.take_quoted(self.values) {
                return None;
            }
            let quoted = self.cursor.text();
            return Some((Some(name), &quoted[1..quoted.len() - 1]));
        }
    }
}

#[cfg(test)]
mod tests;
