//! Tests for limits, error recovery and arbitrary input, which the conformance cases do not cover.

use harness::Random;

use super::{DEPTH_MAX, ParseOptions, parse_expr, parse_metric, parse_selector, parse_series_desc};
use crate::fuzzing;
use crate::{pretty, tree_json};

/// All errors of `text` as `start-end message`, or the printed expression.
fn outcome(text: &str) -> String {
    match parse_expr(text, &ParseOptions::ALL) {
        Ok(expr) => expr.to_string(),
        Err(errors) => {
            let all = errors.errors().iter().map(|e| format!("{}-{} {}", e.pos.start, e.pos.end, e.message));
            all.collect::<Vec<_>>().join("; ")
        }
    }
}

#[test]
fn errors_are_recovered_from_as_in_prometheus() {
    for (text, expected) in [
        (
            "sum(a b) + 1",
            "6-7 unexpected identifier \"b\" in aggregation; 0-0 no arguments for aggregate expression provided",
        ),
        (
            "(sum(a b) + 1) c",
            "7-8 unexpected identifier \"b\" in aggregation; 1-0 no arguments for aggregate expression provided; \
             13-14 unexpected \")\"",
        ),
        (
            "(sum(a b) c) + d e",
            "7-8 unexpected identifier \"b\" in aggregation; 1-0 no arguments for aggregate expression provided; \
             10-11 unexpected identifier \"c\"",
        ),
        (
            "sum by a (b) (x)",
            "7-8 unexpected identifier \"a\" in grouping opts, expected \"(\"; 13-14 unexpected \"(\"",
        ),
        ("foo{a b=\"c\"}", "6-7 unexpected identifier \"b\" in label matching, expected label matching operator"),
        (
            "foo offset + bar",
            "13-16 unexpected identifier \"bar\" in offset, expected number, duration, step(), or range()",
        ),
        ("a + group_left b", "4-14 unexpected <group_left>"),
    ] {
        assert_eq!(outcome(text), expected, "{text}");
    }
}

#[test]
fn offset_arithmetic_requires_parentheses_or_two_signs() {
    for (text, expected) in [
        ("foo offset 5 + 2", "foo offset 5s + 2"),
        ("foo offset -5 ^ 2", "foo offset -5s ^ 2"),
        ("foo offset step() + 2", "foo offset step() + 2"),
        ("foo offset (5) + 2", "foo offset 5 + 2"),
        ("foo offset --5 + 2", "foo offset 5 + 2"),
        ("foo offset -(5 + 1) + 2", "foo offset -(5 + 1) + 2"),
    ] {
        assert_eq!(outcome(text), expected, "{text}");
    }
    let subtracted = parse_expr("foo offset (5) + 2", &ParseOptions::ALL).unwrap();
    assert!(tree_json(&subtracted).unwrap()["offsetExpr"].is_object(), "all of it is the offset");
    let added = parse_expr("foo offset -(5 + 1) + 2", &ParseOptions::ALL).unwrap();
    assert_eq!(tree_json(&added).unwrap()["type"], "binaryExpr");
}

/// Expressions of `n` levels, nested in different ways.
fn nested(n: usize) -> Vec<String> {
    let around = |open: &str, inner: &str, close: &str| format!("{}{inner}{}", open.repeat(n - 1), close.repeat(n - 1));
    vec![
        around("(", "a", ")"),
        around("-", "a", ""),
        around("a + ", "a", ""),
        around("a ^ ", "a", ""),
        around("", "a", "== bool on (x) group_left (y) a"),
        around("abs(", "a", ")"),
        around("label_replace(", "a", ", \"a\", \"b\", \"c\", \"d\")"),
        around("sum by (b) (", "a", ")"),
        around("topk(1, ", "a", ") without (c)"),
    ]
}

/// Runs all recursive functions over the tree.
fn walk(text: &str) {
    let expr = parse_expr(text, &ParseOptions::ALL).unwrap_or_else(|e| panic!("{e}: {}…", &text[..80]));
    assert!(expr.to_string().len() >= DEPTH_MAX / 2);
    assert!(pretty(&expr).len() >= DEPTH_MAX / 2);
    assert!(tree_json(&expr).unwrap().is_object());
    drop(expr.clone());
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test joins the thread")]
fn the_deepest_expressions_fit_on_the_stack() {
    // A quarter of `process::STACK_BYTES`. On arm64 they need a little more than the 2 MiB of a test's thread.
    std::thread::Builder::new().stack_size(4 << 20).spawn(walk_deepest_expressions).unwrap().join().unwrap();
}

fn walk_deepest_expressions() {
    for text in nested(DEPTH_MAX) {
        walk(&text);
    }
    let n = DEPTH_MAX / 2 - 1;
    walk(&format!("{}a{}", "max_over_time(".repeat(n), "[5m:])".repeat(n)));
    let n = DEPTH_MAX - 3;
    for (open, close) in [("(1 +", ")"), ("-", ""), ("max_of(1, ", ")"), ("1 + ", ""), ("1 ^ ", "")] {
        let n = if open.starts_with('(') { n / 2 } else { n };
        walk(&format!("a[{}step(){}]", open.repeat(n), close.repeat(n)));
        walk(&format!("a offset (1 + {}step(){})", open.repeat(n - 2), close.repeat(n - 2)));
    }
}

#[test]
fn expressions_beyond_the_depth_limit_fail() {
    for n in [DEPTH_MAX + 1, 200_000] {
        for text in nested(n) {
            let errors = parse_expr(&text, &ParseOptions::ALL).unwrap_err();
            let message = &errors.errors()[0].message;
            assert_eq!(message, "expression is nested too deeply, the limit is 1000 levels", "{}…", &text[..20]);
        }
    }
    // Levels add up, even if each part is within the limit.
    let mut text = "1".to_owned();
    for _ in 0..20 {
        text = format!("({text}{})", " + 1".repeat(90));
    }
    assert!(parse_expr(format!("a[{text}]"), &ParseOptions::ALL).is_err());
    assert!(parse_expr(&text, &ParseOptions::ALL).is_err());
}

#[test]
fn regular_expressions_of_a_query_share_a_memory_limit() {
    let with = |count: usize| format!("a{{{}}}", r#"b=~"\\pL{100}","#.repeat(count));
    assert!(parse_expr(with(3), &ParseOptions::ALL).is_ok());
    let errors = parse_expr(with(1000), &ParseOptions::ALL).unwrap_err().to_string();
    assert!(errors.contains("the regular expressions before this one take more than 64 MiB"), "{errors}");
}

#[test]
fn long_inputs_take_linear_time() {
    fn selector(count: usize, value: &str) -> String {
        format!("a{{{}}}", Vec::from_iter((0..count).map(|i| format!("a{i}='{value}'"))).join(","))
    }
    let inputs: &[fn(usize) -> String] = &[
        |n| "a ".repeat(n),
        |n| "(".repeat(n),
        |n| "sum(".repeat(n),
        |n| "foo(,".repeat(n / 2),
        |n| format!("foo({}1)", ",".repeat(n)),
        |n| format!("sum by ({}) (a)", "a b,".repeat(n / 2)),
        |n| format!("{{{}}}", "a b,".repeat(n / 2)),
        |n| format!("abs({})", "a,".repeat(n)),
        |n| format!("\"{}\"", "\\n".repeat(n)),
        |n| format!("a[{}", "5m + ".repeat(n / 2)),
        |n| "foo offset ".repeat(n / 2),
        |n| "fill ".repeat(n),
        |n| selector(n / 4, "b"),
        |n| selector(n / 20, "b") + &"+1".repeat(n / 1000),
        |n| selector(n / 4, ""),
        |n| selector(n / 4, "\\xff"),
        |n| format!("{}{{{}}}", "a".repeat(n / 10), "__name__='b',".repeat(n / 40)),
    ];
    let parse = |text: &str| {
        drop(parse_expr(text, &ParseOptions::ALL).map(|e| (e.to_string(), pretty(&e))));
        drop(parse_selector(text));
        drop(parse_metric(text));
        drop(parse_series_desc(text, &|a, _, _| Ok(a.clone())));
    };
    let slow = inputs.iter().filter(|input| !harness::takes_linear_time(200_000, |n| parse(&input(n))));
    assert_eq!(Vec::from_iter(slow.map(|input| input(40))), [""; 0]);
}

#[test]
fn series_have_a_limited_number_of_values() {
    let combine = |a: &model::FloatHistogram, _: &model::FloatHistogram, _| Ok(a.clone());
    let series = parse_series_desc("a 1x1000000", &combine).unwrap();
    assert_eq!(series.values.len(), 1_000_001);
    for text in
        ["a 1x20000000", "a _x600000 _x19400001", "a 1+1x18446744073709551615", "a {{}}+{{}}x18446744073709551615"]
    {
        let errors = parse_series_desc(text, &combine).unwrap_err();
        assert_eq!(errors.errors()[0].message, "too many series values, the limit is 20000000", "{text}");
    }
}

const SEEDS: [&str; 12] = [
    r#"sum by (a, "b c") (rate(foo{a="b", c!~"d|e"}[5m] offset -(1h + step()) @ start())) > bool 0.5e3"#,
    "foo + on (a) group_left (b) fill_left (-1) fill_right (Inf) bar or topk(5, baz) without (x)",
    "max_over_time((a atan2 b)[1h:max_of(step(), 5m) * 2] @ 1.5 offset 1d2h) ^ -2 ^ 3",
    "foo[5m] anchored - info(bar smoothed, {c=~'.+'}) # end\n * 0x1F / 017 % 1_000",
    "label_replace(x, \"dst\", '$1\\x41\\377', `src`, \"(.*)\\u00e9\")",
    "histogram_quantile(0.9, a) </ 3 >/ -4 unless end() - start()",
    r#"{"my.metric", "label.name"=~"v", x!="y",}"#,
    r#"metric{a="b", "c d"="\n"}"#,
    r#"metric{a="b"} 1 -2+3x4 _ _x2 stale Inf 1e3x0"#,
    "{} {{schema:1 count:6 sum:-0.3 buckets:[1 2.5 3] offset:-2 n_buckets:[4]}}+{{z_bucket:1 z_bucket_w:0.1}}x3",
    "{} {{custom_values:[1 2] schema:-53 counter_reset_hint:gauge}} {{}}x2",
    "count_values(\"v\", foo) by () == limitk(2, bar) -- 1",
];

/// Changes some bytes of a seed, or inserts parts of other seeds.
fn mutated(random: &mut Random) -> Vec<u8> {
    const BYTES: &[u8] = b"()[]{}:,=!~<>\"'`\\@#x_-+*/%^ .059mshe\n\xff\xc3";
    let mut text = random.pick(&SEEDS).as_bytes().to_vec();
    for _ in 0..=random.below(4) {
        let at = random.index(text.len() + 1);
        match random.below(4) {
            0 => text.truncate(at),
            1 => text.insert(at, random.pick(BYTES)),
            2 => {
                let other = random.pick(&SEEDS).as_bytes();
                let a = random.index(other.len());
                let b = random.index(other.len());
                text.splice(at..at, other[a.min(b)..a.max(b)].iter().copied());
            }
            _ if at < text.len() => {
                text.remove(at);
            }
            _ => {}
        }
    }
    text
}

#[test]
fn mutated_inputs_never_panic() {
    let mut random = Random::new(1);
    for _ in 0..3000 {
        let text = mutated(&mut random);
        fuzzing::fuzz_expr(&text);
        fuzzing::fuzz_selector(&text);
        fuzzing::fuzz_series_desc(&text);
    }
}

#[test]
fn the_selectors_of_a_request_share_the_memory_for_regular_expressions() {
    let large = r#"{a=~"\\pL{100}"}"#;
    assert_eq!(super::parse_selectors([large, "b"]).unwrap().len(), 2);
    let rejected = super::parse_selectors([large; 500]).unwrap_err().to_string();
    assert!(rejected.contains("take more than 64 MiB"), "{rejected}");
}

#[test]
fn errors_are_short_and_few() {
    let long = "x".repeat(100_000);
    let many = format!("{{{}}}", r#"a=~"\\pL{1000}","#.repeat(50_000));
    for text in [format!("{long}()"), format!("1 {long}"), format!("{{a=~'({long}'}}"), many] {
        let errors = parse_expr(&text, &ParseOptions::ALL).unwrap_err();
        assert!(errors.errors().len() <= 100 && errors.errors().iter().all(|error| error.message.len() <= 1024));
    }
}

#[test]
fn no_limit_applies_to_the_sum_of_the_patterns_of_a_stored_selector() {
    let text = format!("{{{}}}", r#"a=~"\\pL{100}","#.repeat(200));
    assert_eq!(crate::parse_stored_selector(&text).unwrap().len(), 200);
}

#[test]
fn parsing_ends_where_its_memory_is_rejected() {
    let first_error = |text: &str| {
        let left = std::cell::Cell::new(100_000_usize);
        let reserve = |bytes: usize| left.get().checked_sub(bytes).map(|rest| left.set(rest)).is_some();
        crate::parse_expr_within(text.as_bytes(), &crate::ParseOptions::STABLE, &reserve).err().map(|e| e.to_string())
    };
    assert_eq!(first_error("sum(a{b=~'c.d'})"), None);
    // Compiling takes more than the result keeps. Patterns are compiled one after another.
    let list = |words: usize| format!("b=~'{}c',", "c|".repeat(words));
    assert_eq!(first_error(&format!("a{{{}}}", list(200).repeat(3))), None);
    assert!(first_error(&format!("a{{{}}}", list(600))).unwrap().ends_with("takes too much memory"));
    for large in [format!("sum by ({}) (a)", "b,".repeat(10_000)), r"a{b=~`\pL{50}`,c='d'}".to_owned()] {
        assert!(first_error(&large).unwrap().ends_with("takes too much memory"));
    }
}
