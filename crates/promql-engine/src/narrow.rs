//! Lets matchers cross joins. In `a{x="1"} * on (x) max by (x) (b)`, only series of `b` with `x="1"` can find a match,
//! so workers drop the others before they decode them.
//!
//! Prometheus evaluates those series, and reports what it finds in them. So a side is narrowed only if its floats cannot
//! cause an error or annotation. Two assumptions are checked while the query runs ([`QueryError::Narrowed`]):
//!
//! - The dropped series have no histograms. That is why a head or block still returns them, unless it knows that.
//! - The rows of the other side satisfy the matchers. A store may remove the label of a matcher, such as that of replicas.

use model::{METRIC_NAME, MatchOp, Matcher};
use promql::ast::{AggregateOp, BinaryOp, Cardinality, VectorMatching};

use crate::QueryParams;
use crate::error::QueryError;
use crate::limits::Ticker;
use crate::math;
use crate::node::{BinaryNode, Groups, MapOp, Node, Pipeline, Root, Scalar, SinkSpec, Source, Step};
use crate::plan::PlanTree;
use crate::row::{METADATA_LABELS, Row};
use crate::source::has_counter_suffix;
use crate::window::WindowFn;

/// Maximum number of matchers that are passed up from a node. Keeps the work for a chain of joins linear.
const MATCHERS_MAX: usize = 16;

/// Narrows at most one side of each join.
pub(crate) fn narrow_joins(planned: &mut PlanTree, params: &QueryParams) {
    // With these options, floats can cause further errors and annotations.
    let options = params.options;
    if options.delayed_name_removal || options.type_and_unit_labels || options.start_timestamps {
        return;
    }
    let mut root = std::mem::replace(&mut planned.root, Root::String(String::new()));
    if let Root::Vector { node, .. } | Root::Subquery { node, .. } = &mut root {
        visit(node, planned);
    }
    planned.root = root;
}

/// Fails if a row does not satisfy the matchers by which the other side of its join was narrowed.
pub(crate) fn check_assumed(matchers: &[Matcher], rows: &[Row], ticker: &mut Ticker) -> Result<(), QueryError> {
    for matcher in matchers {
        for row in rows {
            ticker.tick(1)?;
            if !matcher.matches_labels(&row.key.labels) {
                return Err(QueryError::Narrowed);
            }
        }
    }
    Ok(())
}

/// Narrows the joins within `node`. Returns matchers that all of its rows satisfy.
fn visit(node: &mut Node, planned: &mut PlanTree) -> Vec<Matcher> {
    match node {
        Node::Pipeline(at) => pipeline_matchers(&planned.pipelines[*at], planned),
        Node::Map { input, step, .. } => retained(visit(input, planned), |name| !sets_label(step, name)),
        Node::Reduce { input, spec, .. } => retained(visit(input, planned), |name| keeps_label(spec, name)),
        Node::Sort { input, .. } | Node::LimitRatio { input, .. } | Node::WithWarning(_, input) => {
            visit(input, planned)
        }
        Node::Binary(join) => {
            let sides = [visit(&mut join.lhs, planned), visit(&mut join.rhs, planned)];
            narrow_join(join, &sides, planned);
            join_matchers(join, sides)
        }
        Node::Histogram(histogram) => retained(visit(&mut histogram.input, planned), |_| false),
        Node::Info(info) => retained(visit(&mut info.input, planned), |_| false),
        Node::Partitioned(_) | Node::Deferred { .. } | Node::Evaluated(..) | Node::Vector(..) | Node::Fail(..) => {
            Vec::new()
        }
    }
}

fn retained(mut matchers: Vec<Matcher>, keeps: impl Fn(&str) -> bool) -> Vec<Matcher> {
    matchers.retain(|matcher| keeps(matcher.name()));
    matchers
}

#[inline(never)]
fn pipeline_matchers(pipeline: &Pipeline, planned: &PlanTree) -> Vec<Matcher> {
    let is_kept = |name: &str| {
        !METADATA_LABELS.contains(&name)
            && !pipeline.steps.iter().any(|step| sets_label(step, name))
            && keeps_label(&pipeline.sink, name)
    };
    planned.leaves[pipeline.leaf].matchers.iter().filter(|m| is_kept(m.name())).take(MATCHERS_MAX).cloned().collect()
}

#[inline(never)]
fn join_matchers(join: &BinaryNode, [left, right]: [Vec<Matcher>; 2]) -> Vec<Matcher> {
    let matching = &join.matching;
    if join.op == BinaryOp::Or || is_filled(matching) {
        return Vec::new();
    }
    if math::is_set(join.op) {
        return left;
    }
    let (mut many, one) = if matching.cardinality == Cardinality::OneToMany { (right, left) } else { (left, right) };
    if matching.cardinality == Cardinality::OneToOne {
        many.retain(|matcher| is_matched(matching, matcher.name()));
    }
    for matcher in one {
        if is_matched(matching, matcher.name()) && !many.contains(&matcher) && many.len() < MATCHERS_MAX {
            many.push(matcher);
        }
    }
    retained(many, |name| !matching.include.iter().any(|included| included == name))
}

/// `sides` are the matchers of the left and the right rows. The rows of one side stay whole, so that
/// [`check_assumed`] sees them all.
#[inline(never)]
fn narrow_join(join: &mut BinaryNode, sides: &[Vec<Matcher>; 2], planned: &mut PlanTree) {
    let matching = &join.matching;
    let one = if matching.cardinality == Cardinality::OneToMany { &join.lhs } else { &join.rhs };
    let targets: &[usize] = match join.op {
        BinaryOp::Or => &[],
        BinaryOp::Unless => &[1],
        BinaryOp::And => &[1, 0],
        _ if is_filled(matching) => &[],
        // Duplicates on the "one" side are an error even without a match, but only while the other side has any row.
        _ if is_unique(one, matching, planned) => &[1, 0],
        _ => &[],
    };
    for &target in targets {
        let mut matchers = retained(sides[1 - target].clone(), |name| is_matched(matching, name));
        let Some(leaf) = leaf_of([&join.lhs, &join.rhs][target], &mut matchers, planned) else { continue };
        matchers.retain(|matcher| !planned.leaves[leaf].matchers.contains(matcher));
        if !matchers.is_empty() {
            planned.leaf_plans[leaf].narrowed_by.clone_from(&matchers);
            join.assumed[1 - target] = matchers;
            return;
        }
    }
}

/// The leaf from which `node` computes its rows, if nothing else reads it and its floats cause no error or annotation.
/// Keeps the matchers that drop only whole groups of each aggregation.
fn leaf_of(mut node: &Node, matchers: &mut Vec<Matcher>, planned: &PlanTree) -> Option<usize> {
    let mut pass = |sink: &SinkSpec| {
        let groups = match sink {
            SinkSpec::Collect => return Some(()),
            SinkSpec::Aggregate { groups, .. }
            | SinkSpec::TopK { op: AggregateOp::Topk | AggregateOp::Bottomk, groups, .. } => groups,
            _ => return None,
        };
        matchers.retain(|matcher| is_grouped_by(groups, matcher.name()));
        Some(())
    };
    loop {
        node = match node {
            Node::Map { input, step, .. } if is_silent_step(step) => input,
            Node::Reduce { input, spec, .. } => pass(spec).map(|()| input)?,
            Node::WithWarning(_, input) => input,
            Node::Pipeline(at) => {
                let pipeline = &planned.pipelines[*at];
                let is_alone = pipeline.uses == 1 && planned.leaf_plans[pipeline.leaf].pipelines.len() == 1;
                let is_silent = is_silent_source(pipeline, planned) && pipeline.steps.iter().all(is_silent_step);
                pass(&pipeline.sink)?;
                return (is_alone && is_silent).then_some(pipeline.leaf);
            }
            _ => return None,
        };
    }
}

/// Whether the source returns neither errors nor annotations for floats.
fn is_silent_source(pipeline: &Pipeline, planned: &PlanTree) -> bool {
    use WindowFn as F;
    let names_counter =
        |m: &Matcher| m.name() == METRIC_NAME && m.op() == MatchOp::Equal && has_counter_suffix(m.value());
    pipeline.unique.is_none()
        && match &pipeline.source {
            Source::Instant { .. } => true,
            Source::Window(call) => match call.function {
                F::Rate | F::Increase => planned.leaves[pipeline.leaf].matchers.iter().any(names_counter),
                F::Irate | F::Delta | F::Changes | F::Sum | F::Avg | F::Min | F::Max | F::Count | F::Last => true,
                _ => false,
            },
            _ => false,
        }
}

/// Like [`is_silent_source`], for an operation, which must also keep all labels but the name.
fn is_silent_step(step: &Step) -> bool {
    step.unique.is_none()
        && match &step.op {
            MapOp::Negate | MapOp::Math(_) | MapOp::Repeat(_) => true,
            MapOp::Scalar { op, .. } => !math::is_trim(*op),
            _ => false,
        }
}

/// Whether `node` has at most one row of each match group at a step, whatever the series are.
fn is_unique(mut node: &Node, matching: &VectorMatching, planned: &PlanTree) -> bool {
    let is_one_per_group = |sink: &SinkSpec| match sink {
        SinkSpec::Aggregate { groups, .. } => groups_are_unique(groups, matching),
        SinkSpec::TopK { groups, k: Scalar::Const(k), .. } => *k == 1.0 && groups_are_unique(groups, matching),
        _ => false,
    };
    loop {
        node = match node {
            Node::Map { input, step, .. } if is_silent_step(step) => input,
            Node::WithWarning(_, input) => input,
            Node::Reduce { spec, .. } => return is_one_per_group(spec),
            Node::Pipeline(at) => return is_one_per_group(&planned.pipelines[*at].sink),
            _ => return false,
        };
    }
}

/// Whether rows of different groups are in different match groups.
fn groups_are_unique(groups: &Groups, matching: &VectorMatching) -> bool {
    if groups.without {
        return !matching.on && matching.labels.iter().all(|ignored| groups.names.binary_search(ignored).is_ok());
    }
    // Bounds the work: each name is compared with all labels of the join.
    groups.names.len() <= MATCHERS_MAX
        && groups.names.iter().all(|name| !METADATA_LABELS.contains(&name.as_str()) && is_matched(matching, name))
}

fn is_filled(matching: &VectorMatching) -> bool {
    matching.fill_left.is_some() || matching.fill_right.is_some()
}

/// Whether matching rows agree in the label. It must not be the name.
fn is_matched(matching: &VectorMatching, name: &str) -> bool {
    matching.labels.iter().any(|listed| listed == name) == matching.on
}

fn is_grouped_by(groups: &Groups, name: &str) -> bool {
    groups.names.binary_search_by(|listed| listed.as_str().cmp(name)).is_ok() != groups.without
}

/// Whether the rows of the sink have the label of the rows that they come from.
fn keeps_label(sink: &SinkSpec, name: &str) -> bool {
    match sink {
        SinkSpec::Collect | SinkSpec::TopK { .. } => true,
        SinkSpec::Aggregate { groups, .. } => is_grouped_by(groups, name),
        SinkSpec::CountValues { .. }
        | SinkSpec::Absent(_)
        | SinkSpec::ScalarOf
        | SinkSpec::Raw
        | SinkSpec::Points(..) => false,
    }
}

fn sets_label(step: &Step, name: &str) -> bool {
    match &step.op {
        MapOp::LabelReplace(replace) => replace.dst == name,
        MapOp::LabelJoin(join) => join.dst == name,
        _ => false,
    }
}
