//! Each result from summaries equals the result of the plain path, over a changing in-memory store.

use std::collections::BTreeMap;

use futures::FutureExt;
use futures::future::BoxFuture;
use harness::Random;
use limits::MemoryPlan;
use model::{Labels, SampleValue, SeriesId, stale_nan};
use process::ComputePool;
use promql::{ParseOptions, parse_expr};
use promql_engine::{QueryParams, Value};
use storage::{
    Chunk, HeadChanges, LabelQuery, LabelQueryResult, Missing, SelectError, Series, SkeletonBuilder, WalMark,
};

use super::*;
use crate::{Pushdown, QueryOutcome, SharedReads};

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const SCRAPE_INTERVAL: i64 = 30 * SECOND;
const START: i64 = 12 * HOUR;

#[derive(Default)]
struct State {
    samples: BTreeMap<i64, BTreeMap<i64, SampleValue>>,
    /// The encoded `samples`, until they change.
    chunks: BTreeMap<i64, Vec<Chunk>>,
    /// The timestamp of each append.
    log: Vec<i64>,
    parts: Vec<RevisionPart>,
    missing: Option<&'static str>,
    skeletons_read: usize,
    /// Appended after the next read.
    racing: Option<i64>,
}

impl State {
    fn append(&mut self, series: i64, at: i64, value: f64) {
        self.change(series).insert(at, SampleValue::Float(value));
        self.log.push(at);
    }

    fn delete(&mut self, series: i64, mint: i64, maxt: i64) {
        self.change(series).retain(|t, _| !(mint..maxt).contains(t));
        let range = TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
        self.parts.push(RevisionPart { kind: "deletion", id: self.parts.len() as u128, version: 0, range });
    }

    fn change(&mut self, series: i64) -> &mut BTreeMap<i64, SampleValue> {
        self.chunks.remove(&series);
        self.samples.entry(series).or_default()
    }

    /// Whole chunks, as real stores return them. Every three have a skeleton.
    fn read(&mut self, series: i64, request: &SelectRequest) -> Vec<Chunk> {
        let samples = &self.samples[&series];
        let encode = || storage::chunks::encode(samples.iter().map(|(t, v)| (*t, v.clone())).collect());
        let overlaps = |chunk: &Chunk| request.range.mint <= chunk.maxt && chunk.mint < request.range.maxt;
        let mut found = Vec::new();
        for run in self.chunks.entry(series).or_insert_with(encode).chunks(3) {
            let skeleton = request.samples.windows().and_then(|windows| {
                let skeleton = SkeletonBuilder::default().build(run).pop()?;
                let is_whole = skeleton.mint == run[0].mint && skeleton.maxt == run[run.len() - 1].maxt;
                (is_whole && windows.accept(skeleton.mint, skeleton.maxt, &skeleton.data)).then_some(skeleton)
            });
            self.skeletons_read += usize::from(skeleton.as_ref().is_some_and(overlaps));
            found.extend(skeleton.map_or_else(|| run.to_vec(), |skeleton| vec![skeleton]));
        }
        found.retain(overlaps);
        found
    }
}

#[derive(Default)]
struct Store(Mutex<State>);

impl Queryable for Store {
    fn select(&self, request: SelectRequest) -> Selection {
        let mut state = self.0.lock();
        let mut batch = Vec::new();
        for series in state.samples.keys().copied().collect::<Vec<_>>() {
            let labels = Labels::from_pairs([("__name__", "x_total"), ("i", &*series.to_string())]).unwrap();
            if request.matchers.iter().all(|m| m.matches_labels(&labels)) {
                let id = SeriesId::compute(&request.tenant, &labels, &mut Vec::new());
                batch.push(Series { id, labels, chunks: state.read(series, &request) });
            }
        }
        batch.retain(|series| !series.chunks.is_empty());
        batch.sort_by_key(|series| series.id);
        if let Some(at) = state.racing.take() {
            state.append(0, at, 1e6);
        }
        Selection::new(futures::stream::iter([Ok(batch)]).boxed(), Missing::from_iter(state.missing))
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        let state = self.0.lock();
        let oldest = request.since.first().and_then(|mark| state.log[mark.position as usize..].iter().min());
        let mark = WalMark { replica: 1, run: 1, position: state.log.len() as u64 };
        let mut revision = Revision { parts: state.parts.iter().copied().collect(), ..Revision::default() };
        let appended_from = oldest.copied().map(TimestampMs);
        revision.add_head(HeadChanges { mark, held_from: TimestampMs(0), appended_from }, 1);
        futures::future::ready(Some(revision)).boxed()
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        unreachable!("not asked")
    }

    fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        unreachable!("not asked")
    }
}

struct Rules {
    store: Arc<Store>,
    memory: Memory,
    evaluator: Evaluator,
}

impl Rules {
    fn new(bytes_max: usize) -> Rules {
        let store = Arc::new(Store::default());
        let memory = Memory::new(MemoryPlan::default().with_part(MemoryPurpose::Summaries, bytes_max));
        let evaluator = Evaluator::new(store.clone(), ComputePool::start(1, 16).unwrap(), crate::Limits::default());
        Rules { store, evaluator: evaluator.with_summaries(&memory).with_summary_samples_min(0), memory }
    }

    /// Counters with samples until [`START`].
    fn with_counters(self, count: i64) -> Rules {
        for series in 0..count {
            for scrape in 0..START / SCRAPE_INTERVAL {
                self.store.0.lock().append(series, scrape * SCRAPE_INTERVAL, scrape as f64);
            }
        }
        self
    }

    fn hits(&self) -> u64 {
        self.evaluator.metrics.summary_hits.get()
    }

    fn recordings(&self) -> u64 {
        self.evaluator.metrics.summary_recordings.get()
    }

    fn used_bytes(&self) -> usize {
        self.memory.budget(MemoryPurpose::Summaries).used_bytes()
    }

    /// Compares the result with that of the plain path. Returns the number of decoded samples.
    async fn check(&self, text: &str, params: QueryParams) -> u64 {
        let found = evaluate(&self.evaluator, text, params.clone()).await;
        let plain = evaluate(&self.evaluator.with_pushdown(Pushdown::Off), text, params.clone()).await;
        let context = format!("{text} at {}", params.end.0);
        assert_eq!((found.warnings(), found.infos()), (plain.warnings(), plain.infos()), "{context}");
        // The statistics of a narrowed join lack the dropped series.
        if !text.contains("on (i)") {
            let [found_samples, plain_samples] = [&found, &plain].map(|of| of.result.stats.total_queryable_samples);
            assert_eq!(found_samples, plain_samples, "{context}");
        }
        let ulps_max = if text.starts_with("sum_over_time") || text.starts_with("avg_over_time") { 2 } else { 0 };
        let [found_points, plain_points] = [&found, &plain].map(points);
        assert!(found_points.keys().eq(plain_points.keys()), "{context}: {found_points:?}, not {plain_points:?}");
        for ((key, a), b) in found_points.iter().zip(plain_points.values()) {
            let is_same = a.to_bits().abs_diff(b.to_bits()) <= ulps_max || a.is_nan() && b.is_nan();
            assert!(is_same, "{context}: {key:?} is {a}, not {b}");
        }
        found.result.stats.samples_decoded
    }

    /// Checks evaluations that are a scrape interval apart, from this number after [`START`] on.
    async fn repeat(&self, text: &str, rounds: std::ops::Range<i64>) -> u64 {
        let mut decoded = 0;
        for round in rounds {
            decoded = self.check(text, instant(START + round * SCRAPE_INTERVAL)).await;
        }
        decoded
    }
}

fn instant(at: i64) -> QueryParams {
    QueryParams::instant(TimestampMs(at))
}

async fn evaluate(evaluator: &Evaluator, text: &str, params: QueryParams) -> QueryOutcome {
    let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
    let params = QueryParams { text: text.into(), interrupt: promql_engine::Interrupt::default(), ..params };
    evaluator.evaluate(&TenantId::anonymous(), &expr, params, Duration::from_secs(600)).await.unwrap()
}

/// Floats by labels and time.
fn points(outcome: &QueryOutcome) -> BTreeMap<(String, i64), f64> {
    let mut points = BTreeMap::new();
    match &outcome.result.value {
        Value::Vector { samples, .. } => {
            for sample in samples {
                points.insert((sample.labels.to_string(), 0), sample.value);
            }
        }
        Value::Matrix(series) => {
            for one in series {
                points.extend(one.points.iter().map(|(t, v)| ((one.labels.to_string(), t.0), v)));
            }
        }
        Value::Scalar { .. } | Value::String { .. } => panic!("no series"),
    }
    points
}

/// Scrapes series of different kinds, with jitter, gaps and staleness markers.
fn scrape(state: &mut State, random: &mut Random, at: i64) {
    let scrape = at / SCRAPE_INTERVAL;
    let odd = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0, 0.0, 1e300];
    let values = [
        Some(scrape as f64 * 1.5),
        // Resets, but at most 16 in a window.
        Some((scrape % 97) as f64 / 7.0),
        Some(0.1),
        // Whole numbers, so that the order of many resets does not matter.
        Some(if random.one_in(90) { stale_nan() } else { random.below(1000) as f64 }),
        Some(if scrape % 331 < 4 { odd[(scrape / 331) as usize % odd.len()] } else { (scrape % 662) as f64 }),
        // These end and begin while the windows move.
        (at < START - 90 * MINUTE).then_some(scrape as f64),
        (!(START - 7 * HOUR..=START + 20 * MINUTE).contains(&at)).then_some(scrape as f64),
        random.one_in(150).then_some(scrape as f64),
    ];
    for (series, value) in (0..).zip(values) {
        if let Some(value) = value {
            let jitter = if series % 2 == 0 { 0 } else { random.between(-50, 50) };
            state.append(series, at + jitter, value);
        }
    }
}

#[tokio::test]
async fn late_samples_deletions_staleness_and_resets_never_change_an_answer() {
    const QUERIES: [&str; 17] = [
        "rate(x_total[2h])",
        "increase(x_total[8h])",
        "resets(x_total[8h])",
        "delta(x_total[2h] offset 1h)",
        "irate(x_total[2h]) + idelta(x_total[2h])",
        "sum_over_time(x_total[8h])",
        "avg_over_time(x_total[2h])",
        "min_over_time(x_total[8h])",
        "max_over_time(x_total[2h])",
        "count_over_time(x_total[8h]) / count_over_time(x_total[470m])",
        "first_over_time(x_total[2h]) + last_over_time(x_total[2h])",
        "ts_of_last_over_time(x_total[2h]) - ts_of_first_over_time(x_total[2h])",
        "absent_over_time(x_total{i='5'}[2h]) or count(present_over_time(x_total[2h]))",
        "count_over_time(x_total[2h]) - count_over_time(x_total[2h] offset 3h)",
        "x_total{i='1'} * on (i) max by (i) (rate(x_total[2h]))",
        "count_over_time(x_total[2h] @ 43200)",
        "max_over_time(count_over_time(x_total[3h])[4m:1m])",
    ];
    let mut random = Random::new(harness::seed("summaries"));
    let rules = Rules::new(64 << 20);
    let mut scraped = 0;
    let mut now = START;
    let mut hits = [0; QUERIES.len()];
    for _ in 0..90 {
        now += random.pick(&[0, 1, SECOND, SCRAPE_INTERVAL, SCRAPE_INTERVAL, MINUTE, 2 * MINUTE, -SCRAPE_INTERVAL]);
        {
            let state = &mut *rules.store.0.lock();
            while scraped < now {
                scrape(state, &mut random, scraped);
                scraped += SCRAPE_INTERVAL;
            }
            let series = random.between(0, 8);
            let age_max = random.pick(&[5 * MINUTE, HOUR, 9 * HOUR]);
            let at = now - random.between(0, age_max);
            match random.below(36) {
                0 | 1 => state.append(series, at, random.below(100) as f64),
                2 => state.append(series, at / SCRAPE_INTERVAL * SCRAPE_INTERVAL, stale_nan()),
                3 | 4 => state.delete(series, at, at + random.between(1, HOUR)),
                _ => {}
            }
        }
        for (number, text) in QUERIES.iter().enumerate() {
            let before = rules.hits();
            let range = QueryParams::range(TimestampMs(now - MINUTE), TimestampMs(now), DurationMs(SCRAPE_INTERVAL));
            rules.check(text, instant(now)).await;
            if number % 3 == 1 {
                rules.check(text, range).await;
            }
            hits[number] += u64::from(rules.hits() > before);
        }
    }
    assert!(hits.iter().all(|hits| *hits >= 20), "{hits:?}");
    assert!(rules.store.0.lock().skeletons_read > 0);
}

#[tokio::test]
async fn a_later_evaluation_decodes_the_edges_of_its_window() {
    let rules = Rules::new(1 << 20).with_counters(1);
    let rule = "changes(x_total[1m]) or stddev_over_time(x_total{i='0'}[5h])";
    rules.repeat(rule, 0..3).await;
    assert_eq!(rules.recordings(), 0);
    let rule = "rate(x_total[5h])";
    assert!(rules.repeat(rule, 0..2).await >= 600);
    assert!(rules.repeat(rule, 2..3).await < 160);
    // The summaries of five hours last for 12 minutes.
    rules.repeat(rule, 3..30).await;
    assert_eq!((rules.recordings(), rules.hits()), (2, 27));
}

#[tokio::test]
async fn a_long_window_gets_summaries_beside_a_much_shorter_one_of_its_selector() {
    for (rule, hits) in [
        ("sum(rate(x_total[6h])) > 0 and sum(rate(x_total[30m])) > 0", 1),
        ("rate(x_total[5m]) + rate(x_total[6h]) + x_total + increase(x_total[6h])", 1),
        ("rate(x_total[2h]) + rate(x_total[11h])", 2),
        // These read most samples in any case, so they read them once.
        ("rate(x_total[6h]) + changes(x_total[5h])", 0),
        ("changes(x_total[6h]) + rate(x_total[2h])", 0),
    ] {
        let rules = Rules::new(1 << 20).with_counters(1);
        let decoded = rules.repeat(rule, 0..3).await;
        assert_eq!(rules.hits(), hits, "{rule}");
        assert!(if hits == 0 { decoded == 720 } else { decoded < 400 }, "{rule}: {decoded}");
    }
}

#[tokio::test]
async fn a_window_that_begins_in_the_last_minute_of_a_skeleton_is_recorded() {
    let sum = "sum_over_time(x_total[8h])";
    for (rule, seconds) in [(sum, 31), (sum, 60), (sum, 61), ("increase(x_total[8h])", 45)] {
        let rules = Rules::new(1 << 20).with_counters(1);
        let recorded_at = 11 * HOUR - seconds * SECOND;
        for after in [-SECOND, 0, SECOND, SCRAPE_INTERVAL, MINUTE] {
            rules.check(rule, instant(recorded_at + after)).await;
        }
        assert_eq!((rules.recordings(), rules.hits()), (1, 3), "{rule}, {seconds} s before its end");
    }
}

#[tokio::test]
async fn small_and_rare_queries_get_no_summaries() {
    let mut rules = Rules::new(1 << 20).with_counters(1);
    for minute in [0, 5, 10] {
        rules.check("rate(x_total[5h])", instant(START + minute * MINUTE)).await;
    }
    rules.evaluator = rules.evaluator.with_summary_samples_min(500);
    rules.repeat("rate(x_total[2h])", 0..3).await;
    assert_eq!(rules.recordings(), 0);
    rules.repeat("rate(x_total[290m])", 0..3).await;
    assert_eq!(rules.hits(), 1);
}

#[tokio::test]
async fn summaries_end_before_the_samples_of_a_sender_that_lags() {
    let rules = Rules::new(1 << 20).with_counters(1);
    for round in 0..10 {
        rules.store.0.lock().append(1, START - 20 * MINUTE + round * SCRAPE_INTERVAL, 1.0);
        rules.repeat("count_over_time(x_total[5h])", round..round + 1).await;
    }
    assert_eq!((rules.recordings(), rules.hits()), (2, 7));
}

#[tokio::test]
async fn a_sample_that_arrives_after_the_read_of_another_rule_is_not_lost() {
    let rules = Rules::new(1 << 20).with_counters(1);
    let rule = "count_over_time(x_total[5h])";
    rules.repeat(rule, 0..1).await;
    let reads = Arc::new(SharedReads::new([promql::parse_selector("x_total").unwrap()]));
    rules.store.0.lock().racing = Some(START - HOUR + 1);
    for text in ["changes(x_total[5h])", rule] {
        evaluate(&rules.evaluator.sharing(&reads), text, instant(START)).await;
    }
    rules.repeat(rule, 1..2).await;
    assert_eq!(rules.hits(), 1);
}

#[tokio::test]
async fn a_recording_that_lacks_data_or_misses_a_sample_is_not_used() {
    let rules = Rules::new(1 << 20).with_counters(1);
    let rule = "count_over_time(x_total[5h])";
    rules.repeat(rule, 0..1).await;
    rules.store.0.lock().missing = Some("a block");
    rules.repeat(rule, 1..2).await;
    rules.store.0.lock().missing = None;
    rules.store.0.lock().racing = Some(START - HOUR + 1);
    evaluate(&rules.evaluator, rule, instant(START + MINUTE)).await;
    rules.repeat(rule, 3..4).await;
    assert_eq!(rules.hits(), 0);
}

#[tokio::test]
async fn histograms_of_which_a_function_needs_all_are_read_in_full_and_not_recorded_at_each_evaluation() {
    let rules = Rules::new(1 << 20).with_counters(1);
    let rule = "count_over_time(x_total[5h])";
    rules.repeat(rule, 0..3).await;
    rules.store.0.lock().change(0).insert(START + 1, SampleValue::Histogram(Box::default()));
    assert!(rules.repeat(rule, 3..4).await > 500);
    rules.repeat(rule, 40..50).await;
    assert_eq!(rules.recordings(), 2);
}

#[tokio::test]
async fn the_rate_of_histograms_gets_summaries_within_the_budget() {
    for (bytes_max, hits) in [(1 << 20, 3), (16 << 10, 0)] {
        let rules = Rules::new(bytes_max);
        // The second series ends within the window, and the third turns from floats into histograms.
        for (series, end) in [(0, START + HOUR), (1, START - HOUR), (2, START + HOUR)] {
            for scrape in 0..end / SCRAPE_INTERVAL {
                let count = (scrape % 1300) as u64;
                let histogram = model::Histogram { count, zero_count: count, ..model::Histogram::default() };
                let is_float = series == 2 && scrape * SCRAPE_INTERVAL <= START;
                let value = if is_float { SampleValue::Float(1.0) } else { SampleValue::Histogram(histogram.into()) };
                rules.store.0.lock().change(series).insert(scrape * SCRAPE_INTERVAL, value);
            }
        }
        let decoded = rules.repeat("histogram_count(increase(x_total[5h]))", -2..3).await;
        assert_eq!((rules.recordings(), rules.hits()), (1, hits));
        assert_eq!(decoded < 600, hits > 0, "{decoded}");
        assert_eq!(rules.used_bytes() > 10_000, hits > 0, "{}", rules.used_bytes());
    }
}

#[tokio::test]
async fn summaries_stay_within_their_budget_and_those_in_use_are_not_dropped() {
    const BYTES_MAX: usize = 16 << 10;
    let rules = Rules::new(BYTES_MAX).with_counters(10);
    rules.repeat("rate(x_total[5h])", 0..4).await;
    assert_eq!((rules.recordings(), rules.hits()), (1, 0), "one selector gets a quarter");
    let texts: Vec<String> = (0..8).map(|offset| format!("rate(x_total{{i=~'[0-4]'}}[5h]) + {offset}")).collect();
    let mut hits = Vec::new();
    for round in 0..4 {
        let before = rules.hits();
        for text in &texts {
            rules.repeat(text, round..round + 1).await;
        }
        hits.push(rules.hits() - before);
    }
    assert!((2..8).contains(&hits[2]) && hits[3] == hits[2], "{hits:?}");
    assert_eq!(rules.recordings(), 9);
    assert!((BYTES_MAX / 2..BYTES_MAX + BYTES_MAX / 8).contains(&rules.used_bytes()), "{}", rules.used_bytes());

    tokio::time::pause();
    tokio::time::advance(IDLE_MAX).await;
    tokio::time::resume();
    rules.repeat("rate(x_total[4h])", 0..1).await;
    assert!(rules.used_bytes() < 1024);
}
