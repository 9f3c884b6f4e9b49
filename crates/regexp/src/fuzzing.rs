//! Entry points for fuzzing. They must return for any input.

use crate::Regexp;

/// Fuzzes matching. The input is a pattern, a newline and a text.
pub fn fuzz_regexp(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |&b| b == b'\n');
    let pattern = parts.next().unwrap_or_default();
    let text = String::from_utf8_lossy(parts.next().unwrap_or_default());
    if let Err(e) = Regexp::matcher_of_bytes(pattern) {
        assert!(e.to_string().starts_with("error parsing regexp: "));
    }
    let Ok(pattern) = std::str::from_utf8(pattern) else { return };
    let matcher = Regexp::matcher(pattern);
    let wrapped = Regexp::wrapped(pattern);
    if let (Ok(wrapped), Ok(plain)) = (&wrapped, Regexp::unanchored(&format!("^(?s:{pattern})$"))) {
        assert_eq!(wrapped.is_match(&text), plain.is_match(&text), "{pattern:?} {text:?}: a shortcut is wrong");
    }
    for compiled in [&matcher, &wrapped, &Regexp::unanchored(pattern)].into_iter().flatten() {
        let found = compiled.captures(&text);
        assert!(found.is_none() || compiled.is_match(&text), "{pattern:?} {text:?}");
        if let Some(texts) = compiled.literals() {
            assert!(texts.iter().all(|t| compiled.is_match(t) && t.starts_with(compiled.prefix())), "{pattern:?}");
        }
        assert!(!compiled.is_match(&text) || text.starts_with(compiled.prefix()), "{pattern:?} {text:?}");
        compiled.replace_all(&text, "<$0$1$a>");
    }
}
