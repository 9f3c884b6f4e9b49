//! Tests texts by comparison if that is sufficient, otherwise with an automaton.

use std::collections::HashSet;
use std::sync::LazyLock;

use regex_automata::{Anchored, Input, meta};

use crate::glob::Glob;
use crate::list::List;

/// Maximum number of texts that are compared one by one. More are hashed.
const COMPARED_MAX: usize = 8;

/// Memory of a text besides its bytes.
const TEXT_BYTES: usize = 32;
/// Memory of a built engine that it does not report: its structures, and its scratch memory for one search.
const ENGINE_BYTES: usize = 6 << 10;

/// The set of all matching texts.
#[derive(Debug)]
pub(crate) struct Literals {
    sorted: Vec<String>,
    /// A bitmap of their lengths. The highest bit stands for all longer texts.
    lengths: u64,
    /// Empty if there are few texts.
    hashed: HashSet<Box<str>, foldhash::fast::RandomState>,
}

impl Literals {
    pub(crate) fn new(sorted: Vec<String>) -> Literals {
        let lengths = sorted.iter().fold(0, |bits, t| bits | Literals::length_bit(t));
        let many = sorted.len() > COMPARED_MAX;
        let hashed = sorted.iter().filter(|_| many).map(|t| t.as_str().into()).collect();
        Literals { sorted, lengths, hashed }
    }

    fn length_bit(text: &str) -> u64 {
        1 << text.len().min(63)
    }

    fn contains(&self, text: &str) -> bool {
        self.lengths & Literals::length_bit(text) != 0
            && if self.hashed.is_empty() { self.sorted.iter().any(|t| t == text) } else { self.hashed.contains(text) }
    }
}

/// The cheapest way to decide about a text.
#[derive(Debug)]
pub(crate) enum Decider {
    /// A set of texts.
    Literals(Literals),
    /// Literals with gaps between them.
    Glob(Glob),
    List(List),
    Engine(Automaton),
}

/// An automaton that only tells whether there is a match. It is only run for texts with the prefix and suffix that
/// every match has. Most values that an index tries do not have them.
#[derive(Debug)]
pub(crate) struct Automaton {
    pub(crate) prefix: String,
    pub(crate) suffix: String,
    /// Length in bytes of the shortest match.
    pub(crate) len_min: usize,
    /// The estimated size of the engine. Set if reporting its memory must not build it.
    pub(crate) estimated_bytes: Option<usize>,
    /// Built on first use if that cannot fail. A configuration may have thousands, of which few are ever run.
    pub(crate) engine: LazyLock<meta::Regex, Box<dyn FnOnce() -> meta::Regex + Send>>,
}

impl Automaton {
    /// Whether `text` has the required prefix and suffix. Empty ones are not compared, see [`Glob::is_match`].
    pub(crate) fn may_match(&self, text: &str) -> bool {
        (self.prefix.is_empty() || text.starts_with(&self.prefix))
            && (self.suffix.is_empty() || text.ends_with(&self.suffix))
    }

    fn is_match(&self, text: &str) -> bool {
        text.len() >= self.len_min
            && self.may_match(text)
            && self.engine.is_match(Input::new(text).anchored(Anchored::No))
    }
}

impl Decider {
    pub(crate) fn is_match(&self, text: &str) -> bool {
        match self {
            Decider::Literals(literals) => literals.contains(text),
            Decider::Glob(glob) => glob.is_match(text),
            Decider::List(list) => list.is_match(text),
            Decider::Engine(automaton) => automaton.is_match(text),
        }
    }

    pub(crate) fn memory(&self) -> usize {
        match self {
            // Each text is in the list and in the set.
            Decider::Literals(literals) => literals.sorted.iter().map(|text| 2 * (text.len() + TEXT_BYTES)).sum(),
            Decider::Glob(glob) => glob.literals().map(|text| text.len() + TEXT_BYTES).sum(),
            Decider::List(list) => list.texts().map(|text| text.len() + TEXT_BYTES).sum(),
            Decider::Engine(automaton) => {
                automaton.estimated_bytes.unwrap_or_else(|| ENGINE_BYTES + automaton.engine.memory_usage())
            }
        }
    }

    pub(crate) fn is_all(&self) -> bool {
        matches!(self, Decider::Glob(glob) if glob.is_all())
    }

    pub(crate) fn literals(&self) -> Option<&[String]> {
        match self {
            Decider::Literals(literals) => Some(&literals.sorted),
            Decider::Glob(_) | Decider::List(_) | Decider::Engine(_) => None,
        }
    }
}
