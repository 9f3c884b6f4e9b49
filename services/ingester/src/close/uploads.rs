//! Cuts a range into a block for each tenant, and uploads these blocks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use bucket::ManifestBlock;
use deletions::DeletedSeries;
use futures::StreamExt;
use model::{TenantId, TimeRange};
use replication::manifest::BlockName;
use storage::chain;
use tokio::sync::Semaphore;
use tracing::{error, warn};
use ulid::Ulid;

use super::{BLOCKS_AT_ONCE, CloseError, RangeCloser, clean_folder, cluster_text, empty_folder, marked_blocks};
use crate::cut::BlockCut;

/// Maximum number of blocks that are written at the same time. Each takes a core from ingestion, and memory for the
/// labels of its tenant.
const CUTS_AT_ONCE: usize = 2;

/// The result of cutting a range.
#[derive(Default)]
pub(super) struct UploadedRange {
    pub(super) blocks: BTreeMap<BlockName, ManifestBlock>,
    /// Tenants with corrupt chunks that were skipped.
    pub(super) holes: Vec<TenantId>,
}

/// Why a range is cut.
#[derive(Clone, Copy)]
pub(super) enum CutPurpose {
    /// The blocks are for the range's manifest.
    Manifest,
    /// The blocks are in addition to those of an existing manifest.
    Further,
}

/// One attempt to cut a range.
struct Attempt<'a> {
    closer: &'a RangeCloser,
    range: TimeRange,
    skip_corrupt: bool,
    purpose: CutPurpose,
    folder: &'a Path,
    cuts: Semaphore,
}

impl RangeCloser {
    /// Cuts and uploads a block for each tenant that has samples.
    pub(super) async fn cut_all(
        &self,
        range: TimeRange,
        skip_corrupt: bool,
        purpose: CutPurpose,
    ) -> Result<UploadedRange, CloseError> {
        if self.discards {
            return Ok(UploadedRange::default());
        }
        let folder = self.scratch_of(range.mint);
        let failed = |source| CloseError::Scratch { path: folder.clone(), source };
        std::fs::create_dir_all(&folder).map_err(failed)?;
        clean_folder(&folder).map_err(failed)?;
        let earlier = marked_blocks(&folder).map_err(failed)?;
        let attempt =
            Attempt { closer: self, range, skip_corrupt, purpose, folder: &folder, cuts: Semaphore::new(CUTS_AT_ONCE) };
        let _waiting = self.ingester.uploading.start();
        let cut = attempt.run().await;
        if cut.is_err() {
            // Delete the files: they could keep a full disk full, and the next attempt uses other names. No manifest
            // lists these blocks yet. Their markers stay, because an upload may still be in progress.
            if let Err(e) = clean_folder(&folder) {
                warn!(folder = %folder.display(), error = %e, "clean scratch folder failed");
            }
            let marked = marked_blocks(&folder).unwrap_or_default();
            self.delete_unlisted(marked.difference(&earlier).copied().collect()).await;
        }
        cut
    }

    /// Deletes the blocks of an attempt that has sent no manifest. What a failure leaves of a block is deleted with the
    /// left-overs.
    async fn delete_unlisted(&self, blocks: Vec<Ulid>) {
        let delete = |ulid| async move {
            if let Err(e) = self.blocks.delete(bucket::DeletionReason::Unlisted.permit(ulid)).await {
                warn!(block_ulid = %ulid, error = %chain(&e), "delete unused block failed");
            }
        };
        futures::stream::iter(blocks).for_each_concurrent(BLOCKS_AT_ONCE, delete).await;
    }
}

impl Attempt<'_> {
    /// Cuts and uploads the blocks of all tenants. After an error the attempt starts no further tenant, but waits for
    /// those in progress, because their threads write into the folder.
    async fn run(&self) -> Result<UploadedRange, CloseError> {
        let has_failed = AtomicBool::new(false);
        let tenants = self.closer.ingester.head().tenants().into_iter();
        let tenants = tenants.take_while(|_| !has_failed.load(Ordering::Relaxed));
        let mut running =
            futures::stream::iter(tenants).map(|tenant| self.cut(tenant)).buffer_unordered(BLOCKS_AT_ONCE);
        let mut all = UploadedRange::default();
        let mut first_error = None;
        while let Some(cut) = running.next().await {
            match cut {
                Ok(UploadedRange { blocks, holes }) => {
                    all.blocks.extend(blocks);
                    all.holes.extend(holes);
                }
                Err(e) => {
                    has_failed.store(true, Ordering::Relaxed);
                    first_error.get_or_insert(e);
                }
            }
        }
        all.holes.sort_unstable();
        first_error.map_or(Ok(all), Err)
    }

    async fn cut(&self, tenant: TenantId) -> Result<UploadedRange, CloseError> {
        let Attempt { closer, range, skip_corrupt, .. } = *self;
        let permit = self.cuts.acquire().await.expect("it is never closed");
        let ulid = Ulid::generate();
        let head = closer.ingester.head().clone();
        let owner = tenant.clone();
        let scratch = self.folder.to_owned();
        let partition_count = closer.ingester.partition_count;
        let (extensions, deleted) = match self.purpose {
            CutPurpose::Manifest => (closer.extensions(range.mint), DeletedSeries::default()),
            // Without a group and a range, queriers read the block although no manifest lists it.
            CutPurpose::Further => {
                let extensions = serde_json::json!({ "narthex": { "cluster": cluster_text(closer.cluster) } });
                (extensions, closer.past_deletions(&tenant).await?)
            }
        };
        let cut = tokio::task::spawn_blocking(move || {
            BlockCut { head: &head, tenant: &owner, range, skip_corrupt, partition_count, extensions }
                .write_without(&deleted, &scratch, ulid)
        });
        let written = cut.await?.map_err(|source| CloseError::Cut { tenant: tenant.clone(), source })?;
        drop(permit);
        let mut uploaded = UploadedRange::default();
        if let Some(meta) = written.block {
            let path = self.folder.join(ulid.to_string());
            let bytes = closer.blocks.upload(&path, meta).await?;
            empty_folder(&path).map_err(|source| CloseError::Scratch { path, source })?;
            uploaded.blocks.insert(ulid.0, ManifestBlock { ulid: ulid.to_string(), tenant: tenant.to_string(), bytes });
        }
        if written.skipped_chunks > 0 {
            let start = range.mint.0;
            let chunks = written.skipped_chunks;
            error!(%tenant, start, chunks, "chunks cannot be read on any member; the range has a gap");
            uploaded.holes.push(tenant);
        }
        Ok(uploaded)
    }
}
