//! How many series the head has, and an estimate of their memory: in all, by tenant, by job, and by metric
//! within its job.
//!
//! `postings/charge.rs` has the estimate for one series.

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::ops::{Add, AddAssign, SubAssign};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use batch::{Batch, Section, SectionColumn};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use model::{Labels, METRIC_NAME, Matcher, PackedLabels, PartitionId, SeriesId, TenantId};

use crate::Head;
use crate::condition::Condition;
use crate::postings::{PlannedLabels, Postings, SeriesRef};
use crate::tenant::{Index, Scope, Tenant};

/// A number of series with their estimated memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    pub series: u64,
    pub bytes: u64,
}

/// A series that a batch defines and the head does not hold.
#[derive(Clone, Copy)]
pub struct NewSeries<'a> {
    pub id: SeriesId,
    pub labels: PackedLabels<'a>,
    /// The size that the series adds to the head after the earlier series of its batch.
    pub size: Size,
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

/// One tenant's usage of the head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantUsage {
    pub size: Size,
    /// Number of series in the requested partitions.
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
    pub fn for_job(labels: &Labels) -> UsageKey {
        UsageKey::for_job_and_metric(labels.packed())[0]
    }

    pub fn for_metric(labels: &Labels) -> UsageKey {
        UsageKey::for_job_and_metric(labels.packed())[1]
    }

    fn for_job_and_metric(labels: PackedLabels<'_>) -> [UsageKey; 2] {
        let [job, metric] = ["job", METRIC_NAME].map(|name| labels.iter().find(|l| l.name == name).map(|l| l.value));
        [FixedState::default().hash_one(job), FixedState::default().hash_one((job, metric.unwrap_or_default()))]
            .map(UsageKey)
    }
}

/// Series counts and estimated memory of a tenant or of the head. Its lock is taken after that of an index, and the
/// head's lock after a tenant's.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    total: Size,
    series_by_partition: Vec<u64>,
    /// Sizes by job and metric. A small tenant has nearly as many metrics as series, so these are counted only once the
    /// tenant is near a limit, or large.
    by_key: Option<HashMap<UsageKey, Size, FixedState>>,
}

impl Usage {
    /// An empty usage that counts jobs and metrics.
    pub(crate) fn keyed() -> Usage {
        Usage { by_key: Some(HashMap::default()), ..Usage::default() }
    }

    pub(crate) fn add(&mut self, partition: PartitionId, labels: PackedLabels<'_>, size: Size) {
        self.total += size;
        self.count(partition.0 as usize, 1);
        self.add_by_key(labels, size);
    }

    pub(crate) fn from_index(index: &Index<'_>, first: usize) -> Usage {
        Usage::from_series(index.scope, index.postings(), index.ids(), first)
    }

    /// The usage of the series of an index from number `first` on. Reads the text of labels only once for each job and
    /// metric.
    pub(crate) fn from_series(scope: Scope, postings: &Postings, ids: &[SeriesId], first: usize) -> Usage {
        let mut usage = Usage::keyed();
        let job_name = postings.find_name("job");
        let metric_name = postings.find_name(METRIC_NAME);
        // One series of each job and metric, and the size of all.
        let mut groups: HashMap<_, (SeriesRef, Size), FixedState> = HashMap::default();
        for (r, id) in (first as SeriesRef..).zip(&ids[first..]) {
            let mut job = None;
            let mut metric = None;
            for symbol in postings.symbols_of(r) {
                let name = Some(postings.name_of(*symbol));
                if name == job_name {
                    job = Some(*symbol);
                } else if name == metric_name {
                    metric = Some(*symbol);
                }
            }
            groups.entry((job, metric)).or_insert((r, Size::default())).1 += postings.charge(r);
            usage.count(scope.partition_of(*id).0 as usize, 1);
        }
        let mut buffer = Vec::new();
        for (r, size) in groups.into_values() {
            usage.total += size;
            usage.add_by_key(postings.pack(r, &mut buffer), size);
        }
        usage
    }

    fn add_by_key(&mut self, labels: PackedLabels<'_>, size: Size) {
        let Some(by_key) = &mut self.by_key else { return };
        for key in UsageKey::for_job_and_metric(labels) {
            *by_key.entry(key).or_default() += size;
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

    /// Accounts for an index that was built anew.
    pub(crate) fn replace(&mut self, old: &Usage, new: &Usage) {
        self.merge(new);
        self.total -= old.total;
        for (left, series) in self.series_by_partition.iter_mut().zip(&old.series_by_partition) {
            *left -= series;
        }
        let Some(by_key) = &mut self.by_key else { return };
        for (key, size) in old.by_key.iter().flatten() {
            let left = by_key.get_mut(key).expect("the series were added");
            *left -= *size;
            if left.series == 0 {
                by_key.remove(key);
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

    /// The bytes of all series with two copies of their labels each, as the caches of scrapers and senders may hold.
    pub fn bytes_with_copies(&self) -> u64 {
        let tenants = self.all_tenants();
        tenants
            .iter()
            .flat_map(|(_, tenant)| tenant.walk())
            .map(|index| index.postings().charge_with_copies() as u64)
            .sum()
    }

    pub fn size_of(&self, tenant: &TenantId, key: UsageKey) -> Size {
        let Some(tenant) = self.tenant(tenant) else { return Size::default() };
        let is_counted = tenant.usage.lock().by_key.is_some();
        if !is_counted && let Some(all) = tenant.lock_shared() {
            *tenant.usage.lock() = Usage::from_index(&all, 0);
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

    /// Returns each new series of a batch once.
    pub fn new_series<'a>(&self, batch: &'a Batch) -> Vec<NewSeries<'a>> {
        let mut new = Vec::new();
        let mut seen = HashSet::new();
        let mut planned = PlannedLabels::default();
        let mut tenant = None;
        // Usually a batch has no definitions, and no lock is taken.
        for section in batch.sections().filter(Section::has_definitions) {
            let empty = || Arc::new(Tenant::new(batch.tenant(), self.limits.partition_count));
            let tenant = tenant.get_or_insert_with(|| self.tenant(batch.tenant()).unwrap_or_else(empty));
            let Some(index) = tenant.get(section.partition) else { continue };
            if !index.scope.is_shared() {
                planned = PlannedLabels::default();
            }
            for column in section.columns() {
                let SectionColumn::Definitions(definitions) = column else { continue };
                for d in definitions.filter(|d| index.find(d.id).is_none() && seen.insert(d.id)) {
                    let size = index.postings().plan_charge(d.labels, &mut planned);
                    new.push(NewSeries { id: d.id, labels: d.labels, size });
                }
            }
        }
        new
    }

    /// The labels of up to `count` series that satisfy all matchers.
    pub fn some_series(&self, tenant: &TenantId, matchers: &[Matcher], count: usize) -> Vec<Labels> {
        let mut found = Vec::new();
        for index in self.tenant(tenant).iter().flat_map(|tenant| tenant.walk()).map(Index::unlock) {
            if found.len() == count {
                break;
            }
            let refs = index.postings.select(&mut Condition::all(matchers));
            found.extend(refs.into_iter().take(count - found.len()).map(|r| index.postings.labels(r)));
        }
        found
    }
}
