//! What is recorded of a selector: its condition on the name, and the labels that its query looks at.
//!
//! The values of other labels are left out, so a dashboard with a variable for a thousand pods makes one entry.

use model::{METRIC_NAME, MatchOp, Matcher, is_legacy_label_name};
use promql::ast::{AggregateOp, BinaryOp, Expr, ExprKind, MatrixSelector, Subquery};
use serde::{Deserialize, Serialize};

use crate::ReadTimes;

/// Maximum size of a key. A longer condition on the name counts as none, and more labels count as all.
pub(crate) const KEY_BYTES_MAX: usize = 16 << 10;

/// What has read a selector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UsageSource {
    Query,
    Rule,
    RemoteRead,
    StoreApi,
    Federation,
    /// Version 0.4 has recorded exports, imports and backups as this. Reports leave it out.
    Export,
    /// A request for series, labels or exemplars, as for the variable of a dashboard.
    Lookup,
    /// A text in a template of a loaded alert that runs queries.
    Template,
    /// A source that only a later version knows.
    #[serde(other)]
    Other,
}

impl UsageSource {
    /// Whether this source is known to read samples.
    pub(crate) fn is_certain(self) -> bool {
        !matches!(self, UsageSource::Lookup | UsageSource::Template | UsageSource::Other)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            UsageSource::Query => "query",
            UsageSource::Rule => "rule",
            UsageSource::RemoteRead => "remote read",
            UsageSource::StoreApi => "StoreAPI",
            UsageSource::Federation => "federation",
            UsageSource::Export => "export",
            UsageSource::Lookup => "lookup",
            UsageSource::Template => "template",
            UsageSource::Other => "other",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct SelectorUse {
    pub(crate) names: MetricNames,
    pub(crate) labels: UsedLabels,
    /// Whether the query takes the series for counters.
    pub(crate) is_rate: bool,
    pub(crate) source: UsageSource,
    /// Whether the request has read several tenants. Its text is shown to none of them.
    pub(crate) is_shared: bool,
}

/// The metrics that a selector can match.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum MetricNames {
    Exact(String),
    Pattern(String),
    /// No condition on the name. The text is that of the whole selector.
    Any(String),
}

/// The labels that a result depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum UsedLabels {
    Only(Vec<String>),
    AllBut(Vec<String>),
}

impl UsedLabels {
    pub(crate) fn contains(&self, label: &str) -> bool {
        match self {
            UsedLabels::Only(names) => names.iter().any(|name| name == label),
            UsedLabels::AllBut(names) => names.iter().all(|name| name != label),
        }
    }

    pub(crate) fn is_all(&self) -> bool {
        matches!(self, UsedLabels::AllBut(names) if names.is_empty())
    }
}

/// What the expression around a selector does with its series.
#[derive(Clone, Copy)]
pub(crate) struct SelectorContext<'a> {
    /// The labels of `by`, or of `without`.
    grouping: &'a [String],
    is_without: bool,
    is_rate: bool,
}

impl SelectorContext<'_> {
    /// Each series matters.
    pub(crate) const ALL: SelectorContext<'static> =
        SelectorContext { grouping: &[], is_without: true, is_rate: false };
}

/// Calls `found` for each selector of `expr`.
///
/// A label is unused only if a sum over it gives the same result. So only `sum` hides labels, and only through
/// operations that commute with it: `count(x)` and `sum(x > 1)` look at all labels of `x`.
pub(crate) fn walk<'a>(
    expr: &'a Expr,
    context: SelectorContext<'a>,
    times: ReadTimes,
    found: &mut dyn FnMut(&[Matcher], SelectorContext<'_>, ReadTimes),
) {
    match &expr.kind {
        ExprKind::Vector(selector) => {
            found(&selector.matchers, context, times.within(None, selector.offset.as_ref(), selector.at))
        }
        ExprKind::Matrix(MatrixSelector { selector, range, .. }) => {
            found(&selector.matchers, context, times.within(Some(range), selector.offset.as_ref(), selector.at))
        }
        ExprKind::Subquery(Subquery { expr, range, offset, at, .. }) => {
            walk(expr, context, times.within(Some(range), offset.as_ref(), *at), found)
        }
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => walk(inner, context, times, found),
        ExprKind::Aggregate(aggregate) => {
            let grouping = &aggregate.grouping;
            let sum = SelectorContext { grouping: &grouping.labels, is_without: grouping.without, is_rate: false };
            walk(
                &aggregate.expr,
                if aggregate.op == AggregateOp::Sum { sum } else { SelectorContext::ALL },
                times,
                found,
            );
            if let Some(param) = &aggregate.param {
                walk(param, SelectorContext::ALL, times, found);
            }
        }
        ExprKind::Binary(binary) => {
            let is_scaled = binary.matching.is_none() && matches!(binary.op, BinaryOp::Mul | BinaryOp::Div);
            walk(&binary.lhs, if is_scaled { context } else { SelectorContext::ALL }, times, found);
            walk(
                &binary.rhs,
                if is_scaled && binary.op == BinaryOp::Mul { context } else { SelectorContext::ALL },
                times,
                found,
            );
        }
        ExprKind::Call(call) => {
            let inner = match call.function {
                "rate" | "irate" | "increase" => SelectorContext { is_rate: true, ..context },
                "delta" | "idelta" | "deriv" | "avg_over_time" | "last_over_time" | "sum_over_time" => context,
                "histogram_count" | "histogram_sum" => context,
                _ => SelectorContext::ALL,
            };
            for argument in &call.args {
                walk(argument, inner, times, found);
            }
            if call.function == "info" {
                found(&[Matcher::equal(METRIC_NAME, "target_info")], SelectorContext::ALL, times);
            }
        }
        ExprKind::Number(_) | ExprKind::String(_) => {}
    }
}

impl SelectorUse {
    pub(crate) fn new(
        matchers: &[Matcher],
        context: SelectorContext<'_>,
        source: UsageSource,
        is_shared: bool,
    ) -> SelectorUse {
        SelectorUse {
            names: names(matchers),
            labels: labels(matchers, context),
            is_rate: context.is_rate,
            source,
            is_shared,
        }
    }

    /// The size of the key's strings.
    pub(crate) fn bytes(&self) -> usize {
        let (MetricNames::Exact(name) | MetricNames::Pattern(name) | MetricNames::Any(name)) = &self.names;
        let (UsedLabels::Only(labels) | UsedLabels::AllBut(labels)) = &self.labels;
        name.len() + list_bytes(labels)
    }
}

fn list_bytes(names: &[String]) -> usize {
    names.iter().map(|name| size_of::<String>() + name.len()).sum()
}

fn names(matchers: &[Matcher]) -> MetricNames {
    let on_name = |op| {
        let is_usable = |m: &&Matcher| m.op() == op && m.name() == METRIC_NAME && m.value().len() <= KEY_BYTES_MAX / 2;
        matchers.iter().find(is_usable)
    };
    if let Some(exact) = on_name(MatchOp::Equal) {
        return MetricNames::Exact(exact.value().to_owned());
    }
    // A pattern such as `.+` accepts a name that nobody uses, and is no condition.
    match on_name(MatchOp::Regex).filter(|pattern| !pattern.matches("\u{1}")) {
        Some(pattern) => MetricNames::Pattern(pattern.value().to_owned()),
        None => MetricNames::Any(text(matchers)),
    }
}

fn labels(matchers: &[Matcher], context: SelectorContext<'_>) -> UsedLabels {
    let matched = || matchers.iter().map(Matcher::name).filter(|name| *name != METRIC_NAME);
    let grouping = context.grouping.iter().map(String::as_str);
    if list_bytes(context.grouping) > KEY_BYTES_MAX / 2 {
        return UsedLabels::AllBut(Vec::new());
    }
    let mut names: Vec<String> = if context.is_without {
        grouping.filter(|name| matched().all(|matched| matched != *name)).map(str::to_owned).collect()
    } else {
        grouping.chain(matched()).map(str::to_owned).collect()
    };
    names.sort_unstable();
    names.dedup();
    if list_bytes(&names) > KEY_BYTES_MAX / 2 {
        UsedLabels::AllBut(Vec::new())
    } else if context.is_without {
        UsedLabels::AllBut(names)
    } else {
        UsedLabels::Only(names)
    }
}

/// The selector as PromQL, cut if it is long.
pub(crate) fn text(matchers: &[Matcher]) -> String {
    let mut metric = "";
    let mut conditions = Vec::new();
    // Each matcher takes at least four bytes.
    for m in matchers.iter().take(limits::QUOTE_BYTES_MAX / 4) {
        let value = limits::quote(m.value());
        if m.name() == METRIC_NAME && m.op() == MatchOp::Equal && model::is_legacy_metric_name(m.value()) {
            metric = m.value();
        } else if is_legacy_label_name(m.name()) {
            conditions.push(format!("{}{}{}", m.name(), m.op().as_str(), promql::quoted(value.as_bytes())));
        } else {
            let name = promql::quoted(m.name().as_bytes());
            conditions.push(format!("{name}{}{}", m.op().as_str(), promql::quoted(value.as_bytes())));
        }
    }
    if conditions.is_empty() && !metric.is_empty() {
        return limits::quote(metric).into_owned();
    }
    limits::quote(&format!("{metric}{{{}}}", conditions.join(","))).into_owned()
}

#[cfg(test)]
mod tests {
    use promql::ParseOptions;

    use super::*;

    /// For each selector: its names, and `+` before the only labels or `-` before those that are not looked at.
    fn check(query: &str, expected: &str) {
        let expr = promql::parse_expr(query, &ParseOptions::STABLE).unwrap();
        let mut found = Vec::new();
        let times = ReadTimes::from_start(model::TimestampMs(0), model::TimestampMs(0));
        walk(&expr, SelectorContext::ALL, times, &mut |matchers, context, _| {
            let key = SelectorUse::new(matchers, context, UsageSource::Query, false);
            let labels = match key.labels {
                UsedLabels::Only(names) => format!("+{}", names.join(",")),
                UsedLabels::AllBut(names) => format!("-{}", names.join(",")),
            };
            found.push(match key.names {
                MetricNames::Exact(name) => format!("{name} {labels}"),
                MetricNames::Pattern(pattern) => format!("~{pattern} {labels}"),
                MetricNames::Any(text) => format!("any {text} {labels}"),
            });
        });
        assert_eq!(found.join("; "), expected, "{query}");
    }

    #[test]
    fn only_a_sum_hides_labels() {
        check("x", "x -");
        check("sum by (path) (rate(x{job='a'}[5m]))", "x +job,path");
        check("sum without (pod, job) (x{job='a'})", "x -pod");
        check("histogram_quantile(0.9, sum by (le) (rate(x[5m])))", "x +le");
        check("topk(scalar(k), sum(8 * x / 2))", "x +; k -");
        check("sum(x) / sum by (a) (-y)", "x +; y +a");
        for query in ["count(x)", "max by (a) (x)", "sum(x > 1)", "sum(1 / x)", "sum(x + 1)", "sum(abs(x))"] {
            check(query, "x -");
        }
        check("sum(x * on (a) y)", "x -; y -");
        check("sum(max_over_time(x[1h]))", "x -");
        check("sum(label_replace(x, 'a', '$1', 'b', '(.*)'))", "x -");
    }

    #[test]
    fn a_condition_that_any_name_meets_is_none() {
        check("{'a.b'}", "a.b -");
        check("{__name__=~'node_.*'}", "~node_.* -");
        check("{'a.b'='c'}", r#"any {"a.b"="c"} -"#);
        check("{__name__=~'.+'}", r#"any {__name__=~".+"} -"#);
        check("{__name__!='x',job='a'}", r#"any {__name__!="x",job="a"} -"#);
    }

    #[test]
    fn a_key_has_a_limit() {
        let labels = Vec::from_iter((0..1000).map(|n| format!("l{n}"))).join(",");
        check(&format!("sum by ({labels}) (x)"), "x -");
        let long = [Matcher::equal(METRIC_NAME, &"x".repeat(KEY_BYTES_MAX))];
        assert!(SelectorUse::new(&long, SelectorContext::ALL, UsageSource::Query, false).bytes() <= KEY_BYTES_MAX);
    }
}
