//! What a backup of a tenant holds, what a later run keeps of it, and what a restore takes from it.

use std::collections::{BTreeMap, BTreeSet};

use block::{BlockMeta, Compaction};
use bucket::{ServerRetention, StoredDeletion, StoredRuleGroup, TenantBlock, TenantContents, superseded};
use model::{DurationMs, TimestampMs, date};
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use crate::backup::coverage::BackupCoverage;
use crate::backup::files::{self, BlockFileSizes};

pub(crate) const VERSION: u32 = 1;
/// Maximum number of absent rule groups: twice what a cluster can store. It bounds the manifest if groups are renamed
/// constantly.
const ABSENT_GROUPS_MAX: usize = 12_000;
/// Ordinary expiry is some hours late, because it counts back from the newest block.
const EXPIRY_LAG_MAX: DurationMs = DurationMs::hours(24);

/// The file `backup.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct BackupManifest {
    pub(crate) version: u32,
    pub(crate) cluster: String,
    pub(crate) tenant: String,
    /// When the last complete run began, in milliseconds since 1970. `None` until there is one.
    pub(crate) time: Option<i64>,
    pub(crate) blocks: Vec<SavedBlock>,
    /// All deletions that any run has seen. Each block lists those that concern it.
    pub(crate) deletions: Vec<StoredDeletion>,
    pub(crate) rule_groups: Vec<StoredRuleGroup>,
    /// Rule groups that the server no longer has, the latest first.
    #[serde(default)]
    pub(crate) absent_rule_groups: Vec<AbsentGroup>,
    /// The server's retention at the last run. `None` if an earlier version took part, or if the retention may be a
    /// mistake.
    pub(crate) retention: Option<ServerRetention>,
    /// The names of the blocks that the last run has dropped, and may have failed to delete. `None` after a run of an
    /// earlier version, which has dropped all that it does not list.
    pub(crate) dropped: Option<BTreeSet<String>>,
    /// Start and end of the times in which the server had lost samples at any run.
    #[serde(default)]
    pub(crate) losses: Vec<(i64, i64)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedBlock {
    pub(crate) kind: BackupBlockKind,
    pub(crate) meta: BlockMeta,
    /// The ids of the deletions whose samples may be in the block.
    pub(crate) deletions: BTreeSet<String>,
    /// The sizes of the block's files. Empty after a run of an earlier version.
    #[serde(default)]
    pub(crate) files: BlockFileSizes,
    /// For a kept block: a hash of the blocks and deletions that it was last compared with, and the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) compared: Option<(u64, BackupCoverage)>,
    /// For a kept block: whether the server's listing shows that it has expired or was rewritten.
    #[serde(skip)]
    pub(crate) is_removal_recorded: bool,
}

/// A saved rule group that the server has deleted or lost. No record shows which of the two happened.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct AbsentGroup {
    pub(crate) group: StoredRuleGroup,
    /// The time of the first run that did not find it.
    pub(crate) since: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BackupBlockKind {
    /// A block of the server.
    Copy,
    /// Samples of at most one day that were in no block.
    Recent,
    /// A block with samples that the server has deleted, expired or lost.
    Kept,
}

/// What a run does with samples that the server has deleted or expired. Samples that it has lost always stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vanished {
    Keep,
    Remove,
}

/// A block to restore, or the deleted samples of one.
#[derive(Debug)]
pub(crate) struct Restorable<'a> {
    pub(crate) meta: &'a BlockMeta,
    /// The name under which the block is uploaded. It is the same in each run, so that nothing is stored twice.
    pub(crate) name: Ulid,
    /// The deletions whose samples are left out.
    pub(crate) applied: Vec<&'a StoredDeletion>,
    /// If not empty, only the samples of these deletions are restored, which the user undoes.
    pub(crate) only_for: Vec<&'a StoredDeletion>,
}

impl SavedBlock {
    fn new(kind: BackupBlockKind, meta: BlockMeta, deletions: BTreeSet<String>) -> SavedBlock {
        SavedBlock {
            kind,
            files: files::listed_in_meta(&meta),
            meta,
            deletions,
            compared: None,
            is_removal_recorded: false,
        }
    }
}

impl AbsentGroup {
    /// A warning that explains how to restore the group.
    pub(crate) fn warning(&self) -> String {
        let StoredRuleGroup { namespace, name, .. } = &self.group;
        let since = date::format(TimestampMs(self.since));
        format!(
            "the rule group {name:?} of {namespace:?} has left the server; the backup keeps it, and a restore with \
             --undo-deletions-since={since} brings it back"
        )
    }
}

impl BackupManifest {
    pub(crate) fn empty(contents: &TenantContents) -> BackupManifest {
        BackupManifest {
            version: VERSION,
            cluster: contents.cluster.clone(),
            tenant: contents.tenant.clone(),
            time: None,
            blocks: Vec::new(),
            deletions: Vec::new(),
            rule_groups: Vec::new(),
            absent_rule_groups: Vec::new(),
            losses: Vec::new(),
            retention: None,
            dropped: Some(BTreeSet::new()),
        }
    }

    /// Adds a block that an interrupted run has left. Any known deletion of its time may concern it.
    pub(crate) fn adopt(&mut self, meta: BlockMeta) {
        let concerning = self.deletions.iter().filter(|deletion| overlaps(&meta, deletion.mint, deletion.maxt));
        let deletions = concerning.map(|deletion| deletion.id.clone()).collect();
        self.blocks.push(SavedBlock::new(BackupBlockKind::Kept, meta, deletions));
    }

    /// The manifest after a run that has copied `contents`, and then the samples from its `complete_before` on as
    /// `recent`. It keeps each block about which the listing proves nothing; `keeping` looks at those more closely.
    pub(crate) fn next(self, contents: TenantContents, recent: Vec<BlockMeta>, vanished: Vanished) -> BackupManifest {
        let absent_rule_groups = self.absent_groups(&contents);
        let later: Vec<StoredDeletion> = self.later_deletions(&contents).into_iter().cloned().collect();
        let listed: BTreeSet<Ulid> = contents.blocks.iter().map(|block| block.meta.ulid).collect();
        let merged = superseded(contents.blocks.iter().map(|new| &new.meta), self.blocks.iter().map(|old| &old.meta));
        let mut blocks = Vec::new();
        for mut block in self.blocks.into_iter().filter(|block| !listed.contains(&block.meta.ulid)) {
            let concerning = later.iter().filter(|deletion| overlaps(&block.meta, deletion.mint, deletion.maxt));
            block.deletions.extend(concerning.map(|deletion| deletion.id.clone()));
            let is_replaced = merged.contains_key(&block.meta.ulid);
            let new = contents.blocks.iter().map(|new| &new.meta);
            let is_whole = block.deletions.is_empty() && !may_lack_series_of(new, &block.meta);
            let is_removal_recorded = is_replaced || has_expired(&contents, &block.meta);
            let is_dropped = is_replaced && is_whole || is_removal_recorded && vanished == Vanished::Remove;
            if !is_dropped {
                blocks.push(SavedBlock { kind: BackupBlockKind::Kept, is_removal_recorded, ..block });
            }
        }
        for TenantBlock { meta, deletions } in contents.blocks {
            blocks.push(SavedBlock::new(BackupBlockKind::Copy, meta, deletions));
        }
        // Remote read has left out what was deleted.
        blocks.extend(recent.into_iter().map(|meta| SavedBlock::new(BackupBlockKind::Recent, meta, BTreeSet::new())));
        blocks.sort_by_key(|block| (block.meta.min_time, block.meta.ulid));
        let retention = contents.retention.filter(|retention| !has_overdue(&blocks, retention, contents.time));
        let seen = self.deletions.into_iter().chain(contents.deletions.into_values().flatten());
        let deletions: BTreeMap<String, StoredDeletion> =
            seen.map(|deletion| (deletion.id.clone(), deletion)).collect();
        BackupManifest {
            cluster: contents.cluster,
            time: Some(contents.time),
            blocks,
            deletions: deletions.into_values().collect(),
            rule_groups: contents.rule_groups,
            absent_rule_groups,
            retention,
            losses: Vec::from_iter(BTreeSet::from_iter(self.losses.iter().copied().chain(contents.holes))),
            ..self
        }
    }

    /// The blocks to compare with `server`, the newest first. Deletions from `undo_since` on are not applied.
    pub(crate) fn restorable<'a>(
        &'a self,
        server: &'a TenantContents,
        undo_since: Option<TimestampMs>,
    ) -> Vec<Restorable<'a>> {
        let later = self.later_deletions(server);
        let metas = self.blocks.iter().map(|block| &block.meta);
        let merged = superseded(metas.clone(), metas.clone());
        let is_undone = |deletion: &&StoredDeletion| undo_since.is_some_and(|t| t.0 <= deletion.requested.unwrap_or(0));
        let mut restorable = Vec::new();
        for SavedBlock { meta, deletions, .. } in self.blocks.iter().rev() {
            let known = self.deletions.iter().filter(|deletion| deletions.contains(&deletion.id));
            let later = later.iter().copied().filter(|deletion| overlaps(meta, deletion.mint, deletion.maxt));
            let (undone, applied): (Vec<_>, Vec<_>) = known.chain(later).partition(is_undone);
            let is_replaced = merged.contains_key(&meta.ulid);
            let holders = metas.clone().filter(|other| merged.get(&meta.ulid) == Some(&other.ulid));
            if !is_replaced || may_lack_series_of(holders, meta) {
                // Under its own name, the block without the expired series would supersede it.
                let name = if is_replaced { undone_name(meta.ulid, &[]) } else { meta.ulid };
                let applied = applied.iter().chain(&undone).copied().collect();
                restorable.push(Restorable { meta, name, applied, only_for: Vec::new() });
            }
            if !undone.is_empty() {
                restorable.push(Restorable { meta, name: undone_name(meta.ulid, &undone), applied, only_for: undone });
            }
        }
        restorable
    }

    /// The groups of the last run, and those that have left the server from `undo_since` on.
    pub(crate) fn restorable_groups(&self, undo_since: Option<TimestampMs>) -> Vec<&StoredRuleGroup> {
        let undone = self.absent_rule_groups.iter().filter(|absent| undo_since.is_some_and(|t| t.0 <= absent.since));
        self.rule_groups.iter().chain(undone.map(|absent| &absent.group)).collect()
    }

    fn absent_groups(&self, server: &TenantContents) -> Vec<AbsentGroup> {
        let listed: BTreeSet<(&str, &str)> =
            server.rule_groups.iter().map(|group| (group.namespace.as_str(), group.name.as_str())).collect();
        let saved = self.rule_groups.iter().map(|group| AbsentGroup { group: group.clone(), since: server.time });
        saved
            .chain(self.absent_rule_groups.iter().cloned())
            .filter(|absent| !listed.contains(&(absent.group.namespace.as_str(), absent.group.name.as_str())))
            .take(ABSENT_GROUPS_MAX)
            .collect()
    }

    /// The deletions of a server that came after the last run. Their timestamps are compared only if the server is
    /// another cluster.
    fn later_deletions<'a>(&self, server: &'a TenantContents) -> Vec<&'a StoredDeletion> {
        let known: BTreeSet<&str> = self.deletions.iter().map(|deletion| deletion.id.as_str()).collect();
        let of = |cluster: &str| server.deletions.get(cluster).into_iter().flatten();
        let of_other = of(&server.cluster).filter(|new| server.cluster != self.cluster && new.requested >= self.time);
        of(&self.cluster).chain(of_other).filter(|deletion| !known.contains(deletion.id.as_str())).collect()
    }
}

impl Restorable<'_> {
    /// The `meta.json` to upload. It omits the name of the tenant, which may be a different one now.
    pub(crate) fn uploaded_meta(&self) -> BlockMeta {
        let mut meta = self.meta.clone();
        meta.compaction.parents.clear();
        if let Some(thanos) = &mut meta.thanos {
            thanos.labels.clear();
        }
        if self.name != meta.ulid {
            meta.ulid = self.name;
            meta.compaction = Compaction { level: 1, sources: vec![self.name], ..Compaction::default() };
        }
        meta
    }
}

/// Whether the server's retention has removed a block. The recorded expiry time alone is no proof: after the retention
/// was raised, older blocks may have been imported or restored.
fn has_expired(server: &TenantContents, meta: &BlockMeta) -> bool {
    let is_due = server.retention.is_none_or(|retention| {
        let is_old = retention.retention_ms.is_some_and(|ms| meta.max_time <= server.time.saturating_sub(ms));
        is_old || retention.retention_bytes.is_some()
    });
    is_due && server.expired_before.is_some_and(|before| meta.max_time <= before)
}

/// Whether a block is long past the retention, and has not expired. A restore must not leave it out with a mere warning.
fn has_overdue(blocks: &[SavedBlock], retention: &ServerRetention, now_ms: i64) -> bool {
    let Some(retention_ms) = retention.retention_ms else { return false };
    let limit = now_ms.saturating_sub(retention_ms).saturating_sub(EXPIRY_LAG_MAX.0);
    blocks.iter().any(|block| !block.is_removal_recorded && block.meta.max_time <= limit)
}

pub(crate) fn overlaps(meta: &BlockMeta, mint: i64, maxt: i64) -> bool {
    meta.min_time < maxt && mint < meta.max_time
}

/// Whether `retention_by_series` may have removed series of a saved block from the blocks that replace it.
fn may_lack_series_of<'a>(blocks: impl Iterator<Item = &'a BlockMeta>, saved: &BlockMeta) -> bool {
    let same_time = blocks.filter(|meta| overlaps(meta, saved.min_time, saved.max_time));
    same_time.filter_map(bucket::expired_series).any(|id| bucket::expired_series(saved) != Some(id))
}

fn undone_name(block: Ulid, undone: &[&StoredDeletion]) -> Ulid {
    let ids: BTreeSet<&str> = undone.iter().map(|deletion| deletion.id.as_str()).collect();
    let text = ids.into_iter().fold(block.to_string(), |text, id| text + id);
    Ulid::from_parts(block.timestamp_ms(), xxhash_rust::xxh3::xxh3_128(text.as_bytes()))
}

#[cfg(test)]
mod tests;
