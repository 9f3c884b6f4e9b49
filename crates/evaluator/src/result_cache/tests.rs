//! Each result of the cache equals that of the evaluator, over a changing in-memory store.

mod buckets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::{EvaluateError, Evaluator, QueryOutcome};
use chunkenc::XorEncoder;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use harness::Random;
use model::{DurationMs, Labels, SeriesId, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use process::ComputePool;
use prometheus_client::registry::Registry;
use promql::{ParseOptions, parse_expr};
use promql_engine::{Limits, QueryParams, Value};
use storage::{
    Chunk, ChunkEncoding, HeadChanges, LabelQuery, LabelQueryResult, Missing, Queryable, Revision, RevisionPart,
    RevisionRequest, SelectError, SelectRequest, Selection, Series, WalMark,
};

use crate::result_cache::{CacheQuery, Options, ResultCache, Reuse};

const MINUTE: i64 = 60_000;
const ALL_QUERIES: Options = Options { bytes_max: 1 << 20, samples_min: 0 };

#[derive(Default)]
struct State {
    series: BTreeMap<Labels, BTreeMap<i64, f64>>,
    /// The timestamp of each append since the start.
    log: Vec<i64>,
    run: u64,
    parts: Vec<RevisionPart>,
    is_mute: bool,
    missing: Option<&'static str>,
    validations: usize,
    selections: usize,
    /// Appended after the next read.
    racing: Option<(&'static str, i64)>,
}

impl State {
    fn append(&mut self, series: &str, at: i64, value: f64) {
        self.series.entry(labels(series)).or_default().insert(at, value);
        self.log.push(at);
    }

    fn add_part(&mut self, mint: i64, maxt: i64) {
        let range = TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
        self.parts.push(RevisionPart { kind: "test", id: self.parts.len() as u128, version: 0, range });
    }
}

fn labels(series: &str) -> Labels {
    let matchers = promql::parse_selector(series).unwrap();
    Labels::from_pairs(matchers.iter().map(|m| (m.name(), m.value()))).unwrap()
}

#[derive(Default)]
struct Store(Mutex<State>);

impl Queryable for Store {
    fn select(&self, request: SelectRequest) -> Selection {
        let mut state = self.0.lock();
        state.selections += 1;
        let one = |(labels, samples): (&Labels, &BTreeMap<i64, f64>)| {
            let within = samples.range(request.range.mint.0..request.range.maxt.0);
            let mint = TimestampMs(*within.clone().next()?.0);
            let maxt = TimestampMs(*within.clone().next_back()?.0);
            let mut encoder = XorEncoder::new();
            within.for_each(|(at, value)| encoder.append(*at, *value));
            let chunks = vec![Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() }];
            Some(Series {
                id: SeriesId::compute(&request.tenant, labels, &mut Vec::new()),
                labels: labels.clone(),
                chunks,
            })
        };
        let matching =
            state.series.iter().filter(|(labels, _)| request.matchers.iter().all(|m| m.matches_labels(labels)));
        let mut batch: Vec<Series> = matching.filter_map(one).collect();
        batch.sort_by_key(|series| series.id);
        if let Some((series, at)) = state.racing.take() {
            state.append(series, at, 1e6);
        }
        Selection::new(futures::stream::iter([Ok(batch)]).boxed(), Missing::from_iter(state.missing))
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        let mut state = self.0.lock();
        state.validations += 1;
        let since = request.since.iter().find(|mark| mark.run == state.run);
        let appended_from = since.and_then(|mark| state.log[mark.position as usize..].iter().copied().min());
        let mark = WalMark { replica: 1, run: state.run, position: state.log.len() as u64 };
        let mut revision = Revision { parts: state.parts.iter().copied().collect(), ..Revision::default() };
        let head = HeadChanges { mark, held_from: TimestampMs(0), appended_from: appended_from.map(TimestampMs) };
        revision.add_head(head, 1);
        futures::future::ready((!state.is_mute).then_some(revision)).boxed()
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        unreachable!("not asked")
    }

    fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        unreachable!("not asked")
    }
}

struct Dashboard {
    store: Arc<Store>,
    evaluator: Evaluator,
    cache: ResultCache,
    limits: Limits,
}

impl Dashboard {
    fn new(options: Options) -> Dashboard {
        let store = Arc::new(Store::default());
        let evaluator = Evaluator::new(store.clone(), ComputePool::start(1, 16).unwrap(), crate::Limits::default());
        Dashboard { store, evaluator, cache: ResultCache::new(options, &Default::default()), limits: Limits::default() }
    }

    /// A sample in each of these minutes.
    fn write(&self, series: &str, minutes: std::ops::Range<i64>) {
        minutes.for_each(|minute| self.store.0.lock().append(series, minute * MINUTE, minute as f64));
    }

    /// Queries the cache for the 41 steps that end at `minute`.
    async fn query(&self, text: &str, minute: i64) -> (String, Option<Reuse>) {
        let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
        let params = self.params(text, minute);
        let query =
            CacheQuery { tenant: &TenantId::anonymous(), expr: &expr, params, timeout: Duration::from_secs(600) };
        let outcome = self.cache.evaluate(&self.evaluator, query).await;
        let reuse = outcome.as_ref().ok().map(|(_, reuse)| *reuse);
        (shown(outcome.map(|(evaluated, _)| evaluated)), reuse)
    }

    /// Compares the result with an uncached one. Returns `None` for an error.
    async fn refresh(&self, text: &str, minute: i64) -> Option<Reuse> {
        let (found, reuse) = self.query(text, minute).await;
        let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
        let params = self.params(text, minute);
        let plain = self.evaluator.evaluate(&TenantId::anonymous(), &expr, params, Duration::from_secs(600)).await;
        assert_eq!(found, shown(plain), "{text} at minute {minute}: {reuse:?}");
        reuse
    }

    fn params(&self, text: &str, minute: i64) -> QueryParams {
        let [start, end] = [minute - 40, minute].map(|minute| TimestampMs(minute * MINUTE));
        QueryParams { text: text.into(), limits: self.limits, ..QueryParams::range(start, end, DurationMs::mins(1)) }
    }
}

fn shown(outcome: Result<QueryOutcome, EvaluateError>) -> String {
    let evaluated = match outcome {
        Ok(evaluated) => evaluated,
        Err(error) => return error.to_string(),
    };
    let Value::Matrix(series) = &evaluated.result.value else { panic!("no matrix") };
    let series: Vec<_> = series.iter().map(|s| (s.labels.to_string(), s.points.iter().collect::<Vec<_>>())).collect();
    format!("{series:?} {:?} {:?}", evaluated.warnings(), evaluated.infos())
}

#[tokio::test]
async fn late_samples_deletions_imports_and_restarts_never_make_an_answer_stale() {
    const PANELS: [&str; 10] = [
        "histogram_quantile(0.5, sum by (le) (label_replace(rate(y[4m]), 'le', '$1', 'a', '(.)')))",
        "histogram_fraction(0, 1, sum by (le) (label_replace(x_total, 'le', '+Inf', 'a', '2') unless x_total{a='1'}))",
        "sum by (a) (rate(x_total[5m]))",
        "x_total",
        "x_total offset 7m - x_total",
        "x_total offset -3m",
        "rate(y[3m])",
        "max_over_time(sum(y)[10m:2m])",
        "absent(y{a='2'})",
        "increase(x_total[4m] smoothed) / on (a) y",
    ];
    const SERIES: [&str; 5] = ["x_total{a='1'}", "x_total{a='2'}", "y{a='1'}", "y{a='2'}", "y{a='3'}"];
    let mut random = Random::new(7);
    let dashboard = Dashboard::new(ALL_QUERIES);
    let mut now = 100;
    let mut hits = [0; PANELS.len()];
    SERIES[..3].iter().for_each(|series| dashboard.write(series, 40..now));
    for _ in 0..120 {
        let next = now + random.between(0, 2);
        SERIES[..3].iter().for_each(|series| dashboard.write(series, now..next));
        now = next;
        {
            let mut state = dashboard.store.0.lock();
            let series = random.pick(&SERIES);
            let at = (now * 2 - random.between(0, 110)) * MINUTE / 2;
            match random.below(12) {
                0 | 1 => state.append(series, at, random.below(100) as f64),
                2 => {
                    state.series.entry(labels(series)).or_default().retain(|t, _| !(at..at + 9 * MINUTE).contains(t));
                    state.add_part(at, at + 9 * MINUTE);
                }
                3 => {
                    state.series.entry(labels(series)).or_default().extend([(at, 5.0), (at + MINUTE, 9.0)]);
                    state.add_part(at, at + MINUTE + 1);
                }
                4 => {
                    state.append(series, at, 3.0);
                    (state.run, state.log) = (state.run + 1, Vec::new());
                }
                _ => {}
            }
        }
        for (panel, hits) in PANELS.iter().zip(&mut hits) {
            if !random.one_in(5) {
                *hits += usize::from(dashboard.refresh(panel, now).await.unwrap().steps() > 0);
            }
        }
    }
    assert!(hits.iter().all(|hits| *hits > 20), "{hits:?}");
}

#[tokio::test]
async fn steps_before_the_first_change_are_reused() {
    let dashboard = Dashboard::new(ALL_QUERIES);
    dashboard.write("x", 0..100);
    assert_eq!(dashboard.refresh("x", 100).await, Some(Reuse::NotStored));
    assert_eq!(dashboard.refresh("x", 100).await, Some(Reuse::Steps(41)));
    assert_eq!(dashboard.refresh("x", 105).await, Some(Reuse::Steps(36)));
    dashboard.store.0.lock().append("x", 85 * MINUTE, 0.5);
    assert_eq!(dashboard.refresh("x", 105).await, Some(Reuse::Steps(20)));
    assert_eq!(dashboard.refresh("x", 104).await, Some(Reuse::Changed));
    assert_eq!(dashboard.refresh("x @ end()", 104).await, Some(Reuse::NotStepLocal));
}

#[tokio::test]
async fn a_query_without_new_or_changed_steps_selects_no_series() {
    let mut dashboard = Dashboard::new(ALL_QUERIES);
    dashboard.write("x", 0..100);
    for text in ["sum(x)", "rate(x[5m])"] {
        let (first, _) = dashboard.query(text, 99).await;
        dashboard.write("x", 100..102);
        dashboard.store.0.lock().selections = 0;
        assert_eq!(dashboard.query(text, 99).await, (first, Some(Reuse::Steps(41))));
        assert_eq!(dashboard.store.0.lock().selections, 0);
    }
    dashboard.store.0.lock().append("x", 99 * MINUTE, 0.5);
    assert_eq!(dashboard.refresh("sum(x)", 99).await, Some(Reuse::Steps(39)));
    dashboard.limits.samples_max = 10;
    assert_eq!(dashboard.refresh("sum(x)", 99).await, None);
}

#[tokio::test]
async fn a_part_of_a_cached_range_has_no_infos_of_other_steps() {
    let dashboard = Dashboard::new(ALL_QUERIES);
    dashboard.write("x", 58..62);
    let text = "rate(x[2m])";
    assert!(dashboard.query(text, 100).await.0.contains("PromQL"));
    let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
    let params = QueryParams { start: TimestampMs(65 * MINUTE), ..dashboard.params(text, 100) };
    let query = CacheQuery { tenant: &TenantId::anonymous(), expr: &expr, params, timeout: Duration::from_secs(600) };
    let (evaluated, reuse) = dashboard.cache.evaluate(&dashboard.evaluator, query).await.unwrap();
    assert_eq!((evaluated.infos(), reuse), (vec![], Reuse::Annotated));
}

#[tokio::test]
async fn a_sample_that_arrives_during_the_read_is_in_the_next_answer() {
    let dashboard = Dashboard::new(ALL_QUERIES);
    dashboard.write("x", 0..100);
    dashboard.store.0.lock().racing = Some(("x", 90 * MINUTE));
    dashboard.query("x", 100).await;
    assert_eq!(dashboard.refresh("x", 100).await, Some(Reuse::Steps(30)));
}

#[tokio::test]
async fn nothing_is_reused_while_the_store_cannot_say_what_has_changed() {
    let dashboard = Dashboard::new(ALL_QUERIES);
    dashboard.write("x", 0..100);
    dashboard.refresh("x", 100).await;
    dashboard.store.0.lock().is_mute = true;
    dashboard.store.0.lock().append("x", 80 * MINUTE, 0.5);
    assert_eq!(dashboard.refresh("x", 100).await, Some(Reuse::Unvalidated));
    dashboard.store.0.lock().is_mute = false;
    assert_eq!(dashboard.refresh("x", 100).await, Some(Reuse::Steps(20)));
}

#[tokio::test]
async fn incomplete_answers_are_not_stored_and_missing_data_is_always_named() {
    let dashboard = Dashboard::new(ALL_QUERIES);
    dashboard.write("x", 0..100);
    // The data goes missing between the revision and the read.
    for (minute, missing, expected) in [
        (100, Some("a block"), Reuse::NotStored),
        (100, None, Reuse::NotStored),
        (101, Some("a group"), Reuse::Annotated),
        (101, None, Reuse::Steps(39)),
    ] {
        dashboard.store.0.lock().missing = missing;
        assert_eq!(dashboard.refresh("x", minute).await, Some(expected));
    }
}

#[tokio::test]
async fn infos_come_and_go_with_their_steps() {
    let dashboard = Dashboard::new(ALL_QUERIES);
    dashboard.write("x", 100..110);
    dashboard.write("z_bucket{le='1'}", 0..200);
    dashboard.write("z_bucket{le='+Inf'}", 0..200);
    dashboard.store.0.lock().append("z_bucket{le='1'}", 105 * MINUTE, 1e6);
    for text in ["rate(x[2m])", "histogram_quantile(0.5, z_bucket)", "quantile(2, x)"] {
        let mut annotated = 0;
        for minute in (95..165).step_by(3) {
            dashboard.refresh(text, minute).await;
            annotated += usize::from(dashboard.query(text, minute).await.0.contains("PromQL"));
        }
        assert!(annotated > 10, "{text}");
    }
    assert_eq!(dashboard.refresh("rate(x[2m])", 165).await, Some(Reuse::Steps(39)));
}

#[tokio::test]
async fn a_result_is_reused_only_for_its_tenant_and_within_the_limit_that_it_has_now() {
    let mut dashboard = Dashboard::new(ALL_QUERIES);
    let tenants = tenants::Tenants::default();
    dashboard.evaluator = dashboard.evaluator.with_tenants(tenants.clone());
    dashboard.write("x", 0..200);
    dashboard.refresh("x", 100).await;
    let expr = parse_expr("x", &ParseOptions::ALL).unwrap();
    let other = TenantId::new("other").unwrap();
    let query = CacheQuery {
        tenant: &other,
        expr: &expr,
        params: dashboard.params("x", 100),
        timeout: Duration::from_secs(600),
    };
    assert_eq!(dashboard.cache.evaluate(&dashboard.evaluator, query).await.unwrap().1, Reuse::NotStored);
    assert_eq!(dashboard.refresh("x", 101).await, Some(Reuse::Steps(39)));

    let mut limited = tenants::TenantConfig::default();
    limited.limits.max_samples_per_query = Some(30);
    let listed = [(TenantId::anonymous(), limited)].into();
    tenants.set(Arc::new(tenants::TenantsFile { enabled: true, tenants: listed, ..Default::default() }));
    assert_eq!(dashboard.refresh("x", 102).await, None);
}

#[tokio::test]
async fn a_query_fails_with_the_cache_if_it_fails_without() {
    let mut dashboard = Dashboard::new(ALL_QUERIES);
    dashboard.limits.samples_max = 600;
    dashboard.write("x{a='0'}", 0..200);
    (1..20).for_each(|n| dashboard.write(&format!("x{{a='{n}'}}"), 100..200));
    let mut outcomes = Vec::new();
    for minute in 90..140 {
        outcomes.push(dashboard.refresh("x", minute).await);
    }
    assert_eq!((outcomes[1], outcomes[49]), (Some(Reuse::Steps(39)), None));

    // These two never have values at the same step.
    dashboard.write("t_total{__type__='counter'}", 0..80);
    dashboard.write("t_total{__type__='gauge'}", 100..200);
    for minute in [95, 96, 105] {
        assert_eq!(dashboard.refresh("rate(t_total[2m])", minute).await.is_none(), minute == 105);
    }
}

#[tokio::test]
async fn small_queries_are_not_validated() {
    let dashboard = Dashboard::new(Options { samples_min: 100, ..ALL_QUERIES });
    (0..3).for_each(|n| dashboard.write(&format!("x{{a='{n}'}}"), 0..100));
    for (text, expected, validations) in [
        ("x{a='0'}", [Reuse::Small; 3], 0),
        ("sum(x{a='0'})", [Reuse::NotStored, Reuse::Small, Reuse::Small], 1),
        ("x", [Reuse::Small, Reuse::NotStored, Reuse::Steps(41)], 2),
        ("sum(x)", [Reuse::NotStored, Reuse::Steps(41), Reuse::Steps(41)], 3),
    ] {
        for reuse in expected {
            assert_eq!(dashboard.refresh(text, 100).await, Some(reuse), "{text}");
        }
        assert_eq!(std::mem::take(&mut dashboard.store.0.lock().validations), validations, "{text}");
    }
}

#[tokio::test]
async fn the_cache_stays_within_its_size() {
    let dashboard = Dashboard::new(Options { bytes_max: 16_000, ..ALL_QUERIES });
    (0..9).for_each(|n| dashboard.write(&format!("x{{a='{n}'}}"), 0..100));
    for n in 0..40 {
        dashboard.query(&format!("sum(x) + {n}"), 100).await;
    }
    dashboard.query("x", 100).await;
    assert_eq!(dashboard.refresh("x", 100).await, Some(Reuse::TooLarge));
    let mut registry = Registry::default();
    let mut page = String::new();
    dashboard.cache.register(&mut registry);
    prometheus_client::encoding::text::encode(&mut page, &registry).unwrap();
    let value = |name: &str| page.lines().find_map(|line| line.split_once(name)?.1.trim().parse::<u64>().ok()).unwrap();
    assert!((8000..=16_000).contains(&value("_cache_bytes")), "{page}");
    assert!(value("_cache_evictions_total") > 20, "{page}");
}

#[tokio::test]
async fn a_refresh_keeps_the_rows_of_a_sum_only_if_the_whole_query_does() {
    for (series, are_kept) in [(90, true), (900, false)] {
        let dashboard = Dashboard::new(ALL_QUERIES);
        (0..series).for_each(|n| dashboard.write(&format!("x{{a='{n}'}}"), 55..103));
        dashboard.refresh("sum(x)", 100).await;
        let expr = parse_expr("sum(x)", &ParseOptions::ALL).unwrap();
        let params = dashboard.params("sum(x)", 102);
        let query =
            CacheQuery { tenant: &TenantId::anonymous(), expr: &expr, params, timeout: Duration::from_secs(600) };
        let (refreshed, reuse) = dashboard.cache.evaluate(&dashboard.evaluator, query).await.unwrap();
        assert_eq!(reuse, Reuse::Steps(39));
        assert_eq!(refreshed.result.stats.held_samples >= 2 * series, are_kept, "{:?}", refreshed.result.stats);
    }
}
