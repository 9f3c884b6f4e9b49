//! Rewritten queries for cases in which Prometheus 3.14 panics (which it reports as an error).

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::{Map, Value};

use super::grammar::{Choice, Expression};
use super::responses::{self, FullResponse, When};
use super::samples::{BASE_MS, LENGTH_MS};
use super::{FREE, Servers, Tally, strictness};

/// An empty label name for `histogram_quantiles`. The grammar writes these characters nowhere else.
pub(crate) const UNNAMED: &str = "''";
/// The label selector of `info()` with a modifier. The grammar writes these characters nowhere else.
pub(crate) const PINNED_LABELS: &str = "{zone=\"z1\"} @ end()";
const REPLACEMENTS: [(&str, &str); 2] = [(UNNAMED, "'A'"), (PINNED_LABELS, "{zone=\"z1\"}")];
/// Replaces the empty label name. It sorts before all other labels, as the empty name does, so that ties are broken alike.
const NAME: &str = "A";

impl Servers<'_> {
    /// Whether our result for an expression with which Prometheus panics is right. Prometheus panics if
    /// - it does not support the parameter of an aggregation: Narthex must return an error, too;
    /// - the metric name is dropped from series with an empty label name: the label gets a name for the comparison;
    /// - the label selector of `info()` has `@`, which has no effect there: it is removed for the comparison;
    /// - a plain `anchored` or `smoothed` selector matches a series without samples: each series is compared by itself.
    pub(super) fn agrees_after_rewriting(
        &mut self,
        expression: &Expression,
        when: When,
        ours: &FullResponse,
        tally: &mut Tally,
    ) -> Result<bool> {
        let other = rewritten(expression);
        if other.text != expression.text {
            // This counts a difference between the results of the rewritten expression.
            self.compare(&other, when, tally)?;
            let again = responses::run_query(&mut self.ours, &other.text, when)?.with_label_renamed(NAME, "");
            // `limit_ratio` chooses series by a hash that includes label names.
            let is_chosen_by_name = ["limit_ratio(", UNNAMED].iter().all(|part| expression.text.contains(part));
            return Ok(is_chosen_by_name || responses::difference(ours, &again, FREE).is_none());
        }
        if ours.is_error() {
            return Ok(ours.status == 422);
        }
        match expression.text.rfind('[').map(|at| expression.text.split_at(at)) {
            Some((selector, window)) => self.agrees_per_series(selector, window, when, ours),
            None => Ok(false),
        }
    }

    /// Whether both agree on a range selector for each series by itself. Prometheus may panic if our result is empty.
    fn agrees_per_series(&mut self, selector: &str, window: &str, when: When, ours: &FullResponse) -> Result<bool> {
        let end = e2e::api::seconds(BASE_MS + LENGTH_MS);
        let all = format!("last_over_time({selector}[{LENGTH_MS}ms] @ {end})");
        let all = responses::run_query(&mut self.theirs, &all, when)?;
        let all: Vec<&Map<String, Value>> = all.series().filter_map(|one| one["metric"].as_object()).collect();
        let names: BTreeSet<&String> = all.iter().flat_map(|metric| metric.keys()).collect();
        let mut found = 0;
        for metric in all {
            let matcher = |name: &&String| format!("{name:?}={}", metric.get(*name).unwrap_or(&Value::from("")));
            let matchers: Vec<String> = names.iter().map(matcher).collect();
            let one = Expression { text: format!("{{{}}}{window}", matchers.join(",")), ..Expression::default() };
            let (ours, theirs) = self.query_both(&one.text, when)?;
            let is_alike = match theirs.has_panicked() {
                true => ours.is_empty(),
                false => responses::difference(&ours, &theirs, strictness(self.language, &one, when)).is_none(),
            };
            if !is_alike {
                return Ok(false);
            }
            found += ours.series().count();
        }
        Ok(found == ours.series().count())
    }
}

/// An equivalent expression with which Prometheus does not panic.
fn rewritten(expression: &Expression) -> Expression {
    let other = |text: &str| REPLACEMENTS.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    let choices = expression.choices.iter();
    let choices =
        choices.map(|choice| Choice { text: other(&choice.text), vector: other(&choice.vector), ..choice.clone() });
    Expression { text: other(&expression.text), choices: choices.collect(), ..expression.clone() }
}
