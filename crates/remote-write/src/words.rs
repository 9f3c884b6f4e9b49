//! Series in error messages.

use model::write_label;

/// Maximum length of an error text about a series, because labels can be megabytes long.
const WORDS_BYTES_MAX: usize = 2000;

/// Prints labels like Prometheus, including invalid ones.
pub(crate) fn labels_in_words<'a>(labels: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> String {
    let mut out = String::from("{");
    for (i, (name, value)) in labels.enumerate() {
        if out.len() > WORDS_BYTES_MAX {
            break;
        }
        out.push_str(if i > 0 { ", " } else { "" });
        write_label(&mut out, &shortened(name), &shortened(value)).expect("a String takes every write");
    }
    out.push('}');
    out
}

pub(crate) fn shortened(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    text[..text.floor_char_boundary(WORDS_BYTES_MAX)].to_owned()
}

pub(crate) fn invalid_exemplar(series: &str) -> String {
    format!("labels of an exemplar are too long or invalid for series {series}")
}
