//! How a query runs: its slices, and for each task its node, sources and cost.

use evaluator::{EvaluationPlace, SliceTrace, TaskTrace, Trace};
use model::{Matcher, TimestampMs};
use promql::ast::Expr;
use promql_engine::QueryParams;
use serde_json::{Value, json};
use tokio::time::Instant;
use ulid::Ulid;

use crate::api::error::ApiError;
use crate::api::form::Form;
use crate::api::global::RequestView;
use crate::api::{Api, cached, query};

/// Runs the query. Returns an object with the member `execution`, and the warnings of the query.
pub(super) async fn execution(
    api: &Api,
    form: &Form,
    expr: &Expr,
    times: QueryParams,
    deadline: Instant,
) -> Result<(Value, Vec<String>), ApiError> {
    let params = query::query_params(api, form, times)?;
    let trace = Trace::default();
    let steps = params.end.0.saturating_sub(params.start.0).checked_div(params.step.0).unwrap_or(0) + 1;
    let view = RequestView::from_form(api, form)?;
    let evaluator = view.evaluator(&query::evaluator(api, form)?).tracing(trace.clone());
    let timeout = deadline.saturating_duration_since(Instant::now());
    let query = evaluator::result_cache::CacheQuery { tenant: view.tenant(), expr, params, timeout };
    let (evaluated, reuse) = cached::evaluate(api, form, &evaluator, query).await?;
    let seconds = (evaluated.timings.preparation + evaluated.timings.evaluation).as_secs_f64();
    let slices = trace.slices();
    let skeleton_share = evaluated.result.stats.skeleton_share();
    let longest = slices.iter().max_by_key(|slice| slice.steps);
    let why_no_skeletons = longest.map_or("the result cache has all steps", |slice| slice.why_no_skeletons);
    let slices: Vec<Value> = slices.iter().map(slice_json).collect();
    let execution = json!({
        "seconds": seconds,
        "steps": steps,
        "reusedSteps": reuse.steps(),
        "cacheReason": reuse.reason().filter(|_| steps > 1),
        "skeletonShare": skeleton_share,
        "skeletonReason": (skeleton_share == 0.0).then_some(why_no_skeletons),
        "slices": slices,
    });
    Ok((json!({ "execution": execution }), evaluated.warnings()))
}

fn slice_json(slice: &SliceTrace) -> Value {
    let seconds = |at: TimestampMs| at.0 as f64 / 1000.0;
    let tasks: Vec<Value> = slice.tasks.iter().map(task_json).collect();
    json!({ "start": seconds(slice.start), "end": seconds(slice.end), "steps": slice.steps, "tasks": tasks })
}

fn task_json(task: &TaskTrace) -> Value {
    let (node, reason) = match &task.place {
        EvaluationPlace::Node(node) => (Some(node), None),
        EvaluationPlace::Here { reason } => (None, Some(reason)),
    };
    let sources = task.sources.clone().unwrap_or_default();
    let blocks: Vec<String> = sources.blocks.iter().map(|block| Ulid(*block).to_string()).collect();
    json!({
        "selector": selector(&task.matchers),
        "node": node,
        "reason": reason,
        "groups": sources.groups,
        "blocks": blocks,
        "partitions": task.sources.as_ref().map(|sources| sources.partitions),
        "series": task.series,
        "seconds": task.duration.as_secs_f64(),
        "cpuSeconds": task.cost.cpu.as_secs_f64(),
        "bucketBytes": task.cost.bucket_bytes,
        "cacheBytes": task.cost.cache_bytes,
        "networkBytes": task.cost.network_bytes,
    })
}

fn selector(matchers: &[Matcher]) -> String {
    let text = |m: &Matcher| format!("{}{}{}", m.name(), m.op(), promql::quoted(m.value().as_bytes()));
    format!("{{{}}}", matchers.iter().map(text).collect::<Vec<_>>().join(","))
}
