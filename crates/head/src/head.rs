//! The head of a node: tenants, their partitions, and the apply lock that makes a batch visible as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use batch::{Batch, Section, SectionColumn};
use disk::Disk;
use limits::Budget;
use model::{Exemplar, ExemplarSeries, Matcher, Metadata, SeriesId, TenantId, TimeRange, TimestampMs};
use parking_lot::{Mutex, RwLock};

use crate::chunk_files::ChunkFiles;
use crate::partition::RemovedCounts;
use crate::snapshot_files::SnapshotFiles;
use crate::tenant::Tenant;
use crate::usage::Usage;
use crate::{Error, RecoveredState, snapshot};

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Number of partitions: a power of two, fixed when the cluster is created.
    pub partition_count: u32,
    /// Maximum number of exemplars per tenant.
    pub exemplars_max: usize,
    /// Maximum number of metric families with metadata per tenant.
    pub metadata_families_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { partition_count: 16, exemplars_max: 100_000, metadata_families_max: 100_000 }
    }
}

/// Limits of one tenant. They only lower those of [`Limits`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits {
    pub exemplars_max: Option<usize>,
    pub metadata_families_max: Option<usize>,
}

pub(crate) type LimitsOf = Box<dyn Fn(&TenantId) -> TenantLimits + Send + Sync>;

/// Recent samples of all tenants.
pub struct Head {
    pub(crate) limits: Limits,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) snapshots: SnapshotFiles,
    /// Size of the snapshot that was last written or loaded.
    pub(crate) snapshot_bytes: AtomicU64,
    /// Snapshots that could not be read. They do not count as kept snapshots.
    pub(crate) corrupt_snapshots: Mutex<Vec<PathBuf>>,
    /// See [`Head::skipped_range`]. No other lock is taken while this is held.
    pub(crate) skipped_range: Mutex<Option<TimeRange>>,
    pub(crate) tenants: RwLock<BTreeMap<TenantId, Arc<Tenant>>>,
    pub(crate) files: ChunkFiles,
    /// Position of the last applied batch. The lock is held while a batch is applied, and while a reader records what
    /// is visible to it, so that a reader never sees a part of a batch. It is taken before the lock of any partition.
    pub(crate) apply_lock: Mutex<u64>,
    /// Its lock is taken after the apply lock, and no other is taken with it.
    pub(crate) scrapes: Mutex<crate::cuts::RecentScrapes>,
    pub(crate) isolation: crate::isolation::Isolation,
    pub(crate) mint: AtomicI64,
    pub(crate) maxt: AtomicI64,
    pub(crate) appended: AtomicU64,
    /// The series usage of all tenants together.
    pub(crate) usage: Mutex<Usage>,
    /// Counts of removed series and chunks of tenants that the head has forgotten.
    pub(crate) forgotten: Mutex<RemovedCounts>,
    pub(crate) limits_of: std::sync::OnceLock<LimitsOf>,
    pub(crate) metadata_budget: std::sync::OnceLock<Budget>,
    /// How often metadata was not stored because its tenant has too much.
    pub(crate) dropped_metadata: AtomicU64,
    pub(crate) has_capacity: std::sync::OnceLock<crate::select::HeadCapacityCheck>,
    pub(crate) matches: crate::matches::MatchCache,
    pub(crate) recent_reads: storage::RecentReads,
}

/// Positions of a batch's series, found by [`Head::check`], so that applying the batch does not search again.
#[derive(Debug, Default)]
pub struct Refs(Vec<u32>);

/// Selects samples by their timestamp.
pub type Keep<'a> = &'a dyn Fn(TimestampMs) -> bool;

/// Problems found while a batch was applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApplyOutcome {
    /// Samples of unknown series. They only occur after WAL corruption.
    pub unknown_series_samples: u64,
    /// Definitions whose labels differ from the known ones of the same id.
    pub conflicting_definitions: u64,
}

impl ApplyOutcome {
    /// Adds the counts of another part.
    pub fn add(&mut self, other: ApplyOutcome) {
        self.unknown_series_samples += other.unknown_series_samples;
        self.conflicting_definitions += other.conflicting_definitions;
    }
}

impl Head {
    /// Opens the head in `folder`, which contains `chunks/`, from its newest valid snapshot.
    pub fn open(disk: Arc<dyn Disk>, folder: &Path, limits: Limits) -> Result<(Head, RecoveredState), Error> {
        assert!(limits.partition_count.is_power_of_two());
        snapshot::open(disk, folder, limits)
    }

    pub(crate) fn tenant(&self, id: &TenantId) -> Option<Arc<Tenant>> {
        self.tenants.read().get(id).cloned()
    }

    pub(crate) fn tenant_or_new(&self, id: &TenantId) -> Arc<Tenant> {
        if let Some(tenant) = self.tenant(id) {
            return tenant;
        }
        let mut tenants = self.tenants.write();
        let new = || {
            let tenant = Tenant::new(id, self.limits.partition_count);
            if let Some(budget) = self.metadata_budget.get() {
                tenant.reserve_from(&budget.for_tenant(id));
            }
            Arc::new(tenant)
        };
        tenants.entry(id.clone()).or_insert_with(new).clone()
    }

    pub(crate) fn all_tenants(&self) -> Vec<(TenantId, Arc<Tenant>)> {
        self.tenants.read().iter().map(|(id, tenant)| (id.clone(), tenant.clone())).collect()
    }

    /// Sets the source of per-tenant limits. `limits_of` is called whenever exemplars or metadata are applied. Only the
    /// first call has an effect.
    pub fn limit_tenants(&self, limits_of: impl Fn(&TenantId) -> TenantLimits + Send + Sync + 'static) {
        self.limits_of.get_or_init(|| Box::new(limits_of));
    }

    /// Limits new metadata to `budget`, and new exemplars to the exemplar budget of the same process. Data from the
    /// snapshot is kept. Only the first call has an effect.
    pub fn limit_memory(&self, budget: Budget) {
        let budget = self.metadata_budget.get_or_init(|| budget);
        for (id, tenant) in self.all_tenants() {
            tenant.reserve_from(&budget.for_tenant(&id));
        }
    }

    fn limits_of(&self, tenant: &TenantId) -> Limits {
        let own = self.limits_of.get().map(|limits_of| limits_of(tenant)).unwrap_or_default();
        let lower = |max: usize, own: Option<usize>| own.map_or(max, |own| own.min(max));
        Limits {
            exemplars_max: lower(self.limits.exemplars_max, own.exemplars_max),
            metadata_families_max: lower(self.limits.metadata_families_max, own.metadata_families_max),
            ..self.limits
        }
    }

    /// Tenants that have data, or had some lately.
    pub fn tenants(&self) -> Vec<TenantId> {
        self.tenants.read().keys().cloned().collect()
    }

    /// Position of the last applied batch.
    pub fn applied(&self) -> u64 {
        *self.apply_lock.lock()
    }

    /// The position of the first batch that is not visible at `time`.
    pub fn first_hidden(&self, time: TimestampMs) -> Option<u64> {
        self.scrapes.lock().hidden_at(time).next()
    }

    /// For each series, whether it has a sample after this time.
    pub fn has_later_samples(&self, tenant: &TenantId, samples: &[(SeriesId, TimestampMs)]) -> Vec<bool> {
        let tenant = self.tenant(tenant);
        let has_later = |(id, at): &(SeriesId, TimestampMs)| {
            let index = tenant.as_ref()?.get(id.partition(self.limits.partition_count))?;
            Some(index.get(index.find(*id)?).has_samples_from(at.0.saturating_add(1)))
        };
        samples.iter().map(|sample| has_later(sample).unwrap_or(false)).collect()
    }

    /// The greatest position of any batch in a partition. If a batch was applied while a snapshot was written, this
    /// is greater than the position of the snapshot.
    pub fn newest_held(&self) -> u64 {
        self.tenants.read().values().map(|tenant| tenant.newest_applied()).max().unwrap_or(0)
    }

    /// Finds the series of a batch. The error lists series that neither the head nor the batch defines.
    pub fn check(&self, batch: &Batch) -> Result<Refs, Vec<SeriesId>> {
        let mut refs = Vec::new();
        let mut unknown = Vec::new();
        let mut defined = BTreeSet::new();
        let tenant = self.tenant(batch.tenant());
        for section in batch.sections() {
            let mut partition = tenant.as_ref().and_then(|tenant| tenant.get(section.partition));
            for column in section.columns() {
                match column {
                    SectionColumn::Definitions(definitions) => defined.extend(definitions.map(|d| d.id)),
                    SectionColumn::Floats(floats) => {
                        let mut on_missing = |id| {
                            if !defined.contains(&id) {
                                unknown.push(id);
                            }
                        };
                        match &mut partition {
                            Some(partition) => partition.find_all(&floats, &mut refs, on_missing),
                            None => floats.ids().for_each(|id| {
                                on_missing(id);
                                refs.push(u32::MAX);
                            }),
                        }
                    }
                    SectionColumn::Histograms(histograms) => {
                        for entry in histograms {
                            let found = partition.as_ref().and_then(|p| p.find_live(entry.id));
                            if found.is_none() && !defined.contains(&entry.id) {
                                unknown.push(entry.id);
                            }
                            refs.push(found.unwrap_or(u32::MAX));
                        }
                    }
                    SectionColumn::Exemplars(exemplars) => {
                        for e in exemplars {
                            let found = partition.as_ref().is_some_and(|p| p.find_live(e.id).is_some());
                            if !found && !defined.contains(&e.id) {
                                unknown.push(e.id);
                            }
                        }
                    }
                    SectionColumn::Metadata(_) => {}
                }
            }
        }
        if unknown.is_empty() { Ok(Refs(refs)) } else { Err(unknown) }
    }

    /// Returns the series that neither the head nor these batches define, if they have samples at times that `keep`
    /// selects.
    pub fn unknown<'a>(&self, batches: impl IntoIterator<Item = &'a Batch>, keep: Keep<'_>) -> BTreeSet<SeriesId> {
        let mut unknown = BTreeSet::new();
        let mut defined = BTreeSet::new();
        for section in batches.into_iter().flat_map(Batch::sections) {
            let tenant = self.tenant(section.tenant);
            let partition = tenant.as_ref().and_then(|tenant| tenant.get(section.partition));
            let mut want = |id| {
                if partition.as_ref().is_none_or(|p| p.find_live(id).is_none()) {
                    unknown.insert(id);
                }
            };
            for column in section.columns() {
                match column {
                    SectionColumn::Definitions(definitions) => defined.extend(definitions.map(|d| d.id)),
                    SectionColumn::Floats(floats) => floats.for_each_run(|id, mut samples| {
                        if Iterator::any(&mut samples, |(t, _)| keep(TimestampMs(t))) {
                            want(id);
                        }
                    }),
                    SectionColumn::Histograms(histograms) => {
                        histograms.filter(|h| keep(TimestampMs(h.timestamp))).for_each(|h| want(h.id));
                    }
                    SectionColumn::Exemplars(_) | SectionColumn::Metadata(_) => {}
                }
            }
        }
        unknown.retain(|id| !defined.contains(id));
        unknown
    }

    /// Returns a series whose definition in the batch differs from the known labels.
    pub fn conflicting_definition(&self, batch: &Batch) -> Option<SeriesId> {
        let tenant = self.tenant(batch.tenant())?;
        // Usually a batch has no definitions, and no lock is taken.
        for section in batch.sections().filter(Section::has_definitions) {
            let Some(partition) = tenant.get(section.partition) else { continue };
            for column in section.columns() {
                if let SectionColumn::Definitions(definitions) = column {
                    for d in definitions {
                        if partition.find(d.id).is_some_and(|r| !partition.postings().has_labels(r, d.labels)) {
                            return Some(d.id);
                        }
                    }
                }
            }
        }
        None
    }

    /// Applies a batch that is in the WAL. Readers see all of it or nothing. After an error, the batch can be applied
    /// again without duplicating samples.
    pub fn apply(&self, position: u64, batch: &Batch, refs: &Refs) -> Result<ApplyOutcome, Error> {
        self.apply_kept(position, batch, refs, None)
    }

    /// Like [`Head::apply`], for samples at times that `keep` selects.
    pub fn apply_kept(
        &self,
        position: u64,
        batch: &Batch,
        refs: &Refs,
        keep: Option<Keep<'_>>,
    ) -> Result<ApplyOutcome, Error> {
        let mut last_position = self.apply_lock.lock();
        assert!(position > *last_position, "batch {position} after {}", *last_position);
        let mut applied = ApplyOutcome::default();
        let mut refs = &refs.0[..];
        let tenant = self.tenant_or_new(batch.tenant());
        self.isolation.before_apply(&tenant, batch);
        for section in batch.sections() {
            applied.add(self.apply_section(position, &tenant, section, &mut refs, keep)?);
        }
        self.note_bounds(batch);
        batch.visible_from().into_iter().for_each(|from| self.scrapes.lock().push(position, from));
        *last_position = position;
        Ok(applied)
    }

    /// Applies one section during WAL replay. Sections of different partitions may be applied in parallel, those of one
    /// partition in order. Samples that the snapshot contains are skipped. There must be no readers yet.
    pub fn replay_section(
        &self,
        position: u64,
        section: Section<'_>,
        keep: Option<Keep<'_>>,
    ) -> Result<ApplyOutcome, Error> {
        let tenant = self.tenant_or_new(section.tenant);
        self.apply_section(position, &tenant, section, &mut &[][..], keep)
    }

    /// Ends a replay. All batches up to `position` are applied.
    pub fn replayed(&self, position: u64) {
        let mut last_position = self.apply_lock.lock();
        *last_position = position.max(*last_position);
    }

    /// Includes the batch in the time bounds of the head. [`Head::apply`] calls this itself.
    pub fn note_bounds(&self, batch: &Batch) {
        if let Some((mint, maxt)) = batch.time_bounds() {
            self.mint.fetch_min(mint, Ordering::Relaxed);
            self.maxt.fetch_max(maxt, Ordering::Relaxed);
            self.appended.fetch_add(batch.sample_count() as u64, Ordering::Relaxed);
        }
    }

    fn apply_section(
        &self,
        position: u64,
        tenant: &Tenant,
        section: Section<'_>,
        refs: &mut &[u32],
        keep: Option<Keep<'_>>,
    ) -> Result<ApplyOutcome, Error> {
        let mut applied = ApplyOutcome::default();
        let Some(mut partition) = tenant.get(section.partition) else {
            // Only possible in a WAL with another partition count.
            return Ok(applied);
        };
        if tenant.applied(section.partition) >= position {
            return Ok(applied);
        }
        partition.applying = position;
        for column in section.columns() {
            match column {
                SectionColumn::Definitions(definitions) => {
                    let mut new = Vec::new();
                    for d in definitions {
                        let next = partition.bounds().series_count;
                        applied.conflicting_definitions += u64::from(!partition.define(d.id, d.labels));
                        if partition.bounds().series_count > next {
                            new.push((d, partition.postings().charge(next)));
                        }
                    }
                    for usage in [&tenant.usage, &self.usage] {
                        let mut usage = usage.lock();
                        for (d, size) in &new {
                            usage.add(partition.scope.partition_of(d.id), d.labels, *size);
                        }
                    }
                }
                SectionColumn::Floats(floats) => {
                    // Batches from the WAL or from a peer come without the positions of their series.
                    let mut found = Vec::new();
                    let hints = refs.split_off(..floats.run_count()).unwrap_or_else(|| {
                        partition.find_all(&floats, &mut found, drop);
                        &found
                    });
                    partition.fetch_open(hints);
                    let mut hints = hints.iter().copied();
                    let mut failed = None;
                    floats.for_each_run(|id, samples| {
                        let hint = hints.next().unwrap_or(u32::MAX);
                        let appended = match keep {
                            None => partition.append(hint, id, samples, &self.files),
                            Some(keep) => {
                                let mut kept = samples.filter(|(t, _)| keep(TimestampMs(*t))).peekable();
                                if kept.peek().is_none() {
                                    return;
                                }
                                partition.append(hint, id, &mut kept, &self.files)
                            }
                        };
                        match appended {
                            Ok(true) => {}
                            Ok(false) => applied.unknown_series_samples += samples.count() as u64,
                            Err(e) => failed = Some(e),
                        }
                    });
                    if let Some(e) = failed {
                        return Err(e);
                    }
                }
                SectionColumn::Histograms(histograms) => {
                    for entry in histograms {
                        let hint = refs.split_off_first().copied().unwrap_or(u32::MAX);
                        if keep.is_some_and(|keep| !keep(TimestampMs(entry.timestamp))) {
                            continue;
                        }
                        let sample = (entry.timestamp, entry.value);
                        if !partition.append_value(hint, entry.id, sample, &self.files)? {
                            applied.unknown_series_samples += 1;
                        }
                    }
                }
                SectionColumn::Exemplars(exemplars) => {
                    let max = self.limits_of(section.tenant).exemplars_max;
                    let mut ring = tenant.exemplars.lock();
                    for e in exemplars {
                        if let Some(r) = partition.find(e.id) {
                            let labels = &partition.postings().labels(r);
                            let exemplar = Exemplar {
                                labels: e.labels.to_labels(),
                                value: e.value,
                                timestamp: Some(TimestampMs(e.timestamp)),
                            };
                            ring.add(e.id, labels, exemplar, max);
                        }
                    }
                }
                SectionColumn::Metadata(entries) => {
                    let max = self.limits_of(section.tenant).metadata_families_max;
                    let mut metadata = tenant.metadata.lock();
                    for e in entries {
                        if !metadata.insert(e.name, e.metadata, max) {
                            self.dropped_metadata.fetch_add(1, Ordering::Relaxed);
                            tenant.dropped_metadata.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                }
            }
        }
        tenant.set_applied(section.partition, position);
        if partition.needs_split(0) {
            drop(partition);
            tenant.split_for(0, &self.usage);
        }
        Ok(applied)
    }

    /// Returns memory of mapped chunks to the kernel.
    pub fn drop_resident(&self) -> Result<(), Error> {
        self.files.drop_resident()
    }

    /// How often metadata was not stored since the start, because a tenant has too much.
    pub fn dropped_metadata(&self) -> u64 {
        self.dropped_metadata.load(Ordering::Relaxed)
    }

    /// Returns metadata by metric family.
    pub fn metadata(&self, tenant: &TenantId) -> BTreeMap<String, Metadata> {
        self.tenant(tenant).map(|t| t.metadata.lock().by_name().clone()).unwrap_or_default()
    }

    /// The metadata of one metric family.
    pub fn family(&self, tenant: &TenantId, name: &str) -> Option<Metadata> {
        self.tenant(tenant).and_then(|t| t.metadata.lock().by_name().get(name).cloned())
    }

    /// Returns exemplars of series that satisfy all matchers of any set.
    pub fn exemplars(&self, tenant: &TenantId, range: TimeRange, sets: &[Vec<Matcher>]) -> Vec<ExemplarSeries> {
        let Some(tenant) = self.tenant(tenant) else { return Vec::new() };
        // Writes need the lock, so the matchers run without it.
        let mut series = tenant.exemplars.lock().series();
        series.retain(|(_, labels)| sets.iter().any(|set| set.iter().all(|m| m.matches_labels(labels))));
        let mut found =
            series.into_iter().map(|(id, labels)| (id, ExemplarSeries { labels, exemplars: Vec::new() })).collect();
        tenant.exemplars.lock().fill(range, &mut found);
        let mut found = Vec::from_iter(found.into_values().filter(|series| !series.exemplars.is_empty()));
        model::sort_by_labels(&mut found, |series| &series.labels);
        found
    }

    /// The least and greatest timestamp; `None` if the head is empty.
    pub fn time_bounds(&self) -> Option<(TimestampMs, TimestampMs)> {
        let mint = self.mint.load(Ordering::Relaxed);
        let maxt = self.maxt.load(Ordering::Relaxed);
        (mint <= maxt).then_some((TimestampMs(mint), TimestampMs(maxt)))
    }
}
