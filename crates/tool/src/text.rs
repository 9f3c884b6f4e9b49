//! Text formats of several commands.

use json::put_text;

/// Formats a text as JSON.
pub(crate) fn json_string(text: &str) -> String {
    let mut out = Vec::new();
    put_text(&mut out, text);
    String::from_utf8(out).expect("what is escaped stays UTF-8")
}

/// Formats labels as JSON, in their order.
pub(crate) fn json_labels<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let labels: Vec<String> =
        labels.into_iter().map(|(name, value)| format!("{}:{}", json_string(name), json_string(value))).collect();
    format!("{{{}}}", labels.join(","))
}
