//! `check rules --require-label`: finds the aggregations and joins that mix the series of several sites.
//!
//! In one Prometheus, no rule needs the site's label. On a central cluster, each must keep it.

use std::collections::BTreeSet;
use std::io::{self, Write};

use model::MatchOp;
use promql::ast::{Aggregate, Binary, BinaryOp, Call, Cardinality, Expr, ExprKind, ValueType};
use rules::{GroupDefinition, RuleDefinition};

use crate::usage::printable;

#[derive(Default)]
struct Findings {
    corrected: Vec<String>,
    /// Findings that need a different expression.
    uncorrected: Vec<String>,
    warnings: Vec<String>,
}

/// A label that rules must keep.
struct RequiredLabel<'a> {
    name: &'a str,
    /// The recorded metrics that cannot have the label, such as constants.
    metrics_without: BTreeSet<&'a str>,
}

struct Corrector<'a> {
    label: &'a str,
    metrics_without: &'a BTreeSet<&'a str>,
    findings: &'a mut Findings,
}

/// Prints the findings of each rule. Returns whether any rule drops a label.
pub(super) fn report(groups: &[GroupDefinition], labels: &[String], out: &mut dyn Write) -> io::Result<bool> {
    let labels = &Vec::from_iter(labels.iter().map(|name| RequiredLabel::new(name, groups)));
    let mut drops_label = false;
    for (group, rule) in groups.iter().flat_map(|group| group.rules.iter().map(move |rule| (group, rule))) {
        let (Findings { corrected, uncorrected, warnings }, expr) = correct(&rule.expr, labels);
        let name = format!("group {}, rule {}", printable(&group.name), printable(&rule.name));
        for warning in BTreeSet::from_iter(warnings) {
            writeln!(out, "  WARNING: {name}: {warning}")?;
        }
        if corrected.is_empty() && uncorrected.is_empty() {
            continue;
        }
        drops_label = true;
        writeln!(out, "  FAILED: {name}:")?;
        for finding in BTreeSet::from_iter(&corrected).into_iter().chain(BTreeSet::from_iter(&uncorrected)) {
            writeln!(out, "    {finding}")?;
        }
        if !uncorrected.is_empty() {
            continue;
        }
        let may_be_intended = |label: &&RequiredLabel<'_>| {
            let is_dropped = || !correct(&rule.expr, std::slice::from_ref(label)).0.corrected.is_empty();
            rule.expr.nodes().any(|node| mentions_label(node, label.name)) && is_dropped()
        };
        match labels.iter().find(may_be_intended) {
            Some(RequiredLabel { name, .. }) => {
                writeln!(
                    out,
                    "    the rule names {name}, so that may be intended. If it should not combine sites, use: {expr}"
                )?;
            }
            None => writeln!(out, "    corrected: {expr}")?,
        }
    }
    Ok(drops_label)
}

fn correct(expr: &Expr, labels: &[RequiredLabel<'_>]) -> (Findings, Expr) {
    let mut findings = Findings::default();
    let mut expr = expr.clone();
    for label in labels {
        label.corrector(&mut findings).correct(&mut expr);
    }
    (findings, expr)
}

impl<'a> RequiredLabel<'a> {
    fn new(name: &'a str, groups: &'a [GroupDefinition]) -> RequiredLabel<'a> {
        let mut label = RequiredLabel { name, metrics_without: BTreeSet::new() };
        let rules = groups.iter().flat_map(|group| &group.rules);
        let recording = Vec::from_iter(rules.filter(|rule| rule.alerting().is_none()));
        // A rule can read one that comes later in the file.
        loop {
            let keeps_label = |rule: &&&RuleDefinition| {
                rule.labels.contains_key(name)
                    || label.corrector(&mut Findings::default()).correct(&mut rule.expr.clone())
            };
            let with = BTreeSet::from_iter(recording.iter().filter(keeps_label).map(|rule| rule.name.as_str()));
            let count = label.metrics_without.len();
            label
                .metrics_without
                .extend(recording.iter().map(|rule| rule.name.as_str()).filter(|name| !with.contains(name)));
            if label.metrics_without.len() == count {
                return label;
            }
        }
    }

    fn corrector<'b>(&'b self, findings: &'b mut Findings) -> Corrector<'b> {
        Corrector { label: self.name, metrics_without: &self.metrics_without, findings }
    }
}

impl Corrector<'_> {
    /// Returns whether the series of the corrected expression have the label.
    fn correct(&mut self, expr: &mut Expr) -> bool {
        match &mut expr.kind {
            ExprKind::Vector(selector) => !self.metrics_without.contains(selector.name.as_str()),
            ExprKind::Matrix(matrix) => !self.metrics_without.contains(matrix.selector.name.as_str()),
            ExprKind::Number(_) | ExprKind::String(_) => false,
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => self.correct(inner),
            ExprKind::Subquery(subquery) => self.correct(&mut subquery.expr),
            ExprKind::Aggregate(aggregate) => self.correct_aggregation(aggregate),
            ExprKind::Binary(binary) => self.correct_join(binary),
            ExprKind::Call(call) => self.correct_call(call),
        }
    }

    fn correct_aggregation(&mut self, aggregate: &mut Aggregate) -> bool {
        if let Some(parameter) = &mut aggregate.param {
            self.correct(parameter);
        }
        if !self.correct(&mut aggregate.expr) {
            return false;
        }
        let grouping = &mut aggregate.grouping;
        let keyword = if grouping.without { "without" } else { "by" };
        let mut written = aggregate.op.as_str().to_owned();
        if !grouping.labels.is_empty() {
            written += &format!(" {keyword} ({})", printable(&grouping.labels.join(", ")));
        }
        if self.set_listed(&mut grouping.labels, !grouping.without) {
            self.findings.corrected.push(format!("`{written}` aggregates across {}", self.label));
        }
        true
    }

    fn correct_join(&mut self, binary: &mut Binary) -> bool {
        let has_left = self.correct(&mut binary.lhs);
        let has_right = self.correct(&mut binary.rhs);
        let Some(matching) = &mut binary.matching else { return has_left || has_right };
        let keyword = if matching.on { "on" } else { "ignoring" };
        let mut written = binary.op.as_str().to_owned();
        if matching.on || !matching.labels.is_empty() {
            written += &format!(" {keyword} ({})", printable(&matching.labels.join(", ")));
        }
        if has_left && has_right {
            if self.set_listed(&mut matching.labels, matching.on) {
                matching.include.retain(|name| name != self.label);
                self.findings.corrected.push(format!("`{written}` joins across {}", self.label));
            }
            return true;
        }
        // One side applies to all sites, as in `x and on () hour() > 8`.
        let is_unmatched = matching.labels.iter().any(|name| name == self.label) != matching.on;
        let is_filter = matches!(binary.op, BinaryOp::And | BinaryOp::Unless);
        let keeps_left = is_unmatched && (is_filter || matching.cardinality == Cardinality::ManyToOne);
        let keeps_right = is_unmatched && matching.cardinality == Cardinality::OneToMany;
        let without_label = if has_left { &binary.rhs } else { &binary.lhs };
        let is_absence = binary.op == BinaryOp::Or && without_label.nodes().any(is_absent_call);
        if has_left && !keeps_left && !is_absence || has_right && !keeps_right && !is_absence {
            let label = self.label;
            let is_series = !without_label.selectors().is_empty();
            let advice = match binary.op {
                BinaryOp::And | BinaryOp::Unless if has_left => format!("Leave {label} out with `on` or `ignoring`"),
                _ if is_series && !is_filter && binary.op != BinaryOp::Or => {
                    format!(
                        "Leave {label} out with `on` or `ignoring`, and add `group_{} ()`",
                        if has_left { "left" } else { "right" }
                    )
                }
                _ if is_series => format!("`{without_label}` needs a series for each {label}"),
                _ => format!(
                    "Replace `{without_label}` with `(({without_label}) + on () group_right () 0 * group by ({label}) (up))`, \
                     which repeats one series for each {label}"
                ),
            };
            self.findings.uncorrected.push(format!("`{written}` has {label} on only one side. {advice}"));
        }
        has_left || has_right
    }

    fn correct_call(&mut self, call: &mut Call) -> bool {
        let mut has_label = false;
        for argument in &mut call.args {
            has_label |= self.correct(argument) && argument.value_type() != ValueType::Scalar;
        }
        let label = self.label;
        let names_site = |matcher: &model::Matcher| matcher.name() == label && matcher.op() == MatchOp::Equal;
        match (call.function, &call.args[..]) {
            // `info` matches info series only by `job` and `instance`.
            ("info", [_, rest @ ..]) if has_label && !["job", "instance"].contains(&label) => {
                if !rest.iter().flat_map(Expr::selectors).any(|selector| selector.matchers.iter().any(names_site)) {
                    let advice = format!("Use `* on ({label}, job, instance) group_left (…) target_info` instead");
                    self.findings.uncorrected.push(format!("`info` joins across {label}. {advice}"));
                }
                true
            }
            ("scalar", [argument]) if has_label => {
                let advice = format!("Join `{argument}` with `on ({label}) group_left ()` instead");
                self.findings.uncorrected.push(format!("`scalar` is NaN with more than one {label}. {advice}"));
                false
            }
            ("absent" | "absent_over_time", [argument]) => {
                let is_selector = matches!(argument.kind, ExprKind::Vector(_) | ExprKind::Matrix(_));
                let is_of_one_site = is_selector && argument.selectors()[0].matchers.iter().any(names_site);
                if has_label && !is_of_one_site {
                    let function = call.function;
                    self.findings.warnings.push(format!("`{function}` has no result while any {label} has the series. Select one {label}, or use `unless`"));
                }
                is_of_one_site
            }
            ("label_replace" | "label_join", [_, target, ..]) => {
                has_label || matches!(&target.kind, ExprKind::String(name) if name.text == label)
            }
            _ => has_label,
        }
    }

    /// Adds the label to a list, or removes it. Returns whether that has changed the list.
    fn set_listed(&self, names: &mut Vec<String>, is_listed: bool) -> bool {
        if names.iter().any(|name| name == self.label) == is_listed {
            return false;
        }
        names.retain(|name| name != self.label);
        if is_listed {
            names.insert(0, self.label.to_owned());
        }
        true
    }
}

fn mentions_label(expr: &Expr, label: &str) -> bool {
    let has = |names: &[String]| names.iter().any(|name| name == label);
    match &expr.kind {
        ExprKind::Vector(_) | ExprKind::Matrix(_) => expr.selectors()[0].matchers.iter().any(|m| m.name() == label),
        ExprKind::Aggregate(aggregate) => has(&aggregate.grouping.labels),
        ExprKind::Binary(binary) => binary.matching.as_ref().is_some_and(|m| has(&m.labels) || has(&m.include)),
        ExprKind::String(string) => string.text == label,
        _ => false,
    }
}

fn is_absent_call(expr: &Expr) -> bool {
    matches!(&expr.kind, ExprKind::Call(call) if call.function.starts_with("absent"))
}

#[cfg(test)]
mod tests {
    use promql::{ParseOptions, parse_expr};

    use super::*;

    fn findings(query: &str) -> (Findings, Expr) {
        correct(&parse_expr(query, &ParseOptions::ALL).unwrap(), &[RequiredLabel::new("site", &[])])
    }

    #[test]
    fn aggregations_and_joins_are_corrected() {
        for (query, count, expected) in [
            ("sum(a)", 1, "sum by (site) (a)"),
            ("sum by (job) (rate(a[5m])) / 2", 1, "sum by (site, job) (rate(a[5m])) / 2"),
            ("max without (site, pod) (a)", 1, "max without (pod) (a)"),
            ("topk(3, a)", 1, "topk by (site) (3, a)"),
            ("a * on (pod) group_left (node, site) b", 1, "a * on (site, pod) group_left (node) b"),
            ("a unless ignoring (site, x) b", 1, "a unless ignoring (x) b"),
            ("sum(a) / on () count(b)", 3, "sum by (site) (a) / on (site) count by (site) (b)"),
            ("max_over_time(sum(a)[1h:])", 1, "max_over_time(sum by (site) (a)[1h:])"),
            ("histogram_quantile(0.9, sum by (le) (a))", 1, "histogram_quantile(0.9, sum by (site, le) (a))"),
        ] {
            let (found, expr) = findings(query);
            assert_eq!((found.corrected.len(), found.uncorrected.len()), (count, 0), "{query}");
            assert_eq!(expr.to_string(), expected);
            assert!(findings(expected).0.corrected.is_empty(), "{expected}");
        }
    }

    #[test]
    fn recorded_constants_and_deliberate_combinations_are_not_called_corrected() {
        for (expr, expected) in [
            ("errors / on (slo) group_left () budget > 14", ""),
            ("count(count by (site) (up)) < 3", "the rule names site, so that may be intended"),
            ("a{site=`eu`} > ignoring (site) a{site=`us`}", "the rule names site, so that may be intended"),
            ("sum(a) > 1 unless hour() < 6", "Leave site out with `on` or `ignoring`"),
            ("errors / on (slo) budget", "and add `group_left ()`"),
            ("count(sum(mixed) and on (site) up)", "`sum` aggregates across site"),
            ("sum(a) or vector(1)", "`((vector(1)) + on () group_right () 0 * group by (site) (up))`"),
        ] {
            let recorded = "{record: budget, expr: 1 - goal}, {record: goal, expr: vector(0.99)}, \
                            {record: mixed, expr: vector(0)}, {record: mixed, expr: up}";
            let text = format!("groups: [{{name: g, rules: [{{alert: A, expr: '{expr}'}}, {recorded}]}}]");
            let groups = rules::load("f", &text, &rules::LoadOptions::default()).unwrap().groups;
            let mut out = Vec::new();
            let drops_label = report(&groups, &["site".to_owned()], &mut out).unwrap();
            let out = String::from_utf8(out).unwrap();
            assert!(
                drops_label != expected.is_empty() && out.contains(expected) && !out.contains("corrected"),
                "{out}"
            );
        }
    }

    #[test]
    fn expressions_without_the_label_on_one_side_get_no_wrong_correction() {
        for (query, expected) in [
            ("sum without (pod) (a) / ignoring (x) b > 1", [0, 0, 0]),
            ("sum(vector(1)) and hour() > 8", [0, 0, 0]),
            ("a and on () hour() > 8", [0, 0, 0]),
            ("a * on () group_left () vector(2)", [0, 0, 0]),
            ("absent(up{site=`a`})", [0, 0, 0]),
            ("up == 0 or absent(up)", [0, 0, 1]),
            ("(sum(a) or vector(0)) < 1", [1, 1, 0]),
            ("sum(a) and hour() > 8", [1, 1, 0]),
            ("vector(1) unless on () a", [0, 1, 0]),
            ("a / scalar(b)", [0, 1, 0]),
            ("info(a)", [0, 1, 0]),
            ("info(a, {version=~`.+`})", [0, 1, 0]),
            ("info(a{site=`eu`}, {site=`eu`, version=~`.+`})", [0, 0, 0]),
        ] {
            let Findings { corrected, uncorrected, warnings } = findings(query).0;
            assert_eq!([corrected.len(), uncorrected.len(), warnings.len()], expected, "{query}");
        }
    }
}
