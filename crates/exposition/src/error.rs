//! Parse errors, with Prometheus' texts and the position.

use std::fmt;

use model::quote::Quoted;

/// An error in a body. Displays Prometheus' text. The fields contain the position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// Line at which the invalid entry starts, counted from 1.
    pub line: usize,
    /// Byte offset at which parsing stopped.
    pub offset: usize,
    pub kind: Box<ParseErrorKind>,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f)
    }
}

impl std::error::Error for ParseError {}

/// Why an entry is invalid. Bytes are as in the body. `parsed` is the entry up to the point at which parsing stopped.
/// Source: `promparse.go` and `openmetricsparse.go` of Prometheus.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseErrorKind {
    #[error("{expected}, got {} (\"{token}\") while parsing: {}", Quoted(got), Quoted(parsed))]
    Unexpected {
        /// The expected tokens, as text.
        expected: &'static str,
        got: Box<[u8]>,
        /// The token that it was recognised as.
        token: Token,
        /// The entry up to here.
        parsed: Box<[u8]>,
    },
    /// `HELP`, `TYPE` or `UNIT` without a text. Only in OpenMetrics.
    #[error("expected text in {0}")]
    NoText(Token),
    /// The format has no such type.
    #[error("invalid metric type {}", Quoted(.0))]
    MetricType(Box<[u8]>),
    /// A help text is not UTF-8.
    #[error("help text {} is not a valid utf8 string", Quoted(.0))]
    HelpNotUtf8(Box<[u8]>),
    /// A label value is not UTF-8. Contains the value with its quotes.
    #[error("invalid UTF-8 label value: {}", Quoted(.0))]
    LabelValueNotUtf8(Box<[u8]>),
    /// The name of the family does not end in `_` and the unit.
    #[error("unit {} not a suffix of metric {}", Quoted(unit), Quoted(family))]
    Unit {
        unit: Box<[u8]>,
        /// The name of the family.
        family: Box<[u8]>,
    },
    /// A second metric name.
    #[error("metric name already set while parsing: {}", Quoted(.0))]
    SecondName(Box<[u8]>),
    /// Braces without a metric name in or before them.
    #[error("metric name not set while parsing: {}", Quoted(.0))]
    NoName(Box<[u8]>),
    /// A value or an OpenMetrics timestamp is not a number.
    #[error("{} while parsing: {}", FloatErrorOf(reason, number), Quoted(parsed))]
    Float {
        reason: FloatError,
        /// The text that is not a number.
        number: Box<[u8]>,
        /// The entry up to here.
        parsed: Box<[u8]>,
    },
    /// A timestamp of the text format exceeds 64 bits.
    #[error("strconv.ParseInt: parsing {}: value out of range while parsing: {}", Quoted(number), Quoted(parsed))]
    TimestampRange {
        /// The text that is out of range.
        number: Box<[u8]>,
        /// The entry up to here.
        parsed: Box<[u8]>,
    },
    /// An OpenMetrics timestamp is infinite or NaN.
    #[error("invalid timestamp {}", go_f(*.0))]
    Timestamp(NotFinite),
    /// An exemplar's timestamp is infinite or NaN.
    #[error("invalid exemplar timestamp {}", go_f(*.0))]
    ExemplarTimestamp(NotFinite),
    /// OpenMetrics does not end with `# EOF`.
    #[error("data does not end with # EOF")]
    NoEof,
    /// Text follows `# EOF`.
    #[error("unexpected data after # EOF")]
    AfterEof,
}

/// A float that is not finite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotFinite {
    Nan,
    Plus,
    Minus,
}

/// The text of Go's `%f`.
fn go_f(value: NotFinite) -> &'static str {
    match value {
        NotFinite::Nan => "NaN",
        NotFinite::Plus => "+Inf",
        NotFinite::Minus => "-Inf",
    }
}

/// Why a text is no valid float.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FloatError {
    /// Not a number, or in a notation that is not supported.
    #[error("invalid syntax")]
    Syntax,
    #[error("value out of range")]
    Range,
    /// A character that only newer versions of Go support.
    #[error("unsupported character in float")]
    UnsupportedCharacter,
}

struct FloatErrorOf<'a>(&'a FloatError, &'a [u8]);

impl fmt::Display for FloatErrorOf<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            FloatError::UnsupportedCharacter => self.0.fmt(f),
            FloatError::Syntax | FloatError::Range => {
                write!(f, "strconv.ParseFloat: parsing {}: {}", Quoted(self.1), self.0)
            }
        }
    }
}

/// The kinds of tokens. They display with Prometheus' names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token {
    Invalid,
    Eof,
    Linebreak,
    Help,
    Type,
    Unit,
    EofWord,
    Text,
    Comment,
    MetricName,
    QuotedString,
    BraceOpen,
    BraceClose,
    LabelName,
    LabelValue,
    Comma,
    Equal,
    Timestamp,
    Value,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Token::Invalid => "INVALID",
            Token::Eof => "EOF",
            Token::Linebreak => "LINEBREAK",
            Token::Help => "HELP",
            Token::Type => "TYPE",
            Token::Unit => "UNIT",
            Token::EofWord => "EOFWORD",
            Token::Text => "TEXT",
            Token::Comment => "COMMENT",
            Token::MetricName => "MNAME",
            Token::QuotedString => "QSTRING",
            Token::BraceOpen => "BOPEN",
            Token::BraceClose => "BCLOSE",
            Token::LabelName => "LNAME",
            Token::LabelValue => "LVALUE",
            Token::Comma => "COMMA",
            Token::Equal => "EQUAL",
            Token::Timestamp => "TIMESTAMP",
            Token::Value => "VALUE",
        })
    }
}
