//! Runs the expressions of all scripts, and random ones, over skeletons and over all samples.
//!
//! Skeletons need hours of dense samples. So the series are made longer, and so are the windows of the expressions.

use std::collections::BTreeMap;

use harness::{Random, conformance};
use model::{DurationMs, Labels, SampleValue, SeriesId, TenantId, TimestampMs};
use promql::{ParseOptions, parse_expr};
use storage::{Chunk, Series, SkeletonBuilder, SkeletonUse, WantedSamples, chunks};

use super::FILES;
use crate::naive::Grammar;
use crate::promqltest::Store;
use crate::promqltest::script::{self, Command};
use crate::{Leaf, Options, QueryError, QueryParams, QueryResult, QueryStats, Severity, Shortcuts, Value, plan};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
/// The series have the last hours of one period of skeletons, and the first of the next.
const START: i64 = 44 * HOUR;
const END: i64 = 53 * HOUR;

/// Series as blocks have them. A series may be in several blocks.
#[derive(Default)]
struct Blocks(BTreeMap<Labels, Vec<InBlock>>);

struct InBlock {
    chunks: Vec<Chunk>,
    skeletons: Vec<Chunk>,
}

impl Blocks {
    fn add(&mut self, labels: &Labels, samples: Vec<(i64, SampleValue)>) {
        let chunks = chunks::encode(samples);
        let skeletons = SkeletonBuilder::default().build(&chunks);
        self.0.entry(labels.clone()).or_default().push(InBlock { chunks, skeletons });
    }

    fn add_floats(&mut self, labels: &Labels, samples: impl IntoIterator<Item = (i64, f64)>) {
        self.add(labels, samples.into_iter().map(|(t, v)| (t, SampleValue::Float(v))).collect());
    }

    fn select(&self, leaf: &Leaf) -> Vec<Series> {
        let accepts = |c: &&Chunk| leaf.samples.windows().is_some_and(|w| w.accept(c.mint, c.maxt, &c.data));
        let of_block = |block: &InBlock| {
            let mut found: Vec<Chunk> = block.skeletons.iter().filter(accepts).cloned().collect();
            let is_covered =
                |c: &Chunk| found.iter().any(|skeleton| skeleton.mint <= c.mint && c.maxt <= skeleton.maxt);
            let others: Vec<Chunk> = block.chunks.iter().filter(|chunk| !is_covered(chunk)).cloned().collect();
            found.extend(others);
            found
        };
        let matching = self.0.iter().filter(|(labels, _)| leaf.matchers.iter().all(|m| m.matches_labels(labels)));
        let series = |(labels, blocks): (&Labels, &Vec<InBlock>)| {
            let mut chunks: Vec<Chunk> = blocks.iter().flat_map(of_block).collect();
            chunks.sort_by_key(|chunk| chunk.mint);
            let id = SeriesId::compute(&TenantId::anonymous(), labels, &mut Vec::new());
            Series { id, labels: labels.clone(), chunks }
        };
        matching.map(series).collect()
    }

    fn evaluate(&self, params: QueryParams) -> Result<QueryResult, QueryError> {
        let planned = plan(&parse_expr(&*params.text, &ParseOptions::ALL).unwrap(), params)?;
        let worker = |(at, leaf): (usize, &Leaf)| {
            let mut worker = planned.worker(at);
            worker.push(self.select(leaf)).map(|()| worker)
        };
        let workers: Result<Vec<_>, _> = planned.leaves().iter().enumerate().map(worker).collect();
        workers.and_then(|workers| planned.finish(workers)).or_else(|error| match planned.replan_params(&error) {
            Some(params) => self.evaluate(params),
            None => Err(error),
        })
    }

    /// Compares the results with and without shortcuts. Values may differ by `ulps` units in the last place. Returns the
    /// share of skeletons.
    fn compare(&self, params: QueryParams, ulps: u64) -> f64 {
        let text = params.text.clone();
        let context = format!("{text} from {} to {} step {:?}", params.start.0, params.end.0, params.step);
        let expected = self.evaluate(QueryParams { shortcuts: Shortcuts::None, ..params.clone() });
        let (found, expected) = match (self.evaluate(params), expected) {
            (Ok(found), Ok(expected)) => (found, expected),
            (Err(_), Err(_)) => return 0.0,
            (found, expected) => panic!("{context}: {:?} instead of {:?}", found.err(), expected.err()),
        };
        assert_eq!(expected.stats.skeleton_samples, 0);
        assert_eq!(counts(&found, &text), counts(&expected, &text), "{context}");
        let [found_points, expected_points] = [&found, &expected].map(|result| points(&result.value));
        assert!(found_points.keys().eq(expected_points.keys()), "{context}: {found_points:?} {expected_points:?}");
        for ((at, a), b) in found_points.iter().zip(expected_points.values()) {
            // Where terms cancel, the error of prefix sums is relative to the terms, also on the plain path.
            let is_cancelled = ulps > 0 && (a - b).abs() < 1e-24;
            let is_alike = a.to_bits().abs_diff(b.to_bits()) <= ulps || is_cancelled || a.is_nan() && b.is_nan();
            assert!(is_alike, "{context}: {at:?} is {a:?} instead of {b:?}");
        }
        found.stats.skeleton_share()
    }
}

/// The annotations, and the statistics that Prometheus has.
fn counts(result: &QueryResult, text: &str) -> String {
    let QueryStats { total_queryable_samples, samples_read, peak_samples, .. } = result.stats;
    let annotations = [Severity::Warning, Severity::Info].map(|kind| result.annotations.render(kind, text, 100));
    format!("{total_queryable_samples} {samples_read} {peak_samples} {:?} {annotations:?}", result.steps)
}

/// Histograms are represented by their counts.
fn points(value: &Value) -> BTreeMap<(String, i64), f64> {
    let mut all = BTreeMap::new();
    match value {
        Value::Scalar { at, value } => all.extend([((String::new(), at.0), *value)]),
        Value::Vector { at, samples } => all.extend(samples.iter().map(|s| ((s.labels.to_string(), at.0), s.value))),
        Value::Matrix(series) => {
            for one in series {
                let labels = one.labels.to_string();
                let floats_and_counts = one.points.iter().chain(one.points.histograms().map(|(t, h)| (t, h.count)));
                all.extend(floats_and_counts.map(|(t, value)| ((labels.clone(), t.0), value)));
            }
        }
        Value::String { .. } => {}
    }
    all
}

/// Scrapes with jitter and gaps. Some series have samples exactly on the edges of cells and of their last minutes.
fn scrape_times(random: &mut Random) -> Vec<i64> {
    let interval = random.pick(&[15_000, 30_000, 60_000, 60_000]);
    let mut t = START + if random.one_in(2) { 0 } else { random.between(0, HOUR) };
    let mut times = Vec::new();
    while t < END {
        times.push(t + if random.one_in(8) { random.between(-7, 7) } else { 0 });
        t += interval * if random.one_in(200) { random.between(2, 90) } else { 1 };
    }
    times
}

/// Counters with resets, gauges and constants, with markers and other unusual values here and there.
fn random_values(random: &mut Random, count: usize, divisor: f64) -> Vec<f64> {
    let kind = random.below(5);
    let unusual = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0, 2f64.powi(40), 1e300];
    let unusual = if random.one_in(3) { random.pick(&unusual) } else { model::stale_nan() };
    let mut level = 77;
    let mut next = || {
        level = match kind {
            0 | 1 if random.one_in(150) => random.between(0, 3),
            0 | 1 => level + random.between(0, 20),
            2 => random.between(-50, 50),
            3 if random.one_in(100) => random.between(0, 9),
            _ => level,
        };
        if random.one_in(700) { unusual } else { level as f64 / divisor }
    };
    (0..count).map(|_| next()).collect()
}

/// Stores a series as one block, or with the rest of a deletion, a backfill or a copy.
fn add_series(blocks: &mut Blocks, labels: &Labels, mut samples: Vec<(i64, f64)>, random: &mut Random) {
    let at = random.between(START, END);
    match random.below(60) {
        0 => blocks.add_floats(labels, [(at, 5.0), (at + MINUTE, 3.0)]),
        1 => blocks.add_floats(labels, samples.iter().copied().filter(|(t, _)| *t > at)),
        2..12 => samples.retain(|(t, _)| !(at..at + HOUR).contains(t)),
        12..24 => blocks.add_floats(labels, samples.extract_if(.., |(t, _)| *t > at)),
        _ => {}
    }
    blocks.add_floats(labels, samples);
}

/// Replaces all ranges by longer ones, of which most fit.
fn with_long_windows(text: &str, random: &mut Random) -> String {
    let mut long = String::new();
    let mut quote = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        long.push(c);
        match (quote, c) {
            (None, '"' | '\'' | '`') => quote = Some(c),
            (Some(_), '\\') => long.extend(chars.next()),
            (Some(open), _) if open == c => quote = None,
            (None, '[') => {
                let range: String = chars.by_ref().take_while(|c| *c != ']').collect();
                let widths = ["30m", "1h", "1h15s", "2h1m", "7h", "6h47m", "5m", "1h61s"];
                long += if range.contains(':') { "2h:30m" } else { random.pick(&widths) };
                long.push(']');
            }
            _ => {}
        }
    }
    long
}

fn random_params(text: &str, random: &mut Random) -> QueryParams {
    let shift = if random.one_in(5) { random.pick(&[1, -1, 30_000, 7 * MINUTE]) } else { 0 };
    let times = if random.one_in(6) {
        QueryParams::instant(TimestampMs(END - HOUR + shift))
    } else {
        let step = random.pick(&[30 * MINUTE, HOUR, HOUR, 3 * HOUR, 50 * MINUTE]);
        QueryParams::range(TimestampMs(START + HOUR + shift), TimestampMs(END + HOUR), DurationMs(step))
    };
    let options = Options { start_timestamps: random.one_in(8), ..Options::default() };
    QueryParams { text: text.into(), counts_steps: random.one_in(2), options, ..times }
}

/// Repeats the floats of each series of a script. Its histograms get a minute each.
fn lengthened(store: &Store, random: &mut Random) -> Blocks {
    let mut values: BTreeMap<&Labels, Vec<SampleValue>> = BTreeMap::new();
    store.samples().for_each(|(labels, _, value)| values.entry(labels).or_default().push(value));
    let mut blocks = Blocks::default();
    for (labels, values) in values {
        let float = |value: &SampleValue| if let SampleValue::Float(v) = value { Some(*v) } else { None };
        match values.iter().map(float).collect::<Option<Vec<f64>>>() {
            Some(floats) => {
                // Each value stays for a while, so that there are few falls.
                let repeats = (200 / floats.len()).max(1);
                let slow = floats.iter().flat_map(|value| std::iter::repeat_n(*value, repeats)).cycle();
                let samples = scrape_times(random).into_iter().zip(slow).collect();
                add_series(&mut blocks, labels, samples, random);
            }
            None => blocks.add(labels, (START + 2 * HOUR - 5 * MINUTE..).step_by(60_000).zip(values).collect()),
        }
    }
    blocks
}

#[test]
fn scripts_have_the_same_results_over_skeletons() {
    let Some(folder) = conformance::promql_scripts() else { return };
    let mut random = Random::new(1);
    let mut with_skeletons = 0;
    for name in FILES {
        let mut store = Store::default();
        let mut blocks = None;
        for command in script::parse(&std::fs::read_to_string(folder.join(name)).unwrap()).unwrap() {
            match command {
                Command::Clear => (store, blocks) = (Store::default(), None),
                Command::Load(load) => {
                    store.load(load).unwrap();
                    blocks = None;
                }
                Command::Eval(eval) => {
                    let blocks = blocks.get_or_insert_with(|| lengthened(&store, &mut random));
                    for _ in 0..2 {
                        let text = with_long_windows(&eval.text, &mut random);
                        let ulps = if text.contains("sum_over_time") || text.contains("avg_over_time") { 2 } else { 0 };
                        with_skeletons += usize::from(blocks.compare(random_params(&text, &mut random), ulps) > 0.0);
                    }
                }
            }
        }
    }
    assert!(with_skeletons > 500, "{with_skeletons}");
}

#[test]
fn random_expressions_have_the_same_results_over_skeletons() {
    let mut with_skeletons = 0;
    for seed in harness::seeds(40) {
        let mut random = Random::new(seed);
        let mut blocks = Blocks::default();
        for (labels, _) in (Grammar { random: &mut random, several_names: false, in_subquery: false }).series() {
            let times = scrape_times(&mut random);
            // Sums of these are exact.
            let values = random_values(&mut random, times.len(), 2.0);
            let values = values.into_iter().map(|value| if value == 1e300 { 9.0 } else { value });
            add_series(&mut blocks, &labels, times.into_iter().zip(values).collect(), &mut random);
        }
        for _ in 0..50 {
            let text = Grammar { random: &mut random, several_names: false, in_subquery: false }.expression();
            let text = with_long_windows(&text, &mut random);
            with_skeletons += usize::from(blocks.compare(random_params(&text, &mut random), 0) > 0.0);
        }
    }
    assert!(with_skeletons > 300, "{with_skeletons}");
}

fn x() -> Labels {
    Labels::from_pairs([("__name__", "x")]).unwrap()
}

#[test]
fn each_function_has_the_same_bits_over_skeletons_and_sums_differ_by_two_units_at_most() {
    let over_time = "min max count first last present absent ts_of_first ts_of_last sum avg".split(' ');
    let others = "rate increase delta irate idelta resets".split(' ').map(str::to_owned);
    let functions: Vec<String> = over_time.map(|name| format!("{name}_over_time")).chain(others).collect();
    let mut with_skeletons: BTreeMap<&str, usize> = BTreeMap::new();
    let mut random = Random::new(harness::seed("functions over skeletons"));
    for _ in 0..300 {
        let times = scrape_times(&mut random);
        let divisor = random.pick(&[1.0, 100.0, 7.0]);
        let values = random_values(&mut random, times.len(), divisor);
        // Over 16 resets in a window are added by prefix sums, whose use depends on the chunks between windows.
        let falls_often = values.windows(2).filter(|pair| pair[1] < pair[0]).count() > values.len() / 10;
        let mut blocks = Blocks::default();
        add_series(&mut blocks, &x(), times.into_iter().zip(values).collect(), &mut random);
        for function in functions.iter().filter(|name| !(falls_often && ["rate", "increase"].contains(&name.as_str())))
        {
            let text = with_long_windows(&format!("{function}(x[1m])"), &mut random);
            let ulps = if function.starts_with("sum") || function.starts_with("avg") { 2 } else { 0 };
            let share = blocks.compare(random_params(&text, &mut random), ulps);
            *with_skeletons.entry(function).or_default() += usize::from(share > 0.0);
        }
    }
    assert!(with_skeletons.values().all(|count| *count > 40), "{with_skeletons:?}");
}

fn hourly(text: &str) -> QueryParams {
    let times = QueryParams::range(TimestampMs(START + HOUR), TimestampMs(END), DurationMs(HOUR));
    QueryParams { text: text.into(), ..times }
}

fn constant(value: f64) -> Blocks {
    let mut blocks = Blocks::default();
    blocks.add_floats(&x(), (START + 1..END).step_by(15_000).map(|t| (t, value)));
    blocks
}

#[test]
fn the_mean_and_the_sum_of_a_constant_have_the_same_bits() {
    for value in [0.1, 1.0 / 3.0, 123_456.789, 1e-7] {
        for text in ["avg_over_time(x[2h1m])", "sum_over_time(x[2h1m])", "x != bool avg_over_time(x[1h])"] {
            let share = constant(value).compare(hourly(text), 0);
            assert!(share == 1.0 || text.starts_with('x'), "{text}");
        }
    }
}

#[test]
fn a_skeleton_beside_other_samples_of_its_time_or_a_histogram_is_not_used() {
    let share = |change: &dyn Fn(&mut Blocks)| {
        let mut blocks = constant(1.0);
        change(&mut blocks);
        blocks.compare(hourly("count_over_time(x[2h])"), 0)
    };
    assert_eq!(share(&|_| {}), 1.0);
    assert_eq!(share(&|blocks| blocks.add_floats(&x(), [(START + 10 * MINUTE + 1, 1.0)])), 0.0);
    assert_eq!(share(&|blocks| blocks.add(&x(), vec![(START, SampleValue::Histogram(Box::default()))])), 0.0);
    assert_eq!(share(&|blocks| blocks.0.get_mut(&x()).unwrap()[0].skeletons[0].data.truncate(40)), 0.0);
    // Chunks that overlap each other, as those of replicas do, are no reason.
    let replicas =
        |blocks: &mut Blocks| [2, 3].iter().for_each(|n| blocks.add_floats(&x(), [(END - 5, 1.0), (END - n, 1.0)]));
    assert!(share(&replicas) > 0.99);
}

#[test]
fn a_mean_is_finite_even_if_its_sum_overflows() {
    let mut blocks = Blocks::default();
    let value = |t: i64| if t < START + MINUTE { 1e308 } else { 1.0 };
    blocks.add_floats(&x(), (START + 1..END).step_by(15_000).map(|t| (t, value(t))));
    // Prometheus then computes the mean incrementally, and may round once for each sample.
    assert_eq!(blocks.compare(hourly("avg_over_time(x[1h])"), 240), 1.0);
}

#[test]
fn chunks_between_windows_are_not_decoded() {
    let params = QueryParams { step: DurationMs(4 * HOUR), ..hourly("deriv(x[5m])") };
    assert_eq!(constant(1.0).evaluate(params).unwrap().stats.samples_decoded, 3 * 120);
}

#[test]
fn leaves_name_their_windows_if_storage_can_return_less() {
    use SkeletonUse::{Falls, Never, Newest, Summary};
    let month = 30 * 24 * HOUR;
    for (text, length, step, expected, reason) in [
        ("rate(x[1h15s])", month, HOUR, vec![Some(Falls)], "no merged block"),
        ("increase(x[30d] offset 7s)", 0, 0, vec![Some(Falls)], "no merged block"),
        ("x / max_over_time(x[1h])", month, HOUR, vec![Some(Newest), Some(Summary)], "no merged block"),
        ("min_over_time(x[1h]) / max_over_time(x[1h])", month, HOUR, vec![Some(Summary)], "no merged block"),
        ("x / max_over_time(x[1h])", 12 * HOUR, HOUR, vec![None], "different windows"),
        ("rate(x[5m])", month, HOUR, vec![Some(Never)], "half hour"),
        ("rate(x[5m]) / rate(x[1h])", month, MINUTE * 5, vec![None], "half hour"),
        ("rate(x[1h])", 2 * HOUR, HOUR, vec![None], "less than 6 hours"),
        ("changes(x[1h])", month, HOUR, vec![None], "all samples"),
        ("rate(x[1h] anchored)", month, HOUR, vec![None], "all samples"),
    ] {
        let params = QueryParams::range(TimestampMs(month), TimestampMs(month + length), DurationMs(step));
        let planned = plan(&parse_expr(text, &ParseOptions::ALL).unwrap(), params).unwrap();
        let uses = planned.leaves().iter().map(|leaf| leaf.samples.windows().map(|windows| windows.skeletons));
        assert_eq!(uses.collect::<Vec<_>>(), expected, "{text}");
        assert!(planned.why_no_skeletons().contains(reason), "{text}: {}", planned.why_no_skeletons());
    }
    let params = QueryParams { names_functions: true, ..hourly("") };
    let planned = plan(&parse_expr("rate(x[1h])", &ParseOptions::ALL).unwrap(), params).unwrap();
    let WantedSamples::Windows(windows) = planned.leaves()[0].samples else { panic!("no windows") };
    assert_eq!(windows.used, Some(storage::SampleUse::Counter));
}
