//! Determines which labels a query needs from storage.

use model::DurationMs;
use promql::ast::AggregateOp;
use storage::WantedLabels;

use crate::limits::{KEPT_VALUES_MAX, whole_steps};
use crate::node::{MapOp, Pipeline, SinkSpec, Source};
use crate::row::METADATA_LABELS;

/// The labels that the pipelines of a leaf need. `cached` is [`QueryParams::cached`](crate::QueryParams::cached).
pub(super) fn wanted<'a>(pipelines: impl Iterator<Item = &'a Pipeline>, cached: DurationMs) -> WantedLabels {
    // Workers check type and unit, because plans may assume that there are none.
    let mut all = METADATA_LABELS.map(str::to_owned).to_vec();
    let mut most = 0;
    for pipeline in pipelines {
        let Some(names) = needed_by(pipeline) else { return WantedLabels::All };
        all.extend_from_slice(names);
        // A small number of rows is added in the order of all their labels, so the first series need all of them.
        let grid = pipeline.out_grid();
        let steps = grid.count.saturating_add(whole_steps(cached.0, grid.step));
        most = most.max(KEPT_VALUES_MAX / steps.max(1) + 1);
    }
    all.sort_unstable();
    all.dedup();
    WantedLabels::Named { names: all, whole: most }
}

/// The labels that a pipeline needs besides [`METADATA_LABELS`]. `None` means all.
fn needed_by(pipeline: &Pipeline) -> Option<&[String]> {
    let (names, has_no_order) = match &pipeline.sink {
        SinkSpec::Aggregate { op, groups, .. } if !groups.without => (&groups.names[..], has_no_order(*op)),
        SinkSpec::Absent { .. } => (&[][..], true),
        _ => return None,
    };
    let is_unique = pipeline.unique.is_none() && pipeline.steps.iter().all(|step| step.unique.is_none());
    let changes = |op: &MapOp| matches!(op, MapOp::LabelReplace(_) | MapOp::LabelJoin(_) | MapOp::LimitRatio(_));
    let keeps = !pipeline.steps.iter().any(|step| changes(&step.op));
    let is_plain = !matches!(pipeline.source, Source::Info { .. });
    (has_no_order && is_unique && keeps && is_plain).then_some(names)
}

/// Whether the order of rows has no effect on the result, except for the last digit of a compensated sum.
fn has_no_order(op: AggregateOp) -> bool {
    matches!(
        op,
        AggregateOp::Sum
            | AggregateOp::Avg
            | AggregateOp::Min
            | AggregateOp::Max
            | AggregateOp::Count
            | AggregateOp::Group
            | AggregateOp::Quantile
    )
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;
    use promql::{ParseOptions, parse_expr};

    use super::*;
    use crate::QueryParams;

    #[test]
    fn the_new_steps_of_a_cached_query_need_no_more_labels_than_the_whole_query() {
        let expr = parse_expr("sum by (job) (x)", &ParseOptions::ALL).unwrap();
        let step = DurationMs::secs(1);
        for (start_ms, cached_ms, expected) in [(0, 0, 33), (126_000, 126_000, 33), (126_000, 0, 2049)] {
            let params = QueryParams::range(TimestampMs(start_ms), TimestampMs(127_000), step);
            let plan = crate::plan(&expr, QueryParams { cached: DurationMs(cached_ms), ..params }).unwrap();
            let WantedLabels::Named { whole, .. } = plan.leaves()[0].labels else { panic!("all labels are wanted") };
            assert_eq!(whole, expected, "{start_ms} {cached_ms}");
        }
    }
}
