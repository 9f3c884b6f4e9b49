//! Numbers and texts in templates.

use promql::numbers::parse_float;

use crate::float::to_i64;
use crate::value::Text;

/// A number with its value in each type that can represent it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Number {
    /// The source text.
    pub(crate) text: Box<str>,
    pub(crate) int: Option<i64>,
    pub(crate) uint: Option<u64>,
    pub(crate) float: Option<f64>,
    pub(crate) complex: Option<(f64, f64)>,
}

impl Number {
    fn new(text: &str) -> Number {
        Number { text: text.into(), int: None, uint: None, float: None, complex: None }
    }

    /// Parses a character in single quotes.
    pub(crate) fn character(text: &str) -> Result<Number, String> {
        let malformed = || format!("malformed character constant: {text}");
        let inner = text.strip_prefix('\'').unwrap_or(text);
        let (c, rest) = character(inner, '\'')?;
        if rest != "'" {
            return Err(malformed());
        }
        let n = c.code();
        Ok(Number { int: Some(n.into()), uint: Some(n.into()), float: Some(n.into()), ..Number::new(text) })
    }

    /// Parses a complex number: two numbers, the second with the suffix `i`.
    pub(crate) fn complex(text: &str) -> Result<Number, String> {
        let syntax = || "syntax error scanning complex number".to_owned();
        let parts = text.strip_suffix('i').ok_or_else(syntax)?;
        let bytes = parts.as_bytes();
        let is_middle =
            |at: &usize| matches!(bytes[*at], b'+' | b'-') && !matches!(bytes[at - 1], b'e' | b'E' | b'p' | b'P');
        let middle = (1..bytes.len()).rev().find(is_middle).ok_or_else(syntax)?;
        let float = |text: &str| parse_float(text).map_err(|e| e.to_string());
        Ok(Number::from_complex(text, float(&parts[..middle])?, float(&parts[middle..])?))
    }

    fn from_complex(text: &str, re: f64, im: f64) -> Number {
        let float = (im == 0.0).then_some(re);
        Number {
            int: float.and_then(whole),
            uint: float.and_then(whole_unsigned),
            float,
            complex: Some((re, im)),
            ..Number::new(text)
        }
    }

    /// Parses any other number.
    pub(crate) fn plain(text: &str) -> Result<Number, String> {
        if let Some(im) = text.strip_suffix('i').and_then(|im| parse_float(im).ok()) {
            return Ok(Number::from_complex(text, 0.0, im));
        }
        let uint = parse_unsigned(text);
        let int = match text.strip_prefix('-') {
            Some(rest) => parse_unsigned(rest).and_then(|n| 0i64.checked_sub_unsigned(n)),
            None => parse_unsigned(text.strip_prefix('+').unwrap_or(text)).and_then(|n| i64::try_from(n).ok()),
        };
        #[expect(clippy::cast_precision_loss, reason = "Go loses the same")]
        let float = int.map(|n| n as f64).or(uint.map(|n| n as f64));
        let number = Number::new(text);
        if float.is_some() {
            return Ok(Number { int, uint: uint.or(int.filter(|n| *n == 0).map(|_| 0)), float, ..number });
        }
        let Ok(float) = parse_float(text) else { return Err(format!("illegal number syntax: {text:?}")) };
        if !text.contains(['.', 'e', 'E', 'p', 'P']) {
            return Err(format!("integer overflow: {text:?}"));
        }
        Ok(Number { int: whole(float), uint: whole_unsigned(float), float: Some(float), ..number })
    }
}

#[expect(clippy::cast_precision_loss, reason = "compared with what it came from")]
fn whole(f: f64) -> Option<i64> {
    let n = to_i64(f);
    (n as f64 == f).then_some(n)
}

#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "compared after"
)]
fn whole_unsigned(f: f64) -> Option<u64> {
    let n = f as u64;
    (n as f64 == f).then_some(n)
}

/// Parses like Go's `strconv.ParseUint(text, 0, 64)`: the prefix determines the base, and digits can be separated by
/// `_`.
fn parse_unsigned(text: &str) -> Option<u64> {
    let lower = text.to_ascii_lowercase();
    let (base, digits) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, &lower[..]),
    };
    // After a prefix, an underscore can come first.
    let separated = digits.strip_prefix('_').filter(|_| digits.len() < lower.len()).unwrap_or(digits);
    if separated.is_empty() || separated.split('_').any(str::is_empty) || separated.starts_with('+') {
        return None;
    }
    u64::from_str_radix(&separated.replace('_', ""), base).ok()
}

/// The meaning of an escape or character.
#[derive(Clone, Copy, Debug)]
enum LiteralUnit {
    Char(char),
    /// `\xff` or `\377`, which is a byte within a text.
    Byte(u8),
}

impl LiteralUnit {
    fn code(self) -> u32 {
        match self {
            LiteralUnit::Char(c) => c.into(),
            LiteralUnit::Byte(b) => b.into(),
        }
    }
}

const INVALID: &str = "invalid syntax";

/// Removes quotes and escapes from a text like Go's `strconv.Unquote`.
pub(crate) fn unquote(text: &str) -> Result<Text, String> {
    if let Some(raw) = text.strip_prefix('`') {
        let raw = raw.strip_suffix('`').ok_or(INVALID)?;
        return Ok(raw.replace('\r', "").as_bytes().into());
    }
    let mut rest = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).ok_or(INVALID)?;
    if !rest.contains('\\') {
        return Ok(rest.as_bytes().into());
    }
    let mut out = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let (c, after) = character(rest, '"')?;
        match c {
            LiteralUnit::Char(c) => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
            LiteralUnit::Byte(b) => out.push(b),
        }
        rest = after;
    }
    Ok(out.into())
}

/// Reads a character or escape from a text in these quotes.
fn character(text: &str, quote: char) -> Result<(LiteralUnit, &str), String> {
    let mut chars = text.chars();
    let first = chars.next().filter(|c| *c != quote).ok_or(INVALID)?;
    if first != '\\' {
        return Ok((LiteralUnit::Char(first), chars.as_str()));
    }
    let escape = chars.next().ok_or(INVALID)?;
    let rest = chars.as_str();
    let plain = match escape {
        'a' => '\u{7}',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\u{b}',
        '\\' => '\\',
        c if c == quote => c,
        'x' => return code(rest, 2, 16).and_then(|(n, rest)| Ok((LiteralUnit::Byte(byte(n)?), rest))),
        '0'..='7' => return code(&text[1..], 3, 8).and_then(|(n, rest)| Ok((LiteralUnit::Byte(byte(n)?), rest))),
        'u' | 'U' => {
            let (n, rest) = code(rest, if escape == 'u' { 4 } else { 8 }, 16)?;
            return Ok((LiteralUnit::Char(char::from_u32(n).ok_or(INVALID)?), rest));
        }
        _ => return Err(INVALID.to_owned()),
    };
    Ok((LiteralUnit::Char(plain), rest))
}

fn byte(n: u32) -> Result<u8, String> {
    u8::try_from(n).map_err(|_| INVALID.to_owned())
}

fn code(text: &str, len: usize, base: u32) -> Result<(u32, &str), String> {
    let digits = text.get(..len).filter(|digits| digits.chars().all(|c| c.is_digit(base))).ok_or(INVALID)?;
    let code = u32::from_str_radix(digits, base).map_err(|_| INVALID.to_owned())?;
    Ok((code, &text[len..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_the_types_that_hold_them() {
        for (text, int, uint, float) in [
            ("42", Some(42), Some(42), Some(42.0)),
            ("-0", Some(0), Some(0), Some(0.0)),
            ("-1", Some(-1), None, Some(-1.0)),
            ("0x_1F", Some(31), Some(31), Some(31.0)),
            ("017", Some(15), Some(15), Some(15.0)),
            ("18446744073709551615", None, Some(u64::MAX), Some(18_446_744_073_709_551_615.0)),
            ("1e3", Some(1000), Some(1000), Some(1000.0)),
            ("1.5", None, None, Some(1.5)),
            ("-9223372036854775808", Some(i64::MIN), None, Some(-9_223_372_036_854_775_808.0)),
        ] {
            let number = Number::plain(text).unwrap();
            assert_eq!((number.int, number.uint, number.float), (int, uint, float), "{text}");
        }
        for (text, error) in [
            ("08", "integer overflow: \"08\""),
            ("1__0", "illegal number syntax: \"1__0\""),
            ("99999999999999999999", "integer overflow: \"99999999999999999999\""),
        ] {
            assert_eq!(Number::plain(text), Err(error.to_owned()));
        }
        assert_eq!(Number::complex("1.5e+3-2i").unwrap().complex, Some((1500.0, -2.0)));
    }

    #[test]
    fn texts_have_the_escapes_of_go() {
        assert_eq!(&*unquote(r#""a\t\x41\101é\"\xff""#).unwrap(), b"a\tAA\xc3\xa9\"\xff");
        assert_eq!(&*unquote("`a\r\n\\n`").unwrap(), b"a\n\\n");
        assert_eq!(unquote(r#""\'""#), Err(INVALID.to_owned()));
    }
}
