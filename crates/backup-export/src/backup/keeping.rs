//! Decides about the saved blocks that the server no longer lists. A block stays unless something proves it unneeded.

use block::BlockMeta;
use bucket::StoredDeletion;
use deletions::DeletedRange;
use model::TimeRange;
use xxhash_rust::xxh3::xxh3_64;

use crate::backup::coverage::{self, BackupCoverage};
use crate::backup::manifest::{BackupBlockKind, BackupManifest, SavedBlock};
use crate::backup::store::TenantBackup;
use crate::backup::{BackupServer, Error, Vanished};

/// Maximum number of blocks that one run compares with others. Each comparison downloads them; later runs do the rest.
const COMPARISONS_MAX: usize = 100;

struct Review<'a> {
    store: &'a TenantBackup<'a>,
    /// The blocks with the server's present samples, sorted by their start.
    current: Vec<BlockMeta>,
    deletions: &'a [StoredDeletion],
    comparisons: usize,
    warnings: Vec<String>,
}

/// Drops the kept blocks whose samples other blocks hold, or that `vanished` allows to drop. Returns warnings.
pub(crate) fn drop_unneeded(
    manifest: &mut BackupManifest,
    server: &BackupServer,
    store: &TenantBackup<'_>,
    vanished: Vanished,
) -> Result<Vec<String>, Error> {
    let current = manifest
        .blocks
        .iter()
        .filter(|block| block.kind != BackupBlockKind::Kept)
        .map(|block| block.meta.clone())
        .collect();
    let mut review = Review { store, current, deletions: &manifest.deletions, comparisons: 0, warnings: Vec::new() };
    let mut lost = Vec::new();
    // The recent samples of the last run come first.
    for index in (0..manifest.blocks.len()).rev() {
        let block = &mut manifest.blocks[index];
        if block.kind != BackupBlockKind::Kept || block.is_removal_recorded {
            continue;
        }
        let coverage =
            if is_emptied(server, &block.meta)? { Some(BackupCoverage::Removed) } else { review.compare(block) };
        match (coverage, vanished) {
            (Some(BackupCoverage::Held), _) | (Some(BackupCoverage::Removed), Vanished::Remove) => {
                drop(manifest.blocks.remove(index))
            }
            (Some(BackupCoverage::Lacking), _) => lost.push(block.meta.range()),
            (Some(BackupCoverage::Removed), Vanished::Keep) | (None, _) => {}
        }
    }
    if let Some(range) = lost.iter().copied().reduce(|a, b| TimeRange::new(a.mint.min(b.mint), a.maxt.max(b.maxt))) {
        review.warnings.push(format!(
            "the server lacks samples of {} saved blocks, {range}, and no deletion or retention explains it; the backup \
             keeps them, and `narthex tool restore` brings them back",
            lost.len()
        ));
    }
    Ok(review.warnings)
}

fn is_emptied(server: &BackupServer, meta: &BlockMeta) -> Result<bool, Error> {
    if server.is_emptied(meta.ulid)? {
        return Ok(true);
    }
    // The server may have merged the block before it became empty.
    for source in bucket::sources(meta) {
        if *source == meta.ulid || !server.is_emptied(*source)? {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Review<'_> {
    /// Checks whether the current blocks cover `block`. `None` if this run cannot determine it.
    fn compare(&mut self, block: &mut SavedBlock) -> Option<BackupCoverage> {
        let holders = Vec::from_iter(self.current.iter().filter(|meta| meta.range().overlaps(&block.meta.range())));
        let inputs: String =
            holders.iter().map(|meta| meta.ulid.to_string()).chain(block.deletions.iter().cloned()).collect();
        if inputs.is_empty() {
            return Some(BackupCoverage::Lacking);
        }
        let hash = xxh3_64(inputs.as_bytes());
        if let Some((_, coverage)) = block.compared.filter(|(before, _)| *before == hash) {
            return Some(coverage);
        }
        if self.comparisons == COMPARISONS_MAX {
            return None;
        }
        self.comparisons += 1;
        let concerning = self.deletions.iter().filter(|stored| block.deletions.contains(&stored.id));
        let deleted = Vec::from_iter(concerning.filter_map(|stored| DeletedRange::parse(&stored.deletion()?)));
        match coverage::compare(self.store, &block.meta, &holders, &deleted.iter().collect()) {
            Ok(coverage) => {
                block.compared = Some((hash, coverage));
                Some(coverage)
            }
            Err(error) => {
                let cause = storage::chain(&error);
                self.warnings.push(format!(
                    "block {} stays, because its comparison with newer ones failed: {cause}",
                    block.meta.ulid
                ));
                None
            }
        }
    }
}
