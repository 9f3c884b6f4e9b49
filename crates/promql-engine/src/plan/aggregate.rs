//! Plans aggregations.

use promql::ast::{Aggregate, AggregateOp, Expr, ExprKind};

use super::{BuiltKind, Changes, PlannedVector, Planner, Scope};
use crate::annotations::Parameter;
use crate::column::Grid;
use crate::error::QueryError;
use crate::invariant::unparen;
use crate::node::{Groups, MapOp, Node, Scalar, SinkSpec, Warning};
use crate::row::METADATA_LABELS;
use crate::sink::selects_rows;

impl Planner<'_> {
    #[inline(never)]
    pub(super) fn aggregate(
        &mut self,
        expr: &Expr,
        aggregate: &Aggregate,
        grid: Grid,
        scope: Scope,
    ) -> Result<PlannedVector, QueryError> {
        let input = unparen(&aggregate.expr);
        let mut names = aggregate.grouping.labels.clone();
        names.sort_unstable();
        names.dedup();
        // `without` keeps type and unit, although they belong to the name.
        let types_vary = self.types_vary();
        let by_name = names.iter().any(|n| METADATA_LABELS.contains(&n.as_str()));
        let without = aggregate.grouping.without;
        let names_vary = |built: &PlannedVector| if without { types_vary || built.names_vary } else { by_name };
        let groups = Groups { without: aggregate.grouping.without, names };
        let param = aggregate.param.as_deref().map(unparen);
        if aggregate.op == AggregateOp::CountValues {
            let Some(ExprKind::String(label)) = param.map(|p| &p.kind) else {
                return Err(QueryError::Malformed("count_values without a label"));
            };
            if label.text.is_empty() || label.exact.is_some() {
                let bytes = label.exact.as_deref().unwrap_or(label.text.as_bytes());
                return Err(QueryError::InvalidLabelName { quoted: promql::quoted(bytes) });
            }
            let built = self.vector(input, grid, scope)?;
            let names_vary = names_vary(&built) || METADATA_LABELS.contains(&label.text.as_str());
            return Ok(self.reduce(built, SinkSpec::CountValues { groups, label: label.text.clone() }, names_vary));
        }
        let number = match param {
            Some(param) => {
                let previous = std::mem::replace(&mut self.within_param, true);
                let number = self.scalar(param, grid, scope);
                self.within_param = previous;
                number?
            }
            None => Scalar::Const(0.0),
        };
        let param_pos = aggregate.param.as_deref().map_or(input.pos, |param| self.pos_of(param));
        let parameter = Parameter { pos: param_pos, call: expr.pos };
        let built = self.vector(input, grid, scope)?;
        let op = aggregate.op;
        let (built, warning) = if selects_rows(op) {
            let warning = Warning::Count(number.clone());
            let spec = SinkSpec::TopK { op, groups, k: number, pos: expr.pos };
            let names_vary = built.names_vary;
            (self.reduce(built, spec, names_vary), Some(warning))
        } else if op == AggregateOp::LimitRatio {
            let warning = Warning::Ratio(number.clone(), parameter);
            (self.limit_ratio(built, number, groups, grid), Some(warning))
        } else {
            let warning = (op == AggregateOp::Quantile).then(|| Warning::Quantile(number.clone(), parameter));
            let spec = SinkSpec::Aggregate { op, groups, param: number, pos: self.pos_of(&aggregate.expr) };
            let names_vary = names_vary(&built);
            (self.reduce(built, spec, names_vary), warning)
        };
        Ok(self.with_warning(built, warning))
    }

    #[inline(never)]
    pub(super) fn with_warning(&mut self, built: PlannedVector, warning: Option<Warning>) -> PlannedVector {
        // As Prometheus: without steps there is no warning.
        let Some(warning) = warning.filter(|_| built.grid.count > 0) else { return built };
        let grid = built.grid;
        let names_vary = built.names_vary;
        let node = Node::WithWarning(Box::new(warning), Box::new(self.close(built)));
        PlannedVector { kind: BuiltKind::Node(Box::new(node)), grid, names_vary }
    }

    /// As Prometheus: at a single step the result has an order of its own, which needs a separate node.
    fn limit_ratio(&mut self, built: PlannedVector, ratio: Scalar, groups: Groups, grid: Grid) -> PlannedVector {
        if grid.count != 1 {
            return self.map(built, MapOp::LimitRatio(ratio), grid, Changes::Nothing);
        }
        let names_vary = built.names_vary;
        let input = Box::new(self.close(built));
        PlannedVector { kind: BuiltKind::Node(Box::new(Node::LimitRatio { input, ratio, groups })), grid, names_vary }
    }
}
