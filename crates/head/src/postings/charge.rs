//! Estimates the memory of series.
//!
//! An index stores each label once, so only the first series with a label is charged for its text. The charges of an
//! index add up to the same sum in any order, so replicas with the same series agree. A charge changes only when its
//! index is built anew.

use foldhash::HashSet;
use model::PackedLabels;

use super::{Postings, SeriesRef};
use crate::Size;

/// Memory of a series without its labels: its entries in the partition, a full open chunk, references to six hours of
/// sealed chunks, and its ID in a writer.
const SERIES_BYTES: usize = 560;
/// Memory of the entries of a distinct label, and of a distinct label name, without their text.
const SYMBOL_BYTES: usize = 56;
const NAME_BYTES: usize = 96;

/// The charge for each label of a series: two numbers with spare capacity. Readers and plain snapshots copy the text
/// for each series of a batch or an index, so a long text is never free.
fn reference_bytes(label: &[u8]) -> usize {
    9 + label.len() / 32
}

/// The charge for a distinct label. Its text counts twice, because closing a range copies it.
fn symbol_bytes(label: &[u8]) -> usize {
    SYMBOL_BYTES + 2 * label.len()
}

/// The labels that the earlier series of a batch will add to an index.
#[derive(Default)]
pub(crate) struct PlannedLabels<'a> {
    labels: HashSet<&'a [u8]>,
    names: HashSet<&'a str>,
    last_series: Option<PackedLabels<'a>>,
}

impl Postings {
    pub(crate) fn charge(&self, r: SeriesRef) -> Size {
        let mut bytes = SERIES_BYTES;
        for symbol in self.symbols_of(r).iter().copied() {
            let label = self.symbols.bytes(symbol);
            bytes += reference_bytes(label);
            if self.lists[symbol as usize].as_slice()[0] == r {
                bytes += symbol_bytes(label);
                if self.name_of(symbol) == symbol {
                    bytes += NAME_BYTES + self.symbols.label(symbol).name.len();
                }
            }
        }
        Size { series: 1, bytes: bytes as u64 }
    }

    /// The charge of a series if it is added after the `planned` ones. Adds it to them.
    pub(crate) fn plan_charge<'a>(&self, series: PackedLabels<'a>, planned: &mut PlannedLabels<'a>) -> Size {
        let mut bytes = SERIES_BYTES;
        // The previous series is usually from the same target, and comparing with it is quicker than a lookup.
        let mut before = planned.last_series.replace(series).into_iter().flat_map(PackedLabels::split);
        for packed in series.split() {
            let label = packed.as_bytes();
            bytes += reference_bytes(label);
            let is_repeated = before.next().is_some_and(|before| before.as_bytes() == label);
            if !is_repeated && self.symbols.find_packed(label).is_none() && planned.labels.insert(label) {
                bytes += symbol_bytes(label);
                let name = packed.iter().next().expect("it is one label").name;
                if self.find_name(name).is_none() && planned.names.insert(name) {
                    bytes += NAME_BYTES + name.len();
                }
            }
        }
        Size { series: 1, bytes: bytes as u64 }
    }

    /// The charge of all series if each paid twice for the text of its labels.
    pub(crate) fn charge_with_copies(&self) -> usize {
        SERIES_BYTES * self.series_ends.len() + 2 * self.text_bytes
    }

    /// The memory of the labels if no two series shared one.
    pub(crate) fn unshared_bytes(&self) -> usize {
        self.text_bytes + SYMBOL_BYTES * self.series_symbols.len()
    }
}
