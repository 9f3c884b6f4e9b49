//! Applies `retention_by_series`: keeps its lists in the bucket, and rewrites blocks without their expired series.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use block::BlockMeta;
use bucket::{RetentionLists, SeriesRetentions, tenant_of};
use compaction::CompactionJob;
use model::{DurationMs, TimestampMs};
use storage::chain;
use tenants::TenantsFile;
use tracing::{info, warn};
use ulid::Ulid;

use crate::census::{Censuses, RetentionChange};
use crate::compactor::BucketView;
use crate::removals::{StoredBlock, newest_end};
use crate::retention::Ages;
use crate::schedule::{RetentionSchedule, age};
use crate::{Compactor, CompactorPolicy, Error, ExpiryScope, grace};

/// Time for which a step of a round opens blocks to count their series. The next round continues.
pub(crate) const COUNTING_TIME: Duration = Duration::from_secs(60);

/// What a compactor remembers of the lists between rounds.
#[derive(Default)]
pub(crate) struct SeriesState {
    /// The bucket had no lists in the last round.
    is_unused: bool,
    /// The lists that could not be written. A full disk must not stop the deletions that free space.
    unwritten: Option<SeriesRetentions>,
    pub(crate) censuses: Censuses,
}

/// The retention by series in a round. It is empty, except in the compactor that deletes blocks.
#[derive(Default)]
pub(crate) struct SeriesAges {
    pub(crate) lists: SeriesRetentions,
    /// The change of retention for each tenant of `lists`.
    pub(crate) changes: BTreeMap<String, Arc<RetentionChange>>,
    /// The time from which ages count back.
    pub(crate) newest: TimestampMs,
    /// The cluster uses lists, and this process has no tenants file.
    pub(crate) lacks_file: bool,
}

impl BucketView {
    /// When the earlier lists and the earlier retention of a tenant stop applying.
    pub(crate) fn grace_ends(&self, ages: &Ages, tenant: &str) -> Vec<i64> {
        let lists = self.series.lists.tenants.get(tenant).into_iter().flat_map(|lists| &lists.earlier);
        lists.map(|list| list.until).chain(ages.pending(tenant).map(|pending| pending.from)).collect()
    }

    /// The age at which whole blocks of a tenant are deleted; `None` is never.
    pub(crate) fn longest_retention(&self, ages: &Ages, tenant: &str) -> Option<DurationMs> {
        match self.series.changes.get(tenant) {
            Some(change) => change.in_force.longest(),
            None => ages.retention(tenant, &self.policy),
        }
    }
}

impl Compactor {
    /// Determines the lists in force, and puts them into `view`. Returns `ages`, unless nothing may expire.
    pub(crate) async fn follow_series(&mut self, view: &mut BucketView, ages: Ages) -> Result<Ages, Error> {
        let is_wanted = view.policy.expires_series || view.tenants.has_retention_by_series();
        if self.series.is_unused && !is_wanted && self.predecessors(view).is_empty() {
            return Ok(ages);
        }
        let mut before = self.read_lists(&view.tenants).await?;
        let predecessors = self.inherit_lists(view, &mut before).await?;
        self.series.is_unused = before.tenants.is_empty() && !is_wanted;
        // After startup, tenants are unknown for a moment. That must not restart the one-day grace period.
        let is_unknown = matches!(ages, Ages::Unknown);
        if self.series.is_unused || (is_unknown && !self.tenancy.is_unknown_for_long(view.now)) {
            return Ok(ages);
        }
        let no_file = TenantsFile::default();
        let file: &TenantsFile = if is_unknown { &no_file } else { &view.tenants };
        let mut holding = before.clone();
        if view.ends_wait {
            for lists in holding.tenants.values_mut() {
                lists.earlier.clear();
            }
        }
        let expiring = view.metas.values().filter(|meta| self.expires(view, meta));
        let with_blocks: BTreeSet<&str> = expiring.map(|meta| tenant_of(meta)).collect();
        let times = self.times(view);
        let lists = grace::follow(&holding, file, &view.policy, &ages, &with_blocks, times);
        // A new node suspends the retention for a moment. As a stored list, that would keep all series for a day.
        let unsuspended =
            CompactorPolicy { retention: view.policy.retention.or(view.policy.recorded_retention), ..view.policy };
        let stored = grace::follow(&holding, file, &unsuspended, &ages, &with_blocks, times);
        self.write_lists(&before, &stored).await;
        self.clear_inherited_lists(&predecessors).await;
        if file.tenants.is_empty() {
            view.series.lacks_file = !is_unknown;
            return Ok(Ages::Unknown);
        }
        for (tenant, of_tenant) in &lists.tenants {
            let in_force = RetentionSchedule::new(of_tenant, ages.retention(tenant, &view.policy), &view.policy);
            let current = RetentionLists { current: of_tenant.current.clone(), earlier: Vec::new() };
            let wanted = RetentionSchedule::new(&current, view.policy.retention_of_tenant(file, tenant), &view.policy);
            view.series.changes.insert(tenant.clone(), Arc::new(RetentionChange { in_force, wanted }));
        }
        view.series.newest = newest_end(view.metas.values().filter(|meta| self.expires(view, meta)), view.now);
        view.series.lists = lists;
        self.series.censuses.retain(|ulid| view.listed.contains_key(ulid));
        Ok(ages)
    }

    /// Clears the state of the lists, because another compactor deletes blocks and may change them.
    pub(crate) fn leave_series(&mut self) {
        self.series = SeriesState::default();
        self.config.progress.set_series_problems(Vec::new());
    }

    async fn read_lists(&self, file: &TenantsFile) -> Result<SeriesRetentions, Error> {
        if let Some(unwritten) = &self.series.unwritten {
            return Ok(unwritten.clone());
        }
        self.read_lists_of(&self.config.cluster, file).await
    }

    async fn read_lists_of(&self, cluster: &str, file: &TenantsFile) -> Result<SeriesRetentions, Error> {
        match self.bucket().series_retentions(cluster).await {
            Err(e @ bucket::Error::Json { .. }) => {
                warn!(error = chain(&e), "retention_by_series takes effect anew after a day");
                Ok(grace::unknown(file))
            }
            read => Ok(read?.unwrap_or_default()),
        }
    }

    /// The other clusters whose blocks this one deletes.
    pub(crate) fn predecessors(&self, view: &BucketView) -> BTreeSet<String> {
        let own = self.config.cluster.as_str();
        // `clusters` is empty after an error, so the writers of the blocks are checked, too.
        let writers = view.metas.values().filter_map(|meta| bucket::written_by(meta));
        let all = self.clusters.iter().map(|(cluster, _)| cluster).chain(writers).filter(|cluster| *cluster != own);
        let is_taken_over =
            |cluster: &&str| view.policy.expiring == ExpiryScope::All || self.clusters.is_owner(own, cluster);
        all.filter(is_taken_over).map(str::to_owned).collect()
    }

    /// Inherits the lists of earlier clusters. A tenant that had a list there counts as having kept all series forever,
    /// so the one-day grace period applies. Returns the clusters that had lists.
    async fn inherit_lists(&mut self, view: &BucketView, own: &mut SeriesRetentions) -> Result<Vec<String>, Error> {
        let mut with_lists = Vec::new();
        for cluster in self.predecessors(view) {
            let inherited = self.read_lists_of(&cluster, &view.tenants).await?;
            if inherited.tenants.is_empty() {
                continue;
            }
            for tenant in inherited.tenants.into_keys() {
                own.tenants.entry(tenant).or_default().current = grace::for_all(0);
            }
            self.series.unwritten = Some(own.clone());
            with_lists.push(cluster);
        }
        Ok(with_lists)
    }

    /// Lists are inherited in each round until they are cleared. That must wait until this cluster's are written.
    async fn clear_inherited_lists(&self, clusters: &[String]) {
        if self.series.unwritten.is_some() {
            return;
        }
        for cluster in clusters {
            if let Err(e) = self.bucket().set_series_retentions(cluster, &SeriesRetentions::default()).await {
                warn!(cluster, error = chain(&e), "take over retention_by_series failed, and is tried again");
            }
        }
    }

    async fn write_lists(&mut self, before: &SeriesRetentions, lists: &SeriesRetentions) {
        if before == lists && self.series.unwritten.is_none() {
            return;
        }
        for (tenant, of_tenant) in lists.tenants.iter().filter(|(name, new)| before.tenants.get(*name) != Some(*new)) {
            let earlier_lists = of_tenant.earlier.len();
            info!(tenant, earlier_lists, "retention_by_series is in force; earlier lists hold for a day");
        }
        let written = self.bucket().set_series_retentions(&self.config.cluster, lists).await;
        if let (Err(e), None) = (&written, &self.series.unwritten) {
            warn!(error = chain(e), "note retention_by_series failed, and is tried again");
        }
        self.series.unwritten = written.err().map(|_| lists.clone());
    }

    /// Whether single series are removed from a block.
    pub(crate) fn loses_series(&self, view: &BucketView, meta: &BlockMeta) -> bool {
        let is_raw = !bucket::foreign_labels(meta) && !bucket::is_downsampled(meta);
        view.policy.expires_series && view.policy.merges && is_raw && self.is_own(meta) && self.can_rewrite(view, meta)
    }

    /// The blocks that can expire, with the retentions of their series.
    pub(crate) async fn stored_blocks(&mut self, view: &BucketView) -> Vec<StoredBlock> {
        self.series.censuses.allow(COUNTING_TIME);
        let mut blocks = Vec::new();
        for meta in view.metas.values() {
            if !self.expires(view, meta) {
                continue;
            }
            let mut series = Some(BTreeMap::new());
            let later_age = age(meta, view.series.newest + view.policy.removal_delay);
            if let Some(change) = view.series.changes.get(tenant_of(meta))
                && change.wanted.expired_id(later_age).is_some_and(|id| bucket::expired_series(meta) != Some(id))
                && self.loses_series(view, meta)
            {
                let census = self.series.censuses.get(self.config.blocks.bucket(), meta, change).await;
                series = census.map(|census| census.retentions());
            }
            let bytes = view.listed.get(&meta.ulid).map_or(0, |listed| listed.bytes);
            blocks.push(StoredBlock { meta: meta.clone(), bytes, series });
        }
        blocks
    }

    /// Whether the tenants file was reloaded during this round. A longer retention in it must apply at once.
    pub(crate) fn has_new_file(&self, view: &BucketView) -> bool {
        !Arc::ptr_eq(&view.tenants, &self.config.tenants.current())
    }

    /// Rewrites blocks that have expired series, and starts no further rewrite after `until`. Returns false if there is
    /// no such block.
    pub(crate) async fn remove_expired_series(&mut self, view: &BucketView, until: TimestampMs) -> Result<bool, Error> {
        // If such a block were emptied and deleted, its sources would be read again.
        let has_sources_left: BTreeSet<&Ulid> = (view.superseded.iter())
            .filter(|(source, _)| !view.deleted.contains(source))
            .filter(|(source, _)| view.metas.get(source).is_some_and(|source| self.expires(view, source)))
            .map(|(_, merged)| merged)
            .collect();
        let mut has_rewritten = false;
        self.series.censuses.allow(COUNTING_TIME);
        for meta in view.metas.values().filter(|meta| !has_sources_left.contains(&meta.ulid)) {
            if self.has_expired_series(view, meta).await {
                has_rewritten |=
                    self.run_job(view, CompactionJob { window: meta.range(), blocks: vec![meta.clone()] }).await?;
            }
            if self.has_new_file(view) || (has_rewritten && (self.config.clock)() >= until) {
                break;
            }
        }
        Ok(has_rewritten)
    }
}
