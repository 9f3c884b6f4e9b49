//! The symbols of an index: each label name and value once, sorted and numbered.

use std::cmp::Ordering;
use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use model::Labels;

use crate::WriteError;

/// Strings in a single allocation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Texts {
    text: String,
    ends: Vec<u32>,
}

impl Texts {
    /// Appends a string. Returns `false` if the total would exceed 4 GiB.
    pub(crate) fn push(&mut self, text: &str) -> bool {
        let Ok(end) = u32::try_from(self.text.len() + text.len()) else { return false };
        self.text.push_str(text);
        self.ends.push(end);
        true
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(crate) fn get(&self, number: usize) -> Option<&str> {
        let end = *self.ends.get(number)? as usize;
        let start = number.checked_sub(1).map_or(0, |before| self.ends[before] as usize);
        Some(&self.text[start..end])
    }

    /// The number of a string. The strings must be sorted.
    pub(crate) fn find(&self, text: &str) -> Option<u64> {
        let mut from = 0;
        let mut to = self.len();
        while from < to {
            let middle = usize::midpoint(from, to);
            match self.get(middle)?.cmp(text) {
                Ordering::Less => from = middle + 1,
                Ordering::Equal => return Some(middle as u64),
                Ordering::Greater => to = middle,
            }
        }
        None
    }

    pub(crate) fn last(&self) -> Option<&str> {
        self.get(self.len().checked_sub(1)?)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|number| self.get(number).expect("counted"))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.text.capacity() + size_of::<u32>() * self.ends.capacity()
    }

    pub(crate) fn shrink(&mut self) {
        self.text.shrink_to_fit();
        self.ends.shrink_to_fit();
    }
}

/// Sorted strings that can be looked up by content. A writer needs them.
#[derive(Debug, Default)]
pub struct Symbols {
    /// The strings in insertion order, because sorting them would need a second copy.
    texts: Texts,
    /// The place of each symbol in `texts`.
    places: Vec<u32>,
    numbers: HashTable<u32>,
}

const HASHER: FixedState = FixedState::with_seed(0);

impl Symbols {
    /// Creates symbols from strings that are sorted and unique.
    pub fn from_sorted<'a>(sorted: impl IntoIterator<Item = &'a str>) -> Result<Symbols, WriteError> {
        let mut symbols = Symbols::default();
        let mut last: Option<&str> = None;
        for text in sorted {
            if last.is_some_and(|last| text <= last) {
                return Err(WriteError::SymbolOrder);
            }
            symbols.insert_new(text)?;
            last = Some(text);
        }
        symbols.texts.shrink();
        Ok(symbols)
    }

    pub fn number(&self, text: &str) -> Option<u32> {
        self.numbers.find(HASHER.hash_one(text), |n| self.text(*n) == text).copied()
    }

    pub fn len(&self) -> usize {
        self.texts.len()
    }

    pub fn is_empty(&self) -> bool {
        self.texts.len() == 0
    }

    pub(crate) fn text(&self, number: u32) -> &str {
        self.texts.get(self.places[number as usize] as usize).expect("a valid place")
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        (0..).take(self.len()).map(|number| self.text(number))
    }

    fn insert_new(&mut self, text: &str) -> Result<(), WriteError> {
        let number = u32::try_from(self.texts.len()).map_err(|_| WriteError::SymbolsTooLarge)?;
        if !self.texts.push(text) {
            return Err(WriteError::SymbolsTooLarge);
        }
        self.places.push(number);
        let texts = &self.texts;
        let hash_of = |n: &u32| HASHER.hash_one(texts.get(*n as usize).expect("inserted before"));
        self.numbers.insert_unique(HASHER.hash_one(text), number, hash_of);
        Ok(())
    }
}

/// Collects the labels of all series, in any order. This is the first of the two passes that write a block.
#[derive(Debug, Default)]
pub struct SymbolsBuilder(Symbols);

impl SymbolsBuilder {
    pub fn new() -> SymbolsBuilder {
        SymbolsBuilder::default()
    }

    /// Preallocates `bytes` for the strings. A growing buffer leaves copies behind, which the allocator keeps for
    /// seconds.
    pub fn with_text_capacity(bytes: usize) -> SymbolsBuilder {
        let mut builder = SymbolsBuilder::default();
        builder.0.texts.text.reserve_exact(bytes);
        builder
    }

    /// Adds a string if it is new.
    pub fn add(&mut self, text: &str) -> Result<(), WriteError> {
        if self.0.number(text).is_some() { Ok(()) } else { self.0.insert_new(text) }
    }

    /// Adds the names and values of labels.
    pub fn add_labels(&mut self, labels: &Labels) -> Result<(), WriteError> {
        labels.iter().try_for_each(|label| {
            self.add(label.name)?;
            self.add(label.value)
        })
    }

    /// Sorts the symbols.
    pub fn finish(self) -> Symbols {
        let Symbols { mut texts, mut places, mut numbers } = self.0;
        texts.shrink();
        places.sort_unstable_by_key(|place| texts.get(*place as usize));
        let hash_of = |n: &u32| HASHER.hash_one(texts.get(places[*n as usize] as usize).expect("a valid place"));
        numbers.clear();
        for number in (0..).take(places.len()) {
            numbers.insert_unique(hash_of(&number), number, hash_of);
        }
        Symbols { texts, places, numbers }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbols_are_sorted_unique_and_found() {
        let mut builder = SymbolsBuilder::new();
        let labels = Labels::from_pairs([("b", "a"), ("a", "z"), ("", "")]).unwrap();
        builder.add_labels(&labels).unwrap();
        builder.add_labels(&labels).unwrap();
        let symbols = builder.finish();
        assert_eq!(symbols.iter().collect::<Vec<_>>(), ["a", "b", "z"]);
        assert_eq!(symbols.texts.text, "azb", "the text is not copied");
        assert_eq!((symbols.number("z"), symbols.number("y"), symbols.len()), (Some(2), None, 3));
        let sorted = Symbols::from_sorted(symbols.iter()).unwrap();
        let found = ["", "a", "ab", "b", "z", "zz"].map(|text| sorted.texts.find(text));
        assert_eq!(found, [None, Some(0), None, Some(1), Some(2), None]);
        assert!(matches!(Symbols::from_sorted(["b", "a"]), Err(WriteError::SymbolOrder)));
        assert!(matches!(Symbols::from_sorted(["a", "a"]), Err(WriteError::SymbolOrder)));
    }
}
