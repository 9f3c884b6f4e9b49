//! Escapes texts for HTML, JavaScript and URLs.

use model::quote::is_print;

use crate::printf::next_rune;

/// Escapes like Go's `HTMLEscapeString`.
pub(super) fn html(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for byte in text {
        let escaped: &[u8] = match byte {
            0 => "\u{fffd}".as_bytes(),
            b'"' => b"&#34;",
            b'\'' => b"&#39;",
            b'&' => b"&amp;",
            b'<' => b"&lt;",
            b'>' => b"&gt;",
            byte => std::slice::from_ref(byte),
        };
        out.extend_from_slice(escaped);
    }
    out
}

/// Escapes like Go's `JSEscapeString`.
pub(super) fn js(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((c, len)) = next_rune(rest) {
        match c {
            '\\' | '\'' | '"' => out.extend([b'\\', rest[0]]),
            '<' | '>' | '&' | '=' | '\0'..' ' => out.extend(format!("\\u{:04X}", u32::from(c)).bytes()),
            // Printable characters outside of ASCII are not escaped.
            c if c.is_ascii() || is_print(c) => out.extend_from_slice(&rest[..len]),
            c => out.extend(format!("\\u{:04X}", u32::from(c)).bytes()),
        }
        rest = &rest[len..];
    }
    out
}

/// Escapes like Go's `url.QueryEscape`.
pub(super) fn url_query(text: &[u8]) -> Vec<u8> {
    model::percent::escape_query(text).into_bytes()
}
