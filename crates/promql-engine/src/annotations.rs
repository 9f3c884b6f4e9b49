//! Warnings and infos of a query. Source: Prometheus `util/annotations`.

mod histograms;
mod monotonicity;

use std::cmp::Reverse;
use std::collections::HashMap;

use promql::ast::Pos;

pub(crate) use histograms::HistogramOperation;
pub(crate) use monotonicity::{BucketCorrections, Corrections};

use super::format::{go_g, go_quote};
use super::wire::{Reader, TaskError, Writer};
use monotonicity::Monotonicity;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Severity {
    /// `PromQL warning: …`
    Warning,
    /// `PromQL info: …`
    Info,
}

/// A warning or info.
#[derive(Clone, Debug, PartialEq)]
pub struct Annotation {
    pub severity: Severity,
    /// The text with `PromQL warning: ` or `PromQL info: `, but without position.
    pub text: String,
    /// The expression that caused it.
    pub pos: Pos,
    /// The expression that had been evaluated when it was added.
    after: Pos,
    monotonicity: Option<Monotonicity>,
    /// Number of occurrences, if the text includes it.
    occurrences: u64,
}

impl Annotation {
    /// Whether the text summarises several occurrences.
    fn is_merged(&self) -> bool {
        self.monotonicity.is_some() || self.occurrences > 0
    }

    /// Orders annotations by time of evaluation: operands come before their operator, from left to right.
    fn turn(&self) -> impl Ord + use<> {
        [self.after, self.pos].map(|pos| (pos.end, Reverse(pos.start)))
    }

    /// The text with ` (line:col)` in `query`, as in the HTTP API.
    pub fn with_position(&self, query: &str) -> String {
        let at = position(self.pos.start, query);
        match &self.monotonicity {
            None if self.occurrences > 1 => format!("{} ({} occurrences) ({at})", self.text, self.occurrences),
            None => format!("{} ({at})", self.text),
            Some(monotonicity) => format!("{}{} ({at})", self.text, monotonicity.details()),
        }
    }
}

/// `line:column` of byte `start`, both counted from 1. Columns count bytes.
fn position(start: usize, query: &str) -> String {
    if query.is_empty() {
        return "unknown position".to_owned();
    }
    let Some(before) = query.as_bytes().get(..start) else { return "invalid position".to_owned() };
    let line = before.iter().filter(|b| **b == b'\n').count() + 1;
    let column = before.iter().rev().take_while(|b| **b != b'\n').count() + 1;
    format!("{line}:{column}")
}

/// A scalar parameter of a function or aggregation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parameter {
    /// Position for annotations.
    pub(crate) pos: Pos,
    /// The whole call. Everything in it is evaluated before the parameter is checked.
    pub(crate) call: Pos,
}

/// A set of annotations with distinct texts.
#[derive(Clone, Debug, Default)]
pub struct Annotations {
    by_text: HashMap<String, Annotation>,
}

impl Annotations {
    pub fn is_empty(&self) -> bool {
        self.by_text.is_empty()
    }

    /// Whether one of them summarises occurrences at several steps. Its text cannot be made from parts of a query.
    pub fn has_summary(&self) -> bool {
        self.by_text.values().any(Annotation::is_merged)
    }

    /// Whether all of `other` are among these, with the same positions.
    pub fn includes(&self, other: &Annotations) -> bool {
        other.by_text.iter().all(|(text, annotation)| self.by_text.get(text) == Some(annotation))
    }

    /// Moves all positions, for an expression that begins at byte `start` of a longer text.
    pub fn shift(&mut self, start: usize) {
        for annotation in self.by_text.values_mut() {
            for pos in [&mut annotation.pos, &mut annotation.after] {
                *pos = Pos { start: pos.start + start, end: pos.end + start };
            }
        }
    }

    /// The annotations of one severity, ordered by text.
    pub fn with_severity(&self, severity: Severity) -> Vec<&Annotation> {
        let mut out: Vec<&Annotation> = self.by_text.values().filter(|a| a.severity == severity).collect();
        out.sort_by(|a, b| a.text.cmp(&b.text));
        out
    }

    /// Texts with positions, as in the HTTP API: at most `max`, followed by the number of omitted ones.
    pub fn render(&self, severity: Severity, query: &str, max: usize) -> Vec<String> {
        let all = self.with_severity(severity);
        let mut out: Vec<String> = all.iter().take(max).map(|a| a.with_position(query)).collect();
        if all.len() > max {
            let word = match severity {
                Severity::Warning => "warning",
                Severity::Info => "info",
            };
            out.push(format!("{} more {word} annotations omitted", all.len() - max));
        }
        out
    }

    /// Adds an annotation. As Prometheus: of two with the same text, the one evaluated last is kept. Those that
    /// summarise occurrences are merged, with the position of the one evaluated first.
    fn add(&mut self, annotation: Annotation) {
        match self.by_text.get_mut(&annotation.text) {
            None => {
                self.by_text.insert(annotation.text.clone(), annotation);
            }
            Some(known) => {
                let turn = annotation.turn();
                let known_turn = known.turn();
                if turn != known_turn && (turn > known_turn) != known.is_merged() {
                    (known.pos, known.after) = (annotation.pos, annotation.after);
                }
                known.occurrences += annotation.occurrences;
                if let (Some(a), Some(b)) = (&mut known.monotonicity, annotation.monotonicity) {
                    a.merge(b);
                }
            }
        }
    }

    pub(crate) fn merge(&mut self, other: Annotations) {
        for (_, annotation) in other.by_text {
            self.add(annotation);
        }
    }

    fn warning(&mut self, pos: Pos, text: String) {
        self.warning_of(Parameter { pos, call: pos }, text);
    }

    fn warning_of(&mut self, parameter: Parameter, text: String) {
        let text = format!("PromQL warning: {text}");
        let severity = Severity::Warning;
        let Parameter { pos, call: after } = parameter;
        self.add(Annotation { severity, text, pos, after, monotonicity: None, occurrences: 0 });
    }

    fn info(&mut self, pos: Pos, text: String) {
        let text = format!("PromQL info: {text}");
        self.add(Annotation { severity: Severity::Info, text, pos, after: pos, monotonicity: None, occurrences: 0 });
    }

    /// A quantile outside of [0, 1].
    pub(crate) fn invalid_quantile(&mut self, parameter: Parameter, q: f64) {
        self.warning_of(parameter, format!("quantile value should be between 0 and 1, got {}", go_g(q)));
    }

    /// A ratio outside of [-1, 1].
    pub(crate) fn invalid_ratio(&mut self, parameter: Parameter, r: f64, to: f64) {
        let r = go_g(r);
        let to = go_g(to);
        self.warning_of(parameter, format!("ratio value should be between -1 and 1, got {r}, capping to {to}"));
    }

    /// A bucket without a usable `le`.
    pub(crate) fn bad_bucket_label(&mut self, pos: Pos, metric_name: &str, value: &str) {
        let text = format!("bucket label \"le\" is missing or has a malformed value of {}", go_quote(value));
        self.warning(pos, for_metric(text, metric_name));
    }

    /// `sort` in a range query. Of several, the outermost is reported, because it is evaluated last.
    pub(crate) fn sort_in_range_query(&mut self, pos: Pos) {
        let text = "sort is ineffective for range queries since results are always ordered by labels";
        self.by_text.remove(&format!("PromQL warning: {text}"));
        self.warning(pos, text.to_owned());
    }

    /// `rate` of a metric whose name is not that of a counter.
    pub(crate) fn possible_non_counter(&mut self, pos: Pos, metric_name: &str) {
        let name = go_quote(metric_name);
        self.info(
            pos,
            format!("metric might not be a counter, name does not end in _total/_sum/_count/_bucket: {name}"),
        );
    }

    /// `rate` of a metric whose type is not counter.
    pub(crate) fn possible_non_counter_type(&mut self, pos: Pos, metric_name: &str, metric_type: &str) {
        let name = go_quote(metric_name);
        let found = go_quote(metric_type);
        self.info(
            pos,
            format!(
                "metric might not be a counter, __type__ label is not set to \"counter\" or \"histogram\", got \
                 {found}: {name}"
            ),
        );
    }

    /// A start timestamp before the previous sample, although that sample has another start; `count` times.
    pub(crate) fn start_time_overlap(&mut self, pos: Pos, metric_name: &str, count: u64) {
        let text = "PromQL warning: sample has start time that overlaps with previous sample timestamp for metric";
        let text = format!("{text} {}", go_quote(metric_name));
        self.add(Annotation {
            severity: Severity::Warning,
            text,
            pos,
            after: pos,
            monotonicity: None,
            occurrences: count,
        });
    }
}

impl Annotations {
    /// Encodes the annotations of pipelines. They have no monotonicity details, because only nodes of the tree correct
    /// histograms.
    pub(crate) fn put(&self, out: &mut Writer) {
        out.index(self.by_text.len());
        for Annotation { severity, text, pos, after, monotonicity, occurrences } in self.by_text.values() {
            debug_assert!(monotonicity.is_none());
            out.bool(*severity == Severity::Warning);
            out.bytes(text.as_bytes());
            [pos.start, pos.end, after.start, after.end].into_iter().for_each(|at| out.index(at));
            out.u64(*occurrences);
        }
    }

    pub(crate) fn get(from: &mut Reader<'_>) -> Result<Annotations, TaskError> {
        let mut by_text = HashMap::new();
        for _ in 0..from.length()? {
            let annotation = Annotation {
                severity: if from.bool()? { Severity::Warning } else { Severity::Info },
                text: from.text()?.to_owned(),
                pos: Pos { start: from.index(usize::MAX)?, end: from.index(usize::MAX)? },
                after: Pos { start: from.index(usize::MAX)?, end: from.index(usize::MAX)? },
                monotonicity: None,
                occurrences: from.count()?,
            };
            by_text.insert(annotation.text.clone(), annotation);
        }
        Ok(Annotations { by_text })
    }
}

fn for_metric(text: String, metric_name: &str) -> String {
    if metric_name.is_empty() { text } else { format!("{text} for metric name {}", go_quote(metric_name)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::column::Grid;

    #[test]
    fn annotations_are_unique_and_have_a_position() {
        let mut all = Annotations::default();
        all.possible_non_counter(Pos { start: 5, end: 10 }, "x");
        all.possible_non_counter(Pos { start: 20, end: 25 }, "x");
        let pos = Pos { start: 2, end: 3 };
        all.invalid_quantile(Parameter { pos, call: pos }, 2.0);
        assert_eq!(
            all.render(Severity::Info, "rate(x[5m])\n + rate(x[5m])", 10),
            [
                "PromQL info: metric might not be a counter, name does not end in _total/_sum/_count/_bucket: \"x\" (2:9)"
            ]
        );
        assert_eq!(
            all.render(Severity::Warning, "quantile", 0),
            ["1 more warning annotations omitted"],
            "beyond the maximum, only the number is listed"
        );
    }

    #[test]
    fn nested_annotations_have_the_position_of_the_outer_expression() {
        let mut all = Annotations::default();
        let outer = Pos { start: 4, end: 20 };
        let inner = Pos { start: 9, end: 20 };
        let beside = Pos { start: 5, end: 8 };
        for pos in [inner, outer, inner, beside] {
            all.ignored_in_aggregation(pos, "min");
        }
        assert_eq!(
            all.render(Severity::Info, "min(x * min((((((((y)", 10),
            ["PromQL info: ignored histogram in min aggregation (1:5)"]
        );
    }

    #[test]
    fn overlapping_start_times_are_counted_at_the_first_position() {
        let mut all = Annotations::default();
        all.start_time_overlap(Pos { start: 3, end: 4 }, "x", 1);
        all.start_time_overlap(Pos { start: 8, end: 9 }, "x", 2);
        let text = all.render(Severity::Warning, "abcd + efgh", 10).remove(0);
        assert!(text.ends_with(r#""x" (3 occurrences) (1:4)"#), "{text}");
    }

    #[test]
    fn monotonicity_annotations_are_merged() {
        let mut all = Annotations::default();
        for (start, at, (bucket_min, bucket_max, diff_max)) in [(3, 60_000, (1.0, 2.0, 0.5)), (8, 0, (0.5, 1.0, 12.25))]
        {
            let mut corrections = Corrections::new(Pos { start, end: start + 1 }, Grid::new(at, at, 1));
            corrections.note("", 0, BucketCorrections { bucket_min, bucket_max, diff_max });
            all.forced_monotonicity(corrections);
        }
        let text = all.render(Severity::Info, "abcd + efgh", 10).remove(0);
        assert!(
            text.ends_with(
                ", from buckets 0.5 to 2, with a max diff of 12, over 2 samples from 1970-01-01T00:00:00Z to \
                 1970-01-01T00:01:00Z (1:4)"
            ),
            "{text}"
        );
    }
}
