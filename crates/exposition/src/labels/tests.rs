//! Parses labels of series texts.

use super::*;
use crate::{Entry, ExpositionFormat, Parser};

fn labels(body: &str) -> Result<String, LabelsError> {
    let mut parser = Parser::new(ExpositionFormat::Text, body.as_bytes());
    let Ok(Some(Entry::Series(series))) = parser.next() else { panic!("{body}") };
    let mut scratch = LabelsScratch::new();
    series.labels(&mut scratch)?;
    Ok(scratch.to_labels()?.to_string())
}

#[test]
fn label_sets_equal_those_of_a_prometheus_scrape() {
    for (body, expected) in [
        (r#"foo{b="1",a="2"} 1"#, r#"{__name__="foo", a="2", b="1"}"#),
        (r#"foo{a="",b="1"} 1"#, r#"{__name__="foo", b="1"}"#),
        // An empty value removes all values of the same name.
        (r#"foo{a="",a="1"} 1"#, r#"{__name__="foo"}"#),
        (r#"foo{a="1",a="",a="2"} 1"#, r#"{__name__="foo"}"#),
        (r#"{""} 1"#, "{}"),
        (r#"  foo {a="1"} 1"#, r#"{__name__="  foo", a="1"}"#),
    ] {
        assert_eq!(labels(body).unwrap(), expected, "{body}");
    }
}

#[test]
fn invalid_label_sets_are_rejected() {
    assert_eq!(labels(r#"foo{a="1",a="2"} 1"#), Err(LabelsError::Duplicate("a".into())));
    assert_eq!(labels(r#"foo{b="",b="",a="1",a="2"} 1"#), Err(LabelsError::Duplicate("a".into())));
    assert_eq!(labels(r#"foo{__name__="bar"} 1"#), Err(LabelsError::Duplicate("__name__".into())));
    assert_eq!(labels(r#"foo{""="bar"} 1"#), Err(LabelsError::EmptyName));
    let mut parser = Parser::new(ExpositionFormat::Text, b"{\"\xff\"} 1\n");
    let Ok(Some(Entry::Series(series))) = parser.next() else { panic!("the parser does not look into names") };
    let mut scratch = LabelsScratch::new();
    assert_eq!(series.labels(&mut scratch), Err(LabelsError::NameNotUtf8(b"\xff"[..].into())));
}

#[test]
fn labels_can_be_parsed_from_remembered_texts() {
    let body = b"# TYPE h histogram\nh{le=\"1\"} 1\n";
    let mut parser = Parser::new(ExpositionFormat::Text, body);
    while parser.next().unwrap().is_some() {}
    let mut scratch = LabelsScratch::new();
    parser.labels_of(b"h{le=\"2\"}", &mut scratch).unwrap();
    assert_eq!(scratch.iter().collect::<Vec<_>>(), [("__name__", "h"), ("le", "2.0")]);
}
