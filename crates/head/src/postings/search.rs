//! Searches the index. The most selective condition gives the candidates, and the others are checked for those only.
//! So the work does not depend on the series that this condition excludes.

use std::ops::Range;

use model::{LabelsWriter, MatchOp};
use storage::SelectError;

use super::{Postings, SeriesRef};
use crate::condition::Condition;
use crate::symbols::Symbol;
use crate::work;

/// A list up to this many times as long as the candidates is read whole. That is faster than reading their labels.
const MERGED_RATIO_MAX: usize = 16;

/// With this few candidates, the search checks them without looking for a more selective condition.
const FEW_CANDIDATES: usize = 4;

/// [`Postings::at_most`] looks up at most this many values of a condition, because it runs on threads that serve sockets.
const ESTIMATED_VALUES_MAX: usize = 32;

/// Distinct label values, collected from several indexes.
pub(crate) trait ValueSet {
    /// Whether adding the value would have no effect.
    fn has(&self, value: &str) -> bool;
    fn add(&mut self, value: &str) -> Result<(), SelectError>;
}

/// The series of the most selective condition.
struct Candidates<'a> {
    /// The number of the condition, and its lists. `None` stands for all series.
    source: Option<(usize, Vec<&'a [SeriesRef]>)>,
    count: usize,
}

/// How one index checks a condition for a series. A symbol is `None` if no series has it.
#[derive(Clone, Copy)]
enum Check {
    /// `name="value"`
    Has(Option<Symbol>),
    /// `name!="value"`
    Lacks(Option<Symbol>),
    /// Checks the value of the label with this name.
    Value(Option<Symbol>),
}

impl Postings {
    /// Returns the series that satisfy all conditions, ascending.
    pub(crate) fn select(&self, conditions: &mut [Condition<'_>]) -> Vec<SeriesRef> {
        let candidates = self.candidates(conditions);
        self.filter(candidates, conditions)
    }

    /// Like [`Postings::select`], among a few series, by checking their labels.
    pub(crate) fn select_among(&self, refs: Range<SeriesRef>, conditions: &mut [Condition<'_>]) -> Vec<SeriesRef> {
        let mut result: Vec<SeriesRef> = refs.collect();
        let mut buffer = LabelsWriter::default();
        for condition in conditions {
            if !result.is_empty() {
                let check = self.check_of(condition, &mut buffer);
                result.retain(|r| self.satisfies(*r, check, condition));
            }
        }
        result
    }

    /// An upper bound for the number of matching series; `None` if no condition requires one of a few values. The search
    /// for a lower bound ends at `enough`.
    pub(crate) fn at_most(&self, conditions: &[Condition<'_>], enough: usize) -> Option<usize> {
        let mut buffer = LabelsWriter::default();
        let mut least = None;
        for condition in conditions {
            let Some(values) = condition.required().filter(|values| values.len() <= ESTIMATED_VALUES_MAX) else {
                break;
            };
            let count: usize = values.map(|value| self.list(condition.matcher.name(), value, &mut buffer).len()).sum();
            least = Some(count.min(least.unwrap_or(count)));
            if count <= enough {
                break;
            }
        }
        least
    }

    /// Adds the label names of the series that satisfy all conditions to `found`.
    pub(crate) fn find_label_names(
        &self,
        conditions: &mut [Condition<'_>],
        found: &mut impl ValueSet,
    ) -> Result<(), SelectError> {
        let mut is_seen = vec![false; self.symbols.len()];
        for symbol in self.select(conditions).into_iter().flat_map(|r| self.symbols_of(r)) {
            let name = self.name_of[*symbol as usize];
            if !std::mem::replace(&mut is_seen[name as usize], true) {
                found.add(self.symbols.label(name).name)?;
            }
        }
        Ok(())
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
        if candidates.count == 0 {
            return Ok(());
        }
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
        // Charge the budget in advance for the first series of each value.
        let Some(mut spare) = budget.checked_sub(lists.len()) else { return Ok(false) };
        let mut buffer = LabelsWriter::default();
        let checks: Vec<Check> = conditions.iter().map(|condition| self.check_of(condition, &mut buffer)).collect();
        for (value, list) in lists {
            if found.has(value) {
                continue;
            }
            let tried = &list[list.len().saturating_sub(spare + 1)..];
            let matches = |r: &SeriesRef| {
                conditions.iter_mut().zip(&checks).all(|(c, check)| self.satisfies(*r, *check, c)) && counts(*r)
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

    /// Finds the series of the most selective condition. Looks at the values of a condition only if they are fewer than
    /// the candidates so far.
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
            if count <= FEW_CANDIDATES {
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
            Some((at, lists)) if candidates.count < self.series_ends.len() => (Some(at), lists.concat()),
            all => (all.map(|(at, _)| at), (0..).take(candidates.count).collect()),
        };
        result.sort_unstable();
        let mut buffer = LabelsWriter::default();
        for (_, condition) in conditions.iter_mut().enumerate().filter(|(at, _)| Some(*at) != source) {
            if result.is_empty() {
                break;
            }
            let check = self.check_of(condition, &mut buffer);
            let list = match check {
                Check::Has(symbol) => Some(symbol.map_or(&[][..], |symbol| self.lists[symbol as usize].as_slice())),
                Check::Lacks(_) | Check::Value(_) => None,
            };
            match list.filter(|list| list.len() < MERGED_RATIO_MAX * result.len()) {
                Some(list) => intersect(&mut result, list),
                None => result.retain(|r| self.satisfies(*r, check, condition)),
            }
        }
        result
    }

    fn check_of(&self, condition: &Condition<'_>, buffer: &mut LabelsWriter) -> Check {
        let name = condition.matcher.name();
        let value = condition.matcher.value();
        match condition.matcher.op() {
            MatchOp::Equal if !value.is_empty() => Check::Has(self.symbols.find(name, value, buffer)),
            MatchOp::NotEqual if !value.is_empty() => Check::Lacks(self.symbols.find(name, value, buffer)),
            MatchOp::Equal | MatchOp::NotEqual | MatchOp::Regex | MatchOp::NotRegex => {
                Check::Value(self.find_name(name))
            }
        }
    }

    fn satisfies(&self, r: SeriesRef, check: Check, condition: &mut Condition<'_>) -> bool {
        let has = |symbol: Symbol| {
            work::note(|work| work.visits += 1);
            self.symbols_of(r).contains(&symbol)
        };
        match check {
            Check::Has(symbol) => symbol.is_some_and(has),
            Check::Lacks(symbol) => !symbol.is_some_and(has),
            Check::Value(name) => match name.and_then(|name| self.value_of(r, name)) {
                Some(value) => condition.accepts(value),
                None => condition.matches_empty,
            },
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
