//! Uploads what a server lacks of a backup.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::ControlFlow;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use block::{Block, BlockMeta};
use bucket::{StoredDeletion, StoredRuleGroup, TenantContents};
use compaction::{BlockMerge, MergeError};
use deletions::{DeletedRange, DeletedSeries};
use model::{DurationMs, Labels, TenantId, TimeRange, TimestampMs};
use sample_transfer::{TransferProgress, UploadLimits};

use crate::backup::manifest::{BackupManifest, Restorable, overlaps};
use crate::backup::store::TenantBackup;
use crate::backup::stored_blocks::StoredBlocks;
use crate::backup::{Backup, BackupReport, BackupServer, Error, files};
use crate::intake::{
    self, DestinationRetention, DestinationSeriesRetentions, Indexed, IntakeAccount, IntakeBatch, IntakeBlock,
    IntakeDestination, IntakePlan, KnownName, RemoteSampleReader, SkipReason, StoredSampleReader, span,
};

#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The folder of the backup to restore into the one selected tenant. `None`: each tenant gets its own.
    pub from_tenant: Option<TenantId>,
    /// Restores the samples whose deletion was requested at this time or later.
    pub undo_deletions_since: Option<TimestampMs>,
    pub existing_groups: ExistingGroups,
    pub intake: intake::Options,
}

/// What a restore does with a rule group that the server has too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingGroups {
    Keep,
    Replace,
}

#[derive(Default)]
struct Restored {
    account: IntakeAccount,
    groups: usize,
    groups_skipped: usize,
}

/// One run for one tenant.
struct Run<'a> {
    /// When all nodes of the server read the blocks that were uploaded.
    spread_at: &'a mut Instant,
    server: &'a BackupServer,
    options: &'a RestoreOptions,
    restored: Restored,
    report: BackupReport,
}

/// Restores the selected tenants of `server`; all of the backup if none is selected.
pub fn restore(
    server: &mut BackupServer,
    backup: &Backup,
    options: &RestoreOptions,
    on_tenant: &mut dyn FnMut(BackupReport),
) -> Result<(), Error> {
    let saved = backup.tenants()?;
    let pairs: Vec<(TenantId, TenantId)> = match (&options.from_tenant, &server.tenants[..]) {
        (Some(from), [to]) => vec![(from.clone(), to.clone())],
        (Some(_), _) => return Err(Error::SeveralTargets),
        (None, selected) => {
            let tenants = if server.is_whole { &saved[..] } else { selected };
            tenants.iter().map(|tenant| (tenant.clone(), tenant.clone())).collect()
        }
    };
    let mut spread_at = Instant::now();
    for (from, to) in pairs {
        let rejection = if !saved.contains(&from) {
            Some(Error::NotSaved(from.clone()))
        } else if !server.tenants.contains(&to) {
            Some(Error::NoTarget(to))
        } else {
            server.select(&to);
            None
        };
        let mut run = Run {
            server,
            options,
            restored: Restored::default(),
            report: BackupReport::new(from),
            spread_at: &mut spread_at,
        };
        let error = rejection.or_else(|| run.run(backup).err());
        let Run { restored, mut report, .. } = run;
        report.errors.extend(error);
        report.warnings.extend(restored.account.reasons());
        report.done = restored.to_string();
        on_tenant(report);
    }
    let left = spread_at.saturating_duration_since(Instant::now());
    if !left.is_zero() {
        let progress = TransferProgress::new("spread", 0, "blocks");
        progress.print_line(&format!("waiting {} s until all nodes have the samples", left.as_secs() + 1));
        std::thread::sleep(left);
    }
    Ok(())
}

impl<'a> Run<'a> {
    /// Restores the rule groups first, because alerts should not wait for the blocks. A failure is reported, and does
    /// not stop the rest of the restore.
    fn run(&mut self, backup: &Backup) -> Result<(), Error> {
        let (store, manifest) = backup.complete(&self.report.tenant)?;
        let limits = sample_transfer::upload_limits(&self.server.blocks)?;
        let contents = self.server.contents()?;
        if !self.options.intake.is_dry_run {
            let failed = self.restore_groups(&manifest, &contents).err();
            self.report.errors.extend(failed);
            let failed = self.restore_losses(&manifest, &contents).err();
            self.report.errors.extend(failed);
        }
        let retention = DestinationRetention { limits, now: TimestampMs(contents.time) };
        let mut blocks = manifest.restorable(&contents, self.options.undo_deletions_since);
        self.admit(&mut blocks, &manifest, retention);
        self.add_earlier_deletions(&mut blocks, &manifest, &contents)?;
        self.restore_blocks(&store, blocks, &contents, retention)
    }

    fn restore_losses(&mut self, manifest: &BackupManifest, contents: &TenantContents) -> Result<(), Error> {
        let is_known = |(mint, maxt): &(i64, i64)| contents.holes.iter().any(|own| own.0 <= *mint && *maxt <= own.1);
        let losses = Vec::from_iter(manifest.losses.iter().copied().filter(|loss| !is_known(loss)));
        if self.server.is_whole {
            return self.server.record_losses(&losses);
        }
        self.report.warnings.extend(losses.into_iter().map(|(mint, maxt)| {
            let range = TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
            format!(
                "the saved server had lost samples {range}; only the restore of all tenants records that for queries"
            )
        }));
        Ok(())
    }

    /// Leaves out the blocks that have expired. That is an error unless the saved server would have lost them too.
    fn admit(&mut self, blocks: &mut Vec<Restorable<'_>>, manifest: &BackupManifest, retention: DestinationRetention) {
        let is_accepted = self.options.intake.accepts_retention || keeps_as_long(retention.limits, manifest);
        let expired = Vec::from_iter(blocks.extract_if(.., |block| retention.expires(block.meta.range())));
        let mut losses = Vec::new();
        if let Some((range, time)) =
            span(expired.iter().map(|block| block.meta.range())).zip(retention.limits.retention)
        {
            self.restored.account.skip(SkipReason::Expired, samples(&expired));
            losses.push(format!("the blocks {range} are older than the server's retention of {time}, and left out"));
        }
        let ranges = blocks.iter().map(|block| block.meta.range());
        if let Some(range) = span(ranges.filter(|range| retention.removes_series(*range))) {
            losses.push(format!("retention_by_series may remove series from the blocks {range}"));
        }
        if is_accepted {
            self.report.warnings.extend(losses);
        } else {
            self.report.errors.extend(losses.into_iter().map(Error::Retention));
        }
    }

    /// If the server has had a block before, all of its deletions concern the block, whichever cluster took them and when.
    fn add_earlier_deletions<'b>(
        &mut self,
        blocks: &mut [Restorable<'b>],
        manifest: &BackupManifest,
        contents: &'b TenantContents,
    ) -> Result<(), Error> {
        let saved = BTreeSet::from_iter(manifest.deletions.iter().map(|deletion| &deletion.id));
        let stays = |deletion: &&StoredDeletion| {
            self.options.undo_deletions_since.is_none_or(|since| deletion.requested.unwrap_or(0) < since.0)
        };
        let unsaved = contents.deletions.values().flatten().filter(|deletion| !saved.contains(&deletion.id));
        let unsaved = Vec::from_iter(unsaved.filter(stays));
        let mut unapplied = None;
        for block in blocks.iter_mut().filter(|_| !unsaved.is_empty()) {
            let mut was_there = false;
            for name in bucket::sources(block.meta).iter().take(1).chain([&block.name]) {
                was_there |= sample_transfer::is_uploaded(&self.server.blocks, *name, &TransferProgress::hidden())?;
            }
            if was_there {
                block.applied.extend(&unsaved);
            }
            for deletion in &unsaved {
                let is_applied = was_there || block.applied.iter().any(|applied| applied.id == deletion.id);
                if !is_applied && overlaps(block.meta, deletion.mint, deletion.maxt) {
                    unapplied = Some(&deletion.selector);
                }
            }
        }
        if let Some(selector) = unapplied {
            self.report.warnings.push(format!(
                "the server's deletions from before this backup, such as that of {selector}, do not apply to restored \
                 blocks; repeat them if their samples should go"
            ));
        }
        Ok(())
    }

    /// Restores the blocks, the newest first.
    fn restore_blocks(
        &mut self,
        store: &TenantBackup<'_>,
        blocks: Vec<Restorable<'_>>,
        contents: &TenantContents,
        retention: DestinationRetention,
    ) -> Result<(), Error> {
        let scratch = files::scratch_in(&std::env::temp_dir())?;
        let scratch = scratch.path();
        let stored = self.stored(scratch, retention.now)?;
        let Run { server, options, restored, report, spread_at } = self;
        let spread_at = std::cell::Cell::from_mut(&mut **spread_at);
        let options = options.intake;
        // The server applies the deletions that come after its listing.
        let upload = |folder: &Path, meta: &BlockMeta, progress: &TransferProgress| {
            let uploaded = sample_transfer::upload(&server.blocks, folder, meta, Some(retention.now), progress);
            spread_at.set(Instant::now() + Duration::from_millis(contents.spreads_within_ms));
            uploaded
        };
        let mut destination = IntakeDestination::new(
            stored,
            &upload,
            options,
            KnownName::Lost,
            retention,
            scratch,
            &mut restored.account,
        );
        destination.by_series = DestinationSeriesRetentions::fetch(&server.blocks)?;
        let total = samples(&blocks);
        let batches = intake::overlapping(blocks, |block| block.meta.range());

        let mut plan = IntakePlan::default();
        let mut progress = TransferProgress::new(&format!("plan for {}", report.tenant), total, "samples");
        for (range, blocks) in batches.iter().rev() {
            if !lacks(contents, *range) && destination.needs_plan(*range)? {
                // The second pass names the blocks that cannot be read.
                let blocks = blocks.iter().filter_map(|block| load(store, block, scratch).ok().flatten()).collect();
                destination.plan(&IntakeBatch { range: *range, blocks }, &mut plan)?;
                plan.check(&options)?;
            }
            progress.advance(samples(blocks), samples(blocks));
        }
        if options.is_dry_run {
            progress.print_line(&format!("{}: {total} samples to restore; {plan}", report.tenant));
            return Ok(());
        }

        progress = TransferProgress::new(&format!("restore of {}", report.tenant), total, "samples");
        for (range, blocks) in batches.iter().rev() {
            let batch =
                IntakeBatch { range: *range, blocks: load_all(store, blocks, scratch, destination.account, report) };
            if lacks(contents, *range) {
                destination.add_beside(batch, IntakeBatch { range: *range, blocks: Vec::new() }, &progress)?;
            } else {
                destination.add(batch, &progress)?;
            }
            progress.advance(samples(blocks), samples(blocks));
        }
        drop(progress);
        destination.confirm_all()?;
        if destination.account.failures > 0 { Err(intake::Error::Incomplete.into()) } else { Ok(()) }
    }

    fn stored<'b>(&mut self, scratch: &'b Path, now: TimestampMs) -> Result<Box<dyn StoredSampleReader + 'b>, Error>
    where
        'a: 'b,
    {
        match intake::probe(&self.server.queries, now) {
            Ok(()) => Ok(Box::new(RemoteSampleReader::new(&self.server.queries))),
            Err(sample_transfer::Error::Rejected { status: 403, .. }) => {
                let warning =
                    "without the `read` permission, the server's samples that are in no block yet are not compared";
                self.report.warnings.push(warning.to_owned());
                Ok(Box::new(StoredBlocks { server: self.server, scratch }))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn restore_groups(&mut self, manifest: &BackupManifest, contents: &TenantContents) -> Result<(), Error> {
        let groups = manifest.restorable_groups(self.options.undo_deletions_since);
        for absent in &manifest.absent_rule_groups {
            if !groups.contains(&&absent.group) && find_group(contents, &absent.group).is_none() {
                self.report.warnings.push(absent.warning());
            }
        }
        let mut sent = Vec::new();
        for group in groups {
            let existing = find_group(contents, group);
            let is_equal = existing.is_some_and(|own| own.definition == group.definition);
            if is_equal || existing.is_some() && self.options.existing_groups == ExistingGroups::Keep {
                if !is_equal {
                    let StoredRuleGroup { namespace, name, .. } = group;
                    let advice = "--replace-rule-groups replaces it";
                    self.report
                        .warnings
                        .push(format!("the server has another group {name:?} in {namespace:?}; {advice}"));
                }
                self.restored.groups_skipped += 1;
                continue;
            }
            match self.server.set_rule_group(group) {
                Ok(()) => sent.push(group),
                Err(error) if is_rejected_group(&error) => {
                    self.report.errors.push(error);
                }
                Err(error) => return Err(error),
            }
        }
        let listed = self.server.contents()?;
        for group in sent {
            if find_group(&listed, group).is_some() {
                self.restored.groups += 1;
            } else {
                let StoredRuleGroup { namespace, name, .. } = group.clone();
                self.report.errors.push(Error::GroupNotListed { namespace, name });
            }
        }
        Ok(())
    }
}

/// Whether the server keeps no sample of this time. Its queries do not show that: they read a block for a while after it
/// was marked or lost.
fn lacks(server: &TenantContents, range: TimeRange) -> bool {
    range.maxt.0 <= server.complete_before && !server.blocks.iter().any(|block| block.meta.range().overlaps(&range))
}

/// Whether the retention is known to be no shorter than the one at the backup.
fn keeps_as_long(limits: UploadLimits, manifest: &BackupManifest) -> bool {
    let reaches =
        |own: Option<DurationMs>, saved_ms: Option<i64>| own.is_none_or(|own| own.0 >= saved_ms.unwrap_or(i64::MAX));
    manifest.retention.is_some_and(|saved| {
        reaches(limits.retention, saved.retention_ms) && reaches(limits.retention_min, saved.retention_min_ms)
    })
}

/// Counts the samples that are deleted or cannot be read.
fn load_all(
    store: &TenantBackup<'_>,
    blocks: &[Restorable<'_>],
    scratch: &Path,
    account: &mut IntakeAccount,
    report: &mut BackupReport,
) -> Vec<Indexed> {
    let mut loaded: Vec<Indexed> = Vec::new();
    let mut readable = 0_u64;
    for block in blocks {
        let count = samples(std::slice::from_ref(block));
        match load(store, block, scratch) {
            Ok(rest) => {
                readable += count;
                loaded.extend(rest);
            }
            Err(error) => {
                account.skip(SkipReason::Failed, count);
                let range = block.meta.range();
                report.errors.push(Error::NotRestored { block: block.meta.ulid, range, source: Box::new(error) });
            }
        }
    }
    // An undone deletion may add samples of a block that does not count, because another one has replaced it.
    account.skip(SkipReason::Deleted, readable.saturating_sub(loaded.iter().map(|block| block.samples).sum()));
    loaded
}

/// Fetches a block, and removes its deleted samples. `None` if none is left.
fn load(store: &TenantBackup<'_>, block: &Restorable<'_>, scratch: &Path) -> Result<Option<Indexed>, Error> {
    let filter = Filter::new(block)?;
    let fetched = store.fetch(block.meta)?;
    let mut part =
        IntakeBlock { folder: fetched.folder.clone(), meta: block.uploaded_meta(), _guard: Rc::new(fetched) };
    let opened = Arc::new(part.open().map_err(intake::Error::Block)?);
    if filter.changes(&opened)? {
        let scratch = files::scratch_in(scratch)?;
        let merge = BlockMerge {
            format: opened.meta().format(),
            blocks: &[opened],
            ulid: block.name,
            folder: scratch.path(),
            extensions: serde_json::Value::Null,
            deleted: &|_, labels| filter.left_out(labels),
            progress: &|_| ControlFlow::Continue(()),
        };
        let Some(written) = merge.run()? else { return Ok(None) };
        let folder = scratch.path().join(block.name.to_string());
        part = IntakeBlock { folder, meta: part.meta.with_files_of(&written), _guard: Rc::new(scratch) };
    }
    Ok(Some(Indexed::open(part).map_err(intake::Error::Block)?))
}

/// A block whose deletions are undone is listed twice, and counts once.
fn samples(blocks: &[Restorable<'_>]) -> u64 {
    blocks.iter().filter(|block| block.only_for.is_empty()).map(|block| block.meta.stats.num_samples).sum()
}

fn find_group<'a>(contents: &'a TenantContents, group: &StoredRuleGroup) -> Option<&'a StoredRuleGroup> {
    contents.rule_groups.iter().find(|own| (&own.namespace, &own.name) == (&group.namespace, &group.name))
}

fn is_rejected_group(error: &Error) -> bool {
    matches!(error, Error::RuleGroup { source, .. } if matches!(**source, sample_transfer::Error::Rejected { status: 400, .. }))
}

/// Which samples of a block are restored.
struct Filter {
    applied: Vec<DeletedRange>,
    deleted: DeletedSeries,
    /// If set, only these samples are restored, because the server has the others.
    only: Option<DeletedSeries>,
}

impl Filter {
    fn new(block: &Restorable<'_>) -> Result<Filter, Error> {
        let parse = |stored: &&StoredDeletion| {
            stored.deletion().as_ref().and_then(DeletedRange::parse).ok_or_else(|| Error::Deletion(stored.id.clone()))
        };
        let applied = block.applied.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let only = block.only_for.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        Ok(Filter {
            deleted: applied.iter().collect(),
            applied,
            only: (!only.is_empty()).then(|| only.iter().collect()),
        })
    }

    /// Whether the block has to be written anew.
    fn changes(&self, block: &Block) -> Result<bool, MergeError> {
        for deleted in &self.applied {
            let series = block.postings(&deleted.matchers);
            if !series.map_err(|source| MergeError::Read { block: block.meta().ulid, source })?.is_empty() {
                return Ok(true);
            }
        }
        Ok(self.only.is_some())
    }

    fn left_out(&self, labels: &Labels) -> Vec<TimeRange> {
        let mut ranges = self.deleted.ranges(labels);
        if let Some(only) = &self.only {
            ranges.extend(complement(only.ranges(labels)));
        }
        ranges
    }
}

/// All time that is in none of `ranges`.
fn complement(mut ranges: Vec<TimeRange>) -> Vec<TimeRange> {
    ranges.sort_by_key(|range| range.mint);
    ranges.push(TimeRange { mint: TimestampMs::MAX, maxt: TimestampMs::MAX });
    let mut gaps = Vec::new();
    let mut from = TimestampMs::MIN;
    for range in ranges {
        if from < range.mint {
            gaps.push(TimeRange::new(from, range.mint));
        }
        from = from.max(range.maxt);
    }
    gaps
}

impl fmt::Display for Restored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Restored { account: IntakeAccount { blocks_stored, stored, held, .. }, groups, groups_skipped } = self;
        write!(f, "restored {blocks_stored} blocks ({stored} samples) and {groups} rule groups; ")?;
        write!(f, "{held} samples and {groups_skipped} rule groups were there before")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_retention_of_the_backup_counts_as_longer() {
        let limits =
            UploadLimits { retention: Some(DurationMs(9)), retention_min: Some(DurationMs(5)), ..Default::default() };
        for (saved, expected) in [
            ("null", false),
            ("{}", false),
            (r#"{"retention_ms": 9, "retention_min_ms": 5}"#, true),
            (r#"{"retention_ms": 10, "retention_min_ms": 5}"#, false),
            (r#"{"retention_ms": 9, "retention_min_ms": 6}"#, false),
        ] {
            let retention = serde_json::from_str(saved).unwrap();
            let manifest = BackupManifest { retention, ..BackupManifest::empty(&TenantContents::default()) };
            assert_eq!(keeps_as_long(limits, &manifest), expected, "{saved}");
        }
    }

    #[test]
    fn the_complement_has_all_other_time() {
        let [min, max] = [TimestampMs::MIN.0, TimestampMs::MAX.0];
        let ranges = |pairs: &[(i64, i64)]| -> Vec<TimeRange> {
            pairs.iter().map(|(mint, maxt)| TimeRange::new(TimestampMs(*mint), TimestampMs(*maxt))).collect()
        };
        assert_eq!(complement(Vec::new()), ranges(&[(min, max)]));
        assert_eq!(complement(ranges(&[(min, max)])), []);
        assert_eq!(complement(ranges(&[(7, 9), (1, 5), (2, 3)])), ranges(&[(min, 1), (5, 7), (9, max)]));
    }
}
