//! How many series the head has, and an estimate of their memory: in all, by tenant, by job, and by metric
//! within its job.
//!
//! The estimate depends only on labels, so that replicas with the same series agree.

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::ops::{Add, AddAssign, SubAssign};
use std::sync::atomic::Ordering;

use batch::{Batch, Column, Section};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use model::{Labels, METRIC_NAME, Matcher, PackedLabels, PartitionId, SeriesId, TenantId};

use crate::Head;
use crate::condition::Condition;
use crate::partition::Partition;
use crate::postings::SeriesRef;
use crate::tenant::Index;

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
        Size::with_label_bytes(packed_labels.len())
    }

    fn with_label_bytes(bytes: usize) -> Size {
        Size { series: 1, bytes: SERIES_BYTES + 2 * bytes as u64 }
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

/// What the head holds of one tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantUsage {
    pub size: Size,
    /// Series in the partitions that were asked for.
    pub series_in_partitions: u64,
    pub exemplars: u64,
    pub metadata_families: u64,
    /// How often metadata was not stored because there are too many families, or they take too much memory.
    pub dropped_metadata: u64,
}

/// Identifies a job of a tenant, or a metric within a job.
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

/// Its lock is taken after that of an index.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    total: Size,
    series_by_partition: Vec<u64>,
    /// A small tenant has nearly as many metrics as series. So they are counted only once it is near a limit, or large.
    by_key: Option<HashMap<UsageKey, Size, FixedState>>,
}

impl Usage {
    /// An empty usage that can be merged into this one.
    pub(crate) fn empty_like(&self) -> Usage {
        Usage { by_key: self.by_key.as_ref().map(|_| HashMap::default()), ..Usage::default() }
    }

    pub(crate) fn add(&mut self, partition: PartitionId, labels: PackedLabels<'_>) {
        let size = Size::of_series(labels.as_bytes());
        self.total += size;
        self.count(partition.0 as usize, 1);
        self.add_by_key(labels, size);
    }

    /// Like [`Usage::add`] for each series, but reads the text of labels only once for each job and metric.
    pub(crate) fn add_index(&mut self, index: &Index<'_>) {
        let postings = index.postings();
        let job_name = postings.find_name("job");
        let metric_name = postings.find_name(METRIC_NAME);
        // One series of each job and metric, and the size of all.
        let mut groups: HashMap<_, (SeriesRef, Size), FixedState> = HashMap::default();
        for (r, id) in (0..).zip(index.ids()) {
            let mut job = None;
            let mut metric = None;
            let mut label_bytes = 0;
            for symbol in postings.symbols_of(r) {
                label_bytes += postings.symbols().bytes(*symbol).len();
                let name = Some(postings.name_of(*symbol));
                if name == job_name {
                    job = Some(*symbol);
                } else if name == metric_name {
                    metric = Some(*symbol);
                }
            }
            groups.entry((job, metric)).or_insert((r, Size::default())).1 += Size::with_label_bytes(label_bytes);
            self.count(index.scope.partition_of(*id).0 as usize, 1);
        }
        let mut buffer = Vec::new();
        for (r, size) in groups.into_values() {
            self.total += size;
            self.add_by_key(postings.pack(r, &mut buffer), size);
        }
    }

    fn add_by_key(&mut self, labels: PackedLabels<'_>, size: Size) {
        let Some(by_key) = &mut self.by_key else { return };
        for key in UsageKey::of_job_and_metric(labels) {
            *by_key.entry(key).or_default() += size;
        }
    }

    /// Begins to count jobs and metrics. `all` has all series of the tenant.
    pub(crate) fn count_by_key(&mut self, all: &Partition) {
        if self.by_key.is_none() {
            self.by_key = Some(HashMap::default());
            let mut buffer = Vec::new();
            for r in (0..).take(all.ids().len()) {
                let labels = all.postings().pack(r, &mut buffer);
                self.add_by_key(labels, Size::of_series(labels.as_bytes()));
            }
        }
    }

    pub(crate) fn merge(&mut self, other: &Usage) {
        self.total += other.total;
        other.series_by_partition.iter().enumerate().for_each(|(partition, series)| self.count(partition, *series));
        if let Some((by_key, other)) = self.by_key.as_mut().zip(other.by_key.as_ref()) {
            other.iter().for_each(|(key, size)| *by_key.entry(*key).or_default() += *size);
        }
    }

    fn count(&mut self, partition: usize, series: u64) {
        if self.series_by_partition.len() <= partition {
            self.series_by_partition.resize(partition + 1, 0);
        }
        self.series_by_partition[partition] += series;
    }

    pub(crate) fn remove(&mut self, partition: PartitionId, labels: PackedLabels<'_>) {
        let size = Size::of_series(labels.as_bytes());
        self.total -= size;
        self.series_by_partition[partition.0 as usize] -= 1;
        let Some(by_key) = &mut self.by_key else { return };
        for key in UsageKey::of_job_and_metric(labels) {
            let left = by_key.get_mut(&key).expect("the series was added");
            *left -= size;
            if left.series == 0 {
                by_key.remove(&key);
            }
        }
    }

    fn series_in(&self, partitions: &[PartitionId]) -> u64 {
        partitions.iter().filter_map(|partition| self.series_by_partition.get(partition.0 as usize)).sum()
    }
}

impl Head {
    /// The size of all series.
    pub fn size(&self) -> Size {
        self.usage.lock().total
    }

    pub fn size_of(&self, tenant: &TenantId, key: UsageKey) -> Size {
        let Some(tenant) = self.tenant(tenant) else { return Size::default() };
        let is_counted = tenant.usage.lock().by_key.is_some();
        if !is_counted && let Some(all) = tenant.lock_shared() {
            tenant.usage.lock().count_by_key(&all);
        }
        let usage = tenant.usage.lock();
        usage.by_key.as_ref().and_then(|by_key| by_key.get(&key)).copied().unwrap_or_default()
    }

    /// The number of series of all tenants in these partitions.
    pub fn series_in(&self, partitions: &[PartitionId]) -> u64 {
        self.usage.lock().series_in(partitions)
    }

    pub fn usage_of(&self, tenant: &TenantId, partitions: &[PartitionId]) -> TenantUsage {
        let Some(tenant) = self.tenant(tenant) else { return TenantUsage::default() };
        let exemplars = tenant.exemplars.lock().len() as u64;
        let metadata_families = tenant.metadata.lock().by_name().len() as u64;
        let usage = tenant.usage.lock();
        let dropped_metadata = tenant.dropped_metadata.load(Ordering::Relaxed);
        let series_in_partitions = usage.series_in(partitions);
        TenantUsage { size: usage.total, series_in_partitions, exemplars, metadata_families, dropped_metadata }
    }

    /// The series that a batch defines and the head does not hold, each once.
    pub fn new_series<'a>(&self, batch: &'a Batch) -> Vec<(SeriesId, PackedLabels<'a>)> {
        let mut new = Vec::new();
        let mut seen = HashSet::new();
        // Usually a batch has no definitions, and no lock is taken.
        for section in batch.sections().filter(Section::has_definitions) {
            let tenant = self.tenant(section.tenant);
            let partition = tenant.as_ref().and_then(|tenant| tenant.get(section.partition));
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
        for partition in self.tenant(tenant).iter().flat_map(|tenant| tenant.indexes()) {
            if found.len() == count {
                break;
            }
            let refs = partition.postings().select(&mut Condition::all(matchers));
            found.extend(refs.into_iter().take(count - found.len()).map(|r| partition.postings().labels(r)));
        }
        found
    }
}
