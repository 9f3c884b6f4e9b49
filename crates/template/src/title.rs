//! Converts letter case like Go's packages, for `title`, `toUpper` and `toLower`.

use std::sync::LazyLock;

use regexp::Regexp;

/// Changes the first letter of each word to title case. Source: the documented approximation of Unicode's word
/// boundaries in `golang.org/x/text/cases`.
pub(crate) fn title(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut in_word = false;
    let mut after_joiner = false;
    for c in text.chars() {
        let joins = is_joiner(c);
        // A single joiner does not end a word, but two do.
        in_word &= !(after_joiner && joins);
        after_joiner = joins;
        if is_cased(c) && !in_word {
            in_word = true;
            push_title(&mut out, c);
            continue;
        }
        out.push(c);
        in_word &= joins || is_part_of_word(c);
    }
    out
}

/// Characters that join two parts of a word, such as the dot in `example.com` and the apostrophe in `it's`.
fn is_joiner(c: char) -> bool {
    matches!(
        c,
        '\'' | '.'
            | ':'
            | '·'
            | '\u{387}'
            | '\u{55f}'
            | '\u{5f4}'
            | '\u{2018}'
            | '\u{2019}'
            | '\u{2024}'
            | '\u{2027}'
            | '\u{fe13}'
            | '\u{fe52}'
            | '\u{fe55}'
            | '\u{ff07}'
            | '\u{ff0e}'
            | '\u{ff1a}'
    )
}

fn is_cased(c: char) -> bool {
    c.is_lowercase() || c.is_uppercase() || matches!(c, 'ǅ' | 'ǈ' | 'ǋ' | 'ǲ')
}

fn is_part_of_word(c: char) -> bool {
    static LETTERS: LazyLock<Regexp> = LazyLock::new(|| expression(r"[\pL\pM\p{Nd}\p{Nl}\p{Pc}\p{Cf}]"));
    // These scripts have no spaces between words. Letters of other scripts end their words.
    static OTHERS: LazyLock<Regexp> = LazyLock::new(|| {
        expression(r"[\p{Han}\p{Hiragana}\p{Katakana}\p{Thai}\p{Lao}\p{Khmer}\p{Myanmar}\x{30a0}\x{30fc}\x{ff70}]")
    });
    match c {
        '_' => true,
        c if c.is_ascii() => c.is_ascii_alphanumeric(),
        c => {
            let mut buffer = [0; 4];
            let text = c.encode_utf8(&mut buffer);
            LETTERS.is_match(text) && !OTHERS.is_match(text)
        }
    }
}

fn expression(pattern: &str) -> Regexp {
    Regexp::unanchored(pattern).expect("a correct expression")
}

/// Appends a letter in title case. If it becomes several letters, only the first is upper case.
fn push_title(out: &mut String, c: char) {
    match c {
        'Ǆ'..='ǆ' => out.push('ǅ'),
        'Ǉ'..='ǉ' => out.push('ǈ'),
        'Ǌ'..='ǌ' => out.push('ǋ'),
        'Ǳ'..='ǳ' => out.push('ǲ'),
        // Georgian has upper-case letters, but does not use them at the start of words.
        '\u{10d0}'..='\u{10ff}' => out.push(c),
        c => {
            let upper = c.to_uppercase();
            if upper.len() == 1 {
                out.extend(upper);
                return;
            }
            if let Some(single) = single_upper(c) {
                out.push(single);
                return;
            }
            let mut capital = false;
            for part in upper {
                match part {
                    'Ι' if capital => out.push('\u{345}'),
                    part if capital => out.extend(part.to_lowercase()),
                    part => out.push(part),
                }
                capital |= part.is_uppercase();
            }
        }
    }
}

/// The upper-case letter of Greek letters whose full mapping has several.
fn single_upper(c: char) -> Option<char> {
    let n = u32::from(c);
    match n {
        0x1f80..=0x1faf => char::from_u32(n | 8),
        0x1fb3 | 0x1fc3 | 0x1ff3 => char::from_u32(n + 9),
        _ => None,
    }
}

/// Converts to upper case like Go's `strings.ToUpper`, character by character.
pub(crate) fn upper(text: &str) -> String {
    text.chars()
        .map(|c| {
            let mut upper = c.to_uppercase();
            if upper.len() == 1 { upper.next().unwrap_or(c) } else { single_upper(c).unwrap_or(c) }
        })
        .collect()
}

/// Converts to lower case like Go's `strings.ToLower`, character by character.
pub(crate) fn lower(text: &str) -> String {
    text.chars().map(|c| c.to_lowercase().next().unwrap_or(c)).collect()
}
