//! The index of one partition: the series of each label, and the labels of each series.

use std::collections::BTreeMap;

use model::{Label, Labels, MatchOp, Matcher, PackedLabels};

use crate::symbols::{Symbol, Symbols, part, reserve_eighth};

/// Number of a series within its partition. Numbers increase until the partition is compacted.
pub(crate) type SeriesRef = u32;

/// Sorted series numbers. Most values of a label with high cardinality belong to one series.
#[derive(Debug)]
enum List {
    One([SeriesRef; 1]),
    Many(Vec<SeriesRef>),
}

impl List {
    fn as_slice(&self) -> &[SeriesRef] {
        match self {
            List::One(one) => one,
            List::Many(many) => many,
        }
    }

    fn push(&mut self, r: SeriesRef) {
        match self {
            List::One([first]) => *self = List::Many(vec![*first, r]),
            List::Many(many) => {
                if many.len() == many.capacity() {
                    many.reserve_exact((many.len() / 4).max(2));
                }
                many.push(r);
            }
        }
    }
}

/// The index. Only `add` changes it. To remove series, it is built anew (see `Partition::compact`).
#[derive(Debug, Default)]
pub(crate) struct Postings {
    symbols: Symbols,
    /// The series of each symbol.
    lists: Vec<List>,
    /// The symbols of each label name.
    names: BTreeMap<Box<str>, Vec<Symbol>>,
    /// The labels of all series, one series after the other.
    series_symbols: Vec<Symbol>,
    /// The end of each series in `series_symbols`.
    series_ends: Vec<usize>,
}

impl Postings {
    /// Adds a series, which gets the next number.
    pub(crate) fn add(&mut self, labels: PackedLabels<'_>) -> SeriesRef {
        let r = SeriesRef::try_from(self.series_ends.len()).expect("fewer than 2^32 series in a partition");
        // The series before is mostly of the same target, and comparing is quicker than a lookup.
        let mut before = r.checked_sub(2).map_or(0, |r| self.series_ends[r as usize])..self.series_symbols.len();
        for label in labels.split() {
            let expected = before.next().map(|at| self.series_symbols[at]);
            let same = expected.filter(|symbol| self.symbols.bytes(*symbol) == label.as_bytes());
            let symbol = same.unwrap_or_else(|| self.symbols.intern(label));
            match self.lists.get_mut(symbol as usize) {
                Some(list) => list.push(r),
                None => self.add_symbol(symbol, r),
            }
            reserve_eighth(&mut self.series_symbols, 1);
            self.series_symbols.push(symbol);
        }
        reserve_eighth(&mut self.series_ends, 1);
        self.series_ends.push(self.series_symbols.len());
        r
    }

    fn add_symbol(&mut self, symbol: Symbol, first: SeriesRef) {
        reserve_eighth(&mut self.lists, 1);
        self.lists.push(List::One([first]));
        let name = self.symbols.label(symbol).name;
        match self.names.get_mut(name) {
            Some(symbols) => symbols.push(symbol),
            None => drop(self.names.insert(name.into(), vec![symbol])),
        }
    }

    pub(crate) fn symbols(&self) -> &Symbols {
        &self.symbols
    }

    /// The labels of a series, in the order of their names.
    pub(crate) fn symbols_of(&self, r: SeriesRef) -> &[Symbol] {
        part(&self.series_symbols, &self.series_ends, r)
    }

    pub(crate) fn labels_of(&self, r: SeriesRef) -> impl Iterator<Item = Label<'_>> {
        self.symbols_of(r).iter().map(|symbol| self.symbols.label(*symbol))
    }

    /// The value of a label of a series.
    pub(crate) fn value_of(&self, r: SeriesRef, name: &str) -> Option<&str> {
        self.labels_of(r).find(|label| label.name == name).map(|label| label.value)
    }

    /// Replaces `buffer` by the labels of a series.
    pub(crate) fn pack<'a>(&self, r: SeriesRef, buffer: &'a mut Vec<u8>) -> PackedLabels<'a> {
        buffer.clear();
        self.symbols_of(r).iter().for_each(|symbol| buffer.extend_from_slice(self.symbols.bytes(*symbol)));
        PackedLabels::trusted(buffer)
    }

    /// A copy of the labels of a series.
    pub(crate) fn labels(&self, r: SeriesRef) -> Labels {
        self.pack(r, &mut Vec::with_capacity(256)).to_labels()
    }

    /// Whether a series has exactly these labels.
    pub(crate) fn has_labels(&self, r: SeriesRef, labels: PackedLabels<'_>) -> bool {
        let own = self.symbols_of(r).iter().map(|symbol| self.symbols.bytes(*symbol));
        own.eq(labels.split().map(PackedLabels::as_bytes))
    }

    /// Label names, sorted.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.names.keys().map(|n| &**n)
    }

    /// Values of a label with their number of series, unordered.
    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = (&str, usize)> {
        self.lists_of(name).map(|(value, list)| (value, list.len()))
    }

    /// Values of a label with their series, unordered.
    fn lists_of(&self, name: &str) -> impl Iterator<Item = (&str, &[SeriesRef])> {
        let symbols = self.names.get(name).into_iter().flatten();
        symbols.map(|symbol| (self.symbols.label(*symbol).value, self.lists[*symbol as usize].as_slice()))
    }

    /// Returns the series that satisfy all matchers, ascending. `all` iterates over all series.
    pub(crate) fn select(&self, matchers: &[Matcher], all: impl Iterator<Item = SeriesRef>) -> Vec<SeriesRef> {
        let (mut result, rest) = match self.smallest(matchers) {
            Smallest::Nothing => return Vec::new(),
            Smallest::List(i, list) => (list.to_vec(), without(matchers, i)),
            Smallest::NoEquality => self.first_of_regex(matchers, all),
        };
        for m in rest {
            if result.is_empty() {
                return result;
            }
            self.narrow(&mut result, m);
        }
        result
    }

    /// An upper bound for the number of matching series; `None` if no matcher requires a single value.
    pub(crate) fn at_most(&self, matchers: &[Matcher]) -> Option<usize> {
        match self.smallest(matchers) {
            Smallest::Nothing => Some(0),
            Smallest::List(_, list) => Some(list.len()),
            Smallest::NoEquality => None,
        }
    }

    /// The shortest list among matchers that require a single value.
    fn smallest(&self, matchers: &[Matcher]) -> Smallest<'_> {
        let mut best: Option<(usize, &[SeriesRef])> = None;
        for (i, m) in matchers.iter().enumerate() {
            if m.op() != MatchOp::Equal || m.value().is_empty() {
                continue;
            }
            match self.list(m.name(), m.value()) {
                None => return Smallest::Nothing,
                Some(list) if best.is_none_or(|(_, b)| list.len() < b.len()) => best = Some((i, list)),
                Some(_) => {}
            }
        }
        best.map_or(Smallest::NoEquality, |(i, list)| Smallest::List(i, list))
    }

    fn list(&self, name: &str, value: &str) -> Option<&[SeriesRef]> {
        Some(self.lists[self.symbols.find(name, value)? as usize].as_slice())
    }

    /// For selections without an equality matcher: the series whose value a regular expression accepts, if it does
    /// not accept the empty value.
    fn first_of_regex<'m>(
        &self,
        matchers: &'m [Matcher],
        all: impl Iterator<Item = SeriesRef>,
    ) -> (Vec<SeriesRef>, Vec<&'m Matcher>) {
        match matchers.iter().position(|m| !m.matches_empty()) {
            Some(i) => (self.union(&matchers[i], |m, v| m.matches(v)), without(matchers, i)),
            None => (all.collect(), matchers.iter().collect()),
        }
    }

    /// Series whose value of the matcher's label is accepted by `wanted`, ascending.
    fn union(&self, m: &Matcher, wanted: impl Fn(&Matcher, &str) -> bool) -> Vec<SeriesRef> {
        let literals = m.regexp().and_then(|re| re.literals()).filter(|_| m.op() == MatchOp::Regex);
        let mut out = Vec::new();
        match literals {
            Some(literals) => {
                for list in literals.iter().filter_map(|value| self.list(m.name(), value)) {
                    out.extend_from_slice(list);
                }
            }
            None => {
                for (_, list) in self.lists_of(m.name()).filter(|(v, _)| wanted(m, v)) {
                    out.extend_from_slice(list);
                }
            }
        }
        // A series has one value per label, so the lists are disjoint.
        out.sort_unstable();
        out
    }

    /// Removes series that do not satisfy `m`. Checks their labels if that is less work than reading lists.
    fn narrow(&self, result: &mut Vec<SeriesRef>, m: &Matcher) {
        if m.op() == MatchOp::Equal && !m.value().is_empty() {
            match self.list(m.name(), m.value()) {
                None => result.clear(),
                Some(list) if list.len() < 16 * result.len() => intersect(result, list),
                Some(list) => result.retain(|r| list.binary_search(r).is_ok()),
            }
            return;
        }
        let value_count = self.names.get(m.name()).map_or(0, Vec::len);
        if result.len() <= value_count {
            result.retain(|r| m.matches(self.value_of(*r, m.name()).unwrap_or_default()));
        } else if m.matches_empty() {
            let bad = self.union_excluded(m);
            result.retain(|r| bad.binary_search(r).is_err());
        } else {
            intersect(result, &self.union(m, |m, v| m.matches(v)));
        }
    }

    fn union_excluded(&self, m: &Matcher) -> Vec<SeriesRef> {
        let mut out = Vec::new();
        for (_, list) in self.lists_of(m.name()).filter(|(v, _)| !m.matches(v)) {
            out.extend_from_slice(list);
        }
        out.sort_unstable();
        out
    }
}

enum Smallest<'a> {
    Nothing,
    List(usize, &'a [SeriesRef]),
    NoEquality,
}

fn without(matchers: &[Matcher], i: usize) -> Vec<&Matcher> {
    matchers.iter().enumerate().filter(|(j, _)| *j != i).map(|(_, m)| m).collect()
}

/// Keeps elements that are in both lists. Both must be ascending.
fn intersect(result: &mut Vec<SeriesRef>, list: &[SeriesRef]) {
    let mut list = list.iter().copied().peekable();
    result.retain(|r| {
        while list.next_if(|l| l < r).is_some() {}
        list.peek() == Some(r)
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn matcher() -> impl Strategy<Value = Matcher> {
        let op =
            prop_oneof![Just(MatchOp::Equal), Just(MatchOp::NotEqual), Just(MatchOp::Regex), Just(MatchOp::NotRegex)];
        let value = prop_oneof![
            "[ab]{0,2}",
            Just("a|b".to_owned()),
            Just("a.*".to_owned()),
            Just(".*".to_owned()),
            Just(".+".to_owned())
        ];
        ("[xyz]", op, value).prop_map(|(n, op, v)| Matcher::new(&n, op, &v).unwrap())
    }

    proptest! {
        /// Compares the index with a scan over all series.
        #[test]
        fn the_index_selects_the_same_series_as_a_scan(
            series in proptest::collection::vec(proptest::collection::btree_map("[xyz]", "[ab]{1,2}", 1..3), 0..40),
            matchers in proptest::collection::vec(matcher(), 1..4),
        ) {
            let series: Vec<Labels> = series
                .iter()
                .map(|m| Labels::from_pairs(m.iter().map(|(n, v)| (n.as_str(), v.as_str()))).unwrap())
                .collect();
            let mut index = Postings::default();
            for labels in &series {
                index.add(labels.packed());
            }
            for (r, labels) in (0..).zip(&series) {
                prop_assert_eq!(&index.labels(r), labels);
                prop_assert_eq!(index.has_labels(r, series[0].packed()), *labels == series[0]);
            }
            let all = 0..series.len() as u32;
            let expected: Vec<u32> =
                all.clone().filter(|i| matchers.iter().all(|m| m.matches_labels(&series[*i as usize]))).collect();
            prop_assert_eq!(index.select(&matchers, all), expected);
        }
    }
}
