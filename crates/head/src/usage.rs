//! How many series the head has, and an estimate of their memory: in all, by job, and by metric within its job.
//!
//! The estimate depends only on labels, so that replicas with the same series agree.

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::ops::{Add, AddAssign, SubAssign};

use batch::{Batch, Column, Section};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use model::{Labels, METRIC_NAME, Matcher, PackedLabels, PartitionId, SeriesId, TenantId};

use crate::Head;

/// A series without its labels: its entries in the partition, a full open chunk, references to six hours of sealed
/// chunks, and its id in a writer.
const SERIES_BYTES: u64 = 560;

/// A number of series with their estimated memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    pub series: u64,
    pub bytes: u64,
}

impl Size {
    /// Labels count twice, which covers a series that shares none of them: each has its entries in the index.
    pub fn of_series(packed_labels: &[u8]) -> Size {
        Size { series: 1, bytes: SERIES_BYTES + 2 * packed_labels.len() as u64 }
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size { series: self.series + other.series, bytes: self.bytes + other.bytes }
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        *self = *self + other;
    }
}

impl SubAssign for Size {
    fn sub_assign(&mut self, other: Size) {
        *self = Size { series: self.series - other.series, bytes: self.bytes - other.bytes };
    }
}

/// Identifies a job, or a metric within a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct UsageKey(u64);

impl UsageKey {
    pub fn of_job(labels: &Labels) -> UsageKey {
        UsageKey::of_job_and_metric(labels.packed())[0]
    }

    pub fn of_metric(labels: &Labels) -> UsageKey {
        UsageKey::of_job_and_metric(labels.packed())[1]
    }

    fn of_job_and_metric(labels: PackedLabels<'_>) -> [UsageKey; 2] {
        let [job, metric] = ["job", METRIC_NAME].map(|name| labels.iter().find(|l| l.name == name).map(|l| l.value));
        [FixedState::default().hash_one(job), FixedState::default().hash_one((job, metric.unwrap_or_default()))]
            .map(UsageKey)
    }
}

/// Its lock is taken after that of a partition.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    total: Size,
    series_by_partition: Vec<u64>,
    by_key: HashMap<UsageKey, Size, FixedState>,
}

impl Usage {
    pub(crate) fn add(&mut self, partition: usize, labels: PackedLabels<'_>) {
        let size = Size::of_series(labels.as_bytes());
        self.count(partition, size);
        for key in UsageKey::of_job_and_metric(labels) {
            *self.by_key.entry(key).or_default() += size;
        }
    }

    /// Adds the series of `other`, which are all in this partition.
    pub(crate) fn merge(&mut self, partition: usize, other: Usage) {
        self.count(partition, other.total);
        for (key, size) in other.by_key {
            *self.by_key.entry(key).or_default() += size;
        }
    }

    fn count(&mut self, partition: usize, size: Size) {
        self.total += size;
        if self.series_by_partition.len() <= partition {
            self.series_by_partition.resize(partition + 1, 0);
        }
        self.series_by_partition[partition] += size.series;
    }

    pub(crate) fn remove(&mut self, partition: usize, labels: PackedLabels<'_>) {
        let size = Size::of_series(labels.as_bytes());
        self.total -= size;
        self.series_by_partition[partition] -= 1;
        for key in UsageKey::of_job_and_metric(labels) {
            let left = self.by_key.get_mut(&key).expect("the series was added");
            *left -= size;
            if left.series == 0 {
                self.by_key.remove(&key);
            }
        }
    }
}

impl Head {
    /// The size of all series.
    pub fn size(&self) -> Size {
        self.usage.lock().total
    }

    pub fn size_of(&self, key: UsageKey) -> Size {
        self.usage.lock().by_key.get(&key).copied().unwrap_or_default()
    }

    /// The number of series in these partitions.
    pub fn series_in(&self, partitions: &[PartitionId]) -> u64 {
        let usage = self.usage.lock();
        partitions.iter().filter_map(|partition| usage.series_by_partition.get(partition.0 as usize)).sum()
    }

    /// The series that a batch defines and the head does not hold, each once.
    pub fn new_series<'a>(&self, batch: &'a Batch) -> Vec<(SeriesId, PackedLabels<'a>)> {
        let (mut new, mut seen) = (Vec::new(), HashSet::new());
        // Usually a batch has no definitions, and no lock is taken.
        for section in batch.sections().filter(Section::has_definitions) {
            let tenant = self.tenant(section.tenant);
            let partition = tenant.as_ref().and_then(|tenant| tenant.partitions.get(section.partition.0 as usize));
            let partition = partition.map(|partition| partition.lock());
            for column in section.columns() {
                let Column::Definitions(definitions) = column else { continue };
                let is_new = |id| partition.as_ref().is_none_or(|partition| partition.find(id).is_none());
                new.extend(definitions.filter(|d| is_new(d.id) && seen.insert(d.id)).map(|d| (d.id, d.labels)));
            }
        }
        new
    }

    /// The labels of up to `count` series that satisfy all matchers.
    pub fn some_series(&self, tenant: &TenantId, matchers: &[Matcher], count: usize) -> Vec<Labels> {
        let mut found = Vec::new();
        for partition in self.tenant(tenant).iter().flat_map(|tenant| &tenant.partitions) {
            if found.len() == count {
                break;
            }
            let partition = partition.lock();
            let refs = partition.select(matchers, partition.bounds()).unwrap_or_default();
            found.extend(refs.into_iter().take(count - found.len()).map(|r| partition.postings().labels(r)));
        }
        found
    }
}
