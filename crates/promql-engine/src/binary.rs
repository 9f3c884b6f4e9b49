//! Operators between two vectors. Rows are matched by labels once, not per step.
//!
//! Source: Prometheus `VectorBinop`, `VectorAnd`, `VectorOr`, `VectorUnless`, `resultMetric` of `promql/engine.go`.

mod fill;

use fill::{Fills, MatchedSteps, Pair};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use model::{Labels, LabelsWriter};
use promql::ast::{BinaryOp, Cardinality, VectorMatching};

use super::aggregate::{Grouper, selected_labels};
use super::annotations::Annotations;
use super::column::{ABSENT, any_present, is_absent};
use super::elements::{self, Element, Operand};
use super::error::QueryError;
use super::hists::Hists;
use super::limits::{Budget, Ticker, column_cost};
use super::math::{self, Keep, binary_columns};
use super::merge_sort::sort_by;
use super::narrow::check_assumed;
use super::node::{BinaryNode, Groups};
use super::row::{Key, METADATA_LABELS, Row, any_at_step, merge_rows, sort_in_storage_order};

/// Settings and shared state of a join.
pub(crate) struct Join<'a> {
    pub(crate) delayed: bool,
    /// Whether the left and the right rows are in Prometheus' order.
    pub(crate) in_order: [bool; 2],
    /// Whether other partitions contain rows of the same join.
    pub(crate) is_partition: bool,
    pub(crate) annotations: &'a mut Annotations,
    pub(crate) ticker: &'a mut Ticker,
    pub(crate) budget: &'a Budget,
}

/// Evaluates the operator over the rows of both sides.
pub(crate) fn evaluate(
    node: &BinaryNode,
    lhs: Vec<Row>,
    rhs: Vec<Row>,
    join: &mut Join<'_>,
) -> Result<Vec<Row>, QueryError> {
    check_assumed(&node.assumed[0], &lhs, join.ticker)?;
    check_assumed(&node.assumed[1], &rhs, join.ticker)?;
    let n = node.grid.count;
    let mut lhs = lhs;
    let mut rhs = rhs;
    let has_hists = || lhs.iter().chain(&rhs).any(|row| !row.hists.is_empty());
    // Annotations depend on the order of pairs.
    if sorts_input(node) || !math::is_set(node.op) && has_hists() {
        let [left_in_order, right_in_order] = std::mem::replace(&mut join.in_order, [true, true]);
        if !left_in_order {
            sort_in_storage_order(&mut lhs, join.ticker)?;
        }
        if !right_in_order {
            sort_in_storage_order(&mut rhs, join.ticker)?;
        }
    }
    let mut grouper = Grouper::new(&Groups { without: !node.matching.on, names: sorted(&node.matching.labels) }, true);
    let mut groups_of = |rows: &[Row]| -> Result<Vec<usize>, QueryError> {
        let mut groups = Vec::with_capacity(rows.len());
        for row in rows {
            join.ticker.tick(1)?;
            groups.push(grouper.find(&row.key));
        }
        Ok(groups)
    };
    let left_groups = groups_of(&lhs)?;
    let right_groups = groups_of(&rhs)?;
    let rows = match node.op {
        BinaryOp::And => {
            let present = presence(&rhs, &right_groups, n, join.ticker)?;
            filter(lhs, &left_groups, &present, true, join.ticker)?
        }
        BinaryOp::Unless => {
            let present = presence(&rhs, &right_groups, n, join.ticker)?;
            filter(lhs, &left_groups, &present, false, join.ticker)?
        }
        BinaryOp::Or => {
            let present = presence(&lhs, &left_groups, n, join.ticker)?;
            let mut rows = lhs;
            rows.extend(filter(rhs, &right_groups, &present, false, join.ticker)?);
            rows
        }
        _ => {
            let sides = Sides::new(node, (lhs, left_groups), (rhs, right_groups), join.ticker)?;
            sides.match_all(node, join)?
        }
    };
    // As Prometheus: with delayed name removal, an instant query checks for duplicate labels only at the end.
    if join.delayed && node.grid.is_instant { Ok(rows) } else { merge_rows(rows, join.ticker) }
}

/// Whether the join sorts its input into Prometheus' order. This is needed at a single instant if the result has rows
/// of both sides. Over several steps, Prometheus collects rows in a map, and their order is undefined.
pub(crate) fn sorts_input(node: &BinaryNode) -> bool {
    node.grid.is_instant && (node.op == BinaryOp::Or || node.matching.fill_left.is_some())
}

fn sorted(names: &[String]) -> Vec<String> {
    let mut names = names.to_vec();
    names.sort_unstable();
    names.dedup();
    names
}

/// For each group, the steps at which any row has a value.
fn presence(
    rows: &[Row],
    groups: &[usize],
    n: usize,
    ticker: &mut Ticker,
) -> Result<HashMap<usize, Vec<bool>>, QueryError> {
    let mut present: HashMap<usize, Vec<bool>> = HashMap::new();
    for (row, group) in rows.iter().zip(groups) {
        ticker.tick(n)?;
        let steps = present.entry(*group).or_insert_with(|| vec![false; n]);
        steps.iter_mut().zip(&row.values).for_each(|(s, v)| *s |= !is_absent(*v));
        row.hists.iter().for_each(|(i, _)| steps[i] = true);
    }
    Ok(present)
}

/// Keeps values at steps at which the row's group is present, or absent if `wanted` is false.
fn filter(
    rows: Vec<Row>,
    groups: &[usize],
    present: &HashMap<usize, Vec<bool>>,
    wanted: bool,
    ticker: &mut Ticker,
) -> Result<Vec<Row>, QueryError> {
    let mut kept = Vec::new();
    for (mut row, group) in rows.into_iter().zip(groups) {
        ticker.tick(row.values.len())?;
        match present.get(group) {
            None if wanted => continue,
            None => {}
            Some(steps) => {
                for (v, s) in row.values.iter_mut().zip(steps) {
                    *v = if *s == wanted { *v } else { ABSENT };
                }
                row.hists.retain(|i| steps[i] == wanted);
            }
        }
        if row.view().any() {
            kept.push(row);
        }
    }
    Ok(kept)
}

/// The two sides of an arithmetic or comparison operator. `many` is the left side, or the right one with
/// `group_right`.
struct Sides {
    many: Vec<Row>,
    many_groups: Vec<usize>,
    one: Vec<Row>,
    one_groups: Vec<usize>,
    /// Indexes into `one` by group.
    one_of: HashMap<usize, Vec<usize>>,
    swapped: bool,
}

impl Sides {
    fn new(
        node: &BinaryNode,
        lhs: (Vec<Row>, Vec<usize>),
        rhs: (Vec<Row>, Vec<usize>),
        ticker: &mut Ticker,
    ) -> Result<Sides, QueryError> {
        let swapped = node.matching.cardinality == Cardinality::OneToMany;
        let ((many, many_groups), (one, one_groups)) = if swapped { (rhs, lhs) } else { (lhs, rhs) };
        let mut one_of: HashMap<usize, Vec<usize>> = HashMap::new();
        for (at, group) in one_groups.iter().enumerate() {
            ticker.tick(1)?;
            one_of.entry(*group).or_default().push(at);
        }
        Ok(Sides { many, many_groups, one, one_groups, one_of, swapped })
    }

    /// Joins the sides. If several steps have errors, the first one is returned, as in Prometheus.
    fn match_all(&self, node: &BinaryNode, join: &mut Join<'_>) -> Result<Vec<Row>, QueryError> {
        let in_order = join.in_order[usize::from(!self.swapped)];
        let duplicate = self.first_duplicate(node, in_order, join)?;
        let steps = match &duplicate {
            Some((0, _)) => return Err(duplicate.expect("just matched").1),
            Some((step, _)) => *step,
            None => node.grid.count,
        };
        let (mut rows, conflict) = match (self.operate(node, steps, join), duplicate) {
            (Ok((rows, conflict)), duplicate) => (rows, conflict.or(duplicate)),
            // With a many-to-many match the number of pairs may exceed the limit, but the match is the actual error.
            (Err(QueryError::TooManySamples), Some((_, error))) => return Err(error),
            (Err(error), _) => return Err(error),
        };
        let Some((step, error)) = conflict else { return Ok(rows) };
        for row in &mut rows {
            row.values[step..].fill(ABSENT);
            row.hists.retain(|i| i < step);
        }
        merge_rows(rows, join.ticker).and(Err(error))
    }

    /// Finds the first step at which the "one" side has two rows of a group and the "many" side has any row. The
    /// error names the first two in Prometheus' order.
    fn first_duplicate(
        &self,
        node: &BinaryNode,
        in_order: bool,
        join: &mut Join<'_>,
    ) -> Result<Option<(usize, QueryError)>, QueryError> {
        let ticker = &mut *join.ticker;
        if self.one_of.len() == self.one.len() {
            return Ok(None);
        }
        let mut duplicates = Vec::new();
        for (at, group) in self.one_groups.iter().enumerate() {
            ticker.tick(1)?;
            if self.ones(*group).len() > 1 {
                duplicates.push(at);
            }
        }
        let labels = |at: usize| &self.one[at].key.labels;
        if !in_order {
            let sort_key = |at: usize| self.one[at].key.storage_labels();
            sort_by(&mut duplicates, ticker, |a, b| sort_key(*a).cmp(sort_key(*b)))?;
        }
        let is_filled = node.matching.fill_left.is_some() || node.matching.fill_right.is_some();
        let n = node.grid.count;
        let has_many = if is_filled || join.is_partition { vec![true; n] } else { any_at_step(&self.many, n, ticker)? };
        let mut seen: HashMap<usize, usize> = HashMap::new();
        for (i, _) in has_many.iter().enumerate().filter(|(_, has_many)| **has_many) {
            seen.clear();
            for at in &duplicates {
                ticker.tick(1)?;
                if !self.one[*at].view().has(i) {
                    continue;
                }
                if let Some(first) = seen.insert(self.one_groups[*at], *at) {
                    let error = QueryError::ManyToMany {
                        group: match_labels(labels(*at), &node.matching),
                        side: if self.swapped { "left" } else { "right" },
                        first: labels(*at).clone(),
                        second: labels(first).clone(),
                    };
                    return Ok(Some((i, error)));
                }
            }
        }
        Ok(None)
    }

    /// Indexes of the "one" side's rows in a group.
    fn ones(&self, group: usize) -> &[usize] {
        self.one_of.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Computes the rows of all pairs. Also returns the earliest of the first `steps` at which two pairs give the
    /// same result, with the error.
    fn operate(
        &self,
        node: &BinaryNode,
        steps: usize,
        join: &mut Join<'_>,
    ) -> Result<(Vec<Row>, Option<(usize, QueryError)>), QueryError> {
        let keep = match (node.return_bool, math::is_comparison(node.op)) {
            (true, _) => Keep::Bool,
            (false, true) => Keep::Left,
            (false, false) => Keep::Result,
        };
        let one_to_one = node.matching.cardinality == Cardinality::OneToOne;
        let mut matches = Matches { one_to_one, steps, conflict: None, taken: HashMap::new() };
        let mut rows_per_group: HashMap<usize, u32> = HashMap::new();
        for group in &self.many_groups {
            join.ticker.tick(1)?;
            *rows_per_group.entry(*group).or_default() += 1;
        }
        let mut work = JoinOutput {
            keep,
            labels: ResultLabels::new(node, join.delayed),
            column: vec![ABSENT; node.grid.count],
            notes: Vec::new(),
            cost: 0,
            out: Vec::new(),
        };
        let fills = Fills::new(self, node, join.ticker)?;
        let mut matched_steps = MatchedSteps::default();
        for pair in fills.pairs(self) {
            let has_duplicates =
                rows_per_group.get(&pair.group).is_some_and(|n| *n > 1) || self.ones(pair.group).len() > 1;
            let group = pair.group;
            let matched = self.pair(node, pair, has_duplicates.then_some(&mut matches), &mut work, join)?;
            if node.matching.fill_left.is_some() {
                matched_steps.note(group, matched.into_iter());
            }
        }
        let fill_rows = matched_steps.fill_rows(self, node, join.ticker)?;
        for ((one, group), many) in self.one.iter().zip(&self.one_groups).zip(&fill_rows) {
            if let Some(many) = many {
                let pair = Pair { many, one, group: *group };
                self.pair(node, pair, Some(&mut matches), &mut work, join)?;
            }
        }
        work.notes.into_iter().flatten().for_each(|notes| join.annotations.merge(notes));
        Ok((work.out, matches.conflict))
    }

    /// Adds the row of a pair if it has any value. Returns the steps at which the operands matched.
    fn pair(
        &self,
        node: &BinaryNode,
        Pair { many, one, group }: Pair<'_>,
        matches: Option<&mut Matches>,
        work: &mut JoinOutput,
        join: &mut Join<'_>,
    ) -> Result<Vec<bool>, QueryError> {
        #[cfg(test)]
        super::work::note(|work| work.pairs += 1);
        join.ticker.tick(node.grid.count)?;
        let labels = work.labels.for_pair(&many.key.labels, &one.key.labels);
        let (lhs, rhs) = if self.swapped { (one, many) } else { (many, one) };
        let mut hists = Hists::default();
        let mut matched = Vec::new();
        if lhs.hists.is_empty() && rhs.hists.is_empty() && !math::is_trim(node.op) {
            if matches.is_some() || node.matching.fill_left.is_some() {
                matched.extend(many.values.iter().zip(&one.values).map(|(a, b)| !is_absent(*a) && !is_absent(*b)));
            }
            binary_columns(node.op, work.keep, &lhs.values, &rhs.values, &mut work.column);
        } else {
            matched = mixed_columns(node, lhs, rhs, work, &mut hists);
        }
        if let Some(matches) = matches {
            matches.note(group, &labels, matched.iter().copied())?;
        }
        if any_present(&work.column) || !hists.is_empty() {
            work.cost += column_cost(hists.weight(), node.grid.count);
            join.budget.check_extra(work.cost)?;
            let mut key = Key::derived_from(&many.key, labels, node.return_bool && join.delayed);
            key.was_dropped = node.return_bool;
            work.out.push(Row { key, values: work.column.as_slice().into(), hists });
        }
        Ok(matched)
    }
}

/// Output and buffers of a join.
struct JoinOutput {
    keep: Keep,
    labels: ResultLabels,
    /// Values of the current pair.
    column: Vec<f64>,
    /// The last annotations of each step. As Prometheus: it reports only these.
    notes: Vec<Option<Annotations>>,
    cost: usize,
    out: Vec<Row>,
}

impl JoinOutput {
    fn note(&mut self, i: usize, notes: Annotations) {
        if !notes.is_empty() {
            self.notes.resize_with(self.column.len(), || None);
            self.notes[i] = Some(notes);
        }
    }
}

fn operand(row: &Row, i: usize) -> Operand<'_> {
    row.hists.get(i).map_or(Operand::Float(row.values[i]), Operand::Histogram)
}

/// Applies an operator to rows of which one has histograms, step by step. Returns the steps at which the operands
/// matched.
fn mixed_columns(node: &BinaryNode, lhs: &Row, rhs: &Row, work: &mut JoinOutput, hists: &mut Hists) -> Vec<bool> {
    let n = work.column.len();
    binary_columns(node.op, work.keep, &lhs.values, &rhs.values, &mut work.column);
    let is_float = |row: &Row, i: usize| !is_absent(row.values[i]);
    let mut matched: Vec<bool> = (0..n).map(|i| is_float(lhs, i) && is_float(rhs, i)).collect();
    for (i, matched) in matched.iter_mut().enumerate() {
        let mut notes = Annotations::default();
        if *matched {
            if math::is_trim(node.op) {
                notes.incompatible_types(node.pos, "float", node.op.as_str(), "float");
                *matched = false;
            }
        } else if lhs.view().has(i) && rhs.view().has(i) {
            let element = elements::combine(node.op, operand(lhs, i), operand(rhs, i), node.pos, &mut notes);
            *matched = !matches!(element, Element::Mismatch);
            match elements::keep(element, work.keep) {
                Some(Element::Float(v)) => work.column[i] = v,
                Some(Element::Histogram(h)) => hists.set(i, n, h),
                Some(Element::Mismatch | Element::Unequal) | None => {}
            }
        }
        work.note(i, notes);
    }
    matched
}

/// The steps at which results were already matched, for groups with several rows.
struct Matches {
    one_to_one: bool,
    /// Number of steps to check: those before the conflict, if there is one.
    steps: usize,
    /// The earliest step at which two pairs give the same result, and the error.
    conflict: Option<(usize, QueryError)>,
    taken: HashMap<(usize, Option<Labels>), Vec<bool>>,
}

impl Matches {
    /// Records the steps at which a pair of rows matched. Fails if there is a conflict at the first step, since no
    /// earlier error is possible.
    fn note(&mut self, group: usize, labels: &Labels, matched: impl Iterator<Item = bool>) -> Result<(), QueryError> {
        let key = (group, (!self.one_to_one).then(|| labels.clone()));
        match self.taken.entry(key) {
            Entry::Vacant(entry) => {
                entry.insert(matched.collect());
            }
            Entry::Occupied(mut entry) => {
                for (i, (taken, matched)) in entry.get_mut().iter_mut().zip(matched).take(self.steps).enumerate() {
                    if *taken && matched {
                        let error = match self.one_to_one {
                            true => QueryError::ManyToOneNotExplicit,
                            false => QueryError::GroupingNotUnique,
                        };
                        if i == 0 {
                            return Err(error);
                        }
                        (self.steps, self.conflict) = (i, Some((i, error)));
                        break;
                    }
                    *taken |= matched;
                }
            }
        }
        Ok(())
    }
}

/// The labels by which rows are matched.
fn match_labels(labels: &Labels, matching: &VectorMatching) -> Labels {
    let mut names = sorted(&matching.labels);
    if matching.on {
        return labels.only(&names);
    }
    names.push(model::METRIC_NAME.to_owned());
    names.sort_unstable();
    labels.without(&names)
}

/// Makes the labels of a join's results. All lists are sorted.
struct ResultLabels {
    /// Whether `names` are those that the "many" side loses, or those that it keeps.
    without: bool,
    names: Vec<String>,
    /// Labels that come from the "one" side.
    included: Vec<String>,
}

impl ResultLabels {
    fn new(node: &BinaryNode, delayed: bool) -> ResultLabels {
        let matching = &node.matching;
        let drops_metadata = math::is_arithmetic(node.op) || (node.return_bool && !delayed);
        let metadata = if drops_metadata { &METADATA_LABELS[..] } else { &[] };
        let is_one_to_one = matching.cardinality == Cardinality::OneToOne;
        let without = !(is_one_to_one && matching.on);
        let mut names = if is_one_to_one { matching.labels.clone() } else { Vec::new() };
        if without {
            names.extend(metadata.iter().map(|name| (*name).to_owned()));
        } else {
            names.retain(|name| !metadata.contains(&name.as_str()));
        }
        ResultLabels { without, names: sorted(&names), included: sorted(&matching.include) }
    }

    fn for_pair(&self, many: &Labels, one: &Labels) -> Labels {
        let kept = selected_labels(many, self.without, &self.names);
        if self.included.is_empty() {
            return kept;
        }
        let mut all = LabelsWriter::default();
        let mut included = self.included.iter().peekable();
        let mut of_one = one.iter().peekable();
        // Names are included in their order.
        let mut include = |all: &mut LabelsWriter, name: &String| {
            while of_one.next_if(|label| label.name < name.as_str()).is_some() {}
            if let Some(label) = of_one.next_if(|label| label.name == name.as_str()) {
                all.push(name, label.value);
            }
        };
        for label in &kept {
            while let Some(name) = included.next_if(|name| name.as_str() < label.name) {
                include(&mut all, name);
            }
            if included.peek().is_none_or(|name| *name != label.name) {
                all.push(label.name, label.value);
            }
        }
        for name in included {
            include(&mut all, name);
        }
        all.to_labels()
    }
}
