//! Compares random patterns and texts with the results of Go: new ones if Go is installed (`go/main.go` calls its
//! `regexp`), and recorded ones.
//!
//! `go.txt` was generated once with Go 1.26 and the `github.com/grafana/regexp` of Prometheus 3.14, from seeded random
//! patterns (from a grammar of the whole syntax and of typical use, a fifth of them corrupted) and texts that nearly
//! match. Each line has five columns separated by tabs, with `\\`, `\n`, `\t`, `\r` escaped: pattern; text; matcher:
//! `+` or `-` for match or no match; wrapped: `+` and the template of `expand` below; unanchored: `=` and the text
//! after replacement. If Go rejects the pattern, the column contains `!` and Go's error.

#[path = "go/patterns.rs"]
mod patterns;

use std::fmt::Display;
use std::io::{ErrorKind, Write};
use std::process::{Command, Stdio};

use harness::{Random, seed};
use regexp::Regexp;

const TABLE: &str = include_str!("go.txt");

fn unescape(column: &str) -> String {
    let mut out = String::new();
    let mut chars = column.chars();
    while let Some(c) = chars.next() {
        out.push(match c {
            '\\' => match chars.next() {
                Some('n') => '\n',
                Some('t') => '\t',
                Some('r') => '\r',
                Some('\\') => '\\',
                other => panic!("{column}: {other:?}"),
            },
            c => c,
        });
    }
    out
}

fn outcome<E: Display>(found: Result<String, E>) -> String {
    found.unwrap_or_else(|e| e.to_string().replacen("error parsing regexp: ", "!", 1))
}

fn expanded(regexp: &Regexp, text: &str) -> String {
    let mut out = String::from("+");
    if regexp.expand(text, "$0|${1}|$2|$3|$n|${m}|$10", &mut out) { out } else { "-".to_owned() }
}

/// Number of rows, and of each result of Go.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    rows: usize,
    rejected: usize,
    matched: usize,
    with_groups: usize,
}

/// Compares with a table of Go's results.
fn check(table: &str) -> Counts {
    let mut counts = Counts::default();
    let mut wrong = Vec::new();
    for line in table.lines() {
        let columns: Vec<String> = line.split('\t').map(unescape).collect();
        let [pattern, text, matcher, wrapped, unanchored] = &columns[..] else { panic!("{line}") };
        counts.rows += 1;
        counts.rejected += usize::from(matcher.starts_with('!'));
        counts.matched += usize::from(matcher == "+");
        let found = outcome(Regexp::matcher(pattern).map(|r| if r.is_match(text) { "+" } else { "-" }.to_owned()));
        if found != *matcher {
            wrong.push(format!("matcher {line:?}: {found}"));
        }
        // The automaton with groups must have the same result as the shortcut.
        if let Ok(r) = Regexp::matcher(pattern)
            && !pattern.contains("\\Q")
        {
            let found = expanded(&r, text);
            counts.with_groups += usize::from(found.starts_with('+'));
            if found != *wrapped {
                wrong.push(format!("groups of matcher {line:?}: {found}"));
            }
        }
        let compiled = Regexp::wrapped(pattern);
        if let Ok(r) = &compiled
            && r.is_match(text) != wrapped.starts_with('+')
        {
            wrong.push(format!("wrapped {line:?}"));
        }
        let found = outcome(compiled.map(|r| expanded(&r, text)));
        if found != *wrapped {
            wrong.push(format!("wrapped {line:?}: {found}"));
        }
        let found = outcome(Regexp::unanchored(pattern).map(|r| format!("={}", r.replace_all(text, "<$0,$1,$n>"))));
        if found != *unanchored {
            wrong.push(format!("unanchored {line:?}: {found}"));
        }
    }
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
    counts
}

#[test]
fn recorded_patterns_have_the_results_of_go() {
    assert_eq!(check(TABLE), Counts { rows: 3000, rejected: 511, matched: 1002, with_groups: 932 });
}

/// Runs Go for `input`, which consists of lines with a pattern and a text. Returns `None` if Go is not installed.
fn run_go(input: &str) -> Option<String> {
    // Cargo runs tests in the folder of their package. The folder in which they were built may be missing, because
    // clones share build results.
    let mut command = Command::new("go");
    let started = command.args(["run", "tests/go/main.go"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut go = match started {
        Err(e) if e.kind() == ErrorKind::NotFound => return None,
        started => started.expect("go can be started"),
    };
    let mut stdin = go.stdin.take().expect("it was asked for");
    std::thread::scope(|scope| {
        // Write and read at the same time, because the pipes are too small for all data.
        scope.spawn(move || stdin.write_all(input.as_bytes()).expect("go reads all"));
        let response = go.wait_with_output().expect("go ends");
        assert!(response.status.success(), "go: {}", response.status);
        Some(String::from_utf8(response.stdout).expect("all that goes in is UTF-8"))
    })
}

#[test]
fn random_patterns_have_the_results_of_go() {
    const PATTERNS: usize = 1000;
    let mut random = Random::new(seed("random patterns"));
    let escape = |text: &str| text.replace('\\', "\\\\").replace('\n', "\\n").replace('\t', "\\t");
    let lines = (0..PATTERNS).map(|_| patterns::pair(&mut random));
    let input: String = lines.map(|(pattern, text)| format!("{}\t{}\n", escape(&pattern), escape(&text))).collect();
    let Some(table) = run_go(&input) else {
        harness::skip("Go");
        return;
    };
    let counts = check(&table);
    println!("{counts:?}");
    assert_eq!(counts.rows, PATTERNS);
    assert!(counts.rejected > PATTERNS / 50 && counts.matched > PATTERNS / 10 && counts.with_groups > PATTERNS / 10);
}
