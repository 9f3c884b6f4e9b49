//! The position in a body, and the tokens of both formats.
//!
//! As Prometheus: zero bytes are skipped in some positions and end a token in others, and error texts contain the
//! position at which a token was rejected.

use crate::error::Token;

/// The two text formats, as far as their lexers differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Prometheus text: blanks between tokens. A body always ends with a line break, which may be implicit.
    Text,
    /// OpenMetrics: single spaces in defined positions only.
    OpenMetrics,
}

/// The rules for quoted strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QuoteRules {
    /// Whether they may contain line breaks.
    pub(crate) newline: bool,
    /// Whether zero bytes are skipped. Otherwise they are an error.
    pub(crate) zeros: bool,
}

/// The current position in a body.
#[derive(Clone, Debug)]
pub(crate) struct Cursor<'a> {
    pub(crate) bytes: &'a [u8],
    /// The end of the body. In the text format, this includes an implicit line break.
    pub(crate) end: usize,
    /// Offset of the next byte.
    pub(crate) at: usize,
    /// Start of the current token.
    pub(crate) token: usize,
}

const NAME_START: u8 = 1;
const NAME: u8 = 2;
const LABEL_START: u8 = 4;
const LABEL: u8 = 8;

/// For each byte, the kinds of names in which it is valid.
static CLASSES: [u8; 256] = classes();

const fn classes() -> [u8; 256] {
    let mut table = [0u8; 256];
    let mut b = 0;
    while b < 256 {
        let c = b as u8;
        if c.is_ascii_alphabetic() || c == b'_' {
            table[b] = NAME_START | NAME | LABEL_START | LABEL;
        } else if c.is_ascii_digit() {
            table[b] = NAME | LABEL;
        } else if c == b':' {
            table[b] = NAME_START | NAME;
        }
        b += 1;
    }
    table
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(bytes: &'a [u8], dialect: Dialect) -> Cursor<'a> {
        let end = bytes.len() + usize::from(dialect == Dialect::Text);
        Cursor { bytes, end, at: 0, token: 0 }
    }

    /// The byte at `at`, or zero after the end, as in Prometheus' lexers.
    #[inline]
    pub(crate) fn byte(&self, at: usize) -> u8 {
        match self.bytes.get(at) {
            Some(b) => *b,
            None if at < self.end => b'\n',
            None => 0,
        }
    }

    #[inline]
    pub(crate) fn current(&self) -> u8 {
        self.byte(self.at)
    }

    #[inline]
    pub(crate) fn is_at_end(&self) -> bool {
        self.at >= self.end
    }

    /// The text between two positions.
    pub(crate) fn slice(&self, from: usize, to: usize) -> &'a [u8] {
        let to = to.min(self.bytes.len());
        &self.bytes[from.min(to)..to]
    }

    /// Like `slice`, but includes the implicit line break.
    pub(crate) fn copy(&self, from: usize, to: usize) -> Box<[u8]> {
        let mut out = self.slice(from, to).to_vec();
        if to > self.bytes.len() && from < to {
            out.push(b'\n');
        }
        out.into()
    }

    /// The text of the current token.
    pub(crate) fn text(&self) -> &'a [u8] {
        self.slice(self.token, self.at)
    }

    /// Advances to the next byte.
    #[inline]
    pub(crate) fn step(&mut self) {
        self.at += 1;
    }

    /// Advances to the next non-zero byte, or to the end.
    #[inline]
    pub(crate) fn step_over_zeros(&mut self) {
        self.at += 1;
        while self.at < self.end && self.byte(self.at) == 0 {
            self.at += 1;
        }
    }

    pub(crate) fn skip_blanks(&mut self) {
        while matches!(self.current(), b' ' | b'\t') {
            self.at += 1;
        }
    }

    /// Like `skip_blanks`, but also skips zero bytes after a blank.
    pub(crate) fn skip_blanks_and_zeros(&mut self) {
        while matches!(self.current(), b' ' | b'\t') {
            self.step_over_zeros();
        }
    }

    /// Consumes bytes of `class`.
    #[inline]
    fn take_class(&mut self, class: u8) {
        let rest = &self.bytes[self.at.min(self.bytes.len())..];
        self.at += rest.iter().take_while(|b| CLASSES[usize::from(**b)] & class != 0).count();
    }

    /// Consumes an unquoted metric name, if there is one.
    pub(crate) fn take_name(&mut self) -> bool {
        let begins = CLASSES[usize::from(self.current())] & NAME_START != 0;
        if begins {
            self.take_class(NAME);
        }
        begins
    }

    /// Consumes an unquoted label name, if there is one.
    fn take_label_name(&mut self) -> bool {
        let begins = CLASSES[usize::from(self.current())] & LABEL_START != 0;
        if begins {
            self.take_class(LABEL);
        }
        begins
    }

    /// Consumes bytes up to the next one for which `stops` is true, to a zero byte or to the end.
    #[inline]
    pub(crate) fn take_until(&mut self, stops: impl Fn(u8) -> bool) {
        let rest = &self.bytes[self.at.min(self.bytes.len())..];
        self.at += rest.iter().take_while(|b| **b != 0 && !stops(**b)).count();
    }

    /// Consumes a quoted string. The current byte is the quote. Returns `false` at the position of an error.
    pub(crate) fn take_quoted(&mut self, rules: QuoteRules) -> bool {
        let next = |c: &mut Cursor<'_>| if rules.zeros { c.step_over_zeros() } else { c.step() };
        loop {
            next(self);
            match self.current() {
                b'"' => {
                    // As Prometheus: zero bytes after the quote are skipped and belong to the token.
                    next(self);
                    return true;
                }
                b'\\' => {
                    next(self);
                    if matches!(self.current(), 0 | b'\n') {
                        return false;
                    }
                }
                0 => return false,
                b'\n' if !rules.newline => return false,
                _ => {}
            }
        }
    }

    /// Consumes `word`, whose first byte is the current one, skipping zero bytes. Returns `false` at the first byte
    /// that differs.
    pub(crate) fn take_word(&mut self, word: &[u8]) -> bool {
        for b in word {
            if self.current() != *b {
                return false;
            }
            self.step_over_zeros();
        }
        true
    }

    /// Parses a token between braces, without blanks before it.
    pub(crate) fn label_token(&mut self, quotes: QuoteRules) -> Token {
        if self.is_at_end() {
            return Token::Eof;
        }
        self.token = self.at;
        let single = match self.current() {
            b'"' => return if self.take_quoted(quotes) { Token::QuotedString } else { Token::Invalid },
            b',' => Token::Comma,
            b'=' => Token::Equal,
            b'}' => Token::BraceClose,
            _ => return if self.take_label_name() { Token::LabelName } else { Token::Invalid },
        };
        self.step();
        single
    }
}
