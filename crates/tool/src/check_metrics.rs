//! `check metrics`: checks a body of metrics for violations of conventions, and lists the metrics with the most series.
//! Source: `testutil/promlint` of client_golang.

use std::io::{self, Read};

use config::scheme::NameValidation;

use crate::console::{CommandOutcome, Console};
use crate::metrics_text::{Family, Type, label_names, parse, repeated};

/// Options of the check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricChecks {
    /// Whether to check conventions.
    pub lint: bool,
    /// Whether to count series.
    pub extended: bool,
}

/// Units, each with the base unit to use instead.
#[rustfmt::skip]
const UNITS: &[(&str, &str)] = &[
    ("amperes", "amperes"), ("bytes", "bytes"), ("celsius", "celsius"), ("grams", "grams"), ("joules", "joules"),
    ("kelvin", "kelvin"), ("meters", "meters"), ("metres", "metres"), ("seconds", "seconds"), ("volts", "volts"),
    ("minutes", "seconds"), ("hours", "seconds"), ("days", "seconds"), ("weeks", "seconds"), ("kelvins", "kelvin"),
    ("fahrenheit", "celsius"), ("rankine", "celsius"), ("inches", "meters"), ("yards", "meters"), ("miles", "meters"),
    ("bits", "bytes"), ("calories", "joules"), ("pounds", "grams"), ("ounces", "grams"),
];

#[rustfmt::skip]
const PREFIXES: &[&str] = &[
    "pico", "nano", "micro", "milli", "centi", "deci", "deca", "hecto", "kilo", "kibi", "mega", "mibi", "giga", "gibi", "tera",
    "tebi", "peta", "pebi",
];

const ABBREVIATIONS: &[&str] = &["s", "ms", "us", "ns", "sec", "b", "kb", "mb", "gb", "tb", "pb", "m", "h", "d"];

/// Checks metrics in the text format.
pub fn run(input: &mut dyn Read, checks: MetricChecks, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
    if !checks.lint && !checks.extended {
        writeln!(console.err, "error: at least one of --extended or linting must be enabled")?;
        writeln!(console.err, "Use --extended for cardinality analysis, or remove --lint=none to enable linting")?;
        return Ok(CommandOutcome::Failed);
    }
    let mut text = Vec::new();
    input.read_to_end(&mut text)?;
    // The linter only supports legacy names.
    let names = if checks.lint { NameValidation::Legacy } else { NameValidation::Utf8 };
    let families = match parse(&text, names) {
        Ok(families) => families,
        Err(e) => {
            let doing = if checks.lint { "linting" } else { "parsing text to metric families" };
            writeln!(console.err, "error while {doing}: {e}")?;
            return Ok(CommandOutcome::Failed);
        }
    };
    let mut outcome = CommandOutcome::Good;
    if checks.lint {
        for (name, family) in &families {
            let mut problems = problems(name, family);
            problems.sort();
            problems.iter().try_for_each(|problem| writeln!(console.err, "{name} {problem}"))?;
            if !problems.is_empty() {
                outcome = CommandOutcome::Lint;
            }
        }
    }
    if checks.extended {
        let families = families.iter().map(|(name, family)| (name.as_str(), series_count(family)));
        print_counts(families.collect(), console)?;
    }
    Ok(outcome)
}

/// The violations of conventions in a family.
fn problems(name: &str, family: &Family) -> Vec<String> {
    let mut problems = Vec::new();
    let mut check = |is_bad: bool, text: &str| {
        if is_bad {
            problems.push(text.to_owned());
        }
    };
    let kind = family.kind();
    let lower = name.to_lowercase();
    let has_word = |word: &str| lower.contains(&format!("_{word}_")) || lower.ends_with(&format!("_{word}"));
    check(!family.has_help, "no help text");
    let is_total = name.ends_with("_total");
    check(kind == Type::Counter && !is_total, "counter metrics should have \"_total\" suffix");
    let is_other = !matches!(kind, Type::Counter | Type::Untyped);
    check(is_other && is_total, "non-counter metrics should not have \"_total\" suffix");
    if kind != Type::Untyped {
        let is_histogram = kind == Type::Histogram;
        let is_summary = kind == Type::Summary;
        check(!is_histogram && name.ends_with("_bucket"), "non-histogram metrics should not have \"_bucket\" suffix");
        for suffix in ["_count", "_sum"] {
            let text = format!("non-histogram and non-summary metrics should not have \"{suffix}\" suffix");
            check(!is_histogram && !is_summary && name.ends_with(suffix), &text);
        }
        for label in label_names(family) {
            check(!is_histogram && label == "le", "non-histogram metrics should not have \"le\" label");
            check(!is_summary && label == "quantile", "non-summary metrics should not have \"quantile\" label");
        }
        let text = format!("metric name should not include type '{}'", kind.name());
        check(has_word(kind.name()), &text);
    }
    check(name.contains(':'), "metric names should not contain ':'");
    check(is_camel_case(name), "metric names should be written in 'snake_case' not 'camelCase'");
    for label in label_names(family) {
        check(is_camel_case(label), "label names should be written in 'snake_case' not 'camelCase'");
    }
    for unit in ABBREVIATIONS {
        check(has_word(unit), "metric names should not contain abbreviated units");
    }
    for _ in 0..repeated(family) {
        check(true, "metric not unique");
    }
    if let Some((unit, base)) = unit(name).filter(|(unit, base)| unit != base) {
        check(true, &format!("use base unit \"{base}\" instead of \"{unit}\""));
    }
    problems
}

fn is_camel_case(name: &str) -> bool {
    name.as_bytes().windows(2).any(|pair| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase())
}

/// The first unit in a name, and its base unit.
fn unit(name: &str) -> Option<(&str, &'static str)> {
    let base = |word: &str| UNITS.iter().find(|(unit, _)| *unit == word).map(|(_, base)| *base);
    name.split('_').find_map(|word| {
        let prefixed = || PREFIXES.iter().find_map(|prefix| word.strip_prefix(prefix).and_then(base));
        base(word).or_else(prefixed).map(|base| (word, base))
    })
}

/// Number of series in a family. All its summaries or histograms count as many series as the first one.
fn series_count(family: &Family) -> usize {
    let parts = match family.kind() {
        Type::Histogram | Type::Summary => 2 + family.metrics.first().map_or(0, |metric| metric.parts),
        Type::Counter | Type::Gauge | Type::Untyped | Type::GaugeHistogram => 1,
    };
    family.metrics.len() * parts
}

fn print_counts(mut counts: Vec<(&str, usize)>, console: &mut Console<'_>) -> io::Result<()> {
    let total: usize = counts.iter().map(|(_, count)| count).sum();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let mut rows = vec![["Metric".to_owned(), "Cardinality".to_owned(), "Percentage".to_owned()]];
    for (name, count) in counts {
        #[expect(clippy::cast_precision_loss, reason = "two decimals are shown")]
        let percentage = count as f64 / total as f64 * 100.0;
        rows.push([name.to_owned(), count.to_string(), format!("{percentage:.2}%")]);
    }
    rows.push(["Total".to_owned(), total.to_string(), "100%".to_owned()]);
    console.out.write_all(model::text::Columns { gap: 4, width_min: 0, pads_last: true }.table(&rows).as_bytes())
}
