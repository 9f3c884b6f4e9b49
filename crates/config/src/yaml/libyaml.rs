//! Rewrites what libyaml accepts and YAML 1.2 does not. Only the parser knows whether a character is within quotes, so
//! it finds each place: the text is changed where the parser stops, and parsed again.

use granit_parser::{ErrorKind, Event, Parser};

/// The most bytes that are parsed again for one text. It is enough for 300 changes in 200 KiB.
const REPARSED_BYTES_MAX: usize = 32 << 20;

/// The text with the same lines in YAML 1.2, up to its first real error. `None` if there is nothing to change.
pub(super) fn rewrite(written: &str) -> Option<String> {
    let mut text = written.to_owned();
    let mut reparsed_bytes = 0;
    while reparsed_bytes <= REPARSED_BYTES_MAX
        && let Some((kind, at)) = first_error(&text)
        && change(&mut text, &kind, at).is_some()
    {
        reparsed_bytes += at;
    }
    (text != written).then_some(text)
}

/// The first error of the first document, with its offset in bytes.
fn first_error(text: &str) -> Option<(ErrorKind, usize)> {
    let events = Parser::new_from_str(text).take_while(|event| !matches!(event, Ok((Event::DocumentEnd { .. }, _))));
    let error = events.filter_map(Result::err).next()?;
    Some((error.kind().clone(), error.marker().byte_offset()?))
}

fn change(text: &mut String, kind: &ErrorKind, at: usize) -> Option<()> {
    let rest = text.get(at..)?;
    let (length, replacement) = match kind {
        // `[a]#comment`
        ErrorKind::CommentNotSeparated if rest.starts_with('#') => (1, " #".to_owned()),
        // `{separator: -}`
        ErrorKind::PlainScalarStartsWithDashFlowIndicator if rest.starts_with('-') => (1, "'-'".to_owned()),
        // `"it\'s"`
        ErrorKind::UnknownQuotedScalarEscape if rest.starts_with('"') => unescape_apostrophes(rest)?,
        _ => return None,
    };
    text.replace_range(at..at + length, &replacement);
    Some(())
}

/// The length of the scalar in double quotes at the start of `text`, and the same scalar with `'` for `\'`. Spaces
/// behind it keep the columns of later nodes. `None` if it has no `\'`.
fn unescape_apostrophes(text: &str) -> Option<(usize, String)> {
    let mut scalar = "\"".to_owned();
    let mut characters = text[1..].chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next()? {
                '\'' => scalar.push('\''),
                escaped => scalar.extend(['\\', escaped]),
            },
            '"' => {
                scalar.push('"');
                break;
            }
            _ => scalar.push(character),
        }
    }
    let length = text.len() - characters.as_str().len();
    (scalar.len() < length).then(|| (length, scalar.clone() + &" ".repeat(length - scalar.len())))
}

#[cfg(test)]
mod tests {
    use crate::error::TextPosition;
    use crate::yaml::tree::{Document, NodeId, YamlNodeKind};

    fn scalars(doc: &Document, id: NodeId) -> Vec<(String, TextPosition)> {
        match &doc.node(id).kind {
            YamlNodeKind::Scalar { value, .. } => vec![(value.clone(), doc.node(id).at)],
            YamlNodeKind::Sequence(items) => items.iter().flat_map(|item| scalars(doc, *item)).collect(),
            YamlNodeKind::Mapping(pairs) => pairs.iter().flat_map(|(_, value)| scalars(doc, *value)).collect(),
            YamlNodeKind::Alias(_) => Vec::new(),
        }
    }

    fn parse(text: &str) -> Vec<(String, TextPosition)> {
        let doc = Document::parse(text).unwrap_or_else(|e| panic!("{text:?}: {e:?}"));
        scalars(&doc, doc.root().unwrap())
    }

    /// The expected values are those that promtool reads.
    #[test]
    fn forms_that_go_accepts_have_its_values() {
        let cases: &[(&str, &[&str])] = &[
            ("a:\n  b: 'x {{ y\n  }} z'\n", &["x {{ y }} z"]),
            ("a:\n  b: \"x\ny\n\n#z\"\n", &["x y\n#z"]),
            ("a: 'x'#c\nb: \"ä#y\"#c 'd\nc: z#1\n", &["x", "ä#y", "z#1"]),
            ("a: [#c\n x,#c\n 'y'#c\n]#c\nb: {}#c", &["x", "y"]),
            ("a: |#c\n  x#y\nb: >-#c\n  z\n", &["x#y\n", "z"]),
            (r#"{a: "it\'s \"ä\" \\' \'", b: 'x\', c: x\'}"#, &[r#"it's "ä" \' '"#, r"x\", r"x\'"]),
            ("a: {b: -}\nc: [-,-]\n", &["-", "-", "-"]),
            ("a: |\n  x", &["x"]),
            ("a: [\n\t\"\\'\"]#c\n", &["'"]),
        ];
        for (text, expected) in cases {
            assert_eq!(Vec::from_iter(parse(text).into_iter().map(|(value, _)| value)), *expected, "{text:?}");
        }
    }

    #[test]
    fn positions_and_real_errors_are_those_of_the_written_text() {
        assert_eq!(parse("#\n[\"\\'\\'\", b]#c")[1].1, TextPosition { line: 2, column: 10 });
        for (text, line) in [("a: 'x'#c\nb: \"\\'\\d\"\n", 2), ("a: \"\\'\"\n\nb: c: d\n", 3), ("a: \"\\'", 1)] {
            assert_eq!(Document::parse(text).expect_err(text).at.line, line, "{text:?}");
        }
    }

    #[test]
    fn the_work_for_a_text_is_limited() {
        let text = format!("#{}\n{}", "c".repeat(super::REPARSED_BYTES_MAX / 2), "- 'x'#c\n".repeat(4));
        assert!(Document::parse(&text).unwrap_err().text.contains("comments must be separated"));
    }
}
