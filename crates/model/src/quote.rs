//! Quotes texts like Go's `strconv.Quote` and `%q`.

use std::fmt::{self, Write};

pub use regexp::is_print;

/// Displays bytes as a Go string literal.
#[derive(Clone, Copy, Debug)]
pub struct Quoted<'a>(pub &'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for chunk in self.0.utf8_chunks() {
            chunk.valid().chars().try_for_each(|c| write_char(f, c, '"'))?;
            chunk.invalid().iter().try_for_each(|b| write!(f, "\\x{b:02x}"))?;
        }
        f.write_char('"')
    }
}

/// Writes a character as it appears in a literal with the given quote.
pub fn write_char(out: &mut impl Write, c: char, quote: char) -> fmt::Result {
    match c {
        c if c == quote => write!(out, "\\{c}"),
        '\\' => out.write_str("\\\\"),
        c if is_print(c) => out.write_char(c),
        '\u{7}' => out.write_str("\\a"),
        '\u{8}' => out.write_str("\\b"),
        '\u{c}' => out.write_str("\\f"),
        '\n' => out.write_str("\\n"),
        '\r' => out.write_str("\\r"),
        '\t' => out.write_str("\\t"),
        '\u{b}' => out.write_str("\\v"),
        c if c < ' ' || c == '\u{7f}' => write!(out, "\\x{:02x}", u32::from(c)),
        c if u32::from(c) < 0x10000 => write!(out, "\\u{:04x}", u32::from(c)),
        c => write!(out, "\\U{:08x}", u32::from(c)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_quoted_as_in_go() {
        for (bytes, expected) in [
            (&b""[..], "\"\""),
            (b"a\"b'c\\", r#""a\"b'c\\""#),
            (b"\x00\x07\x08\x0b\x0c\r\n\t\x7f\x1b", r#""\x00\a\b\v\f\r\n\t\x7f\x1b""#),
            (b"\xff\xc3(", r#""\xff\xc3(""#),
            ("ü→😀e\u{301}日".as_bytes(), "\"ü→😀e\u{301}日\""),
            ("\u{301}\u{ad}\u{10ffff}\u{feff}\u{2028}".as_bytes(), "\"\u{301}\\u00ad\\U0010ffff\\ufeff\\u2028\""),
            ("\u{a0}\u{200b}\u{85}\u{e0001}\u{fffd}".as_bytes(), "\"\\u00a0\\u200b\\u0085\\U000e0001\u{fffd}\""),
        ] {
            assert_eq!(Quoted(bytes).to_string(), expected);
        }
        let labels = crate::Labels::from_pairs([("a", "\u{a0}"), ("b c", "\n")]).unwrap();
        assert_eq!(labels.to_string(), r#"{a="\u00a0", "b c"="\n"}"#);
    }
}
