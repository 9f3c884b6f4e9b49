//! Cases that the conformance data in `tests/conformance.rs` does not cover.

use config::NameValidation;

use super::*;
use crate::rule::{Draft, Fields};

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

/// A rule from `action source_labels regex target_label replacement`, with `-` for a missing field and `,` between
/// labels.
fn rule(text: &str) -> Rule {
    let words: Vec<&str> = text.split(' ').collect();
    let [action, sources, regex, target, replacement] = words[..] else { panic!("{text}") };
    let field = |word: &str| Some(word.to_owned()).filter(|w| w != "-");
    let fields = Fields {
        action: Some(Some(action.to_owned())),
        source_labels: field(sources).map(|s| s.split(',').map(str::to_owned).collect()),
        regex: field(regex),
        target_label: field(target),
        replacement: field(replacement),
        modulus: (action == "hashmod").then_some(u64::MAX),
        separator: None,
    };
    Draft::new(fields).unwrap().validate(NameValidation::Utf8).unwrap()
}

fn check(rules: &[&str], before: &[(&str, &str)], after: Option<&[(&str, &str)]>) {
    let rules: Vec<Rule> = rules.iter().map(|text| rule(text)).collect();
    assert_eq!(relabel(&rules, &labels(before)), after.map(labels), "{rules:?}");
}

#[test]
fn of_equal_mapped_names_the_last_one_wins() {
    check(
        &["labelmap - (?:a|b)_x - x"],
        &[("a_x", "1"), ("b_x", "2")],
        Some(&[("a_x", "1"), ("b_x", "2"), ("x", "2")]),
    );
    // Labels set by rules come after the existing ones.
    check(
        &["replace - - a_x 3", "labelmap - (?:a|b)_x - x"],
        &[("a_x", "1"), ("b_x", "2")],
        Some(&[("a_x", "3"), ("b_x", "2"), ("x", "3")]),
    );
    // A label that was deleted and set again comes last.
    check(
        &[
            "replace - - b_x 4",
            "replace - - a_x 3",
            "labeldrop - b_x - -",
            "replace - - b_x 5",
            "labelmap - (?:a|b)_x - x",
        ],
        &[("a_x", "1"), ("b_x", "2")],
        Some(&[("a_x", "3"), ("b_x", "5"), ("x", "5")]),
    );
    // A rule does not map labels that it created itself.
    check(&["labelmap - a+ - a$0"], &[("a", "1"), ("aa", "2")], Some(&[("a", "1"), ("aa", "1"), ("aaa", "2")]));
}

#[test]
fn half_anchored_expressions_replace_every_match() {
    // `^(?s:a)
    // (b)$` matches the start or the end of a name.
    check(&["labelmap - a)|(b - <$1>"], &[("axb", "1")], Some(&[("axb", "1"), ("<>x<b>", "1")]));
    check(&["replace n a)|(b m [$0]"], &[("n", "xxb")], Some(&[("n", "xxb"), ("m", "[b]")]));
    check(&["keep n a)|(b - -"], &[("n", "xxa")], None);
}

#[test]
fn the_default_expression_needs_no_search() {
    for (rule, value) in [
        ("replace a,b - c -", "1;2"),
        ("replace a - c fixed", "fixed"),
        ("replace a (.*) c x${1}y$0", "x1y1"),
        ("replace a - ${1}_c v", ""),
        ("lowercase b - c -", "2"),
    ] {
        let result = relabel(&[self::rule(rule)], &labels(&[("a", "1"), ("b", "2")])).unwrap();
        assert_eq!(result.get("c").unwrap_or_default(), value, "{rule}");
    }
    check(&["replace a - ${1}_c v"], &[("a", "1")], Some(&[("a", "1"), ("1_c", "v")]));
    check(&["replace x - a -"], &[("a", "1"), ("b", "2")], Some(&[("b", "2")]));
}

#[test]
fn hashes_are_the_last_half_of_md5() {
    // The MD5 of an empty text is d41d8cd98f00b204 e9800998ecf8427e.
    assert_eq!(last_half_of_md5(""), 0xe980_0998_ecf8_427e);
    check(&["hashmod - - h -"], &[], Some(&[("h", "16825458760271544958")]));
}

#[test]
fn no_rules_share_the_labels() {
    let before = labels(&[("a", "1")]);
    let after = relabel(&[], &before).unwrap();
    assert!(std::ptr::eq(before.as_packed(), after.as_packed()));
}

/// Random changes to rules of every action, from a fixed seed.
#[test]
fn applying_random_rules_never_panics() {
    const SEED: &[u8] = b"replace\na,b\n-\n(.+)-(.*)\n\n${1}_x\n$2$$\nlabelmap\n\n\n__meta_(.*)\n\n\n$1\nhashmod\na\n\n\n8\nh\n\n\
        labeldrop\n\n\na|b.*\n\n\n\nkeep\na\n\n.*\n\n\n\nlowercase\nb\n\n\n\nl\n\ndropequal\na\n\n\n\nb\n\nlabelkeep\n\n\n.+\n\n\n\n";
    let mut random = harness::Random::new(1);
    for _ in 0..1000 {
        let mut bytes = SEED.to_vec();
        for _ in 0..=random.below(6) {
            let at = random.index(bytes.len());
            let from = random.index(SEED.len());
            let end = bytes.len().min(at + random.index(8));
            bytes.splice(at..end, SEED[from..SEED.len().min(from + random.index(8))].iter().copied());
        }
        crate::fuzzing::fuzz_relabel(&bytes);
    }
}

#[test]
fn mapping_and_dropping_many_labels_takes_linear_time() {
    let rules = ["labelmap - a(.*) - b$1", "labelmap - b(.*) - c$1", "labeldrop - [ab].* - -"].map(rule);
    assert!(harness::takes_linear_time(15_000, |count| {
        let names = Vec::from_iter((0..count).map(|i| format!("a{i}")));
        let before = Labels::from_pairs(names.iter().map(|name| (name.as_str(), "1"))).unwrap();
        assert_eq!(relabel(&rules, &before).unwrap().len(), count);
    }));
}
