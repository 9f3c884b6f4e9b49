//! Distinct labels, each stored once and known by a number.
//!
//! Series share nearly all their labels, so a series holds four bytes for each instead of its name and value.

use std::hash::BuildHasher;

use chunkenc::cursor::Cursor;
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use model::{Label, LabelsWriter, PackedLabels};

/// The number of a label, that is of a name with a value. Numbers count from 0.
pub(crate) type Symbol = u32;

#[derive(Clone, Debug, Default)]
pub(crate) struct Symbols {
    /// The packed labels, one after the other.
    bytes: Vec<u8>,
    /// The end of each label in `bytes`.
    ends: Vec<usize>,
    by_bytes: HashTable<Symbol>,
}

impl Symbols {
    pub(crate) fn with_text_capacity(bytes: usize) -> Symbols {
        Symbols { bytes: Vec::with_capacity(bytes), ..Symbols::default() }
    }

    /// The reverse of [`Symbols::all_bytes`]. `None` unless `bytes` are `count` valid and distinct labels.
    pub(crate) fn restore(count: usize, bytes: &[u8]) -> Option<Symbols> {
        // A label takes at least four bytes.
        let capacity = count.min(bytes.len() / 4);
        let mut symbols = Symbols {
            bytes: Vec::with_capacity(bytes.len()),
            ends: Vec::with_capacity(capacity),
            by_bytes: HashTable::with_capacity(capacity),
        };
        let mut cursor = Cursor::new(bytes);
        for number in 0..count {
            let start = cursor.rest;
            cursor.text().and_then(|_name| cursor.text())?;
            let label = PackedLabels::check(&start[..start.len() - cursor.rest.len()])?;
            if symbols.intern(label) as usize != number {
                return None;
            }
        }
        cursor.rest.is_empty().then_some(symbols)
    }

    /// The packed labels, in the order of their symbols.
    pub(crate) fn all_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns the symbol of a set with one label. A new label gets the next number.
    pub(crate) fn intern(&mut self, label: PackedLabels<'_>) -> Symbol {
        let label = label.as_bytes();
        if let Some(symbol) = self.find_packed(label) {
            return symbol;
        }
        let symbol = Symbol::try_from(self.len()).expect("fewer than 2^32 labels");
        let Symbols { bytes, ends, by_bytes } = self;
        reserve_eighth(bytes, label.len());
        bytes.extend_from_slice(label);
        reserve_eighth(ends, 1);
        ends.push(bytes.len());
        by_bytes.insert_unique(hash(label), symbol, |known| hash(part(bytes, ends, *known)));
        symbol
    }

    /// Finds the symbol of a label. `label` is a scratch buffer.
    pub(crate) fn find(&self, name: &str, value: &str, label: &mut LabelsWriter) -> Option<Symbol> {
        label.clear();
        label.push(name, value);
        self.find_packed(label.as_packed())
    }

    pub(crate) fn find_packed(&self, label: &[u8]) -> Option<Symbol> {
        self.by_bytes.find(hash(label), |known| self.bytes(*known) == label).copied()
    }

    pub(crate) fn bytes(&self, symbol: Symbol) -> &[u8] {
        part(&self.bytes, &self.ends, symbol)
    }

    pub(crate) fn packed(&self, symbol: Symbol) -> PackedLabels<'_> {
        PackedLabels::trusted(self.bytes(symbol))
    }

    pub(crate) fn label(&self, symbol: Symbol) -> Label<'_> {
        self.packed(symbol).iter().next().expect("a symbol is one label")
    }
}

fn hash(label: &[u8]) -> u64 {
    FixedState::default().hash_one(label)
}

/// Part `number` of `all`, whose parts end at `ends`.
pub(crate) fn part<'a, T>(all: &'a [T], ends: &[usize], number: u32) -> &'a [T] {
    let number = number as usize;
    let start = number.checked_sub(1).map_or(0, |before| ends[before]);
    &all[start..ends[number]]
}

/// Reserves capacity for `more` elements. Grows by an eighth, because doubling would leave a quarter of the memory
/// unused on average.
pub(crate) fn reserve_eighth<T>(list: &mut Vec<T>, more: usize) {
    if list.capacity() - list.len() < more {
        list.reserve_exact((list.len() / 8).max(more).max(16));
    }
}
