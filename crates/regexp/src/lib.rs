//! Regular expressions with the meaning of Go's `regexp` (RE2 syntax), based on the engine of `regex-automata`.
//!
//! Prometheus' matchers, relabelling rules, templates and `label_replace` are all defined by Go's package. This crate
//! implements no automaton. It has its own parser for Go's syntax, because that of `regex-syntax` differs (there,
//! `\d` is Unicode, `[a&&b]` is an intersection and `a**` is valid). It also extracts literals for the index.
//!
//! Texts are UTF-8. Go treats an invalid byte as U+FFFD, so callers that decode such bytes must replace them.

mod decider;
mod error;
#[doc(hidden)]
pub mod fuzzing;
mod glob;
mod list;
mod pattern;
mod shape;
mod syntax;
mod template;

mod unicode;

use std::fmt;
use std::sync::{Arc, OnceLock};

use regex_automata::meta;
use regex_automata::util::primitives::NonMaxUsize;
use regex_automata::{Anchored, Input};

pub use error::{Error, ErrorKind};
pub use pattern::NFA_BYTES_MAX;
use pattern::{CompiledPattern, Use};
pub use syntax::compiling_bytes;
use template::Piece;
pub use unicode::{is_assigned, is_print};

/// A compiled regular expression. Clones share memory. Threads that match with clones share a pool of scratch memory,
/// from which each takes its own without waiting.
#[derive(Clone)]
pub struct Regexp(Arc<CompiledPattern>);

impl Regexp {
    /// Compiles the regular expression of a label matcher (`=~`). `pattern` is parsed first and then anchored at both
    /// ends. `.` matches newlines.
    pub fn matcher(pattern: &str) -> Result<Regexp, Error> {
        CompiledPattern::matcher(pattern, Use::Testing).map(Regexp::new)
    }

    /// Like [`Regexp::matcher`], for a pattern that was accepted before. The automaton is built for the first text that
    /// has the prefix, suffix and length of a match. [`Regexp::memory`] is an estimate, and does not build it.
    pub fn stored_matcher(pattern: &str) -> Result<Regexp, Error> {
        CompiledPattern::matcher(pattern, Use::Stored).map(Regexp::new)
    }

    /// Like [`Regexp::matcher`], for a pattern that may not be UTF-8. As Prometheus, which does not parse patterns
    /// without special characters other than `
    /// `: only these are accepted.
    pub fn matcher_of_bytes(pattern: &[u8]) -> Result<Regexp, Error> {
        CompiledPattern::matcher_of_bytes(pattern).map(Regexp::new)
    }

    /// Compiles the regular expression of a relabelling rule or of `label_replace`. As Prometheus: the text
    /// `^(?s:pattern)$` is parsed as a whole, so `a)
    /// (b` is valid. Each half of that example is only anchored at one end.
    pub fn wrapped(pattern: &str) -> Result<Regexp, Error> {
        CompiledPattern::wrapped(pattern).map(Regexp::new)
    }

    /// Compiles an unanchored expression, for `reReplaceAll` and `match` in templates.
    pub fn unanchored(pattern: &str) -> Result<Regexp, Error> {
        CompiledPattern::unanchored(pattern).map(Regexp::new)
    }

    fn new(compiled: CompiledPattern) -> Regexp {
        Regexp(Arc::new(compiled))
    }

    /// The pattern as written, without anchors.
    pub fn pattern(&self) -> &str {
        &self.0.pattern
    }

    /// Size in bytes of the compiled expression. A search needs at most a few times as much in addition.
    pub fn memory(&self) -> usize {
        self.0.tree_bytes + self.0.decider.memory()
    }

    /// Whether `text` matches. If the expression is anchored, the whole text must match.
    pub fn is_match(&self, text: &str) -> bool {
        self.0.decider.is_match(text)
    }

    /// Whether the empty text matches, which stands for a missing label.
    pub fn matches_empty(&self) -> bool {
        self.0.matches_empty
    }

    /// Whether every text matches (`.*`).
    pub fn matches_all(&self) -> bool {
        self.0.decider.is_all()
    }

    /// All matching texts, sorted, if they are few and known (`a
    /// b
    /// c`).
    pub fn literals(&self) -> Option<&[String]> {
        self.0.decider.literals()
    }

    /// The common prefix of all matches, possibly empty.
    pub fn prefix(&self) -> &str {
        &self.0.prefix
    }

    /// Returns the leftmost match in `text` with its groups.
    pub fn captures<'r, 't>(&'r self, text: &'t str) -> Option<Captures<'r, 't>> {
        self.captures_from(text, 0)
    }

    fn captures_from<'r, 't>(&'r self, text: &'t str, start: usize) -> Option<Captures<'r, 't>> {
        let names = &self.0.names;
        if self.0.anchored && (start > 0 || !self.is_match(text)) {
            return None;
        }
        if self.0.groups_are_whole {
            let whole = [NonMaxUsize::new(0), NonMaxUsize::new(text.len())];
            return Some(Captures { text, names, slots: whole.repeat(names.len()) });
        }
        let engine = self.0.engine()?;
        let input = Input::new(text).range(start..).anchored(Anchored::No);
        let mut slots = vec![None; engine.group_info().slot_len().max(2)];
        engine.search_slots(&input, &mut slots)?;
        Some(Captures { text, names, slots })
    }

    /// If `text` matches, appends `template` to `out` and returns true. Replaces `$1`, `${1}`, `$name` and `${name}`
    /// like Go's `Regexp.Expand`.
    pub fn expand(&self, text: &str, template: &str, out: &mut String) -> bool {
        let captures = self.captures(text);
        if let Some(captures) = &captures {
            captures.expand(template, out);
        }
        captures.is_some()
    }

    /// Replaces every match in `text` by `template`, like Go's `Regexp.ReplaceAllString`.
    pub fn replace_all(&self, text: &str, template: &str) -> String {
        let mut out = String::with_capacity(text.len());
        let mut copied = 0;
        let mut start = 0;
        while start <= text.len() {
            let Some(captures) = self.captures_from(text, start) else { break };
            let (from, to) = captures.span(0).expect("group 0 is the match");
            out.push_str(&text[copied..from]);
            // An empty match directly after the previous one does not count.
            if to > copied || from == 0 {
                captures.expand(template, &mut out);
            }
            copied = to;
            let next_char = text[start..].chars().next().map_or(1, char::len_utf8);
            start = (start + next_char).max(to);
        }
        out.push_str(text.get(copied..).unwrap_or_default());
        out
    }
}

impl fmt::Debug for Regexp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Regexp").field(&self.pattern()).finish()
    }
}

/// The position of a match and its groups.
#[derive(Clone, Debug)]
pub struct Captures<'r, 't> {
    text: &'t str,
    names: &'r [Option<Box<str>>],
    /// Start and end of each group. Groups that can never match, such as `(a){0}`, may be missing.
    slots: Vec<Option<NonMaxUsize>>,
}

impl<'t> Captures<'_, 't> {
    fn span(&self, index: usize) -> Option<(usize, usize)> {
        let start = index.checked_mul(2)?;
        let [Some(start), Some(end)] = *self.slots.get(start..start.checked_add(2)?)? else { return None };
        Some((start.get(), end.get()))
    }

    /// The text of group `index`, with 0 for the whole match. `None` if the group does not exist or did not match.
    pub fn group(&self, index: usize) -> Option<&'t str> {
        self.span(index).map(|(start, end)| &self.text[start..end])
    }

    /// The text of the first matching group with this name.
    pub fn named(&self, name: &str) -> Option<&'t str> {
        let with_name = self.names.iter().enumerate().filter(|(_, known)| known.as_deref() == Some(name));
        with_name.into_iter().find_map(|(index, _)| self.group(index))
    }

    /// Appends `template` to `out`, see [`Regexp::expand`].
    pub fn expand(&self, template: &str, out: &mut String) {
        for piece in template::pieces(template) {
            out.push_str(match piece {
                Piece::Text(text) => text,
                Piece::Number(index) => self.group(index).unwrap_or_default(),
                Piece::Name(name) => self.named(name).unwrap_or_default(),
            });
        }
    }
}

/// The engine with groups. It is built when it is first needed.
type LazyEngine = OnceLock<Option<meta::Regex>>;

#[cfg(test)]
mod tests;
