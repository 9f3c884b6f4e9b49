//! Tests the derived properties of patterns. The tests in `tests/` compare with Prometheus and Go.

use super::*;
use crate::decider::Decider;
use harness::Random;

fn matcher(pattern: &str) -> Regexp {
    Regexp::matcher(pattern).unwrap()
}

/// `expected` contains the texts, separated by blanks, or `*` if they are unknown.
fn check_literals(pattern: &str, expected: &str) {
    let found = matcher(pattern).literals().map_or("*".to_owned(), |texts| texts.join(" "));
    assert_eq!(found, expected, "{pattern}");
}

#[test]
fn short_lists_of_matching_texts_are_known() {
    check_literals("foo", "foo");
    check_literals("foo|bar|ba[rz]", "bar baz foo");
    check_literals("(foo|bar)", "bar foo");
    check_literals("^(?:foo|bar)$", "bar foo");
    check_literals("^foo|bar$", "bar foo");
    check_literals("prod-(a|b)(1|2)", "prod-a1 prod-a2 prod-b1 prod-b2");
    check_literals(
        "(?i)ok",
        "OK Ok oK ok O\u{212a} o\u{212a}"
            .split(' ')
            .collect::<std::collections::BTreeSet<_>>()
            .into_iter()
            .collect::<Vec<_>>()
            .join(" ")
            .as_str(),
    );
    check_literals("(?i)a_b", "A_B A_b a_B a_b");
    check_literals("ab?", "a ab");
    check_literals("x{2,3}", "xx xxx");
    check_literals("", "");
    check_literals("|a", " a");
    check_literals(r"a\.b", "a.b");
    check_literals(r"\Qa.b\E|c", "a.b c");
    check_literals("[0-9]", "0 1 2 3 4 5 6 7 8 9");
    check_literals(r"[^\x00-\x{10FFFF}]", "");
    assert_eq!(matcher(r"[^\x00-\x{10FFFF}]").literals(), Some(&[][..]));
    for unknown in ["a.*", "a+", "[^a]", r"\bfoo", "a^b", "[a-z]{2}", "(?i)kubernetes", "x{0,1000}", "(?m)a$\nb"] {
        check_literals(unknown, "*");
    }
}

#[test]
fn matches_start_with_the_prefix() {
    for (pattern, expected) in [
        ("foo.*", "foo"),
        ("foo|foobar", "foo"),
        ("prod-(a|b)-.*", "prod-"),
        ("(api|app).+", "ap"),
        ("(foo)+bar", "foo"),
        ("(foo)*bar", ""),
        ("^foo.*", "foo"),
        ("foo[ab]c+", "foo"),
        ("é.*|è.*", ""),
        (".*", ""),
        ("(?i)foo.*", ""),
        ("", ""),
    ] {
        assert_eq!(matcher(pattern).prefix(), expected, "{pattern}");
    }
    assert_eq!(Regexp::wrapped("foo.*").unwrap().prefix(), "foo");
    assert_eq!(Regexp::wrapped("foo)|(bar").unwrap().prefix(), "");
    assert_eq!(Regexp::unanchored("foo").unwrap().prefix(), "");
}

/// `expected` contains the prefix and suffix that a text must have before the automaton runs.
#[test]
fn prefix_and_suffix_are_checked_before_the_automaton_runs() {
    for (pattern, expected) in [
        ("[a-z]+-canary", ("", "-canary")),
        ("web-[0-9]+:9100", ("web-", ":9100")),
        ("(api|app)[0-9]+(prod|stood)", ("ap", "od")),
        (".*(a|b)c", ("", "c")),
        ("x?(ab)+", ("", "ab")),
        ("a+(bc)*", ("a", "")),
        // Their last bytes are equal, but their characters differ.
        (".+[0-9](aé|bũ)", ("", "")),
        (".+[0-9](xé|ũé)", ("", "é")),
        ("[0-9]+é$", ("", "é")),
        ("(?i)[0-9]+k", ("", "")),
        ("[0-9]+", ("", "")),
    ] {
        let regexp = matcher(pattern);
        let Decider::Engine(automaton) = &regexp.0.decider else { panic!("{pattern} has no automaton") };
        assert_eq!((automaton.prefix.as_str(), automaton.suffix.as_str()), expected, "{pattern}");
        let (prefix, suffix) = expected;
        assert!(automaton.may_match(&format!("{prefix}?{suffix}")), "{pattern}");
        assert_eq!(automaton.may_match(&format!("{prefix}?")), suffix.is_empty(), "{pattern}");
        assert_eq!(automaton.may_match(&format!("?{suffix}")), prefix.is_empty(), "{pattern}");
    }
}

#[test]
fn common_patterns_need_no_automaton() {
    for pattern in [".*", ".+", "api.*", ".*api", ".*api.*", "a.*b.+c", "^.*api.*$", "(.*)", "(.+)-(.+)", ".+.*.+"] {
        assert!(matches!(matcher(pattern).0.decider, Decider::Glob(_)), "{pattern}");
    }
    for pattern in ["(?-s).*", ".*(a|b).*", "[a-z]+", ".*a*", ".?"] {
        assert!(matches!(matcher(pattern).0.decider, Decider::Engine(_)), "{pattern}");
    }
}

#[test]
fn a_long_list_with_dots_is_searched_by_a_dfa() {
    let address = |n: usize| format!("10.0.{}.{}:8080", n >> 8, n & 255);
    let regexp = matcher(&format!("({}|other)", Vec::from_iter((0..2000).step_by(2).map(address)).join("|")));
    for n in 0..2100 {
        assert_eq!(regexp.is_match(&address(n)), n < 2000 && n % 2 == 0, "{n}");
    }
    assert!(regexp.is_match("10é0\n0x2:8080") && !regexp.is_match("10.0.02:8080"));

    // Only a lazy DFA has scratch memory before its first search.
    let Decider::Engine(automaton) = &regexp.0.decider else { panic!("the list has no automaton") };
    let scratch_bytes = automaton.engine.create_cache().memory_usage();
    assert!((1..regexp.memory()).contains(&scratch_bytes), "{scratch_bytes}");
}

#[test]
fn gaps_are_counted_in_characters() {
    for (pattern, yes, no) in [
        ("a.*b", &["ab", "aéb", "a\nb", "abab"][..], &["a", "b", "aba", ""][..]),
        ("a.+b", &["aéb", "abb"], &["ab", "a", ""]),
        (".+a.+a.+", &["xaxax", "aaaaa"], &["aaaa", "xaxa", "axaxa"]),
        (".+.+", &["ab", "éé"], &["é", ""]),
        ("aa.*aa", &["aaaa", "aaxaa"], &["aaa", "aa"]),
        (".*ab.*ba.*", &["abba", "xabxbax"], &["aba", "baab"]),
    ] {
        let regexp = matcher(pattern);
        for text in yes {
            assert!(regexp.is_match(text), "{pattern} {text}");
        }
        for text in no {
            assert!(!regexp.is_match(text), "{pattern} {text}");
        }
    }
    assert!(matcher(".*").matches_all() && matcher("(.*)").matches_all() && matcher(".*.*").matches_all());
    assert!(!matcher(".+").matches_all() && !matcher("a.*").matches_all());
    assert!(matcher("a*").matches_empty() && !matcher("a+").matches_empty());
}

#[test]
fn templates_expand_as_in_go() {
    let regexp = Regexp::wrapped("(?P<first>[a-z]+)-(?P<n>[0-9]+)(x)?|(?P<n>.)").unwrap();
    for (template, expected) in [
        ("$1", "web"),
        ("${1}x", "webx"),
        ("$1x", ""),
        ("$1-$2", "web-12"),
        ("$0", "web-12"),
        ("$first", "web"),
        ("${n}", "12"),
        ("$3", ""),
        ("$9", ""),
        ("$01", ""),
        ("$$1", "$1"),
        ("$", "$"),
        ("a$", "a$"),
        ("${1", "${1"),
        ("${}", "${}"),
        ("$ 1", "$ 1"),
        ("${1 }", "${1 }"),
        ("$é", ""),
        ("$1é", ""),
        ("é$1·", "éweb·"),
        ("$99999999999999999999", ""),
    ] {
        let mut out = String::new();
        assert!(regexp.expand("web-12", template, &mut out));
        assert_eq!(out, expected, "{template}");
    }
    assert!(!regexp.expand("web-", "$1", &mut String::new()));
    let mut out = String::new();
    assert!(Regexp::wrapped("(?P<all>.*)").unwrap().expand("é", "$0-$1-$all-$2", &mut out));
    assert_eq!(out, "é-é-é-");
    let captures = regexp.captures("é").unwrap();
    assert_eq!((captures.named("n"), captures.group(4), captures.group(1)), (Some("é"), Some("é"), None));
}

#[test]
fn wrapped_patterns_are_parsed_with_their_anchors() {
    let halves = Regexp::wrapped("a)|(b").unwrap();
    assert!(halves.is_match("ax") && halves.is_match("xb") && !halves.is_match("xa"));
    let rejected = |pattern: &str| Regexp::wrapped(pattern).unwrap_err().to_string();
    assert_eq!(rejected(r"\Qa.b"), r"error parsing regexp: missing closing ): `^(?s:\Qa.b)$`");
    assert_eq!(rejected("a)b"), "error parsing regexp: unexpected ): `^(?s:a)b)$`");
    assert_eq!(rejected("[a"), "error parsing regexp: missing closing ]: `[a)$`");
    assert!(Regexp::matcher(r"\Qa.b").is_ok());
    for pattern in ["", "|", ")|(", ")|(?:^", "a)|^(?:b", "a)$|^(?:b", ")(?:", "a)?(b"] {
        let regexp = Regexp::wrapped(pattern).unwrap();
        assert_eq!(regexp.captures("ab").is_some(), regexp.is_match("ab"), "{pattern}");
    }
}

#[test]
fn replacing_all_continues_after_each_match() {
    for (pattern, text, template, expected) in [
        ("a", "banana", "<$0>", "b<a>n<a>n<a>"),
        ("a*", "baac", "-", "-b-c-"),
        ("", "éb", "-", "-é-b-"),
        ("^", "ab", "x", "xab"),
        ("$", "ab", "x", "abx"),
        ("(?m)^", "a\nb", "> ", "> a\n> b"),
        (r"(\w)(\w*)", "ab c", "$2$1", "ba c"),
        ("z", "abc", "-", "abc"),
        (r"\b", "a b", "|", "|a| |b|"),
    ] {
        assert_eq!(Regexp::unanchored(pattern).unwrap().replace_all(text, template), expected, "{pattern} {text}");
    }
    assert_eq!(Regexp::wrapped("b(.*)").unwrap().replace_all("b1", "bar_${1}"), "bar_1");
    assert_eq!(Regexp::wrapped("").unwrap().replace_all("", "x"), "x");
    assert_eq!(Regexp::wrapped(".*").unwrap().replace_all("a", "x"), "x");
}

/// Random changes to valid syntax and to arbitrary bytes, from a fixed seed.
#[test]
fn parsing_arbitrary_bytes_never_panics() {
    const SEEDS: &[&[u8]] = &[
        br"(?P<n>[^a-z\d[:alpha:]]+?|\pL{2,3}\p{Greek}*)(?i-s:k\bx)$
aKx",
        br"^(?m:^a$)|(?:.*foo.*|\Q[x\E\x{e9})(b{0}){1,2}
foo",
        br"api.+|(a|b[cd])?\101\x41\W[[:^word:]-]
apiA",
        b"\xff(a|\xc3)[\xe9-z]\\\n\xff\xc3\xa9",
    ];
    let mut random = Random::new(1);
    for _ in 0..3000 {
        let mut bytes = random.pick(SEEDS).to_vec();
        for _ in 0..=random.index(4) {
            let at = random.index(bytes.len());
            let other = random.pick(SEEDS);
            let from = random.index(other.len());
            let piece = &other[from..other.len().min(from + 1 + random.index(6))];
            let end = bytes.len().min(at + random.index(4));
            bytes.splice(at..end, piece.iter().copied());
        }
        fuzzing::fuzz_regexp(&bytes);
    }
}

/// A reload checks thousands of these.
#[test]
fn automata_of_usual_relabelling_rules_are_built_on_first_use() {
    let regexp = Regexp::wrapped(r"([^:]+)(?::\d+)?;(\d+)").unwrap();
    let crate::decider::Decider::Engine(automaton) = &regexp.0.decider else { panic!("no automaton") };
    let built = || (std::sync::LazyLock::get(&automaton.engine).is_some(), regexp.0.engine.get().is_some());
    assert_eq!((built(), regexp.matches_empty()), ((false, false), false));
    assert_eq!(regexp.captures("a:1;2").unwrap().group(2), Some("2"));
    assert_eq!(built(), (true, true));
}

#[test]
fn a_stored_pattern_is_compiled_for_the_first_text_that_may_match() {
    let regexp = Regexp::stored_matcher(r"\pL{100}_1").unwrap();
    let Decider::Engine(automaton) = &regexp.0.decider else { panic!("no automaton") };
    let is_built = || std::sync::LazyLock::get(&automaton.engine).is_some();
    assert!(regexp.memory() > 1 << 20 && !regexp.is_match("a_1") && !regexp.is_match(&"é".repeat(100)));
    assert!(!is_built());
    assert!(regexp.is_match(&format!("{}_1", "é".repeat(100))) && is_built());
    assert_eq!(Regexp::stored_matcher(&r"\pL{1000}".repeat(9)).unwrap_err().kind(), ErrorKind::TooLarge);
}

#[test]
fn the_estimate_of_a_stored_pattern_is_near_its_size() {
    for pattern in [r"\pL{100}", ".{500}", "[a-z0-9]{300}", "(?i)(?:kubernetes){50}", "(?:ab+|c*d){0,200}", "a{999}b+"]
    {
        let real = matcher(pattern).memory();
        let estimate = Regexp::stored_matcher(pattern).unwrap().memory();
        assert!((real / 2..real * 5).contains(&estimate), "{pattern}: {estimate} for {real}");
    }
}

#[test]
fn assertions_decide_whether_the_empty_text_matches() {
    for pattern in [r"\b", r"\B", r"a*\b", r"(?:\b)*", r"(?m)(?:^$)+", r"a|\b|$^", r"(\B){2}a?", r"[^\x00-\x{10FFFF}]*"]
    {
        let anchored = Regexp::unanchored(&format!("^(?:{pattern})$")).unwrap();
        assert_eq!(matcher(pattern).matches_empty(), anchored.is_match(""), "{pattern}");
    }
}
