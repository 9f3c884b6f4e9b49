//! Makes and checks a backup.

use std::collections::BTreeSet;
use std::fmt;

use block::BlockMeta;
use bucket::TenantContents;
use model::{DurationMs, TenantId, TimeRange, TimestampMs, date};
use transfer::{BlockBuilder, Progress, Reader, View};
use ulid::Ulid;

use crate::backup::manifest::{Kind, Manifest};
use crate::backup::store::TenantBackup;
use crate::backup::{Backup, Error, Report, Server, Vanished, files};

/// How often a run lists the blocks, if the server merges or deletes one before it is copied.
const LISTINGS_MAX: usize = 10;
/// A server accepts samples that are this far ahead of its clock.
const AHEAD_MAX: DurationMs = DurationMs::mins(10);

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
    server: &'a Server,
    store: TenantBackup<'a>,
    what: String,
    saved: &'a mut Saved,
    report: &'a mut Report,
}

/// Brings the backup of each selected tenant of `server` up to date.
pub fn save(server: &mut Server, backup: &Backup, vanished: Vanished, on_tenant: &mut dyn FnMut(Report)) {
    for tenant in server.tenants.clone() {
        server.select(&tenant);
        let mut report = Report::new(tenant);
        let mut saved = Saved::default();
        // The server is asked first, so that a refusal leaves no folder.
        let ended = server.contents().and_then(|contents| {
            let store = backup.of(&report.tenant)?;
            let what = format!("backup of {}", report.tenant);
            Run { server, store, what, saved: &mut saved, report: &mut report }.run(contents, vanished)
        });
        report.errors.extend(ended.err());
        report.done = saved.to_string();
        on_tenant(report);
    }
}

/// Reads all blocks of the backup, or those in the folder of one tenant.
pub fn verify(backup: &Backup, only: Option<&[TenantId]>, on_tenant: &mut dyn FnMut(Report)) -> Result<(), Error> {
    let saved = backup.tenants()?;
    if let Some(unknown) = only.into_iter().flatten().find(|tenant| !saved.contains(tenant)) {
        return Err(Error::NotSaved(unknown.clone()));
    }
    for tenant in only.unwrap_or(&saved) {
        let mut report = Report::new(tenant.clone());
        report.done = "nothing is checked".to_owned();
        match backup.complete(tenant) {
            Ok((store, manifest)) => verify_tenant(&store, &manifest, &mut report),
            Err(error) => report.errors.push(error),
        }
        on_tenant(report);
    }
    Ok(())
}

fn verify_tenant(store: &TenantBackup<'_>, manifest: &Manifest, report: &mut Report) {
    let metas = manifest.blocks.iter().map(|block| &block.meta);
    let mut progress = Progress::new(&format!("check of {}", report.tenant), samples(metas.clone()), "samples");
    let mut intact = 0;
    for meta in metas {
        match store.fetch(meta) {
            Ok(_) => intact += 1,
            Err(error @ Error::Damaged { .. }) => report.errors.push(error),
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
        let last = self.last_manifest(&contents)?;
        let run = self.store.begin_run()?;
        let contents = self.copy_blocks(contents, &last)?;
        let recent = self.copy_recent(&contents)?;
        // Older blocks may have the samples of a damaged one.
        let vanished = if self.report.errors.is_empty() { vanished } else { Vanished::Keep };

        // Listed before the run is checked, so that no block of a later run is removed.
        let names = self.store.names()?;
        self.store.check_run(&run)?;
        let mut next = last.next(contents, recent, vanished);
        for block in next.blocks.extract_if(.., |block| !names.contains(&block.meta.ulid)) {
            if block.kind != Kind::Kept {
                return Err(Error::OtherRun);
            }
            let BlockMeta { ulid, min_time, max_time, .. } = block.meta;
            let [from, to] = [min_time, max_time].map(|time| date::format(TimestampMs(time)));
            self.report
                .warnings
                .push(format!("block {ulid}, from {from} to {to}, is gone from the backup and the server"));
        }
        self.store.set_manifest(&next)?;
        self.saved.complete = Some(describe(&next));
        let needed: BTreeSet<Ulid> = next.blocks.iter().map(|block| block.meta.ulid).collect();
        for block in names.difference(&needed) {
            self.store.remove(*block)?;
            self.saved.removed += 1;
        }
        Ok(())
    }

    /// A manifest exists before the first block, because a run removes the blocks that it does not list.
    fn last_manifest(&self, contents: &TenantContents) -> Result<Manifest, Error> {
        match self.store.manifest()? {
            Some(last) if last.cluster == contents.cluster => Ok(last),
            Some(last) => Err(Error::OtherCluster { saved: last.cluster, server: contents.cluster.clone() }),
            None if !self.store.names()?.is_empty() => Err(Error::ForeignBlocks),
            None => {
                let empty = Manifest::empty(contents);
                self.store.set_manifest(&empty).map(|()| empty)
            }
        }
    }

    /// Returns contents of which the backup has all blocks. Damaged ones are reported and left out.
    fn copy_blocks(&mut self, mut contents: TenantContents, last: &Manifest) -> Result<TenantContents, Error> {
        for _ in 0..LISTINGS_MAX {
            match self.copy_missing(&mut contents, last) {
                Err(Error::Transfer(transfer::Error::Refused { status: 404, .. })) => {}
                copied => return copied.map(|()| contents),
            }
            self.report.errors.clear();
            contents = self.server.contents()?;
            if contents.cluster != last.cluster {
                return Err(Error::OtherCluster { saved: last.cluster.clone(), server: contents.cluster });
            }
        }
        Err(Error::Changing)
    }

    fn copy_missing(&mut self, contents: &mut TenantContents, last: &Manifest) -> Result<(), Error> {
        let names = self.store.names()?;
        let listed: BTreeSet<Ulid> = last.blocks.iter().map(|block| block.meta.ulid).collect();
        let mut missing = Vec::new();
        for meta in contents.blocks.iter().map(|block| &block.meta) {
            // One that the manifest lacks is of an interrupted run.
            if !(names.contains(&meta.ulid) && (listed.contains(&meta.ulid) || self.store.is_complete(meta.ulid)?)) {
                missing.push(meta);
            }
        }
        let mut progress = Progress::new(&self.what, samples(missing.iter().copied()), "bytes");
        let mut damaged = BTreeSet::new();
        for meta in missing {
            match self.copy_block(meta, &mut progress) {
                Err(error @ Error::DamagedOnServer { .. }) => {
                    damaged.insert(meta.ulid);
                    self.report.errors.push(error);
                }
                copied => copied?,
            }
        }
        contents.blocks.retain(|block| !damaged.contains(&block.meta.ulid));
        Ok(())
    }

    fn copy_block(&mut self, meta: &BlockMeta, progress: &mut Progress) -> Result<(), Error> {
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
            // A block that was being deleted has lacked files. Now it is not found.
            self.server.files(block)?;
            return Err(Error::DamagedOnServer { block, source: Box::new(source) });
        }
        self.store.add(&folder, block)?;
        self.saved.blocks += 1;
        self.saved.bytes += bytes;
        Ok(())
    }

    /// Reads the samples that may be in no block, and adds a block for each day of them.
    fn copy_recent(&mut self, contents: &TenantContents) -> Result<Vec<BlockMeta>, Error> {
        let end = TimestampMs(contents.time) + AHEAD_MAX + DurationMs(1);
        let range = TimeRange::new(TimestampMs(contents.complete_before.max(0)).min(end), end);
        let mut progress = Progress::new(&self.what, (range.maxt - range.mint).0.unsigned_abs(), "recent samples");
        let mut reader = Reader::new(&self.server.queries, View::Stored, Vec::new());
        let scratch = self.store.scratch()?;
        let mut metas = Vec::new();
        for day in transfer::days(range) {
            let mut builder = BlockBuilder::new(scratch.path(), Ulid::new())?;
            reader.read(day, &mut progress, |series| builder.add(series))?;
            let Some(meta) = builder.finish()? else { continue };
            let folder = scratch.path().join(meta.ulid.to_string());
            self.store.add(&folder, meta.ulid)?;
            // Nothing is left after a move.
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

fn describe(manifest: &Manifest) -> String {
    let time = date::format(TimestampMs(manifest.time.unwrap_or(0)));
    let blocks = manifest.blocks.len();
    let groups = manifest.rule_groups.len();
    let text = format!("the backup of {time} has {blocks} blocks and {groups} rule groups");
    match manifest.blocks.iter().filter(|block| block.kind == Kind::Kept).count() {
        0 => text,
        kept => format!("{text}; {kept} blocks are kept for samples that the server no longer has"),
    }
}
