//! Compares the parsers with Prometheus.

mod verdicts;

use super::*;
use harness::Random;
use model::quote::Quoted;
use verdicts::VERDICTS;

/// Reads a file of the conformance folder, if that is there.
pub(crate) fn conformance(path: &str) -> Option<Vec<u8>> {
    Some(std::fs::read(harness::conformance::path(path)?).unwrap())
}

fn float(value: f64) -> String {
    // The tables print floats like Go's `%g`, which differs from the text format in one case.
    if value == 0.0 && value.is_sign_negative() {
        return "-0".to_owned();
    }
    let mut out = Vec::new();
    crate::format_float(&mut out, value);
    String::from_utf8(out).unwrap()
}

/// Prints labels like Go's `Labels.String`.
fn braces(scratch: &LabelsScratch) -> String {
    let name = |n: &str| if model::is_legacy_label_name(n) { n.to_owned() } else { Quoted(n.as_bytes()).to_string() };
    let pairs: Vec<String> = scratch.iter().map(|(n, v)| format!("{}={}", name(n), Quoted(v.as_bytes()))).collect();
    format!("{{{}}}", pairs.join(", "))
}

fn show(entry: &Entry<'_>) -> String {
    let text = |b: &[u8]| String::from_utf8(b.to_vec()).unwrap();
    match entry {
        Entry::Type { family, metric_type } => format!("type {} {metric_type}", text(family)),
        Entry::Help { family, text: help } => format!("help {} {}", text(family), Quoted(help.as_bytes())),
        Entry::Unit { family, unit } => format!("unit {} {}", text(family), text(unit)),
        Entry::Comment(comment) => format!("comment {}", Quoted(comment)),
        Entry::Series(series) => {
            let mut scratch = LabelsScratch::new();
            series.labels(&mut scratch).unwrap();
            let mut out = format!("{} {}", braces(&scratch), float(series.sample.value));
            if let Some(at) = series.sample.timestamp {
                out += &format!(" @{at}");
            }
            out
        }
    }
}

fn show_exemplar(exemplar: &ExemplarText<'_>) -> String {
    let mut scratch = LabelsScratch::new();
    exemplar.labels(&mut scratch).unwrap();
    let at = exemplar.timestamp.map_or(String::new(), |at| format!(" @{at}"));
    format!(" # {} {}{at}", braces(&scratch), float(exemplar.value))
}

fn read(format: ExpositionFormat, body: &[u8]) -> Vec<String> {
    let mut parser = Parser::new(format, body);
    let mut out = Vec::new();
    loop {
        match parser.next() {
            Ok(Some(entry)) => {
                let shown = show(&entry);
                out.push(shown + &parser.exemplar().as_ref().map(show_exemplar).unwrap_or_default());
            }
            Ok(None) => return out,
            Err(e) => {
                out.push(format!("error: {e}"));
                assert!(parser.next().unwrap().is_none(), "nothing follows an error");
                return out;
            }
        }
    }
}

#[test]
fn verdicts_and_texts_are_those_of_prometheus() {
    for (dialect, body, expected) in VERDICTS {
        let format = if *dialect == 't' { ExpositionFormat::Text } else { ExpositionFormat::OpenMetrics };
        assert_eq!(read(format, body).join("; "), *expected, "{dialect} {}", Quoted(body));
    }
    assert_eq!(VERDICTS.len(), 339);
}

#[test]
fn errors_say_where() {
    for (format, body, line, offset) in [
        (ExpositionFormat::Text, &b"foo 1\n\n# HELP foo\nbar{a=b} 1\n"[..], 4, 24),
        (ExpositionFormat::Text, b"foo", 1, 3),
        (ExpositionFormat::OpenMetrics, b"foo 1\nbar 2\n", 3, 12),
        (ExpositionFormat::OpenMetrics, b"foo 1\n\n# EOF\n", 2, 6),
    ] {
        let mut parser = Parser::new(format, body);
        let error = loop {
            match parser.next() {
                Ok(entry) => assert!(entry.is_some(), "{}", Quoted(body)),
                Err(e) => break e,
            }
        };
        assert_eq!((error.line, error.offset), (line, offset), "{}", Quoted(body));
    }
}

#[test]
fn lines_of_messages_have_units_and_gauge_histograms() {
    let body = b"# UNIT h seconds\n# TYPE h gaugehistogram\n";
    let entries = |format| {
        let mut parser = Parser::new(format, body);
        let mut words = Vec::new();
        while words.len() < 3 {
            match parser.next() {
                Ok(Some(entry)) => words.push(format!("{entry:?}")),
                Ok(None) => break,
                Err(e) => words.push(e.to_string()),
            }
        }
        words
    };
    let unit = format!("{:?}", Entry::Unit { family: b"h", unit: b"seconds" });
    let metric_type = format!("{:?}", Entry::Type { family: b"h", metric_type: MetricType::GaugeHistogram });
    assert_eq!(entries(ExpositionFormat::Protobuf), [unit, metric_type]);
    let text = entries(ExpositionFormat::Text);
    assert!(text[0].starts_with("Comment") && text[1] == r#"invalid metric type "gaugehistogram""#, "{text:?}");
}

/// Checks the number of series, of those with an exemplar, and of `HELP`, `TYPE` and other entries.
fn check_body(path: &str, format: ExpositionFormat, expected: [usize; 5]) {
    let Some(body) = conformance(path) else { return };
    let mut parser = Parser::new(format, &body);
    let mut scratch = LabelsScratch::new();
    let mut counts = [0usize; 5];
    while let Some(entry) = parser.next().unwrap() {
        match entry {
            Entry::Series(series) => {
                counts[0] += 1;
                series.labels(&mut scratch).unwrap();
                assert!(scratch.to_labels().unwrap().metric_name().is_some(), "{path}");
                if let Some(exemplar) = parser.exemplar() {
                    counts[1] += 1;
                    assert!(!exemplar.to_exemplar(&mut scratch).unwrap().labels.is_empty(), "{path}");
                }
            }
            Entry::Help { .. } => counts[2] += 1,
            Entry::Type { .. } => counts[3] += 1,
            Entry::Unit { .. } | Entry::Comment(_) => counts[4] += 1,
        }
    }
    assert_eq!(counts, expected, "{path}");
}

#[test]
fn real_bodies_parse_whole() {
    check_body("textparse/1histogram.om.txt", ExpositionFormat::OpenMetrics, [42, 0, 1, 1, 0]);
    check_body("textparse/alltypes.5mfs.om.txt", ExpositionFormat::OpenMetrics, [53, 6, 5, 5, 0]);
    // Both end with `# EOF`, which is a comment in this format.
    check_body("textparse/alltypes.237mfs.prom.txt", ExpositionFormat::Text, [1857, 0, 237, 237, 1]);
    check_body("textparse/alltypes.237mfs.nometa.prom.txt", ExpositionFormat::Text, [1857, 0, 0, 0, 1]);
}

/// Parses `m INPUT`, or `m 1 INPUT` for a timestamp, as a body.
fn one_line(format: ExpositionFormat, line: &str) -> Result<Sample, String> {
    let end = if format == ExpositionFormat::OpenMetrics { "# EOF\n" } else { "" };
    let body = format!("{line}\n{end}");
    let mut parser = Parser::new(format, body.as_bytes());
    match parser.next() {
        Ok(Some(Entry::Series(series))) => Ok(series.sample),
        Ok(other) => panic!("{line}: {other:?}"),
        Err(e) => Err(e.to_string()),
    }
}

#[test]
fn numbers_and_times_parse_as_in_prometheus() {
    let Some(cases) = conformance("numbers/format.jsonl") else { return };
    let mut counts = [0usize; 3];
    for line in String::from_utf8(cases).unwrap().lines() {
        let case: serde_json::Value = serde_json::from_str(line).unwrap();
        let op = case["op"].as_str().unwrap();
        let format = if op.ends_with("_text") { ExpositionFormat::Text } else { ExpositionFormat::OpenMetrics };
        let (count, body) = match op {
            "exposition_text" | "exposition_openmetrics" => (0, "m {}"),
            "timestamp_text" | "timestamp_openmetrics" => (1, "m 1 {}"),
            "le_text" | "le_openmetrics" => {
                counts[2] += 1;
                check_le(format, case["input"].as_str().unwrap(), case["text"].as_str().unwrap());
                continue;
            }
            _ => continue,
        };
        counts[count] += 1;
        let read = one_line(format, &body.replace("{}", case["input"].as_str().unwrap()));
        match read {
            Err(text) => assert_eq!(case["error"].as_str(), Some(text.as_str()), "{line}"),
            Ok(sample) if count == 0 => {
                assert_eq!(case["out_bits"], format!("{:#018x}", sample.value.to_bits()), "{line}");
            }
            Ok(sample) => assert_eq!(case["ms"].as_i64(), sample.timestamp.map(|t| t.0), "{line}"),
        }
    }
    assert_eq!(counts, [282, 44, 34]);
}

fn check_le(format: ExpositionFormat, input: &str, expected: &str) {
    let body = format!("# TYPE h histogram\nh{{le=\"{input}\"}} 1\n# EOF\n");
    let mut parser = Parser::new(format, body.as_bytes());
    assert!(matches!(parser.next(), Ok(Some(Entry::Type { .. }))));
    let Ok(Some(Entry::Series(series))) = parser.next() else { panic!("{input}") };
    let mut scratch = LabelsScratch::new();
    series.labels(&mut scratch).unwrap();
    assert_eq!(scratch.iter().collect::<Vec<_>>(), [("__name__", "h"), ("le", expected)], "{input}");
}

#[test]
fn mutated_bodies_never_panic() {
    let seeds: [&[u8]; 4] = [
        b"# HELP a b\\n\n# TYPE a histogram\na_bucket{le=\"1\",x=\"\\\"y\"} 5 123\n{\"u.t\",\"f 8\"=\"\xc3\xa9\"} 1e5\n",
        b"# TYPE a histogram\n# UNIT a_s s\na_bucket{le=\"1\"} 5 1.5 # {t=\"x\"} 0.1 2.5\n# EOF\n",
        b"# comment\n\n a{ b = \"c\" , } NaN\n#x\nb +Inf\nc 0x1p3\n",
        b"a 1\nb 2\nc{d=\"e\"} 3\nd 4\n# EOF\n",
    ];
    let alphabet = b"\0\n \t\"\\{}=,#a1\xff_:.eN-+\r";
    let mut random = Random::new(1);
    for round in 0..8000 {
        let seed = seeds[round % seeds.len()];
        let mut body = seed.to_vec();
        for _ in 0..=random.below(5) {
            let at = random.index(body.len());
            match random.below(3) {
                0 => body.insert(at, random.pick(alphabet)),
                1 if body.len() > 1 => drop(body.remove(at)),
                _ => body[at] = random.pick(alphabet),
            }
        }
        crate::fuzzing::fuzz_parser(&body);
        crate::fuzzing::fuzz_cache(seed, &body);
    }
}
