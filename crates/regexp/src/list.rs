//! Long lists of literals with `(?i)`, or with `.*` after them, as the variables of dashboards make them. They are read
//! from the text of the pattern, because their tree and their automaton cost far more than all searches.

use std::borrow::Cow;

/// Shorter lists have a small automaton.
const ENTRIES_MIN: usize = 16;
/// Longer patterns are left to the parser, which checks their limits.
const PATTERN_BYTES_MAX: usize = 128 << 10;

#[derive(Debug)]
pub(crate) struct List {
    /// Sorted, without those that an open entry covers. So only the last entry up to a text can match it.
    entries: Vec<(String, End)>,
    /// Whether case is ignored. The entries are then ASCII in lower case.
    folds: bool,
    /// Whether a capturing group encloses the alternatives.
    pub(crate) has_group: bool,
    /// Whether `.*` follows the group.
    has_tail: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    /// `.*` follows.
    Open,
    Closed,
}

impl List {
    /// `None` for any other pattern, valid or not. The pattern is anchored, and its dot matches newlines.
    pub(crate) fn parse(pattern: &str) -> Option<List> {
        let is_plain = !pattern.starts_with("(?i") && !pattern.contains(".*");
        if !(ENTRIES_MIN..=PATTERN_BYTES_MAX).contains(&pattern.len()) || is_plain {
            return None;
        }
        let mut list =
            List { entries: Vec::new(), folds: pattern.starts_with("(?i"), has_group: false, has_tail: false };
        let rest = pattern.strip_prefix("(?i)").unwrap_or(pattern);
        let rest = rest.strip_prefix('^').unwrap_or(rest);
        // If a character that is cut from the end was escaped, a lone backslash remains, which `read` rejects.
        let mut rest = rest.strip_suffix('$').unwrap_or(rest);
        if let Some(open) = ["(?i:", "(?:", "("].into_iter().find(|open| rest.starts_with(open)) {
            list.folds |= open == "(?i:";
            list.has_group = open == "(";
            list.has_tail = rest.ends_with(".*");
            rest = rest[open.len()..].strip_suffix(if list.has_tail { ").*" } else { ")" })?;
        }
        for alternative in rest.split('|') {
            list.entries.push(list.read(alternative)?);
        }
        if list.entries.len() < ENTRIES_MIN {
            return None;
        }
        list.entries.sort_unstable();
        list.entries.dedup_by(|(text, _), (before, end)| *end == End::Open && text.starts_with(before.as_str()));
        Some(list)
    }

    pub(crate) fn is_match(&self, text: &str) -> bool {
        let mut text = Cow::Borrowed(text);
        if self.folds && text.bytes().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii()) {
            text = text.chars().map(fold).collect();
        }
        let count = self.entries.partition_point(|(entry, _)| entry.as_str() <= &*text);
        self.entries[..count].last().is_some_and(|(entry, end)| match end {
            End::Open => text.starts_with(entry.as_str()),
            End::Closed => *entry == text,
        })
    }

    pub(crate) fn groups_are_whole(&self) -> bool {
        !(self.has_group && self.has_tail)
    }

    pub(crate) fn texts(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.entries.iter().map(|(text, _)| text.as_str())
    }

    /// The common prefix of all matches.
    pub(crate) fn prefix(&self) -> String {
        let first = self.texts().next().unwrap_or_default();
        let last = self.texts().next_back().unwrap_or_default();
        let is_common = |(a, b): &(char, char)| a == b && !(self.folds && a.is_ascii_alphabetic());
        first.chars().zip(last.chars()).take_while(is_common).map(|(c, _)| c).collect()
    }

    fn read(&self, alternative: &str) -> Option<(String, End)> {
        let open = alternative.strip_suffix(".*");
        let mut chars = open.unwrap_or(alternative).chars();
        let mut text = String::with_capacity(alternative.len());
        while let Some(c) = chars.next() {
            text.push(match c {
                '\\' => chars.next().filter(|c| r"\.+*?()[]{}^$-/".contains(*c))?,
                '.' | '+' | '*' | '?' | '(' | ')' | '[' | '{' | '^' | '$' => return None,
                _ if self.folds => Some(fold(c)).filter(char::is_ascii)?,
                _ => c,
            });
        }
        Some((text, if open.is_some() || self.has_tail { End::Open } else { End::Closed }))
    }
}

/// The lower case of ASCII letters and their variants: the Kelvin sign and the long s.
fn fold(c: char) -> char {
    match c {
        '\u{212a}' => 'k',
        '\u{17f}' => 's',
        _ => c.to_ascii_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use crate::Regexp;

    #[test]
    fn long_lists_need_no_automaton() {
        let list = |end: &str| Vec::from_iter((0..2000).map(|i| format!("checkout-{i}-pod{end}"))).join("|");
        for pattern in [format!("(?i){}", list("")), format!("(?i)({})", list(".*")), list(".*")] {
            for regexp in [Regexp::matcher(&pattern).unwrap(), Regexp::wrapped(&pattern).unwrap()] {
                assert!(matches!(regexp.0.decider, crate::decider::Decider::List(_)));
                assert!(regexp.is_match("checkout-1999-pod") && !regexp.is_match("checkout-2000-pod"));
            }
        }
    }

    #[test]
    fn lists_match_what_the_automaton_matches() {
        let filler = "1a|1ab.*|1abc|1ab|1Ks|1b|1c|1d|1e|1f|1g|1h|1i|1j|1l|1m";
        let forms = ["#", "(?i)#", "(?i:#)", "(?i)^(#)$", "(#).*", "(?:#)", "(#)|(x)", "(?i:#)|x", "(?is)#", "(?i)(#"];
        let texts = [
            "",
            "1a",
            "1A",
            "1aa",
            "1abd\n",
            "1AB",
            "1\u{212a}\u{17f}",
            "1ks",
            "1.",
            "1..",
            "1é",
            "1É",
            "X",
            "1$",
            "1|z",
            "1)",
        ];
        for form in forms {
            for last in ["1z", "", ".*", r"1\.", r"1\.*", r"1\..*", "1.", "1é", r"1\$", r"1\|z", r"1\)", r"1\", r"1\w"]
            {
                let pattern = form.replace('#', &format!("{filler}|{last}"));
                let Ok(plain) = Regexp::unanchored(&format!("^(?s:{pattern})$")) else {
                    assert!(Regexp::matcher(&pattern).is_err(), "{pattern}");
                    continue;
                };
                let matcher = Regexp::matcher(&pattern).unwrap();
                let wrapped = Regexp::wrapped(&pattern).unwrap();
                assert_eq!(matcher.matches_empty(), plain.is_match(""), "{pattern}");
                for text in texts {
                    assert_eq!(matcher.is_match(text), plain.is_match(text), "{pattern} {text:?}");
                    assert!(!matcher.is_match(text) || text.starts_with(matcher.prefix()), "{pattern} {text:?}");
                    assert_eq!(
                        wrapped.replace_all(text, "<$1>"),
                        plain.replace_all(text, "<$1>"),
                        "{pattern} {text:?}"
                    );
                }
            }
        }
    }
}
