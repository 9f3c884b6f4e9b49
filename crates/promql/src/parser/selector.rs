//! Vector selectors: `name{label="value", other=~"pattern"}`.

use model::{METRIC_NAME, MatchOp, Matcher};
use regexp::Regexp;

use super::expr::Tree;
use super::patterns::PATTERNS;
use super::{ParseResult, Parser, REGEXP_BYTES_MAX};
use crate::ast::{Edges, ExprKind, Pos, VectorSelector};
use crate::quote;
use crate::token::{Kind, Token};

/// Matchers in the order of the text, and the exact bytes of values that are not UTF-8.
#[derive(Default)]
struct MatcherList {
    matchers: Vec<Matcher>,
    inexact: Vec<(usize, Box<[u8]>)>,
}

impl MatcherList {
    fn push_equal(&mut self, name: &str, value: &[u8]) {
        let matcher = Matcher::equal(name, &self.text(value));
        self.matchers.push(matcher);
    }

    /// Converts `value` to a string, and keeps the bytes if they are not UTF-8.
    fn text(&mut self, value: &[u8]) -> String {
        if std::str::from_utf8(value).is_err() {
            self.inexact.push((self.matchers.len(), value.into()));
        }
        quote::lossy(value)
    }

    fn into_selector(mut self, name: &str) -> VectorSelector {
        if !name.is_empty() {
            self.push_equal(METRIC_NAME, name.as_bytes());
        }
        VectorSelector {
            name: name.to_owned(),
            matchers: self.matchers,
            inexact: self.inexact,
            offset: None,
            at: None,
            edges: Edges::Plain,
        }
    }
}

impl Parser<'_> {
    /// Parses a selector.
    pub(super) fn vector_selector(&mut self) -> ParseResult<(VectorSelector, Pos)> {
        loop {
            let kind = self.peek();
            if kind == Kind::LeftBrace {
                let (list, pos) = self.label_matchers()?;
                return Ok((list.into_selector(""), pos));
            }
            if kind.is_metric_identifier() {
                let name = self.take();
                return self.named_vector_selector(name);
            }
            self.stuck()?;
        }
    }

    fn named_vector_selector(&mut self, name: Token) -> ParseResult<(VectorSelector, Pos)> {
        let mut list = MatcherList::default();
        let mut pos = super::pos(name);
        if self.peek() == Kind::LeftBrace {
            (list, pos) = self.label_matchers()?;
            pos.start = name.start;
        }
        Ok((list.into_selector(self.word(name)), pos))
    }

    #[inline(never)]
    pub(super) fn vector_tree(&mut self) -> ParseResult<Tree> {
        let (selector, pos) = self.vector_selector()?;
        Ok(Tree::leaf(ExprKind::Vector(selector), pos))
    }

    /// Parses the rest of a selector after its name.
    #[inline(never)]
    pub(super) fn named_vector_tree(&mut self, name: Token) -> ParseResult<Tree> {
        let (selector, pos) = self.named_vector_selector(name)?;
        Ok(Tree::leaf(ExprKind::Vector(selector), pos))
    }

    fn label_matchers(&mut self) -> ParseResult<(MatcherList, Pos)> {
        let start = self.take().start;
        let mut list = MatcherList::default();
        if self.peek() != Kind::RightBrace {
            self.label_matcher(&mut list)?;
            loop {
                match self.peek() {
                    Kind::RightBrace => break,
                    Kind::Comma => {
                        self.take();
                        if self.peek() == Kind::RightBrace {
                            break;
                        }
                        self.label_matcher(&mut list)?;
                    }
                    _ => {
                        if self.stuck_at_error_rule()? {
                            self.unexpected("label matching", "\",\" or \"}\"");
                        }
                    }
                }
            }
        }
        let end = self.take().end;
        Ok((list, Pos { start, end }))
    }

    fn label_matcher(&mut self, list: &mut MatcherList) -> ParseResult<()> {
        let (label, name, op) = loop {
            match self.peek() {
                Kind::Identifier => {
                    let label = self.take();
                    let Some(op) = self.label_match_op()? else { return Ok(()) };
                    break (label, self.word(label).to_owned(), op);
                }
                Kind::String => {
                    let label = self.take();
                    let name = self.unquote(label);
                    let Some(op) = match_op(self.peek()) else {
                        // A string without a value is the metric name.
                        list.push_equal(METRIC_NAME, &name);
                        return Ok(());
                    };
                    self.take();
                    break (label, quote::lossy(&name), op);
                }
                _ => {
                    if self.stuck_at_error_rule()? {
                        self.unexpected("label matching", "identifier or \"}\"");
                        return Ok(());
                    }
                }
            }
        };
        while self.peek() != Kind::String {
            if self.stuck_at_error_rule()? {
                self.unexpected("label matching", "string");
                return Ok(());
            }
        }
        let value = self.take();
        self.push_matcher(list, &name, op, Pos { start: label.start, end: value.end }, value);
        Ok(())
    }

    /// Consumes the operator. Returns `None` after reporting another token.
    fn label_match_op(&mut self) -> ParseResult<Option<MatchOp>> {
        loop {
            if let Some(op) = match_op(self.peek()) {
                self.take();
                return Ok(Some(op));
            }
            if self.stuck_at_error_rule()? {
                self.unexpected("label matching", "label matching operator");
                return Ok(None);
            }
        }
    }

    fn push_matcher(&mut self, list: &mut MatcherList, name: &str, op: MatchOp, pos: Pos, value: Token) {
        let bytes = self.unquote(value);
        let is_regex = matches!(op, MatchOp::Regex | MatchOp::NotRegex);
        if is_regex && self.regexp_bytes > REGEXP_BYTES_MAX {
            let mebibytes = REGEXP_BYTES_MAX >> 20;
            self.error(pos, format!("the regular expressions before this one take more than {mebibytes} MiB"));
            return;
        }
        let compiling_bytes = if is_regex && !self.is_stored { regexp::compiling_bytes(&bytes) } else { 0 };
        if compiling_bytes > self.spare_bytes {
            if !(self.reserve)(compiling_bytes - self.spare_bytes) {
                self.error(pos, "the expression takes too much memory");
                return;
            }
            self.spare_bytes = compiling_bytes;
        }
        if is_regex
            && std::str::from_utf8(&bytes).is_err()
            && let Err(e) = Regexp::matcher_of_bytes(&bytes)
        {
            self.regexp_error(pos, &e);
            return;
        }
        let text = list.text(&bytes);
        let compiled =
            if self.is_stored { Matcher::stored(name, op, &text) } else { PATTERNS.matcher(name, op, &text) };
        match compiled {
            Ok(matcher) => {
                if is_regex && !self.is_stored {
                    let memory = matcher.memory();
                    self.regexp_bytes += memory;
                    self.unreserved_bytes += memory.saturating_sub(self.spare_bytes);
                    self.spare_bytes = self.spare_bytes.saturating_sub(memory);
                }
                list.matchers.push(matcher);
            }
            Err(e) => self.regexp_error(pos, &e),
        }
    }

    /// Parsing continues after an error. A pattern that is too large has cost much, so no further one is compiled.
    fn regexp_error(&mut self, pos: Pos, error: &regexp::Error) {
        if error.kind() == regexp::ErrorKind::TooLarge {
            self.regexp_bytes += REGEXP_BYTES_MAX + 1;
        }
        self.error(pos, error.to_string());
    }
}

fn match_op(kind: Kind) -> Option<MatchOp> {
    Some(match kind {
        Kind::Eql => MatchOp::Equal,
        Kind::Neq => MatchOp::NotEqual,
        Kind::EqlRegex => MatchOp::Regex,
        Kind::NeqRegex => MatchOp::NotRegex,
        _ => return None,
    })
}
