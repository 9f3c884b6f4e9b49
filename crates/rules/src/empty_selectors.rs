//! Finds the selectors that a rule needs, and that match no series.

use std::sync::Arc;

use model::{METRIC_NAME, Matcher, TimestampMs};
use promql::ast::{Binary, BinaryOp, Edges, Expr, ExprKind, VectorSelector};
use rule_status::EmptySelector;

use crate::alerting::{ALERTS, ALERTS_FOR_STATE};

/// What each selector of an expression has matched, in the order of [`Expr::selectors`].
#[derive(Debug, Default)]
pub(crate) struct SelectorStates(Vec<SelectorState>);

#[derive(Clone, Debug, Default)]
struct SelectorState {
    has_matched: bool,
    /// `Some` while the selector matches nothing.
    empty: Option<EmptySelector>,
}

impl SelectorStates {
    /// Records an evaluation. `has_series` returns `None` for a selector that the query has not read.
    pub(crate) fn record(&mut self, expr: &Expr, at: TimestampMs, has_series: impl Fn(&[Matcher]) -> Option<bool>) {
        let selectors = expr.selectors();
        self.0.resize(selectors.len(), SelectorState::default());
        for (selector, state) in selectors.into_iter().zip(&mut self.0) {
            match has_series(&selector.matchers) {
                Some(true) => *state = SelectorState { has_matched: true, empty: None },
                Some(false) if state.empty.is_none() && !reads_alerts(selector) => {
                    let has_matched = state.has_matched;
                    state.empty = Some(EmptySelector { selector: text_of(selector), since: at, has_matched });
                }
                Some(false) | None => {}
            }
        }
    }

    /// The states after a reload has replaced the expression `old` by `new`.
    pub(crate) fn reloaded(&self, old: &Expr, new: &Expr) -> SelectorStates {
        let old = old.selectors();
        let state_of = |selector: &VectorSelector| {
            let same = old.iter().zip(&self.0).find(|(old, _)| old.matchers == selector.matchers);
            same.map(|(_, state)| state.clone()).unwrap_or_default()
        };
        SelectorStates(new.selectors().into_iter().map(state_of).collect())
    }

    /// The empty selectors that `expr` needs, sorted by their text.
    pub(crate) fn needed(&self, expr: &Expr) -> Vec<EmptySelector> {
        if self.0.iter().all(|state| state.empty.is_none()) {
            return Vec::new();
        }
        let mut found: Vec<EmptySelector> = needed(expr, &mut self.0.iter()).into_iter().cloned().collect();
        found.sort_by(|a, b| a.selector.cmp(&b.selector));
        found.dedup_by(|a, b| a.selector == b.selector);
        found
    }
}

/// Whether the selector reads the series of alerts, which are missing while all is well.
pub(crate) fn reads_alerts(selector: &VectorSelector) -> bool {
    let is_of_alerts = |m: &Matcher| m.name() == METRIC_NAME && [ALERTS, ALERTS_FOR_STATE].contains(&m.value());
    selector.matchers.iter().any(is_of_alerts)
}

/// The selector without its modifiers.
fn text_of(selector: &VectorSelector) -> Arc<str> {
    let plain = VectorSelector { offset: None, at: None, edges: Edges::Plain, ..selector.clone() };
    Expr { kind: ExprKind::Vector(plain), pos: Default::default() }.to_string().into()
}

/// Takes one of `states` for each selector of `expr`.
fn needed<'a>(expr: &Expr, states: &mut std::slice::Iter<'a, SelectorState>) -> Vec<&'a EmptySelector> {
    match &expr.kind {
        ExprKind::Vector(_) | ExprKind::Matrix(_) => Vec::from_iter(states.next().and_then(|s| s.empty.as_ref())),
        ExprKind::Number(_) | ExprKind::String(_) => Vec::new(),
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => needed(inner, states),
        ExprKind::Subquery(subquery) => needed(&subquery.expr, states),
        ExprKind::Aggregate(aggregate) => {
            aggregate.param.iter().chain([&aggregate.expr]).flat_map(|part| needed(part, states)).collect()
        }
        ExprKind::Call(call) => {
            let mut of_args: Vec<_> = call.args.iter().map(|arg| needed(arg, states)).collect();
            match call.function {
                "absent" | "absent_over_time" => of_args.clear(),
                "info" => of_args.truncate(1),
                _ => {}
            }
            of_args.concat()
        }
        ExprKind::Binary(Binary { op, lhs, rhs, matching, .. }) => {
            let left = needed(lhs, states);
            let right = needed(rhs, states);
            let is_or = *op == BinaryOp::Or;
            let spares_left = is_or || matching.as_ref().is_some_and(|m| m.fill_left.is_some());
            let spares_right =
                is_or || *op == BinaryOp::Unless || matching.as_ref().is_some_and(|m| m.fill_right.is_some());
            match (spares_left, spares_right) {
                // One alternative is enough.
                (true, true) if left.is_empty() || right.is_empty() => Vec::new(),
                (true, true) | (false, false) => [left, right].concat(),
                (true, false) => right,
                (false, true) => left,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use promql::{ParseOptions, parse_expr};

    use super::*;

    fn parse(text: &str) -> Expr {
        let options = ParseOptions { binop_fill_modifiers: true, experimental_functions: true, ..ParseOptions::STABLE };
        parse_expr(text, &options).unwrap()
    }

    /// Only the metrics in `stored` have series.
    fn record(states: &mut SelectorStates, expr: &Expr, at: i64, stored: &[&str]) {
        states.record(expr, TimestampMs(at), |matchers| Some(matchers.iter().any(|m| stored.contains(&m.value()))));
    }

    #[test]
    fn only_selectors_that_are_not_meant_to_be_empty_are_named() {
        for (text, expected) in [
            ("up == 0", ""),
            (r#"rate(x{a="b"}[5m] offset 1h) > up"#, r#"x{a="b"}"#),
            ("topk(scalar(y), up) and -max_over_time(x[5m:]) and x", "x y"),
            ("topk(scalar(absent(y)), up)", ""),
            ("absent(x) and absent_over_time(x[5m]) and y", "y"),
            ("up unless x", ""),
            ("x unless y", "x"),
            ("x or up", ""),
            ("(sum(x) or vector(0)) / y", "y"),
            ("x > 1 or y > 1 or (z and up)", "x y z"),
            ("x + fill_left(0) y", "y"),
            ("x + fill(0) up", ""),
            (r#"info(up, {a="b"})"#, ""),
            (r#"ALERTS{severity="info"}"#, ""),
        ] {
            let expr = parse(text);
            let mut states = SelectorStates::default();
            record(&mut states, &expr, 0, &["up"]);
            let named: Vec<_> = states.needed(&expr).into_iter().map(|empty| empty.selector).collect();
            assert_eq!(named.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn a_selector_keeps_its_history_through_a_reload() {
        let empty = |selector: &str, since, has_matched| EmptySelector {
            selector: selector.into(),
            since: TimestampMs(since),
            has_matched,
        };
        let old = parse("x / y");
        let mut states = SelectorStates::default();
        record(&mut states, &old, 1, &["x"]);
        record(&mut states, &old, 2, &[]);
        let new = parse("y / z / x");
        let mut states = states.reloaded(&old, &new);
        record(&mut states, &new, 3, &[]);
        states.record(&new, TimestampMs(4), |_| None);
        assert_eq!(states.needed(&new), [empty("x", 2, true), empty("y", 1, false), empty("z", 3, false)]);
        record(&mut states, &new, 5, &["x", "y", "z"]);
        assert_eq!(states.needed(&new), []);
    }
}
