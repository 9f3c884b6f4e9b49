//! Determines which labels a query needs from storage.

use promql::ast::AggregateOp;
use storage::WantedLabels;

use crate::limits::KEPT_VALUES_MAX;
use crate::node::{MapOp, Pipeline, SinkSpec, Source};
use crate::row::METADATA_LABELS;

/// The labels that the pipelines of a leaf need.
pub(super) fn wanted<'a>(pipelines: impl Iterator<Item = &'a Pipeline>) -> WantedLabels {
    // Workers check type and unit, because plans may assume that there are none.
    let mut all = METADATA_LABELS.map(str::to_owned).to_vec();
    let mut most = 0;
    for pipeline in pipelines {
        let Some(names) = needed_by(pipeline) else { return WantedLabels::All };
        all.extend_from_slice(names);
        // A small number of rows is added in the order of all their labels, so the first series need all of them.
        most = most.max(KEPT_VALUES_MAX / pipeline.out_grid().count.max(1) + 1);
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
