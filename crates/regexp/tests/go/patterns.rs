//! Generates random patterns from a grammar of Go's syntax, each with a text that nearly matches.

use harness::Random;

/// Letters with case variants, digits, and characters that are typical for labels.
const CHARS: &[char] =
    &['a', 'b', 'k', 'K', '\u{212a}', 's', 'ſ', 'ß', 'é', 'Σ', 'σ', 'ς', '0', '7', '_', '-', ':', ' ', '\n', '😀'];
const CLASSES: &[(&str, char)] = &[
    (r"\d", '7'),
    (r"\D", 'a'),
    (r"\w", '_'),
    (r"\W", '-'),
    (r"\s", ' '),
    (r"\S", 'é'),
    ("[[:alpha:]]", 'k'),
    ("[^[:digit:]]", 'K'),
    ("[[:^space:]_]", 's'),
    (r"\pL", 'ß'),
    (r"\p{Greek}", 'σ'),
    (r"\PN", ':'),
    (r"[^\p{Lu}0-9]", 'a'),
    ("[a-k]", 'b'),
    ("[^a-k]", '0'),
    (r"[\]\-x]", '-'),
    ("[k-ſ]", 'K'),
    (".", '\n'),
    (r"\x61", 'a'),
    (r"\x{1F600}", '😀'),
    (r"\060", '0'),
    (r"\n", '\n'),
    (r"\.", '.'),
];
const EMPTY: &[&str] =
    &["^", "$", r"\A", r"\z", r"\b", r"\B", "(?i)", "(?s)", "(?m)", "(?U)", "(?-s)", "(?i-m)", "()", "(?:)"];
const OPENERS: &[&str] = &["(", "(", "(?:", "(?P<n>", "(?<m>", "(?i:", "(?m:", "(?-s:", "(?U:", "(?is:"];
const REPEATS: &[(&str, usize)] = &[
    ("*", 0),
    ("*", 2),
    ("+", 1),
    ("+", 3),
    ("?", 0),
    ("?", 1),
    ("{2}", 2),
    ("{1,3}", 2),
    ("{0,}", 1),
    ("{2,1}", 2),
    ("{,2}", 1),
];

/// A pattern and a text.
pub(crate) fn pair(random: &mut Random) -> (String, String) {
    let (mut pattern, mut text) = sequence(random, 3);
    // Corrupts a fifth of the patterns and a third of the texts. Names of classes stay unchanged, because Go accepts
    // more spellings since 1.25 than the package that Prometheus uses.
    if random.below(5) == 0 && !pattern.contains("\\p") && !pattern.contains("\\P") {
        corrupt(random, &mut pattern, &['(', ')', '[', ']', '{', '}', '*', '+', '?', '\\', '|', '-', '^', 'Q', 'x']);
    }
    if random.below(3) == 0 {
        corrupt(random, &mut text, CHARS);
    }
    (pattern, text)
}

fn corrupt(random: &mut Random, text: &mut String, with: &[char]) {
    let mut chars: Vec<char> = text.chars().collect();
    let at = random.index(chars.len() + 1);
    match random.below(3) {
        0 if at < chars.len() => drop(chars.remove(at)),
        1 if at < chars.len() => chars[at] = random.pick(with),
        _ => chars.insert(at, random.pick(with)),
    }
    *text = chars.into_iter().collect();
}

fn sequence(random: &mut Random, depth: usize) -> (String, String) {
    let mut pattern = String::new();
    let mut text = String::new();
    for _ in 0..=random.below(4) {
        let (part, matched) = item(random, depth);
        pattern.push_str(&part);
        text.push_str(&matched);
    }
    if random.below(4) == 0 {
        let (other, matched) = item(random, depth);
        let text = if random.below(2) == 0 { text } else { matched };
        return (format!("{pattern}|{other}"), text);
    }
    (pattern, text)
}

fn item(random: &mut Random, depth: usize) -> (String, String) {
    let (pattern, text) = match random.below(12) {
        0..5 => {
            let c = random.pick(CHARS);
            (c.to_string(), c.to_string())
        }
        5..8 => {
            let (class, c) = random.pick(CLASSES);
            (class.to_owned(), c.to_string())
        }
        8 => return (random.pick(EMPTY).to_owned(), String::new()),
        9 => return (r"\Qa.k*\E".to_owned(), "a.k*".to_owned()),
        _ if depth == 0 => ("ab".to_owned(), "ab".to_owned()),
        _ => {
            let (inner, text) = sequence(random, depth - 1);
            (format!("{}{inner})", random.pick(OPENERS)), text)
        }
    };
    if random.below(3) > 0 {
        return (pattern, text);
    }
    let (repeat, times) = random.pick(REPEATS);
    let lazy = if random.below(4) == 0 { "?" } else { "" };
    (format!("{pattern}{repeat}{lazy}"), text.repeat(times))
}
