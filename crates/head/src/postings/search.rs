//! Searches the index. The most selective condition gives the candidates, and the others are checked for those only.
//! So the work does not depend on the series that this condition excludes.

use model::{LabelsWriter, MatchOp};
use storage::SelectError;

use super::{Postings, SeriesRef};
use crate::condition::Condition;
use crate::symbols::Symbol;
use crate::work;

/// A list up to this many times as long as the candidates is read whole. That is faster than reading their labels.
const MERGED_RATIO_MAX: usize = 16;

/// [`Postings::at_most`] looks up at most this many values of a condition, because it runs on threads that serve sockets.
const ESTIMATED_VALUES_MAX: usize = 32;

/// Distinct label values, collected from several indexes.
pub(crate) trait ValueSet {
    fn has(&self, value: &str) -> bool;
    fn add(&mut self, value: &str) -> Result<(), SelectError>;
}

/// The series of the most selective condition.
struct Candidates<'a> {
    /// The number of the condition, and its lists. `None` stands for all series.
    source: Option<(usize, Vec<&'a [SeriesRef]>)>,
    count: usize,
}

impl Postings {
    /// Returns the series that satisfy all conditions, ascending.
    pub(crate) fn select(&self, conditions: &mut [Condition<'_>]) -> Vec<SeriesRef> {
        let candidates = self.candidates(conditions);
        self.filter(candidates, conditions)
    }

    /// An upper bound for the number of matching series; `None` if no condition requires one of a few values.
    pub(crate) fn at_most(&self, conditions: &[Condition<'_>]) -> Option<usize> {
        let mut buffer = LabelsWriter::default();
        let count = |condition: &Condition<'_>| {
            let values = condition.required().filter(|values| values.len() <= ESTIMATED_VALUES_MAX)?;
            Some(values.map(|value| self.list(condition.matcher.name(), value, &mut buffer).len()).sum())
        };
        conditions.iter().filter_map(count).min()
    }

    /// Adds the values of the label `name` to `found`, of the series that satisfy all conditions and `counts`.
    pub(crate) fn find_values(
        &self,
        name: &str,
        conditions: &mut [Condition<'_>],
        counts: impl Fn(SeriesRef) -> bool,
        found: &mut impl ValueSet,
    ) -> Result<(), SelectError> {
        let Some(name_symbol) = self.find_name(name) else { return Ok(()) };
        let candidates = self.candidates(conditions);
        if self.probe_values(name, conditions, &counts, candidates.count, found)? {
            return Ok(());
        }
        let matching = self.filter(candidates, conditions).into_iter().filter(|r| counts(*r));
        matching.filter_map(|r| self.value_of(r, name_symbol)).try_for_each(|value| found.add(value))
    }

    /// Looks for one matching series of each value, the newest first. Returns false if that takes more than `budget`
    /// steps: reading the values of the candidates is cheaper then.
    fn probe_values(
        &self,
        name: &str,
        conditions: &mut [Condition<'_>],
        counts: impl Fn(SeriesRef) -> bool,
        budget: usize,
        found: &mut impl ValueSet,
    ) -> Result<bool, SelectError> {
        let lists = self.lists_of(name);
        // The first series of each value is paid in advance.
        let Some(mut spare) = budget.checked_sub(lists.len()) else { return Ok(false) };
        let names: Vec<Option<Symbol>> = conditions.iter().map(|c| self.find_name(c.matcher.name())).collect();
        for (value, list) in lists {
            if found.has(value) {
                continue;
            }
            let tried = &list[list.len().saturating_sub(spare + 1)..];
            let matches = |r: &SeriesRef| {
                conditions.iter_mut().zip(&names).all(|(c, name)| self.satisfies(*r, *name, c)) && counts(*r)
            };
            match tried.iter().rev().position(matches) {
                Some(misses) => {
                    spare -= misses;
                    found.add(value)?;
                }
                None if tried.len() == list.len() => spare -= list.len() - 1,
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Looks at the values of a condition only if they are fewer than the candidates so far.
    fn candidates(&self, conditions: &mut [Condition<'_>]) -> Candidates<'_> {
        let mut best = Candidates { source: None, count: self.series_ends.len() };
        let mut buffer = LabelsWriter::default();
        for (at, condition) in conditions.iter_mut().enumerate().filter(|(_, condition)| !condition.matches_empty) {
            let name = condition.matcher.name();
            let lists: Vec<&[SeriesRef]> = match condition.required() {
                Some(values) if values.len() <= best.count => {
                    values.map(|value| self.list(name, value, &mut buffer)).collect()
                }
                _ => {
                    let all = self.lists_of(name);
                    if all.len() > best.count {
                        continue;
                    }
                    all.filter(|(value, _)| condition.accepts(value)).map(|(_, list)| list).collect()
                }
            };
            let count = lists.iter().map(|list| list.len()).sum();
            if count < best.count || best.source.is_none() {
                best = Candidates { source: Some((at, lists)), count };
            }
            if count == 0 {
                break;
            }
        }
        best
    }

    /// Returns the candidates that satisfy the other conditions, ascending.
    fn filter(&self, candidates: Candidates<'_>, conditions: &mut [Condition<'_>]) -> Vec<SeriesRef> {
        work::note(|work| work.visits += candidates.count);
        let (source, mut result): (_, Vec<SeriesRef>) = match candidates.source {
            // A series has one value per label, so the lists are disjoint.
            Some((at, lists)) => (Some(at), lists.concat()),
            None => (None, (0..).take(candidates.count).collect()),
        };
        result.sort_unstable();
        let mut buffer = LabelsWriter::default();
        for (_, condition) in conditions.iter_mut().enumerate().filter(|(at, _)| Some(*at) != source) {
            if result.is_empty() {
                break;
            }
            let matcher = condition.matcher;
            let is_one_value = matcher.op() == MatchOp::Equal && !condition.matches_empty;
            match is_one_value.then(|| self.list(matcher.name(), matcher.value(), &mut buffer)) {
                Some(list) if list.len() < MERGED_RATIO_MAX * result.len() => intersect(&mut result, list),
                _ => {
                    let name = self.find_name(matcher.name());
                    result.retain(|r| self.satisfies(*r, name, condition));
                }
            }
        }
        result
    }

    /// `name` is what [`Postings::find_name`] returns for the label of the condition.
    fn satisfies(&self, r: SeriesRef, name: Option<Symbol>, condition: &mut Condition<'_>) -> bool {
        match name.and_then(|name| self.value_of(r, name)) {
            Some(value) => condition.accepts(value),
            None => condition.matches_empty,
        }
    }
}

/// Keeps elements that are in both lists. Both must be ascending.
fn intersect(result: &mut Vec<SeriesRef>, list: &[SeriesRef]) {
    work::note(|work| work.visits += list.len());
    let mut list = list.iter().copied().peekable();
    result.retain(|r| {
        while list.next_if(|l| l < r).is_some() {}
        list.peek() == Some(r)
    });
}
