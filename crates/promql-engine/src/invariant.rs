//! Finds expressions that have the same value at every step, so that they are evaluated once.
//!
//! Source: Prometheus `preprocessExprHelper` of `promql/engine.go`.

use std::collections::HashSet;

use promql::ast::{AtModifier, Call, Expr, ExprKind};

/// Functions whose value may change with the time of evaluation although their arguments do not. `start`, `end`,
/// `range` and `step` are constants of the query.
const TIME_DEPENDENT: [&str; 11] = [
    "days_in_month",
    "day_of_month",
    "day_of_week",
    "day_of_year",
    "hour",
    "minute",
    "month",
    "year",
    "predict_linear",
    "time",
    "timestamp",
];

/// The invariant expressions of one tree.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    nodes: HashSet<*const Expr>,
    /// Expressions in parameters of aggregations. As Prometheus: they are not preprocessed.
    in_params: HashSet<*const Expr>,
    lost: HashSet<*const Expr>,
    /// Expressions that are not part of another invariant expression, except for subqueries.
    outermost: HashSet<*const Expr>,
    within_param: bool,
}

/// Removes the parentheses around an expression.
pub fn unparen(expr: &Expr) -> &Expr {
    let mut expr = expr;
    while let ExprKind::Paren(inner) = &expr.kind {
        expr = inner;
    }
    expr
}

/// Whether the expression contains a subquery.
pub(crate) fn has_subquery(expr: &Expr) -> bool {
    contains(expr, |kind| matches!(kind, ExprKind::Subquery(_)))
}

/// Whether planning the expression compiles a regular expression.
pub(crate) fn compiles_regexp(expr: &Expr) -> bool {
    contains(expr, |kind| matches!(kind, ExprKind::Call(call) if call.function == "label_replace"))
}

pub(crate) fn contains(expr: &Expr, is_wanted: fn(&ExprKind) -> bool) -> bool {
    let within = |inner: &Expr| contains(inner, is_wanted);
    is_wanted(&expr.kind)
        || match &expr.kind {
            ExprKind::Subquery(subquery) => within(&subquery.expr),
            ExprKind::Aggregate(aggregate) => within(&aggregate.expr) || aggregate.param.as_deref().is_some_and(within),
            ExprKind::Binary(binary) => within(&binary.lhs) || within(&binary.rhs),
            ExprKind::Call(call) => call.args.iter().any(within),
            ExprKind::Unary(_, inner) | ExprKind::Paren(inner) => within(inner),
            ExprKind::Vector(_) | ExprKind::Matrix(_) | ExprKind::Number(_) | ExprKind::String(_) => false,
        }
}

impl Invariants {
    pub(crate) fn from_expr(expr: &Expr) -> Invariants {
        let mut invariants = Invariants::default();
        invariants.visit(expr);
        invariants.mark_outermost(expr, false);
        invariants
    }

    fn mark_outermost(&mut self, expr: &Expr, is_within: bool) {
        let expr = unparen(expr);
        let is_invariant = self.contains(expr);
        if is_invariant && !is_within {
            self.outermost.insert(std::ptr::from_ref(expr));
        }
        let is_within = is_within || is_invariant;
        match &expr.kind {
            ExprKind::Subquery(subquery) => self.mark_outermost(&subquery.expr, false),
            ExprKind::Aggregate(aggregate) => self.mark_outermost(&aggregate.expr, is_within),
            ExprKind::Binary(binary) => {
                self.mark_outermost(&binary.lhs, is_within);
                self.mark_outermost(&binary.rhs, is_within);
            }
            ExprKind::Call(call) => call.args.iter().for_each(|arg| self.mark_outermost(arg, is_within)),
            ExprKind::Unary(_, inner) | ExprKind::Paren(inner) => self.mark_outermost(inner, is_within),
            ExprKind::Vector(_) | ExprKind::Matrix(_) | ExprKind::Number(_) | ExprKind::String(_) => {}
        }
    }

    /// Whether Prometheus evaluates `expr` once as a whole, and not as a part of an invariant expression. `expr` must
    /// have no parentheses.
    pub(crate) fn is_outermost(&self, expr: &Expr) -> bool {
        self.outermost.contains(&std::ptr::from_ref(expr))
    }

    /// Whether `expr`, a node of the tree, has the same value at all steps.
    pub(crate) fn contains(&self, expr: &Expr) -> bool {
        self.nodes.contains(&std::ptr::from_ref(expr))
    }

    /// Whether Prometheus evaluates `expr` once, at the first step, like an instant query.
    pub(crate) fn is_wrapped(&self, expr: &Expr) -> bool {
        self.contains(expr) && !self.in_params.contains(&std::ptr::from_ref(expr))
    }

    /// As Prometheus: whether a function does not receive this subquery, its argument. It wraps a subquery with `@`
    /// if the call as a whole is not invariant, and then does not recognise the range vector inside.
    pub(crate) fn is_lost(&self, subquery: &Expr) -> bool {
        self.lost.contains(&std::ptr::from_ref(subquery))
    }

    fn visit(&mut self, expr: &Expr) -> bool {
        let invariant = match &expr.kind {
            ExprKind::Vector(selector) => self.pins(selector.at),
            ExprKind::Matrix(matrix) => self.pins(matrix.selector.at),
            ExprKind::Subquery(subquery) => {
                self.visit(&subquery.expr);
                self.pins(subquery.at)
            }
            // As Prometheus: the parameter does not matter here, so its value at the first step is used.
            ExprKind::Aggregate(aggregate) => {
                if let Some(param) = &aggregate.param {
                    let previous = std::mem::replace(&mut self.within_param, true);
                    self.visit(param);
                    self.within_param = previous;
                }
                self.visit(&aggregate.expr)
            }
            ExprKind::Binary(binary) => {
                let lhs = self.visit(&binary.lhs);
                let rhs = self.visit(&binary.rhs);
                lhs && rhs
            }
            ExprKind::Call(call) => self.visit_call(call),
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => self.visit(inner),
            ExprKind::Number(_) | ExprKind::String(_) => true,
        };
        if invariant {
            self.nodes.insert(std::ptr::from_ref(expr));
            if self.within_param {
                self.in_params.insert(std::ptr::from_ref(expr));
            }
        }
        invariant
    }

    /// Whether `@` makes an expression invariant. See `Planner::within_param` for the parameter of an aggregation.
    fn pins(&self, at: Option<AtModifier>) -> bool {
        at.is_some() && !self.within_param
    }

    fn visit_call(&mut self, call: &Call) -> bool {
        let mut all = true;
        for arg in &call.args {
            all &= self.visit(arg);
        }
        let of_selector = || call.args.iter().all(|arg| matches!(unparen(arg).kind, ExprKind::Vector(_)));
        let invariant =
            all && (!TIME_DEPENDENT.contains(&call.function) || (call.function == "timestamp" && of_selector()));
        if !invariant && !self.within_param {
            let subqueries = call.args.iter().map(unparen).filter(|arg| matches!(arg.kind, ExprKind::Subquery(_)));
            self.lost.extend(
                subqueries.filter(|arg| self.nodes.contains(&std::ptr::from_ref(*arg))).map(std::ptr::from_ref),
            );
        }
        invariant
    }
}
