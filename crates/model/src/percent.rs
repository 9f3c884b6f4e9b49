//! Percent-encoding as in Go's `net/url`.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

/// Everything that has a meaning somewhere in a URL.
pub const RESERVED: AsciiSet = NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// What Go escapes in a whole path.
pub const IN_PATH: AsciiSet = without(RESERVED, b"$&+,/:;=@");

/// A `%` without two hexadecimal digits.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid URL escape {}", crate::quote::Quoted(.0))]
pub struct InvalidEscape(Vec<u8>);

/// A set that leaves the bytes of `plain` unescaped.
pub const fn without(mut set: AsciiSet, mut plain: &[u8]) -> AsciiSet {
    while let [first, rest @ ..] = plain {
        set = set.remove(*first);
        plain = rest;
    }
    set
}

/// Escapes a text for any part of a URL.
pub fn escape(text: &str) -> String {
    percent_encode(text.as_bytes(), &RESERVED).collect()
}

/// Escapes a name or value of a query or form, with `+` for a space. Source: `url.QueryEscape`.
pub fn escape_query(text: impl AsRef<[u8]>) -> String {
    percent_encode(text.as_ref(), &RESERVED).map(|part| if part == "%20" { "+" } else { part }).collect()
}

/// Source: `url.PathUnescape`.
pub fn unescape(text: &[u8]) -> Result<Vec<u8>, InvalidEscape> {
    check_escapes(text)?;
    Ok(percent_decode(text).collect())
}

/// Reads `+` as a space. Source: `url.QueryUnescape`.
pub fn unescape_query(text: &[u8]) -> Result<Vec<u8>, InvalidEscape> {
    check_escapes(text)?;
    let mut out = Vec::with_capacity(text.len());
    for (index, part) in text.split(|byte| *byte == b'+').enumerate() {
        if index > 0 {
            out.push(b' ');
        }
        out.extend(percent_decode(part));
    }
    Ok(out)
}

/// The library keeps an invalid escape as it is, whereas Go rejects it.
fn check_escapes(text: &[u8]) -> Result<(), InvalidEscape> {
    for at in (0..text.len()).filter(|at| text[*at] == b'%') {
        let escape = &text[at..text.len().min(at + 3)];
        if escape.len() < 3 || !escape[1..].iter().all(u8::is_ascii_hexdigit) {
            return Err(InvalidEscape(escape.to_vec()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_space_is_a_plus_only_in_queries() {
        assert_eq!(escape("a b+%20/é-_.~"), "a%20b%2B%2520%2F%C3%A9-_.~");
        assert_eq!(escape_query("a b+%20/é-_.~"), "a+b%2B%2520%2F%C3%A9-_.~");
        assert_eq!(unescape(b"+a%2B%ff+").unwrap(), b"+a+\xff+");
        assert_eq!(unescape_query(b"+a%2B%ff+").unwrap(), b" a+\xff ");
        assert_eq!(unescape_query(b"").unwrap(), b"");
    }

    #[test]
    fn an_invalid_escape_is_named() {
        for (text, shown) in [("a%", "%"), ("%20%2", "%2"), ("%+1x", "%+1"), ("%%20", "%%2")] {
            let expected = format!("invalid URL escape \"{shown}\"");
            assert_eq!(unescape(text.as_bytes()).unwrap_err().to_string(), expected);
            assert_eq!(unescape_query(text.as_bytes()).unwrap_err().to_string(), expected);
        }
    }
}
