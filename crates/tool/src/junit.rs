//! Writes test results as JUnit XML, with the format of Go's encoder.

use std::fmt::Write;

/// The results of a test file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Suite {
    pub(crate) name: String,
    /// When the tests started.
    pub(crate) timestamp: String,
    pub(crate) cases: Vec<JunitCase>,
    /// Why the tests could not be completed.
    pub(crate) error: Option<String>,
}

/// The result of a test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JunitCase {
    pub(crate) name: String,
    pub(crate) failures: Vec<String>,
}

/// Writes the document, without a line break at the end.
pub(crate) fn document(suites: &[Suite]) -> String {
    let suites: String = suites.iter().map(suite).collect();
    format!("<testsuites>{suites}</testsuites>")
}

fn suite(suite: &Suite) -> String {
    let mut cases = suite.cases.clone();
    if suite.error.is_some() && cases.is_empty() {
        cases.push(JunitCase { name: "unknown".to_owned(), failures: Vec::new() });
    }
    let last = cases.len();
    let mut out = format!(
        "<testsuite name=\"{}\" tests=\"{}\" failures=\"{}\" errors=\"{}\" skipped=\"0\" timestamp=\"{}\">",
        escaped(&suite.name),
        cases.len(),
        cases.iter().map(|case| case.failures.len()).sum::<usize>(),
        usize::from(suite.error.is_some()),
        escaped(&suite.timestamp)
    );
    for (at, case) in cases.iter().enumerate() {
        out.push_str(&format!("<testcase name=\"{}\">", escaped(&case.name)));
        out.extend(case.failures.iter().map(|failure| format!("<failure>{}</failure>", escaped(failure))));
        if let Some(error) = suite.error.as_ref().filter(|_| at + 1 == last) {
            out.push_str(&format!("<error>{}</error>", escaped(error)));
        }
        out.push_str("</testcase>");
    }
    out + "</testsuite>"
}

/// Escapes a text like Go's `xml.EscapeText`.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '"' | '\'' => write!(out, "&#{};", u32::from(c)).expect("a String takes every write"),
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\t' | '\n' | '\r' => write!(out, "&#x{:X};", u32::from(c)).expect("a String takes every write"),
            c if c < ' ' || matches!(c, '\u{fffe}' | '\u{ffff}') => out.push('\u{fffd}'),
            c => out.push(c),
        }
    }
    out
}
