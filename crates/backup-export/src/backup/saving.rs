//! Makes and checks a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use block::BlockMeta;
use bucket::TenantContents;
use model::{DurationMs, TenantId, TimeRange, TimestampMs, date};
use sample_transfer::{BlockBuilder, Reader, SeriesView, TransferProgress};
use ulid::Ulid;

use crate::backup::error::BackupCorruption;
use crate::backup::files::BlockFileSizes;
use crate::backup::manifest::{AbsentGroup, BackupBlockKind, BackupManifest};
use crate::backup::store::TenantBackup;
use crate::backup::{Backup, BackupReport, BackupServer, Error, Vanished, files, keeping};

/// Maximum number of block listings per run. A run lists again if the server merges or deletes a block before it is
/// copied.
const LISTINGS_MAX: usize = 10;
/// A server accepts samples that are this far ahead of its clock.
const AHEAD_MAX: DurationMs = DurationMs::mins(10);
/// After failing to delete this many blocks, a run tries no others.
const FAILED_REMOVALS_MAX: usize = 3;

#[derive(Default)]
struct Saved {
    blocks: usize,
    bytes: u64,
    recent_samples: u64,
    removed: usize,
    /// Describes the new manifest, once it is written.
    complete: Option<String>,
}

/// One run for one tenant.
struct Run<'a> {
    server: &'a BackupServer,
    store: TenantBackup<'a>,
    what: String,
    /// The files that the backup must have of the server's blocks.
    expected: BTreeMap<Ulid, BlockFileSizes>,
    saved: &'a mut Saved,
    report: &'a mut BackupReport,
}

/// Brings the backup of each selected tenant of `server` up to date.
pub fn save(server: &mut BackupServer, backup: &Backup, vanished: Vanished, on_tenant: &mut dyn FnMut(BackupReport)) {
    let advice = "list it in the tenants file, with `enabled: true`";
    let mut warnings = match server.unlisted_tenants() {
        Ok(names) => {
            names.iter().map(|name| format!("the blocks of the tenant {name:?} are not saved; {advice}")).collect()
        }
        Err(error) => vec![format!("tenants that the tenants file lacks may have blocks: {}", storage::chain(&error))],
    };
    for tenant in server.tenants.clone() {
        server.select(&tenant);
        let mut report = BackupReport::new(tenant);
        report.warnings.append(&mut warnings);
        let mut saved = Saved::default();
        // Request the contents first, so that a rejected request leaves no folder.
        let ended = server.contents().and_then(|contents| {
            backup.check_outside(&contents.cluster)?;
            report.warnings.extend(contents.foreign.iter().map(|warning| format!("not saved: {warning}")));
            let store = backup.for_tenant(&report.tenant)?;
            let what = format!("backup of {}", report.tenant);
            Run { server, store, what, expected: BTreeMap::new(), saved: &mut saved, report: &mut report }
                .run(contents, vanished)
        });
        report.errors.extend(ended.err());
        report.done = saved.to_string();
        on_tenant(report);
    }
}

/// Reads all blocks of the backup, or those in the folder of one tenant.
pub fn verify(
    backup: &Backup,
    only: Option<&[TenantId]>,
    on_tenant: &mut dyn FnMut(BackupReport),
) -> Result<(), Error> {
    let saved = backup.tenants()?;
    if let Some(unknown) = only.into_iter().flatten().find(|tenant| !saved.contains(tenant)) {
        return Err(Error::NotSaved(unknown.clone()));
    }
    for tenant in only.unwrap_or(&saved) {
        let mut report = BackupReport::new(tenant.clone());
        report.done = "nothing is checked".to_owned();
        match backup.complete(tenant) {
            Ok((store, manifest)) => verify_tenant(&store, &manifest, &mut report),
            Err(error) => report.errors.push(error),
        }
        on_tenant(report);
    }
    Ok(())
}

fn verify_tenant(store: &TenantBackup<'_>, manifest: &BackupManifest, report: &mut BackupReport) {
    let metas = manifest.blocks.iter().map(|block| &block.meta);
    let mut progress = TransferProgress::new(&format!("check of {}", report.tenant), samples(metas.clone()), "samples");
    let mut intact = 0;
    for meta in metas {
        match store.fetch(meta) {
            Ok(_) => intact += 1,
            Err(error @ Error::Corrupt { .. }) => report.errors.push(error),
            Err(error) => {
                report.errors.push(error);
                break;
            }
        }
        progress.advance(meta.stats.num_samples, meta.stats.num_samples);
    }
    report.done = format!("{intact} blocks are intact; {}", describe(manifest));
}

impl Run<'_> {
    fn run(mut self, contents: TenantContents, vanished: Vanished) -> Result<(), Error> {
        let mut last = self.last_manifest(&contents)?;
        let run = self.store.begin_run()?;
        let with_files = last.blocks.iter().filter(|block| !block.files.is_empty());
        self.expected = with_files.map(|block| (block.meta.ulid, block.files.clone())).collect();
        let contents = self.copy_blocks(contents, &last)?;
        // List the blocks before the run is checked, so that no block of a later run is removed.
        let mut unneeded = self.store.block_ids()?;
        self.adopt_leftovers(&mut last, &contents, &mut unneeded);
        let recent = self.copy_recent(&contents)?;
        // Older blocks may have the samples of a corrupt one.
        let vanished = if self.report.errors.is_empty() { vanished } else { Vanished::Keep };

        let mut next = last.clone().next(contents, recent, vanished);
        self.check_files(&mut next, &last)?;
        self.report.warnings.extend(keeping::drop_unneeded(&mut next, self.server, &self.store, vanished)?);
        for block in &next.blocks {
            unneeded.remove(&block.meta.ulid);
        }
        next.dropped = Some(unneeded.iter().map(|block| block.to_string()).collect());
        self.store.check_run(&run)?;
        self.store.set_manifest(&next)?;
        self.saved.complete = Some(describe(&next));
        let newly_absent = next.absent_rule_groups.iter().filter(|absent| Some(absent.since) == next.time);
        self.report.warnings.extend(newly_absent.map(AbsentGroup::warning));
        self.remove(&unneeded);
        if self.report.errors.is_empty()
            && let Err(error) = self.server.report_complete()
        {
            self.report.warnings.push(format!("the server's metric lacks this backup: {}", storage::chain(&error)));
        }
        Ok(())
    }

    /// Adds the complete blocks of interrupted runs to `last`, because the server may have lost them since. A block
    /// that cannot be read is taken out of `names`, so that it stays.
    fn adopt_leftovers(&mut self, last: &mut BackupManifest, contents: &TenantContents, names: &mut BTreeSet<Ulid>) {
        let Some(dropped) = &last.dropped else { return };
        let mut known: BTreeSet<Ulid> = dropped.iter().filter_map(|name| name.parse().ok()).collect();
        known.extend(last.blocks.iter().map(|block| block.meta.ulid));
        known.extend(contents.blocks.iter().map(|block| block.meta.ulid));
        for block in &*names - &known {
            match self.store.meta(block) {
                Ok(Some(meta)) => last.adopt(BlockMeta { ulid: block, ..meta }),
                Ok(None) => {}
                Err(error) => {
                    names.remove(&block);
                    self.report
                        .warnings
                        .push(format!("block {block} is not part of the backup: {}", storage::chain(&error)));
                }
            }
        }
    }

    /// Compares the files of all blocks with a listing, and records them in `next`.
    fn check_files(&mut self, next: &mut BackupManifest, last: &BackupManifest) -> Result<(), Error> {
        let mut listing = self.store.files()?;
        for mut saved in std::mem::take(&mut next.blocks) {
            let block = saved.meta.ulid;
            let listed = listing.remove(&block);
            let expected = self.expected.remove(&block).unwrap_or_else(|| files::listed_in_meta(&saved.meta));
            if let Some(name) = files::first_missing(&expected, listed.as_ref()) {
                let error = Error::Corrupt { block, source: Box::new(BackupCorruption::File(name.to_owned())) };
                if saved.kind != BackupBlockKind::Kept {
                    return Err(error);
                }
                let range = saved.meta.range();
                if last.blocks.iter().any(|old| old.meta.ulid == block && old.kind == BackupBlockKind::Recent) {
                    self.report.warnings.push(format!("block {block}, {range}, has lost files; this run replaces it"));
                    continue;
                }
                if listed.is_none() {
                    self.report
                        .warnings
                        .push(format!("block {block}, {range}, is gone from the backup and the server"));
                    continue;
                }
                self.report.errors.push(error);
            } else {
                saved.files = listed.unwrap_or_default();
            }
            next.blocks.push(saved);
        }
        Ok(())
    }

    /// Deletes blocks from the backup. A failure is only a warning: the backup is complete, and its credentials may not
    /// allow deletions.
    fn remove(&mut self, blocks: &BTreeSet<Ulid>) {
        let mut errors = Vec::new();
        for block in blocks {
            match self.store.remove(*block) {
                Ok(()) => self.saved.removed += 1,
                Err(error) => errors.push(error),
            }
            if errors.len() == FAILED_REMOVALS_MAX {
                break;
            }
        }
        if let Some(error) = errors.first() {
            let left = blocks.len() - self.saved.removed;
            let cause = storage::chain(error);
            self.report
                .warnings
                .push(format!("{left} unneeded blocks are not deleted; backup.json lists them as dropped: {cause}"));
        }
    }

    /// Returns the last manifest, or writes an empty one. A manifest must exist before the first block, because a run
    /// may remove any block of its folder.
    fn last_manifest(&self, contents: &TenantContents) -> Result<BackupManifest, Error> {
        match self.store.manifest()? {
            Some(last) if contents.continues(&last.cluster) => Ok(last),
            Some(last) => Err(Error::OtherCluster { saved: last.cluster, server: contents.cluster.clone() }),
            None if !self.store.block_ids()?.is_empty() => Err(Error::ForeignBlocks),
            None => {
                let empty = BackupManifest::empty(contents);
                self.store.set_manifest(&empty).map(|()| empty)
            }
        }
    }

    /// Copies the server's blocks. Returns contents whose blocks are all in the backup. Corrupt blocks are reported and
    /// left out.
    fn copy_blocks(&mut self, mut contents: TenantContents, last: &BackupManifest) -> Result<TenantContents, Error> {
        for _ in 0..LISTINGS_MAX {
            match self.copy_missing(&mut contents, last) {
                Err(Error::Transfer(sample_transfer::Error::Rejected { status: 404, .. })) => {}
                copied => return copied.map(|()| contents),
            }
            self.report.errors.clear();
            contents = self.server.contents()?;
            if !contents.continues(&last.cluster) {
                return Err(Error::OtherCluster { saved: last.cluster.clone(), server: contents.cluster });
            }
        }
        Err(Error::Changing)
    }

    fn copy_missing(&mut self, contents: &mut TenantContents, last: &BackupManifest) -> Result<(), Error> {
        let listing = self.store.files()?;
        let saved: BTreeMap<Ulid, &BlockMeta> = last.blocks.iter().map(|old| (old.meta.ulid, &old.meta)).collect();
        let mut missing = Vec::new();
        for meta in contents.blocks.iter().map(|block| &block.meta) {
            let block = meta.ulid;
            // An import that is repeated after a deletion or a loss gives its old name to other samples.
            if saved.get(&block).is_some_and(|old| *old != meta) {
                missing.push(meta);
                continue;
            }
            let listed = listing.get(&block);
            let expected = match self.expected.remove(&block) {
                Some(files) => files,
                // The block comes from an interrupted run, or from an earlier version.
                None if listed.is_some() => self.server.files(block)?,
                None => BlockFileSizes::new(),
            };
            if let Some(name) = files::first_missing(&expected, listed) {
                if saved.contains_key(&block) {
                    self.report
                        .warnings
                        .push(format!("{name} of block {block} is missing, or has the wrong size; it is copied again"));
                }
                missing.push(meta);
            }
            self.expected.insert(block, expected);
        }
        let mut progress = TransferProgress::new(&self.what, samples(missing.iter().copied()), "bytes");
        let mut corrupt = BTreeSet::new();
        for meta in missing {
            match self.copy_block(meta, &mut progress) {
                Err(error @ Error::CorruptOnServer { .. }) => {
                    corrupt.insert(meta.ulid);
                    self.report.errors.push(error);
                }
                copied => copied?,
            }
        }
        contents.blocks.retain(|block| !corrupt.contains(&block.meta.ulid));
        Ok(())
    }

    fn copy_block(&mut self, meta: &BlockMeta, progress: &mut TransferProgress) -> Result<(), Error> {
        files::check_version(meta)?;
        let block = meta.ulid;
        let files = self.server.files(block)?;
        let bytes = files.values().copied().fold(0, u64::saturating_add);
        let scratch = self.store.scratch()?;
        let folder = scratch.path().join(block.to_string());
        for name in files.keys() {
            self.server.download(block, name, &folder, |piece_bytes| {
                progress.advance(meta.stats.num_samples.saturating_mul(piece_bytes) / bytes.max(1), piece_bytes);
            })?;
        }
        if let Err(source) = files::check(&folder, meta, &files) {
            // A block that was being deleted may have lacked files. In that case, this request does not find it.
            self.server.files(block)?;
            return Err(Error::CorruptOnServer { block, source: Box::new(source) });
        }
        // The tombstones of an earlier block with this name would hide samples.
        if self.expected.get(&block).is_some_and(|old| old.keys().any(|name| !files.contains_key(name))) {
            self.store.remove(block)?;
        }
        self.store.add(&folder, block)?;
        self.expected.insert(block, files);
        self.saved.blocks += 1;
        self.saved.bytes += bytes;
        Ok(())
    }

    /// Reads the samples that may be in no block, and adds a block for each day of them.
    fn copy_recent(&mut self, contents: &TenantContents) -> Result<Vec<BlockMeta>, Error> {
        let end = TimestampMs(contents.time) + AHEAD_MAX + DurationMs(1);
        let range = TimeRange::new(TimestampMs(contents.complete_before.max(0)).min(end), end);
        let mut progress =
            TransferProgress::new(&self.what, (range.maxt - range.mint).0.unsigned_abs(), "recent samples");
        let mut reader = Reader::new(&self.server.queries, SeriesView::Stored, Vec::new());
        let scratch = self.store.scratch()?;
        let mut metas = Vec::new();
        for day in sample_transfer::days(range) {
            let mut builder = BlockBuilder::new(scratch.path(), Ulid::generate())?;
            reader.read(day, &mut progress, |series| builder.add(series))?;
            let Some(meta) = builder.finish()? else { continue };
            let folder = scratch.path().join(meta.ulid.to_string());
            self.store.add(&folder, meta.ulid)?;
            // The folder is already gone if the block was moved into the backup.
            std::fs::remove_dir_all(folder).ok();
            self.saved.recent_samples += meta.stats.num_samples;
            metas.push(meta);
        }
        self.report.warnings.extend(reader.gaps());
        Ok(metas)
    }
}

impl fmt::Display for Saved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Saved { blocks, bytes, recent_samples, removed, complete } = self;
        write!(f, "copied {blocks} blocks ({bytes} bytes) and {recent_samples} recent samples")?;
        match complete {
            Some(backup) => write!(f, ", removed {removed} blocks; {backup}"),
            None => write!(f, "; this run is no complete backup, and has changed no earlier one"),
        }
    }
}

pub(crate) fn samples<'a>(metas: impl Iterator<Item = &'a BlockMeta>) -> u64 {
    metas.map(|meta| meta.stats.num_samples).fold(0, u64::saturating_add)
}

fn describe(manifest: &BackupManifest) -> String {
    let time = date::format(TimestampMs(manifest.time.unwrap_or(0)));
    let blocks = manifest.blocks.len();
    let groups = manifest.rule_groups.len();
    let text = format!("the backup of {time} has {blocks} blocks and {groups} rule groups");
    match manifest.blocks.iter().filter(|block| block.kind == BackupBlockKind::Kept).count() {
        0 => text,
        kept => format!("{text}; {kept} blocks are kept for samples that the server no longer has"),
    }
}
