//! A row is the result of an expression for one series. Two rows of a vector must not have the same labels.

use hashbrown::HashMap;
use model::{Labels, METRIC_NAME, SeriesId};

use super::aggregate::selected_labels;
use super::column::is_absent;
use super::error::QueryError;
use super::hists::{Hists, NO_HISTS, View};
use super::limits::{Budget, Tally, Ticker};
use super::merge_sort::sort_by_labels;
use super::wire::{Reader, TaskError, Writer};

/// Labels that describe the metric itself. They are dropped when an operation changes its meaning. Sorted.
pub(crate) const METADATA_LABELS: [&str; 3] = [METRIC_NAME, "__type__", "__unit__"];

/// Removes [`METADATA_LABELS`].
pub(crate) fn strip_metadata(labels: &Labels) -> Labels {
    selected_labels(labels, true, &METADATA_LABELS)
}

/// The labels of a row. The metric name is only marked as dropped here, and removed when the labels are needed. With
/// delayed name removal that is at the end of the query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) labels: Labels,
    pub(crate) drop_name: bool,
    /// The name was removed before. As Prometheus: some functions then also drop a name that was set afterwards.
    pub(crate) was_dropped: bool,
    /// The labels that storage returned, if they have changed since.
    origin: Option<Labels>,
}

impl Key {
    pub(crate) fn new(labels: Labels) -> Key {
        Key { labels, drop_name: false, was_dropped: false, origin: None }
    }

    /// Creates a key with `labels` for a row that is derived from `row` and keeps its place in the order.
    pub(crate) fn derived_from(row: &Key, labels: Labels, drop_name: bool) -> Key {
        Key { labels, drop_name, was_dropped: false, origin: Some(row.storage_labels().clone()) }
    }

    /// The labels that storage returned. As Prometheus: they define the order of rows.
    pub(crate) fn storage_labels(&self) -> &Labels {
        self.origin.as_ref().unwrap_or(&self.labels)
    }

    /// Changes the labels. The row keeps its place in the order.
    pub(crate) fn relabel(&mut self, labels: Labels) {
        let before = std::mem::replace(&mut self.labels, labels);
        self.origin.get_or_insert(before);
    }

    /// Removes the name if it is marked as dropped.
    pub(crate) fn apply_name_drop(&mut self) {
        if self.drop_name {
            self.relabel(strip_metadata(&self.labels));
            (self.drop_name, self.was_dropped) = (false, true);
        }
    }
}

impl Key {
    pub(crate) fn put(&self, out: &mut Writer) {
        out.bool(self.drop_name);
        out.bool(self.was_dropped);
        out.labels(self.storage_labels());
        match &self.origin {
            None => out.u8(0),
            Some(origin) if strip_metadata(origin) == self.labels => out.u8(1),
            Some(_) => {
                out.u8(2);
                out.labels(&self.labels);
            }
        }
    }

    pub(crate) fn get(from: &mut Reader<'_>) -> Result<Key, TaskError> {
        let drop_name = from.bool()?;
        let was_dropped = from.bool()?;
        let mut key = Key { labels: from.labels()?, drop_name, was_dropped, origin: None };
        match from.u8()? {
            0 => {}
            1 => key.relabel(strip_metadata(&key.labels)),
            2 => key.relabel(from.labels()?),
            _ => return Err(TaskError::Malformed("key")),
        }
        Ok(key)
    }
}

/// A row: labels and the values at all steps.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) key: Key,
    pub(crate) values: Box<[f64]>,
    pub(crate) hists: Hists,
}

impl Row {
    /// A row of floats.
    pub(crate) fn from_floats(key: Key, values: Box<[f64]>) -> Row {
        Row { key, values, hists: Hists::default() }
    }

    pub(crate) fn view(&self) -> View<'_> {
        View { values: &self.values, hists: &self.hists }
    }

    /// The first step with both a float and a histogram.
    pub(crate) fn first_mixed_step(&self) -> Option<usize> {
        self.hists.iter().map(|(i, _)| i).find(|i| !is_absent(self.values[*i]))
    }
}

/// Sorts rows into the order in which storage returned their series.
pub(crate) fn sort_in_storage_order(rows: &mut Vec<Row>, ticker: &mut Ticker) -> Result<(), QueryError> {
    sort_by_labels(rows, ticker, |row| row.key.storage_labels())
}

/// Cost of the rows in the sample budget.
pub(crate) fn cost_of(rows: &[Row], ticker: &mut Ticker) -> Result<usize, QueryError> {
    let mut held = 0;
    for row in rows {
        ticker.tick(row.values.len())?;
        held += row.view().cost();
    }
    Ok(held)
}

/// For each of `n` steps, whether any row has a value.
pub(crate) fn any_at_step(rows: &[Row], n: usize, ticker: &mut Ticker) -> Result<Vec<bool>, QueryError> {
    let mut any = vec![false; n];
    for row in rows {
        ticker.tick(n)?;
        any.iter_mut().enumerate().for_each(|(i, any)| *any |= row.view().has(i));
        // Usually the first row has a value at every step.
        if any.iter().all(|any| *any) {
            break;
        }
    }
    Ok(any)
}

/// A 128-bit hash of the labels, so that collisions can be ignored.
fn identity(labels: &Labels) -> u128 {
    SeriesId::from_packed(labels.as_packed()).0
}

/// What is forbidden for rows with the same labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Uniqueness {
    /// Any second row.
    Strict,
    /// Values at the same step.
    Overlap,
    /// Two floats or two histograms at the same step. As Prometheus: label replacement and negation check each kind
    /// separately.
    OverlapOfKind,
    /// Like `OverlapOfKind`, but a float and a histogram at the same step are both kept. This applies to the result
    /// of a query or subquery, and to the input of another such operation.
    OverlapOfKindKept,
    /// Like `OverlapOfKind`, but a float and a histogram at the same step are an error. As Prometheus: this applies
    /// to expressions that it evaluates once for all steps.
    OneSample,
}

/// A bitmap of the steps that have a value.
fn steps_of(column: View<'_>) -> Box<[u64]> {
    let bits_of = |part: &[f64]| part.iter().enumerate().fold(0, |bits, (i, v)| bits | u64::from(!is_absent(*v)) << i);
    let mut steps: Box<[u64]> = column.values.chunks(64).map(bits_of).collect();
    for (i, _) in column.hists.iter() {
        steps[i / 64] |= 1 << (i % 64);
    }
    steps
}

#[derive(Debug)]
enum Presence {
    Everywhere,
    Steps(Box<[u64]>),
    /// Steps with floats, steps with histograms.
    Kinds([Box<[u64]>; 2]),
}

impl Presence {
    /// Length of the bitmaps in words.
    fn words(&self) -> usize {
        match self {
            Presence::Everywhere => 0,
            Presence::Steps(steps) => steps.len(),
            Presence::Kinds([floats, hists]) => floats.len() + hists.len(),
        }
    }
}

/// Bitmaps of the steps with floats and of the steps with histograms. Either is empty if there are none.
fn kinds_of(column: View<'_>) -> [Box<[u64]>; 2] {
    let floats = steps_of(View { values: column.values, hists: &NO_HISTS });
    if column.hists.is_empty() {
        return [floats, Box::default()];
    }
    let mut steps = vec![0; floats.len()].into_boxed_slice();
    for (i, _) in column.hists.iter() {
        steps[i / 64] |= 1 << (i % 64);
    }
    [floats, steps]
}

/// Adds a bitmap to another.
fn add(steps: &mut Box<[u64]>, more: Box<[u64]>) {
    if steps.is_empty() {
        *steps = more;
    } else {
        steps.iter_mut().zip(&more).for_each(|(a, b)| *a |= b);
    }
}

fn meet(a: &[u64], b: &[u64]) -> bool {
    a.iter().zip(b).any(|(a, b)| a & b != 0)
}

/// The rows that passed a point of a pipeline, to detect duplicate labels.
#[derive(Debug, Default)]
pub(crate) struct SeenLabels {
    rows: HashMap<u128, Presence>,
    /// Cost in the sample budget.
    held: usize,
}

impl SeenLabels {
    /// Adds a row. Fails if its labels are duplicates according to `mode`.
    pub(crate) fn insert(
        &mut self,
        labels: &Labels,
        column: View<'_>,
        mode: Uniqueness,
        budget: &Budget,
    ) -> Result<(), QueryError> {
        let presence = match mode {
            Uniqueness::Strict => Presence::Everywhere,
            // A row without values never conflicts.
            _ if !column.any() => return Ok(()),
            Uniqueness::Overlap if column.values.iter().all(|v| !is_absent(*v)) => Presence::Everywhere,
            Uniqueness::Overlap => Presence::Steps(steps_of(column)),
            Uniqueness::OverlapOfKind | Uniqueness::OverlapOfKindKept | Uniqueness::OneSample => {
                Presence::Kinds(kinds_of(column))
            }
        };
        Tally { budget, held: &mut self.held }.hold(presence.words())?;
        self.note(identity(labels), presence)
    }

    /// Returns its cost to the budget.
    pub(crate) fn release(&mut self, budget: &Budget) {
        budget.release(std::mem::take(&mut self.held));
    }

    fn note(&mut self, id: u128, presence: Presence) -> Result<(), QueryError> {
        match self.rows.get_mut(&id) {
            None => {
                self.rows.insert(id, presence);
                Ok(())
            }
            Some(Presence::Everywhere) => Err(QueryError::DuplicateLabelset),
            Some(Presence::Kinds([floats, hists])) => {
                let Presence::Kinds([new_floats, new_hists]) = presence else {
                    return Err(QueryError::DuplicateLabelset);
                };
                if meet(floats, &new_floats) || meet(hists, &new_hists) {
                    return Err(QueryError::DuplicateLabelset);
                }
                if meet(floats, &new_hists) || meet(hists, &new_floats) {
                    return Err(QueryError::MixedKinds);
                }
                add(floats, new_floats);
                add(hists, new_hists);
                Ok(())
            }
            Some(Presence::Steps(known)) => match presence {
                Presence::Everywhere | Presence::Kinds(_) => Err(QueryError::DuplicateLabelset),
                Presence::Steps(new) => {
                    for (a, b) in known.iter_mut().zip(&new) {
                        if *a & *b != 0 {
                            return Err(QueryError::DuplicateLabelset);
                        }
                        *a |= *b;
                    }
                    Ok(())
                }
            },
        }
    }

    /// Merges the rows of another thread.
    pub(crate) fn merge(&mut self, other: SeenLabels, ticker: &mut Ticker) -> Result<(), QueryError> {
        self.held += other.held;
        for (id, presence) in other.rows {
            ticker.tick(1 + presence.words())?;
            self.note(id, presence)?;
        }
        Ok(())
    }
}

impl SeenLabels {
    pub(crate) fn put(&self, out: &mut Writer) {
        out.index(self.rows.len());
        for (id, presence) in &self.rows {
            out.u64((id >> 64) as u64);
            out.u64(*id as u64);
            let bitmaps = match presence {
                Presence::Everywhere => &[][..],
                Presence::Steps(steps) => std::slice::from_ref(steps),
                Presence::Kinds(kinds) => &kinds[..],
            };
            out.u8(bitmaps.len() as u8);
            bitmaps.iter().for_each(|bitmap| out.list(bitmap, |out, word| out.u64(*word)));
        }
    }

    pub(crate) fn get(&mut self, from: &mut Reader<'_>, budget: &Budget) -> Result<(), TaskError> {
        for _ in 0..from.length()? {
            let id = u128::from(from.u64()?) << 64 | u128::from(from.u64()?);
            let presence = match from.u8()? {
                0 => Presence::Everywhere,
                1 => Presence::Steps(from.list(Reader::u64)?.into()),
                2 => Presence::Kinds([from.list(Reader::u64)?.into(), from.list(Reader::u64)?.into()]),
                _ => return Err(TaskError::Malformed("check for duplicates")),
            };
            Tally { budget, held: &mut self.held }.hold(presence.words())?;
            self.rows.insert(id, presence);
        }
        Ok(())
    }
}

/// Merges rows with the same labels. Fails if two of them have a value at the same step.
pub(crate) fn merge_rows(rows: Vec<Row>, ticker: &mut Ticker) -> Result<Vec<Row>, QueryError> {
    if rows.len() < 2 {
        return Ok(rows);
    }
    let mut at: HashMap<u128, usize> = HashMap::with_capacity(rows.len());
    let mut out: Vec<Row> = Vec::with_capacity(rows.len());
    for row in rows {
        ticker.tick(row.values.len())?;
        match at.entry(identity(&row.key.labels)) {
            hashbrown::hash_map::Entry::Vacant(entry) => {
                entry.insert(out.len());
                out.push(row);
            }
            hashbrown::hash_map::Entry::Occupied(entry) => {
                let known = &mut out[*entry.get()];
                let n = known.values.len();
                // As Prometheus: the row with the earliest value decides whether the name is dropped.
                let first = |row: &Row| (0..n).find(|i| row.view().has(*i));
                if row.key.drop_name != known.key.drop_name && first(&row) < first(known) {
                    known.key.drop_name = row.key.drop_name;
                }
                for (i, b) in row.values.iter().enumerate().filter(|(_, b)| !is_absent(**b)) {
                    if known.view().has(i) {
                        return Err(QueryError::DuplicateLabelset);
                    }
                    known.values[i] = *b;
                }
                for (i, h) in row.hists.iter() {
                    if known.view().has(i) {
                        return Err(QueryError::DuplicateLabelset);
                    }
                    known.hists.set(i, n, std::sync::Arc::clone(h));
                }
            }
        }
    }
    Ok(out)
}

/// Like [`merge_rows`], but a float and a histogram may be at the same step. With `keeps_both` both are kept.
/// Otherwise the row has only floats from that step on, because a consumer that evaluates step by step no longer
/// finds the histograms.
pub(crate) fn merge_kinds(rows: Vec<Row>, keeps_both: bool, ticker: &mut Ticker) -> Result<Vec<Row>, QueryError> {
    let mut at: HashMap<u128, usize> = HashMap::with_capacity(rows.len());
    let mut out: Vec<Row> = Vec::with_capacity(rows.len());
    for row in rows {
        ticker.tick(row.values.len())?;
        let number = *at.entry(identity(&row.key.labels)).or_insert(out.len());
        let Some(known) = out.get_mut(number) else {
            out.push(row);
            continue;
        };
        let n = known.values.len();
        for (i, b) in row.values.iter().enumerate().filter(|(_, b)| !is_absent(**b)) {
            if !is_absent(known.values[i]) {
                return Err(QueryError::DuplicateLabelset);
            }
            known.values[i] = *b;
        }
        for (i, h) in row.hists.iter() {
            if known.hists.get(i).is_some() {
                return Err(QueryError::DuplicateLabelset);
            }
            known.hists.set(i, n, std::sync::Arc::clone(h));
        }
    }
    if !keeps_both {
        for row in &mut out {
            if let Some(first_mixed) = row.first_mixed_step() {
                row.hists.retain(|i| i < first_mixed);
            }
        }
    }
    Ok(out)
}

/// Fails if two rows have the same labels.
pub(crate) fn check_unique(rows: &[Row], ticker: &mut Ticker) -> Result<(), QueryError> {
    let mut seen = hashbrown::HashSet::with_capacity(rows.len());
    for row in rows {
        ticker.tick(1)?;
        if !seen.insert(identity(&row.key.labels)) {
            return Err(QueryError::DuplicateLabelset);
        }
    }
    Ok(())
}
