//! Sorts selected series by their labels, without a copy of the labels of each.

use model::TimeRange;

use crate::partition::SelectedSeries;
use crate::select::overlaps;
use crate::symbols::{Symbol, Symbols, part};
use crate::tenant::Tenant;

/// Sorts series, each with its partition, like [`model::Labels`]. Leaves out those that have no samples around `range`.
pub(crate) fn sorted_by_labels(
    tenant: &Tenant,
    series: &[(u32, SelectedSeries)],
    range: TimeRange,
) -> Vec<(u32, SelectedSeries)> {
    // Preallocate for all labels: a growing list is copied, while unused capacity takes no memory.
    let label_count = tenant.walk().map(|index| index.postings().series_symbols().len()).sum();
    // Each partition has its own symbols. `common` numbers the labels across all partitions.
    let mut common = Symbols::with_text_capacity(tenant.symbol_bytes());
    let mut keys = Vec::with_capacity(label_count);
    let mut ends = Vec::with_capacity(series.len());
    // The place in `series` of each key.
    let mut places: Vec<u32> = Vec::with_capacity(series.len());
    let mut first = series.len();
    // Visit the partitions backwards, as `Tenant::walk` does.
    for of_partition in series.chunk_by(|a, b| a.0 == b.0).rev() {
        first -= of_partition.len();
        let index = tenant.lock(of_partition[0].0);
        let mut refs = Vec::new();
        for ((_, selected), place) in of_partition.iter().zip(first as u32..) {
            if let Some(r) = index.position(selected)
                && index.time_bounds(r).is_some_and(|(mint, maxt)| overlaps(mint, maxt, range))
            {
                refs.push(r);
                places.push(place);
            }
        }
        let postings = index.unlock().postings;
        let symbols = postings.symbols();
        let mut translated: Vec<Option<Symbol>> = vec![None; symbols.len()];
        for r in refs {
            let translate =
                |s: &Symbol| *translated[*s as usize].get_or_insert_with(|| common.intern(symbols.packed(*s)));
            keys.extend(postings.symbols_of(r).iter().map(translate));
            ends.push(keys.len());
        }
    }
    let ranks = ranks(&common);
    drop(common);
    keys.iter_mut().for_each(|symbol| *symbol = ranks[*symbol as usize]);
    let mut order: Vec<u32> = (0..).take(places.len()).collect();
    order.sort_unstable_by_key(|number| part(&keys, &ends, *number));
    drop((keys, ends));
    order.into_iter().map(|number| series[places[number as usize] as usize]).collect()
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
