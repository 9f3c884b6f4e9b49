//! The frames of indexes: each distinct label once, and the series with the numbers of their labels.
//!
//! The numbers are those in memory, so neither writing nor loading visits the text of a label for each series. The
//! series of each label are not stored. Counting them from the numbers is quick, and cannot contradict the labels.

use chunkenc::XorState;
use model::{PartitionId, SeriesId, TenantId};

use super::frames::{Fields, Writer, put_bytes, put_count};
use super::kind;
use super::series::{put_open_histograms, put_samples, read_open_histograms, read_samples, reserve_file_numbers};
use crate::open_chunks::OpenChunks;
use crate::partition::Partition;
use crate::postings::Postings;
use crate::symbols::Symbols;
use crate::tenant::{Index, SHARED_SERIES_MAX, Scope, Tenant};
use crate::usage::Usage;
use crate::{Error, Head};

/// Stands for the partitions of a tenant that has one index.
const ALL_PARTITIONS: u32 = u32::MAX;

impl Writer {
    /// Writes the frames of a tenant's indexes. They are compressed after their lock is released.
    pub(super) fn indexes(&mut self, id: &TenantId, tenant: &Tenant, body: &mut Vec<u8>) -> Result<(), Error> {
        for index in tenant.indexes() {
            body.clear();
            put_bytes(body, id.as_str().as_bytes());
            put_index(body, tenant, &index);
            drop(index);
            self.frame(kind::INDEX, body)?;
        }
        Ok(())
    }
}

fn put_index(out: &mut Vec<u8>, tenant: &Tenant, index: &Index<'_>) {
    let partition = match index.scope {
        Scope::One(partition) => partition.0,
        Scope::All { .. } => ALL_PARTITIONS,
    };
    out.extend_from_slice(&partition.to_le_bytes());
    out.extend(partitions(index.scope).flat_map(|partition| tenant.applied(partition).to_le_bytes()));
    let refs = (0..).take(index.ids().len());
    put_count(out, index.ids().len());
    out.extend(index.ids().iter().flat_map(|id| id.0.to_le_bytes()));
    out.extend(refs.clone().zip(index.next()).flat_map(|(r, next)| next.wrapping_sub(r).to_le_bytes()));
    let postings = index.postings();
    put_count(out, postings.symbols().len());
    put_bytes(out, postings.symbols().all_bytes());
    for r in refs.clone() {
        put_count(out, postings.symbols_of(r).len());
    }
    out.extend(postings.series_symbols().iter().flat_map(|symbol| symbol.to_le_bytes()));
    for r in refs.clone() {
        put_samples(out, index, r);
    }
    put_open_histograms(out, index, refs);
}

fn partitions(scope: Scope) -> impl Iterator<Item = PartitionId> {
    let numbers = match scope {
        Scope::One(partition) => partition.0..partition.0 + 1,
        Scope::All { partition_count } => 0..partition_count,
    };
    numbers.map(PartitionId)
}

pub(super) fn read_index(f: &mut Fields<'_>, head: &Head, tenant: &Tenant) -> Option<()> {
    let mut index = match f.u32()? {
        ALL_PARTITIONS => tenant.lock_shared()?,
        partition => {
            tenant.split_for(SHARED_SERIES_MAX + 1, &head.usage);
            tenant.get(PartitionId(partition))?
        }
    };
    if !index.ids().is_empty() {
        return None;
    }
    for partition in partitions(index.scope) {
        tenant.set_applied(partition, f.u64()?);
    }
    *index = read_series(f)?;
    let usage = Usage::from_index(&index, 0);
    tenant.usage.lock().merge(&usage);
    head.usage.lock().merge(&usage);
    reserve_file_numbers(&head.files, index.series());
    Some(())
}

fn read_series(f: &mut Fields<'_>) -> Option<Partition> {
    // The frame contains the ids, so its length limits all allocations for this count.
    let count = f.u32()? as usize;
    let ids = f.arrays(count)?.map(|id| SeriesId(u128::from_le_bytes(id))).collect();
    let distances = f.arrays(count)?.map(u32::from_le_bytes);
    let next = distances.zip(0..).map(|(distance, r)| distance.wrapping_add(r)).collect();
    let postings = read_postings(f, count)?;
    let mut series = Vec::with_capacity(count);
    let mut open_chunks = OpenChunks::default();
    open_chunks.reserve(count);
    let mut buffer = Vec::new();
    for _ in 0..count {
        let (s, open_chunk) = read_samples(f, |saved, _| XorState::resume(saved), &mut buffer)?;
        series.push(s);
        open_chunks.push(open_chunk);
    }
    let mut partition = Partition::restore(ids, next, postings, series, open_chunks)?;
    read_open_histograms(f, &mut partition, 0)?;
    Some(partition)
}

fn read_postings(f: &mut Fields<'_>, series_count: usize) -> Option<Postings> {
    let symbols = Symbols::restore(f.u32()? as usize, f.bytes()?)?;
    let mut ends = Vec::with_capacity(series_count);
    let mut end = 0usize;
    for label_count in f.arrays(series_count)? {
        end = end.checked_add(u32::from_le_bytes(label_count) as usize)?;
        ends.push(end);
    }
    Postings::restore(symbols, f.arrays(end)?.map(u32::from_le_bytes).collect(), ends)
}
