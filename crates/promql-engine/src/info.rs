//! `info()` adds labels of info series (`target_info`) to the series of the same target.
//!
//! Source: Prometheus `promql/info.go` at v3.14.0.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use model::{Labels, LabelsBuilder, METRIC_NAME, MatchOp, Matcher, TimestampMs};

use super::column::{ABSENT, Grid, is_absent};
use super::error::QueryError;
use super::limits::{Budget, Ticker};
use super::merge_sort::sort_by_labels;
use super::node::Node;
use super::row::{Key, Row, any_at_step, merge_rows};

/// The labels that identify a target.
const IDENTIFYING: [&str; 2] = ["instance", "job"];

/// `info(v, {…})`
#[derive(Clone, Debug)]
pub(crate) struct InfoNode {
    pub(crate) input: Node,
    /// The pipeline that returns the sample time of each info series at each step.
    pub(crate) pipeline: usize,
    /// Matchers for the names of info series.
    pub(crate) names: Vec<Matcher>,
    /// Matchers for the labels to add, by label name. Empty for all labels.
    pub(crate) data: BTreeMap<String, Vec<Matcher>>,
    pub(crate) grid: Grid,
}

/// The matchers for names of info series. If all are negative, the name must also end in `_info`.
pub(crate) fn name_matchers(written: Vec<Matcher>) -> Vec<Matcher> {
    let is_positive = |m: &Matcher| matches!(m.op(), MatchOp::Equal | MatchOp::Regex);
    if written.is_empty() {
        return vec![Matcher::equal(METRIC_NAME, "target_info")];
    }
    if written.iter().any(is_positive) {
        return written;
    }
    let mut names = vec![Matcher::new(METRIC_NAME, MatchOp::Regex, ".+_info").expect("a valid expression")];
    names.extend(written);
    names
}

pub(crate) struct Enrichment<'a> {
    pub(crate) ticker: &'a mut Ticker,
    pub(crate) budget: &'a Budget,
}

/// Adds labels of `infos` to `rows`.
pub(crate) fn evaluate(
    node: &InfoNode,
    rows: Vec<Row>,
    infos: Vec<Row>,
    env: &mut Enrichment<'_>,
) -> Result<Vec<Row>, QueryError> {
    let is_info = |row: &Row| {
        let name = row.key.labels.get(METRIC_NAME).unwrap_or("");
        node.names.iter().all(|m| m.matches(name))
    };
    let mut ignored = Vec::with_capacity(rows.len());
    for row in &rows {
        env.ticker.tick(1)?;
        ignored.push(is_info(row));
    }
    let infos = matching_infos(&rows, &ignored, infos, env.ticker)?;
    if let Some(info) = infos.iter().find(|info| !info.hists.is_empty()) {
        return Err(QueryError::InfoHistogram(info.key.labels.clone()));
    }
    let any_row = any_at_step(&rows, node.grid.count, env.ticker)?;
    let mut first = FirstError::default();
    let newest = Newest::collect(&infos, &any_row, &mut first, env.ticker)?;
    let mut out = Vec::new();
    let mut cost = 0;
    for (row, ignored) in rows.iter().zip(ignored) {
        env.ticker.tick(node.grid.count)?;
        if ignored {
            let key = Key::derived_from(&row.key, row.key.labels.clone(), false);
            out.push(Row { key, ..row.clone() });
            continue;
        }
        for enriched in enrich(node, row, &infos, &newest, &mut first) {
            cost += enriched.view().cost();
            env.budget.check_extra(cost)?;
            out.push(enriched);
        }
    }
    let Some((step, error)) = first.0 else { return merge_rows(out, env.ticker) };
    // An error at an earlier step takes precedence over one at `step`.
    for row in &mut out {
        row.values[step..].fill(ABSENT);
        row.hists.retain(|i| i < step);
    }
    merge_rows(out, env.ticker)?;
    Err(error)
}

/// The error at the earliest step, because Prometheus evaluates step by step. Of several at one step, the first is
/// kept.
#[derive(Default)]
struct FirstError(Option<(usize, QueryError)>);

impl FirstError {
    fn note(&mut self, step: usize, error: impl FnOnce() -> QueryError) {
        if self.0.as_ref().is_none_or(|(first, _)| step < *first) {
            self.0 = Some((step, error()));
        }
    }
}

/// The info series whose identifying labels occur in any row.
fn matching_infos(
    rows: &[Row],
    ignored: &[bool],
    mut infos: Vec<Row>,
    ticker: &mut Ticker,
) -> Result<Vec<Row>, QueryError> {
    let mut any = false;
    for name in IDENTIFYING {
        let mut values: HashSet<&str> = HashSet::new();
        for (row, _) in rows.iter().zip(ignored).filter(|(_, ignored)| !**ignored) {
            ticker.tick(1)?;
            values.extend(row.key.labels.get(name));
        }
        if !values.is_empty() {
            any = true;
            infos.retain(|info| info.key.labels.get(name).is_some_and(|value| values.contains(value)));
        }
    }
    if !any {
        infos.clear();
    }
    sort_by_labels(&mut infos, ticker, |info| &info.key.labels)?;
    Ok(infos)
}

/// At each step, the info series with the newest sample for each name and target.
struct Newest<'a> {
    /// By name, then by target: index of the info series plus one, or 0.
    by_name: BTreeMap<&'a str, HashMap<Labels, Vec<u32>>>,
}

impl<'a> Newest<'a> {
    /// Two samples with the same timestamp are an error at steps at which `any_row` is true.
    fn collect(
        infos: &'a [Row],
        any_row: &[bool],
        first: &mut FirstError,
        ticker: &mut Ticker,
    ) -> Result<Newest<'a>, QueryError> {
        let mut by_name: BTreeMap<&str, HashMap<Labels, Vec<u32>>> = BTreeMap::new();
        for (number, info) in (1u32..).zip(infos) {
            ticker.tick(any_row.len())?;
            let targets = by_name.entry(info.key.labels.get(METRIC_NAME).unwrap_or("")).or_default();
            let target = info.key.labels.only(&IDENTIFYING);
            let column = targets.entry(target).or_insert_with(|| vec![0; any_row.len()]);
            for (i, slot) in column.iter_mut().enumerate() {
                let at = info.values[i];
                if is_absent(at) {
                    continue;
                }
                let Some(known) = (*slot as usize).checked_sub(1).map(|known| &infos[known]) else {
                    *slot = number;
                    continue;
                };
                if at > known.values[i] {
                    *slot = number;
                } else if at == known.values[i] && any_row[i] {
                    first.note(i, || duplicate(known, info, at));
                }
            }
        }
        Ok(Newest { by_name })
    }
}

#[expect(clippy::cast_possible_truncation, reason = "a timestamp that came from milliseconds")]
fn duplicate(existing: &Row, new: &Row, at: f64) -> QueryError {
    let at = TimestampMs(at as i64);
    let labels = |row: &Row| row.key.labels.clone();
    QueryError::DuplicateInfo { existing: labels(existing), existing_at: at, new: labels(new), new_at: at }
}

/// The rows for one input row, up to the first error. There are several if the labels of its info series change.
fn enrich(node: &InfoNode, row: &Row, infos: &[Row], newest: &Newest<'_>, first: &mut FirstError) -> Vec<Row> {
    let target = row.key.labels.only(&IDENTIFYING);
    let columns: Vec<&Vec<u32>> = newest.by_name.values().filter_map(|targets| targets.get(&target)).collect();
    // Keyed by the info series that were joined.
    let mut row_by_infos: HashMap<Vec<u32>, Option<usize>> = HashMap::new();
    let mut rows: Vec<Row> = Vec::new();
    let mut joined = Vec::with_capacity(columns.len());
    for i in (0..row.values.len()).filter(|i| row.view().has(*i)) {
        joined.clear();
        joined.extend(columns.iter().map(|column| column[i]).filter(|number| *number > 0));
        let at = match row_by_infos.get(&joined) {
            Some(at) => *at,
            None => {
                let series = joined.iter().map(|number| &infos[*number as usize - 1].key.labels);
                let labels = match labels_of(node, &row.key.labels, series) {
                    Ok(labels) => labels,
                    Err(error) => {
                        first.note(i, || error);
                        break;
                    }
                };
                let at = labels.map(|labels| {
                    let values = vec![ABSENT; row.values.len()].into_boxed_slice();
                    rows.push(Row::from_floats(Key::derived_from(&row.key, labels, false), values));
                    rows.len() - 1
                });
                row_by_infos.insert(joined.clone(), at);
                at
            }
        };
        let Some(at) = at else { continue };
        match row.hists.get(i) {
            Some(h) => rows[at].hists.set(i, row.values.len(), Arc::clone(h)),
            None => rows[at].values[i] = row.values[i],
        }
    }
    rows.retain(|row| row.view().any());
    rows
}

/// `base` with the labels of info series. `None` if matchers require a label that they do not have.
fn labels_of<'a>(
    node: &InfoNode,
    base: &Labels,
    infos: impl Iterator<Item = &'a Labels>,
) -> Result<Option<Labels>, QueryError> {
    let mut added = LabelsBuilder::default();
    let mut any = false;
    for info in infos {
        any = true;
        for label in info.iter().filter(|label| label.name != METRIC_NAME) {
            if !node.data.is_empty() && !node.data.contains_key(label.name) {
                continue;
            }
            let known = added.get(label.name);
            if !known.is_empty() && known != label.value {
                return Err(QueryError::ConflictingInfoLabel(label.name.to_owned()));
            }
            if base.get(label.name).is_none() {
                added.set(label.name, label.value);
            }
        }
    }
    if !any && !node.data.values().flatten().all(Matcher::matches_empty) {
        return Ok(None);
    }
    let mut builder = LabelsBuilder::from_labels(base);
    added.iter().for_each(|(name, value)| {
        builder.set(name, value);
    });
    Ok(Some(builder.build()))
}
