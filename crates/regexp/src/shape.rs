//! Derives properties of an anchored expression without running it: redundant anchors, the matching texts, their
//! common prefix and suffix, and whether it consists only of literals with `.*` between them.

use std::collections::BTreeSet;

use regex_syntax::hir::{Class, ClassUnicodeRange, Hir, HirKind, Look, Repetition};

/// Maximum number of texts for a product of parts.
const PRODUCT_MAX: usize = 256;

/// Maximum for the number of texts plus their bytes. Explicit alternatives may be numerous.
const TEXTS_MAX: usize = 1 << 16;
const TEXTS_BYTES_MAX: usize = 1 << 20;

/// Removes assertions that always hold, given that `hir` starts at the start of the text and ends at its end.
pub(crate) fn without_anchors(hir: Hir) -> Hir {
    trim(hir, true, true)
}

fn trim(hir: Hir, at_start: bool, at_end: bool) -> Hir {
    let may_change = match hir.kind() {
        HirKind::Look(_) | HirKind::Capture(_) | HirKind::Alternation(_) | HirKind::Concat(_) => true,
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Repetition(_) => false,
    };
    if !may_change || hir.properties().look_set().is_empty() || !(at_start || at_end) {
        return hir;
    }
    match hir.into_kind() {
        HirKind::Look(Look::Start | Look::StartLF) if at_start => Hir::empty(),
        HirKind::Look(Look::End | Look::EndLF) if at_end => Hir::empty(),
        HirKind::Capture(mut capture) => {
            *capture.sub = trim(*capture.sub, at_start, at_end);
            Hir::capture(capture)
        }
        HirKind::Alternation(branches) => {
            Hir::alternation(branches.into_iter().map(|b| trim(b, at_start, at_end)).collect())
        }
        HirKind::Concat(parts) => {
            let is_empty = |part: &Hir| part.properties().maximum_len() == Some(0);
            let first = parts.iter().take_while(|p| is_empty(p)).count();
            let last = parts.len() - parts.iter().rev().take_while(|p| is_empty(p)).count();
            let parts = parts.into_iter().enumerate();
            Hir::concat(parts.map(|(i, p)| trim(p, at_start && i <= first, at_end && i + 1 >= last)).collect())
        }
        HirKind::Look(look) => Hir::look(look),
        _ => unreachable!("what cannot change was given back above"),
    }
}

/// Returns all matching texts, sorted. `None` if there are too many or if they depend on assertions.
pub(crate) fn texts(hir: &Hir) -> Option<Vec<String>> {
    let texts = Texts::from_hir(hir)?.list.into_iter();
    let sorted: BTreeSet<String> =
        texts.map(|t| String::from_utf8(t).expect("expressions are of whole characters")).collect();
    Some(sorted.into_iter().collect())
}

/// Texts with their total length.
#[derive(Clone)]
struct Texts {
    list: Vec<Vec<u8>>,
    bytes: usize,
}

impl Texts {
    fn none() -> Texts {
        Texts { list: Vec::new(), bytes: 0 }
    }

    fn one(text: &[u8]) -> Texts {
        Texts { list: vec![text.to_vec()], bytes: text.len() }
    }

    fn from_hir(hir: &Hir) -> Option<Texts> {
        match hir.kind() {
            HirKind::Empty => Some(Texts::one(b"")),
            HirKind::Literal(literal) => Some(Texts::one(&literal.0)),
            HirKind::Class(class) => Texts::from_class(class),
            HirKind::Look(_) => None,
            HirKind::Capture(capture) => Texts::from_hir(&capture.sub),
            HirKind::Concat(parts) => parts.iter().try_fold(Texts::one(b""), |t, part| t.then(&Texts::from_hir(part)?)),
            HirKind::Alternation(branches) => branches.iter().try_fold(Texts::none(), |t, b| t.or(Texts::from_hir(b)?)),
            HirKind::Repetition(Repetition { min, max: Some(max), sub, .. }) => {
                let once = Texts::from_hir(sub)?;
                let mut power = Texts::one(b"");
                let mut texts = if *min == 0 { power.clone() } else { Texts::none() };
                for n in 1..=*max {
                    power = power.then(&once)?;
                    if n >= *min {
                        texts = texts.or(power.clone())?;
                    }
                }
                (*max == 1 || texts.list.len() <= PRODUCT_MAX).then_some(texts)
            }
            HirKind::Repetition(_) => None,
        }
    }

    fn from_class(class: &Class) -> Option<Texts> {
        let Class::Unicode(class) = class else {
            return class.is_empty().then(Texts::none);
        };
        if class.ranges().iter().map(ClassUnicodeRange::len).sum::<usize>() > PRODUCT_MAX {
            return None;
        }
        let chars = class.ranges().iter().flat_map(|range| range.start()..=range.end());
        chars.map(|c| Texts::one(c.to_string().as_bytes())).try_fold(Texts::none(), Texts::or)
    }

    fn or(mut self, more: Texts) -> Option<Texts> {
        self.list.extend(more.list);
        self.bytes += more.bytes;
        (self.list.len() <= TEXTS_MAX && self.bytes <= TEXTS_BYTES_MAX).then_some(self)
    }

    fn then(mut self, after: &Texts) -> Option<Texts> {
        if let [only] = &after.list[..] {
            if only.is_empty() {
                return Some(self);
            }
            self.bytes += only.len() * self.list.len();
            if self.bytes > TEXTS_BYTES_MAX {
                return None;
            }
            self.list.iter_mut().for_each(|text| text.extend_from_slice(only));
            return Some(self);
        }
        let bytes = self.bytes * after.list.len() + after.bytes * self.list.len();
        if bytes > TEXTS_BYTES_MAX || (self.list.len() != 1 && self.list.len() * after.list.len() > PRODUCT_MAX) {
            return None;
        }
        let list = self.list.iter().flat_map(|b| after.list.iter().map(move |a| [b.as_slice(), a].concat()));
        Some(Texts { list: list.collect(), bytes })
    }
}

/// The longest common prefix of all matches.
pub(crate) fn prefix(hir: &Hir) -> String {
    let (mut bytes, _) = edge_bytes(hir, Edge::Start);
    let valid = std::str::from_utf8(&bytes).map_or_else(|e| e.valid_up_to(), str::len);
    bytes.truncate(valid);
    String::from_utf8(bytes).expect("just cut to what is valid")
}

/// The longest common suffix of all matches.
pub(crate) fn suffix(hir: &Hir) -> String {
    let (mut bytes, _) = edge_bytes(hir, Edge::End);
    // Alternatives may share the last bytes of different characters.
    while bytes.last().is_some_and(|b| b & 0xc0 == 0x80) {
        bytes.pop();
    }
    bytes.reverse();
    String::from_utf8(bytes).expect("just cut to whole characters")
}

/// The bytes that all matches have in common at an edge, and whether they are the whole match.
fn edge_bytes(hir: &Hir, edge: Edge) -> (Vec<u8>, bool) {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => (Vec::new(), true),
        HirKind::Literal(literal) => match edge {
            Edge::Start => (literal.0.to_vec(), true),
            Edge::End => (literal.0.iter().rev().copied().collect(), true),
        },
        HirKind::Class(_) => (Vec::new(), false),
        HirKind::Capture(capture) => edge_bytes(&capture.sub, edge),
        HirKind::Repetition(Repetition { min: 0, .. }) => (Vec::new(), false),
        HirKind::Repetition(repetition) => (edge_bytes(&repetition.sub, edge).0, false),
        HirKind::Concat(parts) => {
            let mut bytes = Vec::new();
            for n in 0..parts.len() {
                let at = if edge == Edge::Start { n } else { parts.len() - 1 - n };
                let (more, whole) = edge_bytes(&parts[at], edge);
                bytes.extend(more);
                if !whole {
                    return (bytes, false);
                }
            }
            (bytes, true)
        }
        HirKind::Alternation(branches) => {
            let mut edges = branches.iter().map(|b| edge_bytes(b, edge).0);
            let first = edges.next().unwrap_or_default();
            let common = edges.fold(first, |mut common, next| {
                let same = common.iter().zip(&next).take_while(|(a, b)| a == b).count();
                common.truncate(same);
                common
            });
            (common, false)
        }
    }
}

/// An expression with `.*` removed from its ends.
pub(crate) struct Open {
    pub(crate) hir: Hir,
    pub(crate) start: bool,
    pub(crate) end: bool,
}

/// Removes `.*` from the ends: `^.*foo.*$` matches if `foo` occurs anywhere.
pub(crate) fn open_ends(hir: Hir) -> Open {
    let start = any_at_edge(&hir, Edge::Start);
    let hir = if start { cut_edge(hir, Edge::Start) } else { hir };
    let end = any_at_edge(&hir, Edge::End);
    let hir = if end { cut_edge(hir, Edge::End) } else { hir };
    Open { hir, start, end }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Edge {
    Start,
    End,
}

impl Edge {
    fn pick<T>(self, parts: &[T]) -> Option<&T> {
        match self {
            Edge::Start => parts.first(),
            Edge::End => parts.last(),
        }
    }
}

/// Whether every path through `hir` has `.*` at the edge.
fn any_at_edge(hir: &Hir, edge: Edge) -> bool {
    match hir.kind() {
        HirKind::Repetition(_) => gap(hir) == Some(0),
        HirKind::Capture(capture) => any_at_edge(&capture.sub, edge),
        HirKind::Concat(parts) => edge.pick(parts).is_some_and(|part| any_at_edge(part, edge)),
        HirKind::Alternation(branches) => branches.iter().all(|b| any_at_edge(b, edge)),
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Look(_) => false,
    }
}

/// Removes the `.*` that [`any_at_edge`] has found.
fn cut_edge(hir: Hir, edge: Edge) -> Hir {
    match hir.into_kind() {
        HirKind::Capture(capture) => cut_edge(*capture.sub, edge),
        HirKind::Concat(mut parts) => {
            let at = if edge == Edge::Start { 0 } else { parts.len() - 1 };
            parts[at] = cut_edge(std::mem::replace(&mut parts[at], Hir::empty()), edge);
            Hir::concat(parts)
        }
        HirKind::Alternation(branches) => Hir::alternation(branches.into_iter().map(|b| cut_edge(b, edge)).collect()),
        _ => Hir::empty(),
    }
}

/// Returns 0 for `.*` and 1 for `.+` if the dot matches any character.
fn gap(hir: &Hir) -> Option<u32> {
    let HirKind::Repetition(Repetition { min: min @ 0..=1, max: None, sub, .. }) = hir.kind() else { return None };
    let HirKind::Class(Class::Unicode(class)) = sub.kind() else { return None };
    let [all] = class.ranges() else { return None };
    (all.start() == '\0' && all.end() == char::MAX).then_some(*min)
}

/// A part of a [`Glob`](crate::glob::Glob).
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Segment {
    Literal(String),
    /// A minimum number of characters.
    Gap(u32),
}

/// Splits an expression that consists only of literals, `.*` and `.+`.
pub(crate) fn segments(hir: &Hir) -> Option<Vec<Segment>> {
    let mut segments = Vec::new();
    add_segments(hir, &mut segments).then_some(segments)
}

fn add_segments(hir: &Hir, segments: &mut Vec<Segment>) -> bool {
    match hir.kind() {
        HirKind::Empty => true,
        HirKind::Literal(literal) => {
            let text = std::str::from_utf8(&literal.0).expect("expressions are of whole characters");
            match segments.last_mut() {
                Some(Segment::Literal(before)) => before.push_str(text),
                _ => segments.push(Segment::Literal(text.to_owned())),
            }
            true
        }
        HirKind::Repetition(_) => match (gap(hir), segments.last_mut()) {
            (None, _) => false,
            (Some(more), Some(Segment::Gap(chars))) => {
                *chars += more;
                true
            }
            (Some(chars), _) => {
                segments.push(Segment::Gap(chars));
                true
            }
        },
        HirKind::Capture(capture) => add_segments(&capture.sub, segments),
        HirKind::Concat(parts) => parts.iter().all(|part| add_segments(part, segments)),
        HirKind::Class(_) | HirKind::Look(_) | HirKind::Alternation(_) => false,
    }
}
