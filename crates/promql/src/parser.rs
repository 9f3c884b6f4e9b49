//! A recursive descent parser with operator precedence.
//!
//! Prometheus generates its parser from a grammar that contains error rules. Its error messages and positions depend
//! on how such a parser recovers, so this parser does the same. If no rule matches, it unwinds to the innermost error
//! rule ([`Unwind::ToErrorRule`]), which reports the token. Then it drops tokens until one matches
//! ([`Parser::stuck`]).
//!
//! Positions also depend on whether the token after a construct was read before the construct was complete.
//! [`Parser::peek`] is therefore called exactly where the grammar needs the next token.
//!
//! Source: Prometheus `promql/parser/generated_parser.y` and `parse.go` at v3.14.0.

mod aggregate;
mod binary;
mod check;
mod duration;
mod expr;
mod labels;
mod patterns;
mod postfix;
mod selector;
mod series;

use model::Matcher;

use crate::ast::{Expr, Pos};
use crate::lexer::{Language, Lexer};
use crate::parse_error::{ParseError, ParseErrors};
use crate::quote;
use crate::token::{self, Kind, Token};

pub use labels::MetricDesc;
pub use patterns::has_only_kept_patterns;
pub use series::{CombineHistograms, SequenceValue, SeriesDesc, Sign};

/// Memory limit in bytes for the automata of all matchers in an expression, and again for those of `label_replace`.
/// Each one may take 10 MiB for a few bytes of text.
pub const REGEXP_BYTES_MAX: usize = 64 << 20;

/// Parts of the language that Prometheus' feature flags turn on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseOptions {
    /// `promql-experimental-functions`
    pub experimental_functions: bool,
    /// `promql-duration-expr`; always on in a server.
    pub duration_expressions: bool,
    /// `promql-extended-range-selectors`: `anchored`, `smoothed`
    pub extended_range_selectors: bool,
    /// `promql-binop-fill-modifiers`: `fill`, `fill_left`, `fill_right`
    pub binop_fill_modifiers: bool,
}

impl ParseOptions {
    pub const ALL: ParseOptions = ParseOptions {
        experimental_functions: true,
        duration_expressions: true,
        extended_range_selectors: true,
        binop_fill_modifiers: true,
    };

    /// The features of a server without flags.
    pub const STABLE: ParseOptions = ParseOptions {
        experimental_functions: false,
        duration_expressions: true,
        extended_range_selectors: false,
        binop_fill_modifiers: false,
    };
}

impl Default for ParseOptions {
    fn default() -> ParseOptions {
        ParseOptions::STABLE
    }
}

/// Maximum nesting depth. A chain of operators counts as nested. Prometheus has no limit; this one keeps recursion
/// over the tree within the stack of a thread.
pub const DEPTH_MAX: usize = 1000;

/// A callback that reserves more bytes as a tree grows. Parsing ends with an error if it returns false.
pub type Reserve<'a> = &'a dyn Fn(usize) -> bool;

/// The bytes that a token can add to a tree, without its text.
const TOKEN_BYTES: usize = size_of::<Expr>();

/// Parses an expression and checks its types. `text` need not be UTF-8, but invalid bytes are an error outside of
/// comments.
pub fn parse_expr(text: impl AsRef<[u8]>, options: &ParseOptions) -> Result<Expr, ParseErrors> {
    parse_expr_within(text.as_ref(), options, &|_| true)
}

/// As [`parse_expr`], within the memory that `reserve` grants.
pub fn parse_expr_within(text: &[u8], options: &ParseOptions, reserve: Reserve<'_>) -> Result<Expr, ParseErrors> {
    let mut parser = Parser::new(text, *options, Language::Expressions);
    parser.reserve = reserve;
    let mut expr = parser.start(Parser::start_expr);
    if let (Some(expr), true) = (&mut expr, parser.errors.is_empty()) {
        check::check(&mut parser, expr);
    }
    parser.finish(expr.map(|e| *e))
}

/// Parses a `match[]` parameter. As Prometheus: matchers in braces come first, then the name. The caller must check
/// that at least one matcher does not match the empty string.
pub fn parse_selector(text: impl AsRef<[u8]>) -> Result<Vec<Matcher>, ParseErrors> {
    selector_after(text.as_ref(), &mut 0, &|_| true)
}

/// Parses a selector that was accepted and stored. [`REGEXP_BYTES_MAX`] does not apply, and patterns are compiled when
/// they are first needed.
pub fn parse_stored_selector(text: &str) -> Result<Vec<Matcher>, ParseErrors> {
    let mut parser = Parser::new(text.as_bytes(), ParseOptions::STABLE, Language::Expressions);
    parser.is_stored = true;
    let selector = parser.start(Parser::vector_selector);
    parser.finish(selector.map(|(selector, _)| selector.matchers))
}

/// Parses all `match[]` parameters of a request. [`REGEXP_BYTES_MAX`] applies to all of them together.
pub fn parse_selectors(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Vec<Vec<Matcher>>, ParseErrors> {
    parse_selectors_within(texts, &|_| true)
}

/// As [`parse_selectors`], within the memory that `reserve` grants.
pub fn parse_selectors_within(
    texts: impl IntoIterator<Item = impl AsRef<[u8]>>,
    reserve: Reserve<'_>,
) -> Result<Vec<Vec<Matcher>>, ParseErrors> {
    let mut regexp_bytes = 0;
    texts.into_iter().map(|text| selector_after(text.as_ref(), &mut regexp_bytes, reserve)).collect()
}

/// Parses a selector, and adds the memory of its regular expressions to that of the selectors before it.
fn selector_after(text: &[u8], regexp_bytes: &mut usize, reserve: Reserve<'_>) -> Result<Vec<Matcher>, ParseErrors> {
    let mut parser = Parser::new(text, ParseOptions::STABLE, Language::Expressions);
    parser.regexp_bytes = *regexp_bytes;
    parser.reserve = reserve;
    let selector = parser.start(Parser::vector_selector);
    *regexp_bytes = parser.regexp_bytes;
    parser.finish(selector.map(|(selector, _)| selector.matchers))
}

/// Parses a metric: `name{label="value"}`.
pub fn parse_metric(text: impl AsRef<[u8]>) -> Result<MetricDesc, ParseErrors> {
    let mut parser = Parser::new(text.as_ref(), ParseOptions::STABLE, Language::Expressions);
    let labels = parser.start(Parser::metric);
    parser.finish(labels)
}

/// Parses a series of a rule test or test script: a metric and its values. `combine` adds and subtracts native
/// histograms, for `{{…}}+{{…}}x5`.
pub fn parse_series_desc(text: impl AsRef<[u8]>, combine: &CombineHistograms<'_>) -> Result<SeriesDesc, ParseErrors> {
    let mut parser = Parser::new(text.as_ref(), ParseOptions::STABLE, Language::Series);
    let series = parser.start(|p| p.series_description(combine));
    parser.finish(series)
}

/// Why parsing left a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unwind {
    /// The innermost rule with an error branch continues.
    ToErrorRule,
    /// Parsing ends, because of the end of the input or a limit.
    Abort,
}

type ParseResult<T> = Result<T, Unwind>;

/// Number of valid tokens after an error before the next error is reported.
const RECOVERY_TOKENS: u8 = 3;

/// Further errors are dropped. Users see only the first.
const ERRORS_MAX: usize = 100;

struct Parser<'a> {
    lexer: Lexer<'a>,
    options: ParseOptions,
    /// The last token that was read, consumed or not.
    item: Token,
    /// The kind of the next token, if it was read but not consumed.
    next: Option<Kind>,
    /// The last token read is the end of the input.
    ended: bool,
    /// Counts down from [`RECOVERY_TOKENS`] after an error.
    recovery: u8,
    /// End of the last token that can close a selector, call or similar.
    last_closing: usize,
    errors: Vec<ParseError>,
    depth: usize,
    /// Memory of all regular expressions so far.
    regexp_bytes: usize,
    /// See [`parse_stored_selector`].
    is_stored: bool,
    reserve: Reserve<'a>,
    /// Memory of regular expressions that is reserved with the next token.
    unreserved_bytes: usize,
    /// Memory that was reserved to compile a regular expression, and is free for the next one.
    spare_bytes: usize,
}

impl<'a> Parser<'a> {
    fn new(text: &'a [u8], options: ParseOptions, language: Language) -> Parser<'a> {
        Parser {
            lexer: Lexer::new(text, language),
            options,
            item: Token { kind: Kind::Eof, start: 0, end: 0 },
            next: None,
            ended: false,
            recovery: 0,
            last_closing: 0,
            errors: Vec::new(),
            depth: 0,
            regexp_bytes: 0,
            is_stored: false,
            reserve: &|_| true,
            unreserved_bytes: 0,
            spare_bytes: 0,
        }
    }

    /// Runs the top-level rule, and then expects the end of the input.
    fn start<T>(&mut self, rule: impl FnOnce(&mut Parser<'a>) -> ParseResult<T>) -> Option<T> {
        let mut result = match rule(self) {
            Ok(value) => Some(value),
            Err(Unwind::ToErrorRule) => {
                self.unexpected("", "");
                None
            }
            Err(Unwind::Abort) => return None,
        };
        loop {
            match self.peek() {
                Kind::End => return result,
                Kind::Eof => {
                    self.take();
                }
                _ => match self.stuck() {
                    Ok(()) => {}
                    Err(Unwind::ToErrorRule) => {
                        self.unexpected("", "");
                        result = None;
                    }
                    Err(Unwind::Abort) => return None,
                },
            }
        }
    }

    fn finish<T>(mut self, value: Option<T>) -> Result<T, ParseErrors> {
        match value {
            Some(value) if self.errors.is_empty() => return Ok(value),
            // Every path that loses the value should have reported an error. This is the fallback.
            None if self.errors.is_empty() => self.unexpected("", ""),
            _ => {}
        }
        Err(ParseErrors::new(self.lexer.input(), self.errors))
    }

    /// The kind of the next token. Reads it if necessary.
    fn peek(&mut self) -> Kind {
        if let Some(kind) = self.next {
            return kind;
        }
        let kind = self.read();
        self.next = Some(kind);
        kind
    }

    fn read(&mut self) -> Kind {
        if self.ended {
            return Kind::End;
        }
        self.item = loop {
            let token = self.lexer.next_token();
            if token.kind != Kind::Comment {
                break token;
            }
        };
        if !(self.reserve)(TOKEN_BYTES + std::mem::take(&mut self.unreserved_bytes)) {
            self.item.kind = Kind::Error;
            self.ended = true;
            self.error(self.item_pos(), "the expression takes too much memory");
            return Kind::End;
        }
        match self.item.kind {
            Kind::Error => {
                self.ended = true;
                let message = self.lexer.take_error();
                self.error(Pos { start: self.item.start, end: self.item.end }, message);
                Kind::End
            }
            Kind::Eof => {
                self.ended = true;
                Kind::Eof
            }
            kind @ (Kind::RightBrace | Kind::RightParen | Kind::RightBracket | Kind::Duration | Kind::Number) => {
                self.last_closing = self.item.end;
                kind
            }
            kind => kind,
        }
    }

    /// Consumes the token that [`Parser::peek`] read.
    fn take(&mut self) -> Token {
        debug_assert!(self.next.is_some(), "take after peek");
        self.next = None;
        self.recovery = self.recovery.saturating_sub(1);
        self.item
    }

    /// Handles a token that does not match. Shortly after another error it is dropped, and the caller tries the next
    /// one. Otherwise the caller leaves its rule.
    #[cold]
    fn stuck(&mut self) -> ParseResult<()> {
        if self.recovery < RECOVERY_TOKENS {
            self.recovery = RECOVERY_TOKENS;
            return Err(Unwind::ToErrorRule);
        }
        if self.peek() == Kind::End {
            return Err(Unwind::Abort);
        }
        self.next = None;
        Ok(())
    }

    /// Like [`Parser::stuck`], in a rule with an error branch. Returns true if the caller must take that branch.
    #[cold]
    fn stuck_at_error_rule(&mut self) -> ParseResult<bool> {
        match self.stuck() {
            Ok(()) => Ok(false),
            Err(Unwind::ToErrorRule) => Ok(true),
            Err(Unwind::Abort) => Err(Unwind::Abort),
        }
    }

    /// Consumes a token of this kind, which is the only valid one.
    fn expect(&mut self, kind: Kind) -> ParseResult<Token> {
        while self.peek() != kind {
            self.stuck()?;
        }
        Ok(self.take())
    }

    /// The bytes of a token.
    fn text(&self, token: Token) -> &'a [u8] {
        &self.lexer.input()[token.start..token.end]
    }

    /// The text of a token whose kind implies ASCII.
    fn word(&self, token: Token) -> &'a str {
        std::str::from_utf8(self.text(token)).unwrap_or_default()
    }

    /// The value of a string token.
    fn unquote(&mut self, token: Token) -> Vec<u8> {
        let text = self.text(token);
        quote::unquote(text).unwrap_or_else(|e| {
            self.error(self.item_pos(), format!("error unquoting string {}: {e}", quote::quoted(text)));
            Vec::new()
        })
    }

    fn item_pos(&self) -> Pos {
        Pos { start: self.item.start, end: self.item.end }
    }

    #[cold]
    fn error(&mut self, pos: Pos, message: impl Into<String>) {
        if self.errors.len() < ERRORS_MAX {
            self.errors.push(ParseError { pos, message: limits::shortened(&message.into()).into_owned() });
        }
    }

    /// Reports the last token read. The lexer has already reported its own errors.
    #[cold]
    fn unexpected(&mut self, context: &str, expected: &str) {
        if self.item.kind == Kind::Error {
            return;
        }
        let mut message = format!("unexpected {}", token::describe(self.item.kind, self.text(self.item)));
        if !context.is_empty() {
            message = format!("{message} in {context}");
        }
        if !expected.is_empty() {
            message = format!("{message}, expected {expected}");
        }
        self.error(self.item_pos(), message);
    }

    /// Enters a nesting level. The caller leaves it.
    fn descend(&mut self) -> ParseResult<()> {
        self.depth += 1;
        self.check_depth(self.depth)
    }

    fn check_depth(&mut self, depth: usize) -> ParseResult<()> {
        if depth > DEPTH_MAX {
            self.error(self.item_pos(), format!("expression is nested too deeply, the limit is {DEPTH_MAX} levels"));
            return Err(Unwind::Abort);
        }
        Ok(())
    }
}

/// Passes on [`Unwind::Abort`]. `None` means that the caller must take its error branch.
fn caught<T>(parsed: ParseResult<T>) -> ParseResult<Option<T>> {
    match parsed {
        Ok(value) => Ok(Some(value)),
        Err(Unwind::ToErrorRule) => Ok(None),
        Err(Unwind::Abort) => Err(Unwind::Abort),
    }
}

/// The position of a token.
fn pos(token: Token) -> Pos {
    Pos { start: token.start, end: token.end }
}

#[cfg(test)]
mod tests;
