//! Compiles a pattern: parses it, adds anchors, looks for shortcuts, and builds an automaton only if necessary.

use std::sync::LazyLock;

use regex_automata::meta;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::hir::{Class, ClassUnicodeRange, Hir, HirKind, Look};
use regex_syntax::utf8::Utf8Sequences;

use crate::LazyEngine;
use crate::decider::{Automaton, Decider, Literals};
use crate::error::{Error, ErrorKind};
use crate::glob::Glob;
use crate::list::List;
use crate::shape;
use crate::syntax::{self, Flags, ParsedPattern};
use crate::unicode::ClassNames;

/// Memory limit for the NFA of an expression. Its other automata and the scratch memory of a search are at most a few
/// times as large.
pub const NFA_BYTES_MAX: usize = 10 << 20;

/// Smallest memory limit for the states of a lazy DFA. It is the default of `regex-automata`.
const DFA_BYTES_MIN: usize = 2 << 20;

/// Memory limit for a search with groups, which needs states times groups in the worst case.
const GROUPS_BYTES_MAX: usize = 128 << 20;

/// With a larger estimate, a stored pattern is compiled at once, which shows whether it is within the limit.
const DEFERRED_BYTES_MAX: usize = 16 * NFA_BYTES_MAX;

/// An expression whose estimate is below this size, and that has few groups, is far within both limits.
const SMALL_NFA_BYTES: usize = 128 << 10;
const SMALL_GROUPS: usize = 64;
const _: () = assert!(16 * SMALL_NFA_BYTES <= NFA_BYTES_MAX && 16 * SMALL_NFA_BYTES <= GROUPS_BYTES_MAX / SMALL_GROUPS);

/// Expressions with more nesting levels are compiled on a separate stack.
const LEVELS_ON_STACK: usize = 200;

/// Size of the separate stack, sufficient for the 1,000 levels that the parser allows.
const DEEP_STACK_BYTES: usize = 16 << 20;

const DOT_ALL: Flags = Flags { fold: false, multi_line: false, dot_all: true, lazy: false };
const PLAIN: Flags = Flags { dot_all: false, ..DOT_ALL };

/// A compiled pattern with its properties.
pub(crate) struct CompiledPattern {
    pub(crate) pattern: String,
    pub(crate) decider: Decider,
    pub(crate) prefix: String,
    pub(crate) matches_empty: bool,
    /// Whether a match is always the whole text.
    pub(crate) anchored: bool,
    /// Whether every group then matches the whole text, too. True for `foo.*`, which has none, and for `(.*)`.
    pub(crate) groups_are_whole: bool,
    /// Names of the groups by index, see `syntax::Parsed`.
    pub(crate) names: Vec<Option<Box<str>>>,
    /// The whole expression, if groups may be requested.
    hir: Option<Hir>,
    pub(crate) engine: LazyEngine,
    /// Memory of the tree, if it is kept.
    pub(crate) tree_bytes: usize,
}

/// The purpose of an expression.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    /// Mainly testing. The automaton with groups may turn out to be too large on first use.
    Testing,
    /// Testing, with a pattern that was accepted and stored. Its automaton is built when a text needs it.
    Stored,
    /// Replacing. Compilation fails if that automaton would be too large.
    Replacing,
}

impl CompiledPattern {
    pub(crate) fn matcher(pattern: &str, purpose: Use) -> Result<CompiledPattern, Error> {
        if let Some(list) = List::parse(pattern) {
            return Ok(CompiledPattern::from_list(pattern, list));
        }
        let parsed = syntax::parse(pattern.as_bytes(), DOT_ALL, ClassNames::Exact)?;
        if parsed.too_deep_to_enclose {
            // As Prometheus: the parsed pattern is printed between the anchors and parsed again, which adds a level.
            return Err(Error::new(ErrorKind::NestingDepth, format!("^(?s:{pattern})$").as_bytes()));
        }
        CompiledPattern::anchored(pattern.to_owned(), pattern.as_bytes(), parsed, purpose)
    }

    pub(crate) fn matcher_of_bytes(pattern: &[u8]) -> Result<CompiledPattern, Error> {
        if let Ok(pattern) = std::str::from_utf8(pattern) {
            return CompiledPattern::matcher(pattern, Use::Testing);
        }
        if pattern.iter().any(|b| br"\.+*?()[]{}^$".contains(b)) {
            syntax::parse(pattern, DOT_ALL, ClassNames::Exact)?;
        }
        // Alternatives that are not UTF-8 cannot match any text.
        let texts = pattern.split(|&b| b == b'|').filter_map(|text| std::str::from_utf8(text).ok());
        let bytes = syntax::list_bytes(pattern)?;
        let hir = Hir::alternation(texts.map(|text| Hir::literal(text.as_bytes())).collect());
        let parsed = ParsedPattern { hir, names: vec![None], too_deep_to_enclose: false, bytes };
        let shown = String::from_utf8_lossy(pattern).into_owned();
        CompiledPattern::anchored(shown, pattern, parsed, Use::Testing)
    }

    pub(crate) fn wrapped(pattern: &str) -> Result<CompiledPattern, Error> {
        // Only an automaton finds a group that is a part of the text.
        if let Some(list) = List::parse(pattern).filter(List::groups_are_whole) {
            return Ok(CompiledPattern::from_list(pattern, list));
        }
        let whole = format!("^(?s:{pattern})$");
        let parsed = syntax::parse(whole.as_bytes(), PLAIN, ClassNames::Loose)?;
        match body(parsed.hir) {
            Ok(hir) => CompiledPattern::anchored(
                pattern.to_owned(),
                whole.as_bytes(),
                ParsedPattern { hir, ..parsed },
                Use::Replacing,
            ),
            Err(hir) => CompiledPattern::floating(pattern.to_owned(), whole.as_bytes(), hir, parsed.names),
        }
    }

    pub(crate) fn unanchored(pattern: &str) -> Result<CompiledPattern, Error> {
        let parsed = syntax::parse(pattern.as_bytes(), PLAIN, ClassNames::Loose)?;
        CompiledPattern::floating(pattern.to_owned(), pattern.as_bytes(), parsed.hir, parsed.names)
    }

    fn from_list(pattern: &str, list: List) -> CompiledPattern {
        CompiledPattern {
            pattern: pattern.to_owned(),
            prefix: list.prefix(),
            matches_empty: list.is_match(""),
            anchored: true,
            groups_are_whole: list.groups_are_whole(),
            names: vec![None; 1 + usize::from(list.has_group)],
            decider: Decider::List(list),
            hir: None,
            engine: LazyEngine::new(),
            tree_bytes: 0,
        }
    }

    /// `parsed` must match the whole text. Errors show `source`.
    fn anchored(pattern: String, source: &[u8], parsed: ParsedPattern, purpose: Use) -> Result<CompiledPattern, Error> {
        let names = parsed.names;
        let body = shape::without_anchors(parsed.hir);
        let prefix = shape::prefix(&body);
        let groups_are_whole = match body.kind() {
            HirKind::Capture(_) => names.len() <= 2,
            _ => names.len() == 1,
        };
        let is_flat = levels_at_most(&body, LEVELS_ON_STACK / 2);
        let estimate = if is_flat { estimated_bytes(&body) } else { usize::MAX };
        let is_small = names.len() <= SMALL_GROUPS && estimate <= SMALL_NFA_BYTES;
        let is_deferred = purpose == Use::Stored && estimate <= DEFERRED_BYTES_MAX;
        let matches_empty = matches_empty(&body);
        let whole = (!groups_are_whole).then(|| between(true, body.clone(), true));
        let decider = if let Some(texts) = shape::texts(&body) {
            Decider::Literals(Literals::new(texts))
        } else if let Some(segments) = shape::segments(&body) {
            Decider::Glob(Glob::new(segments))
        } else {
            let prefix = prefix.clone();
            let suffix = shape::suffix(&body);
            let len_min = body.properties().minimum_len().unwrap_or(0);
            let open = shape::open_ends(body);
            let hir = between(!open.start, open.hir, !open.end);
            let bytes_max = if is_deferred { usize::MAX } else { NFA_BYTES_MAX };
            // A lazy DFA is only built if a few of its largest states fit. Without one, a search tries each alternative.
            let dfa_bytes_max = if is_flat { estimate.clamp(DFA_BYTES_MIN, NFA_BYTES_MAX) } else { DFA_BYTES_MIN };
            let build = move || build(&hir, WhichCaptures::None, bytes_max, dfa_bytes_max);
            let engine: Box<dyn FnOnce() -> meta::Regex + Send> = if is_small || is_deferred {
                Box::new(move || build().expect("it is below the limit"))
            } else {
                let engine = build().ok_or_else(|| too_large(source))?;
                Box::new(move || engine)
            };
            let estimated_bytes = is_deferred.then(|| estimate + parsed.bytes);
            Decider::Engine(Automaton { prefix, suffix, len_min, estimated_bytes, engine: LazyLock::new(engine) })
        };
        let tree_bytes = if whole.is_some() { parsed.bytes } else { 0 };
        let engine = LazyEngine::new();
        let anchored = true;
        let compiled = CompiledPattern {
            pattern,
            decider,
            prefix,
            matches_empty,
            anchored,
            groups_are_whole,
            names,
            hir: whole,
            engine,
            tree_bytes,
        };
        if purpose == Use::Replacing && !is_small && compiled.hir.is_some() && compiled.engine().is_none() {
            return Err(too_large(source));
        }
        Ok(compiled)
    }

    /// `hir` can match anywhere.
    fn floating(
        pattern: String,
        source: &[u8],
        hir: Hir,
        names: Vec<Option<Box<str>>>,
    ) -> Result<CompiledPattern, Error> {
        let engine = build_with_groups(&hir, names.len()).ok_or_else(|| too_large(source))?;
        let same = engine.clone();
        let anywhere = Automaton {
            prefix: String::new(),
            suffix: String::new(),
            len_min: 0,
            estimated_bytes: None,
            engine: LazyLock::new(Box::new(|| same)),
        };
        let decider = Decider::Engine(anywhere);
        let matches_empty = decider.is_match("");
        let prefix = String::new();
        let engine = LazyEngine::from(Some(engine));
        let anchored = false;
        let groups_are_whole = false;
        Ok(CompiledPattern {
            pattern,
            decider,
            prefix,
            matches_empty,
            anchored,
            groups_are_whole,
            names,
            hir: None,
            engine,
            tree_bytes: 0,
        })
    }

    /// Returns the automaton that finds groups. `None` if it would be too large, which is only possible for
    /// [`Use::Testing`].
    pub(crate) fn engine(&self) -> Option<&meta::Regex> {
        let build = || self.hir.as_ref().and_then(|hir| build_with_groups(hir, self.names.len()));
        self.engine.get_or_init(build).as_ref()
    }
}

fn too_large(source: &[u8]) -> Error {
    Error::new(ErrorKind::TooLarge, source)
}

/// Returns the part between `^` and `$` if they enclose all of `hir`.
fn body(hir: Hir) -> Result<Hir, Hir> {
    let enclosed = match hir.kind() {
        HirKind::Concat(parts) => {
            let is = |part: Option<&Hir>, look| part.is_some_and(|p| *p.kind() == HirKind::Look(look));
            is(parts.first(), Look::Start) && is(parts.last(), Look::End)
        }
        _ => false,
    };
    if !enclosed {
        return Err(hir);
    }
    let HirKind::Concat(mut parts) = hir.into_kind() else { unreachable!("checked above") };
    parts.pop();
    parts.remove(0);
    Ok(Hir::concat(parts))
}

fn between(start: bool, hir: Hir, end: bool) -> Hir {
    let start = start.then(|| Hir::look(Look::Start));
    let end = end.then(|| Hir::look(Look::End));
    Hir::concat(start.into_iter().chain([hir]).chain(end).collect())
}

fn build_with_groups(hir: &Hir, group_count: usize) -> Option<meta::Regex> {
    // A state of the NFA takes at least 16 bytes, as do the two slots of a group.
    build(hir, WhichCaptures::All, NFA_BYTES_MAX.min(GROUPS_BYTES_MAX / group_count), DFA_BYTES_MIN)
}

/// Builds the automaton for `hir`. Returns `None` if it would be too large.
fn build(hir: &Hir, captures: WhichCaptures, nfa_bytes_max: usize, dfa_bytes_max: usize) -> Option<meta::Regex> {
    // The compiler first builds a trie of literals, with 100 bytes for each of theirs, and checks its limit afterwards.
    if literal_bytes(hir) > nfa_bytes_max.max(NFA_BYTES_MAX) / 20 {
        return None;
    }
    let config = meta::Config::new().which_captures(captures).nfa_size_limit(Some(nfa_bytes_max));
    let config = config.hybrid_cache_capacity(dfa_bytes_max);
    let build = || meta::Builder::new().configure(config.clone()).build_from_hir(hir).ok();
    if levels_at_most(hir, LEVELS_ON_STACK) {
        return build();
    }
    // The compiler of the NFA is recursive, with frames of about a kilobyte per level.
    let deep = std::thread::Builder::new().stack_size(DEEP_STACK_BYTES);
    std::thread::scope(|scope| deep.spawn_scoped(scope, build).ok()?.join().ok().flatten())
}

fn matches_empty(hir: &Hir) -> bool {
    match hir.kind() {
        HirKind::Empty => true,
        HirKind::Literal(_) | HirKind::Class(_) => false,
        // The other assertions of Go all hold in the empty text.
        HirKind::Look(look) => *look != Look::WordAscii,
        HirKind::Repetition(repeat) => repeat.min == 0 || matches_empty(&repeat.sub),
        HirKind::Capture(capture) => matches_empty(&capture.sub),
        HirKind::Concat(parts) => parts.iter().all(matches_empty),
        HirKind::Alternation(branches) => branches.iter().any(matches_empty),
    }
}

/// Estimates the size of the NFAs for both directions, rather too high. Each byte of UTF-8 becomes a state of both.
fn estimated_bytes(hir: &Hir) -> usize {
    const STATE_BYTES: usize = 64;
    let states_of = |range: &ClassUnicodeRange| match range.end().is_ascii() {
        true => 1,
        false => Utf8Sequences::new(range.start(), range.end()).map(|sequence| sequence.len()).sum(),
    };
    let subs = hir.kind().subs().iter().map(estimated_bytes).fold(STATE_BYTES, usize::saturating_add);
    match hir.kind() {
        HirKind::Literal(literal) => literal.0.len() * STATE_BYTES,
        HirKind::Class(Class::Unicode(class)) => (class.iter().map(states_of).sum::<usize>() + 1) * STATE_BYTES,
        HirKind::Class(Class::Bytes(class)) => (class.ranges().len() + 1) * STATE_BYTES,
        HirKind::Repetition(repeat) => subs.saturating_mul(repeat.max.unwrap_or(repeat.min).max(1) as usize),
        HirKind::Empty | HirKind::Look(_) | HirKind::Capture(_) | HirKind::Concat(_) | HirKind::Alternation(_) => subs,
    }
}

fn literal_bytes(hir: &Hir) -> usize {
    let mut bytes = 0;
    let mut rest = vec![hir];
    while let Some(hir) = rest.pop() {
        if let HirKind::Literal(literal) = hir.kind() {
            bytes += literal.0.len();
        }
        rest.extend(hir.kind().subs());
    }
    bytes
}

fn levels_at_most(hir: &Hir, levels: usize) -> bool {
    levels > 0 && hir.kind().subs().iter().all(|sub| levels_at_most(sub, levels - 1))
}
