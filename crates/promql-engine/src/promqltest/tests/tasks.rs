//! Runs the expressions of all scripts, and random ones, in random tasks and slices through the wire format.

use harness::{Random, conformance};
use model::{DurationMs, SampleValue, TimestampMs};
use promql::ast::Expr;
use promql::{ParseOptions, parse_expr};
use storage::{Series, SliceBoundary, WantedLabels};

use super::FILES;
use crate::limits::KEEPS_NO_ROWS;
use crate::naive::Grammar;
use crate::promqltest::script::{self, Command, When};
use crate::promqltest::{Store, load};
use crate::{Interrupt, Leaf, LeafWorker, Options, Plan, QueryError, QueryParams, QueryResult, Reservation};
use crate::{QueryStats, Severity, Slices, TaskError, Value, plan, plan_task};

/// How the series of a leaf are divided.
#[derive(Clone, Copy, Debug)]
struct Division {
    /// Selects the bits of an id that decide its task and its worker.
    shift: u64,
    tasks: u128,
    workers: u128,
    /// Whether tasks go through the wire format. Otherwise their workers belong to the querier.
    is_sent: bool,
}

const ONE_WORKER: Division = Division { shift: 0, tasks: 1, workers: 1, is_sent: false };

/// What the checks have covered.
#[derive(Debug, Default)]
struct Covered {
    sent: usize,
    declined: usize,
    sliced: usize,
}

struct Check<'a> {
    store: &'a Store,
    expr: &'a Expr,
    covered: &'a mut Covered,
}

impl Check<'_> {
    fn workers(plan: &Plan, leaf: usize, series: &[Series], division: Division) -> Result<Vec<LeafWorker>, QueryError> {
        let worker = |number: u128| {
            let is_own = |one: &&Series| (one.id.0 >> (division.shift + 32)) % division.workers == number;
            let mut worker = plan.worker(leaf);
            worker.push(series.iter().filter(is_own).cloned().collect::<Vec<_>>()).map(|()| worker)
        };
        (0..division.workers).map(worker).collect()
    }

    fn run(&mut self, querier: &Plan, division: Division) -> Result<QueryResult, QueryError> {
        let mut workers = Vec::new();
        for (leaf, wanted) in querier.leaves().iter().enumerate() {
            let all = self.store.select(&Leaf { labels: WantedLabels::All, ..wanted.clone() });
            for task in 0..division.tasks {
                let is_own = |one: &&Series| (one.id.0 >> division.shift) % division.tasks == task;
                let series: Vec<Series> = all.iter().filter(is_own).cloned().collect();
                if division.is_sent {
                    let request = querier.encode_task(self.expr, leaf);
                    let (node, at) = plan_task(&request, Reservation::default(), Interrupt::default()).unwrap();
                    assert_eq!((at, &node.leaves()[at]), (leaf, wanted));
                    match node.encode_result(at, Check::workers(&node, at, &series, division)) {
                        Ok(result) => {
                            self.covered.sent += 1;
                            workers.push(querier.decode_result(leaf, &result).map_err(|error| match error {
                                TaskError::Query(error) => error,
                                error => panic!("{}: {error}", self.expr),
                            })?);
                            continue;
                        }
                        Err(_) => self.covered.declined += 1,
                    }
                }
                workers.extend(Check::workers(querier, leaf, &series, division)?);
            }
        }
        querier.finish(workers)
    }

    fn evaluate(&mut self, params: QueryParams, division: Division) -> Result<QueryResult, QueryError> {
        let planned = plan(self.expr, params)?;
        self.run(&planned, division).or_else(|error| match planned.replan_params(&error) {
            Some(params) => self.evaluate(params, division),
            None => Err(error),
        })
    }

    /// `None` if the query must run in one piece.
    fn in_slices(&mut self, whole: &QueryParams, division: Division, random: &mut Random) -> Option<QueryResult> {
        let planned = plan(self.expr, whole.clone()).ok()?;
        let range = planned.leaves().first()?.range;
        let mut cut =
            |cut: fn(TimestampMs) -> SliceBoundary| cut(TimestampMs(random.between(range.mint.0, range.maxt.0)));
        let slices = planned.slices_at(
            self.expr,
            0,
            &[cut(SliceBoundary::Reaching), cut(SliceBoundary::Beyond), cut(SliceBoundary::Reaching)],
        );
        let mut joined = slices.first().map(|_| Slices::joining(whole.clone()))?;
        for slice in slices {
            joined.add(self.evaluate(slice, division).ok().filter(QueryResult::can_be_joined)?).unwrap();
        }
        self.covered.sliced += 1;
        joined.finish().ok()
    }

    fn compare(&mut self, params: &QueryParams, random: &mut Random) {
        let shift = random.below(64);
        let tasks = u128::from(1 + random.below(4));
        let division = Division { shift, tasks, workers: 2, is_sent: true };
        let context =
            format!("{} from {} to {} step {:?}, {division:?}", params.text, params.start, params.end, params.step);
        let expected = self.evaluate(params.clone(), ONE_WORKER);
        let found = self.evaluate(params.clone(), division);
        assert_eq!(shown(&found, &params.text), shown(&expected, &params.text), "{context}");
        if let Some(joined) = self.in_slices(params, division, random) {
            assert_eq!(shown(&Ok(joined), &params.text).0, shown(&expected, &params.text).0, "in slices: {context}");
        }
        // Once rows are added to groups, the last digit depends on how the series are divided, also among threads.
        KEEPS_NO_ROWS.set(true);
        let [found, expected] =
            [true, false].map(|is_sent| self.evaluate(params.clone(), Division { workers: 1, is_sent, ..division }));
        KEEPS_NO_ROWS.set(false);
        assert_eq!(shown(&found, &params.text), shown(&expected, &params.text), "with groups: {context}");
    }
}

/// The value with all its digits and the annotations, or the error; and the statistics.
fn shown(outcome: &Result<QueryResult, QueryError>, text: &str) -> (String, String) {
    let result = match outcome {
        Ok(result) => result,
        // Which of several duplicates it names depends on the order of rows, also among threads.
        Err(QueryError::ManyToMany { side, .. }) => return (format!("many to many, {side}"), String::new()),
        Err(error) => return (error.to_string(), String::new()),
    };
    let value = match &result.value {
        Value::Matrix(all) => {
            let points = |one: &crate::RangeSeries| {
                let floats: Vec<_> = one.points.iter().collect();
                let histograms: Vec<_> = one.points.histograms().collect();
                format!("{} {floats:?} {histograms:?}\n", one.labels)
            };
            all.iter().map(points).collect()
        }
        value => format!("{value:?}"),
    };
    let annotations =
        [Severity::Warning, Severity::Info].map(|severity| result.annotations.render(severity, text, 100));
    let stats = QueryStats { held_samples: 0, ..result.stats };
    (format!("{value} {annotations:?}"), format!("{stats:?} {:?}", result.steps))
}

#[test]
fn scripts_have_the_same_results_in_tasks_and_slices() {
    let Some(folder) = conformance::promql_scripts() else { return };
    let mut random = Random::new(1);
    let mut covered = Covered::default();
    let of_scripts = Options { delayed_name_removal: true, start_timestamps: true, ..Options::default() };
    for name in FILES {
        let mut store = Store::default();
        for command in script::parse(&std::fs::read_to_string(folder.join(name)).unwrap()).unwrap() {
            let eval = match command {
                Command::Clear => {
                    store = Store::default();
                    continue;
                }
                Command::Load(load) => {
                    store.load(load).unwrap();
                    continue;
                }
                Command::Eval(eval) => eval,
            };
            let (own, at) = match eval.when {
                When::Instant(at) => (QueryParams::instant(at), at),
                When::Range { start, end, step_ms } => (QueryParams::range(start, end, DurationMs(step_ms)), end),
            };
            let own = QueryParams { options: of_scripts, counts_steps: random.one_in(2), ..own };
            let around = QueryParams::range(at - DurationMs::mins(20), at + DurationMs::mins(10), DurationMs::mins(5));
            let expr = parse_expr(&eval.text, &ParseOptions::ALL).unwrap();
            for params in [own, around] {
                let params = QueryParams { text: eval.text.as_str().into(), ..params };
                Check { store: &store, expr: &expr, covered: &mut covered }.compare(&params, &mut random);
            }
        }
    }
    assert!(covered.sent > 10 * covered.declined && covered.sliced > 300, "{covered:?}");
}

#[test]
fn random_expressions_have_the_same_results_in_tasks_and_slices() {
    let mut covered = Covered::default();
    for seed in harness::seeds(1000) {
        let mut random = Random::new(seed);
        let is_instant = random.one_in(3);
        let mut grammar = Grammar { random: &mut random, several_names: is_instant, in_subquery: false };
        let series = grammar.series();
        let text = grammar.expression();
        let mut store = Store::default();
        for (labels, samples) in series {
            samples.iter().for_each(|(t, v)| store.insert(labels.clone(), TimestampMs(*t), SampleValue::Float(*v)));
        }
        let start = TimestampMs(500 * random.between(-200, 1200));
        let times = match is_instant {
            true => QueryParams::instant(start),
            false => QueryParams::range(start, start + DurationMs::mins(15), DurationMs::secs(random.between(45, 120))),
        };
        let expr = parse_expr(&text, &ParseOptions::ALL).unwrap();
        let params = QueryParams { text: text.into(), ..times };
        Check { store: &store, expr: &expr, covered: &mut covered }.compare(&params, &mut random);
    }
    assert!(covered.sent > 1000 && covered.sliced > 10, "{covered:?}");
}

fn planned(text: &str) -> (Expr, Plan) {
    let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
    let times = QueryParams::range(TimestampMs(0), TimestampMs(3_600_000), DurationMs::mins(1));
    let plan = plan(&expr, QueryParams { text: text.into(), ..times }).unwrap();
    (expr, plan)
}

#[test]
fn a_node_rejects_a_task_of_another_version_or_expression() {
    let (expr, querier) = planned("sum(a)");
    let rejection =
        |task: &[u8]| plan_task(task, Reservation::default(), Interrupt::default()).unwrap_err().to_string();
    let mut task = querier.encode_task(&expr, 0);
    task[4] ^= 1;
    assert_eq!(rejection(&task), "it runs another version");
    assert_eq!(rejection(&querier.encode_task(&planned("max(a)").0, 0)), "the expression is not the text of the query");
}

#[test]
fn leaves_are_tasks_if_their_results_are_smaller_than_their_samples() {
    for (text, is_task) in [
        ("sum by (a) (rate(x[5m]))", true),
        ("topk(3, x)", true),
        ("absent(x)", true),
        ("rate(x[5m])", false),
        ("quantile(0.5, x)", false),
        ("quantile_over_time(scalar(x), x[5m])", false),
    ] {
        assert_eq!(planned(text).1.why_no_tasks(0).is_none(), is_task, "{text}");
    }
}

#[test]
fn a_result_that_is_cut_or_too_large_is_rejected() {
    let store = load("load 1m\n  x{a=\"b\"} 1+1x60\n").unwrap();
    let (_, node) = planned("sum by (a) (x)");
    let mut worker = node.worker(0);
    worker.push(store.select(&node.leaves()[0])).unwrap();
    let result = node.encode_result(0, Ok(vec![worker])).unwrap();
    assert!(node.decode_result(0, &result).is_ok());
    assert!((0..result.len()).all(|end| matches!(node.decode_result(0, &result[..end]), Err(TaskError::Malformed(_)))));
    assert!(matches!(node.decode_result(0, &vec![0; crate::RESULT_BYTES_MAX + 1]), Err(TaskError::TooLarge)));
}
