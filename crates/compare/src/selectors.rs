//! Which series an expression reads, including those that `info` reads without naming them.

use std::fmt;

use model::{METRIC_NAME, MatchOp, Matcher};
use promql::ast::{Call, Edges, Expr, ExprKind, Pos, VectorSelector};

/// Matchers of which at least one needs a value, as servers demand. They are sorted, so equal selectors have one text.
#[derive(Clone)]
pub(crate) struct Selector {
    matchers: Vec<Matcher>,
    /// Whether `info` takes labels from these series.
    pub(crate) is_info: bool,
}

impl Selector {
    pub(crate) fn new(mut matchers: Vec<Matcher>) -> Option<Selector> {
        matchers.sort_by_cached_key(|matcher| {
            (matcher.name().to_owned(), matcher.op().as_str(), matcher.value().to_owned())
        });
        (!matchers.iter().all(Matcher::matches_empty)).then_some(Selector { matchers, is_info: false })
    }

    pub(crate) fn parse(text: &str) -> Option<Selector> {
        Selector::new(promql::parse_selector(text).ok()?)
    }

    pub(crate) fn accepts(&self, label: &str, value: &str) -> bool {
        self.matchers.iter().all(|matcher| matcher.name() != label || matcher.matches(value))
    }

    pub(crate) fn to_expr(&self) -> Expr {
        vector(self.matchers.clone())
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_expr().fmt(f)
    }
}

pub(crate) fn vector(matchers: Vec<Matcher>) -> Expr {
    let selector = VectorSelector {
        name: String::new(),
        matchers,
        inexact: Vec::new(),
        offset: None,
        at: None,
        edges: Edges::Plain,
    };
    Expr { kind: ExprKind::Vector(selector), pos: Pos::default() }
}

pub(crate) fn read_by(expr: &Expr) -> Vec<Selector> {
    let mut selectors = Vec::new();
    let mut rest = vec![expr];
    while let Some(expr) = rest.pop() {
        match &expr.kind {
            ExprKind::Vector(selector) => selectors.extend(Selector::new(selector.matchers.clone())),
            ExprKind::Matrix(matrix) => selectors.extend(Selector::new(matrix.selector.matchers.clone())),
            ExprKind::Call(call) if call.function == "info" => selectors.extend(info_selector(call)),
            _ => {}
        }
        rest.extend(operands(expr));
    }
    selectors
}

/// The children of `expr`, without the second argument of `info`, which is no expression by itself.
pub(crate) fn operands(expr: &Expr) -> Vec<&Expr> {
    match &expr.kind {
        ExprKind::Call(call) if call.function == "info" => call.args.iter().take(1).collect(),
        _ => expr.children().collect(),
    }
}

/// The matchers in the second argument of `info`.
pub(crate) fn info_matchers(call: &Call) -> Vec<Matcher> {
    call.args.iter().skip(1).flat_map(Expr::selectors).flat_map(|selector| selector.matchers.clone()).collect()
}

/// Source: Prometheus' `promql/info.go`.
fn info_selector(call: &Call) -> Option<Selector> {
    let mut matchers = info_matchers(call);
    let of_name = Vec::from_iter(matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME).map(Matcher::op));
    if of_name.is_empty() {
        matchers.push(Matcher::equal(METRIC_NAME, "target_info"));
    } else if !of_name.iter().any(|op| matches!(op, MatchOp::Equal | MatchOp::Regex)) {
        matchers.push(Matcher::new(METRIC_NAME, MatchOp::Regex, ".+_info").expect("a valid pattern"));
    }
    Selector::new(matchers).map(|selector| Selector { is_info: true, ..selector })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_lose_their_modifiers_and_info_has_one() {
        for (query, expected) in [
            ("vector(1)", ""),
            ("rate(a{z=`1`,b=`2`}[1h] offset 1d)", r#"{__name__="a",b="2",z="1"}"#),
            ("info(a)", r#"{__name__="target_info"} {__name__="a"}"#),
            ("info(a, {v=~`.*`})", r#"{__name__="target_info",v=~".*"} {__name__="a"}"#),
            ("info(a, {__name__!=`b`})", r#"{__name__!="b",__name__=~".+_info"} {__name__="a"}"#),
        ] {
            let selectors = read_by(&promql::parse_expr(query, &promql::ParseOptions::ALL).unwrap());
            assert_eq!(Vec::from_iter(selectors.iter().map(ToString::to_string)).join(" "), expected);
        }
    }
}
