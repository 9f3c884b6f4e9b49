//! Uploads what a server lacks of a backup.

use std::fmt;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use block::{Block, BlockMeta, LocalBlock};
use bucket::{StoredDeletion, StoredRuleGroup, TenantContents};
use compaction::{Merge, MergeError};
use deletions::{DeletedRange, DeletedSeries};
use model::{DurationMs, Labels, TenantId, TimeRange, TimestampMs};
use transfer::{Progress, Uploaded};

use crate::backup::manifest::{Manifest, Restorable};
use crate::backup::saving::samples;
use crate::backup::store::TenantBackup;
use crate::backup::{Backup, Error, Report, Server, files};

#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The folder of the backup to restore into the one selected tenant. `None`: each tenant gets its own.
    pub from_tenant: Option<TenantId>,
    /// Samples come back whose deletion was requested at this time or later.
    pub undo_deletions_since: Option<TimestampMs>,
    pub existing_groups: ExistingGroups,
}

/// What a restore does with a rule group that the server has too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingGroups {
    Keep,
    Replace,
}

#[derive(Default)]
struct Restored {
    blocks: usize,
    samples: u64,
    /// Blocks whose samples the server has, or that are all deleted.
    blocks_skipped: usize,
    groups: usize,
    groups_skipped: usize,
}

/// One run for one tenant.
struct Run<'a> {
    server: &'a Server,
    options: &'a RestoreOptions,
    restored: Restored,
    report: Report,
}

/// Restores the selected tenants of `server`; all of the backup if none is selected.
pub fn restore(
    server: &mut Server,
    backup: &Backup,
    options: &RestoreOptions,
    on_tenant: &mut dyn FnMut(Report),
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
    for (from, to) in pairs {
        let refusal = if !saved.contains(&from) {
            Some(Error::NotSaved(from.clone()))
        } else if !server.tenants.contains(&to) {
            Some(Error::NoTarget(to))
        } else {
            server.select(&to);
            None
        };
        let mut run = Run { server, options, restored: Restored::default(), report: Report::new(from) };
        let error = refusal.or_else(|| run.run(backup).err());
        let Run { restored, mut report, .. } = run;
        report.errors.extend(error);
        report.done = restored.to_string();
        on_tenant(report);
    }
    Ok(())
}

impl Run<'_> {
    /// A damaged or refused block is reported, and does not keep the others out.
    fn run(&mut self, backup: &Backup) -> Result<(), Error> {
        let (store, manifest) = backup.complete(&self.report.tenant)?;
        let retention = transfer::upload_limits(&self.server.blocks)?.retention_min;
        let contents = self.server.contents()?;
        let blocks = manifest.restorable(&contents, self.options.undo_deletions_since);
        self.restored.blocks_skipped = manifest.blocks.len() - blocks.iter().filter(|b| b.only_for.is_empty()).count();
        self.report.warnings.extend(retention.and_then(|retention| expiring(&blocks, &contents, retention)));
        let what = format!("restore of {}", self.report.tenant);
        let mut progress = Progress::new(&what, samples(blocks.iter().map(|block| block.meta)), "samples");
        for block in &blocks {
            let samples = block.meta.stats.num_samples;
            match self.restore_block(&store, block, TimestampMs(contents.time), &progress) {
                Ok(Some(stored)) => {
                    self.restored.blocks += 1;
                    self.restored.samples += stored;
                    progress.advance(samples, stored);
                    continue;
                }
                Ok(None) => self.restored.blocks_skipped += usize::from(block.only_for.is_empty()),
                Err(
                    error @ (Error::Damaged { .. }
                    | Error::Deletion(_)
                    | Error::Transfer(transfer::Error::BlockRefused { .. })),
                ) => self.report.errors.push(error),
                Err(error) => return Err(error),
            }
            progress.skip(samples);
        }
        self.restore_groups(&manifest, &contents)
    }

    /// Returns the number of samples, if a block was stored. The server applies the deletions after `listed_at`.
    fn restore_block(
        &self,
        store: &TenantBackup<'_>,
        block: &Restorable<'_>,
        listed_at: TimestampMs,
        progress: &Progress,
    ) -> Result<Option<u64>, Error> {
        if transfer::is_uploaded(&self.server.blocks, block.name, progress)? {
            return Ok(None);
        }
        let fetched = store.fetch(block.meta)?;
        let mut meta = block.uploaded_meta();
        let mut folder = fetched.folder.clone();
        let filter = Filter::new(block)?;
        let opened = Arc::new(open(&folder, block.meta)?);
        // Outlives the upload.
        let scratch;
        if filter.changes(&opened)? {
            scratch = files::scratch_in(&std::env::temp_dir())?;
            let merge = Merge {
                format: opened.meta().format(),
                blocks: &[opened],
                ulid: block.name,
                folder: scratch.path(),
                extensions: serde_json::Value::Null,
                deleted: &|_, labels| filter.left_out(labels),
                progress: &|_| ControlFlow::Continue(()),
            };
            let Some(written) = merge.run()? else { return Ok(None) };
            meta = meta.with_files_of(&written);
            folder = scratch.path().join(block.name.to_string());
        }
        let uploaded = transfer::upload(&self.server.blocks, &folder, &meta, Some(listed_at), progress)?;
        Ok((uploaded == Uploaded::Stored).then_some(meta.stats.num_samples))
    }

    fn restore_groups(&mut self, manifest: &Manifest, contents: &TenantContents) -> Result<(), Error> {
        for group in &manifest.rule_groups {
            let is_same = |own: &&StoredRuleGroup| (&own.namespace, &own.name) == (&group.namespace, &group.name);
            let existing = contents.rule_groups.iter().find(is_same);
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
                Ok(()) => self.restored.groups += 1,
                Err(error) if is_refused_group(&error) => {
                    self.report.errors.push(error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn is_refused_group(error: &Error) -> bool {
    matches!(error, Error::RuleGroup { source, .. } if matches!(**source, transfer::Error::Refused { status: 400, .. }))
}

/// Which samples of a block are restored.
struct Filter {
    applied: Vec<DeletedRange>,
    deleted: DeletedSeries,
    /// Only these samples, because the server has the others.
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

fn open(folder: &Path, meta: &BlockMeta) -> Result<Block, MergeError> {
    Block::open(Arc::new(LocalBlock::new(folder))).map_err(|source| MergeError::Read { block: meta.ulid, source })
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

/// A warning if the server will delete some of the blocks again.
fn expiring(blocks: &[Restorable<'_>], server: &TenantContents, retention: DurationMs) -> Option<String> {
    let before = TimestampMs(server.time) - retention;
    let count = blocks.iter().filter(|block| block.meta.max_time <= before.0).count();
    let advice = "to keep them, raise it and restore again";
    (count > 0).then(|| format!("{count} blocks are older than the server's retention of {retention}; {advice}"))
}

impl fmt::Display for Restored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Restored { blocks, samples, blocks_skipped, groups, groups_skipped } = self;
        write!(f, "restored {blocks} blocks ({samples} samples) and {groups} rule groups; ")?;
        write!(f, "{blocks_skipped} blocks and {groups_skipped} rule groups were not needed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
