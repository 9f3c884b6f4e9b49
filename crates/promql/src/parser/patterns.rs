//! Keeps compiled patterns, because dashboards send the same ones again and again. An automaton also keeps the states
//! that its searches have built.
//!
//! The cache is global because it changes no result, and every parser of a process gains from it.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use model::{MatchOp, Matcher};
use quick_cache::unsync::Cache;

use crate::lexer::{Language, Lexer};
use crate::quote::unquote;
use crate::token::Kind;

/// A larger pattern is not kept.
const PATTERN_BYTES_MAX: usize = 256 << 10;
/// A smaller pattern has no automaton.
const AUTOMATON_BYTES_MIN: usize = 2 << 10;
/// An automaton may grow by 2 MiB for each thread that uses it. So each weighs as much as the largest pattern, and at
/// most this many are kept.
const AUTOMATA_MAX: usize = 32;

pub(super) static PATTERNS: LazyLock<Patterns> = LazyLock::new(Patterns::new);

type Kept = Cache<(MatchOp, String), Matcher, Weight>;

pub(super) struct Patterns(Mutex<Kept>);

#[derive(Clone)]
struct Weight;

impl quick_cache::Weighter<(MatchOp, String), Matcher> for Weight {
    fn weight(&self, (_, value): &(MatchOp, String), matcher: &Matcher) -> u64 {
        let is_list = matcher.regexp().is_some_and(|regexp| regexp.literals().is_some());
        let bytes = matcher.memory() + value.len();
        (if is_list || bytes < AUTOMATON_BYTES_MIN { bytes } else { PATTERN_BYTES_MAX }) as u64
    }
}

/// Whether all patterns of the matchers in `text` are compiled already. Parsing then takes time in proportion to the
/// length of the text. Otherwise a few bytes can take a second.
pub fn has_only_kept_patterns(text: &[u8]) -> bool {
    if !text.contains(&b'~') {
        return true;
    }
    let mut lexer = Lexer::new(text, Language::Expressions);
    loop {
        let op = match lexer.next_token().kind {
            Kind::Eof => return true,
            Kind::Error => return false,
            Kind::EqlRegex => MatchOp::Regex,
            Kind::NeqRegex => MatchOp::NotRegex,
            _ => continue,
        };
        let token = lexer.next_token();
        let quoted = text.get(token.start..token.end).filter(|_| token.kind == Kind::String);
        let pattern = quoted.and_then(|quoted| String::from_utf8(unquote(quoted).ok()?).ok());
        if !pattern.is_some_and(|pattern| PATTERNS.kept().contains_key(&(op, pattern))) {
            return false;
        }
    }
}

impl Patterns {
    fn new() -> Patterns {
        Patterns(Mutex::new(Cache::with_weighter((AUTOMATA_MAX * PATTERN_BYTES_MAX) as u64, Weight)))
    }

    /// Like [`Matcher::new`].
    pub(super) fn matcher(&self, name: &str, op: MatchOp, value: &str) -> Result<Matcher, regexp::Error> {
        if matches!(op, MatchOp::Equal | MatchOp::NotEqual) || value.len() > PATTERN_BYTES_MAX {
            return Matcher::new(name, op, value);
        }
        let key = (op, value.to_owned());
        if let Some(known) = self.kept().get(&key) {
            return Ok(known.renamed(name));
        }
        // Compiling may take long, so the lock is not held.
        let matcher = Matcher::new(name, op, value)?;
        if matcher.memory() <= PATTERN_BYTES_MAX {
            self.kept().insert(key, matcher.clone());
        }
        Ok(matcher)
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn are_shared(a: &Matcher, b: &Matcher) -> bool {
        std::ptr::eq(a.regexp().unwrap().pattern(), b.regexp().unwrap().pattern())
    }

    #[test]
    fn a_pattern_is_compiled_once_while_it_is_in_use() {
        let patterns = Patterns::new();
        let compile = |name: &str, n: usize| patterns.matcher(name, MatchOp::Regex, &format!("[a-z]+{n}")).unwrap();
        let used = compile("a", 0);
        for n in 1..4 * AUTOMATA_MAX {
            compile("a", n);
            let again = compile("b", 0);
            assert!(are_shared(&used, &again) && again.name() == "b");
        }
        assert!((AUTOMATA_MAX / 2..=AUTOMATA_MAX).contains(&patterns.kept().len()));
        assert!(!patterns.matcher("a", MatchOp::NotRegex, "[a-z]+0").unwrap().matches("x0"));
    }

    #[test]
    fn many_lists_are_kept_but_no_large_pattern() {
        let patterns = Patterns::new();
        patterns.matcher("a", MatchOp::Regex, r"\pL{30}").unwrap();
        assert!(patterns.kept().is_empty());
        (0..500).for_each(|n| drop(patterns.matcher("a", MatchOp::Regex, &format!("a|b|{n}")).unwrap()));
        assert_eq!(patterns.kept().len(), 500);
    }

    #[test]
    fn a_text_has_only_kept_patterns_after_it_was_parsed() {
        let text = r#"sum(x{a=~"kept\\.[0-9]+", b!~'kept|too', c="=~"})"#;
        assert!(!has_only_kept_patterns(text.as_bytes()));
        crate::parse_expr(text, &crate::ParseOptions::STABLE).unwrap();
        for (text, expected) in [
            (text, true),
            (r#"y{d!~`kept|too`}"#, true),
            (r#"y{d="new"}"#, true),
            (r#"y{d=~`kept|too`}"#, false),
            (r#"y{d!~`kept|too`, e=~"new+"}"#, false),
            ("y{d=~ # a comment\n 'new+'}", false),
            ("y{d=~", false),
        ] {
            assert_eq!(has_only_kept_patterns(text.as_bytes()), expected, "{text}");
        }
    }
}
