//! Why a binary operator returns nothing.

use std::collections::HashMap;

use model::{Labels, METRIC_NAME, TimestampMs};
use promql::ast::{AggregateOp, Binary, BinaryOp, Cardinality, Expr, ExprKind, Pos, ValueType, VectorMatching};
use promql::numbers::format_g;
use promql_engine::VectorSample;
use rule_status::QueryFix;

use super::selectors::reads_alerts;
use super::{Finding, Findings, Obstacle, Search, Verdict, needs_floats, without_parentheses};
use crate::inquiry::{call, differing_labels, node, number, rounded};

/// Maximum number of series per side that are searched for the most similar pair.
const EXAMPLES_MAX: usize = 100;

/// How the series of two sides match.
enum Pairing {
    /// Number of pairs, and the floats that differ least.
    Pairs { count: usize, nearest: Option<Pair> },
    /// The matched labels of the most similar two series.
    NoPairs { left: Labels, right: Labels },
}

struct Pair {
    labels: Labels,
    left: f64,
    right: f64,
}

impl Search<'_> {
    pub(super) async fn explain_operator(&mut self, part: &Expr, binary: &Binary, at: TimestampMs) -> Findings {
        let has_scalar = [&binary.lhs, &binary.rhs].iter().any(|side| side.value_type() == ValueType::Scalar);
        if has_scalar {
            return self.explain_vector_and_scalar(part, binary, at).await;
        }
        if binary.op == BinaryOp::Unless {
            if let Some(findings) = self.why_if_empty(&binary.lhs, at).await? {
                return Ok(findings);
            }
            let count = self.series(&binary.lhs, at).await?.samples.len();
            let text = format!("All is well: unless removes {}.", all_series(count));
            let fixes = Vec::from_iter(self.showing("Show the left side", &binary.lhs, at));
            return Ok(vec![Finding { fixes, ..Finding::new("unless", Verdict::Well, part, text) }]);
        }
        let matching = binary.matching.clone().unwrap_or_default();
        let spares_left = binary.op == BinaryOp::Or || matching.fill_left.is_some();
        let spares_right = binary.op == BinaryOp::Or || matching.fill_right.is_some();
        let left = self.why_if_empty(&binary.lhs, at).await?;
        let right = self.why_if_empty(&binary.rhs, at).await?;
        let (left, right) = match (left, right) {
            (Some(left), Some(right)) if spares_left && spares_right => return Ok(merge_alternatives(left, right)),
            (left, right) => (left.filter(|_| !spares_left), right.filter(|_| !spares_right)),
        };
        let findings: Vec<Finding> = left.into_iter().chain(right).flatten().collect();
        if spares_left || spares_right {
            return if findings.is_empty() { Err(Obstacle::unexplained()) } else { Ok(findings) };
        }
        if findings.is_empty() {
            return Ok(vec![self.explain_two_vectors(part, binary, at).await?]);
        }
        // A false comparison hides a broken join.
        let may_hide = |finding: &Finding| matches!(finding.kind, "comparison" | "unless" | "noOverlap");
        if findings.iter().all(may_hide) {
            match self.broken_join(part, binary, at).await {
                Ok(Some(broken)) if broken.verdict != Verdict::Well => return Ok(vec![broken]),
                // The findings are true, even if the join cannot be tested.
                Ok(_) | Err(_) => {}
            }
        }
        Ok(findings)
    }

    async fn explain_vector_and_scalar(&mut self, part: &Expr, binary: &Binary, at: TimestampMs) -> Findings {
        let is_vector_left = binary.lhs.value_type() == ValueType::Vector;
        let (vector, scalar) = if is_vector_left { (&binary.lhs, &binary.rhs) } else { (&binary.rhs, &binary.lhs) };
        if let Some(findings) = self.why_if_empty(vector, at).await? {
            let is_well =
                findings.iter().all(|finding| finding.kind == "comparison" && finding.verdict == Verdict::Well);
            let is_blind = is_well && is_total(vector) && self.accepts_zero(binary, is_vector_left, at).await?;
            return Ok(if is_blind { vec![self.explain_empty_total(vector).await] } else { findings });
        }
        let found = self.series(vector, at).await?;
        if found.has_only_histograms() {
            return Ok(vec![needs_floats(part, &format!("The operator {}", binary.op))]);
        }
        if !is_filter(binary) {
            return Err(Obstacle::unexplained());
        }
        let threshold = match &scalar.kind {
            ExprKind::Number(number) => number.value,
            _ => self.series(scalar, at).await?.samples.first().map_or(f64::NAN, |sample| sample.value),
        };
        if threshold.is_nan()
            && let Some(operand) = operand_of_scalar(scalar)
        {
            let not_a_number = || Obstacle("the comparison is with NaN".to_owned());
            return self.why_if_empty(operand, at).await?.ok_or_else(not_a_number);
        }
        let floats = found.samples.iter().filter(|sample| sample.histogram.is_none());
        let nearest = floats.min_by(|a, b| distance(a.value, threshold).total_cmp(&distance(b.value, threshold)));
        let VectorSample { labels, value, .. } = nearest.ok_or_else(Obstacle::unexplained)?;
        let (left, right) = if is_vector_left { (*value, threshold) } else { (threshold, *value) };
        let pair = Pair { labels: labels.clone(), left, right };
        let fixes = Vec::from_iter(self.showing("Show the values", vector, at));
        Ok(vec![Finding { fixes, ..false_comparison(part, binary.op, found.samples.len(), &pair) }])
    }

    /// Whether a comparison with a scalar would be true if its vector were 0.
    async fn accepts_zero(&mut self, binary: &Binary, is_vector_left: bool, at: TimestampMs) -> Result<bool, Obstacle> {
        let mut with_zero = binary.clone();
        **(if is_vector_left { &mut with_zero.lhs } else { &mut with_zero.rhs }) = call("vector", number(0.0));
        Ok(is_filter(binary) && self.has_series(&node(ExprKind::Binary(with_zero)), at).await?)
    }

    /// Explains an empty count or sum. `count(up == 1) < 1` is empty exactly when it should not be.
    async fn explain_empty_total(&mut self, total: &Expr) -> Finding {
        let text = "No series meets the condition, and the count or sum of nothing is nothing, not 0.".to_owned();
        let fix = self.editing("Add or vector(0)".to_owned(), total.pos, &format!("({total} or vector(0))")).await;
        Finding { fixes: Vec::from_iter(fix), ..Finding::new("notZero", self.absent(), total, text) }
    }

    /// Explains an empty operator whose sides both have series.
    async fn explain_two_vectors(
        &mut self,
        part: &Expr,
        binary: &Binary,
        at: TimestampMs,
    ) -> Result<Finding, Obstacle> {
        let op = binary.op;
        let mut finding = match self.pairing(binary, at).await?.ok_or_else(Obstacle::unexplained)? {
            Pairing::Pairs { count, nearest: Some(pair) } if is_filter(binary) => {
                false_comparison(part, op, count, &pair)
            }
            Pairing::Pairs { nearest: None, .. } if !matches!(op, BinaryOp::Eql | BinaryOp::Neq) => {
                let text =
                    format!("The operator {op} cannot combine these series, because of their native histograms.");
                Finding::new("wrongType", Verdict::Defect, part, text)
            }
            Pairing::Pairs { .. } => return Err(Obstacle::unexplained()),
            Pairing::NoPairs { .. } => self.broken_join(part, binary, at).await?.unwrap_or_else(|| {
                let text = format!("All is well: both sides of {op} have results, but for different series.");
                Finding::new("noOverlap", Verdict::Well, part, text)
            }),
        };
        finding.fixes.extend(self.showing("Show the left side", &binary.lhs, at));
        finding.fixes.extend(self.showing("Show the right side", &binary.rhs, at));
        Ok(finding)
    }

    /// A finding if the sides have no pairs even without their conditions.
    async fn broken_join(
        &mut self,
        part: &Expr,
        binary: &Binary,
        at: TimestampMs,
    ) -> Result<Option<Finding>, Obstacle> {
        // Whether an alert is active is a condition that cannot be removed.
        if part.selectors().into_iter().any(reads_alerts) {
            return Ok(None);
        }
        let mut relaxed = Binary { return_bool: is_comparison(binary.op), ..binary.clone() };
        for side in [&mut relaxed.lhs, &mut relaxed.rhs] {
            // `and` allows duplicates.
            if let ExprKind::Aggregate(aggregate) = &mut side.kind
                && binary.op == BinaryOp::And
                && matches!(aggregate.op, AggregateOp::Topk | AggregateOp::Bottomk)
            {
                aggregate.grouping.labels.clear();
            }
            remove_conditions(side);
        }
        let Some(Pairing::NoPairs { left, right }) = self.pairing(&relaxed, at).await? else { return Ok(None) };
        let differing = differing_labels(&left, &right);
        let text = format!(
            "No series on the left of {} has a partner on the right. The nearest two differ in {}: {left} and {right}.",
            binary.op,
            differing.join(", ")
        );
        // The right side of `and` often lists some series, and may be without the wanted ones.
        let has_both = |label: &String| left.get(label).is_some() && right.get(label).is_some();
        let is_absence = binary.op == BinaryOp::And && differing.iter().all(has_both);
        let verdict = if is_absence { self.absent() } else { Verdict::Defect };
        let mut finding = Finding::new("noPartner", verdict, part, text);
        if verdict != Verdict::Well {
            let candidates = corrected_matchings(binary, &left, &differing);
            finding.fixes.extend(self.best_matching(candidates, binary, &relaxed, at).await);
        }
        Ok(Some(finding))
    }

    /// Offers the first of the `candidates` with which the join returns the most series.
    async fn best_matching(
        &mut self,
        candidates: Vec<(String, VectorMatching)>,
        binary: &Binary,
        relaxed: &Binary,
        at: TimestampMs,
    ) -> Option<QueryFix> {
        let mut best = None;
        let mut best_count = 0;
        for (text, matching) in candidates {
            let cardinalities = match matching.cardinality {
                Cardinality::OneToOne => vec![Cardinality::OneToOne, Cardinality::ManyToOne, Cardinality::OneToMany],
                given => vec![given],
            };
            for cardinality in cardinalities {
                let matching = Some(VectorMatching { cardinality, ..matching.clone() });
                let joined = node(ExprKind::Binary(Binary { matching: matching.clone(), ..relaxed.clone() }));
                // A join with the wrong cardinality fails.
                let Ok(found) = self.series(&joined, at).await else { continue };
                if found.samples.len() > best_count {
                    best_count = found.samples.len();
                    best = Some((text, matching));
                }
                break;
            }
        }
        let (text, matching) = best?;
        let [lhs, rhs] = [0.0; 2].map(|value| Box::new(number(value)));
        let operator = Binary { op: binary.op, lhs, rhs, matching, return_bool: binary.return_bool };
        let operator = node(ExprKind::Binary(operator)).to_string();
        let between = Pos { start: binary.lhs.pos.end, end: binary.rhs.pos.start };
        self.editing(text, between, operator.trim_matches('0')).await
    }

    /// `None` if a side is empty.
    async fn pairing(&mut self, binary: &Binary, at: TimestampMs) -> Result<Option<Pairing>, Obstacle> {
        let left = self.series(&binary.lhs, at).await?;
        let right = self.series(&binary.rhs, at).await?;
        let matching = binary.matching.clone().unwrap_or_default();
        Ok(self.inquiry.compute(move || pair(&left.samples, &right.samples, &matching)).await?)
    }
}

/// Matchings that pair the series `example` with one that differs in the labels `differing`, each with the text of its fix.
fn corrected_matchings(binary: &Binary, example: &Labels, differing: &[String]) -> Vec<(String, VectorMatching)> {
    let given = binary.matching.clone().unwrap_or_default();
    let mut shared = match given.on {
        true => given.labels.clone(),
        false => example.iter().map(|label| label.name.to_owned()).collect(),
    };
    shared.retain(|label| !differing.contains(label) && !given.include.contains(label));
    let names = if shared.is_empty() { "no label".to_owned() } else { shared.join(", ") };
    let on = VectorMatching { on: true, labels: shared, ..given.clone() };
    let text = format!("Match on {names}");
    if given.on {
        // The user has named labels, and `on ()` would pair series that share none of them.
        return if on.labels.is_empty() { Vec::new() } else { vec![(text, on)] };
    }
    // `ignoring` drops the series that have more labels than the example, and `on` keeps them.
    let mut ignoring = given;
    ignoring.labels.extend_from_slice(differing);
    vec![(format!("Match without {}", differing.join(", ")), ignoring), (text, on)]
}

/// Joins the findings of two alternatives. One working alternative is enough, so the other may lack series.
fn merge_alternatives(left: Vec<Finding>, right: Vec<Finding>) -> Vec<Finding> {
    let is_well = |side: &[Finding]| side.iter().all(|finding| finding.verdict == Verdict::Well);
    let has_working_side = is_well(&left) || is_well(&right);
    left.into_iter().chain(right).filter(|finding| !has_working_side || finding.verdict != Verdict::Absent).collect()
}

fn is_total(expr: &Expr) -> bool {
    let ExprKind::Aggregate(aggregate) = &without_parentheses(expr).kind else { return false };
    let has_groups = aggregate.grouping.without || !aggregate.grouping.labels.is_empty();
    matches!(aggregate.op, AggregateOp::Count | AggregateOp::Sum) && !has_groups
}

fn is_comparison(op: BinaryOp) -> bool {
    use BinaryOp::{Eql, Gte, Gtr, Lss, Lte, Neq};
    matches!(op, Eql | Neq | Lte | Lss | Gte | Gtr)
}

fn is_filter(binary: &Binary) -> bool {
    is_comparison(binary.op) && !binary.return_bool
}

/// The operand of the first call of `scalar` in arithmetic on scalars.
fn operand_of_scalar(expr: &Expr) -> Option<&Expr> {
    match &without_parentheses(expr).kind {
        ExprKind::Call(call) if call.function == "scalar" => call.args.first(),
        ExprKind::Binary(binary) => operand_of_scalar(&binary.lhs).or_else(|| operand_of_scalar(&binary.rhs)),
        ExprKind::Unary(_, inner) => operand_of_scalar(inner),
        _ => None,
    }
}

/// Makes the expression return all series that it could return for other values.
fn remove_conditions(expr: &mut Expr) {
    let take = |operand: &mut Expr| std::mem::replace(operand, number(0.0));
    match &mut expr.kind {
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => remove_conditions(inner),
        ExprKind::Subquery(subquery) => remove_conditions(&mut subquery.expr),
        ExprKind::Call(call) => call.args.iter_mut().for_each(remove_conditions),
        ExprKind::Aggregate(aggregate) => {
            use AggregateOp::{Bottomk, LimitRatio, Limitk, Topk};
            remove_conditions(&mut aggregate.expr);
            // With groups, these remove duplicates that would fail a join.
            if matches!(aggregate.op, Topk | Bottomk | Limitk | LimitRatio) && aggregate.grouping.labels.is_empty() {
                *expr = node(ExprKind::Paren(Box::new(take(&mut aggregate.expr))));
            }
        }
        ExprKind::Binary(binary) => {
            remove_conditions(&mut binary.lhs);
            remove_conditions(&mut binary.rhs);
            let is_scalar = |side: &Expr| side.value_type() == ValueType::Scalar;
            // A join that adds no labels only filters. Unlike the join, `and` allows duplicates on the right.
            let adds_nothing =
                |m: &&mut VectorMatching| m.cardinality == Cardinality::ManyToOne && m.include.is_empty();
            if binary.op == BinaryOp::Unless || is_filter(binary) && is_scalar(&binary.rhs) {
                *expr = take(&mut binary.lhs);
            } else if is_filter(binary) && is_scalar(&binary.lhs) {
                *expr = take(&mut binary.rhs);
            } else if let Some(matching) = binary.matching.as_mut().filter(adds_nothing)
                && matching.fill_left.or(matching.fill_right).is_none()
            {
                matching.cardinality = Cardinality::ManyToMany;
                binary.op = BinaryOp::And;
                binary.return_bool = false;
                *expr = node(ExprKind::Paren(Box::new(take(expr))));
            } else {
                binary.return_bool = is_comparison(binary.op);
            }
        }
        ExprKind::Vector(_) | ExprKind::Matrix(_) | ExprKind::Number(_) | ExprKind::String(_) => {}
    }
}

fn pair(left: &[VectorSample], right: &[VectorSample], matching: &VectorMatching) -> Option<Pairing> {
    let matched = |sample: &VectorSample| {
        let is_listed = |name: &str| matching.labels.iter().any(|label| label == name);
        sample.labels.retain(|name| if matching.on { is_listed(name) } else { !is_listed(name) && name != METRIC_NAME })
    };
    let is_right_many = matching.cardinality == Cardinality::OneToMany;
    let (many, one) = if is_right_many { (right, left) } else { (left, right) };
    let partners: HashMap<Labels, &VectorSample> = one.iter().map(|sample| (matched(sample), sample)).collect();
    let pairs: Vec<_> = many.iter().filter_map(|sample| Some((sample, *partners.get(&matched(sample))?))).collect();
    if !pairs.is_empty() {
        let floats = pairs.iter().filter(|(a, b)| a.histogram.is_none() && b.histogram.is_none());
        let nearest = floats.min_by(|(a, b), (c, d)| distance(a.value, b.value).total_cmp(&distance(c.value, d.value)));
        let nearest = nearest.map(|(sample, partner)| {
            let (left, right) = if is_right_many { (partner, sample) } else { (sample, partner) };
            Pair { labels: sample.labels.clone(), left: left.value, right: right.value }
        });
        return Some(Pairing::Pairs { count: pairs.len(), nearest });
    }
    let [left, right] = [left, right].map(|side| Vec::from_iter(side.iter().take(EXAMPLES_MAX).map(matched)));
    let all = left.iter().flat_map(|left| right.iter().map(move |right| (left, right)));
    let (left, right) = all.min_by_key(|(left, right)| differing_labels(left, right).len())?;
    Some(Pairing::NoPairs { left: left.clone(), right: right.clone() })
}

/// A NaN distance counts as the largest.
fn distance(a: f64, b: f64) -> f64 {
    (a - b).abs()
}

fn false_comparison(part: &Expr, op: BinaryOp, count: usize, nearest: &Pair) -> Finding {
    let Pair { labels, left, right } = nearest;
    let mut shown = [left, right].map(|value| rounded(*value, 4));
    if shown[0] == shown[1] && left != right {
        shown = [left, right].map(|value| format_g(*value));
    }
    let [left, right] = shown;
    let series = match (count, labels.without_metric_name()) {
        (_, labels) if labels.is_empty() => ":".to_owned(),
        (1, labels) => format!(", {labels}:"),
        (_, labels) => format!(". The nearest is {labels}:"),
    };
    let text =
        format!("All is well: the comparison is false for {}{series} {left} is not {op} {right}.", all_series(count));
    Finding::new("comparison", Verdict::Well, part, text)
}

fn all_series(count: usize) -> String {
    if count == 1 { "the only series".to_owned() } else { format!("all {count} series") }
}
