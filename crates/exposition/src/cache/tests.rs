//! Compares the cache with the parser, and with a simple model of live series.

use super::*;
use crate::parser::tests::conformance;
use crate::{ExpositionFormat, LabelsScratch};
use harness::Random;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// A target whose lines are `name value`. It checks what the cache returns.
struct Target {
    cache: ScrapeCache<String>,
    /// Number of lines that were returned as new.
    new_lines: usize,
    metadata: Vec<String>,
    repeated: usize,
}

impl Target {
    fn new(staleness: Staleness) -> Target {
        Target { cache: ScrapeCache::new(staleness), new_lines: 0, metadata: Vec::new(), repeated: 0 }
    }

    /// Scrapes a body and returns the vanished series. An invalid body is a failed scrape.
    fn scrape(&mut self, format: ExpositionFormat, body: &str) -> Vec<String> {
        (self.new_lines, self.repeated) = (0, 0);
        self.metadata.clear();
        let mut parser = Parser::new(format, body.as_bytes());
        let mut scratch = LabelsScratch::new();
        let outcome = loop {
            match self.cache.next(&mut parser) {
                Ok(None) => break Outcome::Good,
                Err(_) => break Outcome::Failed,
                Ok(Some(Line::Known { repeated, .. })) => self.repeated += usize::from(repeated),
                Ok(Some(Line::Metadata(entry))) => self.metadata.push(format!("{entry:?}")),
                Ok(Some(Line::New(series))) => {
                    self.new_lines += 1;
                    series.labels(&mut scratch).unwrap();
                    let labels = scratch.to_labels().unwrap().to_string();
                    let slot = self.cache.remember(&series, labels.clone()).unwrap();
                    assert_eq!(*self.cache.get(slot), labels);
                }
            }
        };
        let mut vanished = Vec::new();
        self.cache.finish(outcome, |labels| vanished.push(labels.replace("__name__=", "")));
        vanished
    }
}

fn check(staleness: Staleness, scrapes: &[(&str, &[&str])]) {
    let mut target = Target::new(staleness);
    for (body, vanished) in scrapes {
        assert_eq!(target.scrape(ExpositionFormat::Text, body), *vanished, "{body:?} of {scrapes:?}");
    }
}

#[test]
fn vanished_series_are_reported_once() {
    check(
        Staleness::WithoutTimestamp,
        &[
            ("a 1\nb 1\nc 1\n", &[]),
            ("a 2\nc 2\n", &[r#"{"b"}"#]),
            ("a 3\nc 3\n", &[]),
            ("a 3\nb 3\nc 3\n", &[]),
            ("", &[r#"{"a"}"#, r#"{"b"}"#, r#"{"c"}"#]),
            ("", &[]),
        ],
    );
}

#[test]
fn a_body_that_does_not_parse_has_the_series_before_the_error() {
    check(
        Staleness::WithoutTimestamp,
        &[
            ("a 1\nb 1\n", &[]),
            ("a 2\nc 2\n}\nb 2\n", &[r#"{"b"}"#]),
            ("a 2\n}", &[r#"{"c"}"#]),
            ("}", &[r#"{"a"}"#]),
            ("}", &[]),
            ("a 3\n", &[]),
            ("b 3\n", &[r#"{"a"}"#]),
        ],
    );
}

#[test]
fn a_series_whose_sample_is_rejected_has_vanished() {
    let mut target = Target::new(Staleness::All);
    target.scrape(ExpositionFormat::Text, "a 1\nb 1\n");
    for expected in [&[r#"{__name__="b"}"#][..], &[]] {
        let mut parser = Parser::new(ExpositionFormat::Text, b"a 2\nb 2\n");
        while let Some(line) = target.cache.next(&mut parser).unwrap() {
            if let Line::Known { slot, .. } = line
                && *target.cache.get(slot) == r#"{__name__="b"}"#
            {
                target.cache.reject(slot);
            }
        }
        let mut vanished = Vec::new();
        target.cache.finish(Outcome::Failed, |labels| vanished.push(labels.clone()));
        assert_eq!(vanished, expected);
    }
    assert_eq!(target.scrape(ExpositionFormat::Text, ""), [r#"{"a"}"#]);
}

#[test]
fn series_with_timestamps_only_vanish_with_the_option() {
    let scrapes = |vanished| [("a 1 5\nb 1\n", &[][..]), ("b 2\n", vanished), ("b 3 7\n", &[][..])];
    let mut ignoring = scrapes(&[]);
    // As Prometheus: a series that starts to have timestamps gets a staleness marker.
    ignoring[2].1 = &[r#"{"b"}"#];
    check(Staleness::WithoutTimestamp, &ignoring);
    check(Staleness::All, &scrapes(&[r#"{"a"}"#]));
}

#[test]
fn series_with_another_text_have_not_vanished() {
    check(
        Staleness::WithoutTimestamp,
        &[
            ("a{x=\"1\",y=\"2\"} 1\nb 1\n", &[]),
            ("a{y=\"2\",x=\"1\"} 1\nb 1\n", &[]),
            ("a{ y=\"2\", x=\"1\"} 1\n", &[r#"{"b"}"#]),
            ("a{ y=\"2\", x=\"1\"} 1\na{x=\"1\",y=\"2\"} 1\n", &[]),
            ("", &[r#"{"a", x="1", y="2"}"#]),
        ],
    );
}

#[test]
fn unchanged_lines_are_known_and_repetitions_reported() {
    let mut target = Target::new(Staleness::WithoutTimestamp);
    let body = |v: u32| format!("# TYPE a gauge\n# HELP a x\na 1\na{{b=\"c\"}} {v}\n\n# note\nb {v}\nb {v}\n");
    assert!(target.scrape(ExpositionFormat::Text, &body(1)).is_empty());
    assert_eq!((target.new_lines, target.metadata.len(), target.repeated), (3, 3, 1));
    assert!(target.scrape(ExpositionFormat::Text, &body(2)).is_empty());
    assert_eq!((target.new_lines, target.repeated), (0, 1));
    // The blank line ends the prediction of the comment after it.
    assert_eq!(target.metadata.len(), 1);
    let lines: Vec<&[u8]> = target.cache.metadata_lines().collect();
    assert_eq!(lines, [&b"# TYPE a gauge\n"[..], b"# HELP a x\n", b"# note\n"]);
}

#[test]
fn a_predicted_type_line_still_sets_the_type() {
    let mut target = Target::new(Staleness::All);
    target.scrape(ExpositionFormat::Text, "# TYPE h histogram\nh{le=\"1\"} 1\n");
    target.scrape(ExpositionFormat::Text, "# TYPE h histogram\nh{le=\"1\"} 1\nh{le=\"2\"} 1\n");
    assert_eq!(target.metadata.len(), 0);
    assert_eq!(target.scrape(ExpositionFormat::Text, ""), [r#"{"h", le="1.0"}"#, r#"{"h", le="2.0"}"#]);
}

#[test]
fn names_with_a_common_prefix_are_distinguished() {
    check(
        Staleness::All,
        &[
            ("a 1\nab 1\n", &[]),
            ("ab 1\na 1\n", &[]),
            ("a{} 1\nab 1\n", &[]),
            ("a {x=\"y\"} 1\nab 1\n", &[r#"{"a"}"#]),
            ("a 1\nab{} 1\n", &[r#"{"a", x="y"}"#]),
        ],
    );
}

#[test]
fn another_format_makes_lines_new_but_ends_no_series() {
    let mut target = Target::new(Staleness::All);
    target.scrape(ExpositionFormat::Text, "a 1\nb 1\n");
    assert_eq!(target.scrape(ExpositionFormat::OpenMetrics, "a 1\n# EOF\n"), [r#"{"b"}"#]);
    assert_eq!(target.new_lines, 1);
    assert_eq!(target.cache.len(), 1);
}

#[test]
fn failed_scrapes_grow_the_cache_up_to_a_limit() {
    let mut target = Target::new(Staleness::All);
    for round in 0..200 {
        let lines: String = (0..100).map(|i| format!("a{{round=\"{round}\",i=\"{i}\"}} 1\n")).collect();
        target.scrape(ExpositionFormat::Text, &(lines + "}"));
        assert!(target.cache.len() <= FAILED_SLOTS_EXTRA, "{}", target.cache.len());
    }
    assert!(target.cache.size_bytes() < 500_000, "{}", target.cache.size_bytes());
}

#[test]
fn the_cache_does_not_grow_with_churn() {
    let mut target = Target::new(Staleness::All);
    for round in 0..300 {
        let lines: String = (0..100).map(|i| format!("a{{i=\"{i}\",round=\"{}\"}} 1\n", round / (i + 1))).collect();
        target.scrape(ExpositionFormat::Text, &lines);
        assert_eq!(target.cache.len(), 100);
    }
    assert!(target.cache.size_bytes() < 50_000, "{}", target.cache.size_bytes());
}

/// A simple model of the live series.
#[derive(Default)]
struct Naive {
    live: BTreeSet<String>,
}

impl Naive {
    fn scrape(&mut self, format: ExpositionFormat, body: &str) -> BTreeSet<String> {
        let mut parser = Parser::new(format, body.as_bytes());
        let mut seen = BTreeSet::new();
        let mut scratch = LabelsScratch::new();
        loop {
            match parser.next() {
                Ok(None) | Err(_) => break,
                Ok(Some(Entry::Series(series))) if series.sample.timestamp.is_none() => {
                    series.labels(&mut scratch).unwrap();
                    seen.insert(scratch.to_labels().unwrap().to_string().replace("__name__=", ""));
                }
                Ok(Some(_)) => {}
            }
        }
        let gone = self.live.difference(&seen).cloned().collect();
        self.live = seen;
        gone
    }
}

fn edit(lines: &mut Vec<String>, random: &mut Random, fresh: &mut usize) {
    for _ in 0..random.below(8) {
        let at = random.index(lines.len());
        *fresh += 1;
        match random.below(8) {
            0 if lines.len() > 3 => drop(lines.remove(at)),
            1 => lines.insert(at, format!("new{{n=\"{fresh}\"}} {fresh}\n")),
            2 => lines.swap(0, at),
            3 => lines.insert(at, lines[random.index(lines.len())].clone()),
            4 => lines.insert(at, format!("# HELP new {fresh}\n")),
            5 => {
                let timed = lines[at].replace('\n', " 17\n");
                lines[at] = if timed.matches(' ').count() == 2 { timed } else { format!("t{fresh} 1 5\n") };
            }
            6 => lines[at] = lines[at].replace("=\"", "= \"x"),
            _ => lines.rotate_left(at),
        }
    }
}

#[test]
fn cached_bodies_give_the_same_samples_as_the_parser() {
    for seed in harness::seeds(59) {
        let mut random = Random::new(seed);
        let mut lines: Vec<String> = (0..40).map(|i| format!("m{}{{i=\"{i}\"}} {i}\n", i % 7)).collect();
        lines.insert(3, "# TYPE m1 histogram\n".to_owned());
        let mut target = Target::new(Staleness::WithoutTimestamp);
        let mut naive = Naive::default();
        let mut fresh = 0;
        let mut before = lines.concat();
        for round in 0..30 {
            let body = lines.concat();
            let vanished: BTreeSet<String> = target.scrape(ExpositionFormat::Text, &body).into_iter().collect();
            assert_eq!(vanished, naive.scrape(ExpositionFormat::Text, &body), "seed {seed} round {round}\n{body}");
            crate::fuzzing::fuzz_cache(before.as_bytes(), body.as_bytes());
            before = body;
            edit(&mut lines, &mut random, &mut fresh);
        }
    }
}

#[test]
fn lines_of_real_bodies_are_predicted() {
    let Some(body) = conformance("textparse/alltypes.237mfs.prom.txt") else { return };
    let body = String::from_utf8(body).unwrap();
    let mut target = Target::new(Staleness::WithoutTimestamp);
    target.scrape(ExpositionFormat::Text, &body);
    assert_eq!((target.new_lines, target.metadata.len()), (1857, 475));
    target.scrape(ExpositionFormat::Text, &body);
    assert_eq!((target.new_lines, target.metadata.len()), (0, 0));
    assert_eq!(target.cache.len(), 1857 + 475);
    let texts: BTreeMap<usize, usize> = target.cache.slots.iter().map(|s| (index(s.offset), index(s.length))).collect();
    assert!(
        texts.iter().zip(texts.iter().skip(1)).all(|((o, l), (next, _))| o + l == *next),
        "nothing lies between texts"
    );
}

proptest! {
    #[test]
    fn the_cache_parses_numbers_like_the_parser(
        values in proptest::collection::vec(
            "(-?[0-9]{0,3}|[0-9]{1,20}|-?[0-9]{1,18}\\.[0-9]{0,18}|[0-9]\\.[0-9]{1,17}e[-+]?[0-9]{1,3}|NaN|\\+Inf|[-+.0-9e]{1,9})( [0-9]{1,20})?",
            1..6,
        )
    ) {
        let first: String = (0..values.len()).map(|i| format!("a{{i=\"{i}\"}} 1\n")).collect();
        let second: String = values.iter().enumerate().map(|(i, v)| format!("a{{i=\"{i}\"}} {v}\n")).collect();
        // As OpenMetrics, the bodies lack their end, and that must be reported.
        crate::fuzzing::fuzz_cache(first.as_bytes(), second.as_bytes());
        let with_end = |body: String| body + "# EOF\n";
        crate::fuzzing::fuzz_cache(with_end(first).as_bytes(), with_end(second).as_bytes());
    }
}
