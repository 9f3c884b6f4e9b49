//! Compares the engine with the naive evaluator, for random expressions over random series.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use harness::Random;
use model::DurationMs;
use promql::{ParseOptions, parse_expr};

use super::*;
use crate::naive::{Element, Evaluated, Grammar, Naive};

/// Runs one random query. An error describes the difference.
fn check(seed: u64) -> Result<Outcome, String> {
    let mut random = Random::new(seed);
    let is_instant = random.one_in(3);
    let mut grammar = Grammar { random: &mut random, several_names: is_instant, in_subquery: false };
    let series = grammar.series();
    let mut text = grammar.expression();
    if is_instant && text.contains("[") && text.contains(":") {
        // Subqueries have several steps.
        text = text.replace("__name__=~\"a|b\"", "__name__=\"a\"");
    }
    let (start, end, step) = if is_instant {
        let at = 500 * random.between(0, 2600);
        (at, at, 0)
    } else {
        let start = 500 * random.between(-200, 1800);
        let step = 500 * random.between(10, 180);
        (start, start + random.between(0, 8) * step + 500 * random.between(0, step / 500), step)
    };
    let expr = parse_expr(&text, &ParseOptions::ALL).map_err(|e| format!("{text}: {e}"))?;
    let naive = Naive {
        series: &series,
        start,
        end,
        step,
        lookback: 300_000,
        subquery_step: 60_000,
        named: RefCell::default(),
    };
    let expected = naive.query(&expr);
    let params = match is_instant {
        true => QueryParams::instant(TimestampMs(start)),
        false => QueryParams::range(TimestampMs(start), TimestampMs(end), DurationMs(step)),
    };
    // Chunks end at random positions, including counter resets.
    let length = usize::try_from(random.between(1, 60)).unwrap();
    let partition_series = (!random.one_in(2)).then_some(1);
    let mut storage = FakeStorage::in_chunks(length, series.clone());
    // Some series come from Parquet blocks.
    for series in storage.series.iter_mut().filter(|_| random.one_in(3)) {
        series.chunks = crate::promqltest::series::packed(std::mem::take(&mut series.chunks));
    }
    let found = evaluate(&expr, QueryParams { partition_series, narrows_joins: true, ..params }, &storage);
    agree(&text, expected, found).map_err(|reason| {
        format!(
            "seed {seed}: {text} from {start} to {end} step {step}, chunks of {length}, by {partition_series:?}\n  {reason}"
        )
    })
}

/// Compares the results of the naive evaluator and the engine. An error describes the difference.
pub(super) fn agree(
    text: &str,
    expected: Evaluated<Vec<(i64, Vec<Element>)>>,
    found: Result<QueryResult, QueryError>,
) -> Result<Outcome, String> {
    match (expected, found) {
        (Err(_), Err(_)) => Ok(Outcome::Error),
        (Err(e), Ok(found)) => Err(format!("{e:?} was expected, not {:?}", found.value)),
        (Ok(_), Err(e)) => Err(format!("unexpected error {e}")),
        (Ok(expected), Ok(found)) => {
            let by_value = text.starts_with("topk") || text.starts_with("bottomk");
            // Functions that select one of several equal values may return a zero of either sign.
            let chooses = by_value || ["quantile", "mad_", "min", "max"].iter().any(|name| text.contains(name));
            let v_of = |v: f64| if chooses { v + 0.0 } else { v };
            let mut wanted: Points = BTreeMap::new();
            for (t, vector) in expected {
                for e in vector {
                    wanted.entry((t, if by_value { Labels::empty() } else { e.labels })).or_default().push(v_of(e.v));
                }
            }
            let mut found = points(found.value, by_value);
            found.values_mut().flatten().for_each(|v| *v = v_of(*v));
            compare(wanted, found)
        }
    }
}

/// Values by time and labels. There are several per key if only values are compared.
type Points = BTreeMap<(i64, Labels), Vec<f64>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Values,
    Nothing,
    Error,
}

fn points(value: Value, by_value: bool) -> Points {
    let mut out: Points = BTreeMap::new();
    let mut add = |at: TimestampMs, labels: Labels, v: f64| {
        out.entry((at.0, if by_value { Labels::empty() } else { labels })).or_default().push(v);
    };
    match value {
        Value::Scalar { at, value } => add(at, Labels::empty(), value),
        Value::Vector { at, samples } => samples.into_iter().for_each(|s| add(at, s.labels, s.value)),
        Value::Matrix(series) => {
            for s in series {
                s.points.iter().for_each(|(t, v)| add(t, s.labels.clone(), v));
            }
        }
        Value::String { .. } => {}
    }
    out
}

fn compare(wanted: Points, found: Points) -> Result<Outcome, String> {
    let outcome = if wanted.is_empty() { Outcome::Nothing } else { Outcome::Values };
    for (at, values) in &wanted {
        let b = found.get(at).ok_or_else(|| format!("{at:?} is missing, expected {values:?}"))?;
        let sorted = |values: &[f64]| {
            // NaN counts as equal whatever its sign.
            let mut values: Vec<f64> = values.iter().map(|v| if v.is_nan() { f64::NAN } else { *v }).collect();
            values.sort_by(f64::total_cmp);
            values
        };
        let a = sorted(values);
        let b = sorted(b);
        if a.len() != b.len() || !a.iter().zip(&b).all(|(a, b)| alike(*a, *b)) {
            return Err(format!("{at:?} is {b:?}, expected {a:?}"));
        }
    }
    match found.iter().find(|(at, _)| !wanted.contains_key(at)) {
        Some((at, values)) => Err(format!("{at:?} is {values:?}, expected nothing")),
        None => Ok(outcome),
    }
}

/// Compares with the sign of zero.
fn alike(a: f64, b: f64) -> bool {
    if a == 0.0 && b == 0.0 {
        return a.is_sign_negative() == b.is_sign_negative();
    }
    a == b || (a.is_nan() && b.is_nan()) || (a - b).abs() <= 1e-7 * a.abs().max(b.abs()).max(1.0)
}

/// Functions that the naive evaluator does not support. `tests/e2e/tests/differential.rs` compares them with
/// Prometheus.
const UNKNOWN: &[&str] = &[
    "histogram_avg",
    "histogram_count",
    "histogram_fraction",
    "histogram_quantile",
    "histogram_quantiles",
    "histogram_stddev",
    "histogram_stdvar",
    "histogram_sum",
    "info",
    "start_timestamp",
    "limitk",
];

#[test]
fn random_expressions_have_every_function_operator_and_modifier() {
    let text = |seed| {
        let mut random = Random::new(seed);
        Grammar { random: &mut random, several_names: false, in_subquery: false }.expression()
    };
    let texts: Vec<String> = (0..20_000).map(text).collect();
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let occurs =
        |word: &str| texts.iter().any(|text| text.match_indices(word).any(|(at, _)| !text[..at].ends_with(is_word)));
    let functions = promql::functions::FUNCTIONS.iter().map(|function| function.name);
    let aggregations =
        "sum avg min max count group stddev stdvar quantile topk bottomk count_values limitk limit_ratio".split(' ');
    let calls = functions.chain(aggregations).filter(|name| !UNKNOWN.contains(name));
    let missing: Vec<&str> =
        calls.filter(|name| ["(", " "].iter().all(|end| !occurs(&format!("{name}{end}")))).collect();
    assert!(missing.is_empty(), "no calls of {missing:?}");
    let others = [
        " + ",
        " - ",
        " * ",
        " / ",
        " % ",
        " ^ ",
        " atan2 ",
        " == ",
        " != ",
        " > ",
        " < ",
        " >= ",
        " <= ",
        " and ",
        " or ",
        " unless ",
        " bool ",
        " on ",
        " ignoring ",
        " group_left ",
        " group_right ",
        " fill ",
        " fill_left ",
        " fill_right ",
        " by ",
        " without ",
        " offset ",
        " offset -",
        " @ start()",
        " @ end()",
        " @ 300",
        " anchored",
        " smoothed",
        ":]",
        ":20s]",
        "=~",
        "!~",
        "!=\"",
        "=\"",
        "-(",
    ];
    let missing: Vec<&str> = others.into_iter().filter(|word| !texts.iter().any(|text| text.contains(word))).collect();
    assert!(missing.is_empty(), "nowhere: {missing:?}");
}

#[test]
fn the_engine_agrees_with_the_naive_evaluator() {
    const TIME: Duration = Duration::from_secs(8);
    let first = harness::seed("random expressions");
    let began = Instant::now();
    let mut outcomes: BTreeMap<Outcome, u64> = BTreeMap::new();
    for seed in first.. {
        match check(seed) {
            Ok(outcome) => *outcomes.entry(outcome).or_default() += 1,
            Err(reason) => panic!("{reason}"),
        }
        if began.elapsed() > TIME {
            break;
        }
    }
    println!("{outcomes:?}");
    let all = outcomes.values().sum::<u64>();
    let values = outcomes.get(&Outcome::Values).copied().unwrap_or_default();
    assert!(all > 40 && values * 2 > all, "few have values to compare: {outcomes:?}");
}
