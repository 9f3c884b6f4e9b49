//! Sorts selected series by their labels, without a copy of the labels of each.

use crate::partition::SelectedSeries;
use crate::symbols::{Symbol, Symbols, part};
use crate::tenant::Tenant;

/// Sorts series, each with its partition, like [`model::Labels`]. Series that were removed meanwhile come first.
pub(crate) fn sorted_by_labels(tenant: &Tenant, series: &[(u32, SelectedSeries)]) -> Vec<(u32, SelectedSeries)> {
    // Each partition has its own symbols. These are common to all.
    let mut common = Symbols::default();
    let mut keys = Vec::new();
    let mut ends = Vec::with_capacity(series.len());
    for of_partition in series.chunk_by(|a, b| a.0 == b.0) {
        let partition = tenant.lock(of_partition[0].0);
        let symbols = partition.postings().symbols();
        let mut translated: Vec<Option<Symbol>> = vec![None; symbols.len()];
        for (_, selected) in of_partition {
            let own = partition.position(selected).map_or(&[][..], |r| partition.postings().symbols_of(r));
            let translate =
                |s: &Symbol| *translated[*s as usize].get_or_insert_with(|| common.intern(symbols.packed(*s)));
            keys.extend(own.iter().map(translate));
            ends.push(keys.len());
        }
    }
    let ranks = ranks(&common);
    keys.iter_mut().for_each(|symbol| *symbol = ranks[*symbol as usize]);
    let mut order: Vec<u32> = (0..).take(series.len()).collect();
    order.sort_unstable_by_key(|number| part(&keys, &ends, *number));
    drop((keys, ends));
    order.into_iter().map(|number| series[number as usize]).collect()
}

/// The place of each symbol in the order of names and values.
fn ranks(symbols: &Symbols) -> Vec<u32> {
    let mut sorted: Vec<Symbol> = (0..).take(symbols.len()).collect();
    sorted.sort_unstable_by_key(|symbol| symbols.label(*symbol));
    let mut ranks = vec![0; sorted.len()];
    for (rank, symbol) in (0..).zip(sorted) {
        ranks[symbol as usize] = rank;
    }
    ranks
}
