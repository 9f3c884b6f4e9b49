//! Runs the upstream scripts, and tests the runner itself.

mod skeletons;
mod tasks;

use std::io::Write as _;

use harness::conformance;

use super::*;

/// Runs an upstream script with `total` evaluations, which make `queries` queries including repetitions.
fn check_file(name: &str, total: usize, queries: usize) {
    let Some(folder) = conformance::promql_scripts() else { return };
    let text = std::fs::read_to_string(folder.join(name)).unwrap();
    let report = run(&text).unwrap();
    for failure in report.failures.iter().take(20) {
        println!("{name}:{} {}\n    {}", failure.line, failure.expr, failure.reason);
    }
    // `println!` shows nothing for a test that passes.
    writeln!(std::io::stdout(), "{name}: {} of {total} passed, {} failed", report.passed, report.failures.len())
        .unwrap();
    assert_eq!((report.passed, report.failures.len(), report.queries), (total, 0, queries), "{name}");
    let packed = run_in(&text, &Store::packing()).unwrap();
    assert_eq!(packed.passed, total, "{name} over packed chunks: {:?}", packed.failures);
}

macro_rules! files {
    ($($test:ident $file:literal $total:literal $queries:literal;)*) => {
        $(#[test]
        fn $test() {
            check_file($file, $total, $queries);
        })*

        /// All files above.
        const FILES: &[&str] = &[$($file),*];
    };
}

files! {
    aggregators "aggregators.test" 160 1625;
    at_modifier "at_modifier.test" 71 637;
    duration_expression "duration_expression.test" 59 383;
    extended_vectors "extended_vectors.test" 169 1893;
    fill_modifier "fill-modifier.test" 46 319;
    functions "functions.test" 431 3916;
    histograms "histograms.test" 185 2136;
    info "info.test" 42 42;
    literals "literals.test" 25 270;
    name_label_dropping "name_label_dropping.test" 30 343;
    native_histograms "native_histograms.test" 522 6032;
    operators "operators.test" 213 1401;
    selectors "selectors.test" 31 352;
    staleness "staleness.test" 17 200;
    start_timestamps "start_timestamps.test" 26 103;
    type_and_unit "type_and_unit.test" 58 696;
}

#[test]
fn all_upstream_scripts_are_tested() {
    let Some(folder) = conformance::promql_scripts() else { return };
    let names = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    // A checkout of Prometheus has more scripts than there are recorded results for.
    for name in names.filter(|name| !FILES.contains(&name.as_str())) {
        let text = std::fs::read_to_string(folder.join(&name)).unwrap();
        assert_eq!(failures(&text), [""; 0], "{name}");
    }
}

fn failures(text: &str) -> Vec<String> {
    run(text).unwrap().failures.into_iter().map(|f| format!("{}: {}", f.line, f.reason)).collect()
}

#[test]
fn wrong_expectations_fail() {
    let load = "load 1m\n  x{a=\"b\"} 1 2 3\n\n";
    for (eval, expected) in [
        ("eval instant at 1m x\n  x{a=\"b\"} 2", vec![]),
        ("eval instant at 1m x\n  x{a=\"b\"} 3", vec!["4: {__name__=\"x\", a=\"b\"} is 2, expected 3"]),
        ("eval instant at 1m x\n  x{a=\"c\"} 2", vec!["4: unexpected {__name__=\"x\", a=\"b\"} 2"]),
        ("eval instant at 1m y\n  y 2", vec!["4: {__name__=\"y\"} not found"]),
        ("eval instant at 1m x\n  expect fail", vec!["4: no error, expected anything"]),
        ("eval instant at 1m topk(NaN, x)\n  expect fail msg: Parameter value is NaN", vec![]),
        ("eval instant at 1m 1 + 1\n  2", vec![]),
        (
            "eval instant at 1m quantile(2, x)\n  expect no_warn\n  {} Inf",
            vec!["4: unexpected annotations [\"PromQL warning: quantile value should be between 0 and 1, got 2\"]"],
        ),
        ("eval range from 0 to 2m step 1m x\n  x{a=\"b\"} 1 2 3", vec![]),
        ("eval instant at 0 \"a\\tb\"\n  expect string \"a\\tb\"", vec![]),
    ] {
        assert_eq!(failures(&format!("{load}{eval}")), expected, "{eval}");
    }
}

#[test]
fn parameters_read_samples_with_at_once() {
    let load = "load 15s\n  x 0+1x24\n  y{i=\"1\"} 1x80\n  y{i=\"2\"} 2x80\n  y{i=\"3\"} 3x80\n\n";
    let eval = "eval range from 0 to 600s step 200s topk(scalar(count_over_time(x[30s] @ 360)), y)\n";
    assert_eq!(failures(&format!("{load}{eval}  y{{i=\"2\"}} 2 2 2 2\n  y{{i=\"3\"}} 3 3 3 3")), [""; 0]);
    // `smoothed` also reads the next sample: 23 at 345 s, 24 at 360 s.
    let eval = "eval range from 600s to 600s step 60s quantile(scalar(x smoothed @ 352.5) / 100, y)\n";
    assert_eq!(failures(&format!("{load}{eval}  {{}} 1.47")), [""; 0]);
}

/// Cases that upstream's scripts do not cover, with the results of Prometheus 3.14.0.
#[test]
fn edge_cases_have_the_results_of_prometheus() {
    let load = r#"load 1m
  a{i="1"} 1x10
  a{i="2"} 3x10
  a{i="3"} 2x10
  b{i="1"} 1x10
  b{i="2"} 1x10
  b{i="3"} 1x10
  h{i="1"} {{schema:0 count:3 sum:4 buckets:[1 2]}}x10
  t{instance="a",job="b"} 1x10
  target_info{instance="a",job="b",y="1"} _x5 1x5
  target_info{instance="a",job="b",y="2"} _x5 1x5
  target_info{instance="a",job="b",x="1"} 1x2
  other_info{instance="a",job="b",x="2"} 1x2
  m{le="1"} 1x10
  m{le="+Inf"} 2x10
  m{le="NaN"} 3x10
  w{le="1"} 5x10
  w{le="1.0"} 5x10
  w{le="2"} 30x10
  w{le="+Inf"} 40x10
  c 0+60x20

"#;
    for eval in [
        // The order of the operand is kept.
        "eval instant at 5m topk(3, a) / on (i) b\n  expect ordered\n  {i=\"2\"} 3\n  {i=\"3\"} 2\n  {i=\"1\"} 1",
        "eval instant at 5m sum by (i) (sort_desc(a))\n  expect ordered\n  {i=\"2\"} 3\n  {i=\"3\"} 2\n  {i=\"1\"} 1",
        // Matchers that only exclude series come last.
        "eval instant at 5m absent(x{job!=\"b\",job=\"a\"})\n  {} 1",
        "eval instant at 5m absent(x{job=\"a\",other!=\"\"})\n  {job=\"a\"} 1",
        // Durations are checked before anything else, and the duration of a range before its offset.
        "eval instant at 5m count_over_time(a[1-2] offset (1/(1-1)))\n  expect fail regex: .*duration must be greater than 0",
        "eval instant at 5m topk(scalar(b offset (1/(1-1))), a offset (1%(1-1)))\n  expect fail regex: .*modulo by zero",
        // A step below a millisecond counts as unspecified.
        "eval instant at 5m count_over_time(vector(1)[5m:(1ms)/10])\n  {} 5",
        "eval instant at 5m 1 </ 2\n  expect fail msg: operator \"</\" not allowed for Scalar operations",
        "eval instant at 5m topk(9223372036854774784, a)\n  expect fail msg: Scalar value 9.223372036854775e+18 overflows int64",
        // Only info series of the selected targets are read.
        "eval instant at 5m info(nothing, {__name__=\"h\"})",
        // Of two errors, that of the earlier step is returned.
        "eval range from 0 to 10m step 1m info(t, {__name__=~\".+_info\"})\n  expect fail msg: conflicting label: x",
        // After a float, histograms are not checked.
        "eval instant at 5m sum({__name__=~\"a|h\"})\n  expect warn msg: PromQL warning: encountered a mix of histograms and floats for aggregation",
        // NaN bounds have no order.
        "eval instant at 5m histogram_quantile(0.5, m)\n  {} NaN",
        // Buckets with the same bound are merged again for each quantile.
        "eval instant at 5m histogram_quantiles(w, \"q\", 0.1, 0.5)\n  {q=\"0.1\"} 0.4\n  {q=\"0.5\"} 2",
        // A label with an empty name has no value.
        "eval instant at 5m sum by (x) (label_replace(histogram_quantiles(w, \"\", 0.5), \"x\", \"y\", \"\", \"\"))\n  {x=\"y\"} 1.5",
        // `rate` divides by the exact range.
        "eval range from 10m to 11m step 1m rate(c[120.0009])\n  {} 0.99999250006 0.99999250006",
        "eval range from 10m to 11m step 1m increase(c[120] offset -0.0009)\n  {} 119.999 119.999",
        // The annotation is about the last operand that cannot be trimmed.
        "eval instant at 5m 1 </ {__name__=~\"a|h\"}\n  expect info regex: .*float </ histogram",
        "eval instant at 5m 1 </ {__name__=~\"h|t\"}\n  expect info regex: .*float </ float",
        // Parentheses in a parameter are not removed, so no function finds a range vector in them.
        "eval range from 0 to 5m step 1m topk(scalar(sum_over_time((b[2m]))), a)\n  expect fail msg: cannot do range evaluation of matrix selector",
        "eval instant at 5m topk(scalar(rate((b[2m]))), a)\n  expect fail regex: .*rate\\(\\) takes no range vector in parentheses.*",
        "eval range from 5m to 5m step 1m topk(scalar(absent_over_time((b[2m]))), a)\n  a{i=\"2\"} 3",
        "eval range from 5m to 6m step 1m topk(scalar(absent_over_time((b[2m:1m]))), a)\n  a{i=\"2\"} 3 3",
        // An expression with `@` is shifted by the offset of a subquery that starts at the same time as the query.
        "eval range from 10m to 12m step 1m sum_over_time((c @ 300)[6m:1m] offset -5m)",
        "eval range from 10m to 11m step 1m sum_over_time((c @ 300)[7m:1m] offset -5m)\n  {} 2100 2100",
    ] {
        assert_eq!(failures(&format!("{load}{eval}")), [""; 0], "{eval}");
    }
}

#[test]
fn invalid_scripts_fail() {
    for bad in [
        "evaluate",
        "load",
        "load 1x\n a 1",
        "eval instant at 1m",
        "eval instant at 1m sum(",
        "eval instant at 0 x\n expect maybe",
    ] {
        assert!(run(bad).is_err(), "{bad}");
    }
}
