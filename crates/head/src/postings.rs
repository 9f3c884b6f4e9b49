//! The index of one partition: the series of each label, and the labels of each series.

mod charge;
mod search;

use foldhash::HashMap;
use model::{Labels, LabelsWriter, METRIC_NAME, PackedLabels};

use crate::symbols::{Symbol, Symbols, part, reserve_eighth};
use crate::work;
pub(crate) use charge::PlannedLabels;
pub(crate) use search::ValueSet;

/// Number of a series within its partition. Numbers increase until the partition is compacted.
pub(crate) type SeriesRef = u32;

/// Sorted series numbers. Most values of a label with high cardinality belong to one series.
#[derive(Clone, Debug)]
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

/// The index. Only `add` changes it. To remove series, it is built anew (see `removal.rs`).
#[derive(Clone, Debug, Default)]
pub(crate) struct Postings {
    symbols: Symbols,
    /// The series of each symbol.
    lists: Vec<List>,
    /// The symbols of each label name.
    names: HashMap<Box<str>, Vec<Symbol>>,
    /// For each symbol, the first symbol with the same name. It stands for the name.
    name_of: Vec<Symbol>,
    /// The labels of all series, one series after the other.
    series_symbols: Vec<Symbol>,
    /// The end of each series in `series_symbols`.
    series_ends: Vec<usize>,
    /// The length of the packed labels of all series together.
    text_bytes: usize,
}

impl Postings {
    /// Builds the index of series whose labels are symbols already. `series_ends` ascend to the end of
    /// `series_symbols`. `None` if a symbol is unknown or unused, or the names of a series do not ascend.
    pub(crate) fn restore(symbols: Symbols, series_symbols: Vec<Symbol>, series_ends: Vec<usize>) -> Option<Postings> {
        let mut lengths = vec![0; symbols.len()];
        for symbol in &series_symbols {
            *lengths.get_mut(*symbol as usize)? += 1;
        }
        let mut index = Postings { symbols, series_symbols, series_ends, ..Postings::default() };
        index.lists.reserve_exact(lengths.len());
        index.name_of.reserve_exact(lengths.len());
        for (symbol, length) in (0..).zip(lengths) {
            let list = match length {
                0 => return None,
                1 => List::One([0]),
                _ => List::Many(Vec::with_capacity(length)),
            };
            index.add_symbol(symbol, list);
            index.text_bytes += length * index.symbols.bytes(symbol).len();
        }
        let ranks = index.name_ranks();
        for r in (0..).take(index.series_ends.len()) {
            let mut rank_before = 0;
            for symbol in part(&index.series_symbols, &index.series_ends, r) {
                let rank = ranks[*symbol as usize];
                if rank <= rank_before {
                    return None;
                }
                rank_before = rank;
                match &mut index.lists[*symbol as usize] {
                    List::One(one) => *one = [r],
                    List::Many(many) => many.push(r),
                }
            }
        }
        Some(index)
    }

    /// For each symbol, the place of its name among the sorted names, from 1.
    fn name_ranks(&self) -> Vec<u32> {
        let mut names: Vec<_> = self.names.iter().collect();
        names.sort_unstable_by_key(|(name, _)| *name);
        let mut ranks = vec![0; self.symbols.len()];
        for (rank, (_, symbols)) in (1..).zip(names) {
            for symbol in symbols {
                ranks[*symbol as usize] = rank;
            }
        }
        ranks
    }

    /// Adds a series, which gets the next number.
    pub(crate) fn add(&mut self, labels: PackedLabels<'_>) -> SeriesRef {
        let r = SeriesRef::try_from(self.series_ends.len()).expect("fewer than 2^32 series in a partition");
        work::note(|work| work.visits += 1);
        // The previous series is usually from the same target, and comparing with it is quicker than a lookup.
        let mut before = r.checked_sub(2).map_or(0, |r| self.series_ends[r as usize])..self.series_symbols.len();
        for label in labels.split() {
            let expected = before.next().map(|at| self.series_symbols[at]);
            let same = expected.filter(|symbol| self.symbols.bytes(*symbol) == label.as_bytes());
            let symbol = same.unwrap_or_else(|| self.symbols.intern(label));
            match self.lists.get_mut(symbol as usize) {
                Some(list) => list.push(r),
                None => self.add_symbol(symbol, List::One([r])),
            }
            reserve_eighth(&mut self.series_symbols, 1);
            self.series_symbols.push(symbol);
        }
        self.text_bytes += labels.as_bytes().len();
        reserve_eighth(&mut self.series_ends, 1);
        self.series_ends.push(self.series_symbols.len());
        r
    }

    fn add_symbol(&mut self, symbol: Symbol, list: List) {
        reserve_eighth(&mut self.lists, 1);
        self.lists.push(list);
        let name = self.symbols.label(symbol).name;
        reserve_eighth(&mut self.name_of, 1);
        match self.names.get_mut(name) {
            Some(symbols) => {
                self.name_of.push(symbols[0]);
                symbols.push(symbol);
            }
            None => {
                self.name_of.push(symbol);
                self.names.insert(name.into(), vec![symbol]);
            }
        }
    }

    pub(crate) fn symbols(&self) -> &Symbols {
        &self.symbols
    }

    /// The labels of all series, one series after the other.
    pub(crate) fn series_symbols(&self) -> &[Symbol] {
        &self.series_symbols
    }

    /// The symbol that stands for the name of a label.
    pub(crate) fn name_of(&self, symbol: Symbol) -> Symbol {
        self.name_of[symbol as usize]
    }

    /// The labels of a series, in the order of their names.
    pub(crate) fn symbols_of(&self, r: SeriesRef) -> &[Symbol] {
        part(&self.series_symbols, &self.series_ends, r)
    }

    /// The metric name of a series. Empty if it has none.
    pub(crate) fn metric_name(&self, r: SeriesRef) -> &str {
        self.find_name(METRIC_NAME).and_then(|name| self.value_of(r, name)).unwrap_or("")
    }

    /// The symbol that stands for a label name. `None` if no series has the label.
    pub(crate) fn find_name(&self, name: &str) -> Option<Symbol> {
        self.names.get(name).map(|symbols| symbols[0])
    }

    /// The value of a label of a series. `name` comes from [`Postings::find_name`].
    fn value_of(&self, r: SeriesRef, name: Symbol) -> Option<&str> {
        work::note(|work| work.visits += 1);
        let symbol = self.symbols_of(r).iter().find(|symbol| self.name_of[**symbol as usize] == name)?;
        Some(self.symbols.label(*symbol).value)
    }

    /// Replaces `buffer` by the labels of a series.
    pub(crate) fn pack<'a>(&self, r: SeriesRef, buffer: &'a mut Vec<u8>) -> PackedLabels<'a> {
        buffer.clear();
        self.symbols_of(r).iter().for_each(|symbol| buffer.extend_from_slice(self.symbols.bytes(*symbol)));
        PackedLabels::trusted(buffer)
    }

    /// The symbols that stand for those of `names` that any series has.
    pub(crate) fn find_names(&self, names: &[String]) -> Vec<Symbol> {
        names.iter().filter_map(|name| self.find_name(name)).collect()
    }

    /// Like [`Postings::pack`], for the labels with the names from [`Postings::find_names`].
    pub(crate) fn pack_only<'a>(&self, r: SeriesRef, names: &[Symbol], buffer: &'a mut Vec<u8>) -> PackedLabels<'a> {
        buffer.clear();
        for symbol in self.symbols_of(r).iter().filter(|symbol| names.contains(&self.name_of[**symbol as usize])) {
            buffer.extend_from_slice(self.symbols.bytes(*symbol));
        }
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

    /// Label names, unordered.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.names.keys().map(|n| &**n)
    }

    /// Values of a label with their number of series, unordered.
    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = (&str, usize)> {
        self.lists_of(name).map(|(value, list)| (value, list.len()))
    }

    /// Values of a label with their series, unordered.
    fn lists_of(&self, name: &str) -> impl ExactSizeIterator<Item = (&str, &[SeriesRef])> {
        let symbols = self.names.get(name).map_or(&[][..], Vec::as_slice);
        symbols.iter().map(|symbol| {
            work::note(|work| work.visits += 1);
            (self.symbols.label(*symbol).value, self.lists[*symbol as usize].as_slice())
        })
    }

    /// The series with a label. `buffer` saves an allocation.
    fn list(&self, name: &str, value: &str, buffer: &mut LabelsWriter) -> &[SeriesRef] {
        work::note(|work| work.visits += 1);
        self.symbols.find(name, value, buffer).map_or(&[], |symbol| self.lists[symbol as usize].as_slice())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use model::{MatchOp, Matcher};
    use proptest::prelude::*;

    use super::*;
    use crate::condition::Condition;

    fn matcher() -> impl Strategy<Value = Matcher> {
        let op =
            prop_oneof![Just(MatchOp::Equal), Just(MatchOp::NotEqual), Just(MatchOp::Regex), Just(MatchOp::NotRegex)];
        let value = prop_oneof![
            "[ab]{0,2}",
            Just("a|b".to_owned()),
            Just("a|".to_owned()),
            Just("a.*".to_owned()),
            Just(".*".to_owned()),
            Just(".+".to_owned())
        ];
        ("[xyz]", op, value).prop_map(|(n, op, v)| Matcher::new(&n, op, &v).unwrap())
    }

    impl ValueSet for BTreeSet<String> {
        fn has(&self, value: &str) -> bool {
            self.contains(value)
        }

        fn add(&mut self, value: &str) -> Result<(), storage::SelectError> {
            self.insert(value.to_owned());
            Ok(())
        }
    }

    proptest! {
        /// Compares the index with a scan over all series.
        #[test]
        fn the_index_selects_the_same_series_as_a_scan(
            series in proptest::collection::vec(proptest::collection::btree_map("[xyz]", "[ab]{1,2}", 1..3), 0..40),
            matchers in proptest::collection::vec(matcher(), 0..4),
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
            let matches = |r: &u32| matchers.iter().all(|m| m.matches_labels(&series[*r as usize]));
            let expected: Vec<u32> = (0..series.len() as u32).filter(matches).collect();
            let mut conditions = Condition::all(&matchers);
            prop_assert_eq!(&index.select(&mut conditions), &expected);
            prop_assert!(index.at_most(&conditions, 2).is_none_or(|most| most >= expected.len()));

            let mut names = BTreeSet::new();
            index.find_label_names(&mut conditions, &mut names).unwrap();
            let labels = expected.iter().flat_map(|r| &series[*r as usize]);
            prop_assert_eq!(names, labels.map(|label| label.name.to_owned()).collect());

            let counts = |r: SeriesRef| !r.is_multiple_of(3);
            let mut found = BTreeSet::new();
            index.find_values("x", &mut conditions, counts, &mut found).unwrap();
            let values = expected.iter().filter(|r| counts(**r)).filter_map(|r| series[*r as usize].get("x"));
            prop_assert_eq!(found, values.map(str::to_owned).collect());
        }
    }
}
