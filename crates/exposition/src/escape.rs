//! Escapes names with special characters for clients that do not support them. Source: `model/metric.go` of
//! prometheus/common.

use std::borrow::Cow;
use std::fmt::Write;

use crate::Escaping;

pub fn escape_name(name: &str, escaping: Escaping) -> Cow<'_, str> {
    let plain = model::is_legacy_metric_name(name);
    let as_it_is = match escaping {
        Escaping::AllowUtf8 => true,
        Escaping::Underscores | Escaping::Values => plain || name.is_empty(),
        Escaping::Dots => name.is_empty(),
    };
    if as_it_is {
        return Cow::Borrowed(name);
    }
    let mut out = String::with_capacity(name.len() + 8);
    if escaping == Escaping::Values {
        out.push_str("U__");
    }
    for (at, c) in name.char_indices() {
        let fits = c.is_ascii_alphabetic() || c == '_' || c == ':' || (c.is_ascii_digit() && at > 0);
        match escaping {
            Escaping::Underscores | Escaping::AllowUtf8 => out.push(if fits { c } else { '_' }),
            Escaping::Dots if c == '.' => out.push_str("_dot_"),
            Escaping::Dots | Escaping::Values if c == '_' => out.push_str("__"),
            Escaping::Dots | Escaping::Values if fits => out.push(c),
            Escaping::Dots => out.push_str("__"),
            Escaping::Values => write!(out, "_{:x}_", u32::from(c)).expect("a String takes every write"),
        }
    }
    Cow::Owned(out)
}
