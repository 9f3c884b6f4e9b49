//! Keeps compiled patterns, because dashboards send the same ones again and again. An automaton also keeps the states
//! that its searches have built.
//!
//! The cache is global because it changes no result, and every parser of a process gains from it.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};

use model::{MatchOp, Matcher};

/// Maximum number of patterns. An automaton may grow by 2 MiB for each thread that uses it.
const PATTERNS_MAX: usize = 32;

/// Memory of the patterns that are kept. Smaller ones have no automaton, and are quick to compile.
const PATTERN_BYTES: RangeInclusive<usize> = (2 << 10)..=(256 << 10);

pub(super) static PATTERNS: Patterns = Patterns(Mutex::new(VecDeque::new()));

/// The most recently used comes first.
pub(super) struct Patterns(Mutex<VecDeque<Matcher>>);

impl Patterns {
    /// Like [`Matcher::new`].
    pub(super) fn matcher(&self, name: &str, op: MatchOp, value: &str) -> Result<Matcher, regexp::Error> {
        if matches!(op, MatchOp::Equal | MatchOp::NotEqual) {
            return Matcher::new(name, op, value);
        }
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut kept = lock();
        if let Some(at) = kept.iter().position(|known| known.op() == op && known.value() == value) {
            kept.make_contiguous()[..=at].rotate_right(1);
            return Ok(kept[0].renamed(name));
        }
        // Compiling may take long.
        drop(kept);
        let matcher = Matcher::new(name, op, value)?;
        if PATTERN_BYTES.contains(&matcher.memory()) {
            let mut kept = lock();
            kept.truncate(PATTERNS_MAX - 1);
            kept.push_front(matcher.clone());
        }
        Ok(matcher)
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
        let patterns = Patterns(Mutex::default());
        let compile = |name: &str, n: usize| patterns.matcher(name, MatchOp::Regex, &format!("[a-z]+{n}")).unwrap();
        let used = compile("a", 0);
        let unused = compile("a", 1);
        for n in 2..2 * PATTERNS_MAX {
            compile("a", n);
            let again = compile("b", 0);
            assert!(are_shared(&used, &again) && again.name() == "b");
        }
        assert!(!are_shared(&unused, &compile("a", 1)));
        assert_eq!(patterns.0.lock().unwrap().len(), PATTERNS_MAX);
        assert!(!patterns.matcher("a", MatchOp::NotRegex, "[a-z]+0").unwrap().matches("x0"));
    }

    #[test]
    fn large_patterns_are_not_kept() {
        let patterns = Patterns(Mutex::default());
        patterns.matcher("a", MatchOp::Regex, r"\pL{30}").unwrap();
        assert!(patterns.0.lock().unwrap().is_empty());
    }
}
