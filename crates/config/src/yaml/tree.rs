//! Parses the first document of a YAML text into a tree. Aliases are not expanded. The decoder expands them, with a
//! limit.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use granit_parser::{Event, Marker, Parser, ScalarStyle, Span, StructureStyle, Tag};

use super::libyaml;
use super::scalar::Scalar;
use crate::error::TextPosition;

/// Maximum nesting depth. libyaml allows 10,000, and real configurations stay far below 100.
const DEPTH_MAX: usize = 1000;

/// Go's error for a tab in the indentation.
const TAB: &str = "found a tab character that violates indentation";

/// Number of spaces that [`widen_tabs`] adds.
const WIDENED_BY: usize = 64;

/// The prefix that `!!` stands for.
const TAG_PREFIX: &str = "tag:yaml.org,2002:";

/// The text is not valid YAML.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SyntaxError {
    pub(crate) at: TextPosition,
    pub(crate) text: String,
}

/// Index of a node in its [`Document`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct NodeId(usize);

#[derive(Debug)]
pub(crate) struct YamlNode {
    pub(crate) at: TextPosition,
    /// `!!name` for YAML's own tags, and the complete tag for others.
    pub(crate) tag: Option<String>,
    pub(crate) kind: YamlNodeKind,
}

#[derive(Debug)]
pub(crate) enum YamlNodeKind {
    /// `plain` is true for scalars without quotes or with the tag `!`. These can be numbers, booleans or null.
    Scalar {
        value: String,
        plain: bool,
    },
    Sequence(Vec<NodeId>),
    Mapping(Vec<(NodeId, NodeId)>),
    Alias(NodeId),
}

/// A parsed document.
#[derive(Debug)]
pub(crate) struct Document {
    nodes: Vec<YamlNode>,
    root: Option<NodeId>,
    /// Whether the text has more documents.
    has_more: bool,
    /// The original texts of the scalars that [`Document::rewrite_values`] has changed.
    written: HashMap<NodeId, String>,
    /// The scalars that were decoded as secrets.
    secrets: RefCell<HashSet<NodeId>>,
}

/// A collection that has not ended yet.
struct Open {
    id: NodeId,
    /// Whether it is written in brackets.
    flow: bool,
    /// The key whose value comes next.
    key: Option<NodeId>,
}

impl Document {
    /// Parses the first document of `text`. As in `yaml.v2`, later ones are ignored.
    pub(crate) fn parse(text: &str) -> Result<Document, SyntaxError> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let attempt = |parsed: &str| {
            let build = |rewritten: &str| Document::build(rewritten, text, parsed.len() != text.len());
            build(parsed).or_else(|rejected| libyaml::rewrite(parsed).map_or(Err(rejected), |other| build(&other)))
        };
        match attempt(text) {
            // YAML 1.2 also forbids tabs at the start of lines within brackets and quotes, where libyaml accepts them.
            Err(rejected) if rejected.text == TAB => attempt(&widen_tabs(text)).map_err(|_| rejected),
            built => built,
        }
    }

    /// Parses `text`, which has the lines of `written`. `is_widened` says whether it went through [`widen_tabs`].
    fn build(text: &str, written: &str, is_widened: bool) -> Result<Document, SyntaxError> {
        let mut building = TreeBuilder {
            lines: written.lines().collect(),
            is_widened,
            nodes: Vec::new(),
            open: Vec::new(),
            anchors: HashMap::new(),
            root: None,
            scalar_end: TextPosition::default(),
        };
        // The names of anchors are checked separately, because YAML 1.2 allows more characters.
        let options = granit_parser::options! { emit_anchor_events: true, block_scalar_eof_without_line_feed: true };
        let mut events = Parser::new_from_str_with_options(text, options);
        for event in events.by_ref() {
            let (event, span) = event.map_err(|e| {
                let at = building.position(e.marker());
                let text = e.kind().to_string();
                match (indenting_tab(&building.lines, at.line), no_break_space(&building.lines, at.line)) {
                    (Some(at), _) => SyntaxError { at, text: TAB.to_owned() },
                    (None, Some(line)) => SyntaxError {
                        at,
                        text: format!("{text}; line {line} has a no-break space in place of a space"),
                    },
                    (None, None) => SyntaxError { at, text },
                }
            })?;
            if matches!(event, Event::DocumentEnd { .. } | Event::StreamEnd { .. }) {
                break;
            }
            building.take(event, span)?;
        }
        // `---` without content starts an empty scalar.
        let has_more = events.take(2).any(|event| match event {
            Ok((Event::Scalar { value, .. }, _)) => !matches!(&*value, "" | "~"),
            Ok((event, _)) => {
                !matches!(event, Event::DocumentStart { .. } | Event::DocumentEnd { .. } | Event::StreamEnd { .. })
            }
            Err(_) => true,
        });
        Ok(Document {
            nodes: building.nodes,
            root: building.root,
            has_more,
            written: HashMap::new(),
            secrets: RefCell::default(),
        })
    }

    /// Replaces the text of each scalar that is no key. A new text can be a number or a boolean, but never null.
    pub(crate) fn rewrite_values<E>(
        &mut self,
        rewrite: impl Fn(&str) -> Result<String, E>,
    ) -> Result<(), (TextPosition, E)> {
        let mut keys = HashSet::new();
        for (index, YamlNode { at, tag, kind }) in self.nodes.iter_mut().enumerate() {
            match kind {
                // A mapping comes before its keys.
                YamlNodeKind::Mapping(pairs) => keys.extend(pairs.iter().map(|(key, _)| *key)),
                YamlNodeKind::Scalar { value, plain } if !keys.contains(&NodeId(index)) => {
                    let new = rewrite(value).map_err(|e| (*at, e))?;
                    if new == *value {
                        continue;
                    }
                    *plain = true;
                    if tag.is_none() && Scalar::resolve(None, &new, true) == Ok(Scalar::Null) {
                        *tag = Some("!!str".to_owned());
                    }
                    self.written.insert(NodeId(index), std::mem::replace(value, new));
                }
                YamlNodeKind::Scalar { .. } | YamlNodeKind::Sequence(_) | YamlNodeKind::Alias(_) => {}
            }
        }
        Ok(())
    }

    /// The original text of a scalar that was rewritten.
    pub(crate) fn written(&self, id: NodeId) -> Option<&str> {
        self.written.get(&self.resolve(id)).map(String::as_str)
    }

    /// The original text of each rewritten scalar, with its new text.
    pub(crate) fn rewritten(&self) -> impl Iterator<Item = (&str, &str)> {
        self.written.iter().filter_map(|(id, written)| match &self.node(*id).kind {
            YamlNodeKind::Scalar { value, .. } => Some((written.as_str(), value.as_str())),
            YamlNodeKind::Sequence(_) | YamlNodeKind::Mapping(_) | YamlNodeKind::Alias(_) => None,
        })
    }

    pub(crate) fn mark_secret(&self, id: NodeId) {
        self.secrets.borrow_mut().insert(self.resolve(id));
    }

    pub(crate) fn is_secret(&self, id: NodeId) -> bool {
        self.secrets.borrow().contains(&id)
    }

    /// Whether more documents or invalid text follow.
    pub(crate) fn has_more(&self) -> bool {
        self.has_more
    }

    /// The outermost node. `None` for an empty text.
    pub(crate) fn root(&self) -> Option<NodeId> {
        self.root
    }

    pub(crate) fn node(&self, id: NodeId) -> &YamlNode {
        &self.nodes[id.0]
    }

    /// The node that an alias names, or the node itself.
    pub(crate) fn resolve(&self, id: NodeId) -> NodeId {
        match self.node(id).kind {
            // An alias never refers to another alias, because only scalars and collections have anchors.
            YamlNodeKind::Alias(target) => target,
            YamlNodeKind::Scalar { .. } | YamlNodeKind::Sequence(_) | YamlNodeKind::Mapping(_) => id,
        }
    }

    /// The position of `key` in the mapping `id`.
    pub(crate) fn key_position(&self, id: NodeId, key: &str) -> Option<TextPosition> {
        let YamlNodeKind::Mapping(pairs) = &self.node(self.resolve(id)).kind else { return None };
        pairs.iter().find_map(|(k, _)| match &self.node(*k).kind {
            YamlNodeKind::Scalar { value, .. } if value == key => Some(self.node(*k).at),
            _ => None,
        })
    }
}

/// Replaces tabs at the start of lines by spaces and adds more, so that the lines are indented deeper than any block.
fn widen_tabs(text: &str) -> String {
    let mut out = String::with_capacity(text.len() * 2);
    for line in text.split_inclusive('\n') {
        let content = line.trim_start_matches('\t');
        let tabs = line.len() - content.len();
        out.extend(std::iter::repeat_n(' ', if tabs > 0 { tabs + WIDENED_BY } else { 0 }));
        out.push_str(content);
    }
    out
}

/// Finds a tab in the indentation of this line or of the next line with content, because the parser may report the end
/// of the previous token.
fn indenting_tab(lines: &[&str], line: usize) -> Option<TextPosition> {
    let is_empty = |text: &str| text.trim().is_empty() || text.trim_start().starts_with('#');
    let behind = (line + 1..=lines.len()).find(|number| !is_empty(lines[number - 1]));
    [Some(line), behind].into_iter().flatten().find_map(|line| {
        let text = lines.get(line.checked_sub(1)?)?;
        let indentation = &text[..text.len() - text.trim_start_matches([' ', '\t']).len()];
        Some(TextPosition { line, column: indentation.find('\t')? + 1 })
    })
}

/// Finds a no-break space in the place of a space that YAML needs, in this line or the one before. Web pages and word
/// processors write it, and it looks like a space.
fn no_break_space(lines: &[&str], line: usize) -> Option<usize> {
    let is_misplaced = |text: &str| {
        let key = text.split_once(":\u{a0}").map(|(key, _)| key.trim_start_matches([' ', '-']));
        key.is_some_and(|key| !key.contains([' ', ':', '\'', '"']))
    };
    let mut numbers = [line.saturating_sub(1), line].into_iter();
    numbers.find(|number| number.checked_sub(1).and_then(|i| lines.get(i)).is_some_and(|text| is_misplaced(text)))
}

struct TreeBuilder<'t> {
    /// The original lines.
    lines: Vec<&'t str>,
    /// Whether the parser reads the text with replaced tabs.
    is_widened: bool,
    nodes: Vec<YamlNode>,
    open: Vec<Open>,
    anchors: HashMap<usize, NodeId>,
    root: Option<NodeId>,
    /// The end of the last scalar.
    scalar_end: TextPosition,
}

impl TreeBuilder<'_> {
    fn take(&mut self, event: Event<'_>, span: Span) -> Result<(), SyntaxError> {
        // A node starts with its tag or anchor.
        let start = span.tag_start.unwrap_or(span.start);
        let at = self.position(&start);
        match event {
            Event::Scalar { value, style, anchor_id: anchor, tag, .. } => {
                self.check_widened(style, span)?;
                let key = self.open.last().and_then(|open| open.key);
                let at = match style {
                    // The parser returns the start of a block scalar's text, which can be several lines below.
                    ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. }
                        if span.tag_start.is_none() && key.is_some() =>
                    {
                        self.block_indicator().unwrap_or(at)
                    }
                    _ => at,
                };
                self.scalar_end = self.position(&span.end);
                self.check_tabs(at)?;
                let (tag, forced_plain) = tag_name(tag.as_deref());
                let plain = forced_plain || (tag.is_none() && matches!(style, ScalarStyle::Plain { .. }));
                let id = self.push(at, tag, YamlNodeKind::Scalar { value: value.into_owned(), plain }, anchor);
                self.attach(id);
            }
            Event::SequenceStart { style, anchor_id: anchor, tag, .. } => {
                self.start(at, tag.as_deref(), style, YamlNodeKind::Sequence(Vec::new()), anchor)?;
            }
            Event::MappingStart { style, anchor_id: anchor, tag, .. } => {
                self.start(at, tag.as_deref(), style, YamlNodeKind::Mapping(Vec::new()), anchor)?;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                self.open.pop();
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let Some(target) = self.anchors.get(&anchor).copied() else {
                    return Err(SyntaxError { at, text: "unknown anchor referenced".to_owned() });
                };
                let id = self.push(at, None, YamlNodeKind::Alias(target), 0);
                self.attach(id);
            }
            // This event follows the node to which the anchor belongs.
            Event::Anchor { anchor_id: anchor, name, .. } => {
                if let Some(id) = self.anchors.get(&anchor) {
                    self.nodes[id.0].at = self.nodes[id.0].at.min(at);
                }
                if !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-')) {
                    let text = "did not find expected alphabetic or numeric character";
                    return Err(SyntaxError { at, text: text.to_owned() });
                }
            }
            Event::DocumentStart { version: Some(version), .. } if (version.major, version.minor) != (1, 1) => {
                return Err(SyntaxError { at, text: "found incompatible YAML document".to_owned() });
            }
            // Other events mark the start or end of documents.
            _ => {}
        }
        Ok(())
    }

    fn start(
        &mut self,
        at: TextPosition,
        tag: Option<&Tag>,
        style: StructureStyle,
        kind: YamlNodeKind,
        anchor: usize,
    ) -> Result<(), SyntaxError> {
        if self.open.len() >= DEPTH_MAX {
            return Err(SyntaxError { at, text: format!("exceeded max depth of {DEPTH_MAX}") });
        }
        self.check_tabs(at)?;
        let id = self.push(at, tag_name(tag).0, kind, anchor);
        self.attach(id);
        self.open.push(Open { id, flow: style == StructureStyle::Flow, key: None });
        Ok(())
    }

    /// The position of the `|` or `>` after the last key.
    fn block_indicator(&self) -> Option<TextPosition> {
        let TextPosition { line, column } = self.scalar_end;
        let column = self.lines.get(line - 1)?.chars().skip(column - 1).position(|c| matches!(c, '|' | '>'))? + column;
        Some(TextPosition { line, column })
    }

    /// Converts a position to the original text.
    fn position(&self, marker: &Marker) -> TextPosition {
        let line = self.lines.get(marker.line().wrapping_sub(1));
        let is_widened = self.is_widened && line.is_some_and(|line| line.starts_with('\t'));
        TextPosition::new(marker.line(), marker.col().saturating_sub(if is_widened { WIDENED_BY } else { 0 }))
    }

    /// Rejects tabs at the start of lines in scalars whose text depends on indentation.
    fn check_widened(&self, style: ScalarStyle, span: Span) -> Result<(), SyntaxError> {
        let first = match style {
            ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. } => span.start.line(),
            ScalarStyle::Plain { .. } if !self.open.last().is_some_and(|open| open.flow) => span.start.line() + 1,
            _ => return Ok(()),
        };
        let starts_with_tab = |line: &usize| self.lines.get(line - 1).is_some_and(|text| text.starts_with('\t'));
        match (first..=span.end.line()).find(starts_with_tab).filter(|_| self.is_widened) {
            Some(line) => Err(SyntaxError { at: TextPosition { line, column: 1 }, text: TAB.to_owned() }),
            None => Ok(()),
        }
    }

    /// Rejects tabs in the indentation of a node. YAML 1.2 allows them after `-`, but libyaml does not.
    fn check_tabs(&self, at: TextPosition) -> Result<(), SyntaxError> {
        let Some(line) = self.lines.get(at.line - 1) else { return Ok(()) };
        let mut before = line.chars().take(at.column - 1);
        let in_flow = self.open.last().is_some_and(|open| open.flow);
        if in_flow || !before.clone().any(|c| c == '\t') || !before.all(|c| matches!(c, ' ' | '\t' | '-' | '?')) {
            return Ok(());
        }
        Err(SyntaxError { at, text: "found character that cannot start any token".to_owned() })
    }

    fn push(&mut self, at: TextPosition, tag: Option<String>, kind: YamlNodeKind, anchor: usize) -> NodeId {
        let id = NodeId(self.nodes.len());
        self.nodes.push(YamlNode { at, tag, kind });
        // granit-parser numbers anchors from 1. 0 means none.
        if anchor != 0 {
            self.anchors.insert(anchor, id);
        }
        id
    }

    /// Adds `id` to the innermost open collection.
    fn attach(&mut self, id: NodeId) {
        let Some(parent) = self.open.last_mut() else {
            self.root.get_or_insert(id);
            return;
        };
        match &mut self.nodes[parent.id.0].kind {
            YamlNodeKind::Sequence(items) => items.push(id),
            YamlNodeKind::Mapping(pairs) => match parent.key.take() {
                Some(key) => pairs.push((key, id)),
                None => parent.key = Some(id),
            },
            YamlNodeKind::Scalar { .. } | YamlNodeKind::Alias(_) => unreachable!("only collections are opened"),
        }
    }
}

/// The short name of a tag, and whether it is `!`, which makes any scalar plain.
fn tag_name(tag: Option<&Tag>) -> (Option<String>, bool) {
    match tag {
        None => (None, false),
        Some(tag) if tag.handle().is_empty() && tag.suffix() == "!" => (None, true),
        Some(tag) => {
            let whole = format!("{}{}", tag.handle(), tag.suffix());
            (Some(whole.strip_prefix(TAG_PREFIX).map_or(whole.clone(), |name| format!("!!{name}"))), false)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_count_from_one() {
        let doc = Document::parse("# comment\na:\n  - b\n").unwrap();
        let root = doc.root().unwrap();
        let YamlNodeKind::Mapping(pairs) = &doc.node(root).kind else { panic!("a mapping") };
        assert_eq!(doc.node(pairs[0].0).at, TextPosition { line: 2, column: 1 });
        let YamlNodeKind::Sequence(items) = &doc.node(pairs[0].1).kind else { panic!("a sequence") };
        assert_eq!(doc.node(items[0]).at, TextPosition { line: 3, column: 5 });
    }

    #[test]
    fn broken_text_is_rejected_with_its_place() {
        let e = Document::parse("a: [1\nb: 2\n").unwrap_err();
        assert!(e.at.line >= 1, "{e:?}");
        assert!(Document::parse("a: *nowhere\n").is_err());
        assert!(Document::parse(&"[".repeat(5000)).is_err());
    }

    /// The expected lines are those of Go's `yaml.v2`.
    #[test]
    fn a_tab_that_indents_is_found_on_its_own_line() {
        for (text, line) in [
            ("scrape_configs:\n  - job_name: a\n\tstatic_configs: []\n", 3),
            ("global:\n\tscrape_interval: 15s\n", 2),
            ("a:\n  b: 1\n  \tc: 2\n", 3),
            ("a:\n  b:\n\t- 1\n", 3),
            ("a:\n  - b: 1\n\t  c: 2\n", 3),
            ("a:\n  - 1\n\t- 2\n", 3),
            ("a:\n  b: x\n\n\tc: 1\n", 4),
            ("a:\n  b: x\n# c\n\tc: 1\n", 4),
            ("a: 1\n\tb: 2\n", 2),
            ("a:\n\n\n\tb: 1\n", 4),
            ("a:\n-\tb: 1\n", 2),
            ("a:\n  - b: 'x'\n\tc: 2\n", 3),
            ("a:\n  - b: [x]\n\tc: 2\n", 3),
            ("a:\n  - b:\n\tc: 2\nd: 1\n", 3),
        ] {
            let rejected = Document::parse(text).expect_err(text);
            assert_eq!(rejected.at.line, line, "{text:?}: {rejected:?}");
        }
        for bad in
            ["a: {b: [\n\t1]}\nc: |\n  x\n\ty\n", "a: {b: [\n\t1]}\nc: x\n\ty\n", "a: {b: [\n\t1]}\nc:\n\td: 1\n"]
        {
            assert_eq!(Document::parse(bad).expect_err(bad).text, TAB);
        }
        // Another error is not attributed to a later tab.
        assert_eq!(Document::parse("a: b: c\nd: 1\ne:\n\tf: 1\n").unwrap_err().at.line, 1);
    }

    #[test]
    fn a_no_break_space_is_named() {
        let rejected = Document::parse("a:\n  b:\u{a0}x\n  c: 1\n").unwrap_err().text;
        assert!(rejected.ends_with("; line 2 has a no-break space in place of a space"), "{rejected}");
        assert!(!Document::parse("a: 'x:\u{a0}y'\nb: c: d\n").unwrap_err().text.contains("no-break"));
    }

    #[test]
    fn tabs_within_brackets_and_quotes_are_accepted() {
        for text in ["a:\t1\nb: 2\n", "a: \"x\n\ty\"\nb: 1\n", "a: [1,\n\t2]\n", "a: {b: 1,\n\tc: 2}\n"] {
            Document::parse(text).unwrap();
        }
        let json = Document::parse("{\n\t\"a\": [\n\t\t\"b\"\n\t]\n}\n").unwrap();
        let YamlNodeKind::Mapping(pairs) = &json.node(json.root().unwrap()).kind else { panic!("a mapping") };
        assert_eq!(json.node(pairs[0].0).at, TextPosition { line: 2, column: 2 });
        let YamlNodeKind::Sequence(items) = &json.node(pairs[0].1).kind else { panic!("a sequence") };
        assert_eq!(json.node(items[0]).at, TextPosition { line: 3, column: 3 });
    }

    #[test]
    fn only_the_first_document_counts() {
        let doc = Document::parse("a: 1\n---\nb: 2\n").unwrap();
        let YamlNodeKind::Mapping(pairs) = &doc.node(doc.root().unwrap()).kind else { panic!("a mapping") };
        assert_eq!(pairs.len(), 1);
        assert!(doc.has_more());
        for alone in ["a: 1\n", "a: 1\n---\n", "a: 1\n...\n", ""] {
            assert!(!Document::parse(alone).unwrap().has_more(), "{alone:?}");
        }
        assert!(Document::parse("").unwrap().root().is_none());
        assert!(Document::parse("# nothing\n").unwrap().root().is_none());
    }
}
