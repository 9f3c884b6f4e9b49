//! Why a pattern is invalid. The texts are those of Go's `regexp/syntax`.

use std::fmt;

/// An error quotes at most this many bytes of the pattern.
const QUOTED_BYTES_MAX: usize = 1024;
/// As Go, the error shows the shortest patterns that nest too deeply in full.
const NESTED_BYTES_MAX: usize = 2100;

/// The errors that Go's parser distinguishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// `[b-a]`, `\p{Nope}`, `[[:nope:]]`
    InvalidCharRange,
    /// `\y`
    InvalidEscape,
    /// `(?P<n m>a)`
    InvalidNamedCapture,
    /// `(?x)`
    InvalidPerlOp,
    /// `a**`
    InvalidRepeatOp,
    /// `a{1001}`
    InvalidRepeatSize,
    /// Bytes that are not UTF-8.
    InvalidUtf8,
    /// `[a`
    MissingBracket,
    /// `(a`
    MissingParen,
    /// `*`
    MissingRepeatArgument,
    /// `a\`
    TrailingBackslash,
    /// `a)`
    UnexpectedParen,
    /// More than 1,000 nesting levels.
    NestingDepth,
    /// Exceeds a limit of Go or of this crate's engine.
    TooLarge,
}

impl ErrorKind {
    /// The text of this error in Go's `regexp/syntax`.
    pub fn as_str(self) -> &'static str {
        match self {
            ErrorKind::InvalidCharRange => "invalid character class range",
            ErrorKind::InvalidEscape => "invalid escape sequence",
            ErrorKind::InvalidNamedCapture => "invalid named capture",
            ErrorKind::InvalidPerlOp => "invalid or unsupported Perl syntax",
            ErrorKind::InvalidRepeatOp => "invalid nested repetition operator",
            ErrorKind::InvalidRepeatSize => "invalid repeat count",
            ErrorKind::InvalidUtf8 => "invalid UTF-8",
            ErrorKind::MissingBracket => "missing closing ]",
            ErrorKind::MissingParen => "missing closing )",
            ErrorKind::MissingRepeatArgument => "missing argument to repetition operator",
            ErrorKind::TrailingBackslash => "trailing backslash at end of expression",
            ErrorKind::UnexpectedParen => "unexpected )",
            ErrorKind::NestingDepth => "expression nests too deeply",
            ErrorKind::TooLarge => "expression too large",
        }
    }
}

/// An error in a pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    expr: String,
}

impl Error {
    /// `expr` is the part of the pattern that Go shows. Each byte that is not UTF-8 becomes U+FFFD, as in Go's JSON.
    pub(crate) fn new(kind: ErrorKind, expr: &[u8]) -> Error {
        let bytes_max = if kind == ErrorKind::NestingDepth { NESTED_BYTES_MAX } else { QUOTED_BYTES_MAX };
        let mut shown = String::new();
        for chunk in expr[..expr.len().min(2 * bytes_max)].utf8_chunks() {
            shown.push_str(chunk.valid());
            shown.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
        }
        if shown.len() > bytes_max {
            shown.truncate(shown.floor_char_boundary(bytes_max - '…'.len_utf8()));
            shown.push('…');
        }
        Error { kind, expr: shown }
    }

    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The invalid part of the pattern, or its first KiB.
    pub fn expr(&self) -> &str {
        &self.expr
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error parsing regexp: {}: `{}`", self.kind.as_str(), self.expr)
    }
}

impl std::error::Error for Error {}
