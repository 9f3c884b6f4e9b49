//! Compiles a pattern: parses it, adds anchors, looks for shortcuts, and builds an automaton only if necessary.

use std::sync::LazyLock;

use regex_automata::meta;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::hir::{Class, Hir, HirKind, Look};

use crate::LazyEngine;
use crate::decider::{Automaton, Decider, Literals};
use crate::error::{Error, ErrorKind};
use crate::glob::Glob;
use crate::shape;
use crate::syntax::{self, Flags};
use crate::unicode::ClassNames;

/// Memory limit for the NFA of an expression. Its other automata and the scratch memory of a search are at most a few
/// times as large.
const NFA_BYTES_MAX: usize = 10 << 20;

/// Memory limit for a search with groups, which needs states times groups in the worst case.
const GROUPS_BYTES_MAX: usize = 128 << 20;

/// An expression whose NFA is certainly below this size, and that has few groups, is within both limits.
const SMALL_NFA_BYTES: usize = 1 << 20;
const SMALL_GROUPS: usize = 64;
const _: () = assert!(SMALL_NFA_BYTES < NFA_BYTES_MAX && SMALL_NFA_BYTES < GROUPS_BYTES_MAX / SMALL_GROUPS);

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
}

/// The purpose of an expression.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// Mainly testing. The automaton with groups may turn out to be too large on first use.
    Testing,
    /// Replacing. Compilation fails if that automaton would be too large.
    Replacing,
}

impl CompiledPattern {
    pub(crate) fn matcher(pattern: &str) -> Result<CompiledPattern, Error> {
        let parsed = syntax::parse(pattern.as_bytes(), DOT_ALL, ClassNames::Exact)?;
        if parsed.too_deep_to_enclose {
            // As Prometheus: the parsed pattern is printed between the anchors and parsed again, which adds a level.
            return Err(Error::new(ErrorKind::NestingDepth, format!("^(?s:{pattern})$").as_bytes()));
        }
        CompiledPattern::anchored(pattern.to_owned(), pattern.as_bytes(), parsed.hir, parsed.names, Use::Testing)
    }

    pub(crate) fn matcher_of_bytes(pattern: &[u8]) -> Result<CompiledPattern, Error> {
        if let Ok(pattern) = std::str::from_utf8(pattern) {
            return CompiledPattern::matcher(pattern);
        }
        if pattern.iter().any(|b| br"\.+*?()[]{}^$".contains(b)) {
            syntax::parse(pattern, DOT_ALL, ClassNames::Exact)?;
        }
        // Alternatives that are not UTF-8 cannot match any text.
        let texts = pattern.split(|&b| b == b'|').filter_map(|text| std::str::from_utf8(text).ok());
        let hir = Hir::alternation(texts.map(|text| Hir::literal(text.as_bytes())).collect());
        let shown = String::from_utf8_lossy(pattern).into_owned();
        CompiledPattern::anchored(shown, pattern, hir, vec![None], Use::Testing)
    }

    pub(crate) fn wrapped(pattern: &str) -> Result<CompiledPattern, Error> {
        let whole = format!("^(?s:{pattern})$");
        let parsed = syntax::parse(whole.as_bytes(), PLAIN, ClassNames::Loose)?;
        match body(parsed.hir) {
            Ok(body) => {
                CompiledPattern::anchored(pattern.to_owned(), whole.as_bytes(), body, parsed.names, Use::Replacing)
            }
            Err(hir) => CompiledPattern::floating(pattern.to_owned(), whole.as_bytes(), hir, parsed.names),
        }
    }

    pub(crate) fn unanchored(pattern: &str) -> Result<CompiledPattern, Error> {
        let parsed = syntax::parse(pattern.as_bytes(), PLAIN, ClassNames::Loose)?;
        CompiledPattern::floating(pattern.to_owned(), pattern.as_bytes(), parsed.hir, parsed.names)
    }

    /// `body` must match the whole text. Errors show `source`.
    fn anchored(
        pattern: String,
        source: &[u8],
        body: Hir,
        names: Vec<Option<Box<str>>>,
        purpose: Use,
    ) -> Result<CompiledPattern, Error> {
        let body = shape::without_anchors(body);
        let prefix = shape::prefix(&body);
        let groups_are_whole = match body.kind() {
            HirKind::Capture(_) => names.len() <= 2,
            _ => names.len() == 1,
        };
        let is_small = names.len() <= SMALL_GROUPS
            && levels_at_most(&body, LEVELS_ON_STACK / 2)
            && nfa_bytes_at_most(&body) <= SMALL_NFA_BYTES;
        let known_empty = matches_empty(&body);
        let whole = (!groups_are_whole).then(|| between(true, body.clone(), true));
        let decider = if let Some(texts) = shape::texts(&body) {
            Decider::Literals(Literals::new(texts))
        } else if let Some(segments) = shape::segments(&body) {
            Decider::Glob(Glob::new(segments))
        } else {
            let prefix = prefix.clone();
            let suffix = shape::suffix(&body);
            let open = shape::open_ends(body);
            let hir = between(!open.start, open.hir, !open.end);
            let build = move || build(&hir, WhichCaptures::None, NFA_BYTES_MAX);
            let engine: Box<dyn FnOnce() -> meta::Regex + Send> = if is_small {
                Box::new(move || build().expect("it is below the limit"))
            } else {
                let engine = build().ok_or_else(|| too_large(source))?;
                Box::new(move || engine)
            };
            Decider::Engine(Automaton { prefix, suffix, engine: LazyLock::new(engine) })
        };
        let matches_empty = known_empty.unwrap_or_else(|| decider.is_match(""));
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
        let anywhere =
            Automaton { prefix: String::new(), suffix: String::new(), engine: LazyLock::new(Box::new(|| same)) };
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
    build(hir, WhichCaptures::All, NFA_BYTES_MAX.min(GROUPS_BYTES_MAX / group_count))
}

/// Builds the automaton for `hir`. Returns `None` if it would be too large.
fn build(hir: &Hir, captures: WhichCaptures, nfa_bytes_max: usize) -> Option<meta::Regex> {
    let config = meta::Config::new().which_captures(captures).nfa_size_limit(Some(nfa_bytes_max));
    let build = || meta::Builder::new().configure(config.clone()).build_from_hir(hir).ok();
    if levels_at_most(hir, LEVELS_ON_STACK) {
        return build();
    }
    // The compiler of the NFA is recursive, with frames of about a kilobyte per level.
    let deep = std::thread::Builder::new().stack_size(DEEP_STACK_BYTES);
    std::thread::scope(|scope| deep.spawn_scoped(scope, build).ok()?.join().ok().flatten())
}

/// Whether the empty text matches; `None` if only an automaton can tell.
fn matches_empty(hir: &Hir) -> Option<bool> {
    match hir.properties().minimum_len()? {
        0 => hir.properties().look_set().is_empty().then_some(true),
        _ => Some(false),
    }
}

/// A generous upper bound for the size of the NFA. A range of characters becomes up to 21 sequences of UTF-8.
fn nfa_bytes_at_most(hir: &Hir) -> usize {
    const STATE_BYTES: usize = 64;
    const RANGE_STATES: usize = 64;
    let subs = hir.kind().subs().iter().map(nfa_bytes_at_most).fold(2 * STATE_BYTES, usize::saturating_add);
    match hir.kind() {
        HirKind::Literal(literal) => literal.0.len().saturating_add(2).saturating_mul(2 * STATE_BYTES),
        HirKind::Class(Class::Unicode(class)) => (class.ranges().len() + 1) * RANGE_STATES * STATE_BYTES,
        HirKind::Class(Class::Bytes(class)) => (class.ranges().len() + 1) * STATE_BYTES,
        HirKind::Repetition(repeat) => {
            subs.saturating_mul((repeat.max.unwrap_or(repeat.min) as usize).saturating_add(1))
        }
        HirKind::Empty | HirKind::Look(_) | HirKind::Capture(_) | HirKind::Concat(_) | HirKind::Alternation(_) => subs,
    }
}

fn levels_at_most(hir: &Hir, levels: usize) -> bool {
    levels > 0 && hir.kind().subs().iter().all(|sub| levels_at_most(sub, levels - 1))
}
