//! Queries over a fake cluster, through the real evaluator, fan-out and runners.

mod fake_cluster;

use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterCommand, Deletion};
use deletions::{Deletions, WithoutDeleted};
use evaluator::{EvaluateError, EvaluationPlace, Evaluator, Pushdown, QueryOutcome, SharedReads, Trace};
use futures::StreamExt;
use futures::future::BoxFuture;
use model::{DurationMs, Labels, Matcher, SeriesId, TenantId, TimeRange, TimestampMs};
use process::ComputePool;
use promql::{ParseOptions, parse_expr};
use promql_engine::{QueryParams, Value};
use storage::{LabelQuery, LabelQueryResult, Missing, Queryable, SelectError, SelectRequest, Selection, Series, Union};

use fake_cluster::{Fake, HOUR, HOURS, PARTITIONS, SERIES, World};

/// Each window has two samples of each series, in different ranges. The square also shows a series whose samples were
/// evaluated in two parts.
const QUERY: &str = "sum(count_over_time(x[2h]) ^ 2)";
const STEPS: usize = HOURS as usize / 2 - 1;

fn hours(from: i64, to: i64) -> TimeRange {
    TimeRange::new(TimestampMs(from * HOUR), TimestampMs(to * HOUR))
}

fn store(fake: &Fake) -> Arc<dyn Queryable> {
    let cluster = Arc::new(fake.cluster());
    Arc::new(WithoutDeleted::new(cluster.clone(), vec![cluster], Deletions::new(fake.map())))
}

fn evaluator(fake: &Fake) -> Evaluator {
    Evaluator::new(store(fake), ComputePool::start(2, 16).unwrap(), evaluator::Limits::default())
}

fn params(text: &str) -> QueryParams {
    let range = hours(3, HOURS - 1);
    QueryParams { text: text.into(), ..QueryParams::range(range.mint, range.maxt, DurationMs::hours(2)) }
}

/// The outcome, and for each slice where its tasks ran: the role of the node, or why the querier ran it.
async fn run(evaluator: &Evaluator, params: QueryParams) -> (Result<QueryOutcome, EvaluateError>, Vec<Vec<String>>) {
    let expr = parse_expr(&*params.text, &ParseOptions::ALL).unwrap();
    let trace = Trace::default();
    let evaluator = evaluator.tracing(trace.clone());
    let outcome = evaluator.evaluate(&TenantId::anonymous(), &expr, params, Duration::from_secs(600)).await;
    let place = |task: evaluator::TaskTrace| match task.place {
        EvaluationPlace::Node(node) => node.split('-').next().unwrap().to_owned(),
        EvaluationPlace::Here { reason } => reason.rsplit(": ").next().unwrap().to_owned(),
    };
    (outcome, trace.slices().into_iter().map(|slice| slice.tasks.into_iter().map(place).collect()).collect())
}

fn values(evaluated: &QueryOutcome) -> Vec<f64> {
    let Value::Matrix(series) = &evaluated.result.value else { panic!("{:?}", evaluated.result.value) };
    series.iter().flat_map(|series| series.points.iter().map(|(_, value)| value)).collect()
}

/// Checks that [`QUERY`] is exact and complete. Returns where it ran.
async fn check(evaluator: &Evaluator) -> Vec<Vec<String>> {
    let (outcome, places) = run(evaluator, params(QUERY)).await;
    let evaluated = outcome.unwrap();
    assert_eq!((values(&evaluated), evaluated.warnings()), (vec![4.0 * SERIES as f64; STEPS], vec![]), "{places:?}");
    places
}

fn close_hours(world: &mut World, hours: usize) {
    (0..hours).for_each(|n| world.close(n % 2));
}

/// Changes the cluster once: after the tasks are made, before the first one runs.
fn before_first_task(fake: &Fake, change: fn(&mut World)) {
    let mut change = Some(change);
    fake.world().hook = Some(Box::new(move |world, call| {
        change.take_if(|_| call == "run").into_iter().for_each(|change| change(world));
    }));
}

fn delete(world: &mut World, selector: &str, range: TimeRange) {
    let id = world.random.bits();
    let tenant = TenantId::anonymous();
    let selector = selector.to_owned();
    world.decide(&ClusterCommand::DeleteSeries(Deletion { id, tenant, selector, range, requested: None }));
}

#[tokio::test]
async fn days_run_on_stores_and_the_rest_on_ingesters() {
    let fake = Fake::start(1);
    let evaluator = evaluator(&fake);
    assert_eq!(check(&evaluator).await, [["ingester"; 2]]);
    close_hours(&mut fake.world(), 60);
    assert_eq!(check(&evaluator).await, [["store"; 2], ["store"; 2], ["store"; 2], ["ingester"; 2]]);
    assert_eq!(check(&evaluator.with_pushdown(Pushdown::Unsliced)).await, [["store"; 2]]);
    assert_eq!(check(&evaluator.with_pushdown(Pushdown::Off)).await, [["the request has pushdown=false"]]);
}

#[tokio::test]
async fn a_small_query_makes_the_calls_of_a_plain_selection() {
    let fake = Fake::start(1);
    let (outcome, places) = run(&evaluator(&fake), params(r#"sum(count_over_time(x{n="7"}[2h]))"#)).await;
    assert_eq!((values(&outcome.unwrap()), places), (vec![2.0; STEPS], vec![vec!["few series match".to_owned()]]));
    assert_eq!(fake.world().calls, [("index".to_owned(), 1), ("select".to_owned(), 2)].into());
}

#[tokio::test]
async fn a_partition_that_moves_into_a_head_after_the_tasks_are_made_counts_once() {
    let fake = Fake::start(1);
    let evaluator = evaluator(&fake);
    before_first_task(&fake, |world| world.move_partition(0));
    assert_eq!(check(&evaluator).await, [["ingester"; 2]]);
    // The map still has the old owner, but both heads say that they hold the partition.
    assert_eq!(check(&evaluator).await, [["partitions have moved, so several groups hold their samples"]]);
}

#[tokio::test]
async fn blocks_that_are_merged_after_the_tasks_are_made_count_once() {
    for rejection in [None, Some("busy")] {
        let fake = Fake::start(1);
        close_hours(&mut fake.world(), 60);
        fake.world().rejection = rejection;
        before_first_task(&fake, |world| world.compact(hours(0, 24)));
        assert_eq!(
            check(&evaluator(&fake).with_pushdown(Pushdown::Unsliced)).await,
            [[rejection.unwrap_or("store"); 2]]
        );
    }
}

#[tokio::test]
async fn a_range_that_is_dropped_after_the_tasks_are_made_is_read_from_its_block() {
    let fake = Fake::start(1);
    before_first_task(&fake, |world| world.close(0));
    assert_eq!(check(&evaluator(&fake)).await, [["ingester", "samples of the task have moved into blocks"]]);
}

#[tokio::test]
async fn a_replica_for_which_no_peer_vouches_leaves_the_task_to_another() {
    let fake = Fake::start(1);
    fake.world().first_lags = true;
    let evaluator = evaluator(&fake);
    for _ in 0..3 {
        assert_eq!(check(&evaluator).await, [["ingester"; 2]]);
    }
    assert!(fake.world().calls["run"] > 6, "the replicas that lag were never asked");
}

#[tokio::test]
async fn the_querier_runs_what_nodes_reject() {
    let fake = Fake::start(1);
    let evaluator = evaluator(&fake);
    fake.world().rejection = Some("busy");
    assert_eq!(check(&evaluator).await, [["busy"; 2]]);
    assert_eq!(fake.world().calls["run"], 4, "two replicas of each group");
}

#[tokio::test]
async fn the_querier_runs_a_task_whose_store_cannot_reach_a_head() {
    let fake = Fake::start(1);
    close_hours(&mut fake.world(), 4);
    fake.world().stores_are_cut_off = true;
    let places = check(&evaluator(&fake).with_pushdown(Pushdown::Unsliced)).await;
    assert_eq!(places, [["no quorum of its replicas responded"; 2]]);
}

#[tokio::test]
async fn limits_count_the_sum_of_all_tasks() {
    let fake = Fake::start(1);
    let evaluator = evaluator(&fake);
    let mut limited = params(QUERY);
    limited.limits.series_max = SERIES as u64 - 1;
    assert!(run(&evaluator, limited).await.0.unwrap_err().to_string().contains("too many series"));
    // No slice has that many bytes, but all together have.
    close_hours(&mut fake.world(), 60);
    let mut limited = params(QUERY);
    let expr = parse_expr(QUERY, &ParseOptions::ALL).unwrap();
    let trace = Trace::default();
    let plain = evaluator.with_pushdown(Pushdown::Off).tracing(trace.clone());
    let tenant = TenantId::anonymous();
    plain.evaluate(&tenant, &expr, params(QUERY), Duration::from_secs(600)).await.unwrap();
    limited.limits.chunk_bytes_max = trace.slices()[0].tasks[0].cost.network_bytes * 3 / 4;
    assert!(run(&evaluator, limited).await.0.unwrap_err().to_string().contains("too many bytes"));
}

#[tokio::test]
async fn errors_and_annotations_of_tasks_are_those_of_the_plain_path() {
    let fake = Fake::start(1);
    // The plan assumes that no series has a type, so a task makes the querier plan again.
    fake.world().add_series(Labels::from_pairs([("__name__", "x"), ("__type__", "gauge"), ("n", "typed")]).unwrap());
    close_hours(&mut fake.world(), 60);
    let evaluator = evaluator(&fake);
    for (text, fails) in [
        (QUERY, false),
        ("sum(rate(x[3h]))", false),
        ("quantile(2, last_over_time(x[2h]))", false),
        (r#"sum(label_replace(last_over_time(x[2h]), "n", "", "n", "1|2|3|4|5|6"))"#, true),
        ("sum(double_exponential_smoothing(x[2h], 2, 2))", true),
    ] {
        let mut shown = Vec::new();
        for pushdown in [Pushdown::Off, Pushdown::Sliced] {
            let (outcome, _) = run(&evaluator.with_pushdown(pushdown), params(text)).await;
            assert_eq!(outcome.is_err(), fails, "{text}");
            shown.push(outcome.map(|done| (values(&done), done.warnings(), done.infos())).map_err(|e| e.to_string()));
        }
        assert_eq!(shown[0], shown[1], "{text}");
    }
}

#[tokio::test]
async fn the_deletions_of_the_querier_apply_wherever_a_task_runs() {
    let fake = Fake::start(1);
    close_hours(&mut fake.world(), 60);
    delete(&mut fake.world(), r#"{n=~"1."}"#, hours(0, HOURS));
    for (rejection, place) in [(None, "ingester"), (Some("busy"), "busy")] {
        fake.world().rejection = rejection;
        let (outcome, places) = run(&evaluator(&fake), params(QUERY)).await;
        assert_eq!((values(&outcome.unwrap()), &*places[3][0]), (vec![4.0 * (SERIES - 10) as f64; STEPS], place));
    }
}

/// Another system, which has these series.
struct Foreign(Vec<Series>);

impl Queryable for Foreign {
    fn select(&self, _: SelectRequest) -> Selection {
        Selection::new(futures::stream::iter([Ok(self.0.clone())]).boxed(), Missing::from_iter(["an endpoint is away"]))
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        unreachable!("queries do not call it")
    }

    fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        unreachable!("queries do not call it")
    }
}

#[tokio::test]
async fn a_selector_with_series_of_another_system_has_no_tasks() {
    let own = evaluator(&Fake::start(1));
    let foreign = Series { id: SeriesId(1), labels: Labels::empty(), chunks: Vec::new() };
    for (series, place) in [(vec![], "ingester"), (vec![foreign], "another system has series of this selector")] {
        let count = (SERIES + series.len()) as u64;
        let both = Union::new(vec![Arc::new(Foreign(series)), own.store().clone()]);
        let (outcome, places) = run(&own.over(Arc::new(both)), params(QUERY)).await;
        let evaluated = outcome.unwrap();
        assert_eq!((evaluated.result.stats.series, &*places[0][0]), (count, place));
        assert_eq!(evaluated.warnings(), ["an endpoint is away"]);
    }
}

#[tokio::test]
async fn rules_that_share_a_selector_have_tasks() {
    let reads = Arc::new(SharedReads::new([vec![Matcher::equal("__name__", "x")]]));
    let evaluator = evaluator(&Fake::start(1)).with_precedence().sharing(&reads);
    for _ in 0..2 {
        assert_eq!(check(&evaluator).await, [["ingester"; 2]]);
    }
}

#[tokio::test]
async fn an_answer_is_exact_or_warns_whatever_happens_between_two_calls() {
    const ROUNDS: u64 = 60;
    let first = harness::seed("tasks in a changing cluster");
    let fake = Fake::start(0);
    let mut complete = 0;
    let evaluator = evaluator(&fake);
    for seed in first..first + ROUNDS {
        fake.reset(seed);
        let deleted = {
            let mut world = fake.world();
            let closed = world.random.index(64);
            let deletes = world.random.one_in(3);
            close_hours(&mut world, closed);
            if deletes {
                delete(&mut world, r#"{n=~"1."}"#, hours(0, HOURS));
            }
            world.breaks_one_in = world.random.pick(&[0, 3, 10]);
            world.hook = Some(Box::new(|world, _| match world.random.below(24) {
                group @ 0..=3 => world.close(group as usize % 2),
                4 => {
                    let partition = world.random.below(PARTITIONS.into()) as u32;
                    world.move_partition(partition);
                }
                5 => {
                    let from = 8 * world.random.between(0, 8);
                    world.compact(hours(from, from + 8));
                }
                _ => {}
            }));
            if deletes { 10 } else { 0 }
        };
        let (outcome, places) = run(&evaluator.over(store(&fake)), params(QUERY)).await;
        let evaluated = outcome.unwrap();
        if evaluated.warnings().is_empty() {
            assert_eq!(values(&evaluated), [4.0 * (SERIES - deleted) as f64; STEPS], "seed {seed}: {places:?}");
            complete += 1;
        } else {
            assert!(fake.world().breaks_one_in > 0, "seed {seed}: {:?}", evaluated.warnings());
        }
    }
    assert!(complete > ROUNDS / 2, "{complete} answers were complete");
}
