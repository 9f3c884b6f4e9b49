//! Statistics of the head for `/api/v1/status/tsdb` and for metrics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use foldhash::HashMap;
use model::{TenantId, TimestampMs};

use crate::head::Head;
use crate::series::MemSeries;
use crate::tenant::Index;

/// Size of a head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeadStats {
    pub series_count: u64,
    /// Number of chunks, including open ones.
    pub chunk_count: u64,
    /// Samples appended since the process started.
    pub appended_samples: u64,
    /// Series that were removed since the process started.
    pub removed_series: u64,
    /// Chunks that were removed, those of removed series included.
    pub removed_chunks: u64,
}

/// A tenant's part of a head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantStats {
    pub series_count: u64,
    pub chunk_count: u64,
    /// The times of the oldest and the newest sample.
    pub bounds: Option<(TimestampMs, TimestampMs)>,
}

/// The values of a label with their number of series.
pub type ValueCounts = Vec<(String, u64)>;

impl Head {
    /// Returns the size over all tenants.
    pub fn stats(&self) -> HeadStats {
        let mut stats = HeadStats { appended_samples: self.appended.load(Ordering::Relaxed), ..HeadStats::default() };
        // Read the tenants and the forgotten counts under one lock, so that a tenant that is being forgotten counts
        // once.
        let forgotten = self.forgotten.lock();
        let tenants: Vec<_> = self.tenants.read().values().cloned().collect();
        (stats.removed_series, stats.removed_chunks) = (forgotten.series, forgotten.chunks);
        drop(forgotten);
        for tenant in tenants {
            for partition in tenant.walk() {
                let removed = partition.removed();
                stats.removed_series += removed.series;
                stats.removed_chunks += removed.chunks;
                for s in partition.series() {
                    stats.removed_chunks += u64::from(s.dropped);
                    stats.series_count += 1;
                    stats.chunk_count += chunk_count(s);
                }
            }
        }
        stats
    }

    pub fn stats_of(&self, tenant: &TenantId) -> TenantStats {
        let mut stats = TenantStats::default();
        let Some(tenant) = self.tenant(tenant) else { return stats };
        for partition in tenant.walk() {
            for (r, series) in (0..).zip(partition.series()) {
                stats.series_count += 1;
                stats.chunk_count += chunk_count(series);
                let bounds = partition.time_bounds(r).map(|(mint, maxt)| (TimestampMs(mint), TimestampMs(maxt)));
                stats.bounds = stats.bounds.into_iter().chain(bounds).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
            }
        }
        stats
    }

    /// Returns the label names of a tenant with their values, both sorted.
    pub fn label_values_counted(&self, tenant: &TenantId) -> Vec<(String, ValueCounts)> {
        let Some(tenant) = self.tenant(tenant) else { return Vec::new() };
        let mut pairs: BTreeMap<String, HashMap<String, u64>> = BTreeMap::new();
        for index in tenant.walk().map(Index::unlock) {
            for name in index.postings.names() {
                let values = pairs.entry(name.to_owned()).or_default();
                for (value, count) in index.postings.values(name) {
                    match values.get_mut(value) {
                        Some(n) => *n += count as u64,
                        None => {
                            values.insert(value.to_owned(), count as u64);
                        }
                    }
                }
            }
        }
        let sorted = |(name, values): (String, HashMap<String, u64>)| {
            let mut values = Vec::from_iter(values);
            values.sort_unstable();
            (name, values)
        };
        pairs.into_iter().map(sorted).collect()
    }
}

fn chunk_count(series: &MemSeries) -> u64 {
    let late = series.rare.as_ref().map_or(0, |rare| rare.chunks.len() + 1);
    (series.sealed.len() + late) as u64 + u64::from(series.open.sample_count() > 0)
}
